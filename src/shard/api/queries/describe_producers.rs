//! DescribeProducers 0 (KIP-664): the state of each partition's idempotent producers.

use std::collections::BTreeSet;

use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::{Encoded, WithError};
use crate::machine::Shard;
use crate::message::{PartitionQuery, QueryResult, RequestContext};
use thalweg_cluster::{Refusal, check_topic_name};
use thalweg_log::ProducerFacts;
use thalweg_wire::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use thalweg_wire::messages::{DescribeProducersRequest, DescribeProducersResponse};
use thalweg_wire::reply;

use super::{QueryCall, QueryKind};

/// The error message for a duplicate partition. Static, because there may be very many.
const DUPLICATE_PARTITION: &str = "the request names this partition more than once";

impl Shard {
    pub(in crate::api) fn describe_producers(
        &mut self,
        context: RequestContext,
        request: DescribeProducersRequest,
    ) {
        let mut call = QueryCall::new(context, QueryKind::Producers);
        // A partition may have thousands of producers, so a reply lists each partition only once.
        let mut seen = BTreeSet::new();
        for topic in request.topics {
            call.topic(topic.name.clone());
            let checked = check_topic_name(&topic.name);
            let checked = checked.map_err(|why| ApiError::from(&Refusal::from(why)));
            for index in topic.partition_indexes {
                // Invalid topic names are not compared: they may be 32 KB long.
                let again = checked.is_ok() && !seen.insert((topic.name.clone(), index));
                let found = if again {
                    Err(invalid_request(DUPLICATE_PARTITION))
                } else {
                    checked.clone()
                };
                let found = found.and_then(|()| {
                    // Every replica answers: `find-hanging --broker-id` asks one broker for all.
                    let query = Ok(PartitionQuery::Producers);
                    self.metadata.replica_query(&topic.name, index, query, true)
                });
                call.part(index, found);
            }
        }
        self.query(call);
    }
}

pub fn encode(call: QueryCall) -> Encoded {
    let to = call.context.to;
    let topics = call.by_topic(|index, outcome| {
        let response = PartitionResponse::default()
            .with_partition_index(index)
            .with_error_message(None);
        match outcome {
            Ok(QueryResult::Producers(producers)) => {
                let producers = producers.into_iter().map(state);
                response.with_active_producers(producers.collect())
            }
            Ok(other) => unreachable!("expected producers: {other:?}"),
            Err(error) => response.with_error(error),
        }
    });
    let topics = topics.map(|(name, partitions)| {
        TopicResponse::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    let response = DescribeProducersResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}

fn state(producer: ProducerFacts) -> ProducerState {
    ProducerState::default()
        .with_producer_id(producer.id.into())
        .with_producer_epoch(i32::from(producer.epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_time)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.open_since.map_or(-1, |first| first.0))
}
