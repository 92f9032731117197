//! End-to-end tests of fetch sessions (KIP-227).

use super::*;
use thalweg_base::limits::FETCH_PARTITIONS_PER_TURN_MAX;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::fetch_request::ForgottenTopic;
use thalweg_wire::messages::{DeleteTopicsRequest, FetchResponse};

/// A client's side of one session.
pub(super) struct Client {
    pub socket: SocketId,
    id: i32,
    epoch: i32,
}

type Summary = Vec<(String, i32, i64, usize)>;

/// Returns the topic, index, high watermark and record count of each partition in a response.
fn summary(response: &FetchResponse) -> Summary {
    let topics = response.responses.iter();
    let summary = topics.flat_map(|topic| {
        topic.partitions.iter().map(move |part| {
            let records = values_in(part.records.as_ref()).len();
            (
                topic.topic.to_string(),
                part.partition_index,
                part.high_watermark,
                records,
            )
        })
    });
    let mut summary: Summary = summary.collect();
    summary.sort();
    summary
}

fn entry(
    topic: &str,
    partition: i32,
    high_watermark: i64,
    records: usize,
) -> (String, i32, i64, usize) {
    (topic.to_owned(), partition, high_watermark, records)
}

impl Client {
    /// Creates a session with a full fetch.
    pub fn open(broker: &mut Broker, parts: &[(&str, i32, i64)]) -> (Self, FetchResponse) {
        let socket = broker.connect_to(0);
        let request = fetch_of(parts, 0, 1).with_session_epoch(0);
        let response = broker.call(socket, &request, 11);
        assert_eq!(response.error_code, 0);
        let id = response.session_id;
        (
            Self {
                socket,
                id,
                epoch: 1,
            },
            response,
        )
    }

    pub fn request(&mut self, parts: &[(&str, i32, i64)], wait_ms: i32) -> FetchRequest {
        let epoch = self.epoch;
        self.epoch += 1;
        fetch_of(parts, wait_ms, 1)
            .with_session_id(self.id)
            .with_session_epoch(epoch)
    }

    /// Sends an incremental fetch that names only `parts`.
    fn fetch(&mut self, broker: &mut Broker, parts: &[(&str, i32, i64)]) -> FetchResponse {
        let request = self.request(parts, 0);
        let response = broker.call(self.socket, &request, 11);
        assert_eq!(response.error_code, 0);
        assert_eq!(response.session_id, self.id);
        response
    }
}

/// Returns fetch positions at offset 0 for the first `count` partitions of "t".
pub(super) fn all(count: i32) -> Vec<(&'static str, i32, i64)> {
    (0..count).map(|partition| ("t", partition, 0)).collect()
}

#[test]
fn an_incremental_reply_has_only_what_changed_over_all_shards() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let writer = broker.connect_to(1);
    let (mut client, full) = Client::open(&mut broker, &all(4));

    assert_ne!(client.id, 0);
    assert_eq!(summary(&full).len(), 4, "a full reply has all partitions");
    assert_eq!(summary(&client.fetch(&mut broker, &[])), []);
    broker.produce(writer, "t", 2, b"a");
    broker.produce(writer, "t", 3, b"b");
    assert_eq!(
        summary(&client.fetch(&mut broker, &[])),
        [entry("t", 2, 1, 1), entry("t", 3, 1, 1)]
    );
    // A partition returns the same records until the client advances its fetch offset.
    assert_eq!(
        summary(&client.fetch(&mut broker, &[("t", 3, 1)])),
        [entry("t", 2, 1, 1)]
    );
    assert_eq!(summary(&client.fetch(&mut broker, &[("t", 2, 1)])), []);
    assert_eq!(summary(&client.fetch(&mut broker, &[])), []);
}

#[test]
fn a_large_full_fetch_reports_all_partitions_and_misses_no_concurrent_change() {
    let count = 3 * FETCH_PARTITIONS_PER_TURN_MAX as i32;
    let mut broker = Broker::start(2);
    broker.create_topic("t", count);
    let (reader, writer) = (broker.connect_to(0), broker.connect_to(1));
    let begin = fetch_of(&all(count), 0, 1).with_session_epoch(0);

    // Vary the produce time from before the fetch is parsed until it completes.
    for step in 0..30 {
        let partition = step * count / 30;
        broker.send(reader, &begin, 11);
        broker.advance(Span::micros(step as u64 * 60));
        broker.produce(writer, "t", partition, b"news");

        let (_, first) = broker.reply::<FetchRequest>(reader, 11);
        // The session's shard may learn of the change later than the producer.
        broker.advance(Span::millis(1));
        let next = fetch_of(&[], 0, 1)
            .with_session_id(first.session_id)
            .with_session_epoch(1);
        let next = broker.call(reader, &next, 11);

        assert_eq!(summary(&first).len(), count as usize, "step {step}");
        let news = entry("t", partition, 1, 1);
        let found = [first, next].iter().any(|it| summary(it).contains(&news));
        assert!(found, "step {step}");
    }
}

