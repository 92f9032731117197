//! The state machine interface that drivers run.

use std::sync::Arc;

use super::block::BlockPool;
use super::disk::Directory;
use super::durations::StageDurations;
use super::event::{Actions, Event};
use thalweg_base::activity::Activity;
use thalweg_base::{Now, Reading, ShardId, Span};

/// A deterministic state machine, such as a shard, that turns events into actions. It never blocks,
/// reads a clock or uses unseeded randomness, so that the simulator can run it.
pub trait Machine {
    /// The type of the messages between shards.
    type Message: std::marker::Send + 'static;

    /// Handles one event of a turn, adding the resulting I/O to `actions`.
    fn handle(
        &mut self,
        now: Now,
        event: Event<Self::Message>,
        actions: &mut Actions<Self::Message>,
    );

    /// Finishes a turn before its actions are performed. Batches are sealed here, so that one write
    /// and one send serve the whole turn.
    fn end_turn(&mut self, now: Now, actions: &mut Actions<Self::Message>);

    /// Appends the current metrics. Called at most a few times per second.
    fn readings(&self, _out: &mut Vec<Reading>) {}

    /// Appends what has changed in topics, groups and requests since the last call, and returns
    /// whether more remains, now or later. Called with `readings`, and only if metrics have a
    /// reader, so the first call starts the tracking. One call reports at most `ACTIVITY_ROWS_MAX`
    /// of each kind.
    fn take_activity(&mut self, _now: Now, _out: &mut Vec<Activity>) -> bool {
        false
    }

    /// Returns the durations of requests for percentiles, if it has any. Called with `readings`.
    fn stage_durations(&self) -> Option<StageDurations> {
        None
    }

    /// Takes the node's newest summary, which `Stats::share_summary` has passed to the first shard.
    /// Called between turns, and followed by `Event::Wake`.
    fn share_summary(&mut self, _summary: Arc<[u8]>) {}

    /// Returns how long this state machine's core may be blocked before the real driver aborts the
    /// process, or `None` for no limit. Called once, before the first event.
    fn stall_timeout(&self) -> Option<Span> {
        None
    }
}

/// The startup context of a state machine. Blocking disk I/O is allowed only during startup.
pub struct Boot<'a> {
    pub shard: ShardId,
    /// All shards of this process, this one included, in order.
    pub shards: &'a [ShardId],
    pub directory: &'a mut dyn Directory,
    /// The pool for write groups, receive buffers and disk reads.
    pub pool: BlockPool,
    pub now: Now,
    /// A random seed, new at each start. The simulator derives it from its own seed.
    pub seed: u64,
    /// The seed of nonces and other values that must be unpredictable. It comes from the system's
    /// randomness, and must never be shown. The simulator derives it from its own seed.
    pub secret_seed: [u8; 32],
    /// A callback that reports startup progress as (completed steps, total steps).
    pub progress: &'a dyn Fn(u32, u32),
}
