//! Routing of records: a global partition numbering, the partitioner, and the leaders.

use std::net::SocketAddr;
use std::sync::Mutex;

use super::Plan;
use super::follow::Brokers;
use super::records::{KeySpread, fraction};
use thalweg_base::random::Random;
use thalweg_client::lock;
use thalweg_wire::membership::PartitionOf;

/// The average number of slots per partition in a weighted cycle.
const SLOTS_PER_PARTITION: usize = 8;

/// A partition index across all topics: `topic * partitions per topic + partition`.
pub type GlobalPartition = u32;

/// The mapping between topic-partitions and global partition indices.
#[derive(Clone, Copy, Debug)]
pub struct Numbering {
    pub topics: u32,
    /// The number of partitions per topic.
    pub partitions: u32,
}

/// The leaders of a run's partitions.
pub struct Route {
    pub brokers: Brokers,
    pub leaders: Vec<Leader>,
    /// For each partition, its index in `leaders`.
    pub led_by: Vec<u32>,
}

pub struct Leader {
    /// The broker id.
    pub id: i32,
    /// The leader's address. A consumer that finds a new leader updates it for later connections.
    address: Mutex<SocketAddr>,
}

/// Chooses the partitions of records and of whole batches.
pub struct Partitioner {
    /// The partitions that get any records, ascending.
    partitions: Vec<GlobalPartition>,
    /// The running sum of their keys' weights. Empty without keys.
    weights: Vec<f64>,
    /// The order in which they get whole batches. With keys, a hotter partition has more turns.
    cycle: Vec<GlobalPartition>,
}

impl Leader {
    pub fn new(id: i32, address: SocketAddr) -> Self {
        let address = Mutex::new(address);
        Self { id, address }
    }

    pub fn address(&self) -> SocketAddr {
        *lock(&self.address)
    }

    pub fn set_address(&self, address: SocketAddr) {
        *lock(&self.address) = address;
    }
}

impl Numbering {
    pub fn of(plan: &Plan) -> Self {
        Self {
            topics: plan.topics,
            partitions: plan.partitions,
        }
    }

    pub fn topic_of(self, partition: GlobalPartition) -> u32 {
        partition / self.partitions
    }

    pub fn within_topic(self, partition: GlobalPartition) -> u32 {
        partition % self.partitions
    }

    /// Splits ascending partitions into those of each topic.
    pub fn by_topic(
        self,
        partitions: &[GlobalPartition],
    ) -> impl Iterator<Item = &[GlobalPartition]> {
        partitions.chunk_by(move |one, next| self.topic_of(*one) == self.topic_of(*next))
    }

    /// Returns the id of the stream of records from `producer` to `partition`.
    pub fn stream(self, producer: u32, partition: GlobalPartition) -> u32 {
        producer * self.topics * self.partitions + partition
    }

    /// Returns the global index of a partition, or `u32::MAX` if it is not part of the plan.
    pub fn global(self, topic: u32, partition: u32) -> GlobalPartition {
        if topic >= self.topics || partition >= self.partitions {
            return GlobalPartition::MAX;
        }
        topic * self.partitions + partition
    }

    /// Returns the global index of a partition as a response identifies it.
    pub fn global_named(self, topic: &str, partition: i32) -> GlobalPartition {
        self.global(self.topic_named(topic.as_bytes()), partition as u32)
    }

    /// Returns the index of the topic `name`: with several topics, the number after the last dash.
    pub fn topic_named(self, name: &[u8]) -> u32 {
        if self.topics == 1 {
            return 0;
        }
        let digits = name.rsplit(|byte| *byte == b'-').next();
        let digits = digits.and_then(|it| std::str::from_utf8(it).ok());
        digits.and_then(|it| it.parse().ok()).unwrap_or(u32::MAX)
    }
}

impl Route {
    pub fn leader_of(&self, partition: GlobalPartition) -> u32 {
        self.led_by[partition as usize]
    }
}

