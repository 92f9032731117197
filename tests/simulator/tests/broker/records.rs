//! Tests of batches whose header does not match their records.

use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, Codec, TimestampType};
use thalweg_wire::messages::ListOffsetsRequest;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::produce_response::PartitionProduceResponse;

const TIME: i64 = 1_760_000_000_000;
const YEARS_AGO: i64 = 1_600_000_000_000;

fn produce(broker: &mut Broker, topic: &str, batch: Bytes) -> PartitionProduceResponse {
    let socket = broker.connect();
    let response = broker.call(socket, &produce_of(topic, 0, -1, batch), 9);
    response.responses[0].partition_responses[0].clone()
}

fn offset_at(broker: &mut Broker, topic: &str, time: i64) -> i64 {
    let part = ListOffsetsPartition::default().with_timestamp(time);
    let topic = ListOffsetsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![part]);
    let request = ListOffsetsRequest::default().with_topics(vec![topic]);
    let socket = broker.connect();
    let found = broker.call(socket, &request, 5);
    assert_eq!(found.topics[0].partitions[0].error_code, 0);
    found.topics[0].partitions[0].offset
}

/// Returns the batch with its checksum recomputed.
fn with_checksum(mut bytes: Vec<u8>) -> Bytes {
    let checksum = thalweg_base::crc::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes.into()
}

/// As `max_timestamp`, kafkajs writes the largest explicit timestamp, although records without one
/// get the current time. kafka-go writes the last record's.
#[test]
fn new_records_under_an_old_max_timestamp_are_retained_and_found_by_time() {
    let mut broker = Broker::start(1);
    // A header that is wrong by a second is plausible, and would hide a record from searches.
    for (codec, old) in [
        (Codec::None, YEARS_AGO),
        (Codec::Gzip, TIME - 1_000),
        (Codec::Zstd, YEARS_AGO),
    ] {
        let topic = format!("{codec:?}");
        broker.create_topic(&topic, 1);
        let batch = BatchBuilder::new().codec(codec).value(old, b"old");
        let batch = batch.value(TIME, b"new").value(old, b"old").build();
        let mut header = BatchHeader::parse(&batch).expect("a batch");
        header.state_time(&batch, old, TimestampType::CreateTime);
        let stating = [&header.encode()[..], &batch[BATCH_HEADER_BYTES..]].concat();

        let produced = produce(&mut broker, &topic, stating.into());

        assert_eq!(
            (produced.error_code, produced.base_offset),
            (0, 0),
            "{codec:?}"
        );
        assert_eq!(offset_at(&mut broker, &topic, TIME), 1, "{codec:?}");
    }
    let old = BatchBuilder::new().value(YEARS_AGO, b"old").build();
    broker.create_topic("old", 1);
    produce(&mut broker, "old", old);

    broker.advance(Span::seconds(1_000));

    for topic in ["None", "Gzip", "Zstd"] {
        assert_eq!(offset_at(&mut broker, topic, -2), 0, "{topic}");
    }
    assert_eq!(offset_at(&mut broker, "old", -2), 1, "retention has run");
}

#[test]
fn malformed_records_are_rejected_with_their_index() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let good = BatchBuilder::new()
        .value(TIME, b"one")
        .value(TIME, b"two and more");
    let good = good.build();
    // The first record has 10 bytes: length, attributes, time, offset, no key, value, no headers.
    let [first, second] = [BATCH_HEADER_BYTES, BATCH_HEADER_BYTES + 10];
    let changed = |changes: &[(usize, u8)]| {
        let mut bytes = good.to_vec();
        changes.iter().for_each(|(at, byte)| bytes[*at] = *byte);
        with_checksum(bytes)
    };
    let mut longer = good.to_vec();
    longer.push(0);
    longer[11] += 1;
    let cases = [
        ("one record of two", 1, changed(&[(26, 0), (60, 1)])),
        ("three records of two", 2, changed(&[(26, 2), (60, 3)])),
        ("a length beyond the batch", 1, changed(&[(second, 126)])),
        ("a negative length", 0, changed(&[(first, 21)])),
        ("the same offset twice", 1, changed(&[(second + 3, 0)])),
        ("a key of -2 bytes", 0, changed(&[(first + 4, 3)])),
        ("a key beyond the record", 0, changed(&[(first + 4, 60)])),
        ("a value that ends too soon", 1, changed(&[(second + 5, 4)])),
        ("a header that is not there", 0, changed(&[(first + 9, 2)])),
        ("a byte behind the records", 2, with_checksum(longer)),
    ];

    for (what, record, batch) in cases {
        let produced = produce(&mut broker, "t", batch);

        assert_eq!(
            produced.error_code,
            ErrorCode::InvalidRecord.code(),
            "{what}"
        );
        let blamed = produced.record_errors.iter().map(|error| error.batch_index);
        assert_eq!(blamed.collect::<Vec<_>>(), [record], "{what}");
        assert_eq!(offset_at(&mut broker, "t", -1), 0, "{what}");
    }
    assert_eq!(produce(&mut broker, "t", good.clone()).error_code, 0);
}

#[test]
fn malformed_compressed_records_are_rejected_unless_validation_is_off() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    broker.create_topic_with("off", 1, &[("compression.validation.enable", "false")]);
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let good = BatchBuilder::new().codec(codec).value(TIME, b"one");
        let good = good.value(TIME, b"two").build();
        let mut garbage = good.to_vec();
        garbage[BATCH_HEADER_BYTES..].fill(0x5C);
        let counting = |count: u8| {
            let mut bytes = good.to_vec();
            (bytes[26], bytes[60]) = (count - 1, count);
            bytes
        };
        let mut cut = good[..good.len() - 1].to_vec();
        cut[11] -= 1;

        for batch in [garbage, counting(1), counting(10), cut].map(with_checksum) {
            let refused = produce(&mut broker, "t", batch.clone()).error_code;
            assert_eq!(refused, ErrorCode::InvalidRecord.code(), "{codec:?}");
            assert_eq!(produce(&mut broker, "off", batch).error_code, 0);
        }
        assert_eq!(produce(&mut broker, "t", good).error_code, 0);
    }
    assert_eq!(offset_at(&mut broker, "t", -1), 8);
}
