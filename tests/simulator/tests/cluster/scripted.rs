//! Scripted cluster scenarios, one per test.

use super::clients::Committer;
use super::{Cluster, NODES, Reply, SentRequest, TIMEOUT};
use simulator::broker::{batch_of, create_topic_request, produce_of};
pub use simulator::cluster::scripted::*;
use thalweg_base::limits::{JOURNAL_GROUPS_IN_FLIGHT, STAGED_BYTES_MAX};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ReadingValue, ShardId, Span};
use thalweg_runtime::Machine;
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::messages::ProduceRequest;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;

/// Returns a healthy cluster with a topic, and the topic's leader.
pub fn with_topic(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::formed(seed);
    cluster.create_topic(0, TOPIC, 1);
    cluster.until("all know the topic", |cluster| {
        (0..NODES).all(|node| cluster.leader(node, TOPIC, 0).is_some())
    });
    let leader = cluster.leader(0, TOPIC, 0).expect("it is led");
    (cluster, leader)
}

#[test]
fn three_empty_nodes_become_one_cluster() {
    let mut cluster = Cluster::formed(1);

    let metadata = cluster.metadata(0).expect("it is ready");
    assert_eq!(metadata.nodes().len(), NODES);
}

#[test]
fn a_topic_created_on_one_node_is_replicated_to_all() {
    let (mut cluster, leader) = with_topic(2);

    assert_eq!(cluster.produce_within(TIMEOUT, leader, "one"), Some(0));

    cluster.check_everywhere(&["one"]);
}

#[test]
fn another_node_leads_when_the_leader_is_killed_and_nothing_acknowledged_is_lost() {
    let (mut cluster, leader) = with_topic(3);
    cluster.produce("one");

    cluster.kill(leader);
    cluster.produce("two");
    cluster.boot(leader);
    cluster.until_healthy();

    cluster.check_everywhere(&["one", "two"]);
}

#[test]
fn a_node_that_lost_power_is_in_sync_again_after_its_return() {
    let (mut cluster, leader) = with_topic(4);
    cluster.produce("one");

    cluster.cut_power(leader);
    cluster.produce("two");
    cluster.net.heal();
    cluster.boot(leader);
    cluster.until_healthy();
    cluster.produce("three");

    cluster.check_everywhere(&["one", "two", "three"]);
}

#[test]
fn a_node_with_an_empty_disk_rejoins_and_catches_up() {
    for victim in 0..NODES {
        let (mut cluster, _) = with_topic(5);
        cluster.produce("one");

        cluster.kill(victim);
        cluster.produce("two");
        cluster.wipe(victim);
        cluster.boot(victim);
        cluster.until_healthy();

        cluster.check_everywhere(&["one", "two"]);
    }
}

#[test]
fn nothing_is_lost_when_all_nodes_lose_power_at_once() {
    let (mut cluster, _) = with_topic(6);
    cluster.produce("one");

    (0..NODES).for_each(|node| cluster.cut_power(node));
    cluster.net.heal();
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.produce("two");

    cluster.check_everywhere(&["one", "two"]);
}

#[test]
fn a_node_cut_off_from_the_others_acknowledges_nothing() {
    let (mut cluster, leader) = with_topic(7);
    cluster.produce("one");

    cluster.isolate(leader);
    let code = cluster.produce_within(Span::seconds(8), leader, "lost");
    assert_ne!(code, Some(0));
    let others = (0..NODES).filter(|node| *node != leader);
    let others: Vec<Option<usize>> = others.map(|node| cluster.leader(node, TOPIC, 0)).collect();
    assert!(!others.contains(&Some(leader)), "{others:?}");
    cluster.produce("two");
    cluster.net.heal();
    cluster.until_healthy();

    cluster.check_everywhere(&["one", "two"]);
    assert!(
        cluster
            .metadata(0)
            .is_some_and(|metadata| metadata.is_live(NodeId(leader as u16)))
    );
}

/// The partition leader misses the restart: it still has a link to the previous incarnation, which
/// was fully caught up.
#[test]
fn a_wiped_node_is_not_mistaken_for_its_previous_incarnation() {
    let (mut cluster, _) = with_topic(8);
    cluster.produce("one");
    cluster.until_healthy();
    let quorum = cluster.controller_node();
    let leader = (quorum + 1) % NODES;
    let victim = (quorum + 2) % NODES;
    let name = cluster.topic_led_by(leader);
    let stream = cluster.place(&name, 0).stream;
    let request = produce_of(&name, 0, -1, batch_of(b"two"));
    let response = cluster.call(leader, &request, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);

    cluster.net.cut(leader, victim);
    cluster.kill(victim);
    cluster.wipe(victim);
    cluster.boot(victim);
    let (newest, id) = (cluster.processes, NodeId(victim as u16));
    for _ in 0..400 {
        cluster.advance(Span::millis(5));
        let metadata = cluster.metadata(quorum).expect("it is up");
        let set = metadata.partition(&name, 0).and_then(|place| place.set);
        let set = set.and_then(|set| metadata.set(set)).expect("it is there");
        let is_enrolled = metadata.member(id).is_some_and(|it| it.process == newest);
        if is_enrolled && set.is_in_sync(id) {
            assert_eq!(cluster.values_on_disk(victim, stream), [b"two".to_vec()]);
        }
    }
    cluster.net.heal();
    cluster.until_healthy();

    assert_eq!(cluster.values_on_disk(victim, stream), [b"two".to_vec()]);
}

