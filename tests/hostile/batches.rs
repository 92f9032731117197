//! Tests that malformed record batches are rejected with Kafka's error codes and not appended.

use bytes::Bytes;
use thalweg_wire::batch::{BatchBuilder, BatchHeader, Codec};

use super::{CACHE_BYTES, Harness, MIB, reply_on};
use crate::support::client::{Received, now, produce_request};
use crate::support::{Client, TIMEOUT, batch_of, wait_for};

const CORRUPT: i16 = 2;
const TOO_LARGE: i16 = 10;
const INVALID_RECORD: i16 = 87;
const UNVALIDATED: [(&str, &str); 1] = [("compression.validation.enable", "false")];

/// Returns the batch with `change` applied to its header and the CRC recomputed.
pub fn changed(batch: &Bytes, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = BatchHeader::parse(batch).expect("a batch");
    change(&mut header);
    let mut bytes = header.encode().to_vec();
    bytes.extend(&batch[bytes.len()..]);
    update_crc(&mut bytes);
    Bytes::from(bytes)
}

/// Recomputes the CRC of a batch in place.
pub fn update_crc(bytes: &mut [u8]) {
    if bytes.len() > 21 {
        let sum = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&sum.to_be_bytes());
    }
}

type Change = fn(&mut BatchHeader);

/// Invalid batch headers, as (label, Kafka's error code, mutation).
const BAD_HEADERS: &[(&str, i16, Change)] = &[
    ("a length beyond the end", CORRUPT, |h| h.batch_length += 1),
    ("a huge length", CORRUPT, |h| h.batch_length = i32::MAX),
    ("a negative length", CORRUPT, |h| h.batch_length = -1),
    ("a length of nothing", CORRUPT, |h| h.batch_length = 0),
    ("a length too low", INVALID_RECORD, |h| h.batch_length -= 1),
    ("a count too high", INVALID_RECORD, |h| h.count += 1),
    ("a count too low", INVALID_RECORD, |h| h.count -= 1),
    ("a count of 0", INVALID_RECORD, |h| h.count = 0),
    ("a negative count", INVALID_RECORD, |h| h.count = i32::MIN),
    ("a wrong last delta", INVALID_RECORD, |h| {
        h.last_offset_delta = 7
    }),
    ("a last delta of -1", INVALID_RECORD, |h| {
        h.last_offset_delta = -1
    }),
    ("magic 0", INVALID_RECORD, |h| h.magic = 0),
    ("magic 1", INVALID_RECORD, |h| h.magic = 1),
    ("magic 9", CORRUPT, |h| h.magic = 9),
    ("magic -1", CORRUPT, |h| h.magic = -1),
    ("a producer without epoch", INVALID_RECORD, |h| {
        h.producer_id = 5
    }),
    ("a first time far ahead", 32, |h| h.base_timestamp <<= 4),
    ("codec 5", 76, |h| h.attributes |= 5),
    ("codec 7", 76, |h| h.attributes |= 7),
];

type ByteChange = fn(&mut [u8]);

/// Invalid uncompressed records, as (label, mutation). The three records follow the 61-byte header
/// and are 10, 10 and 12 bytes long.
const BAD_RECORDS: &[(&str, ByteChange)] = &[
    ("a record beyond the batch", |bytes| bytes[81] = 0x7e),
    ("a record of a negative length", |bytes| bytes[61] |= 1),
    ("a record too short for its value", |bytes| bytes[61] -= 2),
    ("the same offset twice", |bytes| bytes[74] = 0),
    ("a key longer than its record", |bytes| bytes[65] = 0x7e),
    ("a value longer than its record", |bytes| bytes[66] = 0x7e),
    ("a header that is not there", |bytes| bytes[70] = 2),
    ("a number of headers below 0", |bytes| bytes[70] = 1),
    ("one record fewer than counted", |bytes| {
        bytes[26] += 1;
        bytes[60] += 1;
    }),
    ("one record more than counted", |bytes| {
        bytes[26] -= 1;
        bytes[60] -= 1;
    }),
];

