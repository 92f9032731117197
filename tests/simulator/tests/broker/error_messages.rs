//! Tests that error messages name the rejected resource.

use super::configs::{SET, TOPIC, edit_of};
use super::*;
use thalweg_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;

#[track_caller]
fn check(message: Option<&StrBytes>, expected: &str) {
    let message = message.expect("an error message");
    assert!(message.contains(expected), "{message}");
}

#[test]
fn a_create_topics_error_quotes_the_invalid_name_or_value() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();
    broker.create_topic("a.b", 1);
    let long = "x".repeat(30_000);
    let refused = [
        (
            "bad/name",
            "topic name 'bad/name' has characters other than",
        ),
        ("orders ", "topic name 'orders ' has characters"),
        ("a\nb", "topic name 'a\\nb' has characters"),
        ("", "topic name '' is empty"),
        ("..", "topic name '..' is not allowed"),
        (&long, "x…' is longer than 249 characters"),
        ("a_b", "topic name 'a_b' collides with topic 'a.b'"),
        ("a.b", "topic 'a.b' already exists"),
    ];
    for (topic, expected) in refused {
        let response = broker.call(socket, &create_topic_request(topic, 1, &[]), 7);

        let message = response.topics[0].error_message.as_ref();
        check(message, expected);
        assert!(
            message.is_some_and(|message| message.len() < 250),
            "{message:?}"
        );
    }
    for (key, value, expected) in [
        (
            "retention.mss",
            "1",
            "Unknown topic config name: 'retention.mss'",
        ),
        (
            "retention.ms",
            "soon ",
            "Invalid value 'soon' for configuration retention.ms",
        ),
    ] {
        let response = broker.call(socket, &create_topic_request("t", 1, &[(key, value)]), 7);
        check(response.topics[0].error_message.as_ref(), expected);
    }
}

#[test]
fn an_unknown_topic_error_names_the_topic() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();
    let expected = "topic 'no.such' does not exist";
    let topic = || name("no.such");

    let names = DeleteTopicsRequest::default().with_topic_names(vec![topic()]);
    let deleted = broker.call(socket, &names, 5);
    let edit = edit_of(TOPIC, "no.such", &[("retention.ms", SET, Some("1"))]);
    let altered = broker.call(socket, &edit, 1);
    let growth = CreatePartitionsTopic::default()
        .with_name(topic())
        .with_count(2)
        .with_assignments(None);
    let growth = CreatePartitionsRequest::default().with_topics(vec![growth]);
    let grown = broker.call(socket, &growth, 3);
    let one = TopicPartitions::default()
        .with_topic(topic())
        .with_partitions(vec![0]);
    let election = ElectLeadersRequest::default().with_topic_partitions(Some(vec![one]));
    let elected = broker.call(socket, &election, 2);
    let one = ReassignableTopic::default()
        .with_name(topic())
        .with_partitions(vec![ReassignablePartition::default()]);
    let moves = AlterPartitionReassignmentsRequest::default().with_topics(vec![one]);
    let moved = broker.call(socket, &moves, 0);

    check(deleted.responses[0].error_message.as_ref(), expected);
    check(altered.responses[0].error_message.as_ref(), expected);
    check(grown.results[0].error_message.as_ref(), expected);
    let elected = &elected.replica_election_results[0].partition_result[0];
    check(elected.error_message.as_ref(), expected);
    let moved = &moved.responses[0].partitions[0];
    check(moved.error_message.as_ref(), expected);
}

#[test]
fn a_duplicate_resource_error_names_the_resource() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();
    let mut twice = create_topic_request("t ", 1, &[]);
    twice.topics.push(twice.topics[0].clone());

    let response = broker.call(socket, &twice, 7);

    let message = response.topics[0].error_message.as_ref();
    check(message, "the request names topic 't ' more than once");
}
