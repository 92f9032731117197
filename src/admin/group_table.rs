//! Per-group config keys (KIP-848, KIP-932, KIP-1071, KIP-1191). Names, types, defaults and ranges
//! match `GroupConfig` in Apache Kafka 4.4.

use thalweg_log::ConfigKind;

/// The definition of a group config key.
#[derive(Debug)]
pub struct GroupKey {
    pub name: &'static str,
    pub values: Values,
    /// The broker key that provides the default, or this key's name if there is none.
    pub broker_name: &'static str,
    pub default: &'static str,
    pub doc: &'static str,
}

/// The valid values of a group config key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    /// A number, never less than `least`.
    Number {
        least: i64,
        range: Range,
    },
    Boolean,
    OneOf(&'static [&'static str]),
    /// A share group's offset reset strategy: `earliest`, `latest` or `by_duration:<duration>`.
    Begin,
    /// The name of a dead-letter topic, or empty for none.
    Topic,
    List,
}

/// The inclusive range of a numeric group config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    Any,
    /// The names of the broker configs that hold the minimum and the maximum.
    Broker(&'static str, &'static str),
    Fixed(i64, i64),
    AtMost(i64),
}

impl GroupKey {
    pub fn find(name: &str) -> Option<&'static Self> {
        GROUP_CONFIGS.iter().find(|key| key.name == name)
    }

    pub fn kind(&self) -> ConfigKind {
        match self.values {
            Values::Number { .. } => ConfigKind::Int,
            Values::Boolean => ConfigKind::Boolean,
            Values::OneOf(_) | Values::Begin | Values::Topic => ConfigKind::String,
            Values::List => ConfigKind::List,
        }
    }
}

const fn key(
    name: &'static str,
    values: Values,
    default: &'static str,
    doc: &'static str,
) -> GroupKey {
    GroupKey {
        name,
        values,
        broker_name: name,
        default,
        doc,
    }
}

const fn number(
    (name, broker_name): (&'static str, &'static str),
    least: i64,
    range: Range,
    default: &'static str,
    doc: &'static str,
) -> GroupKey {
    GroupKey {
        broker_name,
        ..key(name, Values::Number { least, range }, default, doc)
    }
}

/// Pairs a group key with the broker key that provides its default.
macro_rules! named {
    ($name:literal) => {
        ($name, concat!("group.", $name))
    };
}

const AT_ONCE: &str =
    "How long Kafka waits between two assignments; here partitions are assigned immediately.";

/// All group config keys, sorted by name.
pub const GROUP_CONFIGS: &[GroupKey] = &[
    number(
        named!("consumer.assignment.interval.ms"),
        0,
        Range::Fixed(0, 15_000),
        "1000",
        AT_ONCE,
    ),
    number(
        named!("consumer.heartbeat.interval.ms"),
        1,
        Range::Broker(
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        ),
        "5000",
        "How often members of a consumer group are to send heartbeats.",
    ),
    number(
        named!("consumer.session.timeout.ms"),
        1,
        Range::Broker(
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        ),
        "45000",
        "The session timeout of consumer group members.",
    ),
    key(
        "errors.deadletterqueue.copy.record.enable",
        Values::Boolean,
        "false",
        "Dead letters have the record itself, not only where it came from.",
    ),
    key(
        "errors.deadletterqueue.topic.name",
        Values::Topic,
        "",
        "The dead-letter topic of a share group; empty: none.",
    ),
    number(
        named!("share.assignment.interval.ms"),
        0,
        Range::Fixed(0, 15_000),
        "1000",
        AT_ONCE,
    ),
    key(
        "share.auto.offset.reset",
        Values::Begin,
        "latest",
        "Where a share group begins that has read nothing: `earliest`, `latest`, or \
         `by_duration:` and how long ago, such as `PT1H`.",
    ),
    number(
        named!("share.delivery.count.limit"),
        2,
        Range::Broker(
            "group.share.min.delivery.count.limit",
            "group.share.max.delivery.count.limit",
        ),
        "5",
        "The maximum number of delivery attempts for a record.",
    ),
    number(
        named!("share.heartbeat.interval.ms"),
        1,
        Range::Broker(
            "group.share.min.heartbeat.interval.ms",
            "group.share.max.heartbeat.interval.ms",
        ),
        "5000",
        "How often members of a share group are to send heartbeats.",
    ),
    key(
        "share.isolation.level",
        Values::OneOf(&["read_committed", "read_uncommitted"]),
        "read_uncommitted",
        "Whether a share group gets records of transactions before they are committed, and of \
         those that are aborted.",
    ),
    number(
        named!("share.partition.max.record.locks"),
        100,
        Range::Broker(
            "group.share.min.partition.max.record.locks",
            "group.share.max.partition.max.record.locks",
        ),
        "2000",
        "How many records of a partition the group may have in flight.",
    ),
    number(
        named!("share.record.lock.duration.ms"),
        1_000,
        Range::Broker(
            "group.share.min.record.lock.duration.ms",
            "group.share.max.record.lock.duration.ms",
        ),
        "30000",
        "How long a member may keep a record before another gets it.",
    ),
    key(
        "share.renew.acknowledge.enable",
        Values::Boolean,
        "true",
        "Whether members may keep records for longer than their lock lasts.",
    ),
    number(
        named!("share.session.timeout.ms"),
        1,
        Range::Broker(
            "group.share.min.session.timeout.ms",
            "group.share.max.session.timeout.ms",
        ),
        "45000",
        "The session timeout of share group members.",
    ),
    number(
        named!("streams.assignment.interval.ms"),
        0,
        Range::Fixed(0, 15_000),
        "1000",
        "The minimum time between task assignments.",
    ),
    GroupKey {
        broker_name: "group.streams.assignors",
        ..key(
            "streams.assignor.name",
            Values::OneOf(&["sticky"]),
            "sticky",
            "The task assignor; only one is supported.",
        )
    },
    number(
        named!("streams.heartbeat.interval.ms"),
        1,
        Range::Broker(
            "group.streams.min.heartbeat.interval.ms",
            "group.streams.max.heartbeat.interval.ms",
        ),
        "5000",
        "How often members of a streams group are to send heartbeats.",
    ),
    number(
        named!("streams.initial.rebalance.delay.ms"),
        0,
        Range::Any,
        "3000",
        "How long an empty streams group waits for more members before it gives out tasks.",
    ),
    number(
        named!("streams.num.standby.replicas"),
        0,
        Range::AtMost(2),
        "0",
        "How many other processes follow the state of each task, to take it over.",
    ),
    GroupKey {
        broker_name: "group.streams.rack.aware.assignment.tags",
        ..key(
            "streams.rack.aware.assignment.tags",
            Values::List,
            "",
            "By which tags Kafka spreads standby tasks; here they are not.",
        )
    },
    number(
        named!("streams.session.timeout.ms"),
        1,
        Range::Broker(
            "group.streams.min.session.timeout.ms",
            "group.streams.max.session.timeout.ms",
        ),
        "45000",
        "The session timeout of streams group members.",
    ),
];
