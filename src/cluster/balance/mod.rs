//! Automatic balancing, and the emptying of cordoned and dead nodes.
//!
//! `loads` knows what each node has and should have, and chooses nodes for replicas. `survey` reads
//! the metadata into it, `search` finds the changes that make it even, and `planner` runs both in
//! slices. A plan is a pure function of the metadata and the `sizes` of partitions. `balancer` is
//! the controller's loop: it decides when to plan, and `moves` starts a few moves at a time.
//! `dead_nodes` decides when a node that is down is emptied.
//!
//! The moves are ordinary reassignments. Only `state` is stored, so a new controller plans again.

mod balancer;
mod dead_nodes;
mod loads;
mod moves;
mod planner;
mod protocol;
mod search;
mod sizes;
mod state;
mod survey;

#[cfg(test)]
mod tests;

pub use balancer::{Balancer, Context, Settings};
pub use loads::{Host, Loads};
pub use protocol::{
    BalanceRequest, BalanceResponse, DownNode, Hold, NodeLoad, PlannedMove, Reason, Report,
    ShardMoveState, ShardReport, SizePage, TopicShards,
};
pub use state::BalanceCommand;

/// The broker config keys of the balancer.
pub const ENABLE_KEY: &str = "auto.balance.enable";
pub const DEAD_NODE_KEY: &str = "auto.balance.dead.node.ms";
pub const DELAY_KEY: &str = "auto.balance.delay.ms";
pub const EXCLUDED_KEY: &str = "auto.balance.excluded.topics";
pub const RATE_KEY: &str = "auto.balance.throttled.rate";
