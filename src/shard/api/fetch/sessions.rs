//! Incremental fetch sessions (KIP-227): the partitions of a session, what its last reply said
//! about each, and which have changed since.
//!
//! Plain state, without I/O. The cost of a fetch follows the number of changed partitions: the
//! owners watch the others, and a request does not touch them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::connection::Connection;
use crate::reservation::{Reservation, ReservedTotal};
use crate::timers::Token;
use thalweg_access::Principal;
use thalweg_base::limits::{
    FETCH_SESSION_IDLE, FETCH_SESSION_PARTITIONS_MAX, FETCH_SESSION_PARTITIONS_PER_SHARD_MAX,
};
use thalweg_base::{IdMap, ShardId, Ticks};
use thalweg_cluster::Uuid;
use thalweg_journal::StreamId;
use thalweg_wire::ErrorCode;

use super::forgotten::{ForgottenPartitions, Location};
use super::read_queue::ReadQueue;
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
    /// The shard and stream that the partition was last read from. That shard may be watching it.
    pub location: Option<Location>,
    /// The high watermark and log start offset last sent to the client for this partition.
    last_sent: Option<(i64, i64)>,
    /// The partition's key in `read_queue`, or `None` if it is unchanged since the last reply.
    queue_key: Option<u64>,
    /// Whether the partition has changed since its last read. If so, it stays in `read_queue` even
    /// after that read's result is sent.
    is_stale: bool,
    /// Whether a limit has left records out of the last reply.
    has_more: bool,
}

/// The result of one partition in one fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionSummary {
    pub failed: bool,
    /// Bytes of records in the reply.
    pub sent: usize,
    /// Whether the partition has more records than were sent.
    pub more: bool,
    pub high_watermark: i64,
    pub log_start: i64,
}

/// The result of `Session::forget`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForgottenWatch {
    pub location: Location,
    /// A partition that was forgotten earlier, and whose watch must end now.
    pub displaced: Option<Location>,
}

/// An incremental fetch session (KIP-227).
#[derive(Debug, Default)]
pub struct Session {
    /// The `session_epoch` expected in the next request.
    pub next_epoch: i32,
    /// Whether the session's requests identify topics by id.
    pub by_id: bool,
    /// The principal and address of the client that created the session. No other may use it.
    pub client: Option<(Principal, IpAddr)>,
    /// `AccessControl::version` when the session's topics were last authorized.
    pub access_version: u64,
    created: Ticks,
    last_used: Ticks,
    /// The session's in-flight fetches.
    pub calls: Vec<Token>,
    parts: Slab<SessionPart>,
    /// The partition count of the session's first request, until that is fully parsed.
    expected: usize,
    /// The session's `size`, as part of the sum over the shard's sessions.
    charged: Reservation,
    /// Partition ids by topic and index, without empty topics. These are B-trees because the client
    /// chooses the keys and mostly sends them in order.
    by_name: BTreeMap<Arc<SessionTopic>, BTreeMap<i32, PartId>>,
    by_stream: IdMap<Location, PartId>,
    pub forgotten: ForgottenPartitions,
    /// Every shard that a partition was read from.
    owners: BTreeSet<ShardId>,
    /// The partitions that the next fetch reads, in round-robin order.
    read_queue: ReadQueue,
    /// Whether the results of the latest request have not all been recorded.
    is_unanswered: bool,
    /// Whether requests have ever overlapped. `last_sent` may then be older than the last read.
    is_pipelined: bool,
}

impl Session {
    fn new(by_id: bool, now: Ticks, total: &ReservedTotal) -> Self {
        Self {
            charged: total.reserve(0),
            next_epoch: 1,
            by_id,
            created: now,
            last_used: now,
            ..Self::default()
        }
    }

    /// Returns whether the client of `connection` has created this session.
    pub fn belongs_to(&self, connection: &Connection) -> bool {
        self.client.as_ref().is_some_and(|(principal, host)| {
            *principal == connection.access.principal && *host == connection.host()
        })
    }

    pub fn begin_request(&mut self) {
        self.is_pipelined |= self.is_unanswered;
        self.is_unanswered = true;
    }

    pub fn end_request(&mut self) {
        self.is_unanswered = false;
    }

    /// Queues all partitions of the selected topics for the next fetch.
    pub fn touch_topics(&mut self, is_selected: impl Fn(&SessionTopic) -> bool) {
        let topics = self.by_name.iter().filter(|(topic, _)| is_selected(topic));
        let parts: Vec<PartId> = topics.flat_map(|(_, it)| it.values().copied()).collect();
        parts.into_iter().for_each(|part| self.mark_stale(part));
    }

    /// Reserves capacity for `size` partitions, which are added over several turns. Growing a hash
    /// map meanwhile would stall the shard for milliseconds.
    fn reserve(&mut self, size: usize) {
        self.expected = size;
        self.by_stream.reserve(size);
        self.charge();
    }

