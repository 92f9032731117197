//! What a journal's caller asks, and what it is asked and told.

use crate::base::{ByteCount, Span, limits};

use super::damage::LostRange;
use super::entry::{EntryHead, Index, Slice, StreamId};
use super::error::JournalError;

/// Sizes of one journal.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub segment_bytes: ByteCount,
    pub chunk_bytes: ByteCount,
    /// Memory for blocks already written, so that tail reads need no disk.
    pub cache_bytes: ByteCount,
    /// Memory for footers of sealed segments.
    pub index_cache_bytes: ByteCount,
    /// Free space of the file system below which nothing more is staged.
    pub reserve_bytes: ByteCount,
    /// Parts that are known of one stream one by one; older ones are folded. At least 4.
    pub parts_max: usize,
    /// Changes with every wiped or restored directory; part of every group.
    pub incarnation: u64,
}

impl Settings {
    /// The sizes of a broker in earnest.
    pub fn new(incarnation: u64) -> Self {
        Self {
            segment_bytes: limits::SEGMENT_BYTES,
            chunk_bytes: limits::CHUNK_BYTES,
            cache_bytes: ByteCount::mib(256),
            index_cache_bytes: limits::INDEX_CACHE_BYTES,
            reserve_bytes: limits::RESERVE_BYTES,
            parts_max: limits::STREAM_PARTS_MAX,
            incarnation,
        }
    }
}

/// How fast the scrub reads.
#[derive(Clone, Copy, Debug)]
pub struct ScrubSettings {
    /// The time for one pass over all stored entries. Zero turns the scrub off.
    pub interval: Span,
    /// The limit of its reads from the device. A pass takes longer if this is too low.
    pub bytes_per_second_max: u64,
}

/// Told by a journal that opens, in an order that rebuilds every stream's state: per stream first
/// `restored` (if a checkpoint has it), then its later events in their order.
pub trait Replay {
    /// The caller's state of `stream`, as `Snapshots::snapshot` gave it, which covers all entries
    /// below `end`. `first` is the lowest index kept.
    fn restored(&mut self, stream: StreamId, first: Index, end: Index, snapshot: &[u8]);
    /// An entry that the journal keeps.
    fn entry(&mut self, head: &EntryHead);
    /// Everything below `first` was given up.
    fn trimmed(&mut self, stream: StreamId, first: Index);
    /// Everything from `end` on was given up: the stream ends there now, and may go on with other
    /// entries at the same indexes. What a snapshot covers may be cut, too.
    fn cut(&mut self, stream: StreamId, end: Index);
    /// The stream was given up.
    fn dropped(&mut self, stream: StreamId);
    /// Acknowledged entries may have been lost behind the stream's last, and it can not be known
    /// which. So the stream ends at `end` now, and no index below is given again. (The metadata's
    /// stream ends where it can be read.)
    fn lost(&mut self, stream: StreamId, end: Index);
    /// The payload of this entry does not match its checksum. Only some segments are checked when
    /// the journal opens.
    fn damaged(&mut self, _lost: LostRange) {}
    /// The entry that ends at `end` is a hole, or has replaced an earlier one. Only the segments
    /// that a restart replays are reported, but also their rows before the stream's checkpoint.
    fn rewritten(&mut self, _stream: StreamId, _end: Index) {}
    /// `done` of `all` steps of equal weight are done: for people waiting for the start.
    fn progress(&mut self, _done: u32, _all: u32) {}
}

/// Asked by a journal that takes a checkpoint.
pub trait Snapshots {
    /// Appends the caller's state of `stream` as of everything staged so far.
    fn snapshot(&self, stream: StreamId, out: &mut Vec<u8>);
}

/// The caller's name for a read that may have to wait. `u64::MAX` is the journal's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// The token of the cleaner's own reads. Callers count theirs from zero.
pub(super) const CLEANING: ReadToken = ReadToken(u64::MAX);

/// The caller's token for reads that go over a stream once: what they take from the disk is not
/// kept for other readers, in the place of what those have use for.
pub const PASSING: ReadToken = ReadToken(u64::MAX - 1);

/// The token of `Journal::verify`.
pub const VERIFY: ReadToken = ReadToken(u64::MAX - 16);

/// The token of `Journal::read_rows`.
pub const ROWS_ONLY: ReadToken = ReadToken(u64::MAX - 17);

/// The token of the scrub's reads.
pub(super) const SCRUB: ReadToken = ReadToken(u64::MAX - 18);

/// Which entries to read: those that hold `from` and what follows, below `until`, up to
/// `bytes_max` (the first entry whatever its size, if `first_whole`) and `entries_max`.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub token: ReadToken,
    pub stream: StreamId,
    pub from: Index,
    pub until: Index,
    pub bytes_max: ByteCount,
    pub first_whole: bool,
    pub entries_max: usize,
}

/// Which single entry to find, from `from` on and below `until`: the first whose `time_max` is at
/// least `time`, or, with `time` None, the first among those with the largest `time_max`.
#[derive(Clone, Copy, Debug)]
pub struct SearchRequest {
    pub token: ReadToken,
    pub stream: StreamId,
    pub from: Index,
    pub until: Index,
    pub time: Option<i64>,
}

/// A read or search that ended. A search brings at most one slice, payload included.
#[derive(Clone, Debug)]
pub struct ReadDone {
    pub token: ReadToken,
    pub result: Result<Vec<Slice>, JournalError>,
}

/// Entries that are to be made anew: those of `stream` from `from` on, as far as whole parts lie
/// below `until` where the cleaner may take them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RewriteRequest {
    pub stream: StreamId,
    pub from: Index,
    pub until: Index,
}

/// How far a rewriting is.
#[derive(Debug)]
pub enum Rewriting {
    /// It goes on by itself.
    UnderWay,
    /// The caller is to give these back, made anew (`Journal::rewritten`).
    Entries(Vec<Slice>),
    /// All below this index is in its place. Nothing was done if that is where it began.
    Done(Index),
    /// It was given up: the disk is nearly full, say, or an entry can not be read. What was given
    /// back before stays.
    GivenUp,
}

/// A stream's part within one segment, or in several if it is old: what retention removes at a
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub first: Index,
    pub end: Index,
    pub time_max: i64,
    pub bytes: ByteCount,
}
