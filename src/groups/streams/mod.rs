//! Streams groups (KIP-1071): the coordinator knows the application's topology, has its internal
//! topics created, and assigns tasks instead of partitions.
//!
//! A *task* is one partition index of a subtopology, across all its source topics. The *active*
//! task processes records; *standby* tasks in other processes replicate its state. As in Kafka 4.4,
//! only these two roles are assigned. Epochs and reconciliation work as in `consumer`, except where
//! noted.
//!
//! A group changes only by applying a `StreamsRecord`, so replaying the log rebuilds it.
//!
//! Start reading at `group`, then `heartbeat`. `configure` validates the topics against the
//! topology, `assign` computes the target assignment, and `reconcile` decides which tasks a member
//! may start while others are still revoking theirs.

pub mod request;
pub mod topology;

pub(super) mod record;

pub(super) mod group;
pub(super) mod member;

mod assign;
mod configure;
mod describe;
mod dispatch;
mod heartbeat;
mod invariants;
mod join;
mod offsets;
mod reconcile;
mod record_codec;

pub(super) use group::StreamsGroup;
pub(super) use record::StreamsRecord;
pub use request::{StreamsHeartbeat, StreamsHeartbeatResult};
