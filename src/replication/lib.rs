//! Partition replication between the leader of a replica set and its followers.
//!
//! Knows: replica sets and their leader epochs, links between shards of equal number, how far each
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
//!   in `Replicator::advance_high_watermarks_and_expand_isr`.
//! - The controller decides these in `Metadata::shrink_isr` and `Metadata::expand_isr`.
//! - A follower truncates in `Replicator::truncate_to_leader`.
//!
//! Start reading at `replicator`, then `reconciliation`, `sending`, `follower` and `isr`. `frame`
//! has the messages, `throttle` the limits on catch-up, and `repair` the replacement of damaged
//! records. `relaxed` commits the records of relaxed topics before they are flushed.

/// Evaluates to true if a test has planted one of these bugs, in this replicator or for its thread.
macro_rules! planted {
    ($replicator:expr, $($plant:ident)|+) => {{
        #[cfg(any(test, feature = "testing"))]
        let is_planted = $(
            $replicator.plant == Some(super::Plant::$plant) || thalweg_base::is_planted(stringify!($plant))
        )||+;
        #[cfg(not(any(test, feature = "testing")))]
        let is_planted = false;
        is_planted
    }};
}

pub mod frame;
pub mod replicator;

mod follower;
mod health;
mod isr;
mod leader;
mod link_delay;
mod offline;
mod readings;
mod reconciliation;
mod rejoining;
mod relaxed;
mod repair;
mod sending;
mod throttle;

/// Planted bugs that the tests must detect.
#[cfg(any(test, feature = "testing"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// Entries count as flushed on a follower once they were sent.
    SentCounts,
    /// A follower counts as caught up before it has acknowledged the write group in `Phase::Live`.
    MarkPassedOver,
    /// A follower does not truncate records that the new leader lacks.
    NothingCut,
    /// Follower progress from an earlier leader epoch counts in the new one.
    ReachedKept,
    /// A follower acknowledges entries that are staged but not flushed.
    StagedConfirmed,
    /// A frame without new entries is acknowledged without waiting for the flush.
    RepetitionConfirmed,
    /// Acknowledging the first frame of a write group acknowledges all its frames.
    GroupConfirmedWhole,
    /// A follower's progress survives a new log reconciliation, although its disk may be empty.
    ReachedForGood,
    /// Catch-up ends after the first read.
    OneReadIsAll,
    /// A follower catches up on sets in id order instead of by priority.
    FilledByNumber,
    /// A leader sends entries that it has since truncated.
    CutSent,
    /// A follower skips partitions that are not yet in its metadata.
    UnknownPassedOver,
    /// A leader shrinks the ISR before the controller has committed the change.
    LeaverForgotten,
    /// The high watermark does not wait for a replica with a pending ISR expansion.
    EntrantForgotten,
    /// An in-sync replica truncates below its high watermark if the leader lacks those records.
    ShownCut,
    /// A replica that has lost committed records stays in the ISR while it catches up.
    LossOverlooked,
    /// A restarted leader keeps its leader epoch.
    EpochKept,
    /// A leader sends the highest high watermark among its sets for all of them.
    HighestForAll,
    /// A leader sends the lowest high watermark among its sets for all of them.
    LowestForAll,
    /// Added replicas join the ISR before they have caught up.
    UnfilledInSync,
    /// Appends that wait in a partition's old replica set are not notified when it moves.
    WaitersForgotten,
    /// A new partition reuses the stream id of a deleted one.
    StreamUsedAgain,
    /// Late records of a former leader overwrite those of the present one.
    LateFrameCuts,
    /// A follower acknowledges entries that it skipped because their partition changed its set.
    SkippedConfirmed,
}

#[doc(hidden)]
pub mod compat;

#[cfg(test)]
mod tests;

pub use frame::Frame;
pub use health::{Health, JournalSample};
pub use repair::{Context as RepairContext, RepairEvent, Repairer};
pub use replicator::{IsrChange, Replicator, ShardStorage};
pub use throttle::{FOLLOWER_RATE, LEADER_RATE};
