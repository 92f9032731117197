//! Brokers whose defaults for retention differ, or that have missed a change of them.

use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::configs::{self, APPEND, BROKER, SET, edit_of};
use simulator::broker::{batch_of, produce_of};
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_cluster::{MetadataVersion, Recovery};
use thalweg_wire::codes::CLEANUP_HOLDS;
use thalweg_wire::messages::DescribeClusterRequest;

const KEY: &str = "log.retention.ms";

/// Returns the reasons for which a node reports that its cleanup is held back.
pub fn holds(cluster: &mut Cluster, node: usize) -> Vec<String> {
    let tags = [(CLEANUP_HOLDS, Default::default())].into();
    let request = DescribeClusterRequest::default().with_unknown_tagged_fields(tags);
    let json = &cluster.call(node, &request, 1).unknown_tagged_fields[&CLEANUP_HOLDS];
    let holds: serde_json::Map<_, _> = serde_json::from_slice(json).expect("an object");
    holds.keys().cloned().collect()
}

/// Starts brokers that keep everything, except for the last. Each leads a partition with a record.
fn with_one_short_retention() -> Cluster {
    let mut cluster = Cluster::down(6_740, 1);
    let configs = [(KEY, "-1"), ("log.roll.ms", "1000")];
    (cluster.broker_configs).extend(configs.map(|(key, value)| (key, value.to_owned())));
    cluster.node_configs.push((NODES - 1, KEY, "1000"));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, NODES as i32);
    for partition in 0..NODES as u32 {
        let request = produce_of(TOPIC, partition as i32, -1, batch_of(b"a record"));
        cluster.until("the record is written", |it| {
            let leader = it.leader(0, TOPIC, partition).unwrap_or(0);
            it.call(leader, &request, 9).responses[0].partition_responses[0].error_code == 0
        });
    }
    cluster
}

/// Returns the number of partitions that still have their record on node 0 after a minute.
fn kept(cluster: &mut Cluster) -> usize {
    cluster.advance(Span::seconds(60));
    let partitions = (0..NODES as u32).filter(|partition| {
        let stream = cluster.place(TOPIC, *partition).stream;
        let shard = cluster.net.world(0).machine(ShardId::ZERO);
        let range = shard
            .expect("it runs")
            .parts()
            .replicas
            .journal
            .range(stream);
        range.is_some_and(|(first, end)| first < end)
    });
    partitions.count()
}

#[test]
fn a_broker_with_a_shorter_default_retention_deletes_nothing_that_the_others_keep() {
    assert_eq!(kept(&mut with_one_short_retention()), NODES);
}

#[test]
fn a_default_for_all_brokers_applies_while_one_that_keeps_more_is_down() {
    let mut cluster = with_one_short_retention();
    cluster.kill(1);
    cluster.until_fenced(1);
    assert_eq!(kept(&mut cluster), NODES);

    let edit = edit_of(BROKER, "", &[(KEY, SET, Some("1000"))]);
    assert_eq!(cluster.call(0, &edit, 1).responses[0].error_code, 0);

    assert_eq!(kept(&mut cluster), 0);
}

#[test]
fn a_shorter_default_applies_once_every_broker_has_restarted_with_it() {
    let mut cluster = with_one_short_retention();

    for (node, expected) in [(0, NODES), (1, 0)] {
        cluster.kill(node);
        cluster.node_configs.push((node, KEY, "1000"));
        cluster.boot(node);
        cluster.until_healthy();

        assert_eq!(kept(&mut cluster), expected);
    }
}

#[track_caller]
fn set_retention(cluster: &mut Cluster, node: usize, value: &str) {
    let edit = edit_of(BROKER, "", &[(KEY, SET, Some(value))]);
    assert_eq!(cluster.call(node, &edit, 1).responses[0].error_code, 0);
}

/// Gives the records 40 s, and lifts that limit while node 0 is cut off.
fn with_a_missed_change() -> Cluster {
    let mut cluster = with_one_short_retention();
    set_retention(&mut cluster, 1, "40000");
    cluster.advance(Span::seconds(1));
    cluster.isolate(0);
    cluster.advance(Span::seconds(10));
    set_retention(&mut cluster, 1, "-1");
    cluster
}

