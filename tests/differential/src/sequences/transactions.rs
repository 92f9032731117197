//! Sequences for transactions: two transactional ids write records and offsets, end their
//! transactions, time out and are taken over, while delayed requests of earlier epochs arrive.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_base::random::Random;
use thalweg_wire::batch::BatchHeader;

use super::Player;
use super::client::{Client, Fallible, succeeded};
use super::draw::{below, pick};
use super::membership::delete_group;
use super::offsets::{self, Commit};
use super::outcome::Outcome;
use super::producer::{LONG_TIMEOUT_MS, Producer, Version};
use super::topics::{Layout, Partition, TopicChange, Topics, by_topic};
use crate::scripts::helpers::fetch;

const DRAWS: usize = 50;
const IDS: usize = 2;
const SHORT_TIMEOUT_MS: i32 = 1_000;
const READ_COMMITTED: i8 = 1;

/// A step of a transaction sequence. Each `usize` is the index of a transactional id.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Topic(TopicChange),
    /// A new instance takes the transactional id over.
    Start(usize, Version),
    Send(usize, Action),
    /// The instance that was last replaced sends a request.
    SendFenced(usize, Action),
    /// The last EndTxn that succeeded is sent again, as if its response had been lost.
    RepeatEnd(usize),
    /// A request from before the last EndTxn arrives. Only version 2 can tell it from a new one.
    SendDelayed(usize, Action),
    /// A new instance writes to the partition and pauses until its transaction has timed out. It
    /// then tries the action, bumps its epoch, and continues.
    TimeOut(usize, Version, Partition, Action),
    DeleteOffset(Partition),
    DeleteGroup,
    /// Reads the states, the committed records and the stable offsets.
    Read,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Write(Partition),
    SendOffset(Partition),
    Commit,
    Abort,
    BumpEpoch,
}

pub fn generate(random: &mut Random) -> Vec<Step> {
    let mut layout = Layout::default();
    let mut steps = Vec::from_iter(layout.draw_all(random).into_iter().map(Step::Topic));
    let versions = [Version::V1, Version::V2];
    steps.extend((0..IDS).map(|id| Step::Start(id, pick(random, &versions))));
    // Each timeout takes a second, so a sequence has one.
    let timeout_at = below(random, DRAWS);
    for draw in 0..DRAWS {
        let (id, version) = (below(random, IDS), pick(random, &versions));
        let partition = layout.draw_partition(random);
        let action = match random.below(12) {
            0..=3 => Action::Write(partition),
            4..=5 => Action::SendOffset(partition),
            6..=8 => Action::Commit,
            9..=10 => Action::Abort,
            _ => Action::BumpEpoch,
        };
        steps.push(match random.below(32) {
            _ if draw == timeout_at => Step::TimeOut(id, version, partition, action),
            0..=18 => Step::Send(id, action),
            19..=20 => Step::Start(id, version),
            21..=22 => Step::SendFenced(id, action),
            23 => Step::RepeatEnd(id),
            24 => Step::SendDelayed(id, action),
            25 => Step::Topic(layout.draw_change(random)),
            26 => pick(random, &[Step::DeleteOffset(partition), Step::DeleteGroup]),
            _ => Step::Read,
        });
    }
    steps.push(Step::Read);
    steps.extend((0..IDS).map(|id| Step::Send(id, Action::Commit)));
    steps.push(Step::Read);
    steps
}

pub struct TransactionPlayer {
    client: Client,
    topics: Topics,
    current: BTreeMap<usize, Producer>,
    fenced: BTreeMap<usize, Producer>,
    /// The producer as it was before its last successful EndTxn, and whether that committed.
    last_end: BTreeMap<usize, (Producer, bool)>,
    /// Counts the steps. A record or offset has the number of the step that wrote it.
    number: i64,
}

impl TransactionPlayer {
    pub fn new(client: Client) -> Self {
        Self {
            topics: Topics::new(&client),
            client,
            current: BTreeMap::new(),
            fenced: BTreeMap::new(),
            last_end: BTreeMap::new(),
            number: -1,
        }
    }

    fn start(&mut self, id: usize, version: Version, timeout_ms: i32) -> Fallible {
        let name = format!("producer{id}");
        let producer = Producer::start(&mut self.client, &name, version, timeout_ms)?;
        let replaced = self.current.insert(id, producer);
        self.fenced.extend(replaced.map(|it| (id, it)));
        Ok(())
    }

    fn act(&mut self, producer: &mut Producer, action: Action) -> Fallible<i16> {
        let Self { client, topics, .. } = self;
        match action {
            Action::Write(partition) => producer.write(client, topics, partition, self.number),
            Action::SendOffset(partition) => {
                let commit = Commit::without_member(partition, self.number);
                producer.send_offset(client, topics, &commit)
            }
            Action::Commit => producer.end(client, true),
            Action::Abort => producer.end(client, false),
            Action::BumpEpoch => producer.init(client, LONG_TIMEOUT_MS),
        }
    }

