//! Share groups (KIP-932), whose members consume the records of a partition cooperatively.
//!
//! Knows: acquisition locks, delivery counts, group members and their assignments, the records of
//! `__share_group_state`.
//! Must not know: the log, sockets, wire formats and API versions, partition placement.
//! May use: `base`. Used by: `shard`.
//!
//! There are two state machines, both without I/O. A partition leader has one `SharePartition` per
//! group, which acquires (`SharePartition::acquire`), acknowledges and releases records. The
//! coordinator, `ShareGroups`, tracks members and persists share partition state for restarts and
//! leader changes. Records that were acquired when a leader failed become available again; accepted
//! records are never redelivered.
//!
//! Start reading at `partition`, then `coordinator`.

pub mod partition;

pub mod config;
pub mod request;

pub mod coordinator;

mod assignment;
mod members;
mod records;

#[cfg(test)]
mod tests;

pub use config::{SHARES_TOPIC, ShareConfig};
pub use coordinator::{Effects, ShareGroups, Write, WriteId};
pub use partition::{
    Ack, AckType, Acquired, Acquirer, ArchivingRange, Cause, LogBatch, Saved, SharePartition,
};
pub use request::{Caller, ShareError, ShareProgress, ShareRequest, ShareResponse};
