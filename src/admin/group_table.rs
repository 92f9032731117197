//! Per-group config keys (KIP-848, KIP-932, KIP-1071, KIP-1191). Names, types, defaults and ranges
//! match `GroupConfig` in Apache Kafka 4.4.

use thalweg_log::ConfigKind;

use Values::{Begin, Boolean, List, OneOf, Topic};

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

const fn key(name: &'static str, values: Values, default: &'static str) -> GroupKey {
    GroupKey {
        name,
        values,
        broker_name: name,
        default,
        doc: "",
    }
}

const fn number(name: &'static str, least: i64, default: &'static str) -> GroupKey {
    let range = Range::Any;
    key(name, Values::Number { least, range }, default)
}

impl GroupKey {
    const fn broker_name(mut self, name: &'static str) -> Self {
        self.broker_name = name;
        self
    }

    const fn range(mut self, range: Range) -> Self {
        let Values::Number { least, .. } = self.values else {
            panic!("only a number has a range");
        };
        self.values = Values::Number { least, range };
        self
    }

    const fn doc(mut self, doc: &'static str) -> Self {
        self.doc = doc;
        self
    }
}

const AT_ONCE: &str =
    "How long Kafka waits between two assignments; here partitions are assigned immediately.";

/// All group config keys, sorted by name.
pub const GROUP_CONFIGS: &[GroupKey] = &[
    number("consumer.assignment.interval.ms", 0, "1000")
        .broker_name("group.consumer.assignment.interval.ms")
        .range(Range::Fixed(0, 15_000))
        .doc(AT_ONCE),
    number("consumer.heartbeat.interval.ms", 1, "5000")
        .broker_name("group.consumer.heartbeat.interval.ms")
        .range(Range::Broker(
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        ))
        .doc("How often members of a consumer group are to send heartbeats."),
    number("consumer.session.timeout.ms", 1, "45000")
        .broker_name("group.consumer.session.timeout.ms")
        .range(Range::Broker(
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        ))
        .doc("The session timeout of consumer group members."),
    key(
        "errors.deadletterqueue.copy.record.enable",
        Boolean,
        "false",
    )
    .doc("Dead letters have the record itself, not only where it came from."),
    key("errors.deadletterqueue.topic.name", Topic, "")
        .doc("The dead-letter topic of a share group; empty: none."),
    number("share.assignment.interval.ms", 0, "1000")
        .broker_name("group.share.assignment.interval.ms")
        .range(Range::Fixed(0, 15_000))
        .doc(AT_ONCE),
    key("share.auto.offset.reset", Begin, "latest").doc(
        "Where a share group begins that has read nothing: `earliest`, `latest`, or \
         `by_duration:` and how long ago, such as `PT1H`.",
    ),
    number("share.delivery.count.limit", 2, "5")
        .broker_name("group.share.delivery.count.limit")
        .range(Range::Broker(
            "group.share.min.delivery.count.limit",
            "group.share.max.delivery.count.limit",
        ))
        .doc("The maximum number of delivery attempts for a record."),
    number("share.heartbeat.interval.ms", 1, "5000")
        .broker_name("group.share.heartbeat.interval.ms")
        .range(Range::Broker(
            "group.share.min.heartbeat.interval.ms",
            "group.share.max.heartbeat.interval.ms",
        ))
        .doc("How often members of a share group are to send heartbeats."),
    key(
        "share.isolation.level",
        OneOf(&["read_committed", "read_uncommitted"]),
        "read_uncommitted",
    )
    .doc(
        "Whether a share group gets records of transactions before they are committed, and of \
         those that are aborted.",
    ),
    number("share.partition.max.record.locks", 100, "2000")
        .broker_name("group.share.partition.max.record.locks")
        .range(Range::Broker(
            "group.share.min.partition.max.record.locks",
            "group.share.max.partition.max.record.locks",
        ))
        .doc("How many records of a partition the group may have in flight."),
    number("share.record.lock.duration.ms", 1_000, "30000")
        .broker_name("group.share.record.lock.duration.ms")
        .range(Range::Broker(
            "group.share.min.record.lock.duration.ms",
            "group.share.max.record.lock.duration.ms",
        ))
        .doc("How long a member may keep a record before another gets it."),
    key("share.renew.acknowledge.enable", Boolean, "true")
        .doc("Whether members may keep records for longer than their lock lasts."),
    number("share.session.timeout.ms", 1, "45000")
        .broker_name("group.share.session.timeout.ms")
        .range(Range::Broker(
            "group.share.min.session.timeout.ms",
            "group.share.max.session.timeout.ms",
        ))
        .doc("The session timeout of share group members."),
    number("streams.assignment.interval.ms", 0, "1000")
        .broker_name("group.streams.assignment.interval.ms")
        .range(Range::Fixed(0, 15_000))
        .doc("The minimum time between task assignments."),
    key("streams.assignor.name", OneOf(&["sticky"]), "sticky")
        .broker_name("group.streams.assignors")
        .doc("The task assignor; only one is supported."),
    number("streams.heartbeat.interval.ms", 1, "5000")
        .broker_name("group.streams.heartbeat.interval.ms")
        .range(Range::Broker(
            "group.streams.min.heartbeat.interval.ms",
            "group.streams.max.heartbeat.interval.ms",
        ))
        .doc("How often members of a streams group are to send heartbeats."),
    number("streams.initial.rebalance.delay.ms", 0, "3000")
        .broker_name("group.streams.initial.rebalance.delay.ms")
        .doc("How long an empty streams group waits for more members before it gives out tasks."),
    number("streams.num.standby.replicas", 0, "0")
        .broker_name("group.streams.num.standby.replicas")
        .range(Range::AtMost(2))
        .doc("How many other processes follow the state of each task, to take it over."),
    key("streams.rack.aware.assignment.tags", List, "")
        .broker_name("group.streams.rack.aware.assignment.tags")
        .doc("By which tags Kafka spreads standby tasks; here they are not."),
    number("streams.session.timeout.ms", 1, "45000")
        .broker_name("group.streams.session.timeout.ms")
        .range(Range::Broker(
            "group.streams.min.session.timeout.ms",
            "group.streams.max.session.timeout.ms",
        ))
        .doc("The session timeout of streams group members."),
];
