//! Tests that all clients and APIs get the same brokers, and that a client that queries every
//! listed broker sees each group, transaction and partition once.

use std::collections::BTreeSet;

use thalweg_shard::Layout;

use super::metadata_request::MetadataRequestTopic;

use super::*;

/// The scope of a Metadata request: brokers only, all topics, or one named topic.
#[derive(Clone, Copy, Debug)]
enum Scope {
    Brokers,
    All,
    /// One topic by name; true allows auto-creation.
    Named(bool),
}
use Scope::{All, Brokers, Named};

/// A kind of client: software name and version, and its Metadata requests, in order.
type ClientKind = (&'static str, &'static str, &'static [Scope]);

/// Producers, consumers, admin clients and exporters of metrics.
const CLIENTS: [ClientKind; 17] = [
    ("kgo", "v1.22.4", &[Named(false), Brokers]),
    ("apache-kafka-java", "4.1.1", &[Brokers, Named(true)]),
    ("librdkafka", "2.12.1", &[Named(true)]),
    ("kgo", "v1.22.4", &[Named(false)]),
    ("kafka-python", "3.0.13", &[Brokers, Named(true)]),
    ("aiokafka", "0.15.0", &[Named(true)]),
    ("thalweg", "0.1.0", &[Named(true)]),
    ("apache-kafka-java", "3.4.0", &[Brokers, All, Named(false)]),
    ("librdkafka", "2.12.1", &[Named(false), Brokers, All]),
    ("librdkafka", "2.0.2", &[Named(true)]),
    ("kgo", "v1.22.4", &[Brokers, All]),
    ("kgo", "v1.16.1", &[All]),
    ("kafka-python", "3.0.13", &[Brokers, Named(false), All]),
    ("aiokafka", "0.15.0", &[All, Named(true)]),
    ("sarama", "v1.62.0", &[All, Named(true)]),
    ("kafkajs", "2.2.4", &[Named(true)]),
    ("thalweg", "0.1.0", &[Brokers, Named(false)]),
];

/// Each layout, with the id and port of the brokers that it shows for three shards.
const LAYOUTS: [(SetLayout, &[(i32, i32)]); 3] = [
    (|_| {}, &[(1000, 9092)]),
    (|config| config.layout = Layout::Node, &[(1000, 9092)]),
    (with_ports, &PORTS),
];
const PORTS: [(i32, i32); 3] = [(1000, 9092), (1001, 9093), (1002, 9094)];

type SetLayout = fn(&mut ShardConfig);

fn with_ports(config: &mut ShardConfig) {
    config.layout = Layout::Ports;
}

fn start(layout: SetLayout) -> Broker {
    let mut broker = Broker::start_with(3, layout);
    broker.create_topic_with("t", 6, &[("shard.count", "6")]);
    groups::find_coordinator(&mut broker);
    broker
}

fn connect_as(broker: &mut Broker, (name, version, _): ClientKind) -> SocketId {
    let socket = broker.connect();
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(name))
        .with_client_software_version(text(version));
    broker.call(socket, &request, 3);
    socket
}

fn metadata(broker: &mut Broker, socket: SocketId, scope: Scope) -> MetadataResponse {
    let named = || vec![MetadataRequestTopic::default().with_name(Some(name("t")))];
    let (topics, may_create) = match scope {
        Brokers => (Some(Vec::new()), true),
        All => (None, true),
        Named(may_create) => (Some(named()), may_create),
    };
    let request = MetadataRequest::default()
        .with_topics(topics)
        .with_allow_auto_topic_creation(may_create);
    broker.call(socket, &request, 12)
}

type BrokerAddress = (i32, String, i32);

/// Sends a client's initial Metadata requests. Returns the last response and its brokers.
fn bootstrap(
    broker: &mut Broker,
    socket: SocketId,
    scopes: &[Scope],
) -> (MetadataResponse, Vec<BrokerAddress>) {
    let replies = scopes.iter().map(|scope| metadata(broker, socket, *scope));
    let reply = replies.last().expect("at least one request");
    let brokers = reply.brokers.iter();
    let addresses = brokers.map(|one| (one.node_id.0, one.host.to_string(), one.port));
    let addresses = addresses.collect();
    (reply, addresses)
}

