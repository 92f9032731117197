//! Runs whose replica sets have replicas on shards with different numbers.

use std::collections::BTreeMap;

use super::features::Feature;
use super::scenario::{Scenario, pick};
use super::sim::Sim;

pub const MIXED: &str = "event: replicas on shards with different numbers";

/// Draws the size of each node again, if the run has `Feature::UnequalNodes`.
pub fn resize(scenario: &mut Scenario) {
    if let Some(mut random) = scenario.stream_of(Feature::UnequalNodes) {
        let sizes = scenario.shards.iter_mut();
        sizes.for_each(|shards| *shards = pick(&mut random, &[1, 1, 2, 2, 3, 4]));
    }
}

impl Sim {
    pub fn count_mixed_sets(&mut self) {
        let sets = self.metadata.sets_with_partitions();
        let count = sets.filter(|set| set.has_mixed_shards()).count();
        self.tally.add(MIXED, count as u64);
    }

    /// Checks that all shards lead about as many partitions of a new large topic.
    pub fn check_leaders_per_shard(&mut self, topic: &str) -> Option<()> {
        let known = self.cluster.metadata(0)?;
        let mut counts = BTreeMap::new();
        for place in known.topic(topic)?.partitions() {
            let leader = known.set(place.set?)?.replicas().next();
            *counts.entry(leader).or_insert(0) += 1;
        }
        let shards: usize = known.brokers().map(|node| known.shard_count(node)).sum();
        if counts.len() != shards || *counts.values().max()? > counts.values().min()? + 1 {
            self.violate("leaders are placed unevenly", format!("{counts:?}"));
        }
        Some(())
    }
}
