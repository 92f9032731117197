//! Tests that consumer group members keep their membership through a coordinator failover.

use super::Cluster;
pub use simulator::cluster::members::*;
use thalweg_base::Span;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::*;

/// Takes the coordinator's node down, and asserts that heartbeats continue without a rebalance.
fn check(seed: u64, take_down: impl Fn(&mut Cluster, usize)) {
    let mut cluster = Cluster::formed(seed);
    let first = cluster.coordinator(0).expect("the group has one");
    cluster.until("it is ready", |cluster| {
        let request = ListGroupsRequest::default();
        cluster.call(first, &request, 3).error_code == 0
    });
    let (members, generation) = cluster.join(first);

    take_down(&mut cluster, first);

    let other = (first + 1) % super::NODES;
    for member in members {
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(group())
            .with_member_id(member.clone())
            .with_generation_id(generation);
        cluster.until("another coordinates the group", |cluster| {
            let Some(node) = cluster.coordinator(other).filter(|node| *node != first) else {
                return false;
            };
            let response = cluster.call_within(Span::seconds(1), node, &heartbeat, 3);
            let code = response.map(|it| ErrorCode::from_i16(it.error_code).expect("known"));
            let retriable = [
                ErrorCode::NotCoordinator,
                ErrorCode::CoordinatorNotAvailable,
                ErrorCode::CoordinatorLoadInProgress,
            ];
            assert!(
                code.is_none_or(|code| code == ErrorCode::None || retriable.contains(&code)),
                "{code:?}"
            );
            code == Some(ErrorCode::None)
        });
    }
    let describe = DescribeGroupsRequest::default().with_groups(vec![group()]);
    cluster.until("the group is as it was", |cluster| {
        let Some(node) = cluster.coordinator(other) else {
            return false;
        };
        let response = cluster.call(node, &describe, 3).groups.remove(0);
        response.group_state.as_str() == "Stable" && response.members.len() == 2
    });
}

#[test]
fn members_stay_when_the_coordinators_node_shuts_down() {
    check(81, |cluster, node| {
        cluster.stop(node);
        cluster.until("it ends", |cluster| !cluster.is_up(node));
    });
}

#[test]
fn members_stay_when_the_coordinators_node_is_killed() {
    check(82, Cluster::kill);
}
