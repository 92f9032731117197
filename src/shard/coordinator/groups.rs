//! The group coordinator of a shard: performs the writes and sends the replies that `groups`
//! decides.

use crate::message::{Message, PartIndex, RequestId, TransactionOf, Verification};
use crate::partitions::ReplicaManager;
use crate::timers::{Timer, Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Now, ShardId, Ticks, WallMs};
use thalweg_cluster::{Metadata, Topic};
use thalweg_groups::{
    Caller, Effects, GroupConfig, GroupError, GroupRequest, GroupResponse, Groups, OFFSETS_TOPIC,
    WriteId,
};
use thalweg_journal::JournalError;
use thalweg_log::{Decided, LogError};

use super::loader::{LogEntry, Undecodable};
use super::runtime::{Coordinator, StateMachine};

/// The groups of this shard, and the partitions that store them.
pub type GroupCoordinator = Coordinator<GroupState>;

/// The classic, consumer and streams groups.
#[derive(Debug)]
pub struct GroupState {
    pub groups: Groups,
    /// Whether `groups` has the initial topic list, after which it gets only changes.
    knows_topics: bool,
}

impl GroupCoordinator {
    pub fn new(config: GroupConfig, memory: ByteCount, random: Random) -> Self {
        let mut groups = Groups::new(config, random);
        groups.limit_new_groups(memory);
        Self::with_state(GroupState {
            groups,
            knows_topics: false,
        })
    }

    /// Records a new or expanded topic. Subscribers are reassigned on their next heartbeat.
    pub fn topic_changed(&mut self, topic: &Topic) {
        let count = topic.partition_count();
        self.state.groups.topics.put(&topic.name, topic.id, count);
    }

    /// Handles a request from any shard for a group coordinated here.
    pub fn on_request(
        &mut self,
        shard: ShardId,
        id: RequestId,
        partition: u32,
        request: GroupRequest,
        turn: &mut Turn,
    ) {
        let (Token(token), PartIndex(part)) = id;
        let caller = Caller { shard, token, part };
        self.run(turn, |state, now, out| {
            state.groups.handle(caller, partition, request, now, out)
        });
    }

    /// Continues loading. The first call also gives the groups the list of topics.
    pub fn load_groups(
        &mut self,
        replicas: &ReplicaManager,
        metadata: Option<&Metadata>,
        turn: &mut Turn,
    ) {
        if let Some(metadata) = metadata
            && !std::mem::replace(&mut self.state.knows_topics, true)
        {
            metadata
                .topics()
                .for_each(|topic| self.topic_changed(topic));
        }
        self.load(replicas, metadata, turn);
    }

    /// Commits or aborts pending offsets on a transaction marker. Ignores markers from before the
    /// end of loading, which are reported again after a restart or leader change and must not
    /// affect the producer's later offsets.
    pub fn on_txn_marker(&mut self, decided: Decided) {
        let partition = self.log.appended_since(decided.stream, decided.marker);
        if let Some(partition) = partition {
            (self.state.groups).complete_txn(partition, decided.producer, decided.commits);
        }
    }

    /// Expires committed offsets. Called periodically.
    pub fn tick(&mut self, wall: WallMs, turn: &mut Turn) {
        self.run(turn, |state, now, out| state.groups.tick(wall, now, out));
    }

    /// Deletes the committed offsets of a deleted topic.
    pub fn delete_offsets_of(&mut self, topic: &str, turn: &mut Turn) {
        self.state.groups.topics.remove(topic);
        self.run(turn, |state, now, out| {
            state.groups.topic_deleted(topic, now, out)
        });
    }

    /// Fails the requests that are waiting for a rebalance, at shutdown.
    pub fn end_waits(&mut self, turn: &mut Turn) {
        self.run(turn, |state, now, out| state.groups.stop(now, out));
    }
}

impl StateMachine for GroupState {
    const TOPIC: &str = OFFSETS_TOPIC;
    const LOAD_TIMER: Timer = Timer::GroupLoad;
    const WAKE_TIMER: Timer = Timer::Groups;
    const TOKEN_OWNER: TokenOwner = TokenOwner::GroupCoordinator;
    type Effects = Effects;

