//! Tests of a follower that cannot store what its leader sends, because its segments are smaller.

use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::create_topic_request;
use thalweg_base::liveness::FOLLOWER_TIMEOUT;
use thalweg_base::scale::scale_down;
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_runtime::sim::{LinkSpeed, logged};
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;

/// The node with small segments.
const SMALL: usize = 2;
const BATCH_BYTES: usize = 400_000;

/// Returns a healthy cluster with a topic, and the topic's leader. The batch takes 200 ms to reach
/// `SMALL`, so that each attempt to send it outlasts a tick of the leader.
fn with_small_follower() -> (Cluster, usize) {
    scale_down(Some(false));
    let mut cluster = Cluster::down(811, 1);
    let usual = cluster.journal;
    (0..SMALL).for_each(|node| cluster.boot(node));
    cluster.journal.segment_bytes = ByteCount::kib(256);
    cluster.journal.chunk_bytes = ByteCount::kib(64);
    cluster.boot(SMALL);
    cluster.journal = usual;
    cluster.until_healthy();
    let mut request = create_topic_request(TOPIC, -1, &[]);
    let brokers = (0..NODES as u16).map(|node| NodeId(node).broker_id().into());
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(brokers.collect());
    request.topics[0].assignments = vec![replicas];
    assert_eq!(cluster.call(0, &request, 7).topics[0].error_code, 0);
    cluster.until("all know the topic", |cluster| {
        (0..NODES).all(|node| cluster.leader(node, TOPIC, 0).is_some())
    });
    let leader = cluster.leader(0, TOPIC, 0).expect("it is led");
    assert_ne!(leader, SMALL);
    let speed = LinkSpeed {
        bytes_per_second: Some(2_000_000),
        ..LinkSpeed::default()
    };
    cluster.net.set_link(leader, SMALL, speed);
    cluster.produce("before");
    (cluster, leader)
}

/// Counts the log reconciliations that `SMALL` completes for the topic within `span`.
fn attempts_within(cluster: &mut Cluster, span: Span) -> usize {
    let set = cluster.place(TOPIC, 0).set.expect("it is replicated");
    let (end, mut waits) = (cluster.net.now() + span, Vec::new());
    while cluster.net.now() < end {
        let shard = cluster.net.world(SMALL).machine(ShardId::ZERO);
        let nodes = shard.and_then(|it| it.parts().cluster).expect("it is up");
        waits.push(nodes.replicator.awaits_leader(set));
        cluster.advance(Span::millis(5));
    }
    waits.windows(2).filter(|it| it[0] && !it[1]).count()
}

#[test]
fn a_follower_that_cannot_store_a_batch_leaves_the_isr_and_is_retried_rarely() {
    let (mut cluster, leader) = with_small_follower();
    let large = ".".repeat(BATCH_BYTES);

    let lines = logged(|| {
        let within = Span(FOLLOWER_TIMEOUT.0 + Span::seconds(1).0);
        assert_eq!(cluster.produce_within(within, leader, &large), Some(0));
    });
    cluster.advance(Span::seconds(60));
    let attempts = attempts_within(&mut cluster, Span::seconds(30));
    let small = cluster.produce_within(Span::millis(200), leader, "after");

    let reason = "a batch is larger than the segments";
    assert!(lines.iter().any(|it| it.contains(reason)), "{lines:?}");
    assert!((2..=4).contains(&attempts), "{attempts} attempts");
    assert_eq!(small, Some(0));
    assert!(!cluster.is_healthy());

    cluster.kill(SMALL);
    cluster.wipe(SMALL);
    cluster.boot(SMALL);
    cluster.until_healthy();
    cluster.check_everywhere(&["before", &large, "after"]);
    scale_down(None);
}
