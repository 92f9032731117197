//! Links between nodes: how soon they are there, and planted bugs below them, which the check of a
//! whole cluster must find.

use super::{Cluster, replicas};
use crate::base::{NodeId, ShardId, Span};
use crate::runtime::sim::Plant;

/// A node that dials both others starts again. What the check then says, if it finds a fault.
fn finding(plant: Option<Plant>) -> Option<String> {
    let mut cluster = Cluster::formed(121);
    cluster.net.world(0).set_plant(plant);
    cluster.kill(0);
    cluster.until("the node is missed", |cluster| !cluster.is_whole());
    cluster.boot(0);

    replicas::finding(|| cluster.until("the cluster is whole", Cluster::is_whole))
}

#[test]
fn a_link_that_is_not_told_of_or_brings_bytes_of_another_leaves_the_cluster_in_pieces() {
    assert_eq!(finding(None), None);

    for plant in [Plant::DialsLost, Plant::BytesOfAnother] {
        let found = finding(Some(plant)).unwrap_or_else(|| panic!("{plant:?} was not caught"));
        assert!(found.contains("never: the cluster is whole"), "{found}");
    }
}

/// It gets partitions back at once, and their records would wait for the follower that dials later.
#[test]
fn a_node_that_is_back_by_the_metadata_is_dialled_without_the_usual_pause() {
    let back = NodeId(2);
    for seed in 0..8 {
        let mut cluster = Cluster::formed(seed);
        cluster.kill(2);
        cluster.pass(Span::millis(1_000 + 13 * seed));
        cluster.boot(2);

        cluster.until("both know that it is back", |cluster| {
            (0..2).all(|node| cluster.metadata(node).is_some_and(|it| it.is_there(back)))
        });
        cluster.pass(Span::millis(10));

        for node in 0..2 {
            let machine = cluster.net.world(node).machine(ShardId::ZERO);
            let nodes = machine.and_then(|it| it.nodes.as_ref()).expect("it is up");
            let link = nodes.peers.contact(back).and_then(|it| it.link);
            assert!(link.is_some(), "seed {seed}: node {node}");
        }
    }
}
