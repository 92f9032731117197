//! The write path, from staging an entry to flushing it.
//!
//! Knows: the open write group, groups in flight, footers of sealed segments, checkpoints, and when
//! the superblock is written.
//! Must not know: reads, cleaning, recovery.
//! May use: `format`, `index`, `files`, `sharing`.
//!
//! Start reading at `Writer::put`, which copies the entry; `device` writes and flushes it.
//! `Appender::start_write` decides whether a write is durable by itself, and `Unflushed::is_due`
//! when the others are flushed. `buffer` and `relaxed` acknowledge relaxed entries before their
//! group is written, and `pacer` spaces out the groups on a throttled device. `pressure` limits the
//! dead bytes, and `catch_up` takes the checkpoints without which they cannot be reclaimed.
//! `reserve` divides the last space of a full disk.

pub mod backlog;
pub mod buffer;
pub mod checkpoint;
pub mod pressure;
pub mod reserve;
pub mod writer;

mod appender;
mod catch_up;
mod device;
pub mod flush_times;
mod footer;
mod pacer;
mod relaxed;
mod sealed;
mod states;
mod unflushed;
