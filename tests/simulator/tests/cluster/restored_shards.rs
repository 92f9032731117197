//! Nodes of two shards whose directories are from different times.

use std::collections::BTreeSet;

use super::Cluster;
use super::cleanup_defaults::holds;
use super::operator_elections::init_producer;
use super::scripted::TOPIC;
use simulator::broker::configs::{self, DELETE, SET, edit_of};
use simulator::broker::{batch_of, create_topic_request, produce_of};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Recovery;
use thalweg_journal::StreamId;
use thalweg_runtime::sim::SimDisk;
use thalweg_shard::testing::EXIT_STORAGE;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::messages::InitProducerIdRequest;

const SECOND: ShardId = ShardId(1);

/// Boots a node, and returns whether it serves clients. Otherwise it has refused to start.
fn starts(cluster: &mut Cluster, node: usize, has_peer_port: bool) -> bool {
    cluster.may_exit.push(node);
    cluster.boot_as(node, has_peer_port);
    cluster.until("the start ends", |it| it.serves(node) || !it.is_up(node));
    cluster.advance(Span::millis(100));
    cluster.may_exit.pop();
    let code = cluster.exit_codes.remove(&node);
    assert!(code.is_none_or(|code| code == EXIT_STORAGE), "{code:?}");
    code.is_none()
}

fn single_node(seed: u64) -> Cluster {
    let mut cluster = Cluster::down_of(seed, &[2]);
    assert!(starts(&mut cluster, 0, false));
    cluster
}

/// Writes a record to both partitions, and returns the stream of the one on the second shard.
fn write(cluster: &mut Cluster, node: usize, topic: &str) -> StreamId {
    for partition in 0..2 {
        let request = produce_of(topic, partition, -1, batch_of(b"a record"));
        cluster.until("the record is written", |it| {
            it.call(node, &request, 9).responses[0].partition_responses[0].error_code == 0
        });
    }
    let places = [0, 1].map(|partition| cluster.place(topic, partition));
    let second = places.iter().find(|it| it.shard == SECOND);
    second.expect("the partitions are spread").stream
}

fn has_records(cluster: &mut Cluster, node: usize, stream: StreamId) -> bool {
    let shard = cluster.net.world(node).machine(SECOND).expect("it runs");
    let range = shard.parts().replicas.journal.range(stream);
    range.is_some_and(|(first, end)| first < end)
}

fn replace(cluster: &mut Cluster, (node, shard): (usize, ShardId), disk: SimDisk) -> SimDisk {
    std::mem::replace(cluster.net.world(node).disk(shard), disk)
}

#[test]
fn a_single_node_refuses_a_shard_whose_streams_a_backup_has_given_to_another_topic() {
    for has_peer_port in [false, true] {
        let mut cluster = single_node(6_730);
        cluster.kill(0);
        let backup = [ShardId::ZERO, SECOND].map(|it| cluster.net.world(0).disk(it).clone());
        assert!(starts(&mut cluster, 0, false));
        cluster.create_topic(0, TOPIC, 2);
        write(&mut cluster, 0, TOPIC);
        cluster.kill(0);
        let [first, second] = backup;
        replace(&mut cluster, (0, ShardId::ZERO), first);
        let real = replace(&mut cluster, (0, SECOND), second);
        assert!(starts(&mut cluster, 0, false));
        cluster.create_topic(0, "other", 2);
        cluster.kill(0);

        replace(&mut cluster, (0, SECOND), real);

        assert!(!starts(&mut cluster, 0, has_peer_port));
    }
}

/// Returns a stopped node whose restored metadata has a short retention, and a record's stream.
fn restored_to_a_short_retention(has_peer_port: bool) -> (Cluster, StreamId) {
    let mut cluster = Cluster::down_of(6_731, &[2]);
    assert!(starts(&mut cluster, 0, has_peer_port));
    let short = [("retention.ms", "1000"), ("segment.ms", "1000")];
    let created = cluster.call(0, &create_topic_request(TOPIC, 2, &short), 7);
    assert_eq!(created.topics[0].error_code, 0);
    let backup = cluster.snapshot_disk(0);
    let lift = edit_of(configs::TOPIC, TOPIC, &[("retention.ms", SET, Some("-1"))]);
    assert_eq!(cluster.call(0, &lift, 1).responses[0].error_code, 0);
    let stream = write(&mut cluster, 0, TOPIC);
    cluster.kill(0);
    replace(&mut cluster, (0, ShardId::ZERO), backup);
    (cluster, stream)
}

