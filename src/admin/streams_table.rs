//! Broker configs for streams groups (KIP-1071), matching Apache Kafka 4.4.

use thalweg_log::config_table::ConfigKind::{Int, Long};

use super::broker_key::{BrokerKey, key};

/// The broker keys for streams groups, sorted by name.
pub const STREAMS_CONFIGS: &[BrokerKey] = &[
    key("group.streams.acceptable.recovery.lag", Long, "10000")
        .at_least(0)
        .doc("The maximum lag at which a task's state counts as restored."),
    key("group.streams.assignment.interval.ms", Int, "1000")
        .at_least(0)
        .doc("The minimum time between task assignments in a streams group."),
    key("group.streams.heartbeat.interval.ms", Int, "5000")
        .at_least(1)
        .doc("How often members of streams groups are to send heartbeats."),
    key("group.streams.initial.rebalance.delay.ms", Int, "3000")
        .at_least(0)
        .doc("How long an empty streams group waits for more members before it gives out tasks."),
    key("group.streams.max.heartbeat.interval.ms", Int, "15000")
        .at_least(1)
        .doc("The longest heartbeat interval that can be set for a single streams group."),
    key("group.streams.max.session.timeout.ms", Int, "60000")
        .at_least(1)
        .doc("The maximum session timeout that can be set for a streams group."),
    key("group.streams.max.size", Int, "2147483647")
        .at_least(1)
        .doc("The maximum number of members in a streams group."),
    key("group.streams.min.heartbeat.interval.ms", Int, "5000")
        .at_least(1)
        .doc("The shortest heartbeat interval that can be set for a single streams group."),
    key("group.streams.min.session.timeout.ms", Int, "45000")
        .at_least(1)
        .doc("The minimum session timeout that can be set for a streams group."),
    key("group.streams.num.standby.replicas", Int, "0")
        .at_least(0)
        .doc("The number of standby replicas of each task."),
    key("group.streams.session.timeout.ms", Int, "45000")
        .at_least(1)
        .doc("The session timeout of streams group members."),
    key("group.streams.task.offset.interval.ms", Int, "60000")
        .at_least(1)
        .doc("How often members of streams groups say how far they have restored their state."),
];
