//! Tests of requests between partition leaders and transaction coordinators, with delayed messages,
//! stale metadata and unequal shard counts.

use super::planted::code_of;
use super::{Cluster, NODES, Reply};
use simulator::broker::admin_apis::deletion_of;
use simulator::broker::shares::heartbeat_of;
use simulator::broker::transactions::committed_values;
use simulator::broker::{create_topic_request, fetch_of, name, produce_of, text};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::MetadataVersion;
use thalweg_groups::partition_of;
use thalweg_shares::SHARES_TOPIC;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use thalweg_wire::messages::*;

const TOPIC: &str = "t";
/// The first version of Produce with which the leader adds the partition to the transaction.
const IMPLICIT_ADD: i16 = 12;

/// A transactional producer that writes to partition 0 of `TOPIC`.
struct Client {
    id: String,
    producer_id: ProducerId,
    epoch: i16,
}

impl Client {
    fn init(cluster: &mut Cluster, id: &str) -> Self {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(600_000);
        let response = cluster.call_coordinator((1, id), &request, 4, |it| it.error_code);
        Self {
            id: id.to_owned(),
            producer_id: response.producer_id,
            epoch: response.producer_epoch,
        }
    }

    /// Initializes a producer whose coordinator is on `node`.
    fn coordinated_by(cluster: &mut Cluster, node: usize) -> Self {
        Self::init(cluster, "creates the internal topic");
        cluster.until_healthy();
        let mut ids = (0..100).map(|number| format!("tx-{number}"));
        let id = ids
            .find(|id| cluster.leader(0, TRANSACTIONS_TOPIC, partition_of(id, 50)) == Some(node));
        Self::init(cluster, &id.expect("each node coordinates some"))
    }

    fn add(&self, cluster: &mut Cluster) {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(TransactionalId(text(&self.id)))
            .with_v3_and_below_producer_id(self.producer_id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        cluster.call_coordinator((1, &self.id), &request, 3, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
    }

    fn batch(&self, sequence: i32, value: &str) -> ProduceRequest {
        let batch = BatchBuilder::new()
            .producer(self.producer_id.0, self.epoch, sequence)
            .transactional()
            .value(1_760_000_000_000, value.as_bytes());
        produce_of(TOPIC, 0, -1, batch.build())
            .with_transactional_id(Some(TransactionalId(text(&self.id))))
    }

    /// Sends a batch until it is appended.
    fn write(&self, cluster: &mut Cluster, node: usize, batch: &ProduceRequest, version: i16) {
        cluster.until("the batch is appended", |cluster| {
            let code = code_of(&cluster.call(node, batch, version));
            assert!(code == ErrorCode::None || code.is_retriable(), "{code}");
            code == ErrorCode::None
        });
    }

    fn end(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(&self.id)))
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }

    fn commit(&self, cluster: &mut Cluster) {
        cluster.call_coordinator((1, &self.id), &self.end(true), 3, |it| it.error_code);
    }

    /// Builds an abort marker whose coordinator epoch is `epochs_ahead` of the one in the metadata.
    fn marker(&self, cluster: &mut Cluster, epochs_ahead: i32) -> WritableTxnMarker {
        let home = cluster.set_of(TRANSACTIONS_TOPIC, partition_of(&self.id, 50));
        let topic = WritableTxnMarkerTopic::default()
            .with_name(name(TOPIC))
            .with_partition_indexes(vec![0]);
        WritableTxnMarker::default()
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch)
            .with_coordinator_epoch(home.epoch.0 + epochs_ahead)
            .with_topics(vec![topic])
    }

    /// Writes an abort marker with WriteTxnMarkers, bypassing the coordinator's link.
    fn write_marker(&self, cluster: &mut Cluster, leader: usize, epochs_ahead: i32) {
        let marker = self.marker(cluster, epochs_ahead);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let response = cluster.call(leader, &request, 1);
        assert_eq!(response.markers[0].topics[0].partitions[0].error_code, 0);
    }
}

