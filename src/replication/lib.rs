//! Partition replication between the leader of a replica set and its followers.
//!
//! Knows: replica sets and their leader epochs, links between shards of two nodes, how far each
//! follower has flushed, when the high watermark advances, when the ISR should change.
//! Must not know: sockets, clients, requests; how the controller elects leaders.
//! May use: `base`, `runtime` (data types), `journal`, `log`, `cluster`.
//!
//! Unlike in Kafka, the leader pushes. It sends each write group as soon as it is sealed, in
//! parallel with its own disk write, and one counter per link acknowledges them. So an idle
//! partition costs nothing. On each new link or leader epoch, both sides first reconcile their logs
//! (`Frame::Begin`). Only then does a follower truncate.
//!
//! - The high watermark advances in `LeaderState::maybe_advance_high_watermark`.
//! - The leader proposes to shrink the ISR in `Replicator::maybe_shrink_isr`, and to expand the ISR
//!   in `LeaderState::maybe_expand_isr`.
//! - The controller decides these in `Metadata::shrink_isr` and `Metadata::expand_isr`.
//! - A follower truncates in `Replicator::truncate_to_leader`.
//!
//! Start reading at `replicator`, then `reconciliation`, `divergence`, `sending`, `follower` and
//! `isr`. `frame` has the messages, `links` the start and end of links, `throttle` the limits on
//! catch-up, `failed_catch_up` its backoff, and `repair` the replacement of damaged records.
//! `relaxed` commits the records of relaxed topics before they are flushed, and
//! `topic_move` ends that for a topic that has become flushed. `reassignment` decides when the
//! replicas that a partition moves away from may go, and `move_scrub` checks the leader's log
//! first. `resignation` replaces a leader that cannot replicate. `second_copy` makes a leader that
//! is alone in the ISR wait for a demoted follower, and `backlog` keeps the link to one short.
//!
//! # Invariants
//!
//! `src/docs/replication.md` lists what clients can rely on. It follows from these rules:
//!
//! 1. A follower confirms only what it has stored. `Refused` precedes the `Confirmed` of a frame of
//!    which anything was skipped.
//! 2. The high watermark waits for a replica from the moment it is proposed for the ISR, and until
//!    its removal is committed. It does not advance while the ISR is below the minimum.
//! 3. The leader is in the ISR. A replica that leaves an ISR below its minimum stays eligible to
//!    lead, because nothing is committed without it.
//! 4. A replica in the ISR does not truncate what may be committed. It asks the controller to make
//!    it the leader instead. The deposed leader sets aside what it has acknowledged alone.
//! 5. A restart ends a leadership, so an offset and an epoch never name two different batches.
//! 6. A new leader does not know the high watermark until the ISR has confirmed its log. Until then
//!    a fetch gets only records that are known to be committed, with a high watermark of -1.
//! 7. A coordinator's record is appended in the leader epoch in which it was decided, or not at
//!    all.
//! 8. A transaction coordinator sends a final error only after a write of its own was replicated,
//!    so a deposed one never does.
//! 9. A node that has been paused, or that lacks fresh responses of a majority or their newest
//!    metadata, may be deposed without knowing it. It answers NOT_COORDINATOR, and
//!    NOT_LEADER_OR_FOLLOWER to ListOffsets. A node whose links have closed can be fenced up to
//!    1.5 s before it notices. Its successor as a group coordinator waits for that, unless it saw
//!    the process exit. ListOffsets can return an earlier end meanwhile.

pub mod frame;
pub mod replicator;

mod backlog;
mod divergence;
mod failed_catch_up;
mod follower;
mod health;
mod isr;
mod leader;
mod leader_transfer;
mod links;
mod move_scrub;
mod offline;
mod readings;
mod reassignment;
mod reconciliation;
mod rejoining;
mod relaxed;
mod repair;
mod resignation;
mod second_copy;
mod sending;
mod set_changes;
mod set_index;
mod space_requests;
mod throttle;
mod throttled_replicas;
mod topic_move;

#[cfg(test)]
mod tests;

pub use frame::{Frame, Round};
pub use health::{Health, JournalSample, Lag};
pub use leader_transfer::awaited_successors;
pub use repair::{Context as RepairContext, RepairEvent, Repairer};
pub use replicator::{IsrChange, Replicator, ShardStorage};
pub use set_changes::ChangedSets;
pub use throttle::{FOLLOWER_RATE, LEADER_RATE};
pub use throttled_replicas::{FOLLOWER_REPLICAS, LEADER_REPLICAS};
