//! The share coordinator of a shard: performs the writes and sends the responses of `shares`.

use crate::message::{Message, PartIndex, RequestId, ShareMessage};
use crate::timers::{Timer, Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::{ByteCount, Now, ShardId, Ticks};
use thalweg_cluster::{Metadata, Uuid};
use thalweg_log::LogError;
use thalweg_shares::{
    Caller, Effects, SHARES_TOPIC, ShareConfig, ShareError, ShareGroups, ShareRequest,
    ShareResponse, WriteId,
};

use super::loader::{LogEntry, Undecodable};
use super::runtime::{Coordinator, StateMachine};

/// The share groups of this shard, and the partitions that store them.
pub type ShareCoordinator = Coordinator<ShareGroups>;

impl ShareCoordinator {
    pub fn new(config: ShareConfig, memory: ByteCount) -> Self {
        let mut groups = ShareGroups::new(config);
        groups.memory = memory;
        Self::with_state(groups)
    }

    /// Handles a request from any shard for a share group coordinated here.
    pub fn on_request(
        &mut self,
        shard: ShardId,
        id: RequestId,
        partition: u32,
        request: ShareRequest,
        metadata: Option<&Metadata>,
        turn: &mut Turn,
    ) {
        let (Token(token), PartIndex(part)) = id;
        let caller = Caller { shard, token, part };
        let topics = |name: &str| {
            let topic = metadata?.topic(name)?;
            Some((topic.id, topic.partition_count()))
        };
        let is_heartbeat = matches!(request, ShareRequest::Beat(_));
        self.run(turn, |groups, now, out| {
            groups.handle(caller, partition, request, &topics, now, out);
        });
        if is_heartbeat {
            // `wake_at` scans every member, and only heartbeats change session deadlines.
            self.set_alarm(turn);
        }
    }

    /// Deletes the share partition state of a deleted topic.
    pub fn forget_topic(&mut self, topic: Uuid, turn: &mut Turn) {
        self.run(turn, |groups, _, out| groups.topic_deleted(topic, out));
    }
}

impl StateMachine for ShareGroups {
    const TOPIC: &str = SHARES_TOPIC;
    const LOAD_TIMER: Timer = Timer::ShareLoad;
    const WAKE_TIMER: Timer = Timer::ShareGroups;
    const TOKEN_OWNER: TokenOwner = TokenOwner::ShareCoordinator;
    type Effects = Effects;

    fn open(&mut self, partition: u32) {
        ShareGroups::open(self, partition);
    }

    fn replay(&mut self, partition: u32, entry: LogEntry, _: Now) -> Result<(), Undecodable> {
        let LogEntry::Record { key, value, .. } = entry else {
            return Err(Undecodable);
        };
        let is_decoded = ShareGroups::replay(self, partition, &key, value);
        is_decoded.then_some(()).ok_or(Undecodable)
    }

    fn loaded(&mut self, partition: u32, _: Option<&Metadata>, _: Now, _: &mut Effects) {
        ShareGroups::loaded(self, partition);
    }

    fn close(&mut self, partition: u32, _: Now, _: &mut Effects) {
        ShareGroups::close(self, partition);
    }

    fn written(&mut self, id: u64, result: Result<(), LogError>, _: Now, out: &mut Effects) {
        let result = result.map_err(|error| match error {
            LogError::NotLeader | LogError::UnknownPartition => ShareError::NotCoordinator,
            _ => ShareError::NotAvailable,
        });
        ShareGroups::written(self, WriteId(id), result, out);
    }

    fn wake(&mut self, now: Now, _: &mut Effects) {
        ShareGroups::wake(self, now.ticks);
    }

    fn wake_at(&self) -> Option<Ticks> {
        ShareGroups::wake_at(self)
    }

    fn perform(coordinator: &mut Coordinator<Self>, effects: Effects, turn: &mut Turn) {
        if std::mem::take(&mut coordinator.state.has_refused) {
            super::log_memory_refusal("a new share group or member", "delete unused share groups");
        }
        for write in effects.writes {
            let records = write.records.into_iter().map(|it| (it.key, it.value));
            coordinator.append(write.id.0, write.partition, records, None, turn);
        }
        for (caller, response) in effects.answers {
            let id = (Token(caller.token), PartIndex(caller.part));
            respond(caller.shard, id, response, turn);
        }
    }
}

pub fn respond(to: ShardId, id: RequestId, response: ShareResponse, turn: &mut Turn) {
    let message = ShareMessage::Response {
        token: id.0,
        place: id.1,
        response: Box::new(response),
    };
    turn.send(to, Message::Share(message));
}
