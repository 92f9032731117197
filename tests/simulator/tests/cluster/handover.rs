//! Tests of the responses to producers during a leadership handover.

use std::collections::VecDeque;

use super::{ClientSocket, Cluster, NODES, Reply, SentRequest};
use simulator::broker::{produce_of, text};
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::produce_response::PartitionProduceResponse;
use thalweg_wire::messages::{ApiVersionsRequest, ProduceRequest};

pub(super) fn identify(cluster: &mut Cluster, end: ClientSocket) {
    identify_as(cluster, end, "librdkafka");
}

pub(super) fn identify_as(cluster: &mut Cluster, end: ClientSocket, software: &str) {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(software))
        .with_client_software_version(text("2.12.0"));
    let sent = cluster.send_on(end, &request, 3);
    cluster.until("it is known", |cluster| {
        matches!(
            cluster.reply::<ApiVersionsRequest>(sent),
            Reply::Received(_)
        )
    });
}

fn send(cluster: &mut Cluster, end: ClientSocket, number: i32) -> SentRequest {
    let batch = BatchBuilder::new().producer(9, 0, number);
    let batch = batch.value(1_760_000_000_000, number.to_string().as_bytes());
    let request = produce_of("t", 0, -1, batch.build());
    cluster.send_on(end, &request, 10)
}

fn has_response(cluster: &Cluster, end: ClientSocket) -> bool {
    cluster.received.get(&end).is_some_and(|it| !it.is_empty())
}

/// Waits for a Produce response. Returns `None` if the connection closes first.
fn await_response(cluster: &mut Cluster, sent: SentRequest) -> Option<PartitionProduceResponse> {
    loop {
        match cluster.reply::<ProduceRequest>(sent) {
            Reply::Pending => cluster.advance(Span::millis(1)),
            Reply::Lost => return None,
            Reply::Received(mut response) => {
                return response.responses[0].partition_responses.pop();
            }
        }
    }
}

/// Returns a cluster with a topic, the topic's leader, and a client connection to that node.
fn start(seed: u64) -> (Cluster, usize, ClientSocket) {
    let mut cluster = Cluster::formed(seed);
    cluster.create_topic(0, "t", 1);
    let leader = cluster.leader(0, "t", 0).expect("it is led");
    let socket = cluster.net.world(leader).connect().expect("it is up");
    identify(&mut cluster, (leader, socket));
    (cluster, leader, (leader, socket))
}

fn numbers_on_disk(cluster: &mut Cluster, node: usize) -> Vec<i32> {
    let stream = cluster.place("t", 0).stream;
    let values = cluster.values_on_disk(node, stream).into_iter();
    let number = |value| String::from_utf8(value).expect("a text").parse();
    values
        .map(|value| number(value).expect("a number"))
        .collect()
}

#[test]
fn a_node_that_returns_at_once_leads_again_only_after_two_seconds() {
    for is_clean in [true, false] {
        let (mut cluster, leader, _) = start(7);
        let witness = (leader + 1) % NODES;
        let leads = |it: &mut Cluster| it.leader(witness, "t", 0).map(|it| it == leader);

        match is_clean {
            true => cluster.stop(leader),
            false => cluster.kill(leader),
        }
        cluster.until("another node leads", |it| leads(it) == Some(false));
        let changed = cluster.net.now();
        cluster.until("it exits", |it| !it.is_up(leader));
        cluster.boot(leader);
        cluster.until("it leads again", |it| leads(it) == Some(true));

        let away = cluster.net.now().since(changed);
        assert!(
            (Span::millis(1_950)..Span::seconds(4)).contains(&away),
            "{away:?}"
        );
    }
}

