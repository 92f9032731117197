//! Routing of batches: a global partition numbering, the leaders, and the send order.
//!
//! A producer has one connection, called a lane, per leader. A lane cycles through its leader's
//! partitions in a fixed order; with keys, a hotter partition has more slots in the cycle. So a
//! batch's number in its stream determines its position in the lane, and thus its due time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;

use super::Plan;
use super::follow::Brokers;
use super::records::KeySpread;
use thalweg_client::{Connector, lock};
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

/// One producer's connection to one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lane {
    pub producer: u32,
    pub leader: u32,
}

/// A batch's partition, and its number in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSlot {
    pub partition: GlobalPartition,
    pub number: u64,
}

/// The leaders of a run's partitions, and the order in which each lane sends to them.
pub struct Route {
    pub brokers: Brokers,
    pub leaders: Vec<Leader>,
    producers: u32,
    /// For each partition, its leader's index and its ascending positions in that leader's cycle.
    slots: Vec<(u32, Vec<u32>)>,
}

pub struct Leader {
    /// The leader's address. A consumer that finds a new leader updates it for later connections.
    address: Mutex<SocketAddr>,
    order: Vec<GlobalPartition>,
    /// The number of distinct partitions in `order`.
    partitions: u32,
}

impl Leader {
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
    /// Builds the route. `leader_of` maps each partition to an index into `addresses`.
    pub fn new(
        producers: u32,
        addresses: &[SocketAddr],
        leader_of: &[u32],
        spread: Option<&KeySpread>,
        numbering: Numbering,
    ) -> Self {
        let mut slots = Vec::from_iter(leader_of.iter().map(|leader| (*leader, Vec::new())));
        let mut leaders = Vec::new();
        for (index, address) in addresses.iter().enumerate() {
            let led =
                (0..leader_of.len() as u32).filter(|it| leader_of[*it as usize] == index as u32);
            let order = match spread {
                None => led.collect(),
                Some(spread) => by_weight(
                    led.map(|it| (it, spread.weight(numbering.within_topic(it))))
                        .filter(|it| it.1 > 0.0)
                        .collect(),
                ),
            };
            for (at, partition) in order.iter().enumerate() {
                slots[*partition as usize].1.push(at as u32);
            }
            let partitions = BTreeSet::from_iter(&order).len() as u32;
            leaders.push(Leader {
                address: Mutex::new(*address),
                order,
                partitions,
            });
        }
        Self {
            brokers: Brokers {
                addresses: addresses.to_vec(),
                connector: Connector::plaintext(),
            },
            leaders,
            producers,
            slots,
        }
    }

    /// Replaces the brokers, which by default are the leaders, reached in plaintext.
    pub fn with_brokers(self, brokers: Brokers) -> Self {
        Self { brokers, ..self }
    }

    /// Returns every lane that has at least one partition.
    pub fn lanes(&self) -> Vec<Lane> {
        self.lanes_of(0..self.producers)
    }

    /// Returns the non-empty lanes of `producers`.
    pub fn lanes_of(&self, producers: Range<u32>) -> Vec<Lane> {
        let leaders = (0..self.leaders.len() as u32).filter(|it| !self.order(*it).is_empty());
        leaders
            .flat_map(|leader| {
                producers
                    .clone()
                    .map(move |producer| Lane { producer, leader })
            })
            .collect()
    }

    pub fn leader_of(&self, partition: GlobalPartition) -> u32 {
        self.slots[partition as usize].0
    }

    pub fn address(&self, lane: Lane) -> SocketAddr {
        self.leaders[lane.leader as usize].address()
    }

    /// Returns a lane's fraction of the total load.
    pub fn share(&self, lane: Lane) -> f64 {
        let all: usize = self.leaders.iter().map(|it| it.order.len()).sum();
        self.order(lane.leader).len() as f64 / all as f64 / f64::from(self.producers)
    }

