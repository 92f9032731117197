//! Tests of clusters with separate controllers and brokers.

use super::Cluster;
use super::clients::Committer;
use super::reassignment::reassignment_of;
use super::scripted::TOPIC;
use simulator::broker::create_topic_request;
pub use simulator::cluster::separate::*;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::{MIN_ISR_KEY, Recovery};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::*;

/// Starts controllers with one shard each. The brokers' machines have two.
fn controllers(seed: u64, count: usize) -> Cluster {
    let shards = [vec![1; count], vec![2; 4]].concat();
    let mut cluster = Cluster::elastic(seed, &shards, count);
    cluster.separate_first(count);
    (0..count).for_each(|node| cluster.boot(node));
    cluster
}

fn formed(seed: u64, count: usize, brokers: usize) -> Cluster {
    let mut cluster = controllers(seed, count);
    (0..brokers).for_each(|_| cluster.start_broker());
    cluster.until_healthy();
    cluster.advance(Span::millis(200));
    cluster
}

fn broker(node: u16) -> i32 {
    NodeId(node).broker_id()
}

#[test]
fn clients_see_only_the_brokers_and_use_all_their_shards() {
    let mut cluster = formed(901, 3, 2);

    cluster.create_topic(3, TOPIC, 8);

    let listed = cluster.call(3, &MetadataRequest::default(), 12).brokers;
    let nodes = listed.iter().map(|it| it.node_id.0 / 1000);
    assert_eq!(nodes.min(), Some(3));
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
    let described = cluster.call(4, &request, 2).brokers;
    let ids = Vec::from_iter(described.iter().map(|it| it.broker_id.0));
    assert_eq!(ids, [3, 4].map(broker));
    assert_eq!(cluster.replication_of(3, TOPIC), Some((2, 1)));
    assert!((0..8).any(|index| cluster.place(TOPIC, index).shard.0 == 1));
    assert_eq!(cluster.voters(3), [0, 1, 2]);
}

#[test]
fn no_request_gives_a_controller_a_replica_or_a_broker_a_vote() {
    let mut cluster = formed(902, 1, 2);
    cluster.create_topic(1, TOPIC, 1);
    let mut three = create_topic_request("three", 1, &[]);
    three.topics[0].replication_factor = 3;
    let to_controller = reassignment_of(TOPIC, &[(0, &[broker(1), broker(0)])]);
    let vote = AddRaftVoterRequest::default().with_voter_id(broker(2));

    let codes = [
        cluster.call(1, &three, 7).topics[0].error_code,
        cluster.call(1, &to_controller, 1).responses[0].partitions[0].error_code,
        cluster.call(1, &vote.with_cluster_id(None), 0).error_code,
        cluster.unregister(1, 0).0,
    ];

    let expected = [
        ErrorCode::InvalidReplicationFactor,
        ErrorCode::InvalidReplicaAssignment,
        ErrorCode::InvalidRequest,
        ErrorCode::InvalidRequest,
    ];
    assert_eq!(codes, expected.map(ErrorCode::code));
}

#[test]
fn offsets_that_were_committed_on_the_first_broker_survive_it() {
    let mut cluster = controllers(903, 1);
    cluster.start_broker();
    cluster.create_topic(1, TOPIC, 1);
    let mut committer = Committer::new(TOPIC, "group", Random::with_seed(1));
    let mut commit = |cluster: &mut Cluster| {
        let before = committer.acked;
        cluster.until("a group commits", |cluster| {
            committer.step(cluster);
            committer.acked > before
        });
    };
    commit(&mut cluster);

    (0..2).for_each(|_| cluster.start_broker());
    cluster.until("the offsets are replicated", |cluster| {
        cluster.replication_of(1, OFFSETS_TOPIC) == Some((3, 2))
    });
    cluster.until_healthy();

    assert_eq!(cluster.voters(0), [0]);
    cluster.kill(1);
    commit(&mut cluster);
}

