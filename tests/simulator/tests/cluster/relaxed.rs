//! Tests of relaxed topics in a cluster: acknowledgement before the disk write, and elections after
//! a power cut. The topic is on nodes 2, 3 and 4 of five.

use super::Cluster;
use super::elections::{check, kill_and_wait, leader, set_of, with_configs, write};
use super::placement::MIN_ISR;
use super::replicas::panic_message;
use simulator::broker::configs::{SET, TOPIC, edit_of};
use simulator::broker::{batch_of, create_topic_request, fetch_of, produce_of, values_in};
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_base::scale::scale_down;
use thalweg_base::{ShardId, Span};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::{BrokerId, DescribeTopicPartitionsRequest};

const CONFIGS: [(&str, &str); 2] = [(MIN_ISR, "2"), ("flush.messages", "1000000")];

/// Starts a cluster whose two relaxed partitions each have the flushed record "old".
fn start(seed: u64) -> Cluster {
    let mut cluster = with_configs(seed, 1, &[&[2, 3, 4], &[2, 3, 4]], &CONFIGS);
    (0..2).for_each(|partition| write(&mut cluster, partition, "old"));
    cluster.advance(Span::millis(200));
    cluster
}

fn stall_disk(cluster: &mut Cluster, node: usize) {
    let stalled = DiskFaults {
        latency_max: Span::seconds(1_000_000),
        ..DiskFaults::NONE
    };
    cluster.set_faults(node, 0, stalled);
}

fn is_acknowledged(cluster: &mut Cluster, acks: i16) -> bool {
    let request = produce_of("t", 0, acks, batch_of(b"new"));
    let response = cluster.call_within(Span::millis(100), 2, &request, 9);
    response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0)
}

#[test]
fn records_are_acknowledged_and_read_without_any_disk_and_survive_a_kill_of_all() {
    let mut cluster = start(1);
    (2..5).for_each(|node| stall_disk(&mut cluster, node));

    assert!(is_acknowledged(&mut cluster, 1) && is_acknowledged(&mut cluster, -1));
    let fetched = cluster.call(2, &fetch_of(&[("t", 0, 1)], 0, 0), 11);
    (2..5).for_each(|node| cluster.kill(node));
    (2..5).for_each(|node| cluster.clear_disk_faults(node));
    (2..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    let records = fetched.responses[0].partitions[0].records.as_ref();
    assert_eq!(values_in(records), [b"new", b"new"]);
    check(&mut cluster, 0, &["old", "new", "new"]);
}

#[test]
fn acks_all_waits_for_every_in_sync_replica() {
    let mut cluster = start(2);

    cluster.net.world(4).pause(Span::seconds(1));

    assert!(is_acknowledged(&mut cluster, 1));
    assert!(!is_acknowledged(&mut cluster, -1));
}

#[test]
fn a_change_of_the_config_moves_the_topic_between_relaxed_and_flushed_sets() {
    let mut cluster = start(3);

    for (value, is_relaxed) in [("1", false), ("500", true), ("1", false)] {
        cluster.call(
            0,
            &edit_of(TOPIC, "t", &[("flush.messages", SET, Some(value))]),
            1,
        );
        cluster.until("it has moved", |it| {
            set_of(it, 0).is_some_and(|set| set.is_relaxed == is_relaxed)
        });
        write(&mut cluster, 0, value);
    }
    stall_disk(&mut cluster, 4);

    check(&mut cluster, 0, &["old", "1", "500", "1"]);
    assert!(!is_acknowledged(&mut cluster, -1));
}

#[test]
fn a_topic_stays_in_its_relaxed_set_while_an_eligible_replica_is_away() {
    let mut cluster = start(6);
    let is_relaxed = |it: &mut Cluster| set_of(it, 0).is_some_and(|set| set.is_relaxed);
    [4, 3]
        .into_iter()
        .for_each(|node| kill_and_wait(&mut cluster, node));

    cluster.call(
        0,
        &edit_of(TOPIC, "t", &[("flush.messages", SET, Some("1"))]),
        1,
    );
    cluster.advance(Span::seconds(2));

    assert!(
        is_relaxed(&mut cluster),
        "moved too early: {:?}",
        set_of(&mut cluster, 0)
    );
    cluster.boot(3);
    cluster.until("it has moved", |it| !is_relaxed(it));
}

#[test]
fn a_relaxed_topic_is_acknowledged_early_again_after_another_one_has_left_its_set() {
    let mut cluster = start(8);
    let mut request = create_topic_request("other", -1, &CONFIGS);
    let brokers = [2000, 3000, 4000].map(BrokerId).to_vec();
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(brokers);
    request.topics[0].assignments = vec![assignment];
    request.topics[0].replication_factor = -1;
    cluster.create(&request).expect("it is created");
    cluster.until_healthy();
    let shared = cluster.place("t", 0).set;
    assert_eq!(cluster.place("other", 0).set, shared);

    let edit = edit_of(TOPIC, "other", &[("flush.messages", SET, Some("1"))]);
    cluster.call(0, &edit, 1);
    cluster.until("it has moved", |it| it.place("other", 0).set != shared);
    cluster.advance(Span::millis(200));
    (2..5).for_each(|node| stall_disk(&mut cluster, node));

    assert!(is_acknowledged(&mut cluster, -1));
}

#[test]
fn a_broker_default_relaxes_new_topics_unless_they_override_it() {
    let mut cluster = Cluster::down(5, 1);
    let default = ("log.flush.interval.messages", "1000".to_owned());
    cluster.broker_configs.push(default);
    (0..cluster.nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    for (topic, configs, is_relaxed) in [
        ("plain", &[][..], true),
        ("flushed", &[("flush.messages", "1")], false),
        (OFFSETS_TOPIC, &[], false),
    ] {
        cluster.call(0, &create_topic_request(topic, 1, configs), 7);

        let id = cluster.place(topic, 0).set.expect("it is replicated");
        let set = cluster.metadata(0).and_then(|known| known.set(id));
        assert_eq!(set.map(|it| it.is_relaxed), Some(is_relaxed), "{topic}");
    }
}

/// Runs a scenario in which the leader loses its page cache and returns long before the other ELR
/// member.
fn lose_the_leaders_tail() {
    let mut cluster = start(4);
    kill_and_wait(&mut cluster, 4);
    let mut flushed = cluster
        .net
        .world(2)
        .disk(ShardId::ZERO)
        .copy_with_crash_seed(3);
    flushed.cut_power();
    stall_disk(&mut cluster, 2);
    assert!(is_acknowledged(&mut cluster, -1));

    (2..4).for_each(|node| cluster.kill(node));
    *cluster.net.world(2).disk(ShardId::ZERO) = flushed;
    [2, 4].into_iter().for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(30));
    assert_eq!(leader(&mut cluster, 0), None, "elected too early");
    let described = cluster.call(0, &DescribeTopicPartitionsRequest::default(), 0);
    let partition = &described.topics[0].partitions[0];
    assert_eq!(
        partition.eligible_leader_replicas,
        Some(vec![BrokerId(3000)])
    );
    assert_eq!(partition.last_known_elr, Some(vec![BrokerId(2000)]));
    cluster.boot(3);
    cluster.until_healthy();

    check(&mut cluster, 0, &["old", "new"]);
}

#[test]
fn a_replica_that_has_lost_its_tail_is_not_elected_over_one_that_has_not() {
    lose_the_leaders_tail();
}

/// Runs a scenario in which the topic becomes flushed while the replica `victim` has not flushed an
/// acknowledged record. It then loses power, and returns long before the other ELR member.
fn lose_a_tail_after_the_topic_became_flushed(victim: usize) {
    let mut cluster = start(7);
    kill_and_wait(&mut cluster, 4);
    let disk = cluster.net.world(victim).disk(ShardId::ZERO);
    let mut flushed = disk.copy_with_crash_seed(3);
    flushed.cut_power();
    stall_disk(&mut cluster, victim);
    assert!(is_acknowledged(&mut cluster, -1));
    let edit = edit_of(TOPIC, "t", &[("flush.messages", SET, Some("1"))]);
    assert_eq!(cluster.call(0, &edit, 1).responses[0].error_code, 0);
    cluster.advance(Span::millis(500));

    (2..4).for_each(|node| cluster.kill(node));
    *cluster.net.world(victim).disk(ShardId::ZERO) = flushed;
    [victim, 4].into_iter().for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(30));
    cluster.boot(if victim == 2 { 3 } else { 2 });
    cluster.until_healthy();
    cluster.until("it has moved", |it| {
        set_of(it, 0).is_some_and(|set| !set.is_relaxed)
    });

    check(&mut cluster, 0, &["old", "new"]);
}