    fn open(&mut self, partition: u32) {
        self.groups.open(partition);
    }

    fn replay(&mut self, partition: u32, entry: LogEntry, now: Now) -> Result<(), Undecodable> {
        match entry {
            LogEntry::Record {
                transaction,
                key,
                value,
            } => {
                let is_decoded = self.groups.replay(partition, &key, value, transaction, now);
                is_decoded.then_some(()).ok_or(Undecodable)
            }
            LogEntry::Marker(marker) => {
                (self.groups).complete_txn(partition, marker.producer_id, marker.commits);
                Ok(())
            }
        }
    }

    fn loaded(&mut self, partition: u32, metadata: Option<&Metadata>, now: Now, out: &mut Effects) {
        let is_topic = |name: &str| metadata.is_some_and(|it| it.topic(name).is_some());
        self.groups.loaded(partition, &is_topic, now, out);
    }

    fn close(&mut self, partition: u32, now: Now, out: &mut Effects) {
        self.groups.close(partition, now, out);
    }

    fn written(&mut self, id: u64, result: Result<(), LogError>, now: Now, out: &mut Effects) {
        let result = result.map_err(write_error);
        self.groups.written(WriteId(id), result, now, out);
    }

    fn wake(&mut self, now: Now, out: &mut Effects) {
        self.groups.wake(now, out);
    }

    fn wake_at(&self) -> Option<Ticks> {
        self.groups.wake_at()
    }

    fn perform(coordinator: &mut Coordinator<Self>, effects: Effects, turn: &mut Turn) {
        for rebalanced in effects.rebalanced {
            coordinator.state.groups.count_rebalance(&rebalanced.group);
            super::log_event(rebalanced);
        }
        for write in effects.writes {
            // Verify the transaction: offsets appended after its marker would stay pending forever.
            let transaction = write.held_by.map(|producer| {
                let unverified = TransactionOf {
                    id: producer.id,
                    place: (OFFSETS_TOPIC.into(), write.partition as i32),
                    joins: producer.joins,
                    verification: Verification::Needed,
                };
                (producer.producer, producer.epoch, unverified)
            });
            let records = write.records.into_iter().map(|it| (it.key, it.value));
            coordinator.append(write.id.0, write.partition, records, transaction, turn);
        }
        for (caller, response) in effects.answers {
            if coordinator.state.groups.is_refusal_for_memory(&response) {
                super::log_memory_refusal(
                    "a new group, member or offset",
                    "delete unused groups, lower offsets.retention.minutes",
                );
            }
            let id = (Token(caller.token), PartIndex(caller.part));
            respond(caller.shard, id, response, turn);
        }
        coordinator.set_alarm(turn);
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
        | LogError::Remote
        | LogError::RemoteMissing { .. }
        | LogError::RemoteReadOnly
        | LogError::CoordinatorFenced { .. }
        | LogError::FencedLeaderEpoch { .. }
        | LogError::UnknownLeaderEpoch { .. }
        | LogError::MetadataLost { .. }
        | LogError::RemovalUnproven
        | LogError::Mirrored(_)
        | LogError::Mirror(_)
        | LogError::Journal(
            JournalError::Device(_)
            | JournalError::Stopped
            | JournalError::Checksum { .. }
            | JournalError::Lost { .. }
            | JournalError::OutOfRange
            | JournalError::Format { .. }
            | JournalError::Foreign { .. },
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
        | LogError::TooManyProducers
        | LogError::TooManyAbortedTransactions
        | LogError::NotVerified
        | LogError::OffsetOutOfRange { .. }
        | LogError::TimedOut
        | LogError::NotEnoughReplicas
        | LogError::NotEnoughReplicasAfterAppend
        | LogError::Journal(JournalError::Full | JournalError::Busy) => GroupError::NotAvailable,
    }
}

pub fn respond(to: ShardId, id: RequestId, response: GroupResponse, turn: &mut Turn) {
    let message = Message::Grouped {
        token: id.0,
        place: id.1,
        answer: Box::new(response),
    };
    turn.send(to, message);
}
