//! DeleteRecords 0-2: advances the log start offset. Responds once the change is durable, or with a
//! timeout if too few replicas acknowledged it.

use crate::api::error::ApiError;
use crate::api::fields::Encoded;
use crate::machine::Shard;
use crate::message::{PartitionQuery, QueryResult, RequestContext};
use crate::metadata::MetadataCopy;
use thalweg_cluster::Uuid;
use thalweg_log::Offset;
use thalweg_wire::abandon::Abandon;
use thalweg_wire::codes::SET_ASIDE;
use thalweg_wire::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use thalweg_wire::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};
use thalweg_wire::{ErrorCode, reply};

use super::{QueryCall, QueryKind};

/// The request `offset` that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

impl Shard {
    pub(in crate::api) fn delete_records(
        &mut self,
        context: RequestContext,
        request: DeleteRecordsRequest,
    ) {
        let mut call = QueryCall::new(context, QueryKind::DeleteRecords);
        call.until = self.deletion_deadline(context.since, request.timeout_ms);
        for topic in request.topics {
            call.topic(topic.name.clone());
            for partition in topic.partitions {
                let before = match partition.offset {
                    HIGH_WATERMARK => None,
                    offset => Some(Offset(offset)),
                };
                let index = partition.partition_index;
                let (metadata, name) = (&self.metadata, &topic.name);
                let deletion = PartitionQuery::DeleteRecords { before };
                let query = Abandon::of(&partition).map_or(deletion, PartitionQuery::Abandon);
                let found = match partition.unknown_tagged_fields.get(&SET_ASIDE) {
                    Some(address) => metadata.copy_deletion(name, index, address),
                    None => (metadata.partition_query(name, index, Ok(query)))
                        .and_then(|found| check_deletion_policy(metadata, name).map(|()| found)),
                };
                call.part(index, found);
            }
        }
        self.query(call);
    }
}

/// Rejects the deletion if the topic has only `cleanup.policy=compact`, as Kafka does.
fn check_deletion_policy(metadata: &MetadataCopy, name: &TopicName) -> Result<(), ApiError> {
    let topic = metadata.find_topic(name, Uuid::nil())?;
    let cleanup = metadata.topic_configs.of(topic).cleanup;
    if cleanup.compact && !cleanup.delete {
        return Err(ApiError::code_only(ErrorCode::PolicyViolation));
    }
    Ok(())
}

pub fn encode(call: QueryCall) -> Encoded {
    let to = call.context.to;
    let topics = call.by_topic(|index, outcome| {
        let result = DeleteRecordsPartitionResult::default().with_partition_index(index);
        match outcome {
            Ok(QueryResult::LogStart(start)) => result.with_low_watermark(start.0),
            Ok(other) => unreachable!("expected a log start offset: {other:?}"),
            Err(error) => result
                .with_low_watermark(-1)
                .with_error_code(error.code.code()),
        }
    });
    let topics = topics.map(|(name, partitions)| {
        DeleteRecordsTopicResult::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    let response = DeleteRecordsResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}
