//! Tests of a leader that clients can reach but the other nodes cannot.

use super::planted::code_of;
use super::{Cluster, NODES, Reply, SentRequest};
use simulator::broker::epochs::{epoch_end_in, epoch_end_request};
use simulator::broker::{
    batch_of, create_topic_request, fetch_of, name, produce_of, text, values_in,
};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::codes::EMPTY;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
    ProduceRequest,
};

/// The time after which an isolated node rejects produces, with a margin for its tick interval.
const ISOLATION_TIMEOUT: Span = Span::millis(1_620);

fn produce(topic: &str, value: &[u8]) -> ProduceRequest {
    produce_of(topic, 0, -1, batch_of(value))
}

fn broker_of(node: usize) -> i32 {
    NodeId(node as u16).broker_id()
}

#[track_caller]
fn await_code(cluster: &mut Cluster, sent: SentRequest) -> ErrorCode {
    loop {
        match cluster.reply::<ProduceRequest>(sent) {
            Reply::Pending => cluster.advance(Span::millis(1)),
            Reply::Lost => panic!("the connection has ended"),
            Reply::Received(response) => break code_of(&response),
        }
    }
}

fn describe(cluster: &mut Cluster, node: usize, topic: &str) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    cluster.call(node, &request, 12)
}

fn values(cluster: &mut Cluster, node: usize, topic: &str) -> Vec<Vec<u8>> {
    let response = cluster.call(node, &fetch_of(&[(topic, 0, 0)], 100, 1), 11);
    let part = &response.responses[0].partitions[0];
    assert_eq!(part.error_code, 0, "{response:?}");
    values_in(part.records.as_ref())
}

/// Produces to the current leader, retrying until that succeeds.
#[track_caller]
fn write(cluster: &mut Cluster, request: &ProduceRequest) {
    cluster.until("it is written", |cluster| {
        let leader = (0..NODES).find_map(|node| cluster.leader(node, "t", 0));
        let response = leader.map(|leader| cluster.call(leader, request, 9));
        response.is_some_and(|response| code_of(&response) == ErrorCode::None)
    });
}

/// Returns a cluster and the leader of the only partition of `t`, which has one record.
fn start(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::formed(seed);
    cluster.create_topic(0, "t", 1);
    let leader = cluster.set_of("t", 0).leader.expect("it is led");
    let leader = usize::from(leader.0);
    let first = cluster.call(leader, &produce("t", b"first"), 9);
    assert_eq!(code_of(&first), ErrorCode::None);
    (cluster, leader)
}

/// Restores a node's links and waits until it leads again. A write during that handover could fail
/// and be duplicated by its retry.
fn heal(cluster: &mut Cluster, node: usize) {
    let others = (0..NODES).filter(|other| *other != node);
    others.for_each(|other| cluster.net.heal_link(node, other));
    cluster.until("the cluster is healthy, and led as before", |cluster| {
        cluster.is_healthy() && cluster.leader(node, "t", 0) == Some(node)
    });
}

#[test]
fn an_isolated_leader_rejects_writes_in_time_and_loses_nothing_acknowledged() {
    for seed in 0..8 {
        let (mut cluster, old) = start(seed);
        let other = (old + 1) % NODES;

        cluster.isolate(old);
        let start_time = cluster.net.now();
        let waits = cluster.send_request(old, &produce("t", b"waits"), 9);
        let waits = await_code(&mut cluster, waits.expect("it is up"));
        let waited = cluster.net.now().since(start_time);
        let later = cluster.call(old, &produce("t", b"comes"), 9);
        let described = describe(&mut cluster, old, "t");
        let read = values(&mut cluster, old, "t");
        cluster.until("another leads", |cluster| {
            let leader = cluster.leader(other, "t", 0);
            leader.is_some_and(|leader| leader != old)
        });
        let next = cluster.leader(other, "t", 0).expect("it is led");
        let second = cluster.call(next, &produce("t", b"second"), 9);
        heal(&mut cluster, old);
        write(&mut cluster, &produce("t", b"third"));

        let refused = ErrorCode::NotLeaderOrFollower;
        assert_eq!((waits, code_of(&later)), (refused, refused), "seed {seed}");
        assert!(waited <= ISOLATION_TIMEOUT, "seed {seed}: {waited:?}");
        assert_eq!(
            described.topics[0].partitions[0].leader_id.0, -1,
            "seed {seed}"
        );
        assert_eq!(read, [b"first"], "seed {seed}");
        assert_eq!(code_of(&second), ErrorCode::None, "seed {seed}");
        let stream = cluster.place("t", 0).stream;
        for node in 0..NODES {
            let kept = cluster.values_on_disk(node, stream);
            assert_eq!(
                kept,
                [&b"first"[..], b"second", b"third"],
                "seed {seed}: {node}"
            );
        }
    }
}