#[test]
fn one_cut_link_stops_no_partition() {
    let (mut cluster, _) = with_topic(9);
    let mut values = Vec::new();
    for (one, other) in [(0, 1), (1, 2), (2, 0)] {
        cluster.net.cut(one, other);
        cluster.advance(Span::seconds(4));
        let value = format!("without {one} to {other}");
        cluster.produce(&value);
        values.push(value);
        cluster.net.heal();
        cluster.until_healthy();
    }

    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    cluster.check_everywhere(&values);
}

/// The two empty nodes are a majority, and know of no cluster.
#[test]
fn two_wiped_nodes_do_not_bootstrap_a_new_empty_cluster() {
    let (mut cluster, _) = with_topic(10);
    cluster.produce("one");
    let stream = cluster.place(TOPIC, 0).stream;
    (0..NODES).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.wipe(node));

    (0..2).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(5));
    cluster.boot(2);
    cluster.advance(Span::seconds(5));

    for node in 0..NODES {
        let metadata = cluster.metadata(node).expect("it is up");
        let is_empty = metadata.version() == 0;
        assert!(is_empty || metadata.topic(TOPIC).is_some(), "node {node}");
    }
    assert_eq!(cluster.values_on_disk(2, stream), [b"one".to_vec()]);
}

#[test]
fn a_topic_that_was_deleted_while_a_node_was_away_does_not_come_back_with_it() {
    let (mut cluster, _) = with_topic(11);
    cluster.produce("one");
    let stream = cluster.place(TOPIC, 0).stream;

    cluster.delete_without_node_2(TOPIC);

    for node in 0..NODES {
        let metadata = cluster.metadata(node).expect("it is up");
        assert!(metadata.topic(TOPIC).is_none(), "node {node}");
        assert!(cluster.on_disk(node, stream).is_empty(), "node {node}");
    }
}

#[test]
fn committed_offsets_survive_coordinator_failovers() {
    let (mut cluster, _) = with_topic(12);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(12));
    let mut commit_more = |cluster: &mut Cluster| {
        let goal = committer.acked + 5;
        cluster.until("offsets are committed", |cluster| {
            committer.step(cluster);
            committer.acked >= goal
        });
        committer.coordinator()
    };
    for _ in 0..3 {
        let coordinator = commit_more(&mut cluster).expect("there is one");
        cluster.kill(coordinator);
        commit_more(&mut cluster);
        cluster.boot(coordinator);
        cluster.until_healthy();
    }
}

/// The rest of the node keeps working, including its heartbeats.
#[test]
fn leadership_moves_when_the_leaders_disk_hangs() {
    let (mut cluster, leader) = with_topic(13);
    cluster.produce("one");
    let hangs = DiskFaults {
        latency_max: Span::seconds(1_000_000),
        ..DiskFaults::NONE
    };
    cluster
        .net
        .world(leader)
        .disk(ShardId::ZERO)
        .set_faults(hangs);

    cluster.produce("two");
    cluster.kill(leader);
    let disk = cluster.net.world(leader).disk(ShardId::ZERO);
    disk.set_faults(DiskFaults::NONE);
    cluster.boot(leader);
    cluster.until_healthy();

    let stream = cluster.place(TOPIC, 0).stream;
    let values = cluster.values_on_disk(leader, stream);
    assert!(values.ends_with(&[b"two".to_vec()]), "{values:?}");
}

/// The node's metadata and its Raft vote are rolled back too.
#[test]
fn a_node_whose_disk_was_rolled_back_rejoins() {
    let (mut cluster, leader) = with_topic(14);
    cluster.produce("one");
    cluster.advance(Span::seconds(1));
    let earlier = cluster.snapshot_disk(leader);
    cluster.create_topic(0, "later", 1);
    cluster.produce("two");

    cluster.kill(leader);
    *cluster.net.world(leader).disk(ShardId::ZERO) = earlier;
    cluster.boot(leader);
    cluster.until_healthy();

    cluster.check_everywhere(&["one", "two"]);
}

/// Returns the value of a counter metric on the node's shard 0.
fn counter(cluster: &mut Cluster, node: usize, name: &str) -> u64 {
    let mut all = Vec::new();
    let machine = cluster.net.world(node).machine(ShardId::ZERO);
    machine.expect("it is up").readings(&mut all);
    let reading = all.iter().find(|reading| reading.metric.name == name);
    match reading.map(|reading| &reading.value) {
        Some(ReadingValue::Whole(value)) => *value,
        _ => panic!("{name} is no counter"),
    }
}

fn slow_down(cluster: &mut Cluster, node: usize, latency_max: Span) {
    let slow = DiskFaults {
        latency_max,
        ..DiskFaults::NONE
    };
    cluster.net.world(node).disk(ShardId::ZERO).set_faults(slow);
}