#[test]
fn very_many_partitions_are_forgotten_and_named_again_in_one_request_each() {
    let count = 3 * FETCH_PARTITIONS_PER_TURN_MAX as i32;
    let mut broker = Broker::start(2);
    broker.create_topic("t", count);
    let writer = broker.connect_to(1);
    let (mut client, _) = Client::open(&mut broker, &all(count));
    let topic = ForgottenTopic::default().with_topic(name("t"));
    let forget = vec![topic.with_partitions((1..count).collect())];
    broker.produce(writer, "t", count - 1, b"news");

    let request = client.request(&[], 0).with_forgotten_topics_data(forget);
    let forgotten = broker.call(client.socket, &request, 11);
    let named = client.fetch(&mut broker, &all(count));

    assert_eq!(summary(&forgotten), []);
    let named = summary(&named);
    // Partition 0 stayed in the session and is unchanged.
    assert_eq!(named.len(), count as usize - 1);
    assert!(named.contains(&entry("t", count - 1, 1, 1)));
}

#[test]
fn a_waiting_incremental_fetch_is_woken_by_a_partition_that_it_does_not_name() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let writer = broker.connect_to(0);
    let (mut client, _) = Client::open(&mut broker, &all(4));
    for partition in 0..4 {
        let request = client.request(&[], 20_000);
        let began = broker.world.now();
        broker.send(client.socket, &request, 11);
        assert!(
            broker
                .frame_within(client.socket, Span::millis(200))
                .is_none()
        );
        broker.produce(writer, "t", partition, b"news");

        let (_, response) = broker.reply::<FetchRequest>(client.socket, 11);

        assert!(broker.world.now().since(began) < Span::seconds(1));
        assert_eq!(summary(&response), [entry("t", partition, 1, 1)]);
        let moved = [("t", partition, 1)];
        assert_eq!(summary(&client.fetch(&mut broker, &moved)), []);
    }
}

#[test]
fn a_delayed_incremental_fetch_without_changes_is_empty_at_its_deadline() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let (mut client, _) = Client::open(&mut broker, &all(2));
    let request = client.request(&[], 500);
    let began = broker.world.now();

    let response = broker.call(client.socket, &request, 11);

    let waited = broker.world.now().since(began);
    assert!(waited >= Span::millis(500), "{waited:?}");
    assert!(waited < Span::millis(600), "{waited:?}");
    assert_eq!(summary(&response), []);
}

#[test]
fn partitions_join_and_are_forgotten_and_the_last_one_ends_the_session() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 3);
    let writer = broker.connect_to(1);
    let (mut client, _) = Client::open(&mut broker, &all(1));

    assert_eq!(
        summary(&client.fetch(&mut broker, &[("t", 1, 0)])),
        [entry("t", 1, 0, 0)]
    );
    broker.produce(writer, "t", 0, b"a");
    broker.produce(writer, "t", 1, b"b");
    let forget = |partitions: Vec<i32>| {
        let topic = ForgottenTopic::default().with_topic(name("t"));
        vec![topic.with_partitions(partitions)]
    };
    let request = client
        .request(&[], 0)
        .with_forgotten_topics_data(forget(vec![0]));
    let response = broker.call(client.socket, &request, 11);
    assert_eq!(summary(&response), [entry("t", 1, 1, 1)]);
    let request = client
        .request(&[], 0)
        .with_forgotten_topics_data(forget(vec![1]));
    let response = broker.call(client.socket, &request, 11);

    assert_eq!((response.error_code, response.session_id), (0, 0));
    let request = client.request(&[], 0);
    let response = broker.call(client.socket, &request, 11);
    assert_eq!(
        response.error_code,
        ErrorCode::FetchSessionIdNotFound.code()
    );
}

#[test]
fn wrong_session_ids_and_epochs_are_rejected_and_a_full_fetch_closes_the_session() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let (mut client, _) = Client::open(&mut broker, &all(2));
    let socket = client.socket;
    let code = |broker: &mut Broker, id, epoch, version| {
        let request = fetch_of(&[], 0, 1)
            .with_session_id(id)
            .with_session_epoch(epoch);
        let response = broker.call(socket, &request, version);
        (response.error_code, response.session_id)
    };
    let not_found = (ErrorCode::FetchSessionIdNotFound.code(), 0);
    let bad_epoch = (ErrorCode::InvalidFetchSessionEpoch.code(), 0);
    let by_id = (ErrorCode::FetchSessionTopicIdError.code(), 0);

    assert_eq!(code(&mut broker, client.id ^ 1, 1, 11), not_found);
    assert_eq!(code(&mut broker, 0, 5, 11), not_found);
    assert_eq!(code(&mut broker, client.id, 2, 11), bad_epoch);
    assert_eq!(code(&mut broker, client.id, -7, 11), bad_epoch);
    assert_eq!(code(&mut broker, client.id, 1, 13), by_id);
    assert_eq!(
        summary(&client.fetch(&mut broker, &[])),
        [],
        "the session is intact"
    );
    assert_eq!(
        code(&mut broker, client.id, 1, 11),
        bad_epoch,
        "an epoch is used once"
    );
    assert_eq!(code(&mut broker, client.id, -1, 11), (0, 0));
    assert_eq!(code(&mut broker, client.id, 2, 11), not_found);
}

