//! A single node with data becomes the first of three: whatever the newcomers do meanwhile, it goes
//! on with all that it did alone.

use super::clients::{Committer, Producer};
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use crate::base::random::Random;
use crate::base::{NodeId, ShardId, Span};
use crate::cluster::QuorumLog;
use crate::shard::clients::listeners::ListenState;
use crate::shard::metadata::controller::Controller;
use crate::shard::tests::{creation, name};
use crate::wire::messages::DeleteTopicsRequest;

impl Cluster {
    /// Node 0 was alone for a while, and starts as the first of three.
    fn of_a_single_node(seed: u64) -> Self {
        let mut cluster = Self::down(seed, 1);
        cluster.boot_as(0, false);
        cluster.pass(Span::seconds(1));
        cluster.create_topic(0, TOPIC, 1);
        cluster.kill(0);
        cluster.boot(0);
        cluster
    }

    fn until_ready(&mut self) {
        self.until("the node is ready", |cluster| {
            let machine = cluster.net.world(0).machine(ShardId::ZERO);
            machine.is_some_and(|it| it.clients.listeners.state == ListenState::Listening)
        });
    }

    /// Does everything that a client of a single node can do.
    #[track_caller]
    fn is_served_alone(&mut self, what: &str) {
        let random = || Random::with_seed(9);
        let new = format!("made-{what}");
        self.until_ready();
        // By default it would have three replicas, and there are not as many nodes.
        let mut request = creation(&new, 2, &[]);
        request.topics[0].replication_factor = 1;
        let made = self.ask(0, &request, 7);
        assert_eq!(made.topics[0].error_code, 0, "{made:?}");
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
        let deleted = self.ask(0, &request, 5);
        assert_eq!(deleted.responses[0].error_code, 0, "{deleted:?}");
    }
}

/// Node 1 is there for three seconds. Returns whether node 0 decides after that.
fn lose_a_newcomer(cluster: &mut Cluster, is_hasty: bool) -> bool {
    cluster.until_ready();
    let machine = cluster.net.world(0).machine(ShardId::ZERO);
    let nodes = machine.and_then(|machine| machine.nodes.as_ref());
    nodes
        .expect("it is one of several")
        .growth
        .is_hasty
        .set(is_hasty);
    cluster.boot(1);
    cluster.until("the newcomer is there", |cluster| {
        let known = cluster.metadata(0);
        known.is_some_and(|known| known.is_there(NodeId(1)))
    });
    cluster.pass(Span::seconds(3));
    cluster.kill(1);
    cluster.pass(Span::seconds(3));
    let machine = cluster.net.world(0).machine(ShardId::ZERO);
    let controller = machine.and_then(|machine| machine.controller.as_ref());
    let quorum = controller.and_then(Controller::seen_quorum);
    quorum.is_some_and(QuorumLog::decides)
}

#[test]
fn a_newcomer_that_comes_and_goes_takes_nothing_from_a_single_node() {
    let mut cluster = Cluster::of_a_single_node(91);
    cluster.is_served_alone("before");

    assert!(lose_a_newcomer(&mut cluster, false));

    cluster.is_served_alone("after");
    cluster.kill(0);
    cluster.boot(0);
    cluster.is_served_alone("again");
    (1..NODES).for_each(|node| cluster.boot(node));
    cluster.until_whole();
}

#[test]
fn a_vote_that_is_given_at_once_would_take_the_single_node_down() {
    let mut cluster = Cluster::of_a_single_node(92);

    assert!(!lose_a_newcomer(&mut cluster, true));
}

/// Both are there, and neither is in the quorum yet.
#[test]
fn a_single_node_serves_beside_newcomers_and_without_them() {
    let mut cluster = Cluster::of_a_single_node(93);
    cluster.until_ready();
    (1..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the newcomers are there", |cluster| {
        let known = cluster.metadata(0).expect("it is up");
        (0..NODES).all(|node| known.is_there(NodeId(node as u16)))
    });
    cluster.pass(Span::seconds(5));

    (1..NODES).for_each(|node| cluster.kill(node));
    // Until they are given up, a new topic may be on one of them.
    cluster.pass(Span::seconds(1));

    cluster.is_served_alone("after");
}

/// They have nothing to lose, and are ready at once.
#[test]
fn three_empty_nodes_all_vote_within_seconds() {
    let mut cluster = Cluster::start(94);
    let begun = cluster.net.now();

    cluster.until_whole();

    let waited = cluster.net.now().since(begun);
    assert!(waited < Span::seconds(5), "{waited:?}");
}

#[test]
fn a_new_cluster_takes_a_topic_for_all_nodes_as_soon_as_any_node_serves() {
    for seed in 0..4 {
        let mut cluster = Cluster::start(seed);
        let mut serving = None;
        cluster.until("a node serves", |cluster| {
            serving = (0..NODES).find(|node| {
                let shard = cluster.net.world(*node).machine(ShardId::ZERO);
                shard.is_some_and(|it| it.clients.listeners.state == ListenState::Listening)
            });
            serving.is_some()
        });
        let serving = serving.expect("a node");

        let known = cluster.metadata(serving).expect("metadata");
        assert_eq!(known.nodes().len(), NODES, "seed {seed}");
        cluster.create_topic(serving, "first", 1);
    }
}
