//! Groups: consumer groups of the classic and the newer protocol, and committed offsets.
//!
//! Knows: members, generations, rebalances, assignments, topics and their numbers of partitions,
//! committed offsets, the records of `__consumer_offsets`.
//! Must not know: sockets, requests and their versions, where a partition lives; of transactions
//! only that the offsets of one count when it has committed.
//! May use: `base`. Used by: `shard`.
//!
//! One `Groups` per shard holds the groups whose partition of `__consumer_offsets` is there. It
//! decides and never waits: a question goes in with its caller's name; answers, some of them much
//! later, and records to be written come out in `Effects`. What must be durable first is answered
//! when `Groups::written` has been told so, in the order of the log.
//!
//! Source of the rules: Kafka 4's groups, KIP-62 (rebalance time-out), KIP-134 (initial delay),
//! KIP-345 (static members), KIP-394 (member ids), KIP-211 (expiry of offsets), KIP-848 (the newer
//! protocol), KIP-1071 (streams groups).
//!
//! Begin at `coordinator`, then `ask`, then `join`; a rebalance ends in `sync`. The newer protocol
//! is in `consumer`, and `kinds` says which group is of which kind. `streams` has the groups of
//! Kafka Streams applications, `claims` the ids of share groups.

pub mod coordinator;

pub mod ask;
pub mod config;
pub mod error;

mod context;
mod group;
mod member;
mod state;

mod join;
mod leave;
mod rebalance;
mod sync;

mod claims;
mod flexible;
mod ledger;
mod newer;
mod roster;
mod story;
mod timing;

mod consumer;
mod kinds;
pub mod streams;
pub mod topics;

mod offset_store;
mod offsets;
mod view;

mod expiry;
mod restore;
mod written;

pub mod records;
pub mod subscription;

#[cfg(test)]
mod tests;

pub use ask::{Answer, Ask, Caller, Holder};
pub use config::{
    ConsumerConfig, GroupConfig, Migration, OFFSETS_TOPIC, StreamsConfig, partition_of,
};
pub use context::{Effects, Write, WriteId};
pub use coordinator::Groups;
pub use error::GroupError;
