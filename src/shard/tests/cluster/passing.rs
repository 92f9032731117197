//! What a node that stops does for librdkafka, which waits for 100 ms after every refusal.

use std::collections::VecDeque;

use super::{Asked, Cluster, End, Reply};
use crate::base::{NodeId, Span};
use crate::shard::tests::{produce_of, text};
use crate::wire::ErrorCode;
use crate::wire::batch::BatchBuilder;
use crate::wire::messages::produce_response::PartitionProduceResponse;
use crate::wire::messages::{ApiVersionsRequest, ProduceRequest};

/// As between two records of a steady producer.
const PACE: Span = Span::millis(10);

pub(super) fn introduce(cluster: &mut Cluster, end: End) {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("librdkafka"))
        .with_client_software_version(text("2.12.0"));
    let asked = cluster.ask_on(end, &request, 3);
    cluster.until("it is known", |cluster| {
        matches!(cluster.reply::<ApiVersionsRequest>(asked), Reply::Came(_))
    });
}

fn send(cluster: &mut Cluster, end: End, number: i32, version: i16) -> Asked {
    send_to("t", cluster, end, number, version)
}

fn send_to(topic: &str, cluster: &mut Cluster, end: End, number: i32, version: i16) -> Asked {
    let batch = BatchBuilder::new().producer(9, 0, number);
    let batch = batch.value(1_760_000_000_000, number.to_string().as_bytes());
    let request = produce_of(topic, 0, -1, batch.build());
    cluster.ask_on(end, &request, version)
}

/// None: the connection has ended.
fn answer_to(cluster: &mut Cluster, asked: Asked) -> Option<PartitionProduceResponse> {
    loop {
        match cluster.reply::<ProduceRequest>(asked) {
            Reply::Pending => cluster.pass(Span::millis(1)),
            Reply::Lost => return None,
            Reply::Came(mut response) => {
                return response.responses[0].partition_responses.pop();
            }
        }
    }
}

