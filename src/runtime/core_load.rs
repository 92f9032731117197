//! How busy the core of each shard is, for the decisions of all shards.
//!
//! A shard cannot time its own work, so its driver publishes the CPU time of its thread. The time
//! spent in turns would also count the waits for a core that other programs use. On such a full
//! machine, handing work to another core only adds messages.

use super::shared::{SharedCounter, SharedCounters};
use thalweg_base::{ShardId, Span};

/// The CPU time of the thread of one shard. Clones refer to the same number.
#[derive(Clone, Debug)]
pub struct BusyTime(SharedCounter);

impl BusyTime {
    /// Finds the counter of a shard. This takes a lock, so call it only during startup.
    pub fn of(shard: ShardId, counters: &SharedCounters) -> Self {
        Self(counters.get("core.busy_ns", shard.0.into()))
    }

    pub fn get(&self) -> Span {
        Span(self.0.get() as u64)
    }

    pub(crate) fn raise_to(&self, total: Span) {
        self.0.raise_to(total.0 as i64);
    }
}