/// Returns other invalid batches, as (label, Kafka's error code, batch).
fn bad_batches() -> Vec<(&'static str, i16, Bytes)> {
    let good = batch_of(&[b"one", b"two", b"three"]);
    let mut wrong_crc = good.to_vec();
    wrong_crc[80] ^= 1;
    let twice = Bytes::from([&good[..], &good[..]].concat());
    let more = Bytes::from([&good[..], b"more"].concat());
    let one = || BatchBuilder::new().value(now(), b"x");
    let later = now() + 3_700_000;
    let future = BatchBuilder::new().value(later, b"later").build();
    let large = batch_of(&[&vec![7; 2 << 20]]);
    vec![
        ("a wrong sum", CORRUPT, Bytes::from(wrong_crc)),
        ("a control batch", INVALID_RECORD, one().control().build()),
        (
            "a transaction of nobody",
            INVALID_RECORD,
            one().transactional().build(),
        ),
        ("two batches", INVALID_RECORD, twice),
        ("bytes behind the batch", INVALID_RECORD, more),
        ("half a header", CORRUPT, good.slice(..30)),
        ("ten bytes", CORRUPT, good.slice(..10)),
        ("an empty record set", INVALID_RECORD, Bytes::new()),
        ("2 MiB in a batch", TOO_LARGE, large),
        ("a time an hour ahead", 32, future),
    ]
}

#[test]
fn malformed_batches_get_kafkas_error_codes_and_leave_the_log_unchanged() {
    let harness = Harness::start("hostile-batches");
    let mut client = harness.connect();
    client.create_topic("t", 1);
    assert_eq!(client.produce("t", 0, Some(batch_of(&[b"first"]))), (0, 0));

    let good = batch_of(&[b"one", b"two", b"three"]);
    let headers = BAD_HEADERS.iter();
    let headers = headers.map(|(what, code, corrupt)| (*what, *code, changed(&good, corrupt)));
    let records = BAD_RECORDS.iter().map(|(what, corrupt)| {
        let mut bytes = good.to_vec();
        corrupt(&mut bytes);
        update_crc(&mut bytes);
        (*what, INVALID_RECORD, Bytes::from(bytes))
    });
    for (what, code, batch) in headers.chain(records).chain(bad_batches()) {
        assert_eq!(client.produce("t", 0, Some(batch)).0, code, "{what}");
        assert_eq!(client.list_offset("t", 0, -1), (0, 1), "after {what}");
    }
    // Kafka itself never answers this one.
    assert_eq!(
        client.produce("t", 0, None).0,
        INVALID_RECORD,
        "a null record set"
    );
    for acks in [2, 7, -2, i16::MAX, i16::MIN] {
        let request = produce_request("t", 0, Some(batch_of(&[b"x"]))).with_acks(acks);
        let reply = client.call(&request, 9);
        let code = reply.responses[0].partition_responses[0].error_code;
        assert_eq!(code, 21, "acks {acks}");
    }
    assert_eq!(client.produce("t", 0, Some(batch_of(&[b"last"]))), (0, 1));
    let expected = [
        (0, Bytes::from_static(b"first")),
        (1, Bytes::from_static(b"last")),
    ];
    assert_eq!(client.read_all("t", 0), expected);
    drop(client);

    harness.finish(32 * MIB);
}

