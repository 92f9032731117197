//! Transactions under `transaction.version` 2 (KIP-890): partitions are added with their first
//! batch, and each EndTxn bumps the producer epoch.

use super::transactional_offsets::commit_of;
use super::transactions::{aborted, committed, first_values, id, offset, start};
use super::*;
use thalweg_wire::ErrorCode;

/// A transactional producer that behaves like the Java client since 4.0.
struct Producer(super::transactions::Producer);

impl Producer {
    fn init(broker: &mut Broker) -> Self {
        Self(super::transactions::Producer::init(broker))
    }

    fn batch(&self, value: &[u8]) -> Bytes {
        let batch = BatchBuilder::new()
            .producer(self.0.id, self.0.epoch, self.0.next)
            .transactional();
        batch.value(1_760_000_000_000, value).build()
    }

    /// Builds one Produce request with a record for each of `partitions`.
    fn request(&self, partitions: &[i32], value: &[u8]) -> ProduceRequest {
        let mut request = produce_of("t", partitions[0], -1, self.batch(value));
        for partition in &partitions[1..] {
            let mut more = produce_of("t", *partition, -1, self.batch(value));
            let more = more.topic_data[0].partition_data.remove(0);
            request.topic_data[0].partition_data.push(more);
        }
        request.with_transactional_id(Some(id()))
    }

    fn send(
        &self,
        broker: &mut Broker,
        partitions: &[i32],
        value: &[u8],
        version: i16,
    ) -> Vec<i16> {
        let request = self.request(partitions, value);
        let response = broker.call(self.0.socket, &request, version);
        let parts = response.responses[0].partition_responses.iter();
        parts.map(|part| part.error_code).collect()
    }

    fn end_of(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(self.0.id.into())
            .with_producer_epoch(self.0.epoch)
            .with_committed(commits)
    }

    fn end(&mut self, broker: &mut Broker, commits: bool) {
        let ended = broker.call(self.0.socket, &self.end_of(commits), 5);
        assert_eq!(ended.error_code, 0, "{ended:?}");
        (self.0.id, self.0.epoch) = (ended.producer_id.0, ended.producer_epoch);
        self.0.next = 0;
    }
}

#[test]
fn the_first_batch_adds_its_partition_and_end_txn_bumps_the_epoch() {
    for shards in [1, 3] {
        let mut broker = start(shards);
        let mut producer = Producer::init(&mut broker);
        let first = producer.0.epoch;

        assert_eq!(producer.send(&mut broker, &[0, 1], b"no", 12), [0, 0]);
        assert_eq!(committed(&mut broker, 0, 0).last_stable_offset, 0);
        producer.end(&mut broker, false);
        // The markers are still being written.
        assert_eq!(producer.send(&mut broker, &[1], b"yes", 12), [0]);
        producer.end(&mut broker, true);
        broker.advance(Span::millis(50));

        assert_eq!(producer.0.epoch, first + 2);
        let parts = [0, 1].map(|partition| committed(&mut broker, partition, 0));
        assert_eq!(parts.each_ref().map(|it| it.last_stable_offset), [2, 4]);
        assert_eq!(first_values(&parts[0]), Vec::<Vec<u8>>::new());
        assert_eq!(first_values(&parts[1]), [b"yes"]);
        assert_eq!(aborted(&parts[1]), [(producer.0.id, 0)]);
    }
}

/// The Java client has five requests in flight. It retries the first after a transient error, but
/// that can never succeed once a later one is appended.
#[test]
fn only_the_batch_with_sequence_0_adds_a_partition_to_the_transaction() {
    let mut broker = start(2);
    let mut producer = Producer::init(&mut broker);
    for _ in 0..2 {
        producer.0.next = 1;
        // The topic is new, so the first batch may have been refused as unknown.
        for code in [
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::OutOfOrderSequenceNumber,
        ] {
            assert_eq!(producer.send(&mut broker, &[0], b"two", 12), [code.code()]);
        }

        producer.0.next = 0;
        assert_eq!(producer.send(&mut broker, &[0], b"one", 12), [0]);
        producer.0.next = 1;
        assert_eq!(producer.send(&mut broker, &[0], b"two", 12), [0]);
        producer.end(&mut broker, true);
    }
    broker.advance(Span::millis(50));

    let part = committed(&mut broker, 0, 0);
    assert_eq!(first_values(&part), [b"one", b"two", b"one", b"two"]);
}

#[test]
fn a_later_batch_does_not_get_in_with_the_first_one_of_another_partition() {
    let mut broker = start(1);
    let mut producer = Producer::init(&mut broker);
    let mut request = producer.request(&[0], b"one");
    producer.0.next = 1;
    let mut other = producer.request(&[1], b"two");
    let later = other.topic_data[0].partition_data.remove(0);
    request.topic_data[0].partition_data.push(later);

    let response = broker.call(producer.0.socket, &request, 12);

    let parts = response.responses[0].partition_responses.iter();
    let codes: Vec<i16> = parts.map(|part| part.error_code).collect();
    assert_eq!(codes, [0, ErrorCode::NotLeaderOrFollower.code()]);
}

