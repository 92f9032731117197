//! Tests that a single node with data stays fully available while it grows into a cluster of three,
//! whatever the new nodes do.

use super::{Cluster, NODES};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::QuorumLog;
use thalweg_shard::testing::Controller;
use thalweg_shard::testing::ListenState;

/// Runs node 1 for three seconds and kills it. Returns whether node 0 can still commit metadata.
fn add_and_kill_a_node(cluster: &mut Cluster) -> bool {
    cluster.until_ready();
    cluster.boot(1);
    cluster.until("the new node is live", |cluster| {
        let metadata = cluster.metadata(0);
        metadata.is_some_and(|metadata| metadata.is_live(NodeId(1)))
    });
    cluster.advance(Span::seconds(3));
    cluster.kill(1);
    cluster.advance(Span::seconds(3));
    let machine = cluster.net.world(0).machine(ShardId::ZERO);
    let controller = machine.and_then(|machine| machine.parts().controller);
    let quorum = controller.and_then(Controller::quorum_ref);
    quorum.is_some_and(QuorumLog::is_active_controller)
}

#[test]
fn a_new_node_that_joins_and_dies_leaves_a_single_node_available() {
    let mut cluster = Cluster::of_a_single_node(91);
    cluster.assert_serves_alone("before");

    assert!(add_and_kill_a_node(&mut cluster));

    cluster.assert_serves_alone("after");
    cluster.kill(0);
    cluster.boot(0);
    cluster.assert_serves_alone("again");
    (1..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
}

/// Both new nodes are registered, and neither is a voter yet.
#[test]
fn a_single_node_survives_the_loss_of_both_new_nodes() {
    let mut cluster = Cluster::of_a_single_node(93);
    cluster.until_ready();
    (1..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the new nodes are live", |cluster| {
        let metadata = cluster.metadata(0).expect("it is up");
        (0..NODES).all(|node| metadata.is_live(NodeId(node as u16)))
    });
    cluster.advance(Span::seconds(5));

    (1..NODES).for_each(|node| cluster.kill(node));
    // Until the dead nodes are fenced, a new topic may be placed on one of them.
    cluster.advance(Span::seconds(1));

    cluster.assert_serves_alone("after");
}

/// Empty nodes have no data at risk, so they are promoted without delay.
#[test]
fn three_empty_nodes_all_vote_within_seconds() {
    let mut cluster = Cluster::start(94);
    let start = cluster.net.now();

    cluster.until_healthy();

    let waited = cluster.net.now().since(start);
    assert!(waited < Span::seconds(5), "{waited:?}");
}

#[test]
fn a_new_cluster_accepts_a_replicated_topic_as_soon_as_any_node_serves() {
    for seed in 0..4 {
        let mut cluster = Cluster::start(seed);
        let mut serving = None;
        cluster.until("a node serves", |cluster| {
            serving = (0..NODES).find(|node| {
                let shard = cluster.net.world(*node).machine(ShardId::ZERO);
                shard.is_some_and(|it| it.parts().clients.listeners.state == ListenState::Listening)
            });
            serving.is_some()
        });
        let serving = serving.expect("a node");

        let metadata = cluster.metadata(serving).expect("metadata");
        assert_eq!(metadata.nodes().len(), NODES, "seed {seed}");
        cluster.create_topic(serving, "first", 1);
    }
}
