//! The runtime of the group, transaction and share coordinators, for the partitions of
//! `__consumer_offsets`, `__transaction_state` and `__share_group_state` that this shard leads.
//!
//! Knows: which partitions of these topics are loaded, and the appends in flight to them.
//! Must not know: requests.
//! May use: `partitions`, `message`, `turn`, `timers`.
//!
//! The state machines are in `groups`, `txn` and `shares`; this module performs their I/O. Start
//! reading at `runtime`. The file of each coordinator implements its `StateMachine` trait.

pub mod alarm;
pub mod groups;
pub mod shares;
pub mod transactions;

mod loader;
mod runtime;

/// Logs a coordinator event at info level.
fn log_event(line: impl std::fmt::Display) {
    thalweg_base::info!("{line}");
}
