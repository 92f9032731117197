//! Elections without an ISR: after a rollback, after a power cut everywhere, on an operator's
//! command, and after `cluster recover`. Five nodes, so that the metadata outlives the replicas.

use super::Cluster;
use super::placement::MIN_ISR;
use super::repair::IN_BATCH;
use simulator::broker::admin_apis::deletion_of;
use simulator::broker::{batch_of, create_topic_request, fetch_of, name, produce_of, values_in};
pub use simulator::cluster::elections::*;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::{Recovery, ReplicaSet};
use thalweg_runtime::sim::SimDisk;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{BrokerId, ElectLeadersRequest};

/// Starts five nodes and creates a topic with one partition per replica list. Tests read the
/// metadata from node 0.
fn with_topic(seed: u64, shards: u16, lists: &[&[u16]], minimum: &str) -> Cluster {
    with_configs(seed, shards, lists, &[(MIN_ISR, minimum)])
}

pub fn with_configs(seed: u64, shards: u16, lists: &[&[u16]], configs: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::down_of(seed, &[shards; 5]);
    (0..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let assignment = |(index, nodes): (i32, &&[u16])| {
        let brokers = nodes.iter().map(|node| BrokerId(NodeId(*node).broker_id()));
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(brokers.collect())
    };
    let mut request = create_topic_request(TOPIC, -1, configs);
    request.topics[0].assignments = (0..).zip(lists).map(assignment).collect();
    request.topics[0].replication_factor = -1;
    cluster.create(&request).expect("it is created");
    cluster.until_healthy();
    cluster
}

pub fn set_of(cluster: &mut Cluster, partition: u32) -> Option<ReplicaSet> {
    let known = cluster.metadata(0)?;
    let set = known.set(known.partition(TOPIC, partition)?.set?)?;
    Some(ReplicaSet::clone(set))
}

#[track_caller]
pub fn write(cluster: &mut Cluster, partition: u32, value: &str) {
    let request = produce_of(TOPIC, partition as i32, -1, batch_of(value.as_bytes()));
    cluster.until("a record is acknowledged", |cluster| {
        let response = leader(cluster, partition)
            .and_then(|node| cluster.call_within(Span::seconds(10), node, &request, 9));
        response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0)
    });
}

/// Checks the disks of all replicas, and what a consumer reads.
#[track_caller]
pub fn check(cluster: &mut Cluster, partition: u32, values: &[&str]) {
    let expected: Vec<Vec<u8>> = values.iter().map(|it| it.as_bytes().to_vec()).collect();
    let stream = cluster.place(TOPIC, partition).stream;
    for node in set_of(cluster, partition).expect("it exists").nodes {
        let stored = cluster.values_on_disk(usize::from(node.0), stream);
        assert_eq!(stored, expected, "partition {partition} on {node:?}");
    }
    let request = fetch_of(&[(TOPIC, partition as i32, 0)], 0, 0);
    cluster.until("a consumer reads all of it", |cluster| {
        let response = leader(cluster, partition)
            .and_then(|node| cluster.call_within(Span::seconds(1), node, &request, 11));
        response.is_some_and(|response| {
            values_in(response.responses[0].partitions[0].records.as_ref()) == expected
        })
    });
}

fn snapshot(cluster: &mut Cluster, node: usize, shards: &[u16]) -> Vec<(ShardId, SimDisk)> {
    let copy = |shard: ShardId| {
        let mut disk = cluster.net.world(node).disk(shard).copy_with_crash_seed(3);
        disk.cut_power();
        (shard, disk)
    };
    shards.iter().copied().map(ShardId).map(copy).collect()
}

fn restore(cluster: &mut Cluster, node: usize, snapshot: Vec<(ShardId, SimDisk)>) {
    for (shard, disk) in snapshot {
        *cluster.net.world(node).disk(shard) = disk;
    }
}

pub fn kill_and_wait(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.until_fenced(node as u16);
    cluster.advance(Span::millis(300));
}

