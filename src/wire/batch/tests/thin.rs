//! Tests of record filtering for compaction.

use bytes::Bytes;

use crate::batch::{
    BatchBuilder, BatchError, BatchHeader, Codec, NewRecord, Record, RecordView, Thinned, bare,
    look_at_records, records, thin,
};

const MAX: usize = 1 << 20;

/// Records with keys 0 to 9 at offsets from 100 on; the last is a tombstone.
fn batch(codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new().codec(codec).base_offset(100);
    for number in 0..10_u8 {
        builder.push(NewRecord {
            timestamp: 5_000 + i64::from(number) * 7,
            key: Some(&[number]),
            value: (number < 9).then_some(&[number; 40]),
            headers: &[("from", Some(b"here")), ("empty", None)],
        });
    }
    builder.producer(7, 2, 30).build()
}

fn all(batch: &Bytes) -> Vec<Record> {
    let walk = records(batch, MAX).expect("a batch");
    walk.collect::<Result<_, _>>().expect("whole records")
}

#[test]
fn retained_records_are_unchanged_under_every_codec() {
    for codec in Codec::ALL {
        let batch = batch(codec);
        let is_odd = |offset: i64| offset % 2 == 1;

        let thinned =
            thin(&batch, MAX, 9_000, |record| is_odd(record.offset)).expect("a whole batch");

        let Thinned::Fewer(fewer) = thinned else {
            panic!("{thinned:?}");
        };
        let mut expected = all(&batch);
        expected.retain(|record| is_odd(record.offset));
        assert_eq!(all(&fewer), expected);
        let (before, after) = (
            BatchHeader::parse(&batch).expect("a header"),
            BatchHeader::parse(&fewer).expect("a header"),
        );
        assert_eq!(after.codec(), Some(codec));
        assert_eq!(after.last_offset(), 109);
        assert_eq!((after.count, after.max_timestamp), (5, 5_063));
        assert_eq!(after.last_sequence(), before.last_sequence());
        assert_eq!(after.removal_ms(), Some(9_000), "a tombstone is left");
        assert_eq!(after.crc, crate::batch::header::batch_crc(&fewer));
    }
}

#[test]
fn the_delete_horizon_is_set_only_once() {
    let batch = batch(Codec::None);
    let marked = match thin(&batch, MAX, 9_000, |_| true) {
        Ok(Thinned::Fewer(marked)) => marked,
        other => panic!("{other:?}"),
    };

    let later = thin(&marked, MAX, 99_000, |_| true);
    let without = thin(&marked, MAX, 99_000, |record| record.has_value);

    assert_eq!(all(&marked), all(&batch));
    assert_eq!(later, Ok(Thinned::Same));
    let Ok(Thinned::Fewer(without)) = without else {
        panic!("{without:?}");
    };
    assert_eq!(all(&without), all(&batch)[..9]);
}

#[test]
fn an_emptied_batch_keeps_its_header() {
    let batch = batch(Codec::Zstd);

    assert_eq!(thin(&batch, MAX, 9_000, |_| false), Ok(Thinned::Empty));
    let bare = bare(&batch).expect("a header");

    let header = BatchHeader::parse(&bare).expect("a header");
    assert_eq!(all(&bare), []);
    assert_eq!((header.last_offset(), header.last_sequence()), (109, 39));
    assert_eq!(header.codec(), Some(Codec::None));
}

#[test]
fn a_record_view_matches_the_decoded_record() {
    let seen = |record: &RecordView<'_>| {
        let key = record.key.map(Bytes::copy_from_slice);
        (record.offset, record.timestamp, key, record.has_value)
    };
    for codec in Codec::ALL {
        let batch = batch(codec);
        let mut found = Vec::new();

        let outcome = look_at_records(&batch, MAX, |record| found.push(seen(record)));

        assert_eq!(outcome, Ok(()));
        let copies = all(&batch).into_iter();
        let copies = copies.map(|it| (it.offset, it.timestamp, it.key, it.value.is_some()));
        assert_eq!(found, copies.collect::<Vec<_>>(), "{codec:?}");
    }
}

#[test]
fn a_malformed_record_is_an_error_and_those_before_it_are_seen() {
    let whole = batch(Codec::None);
    let walk = |batch: &Bytes, bytes_max| {
        let mut count = 0;
        let outcome = look_at_records(batch, bytes_max, |_| count += 1);
        (count, outcome)
    };
    // The last record's number of headers, 2, becomes 1.
    let mut corrupt = whole.to_vec();
    let at = corrupt.len() - b"\x04\x08from\x08here\x0aempty\x01".len();
    assert_eq!(corrupt[at], 4);
    corrupt[at] = 2;

    assert_eq!(
        walk(&corrupt.into(), MAX),
        (9, Err(BatchError::RecordMalformed))
    );
    assert_eq!(walk(&whole, MAX), (10, Ok(())));
    assert_eq!(
        walk(&whole, 100),
        (1, Err(BatchError::TooLarge { limit: 100 }))
    );
}
