//! The requests of transactional producers, and those for a group's offset in partition 0.

use crate::broker::{name, text};
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::offset_commit_request::*;
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::txn_offset_commit_request::*;
use thalweg_wire::messages::*;

/// Builds the commit of a client that is no member of the group.
pub fn offset_commit(group: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

/// Builds an OffsetFetch of a version up to 7.
pub fn offset_fetch(group: &str, topic: &str) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(name(topic))
        .with_partition_indexes(vec![0]);
    OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(Some(vec![topic]))
}

/// A transactional producer in one epoch.
#[derive(Clone, Debug)]
pub struct TxnProducer {
    pub transactional_id: TransactionalId,
    pub id: i64,
    pub epoch: i16,
    /// Whether it uses KIP-890: leaders add partitions, and each transaction has a new epoch.
    pub is_protocol_2: bool,
}

impl TxnProducer {
    pub fn produce_version(&self) -> i16 {
        if self.is_protocol_2 { 12 } else { 9 }
    }

    /// Returns the version of EndTxn and of TxnOffsetCommit.
    pub fn commit_version(&self) -> i16 {
        if self.is_protocol_2 { 5 } else { 3 }
    }

    /// Builds an AddPartitionsToTxn of version 3. `partitions` are grouped by topic.
    pub fn add_partitions(&self, partitions: &[(&str, i32)]) -> AddPartitionsToTxnRequest {
        let topics = partitions.chunk_by(|one, next| one.0 == next.0).map(|all| {
            AddPartitionsToTxnTopic::default()
                .with_name(name(all[0].0))
                .with_partitions(all.iter().map(|it| it.1).collect())
        });
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id.clone())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.collect())
    }

    pub fn add_offsets(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(GroupId(text(group)))
    }

    pub fn offset_commit(&self, group: &str, topic: &str, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![partition]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_group_id(GroupId(text(group)))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic])
    }

    pub fn end(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }
}
