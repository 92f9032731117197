//! The group coordinator of a shard: performs the writes and sends the replies that `groups`
//! decides.
//!
//! A partition of `__consumer_offsets` is loaded when the shard first gets it (`loading`). Its
//! records are appended like a producer's, so they become durable in order.

use crate::message::{Message, PartIndex, TransactionOf, Verification};
use crate::timers::{Timer, Token};
use crate::turn::Turn;
use thalweg_base::random::Random;
use thalweg_base::{IdMap, ShardId, WallMs};
use thalweg_cluster::Topic;
use thalweg_groups::{
    Caller, Effects, GroupConfig, GroupError, GroupRequest, Groups, OFFSETS_TOPIC, Write, WriteId,
};
use thalweg_journal::JournalError;
use thalweg_log::LogError;
use thalweg_wire::batch::BatchBuilder;

use super::alarm::Alarm;
use super::loader::Loader;
use super::{append, log_event};

/// The groups of this shard, and the partitions that store them.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub groups: Groups,
    /// The partitions of `__consumer_offsets` on this shard.
    pub(super) log: Loader,
    /// Records that are being appended.
    writes: IdMap<Token, WriteId>,
    alarm: Alarm,
    /// Whether `groups` has the initial topic list, after which it gets only changes.
    pub(super) knows_topics: bool,
}

impl GroupCoordinator {
    pub fn new(config: GroupConfig, random: Random) -> Self {
        Self {
            groups: Groups::new(config, random),
            log: Loader::new(OFFSETS_TOPIC, Timer::GroupLoad),
            writes: IdMap::default(),
            alarm: Alarm::new(Timer::Groups),
            knows_topics: false,
        }
    }

    /// Records a new or expanded topic. Subscribers are reassigned on their next heartbeat.
    pub fn topic_changed(&mut self, topic: &Topic) {
        let count = topic.partition_count();
        self.groups.topics.put(&topic.name, topic.id, count);
    }

    /// Handles a request from any shard for a group coordinated here.
    pub fn on_request(
        &mut self,
        (from, token, place): (ShardId, Token, PartIndex),
        partition: u32,
        request: GroupRequest,
        turn: &mut Turn,
    ) {
        let caller = Caller {
            shard: from,
            token: token.0,
            part: place.0,
        };
        let mut effects = Effects::default();
        let groups = &mut self.groups;
        groups.handle(caller, partition, request, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Performs what `groups` decided: appends records and sends replies.
    pub(super) fn perform(&mut self, effects: Effects, turn: &mut Turn) {
        for rebalanced in effects.rebalanced {
            log_event(rebalanced);
        }
        for write in effects.writes {
            self.write(write, turn);
        }
        for (caller, response) in effects.answers {
            let message = Message::Grouped {
                token: Token(caller.token),
                place: PartIndex(caller.part),
                answer: Box::new(response),
            };
            turn.send(caller.shard, message);
        }
        self.alarm.set(self.groups.wake_at(), turn);
    }

    fn write(&mut self, write: Write, turn: &mut Turn) {
        let records = write.records.iter();
        let records = records.map(|record| (&record.key, record.value.as_ref()));
        let builder = match &write.held_by {
            Some(producer) => BatchBuilder::new()
                .producer(producer.producer, producer.epoch, -1)
                .transactional(),
            None => BatchBuilder::new(),
        };
        // Verify the transaction: offsets appended after its marker would stay pending forever.
        let unverified = write.held_by.as_ref().map(|producer| TransactionOf {
            id: producer.id.clone(),
            place: (OFFSETS_TOPIC.into(), write.partition as i32),
            joins: producer.joins,
            verification: Verification::Needed,
        });
        let stream = self.log.streams.get(&write.partition).copied();
        match stream.and_then(|stream| append(stream, builder, records, unverified, turn)) {
            Some(token) => {
                self.writes.insert(token, write.id);
            }
            None => self.on_written(write.id, Err(GroupError::NotCoordinator), turn),
        }
    }

    /// Completes an append of group records. Returns false if `token` belongs to another operation.
    pub fn on_appended(
        &mut self,
        token: Token,
        result: Result<(), LogError>,
        turn: &mut Turn,
    ) -> bool {
        let Some(write) = self.writes.remove(&token) else {
            return false;
        };
        self.on_written(write, result.map_err(write_error), turn);
        true
    }

    fn on_written(&mut self, write: WriteId, result: Result<(), GroupError>, turn: &mut Turn) {
        let mut effects = Effects::default();
        let groups = &mut self.groups;
        groups.written(write, result, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Runs expired sessions and rebalance timeouts.
    pub fn wake(&mut self, turn: &mut Turn) {
        if !self.alarm.take_due(turn.now.ticks) {
            return;
        }
        let mut effects = Effects::default();
        self.groups.wake(turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Expires committed offsets. Called periodically.
    pub fn tick(&mut self, wall: WallMs, turn: &mut Turn) {
        let mut effects = Effects::default();
        self.groups.tick(wall, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Deletes the committed offsets of a deleted topic.
    pub fn delete_offsets_of(&mut self, topic: &str, turn: &mut Turn) {
        self.groups.topics.remove(topic);
        let mut effects = Effects::default();
        let groups = &mut self.groups;
        groups.topic_deleted(topic, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Fails the requests that are waiting for a rebalance, at shutdown.
    pub fn end_waits(&mut self, turn: &mut Turn) {
        let mut effects = Effects::default();
        self.groups.stop(turn.now, &mut effects);
        self.perform(effects, turn);
    }
}

/// Maps an append error to a group error.
fn write_error(error: LogError) -> GroupError {
    match error {
        LogError::TooLarge { .. }
        | LogError::TooLargeInside { .. }
        | LogError::Journal(JournalError::TooLarge { .. }) => GroupError::RecordTooLarge,
        LogError::UnknownPartition
        | LogError::NotLeader
        | LogError::EndNotKnown
        | LogError::CoordinatorFenced { .. }
        | LogError::FencedLeaderEpoch { .. }
        | LogError::UnknownLeaderEpoch { .. }
        | LogError::MetadataLost { .. }
        | LogError::Journal(
            JournalError::Device(_)
            | JournalError::Stopped
            | JournalError::Checksum { .. }
            | JournalError::Lost { .. }
            | JournalError::OutOfRange
            | JournalError::Format { .. },
        ) => GroupError::NotCoordinator,
        LogError::InvalidTransactionState | LogError::NotOfTransaction => {
            GroupError::InvalidTxnState
        }
        LogError::InvalidProducerEpoch { .. } => GroupError::InvalidProducerEpoch,
        LogError::InvalidMapping => GroupError::InvalidProducerIdMapping,
        LogError::InvalidTimestamp { .. }
        | LogError::ClaimsAppendTime
        | LogError::NoKey { .. }
        | LogError::InvalidRecord
        | LogError::NotConverted
        | LogError::MalformedRecord { .. }
        | LogError::OutOfOrderSequence { .. }
        | LogError::DuplicateSequence { .. }
        | LogError::EarlierBatchMissing
        | LogError::NotVerified
        | LogError::OffsetOutOfRange { .. }
        | LogError::TimedOut
        | LogError::NotEnoughReplicas
        | LogError::NotEnoughReplicasAfterAppend
        | LogError::Journal(JournalError::Full | JournalError::Busy) => GroupError::NotAvailable,
    }
}
