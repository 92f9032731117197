//! End-to-end tests of share groups (KIP-932): heartbeats, fetches, acknowledgements and crashes.

use super::*;
pub use simulator::broker::shares::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::shares::ShareFetchRequest;

pub const RELEASE: i8 = 2;

/// A share consumer with its connection.
pub struct Member {
    pub socket: SocketId,
    pub reader: Reader,
}

impl Member {
    pub fn join(broker: &mut Broker, name: &'static str) -> Self {
        let socket = broker.connect();
        for _ in 0..1_000 {
            let response = broker.call(socket, &heartbeat_of(name), 1);
            if let Some(reader) = Reader::joined(name, &response) {
                return Self { socket, reader };
            }
            broker.advance(Span::millis(10));
        }
        panic!("the group does not load");
    }

    /// Creates a consumer that has not joined the group.
    pub fn unjoined(broker: &mut Broker, name: &'static str) -> Self {
        let machine = broker.world.machine(ShardId(0)).expect("it is up");
        let topic = machine
            .parts()
            .metadata
            .image()
            .and_then(|known| known.topic("t"));
        let topic = topic.expect("a topic").id;
        let reader = Reader {
            name,
            topic,
            partition: 0,
            epoch: 0,
        };
        let socket = broker.connect();
        Self { socket, reader }
    }

    /// Sends a ShareFetch, and returns the acquired values with their delivery counts.
    pub fn values(&mut self, broker: &mut Broker, acks: Acks<'_>) -> Vec<(Vec<u8>, i16)> {
        let request = self.reader.fetch(0, acks);
        values_of(fetched_partition(broker.call(self.socket, &request, 1)))
    }

    pub fn acknowledge(&mut self, broker: &mut Broker, acks: Acks<'_>) -> i16 {
        let request = self.reader.acknowledge(acks);
        let reply = broker.call(self.socket, &request, 2);
        assert_eq!(reply.error_code, 0, "{reply:?}");
        reply.responses[0].partitions[0].error_code
    }
}

pub fn produce(broker: &mut Broker, values: &[&str]) {
    let socket = broker.connect();
    for value in values {
        let produced = broker.produce(socket, "t", 0, value.as_bytes());
        assert_eq!(produced.error_code, 0, "{produced:?}");
    }
}

pub fn one(value: &str, deliveries: i16) -> (Vec<u8>, i16) {
    (value.as_bytes().to_vec(), deliveries)
}

/// Starts a broker with a topic and one member, which starts at the topic's end.
pub fn start(shards: u16) -> (Broker, Member) {
    let mut broker = Broker::start(shards);
    broker.create_topic("t", 1);
    let mut first = Member::join(&mut broker, "a");
    assert_eq!(first.values(&mut broker, &[]), []);
    (broker, first)
}

#[test]
fn each_record_is_delivered_once_unless_it_is_released() {
    for shards in [1, 3] {
        let (mut broker, mut a) = start(shards);
        let mut b = Member::join(&mut broker, "b");
        produce(&mut broker, &["0", "1", "2"]);

        let all = [one("0", 1), one("1", 1), one("2", 1)];
        assert_eq!(a.values(&mut broker, &[]), all);
        assert_eq!(b.values(&mut broker, &[]), []);

        let acks = [(0, 0, ACCEPT), (1, 1, RELEASE), (2, 2, REJECT)];
        assert_eq!(a.acknowledge(&mut broker, &acks), 0);
        assert_eq!(b.values(&mut broker, &[]), [one("1", 2)]);
        assert_eq!(
            a.acknowledge(&mut broker, &[(1, 1, ACCEPT)]),
            ErrorCode::InvalidRecordState.code()
        );
        assert_eq!(b.values(&mut broker, &[(1, 1, ACCEPT)]), []);
    }
}

