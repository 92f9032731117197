use bytes::Bytes;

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
    let mut header = batch.header;
    header.attributes = codec.bits();
    let packed = crate::batch::compress::compress(codec.into(), body).expect("memory");
    let bytes: Bytes = [&header.encode()[..], &packed].concat().into();
    header.batch_length = bytes.len() as i32 - 12;
    let bytes = [&header.encode()[..], &packed].concat().into();
    CheckedBatch {
        header,
        codec,
        bytes,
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
