use super::*;
use crate::TOPIC_CONFIGS;
use thalweg_base::Span;
use thalweg_base::limits::UNFLUSHED_WAIT_MAX;

fn with(name: &str, value: &str) -> Result<TopicConfig, ConfigError> {
    let overrides = Overrides::from([(name.to_string(), value.to_string())]);
    TopicConfig::from_overrides(&overrides)
}

#[test]
fn every_default_of_the_table_is_valid_and_changes_nothing() {
    // A `flush.messages` of 1 overrides `flush.ms` only if it is set.
    for key in (TOPIC_CONFIGS.iter()).filter(|key| key.name != "flush.messages") {
        assert_eq!(
            with(key.name, key.default),
            Ok(TopicConfig::default()),
            "{key:?}"
        );
    }
}

#[test]
fn a_name_that_kafka_does_not_have_is_refused() {
    let name = "retention.hours".to_string();

    assert_eq!(with(&name, "1"), Err(ConfigError::UnknownName { name }));
}

#[test]
fn values_outside_their_bounds_or_of_another_type_are_refused() {
    for (name, value) in [
        ("retention.ms", "-2"),
        ("retention.ms", "a week"),
        ("retention.ms", "9223372036854775808"),
        ("max.message.bytes", "-1"),
        ("max.message.bytes", "2147483648"),
        ("segment.bytes", "1048575"),
        ("min.insync.replicas", "0"),
        ("cleanup.policy", "delete,shred"),
        ("message.timestamp.type", "createtime"),
        ("preallocate", "yes"),
        ("min.cleanable.dirty.ratio", "1.1"),
        ("compression.type", "brotli"),
        ("compression.zstd.level", "23"),
        ("compression.gzip.level", "0"),
        ("follower.replication.throttled.replicas", "0:1,2"),
    ] {
        let refused = matches!(with(name, value), Err(ConfigError::InvalidValue { .. }));
        assert!(refused, "{name}={value}");
    }
}

#[test]
fn unsupported_values_are_rejected_and_not_ignored() {
    let (name, value) = ("max.decompressed.message.bytes", "1000000");
    let refused = matches!(with(name, value), Err(ConfigError::NotSupported { .. }));
    assert!(refused, "{name}={value}");
}

#[test]
fn only_batches_of_another_codec_are_converted() {
    use Codec::{Gzip, Lz4, None as Plain, Snappy, Zstd};
    let cases = [
        ("producer", &[][..]),
        ("uncompressed", &[Gzip, Snappy, Lz4, Zstd]),
        ("gzip", &[Plain, Snappy, Lz4, Zstd]),
        ("snappy", &[Plain, Gzip, Lz4, Zstd]),
        ("lz4", &[Plain, Gzip, Snappy, Zstd]),
        ("zstd", &[Plain, Gzip, Snappy, Lz4]),
    ];

    for (value, converted) in cases {
        let config = with("compression.type", value).expect("one of Kafka's values");
        for codec in [Plain, Gzip, Snappy, Lz4, Zstd] {
            let expected = converted.contains(&codec);
            let found = config.conversion(codec).is_some();
            assert_eq!(found, expected, "{codec:?} to {value}");
        }
    }
}

#[test]
fn overrides_take_effect() {
    let cleanup = CleanupPolicy {
        delete: true,
        compact: true,
    };
    assert_eq!(
        with("cleanup.policy", "compact, delete").map(|c| c.cleanup),
        Ok(cleanup)
    );
    assert_eq!(with("retention.ms", "-1").map(|c| c.retention_ms), Ok(None));
    assert_eq!(
        with("retention.bytes", "5").map(|c| c.retention_bytes),
        Ok(Some(5))
    );
    assert_eq!(with("preallocate", "TRUE"), Ok(TopicConfig::default()));
}

#[test]
fn a_topic_with_no_cleanup_policy_keeps_everything_as_in_kafka() {
    let none = CleanupPolicy {
        delete: false,
        compact: false,
    };
    assert_eq!(with("cleanup.policy", "").map(|c| c.cleanup), Ok(none));
}

#[test]
fn throttled_replicas_are_all_or_a_list_of_pairs() {
    for value in ["", "*", "0:1", "0:1, 12:3"] {
        let set = with("leader.replication.throttled.replicas", value);
        assert_eq!(set, Ok(TopicConfig::default()), "{value}");
    }
}

#[test]
fn the_min_compaction_lag_may_not_exceed_the_max() {
    let set = |low: &str, high: &str| {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let low = pair("min.compaction.lag.ms", low);
        let high = pair("max.compaction.lag.ms", high);
        TopicConfig::from_overrides(&Overrides::from([low, high]))
    };

    assert!(matches!(set("10", "5"), Err(ConfigError::Crossed { .. })));
    assert!(set("5", "5").is_ok());
}

#[test]
fn acknowledging_before_the_flush_is_opt_in() {
    let within = |name, value| with(name, value).map(|config| config.flush_within(1));

    assert_eq!(TopicConfig::default().flush_within(1), None);
    assert_eq!(within("flush.messages", "1"), Ok(None));
    assert_eq!(within("flush.messages", "2"), Ok(Some(UNFLUSHED_WAIT_MAX)));
    assert_eq!(within("flush.ms", "20"), Ok(Some(Span::millis(20))));
    assert_eq!(within("flush.ms", "90000"), Ok(Some(UNFLUSHED_WAIT_MAX)));
}

#[test]
fn flush_ms_never_weakens_a_flush_messages_of_1_at_either_level() {
    let (each, by_time) = (("flush.messages", "1"), ("flush.ms", "1000"));
    for (broker, topic) in [(each, by_time), (by_time, each)] {
        let topic = Overrides::from([(topic.0.to_owned(), topic.1.to_owned())]);

        let config = with(broker.0, broker.1).and_then(|it| it.with(&topic));

        let within = config.map(|it| [0, 1].map(|unflushed| it.flush_within(unflushed)));
        assert_eq!(within, Ok([None, None]), "{topic:?}");
    }
    assert_eq!(with("flush.ms", "0").map(|it| it.flush_within(1)), Ok(None));
}

#[test]
fn every_nth_record_waits_for_a_flush_under_flush_messages() {
    let many = with("flush.messages", "100").expect("a configuration");

    assert_eq!(many.flush_within(99), Some(UNFLUSHED_WAIT_MAX));
    assert_eq!(many.flush_within(100), None);
    assert_eq!(
        with("flush.ms", "20").map(|c| c.flush_within(1 << 40)),
        Ok(Some(Span::millis(20)))
    );
}

#[test]
fn a_validation_error_states_the_valid_range() {
    let refused = with("retention.ms", "-2")
        .expect_err("a refusal")
        .to_string();

    assert!(
        refused.contains("retention.ms") && refused.contains("from -1 to"),
        "{refused}"
    );
}
