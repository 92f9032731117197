//! Builders of the requests that several callers send, each at a version of its choice.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::admin::configs::TOPIC;
use crate::admin::{ADMIN_TIMEOUT_MS, TopicCounts};
use crate::text;
use thalweg_wire::membership::PartitionOf;
use thalweg_wire::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::describe_configs_request::DescribeConfigsResource;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestGroup;
use thalweg_wire::messages::{
    AlterShareGroupOffsetsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteGroupsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    DescribeUserScramCredentialsRequest, FetchRequest, GroupId, InitProducerIdRequest,
    ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use thalweg_wire::shares::{DescribeShareGroupOffsetsRequest, GroupToDescribe};

/// The replica id of a client that is not a broker.
const CONSUMER_REPLICA_ID: BrokerId = BrokerId(-1);
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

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
    describe_configs(TOPIC, topics, Some(keys))
}

/// Builds a request for some `keys`, or all, of resources of one kind.
pub fn describe_configs<'a>(
    kind: i8,
    names: impl IntoIterator<Item = &'a str>,
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let resources = names.into_iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(keys.map(|it| it.iter().copied().map(text).collect()))
    });
    DescribeConfigsRequest::default().with_resources(resources.collect())
}

/// Builds the part of IncrementalAlterConfigs that changes one resource.
pub fn alteration<'a>(
    kind: i8,
    name: &str,
    set: impl IntoIterator<Item = (&'a String, &'a String)>,
    unset: &[String],
) -> AlterConfigsResource {
    let change = |key: &str, operation, value| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(operation)
            .with_value(value)
    };
    let set = set
        .into_iter()
        .map(|(key, value)| change(key, SET, Some(text(value))));
    let unset = unset.iter().map(|key| change(key, DELETE, None));
    AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(set.chain(unset).collect())
}

/// Builds a request that raises the partition counts of topics.
pub fn create_partitions(counts: &[(impl AsRef<str>, i32)]) -> CreatePartitionsRequest {
    let topics = counts.iter().map(|(name, count)| {
        CreatePartitionsTopic::default()
            .with_name(TopicName(text(name.as_ref())))
            .with_count(*count)
            .with_assignments(None)
    });
    CreatePartitionsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(ADMIN_TIMEOUT_MS)
}

/// Builds a request for all users. If its list were null, Kafka would not respond with a denial.
pub fn describe_users() -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest::default().with_users(Some(Vec::new()))
}

/// Builds a request for all offsets of several groups, from version 8 on (KIP-709).
pub fn group_offsets(groups: impl Iterator<Item = GroupId>) -> OffsetFetchRequest {
    let all_topics = OffsetFetchRequestGroup::default().with_topics(None);
    let groups = groups.map(|id| all_topics.clone().with_group_id(id));
    OffsetFetchRequest::default().with_groups(groups.collect())
}

/// Builds a commit of offsets and their metadata, without a member and without leader epochs.
pub fn commit<'a>(
    group: GroupId,
    offsets: impl Iterator<Item = (PartitionOf, i64, &'a str)>,
) -> OffsetCommitRequest {
    let partitions = offsets.map(|((topic, index), offset, metadata)| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text(metadata)));
        (topic, partition)
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = OffsetCommitRequestTopic::default().with_name(name);
        topic.with_partitions(partitions)
    });
    OffsetCommitRequest::default()
        .with_group_id(group)
        .with_topics(topics)
}

pub fn share_offsets(
    groups: impl IntoIterator<Item = GroupId>,
) -> DescribeShareGroupOffsetsRequest {
    let groups = groups.into_iter().map(|id| GroupToDescribe {
        group_id: id.0,
        ..Default::default()
    });
    DescribeShareGroupOffsetsRequest {
        groups: groups.collect(),
        ..Default::default()
    }
}

pub fn alter_share_offsets(
    group: GroupId,
    starts: impl IntoIterator<Item = (PartitionOf, i64)>,
) -> AlterShareGroupOffsetsRequest {
    let partitions = starts.into_iter().map(|((topic, index), offset)| {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
        (topic, partition.with_partition_index(index))
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(name);
        topic.with_partitions(partitions)
    });
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(group)
        .with_topics(topics)
}

/// Groups `partitions` by topic name, and builds a request's entry for each topic.
pub(crate) fn by_topic<P, T>(
    partitions: impl IntoIterator<Item = (String, P)>,
    build: impl Fn(TopicName, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: BTreeMap<String, Vec<P>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition);
    }
    let entry = |(name, partitions): (String, _)| build(TopicName(text(&name)), partitions);
    topics.into_iter().map(entry).collect()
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
