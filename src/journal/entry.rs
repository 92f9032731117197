//! Journal entries and their identifiers.

use bytes::Bytes;

use thalweg_base::Span;

/// The id of an ordered sequence of entries in a journal, such as a partition. Never reused.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(transparent)]
pub struct StreamId(pub u64);

impl StreamId {
    /// The stream of the journal's own checkpoint rows.
    pub const JOURNAL: Self = Self(0);
    /// The metadata commands of the cluster, on shard 0.
    pub const METADATA: Self = Self(1);
    /// The Raft log of the metadata quorum, on shard 0.
    pub const QUORUM: Self = Self(2);
    /// The high watermarks of replicated partitions as saved at shutdown, on each shard.
    pub const COMMITTED: Self = Self(3);
    /// A stream without entries, whose first index records where a cluster node found this journal
    /// to end at startup.
    pub const STARTS: Self = Self(4);
    /// A stream without entries, whose first index counts the moves between the shards of a
    /// standalone node.
    pub const SWITCHES: Self = Self(5);
    /// A stream without entries, whose first index counts the copies of records that were set
    /// aside.
    pub const SET_ASIDE_COUNT: Self = Self(6);
    /// A stream without entries, whose first index is the position of a cluster's metadata that
    /// this shard's records depend on.
    pub const HISTORY: Self = Self(7);
    /// A stream without entries, whose first index encodes the segments that a start has missed.
    pub const MISSING_SEGMENTS: Self = Self(8);
    /// A stream without entries, whose first index is the time until which retention and compaction
    /// are paused, in Unix milliseconds.
    pub const CLEANUP_PAUSE: Self = Self(9);
    /// A stream without entries, whose first index encodes which segments have reached the minimum
    /// age of retention by the size of the disk.
    pub const OLD_SEGMENTS: Self = Self(10);
    /// The first id for partitions.
    pub const FIRST_FREE: u64 = 16;

    /// Returns whether the stream holds the broker's own state. Such streams are small, and their
    /// writes are accepted as long as any space is left.
    pub fn is_internal(self) -> bool {
        self.0 < Self::FIRST_FREE
    }
}

/// A logical position in a stream. For a partition, a record's offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub i64);

/// The writer's term; for a partition, the leader epoch. Never decreases along a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub i32);

/// The number of a write group (one durable write) in its journal, starting at 1. The group is
/// durable once `Journal::flushed` reaches this number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(pub u64);

/// Sixteen bytes of caller data stored in an entry's row, so that recovery can return them without
/// reading the payload. For a partition, the batch's producer id, epoch and sequence.
pub type Note = [u8; 16];

/// An entry to append: one payload that covers `count` indexes starting at `first`.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub stream: StreamId,
    pub first: Index,
    pub term: Term,
    pub count: u32,
    /// The largest record time in milliseconds; -1 if there is none.
    pub time_max: i64,
    pub note: Note,
    /// The start of the payload, followed by `body`. Both are copied once, into the open write
    /// group. The journal checksums the head; the caller computed the body's checksum on receipt.
    pub head: &'a [u8],
    pub body: &'a [u8],
    /// CRC-32C of `body`.
    pub body_sum: u32,
    /// How long a *relaxed* entry, which is acknowledged once written, may stay unflushed. With
    /// `None`, the entry is flushed right after the write and only then acknowledged.
    pub flush_within: Option<Span>,
}

/// An entry's metadata without its payload. An entry with an empty payload is a *hole*: it covers
/// the indexes of entries that were removed.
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
    /// The `time_max` of a hole, which no timestamp search matches.
    pub const NO_TIME: i64 = i64::MIN;
    /// The `time_max` of a gap marker: see `is_gap_marker`.
    pub const GAP_TIME: i64 = i64::MIN + 1;

    /// Returns the exclusive end of the entry's index range.
    pub fn end(&self) -> Index {
        Index(self.first.0.saturating_add(i64::from(self.count)))
    }

    pub fn is_hole(&self) -> bool {
        self.length == 0
    }

    /// Returns whether this hole stands for entries that were damaged on the replica it was copied
    /// from. A gap marker keeps their term and note, and reading it fails in the same way.
    pub fn is_gap_marker(&self) -> bool {
        self.is_hole() && self.time_max == Self::GAP_TIME
    }
}

/// The result of staging an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The entry's write group. Compare with `Journal::written` and `Journal::flushed`.
    pub group: Sequence,
}

/// A complete entry returned by a read. Checksums are verified if it came from the device.
#[derive(Clone, Debug)]
pub struct Slice {
    pub head: EntryHead,
    pub payload: Bytes,
}
