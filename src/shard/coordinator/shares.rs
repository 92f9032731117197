//! The share coordinator of a shard: performs the writes and sends the responses of `shares`.

use crate::message::{FetchedPart, Message, PartIndex, ShareMessage};
use crate::partitions::Owner;
use crate::timers::{Timer, Token};
use crate::turn::Turn;
use thalweg_base::{IdMap, ShardId};
use thalweg_cluster::{Metadata, PartitionLocation, Topic, Uuid};
use thalweg_log::LogError;
use thalweg_shares::{
    Caller, Effects, SHARES_TOPIC, ShareConfig, ShareError, ShareGroups, ShareRequest, Write,
    WriteId,
};
use thalweg_wire::batch::BatchBuilder;

use super::alarm::Alarm;
use super::append;
use super::loader::{Loader, LogEntry};

/// The share groups of this shard, and the partitions that store them.
#[derive(Debug)]
pub struct ShareCoordinator {
    pub groups: ShareGroups,
    log: Loader,
    /// Records that are being appended.
    writes: IdMap<Token, WriteId>,
    alarm: Alarm,
}

impl ShareCoordinator {
    pub fn new(config: ShareConfig) -> Self {
        Self {
            groups: ShareGroups::new(config),
            log: Loader::new(SHARES_TOPIC, Timer::ShareLoad),
            writes: IdMap::default(),
            alarm: Alarm::new(Timer::ShareGroups),
        }
    }

    /// Handles a request from any shard for a share group coordinated here.
    pub fn on_request(
        &mut self,
        (from, token, place): (ShardId, Token, PartIndex),
        partition: u32,
        request: ShareRequest,
        known: Option<&Metadata>,
        turn: &mut Turn,
    ) {
        let caller = Caller {
            shard: from,
            token: token.0,
            part: place.0,
        };
        let topics = |name: &str| {
            let topic = known?.topic(name)?;
            Some((topic.id, topic.partition_count()))
        };
        let now = turn.now;
        let is_heartbeat = matches!(request, ShareRequest::Beat(_));
        self.run(turn, |groups, out| {
            groups.handle(caller, partition, request, &topics, now, out);
        });
        if is_heartbeat {
            // `wake_at` scans every member, and only heartbeats change session deadlines.
            self.alarm.set(self.groups.wake_at(), turn);
        }
    }

    /// Runs an operation on the state machine and performs its effects.
    fn run(&mut self, turn: &mut Turn, operation: impl FnOnce(&mut ShareGroups, &mut Effects)) {
        let mut effects = Effects::default();
        operation(&mut self.groups, &mut effects);
        for write in effects.writes {
            self.write(write, turn);
        }
        for (caller, response) in effects.answers {
            let message = ShareMessage::Response {
                token: Token(caller.token),
                place: PartIndex(caller.part),
                response: Box::new(response),
            };
            turn.send(caller.shard, Message::Share(message));
        }
    }

    fn write(&mut self, write: Write, turn: &mut Turn) {
        let records = write.records.iter();
        let records = records.map(|record| (&record.key, record.value.as_ref()));
        let stream = self.log.streams.get(&write.partition).copied();
        match stream.and_then(|stream| append(stream, BatchBuilder::new(), records, None, turn)) {
            Some(token) => {
                self.writes.insert(token, write.id);
            }
            None => self.on_written(write.id, Err(ShareError::NotCoordinator), turn),
        }
    }

    /// Completes an append of share state. Returns false if `token` belongs to another operation.
    pub fn on_appended(
        &mut self,
        token: Token,
        result: Result<(), LogError>,
        turn: &mut Turn,
    ) -> bool {
        let Some(write) = self.writes.remove(&token) else {
            return false;
        };
        let result = result.map_err(|error| match error {
            LogError::NotLeader | LogError::UnknownPartition => ShareError::NotCoordinator,
            _ => ShareError::NotAvailable,
        });
        self.on_written(write, result, turn);
        true
    }

    fn on_written(&mut self, write: WriteId, result: Result<(), ShareError>, turn: &mut Turn) {
        self.run(turn, |groups, out| groups.written(write, result, out));
    }

    /// Removes members whose sessions have expired.
    pub fn wake(&mut self, turn: &mut Turn) {
        if self.alarm.take_due(turn.now.ticks) {
            self.groups.wake(turn.now.ticks);
            self.alarm.set(self.groups.wake_at(), turn);
        }
    }

    /// Deletes the share partition state of a deleted topic.
    pub fn forget_topic(&mut self, topic: Uuid, turn: &mut Turn) {
        self.run(turn, |groups, out| groups.topic_deleted(topic, out));
    }

    /// Starts loading this shard's partitions of `__share_group_state`.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) {
        for partition in self.log.open(topic, first, turn) {
            self.groups.open(partition);
        }
    }

    /// Loads and unloads groups after leadership changes in `__share_group_state`.
    pub fn follow_leaders(
        &mut self,
        topic: &Topic,
        is_led: impl Fn(PartitionLocation) -> bool,
        turn: &mut Turn,
    ) {
        let moved = self.log.follow_leaders(topic, is_led, turn);
        for partition in moved.gained {
            self.groups.open(partition);
        }
        for partition in moved.lost {
            self.groups.close(partition);
        }
    }

    /// Continues loading, and activates the partitions that have finished.
    pub fn load(&mut self, owner: &Owner, turn: &mut Turn) {
        for partition in self.log.load(owner, turn) {
            self.groups.loaded(partition);
        }
    }

    /// Returns true if `token` belongs to one of the loader's reads.
    pub fn awaits(&self, token: Token) -> bool {
        self.log.awaits(token)
    }

    pub fn on_slice_read(
        &mut self,
        token: Token,
        parts: Vec<(PartIndex, Result<FetchedPart, LogError>)>,
        turn: &mut Turn,
    ) {
        let Some(slice) = self.log.on_slice_read(token, parts, turn) else {
            return;
        };
        let (groups, partition) = (&mut self.groups, slice.partition);
        self.log.replay(&slice, |found| match found {
            LogEntry::Record { key, value, .. } => groups.replay(partition, &key, value),
            LogEntry::Marker(_) => false,
        });
    }
}
