//! A topic's width: the number of a node's shards that its replicas lie on.
//!
//! Each shard flushes its part of a request, so a topic on all shards of a large node costs as many
//! flushes and wake-ups for each small request. A topic therefore lies on few shards, and different
//! topics on different ones. Only a topic that sets `shard.count` is moved to get its width.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::decide::Refusal;
use super::metadata::Metadata;
use super::topic::{INTERNAL_TOPICS, Topic};
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, ShardId};
use thalweg_log::{Overrides, SHARD_COUNT, TopicConfig};

/// By default a topic has at least this many shards, and one for each so many partitions.
const WIDTH_MIN: usize = 2;
const PARTITIONS_PER_SHARD: u32 = 32;

/// The shards that a topic may use for further replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Width {
    /// How many shards it should have.
    pub wanted: usize,
    /// The shards that it has.
    pub used: BTreeSet<ShardId>,
}

impl Width {
    /// Returns the width of a topic that has no partitions yet, and will have `partitions`.
    pub fn of_new(name: &str, config: &TopicConfig, partitions: u32) -> Self {
        let each = Limit::PartitionsPerShard.scaled_in_tests(PARTITIONS_PER_SHARD, 1);
        let wanted = match config.shard_count {
            // A request to a coordinator names one partition, so it cannot fan out.
            _ if INTERNAL_TOPICS.contains(&name) => usize::MAX,
            Some(count) => count.into(),
            None => (partitions.div_ceil(each) as usize).max(WIDTH_MIN),
        };
        let used = BTreeSet::new();
        Self { wanted, used }
    }

    /// Returns the width of `topic` once it has `partitions`.
    pub fn of(topic: &Topic, partitions: u32) -> Self {
        let shards = topic.runs.iter().flat_map(|run| &run.shards);
        Self {
            used: shards.copied().collect(),
            ..Self::of_new(&topic.name, &topic.config, partitions)
        }
    }

    /// Returns those of `shards` that the topic may use: its present ones, and the first others.
    /// `scale` multiplies the width, for a node that is so many times as large as the smallest.
    pub fn choose(&self, mut shards: Vec<ShardId>, scale: usize) -> Vec<ShardId> {
        shards.sort_by_key(|it| Reverse(self.used.contains(it)));
        let used = shards.iter().filter(|it| self.used.contains(it)).count();
        shards.truncate(used.max(self.wanted.saturating_mul(scale)));
        shards
    }
}

impl Metadata {
    /// Returns the width of a topic on one node. A topic that is wider than wanted stays so.
    pub(super) fn width_on(&self, node: NodeId, topic: &Topic) -> Width {
        let Width { wanted, used } = Width::of(topic, topic.partition_count());
        let sets = topic.runs.iter().flat_map(|run| &run.sets);
        let sets = sets.filter_map(|id| self.set(*id).filter(|it| it.nodes.contains(&node)));
        Width {
            wanted: wanted.max(used.len()),
            used: sets.map(|set| set.shard_on(node)).collect(),
        }
    }

    /// Refuses `shard.count` where it would have no effect.
    pub(super) fn check_shard_count(&self, topic: &str, set: &Overrides) -> Result<(), Refusal> {
        if !set.contains_key(SHARD_COUNT) || !INTERNAL_TOPICS.contains(&topic) {
            return Ok(());
        }
        let why = "does not apply to internal topics, whose partitions stay on their shards";
        let why = format!("{SHARD_COUNT} {why}").into();
        Err(Refusal::NotPossible { why })
    }
}

#[cfg(test)]
mod tests;
