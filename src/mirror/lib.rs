//! The mirror: copies topics from a Kafka or Thalweg cluster to the same offsets of a Thalweg
//! cluster, and performs the cutover.
//!
//! Knows: checkpoints, the proofs that a copy matches its source,
//! and the conditions of each step of a cutover.
//! Must not know: sockets, threads, clocks, flags, the broker's modules.
//! May use: `base`, `wire`, `access`, `client`. Used by: `console`, `cli`.
//!
//! Invariants:
//!
//! - Every offset of a copy has the source's record, or none, or the topic is stopped.
//! - A stored checkpoint is never ahead of the copy. It names a gap in the offsets, and the source
//!   leader's epoch, before any batch that they apply to is appended.
//! - Only `run_back`, `move_group` with `back`, and `reverse` change the source.
//!
//! Each command is a future over a `Network`, and fails with a `Failure`. Start reading at
//! `run`, then `copier`, `chunk`, `validate` and `readiness`.

mod options;
mod selection;

mod groups;
mod state;

mod checkpoint;
mod chunk;
mod compare;
mod copier;
mod gap_marker;
mod validate;

mod access;
mod configs;
mod later_writes;
mod reports;
mod run;
mod tiering;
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
mod retention;
mod reverse;
mod standby;
mod status;
mod verify;

use thalweg_client::nonblocking::{batches, network, partitions, routing, tasks};

pub use back::run_back;
pub use check::{CheckReport, check};
pub use copier::{Snapshot, TopicProgress};
pub use move_group::{MoveOptions, Moved, move_group};
pub use network::{Network, Notice, Side};
pub use options::{RunOptions, Selection};
pub use promote::{Promoted, promote};
pub use restart::restart;
pub use reverse::reverse;
pub use run::run;
pub use standby::promote_forced;
pub use state::{STATE_TOPIC, TopicState};
pub use status::{Status, TopicStatus, status};
pub use tasks::some_of;
pub use thalweg_client::nonblocking::Timing;
pub use verify::{Verdict, Verification, verify};

/// Receives the state of `run` regularly. It must not block.
pub type OnProgress<'a> = &'a dyn Fn(Snapshot);

#[cfg(test)]
mod test_batches;