#[test]
fn a_leader_that_is_cut_off_does_not_apply_a_retention_that_was_lifted() {
    assert_eq!(kept(&mut with_a_missed_change()), NODES);
}

/// Fills all disks, and gives the records two minutes. Returns their leader too.
fn with_full_disks() -> (Cluster, usize) {
    let mut cluster = Cluster::down(6_743, 1);
    let reserve = ByteCount(4 * cluster.journal.segment_bytes.0);
    cluster.journal.reserve_bytes = reserve;
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("first");
    cluster.fill_all_disks(reserve);
    set_retention(&mut cluster, 0, "120000");
    cluster.advance(Span::seconds(1));
    let leader = cluster.leader(0, TOPIC, 0).expect("there is one");
    (cluster, leader)
}

/// Returns whether the node still has the first record after five minutes.
fn keeps_first_record(cluster: &mut Cluster, node: usize) -> bool {
    let stream = cluster.place(TOPIC, 0).stream;
    cluster.advance(Span::seconds(300));
    let shard = cluster.net.world(node).machine(ShardId::ZERO);
    let parts = shard.expect("it runs").parts();
    let (first, _) = parts.replicas.journal.range(stream).expect("it is stored");
    first.0 == 0
}

#[test]
fn a_cut_off_leader_with_a_full_disk_does_not_apply_a_retention_that_was_lifted() {
    let (mut cluster, leader) = with_full_disks();
    cluster.isolate(leader);
    cluster.advance(Span::seconds(10));

    set_retention(&mut cluster, (leader + 1) % NODES, "-1");

    assert!(keeps_first_record(&mut cluster, leader));
}

#[test]
fn a_cluster_with_all_disks_full_applies_its_retention() {
    let (mut cluster, leader) = with_full_disks();

    assert!(!keeps_first_record(&mut cluster, leader));
}

#[test]
fn a_full_disk_with_a_compacted_topic_is_reported_as_a_hold() {
    let (mut cluster, leader) = with_full_disks();
    let is_held = |it: &mut Cluster| holds(it, leader).contains(&"full_disk".to_owned());
    assert!(!is_held(&mut cluster));

    let edit = edit_of(
        configs::TOPIC,
        TOPIC,
        &[("cleanup.policy", SET, Some("compact"))],
    );
    assert_eq!(cluster.call(0, &edit, 1).responses[0].error_code, 0);

    cluster.until("the hold is reported", is_held);
}

#[test]
fn a_recovery_leaves_time_to_repeat_a_lost_change_of_the_retention() {
    let mut cluster = with_a_missed_change();
    let known = cluster.metadata(0).expect("it is up");
    let recovery = Recovery {
        from: known.cluster_id().to_owned(),
        to: "recovered".to_owned(),
        ..Recovery::default()
    };
    (0..NODES).for_each(|node| cluster.kill(node));
    (1..NODES).for_each(|node| cluster.wipe(node));
    cluster.net.heal();

    cluster.recovery = Some((0, recovery));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    cluster.advance(Span::seconds(60));
    assert_eq!(kept(&mut cluster), NODES);
}

#[test]
fn the_broker_that_keeps_the_most_can_be_removed() {
    let mut cluster = Cluster::down(6_741, 1);
    cluster.node_configs.push((NODES - 1, KEY, "-1"));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.advance(Span::seconds(5));

    assert_eq!(cluster.unregister(0, NODES - 1).0, 0);
}

#[test]
fn a_dead_broker_does_not_hold_back_a_shorter_default() {
    let mut cluster = with_one_short_retention();
    cluster.kill(0);
    cluster.node_configs.push((0, KEY, "1000"));
    cluster.boot(0);
    cluster.until_healthy();
    assert_eq!(holds(&mut cluster, 0), ["differing_defaults"]);

    cluster.kill(1);

    assert_eq!(kept(&mut cluster), 0);
    assert_eq!(holds(&mut cluster, 0), ["missing_replica"]);
}