#[test]
fn a_session_reports_a_deleted_topic_until_it_is_recreated() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let admin = broker.connect_to(1);
    let (mut client, _) = Client::open(&mut broker, &all(2));
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![name("t")])
        .with_timeout_ms(10_000);

    assert_eq!(broker.call(admin, &delete, 5).responses[0].error_code, 0);

    for _ in 0..2 {
        let response = client.fetch(&mut broker, &[]);
        let codes = response.responses[0]
            .partitions
            .iter()
            .map(|part| part.error_code);
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(codes.collect::<Vec<_>>(), [unknown; 2]);
    }
    broker.create_topic("t", 2);
    broker.produce(admin, "t", 1, b"again");
    let expected = [entry("t", 0, 0, 0), entry("t", 1, 1, 1)];
    assert_eq!(summary(&client.fetch(&mut broker, &[])), expected);
}

#[test]
fn max_bytes_serves_the_partitions_of_a_session_round_robin() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let writer = broker.connect_to(0);
    let (mut client, _) = Client::open(&mut broker, &all(4));
    for partition in 0..4 {
        broker.produce(writer, "t", partition, &[7; 3_000]);
    }
    let mut served = Vec::new();
    for _ in 0..8 {
        // The client never advances, so every partition always has records.
        let request = client.request(&[], 0).with_max_bytes(100);
        let response = broker.call(client.socket, &request, 11);
        let with_records = summary(&response)
            .into_iter()
            .filter(|(_, _, _, records)| *records > 0);
        let mut partitions: Vec<i32> = with_records.map(|(_, index, _, _)| index).collect();
        assert_eq!(partitions.len(), 1, "{partitions:?}");
        served.append(&mut partitions);
    }

    let (mut first, mut second) = (served[..4].to_vec(), served[4..].to_vec());
    first.sort_unstable();
    second.sort_unstable();
    assert_eq!(first, [0, 1, 2, 3], "{served:?}");
    assert_eq!(second, [0, 1, 2, 3], "{served:?}");
}

/// Writes one record to each of the first partitions of "t".
fn produce_to_all(broker: &mut Broker, count: i32) {
    let one = |partition| produce_of("t", partition, -1, batch_of(b"news"));
    let topics = (0..count).flat_map(|partition| one(partition).topic_data);
    let writer = broker.connect();
    broker.call(writer, &one(0).with_topic_data(topics.collect()), 9);
}

#[test]
fn an_incremental_fetch_that_is_full_leaves_the_other_changed_partitions_to_the_next() {
    let count = 3 * FETCH_PARTITIONS_PER_TURN_MAX as i32;
    let mut broker = Broker::start(1);
    broker.create_topic("t", count);
    let (mut client, _) = Client::open(&mut broker, &all(count));
    produce_to_all(&mut broker, count);
    let max_bytes = 10 * batch_of(b"news").len() as i32 + 1;

    let request = client.request(&[], 0).with_max_bytes(max_bytes);
    let full = broker.call(client.socket, &request, 11);
    let next = client.fetch(&mut broker, &[]);

    // Every partition that was scanned is included, with its new high watermark.
    assert_eq!(summary(&full).len(), FETCH_PARTITIONS_PER_TURN_MAX);
    let expected: Summary = (0..count).map(|index| entry("t", index, 1, 1)).collect();
    assert_eq!(summary(&next), expected);
}

#[test]
fn one_fetch_reads_many_small_partitions_from_disk() {
    let mut broker = Broker::start_with(1, |config| config.journal.cache_bytes = ByteCount(0));
    broker.create_topic("t", 400);
    let (mut client, _) = Client::open(&mut broker, &all(400));
    produce_to_all(&mut broker, 400);

    let response = client.fetch(&mut broker, &[]);

    // Their `partition_max_bytes` add up to eight times the fetch's `max_bytes`.
    let expected: Summary = (0..400).map(|index| entry("t", index, 1, 1)).collect();
    assert_eq!(summary(&response), expected);
}

#[test]
fn a_fetch_with_an_overlong_topic_name_gets_no_session() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let long = "a".repeat(250);

    let (client, response) = Client::open(&mut broker, &[("t", 0, 0), (long.as_str(), 0, 0)]);

    let codes = response.responses.iter();
    let codes: Vec<i16> = codes.map(|topic| topic.partitions[0].error_code).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!((client.id, codes), (0, vec![0, unknown]));
}

#[test]
fn a_fetch_is_served_without_a_session_when_the_cache_is_full() {
    let mut broker = Broker::start_with(1, |config| config.defaults.fetch_sessions = 1);
    broker.create_topic("t", 2);
    let (mut first, _) = Client::open(&mut broker, &all(2));

    let (second, response) = Client::open(&mut broker, &all(2));

    assert_eq!(second.id, 0);
    assert_eq!(summary(&response).len(), 2);
    assert_eq!(summary(&first.fetch(&mut broker, &[])), []);
}
