//! Tests of replica placement, `min.insync.replicas` and preferred leaders.

use super::Cluster;
use super::clients::node_of;
use simulator::broker::transactions::{committed_values, id};
use simulator::broker::{batch_of, create_topic_request, fetch_of, name, produce_of};
pub use simulator::cluster::placement::*;
use thalweg_base::NodeId;
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::describe_producers_request::TopicRequest;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{
    CreatePartitionsRequest, DescribeClusterRequest, DescribeProducersRequest, ElectLeadersRequest,
    EndTxnRequest, InitProducerIdRequest, MetadataRequest,
};

#[test]
fn a_topic_gets_the_requested_replication_factor_and_min_isr() {
    let mut cluster = Cluster::formed(21);
    let mut create = |topic: &str, factor: i16, configs: &[(&str, &str)]| {
        let mut request = create_topic_request(topic, 1, configs);
        request.topics[0].replication_factor = factor;
        let shown = cluster.create(&request).expect("it is made");
        let set = cluster.set_of(topic, 0);
        assert_eq!(set.nodes.len(), shown as usize);
        (shown, set.kind.min_in_sync)
    };

    assert_eq!(create("usual", -1, &[]), (3, 2));
    assert_eq!(create("two", 2, &[]), (2, 2));
    assert_eq!(create("brave", 3, &[(MIN_ISR, "1")]), (3, 1));
    assert_eq!(create("careful", 3, &[(MIN_ISR, "3")]), (3, 3));
    assert_eq!(create("alone", 1, &[]), (1, 1));
}

#[test]
fn a_trial_creation_reports_the_replication_factor() {
    let mut cluster = Cluster::formed(21);
    for (factor, expected) in [(2, 2), (1, 1), (-1, 3)] {
        let mut request = create_topic_request("t", 1, &[]).with_validate_only(true);
        request.topics[0].replication_factor = factor;

        let response = cluster.call(0, &request, 7);

        assert_eq!(response.topics[0].replication_factor, expected);
    }
}

#[test]
fn every_replica_describes_the_producers_and_no_other_node() {
    let mut cluster = Cluster::formed(21);
    let mut request = create_topic_request("t", 1, &[]);
    request.topics[0].replication_factor = 2;
    cluster.create(&request).expect("it is made");
    let set = cluster.set_of("t", 0);
    let batch = BatchBuilder::new().producer(7, 0, 0);
    let produce = produce_of("t", 0, -1, batch.value(1_760_000_000_000, b"v").build());
    let produced = cluster.call(usize::from(set.nodes[0].0), &produce, 9);
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    let topic = TopicRequest::default().with_name(name("t"));
    let topics = vec![topic.with_partition_indexes(vec![0])];
    let request = DescribeProducersRequest::default().with_topics(topics);

    for node in 0..3 {
        let response = cluster.call(node, &request, 0);

        let partition = &response.topics[0].partitions[0];
        let ids = partition.active_producers.iter().map(|it| it.producer_id.0);
        let expected = match set.nodes.contains(&NodeId(node as u16)) {
            true => (0, vec![7]),
            false => (ErrorCode::NotLeaderOrFollower.code(), Vec::new()),
        };
        assert_eq!((partition.error_code, ids.collect()), expected, "{node}");
    }
}

#[test]
fn more_replicas_than_nodes_are_refused() {
    let mut cluster = Cluster::formed(22);
    let mut request = create_topic_request("t", 1, &[]);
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
        let mut request = create_topic_request("t", -1, &[]);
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
    let created = cluster.create(&assigned(&[&[2000, 0], &[1000, 2000]]));
    assert_eq!(created, Ok(2));
    let nodes = [0, 1].map(|partition| cluster.set_of("t", partition).nodes);

    let expected = [[2, 0], [1, 2]].map(|nodes| nodes.map(NodeId).to_vec());
    assert_eq!(nodes, expected);
}

