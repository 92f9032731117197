//! The workarounds for librdkafka after a leader was killed or fell silent, and the racks and
//! leader addresses that clients are told.

use super::handover::{introduce, introduce_as};
use super::{Cluster, End, NODES, Reply};
use crate::base::{NodeId, Span};
use crate::shard::tests::{batch_of, name, produce_of};
use crate::wire::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::{FetchRequest, MetadataRequest, MetadataResponse, ProduceRequest};

/// One partition, its leader, and a client of another node.
fn begin(seed: u64) -> (Cluster, usize, End) {
    with_topic(Cluster::formed(seed))
}

/// As `begin`, with a broker configuration on every node.
fn begin_with(name: &'static str, value: &str) -> (Cluster, usize, End) {
    let mut cluster = Cluster::down(1, 1);
    cluster.broker_configs.push((name, value.into()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_whole();
    with_topic(cluster)
}

fn with_topic(mut cluster: Cluster) -> (Cluster, usize, End) {
    cluster.create_topic(0, "t", 1);
    let leader = cluster.leader(0, "t", 0).expect("it is led");
    let client = connect(&mut cluster, (leader + 1) % NODES);
    (cluster, leader, client)
}

fn connect(cluster: &mut Cluster, node: usize) -> End {
    let socket = cluster.net.world(node).connect().expect("it is up");
    introduce(cluster, (node, socket));
    (node, socket)
}

fn ask(cluster: &mut Cluster, client: End) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    ask_about(cluster, client, Some(vec![topic]))
}

/// None: about all topics.
fn ask_about(
    cluster: &mut Cluster,
    client: End,
    topics: Option<Vec<MetadataRequestTopic>>,
) -> MetadataResponse {
    send(
        cluster,
        client,
        &MetadataRequest::default().with_topics(topics),
    )
}

fn send(cluster: &mut Cluster, client: End, request: &MetadataRequest) -> MetadataResponse {
    let asked = cluster.ask_on(client, request, 12);
    loop {
        match cluster.reply::<MetadataRequest>(asked) {
            Reply::Pending => cluster.pass(Span::millis(1)),
            Reply::Lost => panic!("it was not answered"),
            Reply::Came(reply) => return reply,
        }
    }
}

/// Who leads the partition, and whether the node is a broker.
fn told(reply: &MetadataResponse, node: usize) -> (i32, bool) {
    let id = NodeId(node as u16).broker_id();
    let is_broker = reply
        .brokers
        .iter()
        .any(|broker| i32::from(broker.node_id) == id);
    (reply.topics[0].partitions[0].leader_id.into(), is_broker)
}

/// The broker id of the partition's leader, as this node knows it.
fn leader_id(cluster: &mut Cluster, node: usize) -> i32 {
    let leader = cluster.leader(node, "t", 0).expect("it has a leader");
    NodeId(leader as u16).broker_id()
}

/// It asks again only after a second.
#[test]
fn a_client_that_knows_of_a_death_first_is_not_sent_back_to_the_dead() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = begin(seed);

        cluster.kill(leader);
        let killed_at = cluster.net.now();
        let reply = ask(&mut cluster, client);

        assert_eq!(told(&reply, leader), (-1, true), "seed {seed}");
        assert!(cluster.net.now().since(killed_at) < Span::millis(300));
    }
}

/// One answer with both would cost it the partition for a second.
#[test]
fn a_client_hears_that_a_broker_is_lost_before_it_hears_of_the_next_leader() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = begin(seed);

        cluster.kill(leader);
        let mut answers = Vec::new();
        for _ in 0..40 {
            answers.push(told(&ask(&mut cluster, client), leader));
            cluster.pass(Span::millis(5));
        }

        let next = cluster.leader(client.0, "t", 0).expect("another leads");
        let next = NodeId(next as u16).broker_id();
        let news = answers.iter().position(|it| *it == (next, false));
        let news = news.expect("it hears of the next leader");
        assert_eq!(answers[news - 1].0, -1, "seed {seed}: {answers:?}");
    }
}

