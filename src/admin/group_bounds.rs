//! Broker configs that limit per-group overrides of share groups and control dead-letter topics.
//! The limits for consumer groups are in `broker_table`.
//!
//! Names, types, defaults and ranges match Apache Kafka 4.4.

use thalweg_log::config_table::Bounds::Between;
use thalweg_log::config_table::ConfigKind::{Boolean, Int, String};

use super::broker_key::{BrokerKey, key};

/// The broker keys for share group limits and dead-letter topics, sorted by name.
pub const GROUP_BOUNDS: &[BrokerKey] = &[
    key(
        "errors.deadletterqueue.auto.create.topics.enable",
        Boolean,
        "false",
    )
    .dynamic()
    .doc("Create a share group's dead-letter topic if it does not exist."),
    key("errors.deadletterqueue.topic.name.prefix", String, "dlq.")
        .dynamic()
        .doc("The required name prefix of dead-letter topics; empty: any name."),
    key("group.share.max.delivery.count.limit", Int, "10")
        .bounds(Between(5, 25))
        .doc("The highest delivery limit that can be set for a single share group."),
    key("group.share.max.heartbeat.interval.ms", Int, "15000")
        .at_least(1)
        .doc("The longest heartbeat interval that can be set for a single share group."),
    key("group.share.max.partition.max.record.locks", Int, "4000")
        .bounds(Between(2_000, 10_000))
        .doc("The most records in flight that can be set for a single share group."),
    key("group.share.max.record.lock.duration.ms", Int, "60000")
        .bounds(Between(30_000, 3_600_000))
        .doc("The longest lock that can be set for a single share group."),
    key("group.share.max.session.timeout.ms", Int, "60000")
        .at_least(1)
        .doc("The maximum session timeout that can be set for a share group."),
    key("group.share.min.delivery.count.limit", Int, "2")
        .bounds(Between(2, 5))
        .doc("The lowest delivery limit that can be set for a single share group."),
    key("group.share.min.heartbeat.interval.ms", Int, "5000")
        .at_least(1)
        .doc("The shortest heartbeat interval that can be set for a single share group."),
    key("group.share.min.partition.max.record.locks", Int, "100")
        .bounds(Between(100, 2_000))
        .doc("The fewest records in flight that can be set for a single share group."),
    key("group.share.min.record.lock.duration.ms", Int, "15000")
        .bounds(Between(1_000, 30_000))
        .doc("The shortest lock that can be set for a single share group."),
    key("group.share.min.session.timeout.ms", Int, "45000")
        .at_least(1)
        .doc("The minimum session timeout that can be set for a share group."),
];
