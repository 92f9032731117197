//! Tests of the consumer group protocol (KIP-848) through the wire API.

use super::*;
pub use simulator::broker::consumer_groups::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::consumer_group_heartbeat_request::TopicPartitions;

pub fn heartbeat(
    broker: &mut Broker,
    socket: SocketId,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    call_when_loaded(broker, socket, request, 1, |it| it.error_code)
}

#[test]
fn members_share_a_topic_and_the_group_is_the_same_after_a_restart() {
    let mut broker = Broker::start(2);
    groups::find_coordinator(&mut broker);
    let socket = broker.connect();
    broker.create_topic("t", 2);

    let first = heartbeat(&mut broker, socket, &join_request("a"));
    let second = heartbeat(&mut broker, socket, &join_request("b"));
    assert_eq!((first.error_code, first.member_epoch), (0, 1));
    assert_eq!((second.error_code, second.member_epoch), (0, 2));
    let assigned = first.assignment.expect("partitions").topic_partitions;
    assert_eq!(assigned[0].partitions, [0, 1]);
    let keeps = TopicPartitions::default()
        .with_topic_id(assigned[0].topic_id)
        .with_partitions(vec![0]);
    let revocation = join_request("a")
        .with_member_epoch(1)
        .with_topic_partitions(Some(vec![keeps]));
    for epoch in [1, 2] {
        let request = revocation.clone().with_member_epoch(epoch);
        let response = heartbeat(&mut broker, socket, &request);
        assert_eq!(
            (response.error_code, response.member_epoch),
            (0, 2),
            "{response:?}"
        );
    }

    broker.world.crash(true);
    broker.boot(2);
    let socket = broker.connect();
    let response = heartbeat(&mut broker, socket, &join_request("b").with_member_epoch(2));
    assert_eq!(
        (response.error_code, response.member_epoch),
        (0, 2),
        "{response:?}"
    );
    let assigned = response.assignment.expect("partitions").topic_partitions;
    assert_eq!(assigned[0].partitions, [1]);

    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
    let described = broker.call(socket, &request, 1).groups.remove(0);
    assert_eq!((described.error_code, described.group_epoch), (0, 2));
    assert_eq!(described.group_state.as_str(), "Stable");
    let topics = described
        .members
        .iter()
        .map(|member| &member.assignment.topic_partitions[0]);
    assert!(topics.clone().all(|topic| topic.topic_name == name("t")));
    let partitions: Vec<_> = topics.map(|topic| topic.partitions[0]).collect();
    assert_eq!(partitions, [0, 1]);
    let unknown_id = GroupId(text("nobody"));
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![unknown_id]);
    let unknown = broker.call(socket, &request, 1).groups.remove(0);
    let message = unknown.error_message.as_deref();
    assert_eq!(message, Some("Group 'nobody' not found."));
    let listed = broker.call(socket, &ListGroupsRequest::default(), 5).groups;
    assert_eq!(listed[0].group_type.as_str(), "consumer");
}

#[test]
fn a_rejected_heartbeat_has_an_error_message() {
    let mut broker = Broker::start(1);
    groups::find_coordinator(&mut broker);
    let socket = broker.connect();
    let broken = join_request("a").with_subscribed_topic_regex(Some(text("(")));

    for (request, code) in [
        (
            join_request("a").with_member_epoch(4),
            ErrorCode::GroupIdNotFound,
        ),
        (join_request(""), ErrorCode::InvalidRequest),
        (broken, ErrorCode::InvalidRegularExpression),
    ] {
        let refused = heartbeat(&mut broker, socket, &request);
        assert_eq!(refused.error_code, code.code());
        assert!(refused.error_message.is_some_and(|why| !why.is_empty()));
    }
}
