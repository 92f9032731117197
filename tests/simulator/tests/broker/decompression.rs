//! The lowered limit on decompression of a broker with little memory.

use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{Codec, NewRecord};
use thalweg_wire::codes::CLEANUP_HOLDS;
use thalweg_wire::messages::DescribeClusterRequest;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

const TIME: i64 = 1_760_000_000_000;
const MIB: usize = 1 << 20;

fn small_broker() -> Broker {
    Broker::start_with(1, |config| {
        config.defaults.memory.decompressed = ByteCount::mib(4)
    })
}

/// Builds a batch of one record with a value of `bytes` zeros, or of a tombstone.
fn keyed(codec: Codec, key: &[u8], bytes: Option<usize>) -> Bytes {
    let value = bytes.map(|bytes| vec![0; bytes]);
    let record = NewRecord {
        timestamp: TIME,
        key: Some(key),
        value: value.as_deref(),
        headers: &[],
    };
    BatchBuilder::new().codec(codec).record(record).build()
}

/// Returns the batch with another body, which need not be valid beyond its first bytes.
fn with_body(batch: &Bytes, body: &[u8]) -> Bytes {
    let mut batch = [&batch[..61], body].concat();
    let length = batch.len() as u32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = thalweg_base::crc::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// Returns a small uncompressed batch as one zstd block, in a frame with the header that Java's
/// producer writes at level 22. It states a window of 128 MiB.
fn at_level_22(plain: Bytes) -> Bytes {
    const LAST_RAW_BLOCK: u32 = 1;
    let records = &plain[61..];
    let block = (((records.len() as u32) << 3) | LAST_RAW_BLOCK).to_le_bytes();
    let frame = [b"\x28\xb5\x2f\xfd\0\x88", &block[..3], records].concat();
    with_body(&keyed(Codec::Zstd, b"k", None), &frame)
}

fn produce(broker: &mut Broker, topic: &str, batch: Bytes) -> i16 {
    let socket = broker.connect();
    let response = broker.call(socket, &produce_of(topic, 0, -1, batch), 9);
    response.responses[0].partition_responses[0].error_code
}

fn has_large_batch_hold(broker: &mut Broker) -> bool {
    let socket = broker.connect();
    let tags = [(CLEANUP_HOLDS, Bytes::new())].into();
    let request = DescribeClusterRequest::default().with_unknown_tagged_fields(tags);
    let json = &broker.call(socket, &request, 1).unknown_tagged_fields[&CLEANUP_HOLDS];
    let holds: serde_json::Map<_, _> = serde_json::from_slice(json).expect("an object");
    holds.contains_key("large_batch")
}

#[test]
fn a_batch_beyond_the_limit_is_refused_only_if_it_must_be_in_memory() {
    let mut broker = small_broker();
    broker.create_topic("plain", 1);
    broker.create_topic_with("off", 1, &[("compression.validation.enable", "false")]);
    broker.create_topic_with("converted", 1, &[("compression.type", "lz4")]);
    broker.create_topic_with("compacted", 1, &[("cleanup.policy", "compact")]);
    let (zstd, snappy) = (
        keyed(Codec::Zstd, b"k", None),
        keyed(Codec::Snappy, b"k", None),
    );
    let too_large = ErrorCode::MessageTooLarge.code();
    let unreadable = [0, too_large, too_large, too_large];
    for (batch, expected) in [
        (keyed(Codec::Zstd, b"k", Some(3 * MIB)), [0; 4]),
        (
            keyed(Codec::Zstd, b"k", Some(5 * MIB)),
            [0, 0, too_large, too_large],
        ),
        (at_level_22(keyed(Codec::None, b"k", Some(10))), [0; 4]),
        // A single segment of 16 MiB, and a raw block of 6 MiB.
        (
            with_body(&zstd, b"\x28\xb5\x2f\xfd\xa0\0\0\0\x01\x08\0\0x"),
            unreadable,
        ),
        (
            with_body(&snappy, &[&b"\x80\x80\x80\x03"[..], &[0; MIB / 2]].concat()),
            unreadable,
        ),
    ] {
        let topics = ["off", "plain", "converted", "compacted"];

        let errors = topics.map(|topic| produce(&mut broker, topic, batch.clone()));

        assert_eq!(errors, expected);
    }
}

#[test]
fn compaction_keeps_a_batch_beyond_the_limit_and_the_tombstone_of_its_key() {
    let mut broker = small_broker();
    let soon = [
        ("max.compaction.lag.ms", "1000"),
        ("delete.retention.ms", "0"),
    ];
    broker.create_topic_with("t", 1, &soon);
    assert_eq!(
        produce(&mut broker, "t", keyed(Codec::Zstd, b"k", Some(5 * MIB))),
        0
    );
    broker.edit(
        configs::TOPIC,
        "t",
        &[("cleanup.policy", configs::SET, Some("compact"))],
    );
    assert_eq!(produce(&mut broker, "t", keyed(Codec::None, b"k", None)), 0);

    for round in 1..=3 {
        assert_eq!(
            produce(&mut broker, "t", keyed(Codec::None, b"other", Some(round))),
            0
        );
        broker.advance(Span::seconds(700));
    }

    let socket = broker.connect();
    let values = |broker: &mut Broker, offset| {
        let response = broker.call(socket, &fetch_of(&[("t", 0, offset)], 0, 0), 11);
        let values = values_in(response.responses[0].partitions[0].records.as_ref());
        Vec::from_iter(values.iter().map(Vec::len))
    };
    assert_eq!(values(&mut broker, 0)[..2], [5 * MIB, 0]);
    assert_eq!(values(&mut broker, 2), [3]);
    assert!(has_large_batch_hold(&mut broker));

    let policy = [("cleanup.policy", configs::SET, Some("delete"))];
    broker.edit(configs::TOPIC, "t", &policy);
    broker.advance(Span::seconds(20));
    assert!(!has_large_batch_hold(&mut broker));
}

#[test]
fn a_search_by_time_beyond_the_limit_returns_the_start_of_a_zstd_batch() {
    let mut broker = small_broker();
    let socket = broker.connect();
    for (codec, expected) in [(Codec::Zstd, 0), (Codec::Gzip, 1)] {
        broker.create_topic(codec.name(), 1);
        let batch = BatchBuilder::new()
            .codec(codec)
            .value(TIME, &vec![0; 5 * MIB]);
        assert_eq!(
            produce(
                &mut broker,
                codec.name(),
                batch.value(TIME + 1, b"x").build()
            ),
            0
        );
        let partition = ListOffsetsPartition::default().with_timestamp(TIME + 1);
        let topic = ListOffsetsTopic::default().with_name(name(codec.name()));
        let request = ListOffsetsRequest::default().with_replica_id((-1).into());
        let request = request.with_topics(vec![topic.with_partitions(vec![partition])]);

        let response = broker.call(socket, &request, 5);

        assert_eq!(
            response.topics[0].partitions[0].offset, expected,
            "{codec:?}"
        );
    }
}
