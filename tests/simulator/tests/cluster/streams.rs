//! Tests that a streams group keeps its members and tasks through a coordinator failover.

use super::{Cluster, NODES};
use simulator::broker::streams::{count, heartbeat_request, join_request};
use simulator::broker::text;
use thalweg_base::Span;
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::FindCoordinatorRequest;
use thalweg_wire::streams::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

/// Returns the group's coordinator according to any running node, if it is up.
fn coordinator(cluster: &mut Cluster) -> Option<usize> {
    let up = (0..NODES).find(|node| cluster.is_up(*node))?;
    let found = FindCoordinatorRequest::default().with_key(text("g"));
    cluster.call(up, &found, 1);
    let leader = cluster.leader(up, OFFSETS_TOPIC, partition_of("g", 50))?;
    cluster.is_up(leader).then_some(leader)
}

/// Sends a heartbeat, retrying until a coordinator accepts it.
fn heartbeat(
    cluster: &mut Cluster,
    request: &StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let retriable = [
        ErrorCode::NotCoordinator,
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::CoordinatorNotAvailable,
    ];
    for _ in 0..1_000 {
        if let Some(node) = coordinator(cluster) {
            let response = cluster.call(node, request, 1);
            if retriable
                .iter()
                .all(|code| code.code() != response.error_code)
            {
                return response;
            }
        }
        cluster.advance(Span::millis(20));
    }
    panic!("nobody coordinates the group");
}

#[test]
fn an_application_keeps_its_tasks_when_its_coordinator_dies() {
    let mut cluster = Cluster::formed(1);
    cluster.create_topic(0, "lines", 3);
    let first = heartbeat(&mut cluster, &join_request("a"));
    assert_eq!((first.error_code, first.member_epoch), (0, 1), "{first:?}");
    cluster.advance(Span::seconds(4));
    let assigned = heartbeat(&mut cluster, &heartbeat_request("a", 1, &[]));
    let tasks = assigned.active_tasks.expect("tasks");
    assert_eq!(count(&tasks), 6, "{tasks:?}");

    let before = coordinator(&mut cluster).expect("it is there");
    cluster.kill(before);

    let again = heartbeat(
        &mut cluster,
        &heartbeat_request("a", assigned.member_epoch, &tasks),
    );
    assert_eq!(
        (again.error_code, again.member_epoch),
        (0, assigned.member_epoch)
    );
    assert_eq!(again.active_tasks, None);
    assert_ne!(coordinator(&mut cluster), Some(before));
}
