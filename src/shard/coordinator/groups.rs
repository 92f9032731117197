//! The group coordinator of a shard: performs the writes and sends the replies that `groups`
//! decides.
//!
//! A partition of `__consumer_offsets` is loaded when the shard first gets it (`loading`). Its
//! records are appended like a producer's, so they become durable in order.

use crate::base::random::Random;
use crate::base::{IdMap, ShardId, WallMs};
use crate::cluster::Topic;
use crate::groups::{
    Ask, Caller, Effects, GroupConfig, GroupError, Groups, OFFSETS_TOPIC, Write, WriteId,
};
use crate::journal::JournalError;
use crate::log::LogError;
use crate::shard::message::{Message, Place, TransactionOf, Verification};
use crate::shard::timers::{Timer, Token};
use crate::shard::turn::Turn;
use crate::wire::batch::BatchBuilder;

use super::alarm::Alarm;
use super::loader::Loader;
use super::{append, tell};

/// The groups of this shard, and the partitions that store them.
#[derive(Debug)]
pub struct Coordinator {
    pub groups: Groups,
    /// The partitions of `__consumer_offsets` on this shard.
    pub(super) log: Loader,
    /// Records that are being appended.
    writes: IdMap<Token, WriteId>,
    alarm: Alarm,
    /// The groups know all topics; from then on they hear of changes.
    pub(super) knows_topics: bool,
}

impl Coordinator {
    pub fn new(config: GroupConfig, random: Random) -> Self {
        Self {
            groups: Groups::new(config, random),
            log: Loader::new(OFFSETS_TOPIC, Timer::GroupLoad),
            writes: IdMap::default(),
            alarm: Alarm::new(Timer::Groups),
            knows_topics: false,
        }
    }

    /// A topic is new or has more partitions: members that read it get them with their next
    /// heartbeats.
    pub fn topic_changed(&mut self, topic: &Topic) {
        let count = topic.partition_count();
        self.groups.topics.put(&topic.name, topic.id, count);
    }

    /// A request to a group of this shard, from any shard.
    pub fn asked(
        &mut self,
        (from, token, place): (ShardId, Token, Place),
        partition: u32,
        ask: Ask,
        turn: &mut Turn,
    ) {
        let caller = Caller {
            shard: from,
            token: token.0,
            part: place.0,
        };
        let mut effects = Effects::default();
        let groups = &mut self.groups;
        groups.ask(caller, partition, ask, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Performs what `groups` decided: appends records and sends replies.
    pub(super) fn perform(&mut self, effects: Effects, turn: &mut Turn) {
        for rebalanced in effects.rebalanced {
            tell(rebalanced);
        }
        for write in effects.writes {
            self.write(write, turn);
        }
        for (caller, answer) in effects.answers {
            let message = Message::Grouped {
                token: Token(caller.token),
                place: Place(caller.part),
                answer: Box::new(answer),
            };
            turn.tell(caller.shard, message);
        }
        self.alarm.set(self.groups.wake_at(), turn);
    }

    fn write(&mut self, write: Write, turn: &mut Turn) {
        let records = write.records.iter();
        let records = records.map(|record| (&record.key, record.value.as_ref()));
        let builder = match &write.held_by {
            Some(holder) => BatchBuilder::new()
                .producer(holder.producer, holder.epoch, -1)
                .transactional(),
            None => BatchBuilder::new(),
        };
        // Nobody would decide about offsets that come after the end.
        let unverified = write.held_by.as_ref().map(|holder| TransactionOf {
            id: holder.id.clone(),
            place: (OFFSETS_TOPIC.into(), write.partition as i32),
            joins: holder.joins,
            verification: Verification::Needed,
        });
        let stream = self.log.streams.get(&write.partition).copied();
        match stream.and_then(|stream| append(stream, builder, records, unverified, turn)) {
            Some(token) => {
                self.writes.insert(token, write.id);
            }
            None => self.written(write.id, Err(GroupError::NotCoordinator), turn),
        }
    }

    /// An append is durable, or has failed. False: it was none of group records.
    pub fn appended(
        &mut self,
        token: Token,
        result: Result<(), LogError>,
        turn: &mut Turn,
    ) -> bool {
        let Some(write) = self.writes.remove(&token) else {
            return false;
        };
        self.written(write, result.map_err(write_error), turn);
        true
    }

    fn written(&mut self, write: WriteId, result: Result<(), GroupError>, turn: &mut Turn) {
        let mut effects = Effects::default();
        let groups = &mut self.groups;
        groups.written(write, result, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Runs expired sessions and rebalance timeouts.
    pub fn wake(&mut self, turn: &mut Turn) {
        if !self.alarm.rings(turn.now.ticks) {
            return;
        }
        let mut effects = Effects::default();
        self.groups.wake(turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Periodic work: expires committed offsets.
    pub fn tick(&mut self, wall: WallMs, turn: &mut Turn) {
        let mut effects = Effects::default();
        self.groups.tick(wall, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// A topic was deleted: deletes the offsets that were committed for it.
    pub fn forget_offsets_of(&mut self, topic: &str, turn: &mut Turn) {
        self.groups.topics.remove(topic);
        let mut effects = Effects::default();
        let groups = &mut self.groups;
        groups.topic_deleted(topic, turn.now, &mut effects);
        self.perform(effects, turn);
    }

    /// Shutdown: answers members that wait for a rebalance.
    pub fn end_waits(&mut self, turn: &mut Turn) {
        let mut effects = Effects::default();
        self.groups.stop(turn.now, &mut effects);
        self.perform(effects, turn);
    }
}

/// The group error for a failed append.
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
        LogError::InvalidTransactionState | LogError::NotOfTransaction => GroupError::HolderIsDone,
        LogError::InvalidProducerEpoch { .. } => GroupError::HolderIsOld,
        LogError::InvalidMapping => GroupError::HolderIsAnother,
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
