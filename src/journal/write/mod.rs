//! From a staged entry to one that is flushed.
//!
//! Knows: the write group that is being filled, those on their way to the device, footers of sealed
//! segments, checkpoints, and when the superblock is written.
//! Must not know: reads, cleaning, recovery.
//! May use: `format`, `index`, `files`.
//!
//! Begin at `Writer::put`, which copies the entry; `device` has its write and its flush.
//! `Appender::begin_write` decides whether a write is durable by itself, and `Unflushed::is_due`
//! when those that are not get a flush of their own. `buffer` and `relaxed` acknowledge relaxed
//! entries before their group is written, and `pacer` spaces out the groups on a throttled device.

pub mod buffer;
pub mod checkpoint;
pub mod writer;

mod appender;
mod device;
mod footer;
mod pacer;
mod relaxed;
mod sealed;
mod states;
mod unflushed;
