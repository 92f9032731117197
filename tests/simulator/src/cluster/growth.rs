//! Tests that a single node with data stays fully available while it grows into a cluster of three,
//! whatever the new nodes do.

use super::clients::{Committer, Producer};
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use crate::broker::{create_topic_request, name};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::QuorumLog;
use thalweg_shard::testing::Controller;
use thalweg_shard::testing::ListenState;
use thalweg_wire::messages::DeleteTopicsRequest;

impl Cluster {
    /// Runs node 0 standalone for a while, then restarts it as the first of three.
    fn of_a_single_node(seed: u64) -> Self {
        let mut cluster = Self::down(seed, 1);
        cluster.boot_as(0, false);
        cluster.advance(Span::seconds(1));
        cluster.create_topic(0, TOPIC, 1);
        cluster.kill(0);
        cluster.boot(0);
        cluster
    }

    fn until_ready(&mut self) {
        self.until("the node is ready", |cluster| {
            let machine = cluster.net.world(0).machine(ShardId::ZERO);
            machine.is_some_and(|it| it.parts().clients.listeners.state == ListenState::Listening)
        });
    }

    /// Asserts that node 0 serves topic creation and deletion, produces and offset commits.
    #[track_caller]
    fn assert_serves_alone(&mut self, what: &str) {
        let random = || Random::with_seed(9);
        let new = format!("made-{what}");
        self.until_ready();
        // By default it would have three replicas, and there are not as many nodes.
        let mut request = create_topic_request(&new, 2, &[]);
        request.topics[0].replication_factor = 1;
        let created = self.call(0, &request, 7);
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
        for topic in [TOPIC, &new] {
            let mut producer = Producer::new(topic, 0, random());
            self.until("an idempotent producer writes", |cluster| {
                producer.step(cluster);
                producer.acked >= 3
            });
        }
        let mut committer = Committer::new(TOPIC, what, random());
        self.until("a group commits", |cluster| {
            committer.step(cluster);
            committer.acked >= 3
        });
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name(&new)]);
        let deleted = self.call(0, &request, 5);
        assert_eq!(deleted.responses[0].error_code, 0, "{deleted:?}");
    }
}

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
