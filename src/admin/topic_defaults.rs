//! Broker configs that provide the defaults of topic configs.
//!
//! Names, types, defaults and ranges match Apache Kafka 4.4, except for
//! `log.flush.interval.messages` and Thalweg's `compression.validation.enable`.

use thalweg_log::config_table::{Bounds, ConfigKind, RECORD_BYTES_MAX};

use super::broker_key::{BrokerKey, key};

use Bounds::{Between, Fraction, OneOf, SomeOf};
use ConfigKind::{Boolean, Double, Int, List, Long, String};

const INT_MAX: i64 = i32::MAX as i64;

/// The broker keys for topic defaults, sorted by name. `ConfigKey::broker_name` links each to its
/// topic key, and `InForce::topic_defaults` converts units such as hours.
pub const TOPIC_DEFAULTS: &[BrokerKey] = &[
    key(
        "compression.gzip.level",
        Int,
        "The level at which the broker compresses with gzip; -1: the usual one, 6.",
    )
    .default("-1")
    .bounds(Bounds::Level(1, 9))
    .dynamic(),
    key(
        "compression.lz4.level",
        Int,
        "The level at which Kafka compresses with lz4. Here there is only one, the fastest.",
    )
    .default("9")
    .bounds(Between(1, 17))
    .dynamic()
    .without_effect(),
    key(
        "compression.type",
        String,
        "The codec in which batches are stored: those that come in another one are converted. \
         'producer': as they came.",
    )
    .default("producer")
    .bounds(OneOf(&[
        "uncompressed",
        "zstd",
        "lz4",
        "snappy",
        "gzip",
        "producer",
    ]))
    .dynamic(),
    key(
        "compression.validation.enable",
        Boolean,
        "Decompress every batch and check its records before it is acknowledged, as Kafka does.",
    )
    .default("false")
    .dynamic(),
    key(
        "compression.zstd.level",
        Int,
        "The level at which the broker compresses with zstd.",
    )
    .default("3")
    .bounds(Between(-131_072, 22))
    .dynamic(),
    key(
        "log.cleaner.delete.retention.ms",
        Long,
        "How long a compacted topic keeps tombstones.",
    )
    .default("86400000")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "log.cleaner.max.compaction.lag.ms",
        Long,
        "The longest that a record stays out of reach of compaction.",
    )
    .default("9223372036854775807")
    .bounds(Between(1, i64::MAX))
    .dynamic(),
    key(
        "log.cleaner.min.cleanable.ratio",
        Double,
        "The part of a log that must be uncompacted before compaction runs.",
    )
    .default("0.5")
    .bounds(Fraction)
    .dynamic(),
    key(
        "log.cleaner.min.compaction.lag.ms",
        Long,
        "The shortest time that a record stays uncompacted.",
    )
    .default("0")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "log.cleanup.policy",
        List,
        "What happens to old records of topics: delete, compact, or both.",
    )
    .default("delete")
    .bounds(SomeOf(&["compact", "delete"]))
    .dynamic(),
    key(
        "log.flush.interval.messages",
        Long,
        "1: acknowledged when flushed. More: acknowledged when written, and every so-many-th \
         record of a partition when flushed. Kafka's default is never.",
    )
    .default("1")
    .bounds(Between(1, i64::MAX))
    .dynamic(),
    key(
        "log.flush.interval.ms",
        Long,
        "If set: records are acknowledged when written, which survives a crash but not a power \
         cut, and flushed after this time, at most one second.",
    )
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "log.index.interval.bytes",
        Int,
        "How densely Kafka indexes a segment.",
    )
    .default("4096")
    .bounds(Between(0, INT_MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.index.size.max.bytes",
        Int,
        "The size of Kafka's index files.",
    )
    .default("10485760")
    .bounds(Between(4, INT_MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.local.retention.bytes",
        Long,
        "Bytes that stay local with tiered storage.",
    )
    .default("-2")
    .bounds(Between(-2, i64::MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.local.retention.ms",
        Long,
        "How long records stay local with tiered storage.",
    )
    .default("-2")
    .bounds(Between(-2, i64::MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.message.timestamp.after.max.ms",
        Long,
        "How far a record's time may lie ahead of the broker's clock.",
    )
    .default("3600000")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "log.message.timestamp.before.max.ms",
        Long,
        "How far a record's time may lie behind the broker's clock.",
    )
    .default("9223372036854775807")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "log.message.timestamp.type",
        String,
        "Whose clock gives records their time: the producer's or the broker's.",
    )
    .default("CreateTime")
    .bounds(OneOf(&["CreateTime", "LogAppendTime"]))
    .dynamic(),
    key(
        "log.preallocate",
        Boolean,
        "Whether Kafka allocates segment files ahead. The journal always does.",
    )
    .default("false")
    .dynamic()
    .without_effect(),
    key(
        "log.remote.copy.lag.bytes",
        Long,
        "Bytes behind a segment before tiered storage copies it.",
    )
    .default("-1")
    .bounds(Between(-1, i64::MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.remote.copy.lag.ms",
        Long,
        "How old a segment is before tiered storage copies it.",
    )
    .default("0")
    .bounds(Between(-1, i64::MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.retention.bytes",
        Long,
        "The maximum bytes that a partition retains; -1: no limit.",
    )
    .default("-1")
    .dynamic(),
    key(
        "log.retention.hours",
        Int,
        "How long records are kept, if no smaller unit is set; -1: for ever.",
    )
    .default("168")
    .bounds(Between(-1, INT_MAX)),
    key(
        "log.retention.minutes",
        Int,
        "How long records are kept, if log.retention.ms is not set; -1: for ever.",
    )
    .bounds(Between(-1, INT_MAX)),
    key(
        "log.retention.ms",
        Long,
        "How long records are kept; -1: for ever.",
    )
    .bounds(Between(-1, i64::MAX))
    .dynamic(),
    key("log.roll.hours", Int, "As log.roll.ms, if that is not set.")
        .default("168")
        .bounds(Between(1, INT_MAX)),
    key(
        "log.roll.jitter.hours",
        Int,
        "Spreads the times at which Kafka begins new segments.",
    )
    .default("0")
    .bounds(Between(0, INT_MAX))
    .without_effect(),
    key(
        "log.roll.jitter.ms",
        Long,
        "Spreads the times at which Kafka begins new segments.",
    )
    .bounds(Between(0, i64::MAX))
    .dynamic()
    .without_effect(),
    key(
        "log.roll.ms",
        Long,
        "The longest that records of compacted topics wait before they count as dirty.",
    )
    .bounds(Between(1, i64::MAX))
    .dynamic(),
    key(
        "log.segment.bytes",
        Int,
        "Records of compacted topics count as dirty once a partition has so many bytes of them, or \
         after log.roll.ms.",
    )
    .default("1073741824")
    .bounds(Between(1048576, INT_MAX))
    .dynamic(),
    key(
        "log.segment.delete.delay.ms",
        Long,
        "How long Kafka keeps a file before deleting it.",
    )
    .default("60000")
    .bounds(Between(0, i64::MAX))
    .dynamic()
    .without_effect(),
    key(
        "max.decompressed.message.bytes",
        Int,
        "The largest record, in bytes, once decompressed: only the default is possible.",
    )
    .default("2147483639")
    .bounds(Between(1, RECORD_BYTES_MAX))
    .dynamic(),
    key(
        "message.max.bytes",
        Int,
        "The largest record batch of topics.",
    )
    .default("1048588")
    .bounds(Between(0, INT_MAX))
    .dynamic(),
    key(
        "min.insync.replicas",
        Int,
        "The replicas that must have a record before it is committed; never more than there are. \
         Not set: 2 from three nodes on. Holds for existing topics too.",
    )
    .default("1")
    .bounds(Between(1, INT_MAX))
    .dynamic(),
    key(
        "unclean.leader.election.enable",
        Boolean,
        "Whether a replica that is out of sync may lead.",
    )
    .default("false")
    .dynamic()
    .without_effect(),
];
