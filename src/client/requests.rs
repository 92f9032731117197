//! Builders of the requests that several callers send, each at a version of its choice.

use bytes::Bytes;
use uuid::Uuid;

use crate::admin::configs::TOPIC;
use crate::admin::{ADMIN_TIMEOUT_MS, TopicCounts};
use crate::text;
use thalweg_wire::membership::PartitionOf;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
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
use thalweg_wire::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestGroup;
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::{
    AddPartitionsToTxnRequest, AlterShareGroupOffsetsRequest, BrokerId, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteGroupsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    DescribeUserScramCredentialsRequest, FetchRequest, GroupId, HeartbeatRequest,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, ProduceRequest, TopicName,
};
use thalweg_wire::shares::{DescribeShareGroupOffsetsRequest, GroupToDescribe};

/// The replica id of a client that is not a broker.
const CONSUMER_REPLICA_ID: BrokerId = BrokerId(-1);
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Builds a request for the brokers and the controller, without any topic.
pub fn brokers() -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(Vec::new()))
}

/// Builds a request for the brokers and all topics that the user may see.
pub fn all_topics() -> MetadataRequest {
    MetadataRequest::default()
        .with_topics(None)
        .with_allow_auto_topic_creation(false)
}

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
            .with_name(topic_name(name.as_ref()))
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
    let names = names.into_iter().map(|it| topic_name(it.as_ref()));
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
            .with_name(topic_name(name.as_ref()))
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
    let mut offsets = Vec::from_iter(offsets);
    offsets.sort_by(|left, right| left.0.0.cmp(&right.0.0));
    let partitions = offsets
        .into_iter()
        .map(|((topic, index), offset, metadata)| {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(offset)
                .with_committed_metadata(Some(text(metadata)));
            (topic, partition)
        });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(&name));
        topic.with_partitions(partitions)
    });
    OffsetCommitRequest::default()
        .with_group_id(group)
        .with_topics(topics)
}

/// Builds a request that deletes committed offsets. The partitions of a topic must be adjacent.
pub fn delete_offsets<'a>(
    group: GroupId,
    partitions: impl Iterator<Item = (&'a str, i32)>,
) -> OffsetDeleteRequest {
    let partitions = partitions.map(|(topic, index)| {
        let partition = OffsetDeleteRequestPartition::default().with_partition_index(index);
        (topic, partition)
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = OffsetDeleteRequestTopic::default().with_name(topic_name(name));
        topic.with_partitions(partitions)
    });
    OffsetDeleteRequest::default()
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

/// Builds a request that sets start offsets. The partitions of a topic must be adjacent.
pub fn alter_share_offsets(
    group: GroupId,
    starts: impl IntoIterator<Item = (PartitionOf, i64)>,
) -> AlterShareGroupOffsetsRequest {
    let partitions = starts.into_iter().map(|((topic, index), offset)| {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
        (topic, partition.with_partition_index(index))
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic =
            AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(&name));
        topic.with_partitions(partitions)
    });
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(group)
        .with_topics(topics)
}

/// Builds a request's entry for each run of `partitions` that have one topic, in their order.
pub(crate) fn by_topic<K: PartialEq, P, T>(
    partitions: impl IntoIterator<Item = (K, P)>,
    build: impl Fn(K, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: Vec<(K, Vec<P>)> = Vec::new();
    for (topic, partition) in partitions {
        match topics.last_mut() {
            Some(last) if last.0 == topic => last.1.push(partition),
            _ => topics.push((topic, vec![partition])),
        }
    }
    let topics = topics.into_iter();
    topics.map(|(topic, all)| build(topic, all)).collect()
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Builds the heartbeat of a member of the classic protocol.
pub fn heartbeat(group: GroupId, generation: i32, member_id: &str) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(group)
        .with_generation_id(generation)
        .with_member_id(text(member_id))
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

/// Builds a request for versions up to 3. The partitions of a topic must be adjacent.
pub fn add_partitions_to_txn(
    partitions: impl IntoIterator<Item = PartitionOf>,
) -> AddPartitionsToTxnRequest {
    let topics = by_topic(partitions, |name, partitions| {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(&name));
        topic.with_partitions(partitions)
    });
    AddPartitionsToTxnRequest::default().with_v3_and_below_topics(topics)
}

/// How long a broker may wait for its object store to answer a ListOffsets (KIP-1075). The other
/// partitions of the request wait too, and the response must arrive within every caller's timeout.
const LOG_START_WAIT_MS: i32 = 2_000;
const SEARCH_WAIT_MS: i32 = 10_000;

/// Builds a request for the offset of each `(topic, partition, timestamp)`. The partitions of a
/// topic must be adjacent.
pub fn list_offsets(
    wanted: impl IntoIterator<Item = (impl AsRef<str> + PartialEq, i32, i64)>,
) -> ListOffsetsRequest {
    let partitions = wanted.into_iter().map(|(topic, index, timestamp)| {
        let partition = ListOffsetsPartition::default().with_partition_index(index);
        (topic, partition.with_timestamp(timestamp))
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = ListOffsetsTopic::default().with_name(topic_name(name.as_ref()));
        topic.with_partitions(partitions)
    });
    let mut partitions = topics.iter().flat_map(|it| &it.partitions);
    let wait_ms = match partitions.any(|it| it.timestamp >= 0) {
        true => SEARCH_WAIT_MS,
        false => LOG_START_WAIT_MS,
    };
    ListOffsetsRequest::default()
        .with_replica_id(CONSUMER_REPLICA_ID)
        .with_timeout_ms(wait_ms)
        .with_topics(topics)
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
            .with_fetch_offset(offset)
            .with_partition_max_bytes(partition_bytes_max)
    });
    let topic = FetchTopic::default()
        .with_topic(topic_name(topic))
        .with_topic_id(topic_id)
        .with_partitions(requested.collect());
    FetchRequest::default()
        .with_replica_id(CONSUMER_REPLICA_ID)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Builds a request with the batches for each `((topic, topic id), partition, batches)`.
pub(crate) fn produce<'a>(
    batches: impl Iterator<Item = ((&'a str, Uuid), i32, Bytes)>,
    acks: i16,
    timeout_ms: i32,
) -> ProduceRequest {
    let partitions = batches.map(|(topic, index, batches)| {
        let partition = PartitionProduceData::default().with_index(index);
        (topic, partition.with_records(Some(batches)))
    });
    let topics = by_topic(partitions, |(name, id), partitions| {
        TopicProduceData::default()
            .with_name(topic_name(name))
            .with_topic_id(id)
            .with_partition_data(partitions)
    });
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(timeout_ms)
        .with_topic_data(topics)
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
