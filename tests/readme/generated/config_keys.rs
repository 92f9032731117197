//! Writes the reference of config keys from the tables that validation and DescribeConfigs use.

use thalweg_admin::group_table::{GROUP_CONFIGS, GroupKey, Range, Values};
use thalweg_admin::security_table::{OF_BROKER, OF_LISTENER, SecurityDefinition, SecurityKind};
use thalweg_admin::{BrokerKey, TOPIC_DEFAULTS, Update};
use thalweg_log::config_table::{Bounds, ConfigKind};
use thalweg_log::{ConfigKey, MIRROR_STATE, SHARD_COUNT, TOPIC_CONFIGS};

use super::{cell, section};

const INTRODUCTION: &str = "\
This page lists every key. [Configuration](configuration.md) explains how to set them. A dagger
(†) marks a key that Kafka does not have. The broker accepts Kafka's other keys in its file, and
logs that it ignores them.

**Contents:** [Broker keys](#broker-keys), [Defaults of groups](#defaults-of-groups),
[Defaults of topics](#defaults-of-topics), [Topic keys](#topic-keys), [Group keys](#group-keys),
[Security keys](#security-keys), [Security keys of listeners](#security-keys-of-listeners),
[Keys without effect](#keys-without-effect).
";
const BROKER: &str = "\
A key may also be written with its short name, which is in parentheses, or else with hyphens for
dots. A [dynamic](configuration.md#dynamic-configuration) key can be changed at run time.";
const GROUP_DEFAULTS: &str = "\
These broker keys apply to all groups, and bound the [keys of a single group](#group-keys).";
const TOPIC_DEFAULT: &str = "\
These broker keys apply to the topics that do not set their own value. Read about
[defaults that delete records](configuration.md#defaults-that-delete-records) before you change
them in a cluster.";
const TOPIC: &str = "\
All [topic keys](configuration.md#topic-configs) can be changed at run time.";
const GROUP: &str = "\
All [group keys](configuration.md#group-configs) can be changed at run time. The default of `NAME`
comes from the broker key `group.NAME`, if there is one.";
const SECURITY: &str = "\
[Security](security.md) explains these keys. They are read at the start, and DescribeConfigs does
not show them.";
const LISTENER: &str = "\
As in Kafka, the prefix `listener.name.NAME.` overrides one of these keys for a listener, and
`listener.name.NAME.MECHANISM.` for one of its SASL mechanisms.";
const WITHOUT_EFFECT: &str = "\
These keys are validated, stored and shown, so that Kafka's tools and files work unchanged.";

pub fn page() -> String {
    let mut broker_keys: Vec<&BrokerKey> = BrokerKey::all().collect();
    broker_keys.sort_by_key(|key| key.name);
    let brokers = |heading, introduction| {
        let keys = broker_keys.iter().copied();
        let keys = keys.filter(|key| key.acts && heading_of(key) == heading);
        let rows = Vec::from_iter(keys.map(broker_row));
        let columns = "key | values | default | dynamic | description";
        section(heading, introduction, columns, &rows)
    };
    let others = |heading, introduction, rows: Vec<String>| {
        let columns = "key | values | default | description";
        section(heading, introduction, columns, &rows)
    };
    let topics = TOPIC_CONFIGS.iter().filter(|key| key.acts).map(topic_row);
    let groups = GROUP_CONFIGS.iter().map(group_row);
    let security = |keys: &[SecurityDefinition]| Vec::from_iter(keys.iter().map(security_row));
    let sections = [
        brokers("Broker keys", BROKER),
        brokers("Defaults of groups", GROUP_DEFAULTS),
        brokers("Defaults of topics", TOPIC_DEFAULT),
        others("Topic keys", TOPIC, topics.collect()),
        others("Group keys", GROUP, groups.collect()),
        others("Security keys", SECURITY, security(OF_BROKER)),
        others(
            "Security keys of listeners",
            LISTENER,
            security(OF_LISTENER),
        ),
        keys_without_effect(&broker_keys),
    ];
    INTRODUCTION.to_owned() + &sections.concat()
}

fn heading_of(key: &BrokerKey) -> &'static str {
    if TOPIC_DEFAULTS.contains(key) {
        "Defaults of topics"
    } else if key.name.starts_with("group.") {
        "Defaults of groups"
    } else {
        "Broker keys"
    }
}

fn broker_row(key: &BrokerKey) -> String {
    let short = key.short.map(|short| format!(" (`{short}`)"));
    let dynamic = match key.update {
        Update::ReadOnly => "no",
        Update::PerBroker => "per broker",
        Update::ClusterWide => "yes",
    };
    let description = match ConfigKey::of_broker(key.name) {
        Some(topic) if topic.doc == key.doc => format!("The default of `{}`.", topic.name),
        _ => cell(key.doc),
    };
    let cells = [
        name(key.name, key.is_kafkas) + &short.unwrap_or_default(),
        values(key.kind, key.bounds),
        default(key.default),
        dynamic.to_owned(),
        description,
    ];
    cells.join(" | ")
}

fn topic_row(key: &ConfigKey) -> String {
    let broker = BrokerKey::find(key.broker_name);
    let is_kafkas = broker.map_or(![MIRROR_STATE, SHARD_COUNT].contains(&key.name), |it| {
        it.is_kafkas
    });
    let cells = [
        name(key.name, is_kafkas),
        values(key.kind, key.bounds),
        default(Some(key.default)),
        cell(key.doc),
    ];
    cells.join(" | ")
}

fn group_row(key: &GroupKey) -> String {
    let kind = key.kind();
    let values = match key.values {
        Values::Number { least, range } => match range {
            Range::Any => values(kind, Bounds::at_least(least, kind)),
            Range::Fixed(first, last) => values(kind, Bounds::Between(first.max(least), last)),
            Range::AtMost(last) => values(kind, Bounds::Between(least, last)),
            Range::Broker(first, last) => format!("int, from `{first}` to `{last}`"),
        },
        Values::OneOf(words) => values(kind, Bounds::OneOf(words)),
        Values::Boolean | Values::Begin | Values::Topic | Values::List => values(kind, Bounds::Any),
    };
    let cells = [
        name(key.name, true),
        values,
        default(Some(key.default)),
        cell(key.doc),
    ];
    cells.join(" | ")
}

fn security_row(key: &SecurityDefinition) -> String {
    let values = match key.kind {
        SecurityKind::Text => values(ConfigKind::String, Bounds::Any),
        SecurityKind::Secret => "secret".to_owned(),
        SecurityKind::Boolean => values(ConfigKind::Boolean, Bounds::Any),
        SecurityKind::Number => values(ConfigKind::Long, Bounds::Between(0, i64::MAX)),
        SecurityKind::OneOf(words) => values(ConfigKind::String, Bounds::OneOf(words)),
    };
    let cells = [
        name(key.name, key.is_kafkas),
        values,
        default(key.default),
        cell(key.doc),
    ];
    cells.join(" | ")
}

fn keys_without_effect(broker_keys: &[&BrokerKey]) -> String {
    let brokers = broker_keys.iter().filter(|key| !key.acts);
    let brokers = brokers.map(|key| format!("broker | `{}` | {}", key.name, cell(key.doc)));
    let topics = TOPIC_CONFIGS.iter().filter(|key| !key.acts);
    let topics = topics.map(|key| format!("topic | `{}` | {}", key.name, cell(key.doc)));
    let rows = Vec::from_iter(brokers.chain(topics));
    let columns = "of | key | description";
    section("Keys without effect", WITHOUT_EFFECT, columns, &rows)
}

fn name(name: &str, is_kafkas: bool) -> String {
    format!("`{name}`{}", if is_kafkas { "" } else { "†" })
}

fn default(default: Option<&str>) -> String {
    match default {
        None => "not set".to_owned(),
        Some("") => "empty".to_owned(),
        // A long list must be able to wrap.
        Some(default) if default.len() > 40 => format!("`{}`", default.replace(',', ", ")),
        Some(default) => format!("`{default}`"),
    }
}

/// Describes a type and its range.
fn values(kind: ConfigKind, bounds: Bounds) -> String {
    let name = format!("{kind:?}").to_lowercase();
    let quoted = |words: &[&str]| format!("`{}`", words.join("`, `"));
    match bounds {
        Bounds::Any | Bounds::Between(i64::MIN, i64::MAX) => name,
        Bounds::Between(first, _) if bounds == Bounds::at_least(first, kind) => {
            format!("{name}, from {first}")
        }
        Bounds::Between(first, last) => format!("{name}, {first} to {last}"),
        Bounds::Fraction => format!("{name}, 0 to 1"),
        Bounds::Level(first, last) => format!("{name}, {first} to {last}, or -1"),
        Bounds::Replicas => "list of `PARTITION:BROKER`, or `*`".to_owned(),
        Bounds::OneOf(words) => quoted(words),
        Bounds::SomeOf(words) => format!("list of {}", quoted(words)),
    }
}
