//! Consumer groups (KIP-848): the coordinator computes a target assignment, and each member
//! reconciles with it independently through heartbeats.
//!
//! The *group epoch* is bumped when membership, subscriptions or topics change. The *target epoch*
//! is the group epoch for which the target assignment was computed. A *member epoch* reaches the
//! target epoch once the member has revoked the partitions it lost. A partition is assigned to its
//! new owner only after the previous owner has revoked it.
//!
//! A group changes only by applying a `ConsumerRecord`, so replaying the log rebuilds it.
//!
//! Classic protocol members may belong to the group too (`classic`), which allows online migration.
//!
//! Start reading at `group`, then `heartbeat`; `reconcile` computes a member's next assignment.

pub mod assign;
pub mod group;
pub mod member;
pub mod record;

mod assignment_epochs;
mod classic;
pub mod classic_codec;
mod convert;
mod heartbeat;
mod invariants;
mod offsets;
mod reconcile;
mod record_codec;
mod subscribe;

pub use group::ConsumerGroup;
pub use record::ConsumerRecord;
