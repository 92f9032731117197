//! The group coordinator: classic, consumer and streams groups, and committed offsets.
//!
//! Knows: members, generations, rebalances, assignments, topics and their partition counts,
//! committed offsets, the records of `__consumer_offsets`.
//! Must not know: sockets, wire formats and API versions, partition placement; transactions, except
//! that their offsets take effect on commit.
//! May use: `base`. Used by: `shard`.
//!
//! One `Groups` per shard holds the groups whose `__consumer_offsets` partition that shard leads.
//! It does no I/O: requests go in with a `Caller`; responses, possibly delayed, and records to
//! append come out in `Effects`. A response that depends on a record is sent after
//! `Groups::written` reports it durable, in log order.
//!
//! Follows Kafka 4: KIP-62 (rebalance timeout), KIP-134 (initial delay), KIP-345 (static members),
//! KIP-394 (member ids), KIP-211 (offset expiration), KIP-848 (consumer protocol), KIP-1071
//! (streams groups).
//!
//! Start reading at `coordinator`, `request` and `dispatch`, then `join`; a rebalance ends in
//! `sync`. `consumer` implements KIP-848, `streams` KIP-1071, and `modern` what both have in
//! common. `migration` converts between group types, and `claims` reserves the ids of share groups.
//! `invariants` says what is asserted, and when.

pub mod coordinator;

pub mod config;
pub mod error;
pub mod request;

mod context;
mod dispatch;
mod group;
mod member;
mod state;

mod join;
mod leave;
mod rebalance;
mod sync;

mod claims;
mod codec;
mod invariants;
mod member_timers;
mod rebalance_reason;

mod consumer;
mod migration;
mod modern;
pub mod streams;
pub mod topics;

mod describe;
mod offset_store;
mod offsets;
mod progress;

mod expiry;
mod memory;
mod restore;
mod write_completion;

pub mod records;
pub mod subscription;

#[cfg(test)]
mod tests;

pub use config::{
    ConsumerConfig, GroupConfig, Migration, OFFSETS_TOPIC, StreamsConfig, partition_of,
};
pub use context::{Effects, Write, WriteId};
pub use coordinator::Groups;
pub use error::GroupError;
pub use progress::{AssignedMember, CommittedOffset, GroupProgress};
pub use request::{Caller, GroupRequest, GroupResponse, TxnProducer};
