use std::io::Write;

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use crate::batch::walk::{Flaw, Walk, Wanted};
use crate::batch::{
    BATCH_HEADER_BYTES, BatchBuilder, CheckedBatch, Codec, NewRecord, check_produced,
};
use crate::batch::{Record, records};
use crate::cursor::Cursor;
use thalweg_base::random::Random;

const BYTES_MAX: usize = 8 << 20;
/// A timestamp range that avoids overflow, which `records` rejects.
const TIMES: [i64; 2] = [i64::MIN / 2, i64::MAX / 2];

/// Validates a batch in steps of `cost`, and returns its max timestamp.
fn walk(batch: &CheckedBatch, wanted: Wanted, cost: usize) -> Result<i64, Flaw> {
    let mut walk = Walk::new(batch, wanted, BYTES_MAX).expect("a codec that there is");
    for _ in 0..10_000_000 {
        if walk.walk_until(batch, walk.cost() + cost)? {
            return Ok(walk.latest());
        }
    }
    panic!("it does not end");
}

/// Replaces a batch's records with `body`, compressed with `codec`.
fn with_body(batch: &CheckedBatch, codec: Codec, body: &[u8]) -> CheckedBatch {
    let packed = crate::batch::compress::compress(codec.into(), body).expect("memory");
    with_packed(batch, codec, &packed)
}

fn with_packed(batch: &CheckedBatch, codec: Codec, packed: &[u8]) -> CheckedBatch {
    let mut header = batch.header;
    header.attributes = codec.bits();
    let bytes: Bytes = [&header.encode()[..], packed].concat().into();
    header.batch_length = bytes.len() as i32 - 12;
    let bytes = [&header.encode()[..], packed].concat().into();
    CheckedBatch {
        header,
        codec,
        bytes,
        validated: None,
    }
}

/// Reads a batch like a consumer. Returns the max timestamp if all records are valid and no data
/// trails.
fn read(batch: &CheckedBatch) -> Option<i64> {
    let all: Result<Vec<Record>, _> = records(&batch.bytes, BYTES_MAX).ok()?.collect();
    let all = all.ok()?;
    let in_order = (0..).zip(&all).all(|(at, record)| record.offset == at);
    let mut rest = Cursor::new(&batch.bytes[BATCH_HEADER_BYTES..]);
    for _ in &all {
        let length = rest.varint().ok()?;
        rest.take(length as usize).ok()?;
    }
    let in_time = all
        .iter()
        .all(|record| (TIMES[0]..=TIMES[1]).contains(&record.timestamp));
    let is_whole =
        in_order && in_time && all.len() == batch.header.count as usize && rest.remaining() == 0;
    let latest = all.iter().map(|record| record.timestamp).max()?;
    is_whole.then_some(latest.max(-1))
}

fn random_batch(random: &mut Random) -> CheckedBatch {
    let mut builder = BatchBuilder::new();
    let few_or_many = [3, 100, 5_000][random.below(3) as usize];
    let bytes = vec![7; 20_000];
    let spread = 1 << random.below(40);
    let mut last = None;
    for _ in 0..=random.below(few_or_many) {
        let mut piece =
            |max: u64| (!random.one_in(4)).then(|| &bytes[..random.below(max) as usize]);
        let (mut key, mut value) = (
            piece(70),
            piece(if few_or_many == 3 { 20_000 } else { 150 }),
        );
        let headers = [("header", piece(9)), ("", piece(90)), ("h", None)];
        let mut count = random.below(8).saturating_sub(4) as usize;
        // Most records have the same shape as the previous one.
        if let Some(last) = last.filter(|_| !random.one_in(30)) {
            (key, value, count) = last;
        }
        last = Some((key, value, count));
        builder.push(NewRecord {
            timestamp: 1_760_000_000_000 + random.below(spread) as i64 - spread as i64 / 2,
            key,
            value,
            headers: &headers[..count],
        });
    }
    check_produced(&builder.build()).expect("a valid batch")
}

#[test]
fn validation_accepts_exactly_what_a_consumer_can_read_under_every_codec() {
    let mut random = Random::for_fuzz("walk");
    let (mut taken, mut refused) = (0, 0);
    let wanted = Wanted {
        key: false,
        times: TIMES,
    };

    for run in 0..200 {
        let batch = random_batch(&mut random);
        let mut body = batch.bytes[BATCH_HEADER_BYTES..].to_vec();
        if run % 4 != 0 {
            let at = random.below(body.len() as u64) as usize;
            let until = (at + 300).min(body.len());
            let mut piece = body[at..until].to_vec();
            random.corrupt(&mut piece);
            body.splice(at..until, piece);
        }
        let plain = with_body(&batch, Codec::None, &body);
        let expected = read(&plain);

        let found = walk(&plain, wanted, usize::MAX / 2);

        assert_eq!(found.ok(), expected, "run {run}: {found:?}");
        for codec in Codec::ALL {
            let packed = with_body(&batch, codec, &body);
            let cost = [1, 1_000, 100_000][random.below(3) as usize];
            assert_eq!(walk(&packed, wanted, cost), found, "run {run}, {codec:?}");
        }
        taken += u32::from(expected.is_some());
        refused += u32::from(expected.is_none());
    }

    assert!(taken > 50 && refused > 50, "{taken} and {refused}");
}

