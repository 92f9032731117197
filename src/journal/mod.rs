//! The journal: one append-only direct-I/O log per shard.
//!
//! Knows: write groups, segments, checksums, streams, places on disk, recovery, cleaning.
//! Must not know: topics, Kafka, who leads, what a payload means.
//! May use: `base`, `runtime` (its data types: blocks, disk operations). Used by: `log`, `cluster`.
//!
//! Entries are *written* in groups into *files*, the *index* says what is where, and *read* answers
//! from it; *recovery* makes the index again after a stop, *cleaning* makes room; *format* is what
//! all of it looks like on disk. Each of these is a folder with a door of its own.
//!
//! Always: `flushed <= written <= staged`.
//! Begin at `entry`, then `Journal::stage` and `Journal::end_turn`. A batch is flushed by
//! `write::device`, read by `read::reads`; a start begins in `recovery::recover`.
//!
//! | word | meaning |
//! |---|---|
//! | write group, group | one durable write: payloads and their table; never a consumer group |
//! | row | an entry's line in that table |
//! | run | rows of one stream in one segment, without a gap |
//! | part | what memory keeps of a stream for one segment |
//! | folded part | neighbouring old parts kept as one, with a bit for each of its segments |
//! | footer | a sealed segment's index, on disk behind its last group; read 16 pages at a time |
//! | seal | to end a group or a segment; also the empty group that is written at rest |
//! | claim | "flushed up to here", as a later group or the superblock says |
//! | relaxed | acknowledged before the flush, once it survives a kill: `Entry::flush_within` |
//! | write buffer | a file in the page cache, with copies of the newest relaxed entries |
//! | horizon | the first place that readers may not see yet |
//! | book | which stream has what in which segment |
//! | shelf | the book and the cache, lent to readers for one call |
//! | window | a stretch of a segment, read whole for readers far behind the tail |
//! | victim | a segment that is being cleaned |
//! | carry | to copy live entries to the tail |
//! | join | to make one part of several by carrying them; nothing to do with JoinGroup |
//! | hole | indexes that stay used though what was there is gone for good |
//! | gap marker | a hole that stands for entries which were damaged where it was copied from |
//! | cut | to give up the end of a stream, which may go on otherwise; also of a torn log |
//! | turn | the events that are handled before operations leave |
//! | incarnation | one life of a data directory: a wiped or restored one gets another |
//! | session | the count of this journal's starts |

pub mod entry;
pub mod error;
#[allow(
    clippy::module_inception,
    reason = "the room's face is what its name says"
)]
pub mod journal;

mod counts;
mod damage;
mod following;
mod growth;
mod inspect;
mod memory;
mod reach;
mod replace;
mod requests;
mod scrub;
mod tickets;

mod format;
mod index;

mod files;
mod write;

mod read;

mod recovery;

mod cleaning;

#[cfg(test)]
mod tests;

pub use damage::{Damage, LostRange};
pub use entry::{Entry, EntryHead, Index, Note, Placed, Sequence, Slice, StreamId, Term};
pub use error::JournalError;
pub use following::{TailEntry, TailGroup};
pub use inspect::{SegmentCheck, SegmentFacts, StreamFacts};
pub use journal::Journal;
pub use reach::Reach;
pub use requests::{
    Extent, PASSING, ROWS_ONLY, ReadDone, ReadRequest, ReadToken, Replay, RewriteRequest,
    Rewriting, ScrubSettings, SearchRequest, Settings, Snapshots, VERIFY,
};
pub(crate) use write::buffer::CopyNumber;
