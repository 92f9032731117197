//! Replication: what the leader of a replica set sends to its followers, and what they answer.
//!
//! Knows: replica sets and their leader epochs, links between shards of equal number, how far each
//! follower has flushed, when the high watermark advances, when the ISR should change.
//! Must not know: sockets, clients, requests; how the controller elects leaders.
//! May use: `base`, `runtime` (data types), `journal`, `log`, `cluster`.
//!
//! A leader pushes the write groups of its journal as soon as they are sealed, while its own device
//! still writes them; one number per link confirms them. So an idle partition costs nothing.
//! Whenever a link or a leader epoch begins, both sides first compare their logs (`Frame::Begin`).
//! Only then does a follower truncate.
//!
//! Begin at `replicator`, then `comparing`, `sending`, `following` and `isr`. `frame` has the
//! messages, `throttle` the limits on catch-up, and `repair` the replacement of damaged records.
//! `relaxed` commits the records of relaxed topics before they are flushed.

/// True if a test has planted one of these mistakes: in this replicator, or by name for its thread.
macro_rules! planted {
    ($own:expr, $($plant:ident)|+) => {{
        #[cfg(test)]
        let is_planted = $(
            $own.plant == Some(super::Plant::$plant) || crate::base::is_planted(stringify!($plant))
        )||+;
        #[cfg(not(test))]
        let is_planted = false;
        is_planted
    }};
}

pub mod frame;
pub mod replicator;

mod comparing;
mod following;
mod health;
mod isr;
mod leading;
mod link_delay;
mod readings;
mod rejoining;
mod relaxed;
mod repair;
mod resting;
mod sending;
mod throttle;

/// Mistakes that the tests must catch.
#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// Entries count as flushed on a follower once they were sent.
    SentCounts,
    /// The mark is passed over: what a follower had before it is taken for granted.
    MarkPassedOver,
    /// A follower keeps what the new leader does not have.
    NothingCut,
    /// What was confirmed to a former leader counts for the next.
    ReachedKept,
    /// A follower confirms what it has staged.
    StagedConfirmed,
    /// A frame that brings nothing new is confirmed at once.
    RepetitionConfirmed,
    /// Of a group that comes in several frames, the first confirms all.
    GroupConfirmedWhole,
    /// What a follower had confirmed counts while it is compared anew, with an empty disk perhaps.
    ReachedForGood,
    /// A follower that gets older records has all of them after one read.
    OneReadIsAll,
    /// A follower gets what it lacks in the order in which the sets were made.
    FilledByNumber,
    /// A leader sends the entries of a write group that it has cut since.
    CutSent,
    /// A follower passes over partitions that its metadata does not have yet.
    UnknownPassedOver,
    /// A leader goes on without a replica before the quorum has agreed.
    LeaverForgotten,
    /// A leader goes on without the replica that it has proposed.
    EntrantForgotten,
    /// A replica in sync cuts what it has shown to consumers, if the leader does not have it.
    ShownCut,
    /// Who lacks what is committed stays in sync while it gets that.
    LossOverlooked,
    /// Who leads again after a restart does so in the same epoch.
    EpochKept,
    /// Followers hear one number for all sets of a leader: the highest that is committed in any.
    HighestForAll,
    /// The same with the lowest.
    LowestForAll,
    /// A partition gets more replicas, and they count as in sync before they have its records.
    UnfilledInSync,
    /// A partition changes its set, and who waits for the former one is not told.
    WaitersForgotten,
    /// A new partition gets the stream of one that was deleted.
    StreamUsedAgain,
    /// Late records of a former leader overwrite those of the present one.
    LateFrameCuts,
    /// A follower confirms entries that it has skipped, as their partition has changed its set.
    SkippedConfirmed,
}

#[cfg(test)]
mod tests;

pub use frame::Frame;
pub use health::{Health, Pulse};
pub use repair::{Context as RepairContext, RepairEvent, Repairer};
pub use replicator::{IsrChange, Replicator, Seat, ShardStorage, Wish};
pub use throttle::{FOLLOWER_RATE, LEADER_RATE};
