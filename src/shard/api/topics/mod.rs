//! Requests that the controller on shard 0 decides: changes of topics and partition leaders.

pub mod balance;
mod balancer;
pub mod create_partitions;
pub mod create_topics;
pub mod declared;
pub mod delete_topics;
pub mod elect_leaders;
pub mod internal_topics;
pub mod memory;
pub mod reassignments;
mod steps;
pub mod tiering;
