//! Tests of how soon links come up, and that the health check catches bugs planted below them.

use super::{Cluster, replicas};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_runtime::sim::Plant;

/// Restarts the node that dials both others. Returns the health check's failure message, if any.
fn restart_failure(plant: Option<Plant>) -> Option<String> {
    let mut cluster = Cluster::formed(121);
    cluster.net.world(0).set_plant(plant);
    cluster.kill(0);
    cluster.until("the node is down", |cluster| !cluster.is_healthy());
    cluster.boot(0);

    replicas::panic_message(|| cluster.until("the cluster is healthy", Cluster::is_healthy))
}

#[test]
fn lost_dial_events_or_misrouted_bytes_keep_the_cluster_unhealthy() {
    assert_eq!(restart_failure(None), None);

    for plant in [Plant::DialsLost, Plant::BytesOfAnother] {
        let found =
            restart_failure(Some(plant)).unwrap_or_else(|| panic!("{plant:?} was not caught"));
        assert!(found.contains("never: the cluster is healthy"), "{found}");
    }
}

/// The node regains leadership at once, and its writes would wait for a follower that dials late.
#[test]
fn a_node_that_registers_again_is_dialled_without_backoff() {
    let back = NodeId(2);
    for seed in 0..8 {
        let mut cluster = Cluster::formed(seed);
        cluster.kill(2);
        cluster.advance(Span::millis(1_000 + 13 * seed));
        cluster.boot(2);

        cluster.until("both know that it is back", |cluster| {
            (0..2).all(|node| cluster.metadata(node).is_some_and(|it| it.is_live(back)))
        });
        cluster.advance(Span::millis(10));

        for node in 0..2 {
            let machine = cluster.net.world(node).machine(ShardId::ZERO);
            let nodes = machine.and_then(|it| it.parts().cluster).expect("it is up");
            let link = nodes.peers.contact(back).and_then(|it| it.link);
            assert!(link.is_some(), "seed {seed}: node {node}");
        }
    }
}
