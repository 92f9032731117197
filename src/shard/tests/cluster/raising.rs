//! A topic that one node has alone gets replicas on the others, while it is written and read.

use super::clients::{Consumer, Producer};
use super::{Cluster, NODES};
use crate::base::Span;
use crate::base::random::Random;
use crate::shard::tests::{creation, name};
use crate::wire::ErrorCode;
use crate::wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use crate::wire::messages::create_topics_request::CreatableReplicaAssignment;
use crate::wire::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

const TOPIC: &str = "a-topic";
const PARTITIONS: i32 = 2;

/// Partitions of a topic are to be on these brokers.
pub fn moves(topic: &str, lists: &[(i32, &[i32])]) -> AlterPartitionReassignmentsRequest {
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
    /// Asks until it is done: nodes may be away, or not know each other yet.
    pub fn raise(&mut self, topic: &str, lists: &[(i32, &[i32])]) {
        let request = moves(topic, lists);
        self.until("replicas are added", |cluster| {
            (0..NODES).any(|node| {
                let reply = cluster.ask_within(Span::seconds(2), node, &request, 1);
                reply.is_some_and(|reply| {
                    let results = &reply.responses[0].partitions;
                    results.iter().all(|result| result.error_code == 0)
                })
            })
        });
    }

    /// The partitions to which replicas are being added.
    fn moving(&mut self, node: usize) -> Vec<i32> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let reply = self.ask(node, &request, 0);
        let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| it.partition_index).collect()
    }
}

/// Clients of both partitions.
struct Clients {
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
}

