//! What the journal's bytes on disk look like.
//!
//! Knows: write groups and their rows, the pages of footers, the superblock; how each is summed.
//! Must not know: I/O, memory, which of the bytes are current.
//! May use: the plain words of the room (`entry`, `error`, `requests`).

pub mod buffered;
pub mod group;
pub mod pages;
pub mod superblock;