#[test]
fn a_busy_producer_follows_the_leader_hint_without_a_gap_or_a_duplicate() {
    for seed in 0..5 {
        let (mut cluster, leader, end) = start(seed);
        let (mut in_flight, mut acked) = (VecDeque::new(), 0);

        cluster.stop(leader);
        let refusal = loop {
            // A request that is sent after the refusal has left cannot be answered with it.
            cluster.advance(Span::millis(1));
            while in_flight.len() < 5 && !has_response(&cluster, end) {
                in_flight.push_back(send(&mut cluster, end, acked + in_flight.len() as i32));
            }
            let oldest = in_flight.pop_front().expect("one is in flight");
            let produced = await_response(&mut cluster, oldest).expect("the node serves on");
            if produced.error_code != ErrorCode::None.code() {
                break produced;
            }
            acked += 1;
        };

        let not_leader = ErrorCode::NotLeaderOrFollower.code();
        assert_eq!(refusal.error_code, not_leader, "seed {seed}");
        for later in in_flight {
            // The replies leave together, or librdkafka would stall.
            let Reply::Received(response) = cluster.reply::<ProduceRequest>(later) else {
                panic!("seed {seed}: a request is in flight after the refusal");
            };
            let code = response.responses[0].partition_responses[0].error_code;
            assert_eq!(code, not_leader, "seed {seed}");
        }
        let next = NodeId::named_by(refusal.current_leader.leader_id.0).expect("it is named");
        let next = usize::from(next.0);
        let end = (next, cluster.net.world(next).connect().expect("it is up"));
        for number in acked..acked + 5 {
            let sent = send(&mut cluster, end, number);
            let produced = await_response(&mut cluster, sent).expect("it is connected");
            assert_eq!(produced.error_code, 0, "seed {seed}");
        }
        let numbers = numbers_on_disk(&mut cluster, next);
        assert_eq!(numbers, Vec::from_iter(0..acked + 5), "seed {seed}");
    }
}

#[test]
fn a_follower_forwards_nothing_and_keeps_the_connection() {
    let (mut cluster, leader, _) = start(3);
    let other = (leader + 1) % NODES;
    let end = (other, cluster.net.world(other).connect().expect("it is up"));
    identify(&mut cluster, end);
    cluster.advance(Span::seconds(10));

    let sent = send(&mut cluster, end, 0);
    let produced = await_response(&mut cluster, sent).expect("it is answered");
    cluster.advance(Span::millis(200));

    assert_eq!(produced.error_code, ErrorCode::NotLeaderOrFollower.code());
    let hint = produced.current_leader.leader_id;
    assert_eq!(hint, NodeId(leader as u16).broker_id());
    assert!(!cluster.closed.contains(&end));
    assert!(numbers_on_disk(&mut cluster, leader).is_empty());
}

/// Stops a partition's leader, to which a client has written if `has_produced`. Returns the
/// cluster, the client's connection, and the time of the signal.
fn stop_under(seed: u64, software: &str, has_produced: bool) -> (Cluster, ClientSocket, Ticks) {
    let mut cluster = Cluster::start_with(seed, 2);
    cluster.until_healthy();
    cluster.create_topic(0, "t", 1);
    let leader = cluster.leader(0, "t", 0).expect("it is led");
    let end = (
        leader,
        cluster.net.world(leader).connect().expect("it is up"),
    );
    identify_as(&mut cluster, end, software);
    if has_produced {
        let sent = send(&mut cluster, end, 0);
        await_response(&mut cluster, sent).expect("it is answered");
    }
    cluster.stop(leader);
    let signalled_at = cluster.net.now();
    (cluster, end, signalled_at)
}

fn time_to_exit(cluster: &mut Cluster, node: usize, since: Ticks) -> Span {
    cluster.until("it has stopped", |it| !it.stopping.contains(&node));
    cluster.net.now().since(since)
}

#[test]
fn a_quiet_franz_go_producer_is_redirected_for_seconds_and_the_node_still_stops() {
    for seed in 0..4 {
        let (mut cluster, end, signalled_at) = stop_under(seed, "kgo", true);

        cluster.advance(Span::millis(4_500));
        let sent = send(&mut cluster, end, 1);
        let refusal = await_response(&mut cluster, sent).expect("the node serves on");

        let next = cluster
            .leader((end.0 + 1) % NODES, "t", 0)
            .expect("a leader");
        assert_eq!(refusal.error_code, ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(
            refusal.current_leader.leader_id,
            NodeId(next as u16).broker_id()
        );
        let took = time_to_exit(&mut cluster, end.0, signalled_at);
        assert!(took < Span::seconds(6), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_node_stops_once_its_franz_go_producer_has_disconnected() {
    let (mut cluster, end, signalled_at) = stop_under(0, "kgo", true);

    cluster.advance(Span::seconds(1));
    cluster.disconnect(end);

    let took = time_to_exit(&mut cluster, end.0, signalled_at);
    assert!(took < Span::millis(1_300), "{took:?}");
}

#[test]
fn other_clients_do_not_delay_a_stop() {
    let clients = [
        ("kgo", false),
        ("librdkafka", true),
        ("apache-kafka-java", true),
    ];
    for (software, has_produced) in clients {
        let (mut cluster, end, signalled_at) = stop_under(0, software, has_produced);

        let took = time_to_exit(&mut cluster, end.0, signalled_at);

        assert!(took < Span::seconds(1), "{software}: {took:?}");
    }
}