#[test]
fn a_lifted_retention_returns_only_with_the_operators_consent_and_after_a_pause() {
    let (mut cluster, stream) = restored_to_a_short_retention(false);

    // Each failed start adds to the restored metadata.
    for attempt in 0..5 {
        assert!(!starts(&mut cluster, 0, false), "attempt {attempt}");
    }
    cluster.accepts_metadata = Some(true);
    assert!(starts(&mut cluster, 0, false));
    cluster.advance(Span::seconds(60));
    assert!(has_records(&mut cluster, 0, stream));

    cluster.kill(0);
    cluster.accepts_metadata = None;
    assert!(starts(&mut cluster, 0, false));
    cluster.advance(Span::seconds(3_400));
    assert!(has_records(&mut cluster, 0, stream));
    cluster.advance(Span::seconds(200));
    assert!(!has_records(&mut cluster, 0, stream));
}

#[test]
fn setting_a_topics_retention_ends_its_pause_also_after_a_restart() {
    for has_peer_port in [false, true] {
        let (mut cluster, stream) = restored_to_a_short_retention(has_peer_port);
        cluster.accepts_metadata = Some(true);
        assert!(starts(&mut cluster, 0, has_peer_port));
        cluster.accepts_metadata = None;
        cluster.create_topic(0, "other", 1);

        for (topic, key, value, is_kept) in [
            ("other", "retention.ms", Some("1000"), true),
            (TOPIC, "max.message.bytes", Some("1000"), true),
            (TOPIC, "retention.bytes", None, true),
            (TOPIC, "retention.bytes", Some("-1"), true),
            (TOPIC, "retention.ms", Some("1000"), false),
        ] {
            let operation = value.map_or(DELETE, |_| SET);
            let edit = edit_of(configs::TOPIC, topic, &[(key, operation, value)]);
            assert_eq!(cluster.call(0, &edit, 1).responses[0].error_code, 0);
            cluster.kill(0);
            assert!(starts(&mut cluster, 0, has_peer_port));
            cluster.advance(Span::seconds(30));

            assert_eq!(
                has_records(&mut cluster, 0, stream),
                is_kept,
                "{topic} {key}"
            );
            assert_eq!(holds(&mut cluster, 0), ["recovery_pause"]);
        }
    }
}

#[test]
fn a_wrong_clock_does_not_end_the_pause() {
    const DAY_MS: i64 = 86_400_000;
    for (before, during, restarts) in [
        (0, DAY_MS, false),
        (0, DAY_MS, true),
        (-DAY_MS, DAY_MS, false),
    ] {
        let (mut cluster, stream) = restored_to_a_short_retention(false);
        cluster.accepts_metadata = Some(true);
        cluster.net.world(0).jump_wall_clock(before);
        assert!(starts(&mut cluster, 0, false));
        cluster.advance(Span::seconds(10));

        cluster.net.world(0).jump_wall_clock(during);
        if restarts {
            cluster.kill(0);
            cluster.accepts_metadata = None;
            assert!(starts(&mut cluster, 0, false));
        }
        cluster.advance(Span::seconds(40));

        assert!(has_records(&mut cluster, 0, stream), "{before} {restarts}");
    }
}