fn send(cluster: &mut Cluster, node: usize, topic: &str, value: &[u8]) -> SentRequest {
    let request = produce_of(topic, 0, -1, batch_of(value));
    cluster.send_request(node, &request, 9).expect("it is up")
}

/// Removes the Produce requests that have been acknowledged from `sent`.
fn retain_pending(cluster: &mut Cluster, sent: &mut Vec<SentRequest>) {
    sent.retain(|sent| match cluster.reply::<ProduceRequest>(*sent) {
        Reply::Pending => true,
        Reply::Lost => panic!("a connection has ended"),
        Reply::Received(response) => {
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            false
        }
    });
}

fn until_acknowledged(cluster: &mut Cluster, mut sent: Vec<SentRequest>) {
    cluster.until("all is acknowledged", |cluster| {
        retain_pending(cluster, &mut sent);
        sent.is_empty()
    });
}

/// Local producers take all journal capacity as soon as it frees up. If they had priority, the
/// follower would acknowledge nothing and drop out of the ISR.
#[test]
fn a_follower_appends_replicated_records_before_those_of_local_producers() {
    const BATCH_BYTES: u64 = 1_000_000;
    let (mut cluster, leader) = with_topic(15);
    let follower = (leader + 1) % NODES;
    let mut request = create_topic_request("its-own", -1, &[]);
    let here = vec![NodeId(follower as u16).broker_id().into()];
    let here = CreatableReplicaAssignment::default().with_broker_ids(here);
    request.topics[0].assignments = vec![here];
    assert_eq!(cluster.create(&request), Ok(1));
    cluster.set_of("its-own", 0);
    slow_down(&mut cluster, follower, Span::millis(40));
    let (capacity, large) = (
        STAGED_BYTES_MAX.0 / BATCH_BYTES,
        vec![7; BATCH_BYTES as usize],
    );
    let local = (0..capacity * 4).map(|_| send(&mut cluster, follower, "its-own", &large));
    let mut local: Vec<SentRequest> = local.collect();
    cluster.until("its journal is full", |cluster| {
        let staged = counter(cluster, follower, "thalweg_journal_staged_bytes_total");
        let written = counter(cluster, follower, "thalweg_journal_written_bytes_total");
        let shard = cluster
            .net
            .world(follower)
            .machine(thalweg_base::ShardId::ZERO);
        let limit = shard
            .expect("it runs")
            .parts()
            .replicas
            .journal
            .backlog_limit();
        // The limit follows the disk's speed, which the first writes measure.
        written > STAGED_BYTES_MAX.0 / 2 && staged.saturating_sub(written) > limit as u64
    });
    cluster.advance(Span::millis(20));

    let followed = send(&mut cluster, leader, TOPIC, b"one");
    until_acknowledged(&mut cluster, vec![followed]);

    retain_pending(&mut cluster, &mut local);
    assert!(
        local.len() as u64 > capacity,
        "only {} came later",
        local.len()
    );
    assert!(cluster.set_of(TOPIC, 0).has_full_isr());
}

/// The follower's disk is busy while the records arrive, each in a separate write group.
#[test]
fn a_follower_flushes_once_for_all_groups_of_two_leaders() {
    let mut cluster = Cluster::down(16, 1);
    (cluster.broker_configs).push((thalweg_cluster::AUTO_DEMOTE_KEY, "false".to_owned()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 6);
    let led_by = |leader| (0..6).find(|it| cluster.set_of(TOPIC, *it).leader == Some(leader));
    let partitions = [NodeId(0), NodeId(1)].map(led_by);
    let write = |cluster: &mut Cluster, leader: usize| {
        let partition = partitions[leader].expect("each leads some") as i32;
        let request = produce_of(TOPIC, partition, -1, batch_of(b"a record"));
        let sent = cluster.send_request(leader, &request, 9).expect("it is up");
        cluster.advance(Span::millis(3));
        sent
    };
    // Flushes are counted when they start.
    let flushes = |cluster: &mut Cluster| {
        [0, 1, 2].map(|node| counter(cluster, node, "thalweg_journal_flushes_total"))
    };
    let round = |_| {
        cluster.advance(Span::seconds(1));
        slow_down(&mut cluster, 2, Span::seconds(1));
        let first = (0..JOURNAL_GROUPS_IN_FLIGHT).map(|_| write(&mut cluster, 0));
        let mut sent: Vec<SentRequest> = first.collect();
        slow_down(&mut cluster, 2, DiskFaults::NONE.latency_max);
        let before = flushes(&mut cluster);

        sent.extend([0, 1, 0, 1, 0, 1].map(|leader| write(&mut cluster, leader)));
        until_acknowledged(&mut cluster, sent);

        let after = flushes(&mut cluster);
        let [one, other, follower] = [0, 1, 2].map(|node| after[node] - before[node]);
        assert!(one >= 3 && other >= 3, "{one} and {other} groups");
        follower
    };
    let counts: Vec<u64> = (0..3).map(round).collect();

    // By chance a slow write may end before the last record has come.
    assert_eq!(counts.iter().min(), Some(&1), "{counts:?}");
}