#[test]
fn a_share_fetch_waits_for_new_or_released_records() {
    let (mut broker, mut a) = start(2);
    let mut b = Member::join(&mut broker, "b");

    let request = a.reader.fetch(30_000, &[]);
    broker.send(a.socket, &request, 1);
    assert!(broker.frame_within(a.socket, Span::seconds(5)).is_none());
    produce(&mut broker, &["new"]);
    let (_, reply) = broker.reply::<ShareFetchRequest>(a.socket, 1);
    assert_eq!(values_of(fetched_partition(reply)), [one("new", 1)]);

    let request = b.reader.fetch(60_000, &[]);
    broker.send(b.socket, &request, 1);
    assert!(broker.frame_within(b.socket, Span::seconds(5)).is_none());
    assert_eq!(a.acknowledge(&mut broker, &[(0, 0, RELEASE)]), 0);
    let (_, reply) = broker.reply::<ShareFetchRequest>(b.socket, 1);
    assert_eq!(values_of(fetched_partition(reply)), [one("new", 2)]);
}

#[test]
fn lock_expiry_and_disconnects_release_records_to_other_members() {
    let (mut broker, mut a) = start(2);
    let mut b = Member::join(&mut broker, "b");
    produce(&mut broker, &["x"]);
    assert_eq!(a.values(&mut broker, &[]), [one("x", 1)]);

    broker.advance(Span::seconds(29));
    assert_eq!(b.values(&mut broker, &[]), []);
    broker.advance(Span::seconds(2));
    assert_eq!(b.values(&mut broker, &[]), [one("x", 2)]);

    broker.world.reset(b.socket);
    broker.advance(Span::millis(100));
    assert_eq!(a.values(&mut broker, &[]), [one("x", 3)]);
}

#[test]
fn a_lock_can_be_renewed_by_share_acknowledge_or_an_empty_share_fetch() {
    let (mut broker, mut a) = start(2);
    let mut b = Member::join(&mut broker, "b");
    produce(&mut broker, &["0", "1"]);
    assert_eq!(a.values(&mut broker, &[]).len(), 2);

    broker.advance(Span::seconds(20));
    assert_eq!(a.acknowledge(&mut broker, &[(0, 0, RENEW)]), 0);
    broker.advance(Span::seconds(20));
    assert_eq!(b.values(&mut broker, &[]), [one("1", 2)]);
    let mut renewal = a.reader.fetch(0, &[(0, 0, RENEW)]);
    (renewal.min_bytes, renewal.max_bytes, renewal.max_records) = (0, 0, 0);
    renewal.is_renew_ack = true;
    let reply = broker.call(a.socket, &renewal, 2);
    assert_eq!(values_of(fetched_partition(reply)), []);
    broker.advance(Span::seconds(20));
    assert_eq!(b.values(&mut broker, &[(1, 1, ACCEPT)]), []);
    broker.advance(Span::seconds(11));
    assert_eq!(b.values(&mut broker, &[]), [one("0", 2)]);

    let mut greedy = a.reader.fetch(0, &[]);
    greedy.is_renew_ack = true;
    let reply = broker.call(a.socket, &greedy, 2);
    assert_eq!(reply.error_code, ErrorCode::InvalidRequest.code());
}

#[test]
fn record_limit_mode_acquires_part_of_a_batch() {
    let (mut broker, mut a) = start(1);
    let socket = broker.connect();
    let at = 1_760_000_000_000;
    let batch = (BatchBuilder::new().value(at, b"0")).value(at, b"1");
    let batch = batch.value(at, b"2").value(at, b"3").build();
    broker.call(socket, &produce_of("t", 0, -1, batch), 9);

    let mut numbers = Vec::new();
    for _ in 0..2 {
        let mut request = a.reader.fetch(0, &[]);
        (request.max_records, request.share_acquire_mode) = (3, 1);
        let part = fetched_partition(broker.call(a.socket, &request, 2));
        numbers.push(values_of(part).len());
    }

    assert_eq!(numbers, [3, 1]);
}

#[test]
fn unaccepted_records_are_redelivered_after_a_crash() {
    let (mut broker, mut a) = start(2);
    produce(&mut broker, &["0", "1", "2", "3"]);
    assert_eq!(a.values(&mut broker, &[]).len(), 4);
    assert_eq!(
        a.acknowledge(&mut broker, &[(0, 0, ACCEPT), (2, 2, ACCEPT)]),
        0
    );

    broker.world.crash(true);
    broker.boot(2);

    let mut b = Member::join(&mut broker, "b");
    let values = b.values(&mut broker, &[]);
    assert_eq!(values, [one("1", 2), one("3", 2)]);
}

