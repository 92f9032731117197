//! Settings, requests, results and callbacks of the journal's API.

use thalweg_base::{ByteCount, Span, limits};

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
    /// The maximum number of parts per stream before older ones are folded. At least 4.
    pub parts_max: usize,
    /// The data directory's identity, stored in every group. Changes on a wipe or restore.
    pub incarnation: u64,
}

impl Settings {
    /// Returns the production defaults.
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

/// The interval and rate limit of the background scrub.
#[derive(Clone, Copy, Debug)]
pub struct ScrubSettings {
    /// The time for one pass over all stored entries. Zero turns the scrub off.
    pub interval: Span,
    /// The scrub's disk read rate limit. A pass takes longer than `interval` if this is too low.
    pub bytes_per_second_max: u64,
}

/// Whether and when sealed segments are replaced by files that are sorted by stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortSettings {
    /// The first sorted file raises the journal's format to version 4.
    pub is_enabled: bool,
    /// How long a segment's live bytes must be steady before it is sorted. A segment whose dead
    /// bytes are to be reclaimed waits for at most 10 s.
    pub delay: Span,
}

/// Recovery callbacks that rebuild the caller's state. Each stream gets `restored` first, if it has
/// a checkpoint, and then its later events in order.
pub trait Replay {
    /// Restores the state that `Snapshots::snapshot` saved for `stream`, which covers all entries
    /// below `end`. `first` is the lowest retained index.
    fn restored(&mut self, stream: StreamId, first: Index, end: Index, snapshot: &[u8]);
    /// Replays a retained entry.
    fn entry(&mut self, head: &EntryHead);
    /// Replays the deletion of everything below `first`.
    fn trimmed(&mut self, stream: StreamId, first: Index);
    /// Replays a truncation to `end`. Other entries may follow at the same indexes. The truncation
    /// may reach into the range that a snapshot covers.
    fn cut(&mut self, stream: StreamId, end: Index);
    /// Replays the deletion of the stream.
    fn dropped(&mut self, stream: StreamId);
    /// Reports that unknown acknowledged entries may have been lost after the stream's last. The
    /// stream now ends at `end`, so no lower index is reused. (The metadata stream ends at its last
    /// readable entry.)
    fn lost(&mut self, stream: StreamId, end: Index);
    /// Reports an entry whose payload does not match its checksum. Recovery checks only some
    /// segments.
    fn damaged(&mut self, _lost: LostRange) {}
    /// Reports that the entry ending at `end` is a hole or replaced an earlier entry. Covers only
    /// the replayed segments, but includes their rows before the stream's checkpoint. After damage
    /// it also reports the end of the entries in earlier segments, which may be such.
    fn rewritten(&mut self, _stream: StreamId, _end: Index) {}
    /// Reports recovery progress for display: `done` of `all` equally weighted steps.
    fn progress(&mut self, _done: u32, _all: u32) {}
}

/// The source of the caller's per-stream state for checkpoints.
pub trait Snapshots {
    /// Appends the caller's state of `stream` as of everything staged so far.
    fn snapshot(&self, stream: StreamId, out: &mut Vec<u8>);
}

/// The caller's id for an asynchronous read. `u64::MAX` is reserved for the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// The token of the cleaner's own reads. Callers count theirs from zero.
pub(super) const CLEANING: ReadToken = ReadToken(u64::MAX);

/// The token for one-pass scans of a stream. Their data is not cached, so it does not evict data
/// that other readers need.
pub const UNCACHED: ReadToken = ReadToken(u64::MAX - 1);

/// The first token for readers that copy one stream after the other. They read large entries
/// directly: a window of interleaved streams would be evicted before the next stream needs it.
pub const FIRST_COPY: ReadToken = ReadToken(1 << 62);

/// The token of the reads that copy records to set them aside.
pub const SET_ASIDE: ReadToken = ReadToken(FIRST_COPY.0 + 1);

/// The token of the reads that move records to an object store.
pub const TIER_READ: ReadToken = ReadToken(FIRST_COPY.0 + 2);

/// The first token of the reads for followers that catch up.
pub const FIRST_CATCH_UP: ReadToken = ReadToken(1 << 63);

/// The first token of the reads for another replica's repair.
pub const FIRST_REPAIR: ReadToken = ReadToken(0xD << 60);

/// The token of `Journal::verify`.
pub const VERIFY: ReadToken = ReadToken(u64::MAX - 16);

/// The token of `Journal::read_back`.
pub const READ_BACK: ReadToken = ReadToken(u64::MAX - 20);

/// The token of `Journal::read_rows`.
pub const ROWS_ONLY: ReadToken = ReadToken(u64::MAX - 17);

/// The token of the reads of `Journal::recount`, which return no payloads.
pub(super) const RECOUNT: ReadToken = ReadToken(u64::MAX - 21);

/// The token of the scrub's reads.
pub(super) const SCRUB: ReadToken = ReadToken(u64::MAX - 18);

/// The token of `Journal::load_index`.
pub(super) const PEEK: ReadToken = ReadToken(u64::MAX - 19);