    /// Returns the batches per request of `lane`: `wanted`, but at most one per partition.
    pub fn request_batches(&self, lane: Lane, wanted: u32) -> u32 {
        wanted
            .min(self.leaders[lane.leader as usize].partitions)
            .max(1)
    }

    /// Returns the number of batches after which a lane's partition order repeats.
    pub fn round(&self, lane: Lane) -> u64 {
        self.order(lane.leader).len() as u64
    }

    /// Returns the partition and number of the batch that follows `sent` batches of `lane`.
    pub fn slot(&self, lane: Lane, sent: u64) -> BatchSlot {
        let order = self.order(lane.leader);
        let (length, first) = (order.len() as u64, self.first(lane));
        let at = (sent + first) % length;
        let partition = order[at as usize];
        let positions = &self.slots[partition as usize].1;
        let count = positions.len() as u64;
        let number = match count {
            1 => sent / length,
            _ => {
                let before = |position: u64| {
                    positions.partition_point(|it| u64::from(*it) < position) as u64
                };
                let nth = (before(at) + count - before(first) % count) % count;
                sent / length * count + nth
            }
        };
        BatchSlot { partition, number }
    }

    /// Inverts `slot`: returns a batch's lane and how many batches that lane sent before it.
    pub fn sent_before(&self, producer: u32, slot: BatchSlot) -> (Lane, u64) {
        let (leader, positions) = &self.slots[slot.partition as usize];
        let lane = Lane {
            producer,
            leader: *leader,
        };
        let (length, first) = (self.order(*leader).len() as u64, self.first(lane));
        let count = (positions.len() as u64).max(1);
        let before_first = positions.partition_point(|it| u64::from(*it) < first) as u64;
        let nth = (slot.number % count + before_first) % count;
        let at = positions.get(nth as usize).map_or(0, |it| u64::from(*it));
        let within = (at + length - first) % length;
        (lane, slot.number / count * length + within)
    }

    /// Returns the lane's start position in the cycle. Producers are staggered to spread the load.
    fn first(&self, lane: Lane) -> u64 {
        let length = self.order(lane.leader).len() as u64;
        length * u64::from(lane.producer) / u64::from(self.producers)
    }

    fn order(&self, leader: u32) -> &[GlobalPartition] {
        &self.leaders[leader as usize].order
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
    use std::collections::HashMap;

    use super::*;
    use crate::records::Keys;

    const NUMBERING: Numbering = Numbering {
        topics: 1,
        partitions: 7,
    };

    fn route(keys: Keys) -> Route {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let leaders = [0, 1, 0, 1, 1, 1, 0];
        let spread = keys.spread(7);
        let addresses = [address(1), address(2)];
        Route::new(3, &addresses, &leaders, spread.as_ref(), NUMBERING)
    }

    #[test]
    fn a_batch_number_determines_its_position_in_the_lane() {
        for keys in [Keys::None, Keys::Zipf(50), Keys::Uniform(9)] {
            let route = route(keys);
            for lane in route.lanes() {
                let mut next: HashMap<GlobalPartition, u64> = HashMap::new();
                for sent in 0..500 {
                    let slot = route.slot(lane, sent);

                    assert_eq!(route.leader_of(slot.partition), lane.leader);
                    let number = next.entry(slot.partition).or_default();
                    assert_eq!(slot.number, *number, "{keys:?} {lane:?} {sent}");
                    *number += 1;
                    assert_eq!(route.sent_before(lane.producer, slot), (lane, sent));
                }
            }
        }
    }

    #[test]
    fn partitions_with_more_of_the_keys_get_more_of_the_batches() {
        let route = route(Keys::Zipf(50));
        let lane = Lane {
            producer: 0,
            leader: 1,
        };
        let mut counts: HashMap<GlobalPartition, u32> = HashMap::new();
        for sent in 0..1_000 {
            *counts.entry(route.slot(lane, sent).partition).or_default() += 1;
        }

        let (max, min) = (counts.values().max(), counts.values().min());
        assert!(max > min.map(|it| it * 2).as_ref(), "{counts:?}");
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
