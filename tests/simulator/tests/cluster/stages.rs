//! The stages of Produce requests to a replicated partition.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::stages::{BRIEF, assert_spent, take_reports, take_slowest};
use simulator::broker::{batch_of, create_topic_request, produce_of};
use thalweg_base::Span;
use thalweg_base::stages::{SlowRequest, Stage};
use thalweg_runtime::sim::LinkSpeed;

const DELAY: Span = Span::millis(80);

/// Delays what the leader sends to one follower, and returns the stages of one Produce.
fn produce_with_slow_follower(cluster: &mut Cluster, topic: &str, acks: i16) -> SlowRequest {
    let leader = cluster.leader(0, topic, 0).expect("it is led");
    let request = produce_of(topic, 0, acks, batch_of(b"x"));
    cluster.call(leader, &request, 9);
    cluster.advance(Span::millis(100));
    take_reports(cluster.net.world(leader));
    let slow = LinkSpeed {
        delay: DELAY,
        connection_delay_max: Span(0),
        bytes_per_second: None,
    };
    cluster.net.set_link(leader, (leader + 1) % NODES, slow);

    let response = cluster.call(leader, &request, 9);

    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    cluster.advance(BRIEF);
    let mut slowest = take_slowest(cluster.net.world(leader));
    assert_eq!(slowest.len(), 1, "{slowest:?}");
    slowest.remove(0)
}

#[test]
fn a_slow_follower_shows_in_replicas_of_flushed_and_relaxed_topics() {
    for configs in [&[][..], &[("flush.ms", "1000")]] {
        let mut cluster = Cluster::formed(511);
        cluster.call(0, &create_topic_request(TOPIC, 1, configs), 7);
        cluster.advance(Span::seconds(1));

        let request = produce_with_slow_follower(&mut cluster, TOPIC, -1);

        assert_spent(&request, Stage::Replicas, DELAY);
        assert!(request.stages[Stage::Disk] > Span(0), "{request:?}");
    }
}

#[test]
fn a_request_with_acks_1_spends_no_time_in_replicas() {
    let (mut cluster, _) = with_topic(512);

    let request = produce_with_slow_follower(&mut cluster, TOPIC, 1);

    assert_eq!(request.stages[Stage::Replicas], Span(0));
    assert!(request.total < BRIEF, "{request:?}");
}