/// The token of `Reads::recheck`, whose result is dropped.
pub(super) const RECHECK: ReadToken = ReadToken(u64::MAX - 22);

/// The token of `Journal::damaged_rows`.
pub const DAMAGED_ROWS: ReadToken = ReadToken(u64::MAX - 23);

/// The part of the broker that a read serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// Fetches and timestamp searches, including those of share groups and coordinators.
    Fetch,
    /// A follower that is behind, or a new replica on another node.
    CatchUp,
    /// The repair of damaged records, on this replica or another.
    Repair,
    /// A move of a replica between the shards of this node.
    Move,
    SetAside,
    /// The scan of a partition's keys. The cleaner reads the batches that are then rewritten.
    Compaction,
    /// The lookup of timestamps for consumer lag.
    Lag,
    Cleaner,
    Sorter,
    Scrub,
    /// The move of old records to an object store.
    Tier,
}

impl Reader {
    /// All readers, in the order of their discriminants.
    pub(super) const ALL: [Self; 11] = [
        Self::Fetch,
        Self::CatchUp,
        Self::Repair,
        Self::Move,
        Self::SetAside,
        Self::Compaction,
        Self::Lag,
        Self::Cleaner,
        Self::Sorter,
        Self::Scrub,
        Self::Tier,
    ];

    /// Returns the value of the metrics' label `reader`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Fetch => "fetch",
            Self::CatchUp => "catch_up",
            Self::Repair => "repair",
            Self::Move => "move",
            Self::SetAside => "set_aside",
            Self::Compaction => "compaction",
            Self::Lag => "lag",
            Self::Cleaner => "cleaner",
            Self::Sorter => "sorter",
            Self::Scrub => "scrub",
            Self::Tier => "tier",
        }
    }
}

impl ReadToken {
    /// Returns the reader that uses this token. The sorter has none, because it reads whole files.
    pub fn reader(self) -> Reader {
        match self {
            CLEANING | RECOUNT => Reader::Cleaner,
            UNCACHED => Reader::Compaction,
            SCRUB | RECHECK => Reader::Scrub,
            PEEK => Reader::Lag,
            SET_ASIDE => Reader::SetAside,
            TIER_READ => Reader::Tier,
            FIRST_COPY | READ_BACK => Reader::Move,
            // This range includes `VERIFY`, `ROWS_ONLY` and `DAMAGED_ROWS`.
            _ if self >= FIRST_REPAIR => Reader::Repair,
            _ if self >= FIRST_CATCH_UP => Reader::CatchUp,
            _ => Reader::Fetch,
        }
    }

    /// Returns whether the reader copies one stream after the other: see `FIRST_COPY`.
    pub(super) fn copies_streams(self) -> bool {
        self >= FIRST_COPY
    }

    /// Returns whether the read checks what the device has stored, and so bypasses the caches.
    pub(super) fn checks_device(self) -> bool {
        matches!(self, VERIFY | READ_BACK | SCRUB | RECHECK | DAMAGED_ROWS)
    }
}

/// A read from the entry containing `from` up to `until` (exclusive), limited by `bytes_max` and
/// `entries_max`. With `first_whole`, the first entry is returned whatever its size.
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

/// A search in `from..until` for the first entry whose `time_max` is at least `time` or, if `time`
/// is `None`, the first with the largest `time_max`.
#[derive(Clone, Copy, Debug)]
pub struct SearchRequest {
    pub token: ReadToken,
    pub stream: StreamId,
    pub from: Index,
    pub until: Index,
    pub time: Option<i64>,
}

/// The result of a read or search. A search returns at most one entry, with its payload.
#[derive(Clone, Debug)]
pub struct ReadDone {
    pub token: ReadToken,
    pub result: Result<Vec<Slice>, JournalError>,
    /// What the entries that are merged into stretches count against `ReadRequest::entries_max`.
    pub stretch_weight: u32,
}

impl ReadDone {
    /// Creates a result in which each slice is one entry.
    pub fn new(token: ReadToken, result: Result<Vec<Slice>, JournalError>) -> Self {
        Self {
            token,
            result,
            stretch_weight: 0,
        }
    }
}

/// A request to rewrite `stream` starting at `from`. Covers only whole parts below `until` that the
/// cleaner may relocate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RewriteRequest {
    pub stream: StreamId,
    pub from: Index,
    pub until: Index,
}

/// The progress of a rewrite.
#[derive(Debug)]
pub enum Rewriting {
    /// The rewrite is running and needs nothing from the caller.
    InProgress,
    /// Entries that the caller must rewrite and pass to `Journal::rewritten`.
    Entries(Vec<Slice>),
    /// Everything below this index is rewritten. If it equals the request's start, nothing was
    /// done.
    Done(Index),
    /// The rewrite was aborted, for example on a nearly full disk or an unreadable entry. Entries
    /// already replaced stay replaced.
    Aborted,
}

/// A stream's range in one segment, or in several if it is old: the unit that retention deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub first: Index,
    pub end: Index,
    pub time_max: i64,
    pub bytes: ByteCount,
}