impl Partitioner {
    /// Creates a partitioner for the partitions of the plan's part for which `is_used` holds.
    pub fn new(
        plan: &Plan,
        spread: Option<&KeySpread>,
        is_used: impl Fn(GlobalPartition) -> bool,
    ) -> Self {
        let used =
            (0..plan.all_partitions() as u32).filter(|it| plan.has_partition(*it) && is_used(*it));
        let Some(spread) = spread else {
            let partitions = Vec::from_iter(used);
            return Self {
                cycle: partitions.clone(),
                partitions,
                weights: Vec::new(),
            };
        };
        let weighted = used.map(|it| (it, spread.weight(it % plan.partitions)));
        let weighted = Vec::from_iter(weighted.filter(|it| it.1 > 0.0));
        let sums = weighted.iter().scan(0.0, |sum, it| {
            *sum += it.1;
            Some(*sum)
        });
        Self {
            partitions: weighted.iter().map(|it| it.0).collect(),
            weights: sums.collect(),
            cycle: by_weight(weighted),
        }
    }

    pub fn partitions(&self) -> &[GlobalPartition] {
        &self.partitions
    }

    pub fn has_keys(&self) -> bool {
        !self.weights.is_empty()
    }

    /// Returns the turn at which a producer starts. Producers are staggered to spread the load.
    pub fn first_turn(&self, producer: u32, producers: u32) -> usize {
        self.cycle.len() * producer as usize / producers as usize
    }

    pub fn at_turn(&self, turn: usize) -> GlobalPartition {
        self.cycle[turn % self.cycle.len()]
    }

    /// Returns the partition of a key that is drawn by weight.
    pub fn of_random_key(&self, random: &mut Random) -> GlobalPartition {
        let last = self.weights.len() - 1;
        let point = fraction(random) * self.weights[last];
        self.partitions[self.weights[..last].partition_point(|it| *it <= point)]
    }
}

/// Returns the topic name and the index of a partition.
pub fn named(plan: &Plan, partition: GlobalPartition) -> PartitionOf {
    let numbering = Numbering::of(plan);
    let topic = plan.topic_name(numbering.topic_of(partition));
    (topic, numbering.within_topic(partition) as i32)
}

/// Builds a cycle with slots in proportion to `weights`, evenly spread, at least one per partition.
fn by_weight(weights: Vec<(GlobalPartition, f64)>) -> Vec<GlobalPartition> {
    let total: f64 = weights.iter().map(|it| it.1).sum();
    let wanted = (weights.len() * SLOTS_PER_PARTITION) as f64;
    let mut order: Vec<(f64, GlobalPartition)> = Vec::new();
    for (partition, weight) in weights {
        let count = (weight / total * wanted).round().max(1.0) as u32;
        let position = |nth| (f64::from(nth) + 0.5) / f64::from(count);
        order.extend((0..count).map(|nth| (position(nth), partition)));
    }
    order.sort_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1)));
    order.into_iter().map(|it| it.1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::Keys;

    const NUMBERING: Numbering = Numbering {
        topics: 1,
        partitions: 7,
    };

    #[test]
    fn partitions_get_records_and_batches_by_the_weight_of_their_keys() {
        let plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        let spread = Keys::Zipf(50, crate::ZIPF_SKEW).spread(6).unwrap();
        let partitioner = Partitioner::new(&plan, Some(&spread), |_| true);
        let mut random = Random::with_seed(1);

        let records = Vec::from_iter((0..10_000).map(|_| partitioner.of_random_key(&mut random)));
        let batches = Vec::from_iter((0..10_000).map(|it| partitioner.at_turn(it)));

        let total: f64 = (0..6).map(|it| spread.weight(it)).sum();
        for chosen in [records, batches] {
            for partition in 0..6 {
                let share = chosen.iter().filter(|it| **it == partition).count() as f64 / 1e4;
                assert!((share - spread.weight(partition) / total).abs() < 0.03);
            }
        }
    }

    #[test]
    fn a_topic_name_determines_its_index() {
        let several = Numbering {
            topics: 12,
            partitions: 4,
        };

        assert_eq!(several.topic_named(b"load-test-00011"), 11);
        assert_eq!(several.global(11, 3), 47);
        assert_eq!(several.global(12, 0), GlobalPartition::MAX);
        assert_eq!(NUMBERING.topic_named(b"anything"), 0);
    }
}
