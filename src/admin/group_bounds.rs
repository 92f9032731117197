//! Broker configs that limit per-group overrides of share groups and control dead-letter topics.
//! The limits for consumer groups are in `broker_table`.
//!
//! Names, types, defaults and ranges match Apache Kafka 4.4.

use thalweg_log::config_table::{Bounds, ConfigKind};

use super::broker_key::{BrokerKey, key};

use Bounds::Between;
use ConfigKind::{Boolean, Int, String};

const INT_MAX: i64 = i32::MAX as i64;

/// The broker keys for share group limits and dead-letter topics, sorted by name.
pub const GROUP_BOUNDS: &[BrokerKey] = &[
    key(
        "errors.deadletterqueue.auto.create.topics.enable",
        Boolean,
        "Create topics for dead letters of share groups that do not exist.",
    )
    .default("false")
    .dynamic(),
    key(
        "errors.deadletterqueue.topic.name.prefix",
        String,
        "The required name prefix of dead-letter topics; empty: any name.",
    )
    .default("dlq.")
    .dynamic(),
    key(
        "group.share.max.delivery.count.limit",
        Int,
        "The highest delivery limit that can be set for a single share group.",
    )
    .default("10")
    .bounds(Between(5, 25)),
    key(
        "group.share.max.heartbeat.interval.ms",
        Int,
        "The longest heartbeat interval that can be set for a single share group.",
    )
    .default("15000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.share.max.partition.max.record.locks",
        Int,
        "The most records in flight that can be set for a single share group.",
    )
    .default("4000")
    .bounds(Between(2_000, 10_000)),
    key(
        "group.share.max.record.lock.duration.ms",
        Int,
        "The longest lock that can be set for a single share group.",
    )
    .default("60000")
    .bounds(Between(30_000, 3_600_000)),
    key(
        "group.share.max.session.timeout.ms",
        Int,
        "The maximum session timeout that can be set for a share group.",
    )
    .default("60000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.share.min.delivery.count.limit",
        Int,
        "The lowest delivery limit that can be set for a single share group.",
    )
    .default("2")
    .bounds(Between(2, 5)),
    key(
        "group.share.min.heartbeat.interval.ms",
        Int,
        "The shortest heartbeat interval that can be set for a single share group.",
    )
    .default("5000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.share.min.partition.max.record.locks",
        Int,
        "The fewest records in flight that can be set for a single share group.",
    )
    .default("100")
    .bounds(Between(100, 2_000)),
    key(
        "group.share.min.record.lock.duration.ms",
        Int,
        "The shortest lock that can be set for a single share group.",
    )
    .default("15000")
    .bounds(Between(1_000, 30_000)),
    key(
        "group.share.min.session.timeout.ms",
        Int,
        "The minimum session timeout that can be set for a share group.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
];
