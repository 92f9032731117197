//! The I/O that all coordinators share: loading, appending, write completion and the wake-up timer.

use bytes::Bytes;

use crate::message::{FetchedPart, Message, PartIndex, ProducePart, Results, TransactionOf};
use crate::partitions::ReplicaManager;
use crate::timers::{Timer, Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::{IdMap, Now, Ticks};
use thalweg_cluster::{Metadata, PartitionLocation, Topic};
use thalweg_log::LogError;
use thalweg_wire::batch::{BatchBuilder, CheckedBatch, NewRecord};

use super::alarm::Alarm;
use super::loader::{Loader, LogEntry, Undecodable};

/// A coordinator's state, stored in the partitions of an internal topic.
pub trait StateMachine: Sized {
    const TOPIC: &str;
    const LOAD_TIMER: Timer;
    const WAKE_TIMER: Timer;
    const TOKEN_OWNER: TokenOwner;
    /// The output of an operation, such as records to append and responses to send.
    type Effects: Default;

    /// Starts loading a partition. Its requests are rejected until `loaded` is called.
    fn open(&mut self, partition: u32);
    /// Applies the next entry of a partition that is being loaded.
    fn replay(&mut self, partition: u32, entry: LogEntry, now: Now) -> Result<(), Undecodable>;
    /// Starts serving a partition that was replayed to its end.
    fn loaded(
        &mut self,
        partition: u32,
        metadata: Option<&Metadata>,
        now: Now,
        out: &mut Self::Effects,
    );
    /// Unloads a partition that this node no longer leads.
    fn close(&mut self, partition: u32, now: Now, out: &mut Self::Effects);
    /// Completes the write that was passed to `Coordinator::append` with this id.
    fn written(&mut self, id: u64, result: Result<(), LogError>, now: Now, out: &mut Self::Effects);
    /// Handles the timeouts that have expired.
    fn wake(&mut self, now: Now, out: &mut Self::Effects);
    /// Returns the time of the next timeout.
    fn wake_at(&self) -> Option<Ticks>;
    /// Appends the records and sends the messages of an operation.
    fn perform(coordinator: &mut Coordinator<Self>, effects: Self::Effects, turn: &mut Turn);
}

/// A state machine and the partitions of its topic that this shard leads, like Kafka's
/// `CoordinatorRuntime`.
#[derive(Debug)]
pub struct Coordinator<M> {
    pub state: M,
    pub(super) log: Loader,
    /// The state machine's id of each append in flight.
    writes: IdMap<Token, u64>,
    alarm: Alarm,
}

impl<M: StateMachine> Coordinator<M> {
    pub(super) fn with_state(state: M) -> Self {
        Self {
            state,
            log: Loader::new(M::TOPIC, M::LOAD_TIMER, M::TOKEN_OWNER),
            writes: IdMap::default(),
            alarm: Alarm::new(M::WAKE_TIMER),
        }
    }

    /// Runs an operation on the state machine and performs its effects.
    pub(super) fn run(
        &mut self,
        turn: &mut Turn,
        operation: impl FnOnce(&mut M, Now, &mut M::Effects),
    ) {
        let mut effects = M::Effects::default();
        operation(&mut self.state, turn.now, &mut effects);
        M::perform(self, effects, turn);
    }

    /// Appends a batch like a producer's, so that the writes to a partition complete in order.
    /// `transaction` has the producer id and epoch of a transactional batch, and what to verify.
    pub(super) fn append(
        &mut self,
        id: u64,
        partition: u32,
        records: impl Iterator<Item = (Bytes, Option<Bytes>)>,
        transaction: Option<(i64, i16, TransactionOf)>,
        turn: &mut Turn,
    ) {
        let mut builder = BatchBuilder::new();
        if let Some((producer, epoch, _)) = transaction {
            builder = builder.producer(producer, epoch, -1).transactional();
        }
        for (key, value) in records {
            builder.push(NewRecord {
                timestamp: turn.now.wall.0,
                key: Some(&key),
                value: value.as_deref(),
                headers: &[],
            });
        }
        let stream = self.log.streams.get(&partition).copied();
        let (Some(stream), Ok(batch)) = (stream, CheckedBatch::of_broker(builder.build())) else {
            let result = Err(LogError::NotLeader);
            return self.run(turn, |state, now, out| state.written(id, result, now, out));
        };
        let part = ProducePart {
            place: PartIndex(0),
            stream,
            batch,
            unverified: transaction.map(|(.., unverified)| Box::new(unverified)),
        };
        let token = turn.next_token(M::TOKEN_OWNER);
        self.writes.insert(token, id);
        turn.send(turn.shard_id, Message::internal_produce(token, vec![part]));
    }

    /// Completes an append that is durable or has failed.
    pub fn on_appended(&mut self, token: Token, result: Result<(), LogError>, turn: &mut Turn) {
        if let Some(id) = self.writes.remove(&token) {
            self.run(turn, |state, now, out| state.written(id, result, now, out));
        }
    }

    /// Schedules `wake` for the state machine's next timeout.
    pub(super) fn set_alarm(&mut self, turn: &mut Turn) {
        self.alarm.set(self.state.wake_at(), turn);
    }

    /// Handles `WAKE_TIMER`.
    pub fn wake(&mut self, turn: &mut Turn) {
        if self.alarm.take_due(turn.now.ticks) {
            self.run(turn, M::wake);
            self.set_alarm(turn);
        }
    }

    /// Starts loading this shard's partitions of the internal topic, from index `first` on.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) {
        for partition in self.log.open(topic, first, turn) {
            self.state.open(partition);
        }
    }

    /// Loads and unloads partitions after leadership changes in the internal topic. Returns
    /// whether any were unloaded.
    pub fn follow_leaders(
        &mut self,
        metadata: &Metadata,
        is_led: impl Fn(&Topic, PartitionLocation) -> bool,
        turn: &mut Turn,
    ) -> bool {
        let Some(topic) = metadata.topic(M::TOPIC) else {
            return false;
        };
        let moved = self
            .log
            .follow_leaders(topic, |location| is_led(topic, location), turn);
        let has_unloaded = !moved.lost.is_empty();
        self.run(turn, |state, now, out| {
            for partition in moved.gained {
                state.open(partition);
            }
            for partition in moved.lost {
                state.close(partition, now, out);
            }
        });
        has_unloaded
    }

    /// Handles `LOAD_TIMER`: continues loading, and activates the partitions that have finished.
    pub fn load(
        &mut self,
        replicas: &ReplicaManager,
        metadata: Option<&Metadata>,
        turn: &mut Turn,
    ) {
        for partition in self.log.load(replicas, turn) {
            self.run(turn, |state, now, out| {
                state.loaded(partition, metadata, now, out)
            });
        }
    }

    /// Replays a slice that `load` has read.
    pub fn on_slice_read(&mut self, token: Token, parts: Results<FetchedPart>, turn: &mut Turn) {
        if let Some(slice) = self.log.on_slice_read(token, parts, turn) {
            let replay = |entry| self.state.replay(slice.partition, entry, turn.now);
            self.log.replay(&slice, replay);
        }
    }
}
