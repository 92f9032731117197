//! Incremental fetch sessions (KIP-227): the partitions of a session, what its last reply said
//! about each, and which have changed since.
//!
//! Plain state, without I/O. The cost of a fetch follows the number of changed partitions: the
//! owners watch the others, and a request does not touch them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::base::limits::{
    FETCH_SESSION_IDLE, FETCH_SESSION_PARTITIONS_MAX, FETCH_SESSION_PARTITIONS_PER_SHARD_MAX,
};
use crate::base::{IdMap, ShardId, Ticks};
use crate::cluster::Uuid;
use crate::journal::StreamId;
use crate::shard::timers::Token;
use crate::wire::ErrorCode;

use super::slab::{PartId, Slab};

/// `session_id` on the wire; never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub i32);

/// A topic as the client names it: by name up to version 12, by id from 13 on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionTopic {
    pub name: Arc<str>,
    pub id: Uuid,
}

/// The fetch parameters of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub offset: i64,
    pub leader_epoch: i32,
    pub bytes_max: i32,
}

/// One partition of a session.
#[derive(Clone, Debug)]
pub struct SessionPart {
    pub topic: Arc<SessionTopic>,
    pub index: i32,
    pub position: Position,
    /// The shard and stream that it was last read from; that shard may be watching it.
    pub home: Option<(ShardId, StreamId)>,
    /// High watermark and log start offset in the last reply that had it.
    told: Option<(i64, i64)>,
    /// Its key in `turns`. None: it has not changed since the last reply.
    turn: Option<u64>,
    /// It has changed since its owner was last asked: it stays in `turns`, whatever a reply tells
    /// of what was read before.
    is_stale: bool,
}

/// The result of one partition in one fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    pub failed: bool,
    /// Bytes of records in the reply.
    pub sent: usize,
    /// There are more records to send.
    pub more: bool,
    pub high_watermark: i64,
    pub log_start: i64,
}

/// One session.
#[derive(Debug)]
pub struct Session {
    /// The `session_epoch` that its next request must have.
    pub next_epoch: i32,
    /// Its requests name topics by id.
    pub by_id: bool,
    created: Ticks,
    last_used: Ticks,
    /// Its fetches in flight.
    pub calls: Vec<Token>,
    parts: Slab<SessionPart>,
    /// The partitions that its first request names, until all of that is read.
    expected: usize,
    /// By topic and index; topics without partitions are left out. Trees, because the client
    /// chooses the keys and mostly names them in order.
    by_name: BTreeMap<Arc<SessionTopic>, BTreeMap<i32, PartId>>,
    by_stream: IdMap<(ShardId, StreamId), PartId>,
    /// Every shard that a partition was read from.
    owners: BTreeSet<ShardId>,
    /// The partitions that the next fetch reads, in round-robin order.
    turns: BTreeMap<u64, PartId>,
    next_turn: u64,
}

impl Session {
    fn new(by_id: bool, now: Ticks) -> Self {
        Self {
            next_epoch: 1,
            by_id,
            created: now,
            last_used: now,
            calls: Vec::new(),
            parts: Slab::default(),
            expected: 0,
            by_name: BTreeMap::new(),
            by_stream: IdMap::default(),
            owners: BTreeSet::new(),
            turns: BTreeMap::new(),
            next_turn: 0,
        }
    }

    /// So many partitions will be added, over several turns. They have their room from now on, and
    /// no hash map grows meanwhile: that would take milliseconds at once.
    fn expect(&mut self, size: usize) {
        self.expected = size;
        self.by_stream.reserve(size);
    }

    /// All of its first request is read.
    pub fn has_begun(&mut self) {
        self.expected = 0;
    }

    pub fn len(&self) -> usize {
        self.parts.len()
    }

    /// The partitions that it takes room for.
    pub fn size(&self) -> usize {
        self.parts.len().max(self.expected)
    }

    pub fn get(&self, part: PartId) -> Option<&SessionPart> {
        self.parts.get(part)
    }

