//! A topic's width: the number of a node's shards that its replicas lie on.
//!
//! Each shard flushes its part of a request and wakes its fetches, so every further shard makes a
//! small request more expensive. A topic therefore starts on one shard of a node, and different
//! topics on different ones. It gets more for many partitions, and one in each data directory, so
//! that it can use all disks. Only a topic that sets `shard.count` is moved to get its width.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::command::Placement;
use super::decide::Refusal;
use super::members::Replicas;
use super::metadata::Metadata;
use super::topic::{INTERNAL_TOPICS, Topic};
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, ShardId};
use thalweg_log::{Overrides, SHARD_COUNT, TopicConfig};

/// Without `shard.count`, a topic gets one shard of a node for every 128 of its replicas there.
const REPLICAS_PER_SHARD: u32 = 128;

/// The shards that a topic may use for further replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Width {
    /// How many shards it should have.
    pub wanted: usize,
    /// The shards that it has.
    pub used: BTreeSet<ShardId>,
    /// Whether it also gets a shard in each data directory. `shard.count` rules that out.
    spans_directories: bool,
}

impl Width {
    /// Returns the width of a topic that has no partitions yet, and will have `replicas` on a node.
    pub fn of_new(name: &str, config: &TopicConfig, replicas: u32) -> Self {
        let each = Limit::PartitionsPerShard.scaled_in_tests(REPLICAS_PER_SHARD, 1);
        let wanted = match config.shard_count {
            // A request to a coordinator names one partition, so it cannot fan out.
            _ if INTERNAL_TOPICS.contains(&name) => usize::MAX,
            Some(count) => count.into(),
            None => replicas.div_ceil(each).max(1) as usize,
        };
        Self {
            wanted,
            used: BTreeSet::new(),
            spans_directories: config.shard_count.is_none(),
        }
    }

    /// Returns the width of `topic` once it has `replicas` on a node.
    pub fn of(topic: &Topic, replicas: u32) -> Self {
        let shards = topic.runs.iter().flat_map(|run| &run.shards);
        Self {
            used: shards.copied().collect(),
            ..Self::of_new(&topic.name, &topic.config, replicas)
        }
    }

    /// Returns those of `shards` that the topic may use: its present ones, the first in each data
    /// directory that it lacks, and then the first others.
    ///
    /// `scale` multiplies the width, for a node that is so many times as large as the smallest.
    /// `directories` is the node's `Registration::directories`.
    pub fn choose(
        &self,
        mut shards: Vec<ShardId>,
        scale: usize,
        directories: &[u16],
    ) -> Vec<ShardId> {
        shards.sort_by_key(|it| Reverse(self.used.contains(it)));
        let mut covered = BTreeSet::new();
        let (mut chosen, others): (Vec<_>, Vec<_>) = shards.into_iter().partition(|shard| {
            let is_first = covered.insert(directories.get(usize::from(shard.0)));
            self.used.contains(shard) || is_first && self.spans_directories
        });
        let missing = self
            .wanted
            .saturating_mul(scale)
            .saturating_sub(chosen.len());
        chosen.extend(others.into_iter().take(missing));
        chosen
    }
}

impl Metadata {
    /// Returns the average number of a topic's replicas on one node. For example, 100 `partitions`
    /// with three replicas on five nodes give 60.
    pub(super) fn replicas_per_node(&self, partitions: u32, placement: &Placement) -> u32 {
        let Placement::Replicated { replicas, .. } = placement else {
            return partitions;
        };
        let (factor, nodes) = match replicas {
            Replicas::Factor(factor) => (usize::from(*factor), self.hosts().len()),
            Replicas::Listed(lists) => (
                lists.first().map_or(0, Vec::len),
                BTreeSet::from_iter(lists.iter().flatten()).len(),
            ),
        };
        // Simulated clusters have few partitions, which must still lie on several shards.
        let nodes = Limit::PartitionsPerShard.scaled_in_tests(nodes, factor);
        (partitions as usize * factor).div_ceil(nodes.max(1)) as u32
    }

    /// Returns the width of a topic on one node. A topic that is wider than wanted stays so.
    pub(super) fn width_on(&self, node: NodeId, topic: &Topic) -> Width {
        let width = Width::of(topic, topic.partition_count());
        let sets = topic.runs.iter().flat_map(|run| &run.sets);
        let sets = sets.filter_map(|id| self.set(*id).filter(|it| it.nodes.contains(&node)));
        Width {
            wanted: width.wanted.max(width.used.len()),
            used: sets.map(|set| set.shard_on(node)).collect(),
            ..width
        }
    }

    pub(super) fn directories_of(&self, node: NodeId) -> &[u16] {
        self.member(node).map_or(&[], |it| &it.directories)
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
