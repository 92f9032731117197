//! Partition leaders and broker addresses, as Metadata responses report them.

use std::collections::BTreeMap;

use crate::{address_of, text};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse, TopicName};

/// The leader id in the metadata of a partition that has no leader.
const NO_LEADER: i32 = -1;

/// A routing table. `P` identifies a partition; within one topic, that is its index.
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
        for broker in &metadata.brokers {
            let address = address_of(&broker.host, broker.port);
            self.brokers.insert(broker.node_id.0, address);
        }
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
        let mut groups: BTreeMap<i32, Vec<P>> = BTreeMap::new();
        for partition in partitions {
            let leader = self.leader(*partition).unwrap_or(NO_LEADER);
            groups.entry(leader).or_default().push(*partition);
        }
        groups
    }
}

/// Builds a Metadata request for `topics` that does not create them.
pub fn metadata_request(topics: impl IntoIterator<Item = impl AsRef<str>>) -> MetadataRequest {
    let names = topics.into_iter().map(|it| TopicName(text(it.as_ref())));
    let topics = names.map(|name| MetadataRequestTopic::default().with_name(Some(name)));
    MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false)
}
