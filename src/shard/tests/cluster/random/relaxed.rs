//! Runs in which most topics are relaxed. All checks hold as for flushed topics, so the faults must
//! leave every acknowledged record on an eligible replica: at most one node ever loses power, and
//! then every record is committed on two.

use std::ops::Range;

use super::scenario::{DiskLoss, Relaxed, Scenario, pick};
use super::sim::Sim;
use thalweg_base::random::Random;
use thalweg_cluster::Metadata;

/// The seeds that always have relaxed topics. One in three of the higher seeds has them too.
const RELAXED_SEEDS: Range<u64> = 1_700_000..2_000_000;

impl Relaxed {
    pub fn of(seed: u64, scenario: &Scenario) -> Option<Self> {
        let mut random = Random::with_seed(seed).fork(23);
        let is_drawn = seed >= RELAXED_SEEDS.end && random.one_in(3);
        let has_second_copy = scenario.nodes() >= 3
            && scenario.disk_loss == DiskLoss::None
            && scenario.focus.is_none()
            && !scenario.is_grown;
        let node = random.below(scenario.nodes() as u64) as usize;
        (is_drawn || RELAXED_SEEDS.contains(&seed)).then(|| Self {
            loses_power: (has_second_copy && !random.one_in(4)).then_some(node),
        })
    }
}

impl Scenario {
    /// Returns the lowest replication factor and `min.insync.replicas` that power cuts allow.
    pub fn copies_min(&self) -> u64 {
        1 + u64::from(self.relaxed.is_some_and(|it| it.loses_power.is_some()))
    }
}

impl Sim {
    /// Draws a value of `flush.messages`, in a run with relaxed topics.
    pub fn draw_flush_messages(&mut self) -> Option<&'static str> {
        self.scenario.relaxed?;
        Some(pick(&mut self.random, &["1", "20", "1000000", "1000000"]))
    }

    /// Checks that no ELR member of a relaxed replica set moves into the ELR of a flushed set,
    /// which would treat its log as complete.
    pub fn check_moves_from_relaxed_sets(&mut self, earlier: &Metadata) {
        if self.scenario.relaxed.is_none() || earlier.version() + 1 != self.metadata.version() {
            return;
        }
        for id in self.ledger.live() {
            let place = earlier
                .topic_by_id(id.topic)
                .and_then(|it| it.partition(id.index as u32));
            let before = place.and_then(|it| earlier.set(it.set?));
            if before.is_some_and(|set| set.is_relaxed)
                && self
                    .set(id)
                    .is_some_and(|set| !set.is_relaxed && !set.eligible.is_empty())
            {
                self.violate(
                    "an unflushed replica counts as complete",
                    self.ledger.name(id),
                );
            }
        }
    }

    /// Cuts the node's power. If it must keep its page cache, it is cut off and killed instead.
    pub fn cut_power(&mut self, node: usize) {
        let relaxed = self.scenario.relaxed;
        if relaxed.is_none_or(|it| it.loses_power == Some(node)) {
            self.tally.add(
                "fault: power cut with relaxed topics",
                relaxed.is_some().into(),
            );
            self.cluster.cut_power(node);
        } else {
            self.cluster.isolate(node);
            self.cluster.kill(node);
        }
    }
}
