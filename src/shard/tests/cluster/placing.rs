//! Which nodes get the replicas of a topic, how many must have a record, and who leads.

use super::{Cluster, NODES};
use crate::base::NodeId;
use crate::cluster::ReplicaSet;
use crate::shard::tests::{creation, name};
use crate::wire::ErrorCode;
use crate::wire::messages::create_partitions_request::CreatePartitionsTopic;
use crate::wire::messages::create_topics_request::CreatableReplicaAssignment;
use crate::wire::messages::elect_leaders_request::TopicPartitions;
use crate::wire::messages::{CreatePartitionsRequest, CreateTopicsRequest, ElectLeadersRequest};

pub const MINIMUM: &str = "min.insync.replicas";

impl Cluster {
    pub fn create(&mut self, request: &CreateTopicsRequest) -> Result<i16, ErrorCode> {
        let response = self.ask(0, request, 7);
        let made = &response.topics[0];
        match ErrorCode::from_i16(made.error_code) {
            Some(ErrorCode::None) => Ok(made.replication_factor),
            code => Err(code.expect("a known code")),
        }
    }

    /// The set of a partition, once all nodes know it.
    #[track_caller]
    pub fn set_of(&mut self, topic: &str, partition: u32) -> ReplicaSet {
        self.until("all know the partition", |cluster| {
            let mut nodes = 0..NODES;
            nodes.all(|node| cluster.leader(node, topic, partition).is_some())
        });
        let place = self.place(topic, partition);
        let known = self.metadata(0).expect("it is up");
        let set = place.set.and_then(|set| known.set(set));
        ReplicaSet::clone(set.expect("it is replicated"))
    }
}

#[test]
fn a_topic_says_how_many_replicas_it_has_and_how_many_must_have_a_record() {
    let mut cluster = Cluster::formed(21);
    let mut asks = |topic: &str, factor: i16, configs: &[(&str, &str)]| {
        let mut request = creation(topic, 1, configs);
        request.topics[0].replication_factor = factor;
        let shown = cluster.create(&request).expect("it is made");
        let set = cluster.set_of(topic, 0);
        assert_eq!(set.nodes.len(), shown as usize);
        (shown, set.kind.min_in_sync)
    };

    assert_eq!(asks("usual", -1, &[]), (3, 2));
    assert_eq!(asks("two", 2, &[]), (2, 2));
    assert_eq!(asks("brave", 3, &[(MINIMUM, "1")]), (3, 1));
    assert_eq!(asks("careful", 3, &[(MINIMUM, "3")]), (3, 3));
    assert_eq!(asks("alone", 1, &[]), (1, 1));
}

#[test]
fn more_replicas_than_nodes_are_refused() {
    let mut cluster = Cluster::formed(22);
    let mut request = creation("t", 1, &[]);
    request.topics[0].replication_factor = 4;

    let refused = cluster.create(&request);

    assert_eq!(refused, Err(ErrorCode::InvalidReplicationFactor));
}

#[test]
fn replicas_go_where_they_are_assigned() {
    let mut cluster = Cluster::formed(23);
    let assigned = |lists: &[&[i32]]| {
        let assignment = |(index, brokers): (usize, &&[i32])| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index as i32)
                .with_broker_ids(brokers.iter().map(|id| (*id).into()).collect())
        };
        let mut request = creation("t", -1, &[]);
        request.topics[0].assignments = lists.iter().enumerate().map(assignment).collect();
        request
    };

    for wrong in [
        &[&[1000, 1000][..]][..],
        &[&[9000]],
        &[&[1000], &[1000, 2000]],
    ] {
        let refused = cluster.create(&assigned(wrong));
        assert_eq!(
            refused,
            Err(ErrorCode::InvalidReplicaAssignment),
            "{wrong:?}"
        );
    }
    let made = cluster.create(&assigned(&[&[2000, 0], &[1000, 2000]]));
    assert_eq!(made, Ok(2));
    let nodes = [0, 1].map(|partition| cluster.set_of("t", partition).nodes);

    let expected = [[2, 0], [1, 2]].map(|nodes| nodes.map(NodeId).to_vec());
    assert_eq!(nodes, expected);
}

#[test]
fn partitions_that_are_added_have_as_many_replicas_as_the_others() {
    let mut cluster = Cluster::formed(24);
    let made = cluster.create(&creation("t", 1, &[(MINIMUM, "3")]));
    assert_eq!(made, Ok(3));
    let topic = CreatePartitionsTopic::default()
        .with_name(name("t"))
        .with_count(3)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);

    let response = cluster.ask(0, &request, 3);

    assert_eq!(response.results[0].error_code, 0, "{response:?}");
    let set = cluster.set_of("t", 2);
    assert_eq!((set.nodes.len(), set.kind.min_in_sync), (3, 3));
}

#[test]
fn a_node_that_is_away_gets_its_replicas_when_it_is_back() {
    let mut cluster = Cluster::formed(25);
    cluster.kill(2);
    cluster.until_given_up(2);

    let made = cluster.create(&creation("t", 4, &[(MINIMUM, "1")]));
    cluster.boot(2);
    cluster.until("the cluster is whole", Cluster::is_whole);

    assert_eq!(made, Ok(3));
    assert_eq!(cluster.set_of("t", 0).in_sync.len(), 3);
}

#[test]
fn a_new_topic_avoids_a_missing_node_if_the_others_are_enough() {
    let mut cluster = Cluster::formed(27);
    cluster.kill(2);
    cluster.until_given_up(2);

    for (topic, factor) in [("one", 1), ("two", 2)] {
        let mut request = creation(topic, 6, &[]);
        request.topics[0].replication_factor = factor;
        assert_eq!(cluster.create(&request), Ok(factor));

        for partition in 0..6 {
            let id = cluster.place(topic, partition).set;
            let known = cluster.metadata(0).expect("it is up");
            let set = id.and_then(|id| known.set(id)).expect("it has a set");
            assert!(!set.nodes.contains(&NodeId(2)), "{set:?}");
            assert!(set.leader.is_some() && set.is_whole(), "{set:?}");
        }
    }
}

#[test]
fn the_preferred_leader_leads_again_and_an_election_says_so() {
    let mut cluster = Cluster::formed(26);
    cluster.create_topic(0, "t", 1);
    let first = cluster.set_of("t", 0).nodes[0];
    let asked = TopicPartitions::default()
        .with_topic(name("t"))
        .with_partitions(vec![0, 7]);
    let request = ElectLeadersRequest::default()
        .with_election_type(0)
        .with_topic_partitions(Some(vec![asked]));

    let response = cluster.ask(0, &request, 2);

    let results = &response.replica_election_results[0].partition_result;
    let codes: Vec<i16> = results.iter().map(|one| one.error_code).collect();
    let expected = [
        ErrorCode::ElectionNotNeeded,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(codes, expected.map(ErrorCode::code));
    assert_eq!(cluster.set_of("t", 0).leader, Some(first));
}
