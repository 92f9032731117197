//! What operators are told of nodes that are not there.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES, Reply};
use crate::base::Span;
use crate::journal::Index;
use crate::runtime::sim::logged;
use crate::shard::tests::{creation, text};
use crate::shard::{AWAITED_TAG, Awaited, read_committed};
use crate::wire::ErrorCode;
use crate::wire::messages::*;

fn count(lines: &[String], words: &str) -> usize {
    lines.iter().filter(|line| line.contains(words)).count()
}

impl Cluster {
    /// For whom a node waits, as it says to our own command. None: it serves, or says nothing.
    fn awaited(&mut self, node: usize, software: &str) -> Option<Vec<u16>> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(software))
            .with_client_software_version(text("1"));
        let asked = self.ask_later(node, &request, 3).expect("it listens");
        let mut reply = Reply::Pending;
        self.until("it answers or hangs up", |cluster| {
            reply = cluster.reply::<ApiVersionsRequest>(asked);
            !matches!(reply, Reply::Pending)
        });
        let Reply::Came(response) = reply else {
            return None;
        };
        let told = response.unknown_tagged_fields.get(&AWAITED_TAG)?;
        let awaited = Awaited::decode(told).expect("it can be read");
        Some(awaited.iter().map(|one| one.node).collect())
    }
}

#[test]
fn a_node_that_waits_names_who_is_missing_to_our_command_and_turns_others_away() {
    let mut cluster = Cluster::down(301, 1);
    let lines = logged(|| {
        cluster.boot(0);
        cluster.boot(1);
        cluster.pass(Span::seconds(5));

        assert_eq!(cluster.awaited(0, "thalweg"), Some(vec![2]));
        assert_eq!(cluster.awaited(0, "librdkafka"), None);
    });

    let words = "this node waits for node 2 at node-2:9192 (missing since ";
    assert_eq!(count(&lines, words), 2, "one line of each: {lines:?}");
    cluster.boot(2);
    cluster.until_whole();
    assert_eq!(cluster.awaited(0, "thalweg"), None);
}

#[test]
fn a_node_that_waits_for_others_stops_as_soon_as_it_is_told_to() {
    let mut cluster = Cluster::down(307, 1);
    cluster.boot(0);
    cluster.pass(Span::seconds(2));

    cluster.stop(0);
    cluster.pass(Span::millis(500));

    assert!(!cluster.is_up(0));
}

#[test]
fn a_node_whose_list_leaves_another_out_says_so() {
    let mut cluster = Cluster::formed(306);
    cluster.kill(0);
    cluster.listed = 2;

    let lines = logged(|| {
        cluster.boot(0);
        cluster.pass(Span::seconds(5));
    });

    let words = "--peers leaves out node 2 at node-2:9192";
    assert_eq!(count(&lines, words), 1, "{lines:#?}");
}

#[test]
fn the_leader_of_the_metadata_logs_who_dies_and_who_is_back_and_in_sync() {
    let (mut cluster, _) = with_topic(302);
    let leader = cluster.quorum_leader();
    let other = (leader + 1) % 3;

    let lines = logged(|| {
        cluster.kill(other);
        cluster.pass(Span::seconds(3));
        cluster.boot(other);
        cluster.until_whole();
        cluster.pass(Span::seconds(1));
    });

    let gone = format!("node {other} is gone: its process has ended; ");
    assert_eq!(count(&lines, &gone), 1, "{lines:#?}");
    assert_eq!(
        count(&lines, &format!("node {other} is back")),
        1,
        "{lines:#?}"
    );
    assert_eq!(
        count(&lines, &format!("node {other} is in sync")),
        1,
        "{lines:#?}"
    );
    let ended = format!("the link to node {other} has ended");
    assert_eq!(count(&lines, &ended), 2, "{lines:#?}");
}

#[test]
fn a_planned_stop_is_logged_without_a_warning() {
    let (mut cluster, _) = with_topic(308);
    for node in 0..NODES {
        let lines = logged(|| {
            cluster.stop(node);
            cluster.pass(Span::seconds(5));
        });

        let stopped = format!("node {node} has stopped");
        assert_eq!(count(&lines, &stopped), 1, "{lines:#?}");
        assert_eq!(count(&lines, "WARN"), 0, "{lines:#?}");
        cluster.boot(node);
        cluster.until_whole();
    }
}

#[test]
fn a_cluster_that_only_takes_records_logs_nothing() {
    let (mut cluster, _) = with_topic(309);
    cluster.pass(Span::seconds(1));

    let lines = logged(|| {
        for _ in 0..7 {
            cluster.produce("routine");
            cluster.pass(Span::seconds(10));
        }
    });

    assert!(lines.is_empty(), "{lines:#?}");
}

#[test]
fn a_silent_node_is_given_up_for_its_silence_and_its_partitions_are_counted() {
    let (mut cluster, _) = with_topic(303);
    let leader = cluster.quorum_leader();
    let silent = (leader + 1) % 3;
    let led = cluster.topic_led_by(silent);
    assert_ne!(led, TOPIC);

    let lines = logged(|| {
        cluster.cut_power(silent);
        cluster.pass(Span::seconds(4));
    });

    let gone = format!("node {silent} is gone: it has been silent for ");
    let line = lines.iter().find(|line| line.contains(&gone));
    let line = line.unwrap_or_else(|| panic!("{lines:#?}"));
    assert!(line.ends_with(", without one: 0"), "{line}");
    assert!(!line.contains("now: 0,"), "{line}");
}

#[test]
fn nodes_that_stop_in_good_order_write_down_how_much_is_committed() {
    let (mut cluster, _) = with_topic(305);
    cluster.produce("one");
    cluster.produce("two");
    cluster.pass(Span::seconds(1));
    let stream = cluster.place(TOPIC, 0).stream;

    for round in 0..2 {
        (0..NODES).for_each(|node| cluster.stop(node));
        cluster.until("they have ended", |cluster| {
            (0..NODES).all(|node| !cluster.is_up(node))
        });
        for node in 0..NODES {
            let committed = cluster.with_journal(node, read_committed);
            let committed = committed.expect("it can be read");
            assert_eq!(
                committed.get(&stream),
                Some(&Index(2 + round)),
                "node {node}"
            );
        }
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster.until_whole();
        cluster.produce("more");
        cluster.pass(Span::seconds(1));
    }
}

#[test]
fn a_node_that_was_alone_names_the_others_that_have_never_come() {
    let mut cluster = Cluster::down(304, 1);
    cluster.boot_as(0, false);
    cluster.pass(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 1);
    cluster.kill(0);
    cluster.boot(0);
    cluster.pass(Span::seconds(5));

    let response = cluster.ask(0, &creation("next", 1, &[]), 7);
    let status = DescribeClusterRequest::default()
        .with_endpoint_type(1)
        .with_include_fenced_brokers(true);
    let status = cluster.ask(0, &status, 2);

    let refused = &response.topics[0];
    let code = ErrorCode::InvalidReplicationFactor.code();
    assert_eq!(refused.error_code, code, "{refused:?}");
    let words = refused.error_message.as_deref().unwrap_or_default();
    assert!(words.contains("node 1 at node-1:9192"), "{words}");
    assert!(words.contains("node 2 at node-2:9192"), "{words}");
    let told = status.unknown_tagged_fields.get(&AWAITED_TAG);
    let told = told
        .and_then(|told| Awaited::decode(told))
        .expect("it names them");
    assert_eq!(told.len(), 2);
}
