//! Tests of share group dead-letter queues (KIP-1191), which receive undeliverable records.

use super::configs::{BROKER, SET};
use super::shares::{Member, REJECT, RELEASE, one, produce, start};
use super::*;
use thalweg_wire::batch::Codec;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

const GROUP: i8 = 32;
const CREATES: &str = "errors.deadletterqueue.auto.create.topics.enable";

type DeadLetter = (Option<Vec<u8>>, Vec<(String, String)>);

fn set(broker: &mut Broker, key: &str, value: &str) {
    let edited = broker.edit(GROUP, "g", &[(key, SET, Some(value))]);
    assert_eq!(edited, (0, String::new()), "{key}={value}");
}

/// Enables auto-creation of dead-letter topics and configures one for the group.
fn enable_dlq(broker: &mut Broker) {
    let edited = broker.edit(BROKER, "", &[(CREATES, SET, Some("true"))]);
    assert_eq!(edited, (0, String::new()));
    set(broker, "errors.deadletterqueue.topic.name", "dlq.g");
}

/// Returns the expected dead-letter headers of a rejected record.
fn rejected(offset: i64) -> Vec<(String, String)> {
    headers_of(offset, 1, "Offset rejected by client.")
}

fn headers_of(offset: i64, deliveries: i16, why: &str) -> Vec<(String, String)> {
    let headers = [
        ("topic", "t".to_owned()),
        ("partition", "0".to_owned()),
        ("offset", offset.to_string()),
        ("group", "g".to_owned()),
        ("delivery.count", deliveries.to_string()),
        ("message", why.to_owned()),
    ];
    let headers = headers.into_iter();
    let named = headers.map(|(name, value)| (format!("__dlq.errors.{name}"), value));
    named.collect()
}

/// Returns all records in `dlq.g`.
fn letters(broker: &mut Broker) -> Vec<DeadLetter> {
    let socket = broker.connect();
    let mut request = fetch_of(&[("dlq.g", 0, 0)], 0, 0).with_max_bytes(4 << 20);
    request.topics[0].partitions[0].partition_max_bytes = 4 << 20;
    let response = broker.call(socket, &request, 11);
    let part = &response.responses[0].partitions[0];
    let mut rest = part.records.clone().unwrap_or_default();
    let mut letters = Vec::new();
    while rest.len() >= 12 {
        let length = i32::from_be_bytes(*rest[8..].first_chunk().unwrap()) as usize + 12;
        let batch = rest.split_to(length);
        for record in records(&batch, 64 << 20).expect("a whole batch") {
            let record = record.expect("a whole record");
            let utf8 = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
            let headers = record.headers.iter();
            let headers = headers.map(|(name, value)| (utf8(name), value.as_ref().map(utf8)));
            let headers = headers.map(|(name, value)| (name, value.unwrap_or_default()));
            let value = record.value.map(|value| value.to_vec());
            letters.push((value, headers.collect()));
        }
    }
    letters
}

#[test]
fn rejected_and_exhausted_records_go_to_the_dead_letter_topic() {
    for shards in [1, 3] {
        let (mut broker, mut a) = start(shards);
        enable_dlq(&mut broker);
        set(&mut broker, "share.delivery.count.limit", "2");
        produce(&mut broker, &["0", "1", "2"]);
        assert_eq!(a.values(&mut broker, &[]).len(), 3);
        let acks = [(0, 0, REJECT), (1, 2, RELEASE)];

        assert_eq!(a.acknowledge(&mut broker, &acks), 0);
        broker.advance(Span::seconds(3));
        assert_eq!(letters(&mut broker), [(None, rejected(0))]);

        set(
            &mut broker,
            "errors.deadletterqueue.copy.record.enable",
            "true",
        );
        assert_eq!(a.values(&mut broker, &[]), [one("1", 2), one("2", 2)]);
        assert_eq!(a.acknowledge(&mut broker, &[(1, 2, RELEASE)]), 0);
        broker.advance(Span::seconds(3));
        let why = "Offset delivery count exceeded the threshold.";
        let expected = [
            (None, rejected(0)),
            (Some(b"1".to_vec()), headers_of(1, 2, why)),
            (Some(b"2".to_vec()), headers_of(2, 2, why)),
        ];
        assert_eq!(letters(&mut broker), expected);
        assert_eq!(a.values(&mut broker, &[]), []);
        let configs = broker.described(super::configs::TOPIC, "dlq.g");
        let enabled = configs
            .iter()
            .find(|one| one.name.as_str() == "errors.deadletterqueue.group.enable");
        let enabled = enabled.and_then(|one| one.value.as_deref());
        assert_eq!(enabled, Some("true"));
    }
}

#[test]
fn no_crash_loses_a_dead_letter() {
    for step in 0..12 {
        let (mut broker, mut a) = start(2);
        enable_dlq(&mut broker);
        produce(&mut broker, &["0", "1"]);
        assert_eq!(a.values(&mut broker, &[]).len(), 2);
        let request = a.reader.acknowledge(&[(0, 1, REJECT)]);
        broker.send(a.socket, &request, 1);
        broker.advance(Span::millis(step * step * 10));

        broker.world.crash(true);
        broker.boot(2);
        let mut b = Member::join(&mut broker, "b");
        // Records whose rejection was not persisted are redelivered.
        let again = b.values(&mut broker, &[]);
        if !again.is_empty() {
            assert_eq!(b.acknowledge(&mut broker, &[(0, 1, REJECT)]), 0);
        }
        broker.advance(Span::seconds(5));

        let written: Vec<DeadLetter> = letters(&mut broker);
        for offset in [0, 1] {
            let name = offset.to_string();
            let is_written = |(_, headers): &DeadLetter| headers[2].1 == name;
            assert!(
                written.iter().any(is_written),
                "{step}: {offset} of {written:?}"
            );
        }
    }
}

