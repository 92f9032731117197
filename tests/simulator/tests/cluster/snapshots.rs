//! Changes of the metadata that must reach a running node's partitions and coordinators: one by
//! one, or all at once in a snapshot.

use super::planted::code_of;
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::configs::{BROKER, DELETE, SET, edit_of};
use simulator::broker::consumer_groups::join_request;
use simulator::broker::{create_topic_request, fetch_of, name, produce_of, text};
use thalweg_base::scale::scale_down;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_runtime::sim::{DiskFaults, logged};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::*;

/// `ResourceKind::Group` on the wire.
const GROUP: i8 = 32;
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

fn alter(cluster: &mut Cluster, node: usize, request: &IncrementalAlterConfigsRequest) {
    let responses = cluster.call(node, request, 1).responses;
    assert!(
        responses.iter().all(|it| it.error_code == 0),
        "{:?}",
        responses[0]
    );
}

/// Reconnects an isolated node once it has missed more metadata changes than the controller
/// retains. Returns how many snapshots it receives.
pub fn reconnect_behind_the_log(cluster: &mut Cluster, lagging: usize, leader: usize) -> usize {
    for value in 6_000..6_020 {
        let value = value.to_string();
        let edits = [(HEARTBEAT, SET, Some(&*value))];
        alter(cluster, leader, &edit_of(GROUP, "filler", &edits));
    }
    // The old links must not deliver the changes that they still hold.
    cluster.net.reset(lagging, leader);

    let lines = logged(|| {
        cluster.net.heal();
        cluster.until_healthy();
    });

    let is_snapshot = |line: &String| line.contains("replaced by a snapshot");
    assert!(lines.iter().any(is_snapshot), "{lines:?}");
    lines.into_iter().filter(is_snapshot).count()
}

/// Joins a new group with a subscription to one topic.
fn join(cluster: &mut Cluster, group: &str, topic: &str) -> ConsumerGroupHeartbeatResponse {
    let request = join_request("a")
        .with_group_id(GroupId(text(group)))
        .with_subscribed_topic_names(Some(vec![name(topic)]));
    cluster.call_coordinator((0, group), &request, 1, |it| it.error_code)
}

/// Gives the topic `grown` three partitions, and deletes the topic `deleted`.
fn grow_and_delete(cluster: &mut Cluster, node: usize) {
    let more = CreatePartitionsTopic::default()
        .with_name(name("grown"))
        .with_count(3)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![more]);
    let grown = cluster.call(node, &request.with_timeout_ms(10_000), 3);
    assert_eq!(grown.results[0].error_code, 0);
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("deleted")]);
    let deleted = cluster.call(node, &request.with_timeout_ms(10_000), 5);
    assert_eq!(deleted.responses[0].error_code, 0);
}

/// Each proposal undoes the one before it, so they are all accepted whenever they are sent.
#[test]
fn a_node_with_more_pending_proposals_than_retained_entries_needs_one_snapshot() {
    scale_down(Some(true));
    let mut cluster = Cluster::formed(4_622);
    let leader = cluster.controller_node();
    let lagging = (leader + 1) % NODES;
    cluster.isolate(lagging);
    for value in 7_000..7_030 {
        let value = value.to_string();
        let request = edit_of(GROUP, "g", &[(HEARTBEAT, SET, Some(&value))]);
        cluster.send_request(lagging, &request, 1);
    }
    cluster.advance(Span::seconds(2));
    let slow = DiskFaults {
        latency_max: Span::millis(30),
        ..DiskFaults::NONE
    };
    cluster.set_faults(lagging, 0, slow);

    let snapshots = reconnect_behind_the_log(&mut cluster, lagging, leader);

    assert_eq!(snapshots, 1);
}

#[test]
fn a_snapshot_updates_the_topics_and_configs_of_coordinators() {
    scale_down(Some(true));
    let mut cluster = Cluster::formed(4_621);
    let other = cluster.controller_node();
    let lagging = (other + 1) % NODES;
    for topic in ["grown", "deleted"] {
        cluster.create_topic(other, topic, 1);
    }
    let usual = join(&mut cluster, "any", "grown").heartbeat_interval_ms;
    cluster.until_healthy();
    let groups = (0..100).map(|number| format!("g-{number}"));
    let is_there =
        |it: &String| cluster.leader(0, OFFSETS_TOPIC, partition_of(it, 50)) == Some(lagging);
    let groups: Vec<String> = groups.filter(is_there).collect();
    let edit = |operation, value| edit_of(GROUP, &groups[0], &[(HEARTBEAT, operation, value)]);
    alter(&mut cluster, other, &edit(SET, Some("7000")));
    cluster.until_healthy();

    cluster.isolate(lagging);
    cluster.until("the node is fenced", |it| {
        it.leader(other, OFFSETS_TOPIC, partition_of(&groups[0], 50)) != Some(lagging)
    });
    cluster.create_topic(other, "new", 2);
    grow_and_delete(&mut cluster, other);
    alter(&mut cluster, other, &edit(DELETE, None));
    reconnect_behind_the_log(&mut cluster, lagging, other);
    cluster.until("the node coordinates again", |it| {
        it.leader(lagging, "new", 0).is_some()
            && it.leader(lagging, OFFSETS_TOPIC, partition_of(&groups[0], 50)) == Some(lagging)
    });
    cluster.until_healthy();

    for (group, (topic, count)) in groups
        .iter()
        .zip([("new", 2), ("grown", 3), ("deleted", 0)])
    {
        let response = join(&mut cluster, group, topic);
        let topics = response
            .assignment
            .iter()
            .flat_map(|it| &it.topic_partitions);
        let assigned: usize = topics.map(|it| it.partitions.len()).sum();
        assert_eq!(
            (assigned, response.heartbeat_interval_ms),
            (count, usual),
            "{topic}"
        );
    }
    scale_down(None);
}

