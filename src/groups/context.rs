//! The context of a group operation: the clock, timers, pending writes and responses.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;
use uuid::fmt::Hyphenated;

use super::config::{ConsumerConfig, GroupConfig, StreamsConfig};
use super::error::GroupError;
use super::rebalance_reason::Rebalanced;
use super::records::{Change, Record};
use super::request::{
    Caller, GroupId, GroupResponse, JoinRequest, Joined, MemberId, Synced, TxnProducer,
};
use super::topics::Topics;
use thalweg_base::limits::MEMBER_ID_BYTES_MAX;
use thalweg_base::random::Random;
use thalweg_base::{ByName, Now, Span, Ticks};

/// The output of handling a request or a timer.
#[derive(Debug, Default)]
pub struct Effects {
    pub answers: Vec<(Caller, GroupResponse)>,
    /// Batches to append to `__consumer_offsets` in order. Report each to `Groups::written`.
    pub writes: Vec<Write>,
    /// Completed rebalances, to be logged.
    pub rebalanced: Vec<Rebalanced>,
}

/// A monotonically increasing identifier of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// One batch for one partition of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub id: WriteId,
    pub partition: u32,
    pub records: Vec<Record>,
    /// The producer, if the batch is transactional.
    pub held_by: Option<TxnProducer>,
}

/// An in-flight write: its changes, and the action to run when it completes.
#[derive(Debug)]
pub(super) struct PendingWrite {
    pub partition: u32,
    pub changes: Vec<Change>,
    /// For each change that commits an offset, the topic id at the time of the commit.
    pub topic_ids: Vec<Option<Uuid>>,
    pub held_by: Option<TxnProducer>,
    pub after: OnWritten,
    /// Responses to other requests, deferred because they expose the state being written.
    pub deferred: Vec<(Caller, GroupResponse)>,
}

/// The action to run when a write becomes durable or fails.
#[derive(Debug)]
pub(super) enum OnWritten {
    Nothing,
    /// Another batch of the same operation follows. A failure is reported with the last batch.
    More,
    /// Sends the leader's assignment to all members waiting in SyncGroup.
    Assigned {
        group: GroupId,
        generation: i32,
        assignments: BTreeMap<MemberId, bytes::Bytes>,
    },
    /// Responds to a static member that rejoined without a rebalance.
    Rejoined {
        caller: Caller,
        group: GroupId,
        joined: Box<Joined>,
    },
    /// Sends a response that depends only on this write.
    Respond {
        caller: Caller,
        response: GroupResponse,
    },
    /// Completes the deletion of a group.
    Deleted {
        group: GroupId,
        caller: Option<Caller>,
    },
}

/// The timeout that a timer enforces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimerKind {
    /// The session timeout of a member or a pending member.
    Session(MemberId),
    /// The end of the join phase.
    Join,
    /// The deadline for joined members to send SyncGroup.
    Sync,
    /// The rebalance timeout of a consumer or streams group member.
    Rebalance(MemberId),
}

/// The timers of all groups. A group checks whether a timer is stale when it fires.
#[derive(Debug, Default)]
pub(super) struct Timers {
    set: BTreeSet<(Ticks, GroupId, TimerKind)>,
}

impl Timers {
    pub fn set(&mut self, at: Ticks, group: &GroupId, kind: TimerKind) {
        self.set.insert((at, group.clone(), kind));
    }

    /// Cancels a timer. Stale timers would otherwise accumulate, as they can be days ahead.
    pub fn cancel(&mut self, at: Option<Ticks>, group: &GroupId, kind: TimerKind) {
        if let Some(at) = at {
            self.set.remove(&(at, group.clone(), kind));
        }
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.set.len()
    }

    pub fn is_set(&self, at: Ticks, group: &GroupId, kind: TimerKind) -> bool {
        self.set.contains(&(at, group.clone(), kind))
    }

    pub fn pop_due(&mut self, now: Ticks) -> Option<(Ticks, GroupId, TimerKind)> {
        if self.next()? > now {
            return None;
        }
        self.set.pop_first()
    }