/// One that had nothing under way when its broker died asks once, and then only after a second.
#[test]
fn a_client_that_does_not_ask_again_is_disconnected_so_that_it_does() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = begin(seed);

        cluster.kill(leader);
        let killed_at = cluster.net.now();
        assert_eq!(told(&ask(&mut cluster, client), leader).0, -1);
        cluster.until("it is disconnected", |it| it.closed.contains(&client));

        let waited = cluster.net.now().since(killed_at);
        assert!(waited < Span::millis(250), "seed {seed}: {waited:?}");
        let next = cluster.leader(client.0, "t", 0);
        assert!(next.is_some_and(|next| next != leader), "seed {seed}");
    }
}

#[test]
fn a_client_that_asks_again_stays_connected() {
    let (mut cluster, leader, client) = begin(4);

    cluster.kill(leader);
    assert_eq!(told(&ask(&mut cluster, client), leader).0, -1);
    cluster.pass(Span::millis(100));
    let (next, _) = told(&ask(&mut cluster, client), leader);
    cluster.pass(Span::seconds(2));

    assert_ne!(next, -1);
    assert!(!cluster.closed.contains(&client));
}

/// It could lose its last connection, bootstrap again and deadlock.
#[test]
fn a_consumer_is_not_disconnected_after_a_death() {
    let (mut cluster, leader, client) = begin(2);
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(false);

    cluster.kill(leader);
    let (heard, _) = told(&send(&mut cluster, client, &request), leader);
    cluster.pass(Span::seconds(2));

    assert_eq!(heard, -1);
    assert!(!cluster.closed.contains(&client));
}

/// Responses with all topics are cached.
#[test]
fn a_request_for_all_topics_is_told_the_next_leader() {
    let (mut cluster, leader, client) = begin(3);

    cluster.kill(leader);
    let mut last = (-1, true);
    for _ in 0..40 {
        last = told(&ask_about(&mut cluster, client, None), leader);
        cluster.pass(Span::millis(5));
    }

    assert_eq!(last, (leader_id(&mut cluster, client.0), false));
}

/// librdkafka gives up the requests that it sent to a broker only when that is no longer listed.
#[test]
fn a_silent_node_is_not_listed_however_late_a_disconnected_client_asks() {
    for (seed, delay_ms) in (0..).zip([0, 20, 50, 100, 200, 300, 600, 1_000, 5_000]) {
        let (mut cluster, leader, _) = begin(seed);
        let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
        let [first, second] = [0, 1].map(|place| connect(&mut cluster, others[place]));

        cluster.cut_off(leader);
        let silent_since = cluster.net.now();
        cluster.until("it is disconnected", |it| it.closed.contains(&first));
        let waited = cluster.net.now().since(silent_since);
        cluster.pass(Span::millis(delay_ms));
        let again = connect(&mut cluster, first.0);
        let heard = told(&ask(&mut cluster, again), leader);
        cluster.pass(Span::seconds(2));

        let next = leader_id(&mut cluster, first.0);
        assert_eq!(heard, (next, false), "after {delay_ms} ms");
        assert!(waited < Span::millis(1_900), "seed {seed}: {waited:?}");
        assert!(cluster.closed.contains(&second), "seed {seed}");
        assert!(!cluster.closed.contains(&again), "seed {seed}");
    }
}

