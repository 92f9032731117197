use bytes::Bytes;

use super::*;
use crate::RecordSizes;
use crate::batch_pool::BatchPool;
use crate::encoding::Encoding;
use crate::stamp::Writer;
use thalweg_base::ByteCount;
use thalweg_wire::batch::{BatchHeader, check_produced, records};
use thalweg_wire::partitioner::partition_of;

fn plan(sizes: &[(u64, u32)]) -> Plan {
    let sizes = sizes.iter().map(|it| (ByteCount(it.0), it.1));
    Plan {
        record_bytes: RecordSizes::Weighted(sizes.collect()),
        rate: Some(1),
        ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
    }
}

/// Encodes a batch of stream 8, which belongs to partition 2. Record `n` is due at `n` us.
fn encode(pool: &BatchPool<'_>, first: u64, count: u32) -> Bytes {
    let batch = BatchContent {
        stream: 8,
        first,
        count,
        due_us: &Vec::from_iter(0..count),
    };
    let mut out = Vec::new();
    let mut encoder = pool.encoder(Some(ProducerId { id: 7, epoch: 1 }));
    let size = encoder.push(&mut out, Encoding::Plain, batch);
    assert_eq!(out.len(), 4 + size.wire as usize);
    Bytes::from(out).slice(4..)
}

#[test]
fn a_batch_of_any_length_is_valid_and_has_stamps_and_the_keys_of_its_partition() {
    for (keys, compression) in [
        (Keys::None, Codec::None),
        (Keys::Zipf(500, crate::ZIPF_SKEW), Codec::None),
        (Keys::Uniform(500), Codec::Lz4),
    ] {
        let plan = Plan {
            keys,
            compression,
            ..plan(&[(20, 3), (63, 3), (64, 3), (1_000, 1)])
        };
        let spread = keys.spread(plan.partitions);
        let pool = BatchPool::new(&plan, spread.as_ref(), 100, Writer::random());
        for count in 1..=pool.records {
            let first = u64::from(count) << 30;

            let batch = encode(&pool, first, count);

            check_produced(&batch).unwrap();
            let found = Vec::from_iter(records(&batch, 1 << 20).unwrap().flatten());
            assert_eq!(found.len(), count as usize);
            for (index, record) in (0..).zip(found) {
                let expected = Stamp {
                    stream: 8,
                    position: pool.writer.mark(first + u64::from(index)),
                    due_us: index,
                };
                assert_eq!(Stamp::read_checked(&record.value.unwrap()), Some(expected));
                let partition = record.key.map(|it| partition_of(&it, 6));
                assert_eq!(partition, spread.as_ref().map(|_| 2));
            }
        }
    }
}

#[test]
fn batches_of_one_record_have_sizes_by_their_weights() {
    let plan = plan(&[(100, 9), (1_000, 1)]);
    let pool = BatchPool::new(&plan, None, u32::MAX, Writer::random());

    let long = (0..2_000).filter(|it| encode(&pool, *it, 1).len() > 1_000);

    assert!((100..300).contains(&long.count()));
}

#[test]
fn idempotent_sequence_numbers_count_records_and_wrap() {
    let plan = plan(&[(100, 1)]);
    let pool = BatchPool::new(&plan, None, 9, Writer::random());

    for (first, sequence) in [(0, 0), (27, 27), ((1 << 31) + 4, 4)] {
        let header = BatchHeader::parse(&encode(&pool, first, 9)).unwrap();

        assert_eq!((header.producer_id, header.base_sequence), (7, sequence));
    }
}

#[test]
fn a_batch_is_filled_up_to_its_limits_and_has_at_least_one_record() {
    let small = plan(&[(100, 1)]);
    let large = plan(&[(100_000, 1)]);

    let full = BatchPool::new(&small, None, u32::MAX, Writer::random());

    assert!((65_536 - 110..=65_536).contains(&full.batch_bytes));
    assert_eq!(BatchPool::new(&small, None, 3, Writer::random()).records, 3);
    assert_eq!(BatchPool::new(&large, None, 3, Writer::random()).records, 1);
}
