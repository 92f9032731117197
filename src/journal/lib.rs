//! The journal: one append-only direct-I/O log per shard.
//!
//! Knows: write groups, segments, checksums, streams, disk positions, recovery, cleaning.
//! Must not know: topics, Kafka, leadership, what a payload means.
//! May use: `base`, `runtime` (its data types: blocks, disk operations). Used by: `log`, `cluster`.
//!
//! `write` appends entries in groups to the segment files that `files` prepares. `index` tracks
//! where each entry is, and `read` serves reads from it. `recovery` rebuilds the index at startup,
//! `sorting` orders sealed segments by stream, `cleaning` reclaims space, `scheduler` shares the
//! device among them, and `format` defines the on-disk layout. `sharing` divides the cache and the
//! device among the shards.
//!
//! Invariant: `flushed <= written <= staged`.
//! Start reading at `entry`, then `Journal::stage` and `Journal::end_turn`. A batch is flushed by
//! `write::device` and read by `read::reads`. Startup is in `recovery::recover`.
//!
//! # Terms
//!
//! These add to the glossary in `src/docs/internals.md`. A *group* here is a write group.
//!
//! - A *stream* is a numbered sequence of entries: a partition, or internal state. An entry's
//!   *index* is the offset, and its *term* is the leader epoch.
//! - To *stage* an entry is to add it to the open group, which fixes its position.
//! - A *row* is an entry's metadata in its group. A *run* is a sequence of consecutive rows of one
//!   stream in one segment.
//! - To *seal* a group or a segment is to close it. The empty group that an idle journal writes is
//!   called a seal too.
//! - A *footer* is the index at the end of a sealed segment. A *sorted file* replaces that
//!   segment's groups with its live entries, ordered by stream. Its rows are *packed* in format 4.
//! - The *catalog* is the in-memory map of streams, parts and segments. A *part* summarises one
//!   stream in one segment, and a *folded part* covers several old ones.
//! - A *flush claim* is the last flushed group, as a later group or the superblock records it.
//! - The *horizon* is the first position that readers cannot see yet.
//! - A *stretch* is a sequence of adjacent entries of a sorted file that a read returns as one.
//! - A *window* is a range of a segment that is read whole for lagging consumers.
//! - A *relaxed* entry is acknowledged before its flush, from its copy in the *write buffer*.
//! - *Background I/O* is any disk operation that no acknowledgement waits for.
//! - *Dead bytes* are those of a segment's file that no retained entry needs. To *reclaim* them is
//!   to sort or to clean the segment.
//! - *Cleaning* frees a segment, the *victim*, by *relocating* its live entries to the tail. Parts
//!   that are relocated together *merge*.
//! - A *hole* is an entry without a payload that covers the indexes of removed entries.
//! - To *trim* a stream is to delete a prefix, and to *truncate* it is to delete a suffix.
//! - The *session* is the number of times that the journal has been opened.
//! - The *scrub* is the background check of all stored entries.
//! - A *gap* is a range that is damaged on every replica, and a *gap marker* is the hole for it.
//! - A *lost tail* is the range that a stream skips after recovery has lost a group that may have
//!   held its newest entries.
//!
//! Groups are padded to 4 KiB, because a torn write of a physical sector could otherwise destroy an
//! acknowledged neighbour.

pub mod entry;
pub mod error;
#[allow(
    clippy::module_inception,
    reason = "the module's main type has the module's name"
)]
pub mod journal;

mod damage;
mod device;
mod extents;
mod inspect;
mod memory;
mod metrics;
mod peek;
mod replace;
mod requests;
mod scheduler;
mod scrub;
mod space;
mod tailing;

mod format;
mod index;
mod sharing;

mod files;
mod write;

mod read;

mod recovery;

mod cleaning;
mod sorting;

#[cfg(test)]
mod tests;

pub use damage::{Damage, LostRange};
pub use entry::{Entry, EntryHead, Index, Note, Placed, Sequence, Slice, StreamId, Term};
pub use error::JournalError;
pub use extents::{Reach, RetainedExtent};
pub use index::changes::{ChangedStreams, Generation};
pub use inspect::{SegmentCheck, SegmentFacts, StreamFacts, incarnation_in, sorted_length_in};
pub use journal::Journal;
pub use requests::{
    DAMAGED_ROWS, Extent, FIRST_CATCH_UP, FIRST_COPY, FIRST_REPAIR, READ_BACK, ROWS_ONLY, ReadDone,
    ReadRequest, ReadToken, Reader, Replay, RewriteRequest, Rewriting, SET_ASIDE, ScrubSettings,
    SearchRequest, Settings, Snapshots, SortSettings, TIER_READ, UNCACHED, VERIFY,
};
pub use scrub::{ScrubRange, Scrubbed};
pub use space::{DiskUsage, SpaceReport};
pub use tailing::{TailEntry, TailGroup};
pub use write::backlog::BacklogShare;
pub use write::buffer::CopyNumber;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: thalweg_runtime::counting::Counting = thalweg_runtime::counting::Counting;