#[test]
fn wrong_session_epochs_and_invalid_acknowledgements_are_rejected() {
    let (mut broker, mut a) = start(1);
    let code = |broker: &mut Broker, request: &ShareFetchRequest, socket| {
        broker.call(socket, request, 1).error_code
    };

    a.reader.epoch = 7;
    let late = a.reader.fetch(0, &[]);
    let found = code(&mut broker, &late, a.socket);
    assert_eq!(found, ErrorCode::InvalidShareSessionEpoch.code());
    let other = broker.connect();
    let found = code(&mut broker, &late, other);
    assert_eq!(found, ErrorCode::ShareSessionNotFound.code());
    a.reader.epoch = 0;
    let with_acks = a.reader.fetch(0, &[(0, 0, ACCEPT)]);
    let found = code(&mut broker, &with_acks, a.socket);
    assert_eq!(found, ErrorCode::InvalidRequest.code());
    a.reader.epoch = 1;
    for odd in [
        (5, 3, ACCEPT),
        (0, i64::MAX, ACCEPT),
        (-4, 0, ACCEPT),
        (0, 0, 9),
    ] {
        let found = a.acknowledge(&mut broker, &[odd]);
        assert_eq!(found, ErrorCode::InvalidRequest.code(), "{odd:?}");
    }
    let far = a.acknowledge(&mut broker, &[(0, 1 << 60, ACCEPT)]);
    assert_eq!(far, ErrorCode::InvalidRecordState.code());
}

#[test]
fn records_of_an_added_partition_are_delivered_from_its_start() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    assert_eq!(broker.produce(socket, "t", 1, b"old").error_code, 0);
    let mut a = Member::join(&mut broker, "a");
    assert_eq!(a.values(&mut broker, &[]), []);

    let growth = CreatePartitionsTopic::default()
        .with_name(name("t"))
        .with_count(3)
        .with_assignments(None);
    let growth = CreatePartitionsRequest::default().with_topics(vec![growth]);
    assert_eq!(broker.call(socket, &growth, 3).results[0].error_code, 0);
    assert_eq!(broker.produce(socket, "t", 2, b"new").error_code, 0);
    broker.world.crash(true);
    broker.boot(2);

    let mut b = Member::join(&mut broker, "b");
    b.reader.partition = 1;
    assert_eq!(b.values(&mut broker, &[]), [], "it starts at the end");
    b.reader.partition = 2;
    assert_eq!(b.values(&mut broker, &[]), [one("new", 1)]);
}

#[test]
fn a_fetch_is_answered_if_a_record_is_committed_while_it_reads_from_the_disk() {
    let mut broker = Broker::start_with(1, |config| config.journal.cache_bytes = ByteCount(0));
    broker.create_topic("t", 2);
    let mut member = Member::join(&mut broker, "a");
    assert_eq!(member.values(&mut broker, &[]), []);
    produce(&mut broker, &["old"]);
    // The records of another partition evict it from the cache.
    for _ in 0..20 {
        broker.produce(member.socket, "t", 1, &[0; 300_000]);
    }
    broker.advance(Span::seconds(1));
    let slow = DiskFaults {
        latency_max: Span::seconds(5),
        ..DiskFaults::NONE
    };

    broker.world.disk(ShardId(0)).set_faults(slow);
    broker.send(member.socket, &member.reader.fetch(500, &[]), 1);
    broker.advance(Span::millis(10));
    broker.world.disk(ShardId(0)).set_faults(DiskFaults::NONE);
    produce(&mut broker, &["new"]);
    assert!(broker.frame_within(member.socket, Span(1)).is_none());

    let (_, response) = broker.reply::<ShareFetchRequest>(member.socket, 1);
    assert_eq!(values_of(fetched_partition(response)), [one("old", 1)]);
}