/// Returns the min ISR of a topic, if only the brokers are configured with 3.
fn minimum_in_force() -> Option<u16> {
    let mut cluster = controllers(904, 1);
    cluster.broker_configs.push((MIN_ISR_KEY, "3".to_owned()));
    (0..3).for_each(|_| cluster.start_broker());
    cluster.until_healthy();
    cluster.create_topic(3, TOPIC, 1);
    cluster.advance(Span::seconds(1));
    Some(cluster.replication_of(3, TOPIC)?.1)
}

#[test]
fn a_controller_enforces_the_min_isr_of_the_brokers() {
    assert_eq!(minimum_in_force(), Some(3));
}

#[test]
fn any_node_may_fail_or_lose_its_disk_and_all_restart_in_any_order() {
    let mut cluster = formed(905, 3, 3);
    cluster.create_topic(3, TOPIC, 1);

    for node in 0..6 {
        cluster.kill(node);
        cluster.produce_to_leader("value");
        cluster.wipe(node);
        cluster.boot(node);
        cluster.until_healthy();
    }
    (0..6).for_each(|node| cluster.kill(node));
    for node in (0..6).rev() {
        cluster.boot(node);
        cluster.advance(Span::millis(700));
    }

    cluster.until_healthy();
    let stream = cluster.place(TOPIC, 0).stream;
    assert_eq!(cluster.values_on_disk(5, stream), [b"value"; 6]);
    assert_eq!(cluster.role_violation(), None);
}

#[test]
fn no_broker_replaces_a_dead_controller() {
    let mut cluster = formed(906, 3, 2);

    cluster.kill(1);
    cluster.advance(Span::seconds(5));

    assert_eq!(cluster.voters(0), [0, 1, 2]);
}

#[test]
fn a_cluster_whose_only_controller_lost_its_disk_is_recovered_from_a_broker() {
    let mut cluster = formed(907, 1, 2);
    cluster.create_topic(1, TOPIC, 1);
    cluster.produce_to_leader("one");
    let from = cluster.metadata(1).expect("it is up").cluster_id();
    let order = Recovery {
        from: from.to_owned(),
        to: "another".to_owned(),
        ..Recovery::default()
    };
    cluster.kill(0);
    cluster.wipe(0);
    cluster.boot(0);
    cluster.advance(Span::seconds(4));
    let founded = cluster.quorum_of(0).map(|it| it.metadata().version());
    assert_eq!(founded, Some(0), "it waits to be admitted");
    (0..3).for_each(|node| cluster.kill(node));

    cluster.boot_recovered(order, [1, 2]);
    cluster.boot(0);

    cluster.until("the controller has the only vote", |it| it.voters(1) == [0]);
    cluster.until_healthy();
    cluster.produce_to_leader("two");
    let stream = cluster.place(TOPIC, 0).stream;
    assert_eq!(cluster.values_on_disk(2, stream), [b"one", b"two"]);
}

#[test]
fn brokers_do_not_join_a_new_cluster_that_has_their_configured_id() {
    let mut cluster = formed(909, 1, 2);
    cluster.create_topic(1, TOPIC, 1);
    cluster.produce_to_leader("one");
    let stream = cluster.place(TOPIC, 0).stream;
    (0..3).for_each(|node| cluster.kill(node));
    cluster.wipe(0);
    cluster.boot(0);
    cluster.start_broker();
    // Raft would replace the brokers' metadata, as the new log is longer and has the same term.
    (0..40).for_each(|it| cluster.create_topic(3, &format!("new-{it}"), 1));

    (1..3).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(5));

    let id = cluster.call(3, &MetadataRequest::default(), 12).cluster_id;
    assert_eq!(id.as_deref(), Some(CLUSTER_ID));
    let quorum = cluster.quorum_of(0).expect("it is up");
    assert_eq!(quorum.voters().learners, [NodeId(3)]);
    for node in 1..3 {
        assert!(!cluster.serves(node));
        assert_eq!(cluster.values_on_disk(node, stream), [b"one"]);
    }
}

#[test]
fn a_broker_that_restarts_with_both_roles_can_vote() {
    let mut cluster = formed(908, 1, 2);

    cluster.deployment.controllers = 0;
    for node in [1, 2] {
        cluster.kill(node);
        cluster.boot(node);
    }

    cluster.until("all vote", |it| it.voters(0) == [0, 1, 2]);
}