/// The third node still reaches both, and so has current metadata.
#[test]
fn a_leader_cut_off_from_the_controller_redirects_clients_to_the_third_node() {
    for seed in 0..4 {
        let mut cluster = Cluster::formed(seed);
        cluster.create_topic(0, "t", NODES as i32);
        let controller = cluster.controller_node();
        let (old, third) = ((controller + 1) % NODES, (controller + 2) % NODES);
        let mut partitions = 0..NODES as u32;
        let partition =
            partitions.find(|it| cluster.set_of("t", *it).leader == Some(NodeId(old as u16)));
        let partition = partition.expect("each leads one") as i32;
        let request = produce_of("t", partition, -1, batch_of(b"waits"));

        cluster.net.cut(old, controller);
        let start_time = cluster.net.now();
        let waits = cluster.send_request(old, &request, 9).expect("it is up");
        let waits = await_code(&mut cluster, waits);
        let waited = cluster.net.now().since(start_time);
        let described = describe(&mut cluster, old, "t");
        cluster.net.heal_link(old, controller);
        cluster.until("the cluster is healthy", Cluster::is_healthy);
        cluster.until("it is a broker again", |cluster| {
            describe(cluster, old, "t").brokers.len() == NODES
        });

        assert_eq!(waits, ErrorCode::NotLeaderOrFollower, "seed {seed}");
        assert!(waited < Span::millis(1_750), "seed {seed}: {waited:?}");
        let is_listed = |node| {
            described
                .brokers
                .iter()
                .any(|it| it.node_id.0 == broker_of(node))
        };
        assert_eq!([old, third].map(is_listed), [false, true], "seed {seed}");
    }
}

/// An isolated leader acknowledges acks=1 but not acks=all, so only acks=1 writes can be lost.
#[test]
fn a_failover_loses_only_acks_1_writes_and_counts_the_truncation() {
    for seed in 50..54 {
        let (mut cluster, old) = start(seed);
        let other = (old + 1) % NODES;
        let acks_one = produce_of("t", 0, 1, batch_of(b"trusting"));
        let epoch = describe(&mut cluster, old, "t").topics[0].partitions[0].leader_epoch;

        cluster.isolate(old);
        let start_time = cluster.net.now();
        let acked = cluster.call(old, &acks_one, 9);
        let waited = cluster.net.now().since(start_time);
        let acks_all = cluster.call(old, &produce("t", b"careful"), 9);
        cluster.until("another leads", |cluster| {
            let leader = cluster.leader(other, "t", 0);
            leader.is_some_and(|leader| leader != old)
        });
        let next = cluster.leader(other, "t", 0).expect("it is led");
        let epoch_end = epoch_end_in(&cluster.call(next, &epoch_end_request("t", epoch), 4));
        heal(&mut cluster, old);

        // A consumer that read beyond this offset detects the truncation.
        assert_eq!(epoch_end, (epoch, 1), "seed {seed}");
        assert_eq!(code_of(&acked), ErrorCode::None, "seed {seed}");
        assert!(waited < Span::millis(50), "seed {seed}: {waited:?}");
        assert_eq!(code_of(&acks_all), ErrorCode::NotLeaderOrFollower);
        let stream = cluster.place("t", 0).stream;
        assert_eq!(
            cluster.values_on_disk(old, stream),
            [b"first"],
            "seed {seed}"
        );
        let machine = cluster.net.world(old).machine(ShardId::ZERO);
        let truncated = machine
            .expect("it is up")
            .parts()
            .replicas
            .partitions
            .truncated;
        assert_eq!(truncated, 2, "seed {seed}");
    }
}