    /// Performs the action with the current producer instance and returns the error code.
    fn send(&mut self, id: usize, action: Action) -> Fallible<i16> {
        let before = self.current[&id].clone();
        let mut producer = before.clone();
        let code = self.act(&mut producer, action)?;
        self.current.insert(id, producer);
        if code == 0 && matches!(action, Action::Commit | Action::Abort) {
            let commits = matches!(action, Action::Commit);
            self.last_end.insert(id, (before, commits));
        }
        Ok(code)
    }

    fn time_out(
        &mut self,
        id: usize,
        to: Partition,
        next: Action,
        outcome: &mut Outcome,
    ) -> Fallible {
        // On a slow machine the transaction may time out before the record is appended.
        self.send(id, Action::Write(to))?;
        let is_aborted = |state: &str| state == "CompleteAbort";
        let state = self.current[&id].await_state(&mut self.client, is_aborted)?;
        outcome.observe("state", state);
        outcome.observe("error", self.send(id, next)?);
        // This also restores the long timeout, before another transaction begins.
        outcome.observe("then InitProducerId", self.send(id, Action::BumpEpoch)?);
        Ok(())
    }

    /// Waits for all markers, so that the next step does not race with them. Returns the states.
    fn await_markers(&mut self) -> Fallible<Vec<String>> {
        let all = self.current.values();
        all.map(|it| it.await_markers(&mut self.client)).collect()
    }

    fn read(&mut self, outcome: &mut Outcome) -> Fallible {
        outcome.observe("states", self.await_markers()?);
        outcome.observe("offsets", offsets::fetch(&mut self.client, &self.topics)?);
        for (topic, partitions) in by_topic(&self.topics.layout.partitions()) {
            let from_start: Vec<_> = partitions.iter().map(|index| (*index, 0)).collect();
            let request = fetch(12, &self.topics.all[topic], &from_start);
            let request = request.with_isolation_level(READ_COMMITTED);
            let response = self.client.call(&request, 12)?;
            for data in response.responses.iter().flat_map(|it| &it.partitions) {
                succeeded("Fetch", data.error_code)?;
                let numbers = committed_timestamps(data).into_iter();
                let numbers: Vec<_> = numbers.map(|it| it - self.client.now).collect();
                if !numbers.is_empty() {
                    let partition = (topic, data.partition_index);
                    outcome.observe(format!("records of {partition:?}"), numbers);
                }
            }
        }
        Ok(())
    }
}

impl Player for TransactionPlayer {
    type Step = Step;

    fn play(&mut self, step: &Step, outcome: &mut Outcome) -> Fallible {
        self.number += 1;
        // A producer continues at once after EndTxn, and its retries must hide the markers.
        if !matches!(step, Step::Send(..) | Step::Start(..) | Step::Read) {
            self.await_markers()?;
        }
        match *step {
            Step::Topic(change) => {
                self.topics.change(&mut self.client, change)?;
                if let TopicChange::Delete { topic } = change {
                    let all = self.current.values_mut().chain(self.fenced.values_mut());
                    all.for_each(|producer| producer.forget_topic(topic));
                }
            }
            Step::Start(id, version) => self.start(id, version, LONG_TIMEOUT_MS)?,
            Step::Send(id, action) => outcome.observe("error", self.send(id, action)?),
            Step::SendFenced(id, action) => {
                if let Some(mut producer) = self.fenced.get(&id).cloned() {
                    outcome.observe("error", self.act(&mut producer, action)?);
                }
            }
            Step::RepeatEnd(id) => {
                if let Some((mut producer, commits)) = self.last_end.get(&id).cloned() {
                    outcome.observe("error", producer.end(&mut self.client, commits)?);
                }
            }
            Step::SendDelayed(id, action) => {
                let earlier = self.last_end.get(&id).map(|it| it.0.clone());
                if let Some(mut producer) = earlier.filter(|it| it.version == Version::V2) {
                    outcome.observe("error", self.act(&mut producer, action)?);
                }
            }
            Step::TimeOut(id, version, partition, action) => {
                self.start(id, version, SHORT_TIMEOUT_MS)?;
                self.time_out(id, partition, action, outcome)?;
            }
            Step::DeleteOffset(partition) => {
                let code = offsets::delete(&mut self.client, &self.topics, partition)?;
                outcome.observe("error", code);
            }
            Step::DeleteGroup => outcome.observe("error", delete_group(&mut self.client)?),
            Step::Read => self.read(outcome)?,
        }
        Ok(())
    }

    fn clean_up(&mut self) -> Fallible {
        self.topics.delete_all(&mut self.client)
    }
}

/// Returns the timestamps of the batches that a `read_committed` consumer would deliver.
fn committed_timestamps(data: &PartitionData) -> Vec<i64> {
    let mut aborted: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let mut aborting = BTreeSet::new();
    let mut timestamps = Vec::new();
    let mut rest = data.records.as_deref().unwrap_or_default();
    while let Ok(header) = BatchHeader::parse(rest) {
        let begun = aborted.extract_if(.., |it| it.first_offset <= header.base_offset);
        aborting.extend(begun.map(|it| it.producer_id.0));
        if header.is_control() {
            aborting.remove(&header.producer_id);
        } else if !aborting.contains(&header.producer_id) {
            timestamps.push(header.base_timestamp);
        }
        rest = (header.size().and_then(|size| rest.get(size..))).unwrap_or_default();
    }
    timestamps
}
