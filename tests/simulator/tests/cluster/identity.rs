//! Tests of node identity: a cluster node started without its peers, and a copied data directory.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES, SPARE_MACHINE};
use thalweg_base::Span;
use thalweg_base::liveness::REJECTED_MAX;
use thalweg_runtime::sim::logged;
use thalweg_shard::ShardError;

#[test]
fn a_node_of_a_cluster_does_not_start_alone_and_loses_nothing_by_the_attempt() {
    let (mut cluster, _) = with_topic(101);
    cluster.produce("one");
    for node in 0..NODES {
        cluster.kill(node);

        let refused = cluster.boot_at(node, node, false);

        let message = refused.expect_err("the node is clustered").to_string();
        let missing = "--peers 0@node-0:9192,1@node-1:9192,2@node-2:9192";
        assert!(message.contains(missing), "{message}");
        cluster.boot(node);
        cluster.until_healthy();
    }
    cluster.check_everywhere(&["one"]);
}

/// Earlier versions allowed a cluster node to start standalone.
#[test]
fn a_node_that_ran_standalone_cannot_rejoin_with_its_data() {
    let (mut cluster, _) = with_topic(102);
    cluster.advance(Span::seconds(1));
    cluster.kill(0);
    cluster.change_stored_metadata(0);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, "alone", 1);
    cluster.kill(0);

    let refused = cluster.boot_at(0, 0, true);

    assert!(matches!(refused, Err(ShardError::Strayed)), "{refused:?}");
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    let metadata = cluster.metadata(0).expect("it is up");
    assert!(metadata.topic("alone").is_some());
    cluster.kill(0);
    cluster.wipe(0);
    cluster.boot(0);
    cluster.until_healthy();
}

/// An operator tries clustering and then reverts it.
#[test]
fn a_node_that_no_peer_has_joined_can_run_standalone_and_cluster_later() {
    let mut cluster = Cluster::down(103, 1);
    cluster.boot_as(1, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(1, "first", 1);
    for is_clustered in [true, false, true, false] {
        cluster.kill(1);
        cluster.boot_as(1, is_clustered);
        cluster.until("it serves", |cluster| {
            cluster.leader(1, "first", 0) == Some(1)
        });
        cluster.advance(Span::seconds(1));
    }
    cluster.create_topic(1, TOPIC, 1);
    cluster.kill(1);

    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    for topic in ["first", TOPIC] {
        assert_eq!(cluster.leader(0, topic, 0), Some(1), "{topic}");
    }
}

/// Starts a copy of a running node. Returns true if the original stays registered until the copy
/// exits or has tried for long.
fn survives_its_copy(node: usize) -> bool {
    let (mut cluster, _) = with_topic(104);
    cluster.produce("one");
    while cluster.controller_node() == node {
        // A controller would never fence itself, so move that role away.
        cluster.kill(node);
        cluster.boot(node);
        cluster.until_healthy();
    }
    cluster.may_exit.push(SPARE_MACHINE);
    let original = cluster.incarnation(node);
    cluster.start_copy(node);
    for step in 0..2 * REJECTED_MAX.0 / Span::millis(50).0 {
        if step % 16 == 7 {
            // After a link reset, the copy may be the first to dial.
            let other = (node + 1 + step as usize / 16 % 2) % NODES;
            cluster.net.reset(node, other);
        }
        cluster.advance(Span::millis(50));
        if cluster.incarnation(node) != original {
            return false;
        }
    }
    assert!(cluster.exit_codes.contains_key(&SPARE_MACHINE));
    cluster.until_healthy();
    cluster.produce("two");
    cluster.check_everywhere(&["one", "two"]);
    true
}

#[test]
fn a_copy_of_a_data_directory_never_replaces_a_live_node() {
    for node in 0..NODES {
        assert!(survives_its_copy(node), "node {node} was replaced");
    }
}

#[test]
fn a_copy_that_runs_beside_its_node_is_logged() {
    let (mut cluster, _) = with_topic(104);
    cluster.may_exit.push(SPARE_MACHINE);

    let lines = logged(|| {
        cluster.start_copy(0);
        cluster.advance(REJECTED_MAX);
    });

    let is_reported = |line: &String| line.contains("rejected a second process with this node id");
    assert!(lines.iter().any(is_reported), "{lines:?}");
}

/// A restarted peer knows neither incarnation, and the copy may contact it first.
#[test]
fn a_restarted_peer_does_not_mistake_the_copy_for_the_node() {
    for other in [1, 2] {
        let (mut cluster, _) = with_topic(105);
        cluster.may_exit.push(SPARE_MACHINE);
        let original = cluster.incarnation(0);
        cluster.start_copy(0);
        cluster.advance(Span::seconds(1));

        cluster.kill(other);
        cluster.boot(other);
        cluster.until_healthy();

        assert_eq!(cluster.incarnation(0), original);
        cluster.advance(Span(2 * REJECTED_MAX.0));
        assert!(
            cluster.exit_codes.contains_key(&SPARE_MACHINE),
            "the copy still tries"
        );
        assert_eq!(cluster.incarnation(0), original);
    }
}
