//! OffsetForLeaderEpoch requests and their responses.

use super::*;
use thalweg_wire::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// Builds an OffsetForLeaderEpoch request for partition 0, as consumers do (KIP-320).
pub fn epoch_end_request(topic: &str, epoch: i32) -> OffsetForLeaderEpochRequest {
    let part = OffsetForLeaderPartition::default()
        .with_current_leader_epoch(-1)
        .with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(name(topic))
        .with_partitions(vec![part]);
    OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
}

/// Returns the leader epoch and end offset of a successful response.
pub fn epoch_end_in(reply: &OffsetForLeaderEpochResponse) -> (i32, i64) {
    let found = &reply.topics[0].partitions[0];
    assert_eq!(found.error_code, 0, "{found:?}");
    (found.leader_epoch, found.end_offset)
}
