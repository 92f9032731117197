//! Sorting: a sealed segment's file is replaced by one that has the live entries, by stream.
//!
//! Knows: which segments are worth sorting, and how a sorted file is written and put into service.
//! Must not know: recovery.
//! May use: `format`, `index`, `files`, `write`, `read`, `cleaning`.
//!
//! A part names a segment and a run, and the sorted file keeps both numbers. So sorting changes no
//! stream and stages no row. Trims, truncations and relocations only shrink what the parts of a
//! sealed segment hold, so a copy that was planned before them stays valid.
//!
//! Start reading at `sorter`. `policy` selects the segments, and `job` has the steps for one of
//! them: `layout` assigns the new positions, and `payloads` copies the bytes. `pace` spreads
//! those steps over time.

pub mod policy;
pub mod sorter;

mod job;
mod layout;
mod pace;
mod payloads;
