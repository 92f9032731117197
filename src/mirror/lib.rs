//! The mirror: copies topics from a Kafka or Thalweg cluster to the same offsets of a Thalweg
//! cluster, and performs the cutover.
//!
//! Knows: the requests to both clusters, checkpoints, the proofs that a copy matches its source,
//! and the conditions of each step of a cutover.
//! Must not know: sockets, threads, clocks, flags, the broker's modules.
//! May use: `base`, `wire`, `access`. Used by: `client` (its driver), `console`, `cli`.
//!
//! Invariants:
//!
//! - Every offset of a copy has the source's record, or none, or the topic is stopped.
//! - A stored checkpoint is never ahead of the copy. It names a gap in the offsets, and the source
//!   leader's epoch, before any batch that they apply to is appended.
//! - Only `run_back`, `move_group` with `back`, and `reverse` change the source.
//!
//! Each command is a future over a `Network`, and fails with a `Failure`. Start reading at
//! `network`, then `run`, `copier`, `chunk` and `validate`.

pub mod network;
mod options;
mod tasks;

mod batches;
mod client;
mod groups;
mod partitions;
mod state;

mod checkpoint;
mod chunk;
mod compare;
mod copier;
mod gap_marker;
mod keys;
mod validate;

mod access;
mod configs;
mod later_writes;
mod reports;
mod run;
mod topics;

mod back;
mod check;
mod cleanup;
mod copies;
mod move_group;
mod permissions;
mod promote;
mod readiness;
mod restart;
mod reverse;
mod standby;
mod status;
mod verify;

pub use back::run_back;
pub use check::{CheckReport, check};
pub use copier::{Snapshot, TopicProgress};
pub use move_group::{MoveOptions, Moved, move_group};
pub use network::{Network, Side};
pub use options::{RunOptions, Selection, Timing};
pub use promote::{Promoted, promote};
pub use restart::restart;
pub use reverse::reverse;
pub use run::run;
pub use standby::promote_forced;
pub use state::{STATE_TOPIC, TopicState};
pub use status::{Status, TopicStatus, status};
pub use tasks::some_of;
pub use verify::{Verdict, Verification, VerifyOptions, verify};

/// A message from a running command to the operator.
#[derive(Clone, Debug)]
pub enum Notice {
    Info(String),
    /// Something has failed, or is not copied. The command goes on.
    Error(String),
    /// The state of `run`, which is sent regularly.
    Progress(Snapshot),
}

#[cfg(test)]
mod test_batches;
