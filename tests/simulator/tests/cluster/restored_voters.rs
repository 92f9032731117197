//! A node with the last copy of a topic, whose other nodes have another metadata history.
//!
//! They were restored from a backup, or have lost their disks. The node stays out and keeps it.

use super::Cluster;
use super::planted::check;
use super::scripted::TOPIC;
use simulator::broker::create_topic_request;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Recovery;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::{DeleteTopicsRequest, TopicName};

/// Creates `TOPIC` with one record on this node alone.
fn write_last_copy(cluster: &mut Cluster, node: usize) {
    cluster.create_assigned(&[node]);
    let written = cluster.produce_within(Span::seconds(5), node, "one");
    assert_eq!(written, Some(0));
}

/// Restores all nodes but the last from a backup that lacks `TOPIC`, and creates this many other
/// topics. The last node stays down.
fn restore_voters(nodes: usize, topics: usize) -> Cluster {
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
    // Damage in a journal's last write group would look like a torn write, which is truncated.
    cluster.advance(Span::seconds(1));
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
    cluster
}

/// Starts the last node. Returns true if it takes the 60th of the others' topics for its own.
fn joins(mut cluster: Cluster) -> bool {
    let last = cluster.nodes - 1;
    cluster.boot(last);
    cluster.advance(Span::seconds(10));
    (cluster.metadata(last)).is_some_and(|it| it.topic("other-59").is_some())
}

#[test]
fn a_node_takes_no_snapshot_in_which_the_topic_that_reused_its_stream_is_deleted() {
    thalweg_base::scale::scale_down(Some(true));
    let mut cluster = restore_voters(2, 60);
    let names = vec![TopicName(StrBytes::from_static_str(TOPIC))];
    let request = DeleteTopicsRequest::default().with_topic_names(names);
    let deleted = cluster.call(0, &request.with_timeout_ms(5_000), 5);
    assert_eq!(deleted.responses[0].error_code, 0);
    assert!(!joins(cluster));
}

#[test]
fn a_survivor_does_not_join_a_recovery_from_a_restored_node_with_a_higher_version() {
    check("a snapshot is not compared", [false, true], || {
        let mut cluster = restore_voters(2, 60);
        let known = cluster.metadata(0).expect("it is up");
        let order = Recovery {
            from: known.cluster_id().to_owned(),
            to: "recovered".to_owned(),
            survivors: vec![NodeId(1)],
            joins: false,
        };
        cluster.kill(0);
        cluster.recovery = Some((0, order.clone()));
        cluster.boot(0);
        cluster.until("it serves", |it| it.serves(0));
        let known = cluster.metadata(0).expect("it is up");
        assert_eq!(known.topic_count(), 60, "the recovery has lost a change");
        let joins = true;
        cluster.recovery = Some((1, Recovery { joins, ..order }));
        self::joins(cluster)
    });
}

#[test]
fn a_node_with_damaged_metadata_does_not_take_that_of_restored_voters() {
    let mut cluster = restore_voters(2, 60);
    let disk = cluster.net.world(1).disk(ShardId::ZERO);
    while disk.rot_bytes(b"topic_created") {}
    assert!(!joins(cluster));
}

/// The Raft entry of a change precedes its copy in the metadata log, so only the entry is damaged.
#[test]
fn a_node_without_its_raft_log_keeps_its_metadata_beside_a_new_cluster() {
    let bug = "a snapshot is not compared + records are not tied to a history";
    check(bug, [true, false], || {
        let mut cluster = Cluster::formed(6_722);
        write_last_copy(&mut cluster, 2);
        (0..3).for_each(|node| cluster.kill(node));
        (0..2).for_each(|node| cluster.wipe(node));
        let disk = cluster.net.world(2).disk(ShardId::ZERO);
        assert!(disk.rot_bytes(b"topic_created"));
        cluster.may_exit.push(2);

        (0..3).for_each(|node| cluster.boot(node));
        cluster.advance(Span::seconds(10));

        (cluster.metadata(2)).is_some_and(|it| it.topic(TOPIC).is_some())
    });
}

#[test]
fn a_node_takes_no_snapshot_that_gives_its_streams_to_other_topics() {
    thalweg_base::scale::scale_down(Some(true));
    let bug = "a snapshot is not compared + records are not tied to a history";
    check(bug, [false, true], || joins(restore_voters(2, 60)));
}

#[test]
fn two_restored_voters_do_not_repeat_the_term_in_which_the_third_has_other_changes() {
    assert!(!joins(restore_voters(3, 60)));
}

#[test]
fn empty_nodes_create_no_cluster_beside_a_node_that_has_records_and_no_metadata() {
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

    assert!(cluster.metadata(0).is_none_or(|it| it.version() == 0));
}