#[test]
fn a_missing_key_or_invalid_timestamp_is_reported_with_the_record_index() {
    let keyed = |timestamp| NewRecord {
        timestamp,
        key: Some(b"key"),
        ..NewRecord::default()
    };
    for codec in Codec::ALL {
        let batch = BatchBuilder::new().codec(codec).record(keyed(100));
        let batch = batch.record(keyed(-1)).record(keyed(300)).value(200, b"");
        let batch = check_produced(&batch.build()).expect("a valid batch");
        let wanted = |key, times| walk(&batch, Wanted { key, times }, 1 << 20);

        assert_eq!(wanted(false, [100, 300]), Ok(300), "{codec:?}");
        assert_eq!(wanted(true, [100, 300]), Err(Flaw::NoKey { record: 3 }));
        let late = Flaw::Time {
            record: 2,
            time: 300,
        };
        assert_eq!(wanted(true, [100, 299]), Err(late));
        let early = Flaw::Time {
            record: 0,
            time: 100,
        };
        assert_eq!(wanted(false, [101, 300]), Err(early));
    }
}

#[test]
fn times_at_the_ends_of_their_range_are_compared_and_not_wrapped() {
    let batch = BatchBuilder::new().value(i64::MAX, b"").value(-1, b"");
    let batch = check_produced(&batch.build()).expect("a valid batch");
    let times = [0, i64::MAX - 1];

    let late = Flaw::Time {
        record: 0,
        time: i64::MAX,
    };
    assert_eq!(
        walk(&batch, Wanted { key: false, times }, 1 << 20),
        Err(late)
    );
    assert_eq!(walk(&batch, Wanted::ANYTHING, 1 << 20), Ok(i64::MAX));
}

#[test]
fn a_wrong_record_count_is_detected_under_every_codec() {
    for codec in Codec::ALL {
        let batch = BatchBuilder::new()
            .codec(codec)
            .value(5, b"a")
            .value(6, b"b");
        let batch = check_produced(&batch.build()).expect("a valid batch");
        for (count, record) in [(1, 1), (3, 2), (100_000, 2)] {
            let mut lying = batch.clone();
            lying.header.count = count;

            let found = walk(&lying, Wanted::ANYTHING, 1 << 20);

            assert_eq!(found, Err(Flaw::Malformed { record }), "{codec:?}: {count}");
        }
    }
}

/// Both records have a two-byte key length. The first is valid, and the second differs only in the
/// length's second byte.
#[test]
fn the_fast_path_checks_both_bytes_of_a_long_key_length() {
    let mut key = [0; 65];
    // These bytes could be misread as the length of a value that fills the record.
    key[..2].copy_from_slice(&[0x80, 0x01]);
    let record = NewRecord {
        timestamp: 1,
        key: Some(&key),
        ..NewRecord::default()
    };
    let batch = BatchBuilder::new().record(record).record(record);
    let batch = check_produced(&batch.build()).expect("a valid batch");
    let mut body = batch.bytes[BATCH_HEADER_BYTES..].to_vec();
    let second = body.len() / 2;
    body[second + 6] = 3;

    let corrupt = with_body(&batch, Codec::None, &body);

    assert_eq!(walk(&batch, Wanted::ANYTHING, 1 << 20), Ok(1));
    let malformed = Err(Flaw::Malformed { record: 1 });
    assert_eq!(walk(&corrupt, Wanted::ANYTHING, 1 << 20), malformed);
}

/// Two-byte headers cost more per byte than values do.
#[test]
fn a_record_of_very_many_headers_is_walked_in_steps() {
    let headers = vec![("", Some(&b""[..])); 300_000];
    for codec in [Codec::None, Codec::Lz4] {
        let batch = BatchBuilder::new()
            .codec(codec)
            .value(1, b"")
            .record(NewRecord {
                timestamp: 5,
                headers: &headers,
                ..NewRecord::default()
            });
        let batch = check_produced(&batch.build()).expect("a valid batch");
        let mut walk =
            Walk::new(&batch, Wanted::ANYTHING, BYTES_MAX).expect("a codec that there is");

        let steps =
            (1..1_000).find(|_| walk.walk_until(&batch, walk.cost() + (1 << 20)) == Ok(true));

        assert!(
            steps.is_some_and(|steps| steps >= 4),
            "{codec:?}: {steps:?}"
        );
        assert_eq!(walk.latest(), 5);
    }
}

#[test]
fn records_of_more_bytes_than_allowed_are_too_large() {
    for codec in Codec::ALL.into_iter().skip(1) {
        let batch = BatchBuilder::new().codec(codec);
        let batch = batch.value(1, &[0; 5 << 20]).value(2, &[0; 5 << 20]);
        let batch = check_produced(&batch.build()).expect("a valid batch");

        let found = walk(&batch, Wanted::ANYTHING, 1 << 20);

        assert_eq!(found, Err(Flaw::TooLarge), "{codec:?}");
    }
}

