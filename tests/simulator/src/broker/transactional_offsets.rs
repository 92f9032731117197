//! The request that commits an offset in a transaction.

use super::transactions::id;
use super::*;
use thalweg_wire::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

/// Builds a TxnOffsetCommit request for group `g` with the given producer id and epoch.
pub fn commit_of(
    (producer, epoch): (i64, i16),
    topic: &str,
    offset: i64,
) -> TxnOffsetCommitRequest {
    let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    TxnOffsetCommitRequest::default()
        .with_transactional_id(id())
        .with_group_id(GroupId(text("g")))
        .with_producer_id(producer.into())
        .with_producer_epoch(epoch)
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}
