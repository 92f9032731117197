//! The journal: one append-only direct-I/O log per shard.
//!
//! Knows: write groups, segments, checksums, streams, disk positions, recovery, cleaning.
//! Must not know: topics, Kafka, leadership, what a payload means.
//! May use: `base`, `runtime` (its data types: blocks, disk operations). Used by: `log`, `cluster`.
//!
//! `write` appends entries in groups to the segment files that `files` prepares. `index` tracks
//! where each entry is, and `read` serves reads from it. `recovery` rebuilds the index at startup,
//! `cleaning` reclaims space, and `format` defines the on-disk layout.
//!
//! Invariant: `flushed <= written <= staged`.
//! Start reading at `entry`, then `Journal::stage` and `Journal::end_turn`. A batch is flushed by
//! `write::device` and read by `read::reads`. Startup is in `recovery::recover`.
//!
//! | term | meaning |
//! |---|---|
//! | write group, group | one durable write: payloads and their table; never a consumer group |
//! | row | an entry's metadata in that table |
//! | run | consecutive rows of one stream in one segment |
//! | part | the in-memory summary of a stream's range in one segment |
//! | folded part | one summary for several adjacent old parts, with a bitmap of their segments |
//! | footer | a sealed segment's index, stored after its last group; read 16 pages at a time |
//! | seal | to close a group or a segment; also the empty group that is written when idle |
//! | flush claim | the flushed sequence that a later group or the superblock records |
//! | relaxed | acknowledged before the flush, once it survives a kill: `Entry::flush_within` |
//! | write buffer | a file in the page cache, with copies of the newest relaxed entries |
//! | horizon | the first position that is not yet visible to readers |
//! | catalog | the in-memory map of streams, their parts, and segments |
//! | window | a range of a segment that is read whole for readers far behind the tail |
//! | victim | a segment that is being cleaned |
//! | relocate | to copy live entries to the tail |
//! | merge | to turn several parts into one by relocating them together |
//! | hole | an entry without payload that covers the indexes of removed entries |
//! | gap marker | a hole that stands for entries which were damaged on the source replica |
//! | trim, truncate | to delete a prefix (trim) or a suffix (truncate) of a stream |
//! | turn | one iteration of a shard's event loop |
//! | incarnation | the identity of a data directory; changes when it is wiped or restored |
//! | session | the number of times that this journal has been opened |

pub mod entry;
pub mod error;
#[allow(
    clippy::module_inception,
    reason = "the module's main type has the module's name"
)]
pub mod journal;

mod damage;
mod growth;
mod inspect;
mod memory;
mod metrics;
mod replace;
mod requests;
mod rewritable;
mod scrub;
mod tailing;
mod tickets;

mod format;
mod index;

mod files;
mod write;

mod read;

mod recovery;

mod cleaning;

#[doc(hidden)]
pub mod compat;

#[cfg(test)]
mod tests;

pub use damage::{Damage, LostRange};
pub use entry::{Entry, EntryHead, Index, Note, Placed, Sequence, Slice, StreamId, Term};
pub use error::JournalError;
pub use inspect::{SegmentCheck, SegmentFacts, StreamFacts};
pub use journal::Journal;
pub use requests::{
    Extent, ROWS_ONLY, ReadDone, ReadRequest, ReadToken, Replay, RewriteRequest, Rewriting,
    ScrubSettings, SearchRequest, Settings, Snapshots, UNCACHED, VERIFY,
};
pub use rewritable::Reach;
pub use tailing::{TailEntry, TailGroup};
pub use write::buffer::CopyNumber;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: thalweg_runtime::counting::Counting = thalweg_runtime::counting::Counting;
