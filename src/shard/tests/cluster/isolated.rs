//! A leader that its clients reach, and the other nodes do not.

use super::{Asked, Cluster, NODES, Reply};
use crate::base::{NodeId, ShardId, Span};
use crate::shard::tests::epochs::{asking_end, end_in};
use crate::shard::tests::{batch_of, creation, fetch_of, name, produce_of, text, values_in};
use crate::wire::ErrorCode;
use crate::wire::batch::BatchBuilder;
use crate::wire::codes::EMPTY;
use crate::wire::messages::create_topics_request::CreatableReplicaAssignment;
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
    ProduceRequest, ProduceResponse,
};

/// Without the others for this long, a node serves no producers, and a little for its ticks.
const IN_TIME: Span = Span::millis(1_620);

fn produce(topic: &str, value: &[u8]) -> ProduceRequest {
    produce_of(topic, 0, -1, batch_of(value))
}

fn broker_of(node: usize) -> i32 {
    NodeId(node as u16).broker_id()
}

fn code_of(response: &ProduceResponse) -> ErrorCode {
    let code = response.responses[0].partition_responses[0].error_code;
    ErrorCode::from_i16(code).expect("a known code")
}

#[track_caller]
fn answer(cluster: &mut Cluster, asked: Asked) -> ErrorCode {
    loop {
        match cluster.reply::<ProduceRequest>(asked) {
            Reply::Pending => cluster.pass(Span::millis(1)),
            Reply::Lost => panic!("the connection has ended"),
            Reply::Came(response) => break code_of(&response),
        }
    }
}

fn describe(cluster: &mut Cluster, node: usize, topic: &str) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    cluster.ask(node, &request, 12)
}

fn values(cluster: &mut Cluster, node: usize, topic: &str) -> Vec<Vec<u8>> {
    let response = cluster.ask(node, &fetch_of(&[(topic, 0, 0)], 100, 1), 11);
    let part = &response.responses[0].partitions[0];
    assert_eq!(part.error_code, 0, "{response:?}");
    values_in(part.records.as_ref())
}

/// Writes to whoever leads.
#[track_caller]
fn write(cluster: &mut Cluster, request: &ProduceRequest) {
    cluster.until("it is written", |cluster| {
        let leader = (0..NODES).find_map(|node| cluster.leader(node, "t", 0));
        let response = leader.map(|leader| cluster.ask(leader, request, 9));
        response.is_some_and(|response| code_of(&response) == ErrorCode::None)
    });
}

/// A cluster and who leads the only partition of `t`, which has one record.
fn start(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::formed(seed);
    cluster.create_topic(0, "t", 1);
    let leader = cluster.set_of("t", 0).leader.expect("it is led");
    let leader = usize::from(leader.0);
    let first = cluster.ask(leader, &produce("t", b"first"), 9);
    assert_eq!(code_of(&first), ErrorCode::None);
    (cluster, leader)
}

/// The node leads again in the end: who writes while it takes over may hear of an error, and write
/// twice.
fn mend(cluster: &mut Cluster, node: usize) {
    let others = (0..NODES).filter(|other| *other != node);
    others.for_each(|other| cluster.net.mend(node, other));
    cluster.until("the cluster is whole, and led as before", |cluster| {
        cluster.is_whole() && cluster.leader(node, "t", 0) == Some(node)
    });
}

