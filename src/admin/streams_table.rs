//! Broker configs for streams groups (KIP-1071), matching Apache Kafka 4.4.

use thalweg_log::config_table::{Bounds, ConfigKind};

use super::broker_key::{BrokerKey, key};

use Bounds::Between;
use ConfigKind::{Int, Long};

const INT_MAX: i64 = i32::MAX as i64;

/// The broker keys for streams groups, sorted by name.
pub const STREAMS_CONFIGS: &[BrokerKey] = &[
    key(
        "group.streams.acceptable.recovery.lag",
        Long,
        "The maximum lag at which a task's state counts as restored.",
    )
    .default("10000")
    .bounds(Between(0, i64::MAX)),
    key(
        "group.streams.assignment.interval.ms",
        Int,
        "The minimum time between task assignments in a streams group.",
    )
    .default("1000")
    .bounds(Between(0, INT_MAX)),
    key(
        "group.streams.heartbeat.interval.ms",
        Int,
        "How often members of streams groups are to send heartbeats.",
    )
    .default("5000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.initial.rebalance.delay.ms",
        Int,
        "How long an empty streams group waits for more members before it gives out tasks.",
    )
    .default("3000")
    .bounds(Between(0, INT_MAX)),
    key(
        "group.streams.max.heartbeat.interval.ms",
        Int,
        "The longest heartbeat interval that can be set for a single streams group.",
    )
    .default("15000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.max.session.timeout.ms",
        Int,
        "The maximum session timeout that can be set for a streams group.",
    )
    .default("60000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.max.size",
        Int,
        "The maximum number of members in a streams group.",
    )
    .default("2147483647")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.min.heartbeat.interval.ms",
        Int,
        "The shortest heartbeat interval that can be set for a single streams group.",
    )
    .default("5000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.min.session.timeout.ms",
        Int,
        "The minimum session timeout that can be set for a streams group.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.num.standby.replicas",
        Int,
        "The number of standby replicas of each task.",
    )
    .default("0")
    .bounds(Between(0, INT_MAX)),
    key(
        "group.streams.session.timeout.ms",
        Int,
        "The session timeout of streams group members.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.streams.task.offset.interval.ms",
        Int,
        "How often members of streams groups say how far they have restored their state.",
    )
    .default("60000")
    .bounds(Between(1, INT_MAX)),
];