#[test]
fn a_clock_jump_and_a_lost_quorum_are_reported_as_holds() {
    let mut cluster = Cluster::formed(6_745);
    cluster.advance(Span::seconds(20));
    assert_eq!(holds(&mut cluster, 0), [""; 0]);

    (1..NODES).for_each(|node| cluster.kill(node));
    cluster.net.world(0).jump_wall_clock(86_400_000);
    cluster.advance(Span::seconds(12));

    assert_eq!(
        holds(&mut cluster, 0),
        ["clock_jump", "unconfirmed_metadata"]
    );
}

#[test]
fn limits_by_time_and_by_size_on_different_brokers_delete_what_exceeds_both() {
    for (ms, bytes, is_kept) in [
        ("1000", "1", false),
        ("9000000", "1", true),
        ("1000", "900000000", true),
    ] {
        let mut cluster = Cluster::down(6_744, 1);
        cluster.node_configs.extend([(0, KEY, ms), (1, KEY, ms)]);
        cluster
            .node_configs
            .extend([(2, KEY, "-1"), (2, "log.retention.bytes", bytes)]);
        let interval = ("log.retention.check.interval.ms", "1000".to_owned());
        cluster.broker_configs.push(interval);
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        cluster.create_topic(0, TOPIC, 1);

        for _ in 0..cluster.journal.segment_bytes.0 / 10_000 {
            cluster.produce(&"x".repeat(30_000));
        }

        assert_eq!(keeps_first_record(&mut cluster, 0), is_kept, "{ms} {bytes}");
    }
}

#[test]
fn an_upgrade_keeps_what_a_stopped_broker_keeps_until_the_brokers_agree() {
    let mut cluster = Cluster::down(6_746, 1);
    cluster.deployment.older_version = Some(MetadataVersion::FaultModel.level() - 1);
    cluster
        .node_configs
        .extend([(0, KEY, "1000"), (1, KEY, "1000"), (2, KEY, "-1")]);
    cluster
        .broker_configs
        .push(("log.roll.ms", "1000".to_owned()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("first");
    (0..NODES).for_each(|node| cluster.kill(node));
    cluster.deployment.older_version = None;
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.advance(Span::seconds(10));

    cluster.kill(2);

    assert!(keeps_first_record(&mut cluster, 0));
    assert_eq!(
        holds(&mut cluster, 0),
        ["differing_defaults", "missing_replica"]
    );
    cluster.boot(2);
    cluster.until_healthy();
    set_retention(&mut cluster, 0, "1000");
    assert!(!keeps_first_record(&mut cluster, 0));
    assert!(cluster.metadata(0).expect("it is up").joins_limits());
}

#[test]
fn a_removed_key_returns_to_its_default_after_one_start_with_that_value() {
    let mut cluster = with_one_short_retention();
    cluster.broker_configs.retain(|(key, _)| *key != KEY);
    cluster.node_configs.clear();

    for node in 0..NODES {
        for configs in [vec![(node, KEY, "604800000")], Vec::new()] {
            cluster.kill(node);
            cluster.node_configs = configs;
            cluster.boot(node);
            cluster.until_healthy();
        }
    }

    let known = cluster.metadata(0).expect("it is up");
    let all = known.registrations().flat_map(|it| &it.cleanup_defaults);
    assert_eq!(all.filter(|it| it.is_empty()).count(), NODES);
}

#[test]
fn appending_a_policy_adds_no_default_that_another_broker_lacks() {
    let mut cluster = Cluster::down(6_749, 1);
    cluster
        .node_configs
        .push((1, "log.cleanup.policy", "compact"));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    let append = [("cleanup.policy", APPEND, Some("compact"))];

    cluster.call(0, &edit_of(configs::TOPIC, TOPIC, &append), 1);

    let known = cluster.metadata(0).expect("it is up");
    let topic = known.topic(TOPIC).expect("it exists");
    assert_eq!(topic.overrides["cleanup.policy"], "compact");
}