#[test]
fn a_topic_that_becomes_flushed_keeps_its_relaxed_records_in_a_power_cut() {
    (2..4).for_each(lose_a_tail_after_the_topic_became_flushed);

    let _planted = plant("topics move before the flush");
    let failure = panic_message(|| lose_a_tail_after_the_topic_became_flushed(3));
    assert!(failure.is_some_and(|it| it.contains("partition 0 on")));
}

#[test]
fn after_power_cuts_of_all_replicas_they_agree_on_a_prefix_with_all_flushed_records() {
    // The unflushed records must fit into the window of a link.
    scale_down(Some(false));
    let mut lost = 0;
    for seed in 0..12 {
        let (mut cluster, mut random) = (start(seed), Random::with_seed(seed));
        let mut written = [vec!["old".to_owned()], vec!["old".to_owned()]];
        for number in 0..20 {
            if random.one_in(3) {
                stall_disk(&mut cluster, 2 + random.below(3) as usize);
            }
            let (partition, value) = (random.below(2), format!("{number:0600}"));
            write(&mut cluster, partition as u32, &value);
            written[partition as usize].push(value);
        }

        (2..5).for_each(|node| cluster.cut_power(node));
        cluster.net.heal();
        for node in (0..3).map(|it| 2 + (seed as usize + it) % 3) {
            cluster.clear_disk_faults(node);
            cluster.boot(node);
            cluster.advance(Span::millis(random.below(3_000)));
        }
        cluster.until_healthy();

        for (partition, written) in (0..).zip(&written) {
            write(&mut cluster, partition, "later");
            cluster.advance(Span::millis(200));
            let stream = cluster.place("t", partition).stream;
            let kept = (cluster.values_on_disk(2, stream).len() - 1).max(1);
            let prefix = written[..kept].iter().map(String::as_str);
            check(
                &mut cluster,
                partition,
                &Vec::from_iter(prefix.chain(["later"])),
            );
            lost += written.len() - kept;
        }
    }
    assert!(lost > 0, "no power cut lost any record");
}
