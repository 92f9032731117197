//! End-to-end tests of transactions: what `read_committed` consumers see, and when.

use super::*;
pub use simulator::broker::transactions::*;
use thalweg_groups::partition_of;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::offset_fetch_request::*;
use thalweg_wire::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use thalweg_wire::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};

/// A transactional producer that behaves like librdkafka.
pub struct Producer {
    pub socket: SocketId,
    pub id: i64,
    pub epoch: i16,
    pub next: i32,
}

/// Starts a broker with `__transaction_state`, `__consumer_offsets` and one topic.
pub fn start(shards: u16) -> Broker {
    let mut broker = Broker::start(shards);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for kind in [0, 1] {
        let request = FindCoordinatorRequest::default()
            .with_key_type(kind)
            .with_key(text("tx"));
        let found = broker.call(socket, &request, 2);
        assert_eq!((found.error_code, found.node_id.0), (0, 1000));
    }
    broker
}

impl Producer {
    pub fn init(broker: &mut Broker) -> Self {
        Self::init_with_timeout(broker, 10_000)
    }

    pub fn init_with_timeout(broker: &mut Broker, timeout_ms: i32) -> Self {
        let socket = broker.connect();
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id()))
            .with_transaction_timeout_ms(timeout_ms);
        let initialized = call_when_loaded(broker, socket, &request, 4, |it| it.error_code);
        assert_eq!(initialized.error_code, 0, "{initialized:?}");
        Self {
            socket,
            id: initialized.producer_id.0,
            epoch: initialized.producer_epoch,
            next: 0,
        }
    }

    pub fn add(&self, broker: &mut Broker, partitions: &[i32]) -> Vec<i16> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(name("t"))
            .with_partitions(partitions.to_vec());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let added = broker.call(self.socket, &request, 3);
        let results = &added.results_by_topic_v3_and_below[0].results_by_partition;
        results.iter().map(|it| it.partition_error_code).collect()
    }

    pub fn send(&mut self, broker: &mut Broker, partition: i32, value: &[u8]) -> i16 {
        self.send_with(broker, partition, value, 9)
    }

    /// Produces one record with this API version. From 12 on, that also adds the partition
    /// (KIP-890).
    fn send_with(&self, broker: &mut Broker, partition: i32, value: &[u8], version: i16) -> i16 {
        let batch = BatchBuilder::new()
            .producer(self.id, self.epoch, self.next)
            .transactional()
            .value(1_760_000_000_000, value);
        let request = produce_of("t", partition, -1, batch.build());
        let request = request.with_transactional_id(Some(id()));
        let response = broker.call(self.socket, &request, version);
        response.responses[0].partition_responses[0].error_code
    }

    pub fn end(&self, broker: &mut Broker, commits: bool) -> i16 {
        self.end_with(broker, commits, 3)
    }

    /// Sends EndTxn with this API version. From 5 on, that bumps the epoch (KIP-890).
    fn end_with(&self, broker: &mut Broker, commits: bool, version: i16) -> i16 {
        let request = EndTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        broker.call(self.socket, &request, version).error_code
    }

    /// Runs a transaction that writes one record to partition 0.
    fn transact(&mut self, broker: &mut Broker, value: &[u8], commits: bool) {
        assert_eq!(self.add(broker, &[0]), [0]);
        assert_eq!(self.send(broker, 0, value), 0);
        self.next += 1;
        assert_eq!(self.end(broker, commits), 0);
    }
}

pub fn aborted(part: &PartitionData) -> Vec<(i64, i64)> {
    let all = part.aborted_transactions.iter().flatten();
    all.map(|one| (one.producer_id.0, one.first_offset))
        .collect()
}

pub fn first_values(part: &PartitionData) -> Vec<Vec<u8>> {
    committed_values(part).0
}

#[test]
fn committed_records_are_seen_once_the_transaction_has_ended_and_not_before() {
    for shards in [1, 3] {
        let mut broker = start(shards);
        let mut producer = Producer::init(&mut broker);
        assert_eq!(producer.add(&mut broker, &[0, 1]), [0, 0]);
        assert_eq!(producer.send(&mut broker, 0, b"one"), 0);
        assert_eq!(producer.send(&mut broker, 1, b"two"), 0);

        let open = committed(&mut broker, 0, 0);
        assert_eq!((open.high_watermark, open.last_stable_offset), (1, 0));
        assert!(first_values(&open).is_empty());
        assert_eq!(producer.end(&mut broker, true), 0);
        broker.advance(Span::millis(50));

        for (partition, value) in [(0, b"one"), (1, b"two")] {
            let ended = committed(&mut broker, partition, 0);
            assert_eq!(ended.last_stable_offset, 2, "the record and its marker");
            assert_eq!(first_values(&ended), [value]);
            assert_eq!(aborted(&ended), []);
        }
    }
}

