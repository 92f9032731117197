//! Sequences for share groups (KIP-932): membership changes and topic changes, between which
//! records are produced, and accepted, released or rejected.

use kafka_protocol::messages::DeleteShareGroupOffsetsRequest;
use kafka_protocol::messages::delete_share_group_offsets_request as deletion;
use thalweg_base::random::Random;
use thalweg_wire::batch::BatchBuilder;

use super::Player;
use super::client::{Client, Fallible, first_error};
use super::draw::{below, pick};
use super::heartbeats::Protocol;
use super::membership::{Group, MemberChange, Roster};
use super::outcome::Outcome;
use super::share_session::FetchSize;
use super::share_workers::{Handling, Interruption, Records, consume};
use super::topics::{Layout, Partition, TopicChange};
use crate::scripts::shares::altered_to;

const DRAWS: usize = 30;

#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Sets `share.auto.offset.reset`.
    StartAt(&'static str),
    Topic(TopicChange),
    Member(MemberChange),
    /// Produces one batch. The application accepts all its records except the one at `special`.
    Produce {
        to: Partition,
        records: usize,
        special: (usize, Handling),
    },
    Consume(FetchSize, Interruption),
    /// Sets the start offset of the partition to 0.
    Rewind(Partition),
    DeleteOffsets {
        topic: usize,
    },
    DeleteGroup,
}

pub fn generate(random: &mut Random) -> Vec<Step> {
    let (mut layout, mut roster) = (Layout::default(), Roster::default());
    let mut steps = vec![Step::StartAt(pick(random, &["earliest", "latest"]))];
    steps.extend(layout.draw_all(random).into_iter().map(Step::Topic));
    steps.push(Step::Member(roster.draw_change(random, Protocol::Share)));
    steps.push(Step::Consume(draw_size(random), Interruption::None));
    // Each lock timeout takes a second, so a sequence has one.
    let timeout_at = below(random, DRAWS);
    for draw in 0..DRAWS {
        let partition = layout.draw_partition(random);
        match random.below(24) {
            _ if draw == timeout_at => {
                steps.push(draw_produce(random, partition));
                steps.push(Step::Consume(draw_size(random), Interruption::LockTimeout));
            }
            0..=6 => steps.push(Step::Member(roster.draw_change(random, Protocol::Share))),
            7..=14 => steps.push(draw_produce(random, partition)),
            15..=18 => {
                let all = [
                    Interruption::None,
                    Interruption::None,
                    Interruption::CloseSession,
                ];
                steps.push(Step::Consume(draw_size(random), pick(random, &all)));
            }
            19..=21 => {
                let change = layout.draw_change(random);
                steps.push(Step::Topic(change));
                if let TopicChange::AddPartitions { topic, total } = change {
                    steps.push(draw_produce(random, (topic, total - 1)));
                }
            }
            _ => {
                if !random.one_in(3) {
                    steps.extend(roster.empty().into_iter().map(Step::Member));
                }
                let delete = Step::DeleteOffsets { topic: partition.0 };
                steps.push(pick(
                    random,
                    &[Step::Rewind(partition), delete, Step::DeleteGroup],
                ));
            }
        }
    }
    steps.push(Step::Consume(draw_size(random), Interruption::None));
    steps
}

fn draw_size(random: &mut Random) -> FetchSize {
    FetchSize {
        max_records: pick(random, &[4, 500, 500]),
        is_strict: random.one_in(3),
    }
}

fn draw_produce(random: &mut Random, to: Partition) -> Step {
    let records = pick(random, &[1, 2, 5, 12]);
    let release = Handling::Release(pick(random, &[1, 2, 4, 5]));
    let handling = pick(
        random,
        &[Handling::Accept, Handling::Reject, release, Handling::Fail],
    );
    Step::Produce {
        to,
        records,
        special: (below(random, records), handling),
    }
}

pub struct SharePlayer {
    group: Group,
    records: Records,
    /// The count of records produced, which is also the number of the next record.
    produced: usize,
}

impl SharePlayer {
    pub fn new(client: Client) -> Fallible<Self> {
        Ok(Self {
            group: Group::new(client, Protocol::Share)?,
            records: Records::new(),
            produced: 0,
        })
    }

    fn produce(&mut self, to: Partition, count: usize, special: (usize, Handling)) -> Fallible {
        let Group { client, topics, .. } = &mut self.group;
        let add = |batch: BatchBuilder, _| batch.value(client.now, b"value");
        let batch = (0..count).fold(BatchBuilder::new(), add).build();
        let base_offset = topics.append(client, to, batch)?;
        for (index, offset) in (0..count).zip(base_offset..) {
            let handling = if index == special.0 {
                special.1
            } else {
                Handling::Accept
            };
            self.records.insert((to, offset), (self.produced, handling));
            self.produced += 1;
        }
        Ok(())
    }

    fn rewind(&mut self, (topic, index): Partition) -> Fallible<i16> {
        let Group { client, topics, .. } = &mut self.group;
        let request = altered_to(&client.group(), &topics.all[topic], (index, 0));
        let (code, _) = client.call_retrying(&request, 0, |response| {
            let partitions = response.responses.iter().flat_map(|it| &it.partitions);
            first_error(
                partitions
                    .map(|it| it.error_code)
                    .chain([response.error_code]),
            )
        })?;
        Ok(code)
    }

    fn delete_offsets(&mut self, topic: usize) -> Fallible<i16> {
        let Group { client, topics, .. } = &mut self.group;
        let topic = deletion::DeleteShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topics.all[topic].name.clone());
        let request = DeleteShareGroupOffsetsRequest::default().with_group_id(client.group());
        let (code, _) = client.call_retrying(&request.with_topics(vec![topic]), 0, |response| {
            let topics = response.responses.iter();
            first_error(topics.map(|it| it.error_code).chain([response.error_code]))
        })?;
        Ok(code)
    }
}

impl Player for SharePlayer {
    type Step = Step;

    fn play(&mut self, step: &Step, outcome: &mut Outcome) -> Fallible {
        let group = &mut self.group;
        match *step {
            Step::StartAt(start) => {
                (group.client).configure_group(&[("share.auto.offset.reset", start.into())])?;
            }
            Step::Topic(change) => {
                group.change_topic(change, outcome)?;
                if let TopicChange::Delete { topic } = change {
                    self.records
                        .retain(|(partition, _), _| partition.0 != topic);
                }
            }
            Step::Member(change) => {
                group.change_member(change, outcome)?;
                if group.present().next().is_none() {
                    // Kafka caches share partitions until the last member has disconnected, and
                    // would not notice that their offsets are altered or deleted.
                    group.client.reconnect()?;
                }
                // Kafka initializes share partitions in the background. Where they start would
                // depend on timing if the next step overtook that.
                group.stabilize(outcome)?;
            }
            Step::Produce {
                to,
                records,
                special,
            } => self.produce(to, records, special)?,
            Step::Consume(size, interruption) => {
                consume(group, &self.records, (size, interruption), outcome)?;
            }
            Step::Rewind(partition) => outcome.observe("error", self.rewind(partition)?),
            Step::DeleteOffsets { topic } => outcome.observe("error", self.delete_offsets(topic)?),
            Step::DeleteGroup => drop(group.delete(outcome)?),
        }
        Ok(())
    }

    fn clean_up(&mut self) -> Fallible {
        self.group.topics.delete_all(&mut self.group.client)
    }
}