#[test]
fn a_rolled_back_disk_is_not_elected_while_a_complete_replica_is_away() {
    // Which disks are rolled back, and whether to the state of an earlier process.
    for (seed, shards, restarts) in [(1, &[0, 1][..], false), (2, &[1], false), (3, &[1], true)] {
        let mut cluster = with_topic(seed, 2, &[&[2, 3, 4], &[2, 3, 4]], "2");
        (0..2).for_each(|partition| write(&mut cluster, partition, "old"));
        let former = snapshot(&mut cluster, 2, shards);
        (0..2).for_each(|partition| write(&mut cluster, partition, "new"));
        if restarts {
            kill_and_wait(&mut cluster, 2);
            cluster.boot(2);
            cluster.until_healthy();
        }

        kill_and_wait(&mut cluster, 4);
        kill_and_wait(&mut cluster, 3);
        cluster.kill(2);
        restore(&mut cluster, 2, former);
        [2, 4].into_iter().for_each(|node| cluster.boot(node));
        cluster.advance(Span::seconds(10));

        for partition in 0..2 {
            let is_rolled_back = shards.contains(&cluster.place(TOPIC, partition).shard.0);
            assert_eq!(leader(&mut cluster, partition).is_none(), is_rolled_back);
        }
        cluster.boot(3);
        cluster.until_healthy();
        (0..2).for_each(|partition| check(&mut cluster, partition, &["old", "new"]));
    }
}