fn two_records(value_bytes: usize) -> CheckedBatch {
    let value = Vec::from_iter((0..value_bytes).map(|at| (at % 251) as u8));
    let batch = BatchBuilder::new().value(9, &value).value(5, b"last");
    check_produced(&batch.build()).expect("a valid batch")
}

fn lz4_frame(batch: &CheckedBatch, info: FrameInfo) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    let body = &batch.bytes[BATCH_HEADER_BYTES..];
    encoder.write_all(body).expect("memory");
    encoder.finish().expect("memory")
}

/// Consumers read a stream to its end, so they fail on these even if every record is there. Each
/// failure is followed by a valid batch, which gets the same buffer and context.
#[test]
fn compressed_data_that_is_cut_short_or_followed_by_more_is_invalid() {
    let batch = two_records(100);
    for codec in Codec::ALL.into_iter().skip(1) {
        let good = with_body(&batch, codec, &batch.bytes[BATCH_HEADER_BYTES..]);
        let packed = &good.bytes[BATCH_HEADER_BYTES..];
        let cut = (0..packed.len()).map(|length| packed[..length].to_vec());

        for broken in cut.chain([[packed, b"more"].concat()]) {
            let found = walk(
                &with_packed(&batch, codec, &broken),
                Wanted::ANYTHING,
                1 << 20,
            );

            assert!(found.is_err(), "{codec:?}: {} bytes", broken.len());
            assert_eq!(walk(&good, Wanted::ANYTHING, 1 << 20), Ok(9), "{codec:?}");
        }
    }
}

#[test]
fn lz4_frames_are_read_with_every_block_size_and_option() {
    let batch = two_records(1_200_000);
    let content = (batch.bytes.len() - BATCH_HEADER_BYTES) as u64;
    let sizes = [
        BlockSize::Max4MB,
        BlockSize::Max64KB,
        BlockSize::Max1MB,
        BlockSize::Max256KB,
    ];
    for (options, size) in (0..8).zip(sizes.into_iter().cycle()) {
        let info = FrameInfo::new()
            .block_size(size)
            .block_checksums(options & 1 != 0)
            .content_checksum(options & 2 != 0)
            .content_size((options & 4 != 0).then_some(content));

        let packed = with_packed(&batch, Codec::Lz4, &lz4_frame(&batch, info));

        let all = |it: &CheckedBatch| Vec::from_iter(records(&it.bytes, BYTES_MAX).unwrap());
        assert!(all(&packed) == all(&batch), "{options}");
        assert_eq!(walk(&packed, Wanted::ANYTHING, 1 << 20), Ok(9), "{options}");
    }
}

#[test]
fn an_lz4_frame_with_a_wrong_checksum_or_size_is_invalid() {
    let batch = two_records(100);
    let content = (batch.bytes.len() - BATCH_HEADER_BYTES) as u64;
    let info = FrameInfo::new()
        .block_checksums(true)
        .content_checksum(true);
    let frame = lz4_frame(&batch, info.content_size(Some(content)));
    let is_valid = |frame: &[u8]| {
        let packed = with_packed(&batch, Codec::Lz4, frame);
        Walk::new(&packed, Wanted::ANYTHING, BYTES_MAX)
            .is_ok_and(|mut walk| walk.walk_until(&packed, usize::MAX) == Ok(true))
    };

    assert!(is_valid(&frame));
    for at in 0..frame.len() {
        let mut changed = frame.clone();
        changed[at] ^= 1;
        assert!(!is_valid(&changed), "byte {at}");
    }
    for wrong in [content - 1, content + 1] {
        let mut changed = frame.clone();
        changed[6..14].copy_from_slice(&wrong.to_le_bytes());
        changed[14] = (twox_hash::XxHash32::oneshot(0, &changed[4..14]) >> 8) as u8;
        assert!(!is_valid(&changed), "a size of {wrong}");
    }
}

#[test]
fn an_lz4_frame_may_end_with_an_empty_block() {
    let batch = two_records(100);
    let frame = lz4_frame(&batch, FrameInfo::new());
    let frame = [&frame[..frame.len() - 4], b"\0\0\0\x80\0\0\0\0"].concat();

    let found = walk(
        &with_packed(&batch, Codec::Lz4, &frame),
        Wanted::ANYTHING,
        1 << 20,
    );

    assert_eq!(found, Ok(9));
}

#[test]
fn linked_lz4_blocks_are_invalid_as_in_kafka_but_stored_ones_are_read() {
    let batch = two_records(200_000);
    let info = FrameInfo::new().block_size(BlockSize::Max64KB);
    let frame = lz4_frame(&batch, info.block_mode(BlockMode::Linked));

    let linked = with_packed(&batch, Codec::Lz4, &frame);

    assert!(Walk::new(&linked, Wanted::ANYTHING, BYTES_MAX).is_err());
    assert_eq!(
        records(&linked.bytes, BYTES_MAX).unwrap().flatten().count(),
        2
    );
}