/// A cluster with a topic, who leads it, and a client's connection to that node.
fn start(seed: u64) -> (Cluster, usize, End) {
    let mut cluster = Cluster::formed(seed);
    cluster.create_topic(0, "t", 1);
    let leader = cluster.leader(0, "t", 0).expect("it is led");
    let socket = cluster.net.world(leader).connect().expect("it is up");
    introduce(&mut cluster, (leader, socket));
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

/// The record that was answered last, and who leads by that answer. `is_over` ends it.
fn write_until(
    (cluster, end): (&mut Cluster, End),
    version: i16,
    is_over: impl Fn(&Cluster, i32) -> bool,
) -> (i32, i32) {
    let (mut acked, mut leader) = (0, -1);
    while !is_over(cluster, leader) {
        let asked = send(cluster, end, acked, version);
        let answer = answer_to(cluster, asked).expect("it is connected");
        assert_eq!(answer.error_code, ErrorCode::None.code());
        leader = answer.current_leader.leader_id.into();
        acked += 1;
        cluster.pass(PACE);
    }
    (acked, leader)
}

#[test]
fn what_it_still_gets_reaches_the_next_leader_and_the_client_hears_who_that_is() {
    for seed in 0..10 {
        let (mut cluster, leader, end) = start(seed);
        let other = (leader + 1) % super::NODES;

        cluster.stop(leader);
        let (acked, told) = write_until((&mut cluster, end), 10, |_, leader| leader != -1);

        let next = cluster.leader(other, "t", 0).expect("it is led");
        assert_eq!(told, NodeId(next as u16).broker_id(), "seed {seed}");
        assert!(cluster.is_up(leader), "seed {seed}: it was told too late");
        cluster.until("it is disconnected", |it| it.closed.contains(&end));
        let numbers = numbers_on_disk(&mut cluster, other);
        assert_eq!(numbers, Vec::from_iter(0..acked), "seed {seed}");
    }
}

/// It writes to both at the same time, and names them.
#[test]
fn a_client_hears_of_the_next_leaders_of_several_topics() {
    let (mut cluster, leader, end) = start(21);
    let topics = ["t".to_owned(), cluster.topic_led_by(leader)];
    cluster.stop(leader);
    cluster.until("others lead", |cluster| {
        let mut leaders = topics.iter().map(|topic| cluster.leader(leader, topic, 0));
        leaders.all(|next| next.is_some_and(|next| next != leader))
    });

    let asked = [0, 1].map(|it| send_to(&topics[it], &mut cluster, end, 0, 10));

    for (topic, asked) in topics.iter().zip(asked) {
        let answer = answer_to(&mut cluster, asked).expect("it is connected");
        let next = cluster.leader(leader, topic, 0).expect("it is led");
        assert_eq!(answer.error_code, ErrorCode::None.code());
        let told = answer.current_leader.leader_id;
        assert_eq!(told, NodeId(next as u16).broker_id());
    }
}

#[test]
fn an_old_client_is_disconnected_when_the_next_leader_has_all() {
    for seed in 0..10 {
        let (mut cluster, leader, end) = start(seed);
        let other = (leader + 1) % super::NODES;

        cluster.stop(leader);
        let is_over = |cluster: &Cluster, _| cluster.closed.contains(&end);
        let (acked, _) = write_until((&mut cluster, end), 9, is_over);

        let next = cluster.leader(other, "t", 0);
        assert_ne!(next, Some(leader), "seed {seed}: it was closed too early");
        assert!(cluster.is_up(leader), "seed {seed}: it was closed too late");
        let numbers = numbers_on_disk(&mut cluster, other);
        assert_eq!(numbers, Vec::from_iter(0..acked), "seed {seed}");
    }
}

/// It sends a request every millisecond, as long as fewer than five are under way. How many were
/// answered, all of them without an error, and who leads by the last answer.
fn write_busily(cluster: &mut Cluster, end: End, first: i32) -> (i32, i32) {
    let (mut asked, mut next, mut told) = (VecDeque::new(), first, -1);
    while !cluster.closed.contains(&end) {
        assert_eq!(told, -1, "it knows the leader, and can still send");
        assert!(next < first + 5_000, "it is never sent on");
        if asked.len() < 5 {
            asked.push_back(send(cluster, end, next, 10));
            next += 1;
        }
        cluster.pass(Span::millis(1));
        while let Some(Reply::Came(response)) =
            asked.front().map(|it| cluster.reply::<ProduceRequest>(*it))
        {
            let answer = &response.responses[0].partition_responses[0];
            assert_eq!(answer.error_code, ErrorCode::None.code());
            told = answer.current_leader.leader_id.into();
            asked.pop_front();
        }
        if told != -1 {
            cluster.pass(Span::millis(5));
        }
    }
    (next - asked.len() as i32, told)
}

#[test]
fn a_busy_client_is_refused_nothing_and_hears_of_the_next_leader_with_its_last_answers() {
    for seed in 0..10 {
        let (mut cluster, leader, end) = start(seed);
        let other = (leader + 1) % super::NODES;

        cluster.stop(leader);
        let (acked, told) = write_busily(&mut cluster, end, 0);

        let next = cluster.leader(other, "t", 0).expect("it is led");
        assert_eq!(told, NodeId(next as u16).broker_id(), "seed {seed}");
        let numbers = numbers_on_disk(&mut cluster, next);
        assert_eq!(numbers, Vec::from_iter(0..acked), "seed {seed}");
    }
}

/// It could not come again at once for its other partitions.
#[test]
fn a_node_that_stays_refuses_a_new_connection_rather_than_end_it() {
    let (mut cluster, leader, _) = start(3);
    let other = (leader + 1) % super::NODES;
    let [new, old] = [Span::millis(0), Span::seconds(10)].map(|age| {
        let end = (other, cluster.net.world(other).connect().expect("it is up"));
        introduce(&mut cluster, end);
        cluster.pass(age);
        let asked = send(&mut cluster, end, 0, 10);
        let answer = answer_to(&mut cluster, asked).expect("it is answered");
        let told = answer.current_leader.leader_id;
        assert_eq!(told, NodeId(leader as u16).broker_id());
        (end, answer.error_code)
    });

    cluster.until("it is disconnected", |it| it.closed.contains(&old.0));

    assert_eq!(old.1, ErrorCode::None.code());
    assert_eq!(new.1, ErrorCode::NotLeaderOrFollower.code());
    assert!(!cluster.closed.contains(&new.0));
}

/// It would send to this node again before it has taken in who leads.
#[test]
fn a_client_that_was_sent_on_and_is_back_at_once_waits_for_a_moment() {
    let (mut cluster, leader, end) = start(4);
    let greet = |cluster: &mut Cluster| {
        let begun = cluster.net.now();
        let socket = cluster.net.world(leader).connect().expect("it is up");
        introduce(cluster, (leader, socket));
        cluster.net.now().since(begun)
    };
    cluster.stop(leader);
    cluster.until("another leads", |cluster| {
        let next = cluster.leader(leader, "t", 0);
        next.is_some_and(|next| next != leader)
    });
    let asked = send(&mut cluster, end, 0, 10);
    answer_to(&mut cluster, asked).expect("it is answered");

    let at_once = greet(&mut cluster);
    cluster.pass(Span::millis(110));
    let later = greet(&mut cluster);

    let pause = Span::millis(7)..Span::millis(20);
    assert!(pause.contains(&at_once), "{at_once:?}");
    assert!(later < pause.start, "{later:?}");
}

/// After a refusal everything is refused: the client sends it again, in order.
#[test]
fn with_several_requests_under_way_nothing_is_acknowledged_behind_a_refusal() {
    for seed in 0..20 {
        let (mut cluster, leader, end) = start(seed);
        let other = (leader + 1) % super::NODES;
        let (mut asked, mut acked, mut is_refused) = (VecDeque::new(), 0, false);
        let mut next = 0;

        cluster.stop(leader);
        loop {
            while asked.len() < 4 && !is_refused && !cluster.closed.contains(&end) {
                asked.push_back(send(&mut cluster, end, next, 10));
                next += 1;
            }
            let answer = asked.pop_front().and_then(|it| answer_to(&mut cluster, it));
            let Some(answer) = answer else {
                break;
            };
            let is_taken = answer.error_code == ErrorCode::None.code();
            match is_taken {
                true => acked += 1,
                false => is_refused = true,
            }
            let is_behind = is_refused && is_taken;
            assert!(!is_behind, "seed {seed}: {acked} of {next}");
        }

        assert!(acked > 0, "seed {seed}");
        let numbers = numbers_on_disk(&mut cluster, other);
        let expected = Vec::from_iter(0..numbers.len() as i32);
        assert_eq!(numbers, expected, "seed {seed}");
        assert!(numbers.len() >= acked, "seed {seed}: {acked} {numbers:?}");
    }
}