#[test]
fn every_metadata_response_of_every_client_lists_the_same_brokers() {
    for (layout, expected) in LAYOUTS {
        let mut broker = start(layout);
        for kind in CLIENTS {
            let socket = connect_as(&mut broker, kind);
            for scope in kind.2.iter().chain(&[Named(true), Brokers, All]) {
                let brokers = metadata(&mut broker, socket, *scope).brokers;
                let found = Vec::from_iter(brokers.iter().map(|it| (it.node_id.0, it.port)));
                assert_eq!(found, expected, "{kind:?} {scope:?}");

                broker.produce(socket, "t", 0, b"x");
            }
        }
    }
}

#[test]
fn with_ports_each_shard_leads_its_partitions_and_coordinates_its_groups() {
    let mut broker = start(with_ports);
    let socket = broker.connect();
    let mut coordinators = BTreeSet::new();

    let partitions = &metadata(&mut broker, socket, Named(false)).topics[0].partitions;
    for number in 0..20 {
        let key = text(&format!("group-{number}"));
        let alone = FindCoordinatorRequest::default().with_key(key.clone());
        let found = broker.call(socket, &alone, 3);
        let among = FindCoordinatorRequest::default().with_coordinator_keys(vec![key]);
        let listed = broker.call(socket, &among, 4).coordinators[0].clone();
        assert_eq!((listed.node_id, listed.port), (found.node_id, found.port));
        coordinators.insert((found.node_id.0, found.port));
    }

    let mut leaders = Vec::from_iter(partitions.iter().map(|it| it.leader_id.0));
    leaders.sort_unstable();
    assert_eq!(leaders, [1000, 1000, 1001, 1001, 1002, 1002]);
    assert_eq!(Vec::from_iter(coordinators), PORTS);
}

#[test]
fn all_responses_agree_with_metadata_on_broker_ids_and_leaders() {
    for (layout, _) in LAYOUTS {
        let mut broker = start(layout);
        for kind in &CLIENTS {
            let socket = connect_as(&mut broker, *kind);
            let (reply, addresses) = bootstrap(&mut broker, socket, kind.2);

            let ids: BTreeSet<i32> = addresses.iter().map(|address| address.0).collect();
            assert!(ids.contains(&reply.controller_id.0), "{kind:?}");
            check_topic(&mut broker, socket, &reply, &ids);
            check_coordinators(&mut broker, socket, &addresses);
            check_quorum(&mut broker, socket, &ids);
            check_configs(&mut broker, socket, &ids);
            check_cluster(&mut broker, socket, kind.2);
        }
    }
}

/// Asserts that Metadata and DescribeTopicPartitions report the same leaders.
fn check_topic(
    broker: &mut Broker,
    socket: SocketId,
    reply: &MetadataResponse,
    ids: &BTreeSet<i32>,
) {
    let topic = describe_topic_partitions_request::TopicRequest::default().with_name(name("t"));
    let request = DescribeTopicPartitionsRequest::default()
        .with_topics(vec![topic])
        .with_response_partition_limit(100);
    let described = broker.call(socket, &request, 0);
    let described = described.topics[0].partitions.iter();
    let described: Vec<_> = described
        .map(|one| (one.partition_index, one.leader_id))
        .collect();
    assert!(described.iter().all(|(_, leader)| ids.contains(&leader.0)));
    for topic in reply.topics.iter().filter(|it| it.name == Some(name("t"))) {
        let listed = topic.partitions.iter();
        let listed: Vec<_> = listed
            .map(|one| (one.partition_index, one.leader_id))
            .collect();
        assert_eq!(listed, described);
    }
}

