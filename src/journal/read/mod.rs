//! The read path: resolves a query to rows, and loads their payloads from memory or disk.
//!
//! Knows: pending reads, the footer pages they need, ranges and windows of segments.
//! Must not know: appending, files for later segments.
//! May use: `format`, `index`.
//!
//! Start reading at `Reads::start`, then `plan`.

pub mod plan;
pub mod ranges;
pub mod reads;
pub mod stretches;
pub mod windows;

mod ahead;
mod checked;
mod damaged;
mod fetching;
mod lag;
mod prefixes;
mod truncation;
mod unfolding;
mod walk;
