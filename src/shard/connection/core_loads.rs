//! One shard's view of how busy the cores of all shards have lately been.

use thalweg_base::limits::{BUSY_CORE_LOAD, SPARE_CORE_LOAD};
use thalweg_base::{ShardId, Span, Ticks};
use thalweg_runtime::{BusyTime, SharedCounters};

/// A load is the mean over at least this long, so that one burst moves no connection.
const SAMPLE_SPAN: Span = Span::millis(250);

/// The share of a CPU that each shard's thread has used, indexed by shard.
#[derive(Debug, Default)]
pub struct CoreLoads {
    loads: Vec<f64>,
    /// Each shard's counter, and its value at `sampled_at`.
    counters: Vec<(BusyTime, Span)>,
    sampled_at: Option<Ticks>,
}

impl CoreLoads {
    pub fn new(shards: &[ShardId], counters: &SharedCounters) -> Self {
        let counters = shards
            .iter()
            .map(|it| (BusyTime::of(*it, counters), Span(0)));
        Self {
            loads: vec![0.0; shards.len()],
            counters: counters.collect(),
            sampled_at: None,
        }
    }

    #[cfg(test)]
    pub fn fixed(loads: &[f64]) -> Self {
        Self {
            loads: loads.to_vec(),
            ..Self::default()
        }
    }

    /// Reads the counters again, if that is due.
    #[inline]
    pub fn update(&mut self, now: Ticks) {
        if self.sampled_at.is_none_or(|at| now >= at + SAMPLE_SPAN) {
            self.sample(now);
        }
    }

    #[cold]
    fn sample(&mut self, now: Ticks) {
        let elapsed = self.sampled_at.replace(now).map(|at| now.since(at));
        for (load, (counter, last)) in self.loads.iter_mut().zip(&mut self.counters) {
            let before = std::mem::replace(last, counter.get());
            *load = elapsed.map_or(0.0, |it| (last.0 - before.0) as f64 / it.0 as f64);
        }
    }

    #[inline]
    pub fn of(&self, shard: ShardId) -> f64 {
        self.loads[usize::from(shard.0)]
    }

    #[inline]
    pub fn is_busy(&self, shard: ShardId) -> bool {
        self.of(shard) >= BUSY_CORE_LOAD
    }

    /// Chooses the shard that takes over one of the `connections` of the shard `busy`, if any has
    /// time. The next sample is too far away to wait for, so an average connection's load counts
    /// as moved at once.
    pub fn take_over(&mut self, busy: ShardId, connections: usize) -> Option<ShardId> {
        let shards = (0..self.loads.len() as u16).map(ShardId);
        let idlest = shards.min_by(|a, b| self.of(*a).total_cmp(&self.of(*b)));
        let target = idlest.filter(|it| self.of(*it) < SPARE_CORE_LOAD)?;
        let moved = self.of(busy) / connections.max(1) as f64;
        self.loads[usize::from(busy.0)] -= moved;
        self.loads[usize::from(target.0)] += moved;
        Some(target)
    }
}
