//! Sequences for consumer groups (KIP-848) and streams groups (KIP-1071): membership changes and
//! topic changes, with offset commits before, during and after the rebalances.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::random::Random;

use super::Player;
use super::client::{Backoff, Client, Fallible, succeeded};
use super::draw::{below, pick};
use super::heartbeats::Protocol;
use super::membership::{Group, MEMBERS, Member, MemberChange, Roster};
use super::offsets::{self, Commit, Offsets};
use super::outcome::Outcome;
use super::producer::{LONG_TIMEOUT_MS, Producer, Version};
use super::topics::{Layout, Partition, TopicChange};

const DRAWS: usize = 40;

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Topic(TopicChange),
    Member(MemberChange),
    Stabilize,
    /// The member commits every partition, owned or not, in a transaction if a version is given.
    Commit(usize, Epoch, Option<Version>),
    CommitWithoutMember(Partition),
    DeleteOffset(Partition),
    DeleteGroup,
}

/// The member epoch to send with a commit.
#[derive(Clone, Copy, Debug)]
pub enum Epoch {
    Current,
    /// The previous epoch, as when a commit races with a heartbeat (KIP-1251).
    Previous,
    Future,
}

pub fn generate(random: &mut Random, protocol: Protocol) -> Vec<Step> {
    let (mut layout, mut roster) = (Layout::default(), Roster::default());
    let mut steps = Vec::from_iter(layout.draw_all(random).into_iter().map(Step::Topic));
    steps.push(Step::Member(roster.draw_change(random, protocol)));
    for _ in 0..DRAWS {
        match random.below(24) {
            0..=9 => {
                steps.push(Step::Member(roster.draw_change(random, protocol)));
                // Otherwise the next step meets a rebalance in progress.
                steps.extend((!random.one_in(3)).then_some(Step::Stabilize));
            }
            10..=17 => {
                let epochs = [
                    Epoch::Current,
                    Epoch::Previous,
                    Epoch::Previous,
                    Epoch::Future,
                ];
                let versions = [None, None, Some(Version::V1), Some(Version::V2)];
                let (epoch, version) = (pick(random, &epochs), pick(random, &versions));
                steps.push(Step::Commit(below(random, MEMBERS), epoch, version));
            }
            18..=20 => steps.push(Step::Topic(layout.draw_change(random))),
            _ => {
                if random.one_in(2) {
                    steps.extend(roster.empty().into_iter().map(Step::Member));
                }
                let partition = layout.draw_partition(random);
                let commit = Step::CommitWithoutMember(partition);
                steps.push(pick(
                    random,
                    &[commit, Step::DeleteOffset(partition), Step::DeleteGroup],
                ));
            }
        }
    }
    steps.push(Step::Stabilize);
    steps
}

pub struct GroupPlayer {
    group: Group,
    /// The offsets that the broker has accepted and not deleted. Which those are depends on the
    /// assignment, so each broker is compared with its own responses.
    committed: Offsets,
    last_offset: i64,
}

impl GroupPlayer {
    pub fn new(mut client: Client, protocol: Protocol) -> Fallible<Self> {
        if protocol == Protocol::Streams {
            client.configure_group(&[
                ("streams.initial.rebalance.delay.ms", "0".into()),
                ("streams.assignment.interval.ms", "0".into()),
            ])?;
        }
        Ok(Self {
            group: Group::new(client, protocol)?,
            committed: Offsets::new(),
            last_offset: 0,
        })
    }

    /// Commits every partition and records the error codes, grouped by the member's ownership.
    fn commit_all(
        &mut self,
        member: &Member,
        epoch: i32,
        version: Option<Version>,
        outcome: &mut Outcome,
    ) -> Fallible {
        let Group { client, topics, .. } = &mut self.group;
        let start = |version| Producer::start(client, "producer", version, LONG_TIMEOUT_MS);
        let producer = version.map(start).transpose()?;
        let mut codes: BTreeMap<&str, BTreeSet<i16>> = BTreeMap::new();
        for partition in topics.layout.partitions() {
            self.last_offset += 1;
            let commit = Commit {
                member_id: member.id.clone(),
                instance_id: member.instance_id.clone(),
                epoch,
                partition,
                offset: self.last_offset,
            };
            let code = match &producer {
                Some(producer) => producer.send_offset(client, topics, &commit)?,
                None => commit.send(client, topics)?,
            };
            if code == 0 {
                self.committed.insert(partition, Ok(commit.offset));
            }
            let relation = match member.owned.get(&partition) {
                _ if !member.is_present => "after leaving",
                Some(since) if *since <= epoch => "owned in that epoch and since",
                Some(_) => "assigned later",
                None => "not owned",
            };
            codes.entry(relation).or_default().insert(code);
        }
        let has_offsets = codes.values().any(|codes| codes.contains(&0));
        for (relation, codes) in codes {
            outcome.observe_optional(relation, codes);
        }
        match producer {
            Some(mut producer) => succeeded("EndTxn", producer.end(client, has_offsets)?),
            None => Ok(()),
        }
    }

    /// Waits until OffsetFetch returns exactly the accepted commits.
    fn check_offsets(&mut self) -> Fallible {
        let mut backoff = Backoff::new();
        loop {
            let found = offsets::fetch(&mut self.group.client, &self.group.topics)?;
            if found == self.committed {
                return Ok(());
            }
            if !backoff.pause() {
                return Err(format!("committed {:?}, fetched {found:?}", self.committed));
            }
        }
    }
}

impl Player for GroupPlayer {
    type Step = Step;

    fn play(&mut self, step: &Step, outcome: &mut Outcome) -> Fallible {
        let group = &mut self.group;
        match *step {
            Step::Member(change) => return group.change_member(change, outcome),
            Step::Stabilize => group.stabilize(outcome)?,
            Step::Topic(change) => {
                group.change_topic(change, outcome)?;
                if let TopicChange::Delete { topic } = change {
                    self.committed.retain(|partition, _| partition.0 != topic);
                }
            }
            Step::Commit(member, epoch, version) => {
                let member = group.members[member].clone();
                let epoch = match epoch {
                    Epoch::Current => Some(member.epoch),
                    Epoch::Previous => member.previous_epoch,
                    Epoch::Future => Some(member.epoch + 1_000),
                };
                if let Some(epoch) = epoch.filter(|_| !member.id.is_empty()) {
                    self.commit_all(&member, epoch, version, outcome)?;
                }
            }
            Step::CommitWithoutMember(partition) => {
                let commit = Commit::without_member(partition, 0);
                let code = commit.send(&mut group.client, &group.topics)?;
                outcome.observe("error", code);
                self.committed
                    .extend((code == 0).then_some((partition, Ok(0))));
            }
            Step::DeleteOffset(partition) => {
                let code = offsets::delete(&mut group.client, &group.topics, partition)?;
                outcome.observe("error", code);
                self.committed.retain(|it, _| code != 0 || *it != partition);
            }
            Step::DeleteGroup => {
                if group.delete(outcome)? {
                    self.committed.clear();
                }
            }
        }
        self.check_offsets()
    }

    fn clean_up(&mut self) -> Fallible {
        self.group.topics.delete_all(&mut self.group.client)
    }
}
