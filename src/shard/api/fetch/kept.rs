//! What a shard keeps of a connection's sessionless fetches, so that idle partitions cost little.
//!
//! A client without a fetch session, such as librdkafka, lists all its partitions in each request.
//! The shard keeps each partition's location and last offsets, and the owner keeps a watch on it. A
//! request at the high watermark of an unchanged partition is answered from here, without a read.
//!
//! Each request still finds and authorizes its topics, and any change of the metadata makes it find
//! and read every partition again. This file is plain state; `watched` connects it to the shard.

use std::collections::BTreeSet;

use crate::api::error::ApiError;
use crate::message::{FetchPart, PartIndex};
use crate::timers::Token;
use thalweg_base::{IdMap, ShardId};
use thalweg_cluster::{PartitionLocation, Uuid};
use thalweg_journal::StreamId;
use thalweg_log::{FetchParams, LeaderEpoch, Offset, ReadPlan};
use thalweg_runtime::ConnectionId;

/// The memory of a kept fetch beside that of its partitions, counted in partitions.
const FIXED_SIZE: usize = 8;

/// Identifies a kept fetch and its watches. It is negative, because sessions have the positive ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeptId(pub i32);

/// The id of a topic, and the index of one of its partitions.
type TopicIdPartition = (Uuid, i32);

/// The kept fetches of a shard's connections.
#[derive(Debug, Default)]
pub struct KeptFetches {
    by_id: IdMap<KeptId, KeptFetch>,
    by_connection: IdMap<ConnectionId, KeptId>,
    last_id: i32,
    /// The sum of `KeptFetch::capacity`, which counts against the partitions of all sessions.
    size: usize,
}

/// All that decides where a partition is read, besides its topic and index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    pub metadata_version: u64,
    pub api_version: i16,
    pub allows_followers: bool,
    pub is_inspection: bool,
}

/// The partitions that one connection has fetched lately.
#[derive(Debug, Default)]
pub struct KeptFetch {
    /// The latest request. No other uses this state while that one is in flight.
    pub call: Option<Token>,
    /// The shards that may have watches.
    pub owners: BTreeSet<ShardId>,
    /// The number of the latest request.
    request: u64,
    conditions: Conditions,
    /// The number of the first request with these `conditions`.
    valid_since: u64,
    /// The limit on `parts`.
    capacity: usize,
    parts: Vec<KeptPart>,
    /// The position after the last lookup. Clients mostly keep the order of their partitions.
    next: usize,
    /// Positions in `parts`. Only partitions that exist get one, so a client cannot choose keys.
    by_index: IdMap<TopicIdPartition, u32>,
    by_stream: IdMap<(ShardId, StreamId), u32>,
}

#[derive(Debug)]
struct KeptPart {
    key: TopicIdPartition,
    owner: ShardId,
    /// The read for the last request that has named the partition, and the number of that request.
    read: FetchPart,
    request: u64,
    state: State,
}

#[derive(Debug)]
enum State {
    /// The partition has changed since its last read began, or has not been read.
    Changed,
    /// A read is outstanding, or has failed.
    Reading,
    /// The last read has found these offsets, and its watch has not fired.
    Unchanged(LogOffsets, LeaderEpoch),
}

/// The offsets that a response reports for a partition.
#[derive(Clone, Copy, Debug)]
pub struct LogOffsets {
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub log_start: Offset,
}

impl LogOffsets {
    pub fn of(plan: &ReadPlan) -> Self {
        Self {
            high_watermark: plan.high_watermark,
            last_stable: plan.last_stable,
            log_start: plan.log_start,
        }
    }
}

/// How one partition of a request is served.
pub enum Lookup {
    /// There are no records, and the offsets are unchanged.
    Idle(ShardId, LogOffsets),
    Read(ShardId, StreamId),
}

impl KeptFetches {
    /// Returns the memory of all kept fetches, counted in partitions.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the size of a kept fetch for a request with this many partitions. It also fits
    /// a later request that names only other partitions.
    pub fn size_for(partitions: usize) -> usize {
        2 * partitions + FIXED_SIZE
    }

    pub fn get_mut(&mut self, id: KeptId) -> Option<&mut KeptFetch> {
        self.by_id.get_mut(&id)
    }

    pub fn of_connection(&mut self, connection: ConnectionId) -> Option<(KeptId, &mut KeptFetch)> {
        let id = *self.by_connection.get(&connection)?;
        Some((id, self.get_mut(id)?))
    }

    /// Returns one of the connections that have a kept fetch.
    pub fn any_connection(&self) -> Option<ConnectionId> {
        self.by_connection.keys().next().copied()
    }

