//! Tests of the log lines and responses that report missing nodes to operators.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::create_topic_request;
use thalweg_base::Span;
use thalweg_journal::Index;
use thalweg_runtime::sim::logged;
use thalweg_shard::{AWAITED_TAG, Awaited, read_committed};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::*;

fn count(lines: &[String], text: &str) -> usize {
    lines.iter().filter(|line| line.contains(text)).count()
}

#[test]
fn a_waiting_node_reports_missing_peers_to_our_cli_and_rejects_other_clients() {
    let mut cluster = Cluster::down(301, 1);
    let lines = logged(|| {
        cluster.boot(0);
        cluster.boot(1);
        cluster.advance(Span::seconds(5));

        assert_eq!(cluster.awaited(0, "thalweg"), Some(vec![2]));
        assert_eq!(cluster.awaited(0, "librdkafka"), None);
    });

    let expected = "this node waits for node 2 at node-2:9192 (missing since ";
    assert_eq!(count(&lines, expected), 2, "one line of each: {lines:?}");
    cluster.boot(2);
    cluster.until_healthy();
    assert_eq!(cluster.awaited(0, "thalweg"), None);
}

#[test]
fn a_node_that_waits_for_peers_shuts_down_promptly() {
    let mut cluster = Cluster::down(307, 1);
    cluster.boot(0);
    cluster.advance(Span::seconds(2));

    cluster.stop(0);
    cluster.advance(Span::millis(500));

    assert!(!cluster.is_up(0));
}

#[test]
fn a_node_links_to_a_member_that_is_missing_from_its_peer_list() {
    let mut cluster = Cluster::formed(306);
    cluster.create_topic(0, "t", 3);
    cluster.kill(0);
    cluster.listed = 2;

    let lines = logged(|| {
        cluster.boot(0);
        cluster.advance(Span::seconds(5));
    });

    assert!(cluster.is_healthy());
    assert_eq!(count(&lines, " ERROR "), 0, "{lines:#?}");
}

#[test]
fn the_controller_logs_when_a_node_dies_returns_and_is_in_sync() {
    let (mut cluster, _) = with_topic(302);
    let leader = cluster.controller_node();
    let other = (leader + 1) % 3;

    let lines = logged(|| {
        cluster.kill(other);
        cluster.advance(Span::seconds(3));
        cluster.boot(other);
        cluster.until_healthy();
        cluster.advance(Span::seconds(1));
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
            cluster.advance(Span::seconds(5));
        });

        let stopped = format!("node {node} has stopped");
        assert_eq!(count(&lines, &stopped), 1, "{lines:#?}");
        assert_eq!(count(&lines, "WARN"), 0, "{lines:#?}");
        cluster.boot(node);
        cluster.until_healthy();
    }
}

#[test]
fn a_cluster_that_only_takes_records_logs_nothing() {
    let (mut cluster, _) = with_topic(309);
    cluster.advance(Span::seconds(1));

    let lines = logged(|| {
        for _ in 0..7 {
            cluster.produce("routine");
            cluster.advance(Span::seconds(10));
        }
    });

    assert!(lines.is_empty(), "{lines:#?}");
}

#[test]
fn fencing_a_silent_node_logs_the_reason_and_partition_counts() {
    let (mut cluster, _) = with_topic(303);
    let leader = cluster.controller_node();
    let silent = (leader + 1) % 3;
    let led = cluster.topic_led_by(silent);
    assert_ne!(led, TOPIC);

    let lines = logged(|| {
        cluster.cut_power(silent);
        cluster.advance(Span::seconds(4));
    });

    let gone = format!("node {silent} is gone: it has been silent for ");
    let line = lines.iter().find(|line| line.contains(&gone));
    let line = line.unwrap_or_else(|| panic!("{lines:#?}"));
    assert!(line.ends_with(", without one: 0"), "{line}");
    assert!(!line.contains("now: 0,"), "{line}");
}

#[test]
fn a_clean_shutdown_checkpoints_the_high_watermarks() {
    let (mut cluster, _) = with_topic(305);
    cluster.produce("one");
    cluster.produce("two");
    cluster.advance(Span::seconds(1));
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
        cluster.until_healthy();
        cluster.produce("more");
        cluster.advance(Span::seconds(1));
    }
}

#[test]
fn a_formerly_standalone_node_names_the_peers_that_never_registered() {
    let mut cluster = Cluster::down(304, 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 1);
    cluster.kill(0);
    cluster.boot(0);
    cluster.advance(Span::seconds(5));

    let response = cluster.call(0, &create_topic_request("next", 1, &[]), 7);
    let status = DescribeClusterRequest::default()
        .with_endpoint_type(1)
        .with_include_fenced_brokers(true);
    let status = cluster.call(0, &status, 2);

    let refused = &response.topics[0];
    let code = ErrorCode::InvalidReplicationFactor.code();
    assert_eq!(refused.error_code, code, "{refused:?}");
    let message = refused.error_message.as_deref().unwrap_or_default();
    assert!(message.contains("node 1 at node-1:9192"), "{message}");
    assert!(message.contains("node 2 at node-2:9192"), "{message}");
    let tag = status.unknown_tagged_fields.get(&AWAITED_TAG);
    let tag = tag
        .and_then(|tag| Awaited::decode(tag))
        .expect("it names them");
    assert_eq!(tag.len(), 2);
}