impl Clients {
    fn new(seed: u64) -> Self {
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

    fn step(&mut self, cluster: &mut Cluster) {
        self.producers.iter_mut().for_each(|it| it.step(cluster));
        self.consumers.iter_mut().for_each(|it| it.step(cluster));
    }

    fn act_for(&mut self, cluster: &mut Cluster, span: Span) {
        let until = cluster.net.now() + span;
        while cluster.net.now() < until {
            cluster.pass(Span::millis(5));
            self.step(cluster);
        }
    }

    #[track_caller]
    fn go_on(&mut self, cluster: &mut Cluster) {
        let goals: Vec<i32> = self.producers.iter().map(|it| it.acked + 5).collect();
        cluster.until("records are acknowledged", |cluster| {
            self.step(cluster);
            let mut producers = self.producers.iter().zip(&goals);
            producers.all(|(it, goal)| it.acked >= *goal)
        });
    }

    /// Every replica has all that was acknowledged, once and in order, and consumers saw that.
    fn check(&mut self, cluster: &mut Cluster) {
        for partition in 0..PARTITIONS {
            let stream = cluster.place(TOPIC, partition as u32).stream;
            cluster.until("the replicas are equal", |cluster| {
                let [one, two, three] = [0, 1, 2].map(|node| cluster.on_disk(node, stream));
                one == two && two == three
            });
            let found = cluster.values_on_disk(0, stream);
            let producer = &self.producers[partition as usize];
            let count = found.len() as i32;
            assert!(count >= producer.acked, "{count} < {}", producer.acked);
            let sent: Vec<Vec<u8>> = (0..count).map(|it| producer.value(it)).collect();
            assert_eq!(found, sent, "partition {partition}");
            assert!(found.starts_with(&self.consumers[partition as usize].seen));
        }
    }
}

/// The victim dies so long after the others were asked to take replicas.
fn check(victim: usize, wait: Span) {
    let seed = 100 + victim as u64;
    let mut cluster = Cluster::down(seed, 1);
    cluster.boot_as(0, false);
    cluster.pass(Span::seconds(1));
    cluster.create_topic(0, TOPIC, PARTITIONS);
    let mut clients = Clients::new(seed);
    clients.go_on(&mut cluster);
    cluster.kill(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the cluster is whole", Cluster::is_whole);
    clients.go_on(&mut cluster);

    cluster.raise(TOPIC, &[(0, &[0, 1000, 2000]), (1, &[1000, 2000, 0])]);
    clients.act_for(&mut cluster, wait);
    cluster.kill(victim);
    clients.act_for(&mut cluster, Span::millis(700));
    cluster.boot(victim);
    clients.go_on(&mut cluster);
    cluster.until("the cluster is whole", Cluster::is_whole);
    clients.check(&mut cluster);
    assert!(cluster.moving(1).is_empty());

    cluster.kill(0);
    clients.go_on(&mut cluster);
    cluster.boot(0);
    cluster.until("the cluster is whole", Cluster::is_whole);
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

/// Before, it has two replicas, and both must have a record.
#[test]
fn a_third_replica_is_added_to_two_while_one_of_them_dies() {
    for victim in 0..2 {
        for wait in [0, 10, 50] {
            let seed = 110 + victim as u64;
            let mut cluster = Cluster::formed(seed);
            let mut request = creation(TOPIC, -1, &[]);
            request.topics[0].assignments = (0..PARTITIONS)
                .map(|index| {
                    CreatableReplicaAssignment::default()
                        .with_partition_index(index)
                        .with_broker_ids(vec![0.into(), 1000.into()])
                })
                .collect();
            let made = cluster.ask(0, &request, 7);
            assert_eq!(made.topics[0].error_code, 0, "{made:?}");
            let mut clients = Clients::new(seed);
            clients.go_on(&mut cluster);

            cluster.raise(TOPIC, &[(0, &[0, 1000, 2000]), (1, &[0, 1000, 2000])]);
            clients.act_for(&mut cluster, Span::millis(wait));
            cluster.kill(victim);
            clients.go_on(&mut cluster);
            cluster.boot(victim);
            cluster.until("the cluster is whole", Cluster::is_whole);
            clients.check(&mut cluster);
        }
    }
}

#[test]
fn what_can_not_be_done_yet_is_refused_for_each_partition_and_what_is_done_is_not_done_again() {
    let mut cluster = Cluster::formed(119);
    let mut request = creation(TOPIC, 3, &[]);
    request.topics[0].replication_factor = 1;
    let made = cluster.ask(0, &request, 7);
    assert_eq!(made.topics[0].error_code, 0, "{made:?}");
    let own: Vec<i32> = (0..3)
        .map(|partition| {
            cluster.until("all know the partition", |cluster| {
                (0..NODES).all(|node| cluster.leader(node, TOPIC, partition).is_some())
            });
            let leader = cluster.leader(0, TOPIC, partition);
            leader.expect("it is led") as i32 * 1000
        })
        .collect();
    let others: Vec<i32> = own.iter().map(|id| (id + 1000) % 3000).collect();
    let (both, other, one) = ([own[0], others[0]], [others[1]], [own[2]]);
    let lists: &[(i32, &[i32])] = &[(0, &both), (1, &other), (2, &one), (7, &one)];

    let codes = |cluster: &mut Cluster, may_grow: bool| {
        let request = moves(TOPIC, lists).with_allow_replication_factor_change(may_grow);
        let reply = cluster.ask(1, &request, 1);
        let results = reply.responses[0].partitions.iter();
        let codes = results.map(|it| ErrorCode::from_i16(it.error_code).expect("known"));
        codes.collect::<Vec<_>>()
    };
    let fixed = codes(&mut cluster, false);
    let first = codes(&mut cluster, true);
    cluster.until("the cluster is whole", Cluster::is_whole);
    let again = codes(&mut cluster, true);

    let refused = ErrorCode::InvalidReplicaAssignment;
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let factor = ErrorCode::InvalidReplicationFactor;
    assert_eq!(fixed, [factor, refused, ErrorCode::None, unknown]);
    assert_eq!(first, [ErrorCode::None, refused, ErrorCode::None, unknown]);
    assert_eq!(again, first);
}
