//! Shard: all the logic of one core, from received bytes to bytes to send.
//!
//! Knows: connections, requests and their versions, which shard owns which partition, when a reply
//! may be sent.
//! Must not know: HTTP, how bytes reach the network or the disk.
//! May use: every module above it. Used by: `server`, `cli`, and by the simulator.
//!
//! `Shard` implements `runtime::Machine`; there is one per shard, and they share no memory.
//! `clients` receives frames, `api` handles requests, `partitions` appends and reads, `coordinator`
//! runs groups, `share_partitions` tracks acquired records, and `metadata` tracks partition
//! ownership. Each submodule owns its state and is passed what else it needs, mainly the `turn`;
//! only `api`, `changes`, `health`, `metrics`, `shard_moves` and `workarounds` know `Shard`. The
//! files in this directory route messages and hold the logic that spans submodules.
//!
//! A request passes through:
//!
//! 1. `clients`: frames, reply order, back-pressure, timeouts.
//! 2. `api`, one file per API: decodes and authorizes the request, and sends a `message` to each
//!    shard that owns one of its partitions.
//! 3. `partitions`: appends to and reads from this shard's partitions.
//! 4. `api` again: encodes the reply. `api::error` maps internal errors to Kafka's.
//!
//! Invariant: a reply is sent only after the journal has flushed what it acknowledges (or written
//! it, for topics with relaxed `flush.messages`). For a replicated partition and acks=all, this
//! holds for every replica in the ISR. Start reading at `machine`, then `route`, then `api`. Peer
//! traffic is defined in `peer_protocol` and enters through `cluster`.

pub mod machine;

mod route;

mod message;
mod reservation;
mod timers;
mod turn;

mod config;

mod connection;

mod clients;

mod peer_protocol;

mod partitions;

mod metadata;

mod coordinator;

mod share_partitions;

mod view;

mod metrics;

mod api;

mod boot;
mod changes;
mod cluster;
mod disk_retention;
mod health;
mod listener_updates;
mod membership;
mod quorum;
mod relayed_links;
mod safeguards;
mod shard_moves;
mod start;
mod stop;
mod tick;
mod tiering;
mod workarounds;

#[cfg(feature = "testing")]
pub mod testing;

pub use boot::{ShardError, run, run_with_store};
pub use clients::early_clients::OWN_SOFTWARE;
pub use config::ShardConfig;
pub use config::address::{Addresses, Endpoint, Listener};
pub use config::layout::Layout;
pub use config::manifest::{Manifest, ShardPlace};
pub use config::memory::MemoryLimits;
pub use config::security::{ListenerSecurity, SecurityConfig};
pub use machine::Shard;
pub use message::Message;
pub use partitions::disk_use_of;
pub use partitions::high_watermarks::{Committed, read_committed};
pub use thalweg_peers::{
    ClusterConfig, HandshakeProbe, JoinClient, JoinProgress, Peer, PeerTls, ProbeResult,
    older_node_refusal,
};
pub use thalweg_wire::awaited::{AWAITED_TAG, Awaited};

/// The Thalweg tagged field in DescribeTransactions that identifies a transaction's client.
pub use thalweg_txn::CLIENT_TAG as TRANSACTION_CLIENT_TAG;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: thalweg_runtime::counting::Counting = thalweg_runtime::counting::Counting;