#[test]
fn a_leader_without_the_others_refuses_in_time_and_nothing_acknowledged_is_lost() {
    for seed in 0..8 {
        let (mut cluster, old) = start(seed);
        let other = (old + 1) % NODES;

        cluster.cut_off(old);
        let begun = cluster.net.now();
        let waits = cluster.ask_later(old, &produce("t", b"waits"), 9);
        let waits = answer(&mut cluster, waits.expect("it is up"));
        let waited = cluster.net.now().since(begun);
        let comes = cluster.ask(old, &produce("t", b"comes"), 9);
        let told = describe(&mut cluster, old, "t");
        let read = values(&mut cluster, old, "t");
        cluster.until("another leads", |cluster| {
            let leader = cluster.leader(other, "t", 0);
            leader.is_some_and(|leader| leader != old)
        });
        let next = cluster.leader(other, "t", 0).expect("it is led");
        let second = cluster.ask(next, &produce("t", b"second"), 9);
        mend(&mut cluster, old);
        write(&mut cluster, &produce("t", b"third"));

        let refused = ErrorCode::NotLeaderOrFollower;
        assert_eq!((waits, code_of(&comes)), (refused, refused), "seed {seed}");
        assert!(waited <= IN_TIME, "seed {seed}: {waited:?}");
        assert_eq!(told.topics[0].partitions[0].leader_id.0, -1, "seed {seed}");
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

/// The third node hears both, and so knows what is decided.
#[test]
fn a_leader_without_the_one_that_leads_the_metadata_sends_its_clients_to_the_third_node() {
    for seed in 0..4 {
        let mut cluster = Cluster::formed(seed);
        cluster.create_topic(0, "t", NODES as i32);
        let controller = cluster.quorum_leader();
        let (old, third) = ((controller + 1) % NODES, (controller + 2) % NODES);
        let mut partitions = 0..NODES as u32;
        let partition =
            partitions.find(|it| cluster.set_of("t", *it).leader == Some(NodeId(old as u16)));
        let partition = partition.expect("each leads one") as i32;
        let request = produce_of("t", partition, -1, batch_of(b"waits"));

        cluster.net.cut(old, controller);
        let begun = cluster.net.now();
        let waits = cluster.ask_later(old, &request, 9).expect("it is up");
        let waits = answer(&mut cluster, waits);
        let waited = cluster.net.now().since(begun);
        let told = describe(&mut cluster, old, "t");
        cluster.net.mend(old, controller);
        cluster.until("the cluster is whole", Cluster::is_whole);
        cluster.until("it is a broker again", |cluster| {
            describe(cluster, old, "t").brokers.len() == NODES
        });

        assert_eq!(waits, ErrorCode::NotLeaderOrFollower, "seed {seed}");
        assert!(waited < Span::millis(1_750), "seed {seed}: {waited:?}");
        let is_listed = |node| {
            told.brokers
                .iter()
                .any(|it| it.node_id.0 == broker_of(node))
        };
        assert_eq!([old, third].map(is_listed), [false, true], "seed {seed}");
    }
}

/// acks=1 is answered without the others, and acks=all is not: only the first can be lost.
#[test]
fn a_failover_loses_only_what_the_leader_alone_has_promised_and_counts_it() {
    for seed in 50..54 {
        let (mut cluster, old) = start(seed);
        let other = (old + 1) % NODES;
        let trusting = produce_of("t", 0, 1, batch_of(b"trusting"));
        let epoch = describe(&mut cluster, old, "t").topics[0].partitions[0].leader_epoch;

        cluster.cut_off(old);
        let begun = cluster.net.now();
        let promised = cluster.ask(old, &trusting, 9);
        let waited = cluster.net.now().since(begun);
        let careful = cluster.ask(old, &produce("t", b"careful"), 9);
        cluster.until("another leads", |cluster| {
            let leader = cluster.leader(other, "t", 0);
            leader.is_some_and(|leader| leader != old)
        });
        let next = cluster.leader(other, "t", 0).expect("it is led");
        let told = end_in(&cluster.ask(next, &asking_end("t", epoch), 4));
        mend(&mut cluster, old);

        // Who has read further knows so that it read what is lost.
        assert_eq!(told, (epoch, 1), "seed {seed}");
        assert_eq!(code_of(&promised), ErrorCode::None, "seed {seed}");
        assert!(waited < Span::millis(50), "seed {seed}: {waited:?}");
        assert_eq!(code_of(&careful), ErrorCode::NotLeaderOrFollower);
        let stream = cluster.place("t", 0).stream;
        assert_eq!(
            cluster.values_on_disk(old, stream),
            [b"first"],
            "seed {seed}"
        );
        let machine = cluster.net.world(old).machine(ShardId::ZERO);
        let truncated = machine.expect("it is up").owner.partitions.truncated;
        assert_eq!(truncated, 2, "seed {seed}");
    }
}

/// Nobody could take over: the same node leads on, in the same epoch.
#[test]
fn a_leader_goes_on_as_soon_as_the_others_are_back_and_all_the_time_with_what_it_has_alone() {
    let (mut cluster, leader) = start(40);
    let mut request = creation("own", 1, &[]);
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
    cluster.pass(IN_TIME);
    let refused = cluster.ask(leader, &produce("t", b"refused"), 9);
    let own = cluster.ask(leader, &produce("own", b"taken"), 9);
    let group = FindCoordinatorRequest::default().with_key(text("g"));
    let sought = cluster.ask(leader, &group, 1);
    let described = DescribeClusterRequest::default()
        .with_endpoint_type(1)
        .with_include_fenced_brokers(true);
    let seen = cluster.ask(leader, &described, 2);
    others.iter().for_each(|node| cluster.boot(*node));
    cluster.until("the cluster is whole", Cluster::is_whole);
    write(&mut cluster, &produce("t", b"taken"));

    assert_eq!(code_of(&refused), ErrorCode::NotLeaderOrFollower);
    assert_eq!(code_of(&own), ErrorCode::None);
    let nobody = ErrorCode::CoordinatorNotAvailable.code();
    assert_eq!(sought.error_code, nobody);
    let fenced = seen.brokers.iter().filter(|broker| broker.is_fenced);
    let fenced: Vec<i32> = fenced.map(|broker| broker.broker_id.0).collect();
    let missed: Vec<i32> = others.iter().map(|node| broker_of(*node)).collect();
    assert_eq!(fenced, missed);
    let stream = cluster.place("t", 0).stream;
    let kept = cluster.values_on_disk(leader, stream);
    assert_eq!(kept, [&b"first"[..], b"taken"]);
    assert_eq!(values(&mut cluster, leader, "own"), [b"taken"]);
}

/// What was refused may have been written, as with any leader that is replaced. Not twice.
#[test]
fn an_idempotent_producer_that_was_refused_goes_on_without_a_gap() {
    let (mut cluster, leader) = start(41);
    let numbered = |number: i32| {
        let batch = BatchBuilder::new().producer(9, 0, number);
        let batch = batch.value(1_760_000_000_000, &[number as u8]).build();
        produce_of("t", 0, -1, batch)
    };
    cluster.cut_off(leader);
    let waits = cluster
        .ask_later(leader, &numbered(0), 9)
        .expect("it is up");
    assert_eq!(answer(&mut cluster, waits), ErrorCode::NotLeaderOrFollower);
    mend(&mut cluster, leader);

    for number in 0..3 {
        write(&mut cluster, &numbered(number));
    }

    let stream = cluster.place("t", 0).stream;
    let kept = cluster.values_on_disk(leader, stream);
    assert_eq!(kept, [&b"first"[..], &[0], &[1], &[2]]);
}

/// They answer, and can decide nothing.
#[test]
fn a_node_whose_others_are_back_with_empty_disks_has_lost_the_majority_and_says_why() {
    let (mut cluster, leader) = start(451);
    for other in (0..NODES).filter(|other| *other != leader) {
        cluster.kill(other);
        cluster.wipe(other);
    }
    let others = (0..NODES).filter(|other| *other != leader);
    others.for_each(|other| cluster.boot(other));
    cluster.pass(Span::seconds(3));

    let refused = cluster.ask(leader, &produce("t", b"second"), 9);
    assert_eq!(code_of(&refused), ErrorCode::NotLeaderOrFollower);
    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    let told = cluster.ask(leader, &request.with_include_fenced_brokers(true), 2);
    assert_eq!(told.brokers.len(), NODES);
    for broker in told.brokers {
        let is_other = broker.broker_id.0 != broker_of(leader);
        let is_empty = broker.unknown_tagged_fields.contains_key(&EMPTY);
        assert_eq!([broker.is_fenced, is_empty], [is_other; 2], "{broker:?}");
    }
}
