//! Shard: everything that one core decides, from received bytes to bytes to send.
//!
//! Knows: connections, requests and their versions, which shard owns which partition, when a reply
//! may be sent.
//! Must not know: HTTP, how bytes reach the network or the disk.
//! May use: every room above it. Used by: `cli`, and by the simulator.
//!
//! `Shard` implements `runtime::Machine`; there is one per shard, and no two share memory. Its
//! *clients* bring frames, *api* answers them; *partitions* append and read, the *coordinator* runs
//! groups, *lending* lends records to share groups, *metadata* says who has what. Each of these is
//! a folder with a door of its own, which keeps its own state and gets what else it needs, above
//! all the `turn`; only `api`, `changes` and `workarounds` know `Shard`.
//! What moves several of them at once is in the files here, and so is the way of a message.
//!
//! A request passes through:
//!
//! 1. `clients`: frames, order of replies, back-pressure, timeouts.
//! 2. `api`, one file per API: decodes the request and sends a `message` to each shard that owns
//!    one of its partitions, this one included.
//! 3. `partitions`: appends to the partitions of this shard and reads from them.
//! 4. `api` again: encodes the reply. `api::error` maps internal errors to Kafka's.
//!
//! Invariant: a reply is sent only after the journal has flushed what it acknowledges (or written
//! it, for topics with relaxed `flush.messages`); of a replicated partition, after the journals of
//! all replicas in sync have. Begin at `machine`, then `route`, then `api`. Of several nodes,
//! `cluster` brings in what the others say.

pub mod machine;

mod route;

mod message;
mod timers;
mod turn;
mod txn_message;

mod config;

mod connection;

mod clients;

mod peers;

mod partitions;

mod metadata;

mod coordinator;

mod lending;

mod api;

mod boot;
mod changes;
mod cluster;
mod health;
mod listener_updates;
mod membership;
mod metrics;
mod quorum;
mod start;
mod stop;
mod tick;
mod workarounds;

#[cfg(test)]
mod tests;

pub use boot::ShardError;
pub use clients::callers::OWN_SOFTWARE;
pub use config::ShardConfig;
pub use config::address::{Addresses, Endpoint, Listener};
pub use config::awaited::{AWAITED_TAG, Awaited};
pub use config::cluster::{ClusterConfig, Peer};
pub use config::layout::Layout;
pub use config::manifest::{Manifest, ShardPlace};
pub use machine::Shard;
pub use message::Message;
pub use partitions::committed::{Committed, read_committed};
pub use peers::knock::{Answer, Knock};

/// Of DescribeTransactions.
pub use crate::txn::CLIENT_TAG as TRANSACTION_CLIENT_TAG;