    /// Creates the kept fetch of a connection that has none.
    pub fn open(&mut self, connection: ConnectionId, partitions: usize) {
        let id = loop {
            self.last_id = self.last_id.checked_sub(1).unwrap_or(-1);
            if !self.by_id.contains_key(&KeptId(self.last_id)) {
                break KeptId(self.last_id);
            }
        };
        // Growing these while a large request is parsed would stall the shard.
        let kept = KeptFetch {
            capacity: Self::size_for(partitions),
            parts: Vec::with_capacity(partitions),
            by_index: IdMap::with_capacity_and_hasher(partitions, Default::default()),
            by_stream: IdMap::with_capacity_and_hasher(partitions, Default::default()),
            ..KeptFetch::default()
        };
        self.size += kept.capacity;
        self.by_id.insert(id, kept);
        let former = self.by_connection.insert(connection, id);
        assert!(former.is_none(), "{connection:?} has two kept fetches");
    }

    /// Removes a connection's kept fetch. The caller ends its watches.
    pub fn close(&mut self, connection: ConnectionId) -> Option<(KeptId, KeptFetch)> {
        let id = self.by_connection.remove(&connection)?;
        let kept = self.by_id.remove(&id)?;
        self.size -= kept.capacity;
        Some((id, kept))
    }
}

impl KeptFetch {
    /// Returns whether a request with this many partitions fits, even if all of them are new.
    pub fn has_capacity_for(&self, partitions: usize) -> bool {
        self.parts.len() + partitions <= self.capacity
    }

    pub fn begin_request(&mut self, conditions: Conditions) {
        self.request += 1;
        if self.conditions != conditions {
            self.conditions = conditions;
            self.valid_since = self.request;
        }
    }

    /// Adds a partition of the current request. `locate` is called if no valid location is kept.
    #[inline]
    pub fn look_up(
        &mut self,
        key: TopicIdPartition,
        place: PartIndex,
        ask: FetchParams,
        locate: impl FnOnce() -> Result<PartitionLocation, ApiError>,
    ) -> Result<Lookup, ApiError> {
        let is_next = self.parts.get(self.next).is_some_and(|it| it.key == key);
        let known = if is_next {
            Some(self.next)
        } else {
            self.by_index.get(&key).map(|it| *it as usize)
        };
        let Some(position) = known.filter(|it| self.parts[*it].request >= self.valid_since) else {
            let PartitionLocation { shard, stream, .. } = locate()?;
            self.insert(key, shard, FetchPart { place, stream, ask });
            return Ok(Lookup::Read(shard, stream));
        };
        self.next = position + 1;
        let part = &mut self.parts[position];
        // If a request names a partition twice, a change is read for the first mention.
        if part.request != self.request {
            part.request = self.request;
            part.read.place = place;
            part.read.ask = ask;
        }
        Ok(match part.state {
            State::Unchanged(offsets, epoch) if is_at_end(&ask, offsets.high_watermark, epoch) => {
                Lookup::Idle(part.owner, offsets)
            }
            _ => Lookup::Read(part.owner, part.read.stream),
        })
    }

    /// Records that these reads are sent to their owner, which watches their partitions from then.
    pub fn on_reading(&mut self, owner: ShardId, reads: &[FetchPart]) {
        self.owners.insert(owner);
        for read in reads {
            if let Some(part) = self.part_mut(owner, read.stream) {
                part.state = State::Reading;
            }
        }
    }

    /// Records a successful read. Its offsets are out of date if a change has overtaken it.
    pub fn on_read(&mut self, owner: ShardId, plan: &ReadPlan) {
        if let Some(part) = self.part_mut(owner, plan.stream)
            && matches!(part.state, State::Reading)
        {
            part.state = State::Unchanged(LogOffsets::of(plan), plan.leader_epoch);
        }
    }

    /// Records that a watch has fired. Returns the read to repeat if the latest request still
    /// waits.
    pub fn on_changed(&mut self, owner: ShardId, stream: StreamId) -> Option<FetchPart> {
        let request = self.request;
        let part = self.part_mut(owner, stream)?;
        let before = std::mem::replace(&mut part.state, State::Changed);
        // In that state, a read is yet to be sent.
        let is_due = matches!(before, State::Changed);
        (part.request == request && !is_due).then_some(part.read)
    }

    fn part_mut(&mut self, owner: ShardId, stream: StreamId) -> Option<&mut KeptPart> {
        let position = *self.by_stream.get(&(owner, stream))?;
        Some(&mut self.parts[position as usize])
    }

    #[inline(never)]
    fn insert(&mut self, key: TopicIdPartition, owner: ShardId, read: FetchPart) {
        let part = KeptPart {
            key,
            owner,
            read,
            request: self.request,
            state: State::Changed,
        };
        let position = *self.by_index.entry(key).or_insert(self.parts.len() as u32);
        match self.parts.get_mut(position as usize) {
            Some(former) => {
                self.by_stream.remove(&(former.owner, former.read.stream));
                *former = part;
            }
            None => self.parts.push(part),
        }
        self.by_stream.insert((owner, read.stream), position);
    }
}

/// Returns whether a read would succeed without records, at either isolation level.
#[inline]
fn is_at_end(ask: &FetchParams, high_watermark: Offset, epoch: LeaderEpoch) -> bool {
    let is_known = high_watermark.0 >= 0;
    is_known && ask.from == high_watermark && ask.leader_epoch.is_none_or(|it| it == epoch)
}
