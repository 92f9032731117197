//! A node with the last copy of a topic, whose other nodes have another metadata history.
//!
//! They were restored from a backup, or have lost their disks. The node stays out and keeps it.

use super::Cluster;
use super::planted::check;
use crate::broker::create_topic_request;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::Recovery;

/// Creates `TOPIC` with one record on this node alone.
fn write_last_copy(cluster: &mut Cluster, node: usize) {
    cluster.create_assigned(&[node]);
    let written = cluster.produce_within(Span::seconds(5), node, "one");
    assert_eq!(written, Some(0));
}

/// Restores all nodes but the last from a backup that lacks `TOPIC`, and creates this many other
/// topics. Returns true if the last node then takes them for its own cluster's.
fn joins_restored_voters(nodes: usize, topics: usize) -> bool {
    let (mut cluster, last) = (Cluster::elastic(6_720, &vec![1; nodes], nodes), nodes - 1);
    (0..nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    (0..nodes).for_each(|node| cluster.kill(node));
    let backup = Vec::from_iter((0..last).map(|node| cluster.snapshot_disk(node)));
    let start_voters = |cluster: &mut Cluster| {
        (0..last).for_each(|node| cluster.boot(node));
        cluster.until("they serve", |it| (0..last).all(|node| it.serves(node)));
    };
    start_voters(&mut cluster);
    cluster.boot(last);
    cluster.until_healthy();
    write_last_copy(&mut cluster, last);
    (0..nodes).for_each(|node| cluster.kill(node));
    for (node, disk) in backup.into_iter().enumerate() {
        *cluster.net.world(node).disk(ShardId::ZERO) = disk;
    }
    start_voters(&mut cluster);
    cluster.create_assigned(&[0]);
    for number in 1..topics {
        let mut request = create_topic_request(&format!("other-{number}"), 1, &[]);
        request.topics[0].replication_factor = 1;
        cluster.create(&request).expect("it is new");
    }

    cluster.boot(last);
    cluster.advance(Span::seconds(10));

    let newest = format!("other-{}", topics - 1);
    (cluster.metadata(last)).is_some_and(|it| it.topic(&newest).is_some())
}

#[test]
fn a_node_takes_no_snapshot_that_gives_its_streams_to_other_topics() {
    thalweg_base::scale::scale_down(Some(true));
    check("a snapshot is not compared", [false, true], || {
        joins_restored_voters(2, 60)
    });
}

#[test]
fn two_restored_voters_do_not_repeat_the_term_in_which_the_third_has_other_changes() {
    check("voters skip no random term", [false, true], || {
        joins_restored_voters(3, 60)
    });
}

#[test]
fn empty_nodes_create_no_cluster_beside_a_node_that_has_records_and_no_metadata() {
    check(
        "a node without metadata counts as empty",
        [false, true],
        || {
            let mut cluster = Cluster::formed(6_721);
            write_last_copy(&mut cluster, 2);
            let order = Recovery {
                from: cluster
                    .metadata(2)
                    .expect("it is up")
                    .cluster_id()
                    .to_owned(),
                to: "recovered".to_owned(),
                survivors: Vec::new(),
                joins: true,
            };
            (0..3).for_each(|node| cluster.kill(node));
            (0..2).for_each(|node| cluster.wipe(node));
            cluster.recovery = Some((2, order));
            cluster.may_exit.push(2);

            (0..3).for_each(|node| cluster.boot(node));
            cluster.advance(Span::seconds(10));

            cluster.metadata(0).is_some_and(|it| it.version() > 0)
        },
    );
}
