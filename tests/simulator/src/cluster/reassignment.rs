//! Tests of raising a topic's replication factor while it is produced to and consumed.

use super::clients::{Consumer, Producer};
use super::{Cluster, NODES};
use crate::broker::{create_topic_request, name};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

const TOPIC: &str = "a-topic";
const PARTITIONS: i32 = 2;

/// Builds an AlterPartitionReassignments request from (partition, broker ids) pairs.
pub fn reassignment_of(topic: &str, lists: &[(i32, &[i32])]) -> AlterPartitionReassignmentsRequest {
    let partitions = lists.iter().map(|(index, brokers)| {
        ReassignablePartition::default()
            .with_partition_index(*index)
            .with_replicas(Some(brokers.iter().map(|id| (*id).into()).collect()))
    });
    let topic = ReassignableTopic::default()
        .with_name(name(topic))
        .with_partitions(partitions.collect());
    AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])
}

impl Cluster {
    /// Reassigns partitions, retrying on all nodes, which may be down or not yet connected.
    pub fn add_replicas(&mut self, topic: &str, lists: &[(i32, &[i32])]) {
        let request = reassignment_of(topic, lists);
        self.until("replicas are added", |cluster| {
            (0..NODES).any(|node| {
                let reply = cluster.call_within(Span::seconds(2), node, &request, 1);
                reply.is_some_and(|reply| {
                    let results = &reply.responses[0].partitions;
                    results.iter().all(|result| result.error_code == 0)
                })
            })
        });
    }

    /// Returns the partitions with an ongoing reassignment.
    fn reassigning(&mut self, node: usize) -> Vec<i32> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let reply = self.call(node, &request, 0);
        let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| it.partition_index).collect()
    }
}

/// A producer and a consumer for each partition.
pub struct Clients {
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
}

impl Clients {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::with_seed(seed);
        let mut fork = || Random::with_seed(random.next_u64());
        Self {
            producers: (0..PARTITIONS)
                .map(|it| Producer::new(TOPIC, it, fork()))
                .collect(),
            consumers: (0..PARTITIONS)
                .map(|it| Consumer::new(TOPIC, it, fork()))
                .collect(),
        }
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        self.producers.iter_mut().for_each(|it| it.step(cluster));
        self.consumers.iter_mut().for_each(|it| it.step(cluster));
    }

    pub fn run_for(&mut self, cluster: &mut Cluster, span: Span) {
        let until = cluster.net.now() + span;
        while cluster.net.now() < until {
            cluster.advance(Span::millis(5));
            self.step(cluster);
        }
    }

    #[track_caller]
    pub fn make_progress(&mut self, cluster: &mut Cluster) {
        let goals: Vec<i32> = self.producers.iter().map(|it| it.acked + 5).collect();
        cluster.until("records are acknowledged", |cluster| {
            self.step(cluster);
            let mut producers = self.producers.iter().zip(&goals);
            producers.all(|(it, goal)| it.acked >= *goal)
        });
    }

    fn check(&mut self, cluster: &mut Cluster) {
        self.check_on(cluster, &[0, 1, 2]);
    }

    /// Asserts that these nodes have all acknowledged records once and in order, and that
    /// consumers read a prefix of them.
    pub fn check_on(&mut self, cluster: &mut Cluster, nodes: &[usize]) {
        self.check_each(cluster, |_, _| nodes.to_vec());
    }

    /// Like `check_on`, for the present replicas of each partition.
    pub fn check_on_replicas(&mut self, cluster: &mut Cluster) {
        self.check_each(cluster, |cluster, partition| {
            let nodes = cluster.set_of(TOPIC, partition).nodes;
            nodes.iter().map(|node| node.0.into()).collect()
        });
    }

    fn check_each(&self, cluster: &mut Cluster, nodes: impl Fn(&mut Cluster, u32) -> Vec<usize>) {
        for partition in 0..PARTITIONS {
            let nodes = nodes(cluster, partition as u32);
            let stream = cluster.place(TOPIC, partition as u32).stream;
            cluster.until("the replicas are equal", |cluster| {
                let first = cluster.on_disk(nodes[0], stream);
                (nodes.iter()).all(|node| cluster.on_disk(*node, stream) == first)
            });
            let found = cluster.values_on_disk(nodes[0], stream);
            let producer = &self.producers[partition as usize];
            let count = found.len() as i32;
            assert!(count >= producer.acked, "{count} < {}", producer.acked);
            let sent: Vec<Vec<u8>> = (0..count).map(|it| producer.value(it)).collect();
            assert_eq!(found, sent, "partition {partition}");
            assert!(found.starts_with(&self.consumers[partition as usize].seen));
        }
    }
}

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