/// No other node can take over, so the leader and its epoch stay the same.
#[test]
fn the_last_node_serves_unreplicated_topics_and_resumes_when_its_peers_return() {
    let (mut cluster, leader) = start(40);
    let mut request = create_topic_request("own", 1, &[]);
    let assigned =
        CreatableReplicaAssignment::default().with_broker_ids(vec![broker_of(leader).into()]);
    request.topics[0].assignments = vec![assigned];
    (
        request.topics[0].num_partitions,
        request.topics[0].replication_factor,
    ) = (-1, -1);
    assert_eq!(cluster.create(&request), Ok(1));
    cluster.set_of("own", 0);
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();

    others.iter().for_each(|node| cluster.kill(*node));
    cluster.advance(ISOLATION_TIMEOUT);
    let refused = cluster.call(leader, &produce("t", b"refused"), 9);
    let unreplicated = cluster.call(leader, &produce("own", b"taken"), 9);
    let group = FindCoordinatorRequest::default().with_key(text("g"));
    let found = cluster.call(leader, &group, 1);
    let described = DescribeClusterRequest::default()
        .with_endpoint_type(1)
        .with_include_fenced_brokers(true);
    let seen = cluster.call(leader, &described, 2);
    others.iter().for_each(|node| cluster.boot(*node));
    cluster.until("the cluster is healthy", Cluster::is_healthy);
    write(&mut cluster, &produce("t", b"taken"));

    assert_eq!(code_of(&refused), ErrorCode::NotLeaderOrFollower);
    assert_eq!(code_of(&unreplicated), ErrorCode::None);
    let unavailable = ErrorCode::CoordinatorNotAvailable.code();
    assert_eq!(found.error_code, unavailable);
    let fenced = seen.brokers.iter().filter(|broker| broker.is_fenced);
    let fenced: Vec<i32> = fenced.map(|broker| broker.broker_id.0).collect();
    let missed: Vec<i32> = others.iter().map(|node| broker_of(*node)).collect();
    assert_eq!(fenced, missed);
    let stream = cluster.place("t", 0).stream;
    let kept = cluster.values_on_disk(leader, stream);
    assert_eq!(kept, [&b"first"[..], b"taken"]);
    assert_eq!(values(&mut cluster, leader, "own"), [b"taken"]);
}

/// As with any replaced leader, a rejected batch may have been written, but never twice.
#[test]
fn a_rejected_idempotent_producer_continues_without_a_gap() {
    let (mut cluster, leader) = start(41);
    let numbered = |number: i32| {
        let batch = BatchBuilder::new().producer(9, 0, number);
        let batch = batch.value(1_760_000_000_000, &[number as u8]).build();
        produce_of("t", 0, -1, batch)
    };
    cluster.isolate(leader);
    let waits = cluster
        .send_request(leader, &numbered(0), 9)
        .expect("it is up");
    assert_eq!(
        await_code(&mut cluster, waits),
        ErrorCode::NotLeaderOrFollower
    );
    heal(&mut cluster, leader);

    for number in 0..3 {
        write(&mut cluster, &numbered(number));
    }

    let stream = cluster.place("t", 0).stream;
    let kept = cluster.values_on_disk(leader, stream);
    assert_eq!(kept, [&b"first"[..], &[0], &[1], &[2]]);
}

/// The wiped nodes respond, but cannot vote.
#[test]
fn a_node_whose_peers_return_with_empty_disks_reports_the_lost_majority() {
    let (mut cluster, leader) = start(451);
    for other in (0..NODES).filter(|other| *other != leader) {
        cluster.kill(other);
        cluster.wipe(other);
    }
    let others = (0..NODES).filter(|other| *other != leader);
    others.for_each(|other| cluster.boot(other));
    cluster.advance(Span::seconds(3));

    let refused = cluster.call(leader, &produce("t", b"second"), 9);
    assert_eq!(code_of(&refused), ErrorCode::NotLeaderOrFollower);
    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    let described = cluster.call(leader, &request.with_include_fenced_brokers(true), 2);
    assert_eq!(described.brokers.len(), NODES);
    for broker in described.brokers {
        let is_other = broker.broker_id.0 != broker_of(leader);
        let is_empty = broker.unknown_tagged_fields.contains_key(&EMPTY);
        assert_eq!([broker.is_fenced, is_empty], [is_other; 2], "{broker:?}");
    }
}
