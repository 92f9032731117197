//! Builders of the requests that several callers send, each at a version of its choice.

use uuid::Uuid;

use crate::admin::configs::TOPIC;
use crate::admin::{ADMIN_TIMEOUT_MS, TopicCounts};
use crate::text;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::describe_configs_request::DescribeConfigsResource;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::{
    BrokerId, CreateTopicsRequest, DeleteGroupsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, FetchRequest, GroupId, InitProducerIdRequest, ListOffsetsRequest,
    TopicName,
};

/// The replica id of a client that is not a broker.
const CONSUMER_REPLICA_ID: BrokerId = BrokerId(-1);

/// Builds a request for topics that all have the same counts and configs.
pub fn create_topics(
    names: impl IntoIterator<Item = impl AsRef<str>>,
    counts: TopicCounts,
    configs: &[(String, String)],
) -> CreateTopicsRequest {
    let config = |(key, value): &(String, String)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    };
    let topics = names.into_iter().map(|name| {
        CreatableTopic::default()
            .with_name(TopicName(text(name.as_ref())))
            .with_num_partitions(counts.partitions)
            .with_replication_factor(counts.replication_factor)
            .with_configs(configs.iter().map(config).collect())
    });
    CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(ADMIN_TIMEOUT_MS)
}

/// Builds a request for versions up to 5, which identify topics only by name.
pub fn delete_topics(names: impl IntoIterator<Item = impl AsRef<str>>) -> DeleteTopicsRequest {
    let names = names.into_iter().map(|it| TopicName(text(it.as_ref())));
    DeleteTopicsRequest::default()
        .with_topic_names(names.collect())
        .with_timeout_ms(ADMIN_TIMEOUT_MS)
}

/// Builds a request for some `keys` of many topics.
pub fn topic_configs<'a>(
    topics: impl IntoIterator<Item = &'a str>,
    keys: &[&str],
) -> DescribeConfigsRequest {
    let resources = topics.into_iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configuration_keys(Some(keys.iter().copied().map(text).collect()))
    });
    DescribeConfigsRequest::default().with_resources(resources.collect())
}

pub fn delete_group(group: &str) -> DeleteGroupsRequest {
    DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))])
}

/// Builds a request for a new producer id, without transactions.
pub fn init_producer_id() -> InitProducerIdRequest {
    // The default transactional id is an empty string, which would request transactions.
    InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

/// Builds a request for the offset of each `(topic, partition, timestamp)`. The partitions of a
/// topic must be adjacent.
pub fn list_offsets(
    wanted: impl IntoIterator<Item = (impl AsRef<str>, i32, i64)>,
) -> ListOffsetsRequest {
    let mut request = ListOffsetsRequest::default().with_replica_id(CONSUMER_REPLICA_ID);
    for (topic, index, timestamp) in wanted {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_current_leader_epoch(-1)
            .with_timestamp(timestamp);
        match request.topics.last_mut() {
            Some(last) if last.name.as_str() == topic.as_ref() => last.partitions.push(partition),
            _ => {
                let next = ListOffsetsTopic::default().with_name(TopicName(text(topic.as_ref())));
                request.topics.push(next.with_partitions(vec![partition]));
            }
        }
    }
    request
}

/// Builds a Fetch request that has no session and does not wait, for each `(partition, offset)`.
pub fn fetch(
    topic: &str,
    topic_id: Uuid,
    positions: impl IntoIterator<Item = (i32, i64)>,
    partition_bytes_max: i32,
) -> FetchRequest {
    let requested = positions.into_iter().map(|(partition, offset)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_current_leader_epoch(-1)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(partition_bytes_max)
    });
    let topic = FetchTopic::default()
        .with_topic(TopicName(text(topic)))
        .with_topic_id(topic_id)
        .with_partitions(requested.collect());
    FetchRequest::default()
        .with_replica_id(CONSUMER_REPLICA_ID)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_partitions_share_their_topic_and_keep_their_timestamps() {
        let request = list_offsets([("b", 0, -1), ("b", 2, 7), ("a", 1, -2)]);

        let listed = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|it| (it.partition_index, it.timestamp));
            (topic.name.as_str(), Vec::from_iter(partitions))
        });
        let expected = [("b", vec![(0, -1), (2, 7)]), ("a", vec![(1, -2)])];
        assert_eq!(Vec::from_iter(listed), expected);
    }
}
