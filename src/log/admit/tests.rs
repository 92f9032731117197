use bytes::Bytes;

use super::*;
use crate::config::Overrides;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{BatchBuilder, Codec, NewRecord, check_produced, records};

const NOW: WallMs = WallMs(1_000_000_000_000);
const UNVALIDATED: (&str, &str) = ("compression.validation.enable", "false");

fn config(overrides: &[(&str, &str)]) -> TopicConfig {
    let pair = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
    let overrides: Overrides = overrides.iter().map(pair).collect();
    TopicConfig::from_overrides(&overrides).expect("a valid configuration")
}

fn checked(builder: BatchBuilder) -> CheckedBatch {
    check_produced(&builder.build()).expect("a valid batch")
}

fn batch_at(times: &[i64]) -> CheckedBatch {
    let add = |builder: BatchBuilder, time: &i64| builder.value(*time, b"value");
    checked(times.iter().fold(BatchBuilder::new(), add))
}

fn keyed(key: Option<&[u8]>, codec: Codec) -> CheckedBatch {
    let record = NewRecord {
        timestamp: NOW.0,
        key,
        ..NewRecord::default()
    };
    checked(BatchBuilder::new().codec(codec).record(record))
}

/// Validates a batch in a single call.
fn admit(
    config: &TopicConfig,
    batch: &CheckedBatch,
    now: WallMs,
    walked: &mut usize,
) -> Result<(), LogError> {
    let mut work = Decompression::default();
    let admitted = super::admit(config, batch, &mut None, now, &mut work);
    *walked += work.walked;
    admitted.map(drop)
}

/// Validates a batch and assigns it an offset and leader epoch.
fn appended(config: &TopicConfig, batch: &CheckedBatch) -> Stamped {
    let latest = super::admit(config, batch, &mut None, NOW, &mut Decompression::default())
        .expect("a good batch");
    let latest = latest.expect("one turn is enough");
    let position = (Offset(1_234), LeaderEpoch(5));
    Stamped::new(config, batch, position, NOW, latest)
}

