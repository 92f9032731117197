//! ListOffsets 1-11: the earliest, latest and other special offsets, or the first from a timestamp
//! on.

use std::collections::BTreeMap;
use std::vec;

use crate::api::error::ApiError;
use crate::api::fields::{Encoded, isolation, leader_epoch};
use crate::machine::Shard;
use crate::message::{ListOffsetsQuery, PartitionQuery, QueryResult, RequestContext};
use thalweg_base::Span;
use thalweg_base::limits::TOPIC_NAME_BYTES_MAX;
use thalweg_log::{Isolation, OffsetSpec};
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use thalweg_wire::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};
use thalweg_wire::{ErrorCode, reply};

use super::slices::QueryItem;
use super::{QueryCall, QueryKind};

/// The first version whose response has leader epochs.
const EPOCHS_SINCE: i16 = 4;
/// Special timestamps and the versions that introduced them: -3 (KIP-734), -4 (KIP-405), -5
/// (KIP-1005), -6 (KIP-1023; version 11, which is served as 10).
const SPECIAL_SINCE: [(i64, i16); 4] = [(-3, 7), (-4, 8), (-5, 9), (-6, 10)];

/// An iterator over the topics and partitions of a ListOffsets request.
struct RequestItems {
    /// The duplicate partitions, and whether each already has its error in the response.
    duplicates: BTreeMap<(TopicName, i32), bool>,
    isolation: Isolation,
    version: i16,
    is_journal_only: bool,
    topics: vec::IntoIter<ListOffsetsTopic>,
    topic: TopicName,
    /// The remaining partitions of the current topic.
    partitions: vec::IntoIter<ListOffsetsPartition>,
}

impl Iterator for RequestItems {
    type Item = QueryItem;

    fn next(&mut self) -> Option<QueryItem> {
        let Some(partition) = self.partitions.next() else {
            let topic = self.topics.next()?;
            self.topic = topic.name;
            self.partitions = topic.partitions.into_iter();
            return Some(QueryItem::Topic(self.topic.clone()));
        };
        let index = partition.partition_index;
        // As in Kafka, a duplicate partition gets a single error.
        Some(
            match self.duplicates.get_mut(&(self.topic.clone(), index)) {
                None => {
                    let lookup = self.offset_lookup(&partition);
                    QueryItem::Partition(index, lookup.map(PartitionQuery::Offset))
                }
                Some(true) => QueryItem::Repeated,
                Some(is_answered) => {
                    *is_answered = true;
                    QueryItem::Refused(index, ApiError::code_only(ErrorCode::InvalidRequest))
                }
            },
        )
    }
}

impl RequestItems {
    fn offset_lookup(
        &self,
        partition: &ListOffsetsPartition,
    ) -> Result<ListOffsetsQuery, ApiError> {
        let early = |(special, since): &(i64, i16)| {
            *special == partition.timestamp && self.version < *since
        };
        let spec = OffsetSpec::from_wire(partition.timestamp);
        let spec = spec.filter(|_| !SPECIAL_SINCE.iter().any(early));
        Ok(ListOffsetsQuery {
            spec: spec.ok_or(ApiError::code_only(ErrorCode::UnsupportedVersion))?,
            isolation: self.isolation,
            claimed: leader_epoch(partition.current_leader_epoch),
            is_journal_only: self.is_journal_only,
        })
    }
}

impl Shard {
    pub(in crate::api) fn list_offsets(
        &mut self,
        context: RequestContext,
        request: ListOffsetsRequest,
    ) {
        let count = request.topics.iter().map(|it| it.partitions.len()).sum();
        let any_replica = request.replica_id.0 == DEBUGGING_REPLICA_ID;
        let items = RequestItems {
            is_journal_only: any_replica,
            duplicates: find_duplicates(&request),
            isolation: isolation(request.isolation_level),
            version: context.to.version,
            topics: request.topics.into_iter(),
            topic: TopicName::default(),
            partitions: Vec::new().into_iter(),
        };
        let mut call = QueryCall::new(context, QueryKind::Offsets).with_capacity(count);
        call.any_replica = any_replica;
        // The timeout limits the wait for the object store (KIP-1075).
        if request.timeout_ms > 0 {
            call.until = context.since + Span::millis(request.timeout_ms.unsigned_abs().into());
        }
        self.start_query(call, items);
    }
}

pub fn encode(call: QueryCall) -> Encoded {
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
            Ok(other) => unreachable!("expected an offset: {other:?}"),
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
    reply::encode(to, &response)
}

/// Returns the partitions that the request names more than once. Sorting is nearly free because
/// requests are mostly ordered, while a map of 140,000 entries would stall the shard.
fn find_duplicates(request: &ListOffsetsRequest) -> BTreeMap<(TopicName, i32), bool> {
    let mut all: Vec<(&TopicName, i32)> = Vec::new();
    let topics = request.topics.iter();
    for topic in topics.filter(|topic| topic.name.len() <= TOPIC_NAME_BYTES_MAX) {
        let partitions = topic.partitions.iter();
        all.extend(partitions.map(|partition| (&topic.name, partition.partition_index)));
    }
    all.sort();
    let duplicates = all.windows(2).filter(|pair| pair[0] == pair[1]);
    duplicates
        .map(|pair| ((pair[0].0.clone(), pair[0].1), false))
        .collect()
}
