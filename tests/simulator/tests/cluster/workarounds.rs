//! Tests of the librdkafka failover workarounds, and of racks and leader endpoints in responses.

use super::handover::{identify, identify_as};
use super::{ClientSocket, Cluster, NODES, Reply};
use simulator::broker::{batch_of, name, produce_of};
use thalweg_base::{NodeId, Span};
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{FetchRequest, MetadataRequest, MetadataResponse, ProduceRequest};

/// Returns a cluster with one partition, its leader, and a client connected to another node.
fn start(seed: u64) -> (Cluster, usize, ClientSocket) {
    with_topic(Cluster::formed(seed))
}

/// Like `start`, with one broker config set on every node.
fn start_with(name: &'static str, value: &str) -> (Cluster, usize, ClientSocket) {
    let mut cluster = Cluster::down(1, 1);
    cluster.broker_configs.push((name, value.into()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    with_topic(cluster)
}

fn with_topic(mut cluster: Cluster) -> (Cluster, usize, ClientSocket) {
    cluster.create_topic(0, "t", 1);
    let leader = cluster.leader(0, "t", 0).expect("it is led");
    let client = connect(&mut cluster, (leader + 1) % NODES);
    (cluster, leader, client)
}

fn connect(cluster: &mut Cluster, node: usize) -> ClientSocket {
    let socket = cluster.net.world(node).connect().expect("it is up");
    identify(cluster, (node, socket));
    (node, socket)
}

fn metadata(cluster: &mut Cluster, client: ClientSocket) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    metadata_for(cluster, client, Some(vec![topic]))
}

/// Requests metadata for `topics`, or for all topics if `None`.
fn metadata_for(
    cluster: &mut Cluster,
    client: ClientSocket,
    topics: Option<Vec<MetadataRequestTopic>>,
) -> MetadataResponse {
    send(
        cluster,
        client,
        &MetadataRequest::default().with_topics(topics),
    )
}

fn send(
    cluster: &mut Cluster,
    client: ClientSocket,
    request: &MetadataRequest,
) -> MetadataResponse {
    let sent = cluster.send_on(client, request, 12);
    loop {
        match cluster.reply::<MetadataRequest>(sent) {
            Reply::Pending => cluster.advance(Span::millis(1)),
            Reply::Lost => panic!("it was not answered"),
            Reply::Received(reply) => return reply,
        }
    }
}

/// Returns the partition's leader in a response, and whether `node` is listed as a broker.
fn view_of(reply: &MetadataResponse, node: usize) -> (i32, bool) {
    let id = NodeId(node as u16).broker_id();
    let is_broker = reply
        .brokers
        .iter()
        .any(|broker| i32::from(broker.node_id) == id);
    (reply.topics[0].partitions[0].leader_id.into(), is_broker)
}

/// Returns the broker id of the partition's leader according to `node`.
fn leader_id(cluster: &mut Cluster, node: usize) -> i32 {
    let leader = cluster.leader(node, "t", 0).expect("it has a leader");
    NodeId(leader as u16).broker_id()
}

/// librdkafka would refresh its metadata again only after a second.
#[test]
fn a_client_that_detects_a_dead_leader_first_is_not_sent_back_to_it() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = start(seed);

        cluster.kill(leader);
        let killed_at = cluster.net.now();
        let reply = metadata(&mut cluster, client);

        assert_eq!(view_of(&reply, leader), (-1, true), "seed {seed}");
        assert!(cluster.net.now().since(killed_at) < Span::millis(300));
    }
}

/// Both changes in one response would stall librdkafka's partition for a second.
#[test]
fn a_client_sees_no_leader_before_it_sees_the_new_leader() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = start(seed);

        cluster.kill(leader);
        let mut views = Vec::new();
        for _ in 0..40 {
            views.push(view_of(&metadata(&mut cluster, client), leader));
            cluster.advance(Span::millis(5));
        }

        let next = cluster.leader(client.0, "t", 0).expect("another leads");
        let next = NodeId(next as u16).broker_id();
        let position = views.iter().position(|it| *it == (next, false));
        let position = position.expect("the new leader is reported");
        assert_eq!(views[position - 1].0, -1, "seed {seed}: {views:?}");
    }
}

