//! Spreads new connections evenly over the shards.
//!
//! The kernel hashes a connection to any core (SO_REUSEPORT), which leaves a third of 16 cores
//! without one of 16 connections. So a new one migrates before its first byte is read.

use crate::config::ShardConfig;
use crate::connection::CountedConnection;
use thalweg_base::ShardId;
use thalweg_runtime::{SharedCounter, SharedCounters};

/// The connections of each shard of the process, including those that are on their way there.
#[derive(Debug)]
pub struct ConnectionCounts {
    /// A count is 0 until its shard serves clients, and one too high from then on.
    counts: Vec<(ShardId, SharedCounter)>,
}

impl ConnectionCounts {
    pub fn new(config: &ShardConfig, counters: &SharedCounters) -> Self {
        let is_on = config.spreads_connections && config.layout.migrates();
        let shards = config.shards.iter().filter(|_| is_on);
        let count = |it: &ShardId| (*it, counters.get("clients.connections", it.0.into()));
        let counts = shards.map(count).collect();
        Self { counts }
    }

    /// Lets other shards send new connections to `shard`.
    pub fn on_started(&self, shard: ShardId) {
        let found = self.counts.iter().find(|it| it.0 == shard);
        found.into_iter().for_each(|it| _ = it.1.add(1));
    }

    /// Returns the serving shard with the fewest connections. `local` wins a tie.
    pub(super) fn emptiest(&self, local: ShardId) -> ShardId {
        let counts = self
            .counts
            .iter()
            .map(|it| (it.1.get(), it.0 != local, it.0));
        counts.filter(|it| it.0 > 0).min().map_or(local, |it| it.2)
    }

    /// Counts a connection for `shard`, until the result is dropped.
    pub(super) fn count(&self, shard: ShardId) -> Option<CountedConnection> {
        let found = self.counts.iter().find(|it| it.0 == shard);
        found.map(|it| CountedConnection::new(it.1.clone()))
    }
}