#[test]
fn an_error_without_acknowledgement_closes_the_connection_as_kafka_does() {
    let harness = Harness::start("hostile-acks");
    let mut client = harness.connect();
    client.create_topic("t", 1);
    let silent = |batch| produce_request("t", 0, Some(batch)).with_acks(0);

    client.send(&silent(batch_of(&[b"good"])), 9);
    assert_eq!(
        client.list_offset("t", 0, -2).0,
        0,
        "no reply came before this one"
    );
    let corrupt = changed(&batch_of(&[b"bad"]), |header| header.count = 9);
    client.send(&silent(corrupt), 9);

    assert_eq!(client.receive(), Received::Closed);
    let mut client = harness.connect();
    // With acks=0 the record may not be durable yet.
    wait_for("the record without acknowledgement", || {
        (client.list_offset("t", 0, -1) == (0, 1)).then_some(())
    });
    assert_eq!(client.read_all("t", 0), [(0, Bytes::from_static(b"good"))]);
    drop(client);
    harness.finish(32 * MIB);
}

#[test]
fn a_decompression_bomb_is_stored_only_without_validation_and_its_search_by_time_stays_small() {
    const VALUE_BYTES: usize = 160 << 20;
    let harness = Harness::start("hostile-bomb");
    let mut client = harness.connect();
    let value = vec![0; VALUE_BYTES];
    client.create_topic("t", 1);
    let before = harness.growth();
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let topic = format!("{codec:?}");
        client.create_topic_with(&topic, 1, &UNVALIDATED);
        let (early, late) = (now() - 1_000, now());
        let bomb = BatchBuilder::new().codec(codec);
        let bomb = bomb.value(early, &value).value(late, b"behind it").build();
        let stored = bomb.len();
        assert!(stored < 1 << 20, "{codec:?}: {stored} bytes");
        assert_eq!(client.produce("t", 0, Some(bomb.clone())).0, TOO_LARGE);
        assert_eq!(client.produce(&topic, 0, Some(bomb)), (0, 0));

        check_search(&mut client, &topic, late);

        let fetched = client.fetch(&topic, 0, 0);
        assert_eq!(
            (fetched.code, fetched.records.len()),
            (0, stored),
            "as it came"
        );
    }
    let rise = harness.growth().saturating_sub(before);
    println!("memory rose by {} KiB", rise >> 10);
    assert!(
        rise < CACHE_BYTES + 32 * MIB,
        "{rise} bytes for a search in a bomb of {VALUE_BYTES}"
    );
    drop(client);

    harness.finish(64 * MIB);
}

/// Checks that a timestamp lookup responds promptly. An error or the batch's base offset is
/// acceptable.
fn check_search(client: &mut Client, topic: &str, time: i64) {
    let started = std::time::Instant::now();
    let (code, offset) = client.list_offset(topic, 0, time);
    let took = started.elapsed();

    println!("{topic}: code {code}, offset {offset} after {took:?}");
    assert!(code != 0 || (0..=1).contains(&offset), "offset {offset}");
    assert!(took < TIMEOUT / 3, "{took:?}");
}

#[test]
fn invalid_compressed_data_is_rejected_or_without_validation_stored_safely() {
    let harness = Harness::start("hostile-codec");
    let mut client = harness.connect();
    client.create_topic_with("t", 1, &UNVALIDATED);
    client.create_topic("strict", 1);
    let good = BatchBuilder::new()
        .value(now() - 50, b"a")
        .value(now(), b"b")
        .build();
    for codec in 1..=4 {
        let garbage = changed(&good, |header| header.attributes |= codec);
        let refused = client.produce("strict", 0, Some(garbage.clone())).0;
        assert_eq!(refused, INVALID_RECORD, "codec {codec}");
        // The broker does not decompress what it stores here; a reader finds out.
        assert_eq!(client.produce("t", 0, Some(garbage)).0, 0, "codec {codec}");
        let (code, offset) = client.list_offset("t", 0, now() - 1);
        println!("codec {codec}: code {code}, offset {offset}");
        assert!(client.try_metadata().is_ok(), "codec {codec}");
    }
    assert_eq!(client.list_offset("strict", 0, -1), (0, 0));
    client.send(&produce_request("t", 0, Some(good)), 9);
    reply_on(&mut client, "a produce after the garbage");
    drop(client);
    harness.finish(32 * MIB);
}
