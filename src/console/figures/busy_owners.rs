//! Finds the topics that more shards would help: their own are busy, and others are not.

use std::collections::BTreeMap;

use super::node::ShardFigures;
use thalweg_base::ShardId;
use thalweg_base::limits::{BUSY_CORE_LOAD, SPARE_CORE_LOAD};

/// A topic with traffic on this node.
pub(super) struct ActiveTopic {
    /// The shards that have its records.
    pub owners: Vec<ShardId>,
    pub bytes_per_second: u64,
}

/// Returns for each topic whether its owners are busy with it, while another shard has time.
pub(super) fn find(topics: &[ActiveTopic], shards: &[ShardFigures]) -> Vec<bool> {
    let loads = BTreeMap::from_iter(shards.iter().map(|it| (ShardId(it.shard), it.load)));
    let share = |it: &ActiveTopic| it.bytes_per_second / it.owners.len().max(1) as u64;
    let mut heaviest = BTreeMap::<ShardId, u64>::new();
    for topic in topics {
        for owner in &topic.owners {
            let most = heaviest.entry(*owner).or_default();
            *most = share(topic).max(*most);
        }
    }
    let is_busy = |topic: &ActiveTopic| {
        // A light topic beside a heavy one is not the cause.
        let is_busy_with_it = |owner: &ShardId| {
            loads.get(owner) >= Some(&BUSY_CORE_LOAD) && 2 * share(topic) > heaviest[owner]
        };
        let is_spare =
            |(id, load): (&ShardId, &f64)| *load < SPARE_CORE_LOAD && !topic.owners.contains(id);
        topic.owners.iter().any(is_busy_with_it) && loads.iter().any(is_spare)
    };
    topics.iter().map(is_busy).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(loads: [f64; 4], topics: &[(&[u16], u64)]) -> Vec<bool> {
        let shards = (0..).zip(loads).map(|(shard, load)| ShardFigures {
            shard,
            load,
            partitions: 1,
            connections: 1,
        });
        let topics = topics.iter().map(|(owners, bytes)| ActiveTopic {
            owners: owners.iter().copied().map(ShardId).collect(),
            bytes_per_second: *bytes,
        });
        find(&Vec::from_iter(topics), &Vec::from_iter(shards))
    }

    #[test]
    fn only_the_heavy_topic_on_busy_shards_is_named_and_only_if_another_shard_has_time() {
        let topics: [(&[u16], u64); 3] = [(&[0, 1], 900), (&[0, 1], 20), (&[2, 3], 900)];

        assert_eq!(found([0.9, 0.8, 0.2, 0.2], &topics), [true, false, false]);
        assert_eq!(found([0.9, 0.8, 0.6, 0.6], &topics), [false; 3]);
        assert_eq!(found([0.6, 0.6, 0.1, 0.1], &topics), [false; 3]);
        assert_eq!(
            found([0.9, 0.1, 0.1, 0.1], &[(&[0, 1, 2, 3], 900)]),
            [false]
        );
    }
}