#[test]
fn fetches_list_aborted_transactions_before_and_after_a_restart() {
    let mut broker = start(2);
    let mut producer = Producer::init(&mut broker);
    producer.transact(&mut broker, b"no", false);
    producer.transact(&mut broker, b"yes", true);
    broker.advance(Span::millis(50));

    for _ in 0..2 {
        let part = committed(&mut broker, 0, 0);
        assert_eq!(part.last_stable_offset, 4);
        assert_eq!(aborted(&part), [(producer.id, 0)]);
        assert_eq!(aborted(&committed(&mut broker, 0, 2)), []);
        broker.world.crash(true);
        broker.boot(2);
    }
}

#[test]
fn aborted_records_deleted_during_a_disk_read_do_not_appear_committed() {
    let mut broker = start(1);
    let mut producer = Producer::init(&mut broker);
    producer.transact(&mut broker, b"no", false);
    broker.advance(Span::millis(50));
    // A restart empties the cache.
    broker.world.crash(false);
    broker.boot(1);
    let (consumer, operator) = (broker.connect(), broker.connect());
    let slow = DiskFaults {
        latency_max: Span::seconds(1),
        ..DiskFaults::NONE
    };
    broker.world.disk(ShardId::ZERO).set_faults(slow);

    let fetch = fetch_of(&[("t", 0, 0)], 0, 0).with_isolation_level(1);
    broker.send(consumer, &fetch, 11);
    broker.advance(Span::millis(1));
    broker.send(operator, &super::admin_apis::deletion_of("t", &[(0, 2)]), 2);
    let (_, response) = broker.reply::<FetchRequest>(consumer, 11);

    let part = &response.responses[0].partitions[0];
    assert_eq!(committed_values(part), (Vec::new(), None));
    assert_eq!(
        ErrorCode::from_i16(part.error_code),
        Some(ErrorCode::NotLeaderOrFollower)
    );
}

#[test]
fn a_decided_transaction_completes_in_all_partitions_after_a_crash() {
    for micros in (0..3_000).step_by(150) {
        let mut broker = start(2);
        let mut producer = Producer::init(&mut broker);
        producer.add(&mut broker, &[0, 1]);
        producer.send(&mut broker, 0, b"one");
        producer.send(&mut broker, 1, b"two");
        let request = EndTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(true);
        broker.send(producer.socket, &request, 3);
        let answered = broker.frame_within(producer.socket, Span::micros(micros));
        broker.world.crash(true);
        broker.boot(2);
        broker.advance(Span::seconds(1));

        // A restarted coordinator resends all markers, so a partition may have two.
        let read = [0, 1].map(|partition| first_values(&committed(&mut broker, partition, 0)));
        let is_whole = read == [[b"one"], [b"two"]];
        let is_empty = read.iter().all(Vec::is_empty);
        assert!(is_whole || is_empty, "torn after {micros} us: {read:?}");
        assert!(answered.is_none() || is_whole, "lost after {micros} us");
    }
}

#[test]
fn a_fenced_producer_cannot_write_or_commit() {
    let mut broker = start(1);
    let mut old = Producer::init(&mut broker);
    old.add(&mut broker, &[0]);
    old.send(&mut broker, 0, b"old");

    let mut new = Producer::init(&mut broker);

    assert_eq!((new.id, new.epoch), (old.id, old.epoch + 3));
    let fenced = ErrorCode::InvalidProducerEpoch.code();
    old.next += 1;
    assert_eq!(old.send(&mut broker, 0, b"late"), fenced);
    assert_eq!(old.end(&mut broker, true), ErrorCode::ProducerFenced.code());
    new.transact(&mut broker, b"new", true);
    broker.advance(Span::millis(50));
    assert_eq!(aborted(&committed(&mut broker, 0, 0)), [(old.id, 0)]);
}

#[test]
fn an_abandoned_transaction_is_aborted_after_its_timeout() {
    let mut broker = start(1);
    let mut producer = Producer::init(&mut broker);
    producer.add(&mut broker, &[0]);
    producer.send(&mut broker, 0, b"left");

    broker.advance(Span::seconds(9));
    assert_eq!(committed(&mut broker, 0, 0).last_stable_offset, 0);
    broker.advance(Span::seconds(2));

    let part = committed(&mut broker, 0, 0);
    assert_eq!(part.last_stable_offset, 2);
    assert_eq!(aborted(&part), [(producer.id, 0)]);
}

