//! Tests that a topic gets the width that it sets, or that its node says why not.

use crate::Cluster;
use crate::reassignment::Clients;
use crate::scripted::TOPIC;
use simulator::broker::configs::{self, BROKER, SET, edit_of};
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_cluster::balance::ShardMoveState::{self, Limited, Moving, Off, Waiting};
use thalweg_cluster::balance::{ENABLE_KEY, EXCLUDED_KEY, RATE_KEY};
use thalweg_log::SHARD_COUNT;
use thalweg_runtime::sim::DiskFaults;
use thalweg_shard::ShardConfig;

const MARK_KEY: &str = "log.retention.disk.percent";

fn configure(cluster: &mut Cluster, key: &str, value: &str) {
    let (kind, name) = match key {
        SHARD_COUNT => (configs::TOPIC, TOPIC),
        _ => (BROKER, ""),
    };
    let response = cluster.call(0, &edit_of(kind, name, &[(key, SET, Some(value))]), 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

fn until_width(cluster: &mut Cluster, width: usize) {
    cluster.until("the topic has its width, and nothing is reported", |it| {
        it.advance(Span::millis(100));
        let [first, second] = it.shards_of_topic(0);
        let is_quiet = it.shard_reports(0).iter().all(|it| it.topics.is_empty());
        is_quiet && width == 1 + usize::from(first != second)
    });
}

/// Waits until node 0 reports this state for the topic, with a detail that contains `words`.
fn until_reported(cluster: &mut Cluster, state: ShardMoveState, words: &str) {
    cluster.until(words, |it| {
        it.advance(Span::millis(100));
        let topics = &it.shard_reports(0)[0].topics;
        println!("{topics:?}");
        matches!(&topics[..], [it] if it.state == state && it.detail.contains(words))
    });
}

/// Returns a standalone node with two shards, one of which has both partitions and their records.
fn narrow_topic(seed: u64) -> Cluster {
    let mut cluster = Cluster::down_of(seed, &[2]);
    cluster.boot_as(0, false);
    cluster.advance(Span::millis(100));
    cluster.create_topic(0, TOPIC, 2);
    Clients::new(seed).run_for(&mut cluster, Span::millis(200));
    configure(&mut cluster, SHARD_COUNT, "1");
    until_width(&mut cluster, 1);
    cluster
}

fn unused_shard(cluster: &mut Cluster) -> ShardId {
    ShardId(1 - cluster.shards_of_topic(0)[0])
}

fn config_of(cluster: &mut Cluster, shard: ShardId) -> &mut ShardConfig {
    let machine = cluster.net.world(0).machine_mut(shard);
    machine.expect("it runs").parts_mut().config
}

#[test]
fn a_setting_that_delays_a_move_is_named_until_it_is_changed() {
    let settings = [
        (ENABLE_KEY, "false", "true", Off, "balance --on"),
        (EXCLUDED_KEY, TOPIC, "another", Limited, EXCLUDED_KEY),
        (RATE_KEY, "2000", "1000000", Moving, RATE_KEY),
    ];
    for (key, delaying, usual, state, words) in settings {
        let mut cluster = narrow_topic(460);
        configure(&mut cluster, key, delaying);

        configure(&mut cluster, SHARD_COUNT, "2");

        until_reported(&mut cluster, state, words);
        configure(&mut cluster, key, usual);
        until_width(&mut cluster, 2);
    }
}

#[test]
fn a_width_above_the_number_of_shards_is_reached_as_far_as_possible() {
    let mut cluster = narrow_topic(461);

    configure(&mut cluster, SHARD_COUNT, "8");

    let words = "2 of shard.count=8, because the node has no more working shards";
    until_reported(&mut cluster, Limited, words);
}

#[test]
fn a_lack_of_space_is_named_and_the_switch_of_the_balancer_ends_its_backoff() {
    let mut cluster = narrow_topic(462);
    let target = unused_shard(&mut cluster);
    let reserve = &mut config_of(&mut cluster, target).journal.reserve_bytes;
    let usual = std::mem::replace(reserve, ByteCount(u64::MAX / 2));

    configure(&mut cluster, SHARD_COUNT, "2");
    cluster.advance(Span::seconds(18));

    until_reported(&mut cluster, Waiting, "lacks free space");
    config_of(&mut cluster, target).journal.reserve_bytes = usual;
    for value in ["false", "true"] {
        configure(&mut cluster, ENABLE_KEY, value);
        cluster.advance(Span::seconds(2));
    }
    assert_eq!(cluster.shards_of_topic(0), [0, 1]);
}

#[test]
fn a_move_may_exceed_the_mark_only_within_one_file_system() {
    let mut cluster = narrow_topic(463);
    let target = unused_shard(&mut cluster);
    let faults = DiskFaults {
        capacity: ByteCount::mib(256),
        ..DiskFaults::NONE
    };
    cluster.set_faults(0, target.0, faults);
    configure(&mut cluster, MARK_KEY, "1");
    cluster.advance(Span::seconds(2));

    configure(&mut cluster, SHARD_COUNT, "2");

    until_reported(&mut cluster, Waiting, "is on another disk");
    config_of(&mut cluster, target).file_systems = vec![0, 0];
    until_width(&mut cluster, 2);
}

#[test]
fn a_failed_shard_is_named() {
    // A failure of shard 0 would stop the node.
    let with_second_unused = |mut it| (unused_shard(&mut it) == ShardId(1)).then_some(it);
    let mut clusters = (464..480).map(narrow_topic);
    let mut cluster = clusters.find_map(with_second_unused).expect("a seed");
    let faults = DiskFaults {
        write_error: 1,
        ..DiskFaults::NONE
    };
    cluster.set_faults(0, 1, faults);

    configure(&mut cluster, SHARD_COUNT, "2");

    until_reported(&mut cluster, Waiting, "shard 1 has failed");
}

#[test]
fn each_running_node_of_a_cluster_names_the_replica_that_its_move_waits_for() {
    let mut cluster = Cluster::start_with(465, 2);
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 6);
    cluster.until_healthy();
    configure(&mut cluster, ENABLE_KEY, "true");
    cluster.kill(2);
    cluster.until_fenced(2);

    configure(&mut cluster, SHARD_COUNT, "1");

    until_reported(&mut cluster, Waiting, "lacks node 2 in its ISR");
    let reports = cluster.shard_reports(1);
    let waiting = reports.iter().filter(|it| !it.topics.is_empty());
    assert_eq!(
        Vec::from_iter(waiting.map(|it| it.node)),
        [0, 1].map(NodeId)
    );
    cluster.boot(2);
    cluster.until_healthy();
    until_width(&mut cluster, 1);
}