fn check_coordinators(broker: &mut Broker, socket: SocketId, addresses: &[BrokerAddress]) {
    for number in 0..12 {
        let key = text(&format!("group-{number}"));
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![key]);
        let found = broker.call(socket, &request, 4).coordinators[0].clone();
        let address = (found.node_id.0, found.host.to_string(), found.port);
        assert!(
            addresses.contains(&address),
            "{address:?} is not in {addresses:?}"
        );
    }
}

fn check_quorum(broker: &mut Broker, socket: SocketId, ids: &BTreeSet<i32>) {
    let partition = describe_quorum_request::PartitionData::default();
    let topic = describe_quorum_request::TopicData::default()
        .with_topic_name(name("__cluster_metadata"))
        .with_partitions(vec![partition]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let reply = broker.call(socket, &request, 2);
    let partition = &reply.topics[0].partitions[0];
    let voters = partition.current_voters.iter().map(|one| one.replica_id.0);
    let nodes = reply.nodes.iter().map(|one| one.node_id.0);
    let all = voters.chain(nodes).chain([partition.leader_id.0]);
    assert!(all.into_iter().all(|id| ids.contains(&id)), "{reply:?}");
}

/// Asserts that the configs of each listed broker id can be described.
fn check_configs(broker: &mut Broker, socket: SocketId, ids: &BTreeSet<i32>) {
    const BROKER: i8 = 4;
    let kinds = ListConfigResourcesRequest::default().with_resource_types(vec![BROKER]);
    let listed = broker.call(socket, &kinds, 1).config_resources;
    let listed = listed.iter().map(|one| one.resource_name.to_string());
    let named = listed.chain(ids.iter().map(i32::to_string));
    for id in named {
        assert!(ids.contains(&id.parse().expect("a broker id")));
        let resource = describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(text(&id));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(broker.call(socket, &request, 4).results[0].error_code, 0);
    }
}

/// Asserts that Metadata responses after a DescribeCluster agree with it.
fn check_cluster(broker: &mut Broker, socket: SocketId, scopes: &[Scope]) {
    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    let cluster = broker.call(socket, &request, 1);
    let brokers = cluster.brokers.iter();
    let brokers = brokers.map(|one| (one.broker_id.0, one.host.to_string(), one.port));
    let (reply, addresses) = bootstrap(broker, socket, scopes);
    assert_eq!(brokers.collect::<Vec<_>>(), addresses);
    assert_eq!(reply.controller_id, cluster.controller_id);
    assert_eq!(reply.cluster_id, Some(cluster.cluster_id));
}

#[test]
fn querying_every_listed_broker_returns_each_group_transaction_and_partition_once() {
    for (layout, brokers) in LAYOUTS {
        let mut broker = start(layout);
        let socket = broker.connect();
        for number in 0..6 {
            groups::commit(&mut broker, socket, &format!("group-{number}"), "t", 1);
            let id = text(&format!("transaction-{number}"));
            let find = FindCoordinatorRequest::default().with_key_type(1);
            broker.call(socket, &find.with_key(id.clone()), 3);
            let init = InitProducerIdRequest::default()
                .with_transactional_id(Some(id.into()))
                .with_transaction_timeout_ms(60_000);
            call_when_loaded(&mut broker, socket, &init, 4, |it| it.error_code);
        }

        let (mut groups, mut transactions, mut partitions) = (0, 0, 0);
        for (_, port) in brokers {
            let socket = broker.connect_to((port - 9092) as u16);
            let request = ListGroupsRequest::default();
            groups += broker.call(socket, &request, 4).groups.len();
            let request = ListTransactionsRequest::default();
            transactions += broker.call(socket, &request, 0).transaction_states.len();
            let request = DescribeLogDirsRequest::default().with_topics(None);
            let dirs = broker.call(socket, &request, 4).results;
            let topics = dirs.iter().flat_map(|dir| &dir.topics);
            let topics = topics.filter(|topic| topic.name == name("t"));
            partitions += topics.map(|topic| topic.partitions.len()).sum::<usize>();
        }

        assert_eq!((groups, transactions, partitions), (6, 6, 6), "{brokers:?}");
    }
}