    /// Adds a partition or updates its position; the next fetch reads it. False: the session is
    /// full.
    pub fn put(&mut self, topic: &Arc<SessionTopic>, index: i32, position: Position) -> bool {
        let indexes = self.by_name.get(topic);
        if let Some(&part) = indexes.and_then(|indexes| indexes.get(&index)) {
            if let Some(known) = self.parts.get_mut(part) {
                known.position = position;
            }
            self.touch(part);
            return true;
        }
        if self.parts.len() >= FETCH_SESSION_PARTITIONS_MAX {
            return false;
        }
        let new = SessionPart {
            topic: topic.clone(),
            index,
            position,
            home: None,
            told: None,
            turn: None,
            is_stale: false,
        };
        let part = self.parts.insert(new);
        let indexes = self.by_name.entry(topic.clone()).or_default();
        indexes.insert(index, part);
        self.touch(part);
        true
    }

    /// Removes a partition. Returns where it may be watched.
    pub fn forget(&mut self, topic: &SessionTopic, index: i32) -> Option<(ShardId, StreamId)> {
        let indexes = self.by_name.get_mut(topic)?;
        let part = indexes.remove(&index)?;
        if indexes.is_empty() {
            self.by_name.remove(topic);
        }
        let known = self.parts.remove(part)?;
        if let Some(turn) = known.turn {
            self.turns.remove(&turn);
        }
        let home = known.home?;
        self.by_stream.remove(&home);
        Some(home)
    }

    /// Notes where a partition is read from. Its owner is about to be asked.
    pub fn settle_home(&mut self, part: PartId, home: (ShardId, StreamId)) {
        let Some(known) = self.parts.get_mut(part) else {
            return;
        };
        known.is_stale = false;
        if known.home == Some(home) {
            return;
        }
        if let Some(before) = known.home.replace(home) {
            self.by_stream.remove(&before);
        }
        self.by_stream.insert(home, part);
        self.owners.insert(home.0);
    }

    /// Watched streams have changed: the next fetch reads them. Returns their partitions.
    pub fn changed(&mut self, owner: ShardId, streams: &[StreamId]) -> Vec<PartId> {
        // All lookups come first, so that their cache misses overlap.
        let find = |stream: &StreamId| self.by_stream.get(&(owner, *stream)).copied();
        let parts: Vec<PartId> = streams.iter().filter_map(find).collect();
        for &part in &parts {
            if let Some(known) = self.parts.get_mut(part) {
                known.is_stale = true;
            }
            self.touch(part);
        }
        parts
    }

    /// Up to `most` partitions to read, in order, from the key `from` on; and the key to continue
    /// with.
    pub fn due(&self, from: u64, most: usize) -> (Vec<PartId>, u64) {
        let mut next = from;
        let mut parts = Vec::with_capacity(most.min(self.turns.len()));
        for (turn, part) in self.turns.range(from..).take(most) {
            next = turn + 1;
            parts.push(*part);
        }
        (parts, next)
    }

    /// There are partitions to read from the key `from` on.
    pub fn is_due(&self, from: u64) -> bool {
        self.turns.range(from..).next().is_some()
    }

    /// Notes the result of a partition. True if an incremental reply must include it. Partitions
    /// that sent records, or failed, go to the end of the order, so that no limit starves others.
    /// Errors are included every time, as in Kafka, so that the client also learns when they end.
    pub fn tell(&mut self, part: PartId, seen: Seen) -> bool {
        let Some(known) = self.parts.get_mut(part) else {
            return false;
        };
        let facts = (seen.high_watermark, seen.log_start);
        let news = seen.failed || seen.sent > 0 || known.told != Some(facts);
        known.told = (!seen.failed).then_some(facts);
        let waits = seen.failed || seen.sent > 0 || seen.more || known.is_stale;
        let sent = seen.sent > 0;
        if (!waits || sent || seen.failed)
            && let Some(turn) = known.turn.take()
        {
            self.turns.remove(&turn);
        }
        if waits {
            self.touch(part);
        }
        news
    }

    /// The next fetch reads it.
    pub fn touch(&mut self, part: PartId) {
        if let Some(known) = self.parts.get_mut(part)
            && known.turn.is_none()
        {
            known.turn = Some(self.next_turn);
            self.turns.insert(self.next_turn, part);
            self.next_turn += 1;
        }
    }

