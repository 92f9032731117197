//! Runs whose replica sets may have replicas on shards with different numbers. The nodes of other
//! runs claim an older metadata version, so that pinned seeds keep their course.

use std::collections::BTreeMap;
use std::ops::Range;

use super::focus::Focus;
use super::scenario::{Scenario, pick};
use super::sim::Sim;
use thalweg_base::random::Random;

/// The seeds in which all nodes draw their sizes independently.
pub const UNEQUAL_SEEDS: Range<u64> = 10_000_000..11_000_000;
/// The seeds that may mix shards, if their nodes are unequal.
const SEEDS: Range<u64> = 10_000_000..50_000_000;

pub const MIXED: &str = "event: replicas on shards with different numbers";

pub fn is_drawn(seed: u64) -> bool {
    SEEDS.contains(&seed)
}

/// Makes the nodes unequal in `UNEQUAL_SEEDS`, also in most runs that have a focus.
pub fn resize(seed: u64, scenario: &mut Scenario) {
    let is_fixed = scenario.has_huge_batch || scenario.focus == Some(Focus::FewerShards);
    if UNEQUAL_SEEDS.contains(&seed) && !is_fixed {
        let mut random = Random::with_seed(seed).fork(81);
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