/// A client with nothing in flight when its broker died refreshes once, then only after a second.
#[test]
fn a_client_that_does_not_refresh_is_disconnected_to_force_a_refresh() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = start(seed);

        cluster.kill(leader);
        let killed_at = cluster.net.now();
        assert_eq!(view_of(&metadata(&mut cluster, client), leader).0, -1);
        cluster.until("it is disconnected", |it| it.closed.contains(&client));

        let waited = cluster.net.now().since(killed_at);
        assert!(waited < Span::millis(250), "seed {seed}: {waited:?}");
        let next = cluster.leader(client.0, "t", 0);
        assert!(next.is_some_and(|next| next != leader), "seed {seed}");
    }
}

#[test]
fn a_client_that_refreshes_its_metadata_stays_connected() {
    let (mut cluster, leader, client) = start(4);

    cluster.kill(leader);
    assert_eq!(view_of(&metadata(&mut cluster, client), leader).0, -1);
    cluster.advance(Span::millis(100));
    let (next, _) = view_of(&metadata(&mut cluster, client), leader);
    cluster.advance(Span::seconds(2));

    assert_ne!(next, -1);
    assert!(!cluster.closed.contains(&client));
}

/// A librdkafka consumer could lose its last connection, rebootstrap and deadlock.
#[test]
fn a_consumer_is_not_disconnected_after_a_death() {
    let (mut cluster, leader, client) = start(2);
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(false);

    cluster.kill(leader);
    let (seen, _) = view_of(&send(&mut cluster, client, &request), leader);
    cluster.advance(Span::seconds(2));

    assert_eq!(seen, -1);
    assert!(!cluster.closed.contains(&client));
}

/// Responses with all topics are cached.
#[test]
fn a_request_for_all_topics_gets_the_new_leader() {
    let (mut cluster, leader, client) = start(3);

    cluster.kill(leader);
    let mut last = (-1, true);
    for _ in 0..40 {
        last = view_of(&metadata_for(&mut cluster, client, None), leader);
        cluster.advance(Span::millis(5));
    }

    assert_eq!(last, (leader_id(&mut cluster, client.0), false));
}

/// librdkafka fails its in-flight requests to a broker only when that is no longer listed.
#[test]
fn a_silent_node_is_not_listed_however_late_a_disconnected_client_refreshes() {
    for (seed, delay_ms) in (0..).zip([0, 20, 50, 100, 200, 300, 600, 1_000, 5_000]) {
        let (mut cluster, leader, _) = start(seed);
        let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
        let [first, second] = [0, 1].map(|index| connect(&mut cluster, others[index]));

        cluster.isolate(leader);
        let silent_since = cluster.net.now();
        cluster.until("it is disconnected", |it| it.closed.contains(&first));
        let waited = cluster.net.now().since(silent_since);
        cluster.advance(Span::millis(delay_ms));
        let again = connect(&mut cluster, first.0);
        let seen = view_of(&metadata(&mut cluster, again), leader);
        cluster.advance(Span::seconds(2));

        let next = leader_id(&mut cluster, first.0);
        assert_eq!(seen, (next, false), "after {delay_ms} ms");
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

        cluster.isolate((leader + 1) % NODES);
        let mut acknowledged = 0;
        let mut sent = cluster.send_on(client, &request, 9);
        loop {
            match cluster.reply::<ProduceRequest>(sent) {
                Reply::Pending => cluster.advance(Span::millis(1)),
                Reply::Lost => break,
                Reply::Received(reply) => {
                    let code = reply.responses[0].partition_responses[0].error_code;
                    acknowledged += i64::from(code == 0);
                    assert!(acknowledged < 5_000, "seed {seed}: never closed");
                    cluster.advance(Span::millis(pause_ms));
                    assert!(
                        !cluster.closed.contains(&client),
                        "seed {seed}: closed while idle"
                    );
                    sent = cluster.send_on(client, &request, 9);
                }
            }
        }

        let retried = cluster.call(leader, &request, 9);
        let offset = retried.responses[0].partition_responses[0].base_offset;
        assert_eq!(offset, acknowledged, "seed {seed}");
    }
}

