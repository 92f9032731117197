//! Tests that a group id belongs to only one group type.

use super::groups::{commit_of, find_coordinator, join_of};
use super::shares::{Member, heartbeat_of, one, produce};
use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::list_groups_response::ListedGroup;

const REFUSED: ErrorCode = ErrorCode::GroupIdNotFound;

/// Starts a broker with a topic and `__consumer_offsets`.
fn start() -> (Broker, SocketId) {
    let mut broker = Broker::start_with(2, |config| {
        config.groups.initial_rebalance_delay_ms = 0;
    });
    broker.create_topic("t", 1);
    find_coordinator(&mut broker);
    let socket = broker.connect();
    (broker, socket)
}

fn listed(broker: &mut Broker) -> Vec<(String, String)> {
    let socket = broker.connect();
    let groups = broker.call(socket, &ListGroupsRequest::default(), 5).groups;
    let pair = |one: ListedGroup| (one.group_id.0.to_string(), one.group_type.to_string());
    groups.into_iter().map(pair).collect()
}

fn pair(id: &str, kind: &str) -> (String, String) {
    (id.to_owned(), kind.to_owned())
}

fn delete(broker: &mut Broker, socket: SocketId) -> i16 {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("g"))]);
    broker.call(socket, &request, 2).results[0].error_code
}

fn commit(broker: &mut Broker, socket: SocketId) -> i16 {
    let code = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
    let request = commit_of("g", "t", &[(0, 1)]);
    code(&call_when_loaded(broker, socket, &request, 8, code))
}

#[test]
fn other_group_types_cannot_use_the_id_of_a_share_group() {
    let (mut broker, mut socket) = start();
    Member::join(&mut broker, "a");

    for _ in 0..2 {
        let joining = consumer_groups::join_request("c");
        let response = consumer_groups::heartbeat(&mut broker, socket, &joining);
        assert_eq!(response.error_code, REFUSED.code());
        let joined = broker.call(socket, &join_of("g", &text(""), 5), 5);
        let code = ErrorCode::InconsistentGroupProtocol.code();
        assert_eq!(joined.error_code, code);
        assert_eq!(commit(&mut broker, socket), REFUSED.code());
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text("g"))]);
        let described = broker.call(socket, &request, 6).groups.remove(0);
        let message = described.error_message.as_deref();
        assert_eq!(message, Some("Group 'g' is not a classic group."));
        assert_eq!(listed(&mut broker), [pair("g", "share")]);

        broker.world.crash(true);
        broker.boot(2);
        socket = broker.connect();
    }

    assert_eq!(delete(&mut broker, socket), 0);
    assert_eq!(listed(&mut broker), []);
    assert_eq!(commit(&mut broker, socket), 0);
}

#[test]
fn a_share_group_does_not_get_the_id_of_another_group() {
    let (mut broker, socket) = start();
    assert_eq!(commit(&mut broker, socket), 0);

    let mut refused = ShareGroupHeartbeatResponse::default();
    for _ in 0..1_000 {
        refused = broker.call(socket, &heartbeat_of("a"), 1);
        if refused.error_code == REFUSED.code() {
            break;
        }
        broker.advance(Span::millis(10));
    }

    let message = refused.error_message.as_deref();
    assert_eq!(
        message,
        Some("Group 'g' is not a share group."),
        "{refused:?}"
    );
    assert_eq!(listed(&mut broker), [pair("g", "classic")]);
    assert_eq!(delete(&mut broker, socket), 0);
    Member::join(&mut broker, "a");
    assert_eq!(listed(&mut broker), [pair("g", "share")]);
}

#[test]
fn two_groups_that_share_an_id_from_an_older_version_both_keep_working() {
    let (mut broker, mut socket) = start();
    // Older versions claimed no ids, and a fetch without a heartbeat does not either.
    let other = GroupId(text("other"));
    broker.call(socket, &heartbeat_of("a").with_group_id(other), 1);
    broker.advance(Span::seconds(1));
    let mut non_member = Member::unjoined(&mut broker, "a");
    assert_eq!(non_member.values(&mut broker, &[]), []);
    assert_eq!(commit(&mut broker, socket), 0);

    for round in 1..3 {
        produce(&mut broker, &["1"]);
        let mut member = Member::join(&mut broker, "a");
        // The previous round's records were never accepted, so they are delivered again.
        let values = member.values(&mut broker, &[]);
        assert_eq!(values, vec![one("1", 1); round]);
        assert_eq!(commit(&mut broker, socket), 0);
        let mut all = listed(&mut broker);
        all.retain(|(id, _)| id == "g");
        assert_eq!(all, [pair("g", "share"), pair("g", "classic")]);
        broker.world.crash(true);
        broker.boot(2);
        socket = broker.connect();
    }
}
