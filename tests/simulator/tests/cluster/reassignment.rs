//! Tests of raising a topic's replication factor while it is produced to and consumed.

use super::{Cluster, NODES};
use simulator::broker::create_topic_request;
pub use simulator::cluster::reassignment::*;
use thalweg_base::Span;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;

/// Adds replicas under load, kills `victim` after `wait`, and checks that nothing is lost.
fn check(victim: usize, wait: Span) {
    let seed = 100 + victim as u64;
    let mut cluster = Cluster::down(seed, 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, TOPIC, PARTITIONS);
    let mut clients = Clients::new(seed);
    clients.make_progress(&mut cluster);
    cluster.kill(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the cluster is healthy", Cluster::is_healthy);
    clients.make_progress(&mut cluster);

    cluster.add_replicas(TOPIC, &[(0, &[0, 1000, 2000]), (1, &[1000, 2000, 0])]);
    clients.run_for(&mut cluster, wait);
    cluster.kill(victim);
    clients.run_for(&mut cluster, Span::millis(700));
    cluster.boot(victim);
    clients.make_progress(&mut cluster);
    cluster.until("the cluster is healthy", Cluster::is_healthy);
    clients.check(&mut cluster);
    assert!(cluster.reassigning(1).is_empty());

    cluster.kill(0);
    clients.make_progress(&mut cluster);
    cluster.boot(0);
    cluster.until("the cluster is healthy", Cluster::is_healthy);
    clients.check(&mut cluster);
}

#[test]
fn a_topic_gets_replicas_while_it_is_in_use_and_any_node_dies() {
    for victim in 0..NODES {
        for wait in [0, 20, 400] {
            check(victim, Span::millis(wait));
        }
    }
}

/// The topic starts with two replicas and `min.insync.replicas=2`.
#[test]
fn a_third_replica_is_added_to_two_while_one_of_them_dies() {
    for victim in 0..2 {
        for wait in [0, 10, 50] {
            let seed = 110 + victim as u64;
            let mut cluster = Cluster::formed(seed);
            let mut request = create_topic_request(TOPIC, -1, &[]);
            request.topics[0].assignments = (0..PARTITIONS)
                .map(|index| {
                    CreatableReplicaAssignment::default()
                        .with_partition_index(index)
                        .with_broker_ids(vec![0.into(), 1000.into()])
                })
                .collect();
            let created = cluster.call(0, &request, 7);
            assert_eq!(created.topics[0].error_code, 0, "{created:?}");
            let mut clients = Clients::new(seed);
            clients.make_progress(&mut cluster);

            cluster.add_replicas(TOPIC, &[(0, &[0, 1000, 2000]), (1, &[0, 1000, 2000])]);
            clients.run_for(&mut cluster, Span::millis(wait));
            cluster.kill(victim);
            clients.make_progress(&mut cluster);
            cluster.boot(victim);
            cluster.until("the cluster is healthy", Cluster::is_healthy);
            clients.check(&mut cluster);
        }
    }
}

#[test]
fn reassignments_are_validated_per_partition_and_are_idempotent() {
    let mut cluster = Cluster::formed(119);
    let mut request = create_topic_request(TOPIC, 3, &[]);
    request.topics[0].replication_factor = 1;
    let created = cluster.call(0, &request, 7);
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    let leaders: Vec<i32> = (0..3)
        .map(|partition| {
            cluster.until("all know the partition", |cluster| {
                (0..NODES).all(|node| cluster.leader(node, TOPIC, partition).is_some())
            });
            let leader = cluster.leader(0, TOPIC, partition);
            leader.expect("it is led") as i32 * 1000
        })
        .collect();
    let others: Vec<i32> = leaders.iter().map(|id| (id + 1000) % 3000).collect();
    let (both, other, one) = ([leaders[0], others[0]], [others[1]], [leaders[2]]);
    let lists: &[(i32, &[i32])] = &[(0, &both), (1, &other), (2, &one), (7, &one)];

    let codes = |cluster: &mut Cluster, may_grow: bool| {
        let request = reassignment_of(TOPIC, lists).with_allow_replication_factor_change(may_grow);
        let reply = cluster.call(1, &request, 1);
        let results = reply.responses[0].partitions.iter();
        let codes = results.map(|it| ErrorCode::from_i16(it.error_code).expect("known"));
        codes.collect::<Vec<_>>()
    };
    let fixed = codes(&mut cluster, false);
    let first = codes(&mut cluster, true);
    cluster.until("the cluster is healthy", Cluster::is_healthy);
    let again = codes(&mut cluster, true);

    let unknown = ErrorCode::UnknownTopicOrPartition;
    let factor = ErrorCode::InvalidReplicationFactor;
    assert_eq!(fixed, [factor, ErrorCode::None, ErrorCode::None, unknown]);
    assert_eq!(
        first,
        [ErrorCode::None, ErrorCode::None, ErrorCode::None, unknown]
    );
    assert_eq!(again, first);
}