#[test]
fn an_unusable_dead_letter_topic_gets_no_records_and_does_not_block_the_group() {
    for (topic, configs) in [
        ("dlq.g", &[][..]),
        ("other", &[("errors.deadletterqueue.group.enable", "true")]),
        ("dlq.absent", &[]),
    ] {
        let (mut broker, mut a) = start(1);
        broker.create_topic("dlq.g", 1);
        broker.create_topic_with("other", 1, configs);
        set(&mut broker, "errors.deadletterqueue.topic.name", topic);
        produce(&mut broker, &["0"]);
        assert_eq!(a.values(&mut broker, &[]), [one("0", 1)]);

        assert_eq!(a.acknowledge(&mut broker, &[(0, 0, REJECT)]), 0);
        broker.advance(Span::seconds(3));

        let socket = broker.connect();
        for topic in ["dlq.g", "other"] {
            assert!(broker.values(socket, topic, 0).is_empty(), "{topic}");
        }
        assert_eq!(broker.start_and_lag(), (1, 0), "{topic}");
    }
}

/// Rejects records of these sizes at once, and returns the size of each dead letter's value. Each
/// record must get one letter, in order.
fn copied_sizes(sizes: &[usize], limit: &str, before_rejection: fn(&mut Broker)) -> Vec<usize> {
    let (mut broker, mut a) = start(2);
    let configs = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("max.message.bytes", limit),
    ];
    broker.create_topic_with("dlq.g", 1, &configs);
    set(&mut broker, "errors.deadletterqueue.topic.name", "dlq.g");
    set(
        &mut broker,
        "errors.deadletterqueue.copy.record.enable",
        "true",
    );
    let values = Vec::from_iter(sizes.iter().map(|size| "v".repeat(*size)));
    produce(
        &mut broker,
        &Vec::from_iter(values.iter().map(String::as_str)),
    );
    let mut acquired = 0;
    for _ in 0..3 {
        acquired += a.values(&mut broker, &[]).len();
    }
    assert_eq!(acquired, sizes.len());
    before_rejection(&mut broker);

    let last = sizes.len() as i64 - 1;
    assert_eq!(a.acknowledge(&mut broker, &[(0, last, REJECT)]), 0);
    broker.advance(Span::seconds(3));

    assert_eq!(broker.start_and_lag(), (last + 1, 0));
    let (values, headers): (Vec<_>, Vec<_>) = letters(&mut broker).into_iter().unzip();
    assert_eq!(headers, Vec::from_iter((0..=last).map(rejected)));
    Vec::from_iter(values.iter().map(|it| it.as_ref().map_or(0, Vec::len)))
}

#[test]
fn dead_letters_that_are_too_large_for_one_batch_keep_their_values() {
    let sizes = [&[10_000; 20][..], &[900_000]].concat();

    assert_eq!(copied_sizes(&sizes, "1048588", |_| {}), sizes);
    assert_eq!(copied_sizes(&[1; 50], "1000", |_| {}), [1; 50]);
}

#[test]
fn only_a_dead_letter_that_is_too_large_alone_lacks_its_value() {
    let copied = copied_sizes(&[900, 900, 900, 5_000, 5_000, 900], "2500", |_| {});

    assert_eq!(copied, [900, 900, 900, 0, 0, 900]);
}

#[test]
fn the_dead_letters_after_a_deleted_record_keep_their_values() {
    let copied = copied_sizes(&[5, 6, 7], "1048588", |broker| {
        let partition = DeleteRecordsPartition::default().with_offset(1);
        let topic = DeleteRecordsTopic::default().with_name(name("t"));
        let request = DeleteRecordsRequest::default().with_timeout_ms(30_000);
        let request = request.with_topics(vec![topic.with_partitions(vec![partition])]);
        let socket = broker.connect();
        let response = broker.call(socket, &request, 2);
        assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
    });

    assert_eq!(copied, [0, 6, 7]);
}

#[test]
fn a_dead_letter_from_the_end_of_a_batch_that_decompresses_to_20_mib_keeps_its_value() {
    let (mut broker, mut a) = start(1);
    enable_dlq(&mut broker);
    let copies = "errors.deadletterqueue.copy.record.enable";
    set(&mut broker, copies, "true");
    let (large, mut batch) = (vec![0; 1 << 20], BatchBuilder::new().codec(Codec::Zstd));
    for _ in 0..20 {
        batch = batch.value(0, &large);
    }
    let request = produce_of("t", 0, -1, batch.value(0, b"last").build());
    broker.call(a.socket, &request, 9);
    assert_eq!(a.values(&mut broker, &[]).len(), 21);

    assert_eq!(a.acknowledge(&mut broker, &[(20, 20, REJECT)]), 0);
    broker.advance(Span::seconds(3));

    let expected = (Some(b"last".to_vec()), rejected(20));
    assert_eq!(letters(&mut broker), [expected]);
}
