//! Tests that ListOffsets by timestamp considers only the records that survive compaction.

use std::cmp::Reverse;

use super::*;
use crate::OffsetSpec;

const LAG: (&str, &str) = ("max.compaction.lag.ms", "3600000");

/// Appends a batch of keys with their timestamps, counted from `BEGIN_MS`.
fn append(log: &mut Compacted, mut builder: BatchBuilder, records: &[(u64, u64)], bytes: usize) {
    for (key, time) in records {
        builder.push(NewRecord {
            timestamp: BEGIN_MS + *time as i64,
            key: Some(&key.to_le_bytes()),
            value: Some(&vec![0; bytes]),
            headers: &[],
        });
    }
    let batch = check_produced(&builder.build()).expect("a valid batch");
    log.world.append(&batch).expect("there is space");
    log.world.flush();
}

/// Returns the offset and timestamp of each record that a consumer gets.
fn remaining(world: &mut World) -> Vec<(i64, i64)> {
    let (mut remaining, mut from) = (Vec::new(), 0);
    while from < world.end(P) {
        for slice in world.read(from).expect("it can be read") {
            from = slice.head.end().0;
            if !slice.head.is_hole() {
                let all = records(&slice.payload, 1 << 20).expect("a batch");
                let all = all.map(|record| record.expect("whole"));
                remaining.extend(all.map(|record| (record.offset, record.timestamp)));
            }
        }
    }
    remaining
}

fn list(world: &mut World, spec: OffsetSpec) -> (i64, i64) {
    let found = world.list(spec);
    (found.offset, found.time)
}

#[test]
fn searches_agree_with_a_scan_of_the_remaining_records() {
    for seed in 0..18 {
        let mut random = Random::with_seed(seed);
        let mut log = Compacted::new(&[LAG]);
        let codecs: &[Codec] = match seed {
            0..12 => &[Codec::None],
            _ => &[
                Codec::Gzip,
                Codec::Snappy,
                Codec::Lz4,
                Codec::Zstd,
                Codec::None,
            ],
        };
        // Every third uncompressed log spans several segments.
        let bytes = if seed % 3 == 0 { 8_000 } else { 10 };
        for number in 0..60 {
            // Records of the keys that are overwritten most have the largest timestamps.
            let record = |_| match random.one_in(3) {
                true => (10 + random.below(1_000), random.below(30)),
                false if number < 59 => (0, random.below(60)),
                false => (0, 0),
            };
            let records: Vec<(u64, u64)> = (0..4).map(record).chain([(0, 0)]).collect();
            // The last batch of a producer stays even without records.
            let builder = if random.one_in(4) {
                BatchBuilder::new().producer(number, 0, 0)
            } else {
                BatchBuilder::new()
            };
            let codec = codecs[number as usize % codecs.len()];
            append(&mut log, builder.codec(codec), &records, bytes);
        }
        assert_eq!(log.compact_in_time(1).1, 300, "seed {seed}");
        if seed % 2 == 0 {
            log.restart(&[LAG]);
        }

        let world = &mut log.world;
        let remaining = remaining(world);
        for time in BEGIN_MS..=BEGIN_MS + 60 {
            let first = remaining.iter().find(|record| record.1 >= time);
            let expected = first.copied().unwrap_or((-1, -1));
            assert_eq!(list(world, OffsetSpec::Time(time)), expected, "seed {seed}");
        }
        let latest = remaining.iter().min_by_key(|record| Reverse(record.1));
        let found = list(world, OffsetSpec::MaxTimestamp);
        assert_eq!(Some(&found), latest, "seed {seed}");
        assert_eq!(list(world, OffsetSpec::Earliest).0, 0, "seed {seed}");
    }
}

#[test]
fn the_append_time_of_a_batch_without_records_finds_the_next_record() {
    let mut log = Compacted::new(&[LAG, ("message.timestamp.type", "LogAppendTime")]);
    let time = log.world.now.wall.0;
    let idempotent = BatchBuilder::new().producer(9, 0, 0);
    append(&mut log, idempotent, &[(1, 0), (2, 0)], 10);
    append(&mut log, BatchBuilder::new(), &[(1, 0), (2, 0)], 10);

    assert_eq!(log.compact_in_time(1).1, 4);

    assert_eq!(list(&mut log.world, OffsetSpec::Time(time)).0, 2);
    assert_eq!(list(&mut log.world, OffsetSpec::MaxTimestamp).0, 2);
    assert_eq!(list(&mut log.world, OffsetSpec::Earliest).0, 0);
}