    /// The shards that may watch partitions of it.
    pub fn homes(&self) -> Vec<ShardId> {
        self.owners.iter().copied().collect()
    }
}

/// The sessions of one shard, at most its part of `max.incremental.fetch.session.cache.slots`.
#[derive(Debug)]
pub struct Sessions {
    slots: usize,
    open: BTreeMap<SessionId, Session>,
}

impl Sessions {
    pub fn new(slots: usize) -> Self {
        Self {
            slots,
            open: BTreeMap::new(),
        }
    }

    pub fn get(&self, id: SessionId) -> Option<&Session> {
        self.open.get(&id)
    }

    /// How many more partitions the sessions of this shard may have in total.
    pub fn room(&self) -> usize {
        FETCH_SESSION_PARTITIONS_PER_SHARD_MAX.saturating_sub(self.partitions())
    }

    /// True if the sessions have more partitions than a shard may keep.
    pub fn is_over_limit(&self) -> bool {
        self.partitions() > FETCH_SESSION_PARTITIONS_PER_SHARD_MAX
    }

    fn partitions(&self) -> usize {
        self.open.values().map(Session::size).sum()
    }

    pub fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.open.get_mut(&id)
    }

    /// Creates a session for `size` partitions. If all slots are taken, one session may be evicted,
    /// by Kafka's rule: the one that is idle longest, if that is over two minutes; else the
    /// smallest that is older than that, if it is smaller than the new one. Also returns the
    /// evicted session, whose watches must be ended.
    pub fn open(
        &mut self,
        id: SessionId,
        by_id: bool,
        size: usize,
        now: Ticks,
    ) -> (Option<&mut Session>, Option<(SessionId, Session)>) {
        let mut ended = None;
        if self.open.len() >= self.slots {
            let Some(gone) = self.evictable(size, now) else {
                return (None, None);
            };
            ended = self.open.remove(&gone).map(|session| (gone, session));
        }
        let mut session = Session::new(by_id, now);
        session.expect(size);
        self.open.insert(id, session);
        (self.open.get_mut(&id), ended)
    }

    /// Removes the session that was not used for longest, if others may have its room.
    pub fn evict_idle(&mut self, now: Ticks) -> Option<(SessionId, Session)> {
        self.open.remove_entry(&self.idle(now)?)
    }

    /// The session that was not used for longest, if others may have its place.
    fn idle(&self, now: Ticks) -> Option<SessionId> {
        let sessions = self.open.iter();
        let oldest = sessions.min_by_key(|(id, own)| (own.last_used, **id));
        let idle = oldest.filter(|(_, own)| is_old(own.last_used, now));
        idle.map(|(id, _)| *id)
    }

    pub fn close(&mut self, id: SessionId) -> Option<Session> {
        self.open.remove(&id)
    }

    pub fn is_open(&self, id: SessionId) -> bool {
        self.open.contains_key(&id)
    }

    /// The session of an incremental request.
    pub fn resume(
        &mut self,
        id: SessionId,
        epoch: i32,
        by_id: bool,
        now: Ticks,
    ) -> Result<&mut Session, ErrorCode> {
        let session = self.open.get_mut(&id);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.next_epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        session.last_used = now;
        // The epoch after the largest is 1, because 0 starts a session.
        session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(session)
    }

    fn evictable(&self, size: usize, now: Ticks) -> Option<SessionId> {
        if let Some(idle) = self.idle(now) {
            return Some(idle);
        }
        let aged = self.open.iter().filter(|(_, own)| is_old(own.created, now));
        let smallest = aged.min_by_key(|(id, own)| (own.len(), **id));
        let smaller = smallest.filter(|(_, own)| own.len() < size);
        smaller.map(|(id, _)| *id)
    }
}

fn is_old(since: Ticks, now: Ticks) -> bool {
    now.since(since) > FETCH_SESSION_IDLE
}

#[cfg(test)]
#[path = "sessions_tests.rs"]
mod tests;
