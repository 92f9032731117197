//! Partition leaders and broker addresses, as Metadata responses report them.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::{address_of, text};
use thalweg_wire::ErrorCode;
use thalweg_wire::membership::PartitionOf;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse, TopicName};

/// The leader id in the metadata of a partition that has no leader.
const NO_LEADER: i32 = -1;

/// The table by which the commands, the console, the mirror and the load engine find leaders.
#[derive(Clone, Debug, Default)]
pub struct RoutingTable {
    /// The advertised `HOST:PORT` of each broker, by broker id.
    pub brokers: BTreeMap<i32, String>,
    /// The topics that exist, and those that the user may not describe.
    pub topics: BTreeMap<Arc<str>, Topic>,
}

/// The partitions of one topic.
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
    fn of(described: &MetadataResponseTopic) -> Self {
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

impl RoutingTable {
    pub fn of(metadata: &MetadataResponse) -> Self {
        let mut table = Self::default();
        table.update(metadata);
        table
    }

    /// Replaces the topics that `metadata` describes, and keeps the others. It also keeps unlisted
    /// brokers, which may be the only ones that run at the next refresh.
    pub fn update(&mut self, metadata: &MetadataResponse) {
        self.brokers.extend(addresses(metadata));
        for topic in &metadata.topics {
            let Some(name) = &topic.name else { continue };
            if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                self.topics.remove(name.as_str());
            } else {
                self.topics.insert(name.as_str().into(), Topic::of(topic));
            }
        }
    }

    /// Returns the broker id of a partition's leader, if it has one.
    pub fn leader(&self, topic: &str, index: i32) -> Option<i32> {
        Some(self.topics.get(topic)?.leader(index)?.broker)
    }

    /// Returns the addresses to ask for metadata: the bootstrap servers, which may be removed from
    /// the cluster, and then the other brokers.
    pub(crate) fn servers(&self, mut bootstrap: Vec<String>) -> Vec<String> {
        for address in self.brokers.values() {
            if !bootstrap.contains(address) {
                bootstrap.push(address.clone());
            }
        }
        bootstrap
    }

    /// Returns true if all brokers share one address. Thalweg may list each shard as a broker.
    pub fn has_one_endpoint(&self) -> bool {
        self.brokers.values().min() == self.brokers.values().max()
    }

    /// Groups the partitions that have a leader by its address. Those of a topic stay adjacent.
    pub fn by_address(&self) -> BTreeMap<String, Vec<PartitionOf>> {
        let mut led: BTreeMap<String, Vec<PartitionOf>> = BTreeMap::new();
        for (name, topic) in &self.topics {
            for (index, leader) in (0..).zip(&topic.leaders) {
                if let Some(address) = self.brokers.get(&leader.broker) {
                    let partitions = led.entry(address.clone()).or_default();
                    partitions.push((name.to_string(), index));
                }
            }
        }
        led
    }
}

/// Returns the advertised `HOST:PORT` of each broker, by broker id.
pub(crate) fn addresses(metadata: &MetadataResponse) -> BTreeMap<i32, String> {
    let brokers = metadata.brokers.iter();
    BTreeMap::from_iter(brokers.map(|it| (it.node_id.0, address_of(&it.host, it.port))))
}

/// Groups `partitions` by the broker id that `leader_of` returns. Those without one are under -1.
pub fn by_leader<P: Copy>(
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

/// Builds a Metadata request for `topics` that does not create them.
pub fn metadata_request(topics: impl IntoIterator<Item = impl AsRef<str>>) -> MetadataRequest {
    let names = topics.into_iter().map(|it| TopicName(text(it.as_ref())));
    let topics = names.map(|name| MetadataRequestTopic::default().with_name(Some(name)));
    MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_wire::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition,
    };

    /// Lists one broker and one topic, which is unknown if it has no partitions.
    fn response(broker: i32, name: &str, leaders: &[i32]) -> MetadataResponse {
        let broker = MetadataResponseBroker::default()
            .with_node_id(broker.into())
            .with_host(text("h"))
            .with_port(broker);
        let mut topic = MetadataResponseTopic::default().with_name(Some(TopicName(text(name))));
        for (index, leader) in (0..).zip(leaders) {
            let partition = MetadataResponsePartition::default().with_partition_index(index);
            topic
                .partitions
                .push(partition.with_leader_id((*leader).into()));
        }
        if leaders.is_empty() {
            topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
        }
        MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_topics(vec![topic])
    }

    #[test]
    fn an_update_replaces_only_its_topics_and_keeps_unlisted_brokers() {
        let mut table = RoutingTable::of(&response(1, "kept", &[1, NO_LEADER]));
        table.update(&response(1, "recreated", &[1, 1]));
        table.update(&response(1, "deleted", &[1]));

        table.update(&response(2, "recreated", &[2]));
        table.update(&response(2, "deleted", &[]));

        let led = table.by_address();
        assert_eq!(led["h:1"], [("kept".to_owned(), 0)]);
        assert_eq!(led["h:2"], [("recreated".to_owned(), 0)]);
        assert_eq!(table.leader("kept", 1), None);
        assert_eq!(table.servers(vec!["h:2".to_owned()]), ["h:2", "h:1"]);
    }
}
