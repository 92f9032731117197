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
//! The glossary in `src/docs/internals.md` defines the terms. A *group* here is a write group.

pub mod entry;
pub mod error;
#[allow(
    clippy::module_inception,
    reason = "the module's main type has the module's name"
)]
pub mod journal;

mod damage;
mod extents;
mod growth;
mod inspect;
mod memory;
mod metrics;
mod peek;
mod replace;
mod requests;
mod scheduler;
mod scrub;
mod tailing;
mod tickets;

mod format;
mod index;
mod sharing;

mod files;
mod write;

mod read;

mod recovery;

mod cleaning;
mod sorting;

#[doc(hidden)]
pub mod compat;

#[cfg(test)]
mod tests;

pub use damage::{Damage, LostRange};
pub use entry::{Entry, EntryHead, Index, Note, Placed, Sequence, Slice, StreamId, Term};
pub use error::JournalError;
pub use extents::Reach;
pub use index::changes::{ChangedStreams, Generation};
pub use inspect::{SegmentCheck, SegmentFacts, StreamFacts, incarnation_in, sorted_length_in};
pub use journal::Journal;
pub use requests::{
    Extent, FIRST_COPY, READ_BACK, ROWS_ONLY, ReadDone, ReadRequest, ReadToken, Replay,
    RewriteRequest, Rewriting, ScrubSettings, SearchRequest, Settings, Snapshots, SortSettings,
    UNCACHED, VERIFY,
};
pub use scrub::{ScrubRange, Scrubbed};
pub use tailing::{TailEntry, TailGroup};
pub use write::buffer::CopyNumber;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: thalweg_runtime::counting::Counting = thalweg_runtime::counting::Counting;