#[test]
fn a_producer_whose_transaction_timed_out_gets_the_next_epoch_and_commits_again() {
    let mut broker = start(1);
    let mut producer = Producer::init(&mut broker);
    producer.add(&mut broker, &[0]);
    producer.send(&mut broker, 0, b"slow");
    broker.advance(Span::seconds(11));
    producer.next += 1;
    let stale = ErrorCode::InvalidProducerEpoch.code();
    assert_eq!(producer.send(&mut broker, 0, b"late"), stale);

    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(10_000)
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch);
    let initialized = broker.call(producer.socket, &request, 4);
    assert_eq!(initialized.error_code, 0);
    (producer.epoch, producer.next) = (initialized.producer_epoch, 0);
    producer.transact(&mut broker, b"next", true);
    broker.advance(Span::millis(50));

    let (values, _) = committed_values(&committed(&mut broker, 0, 0));
    assert_eq!(values, [b"next"]);
}

fn add_offsets(producer: &Producer, broker: &mut Broker) -> i16 {
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(GroupId(text("g")));
    broker.call(producer.socket, &request, 3).error_code
}

/// Sends TxnOffsetCommit 5, which needs no AddOffsetsToTxn before it (KIP-890).
fn commit_offsets(producer: &Producer, broker: &mut Broker) -> i16 {
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(id())
        .with_group_id(GroupId(text("g")))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    broker.call(producer.socket, &request, 5).topics[0].partitions[0].error_code
}

/// Clients use these codes to distinguish abortable from fatal errors.
#[test]
fn a_producer_whose_transaction_timed_out_gets_the_error_codes_of_its_protocol() {
    use ErrorCode::{InvalidProducerEpoch, InvalidTxnState, ProducerFenced};
    type Step = fn(&Producer, &mut Broker) -> i16;
    let produce: Step = |producer, broker| producer.send_with(broker, 0, b"late", 12);
    let commit: Step = |producer, broker| producer.end_with(broker, true, 5);
    let abort: Step = |producer, broker| producer.end_with(broker, false, 5);
    let steps: [(&str, bool, Step, ErrorCode); 7] = [
        ("offsets", false, add_offsets, ProducerFenced),
        ("commit", false, |it, to| it.end(to, true), ProducerFenced),
        ("abort", false, |it, to| it.end(to, false), ProducerFenced),
        ("produce", true, produce, InvalidProducerEpoch),
        ("offsets", true, commit_offsets, InvalidProducerEpoch),
        ("commit", true, commit, InvalidTxnState),
        ("abort", true, abort, ErrorCode::None),
    ];
    for (what, is_kip_890, step, expected) in steps {
        let mut broker = start(1);
        let mut producer = Producer::init(&mut broker);
        if !is_kip_890 {
            assert_eq!(producer.add(&mut broker, &[0]), [0]);
        }
        let version = if is_kip_890 { 12 } else { 9 };
        assert_eq!(producer.send_with(&mut broker, 0, b"slow", version), 0);
        producer.next += 1;
        broker.advance(Span::seconds(11));

        let code = step(&producer, &mut broker);

        assert_eq!(code, expected.code(), "{what}, KIP-890: {is_kip_890}");
    }
}

#[test]
fn a_late_batch_opens_no_hanging_transaction() {
    let mut broker = start(2);
    let mut producer = Producer::init(&mut broker);
    producer.transact(&mut broker, b"one", true);
    broker.advance(Span::millis(50));

    let state = ErrorCode::InvalidTxnState.code();
    assert_eq!(producer.send(&mut broker, 0, b"late"), state);
    assert_eq!(producer.send(&mut broker, 1, b"never added"), state);

    assert_eq!(committed(&mut broker, 0, 0).last_stable_offset, 2);
    producer.transact(&mut broker, b"two", true);
    broker.advance(Span::millis(50));
    assert_eq!(committed(&mut broker, 0, 0).last_stable_offset, 4);
}

#[test]
fn a_partition_that_does_not_exist_keeps_all_others_out_of_the_transaction() {
    let mut broker = start(1);
    let producer = Producer::init(&mut broker);

    let codes = producer.add(&mut broker, &[0, 7]);

    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(codes, [ErrorCode::OperationNotAttempted.code(), unknown]);
    assert_eq!(
        producer.end(&mut broker, true),
        ErrorCode::InvalidTxnState.code()
    );
}