    /// Drops the capacity reservation once the session's first request is fully parsed.
    pub fn end_reservation(&mut self) {
        if std::mem::take(&mut self.expected) > 0 {
            self.charge();
        }
    }

    fn charge(&mut self) {
        self.charged.resize(self.size());
    }

    pub fn len(&self) -> usize {
        self.parts.len()
    }

    /// Returns the partition count charged against the cache limit, including the reservation.
    pub fn size(&self) -> usize {
        self.parts.len().max(self.expected)
    }

    pub fn get(&self, part: PartId) -> Option<&SessionPart> {
        self.parts.get(part)
    }

    /// Adds or updates a partition. Returns false if the session is full.
    pub fn put(&mut self, topic: &Arc<SessionTopic>, index: i32, position: Position) -> bool {
        let indexes = self.by_name.get(topic);
        if let Some(&part) = indexes.and_then(|indexes| indexes.get(&index)) {
            self.set_position(part, position);
            return true;
        }
        if self.parts.len() >= FETCH_SESSION_PARTITIONS_MAX {
            return false;
        }
        let new = SessionPart {
            topic: topic.clone(),
            index,
            position,
            location: None,
            last_sent: None,
            queue_key: None,
            is_stale: false,
            has_more: false,
        };
        let part = self.parts.insert(new);
        self.charge();
        let indexes = self.by_name.entry(topic.clone()).or_default();
        indexes.insert(index, part);
        self.touch(part);
        true
    }

    /// Queues a partition for a read at a new position. A consumer that has caught up needs none,
    /// because the watch of the last read still holds.
    fn set_position(&mut self, part: PartId, position: Position) {
        let Some(cached) = self.parts.get_mut(part) else {
            return;
        };
        let before = std::mem::replace(&mut cached.position, position);
        let high_watermark = cached.last_sent.map(|it| it.0).filter(|it| *it >= 0);
        let has_caught_up =
            high_watermark == Some(position.offset) && before.leader_epoch == position.leader_epoch;
        if !has_caught_up || cached.is_stale || self.is_pipelined {
            self.touch(part);
        } else if let Some(queue_key) = cached.queue_key.take() {
            self.read_queue.remove(queue_key);
        }
    }

    fn mark_stale(&mut self, part: PartId) {
        if let Some(cached) = self.parts.get_mut(part) {
            cached.is_stale = true;
        }
        self.touch(part);
    }

    /// Removes a partition, whose watch stays in `forgotten`. Returns `None` if it has no watch.
    pub fn forget(&mut self, topic: &SessionTopic, index: i32) -> Option<ForgottenWatch> {
        let indexes = self.by_name.get_mut(topic)?;
        let part = indexes.remove(&index)?;
        if indexes.is_empty() {
            self.by_name.remove(topic);
        }
        let cached = self.parts.remove(part)?;
        self.charge();
        if let Some(queue_key) = cached.queue_key {
            self.read_queue.remove(queue_key);
        }
        let location = cached.location?;
        self.by_stream.remove(&location);
        let has_records = cached.is_stale || cached.has_more;
        Some(ForgottenWatch {
            location,
            displaced: self.forgotten.add(location, has_records),
        })
    }

    /// Records the shard and stream that a partition is about to be read from.
    pub fn set_location(&mut self, part: PartId, owner: ShardId, stream: StreamId) {
        let location = (owner, stream);
        let Some(cached) = self.parts.get_mut(part) else {
            return;
        };
        cached.is_stale = false;
        if cached.location == Some(location) {
            return;
        }
        if let Some(before) = cached.location.replace(location) {
            self.by_stream.remove(&before);
        }
        self.by_stream.insert(location, part);
        self.forgotten.remove(location);
        self.owners.insert(owner);
    }

    /// Queues the partitions of changed streams for the next fetch, and returns them.
    pub fn changed(&mut self, owner: ShardId, streams: &[StreamId]) -> Vec<PartId> {
        // All lookups come first, so that their cache misses overlap.
        let find = |stream: &StreamId| self.by_stream.get(&(owner, *stream)).copied();
        let mut parts = Vec::with_capacity(streams.len());
        parts.extend(streams.iter().filter_map(find));
        for &part in &parts {
            self.mark_stale(part);
        }
        if parts.len() < streams.len() {
            (streams.iter()).for_each(|stream| self.forgotten.on_changed((owner, *stream)));
        }
        parts
    }

    /// Returns up to `limit` queued partitions starting at key `from`, and the key to resume at.
    pub fn due(&self, from: u64, limit: usize) -> (Vec<PartId>, u64) {
        let mut next = from;
        let mut parts = Vec::with_capacity(limit.min(self.read_queue.len()));
        for (queue_key, part) in self.read_queue.starting_at(from).take(limit) {
            next = queue_key + 1;
            parts.push(part);
        }
        (parts, next)
    }

