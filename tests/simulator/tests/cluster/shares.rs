//! Tests of share groups when the partition leader or the share coordinator dies.

use std::collections::BTreeSet;

use super::{ClientSocket, Cluster, NODES, Reply, TIMEOUT};
use simulator::broker::configs::{SET, edit_of};
use simulator::broker::share_lag::{offsets_request, starts_and_lags};
use simulator::broker::shares::{
    ACCEPT, REJECT, Reader, fetched_partition, heartbeat_of, values_of,
};
use simulator::broker::{Message, batch_of, fetch_of, produce_of, values_in};
use thalweg_base::{ShardId, Span};
use thalweg_groups::partition_of;
use thalweg_shares::SHARES_TOPIC;
use thalweg_wire::messages::ProduceRequest;
use thalweg_wire::shares::ShareFetchRequest;

/// Sends a request on an existing connection. Returns `None` if it closes before the response.
fn call<R: Message>(
    cluster: &mut Cluster,
    end: ClientSocket,
    request: &R,
    version: i16,
) -> Option<R::Response> {
    let sent = cluster.send_on(end, request, version);
    let until = cluster.net.now() + TIMEOUT;
    while cluster.net.now() < until {
        match cluster.reply::<R>(sent) {
            Reply::Pending => cluster.advance(Span::millis(1)),
            Reply::Lost => return None,
            Reply::Received(response) => return Some(response),
        }
    }
    panic!("no reply");
}

/// Joins the share group, trying each running node until one returns an assignment.
fn join(cluster: &mut Cluster, from: usize, name: &'static str) -> Reader {
    for attempt in 0..1_000 {
        let node = (from + attempt) % cluster.nodes;
        if !cluster.is_up(node) {
            continue;
        }
        let response = cluster.call(node, &heartbeat_of(name), 1);
        if let Some(reader) = Reader::joined(name, &response) {
            return reader;
        }
        cluster.advance(Span::millis(20));
    }
    panic!("the group does not load");
}

fn connect(cluster: &mut Cluster, node: usize) -> ClientSocket {
    let socket = cluster.net.world(node).connect();
    (node, socket.expect("it listens"))
}

/// Returns the first values that can be acquired from the current leader of partition 0, and the
/// connection that has acquired them.
fn first_values(
    cluster: &mut Cluster,
    reader: &mut Reader,
    from: usize,
) -> (Vec<Vec<u8>>, ClientSocket) {
    for _ in 0..1_000 {
        cluster.advance(Span::millis(20));
        let leader = cluster.leader(from, "t", 0);
        let Some(leader) = leader.filter(|node| cluster.is_up(*node)) else {
            continue;
        };
        let end = connect(cluster, leader);
        reader.epoch = 0;
        let request: ShareFetchRequest = reader.fetch(500, &[]);
        let reply = call(cluster, end, &request, 1);
        let mut parts = reply.into_iter().flat_map(|reply| reply.responses);
        let part = parts.next().map(|topic| topic.partitions[0].clone());
        let values = values_of(part.filter(|part| part.error_code == 0));
        if !values.is_empty() {
            return (values.into_iter().map(|(value, _)| value).collect(), end);
        }
        cluster.disconnect(end);
    }
    panic!("nothing is acquired");
}

#[test]
fn a_share_group_survives_the_loss_of_its_partition_leader_or_coordinator() {
    for (seed, kills_leader) in [(1, true), (2, false)] {
        let mut cluster = Cluster::formed(seed);
        cluster.create_topic(0, "t", 1);
        let mut first = join(&mut cluster, 0, "a");
        let leader = cluster.leader(0, "t", 0).expect("it is led");
        let end = connect(&mut cluster, leader);
        let nothing = call(&mut cluster, end, &first.fetch(0, &[]), 1);
        assert!(fetched_partition(nothing.expect("a reply")).is_none());
        for value in ["0", "1", "2", "3"] {
            let request: ProduceRequest = produce_of("t", 0, -1, batch_of(value.as_bytes()));
            let reply = call(&mut cluster, end, &request, 9).expect("a reply");
            assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
        }
        let acquired = call(&mut cluster, end, &first.fetch(0, &[]), 1);
        assert_eq!(
            values_of(fetched_partition(acquired.expect("a reply"))).len(),
            4
        );
        let accepted = first.acknowledge(&[(0, 0, ACCEPT), (2, 2, ACCEPT)]);
        let reply = call(&mut cluster, end, &accepted, 1).expect("a reply");
        assert_eq!(reply.responses[0].partitions[0].error_code, 0, "{reply:?}");

        let partition = partition_of("g", 50);
        let coordinator = cluster.leader(0, SHARES_TOPIC, partition);
        let killed = if kills_leader {
            leader
        } else {
            coordinator.expect("it is led")
        };
        cluster.kill(killed);

        let other = (0..NODES).find(|node| *node != killed).expect("others");
        let mut second = join(&mut cluster, other, "b");
        if killed != leader {
            // Acquisition locks survive a coordinator failover, so disconnect to release them.
            cluster.disconnect(end);
        }
        let (values, _) = first_values(&mut cluster, &mut second, other);
        assert_eq!(values, [b"1".to_vec(), b"3".to_vec()], "{seed}");
    }
}