#[test]
fn a_late_batch_of_the_last_transaction_does_not_get_into_the_next() {
    let mut broker = start(2);
    let mut producer = Producer::init(&mut broker);
    producer.send(&mut broker, &[0], b"one", 12);
    let late = producer.request(&[0, 1], b"late");
    producer.end(&mut broker, true);
    assert_eq!(producer.send(&mut broker, &[0], b"two", 12), [0]);

    let socket = broker.connect();
    let response = broker.call(socket, &late, 12);

    let fenced = ErrorCode::InvalidProducerEpoch.code();
    let parts = response.responses[0].partition_responses.iter();
    let codes: Vec<i16> = parts.map(|part| part.error_code).collect();
    assert_eq!(codes, [fenced, fenced]);
    producer.end(&mut broker, true);
    broker.advance(Span::millis(50));
    assert_eq!(committed(&mut broker, 0, 0).last_stable_offset, 4);
    assert_eq!(committed(&mut broker, 1, 0).last_stable_offset, 0);
}

#[test]
fn a_producer_fenced_mid_transaction_gets_the_fencing_error_not_a_sequence_error() {
    let mut broker = start(2);
    let mut first = Producer::init(&mut broker);
    assert_eq!(first.send(&mut broker, &[0], b"one", 12), [0]);
    Producer::init(&mut broker);
    broker.advance(Span::millis(50));

    first.0.next = 1;
    let codes = first.send(&mut broker, &[0], b"two", 12);

    assert_eq!(codes, [ErrorCode::InvalidProducerEpoch.code()]);
}

#[test]
fn older_clients_get_an_error_they_know_for_a_partition_they_did_not_add() {
    let mut broker = start(2);
    let producer = Producer::init(&mut broker);
    assert_eq!(producer.0.add(&mut broker, &[0]), [0]);

    for (version, code) in [
        (10, ErrorCode::InvalidTxnState),
        (11, ErrorCode::TransactionAbortable),
    ] {
        let codes = producer.send(&mut broker, &[1], b"x", version);
        assert_eq!(codes, [code.code()], "version {version}");
    }
}

#[test]
fn a_decided_commit_reaches_every_partition_after_a_crash() {
    for micros in (0..3_000).step_by(150) {
        let mut broker = start(2);
        let producer = Producer::init(&mut broker);
        producer.send(&mut broker, &[0, 1], b"one", 12);
        let end = producer.end_of(true);
        broker.send(producer.0.socket, &end, 5);
        let answered = broker.frame_within(producer.0.socket, Span::micros(micros));
        broker.world.crash(true);
        broker.boot(2);
        broker.advance(Span::seconds(1));

        let ends = [0, 1].map(|partition| committed(&mut broker, partition, 0).last_stable_offset);
        // A marker that was written before the crash is there twice.
        let has_ended = ends.map(|end| end > 0);
        let all_or_nothing = has_ended[0] == has_ended[1];
        assert!(all_or_nothing, "torn after {micros} us: {ends:?}");
        assert!(answered.is_none() || has_ended[0], "lost after {micros} us");
        // A client that missed the response retries.
        let socket = broker.connect();
        let again = broker.call(socket, &end, 5);
        let next = (again.error_code, again.producer_epoch);
        assert_eq!(next, (0, producer.0.epoch + 1), "after {micros} us");
    }
}

#[test]
fn txn_offset_commit_5_adds_its_group_to_the_transaction() {
    for commits in [false, true] {
        let mut broker = start(2);
        let mut producer = Producer::init(&mut broker);
        let code = |broker: &mut Broker, request: &TxnOffsetCommitRequest, version| {
            let socket = broker.connect();
            let kept = broker.call(socket, request, version);
            kept.topics[0].partitions[0].error_code
        };
        let request = commit_of((producer.0.id, producer.0.epoch), "t", 42);
        let abortable = ErrorCode::TransactionAbortable.code();
        assert_eq!(
            code(&mut broker, &request, 4),
            abortable,
            "it was not added"
        );

        assert_eq!(code(&mut broker, &request, 5), 0);
        let unstable = ErrorCode::UnstableOffsetCommit.code();
        assert_eq!(offset(&mut broker), (-1, unstable));
        producer.end(&mut broker, commits);
        broker.advance(Span::millis(50));

        let expected = if commits { 42 } else { -1 };
        assert_eq!(offset(&mut broker), (expected, 0));
        let late = code(&mut broker, &request, 5);
        assert_eq!(late, ErrorCode::InvalidProducerEpoch.code());
        assert_eq!(offset(&mut broker), (expected, 0));
    }
}

/// An exhausted epoch may need a new producer id, which is allocated first.
#[test]
fn end_txn_with_the_maximum_epoch_gets_a_response() {
    let mut broker = start(1);
    let mut producer = Producer::init(&mut broker);
    producer.0.epoch = i16::MAX - 1;

    let request = producer.end_of(false);
    let ended = broker.call(producer.0.socket, &request, 5);

    assert_eq!(ended.error_code, ErrorCode::ProducerFenced.code());
}
