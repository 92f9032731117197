use bytes::Bytes;

use crate::batch::*;

const BYTES_MAX: usize = 4 << 20;

/// Builds a batch with keys, headers, nulls and out-of-order timestamps.
fn sample(codec: Codec) -> BatchBuilder {
    let mut builder = BatchBuilder::new().codec(codec).producer(77, 3, 4_000);
    let headers: [(&str, Option<&[u8]>); 2] = [("a", Some(b"1")), ("b", None)];
    for number in 0..2_000_i64 {
        let value = format!("value {number} ").repeat(5);
        builder.push(NewRecord {
            timestamp: 1_760_000_000_000 + number % 1_500,
            key: (number % 3 > 0).then_some(b"key"),
            value: (number % 7 > 0).then_some(value.as_bytes()),
            headers: &headers[..(number % 3) as usize],
        });
    }
    builder
}

fn checked(bytes: &Bytes) -> CheckedBatch {
    check_produced(bytes).expect("a good batch")
}

fn recoded(batch: &CheckedBatch, to: impl Into<Compression>) -> Result<CheckedBatch, Flaw> {
    recode(batch, to.into(), BYTES_MAX, &mut 0)
}

fn all(batch: &CheckedBatch) -> Vec<Record> {
    let read = records(&batch.bytes, BYTES_MAX).expect("a batch");
    read.map(|record| record.expect("a record")).collect()
}

#[test]
fn recompression_changes_only_codec_length_and_crc() {
    for from in Codec::ALL {
        let original = checked(&sample(from).build());
        for to in Codec::ALL {
            let stored = recoded(&original, to).expect("it can be converted");

            let again = checked(&stored.bytes);
            assert_eq!((again.header, again.codec), (stored.header, to), "{from:?}");
            let expected = BatchHeader {
                batch_length: stored.header.batch_length,
                crc: stored.header.crc,
                attributes: to.bits(),
                ..original.header
            };
            assert_eq!(stored.header, expected, "{from:?} to {to:?}");
            assert_eq!(all(&stored), all(&original), "{from:?} to {to:?}");
        }
    }
}

#[test]
fn a_higher_level_makes_a_smaller_batch() {
    let original = checked(&sample(Codec::None).build());
    let size = |codec, level| {
        let stored = recoded(&original, Compression { codec, level }).expect("a level");
        assert_eq!(all(&stored).len(), 2_000, "{codec:?} {level}");
        stored.bytes.len()
    };

    assert!(size(Codec::Gzip, 9) < size(Codec::Gzip, 1));
    assert_eq!(size(Codec::Gzip, -1), size(Codec::Gzip, 6));
    assert!(size(Codec::Zstd, 22) < size(Codec::Zstd, 1));
    assert!(size(Codec::Zstd, 1) < size(Codec::Zstd, -131_072));
    assert_eq!(size(Codec::Zstd, 0), size(Codec::Zstd, 3));
}

#[test]
fn the_attributes_besides_the_codec_stay() {
    let original = checked(&sample(Codec::Gzip).transactional().build());

    let stored = recoded(&original, Codec::Zstd).expect("it can be converted");

    assert!(stored.header.is_transactional());
    assert_eq!(stored.header.codec(), Some(Codec::Zstd));
}

#[test]
fn the_max_timestamp_is_recomputed_from_the_records() {
    let mut wrong = checked(&sample(Codec::Lz4).build());
    let right = wrong.header.max_timestamp;
    wrong.header.max_timestamp = 5;

    let stored = recoded(&wrong, Codec::Gzip).expect("it can be converted");

    assert_eq!(stored.header.max_timestamp, right);
}

#[test]
fn malformed_records_are_not_recompressed() {
    for codec in Codec::ALL {
        let good = checked(&sample(codec).build());
        let mut more = good.clone();
        more.header.count += 1;
        assert_eq!(
            recoded(&more, Codec::Zstd).expect_err("one is missing"),
            Flaw::Malformed { record: 2_000 },
            "{codec:?}"
        );

        let mut garbage = good.bytes.to_vec();
        garbage[BATCH_HEADER_BYTES..].fill(0x5C);
        let garbage = CheckedBatch {
            bytes: garbage.into(),
            ..good
        };
        assert!(recoded(&garbage, Codec::Zstd).is_err(), "{codec:?}");
    }
}

#[test]
fn decompression_stops_at_the_size_limit() {
    let zeros = vec![0; 3 * BYTES_MAX];
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let bomb = BatchBuilder::new().codec(codec).value(0, &zeros).build();
        let mut cost = 0;

        let refused = recode(&checked(&bomb), Codec::None.into(), BYTES_MAX, &mut cost);

        assert_eq!(refused.expect_err("a bomb"), Flaw::TooLarge, "{codec:?}");
        assert!((BYTES_MAX..2 * BYTES_MAX).contains(&cost), "{cost}");
    }
}

#[test]
fn a_zstd_batch_is_read_under_the_highest_limit() {
    let read =
        crate::batch::records(&sample(Codec::Zstd).build(), usize::MAX).expect("it is valid");

    let expected = all(&checked(&sample(Codec::None).build())).len();
    assert_eq!(read.filter(Result::is_ok).count(), expected);
}
