//! Partition leaders and broker addresses, as Metadata responses report them.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::{address_of, text};
use thalweg_wire::ErrorCode;
use thalweg_wire::membership::PartitionOf;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use thalweg_wire::messages::{MetadataRequest, MetadataResponse, TopicName};

/// The leader id in the metadata of a partition that has no leader.
const NO_LEADER: i32 = -1;

/// The routing table of one topic, by which the blocking and the nonblocking client find leaders.
#[derive(Clone, Debug, Default)]
pub struct Topic {
    /// Nil before Kafka 2.8.
    pub id: Uuid,
    pub error_code: i16,
    /// The leader of each partition.
    pub leaders: Vec<Leader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The broker id, or -1 without a leader.
    pub broker: i32,
    pub epoch: i32,
}

impl Topic {
    pub(crate) fn of(described: &MetadataResponseTopic) -> Self {
        let unknown = Leader {
            broker: NO_LEADER,
            epoch: -1,
        };
        let mut leaders = vec![unknown; described.partitions.len()];
        for partition in &described.partitions {
            let index = usize::try_from(partition.partition_index).ok();
            if let Some(leader) = index.and_then(|it| leaders.get_mut(it)) {
                leader.broker = partition.leader_id.0;
                leader.epoch = partition.leader_epoch;
            }
        }
        Self {
            id: described.topic_id,
            error_code: described.error_code,
            leaders,
        }
    }

    /// Returns the leader of a partition, if that exists and has one.
    pub fn leader(&self, index: i32) -> Option<Leader> {
        let leader = self.leaders.get(usize::try_from(index).ok()?)?;
        (leader.broker >= 0).then_some(*leader)
    }

    pub fn partition_count(&self) -> i32 {
        self.leaders.len() as i32
    }

    /// Returns whether a missing permission hides the topic, which need not exist.
    pub fn is_hidden(&self) -> bool {
        matches!(
            ErrorCode::from_i16(self.error_code),
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed)
        )
    }
}

/// The leaders of partitions that the caller numbers with `P`; within one topic, that is the index.
#[derive(Debug, Default)]
pub struct Leaders<P = i32> {
    /// The advertised `HOST:PORT` of each broker, by broker id.
    pub brokers: BTreeMap<i32, String>,
    /// The broker id of each partition's leader; negative if it has none.
    pub partitions: BTreeMap<P, i32>,
}

impl Leaders {
    /// Builds the table from the metadata of a single topic.
    pub fn of_topic(metadata: &MetadataResponse) -> Self {
        let mut leaders = Self::default();
        leaders.update(metadata, |_, partition| Some(partition.partition_index));
        leaders
    }
}

impl<P: Copy + Ord> Leaders<P> {
    /// Adds the brokers of `metadata`, and each partition for which `identify`, given the topic's
    /// name, returns an id.
    pub fn update(
        &mut self,
        metadata: &MetadataResponse,
        mut identify: impl FnMut(&str, &MetadataResponsePartition) -> Option<P>,
    ) {
        self.brokers.extend(addresses(metadata));
        for topic in &metadata.topics {
            let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
            for partition in &topic.partitions {
                if let Some(id) = identify(name, partition) {
                    self.partitions.insert(id, partition.leader_id.0);
                }
            }
        }
    }

    /// Returns the broker id of the leader of `partition`, if it has one.
    pub fn leader(&self, partition: P) -> Option<i32> {
        self.partitions
            .get(&partition)
            .copied()
            .filter(|id| *id >= 0)
    }

    /// Returns true if all brokers share one address. Thalweg may list each shard as a broker.
    pub fn has_one_endpoint(&self) -> bool {
        self.brokers.values().min() == self.brokers.values().max()
    }

    /// Groups `partitions` by the broker id of their leader. Those without one are under -1.
    pub fn by_leader(&self, partitions: &[P]) -> BTreeMap<i32, Vec<P>> {
        by_leader(partitions, |it| self.leader(it))
    }
}

/// Returns the advertised `HOST:PORT` of each broker, by broker id.
pub(crate) fn addresses(metadata: &MetadataResponse) -> BTreeMap<i32, String> {
    let brokers = metadata.brokers.iter();
    BTreeMap::from_iter(brokers.map(|it| (it.node_id.0, address_of(&it.host, it.port))))
}

/// Groups `partitions` by the broker id that `leader_of` returns. Those without one are under -1.
pub(crate) fn by_leader<P: Copy>(
    partitions: &[P],
    leader_of: impl Fn(P) -> Option<i32>,
) -> BTreeMap<i32, Vec<P>> {
    let mut groups: BTreeMap<i32, Vec<P>> = BTreeMap::new();
    for partition in partitions {
        let leader = leader_of(*partition).unwrap_or(NO_LEADER);
        groups.entry(leader).or_default().push(*partition);
    }
    groups
}

/// Groups the partitions that have a leader by its address. Those of a topic stay adjacent.
pub(crate) fn by_address(metadata: &MetadataResponse) -> BTreeMap<String, Vec<PartitionOf>> {
    let addresses = addresses(metadata);
    let mut led: BTreeMap<String, Vec<PartitionOf>> = BTreeMap::new();
    for topic in &metadata.topics {
        let Some(name) = &topic.name else { continue };
        for (index, leader) in (0..).zip(Topic::of(topic).leaders) {
            if let Some(address) = addresses.get(&leader.broker) {
                let partitions = led.entry(address.clone()).or_default();
                partitions.push((name.to_string(), index));
            }
        }
    }
    led
}

/// Builds a Metadata request for `topics` that does not create them.
pub fn metadata_request(topics: impl IntoIterator<Item = impl AsRef<str>>) -> MetadataRequest {
    let names = topics.into_iter().map(|it| TopicName(text(it.as_ref())));
    let topics = names.map(|name| MetadataRequestTopic::default().with_name(Some(name)));
    MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false)
}
