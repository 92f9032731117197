//! What is put into a journal and what comes back out.

use bytes::Bytes;

use crate::base::Span;

/// An ordered sequence of entries among many in one journal; a partition is one. Never reused.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(transparent)]
pub struct StreamId(pub u64);

impl StreamId {
    /// The journal's own notes: checkpoints.
    pub const JOURNAL: Self = Self(0);
    /// The metadata commands of the cluster, on shard 0.
    pub const METADATA: Self = Self(1);
    /// What the nodes of a cluster agree on before it is metadata, on shard 0.
    pub const QUORUM: Self = Self(2);
    /// Up to where replicated partitions were committed at the last stops, on each shard.
    pub const COMMITTED: Self = Self(3);
    /// Has no entries. Its first index says where a cluster node found this journal at a start.
    pub const STARTS: Self = Self(4);
    /// The first id for partitions.
    pub const FIRST_FREE: u64 = 16;

    /// True for what the broker writes down to stay what it is: little, and never refused for want
    /// of room while there is some.
    pub fn is_internal(self) -> bool {
        self.0 < Self::FIRST_FREE
    }
}

/// A number's place in its stream: a record's offset, for a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub i64);

/// The writer's term: the leader epoch, for a partition. Never falls along what a stream keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub i32);

/// A write group's number in its journal, from 1: the unit of one durable write. What carries it is
/// durable once the journal's `flushed` has reached it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(pub u64);

/// Sixteen bytes of the caller's, kept in the index beside the entry and given back at recovery
/// without reading the payload (a batch's producer, for a partition).
pub type Note = [u8; 16];

/// What to stage. `count` numbers from `first` on are covered by one payload.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub stream: StreamId,
    pub first: Index,
    pub term: Term,
    pub count: u32,
    /// The largest record time in milliseconds; -1 if there is none.
    pub time_max: i64,
    pub note: Note,
    /// The payload is `head` then `body`, copied once, into the group being filled. The head is
    /// summed by the journal; the body's sum is the caller's, taken when the bytes arrived.
    pub head: &'a [u8],
    pub body: &'a [u8],
    /// CRC-32C of `body`.
    pub body_sum: u32,
    /// None: acknowledged when flushed, which follows the write at once. Some: a *relaxed* entry,
    /// acknowledged when written; it may stay unflushed for this time.
    pub flush_within: Option<Span>,
}

/// An entry without its payload, as index and recovery know it. One of no payload bytes is a
/// *hole*: what was there is gone for good, and the stream goes on behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHead {
    pub stream: StreamId,
    pub first: Index,
    pub term: Term,
    pub count: u32,
    pub time_max: i64,
    pub note: Note,
    /// Payload bytes.
    pub length: u32,
}

impl EntryHead {
    /// The `time_max` of a hole: no search for a time finds it.
    pub const NO_TIME: i64 = i64::MIN;
    /// The `time_max` of a gap marker: see `is_gap_marker`.
    pub const GAP_TIME: i64 = i64::MIN + 1;

    /// The index after the last number that this entry covers.
    pub fn end(&self) -> Index {
        Index(self.first.0.saturating_add(i64::from(self.count)))
    }

    pub fn is_hole(&self) -> bool {
        self.length == 0
    }

    /// True for a hole that stands for entries which were damaged on the replica that it was copied
    /// from. It keeps their term and note. Reading it fails as reading them did.
    pub fn is_gap_marker(&self) -> bool {
        self.is_hole() && self.time_max == Self::GAP_TIME
    }
}

/// Where a staged entry will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// Durable when `Journal::flushed()` has reached it; written when `Journal::written()` has.
    pub group: Sequence,
}

/// An entry read back: whole, its sums verified if it came from the device.
#[derive(Clone, Debug)]
pub struct Slice {
    pub head: EntryHead,
    pub payload: Bytes,
}
