//! DescribeQuorum 0-2 (KIP-595, KIP-836), for a standalone node or a cluster.

use super::cluster_quorum::{describe_cluster_quorum, quorum_nodes};
use crate::message::RequestContext;
use crate::view::BrokerView;
use thalweg_admin::creation::METADATA_TOPIC;
use thalweg_cluster::Metadata;
use thalweg_wire::messages::describe_quorum_response::{PartitionData, ReplicaState, TopicData};
use thalweg_wire::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use thalweg_wire::{ErrorCode, StrBytes};

/// From this version on errors have messages.
const MESSAGES_SINCE: i16 = 2;
/// From this version on voters have fetch timestamps.
const TIMES_SINCE: i16 = 1;

pub fn describe_quorum(
    view: &BrokerView<'_>,
    context: RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    // Kafka answers only if the request has this partition and no other.
    let is_known = match &request.topics[..] {
        [topic] => {
            let numbers = topic.partitions.iter().map(|it| it.partition_index);
            topic.topic_name.as_str() == METADATA_TOPIC && numbers.eq([0])
        }
        _ => false,
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            if is_known {
                metadata_partition(view, context.to.version)
            } else {
                unknown_partition(partition.partition_index, context.to.version)
            }
        });
        TopicData::default()
            .with_partitions(partitions.collect())
            .with_topic_name(topic.topic_name)
    });
    let mut response = DescribeQuorumResponse::default().with_topics(topics.collect());
    if context.to.version >= MESSAGES_SINCE {
        response.error_message = Some(StrBytes::default());
        if is_known {
            response.nodes = quorum_nodes(view, context.connection);
        }
    }
    response
}

/// Reports the metadata version as log offset.
fn metadata_partition(view: &BrokerView<'_>, version: i16) -> PartitionData {
    let end = view.metadata.image().map_or(0, Metadata::version) as i64;
    let id = view.config.node.broker_id();
    let mut voter = ReplicaState::default()
        .with_replica_id(id.into())
        .with_log_end_offset(end);
    if version >= TIMES_SINCE {
        voter.last_fetch_timestamp = view.now.wall.0;
        voter.last_caught_up_timestamp = view.now.wall.0;
    }
    let mut partition = if view.cluster.is_some() {
        describe_cluster_quorum(view, version >= TIMES_SINCE)
    } else {
        PartitionData::default()
            .with_leader_id(id.into())
            .with_high_watermark(end)
            .with_current_voters(vec![voter])
    };
    if version >= MESSAGES_SINCE {
        partition.error_message = Some(StrBytes::default());
    }
    partition
}

fn unknown_partition(index: i32, version: i16) -> PartitionData {
    let mut partition = PartitionData::default()
        .with_partition_index(index)
        .with_error_code(ErrorCode::UnknownTopicOrPartition.code());
    if version >= MESSAGES_SINCE {
        let message =
            "the only partition of the quorum is __cluster_metadata-0; ask for nothing else";
        partition.error_message = Some(StrBytes::from_static_str(message));
    }
    partition
}
