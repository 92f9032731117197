//! Tests of the summaries that the nodes' consoles exchange.

use std::sync::Arc;

use super::group_lag::Observers;
use super::{Cluster, NODES};
pub use simulator::cluster::summaries::*;
use thalweg_base::limits::SUMMARY_BYTES_MAX;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::{Command, Findings, MetadataVersion, Registration};
use thalweg_runtime::Machine;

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
fn no_summary_is_sent_while_a_node_may_run_an_older_release() {
    let (mut cluster, mut observers) = observed(813);
    for (level, is_replaced, expected) in [
        (
            MetadataVersion::AccessAndMetrics.level() - 1,
            false,
            [0, 0, 0],
        ),
        (MetadataVersion::AccessAndMetrics.level(), true, [0, 0, 1]),
    ] {
        let shard = cluster.net.world(0).machine_mut(ShardId::ZERO);
        let shard = shard.expect("it is up");
        let (original, node) = (shard.parts().metadata.image.clone(), NodeId(1));
        let known = shard
            .parts_mut()
            .metadata
            .image
            .as_mut()
            .expect("it has joined");
        let mut facts = Registration::clone(known.member(node).expect("it is registered"));
        let found = Findings {
            ended: is_replaced.then_some(facts.process),
            ..Findings::default()
        };
        (facts.level, facts.process) = (level, facts.process ^ u64::from(is_replaced));
        let facts = Arc::new(facts);
        let enrolled = known.apply(&Command::EnrollNode { node, facts, found });
        enrolled.expect("the registration differs");

        shard.share_summary(summary_of(0, 1, 5));
        shard.parts_mut().metadata.image = original;
        cluster.advance(Span::seconds(1));
        observers.read(&mut cluster);

        let counts = observers.0.iter().map(|it| it.others.summaries.len());
        assert_eq!(counts.collect::<Vec<_>>(), expected);
    }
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