/// Fetches group `g`'s offset in partition 0 with `require_stable`, and returns it with the error
/// code.
pub fn offset(broker: &mut Broker) -> (i64, i16) {
    let socket = broker.connect();
    let requested = OffsetFetchRequestTopics::default()
        .with_name(name("t"))
        .with_partition_indexes(vec![0]);
    let requested = OffsetFetchRequestGroup::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(Some(vec![requested]));
    let request = OffsetFetchRequest::default()
        .with_groups(vec![requested])
        .with_require_stable(true);
    let found = call_when_loaded(broker, socket, &request, 8, |it| it.groups[0].error_code);
    let part = &found.groups[0].topics[0].partitions[0];
    (part.committed_offset, part.error_code)
}

/// Sends the same request as `kafka-transactions abort`.
#[test]
fn an_operator_can_end_a_transaction_in_one_partition() {
    let mut broker = start(2);
    let mut producer = Producer::init(&mut broker);
    producer.add(&mut broker, &[0]);
    producer.send(&mut broker, 0, b"x");
    let topic = WritableTxnMarkerTopic::default()
        .with_name(name("t"))
        .with_partition_indexes(vec![0, 9]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);

    let socket = broker.connect();
    let written = broker.call(socket, &request, 1);

    let results = &written.markers[0].topics[0].partitions;
    let codes: Vec<i16> = results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [0, ErrorCode::UnknownTopicOrPartition.code()]);
    let part = committed(&mut broker, 0, 0);
    assert_eq!(aborted(&part), [(producer.id, 0)]);
}

#[test]
fn operators_see_which_transaction_holds_which_partitions() {
    let mut broker = start(2);
    let mut producer = Producer::init(&mut broker);
    producer.add(&mut broker, &[0, 1]);
    producer.send(&mut broker, 0, b"x");
    let socket = broker.connect();

    let listed = broker.call(socket, &ListTransactionsRequest::default(), 0);
    let ids = vec![id(), TransactionalId(text("other"))];
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let described = broker.call(socket, &request, 0);

    let one = &listed.transaction_states[0];
    assert_eq!(one.transaction_state.as_str(), "Ongoing");
    assert_eq!(one.producer_id.0, producer.id);
    let [ongoing, other] = &described.transaction_states[..] else {
        panic!("{described:?}");
    };
    assert_eq!(ongoing.topics[0].partitions, [0, 1]);
    assert!(ongoing.transaction_start_time_ms > 0);
    assert_eq!(other.error_code, ErrorCode::TransactionalIdNotFound.code());
}

/// A read may fail at one start and succeed at the next.
#[test]
fn a_transactional_id_that_could_not_be_read_is_not_compacted_away() {
    let mut broker = start(1);
    let socket = broker.connect();
    let init = |broker: &mut Broker, socket: SocketId, id: &str| {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(10_000);
        let initialized = call_when_loaded(broker, socket, &request, 4, |it| it.error_code);
        assert_eq!(initialized.error_code, 0, "{initialized:?}");
        initialized.producer_epoch
    };
    let mut names = (0..).map(|number| format!("rests for long {number}"));
    let idle_id = names.find(|it| partition_of(it, 50) == partition_of("tx", 50));
    let idle_id = idle_id.expect("one of them is beside tx");
    // The first InitProducerId also writes to the metadata log, which must stay undamaged.
    init(&mut broker, socket, "tx");
    broker.advance(Span::seconds(1));
    assert_eq!(init(&mut broker, socket, &idle_id), 0);
    broker.advance(Span::seconds(1));
    let flip_a_bit = |broker: &mut Broker| {
        broker.world.crash(false);
        let disk = broker.world.disk(ShardId(0));
        assert!(disk.rot_page_of(idle_id.as_bytes(), 64 + 63));
        broker.boot(1);
        broker.connect()
    };

    let socket = flip_a_bit(&mut broker);
    let request = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![TransactionalId(text(&idle_id))]);
    let code = |it: &DescribeTransactionsResponse| it.transaction_states[0].error_code;
    let described = call_when_loaded(&mut broker, socket, &request, 0, code);
    assert_eq!(code(&described), ErrorCode::TransactionalIdNotFound.code());
    let soon = [("max.compaction.lag.ms", configs::SET, Some("1000"))];
    let edited = broker.edit(configs::TOPIC, TRANSACTIONS_TOPIC, &soon);
    assert_eq!(edited.0, 0, "{edited:?}");
    for _ in 0..50 {
        init(&mut broker, socket, "tx");
    }
    broker.advance(Span::seconds(40));
    let socket = flip_a_bit(&mut broker);

    assert_eq!(init(&mut broker, socket, &idle_id), 1, "its epoch is known");
}
