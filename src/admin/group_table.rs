//! Per-group config keys (KIP-848, KIP-932, KIP-1071, KIP-1191). Names, types, defaults and ranges
//! match `GroupConfig` in Apache Kafka 4.4.

use thalweg_log::ConfigKind;
use thalweg_log::config_table::Bounds;

use super::broker_key::BrokerKey;
use super::broker_table::BROKER_CONFIGS;
use super::streams_table::STREAMS_CONFIGS;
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

/// Defines the key with which one group overrides the broker key `group.NAME`. It is called `NAME`,
/// and has that key's minimum, default and description. Any other name does not compile.
const fn overriding(broker_name: &'static str) -> GroupKey {
    let broker = match find_in(BROKER_CONFIGS, broker_name) {
        Some(broker) => broker,
        None => find_in(STREAMS_CONFIGS, broker_name).expect("a broker key"),
    };
    let Bounds::Between(least, _) = broker.bounds else {
        panic!("the broker key must be a number with a minimum");
    };
    let (_, name) = broker_name.split_at("group.".len());
    number(name, least, broker.default.expect("a default"))
        .broker_name(broker_name)
        .doc(broker.doc)
}

const fn find_in(table: &'static [BrokerKey], name: &str) -> Option<&'static BrokerKey> {
    let mut index = 0;
    while index < table.len() {
        // A const function cannot compare strings with `==`.
        if table[index].name.eq_ignore_ascii_case(name) {
            return Some(&table[index]);
        }
        index += 1;
    }
    None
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

const AT_ONCE: &str = "How long Kafka waits between two assignments. This has no effect here, \
    because partitions are assigned immediately.";

/// All group config keys, sorted by name.
pub const GROUP_CONFIGS: &[GroupKey] = &[
    number("consumer.assignment.interval.ms", 0, "1000")
        .broker_name("group.consumer.assignment.interval.ms")
        .range(Range::Fixed(0, 15_000))
        .doc(AT_ONCE),
    overriding("group.consumer.heartbeat.interval.ms").range(Range::Broker(
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    )),
    overriding("group.consumer.session.timeout.ms").range(Range::Broker(
        "group.consumer.min.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    )),
    key(
        "errors.deadletterqueue.copy.record.enable",
        Boolean,
        "false",
    )
    .doc("Copy the key and value of a record to the dead-letter topic, not only its origin."),
    key("errors.deadletterqueue.topic.name", Topic, "").doc(
        "The topic to which a share group's rejected records, and those at the delivery limit, are \
         written (KIP-1191), with the origin and cause in `__dlq.errors.*` headers. Its name must \
         start with the broker's errors.deadletterqueue.topic.name.prefix. It must have \
         errors.deadletterqueue.group.enable=true, or be created automatically; otherwise the \
         record is only archived, and the log says why. Failed writes are retried, and a crash can \
         duplicate one.",
    ),
    number("share.assignment.interval.ms", 0, "1000")
        .broker_name("group.share.assignment.interval.ms")
        .range(Range::Fixed(0, 15_000))
        .doc(AT_ONCE),
    key("share.auto.offset.reset", Begin, "latest").doc(
        "Where a share group begins that has read nothing: `earliest`, `latest`, or \
         `by_duration:` and how long ago, such as `PT1H`.",
    ),
    overriding("group.share.delivery.count.limit").range(Range::Broker(
        "group.share.min.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    )),
    overriding("group.share.heartbeat.interval.ms").range(Range::Broker(
        "group.share.min.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    )),
    key(
        "share.isolation.level",
        OneOf(&["read_committed", "read_uncommitted"]),
        "read_uncommitted",
    )
    .doc(
        "Whether a share group gets records of transactions before they are committed, and of \
         those that are aborted.",
    ),
    overriding("group.share.partition.max.record.locks").range(Range::Broker(
        "group.share.min.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    )),
    overriding("group.share.record.lock.duration.ms").range(Range::Broker(
        "group.share.min.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    )),
    key("share.renew.acknowledge.enable", Boolean, "true")
        .doc("Whether members may keep records for longer than their lock lasts."),
    overriding("group.share.session.timeout.ms").range(Range::Broker(
        "group.share.min.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    )),
    overriding("group.streams.assignment.interval.ms").range(Range::Fixed(0, 15_000)),
    key("streams.assignor.name", OneOf(&["sticky"]), "sticky")
        .broker_name("group.streams.assignors")
        .doc("The task assignor; only one is supported."),
    overriding("group.streams.heartbeat.interval.ms").range(Range::Broker(
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    )),
    overriding("group.streams.initial.rebalance.delay.ms"),
    overriding("group.streams.num.standby.replicas").range(Range::AtMost(2)),
    key("streams.rack.aware.assignment.tags", List, "")
        .broker_name("group.streams.rack.aware.assignment.tags")
        .doc("The tags by which Kafka spreads standby tasks. This has no effect here."),
    overriding("group.streams.session.timeout.ms").range(Range::Broker(
        "group.streams.min.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    )),
];
