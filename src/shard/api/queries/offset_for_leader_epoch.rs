//! OffsetForLeaderEpoch 2-4 (KIP-101, KIP-320): the end offset of a leader epoch.

use std::iter;

use crate::api::fields::{Encoded, leader_epoch};
use crate::machine::Shard;
use crate::message::{PartitionQuery, QueryResult, RequestContext};
use thalweg_log::LeaderEpoch;
use thalweg_wire::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use thalweg_wire::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use thalweg_wire::reply;

use super::slices::QueryItem;
use super::{QueryCall, QueryKind};

impl Shard {
    pub(in crate::api) fn offset_for_leader_epoch(
        &mut self,
        context: RequestContext,
        request: OffsetForLeaderEpochRequest,
    ) {
        let count = request.topics.iter().map(|it| it.partitions.len()).sum();
        let items = request.topics.into_iter().flat_map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                let query = PartitionQuery::EpochEnd {
                    claimed: leader_epoch(partition.current_leader_epoch),
                    epoch: LeaderEpoch(partition.leader_epoch),
                };
                QueryItem::Partition(partition.partition, Ok(query))
            });
            iter::once(QueryItem::Topic(topic.topic)).chain(partitions)
        });
        let call = QueryCall::new(context, QueryKind::EpochEnds).with_capacity(count);
        self.start_query(call, items);
    }
}

pub fn encode(call: QueryCall) -> Encoded {
    let to = call.context.to;
    let topics = call.by_topic(|index, outcome| {
        let unknown = EpochEndOffset::default()
            .with_partition(index)
            .with_leader_epoch(-1)
            .with_end_offset(-1);
        match outcome {
            // The requested epoch is -1, or newer than the current one.
            Ok(QueryResult::EpochEnd(epoch, _)) if epoch.0 < 0 => unknown,
            Ok(QueryResult::EpochEnd(epoch, end)) => {
                unknown.with_leader_epoch(epoch.0).with_end_offset(end.0)
            }
            Ok(other) => unreachable!("expected an epoch end offset: {other:?}"),
            Err(error) => unknown.with_error_code(error.code.code()),
        }
    });
    let topics = topics.map(|(name, partitions)| {
        OffsetForLeaderTopicResult::default()
            .with_topic(name)
            .with_partitions(partitions)
    });
    let response = OffsetForLeaderEpochResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}