#[test]
fn a_changed_default_leaves_the_leader_epochs_of_replicated_partitions_alone() {
    let mut cluster = Cluster::formed(4_622);
    cluster.create_topic(0, TOPIC, 6);
    // Each start of the first node raises the epoch of unreplicated partitions.
    cluster.stop(0);
    cluster.until("it has stopped", |it| !it.is_up(0));
    cluster.boot(0);
    cluster.until_healthy();

    let edits = [("log.retention.ms", SET, Some("2592000000"))];
    alter(&mut cluster, 0, &edit_of(BROKER, "", &edits));
    cluster.advance(Span::seconds(3));

    for partition in 0..6 {
        let set = cluster.set_of(TOPIC, partition);
        let mut request = fetch_of(&[(TOPIC, partition as i32, 0)], 0, 0);
        request.topics[0].partitions[0].current_leader_epoch = set.epoch.0;
        let leader = usize::from(set.leader.expect("it is led").0);
        let response = cluster.call(leader, &request, 11);
        assert_eq!(
            response.responses[0].partitions[0].error_code, 0,
            "{partition}"
        );
    }
}

/// The node's disk is slow, so it still receives metadata changes while its journal is sealed.
#[test]
fn a_node_that_stops_does_not_report_a_full_disk() {
    let mut cluster = Cluster::formed(4_623);
    let other = cluster.controller_node();
    let stopping = (other + 1) % NODES;
    let slow = DiskFaults {
        latency_max: Span::millis(400),
        ..DiskFaults::NONE
    };

    let lines = logged(|| {
        cluster.set_faults(stopping, 0, slow);
        cluster.stop(stopping);
        let mut value = 6_000;
        cluster.until("it has stopped", |cluster| {
            let machine = cluster.net.world(stopping).machine(ShardId::ZERO);
            if machine.is_some_and(|it| it.parts().lifecycle.stopping.is_some()) {
                value += 1;
                let text = value.to_string();
                alter(
                    cluster,
                    other,
                    &edit_of(GROUP, "g", &[(HEARTBEAT, SET, Some(&text))]),
                );
            }
            !cluster.is_up(stopping)
        });
    });

    assert_eq!(lines.iter().find(|line| line.contains("no space")), None);
}

/// OUT_OF_ORDER_SEQUENCE_NUMBER for its oldest batch is fatal for librdkafka.
#[test]
fn a_producer_continues_its_sequence_in_a_topic_that_a_snapshot_recreates() {
    scale_down(Some(true));
    let mut cluster = Cluster::formed(4_621);
    let other = cluster.controller_node();
    let lagging = (other + 1) % NODES;
    cluster.create_topic(other, TOPIC, 1);
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let producer = cluster.call(other, &request, 4).producer_id.0;
    cluster.until_healthy();

    cluster.isolate(lagging);
    cluster.advance(Span::seconds(2));
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name(TOPIC)]);
    assert_eq!(cluster.call(other, &request, 5).responses[0].error_code, 0);
    let brokers = (0..NODES).map(|it| NodeId(((lagging + it) % NODES) as u16).broker_id().into());
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(brokers.collect());
    let mut request = create_topic_request(TOPIC, -1, &[]);
    request.topics[0].assignments = vec![replicas];
    assert_eq!(cluster.call(other, &request, 7).topics[0].error_code, 0);
    reconnect_behind_the_log(&mut cluster, lagging, other);
    cluster.advance(Span::seconds(11));

    let batch = BatchBuilder::new().producer(producer, 0, 57);
    let batch = batch.value(1_760_000_000_000, b"v").build();
    let request = produce_of(TOPIC, 0, -1, batch);
    let codes = [(); 2].map(|()| code_of(&cluster.call(lagging, &request, 10)));
    assert!(codes[1].is_none(), "{codes:?}");
    scale_down(None);
}