#[test]
fn partitions_that_are_added_have_as_many_replicas_as_the_others() {
    let mut cluster = Cluster::formed(24);
    let created = cluster.create(&create_topic_request("t", 1, &[(MIN_ISR, "3")]));
    assert_eq!(created, Ok(3));
    let topic = CreatePartitionsTopic::default()
        .with_name(name("t"))
        .with_count(3)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);

    let response = cluster.call(0, &request, 3);

    assert_eq!(response.results[0].error_code, 0, "{response:?}");
    let set = cluster.set_of("t", 2);
    assert_eq!((set.nodes.len(), set.kind.min_in_sync), (3, 3));
}

#[test]
fn a_node_that_is_down_gets_its_replicas_when_it_returns() {
    let mut cluster = Cluster::formed(25);
    cluster.kill(2);
    cluster.until_fenced(2);

    let created = cluster.create(&create_topic_request("t", 4, &[(MIN_ISR, "1")]));
    cluster.boot(2);
    cluster.until("the cluster is healthy", Cluster::is_healthy);

    assert_eq!(created, Ok(3));
    assert_eq!(cluster.set_of("t", 0).in_sync.len(), 3);
}

#[test]
fn a_new_topic_avoids_a_missing_node_if_the_others_are_enough() {
    let mut cluster = Cluster::formed(27);
    cluster.kill(2);
    cluster.until_fenced(2);

    for (topic, factor) in [("one", 1), ("two", 2)] {
        let mut request = create_topic_request(topic, 6, &[]);
        request.topics[0].replication_factor = factor;
        assert_eq!(cluster.create(&request), Ok(factor));

        for partition in 0..6 {
            let id = cluster.place(topic, partition).set;
            let metadata = cluster.metadata(0).expect("it is up");
            let set = id.and_then(|id| metadata.set(id)).expect("it has a set");
            assert!(!set.nodes.contains(&NodeId(2)), "{set:?}");
            assert!(set.leader.is_some() && set.has_full_isr(), "{set:?}");
        }
    }
}

/// Starts a cluster whose node 2 is down and fenced.
fn without_node_2(seed: u64) -> Cluster {
    let mut cluster = Cluster::formed(seed);
    cluster.kill(2);
    cluster.until_fenced(2);
    cluster
}

/// Returns a partition's leader, once the two running nodes agree on it.
fn leader_of(cluster: &mut Cluster, topic: &str, partition: u32) -> usize {
    cluster.until("both nodes know the leader", |cluster| {
        let [first, second] = [0, 1].map(|node| cluster.leader(node, topic, partition));
        first.is_some() && first == second
    });
    cluster.leader(0, topic, partition).expect("it is led")
}

#[test]
fn describe_cluster_lists_a_dead_node_only_with_include_fenced_brokers() {
    let mut cluster = without_node_2(28);

    for (version, fenced, expected) in [
        (1, false, &[0, 1][..]),
        (2, false, &[0, 1]),
        (2, true, &[0, 1, 2]),
    ] {
        let request = DescribeClusterRequest::default()
            .with_endpoint_type(1)
            .with_include_fenced_brokers(fenced);
        let response = cluster.call(0, &request, version);

        let mut nodes: Vec<usize> = response
            .brokers
            .iter()
            .map(|it| node_of(&it.host))
            .collect();
        nodes.sort_unstable();
        assert_eq!(nodes, expected, "version {version}");
    }
}

#[test]
fn every_partition_of_a_topic_created_while_a_node_is_down_takes_a_record() {
    let mut cluster = without_node_2(29);

    for (topic, factor) in [("three", 3), ("two", 2), ("one", 1)] {
        let mut request = create_topic_request(topic, 6, &[]);
        request.topics[0].replication_factor = factor;
        assert_eq!(cluster.create(&request), Ok(factor));

        let codes = [0, 1, 2, 3, 4, 5].map(|partition| {
            let leader = leader_of(&mut cluster, topic, partition);
            let request = produce_of(topic, partition as i32, -1, batch_of(b"one"));
            cluster.call(leader, &request, 9).responses[0].partition_responses[0].error_code
        });
        assert_eq!(codes, [0; 6], "{topic}");
    }
}

