//! Preallocation and recycling of segment files.
//!
//! Knows: which files are prepared, spare or in reserve, how far they are zeroed, and what a full
//! disk still allows.
//! Must not know: rows, streams.
//! May use: `format`, `index` (where the log ends).

pub mod next;

mod spares;
mod zeroing;
