//! Nodes that start without the keys that protect or keep the cluster's data.

use super::members::group;
use super::random::features::Feature;
use super::random::stored::{check_noticed, check_reached, three_nodes};
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::name;
use simulator::cluster::random::omitted_keys::{EVENTS, SERVES_WITHOUT_KEYS};
use thalweg_base::Span;
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::{ListGroupsRequest, OffsetCommitRequest};

const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

fn secured(seed: u64) -> Cluster {
    let mut cluster = Cluster::down(seed, 2);
    cluster.require_logins();
    cluster
}

fn boot_without_keys(cluster: &mut Cluster, node: usize) {
    cluster.omits_keys = true;
    cluster.boot(node);
    cluster.omits_keys = false;
}

#[track_caller]
fn await_refusal(cluster: &mut Cluster, node: usize) {
    cluster.poll_until("the node exits", |it| {
        assert!(!it.serves(node), "it serves without its keys");
        !it.is_up(node)
    });
    assert_eq!(cluster.exit_codes.remove(&node), Some(78));
}

#[test]
fn a_node_without_its_keys_is_refused_also_with_an_empty_disk_or_without_a_quorum() {
    let mut cluster = secured(12_500);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.advance(Span::seconds(1));

    (0..NODES).for_each(|node| cluster.kill(node));
    boot_without_keys(&mut cluster, 0);
    await_refusal(&mut cluster, 0);

    (0..2).for_each(|node| cluster.boot(node));
    cluster.wipe(2);
    boot_without_keys(&mut cluster, 2);
    await_refusal(&mut cluster, 2);

    cluster.boot(2);
    cluster.until_healthy();
}

#[test]
fn the_one_node_of_a_new_cluster_that_lacks_its_keys_is_refused_at_every_start() {
    for node in 0..NODES {
        let mut cluster = secured(12_501);
        boot_without_keys(&mut cluster, node);
        let others = (0..NODES).filter(|it| *it != node);
        others.for_each(|other| cluster.boot(other));

        await_refusal(&mut cluster, node);
        boot_without_keys(&mut cluster, node);
        await_refusal(&mut cluster, node);

        cluster.boot(node);
        cluster.until_healthy();
    }
}

#[test]
fn a_node_may_restart_with_its_old_keys_while_a_cluster_is_being_secured() {
    let mut cluster = Cluster::formed(12_502);

    for (node, authenticates) in [(0, true), (1, true), (2, false), (2, true)] {
        cluster.advance(Span::seconds(1));
        cluster.kill(node);
        cluster.authenticates = authenticates;
        cluster.boot(node);

        cluster.until("the node serves", |it| it.serves(node));
    }
}

/// Returns whether a group still has its offset after three minutes. One broker sets a retention
/// of `minutes`, and the others, among them the coordinator, one of a minute.
fn keeps_offsets_beside(minutes: &'static str) -> bool {
    let mut cluster = Cluster::down(12_503, 1);
    let interval = "offsets.retention.check.interval.ms";
    let configs = [(interval, "1000"), (OFFSETS_RETENTION, "1")];
    (cluster.broker_configs).extend(configs.map(|(key, value)| (key, value.to_owned())));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    cluster.until("there is a coordinator", |it| it.coordinator(0).is_some());
    let coordinator = cluster.coordinator(0).expect("there is one");
    let other = (coordinator + 1) % NODES;
    cluster.kill(other);
    (cluster.node_configs).push((other, OFFSETS_RETENTION, minutes));
    cluster.boot(other);
    cluster.until_healthy();
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name(TOPIC))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = (OffsetCommitRequest::default().with_group_id(group())).with_topics(vec![topic]);
    cluster.until("the offset is committed", |it| {
        it.call(coordinator, &commit, 8).topics[0].partitions[0].error_code == 0
    });

    cluster.advance(Span::seconds(180));

    let listed = cluster.call(coordinator, &ListGroupsRequest::default(), 4);
    !listed.groups.is_empty()
}

#[test]
fn offsets_expire_only_after_the_longest_retention_of_any_broker() {
    assert!(keeps_offsets_beside("99999"));
    assert!(!keeps_offsets_beside("1"));
}

#[test]
fn random_runs_start_and_join_nodes_without_their_keys_and_notice_one_that_serves() {
    let outline = three_nodes(&[Feature::OmittedKeys, Feature::Security, Feature::Members]);

    check_reached(&outline, EVENTS);
    check_noticed(&outline, "an absent key is accepted", SERVES_WITHOUT_KEYS);
}
