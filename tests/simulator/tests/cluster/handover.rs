//! Tests of the responses to librdkafka's idempotent producer during a leadership handover.

use std::collections::VecDeque;

use super::{ClientSocket, Cluster, NODES, Reply, SentRequest};
use simulator::broker::{produce_of, text};
use thalweg_base::{NodeId, Span};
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