    pub fn next(&self) -> Option<Ticks> {
        self.set.first().map(|(at, _, _)| *at)
    }
}

/// Writes that are not durable yet.
#[derive(Debug, Default)]
pub(super) struct Writes {
    next: u64,
    pub open: BTreeMap<WriteId, PendingWrite>,
}

/// Estimated memory used by groups and offsets.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub bytes: usize,
}

impl Usage {
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    pub fn sub(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// The coordinator state borrowed for one operation on a group.
pub(super) struct Context<'a> {
    pub config: &'a GroupConfig,
    pub consumers: &'a ByName<ConsumerConfig>,
    pub streams: &'a ByName<StreamsConfig>,
    pub now: Now,
    pub out: &'a mut Effects,
    pub timers: &'a mut Timers,
    pub writes: &'a mut Writes,
    pub usage: &'a mut Usage,
    pub random: &'a mut Random,
    pub topics: &'a Topics,
}

impl Context<'_> {
    pub fn respond(&mut self, caller: Caller, response: GroupResponse) {
        self.out.answers.push((caller, response));
    }

    pub fn joined(&mut self, caller: Caller, joined: Joined) {
        self.respond(caller, GroupResponse::Joined(Box::new(joined)));
    }

    pub fn refuse_join(&mut self, caller: Caller, member: &str, error: GroupError) {
        self.joined(caller, Joined::refused(member, error));
    }

    pub fn synced(&mut self, caller: Caller, synced: Synced) {
        self.respond(caller, GroupResponse::Synced(synced));
    }

    pub fn write(
        &mut self,
        partition: u32,
        changes: Vec<Change>,
        held_by: Option<TxnProducer>,
        after: OnWritten,
    ) -> WriteId {
        self.writes.next += 1;
        let id = WriteId(self.writes.next);
        let topic_id = |change: &Change| Some(self.topics.find(change.committed_topic()?)?.id);
        let topic_ids: Vec<Option<Uuid>> = changes.iter().map(topic_id).collect();
        let records = changes.iter().zip(&topic_ids);
        self.out.writes.push(Write {
            id,
            partition,
            records: records.map(|(it, id)| it.encode_with(*id)).collect(),
            held_by: held_by.clone(),
        });
        let open = PendingWrite {
            partition,
            changes,
            topic_ids,
            held_by,
            after,
            deferred: Vec::new(),
        };
        self.writes.open.insert(id, open);
        id
    }

    /// Responds once `write` is durable, so that the response exposes no uncommitted state.
    pub fn respond_after(
        &mut self,
        write: Option<WriteId>,
        caller: Caller,
        response: GroupResponse,
    ) {
        let open = write.and_then(|write| self.writes.open.get_mut(&write));
        match open {
            Some(open) => open.deferred.push((caller, response)),
            None => self.respond(caller, response),
        }
    }

    pub fn random_uuid(&mut self) -> Uuid {
        let mut bytes = [0; 16];
        self.random.fill(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Generates a member id as Kafka does: the instance id or client id, plus a random UUID. The
    /// prefix is truncated so that the result fits in a protocol string.
    pub fn new_member_id(&mut self, request: &JoinRequest) -> MemberId {
        let uuid = self.random_uuid();
        let name = request.instance.as_ref().unwrap_or(&request.client_id);
        let end = name.floor_char_boundary(MEMBER_ID_BYTES_MAX - Hyphenated::LENGTH - 1);
        format!("{}-{uuid}", &name[..end]).into()
    }

    /// Returns the time `ms` milliseconds from now.
    pub fn after_ms(&self, ms: i64) -> Ticks {
        self.now.ticks + Span::millis(u64::try_from(ms).unwrap_or(0))
    }

    /// Returns true if the memory limit for groups is reached.
    pub fn is_full(&self) -> bool {
        self.usage.bytes as u64 >= self.config.memory.0
    }
}
