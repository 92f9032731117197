//! Requests of the consumer group protocol (KIP-848).

use super::*;

pub fn group() -> GroupId {
    GroupId(text("g"))
}

pub fn join_request(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("t")]))
        .with_topic_partitions(Some(Vec::new()))
}