/// No flushed position in the metadata reveals the rollback, and min ISR is one.
#[test]
fn a_slightly_rolled_back_replica_loses_the_election_to_a_longer_log() {
    let mut cluster = with_topic(4, 1, &[&[2, 3, 4]], "1");
    write(&mut cluster, 0, "old");
    let former = snapshot(&mut cluster, 2, &[0]);
    write(&mut cluster, 0, "new");

    (0..5).for_each(|node| cluster.cut_power(node));
    cluster.net.heal();
    restore(&mut cluster, 2, former);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until("the replicas are fenced", |cluster| {
        let set = set_of(cluster, 0);
        set.is_some_and(|set| !set.is_in_sync(NodeId(3)))
    });
    cluster.advance(Span::seconds(2));
    (3..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    check(&mut cluster, 0, &["old", "new"]);
}

/// Node 2 has led, and has written a record that no follower got. Its backup is from the moment
/// before it truncates that record, when it has reported its flushed position already.
#[test]
fn a_rollback_that_brings_back_truncated_records_does_not_displace_committed_ones() {
    roll_back_a_truncation(0);
}

#[test]
fn restarts_without_a_controller_do_not_hide_a_rollback() {
    roll_back_a_truncation(30);
}

fn roll_back_a_truncation(restarts: usize) {
    let mut cluster = with_topic(11, 2, &[&[2, 3], &[2, 3]], "2");
    let partition = u32::from(cluster.place(TOPIC, 0).shard == ShardId::ZERO);
    write(&mut cluster, partition, "old");
    cluster.net.cut(2, 3);
    let request = produce_of(TOPIC, partition as i32, 1, batch_of(b"truncated"));
    cluster.call(2, &request, 9);
    cluster.isolate(2);
    cluster.until_fenced(2);
    [0, 1, 4]
        .into_iter()
        .for_each(|node| cluster.net.heal_link(2, node));
    cluster.advance(Span::seconds(3));
    let former = snapshot(&mut cluster, 2, &[1]);
    cluster.net.heal();
    cluster.until_healthy();
    write(&mut cluster, partition, "new");

    (0..5).for_each(|node| cluster.cut_power(node));
    cluster.net.heal();
    restore(&mut cluster, 2, former);
    for _ in 0..restarts {
        cluster.boot(2);
        cluster.advance(Span::millis(100));
        cluster.stop(2);
        cluster.until("it has stopped", |it| !it.is_up(2));
    }
    (0..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    check(&mut cluster, partition, &["old", "new"]);
}

#[test]
fn a_damaged_record_that_was_never_committed_is_truncated_and_leaves_no_gap() {
    // After 10 s the leader has found the damage, and waits for its followers.
    for followers_late_by in [0, 10].map(Span::seconds) {
        let mut cluster = with_topic(12, 1, &[&[2, 3, 4]], "2");
        write(&mut cluster, 0, "old");
        (3..5).for_each(|node| cluster.kill(node));
        cluster.send_request(2, &produce_of(TOPIC, 0, -1, batch_of(b"uncommitted")), 9);
        cluster.advance(Span::millis(300));
        cluster.kill(2);
        cluster.flip_bit(2, b"uncommitted", IN_BATCH);

        cluster.boot(2);
        cluster.advance(followers_late_by);
        (3..5).for_each(|node| cluster.boot(node));
        cluster.until_repaired();

        assert_eq!(cluster.metric_of(2, "thalweg_gap_ranges"), 0);
        check(&mut cluster, 0, &["old"]);
    }
}

#[test]
fn a_rolled_back_replica_does_not_prove_that_a_damaged_record_was_never_committed() {
    let mut cluster = with_topic(13, 1, &[&[2, 3, 4]], "2");
    cluster.advance(Span::seconds(1));
    let former = snapshot(&mut cluster, 3, &[0]);
    let values = ["a damaged value", "an intact value"];
    values
        .iter()
        .for_each(|value| write(&mut cluster, 0, value));
    (0..5).for_each(|node| cluster.kill(node));
    restore(&mut cluster, 3, former);
    cluster.flip_bit(2, values[0].as_bytes(), IN_BATCH);

    (0..4).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(15));
    cluster.boot(4);
    cluster.until_repaired();

    check(&mut cluster, 0, &values);
}

/// Node 0 and the rolled-back node 2 form a majority whose logs lack the topic.
#[test]
fn the_longest_metadata_log_wins_when_all_nodes_return_together() {
    for seed in 0..6 {
        let mut cluster = Cluster::formed(seed);
        let former = snapshot(&mut cluster, 2, &[0]);
        cluster.kill(0);
        cluster.until("node 0 is fenced", |cluster| {
            cluster.metadata(1).is_some_and(|it| !it.is_live(NodeId(0)))
        });
        let mut request = create_topic_request(TOPIC, 1, &[]);
        request.topics[0].replication_factor = 2;
        assert_eq!(cluster.call(1, &request, 7).topics[0].error_code, 0);
        (1..3).for_each(|node| cluster.kill(node));
        restore(&mut cluster, 2, former);

        (0..3).for_each(|node| cluster.boot(node));
        cluster.until_healthy();

        assert!(set_of(&mut cluster, 0).is_some(), "seed {seed}");
    }
}

#[test]
fn every_complete_replica_can_lead_after_all_nodes_lost_power() {
    let rings: [&[u16]; 3] = [&[2, 3, 4], &[3, 4, 0], &[4, 1, 3]];
    for (seed, stagger_ms) in [(5, 0), (6, 200)] {
        let mut cluster = with_topic(seed, 1, &rings, "2");
        (0..3).for_each(|partition| write(&mut cluster, partition, "one"));

        (0..5).for_each(|node| cluster.cut_power(node));
        cluster.net.heal();
        // The other machines stay unreachable.
        (3..5).for_each(|node| cluster.isolate(node));
        for node in 0..3 {
            cluster.boot(node);
            cluster.advance(Span::millis(stagger_ms));
        }
        cluster.until("the survivors lead", |cluster| {
            [0, 1, 2].map(|partition| leader(cluster, partition)) == [2, 0, 1].map(Some)
        });
        cluster.net.heal();
        for node in 3..5 {
            cluster.wipe(node);
            cluster.boot(node);
        }
        cluster.until_healthy();

        (0..3).for_each(|partition| check(&mut cluster, partition, &["one"]));
    }
}

/// The controller stays up, and the replicas' last heartbeats arrive at different times.
#[test]
fn replicas_that_time_out_together_all_join_the_elr() {
    let mut cluster = with_topic(7, 1, &[&[0, 1, 2]], "1");
    let controller = cluster.controller_node();
    let victims: Vec<usize> = (1..5).filter(|node| *node != controller).take(2).collect();
    let ids = victims.iter().map(|node| NodeId(*node as u16).broker_id());
    let assigned =
        CreatableReplicaAssignment::default().with_broker_ids(ids.map(BrokerId).collect());
    let mut request = create_topic_request("pair", -1, &[(MIN_ISR, "1")]);
    request.topics[0].assignments = vec![assigned];
    cluster.create(&request).expect("it is created");
    cluster.until_healthy();

    for node in victims.iter().copied() {
        cluster.cut_power(node);
        cluster.advance(Span::millis(300));
    }
    (victims.iter()).for_each(|node| cluster.until_fenced(*node as u16));

    let set = cluster.place("pair", 0).set.expect("it is replicated");
    let known = cluster.metadata(0).expect("it is up");
    assert_eq!(known.set(set).expect("it exists").eligible.len(), 2);
}

fn elect_unclean(cluster: &mut Cluster, partition: i32) -> Option<ErrorCode> {
    let partitions = TopicPartitions::default()
        .with_topic(name(TOPIC))
        .with_partitions(vec![partition]);
    let request = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(Some(vec![partitions]));
    let response = cluster.call(0, &request, 2);
    ErrorCode::from_i16(response.replica_election_results[0].partition_result[0].error_code)
}

#[test]
fn after_an_unclean_election_the_complete_replica_truncates_to_the_new_leader() {
    for (seed, is_only_cut_off) in [(8, false), (9, true)] {
        let mut cluster = with_topic(seed, 1, &[&[2, 3], &[2, 3]], "1");
        (0..2).for_each(|partition| write(&mut cluster, partition, "both"));
        kill_and_wait(&mut cluster, 3);
        (0..2).for_each(|partition| write(&mut cluster, partition, "only on 2"));
        if is_only_cut_off {
            cluster.isolate(2)
        } else {
            cluster.kill(2)
        }
        cluster.until_fenced(2);
        let refused = elect_unclean(&mut cluster, 0);
        assert_eq!(refused, Some(ErrorCode::EligibleLeadersNotAvailable));
        cluster.boot(3);
        cluster.advance(Span::seconds(8));
        assert_eq!(leader(&mut cluster, 0), None);

        let codes = [0, 0].map(|partition| elect_unclean(&mut cluster, partition));

        let expected = [ErrorCode::None, ErrorCode::ElectionNotNeeded];
        assert_eq!(codes, expected.map(Some));
        assert_eq!([0, 1].map(|it| leader(&mut cluster, it)), [Some(3), None]);
        write(&mut cluster, 0, "later");
        if is_only_cut_off {
            cluster.net.heal()
        } else {
            cluster.boot(2)
        }
        cluster.until_healthy();
        check(&mut cluster, 0, &["both", "later"]);
        check(&mut cluster, 1, &["both", "only on 2"]);
    }
}

#[test]
fn a_log_start_from_before_an_unclean_election_deletes_no_later_record() {
    let mut cluster = with_topic(14, 1, &[&[2, 3]], "1");
    write(&mut cluster, 0, "both");
    kill_and_wait(&mut cluster, 3);
    (0..3).for_each(|_| write(&mut cluster, 0, "only on 2"));
    let deleted = cluster.call(2, &deletion_of(TOPIC, &[(0, 3)]).with_timeout_ms(5_000), 2);
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 3);
    kill_and_wait(&mut cluster, 2);
    cluster.boot(3);
    cluster.until("node 3 is elected", |it| {
        elect_unclean(it, 0) == Some(ErrorCode::None)
    });
    let values = ["both", "one", "two", "three"];
    values[1..]
        .iter()
        .for_each(|value| write(&mut cluster, 0, value));

    cluster.boot(2);
    cluster.until_healthy();

    check(&mut cluster, 0, &values);
}

#[test]
fn a_second_survivor_joins_a_recovered_cluster_with_its_partitions() {
    let mut cluster = with_topic(10, 1, &[&[0, 2, 3], &[1, 3, 4], &[1, 0, 4]], "2");
    (0..3).for_each(|partition| write(&mut cluster, partition, "one"));
    let known = cluster.metadata(0).expect("it is up");
    let order = Recovery {
        from: known.cluster_id().to_owned(),
        to: "another".to_owned(),
        ..Recovery::default()
    };
    (0..5).for_each(|node| cluster.kill(node));
    (2..5).for_each(|node| cluster.wipe(node));

    let survivors = vec![NodeId(1)];
    let first = Recovery {
        survivors,
        ..order.clone()
    };
    let second = Recovery {
        joins: true,
        ..order
    };
    for (node, order) in [first, second].into_iter().enumerate() {
        cluster.recovery = Some((node, order));
        cluster.boot(node);
    }
    (2..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    // The recovery request has no effect at the next start.
    kill_and_wait(&mut cluster, 1);
    cluster.boot(1);
    cluster.until_healthy();

    (0..3).for_each(|partition| check(&mut cluster, partition, &["one"]));
}
