//! The budgets that the journals of one process share: cache memory, and each device's queue and
//! flushes.
//!
//! Knows: how much each shard holds and wants, by counters that all shards reach.
//! Must not know: what is cached, read or written.
//! May use: no other submodule.

pub mod cache;
pub mod device;
pub mod growth;
pub mod writers;