    /// Returns true if the read queue has partitions at or after key `from`.
    pub fn is_due(&self, from: u64) -> bool {
        self.read_queue.reaches(from)
    }

    /// Records a partition's result, and returns true if an incremental reply must include it.
    /// Partitions that sent records or failed move to the back of the queue, so that size limits
    /// starve no others. As in Kafka, errors are always included, as is the first result after one.
    pub fn record_result(&mut self, part: PartId, summary: PartitionSummary) -> bool {
        let Some(cached) = self.parts.get_mut(part) else {
            return false;
        };
        let offsets = (summary.high_watermark, summary.log_start);
        let has_changed = summary.failed || summary.sent > 0 || cached.last_sent != Some(offsets);
        cached.last_sent = (!summary.failed).then_some(offsets);
        cached.has_more = summary.more;
        let waits = summary.failed || summary.sent > 0 || summary.more || cached.is_stale;
        let sent = summary.sent > 0;
        if (!waits || sent || summary.failed)
            && let Some(queue_key) = cached.queue_key.take()
        {
            self.read_queue.remove(queue_key);
        }
        if waits {
            self.touch(part);
        }
        has_changed
    }

    /// Queues a partition for the next fetch, unless it is already queued.
    pub fn touch(&mut self, part: PartId) {
        if let Some(cached) = self.parts.get_mut(part)
            && cached.queue_key.is_none()
        {
            cached.queue_key = Some(self.read_queue.push(part));
        }
    }

    /// Returns the shards that may be watching partitions of this session.
    pub fn watching_shards(&self) -> impl Iterator<Item = ShardId> {
        self.owners.iter().copied()
    }
}

/// A shard's fetch session cache, with its share of `max.incremental.fetch.session.cache.slots`.
#[derive(Debug)]
pub struct Sessions {
    slots: usize,
    /// The limit on the partitions of all sessions.
    pub partitions_max: usize,
    open: IdMap<SessionId, Session>,
    /// The sum of `Session::size` over `open`.
    partitions: ReservedTotal,
}

impl Sessions {
    pub fn new(slots: usize) -> Self {
        Self {
            slots,
            partitions_max: FETCH_SESSION_PARTITIONS_PER_SHARD_MAX,
            open: IdMap::default(),
            partitions: ReservedTotal::default(),
        }
    }

    pub fn get(&self, id: SessionId) -> Option<&Session> {
        self.open.get(&id)
    }

    /// Returns how many more partitions this shard's sessions may cache in total.
    pub fn free_capacity(&self) -> usize {
        self.partitions_max.saturating_sub(self.partitions())
    }

    /// Returns true if the sessions have more partitions than a shard may keep.
    pub fn is_over_limit(&self) -> bool {
        self.partitions() > self.partitions_max
    }

    fn partitions(&self) -> usize {
        let total = self.partitions.bytes() as usize;
        debug_assert_eq!(total, self.open.values().map(Session::size).sum::<usize>());
        total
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
            let Some(victim) = self.evictable(size, now) else {
                return (None, None);
            };
            ended = self.close(victim).map(|session| (victim, session));
        }
        let mut session = Session::new(by_id, now, &self.partitions);
        session.reserve(size);
        self.open.insert(id, session);
        (self.open.get_mut(&id), ended)
    }

    /// Evicts the least recently used session if it has been idle for `FETCH_SESSION_IDLE`.
    pub fn evict_idle(&mut self, now: Ticks) -> Option<(SessionId, Session)> {
        let id = self.idle(now)?;
        Some((id, self.close(id)?))
    }

    /// Returns the least recently used session if it has been idle long enough to be evicted.
    fn idle(&self, now: Ticks) -> Option<SessionId> {
        let sessions = self.open.iter();
        let oldest = sessions.min_by_key(|(id, session)| (session.last_used, **id));
        let idle = oldest.filter(|(_, session)| is_old(session.last_used, now));
        idle.map(|(id, _)| *id)
    }

    pub fn close(&mut self, id: SessionId) -> Option<Session> {
        let mut session = self.open.remove(&id)?;
        session.charged.resize(0);
        Some(session)
    }

    pub fn is_open(&self, id: SessionId) -> bool {
        self.open.contains_key(&id)
    }

    /// Looks up and validates the session of an incremental request, and advances its epoch.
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
        let aged = self
            .open
            .iter()
            .filter(|(_, session)| is_old(session.created, now));
        let smallest = aged.min_by_key(|(id, session)| (session.len(), **id));
        let smaller = smallest.filter(|(_, session)| session.len() < size);
        smaller.map(|(id, _)| *id)
    }
}

fn is_old(since: Ticks, now: Ticks) -> bool {
    now.since(since) > FETCH_SESSION_IDLE
}

#[cfg(test)]
mod tests;