/// Commits one record in a transaction (KIP-890), and waits until consumers can read it.
fn commit_transaction(cluster: &mut Cluster, topic: &str) {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(60_000);
    let producer = cluster.call_coordinator((1, "tx"), &request, 4, |it| it.error_code);
    let batch = BatchBuilder::new()
        .producer(producer.producer_id.0, producer.producer_epoch, 0)
        .transactional()
        .value(1_760_000_000_000, b"one");
    let request = produce_of(topic, 0, -1, batch.build()).with_transactional_id(Some(id()));
    let leader = leader_of(cluster, topic, 0);
    let response = cluster.call(leader, &request, 12);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    let request = EndTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(true);
    cluster.call_coordinator((1, "tx"), &request, 5, |it| it.error_code);
    let fetch = fetch_of(&[(topic, 0, 0)], 0, 0).with_isolation_level(1);
    cluster.until("the record is committed", |cluster| {
        let response = cluster.call(leader, &fetch, 11);
        committed_values(&response.responses[0].partitions[0]).0 == [b"one"]
    });
}

#[test]
fn internal_topics_created_while_a_node_is_down_work_and_get_three_in_sync_replicas() {
    let mut cluster = without_node_2(30);
    cluster.create_topic(0, "t", 1);

    cluster.commit_first_offset("g", "t");
    commit_transaction(&mut cluster, "t");
    cluster.boot(2);
    cluster.until_healthy();

    let response = cluster.call(0, &MetadataRequest::default().with_topics(None), 12);
    for (topic, partitions) in [(OFFSETS_TOPIC, 50), (TRANSACTIONS_TOPIC, 50), ("t", 1)] {
        let found = response
            .topics
            .iter()
            .find(|it| it.name == Some(name(topic)));
        let found = found.expect("the topic exists").partitions.iter();
        let in_sync: Vec<usize> = found.map(|it| it.isr_nodes.len()).collect();
        assert_eq!(in_sync, vec![3; partitions], "{topic}");
    }
}

#[test]
fn electing_a_preferred_leader_that_already_leads_is_not_needed() {
    let mut cluster = Cluster::formed(26);
    cluster.create_topic(0, "t", 1);
    let first = cluster.set_of("t", 0).nodes[0];
    let requested = TopicPartitions::default()
        .with_topic(name("t"))
        .with_partitions(vec![0, 7]);
    let request = ElectLeadersRequest::default()
        .with_election_type(0)
        .with_topic_partitions(Some(vec![requested]));

    let response = cluster.call(0, &request, 2);

    let results = &response.replica_election_results[0].partition_result;
    let codes: Vec<i16> = results.iter().map(|one| one.error_code).collect();
    let expected = [
        ErrorCode::ElectionNotNeeded,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(codes, expected.map(ErrorCode::code));
    assert_eq!(cluster.set_of("t", 0).leader, Some(first));
}

#[test]
fn a_preferred_election_of_all_partitions_reports_those_with_another_leader() {
    let mut cluster = Cluster::formed(30);
    cluster.create_topic(0, "t", 6);
    let moved = (0..6).filter(|it| cluster.set_of("t", *it).nodes[0].0 == 2);
    let code = ErrorCode::PreferredLeaderNotAvailable.code();
    let expected: Vec<_> = moved.map(|it| (it as i32, code)).collect();
    cluster.kill(2);
    cluster.until_fenced(2);
    let request = ElectLeadersRequest::default().with_topic_partitions(None);

    let response = cluster.call(0, &request, 2);

    let results = response.replica_election_results[0].partition_result.iter();
    let results: Vec<_> = results.map(|it| (it.partition_id, it.error_code)).collect();
    assert_eq!(results, expected);
    assert!(!results.is_empty());
}
