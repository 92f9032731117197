//! Space reclamation: live entries are relocated out of old segments, whose files are then freed.
//!
//! Knows: which segments are worth cleaning, which parts of streams to merge, and which entries the
//! caller rewrites on the way.
//! Must not know: recovery.
//! May use: `format`, `index`, `files`, `write`, `read`.
//!
//! Start reading at `cleaner`.

pub mod cleaner;
pub mod phase;
pub mod recount;

pub mod merging;
mod rewriting;
mod split;
mod sweep;
mod trimmed;
mod victims;
