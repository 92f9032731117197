//! ListOffsets 1-11: the earliest, latest and other special offsets, or the first from a timestamp
//! on.

use std::collections::BTreeMap;
use std::vec;

use bytes::Bytes;

use crate::base::limits::TOPIC_NAME_BYTES_MAX;
use crate::log::{Isolation, OffsetSpec};
use crate::shard::api::error::ApiError;
use crate::shard::api::fields::{isolation, leader_epoch};
use crate::shard::machine::Shard;
use crate::shard::message::{OffsetAsk, PartitionQuery, QueryResult, RequestContext};
use crate::wire::codes::DEBUGGING_REPLICA_ID;
use crate::wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::wire::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use crate::wire::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};
use crate::wire::{ErrorCode, WireError, reply};

use super::questions::Question;
use super::{QueryCall, QueryKind};

/// From this version on replies have leader epochs.
const EPOCHS_SINCE: i16 = 4;
/// Special timestamps and the versions that brought them: -3 (KIP-734), -4 (KIP-405), -5
/// (KIP-1005), -6 (KIP-1023; 11, which is served as 10).
const SPECIAL_SINCE: [(i64, i16); 4] = [(-3, 7), (-4, 8), (-5, 9), (-6, 10)];

/// What a request asks, partition by partition.
struct Questions {
    /// The partitions that are named more than once, and whether that was answered.
    often: BTreeMap<(TopicName, i32), bool>,
    isolation: Isolation,
    version: i16,
    topics: vec::IntoIter<ListOffsetsTopic>,
    topic: TopicName,
    /// The rest of the topic's.
    partitions: vec::IntoIter<ListOffsetsPartition>,
}

impl Iterator for Questions {
    type Item = Question;

    fn next(&mut self) -> Option<Question> {
        let Some(partition) = self.partitions.next() else {
            let topic = self.topics.next()?;
            self.topic = topic.name;
            self.partitions = topic.partitions.into_iter();
            return Some(Question::Topic(self.topic.clone()));
        };
        let index = partition.partition_index;
        // As in Kafka, what is named more than once is refused, once.
        Some(match self.often.get_mut(&(self.topic.clone(), index)) {
            None => {
                let ask = offset_ask(&partition, self.isolation, self.version);
                Question::Partition(index, ask.map(PartitionQuery::Offset))
            }
            Some(true) => Question::Repeated,
            Some(is_answered) => {
                *is_answered = true;
                Question::Refused(index, ApiError::code_only(ErrorCode::InvalidRequest))
            }
        })
    }
}

impl Shard {
    pub(in crate::shard::api) fn list_offsets(
        &mut self,
        context: RequestContext,
        request: ListOffsetsRequest,
    ) {
        let count = request.topics.iter().map(|it| it.partitions.len()).sum();
        let questions = Questions {
            often: named_often(&request),
            isolation: isolation(request.isolation_level),
            version: context.to.version,
            topics: request.topics.into_iter(),
            topic: TopicName::default(),
            partitions: Vec::new().into_iter(),
        };
        let mut call = QueryCall::new(context, QueryKind::Offsets).of_partitions(count);
        call.any_replica = request.replica_id.0 == DEBUGGING_REPLICA_ID;
        self.ask(call, questions);
    }
}

pub fn encode(call: QueryCall) -> Result<Vec<Bytes>, WireError> {
    let to = call.context.to;
    let topics = call.by_topic(|index, outcome| {
        let mut response = ListOffsetsPartitionResponse::default().with_partition_index(index);
        match outcome {
            Ok(QueryResult::Offset(found)) => {
                response.offset = found.offset;
                response.timestamp = found.time;
                if to.version >= EPOCHS_SINCE {
                    response.leader_epoch = found.leader_epoch;
                }
            }
            Ok(other) => unreachable!("an offset was asked for: {other:?}"),
            Err(error) => {
                response.error_code = error.code.code();
                response.offset = -1;
                response.timestamp = -1;
            }
        }
        response
    });
    let topics = topics.map(|(name, partitions)| {
        ListOffsetsTopicResponse::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    let response = ListOffsetsResponse::default().with_topics(topics.collect());
    reply::encode(to, &response).map(|frame| vec![frame])
}

/// The partitions that are named more than once, none of them answered yet. Sorting is nearly free
/// where they are in order, as they mostly are: a map of 140,000 would hold up others.
fn named_often(request: &ListOffsetsRequest) -> BTreeMap<(TopicName, i32), bool> {
    let mut all: Vec<(&TopicName, i32)> = Vec::new();
    let topics = request.topics.iter();
    for topic in topics.filter(|topic| topic.name.len() <= TOPIC_NAME_BYTES_MAX) {
        let partitions = topic.partitions.iter();
        all.extend(partitions.map(|partition| (&topic.name, partition.partition_index)));
    }
    all.sort();
    let often = all.windows(2).filter(|pair| pair[0] == pair[1]);
    often
        .map(|pair| ((pair[0].0.clone(), pair[0].1), false))
        .collect()
}

fn offset_ask(
    partition: &ListOffsetsPartition,
    isolation: Isolation,
    version: i16,
) -> Result<OffsetAsk, ApiError> {
    let early = |(special, since): &(i64, i16)| *special == partition.timestamp && version < *since;
    let spec = OffsetSpec::from_wire(partition.timestamp);
    let spec = spec.filter(|_| !SPECIAL_SINCE.iter().any(early));
    Ok(OffsetAsk {
        spec: spec.ok_or(ApiError::code_only(ErrorCode::UnsupportedVersion))?,
        isolation,
        claimed: leader_epoch(partition.current_leader_epoch),
    })
}