#[test]
fn the_pause_of_one_shard_holds_on_the_others_and_is_registered_for_other_nodes() {
    let (mut cluster, _) = restored_to_a_short_retention(true);
    cluster.accepts_metadata = Some(true);
    assert!(starts(&mut cluster, 0, true));

    write(&mut cluster, 0, TOPIC);
    cluster.advance(Span::seconds(60));

    let places = [0, 1].map(|partition| cluster.place(TOPIC, partition));
    let first = places.iter().find(|it| it.shard == ShardId::ZERO);
    let shard = cluster
        .net
        .world(0)
        .machine(ShardId::ZERO)
        .expect("it runs");
    let range = first.and_then(|it| shard.parts().replicas.journal.range(it.stream));
    let member = cluster.metadata(0).and_then(|it| it.member(NodeId(0)));
    let is_kept = range.is_some_and(|(first, end)| first < end);
    assert!(is_kept);
    assert!(member.is_some_and(|it| it.cleanup_resumes_at.is_some()));
}

#[test]
fn the_pause_holds_on_a_shard_that_is_added_during_it() {
    let (mut cluster, _) = restored_to_a_short_retention(false);
    cluster.accepts_metadata = Some(true);
    assert!(starts(&mut cluster, 0, false));
    cluster.advance(Span::seconds(10));
    cluster.kill(0);
    cluster.accepts_metadata = None;

    cluster.enlarge(0, 3);
    assert!(starts(&mut cluster, 0, false));

    let [first, added] = [0, 2].map(|shard| {
        let shard = cluster.net.world(0).machine(ShardId(shard));
        let journal = &shard.expect("it runs").parts().replicas.journal;
        journal.range(StreamId::CLEANUP_PAUSE)
    });
    assert!(first.is_some());
    assert_eq!(added, first);
}

#[test]
fn the_pause_outlasts_the_disk_of_the_recovered_node() {
    let mut cluster = Cluster::formed(6_735);
    cluster.create_assigned(&[0, 1, 2]);
    cluster.until_healthy();
    cluster.produce("one");
    let from = cluster.metadata(0).expect("it is up").cluster_id();
    let order = Recovery {
        from: from.to_owned(),
        to: "recovered".to_owned(),
        ..Recovery::default()
    };
    (0..3).for_each(|node| cluster.kill(node));
    (1..3).for_each(|node| cluster.wipe(node));
    cluster.recovery = Some((0, order));
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let short = edit_of(configs::BROKER, "", &[("log.retention.ms", SET, Some("1"))]);
    assert_eq!(cluster.call(0, &short, 1).responses[0].error_code, 0);
    cluster.advance(Span::seconds(10));

    cluster.kill(0);
    cluster.wipe(0);
    cluster.recovery = None;
    cluster.boot(0);
    cluster.until_healthy();
    cluster.advance(Span::seconds(30));

    let stream = cluster.place(TOPIC, 0).stream;
    assert_eq!(cluster.values_on_disk(1, stream), [b"one"]);
    let member = cluster.metadata(1).and_then(|it| it.member(NodeId(0)));
    assert!(member.is_some_and(|it| it.cleanup_resumes_at.is_some()));
}

#[test]
fn a_restored_backup_gives_out_no_producer_id_again() {
    for has_peer_port in [false, true] {
        let mut cluster = single_node(6_734);
        cluster.kill(0);
        let backup = [ShardId::ZERO, SECOND].map(|it| cluster.net.world(0).disk(it).clone());
        let request = InitProducerIdRequest::default().with_transactional_id(None);

        let ids = (0..3).map(|_| {
            for (shard, disk) in [ShardId::ZERO, SECOND].into_iter().zip(backup.clone()) {
                replace(&mut cluster, (0, shard), disk);
            }
            assert!(starts(&mut cluster, 0, has_peer_port));
            let id = cluster.call(0, &request, 4).producer_id.0;
            cluster.kill(0);
            id
        });

        assert_eq!(BTreeSet::from_iter(ids).len(), 3);
    }
}

#[test]
fn a_single_node_starts_after_a_power_cut_at_any_moment_of_a_config_change() {
    for (had_peer_port, has_peer_port) in [(false, false), (true, true), (true, false)] {
        let mut cluster = single_node(6_732);
        cluster.create_topic(0, TOPIC, 2);
        let stream = write(&mut cluster, 0, TOPIC);
        for wait in 0..30 {
            cluster.kill(0);
            assert!(starts(&mut cluster, 0, had_peer_port));
            let bytes = (1_000_000 + wait).to_string();
            let edits = [("retention.bytes", SET, Some(&bytes[..]))];
            cluster.send_request(0, &edit_of(configs::TOPIC, TOPIC, &edits), 1);
            cluster.advance(Span::micros(200 * wait));

            cluster.cut_power(0);

            assert!(starts(&mut cluster, 0, has_peer_port), "wait {wait}");
            assert!(has_records(&mut cluster, 0, stream));
        }
    }
}

