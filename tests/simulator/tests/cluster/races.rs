//! Races that random runs have found, each staged by a script.

use tracing::Level;

use super::Cluster;
use super::moves::cluster_with;
use super::reassignment::reassignment_of;
use super::scripted::TOPIC;
use super::snapshots::reconnect_behind_the_log;
use simulator::broker::admin_apis::deletion_of;
use simulator::broker::consumer_groups::join_request;
use simulator::broker::{batch_of, create_topic_request, name, produce_of};
use thalweg_base::plant::plant;
use thalweg_base::scale::{scale_down, set_sweep_interval};
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_log::LeaderEpoch;
use thalweg_runtime::sim::{LinkSpeed, logged, logged_at};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::{DeleteTopicsRequest, ListOffsetsRequest};

fn delayed_by(millis: u64) -> LinkSpeed {
    LinkSpeed {
        delay: Span::millis(millis),
        ..LinkSpeed::default()
    }
}

/// Only the first of two nodes votes, so it alone can depose the second.
#[test]
fn the_second_of_two_nodes_reports_no_stale_offset_after_losing_its_link() {
    let mut cluster = cluster_with(1_001, 2, &[1, 0], &[("min.insync.replicas", "1")]);
    cluster.advance(Span::seconds(1));
    assert_eq!(cluster.leader(0, TOPIC, 0), Some(1));
    let resumed = cluster.net.now() + Span::seconds(4);
    cluster.net.world(1).pause(Span::seconds(4));
    cluster.isolate(1);
    cluster.until("the first leads", |it| it.leader(0, TOPIC, 0) == Some(0));
    assert_eq!(cluster.produce_within(Span::seconds(1), 0, "new"), Some(0));
    // For 200 ms after a pause, a node refuses such requests in any case.
    cluster.advance((resumed + Span::millis(300)).since(cluster.net.now()));

    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let topic = ListOffsetsTopic::default()
        .with_name(name(TOPIC))
        .with_partitions(vec![latest]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    assert_eq!(
        cluster.call(1, &request, 3).topics[0].partitions[0].error_code,
        ErrorCode::NotLeaderOrFollower.code()
    );
}

/// The member may have left at an earlier coordinator, whose record can still be committed. Another
/// member would then get the same partitions.
#[test]
fn a_member_that_joins_again_gets_no_assignment_while_nothing_can_be_committed() {
    let mut cluster = cluster_with(1_002, 5, &[0], &[]);
    cluster.create_topic(0, "t", 1);
    let join = join_request("a");
    cluster.call_coordinator((0, "g"), &join, 1, |it| it.error_code);
    let set = cluster.set_of(OFFSETS_TOPIC, partition_of("g", 2));
    let coordinator = usize::from(set.leader.expect("it has answered").0);
    let followers = set.nodes.iter().map(|it| usize::from(it.0));
    (followers.filter(|it| *it != coordinator)).for_each(|node| cluster.kill(node));
    cluster.until("the coordinator is below its minimum", |cluster| {
        let known = cluster.metadata(coordinator).and_then(|it| it.set(set.id));
        known.is_some_and(|it| !it.has_min_isr())
    });
    cluster.advance(Span::seconds(2));

    let response = cluster.call_within(Span::seconds(1), coordinator, &join, 1);
    assert!(response.is_none_or(|it| it.assignment.is_none()));
}

/// The node that gets the request still knows the replica sets of a deleted topic. The controller
/// deletes them before the request reaches it.
#[test]
fn a_topic_is_created_although_its_replica_sets_were_deleted_meanwhile() {
    let mut cluster = Cluster::formed(1_003);
    let controller = cluster.controller_node();
    let node = (controller + 1) % cluster.nodes;
    let mut creation = create_topic_request(TOPIC, 1, &[]);
    creation.topics[0].replication_factor = 2;
    assert_eq!(cluster.call(node, &creation, 7).topics[0].error_code, 0);
    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(vec![name(TOPIC)])
        .with_timeout_ms(10_000);
    assert_eq!(cluster.call(node, &deletion, 5).responses[0].error_code, 0);

    set_sweep_interval(Some(Span::millis(100)));
    cluster.net.set_link(node, controller, delayed_by(600));
    let response = cluster.call(node, &creation, 7);
    set_sweep_interval(None);
    assert_eq!(response.topics[0].error_code, 0);
}

/// Returns true if a follower logs an error about a leader whose messages are late. The link is
/// reset, and `wait` later partition 0 gets another leader and more records.
fn distrusts_former_leader(wait: Span) -> bool {
    let mut cluster = cluster_with(1_004, 3, &[0, 1, 2], &[("min.insync.replicas", "3")]);
    let next = cluster.controller_node();
    let (former, follower) = ((next + 1) % 3, (next + 2) % 3);
    cluster.move_all(TOPIC, &[former]);
    cluster.move_all(TOPIC, &[former, next, follower]);
    cluster.until_healthy();
    cluster.produce("deleted");
    let lines = logged(|| {
        // The follower misses the new log start, so the reconciliation names the partition.
        cluster.net.set_link(former, follower, delayed_by(400));
        cluster.send_request(former, &deletion_of(TOPIC, &[(0, 1)]), 2);
        cluster.advance(Span::millis(50));
        cluster.net.reset(former, follower);
        cluster.advance(wait);

        let brokers = [next, former, follower].map(|it| NodeId(it as u16).broker_id());
        cluster.call(next, &reassignment_of(TOPIC, &[(0, &brokers)]), 1);
        let election = thalweg_wire::messages::ElectLeadersRequest::default();
        cluster.call(next, &election.with_topic_partitions(None), 2);
        let end = cluster.net.now() + Span::seconds(1);
        while cluster.net.now() < end {
            cluster.produce_within(Span::millis(20), next, "later");
            cluster.advance(Span::millis(20));
        }
    });
    lines.iter().any(|line| line.contains(" ERROR "))
}

#[test]
fn a_follower_does_not_distrust_a_former_leader_for_a_partition_that_has_moved_on() {
    let mut waits = (0..12).map(|step| Span::millis(200 * step));
    assert!(!waits.any(distrusts_former_leader));
}

/// The journal is busy at a start if its open segment is full, until it has prepared the next one.
#[test]
fn a_single_node_creates_its_quorum_although_its_journal_is_busy_at_the_start() {
    let machine = || {
        let mut cluster = Cluster::down_of(1_005, &[1]);
        cluster.journal.segment_bytes = ByteCount::kib(256);
        cluster.journal.chunk_bytes = ByteCount::kib(64);
        cluster.journal.reserve_bytes = cluster.journal.segment_bytes;
        cluster
    };
    let mut standalone = machine();
    standalone.boot_as(0, false);
    standalone.until("the node serves", |it| it.serves(0));
    standalone.create_topic(0, TOPIC, 1);

    let was_busy = (0..200).any(|_| {
        standalone.call(0, &produce_of(TOPIC, 0, -1, batch_of(b"a value")), 9);
        let mut copy = machine();
        *copy.net.world(0).disk(ShardId::ZERO) = standalone.snapshot_disk(0);
        let lines = logged_at(Level::DEBUG, || {
            copy.boot(0);
            copy.until("the node serves", |it| it.serves(0));
        });
        assert!(copy.metadata(0).is_some_and(|it| it.topic(TOPIC).is_some()));
        (lines.iter()).any(|line| line.contains("cannot create a cluster yet"))
    });

    assert!(was_busy);
}

/// Returns the founder's leader epoch after a start in which a snapshot hides its election.
fn epoch_after_a_start_with_a_snapshot() -> LeaderEpoch {
    scale_down(Some(true));
    let mut cluster = Cluster::start_with(1_006, 2);
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    let epoch = |it: &mut Cluster| it.metadata(1).expect("it is up").leader_epoch();
    cluster.kill(0);
    cluster.advance(Span::seconds(3));
    let before = epoch(&mut cluster);
    (1..3).for_each(|node| cluster.net.set_link(node, 0, delayed_by(100)));
    cluster.boot(0);
    cluster.until("the election is committed", |it| epoch(it) > before);

    cluster.isolate(0);
    cluster.net.reset(0, 2);
    reconnect_behind_the_log(&mut cluster, 0, 1);
    scale_down(None);
    epoch(&mut cluster)
}

/// The shards join again after each snapshot. An election for each could cause further snapshots.
#[test]
fn a_snapshot_during_its_start_makes_the_founder_propose_no_further_election() {
    let epoch = epoch_after_a_start_with_a_snapshot();

    let _planted = plant("each join proposes an election");
    assert!(epoch < epoch_after_a_start_with_a_snapshot());
}
