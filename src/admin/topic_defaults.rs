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
    topic_default("compression.gzip.level"),
    topic_default("compression.lz4.level"),
    topic_default("compression.type"),
    topic_default("compression.validation.enable").not_in_kafka(),
    topic_default("compression.zstd.level"),
    topic_default("log.cleaner.delete.retention.ms"),
    topic_default("log.cleaner.max.compaction.lag.ms"),
    topic_default("log.cleaner.min.cleanable.ratio"),
    topic_default("log.cleaner.min.compaction.lag.ms"),
    topic_default("log.cleanup.policy"),
    topic_default("log.flush.interval.messages"),
    topic_default("log.flush.interval.ms").without_default(),
    topic_default("log.index.interval.bytes"),
    topic_default("log.index.size.max.bytes"),
    topic_default("log.local.retention.bytes"),
    topic_default("log.local.retention.ms"),
    topic_default("log.message.timestamp.after.max.ms"),
    topic_default("log.message.timestamp.before.max.ms"),
    topic_default("log.message.timestamp.type"),
    topic_default("log.preallocate"),
    topic_default("log.remote.copy.lag.bytes"),
    topic_default("log.remote.copy.lag.ms"),
    topic_default("log.retention.bytes").bounds(Any),
    key("log.retention.hours", Int, "168")
        .at_least(-1)
        .doc("How long records are kept, if no smaller unit is set; -1: for ever."),
    optional("log.retention.minutes", Int)
        .at_least(-1)
        .doc("How long records are kept, if log.retention.ms is not set; -1: for ever."),
    topic_default("log.retention.ms").without_default(),
    key("log.roll.hours", Int, "168")
        .at_least(1)
        .doc("As log.roll.ms, if that is not set."),
    key("log.roll.jitter.hours", Int, "0")
        .at_least(0)
        .without_effect()
        .doc("Spreads the times at which Kafka begins new segments."),
    topic_default("log.roll.jitter.ms").without_default(),
    topic_default("log.roll.ms").without_default(),
    topic_default("log.segment.bytes"),
    topic_default("log.segment.delete.delay.ms"),
    topic_default("max.decompressed.message.bytes"),
    topic_default("message.max.bytes"),
    topic_default("min.insync.replicas").doc(
        "The default of min.insync.replicas, also for existing topics. Not set: 2 from three nodes \
         on. A dynamic value for one broker applies to the partitions whose preferred leader it \
         is. Without a dynamic value the controller's file decides, so give all nodes the same.",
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
