//! The journal's on-disk format.
//!
//! Knows: write groups and their rows, footer pages, sorted files, the superblock, and checksums.
//! Must not know: I/O, memory, which of the bytes are current.
//! May use: the journal's plain data types (`entry`, `error`, `requests`).

pub mod buffered;
pub mod group;
pub mod packed;
pub mod pages;
pub mod sorted;
pub mod superblock;
