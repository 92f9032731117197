//! Broker configs that provide the defaults of topic configs.
//!
//! Names, types, defaults and ranges match Apache Kafka 4.4, except for
//! `log.flush.interval.messages` and Thalweg's `compression.validation.enable`.

use thalweg_log::config_table::Bounds::Any;
use thalweg_log::config_table::ConfigKind::Int;
use thalweg_log::config_table::TOPIC_CONFIGS;

use super::broker_key::{BrokerKey, key, optional};

/// The broker keys for topic defaults, sorted by name. `ConfigKey::broker_name` links each to its
/// topic key, and `InForce::topic_defaults` converts units such as hours.
pub const TOPIC_DEFAULTS: &[BrokerKey] = &[
    topic_default("compression.gzip.level")
        .doc("The level at which the broker compresses with gzip; -1: the usual one, 6."),
    topic_default("compression.lz4.level"),
    topic_default("compression.type").doc(
        "The codec in which batches are stored: those that come in another one are converted. \
         'producer': as they came.",
    ),
    topic_default("compression.validation.enable").doc(
        "Decompress every batch and check its records before it is acknowledged, as Kafka does.",
    ),
    topic_default("compression.zstd.level")
        .doc("The level at which the broker compresses with zstd."),
    topic_default("log.cleaner.delete.retention.ms"),
    topic_default("log.cleaner.max.compaction.lag.ms")
        .doc("The longest that a record stays out of reach of compaction."),
    topic_default("log.cleaner.min.cleanable.ratio"),
    topic_default("log.cleaner.min.compaction.lag.ms"),
    topic_default("log.cleanup.policy")
        .doc("What happens to old records of topics: delete, compact, or both."),
    topic_default("log.flush.interval.messages").doc(
        "1: acknowledged when flushed. More: acknowledged when written, and every so-many-th \
         record of a partition when flushed. Kafka's default is never.",
    ),
    topic_default("log.flush.interval.ms")
        .without_default()
        .doc(
            "If set: records are acknowledged when written, which survives a crash but not a \
             power cut, and flushed after this time, at most one second.",
        ),
    topic_default("log.index.interval.bytes").doc("How densely Kafka indexes a segment."),
    topic_default("log.index.size.max.bytes"),
    topic_default("log.local.retention.bytes").doc("Bytes that stay local with tiered storage."),
    topic_default("log.local.retention.ms").doc("How long records stay local with tiered storage."),
    topic_default("log.message.timestamp.after.max.ms"),
    topic_default("log.message.timestamp.before.max.ms"),
    topic_default("log.message.timestamp.type")
        .doc("Whose clock gives records their time: the producer's or the broker's."),
    topic_default("log.preallocate"),
    topic_default("log.remote.copy.lag.bytes"),
    topic_default("log.remote.copy.lag.ms"),
    topic_default("log.retention.bytes")
        .bounds(Any)
        .doc("The maximum bytes that a partition retains; -1: no limit."),
    key("log.retention.hours", Int, "168")
        .at_least(-1)
        .doc("How long records are kept, if no smaller unit is set; -1: for ever."),
    optional("log.retention.minutes", Int)
        .at_least(-1)
        .doc("How long records are kept, if log.retention.ms is not set; -1: for ever."),
    topic_default("log.retention.ms")
        .without_default()
        .doc("How long records are kept; -1: for ever."),
    key("log.roll.hours", Int, "168")
        .at_least(1)
        .doc("As log.roll.ms, if that is not set."),
    key("log.roll.jitter.hours", Int, "0")
        .at_least(0)
        .without_effect()
        .doc("Spreads the times at which Kafka begins new segments."),
    topic_default("log.roll.jitter.ms")
        .without_default()
        .doc("Spreads the times at which Kafka begins new segments."),
    topic_default("log.roll.ms")
        .without_default()
        .doc("The longest that records of compacted topics wait before they count as dirty."),
    topic_default("log.segment.bytes").doc(
        "Records of compacted topics count as dirty once a partition has so many bytes of them, \
         or after log.roll.ms.",
    ),
    topic_default("log.segment.delete.delay.ms")
        .doc("How long Kafka keeps a file before deleting it."),
    topic_default("max.decompressed.message.bytes")
        .doc("The largest record, in bytes, once decompressed: only the default is possible."),
    topic_default("message.max.bytes").doc("The largest record batch of topics."),
    topic_default("min.insync.replicas").doc(
        "The replicas that must have a record before it is committed; never more than there are. \
         Not set: 2 from three nodes on. Holds for existing topics too.",
    ),
    topic_default("unclean.leader.election.enable"),
];

/// Defines the dynamic broker key `name` with the type, range, default and description of its topic
/// key. A name that is no topic key's `broker_name` does not compile.
const fn topic_default(name: &'static str) -> BrokerKey {
    let mut index = 0;
    // A const function cannot compare strings with `==`.
    while !TOPIC_CONFIGS[index].broker_name.eq_ignore_ascii_case(name) {
        index += 1;
    }
    let topic = &TOPIC_CONFIGS[index];
    BrokerKey {
        bounds: topic.bounds,
        acts: topic.acts,
        doc: topic.doc,
        ..key(name, topic.kind, topic.default).dynamic()
    }
}