fn refused_time(overrides: &[(&str, &str)], times: &[i64]) -> Option<i64> {
    match admit(&config(overrides), &batch_at(times), NOW, &mut 0) {
        Ok(()) => None,
        Err(LogError::InvalidTimestamp { time, .. }) => Some(time),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn a_batch_of_exactly_max_message_bytes_is_taken_and_one_byte_more_is_not() {
    let batch = batch_at(&[NOW.0]);
    let bytes = batch.bytes.len() as u64;

    let exact = config(&[("max.message.bytes", &bytes.to_string())]);
    assert_eq!(admit(&exact, &batch, NOW, &mut 0), Ok(()));
    let max = bytes - 1;
    let less = config(&[("max.message.bytes", &max.to_string())]);
    assert_eq!(
        admit(&less, &batch, NOW, &mut 0),
        Err(LogError::TooLarge { bytes, max })
    );
}

#[test]
fn a_time_more_than_an_hour_ahead_is_refused_and_any_past_time_taken_by_default() {
    let hour = 3_600_000;

    assert_eq!(refused_time(&[], &[NOW.0 + hour]), None);
    assert_eq!(
        refused_time(&[], &[NOW.0 + hour + 1]),
        Some(NOW.0 + hour + 1)
    );
    assert_eq!(refused_time(&[], &[0]), None);
    assert_eq!(refused_time(&[], &[-1]), None);
}

#[test]
fn with_a_bound_on_the_past_every_record_counts_not_only_the_first() {
    let bound = [("message.timestamp.before.max.ms", "1000")];

    assert_eq!(refused_time(&bound, &[NOW.0 - 1_000]), None);
    let times = [NOW.0, NOW.0 - 1_001, NOW.0];
    assert_eq!(refused_time(&bound, &times), Some(NOW.0 - 1_001));
}

#[test]
fn a_timestamp_error_names_the_record_and_the_allowed_range() {
    let bounds = [
        ("message.timestamp.before.max.ms", "1000"),
        ("message.timestamp.after.max.ms", "500"),
    ];
    let refused = |overrides: &[(&str, &str)], times: &[i64]| {
        admit(&config(overrides), &batch_at(times), NOW, &mut 0).expect_err("a refusal")
    };
    let expected = |record, time, earliest| LogError::InvalidTimestamp {
        record: Some(record),
        time,
        earliest,
        latest: NOW.0 + 500,
    };

    let (late, early) = (NOW.0 + 501, NOW.0 - 1_001);
    assert_eq!(refused(&bounds[1..], &[1, late, 2]), expected(1, late, 0));
    let earliest = NOW.0 - 1_000;
    assert_eq!(
        refused(&bounds, &[NOW.0, NOW.0, early]),
        expected(2, early, earliest)
    );
}

#[test]
fn log_append_time_skips_validation_of_producer_timestamps() {
    let stamping = [("message.timestamp.type", "LogAppendTime")];

    assert_eq!(refused_time(&stamping, &[NOW.0 * 2]), None);
}

#[test]
fn a_produced_batch_with_the_log_append_time_flag_is_rejected() {
    let mut batch = batch_at(&[NOW.0]);
    batch.header.attributes |= LOG_APPEND_TIME_BIT;

    let refused = admit(&config(&[]), &batch, NOW, &mut 0);
    assert_eq!(refused, Err(LogError::ClaimsAppendTime));
}

#[test]
fn a_compacted_topic_takes_no_record_without_a_key_compressed_or_not() {
    let compacted = config(&[("cleanup.policy", "compact")]);

    for codec in Codec::ALL {
        assert_eq!(
            admit(&compacted, &keyed(Some(b"k"), codec), NOW, &mut 0),
            Ok(())
        );
        let refused = admit(&compacted, &keyed(None, codec), NOW, &mut 0);
        assert_eq!(refused, Err(LogError::NoKey { record: 0 }), "{codec:?}");
    }
    assert_eq!(
        admit(&config(&[]), &keyed(None, Codec::None), NOW, &mut 0),
        Ok(())
    );
}

#[test]
fn a_large_batch_is_validated_incrementally_and_once_per_configuration() {
    let compacted = config(&[("cleanup.policy", "compact")]);
    let changed = config(&[("cleanup.policy", "compact,delete")]);
    let record = NewRecord {
        timestamp: NOW.0,
        key: Some(b"k"),
        value: Some(&[0; 3 << 20]),
        headers: &[],
    };
    let batch = checked(BatchBuilder::new().codec(Codec::Gzip).record(record));
    let mut check = None;
    let mut calls = |config: &TopicConfig| {
        let mut admit = || {
            super::admit(
                config,
                &batch,
                &mut check,
                NOW,
                &mut Decompression::default(),
            )
        };
        (1..100).find(|_| matches!(admit(), Ok(Some(_))))
    };

    assert_eq!(calls(&compacted), Some(4));
    assert_eq!(calls(&compacted), Some(1), "the journal may have been busy");
    assert_eq!(calls(&changed), Some(4));
}

/// Returns the batch as stored in the journal.
fn stored(stamped: &Stamped, batch: &CheckedBatch) -> Bytes {
    [stamped.head(), stamped.body(batch)].concat().into()
}

#[test]
fn a_stored_batch_has_its_offset_epoch_create_time_and_a_valid_crc() {
    let batch = checked(BatchBuilder::new().producer(9, 2, 40).value(NOW.0, b"v"));

    let stamped = appended(&config(&[]), &batch);

    let stored = check_produced(&stored(&stamped, &batch)).expect("a valid batch");
    assert_eq!(stored.header.base_offset, 1_234);
    assert_eq!(stored.header.leader_epoch, 5);
    assert_eq!(stored.header.max_timestamp, NOW.0);
    assert_eq!(stamped.body_sum(), crc::crc32c(stamped.body(&batch)));
    assert_eq!(stamped.append_time(), -1);
}

#[test]
fn a_log_append_time_batch_has_the_broker_time_and_valid_checksums() {
    let stamping = config(&[("message.timestamp.type", "LogAppendTime")]);
    let batch = checked(BatchBuilder::new().value(17, b"one").value(18, b"two"));

    let stamped = appended(&stamping, &batch);

    let stored = stored(&stamped, &batch);
    let header = check_produced(&stored).expect("a valid batch").header;
    assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!((header.base_offset, header.leader_epoch), (1_234, 5));
    assert_eq!(
        (header.max_timestamp, stamped.append_time()),
        (NOW.0, NOW.0)
    );
    assert_eq!(stamped.body_sum(), crc::crc32c(stamped.body(&batch)));
    let times = records(&stored, 1_000).expect("records");
    assert!(times.flatten().all(|record| record.timestamp == NOW.0));
}

/// Builds a batch with `time` as its header's `max_timestamp`, and a matching CRC.
fn with_max_timestamp(builder: BatchBuilder, time: i64) -> CheckedBatch {
    let mut batch = checked(builder);
    let header = &mut batch.header;
    header.state_time(&batch.bytes, time, TimestampType::CreateTime);
    batch.bytes = [&header.encode()[..], &batch.bytes[BATCH_HEADER_BYTES..]]
        .concat()
        .into();
    check_produced(&batch.bytes).expect("its sum is right")
}

#[test]
fn a_batch_is_indexed_by_its_largest_record_timestamp_despite_a_wrong_header() {
    let old = NOW.0 - 200_000_000_000;
    for codec in Codec::ALL {
        let records = || {
            let builder = BatchBuilder::new().codec(codec);
            builder
                .value(old, b"old")
                .value(NOW.0, b"new")
                .value(old, b"old")
        };
        // kafkajs uses the largest explicit timestamp, kafka-go the last record's, and Sarama none.
        for stated in [old, -1, NOW.0 * 2] {
            let batch = with_max_timestamp(records(), stated);

            let stamped = appended(&config(&[]), &batch);

            assert_eq!(stamped.time_max(), NOW.0, "{codec:?}, {stated}");
            let stored = check_produced(&stored(&stamped, &batch)).expect("a valid batch");
            assert_eq!(stored.header.max_timestamp, NOW.0, "as Kafka corrects it");
            assert_eq!(stored.header.timestamp_type(), TimestampType::CreateTime);
            assert_eq!(stamped.body_sum(), crc::crc32c(stamped.body(&batch)));
        }
    }
}

#[test]
fn records_without_timestamps_are_indexed_by_append_time() {
    for codec in Codec::ALL {
        let batch = checked(BatchBuilder::new().codec(codec).value(-1, b"v"));

        let stamped = appended(&config(&[]), &batch);

        assert_eq!(
            (stamped.time_max(), stamped.header.max_timestamp),
            (NOW.0, -1)
        );
    }
}

#[test]
fn without_validation_batches_are_decompressed_only_for_an_old_timestamp() {
    let cost = |overrides: &[(&str, &str)], time| {
        let mut walked = 0;
        let batch = checked(BatchBuilder::new().codec(Codec::Lz4).value(time, b"v"));
        admit(&config(overrides), &batch, NOW, &mut walked).expect("a good batch");
        walked
    };
    let stamping = [UNVALIDATED, ("message.timestamp.type", "LogAppendTime")];

    assert!(cost(&[], NOW.0) > 0);
    assert_eq!(cost(&[UNVALIDATED], NOW.0), 0);
    assert_eq!(cost(&[UNVALIDATED], NOW.0 - STATED_TIME_AGE_MS_MAX), 0);
    assert!(cost(&[UNVALIDATED], NOW.0 - STATED_TIME_AGE_MS_MAX - 1) > 0);
    assert_eq!(cost(&stamping, 5), 0);
}

#[test]
fn a_validated_batch_is_decompressed_again_only_for_a_constraint_that_was_not_proved() {
    let check = |overrides: &[(&str, &str)], key, time: i64| {
        let record = NewRecord {
            timestamp: time,
            key: Some(b"key"),
            ..NewRecord::default()
        };
        let mut batch = checked(BatchBuilder::new().codec(Codec::Lz4).record(record));
        let wanted = Wanted {
            key,
            ..Wanted::ANYTHING
        };
        let mut walk = start_walk(&batch, wanted, 1 << 20).expect("a decoder");
        assert_eq!(walk.walk_until(&batch, usize::MAX), Ok(true));
        batch.validated = walk.validated();
        let mut walked = 0;
        let is_admitted = admit(&config(overrides), &batch, NOW, &mut walked).is_ok();
        (is_admitted, walked > 0)
    };
    let compacted = [("cleanup.policy", "compact")];
    let recent = [("message.timestamp.before.max.ms", "5")];

    assert_eq!(check(&[], false, NOW.0), (true, false));
    assert_eq!(check(&compacted, true, NOW.0), (true, false));
    assert_eq!(check(&compacted, false, NOW.0), (true, true));
    assert_eq!(check(&[], false, NOW.0 * 2), (false, true));
    assert_eq!(check(&recent, false, NOW.0 - 6), (false, true));
}

#[test]
fn a_batch_too_large_to_decompress_is_refused_or_without_validation_uses_append_time() {
    let value = vec![0; BATCH_BYTES_MAX.as_usize() + 1];
    let batch = checked(BatchBuilder::new().codec(Codec::Zstd).value(5, &value));
    let admit = |config: &TopicConfig| {
        let mut check = None;
        let mut calls = (0..1_000).map(|_| {
            super::admit(
                config,
                &batch,
                &mut check,
                NOW,
                &mut Decompression::default(),
            )
        });
        calls.find(|outcome| *outcome != Ok(None))
    };

    let latest = admit(&config(&[UNVALIDATED])).expect("an end");
    let latest = latest.expect("a good batch");
    let latest = latest.expect("all were walked");
    let position = (Offset(0), LeaderEpoch(0));
    let stamped = Stamped::new(&config(&[]), &batch, position, NOW, latest);
    assert_eq!(
        (stamped.time_max(), stamped.header.max_timestamp),
        (NOW.0, 5)
    );

    let strict = admit(&config(&[]));
    let max = BATCH_BYTES_MAX.0;
    assert_eq!(strict, Some(Err(LogError::TooLargeInside { max })));
}

#[test]
fn a_note_preserves_the_producer_and_append_time_for_recovery() {
    let batch = checked(
        BatchBuilder::new()
            .producer(i64::MAX, 32_000, i32::MAX)
            .value(5, b"v"),
    );
    let claim = claim_of(&batch.header);
    let stamping = config(&[("message.timestamp.type", "LogAppendTime")]);

    let plain = appended(&config(&[]), &batch);
    let stamped = appended(&stamping, &batch);

    assert!(claim.is_some());
    let read = |of: &Stamped| decode_note(&of.note(), 1, of.time_max());
    let expected = |claim, append_time, role| BatchMetadata {
        claim,
        append_time,
        role,
    };
    assert_eq!(read(&plain), expected(claim, -1, Role::Plain));
    assert_eq!(read(&stamped), expected(claim, NOW.0, Role::Plain));
    let anonymous = appended(&config(&[]), &batch_at(&[5]));
    assert_eq!(read(&anonymous), expected(None, -1, Role::Plain));
}