/// Recovers from a backup of node 0, from before a topic of its days as a single node has moved to
/// node 1. Node 1 is to join with that backup of its first shard, and is still down.
fn recovered_from_before_a_move() -> Cluster {
    let mut cluster = Cluster::elastic(6_733, &[2, 2], 2);
    assert!(starts(&mut cluster, 0, false));
    cluster.create_topic(0, TOPIC, 2);
    cluster.kill(0);
    let boot_both = |cluster: &mut Cluster| {
        (0..2).for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        cluster.advance(Span::seconds(1));
    };
    boot_both(&mut cluster);
    let from = cluster.metadata(0).expect("it is up").cluster_id();
    let order = Recovery {
        from: from.to_owned(),
        to: "recovered".to_owned(),
        survivors: vec![NodeId(1)],
        joins: false,
    };
    (0..2).for_each(|node| cluster.kill(node));
    let places = [(0, ShardId::ZERO), (0, SECOND), (1, ShardId::ZERO)];
    let backup = places.map(|(node, shard)| cluster.net.world(node).disk(shard).clone());
    boot_both(&mut cluster);
    cluster.move_all(TOPIC, &[1]);
    write(&mut cluster, 1, TOPIC);
    (0..2).for_each(|node| cluster.kill(node));
    for (place, disk) in places.into_iter().zip(backup) {
        replace(&mut cluster, place, disk);
    }
    cluster.recovery = Some((0, order.clone()));
    assert!(starts(&mut cluster, 0, true));
    let joins = true;
    cluster.recovery = Some((1, Recovery { joins, ..order }));
    cluster
}

#[test]
fn a_recovery_does_not_open_a_shard_that_is_ahead_of_it_without_the_operators_consent() {
    let mut cluster = recovered_from_before_a_move();
    cluster.accepts_metadata = Some(false);

    assert!(!starts(&mut cluster, 1, true));
}

#[test]
fn a_survivor_sets_aside_a_partition_that_the_recovered_metadata_leaves_on_the_founder() {
    let mut cluster = recovered_from_before_a_move();

    assert!(starts(&mut cluster, 1, true));
    cluster.advance(Span::seconds(5));

    assert_eq!(cluster.set_aside_on(1).len(), 1);
}

#[test]
fn a_coordinator_on_a_damaged_or_restored_shard_repeats_no_producer_epoch() {
    for (shard, is_damaged) in [(SECOND, true), (SECOND, false), (ShardId::ZERO, false)] {
        let mut cluster = single_node(6_739);
        cluster.create_topic(0, TOPIC, 2 + i32::from(shard.0));
        cluster.create_topic(0, TRANSACTIONS_TOPIC, 1);
        assert_eq!(cluster.place(TRANSACTIONS_TOPIC, 0).shard, shard);
        let (id, _) = init_producer(&mut cluster, 0);
        cluster.kill(0);
        let backup = cluster.net.world(0).disk(shard).clone();
        assert!(starts(&mut cluster, 0, false));
        let (same_id, epoch) = init_producer(&mut cluster, 0);
        assert_eq!(same_id, id);
        assert_eq!(epoch, 1);
        write(&mut cluster, 0, TOPIC);
        cluster.kill(0);

        if is_damaged {
            assert!(cluster.net.world(0).disk(shard).rot_bytes(b"\0\x02tx"));
        } else {
            replace(&mut cluster, (0, shard), backup);
            cluster.accepts_metadata = (shard == ShardId::ZERO).then_some(true);
        }
        assert!(starts(&mut cluster, 0, false));

        let (new_id, _) = init_producer(&mut cluster, 0);
        assert_ne!(new_id, id, "{shard:?} {is_damaged}");
    }
}
