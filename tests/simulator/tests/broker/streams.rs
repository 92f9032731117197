//! Tests of streams groups (KIP-1071) through the wire API.

use super::metadata_request::MetadataRequestTopic;
use super::*;
pub use simulator::broker::streams::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::streams::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, Topology,
};

const MISSING_INTERNAL_TOPICS: i8 = 3;

fn heartbeat(
    broker: &mut Broker,
    socket: SocketId,
    request: &StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    call_when_loaded(broker, socket, request, 1, |it| it.error_code)
}

fn described(broker: &mut Broker, socket: SocketId) -> DescribedGroup {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![text("g")],
        ..StreamsGroupDescribeRequest::default()
    };
    broker.call(socket, &request, 1).groups.remove(0)
}

#[test]
fn an_application_gets_its_topics_and_its_tasks_and_keeps_them_over_a_restart() {
    let mut broker = Broker::start(2);
    groups::find_coordinator(&mut broker);
    let socket = broker.connect();
    broker.create_topic("lines", 3);

    let first = heartbeat(&mut broker, socket, &join_request("a"));
    assert_eq!((first.error_code, first.member_epoch), (0, 1), "{first:?}");
    let statuses = first.status.expect("why it has no tasks");
    let codes = statuses.iter().map(|status| status.status_code);
    assert!(
        codes
            .into_iter()
            .any(|code| code == MISSING_INTERNAL_TOPICS)
    );
    broker.advance(Span::seconds(4));
    let response = heartbeat(&mut broker, socket, &heartbeat_request("a", 1, &[]));
    let tasks = response.active_tasks.expect("tasks");
    assert_eq!((response.error_code, count(&tasks)), (0, 6), "{tasks:?}");
    let topics = MetadataRequest::default().with_topics(Some(vec![
        MetadataRequestTopic::default().with_name(Some(name("counts"))),
    ]));
    let topics = broker.call(socket, &topics, 12).topics;
    assert_eq!(topics[0].partitions.len(), 3);

    broker.world.crash(true);
    broker.boot(2);
    let socket = broker.connect();
    let again = heartbeat(
        &mut broker,
        socket,
        &heartbeat_request("a", response.member_epoch, &tasks),
    );
    assert_eq!(
        (again.error_code, again.member_epoch),
        (0, response.member_epoch)
    );
    assert_eq!(again.active_tasks, None);
    let shown = described(&mut broker, socket);
    assert_eq!(
        (shown.error_code, shown.group_state.as_str()),
        (0, "Stable")
    );
    assert_eq!(shown.members[0].assignment.active_tasks, tasks);
    let topology = shown.topology.and_then(|topology| topology.subtopologies);
    let counting = &topology.expect("subtopologies")[1];
    assert_eq!(counting.state_changelog_topics[0].partitions, 3);
    let listed = broker.call(socket, &ListGroupsRequest::default(), 5).groups;
    let kind = (
        listed[0].group_type.as_str(),
        listed[0].protocol_type.as_str(),
    );
    assert_eq!(kind, ("streams", "streams"));
}

#[test]
fn a_heartbeat_response_explains_a_rejection_or_missing_tasks() {
    let mut broker = Broker::start(1);
    groups::find_coordinator(&mut broker);
    let socket = broker.connect();
    broker.create_topic("lines", 1);
    let with = |topology: Topology| StreamsGroupHeartbeatRequest {
        topology: Some(topology),
        ..join_request("a")
    };
    let mut internal = topology("compact");
    internal.subtopologies[0].source_topics = vec![text("__consumer_offsets")];
    let mut by_pattern = topology("compact");
    by_pattern.subtopologies[0].source_topic_regex = vec![text(".*")];

    for (request, code) in [
        (heartbeat_request("a", 4, &[]), ErrorCode::GroupIdNotFound),
        (join_request(""), ErrorCode::InvalidRequest),
        (with(internal), ErrorCode::StreamsInvalidTopology),
        (with(by_pattern), ErrorCode::InvalidRequest),
    ] {
        let refused = heartbeat(&mut broker, socket, &request);
        assert_eq!(refused.error_code, code.code(), "{request:?}");
        assert!(refused.error_message.is_some_and(|why| !why.is_empty()));
    }

    let response = heartbeat(&mut broker, socket, &with(topology("never")));
    let statuses = response.status.expect("why it has no tasks");
    let mut details = statuses.iter().map(|status| status.status_detail.as_str());
    let is_reported = details.any(|detail| detail.contains("Creation failed: counts ("));
    assert!(is_reported, "{statuses:?}");
}