/// Only after a failed Produce does librdkafka repeat a Metadata request that the silent node got.
#[test]
fn a_producer_is_disconnected_at_a_request_which_is_not_appended() {
    for (seed, pause_ms) in (0..).zip([1, 50, 130, 400]) {
        let mut cluster = Cluster::formed(seed);
        cluster.create_topic(0, "t", 1);
        let leader = cluster.leader(0, "t", 0).expect("it is led");
        let client = connect(&mut cluster, leader);
        let request = produce_of("t", 0, 1, batch_of(b"x"));

        cluster.cut_off((leader + 1) % NODES);
        let mut acknowledged = 0;
        let mut asked = cluster.ask_on(client, &request, 9);
        loop {
            match cluster.reply::<ProduceRequest>(asked) {
                Reply::Pending => cluster.pass(Span::millis(1)),
                Reply::Lost => break,
                Reply::Came(reply) => {
                    let code = reply.responses[0].partition_responses[0].error_code;
                    acknowledged += i64::from(code == 0);
                    assert!(acknowledged < 5_000, "seed {seed}: never closed");
                    cluster.pass(Span::millis(pause_ms));
                    assert!(
                        !cluster.closed.contains(&client),
                        "seed {seed}: closed while idle"
                    );
                    asked = cluster.ask_on(client, &request, 9);
                }
            }
        }

        let retried = cluster.ask(leader, &request, 9);
        let offset = retried.responses[0].partition_responses[0].base_offset;
        assert_eq!(offset, acknowledged, "seed {seed}");
    }
}

#[test]
fn a_client_that_asks_the_second_node_keeps_that_connection() {
    let (mut cluster, leader, _) = begin(5);
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let [first, second] = [0, 1].map(|place| connect(&mut cluster, others[place]));

    cluster.cut_off(leader);
    cluster.until("it is disconnected", |it| it.closed.contains(&first));
    cluster.pass(Span::millis(100));
    ask(&mut cluster, second);
    cluster.pass(Span::seconds(2));

    assert!(!cluster.closed.contains(&second));
}

#[test]
fn no_client_is_disconnected_if_the_workarounds_are_switched_off() {
    let (mut cluster, leader, client) = begin_with("client.workarounds.enable", "false");

    cluster.cut_off(leader);
    cluster.pass(Span::seconds(4));

    assert_ne!(cluster.leader(client.0, "t", 0), Some(leader));
    assert!(!cluster.closed.contains(&client));
}

#[test]
fn metadata_has_the_rack_of_every_node() {
    let (mut cluster, _, client) = begin_with("broker.rack", "east");

    let reply = ask(&mut cluster, client);

    let racks: Vec<_> = reply.brokers.iter().map(|it| it.rack.as_deref()).collect();
    assert_eq!(racks, [Some("east"); NODES]);
}

#[test]
fn a_fetch_from_a_follower_names_the_leader_and_its_address() {
    let (mut cluster, leader, client) = begin(8);
    let topic = FetchTopic::default()
        .with_topic_id(ask(&mut cluster, client).topics[0].topic_id)
        .with_partitions(vec![FetchPartition::default()]);

    let request = FetchRequest::default().with_topics(vec![topic]);
    let reply = cluster.ask(client.0, &request, 16);

    let id = NodeId(leader as u16).broker_id();
    assert_eq!(
        reply.responses[0].partitions[0].current_leader.leader_id,
        id
    );
    let [endpoint] = &reply.node_endpoints[..] else {
        panic!("one address is expected: {reply:?}");
    };
    assert_eq!(endpoint.node_id, id);
    assert_eq!(endpoint.host.as_str(), format!("node-{leader}"));
    assert_eq!(endpoint.port, 9092);
}

#[test]
fn a_silent_node_leads_nothing_and_is_listed_until_it_is_fenced() {
    let (mut cluster, leader, (node, _)) = begin(6);

    cluster.cut_off(leader);
    cluster.pass(Span::millis(1_000));

    for software in ["kgo", "apache-kafka-java", "sarama"] {
        let client = (node, cluster.net.world(node).connect().expect("it is up"));
        introduce_as(&mut cluster, client, software);
        let reply = ask(&mut cluster, client);
        assert_eq!(told(&reply, leader), (-1, true), "{software}");
    }
}

/// It had handed over what it led.
#[test]
fn a_node_that_stops_as_planned_leaves_no_partition_without_a_leader() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = begin(seed);

        cluster.stop(leader);
        let mut told_of = Vec::new();
        while cluster.is_up(leader) || told_of.len() < 100 {
            told_of.push(told(&ask(&mut cluster, client), leader).0);
            cluster.pass(Span::millis(5));
        }

        assert!(!told_of.contains(&-1), "seed {seed}: {told_of:?}");
    }
}