/// Creates `TOPIC` with one partition on these nodes, through the first of them.
fn create_on(cluster: &mut Cluster, nodes: &[usize]) {
    let ids = nodes.iter().map(|it| NodeId(*it as u16).broker_id().into());
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(ids.collect());
    let mut request = create_topic_request(TOPIC, -1, &[]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![assignment];
    let response = cluster.call(nodes[0], &request, 7);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Waits until no transaction is open, and returns what a consumer of committed records gets.
fn read_committed(cluster: &mut Cluster, leader: usize) -> Vec<String> {
    let request = fetch_of(&[(TOPIC, 0, 0)], 0, 0).with_isolation_level(1);
    let mut values = Vec::new();
    cluster.until("every transaction has its marker", |cluster| {
        let part = &cluster.call(leader, &request, 11).responses[0].partitions[0];
        values = committed_values(part).0;
        part.error_code == 0 && part.last_stable_offset == part.high_watermark
    });
    let text = |value| String::from_utf8(value).expect("it is text");
    values.into_iter().map(text).collect()
}

/// Returns a cluster and a node for each role: coordinator, partition leader and controller.
fn roles(seed: u64) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::formed(seed);
    let controller = cluster.controller_node();
    (cluster, [1, 2, 0].map(|it| (controller + it) % NODES))
}

#[test]
fn a_marker_that_overtakes_the_verification_keeps_the_batch_out() {
    let (mut cluster, [coordinator, leader, _]) = roles(4_611);
    create_on(&mut cluster, &[leader]);
    let client = Client::coordinated_by(&mut cluster, coordinator);
    client.add(&mut cluster);

    cluster.net.cut_one_way(coordinator, leader);
    let late = cluster.send_request(leader, &client.batch(0, "aborted"), 9);
    cluster.advance(Span::millis(20));
    cluster.send_request(coordinator, &client.end(false), 3);
    cluster.advance(Span::millis(20));
    client.write_marker(&mut cluster, leader, 0);
    cluster.net.heal();

    let mut code = None;
    cluster.until("the batch is answered", |cluster| {
        if let Reply::Received(response) = cluster.reply::<ProduceRequest>(late.expect("it is up"))
        {
            code = Some(code_of(&response));
        }
        code.is_some()
    });
    assert_eq!(code, Some(ErrorCode::InvalidTxnState));
    client.add(&mut cluster);
    client.write(&mut cluster, leader, &client.batch(0, "committed"), 9);
    client.commit(&mut cluster);
    assert_eq!(read_committed(&mut cluster, leader), ["committed"]);
}

#[test]
fn a_coordinator_that_is_older_than_the_last_marker_verifies_nothing() {
    let (mut cluster, [coordinator, leader, _]) = roles(4_612);
    create_on(&mut cluster, &[leader]);
    let client = Client::coordinated_by(&mut cluster, coordinator);
    client.add(&mut cluster);

    client.write_marker(&mut cluster, leader, 1);

    let code = code_of(&cluster.call(leader, &client.batch(0, "aborted"), 9));
    assert_eq!(code, ErrorCode::NotEnoughReplicas);
}

#[test]
fn a_coordinator_admits_no_partition_before_it_knows_the_topic() {
    for is_created_again in [false, true] {
        let (mut cluster, [coordinator, leader, controller]) = roles(4_613);
        if is_created_again {
            create_on(&mut cluster, &[leader]);
        }
        let client = Client::coordinated_by(&mut cluster, coordinator);
        cluster.net.cut_one_way(controller, coordinator);
        if is_created_again {
            let request = DeleteTopicsRequest::default()
                .with_topic_names(vec![name(TOPIC)])
                .with_timeout_ms(10_000);
            assert_eq!(cluster.call(leader, &request, 5).responses[0].error_code, 0);
        }
        create_on(&mut cluster, &[leader]);
        let batch = client.batch(0, "one");

        let early = cluster.call_within(Span::millis(100), leader, &batch, IMPLICIT_ADD);
        cluster.net.heal();
        client.write(&mut cluster, leader, &batch, IMPLICIT_ADD);
        client.commit(&mut cluster);

        let code = early.as_ref().map(code_of);
        assert_eq!(code, Some(ErrorCode::NotEnoughReplicas));
        assert_eq!(read_committed(&mut cluster, leader), ["one"]);
    }
}

#[test]
fn a_batch_that_a_paused_leader_refused_does_not_keep_the_next_transaction_out() {
    let (mut cluster, [coordinator, first, next]) = roles(4_614);
    create_on(&mut cluster, &[first, next, coordinator]);
    let client = Client::coordinated_by(&mut cluster, coordinator);
    client.add(&mut cluster);
    cluster.net.world(first).pause(Span::seconds(4));
    cluster.send_request(first, &client.batch(0, "one"), 9);
    let leader = |cluster: &mut Cluster| cluster.leader(next, TOPIC, 0);
    cluster.until("another leads", |it| {
        leader(it).is_some_and(|it| it != first)
    });
    let between = leader(&mut cluster).expect("it is led");
    client.write(&mut cluster, between, &client.batch(0, "one"), 9);
    client.commit(&mut cluster);
    cluster.until("the first leads again", |it| leader(it) == Some(first));
    cluster.until_healthy();

    client.add(&mut cluster);
    client.write(&mut cluster, first, &client.batch(1, "two"), 9);
    client.commit(&mut cluster);

    assert_eq!(read_committed(&mut cluster, first), ["one", "two"]);
}

/// The leader appends a commit marker, is deposed, truncates the marker and leads again.
#[test]
fn a_truncated_marker_does_not_commit_the_records_of_the_next_transaction() {
    let (mut cluster, [coordinator, first, next]) = roles(4_615);
    create_on(&mut cluster, &[first, next, coordinator]);
    let mut client = Client::coordinated_by(&mut cluster, coordinator);
    client.write(
        &mut cluster,
        first,
        &client.batch(0, "committed"),
        IMPLICIT_ADD,
    );
    // The coordinator's own markers would carry this epoch, but have not arrived yet.
    client.epoch += 1;
    cluster.isolate(first);
    let marker = client.marker(&mut cluster, 0).with_transaction_result(true);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    cluster.send_request(first, &request, 1);
    let leader = |cluster: &mut Cluster| cluster.leader(next, TOPIC, 0);
    cluster.until("another leads", |it| {
        leader(it).is_some_and(|it| it != first)
    });
    cluster.net.heal();
    cluster.until("the first leads again", |it| leader(it) == Some(first));
    cluster.until_healthy();

    let code = code_of(&cluster.call(first, &client.batch(0, "of the next"), IMPLICIT_ADD));

    // The batch was verified with the coordinator, which has not issued that epoch.
    assert_eq!(code, ErrorCode::InvalidProducerEpoch);
}

#[test]
fn a_coordinator_that_was_paused_gives_no_final_error_from_its_old_state() {
    let (mut cluster, [coordinator, leader, _]) = roles(4_616);
    create_on(&mut cluster, &[leader]);
    let client = Client::coordinated_by(&mut cluster, coordinator);
    cluster.advance(Span::seconds(1));
    let woken = cluster.net.now() + Span::seconds(20);
    cluster.net.world(coordinator).pause(Span::seconds(20));
    cluster.isolate(coordinator);
    client.write(&mut cluster, leader, &client.batch(0, "one"), IMPLICIT_ADD);

    for after in [Span::millis(1), Span::millis(300)] {
        cluster.advance((woken + after).since(cluster.net.now()));
        let response = cluster.call(coordinator, &client.end(true), 5);

        assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
    }
}

/// The coordinator cannot know yet whether the others have replaced it.
#[test]
fn a_coordinator_gives_a_final_error_only_when_its_followers_confirm_that_it_leads() {
    let (mut cluster, [coordinator, ..]) = roles(4_617);
    let client = Client::coordinated_by(&mut cluster, coordinator);
    let code = |cluster: &mut Cluster| {
        let response = cluster.call_within(Span::seconds(1), coordinator, &client.end(true), 5);
        response.map(|it| it.error_code)
    };
    assert_eq!(code(&mut cluster), Some(ErrorCode::InvalidTxnState.code()));

    cluster.isolate(coordinator);

    assert_eq!(code(&mut cluster), None);
}

/// Grows a single node with two shards by two nodes with one. `before` runs on the single node.
fn grown(seed: u64, before: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::down_with(seed, [2, 1, 1]);
    cluster.deployment.older_version = Some(MetadataVersion::Elastic.level() - 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    before(&mut cluster);
    cluster.kill(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    // Internal topics are replicated once every shard knows that the new nodes are voters.
    cluster.until("the shards know the voters", |cluster| {
        let world = cluster.net.world(0);
        let knows = |shard| {
            world
                .machine(shard)
                .is_some_and(|it| it.parts().metadata.quorum.voters.len() == NODES)
        };
        knows(ShardId(0)) && knows(ShardId(1))
    });
    cluster
}

/// The new leader does not know the producer, and in protocol 2 accepts only sequence 0.
#[test]
fn a_transaction_whose_first_batch_was_deleted_aborts_under_a_new_leader() {
    let mut cluster = Cluster::formed(4_617);
    create_on(&mut cluster, &[0]);
    let client = Client::init(&mut cluster, "tx");
    client.write(&mut cluster, 0, &client.batch(0, "deleted"), IMPLICIT_ADD);
    let deleted = cluster.call(0, &deletion_of(TOPIC, &[(0, 1)]), 2);
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    cluster.move_all(TOPIC, &[1]);

    // A sequence gap gets a fatal error only when the batch is retried on the same connection.
    let end = (1, cluster.net.world(1).connect().expect("it listens"));
    cluster.until("the next batch is refused", |cluster| {
        let sent = cluster.send_on(end, &client.batch(1, "refused"), IMPLICIT_ADD);
        let mut code = ErrorCode::None;
        cluster.until("the leader responds", |cluster| {
            let Reply::Received(response) = cluster.reply::<ProduceRequest>(sent) else {
                return false;
            };
            code = code_of(&response);
            true
        });
        assert_ne!(code, ErrorCode::None);
        code == ErrorCode::OutOfOrderSequenceNumber
    });
    cluster.call_coordinator((1, "tx"), &client.end(false), 5, |it| it.error_code);

    cluster.until("the transaction ends", |it| !it.has_open_transaction());
}

#[test]
fn markers_reach_a_node_that_lacks_the_coordinators_shard() {
    let mut cluster = grown(4_615, |cluster| drop(Client::init(cluster, "any")));
    create_on(&mut cluster, &[1]);
    let mut ids = (0..100).map(|number| format!("tx-{number}"));
    let id = ids.find(|id| {
        cluster
            .place(TRANSACTIONS_TOPIC, partition_of(id, 50))
            .shard
            == ShardId(1)
    });
    let client = Client::init(&mut cluster, &id.expect("both shards coordinate"));

    client.write(&mut cluster, 1, &client.batch(0, "one"), IMPLICIT_ADD);
    client.commit(&mut cluster);

    assert_eq!(read_committed(&mut cluster, 1), ["one"]);
}

#[test]
fn a_partition_is_verified_by_a_node_that_lacks_its_shard() {
    let mut cluster = grown(4_616, |cluster| {
        cluster.create_topic(0, "on-shard-0", 1);
        cluster.create_topic(0, TOPIC, 1);
    });
    assert_eq!(cluster.place(TOPIC, 0).shard, ShardId(1));
    let client = Client::coordinated_by(&mut cluster, 1);

    client.write(&mut cluster, 0, &client.batch(0, "one"), IMPLICIT_ADD);
    client.commit(&mut cluster);

    assert_eq!(read_committed(&mut cluster, 0), ["one"]);
}

#[test]
fn every_shard_reaches_the_coordinator_of_a_share_group() {
    let mut cluster = grown(4_617, |cluster| cluster.create_topic(0, TOPIC, 1));
    cluster.call(0, &heartbeat_of("a"), 1);
    cluster.until("the internal topic exists", |it| {
        it.leader(0, SHARES_TOPIC, 0).is_some()
    });
    cluster.until_healthy();
    let mut groups = (0..100).map(|number| format!("g-{number}"));
    let group = groups.find(|it| cluster.leader(0, SHARES_TOPIC, partition_of(it, 50)) == Some(1));
    let group = GroupId(text(&group.expect("each node coordinates some")));
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group]);
    let describe =
        |cluster: &mut Cluster, node| cluster.call(node, &request, 1).groups[0].error_code;
    let not_found = ErrorCode::GroupIdNotFound.code();
    cluster.until("the coordinator has loaded", |it| {
        describe(it, 1) == not_found
    });

    // Each request has a new connection, which either shard may accept.
    let codes = [(); 12].map(|()| describe(&mut cluster, 0));

    assert_eq!(codes, [not_found; 12]);
}