/// Returns what a share group gets after a restart. Before that, one member has acquired a record,
/// its partition has moved to another shard, a second member has accepted the record there, the
/// first member's lock has expired, and a new record has arrived.
fn values_after_a_move_between_shards() -> Vec<Vec<u8>> {
    let mut cluster = Cluster::down_of(5, &[1]);
    let restart = |cluster: &mut Cluster, shards| {
        cluster.kill(0);
        cluster.enlarge(0, shards);
        cluster.boot_as(0, false);
        cluster.until("it serves", |it| it.serves(0));
    };
    let produce = |cluster: &mut Cluster, value: &[u8]| {
        let reply = cluster.call(0, &produce_of("t", 0, -1, batch_of(value)), 9);
        assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
    };
    restart(&mut cluster, 1);
    cluster.create_topic(0, "t", 2);
    let mut first = join(&mut cluster, 0, "a");
    let end = connect(&mut cluster, 0);
    call(&mut cluster, end, &first.fetch(0, &[]), 1).expect("a reply");
    produce(&mut cluster, b"old");
    restart(&mut cluster, 2);
    let mut first = join(&mut cluster, 0, "a");
    assert_eq!(first_values(&mut cluster, &mut first, 0).0, [b"old"]);
    assert_eq!(cluster.place("t", 0).shard, ShardId::ZERO);

    cluster.until("it moves", |it| it.place("t", 0).shard == ShardId(1));
    let mut second = join(&mut cluster, 0, "b");
    let (_, end) = first_values(&mut cluster, &mut second, 0);
    let reply = call(&mut cluster, end, &second.acknowledge(&[(0, 0, ACCEPT)]), 1);
    let reply = reply.expect("a reply");
    assert_eq!(reply.responses[0].partitions[0].error_code, 0);
    cluster.advance(Span::seconds(31));
    produce(&mut cluster, b"new");
    restart(&mut cluster, 2);

    let mut third = join(&mut cluster, 0, "c");
    first_values(&mut cluster, &mut third, 0).0
}

#[test]
fn the_former_shard_of_a_partition_does_not_overwrite_its_share_state() {
    assert_eq!(values_after_a_move_between_shards(), [b"new"]);
}

#[test]
fn every_node_reports_a_groups_lag_whichever_nodes_lead_the_partitions() {
    let mut cluster = Cluster::formed(4);
    cluster.create_topic(0, "t", 3);
    let mut reader = join(&mut cluster, 0, "a");
    let mut leaders = BTreeSet::new();
    for partition in 0..3 {
        let leader = cluster.leader(0, "t", partition as u32).expect("it is led");
        leaders.insert(leader);
        let end = connect(&mut cluster, leader);
        (reader.epoch, reader.partition) = (0, partition);
        let nothing = call(&mut cluster, end, &reader.fetch(0, &[]), 1);
        assert!(fetched_partition(nothing.expect("a reply")).is_none());
        for _ in 0..=partition {
            let request: ProduceRequest = produce_of("t", partition, -1, batch_of(b"x"));
            let reply = call(&mut cluster, end, &request, 9).expect("a reply");
            assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
        }
    }
    assert_eq!(leaders.len(), NODES, "each leads one");

    for node in 0..NODES {
        let reply = cluster.call(node, &offsets_request(), 1);
        assert_eq!(
            starts_and_lags(reply),
            [(0, 1), (0, 2), (0, 3)],
            "node {node}"
        );
    }

    let killed = cluster.leader(0, "t", 0).expect("it is led");
    cluster.kill(killed);
    let other = (0..NODES).find(|node| *node != killed).expect("others");
    cluster.until("another leader", |cluster| {
        let reply = cluster.call(other, &offsets_request(), 1);
        reply.groups[0].error_code == 0 && starts_and_lags(reply) == [(0, 1), (0, 2), (0, 3)]
    });
}

#[test]
fn dead_letters_reach_their_topic_whichever_node_leads_it() {
    let mut cluster = Cluster::formed(3);
    cluster.create_topic(0, "t", 3);
    let mut reader = join(&mut cluster, 0, "a");
    for (kind, name, key, value) in [
        (
            4,
            "",
            "errors.deadletterqueue.auto.create.topics.enable",
            "true",
        ),
        (32, "g", "errors.deadletterqueue.topic.name", "dlq.g"),
        (32, "g", "share.auto.offset.reset", "earliest"),
    ] {
        let edited = cluster.call(0, &edit_of(kind, name, &[(key, SET, Some(value))]), 1);
        assert_eq!(edited.responses[0].error_code, 0, "{edited:?}");
    }

    for partition in 0..3 {
        let leader = cluster.leader(0, "t", partition as u32).expect("it is led");
        let end = connect(&mut cluster, leader);
        let request: ProduceRequest = produce_of("t", partition, -1, batch_of(b"x"));
        let reply = call(&mut cluster, end, &request, 9).expect("a reply");
        assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
        reader.epoch = 0;
        reader.partition = partition;
        let acquired = call(&mut cluster, end, &reader.fetch(5_000, &[]), 1);
        assert_eq!(
            values_of(fetched_partition(acquired.expect("a reply"))).len(),
            1
        );
        let rejected = reader.acknowledge(&[(0, 0, REJECT)]);
        let reply = call(&mut cluster, end, &rejected, 1).expect("a reply");
        assert_eq!(reply.responses[0].partitions[0].error_code, 0, "{reply:?}");
    }

    cluster.until("all dead letters", |cluster| {
        let Some(node) = cluster.leader(0, "dlq.g", 0) else {
            return false;
        };
        cluster.advance(Span::millis(200));
        let reply = cluster.call(node, &fetch_of(&[("dlq.g", 0, 0)], 0, 0), 11);
        let part = &reply.responses[0].partitions[0];
        values_in(part.records.as_ref()).len() == 3
    });
}
