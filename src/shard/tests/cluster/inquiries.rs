//! What librdkafka hears when it asks who leads a partition after its leader was killed.

use super::handover::introduce;
use super::{Cluster, End, NODES, Reply};
use crate::base::{NodeId, Span};
use crate::shard::tests::name;
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::{MetadataRequest, MetadataResponse};

/// One partition, its leader, and a client of another node.
fn begin(seed: u64) -> (Cluster, usize, End) {
    let mut cluster = Cluster::formed(seed);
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
    let request = MetadataRequest::default().with_topics(topics);
    let asked = cluster.ask_on(client, &request, 12);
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
        assert_eq!(answers[news - 1], (-1, false), "seed {seed}: {answers:?}");
    }
}

/// Such answers are kept.
#[test]
fn who_asks_about_all_topics_hears_of_the_next_leader_as_soon() {
    let (mut cluster, leader, client) = begin(3);

    cluster.kill(leader);
    let mut last = (-1, true);
    for _ in 0..40 {
        last = told(&ask_about(&mut cluster, client, None), leader);
        cluster.pass(Span::millis(5));
    }

    let next = cluster.leader(client.0, "t", 0).expect("another leads");
    assert_eq!(last, (NodeId(next as u16).broker_id(), false));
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

/// By default its client would wait a minute for an answer to what is under way. When it hears that
/// the broker is gone, it sends that to the next leader.
#[test]
fn clients_of_a_node_that_falls_silent_are_made_to_ask_who_leads() {
    for seed in 0..10 {
        let (mut cluster, leader, _) = begin(seed);
        let mut others = (0..NODES).filter(|node| *node != leader);
        let first = connect(&mut cluster, others.next().expect("there are two"));
        let second = connect(&mut cluster, others.next().expect("there are two"));

        cluster.cut_off(leader);
        let silent_since = cluster.net.now();
        cluster.until("it is disconnected", |it| it.closed.contains(&first));
        let at_first = told(&ask(&mut cluster, second), leader);
        // This answer comes when the client can bear it.
        let (next, _) = told(&ask(&mut cluster, second), leader);
        let waited = cluster.net.now().since(silent_since);
        cluster.pass(Span::seconds(2));

        assert_eq!(at_first, (-1, false), "seed {seed}");
        let leads = cluster.leader(first.0, "t", 0).expect("another leads");
        assert_eq!(next, NodeId(leads as u16).broker_id(), "seed {seed}");
        assert!(waited < Span::millis(1_900), "seed {seed}: {waited:?}");
        let has_asked = !cluster.closed.contains(&second);
        assert!(has_asked, "seed {seed}: it need not be disconnected");
    }
}

/// What it had sent to the silent node has timed out before. It would ask again after a second.
#[test]
fn a_client_that_hears_of_a_silent_node_and_does_not_ask_again_is_disconnected_by_each_in_turn() {
    for seed in 0..10 {
        let (mut cluster, leader, _) = begin(seed);
        let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
        let silent = NodeId(leader as u16);

        cluster.cut_off(leader);
        let silent_since = cluster.net.now();
        cluster.until("both have given it up", |it| {
            let mut others = others.iter();
            others.all(|node| it.metadata(*node).is_some_and(|own| !own.is_there(silent)))
        });
        let [first, second] = [0, 1].map(|place| connect(&mut cluster, others[place]));
        let heard = [first, second].map(|client| told(&ask(&mut cluster, client), leader));
        cluster.until("it is disconnected", |it| it.closed.contains(&first));
        let has_one_left = !cluster.closed.contains(&second);
        cluster.until("it is by both", |it| it.closed.contains(&second));
        let waited = cluster.net.now().since(silent_since);

        assert_eq!(heard, [(-1, false); 2], "seed {seed}");
        assert!(has_one_left, "seed {seed}");
        assert!(waited < Span::millis(1_900), "seed {seed}: {waited:?}");
    }
}

/// It was busy, and asks when its own time-out has passed.
#[test]
fn who_hears_late_of_a_silent_node_hears_of_its_successor_beside_it() {
    let (mut cluster, leader, client) = begin(5);

    cluster.cut_off(leader);
    cluster.pass(Span::seconds(3));
    let late = connect(&mut cluster, client.0);
    let (next, is_broker) = told(&ask(&mut cluster, late), leader);

    assert!(next != -1 && next != NodeId(leader as u16).broker_id());
    assert!(is_broker, "or it forgets the partition for a second");
    cluster.pass(Span::seconds(10));
    let (_, is_broker) = told(&ask(&mut cluster, late), leader);
    assert!(!is_broker, "for a while only");
}

#[test]
fn a_node_that_was_silent_and_is_killed_later_is_news_again() {
    let (mut cluster, leader, client) = begin(7);
    let others = |node: &usize| *node != leader;
    cluster.cut_off(leader);
    cluster.pass(Span::seconds(2));
    for other in (0..NODES).filter(others) {
        cluster.net.mend(leader, other);
    }
    cluster.until("it leads again", |it| {
        it.leader(client.0, "t", 0) == Some(leader)
    });

    cluster.kill(leader);
    let late = connect(&mut cluster, client.0);
    let mut answers = Vec::new();
    for _ in 0..40 {
        answers.push(told(&ask(&mut cluster, late), leader));
        cluster.pass(Span::millis(5));
    }

    let news = answers.iter().position(|it| it.0 != -1);
    let before = news.and_then(|at| answers.get(at.checked_sub(1)?));
    assert_eq!(before, Some(&(-1, false)), "{answers:?}");
}

/// franz-go asks any broker, and would wait for this one.
#[test]
fn a_silent_node_is_in_doubt_before_it_is_given_up() {
    let (mut cluster, leader, client) = begin(6);

    cluster.cut_off(leader);
    cluster.pass(Span::millis(1_000));
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let reply = cluster.ask(client.0, &request, 12);

    assert_eq!(told(&reply, leader), (-1, false));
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
