//! Reassignment requests, and clients that keep working during a reassignment.

use super::clients::{Consumer, Producer};
use super::{Cluster, NODES};
use crate::broker::name;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use thalweg_wire::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

pub const TOPIC: &str = "a-topic";
pub const PARTITIONS: i32 = 2;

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
    pub fn reassigning(&mut self, node: usize) -> Vec<i32> {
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

    pub fn check(&mut self, cluster: &mut Cluster) {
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