#[test]
fn a_client_that_refreshes_from_the_second_node_keeps_that_connection() {
    let (mut cluster, leader, _) = start(5);
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let [first, second] = [0, 1].map(|index| connect(&mut cluster, others[index]));

    cluster.isolate(leader);
    cluster.until("it is disconnected", |it| it.closed.contains(&first));
    cluster.advance(Span::millis(100));
    metadata(&mut cluster, second);
    cluster.advance(Span::seconds(2));

    assert!(!cluster.closed.contains(&second));
}

#[test]
fn no_client_is_disconnected_if_the_workarounds_are_switched_off() {
    let (mut cluster, leader, client) = start_with("client.workarounds.enable", "false");

    cluster.isolate(leader);
    cluster.advance(Span::seconds(4));

    assert_ne!(cluster.leader(client.0, "t", 0), Some(leader));
    assert!(!cluster.closed.contains(&client));
}

#[test]
fn metadata_has_the_rack_of_every_node() {
    let (mut cluster, _, client) = start_with("broker.rack", "east");

    let reply = metadata(&mut cluster, client);

    let racks: Vec<_> = reply.brokers.iter().map(|it| it.rack.as_deref()).collect();
    assert_eq!(racks, [Some("east"); NODES]);
}

#[test]
fn a_fetch_whose_version_has_no_addresses_names_no_leader() {
    let (mut cluster, _, client) = start(8);
    let topic = FetchTopic::default()
        .with_topic_id(metadata(&mut cluster, client).topics[0].topic_id)
        .with_partitions(vec![FetchPartition::default().with_current_leader_epoch(0)]);

    let request = FetchRequest::default().with_topics(vec![topic]);
    let reply = cluster.call(client.0, &request, 15);

    let partition = &reply.responses[0].partitions[0];
    assert_eq!(partition.error_code, 74);
    assert_eq!(partition.current_leader.leader_id, -1);
}

#[test]
fn a_fetch_with_a_stale_epoch_at_a_follower_names_the_leader_and_its_address() {
    let (mut cluster, leader, client) = start(8);
    let topic = FetchTopic::default()
        .with_topic_id(metadata(&mut cluster, client).topics[0].topic_id)
        .with_partitions(vec![FetchPartition::default().with_current_leader_epoch(0)]);

    let request = FetchRequest::default().with_topics(vec![topic]);
    let reply = cluster.call(client.0, &request, 16);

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
    let (mut cluster, leader, (node, _)) = start(6);

    cluster.isolate(leader);
    cluster.advance(Span::millis(1_000));

    for software in ["kgo", "apache-kafka-java", "sarama"] {
        let client = (node, cluster.net.world(node).connect().expect("it is up"));
        identify_as(&mut cluster, client, software);
        let reply = metadata(&mut cluster, client);
        assert_eq!(view_of(&reply, leader), (-1, true), "{software}");
    }
}

/// A controlled shutdown hands leadership over first.
#[test]
fn a_node_that_stops_as_planned_leaves_no_partition_without_a_leader() {
    for seed in 0..10 {
        let (mut cluster, leader, client) = start(seed);

        cluster.stop(leader);
        let mut leaders = Vec::new();
        while cluster.is_up(leader) || leaders.len() < 100 {
            leaders.push(view_of(&metadata(&mut cluster, client), leader).0);
            cluster.advance(Span::millis(5));
        }

        assert!(!leaders.contains(&-1), "seed {seed}: {leaders:?}");
    }
}

/// franz-go would not send to the leader, and so get no hint, until its next refresh.
#[test]
fn a_node_that_stops_as_planned_is_listed_for_as_long_as_it_leads() {
    let mut while_leaving = 0;
    for seed in 0..10 {
        let (mut cluster, leader, (node, _)) = start(seed);
        let client = (node, cluster.net.world(node).connect().expect("it is up"));
        identify_as(&mut cluster, client, "kgo");
        let id = NodeId(leader as u16).broker_id();

        cluster.stop(leader);
        let last = loop {
            let reply = metadata(&mut cluster, client);
            if view_of(&reply, leader).0 != id {
                break reply;
            }
            assert_eq!(view_of(&reply, leader), (id, true), "seed {seed}");
            while_leaving += reply.topics[0].partitions[0].offline_replicas.len();
        };

        assert_ne!(view_of(&last, leader).0, -1, "seed {seed}");
    }
    assert!(while_leaving > 0, "no response fell into a handover");
}
