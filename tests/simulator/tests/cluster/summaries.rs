//! Tests of the summaries that the nodes' consoles exchange.

use super::group_lag::Observers;
use super::{Cluster, NODES};
pub use simulator::cluster::summaries::*;
use thalweg_base::Span;
use thalweg_base::limits::SUMMARY_BYTES_MAX;

fn observed(seed: u64) -> (Cluster, Observers) {
    let mut cluster = Cluster::down_with(seed, [2, 1, 3]);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let mut observers = Observers::new(NODES);
    observers.read(&mut cluster);
    (cluster, observers)
}

/// Lets each node share the largest summary. Returns whose summaries each node reports.
fn exchange(cluster: &mut Cluster, observers: &mut Observers, number: u32) -> Vec<Vec<usize>> {
    for node in 0..NODES {
        share(
            cluster,
            node,
            summary_of(node, number, SUMMARY_BYTES_MAX.as_usize()),
        );
    }
    cluster.advance(Span::seconds(1));
    observers.read(cluster);
    let received = observers.0.iter_mut().map(|observer| {
        let summaries = observer.others.summaries.drain(..);
        let summaries = summaries.map(|it| read_summary(&it));
        summaries
            .filter(|it| it.1 == number)
            .map(|it| it.0)
            .collect()
    });
    received.collect()
}

#[test]
fn summaries_reach_the_other_nodes_before_and_after_a_restart() {
    let (mut cluster, mut observers) = observed(811);
    let all = [[1, 2], [0, 2], [0, 1]];
    assert_eq!(exchange(&mut cluster, &mut observers, 1), all);

    cluster.kill(2);
    let found = exchange(&mut cluster, &mut observers, 2);
    assert_eq!(found, [vec![1], vec![0], vec![]]);

    cluster.boot(2);
    cluster.until_healthy();
    let found = exchange(&mut cluster, &mut observers, 3);
    assert_eq!(found, [vec![1, 2], vec![0, 2], vec![]], "it had no reader");
    assert_eq!(exchange(&mut cluster, &mut observers, 4), all);
}

#[test]
fn summaries_do_not_pile_up_for_a_link() {
    let (mut cluster, mut observers) = observed(812);

    // No turn comes between them, so the link sends none meanwhile.
    for number in 0..100 {
        share(
            &mut cluster,
            0,
            summary_of(0, number, SUMMARY_BYTES_MAX.as_usize()),
        );
    }
    cluster.advance(Span::seconds(1));
    observers.read(&mut cluster);

    let newest: Vec<_> = observers.0[1]
        .others
        .summaries
        .iter()
        .map(read_summary)
        .collect();
    assert!(matches!(newest[..], [(0, ..=32)]), "{newest:?}");
    assert_eq!(exchange(&mut cluster, &mut observers, 100)[1], [0, 2]);
}

#[test]
fn every_node_reports_the_shape_of_a_replicated_topic() {
    let (mut cluster, mut observers) = observed(814);

    cluster.create_topic(0, "t", 5);
    cluster.advance(Span::seconds(2));
    observers.read(&mut cluster);

    for observer in &observers.0 {
        let shape = &observer.others.shapes["t"];
        assert_eq!((shape.partitions, shape.replication_factor), (5, 3));
    }
}
