//! DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources.

use kafka_protocol::messages::alter_configs_request as whole;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request as edited;
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_wire::ApiKey;

use super::Case;
use crate::run::{Outcome, Run};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::DescribeConfigs, "topic", topic),
    Case::new(ApiKey::DescribeConfigs, "broker", broker),
    Case::new(ApiKey::DescribeConfigs, "others", others),
    Case::new(ApiKey::DescribeConfigs, "bad", bad_descriptions),
    Case::new(ApiKey::AlterConfigs, "topic", alter_topic),
    Case::new(ApiKey::AlterConfigs, "bad", bad_alterations),
    Case::new(ApiKey::IncrementalAlterConfigs, "topic", edit_topic),
    Case::new(ApiKey::IncrementalAlterConfigs, "bad", bad_edits),
    Case::new(ApiKey::IncrementalAlterConfigs, "others", edit_others),
    Case::new(ApiKey::ListConfigResources, "kinds", kinds),
];

pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const LOGGER: i8 = 8;
const METRICS: i8 = 16;
pub(super) const GROUP: i8 = 32;
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;
/// The broker id of both Kafka and Thalweg.
pub(super) const BROKER_ID: &str = "1000";

pub(super) type Keys<'a> = Option<&'a [&'static str]>;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

fn resource(kind: i8, name: &str, keys: Keys<'_>) -> DescribeConfigsResource {
    let keys = keys.map(|keys| keys.iter().map(|key| (*key).into()).collect());
    DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(keys)
}

pub(super) fn describe(kind: i8, name: &str, keys: Keys<'_>) -> DescribeConfigsRequest {
    DescribeConfigsRequest::default()
        .with_resources(vec![resource(kind, name, keys)])
        .with_include_synonyms(true)
}

/// Waits until a key has `value`. Kafka responds to a config change before applying it.
pub(super) fn await_config(
    run: &Run,
    (kind, name): (i8, &str),
    key: &'static str,
    value: Option<&str>,
) -> Outcome {
    let request = describe(kind, name, Some(&[key]));
    run.wait(&format!("{key} in force"), |run| {
        let reply = run.unrecorded(&request, 4)?;
        let mut configs = reply.results.iter().flat_map(|result| &result.configs);
        let found = configs.find(|config| config.name.as_str() == key);
        let found = found.and_then(|config| config.value.as_ref());
        Ok((found.map(|value| value.as_str()) == value).then_some(()))
    })
}

fn topic(run: &mut Run, version: i16) -> Outcome {
    let set = [
        ("retention.ms", "5000"),
        ("cleanup.policy", "compact,delete"),
    ];
    let topic = run.topic_with("topic", 1, &set)?;
    let name = &topic.name.0.to_string();
    run.call("all", &describe(TOPIC, name, None), version)?;
    run.call("no keys", &describe(TOPIC, name, Some(&[])), version)?;
    let keys: Keys<'_> = Some(&["retention.ms", "max.message.bytes", "segment.ms"]);
    run.call("some", &describe(TOPIC, name, keys), version)?;
    run.call(
        "unknown keys",
        &describe(TOPIC, name, Some(&["no.such", "", "retention.ms"])),
        version,
    )?;
    run.call(
        "one key twice",
        &describe(TOPIC, name, Some(&["flush.ms", "flush.ms"])),
        version,
    )?;
    let bare = describe(TOPIC, name, keys).with_include_synonyms(false);
    run.call("without synonyms", &bare, version)?;
    if version >= 3 {
        let documented = describe(TOPIC, name, keys).with_include_documentation(true);
        run.call("documented", &documented, version)?;
    }
    Ok(())
}

fn broker(run: &mut Run, version: i16) -> Outcome {
    for key in [
        "num.partitions",
        "auto.create.topics.enable",
        "message.max.bytes",
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
        "log.retention.bytes",
        "log.cleanup.policy",
        "log.message.timestamp.type",
        "compression.type",
        "max.connection.creation.rate",
        "max.connections",
        "max.connections.per.ip",
        "max.connections.per.ip.overrides",
        "connections.max.idle.ms",
        "producer.id.expiration.ms",
        "offsets.retention.minutes",
        "group.min.session.timeout.ms",
        "delete.topic.enable",
        "unclean.leader.election.enable",
        "socket.request.max.bytes",
        "node.id",
        "broker.id",
    ] {
        let keys = [key];
        run.call(key, &describe(BROKER, BROKER_ID, Some(&keys)), version)?;
    }
    let none: Keys<'_> = Some(&["no.such"]);
    run.call("no such key", &describe(BROKER, BROKER_ID, none), version)?;
    run.call("cluster", &describe(BROKER, "", None), version)?;
    Ok(())
}

fn others(run: &mut Run, version: i16) -> Outcome {
    let group = run.name("group").to_string();
    run.call("group", &describe(GROUP, &group, None), version)?;
    run.call("metrics", &describe(METRICS, "subscription", None), version)?;
    run.call("group without name", &describe(GROUP, "", None), version)?;
    run.call(
        "metrics without name",
        &describe(METRICS, "", None),
        version,
    )?;
    let none: Keys<'_> = Some(&["no.such"]);
    run.call("no logger", &describe(LOGGER, BROKER_ID, none), version)?;
    // Kafka is started with a less verbose root logger.
    let root = edit(LOGGER, BROKER_ID, &[("root", SET, Some("INFO"))]);
    run.unrecorded(&root, 1)?;
    let root: Keys<'_> = Some(&["root", "no.such"]);
    run.call(
        "the root logger",
        &describe(LOGGER, BROKER_ID, root),
        version,
    )?;
    run.call("all loggers", &describe(LOGGER, BROKER_ID, None), version)?;
    Ok(())
}

fn bad_descriptions(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let name = topic.name.0.to_string();
    let nowhere = run.name("nowhere").to_string();
    for (kind, name) in [
        (TOPIC, nowhere.as_str()),
        (TOPIC, ""),
        (TOPIC, ".."),
        (TOPIC, "a b"),
        (BROKER, "7"),
        (BROKER, "-1"),
        (BROKER, "x"),
        (LOGGER, "7"),
        (LOGGER, ""),
        (0, name.as_str()),
        (1, name.as_str()),
        (3, name.as_str()),
        (-1, name.as_str()),
        (64, name.as_str()),
    ] {
        let keys: Keys<'_> = Some(&["retention.ms"]);
        run.call(
            &format!("{kind} {name:?}"),
            &describe(kind, name, keys),
            version,
        )?;
    }
    let keys: Keys<'_> = Some(&["retention.ms"]);
    let several = |resources| describe(TOPIC, &name, keys).with_resources(resources);
    run.call("none", &several(Vec::new()), version)?;
    let one = resource(TOPIC, &name, keys);
    let mixed = vec![one.clone(), resource(TOPIC, &nowhere, keys)];
    run.call("good and bad", &several(mixed), version)?;
    let mixed = vec![one, resource(3, "x", keys)];
    run.call("good and of no kind", &several(mixed), version)?;
    Ok(())
}

/// Config keys with their new values.
pub(super) type Values<'a> = &'a [(&'a str, Option<&'a str>)];

pub(super) fn alter(kind: i8, name: &str, values: Values<'_>) -> AlterConfigsRequest {
    let configs = values.iter().map(|(key, value)| {
        whole::AlterableConfig::default()
            .with_name(text(key))
            .with_value(value.map(text))
    });
    let resource = whole::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    AlterConfigsRequest::default().with_resources(vec![resource])
}

fn alter_topic(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic_with("topic", 1, &[("segment.ms", "7000")])?;
    let name = topic.name.0.to_string();
    let set: Values<'_> = &[("retention.ms", Some("5000"))];
    let dry_run = alter(TOPIC, &name, set).with_validate_only(true);
    run.call("trial", &dry_run, version)?;
    run.call("in earnest", &alter(TOPIC, &name, set), version)?;
    await_config(run, (TOPIC, &name), "retention.ms", Some("5000"))?;
    let keys: Keys<'_> = Some(&["retention.ms", "segment.ms"]);
    run.call("what is set", &describe(TOPIC, &name, keys), 4)?;
    run.call("nothing", &alter(TOPIC, &name, &[]), version)?;
    await_config(run, (TOPIC, &name), "retention.ms", Some("604800000"))?;
    run.call("nothing is set", &describe(TOPIC, &name, keys), 4)?;
    Ok(())
}

/// Placeholders for the names of an existing and an unknown topic.
const KNOWN: &str = "<known>";
const NOWHERE: &str = "<nowhere>";

fn resolve_name<'a>(target: &'a str, known: &'a str, nowhere: &'a str) -> &'a str {
    match target {
        KNOWN => known,
        NOWHERE => nowhere,
        other => other,
    }
}

/// Invalid AlterConfigs requests, as (label, resource type, resource name, values).
const BAD_VALUES: &[(&str, i8, &str, Values<'_>)] = &[
    ("unknown key", TOPIC, KNOWN, &[("no.such", Some("1"))]),
    (
        "not a number",
        TOPIC,
        KNOWN,
        &[("retention.ms", Some("soon"))],
    ),
    ("too small", TOPIC, KNOWN, &[("retention.ms", Some("-2"))]),
    ("no value", TOPIC, KNOWN, &[("retention.ms", None)]),
    ("an empty key", TOPIC, KNOWN, &[("", Some("1"))]),
    (
        "one key twice",
        TOPIC,
        KNOWN,
        &[("retention.ms", Some("1")), ("retention.ms", Some("2"))],
    ),
    (
        "unknown topic",
        TOPIC,
        NOWHERE,
        &[("retention.ms", Some("1"))],
    ),
    ("no topic", TOPIC, "", &[("retention.ms", Some("1"))]),
    ("a bad topic", TOPIC, "..", &[("retention.ms", Some("1"))]),
    (
        "unknown broker",
        BROKER,
        "7",
        &[("log.retention.ms", Some("1"))],
    ),
    ("no number", BROKER, "x", &[("log.retention.ms", Some("1"))]),
    (
        "read-only",
        BROKER,
        BROKER_ID,
        &[("num.partitions", Some("1"))],
    ),
    (
        "not of a broker",
        BROKER,
        BROKER_ID,
        &[("log.retention.ms", Some("soon"))],
    ),
    ("a logger", LOGGER, BROKER_ID, &[("root", Some("INFO"))]),
    ("no kind", 3, KNOWN, &[("retention.ms", Some("1"))]),
];

fn bad_alterations(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let name = topic.name.0.to_string();
    let nowhere = run.name("nowhere").to_string();
    for (label, kind, target, values) in BAD_VALUES {
        let name = resolve_name(target, &name, &nowhere);
        run.call(label, &alter(*kind, name, values), version)?;
        let dry_run = alter(*kind, name, values).with_validate_only(true);
        run.call(&format!("{label}, trial"), &dry_run, version)?;
    }
    let mut several = alter(TOPIC, &name, &[("retention.ms", Some("1"))]);
    let one = several.resources.clone();
    several.resources.clear();
    run.call("no resource", &several, version)?;
    // Kafka never responds, which costs a full read timeout, so test only one version.
    if version == 2 {
        several.resources = [one.clone(), one].concat();
        run.call("one resource twice", &several, version)?;
    }
    Ok(())
}

/// Incremental config changes, as (key, operation, value).
pub(super) type Edits<'a> = &'a [(&'a str, i8, Option<&'a str>)];

pub(super) fn edit(kind: i8, name: &str, edits: Edits<'_>) -> IncrementalAlterConfigsRequest {
    let configs = edits.iter().map(|(key, operation, value)| {
        edited::AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(*operation)
            .with_value(value.map(text))
    });
    let resource = edited::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

fn edit_topic(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let name = topic.name.0.to_string();
    let steps: &[(&str, Edits<'_>, &'static str, &str)] = &[
        (
            "set",
            &[("retention.ms", SET, Some("5000"))],
            "retention.ms",
            "5000",
        ),
        (
            "append",
            &[("cleanup.policy", APPEND, Some("compact"))],
            "cleanup.policy",
            "delete,compact",
        ),
        (
            "append again, subtract what is not there",
            &[("cleanup.policy", APPEND, Some("compact"))],
            "cleanup.policy",
            "delete,compact",
        ),
        (
            "subtract",
            &[("cleanup.policy", SUBTRACT, Some("delete"))],
            "cleanup.policy",
            "compact",
        ),
        (
            "two at once",
            &[
                ("retention.ms", DELETE, None),
                ("segment.ms", SET, Some("9")),
            ],
            "segment.ms",
            "9",
        ),
        (
            "delete what is not set",
            &[
                ("flush.ms", DELETE, None),
                ("segment.ms", DELETE, Some("x")),
            ],
            "segment.ms",
            "604800000",
        ),
    ];
    let keys: Keys<'_> = Some(&["retention.ms", "cleanup.policy", "segment.ms"]);
    for (label, edits, key, value) in steps {
        let dry_run = edit(TOPIC, &name, edits).with_validate_only(true);
        run.call(&format!("{label}, trial"), &dry_run, version)?;
        run.call(label, &edit(TOPIC, &name, edits), version)?;
        await_config(run, (TOPIC, &name), key, Some(value))?;
        let described = describe(TOPIC, &name, keys);
        run.call(&format!("after {label}"), &described, 4)?;
    }
    Ok(())
}

/// Invalid IncrementalAlterConfigs requests, as (label, resource type, resource name, edits).
const BAD_EDITS: &[(&str, i8, &str, Edits<'_>)] = &[
    ("unknown key", TOPIC, KNOWN, &[("no.such", SET, Some("1"))]),
    (
        "unknown key deleted",
        TOPIC,
        KNOWN,
        &[("no.such", DELETE, None)],
    ),
    (
        "not a number",
        TOPIC,
        KNOWN,
        &[("retention.ms", SET, Some("soon"))],
    ),
    ("no value", TOPIC, KNOWN, &[("retention.ms", SET, None)]),
    (
        "no items",
        TOPIC,
        KNOWN,
        &[("cleanup.policy", APPEND, None)],
    ),
    (
        "a bad item",
        TOPIC,
        KNOWN,
        &[("cleanup.policy", APPEND, Some("shred"))],
    ),
    (
        "not a list",
        TOPIC,
        KNOWN,
        &[("retention.ms", APPEND, Some("1"))],
    ),
    (
        "not a list, less",
        TOPIC,
        KNOWN,
        &[("retention.ms", SUBTRACT, Some("1"))],
    ),
    (
        "no operation",
        TOPIC,
        KNOWN,
        &[("retention.ms", 4, Some("1"))],
    ),
    (
        "negative operation",
        TOPIC,
        KNOWN,
        &[("retention.ms", -1, Some("1"))],
    ),
    (
        "one key twice",
        TOPIC,
        KNOWN,
        &[
            ("retention.ms", SET, Some("1")),
            ("retention.ms", DELETE, None),
        ],
    ),
    (
        "unknown topic",
        TOPIC,
        NOWHERE,
        &[("retention.ms", SET, Some("1"))],
    ),
    ("no topic", TOPIC, "", &[("retention.ms", SET, Some("1"))]),
    (
        "a bad topic",
        TOPIC,
        "..",
        &[("retention.ms", SET, Some("1"))],
    ),
    ("no kind", 3, KNOWN, &[("retention.ms", SET, Some("1"))]),
    ("nothing", TOPIC, KNOWN, &[]),
];

fn bad_edits(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let name = topic.name.0.to_string();
    let nowhere = run.name("nowhere").to_string();
    for (label, kind, target, edits) in BAD_EDITS {
        let name = resolve_name(target, &name, &nowhere);
        run.call(label, &edit(*kind, name, edits), version)?;
        let dry_run = edit(*kind, name, edits).with_validate_only(true);
        run.call(&format!("{label}, trial"), &dry_run, version)?;
    }
    let mut twice = edit(TOPIC, &name, &[("retention.ms", SET, Some("1"))]);
    twice.resources.extend(twice.resources.clone());
    run.call("one resource twice", &twice, version)?;
    twice.resources.clear();
    run.call("no resource", &twice, version)?;
    Ok(())
}

/// Changes client metrics and group configs with `validate_only`, because scripts share the broker.
fn edit_others(run: &mut Run, version: i16) -> Outcome {
    let group = run.name("group").to_string();
    let all: [(&str, i8, &str, Edits<'_>); 2] = [
        (
            "metrics",
            METRICS,
            "subscription",
            &[("interval.ms", SET, Some("1000"))],
        ),
        (
            "a group",
            GROUP,
            &group,
            &[("consumer.session.timeout.ms", SET, Some("50000"))],
        ),
    ];
    for (label, kind, name, edits) in all {
        let dry_run = edit(kind, name, edits).with_validate_only(true);
        run.call(label, &dry_run, version)?;
    }
    Ok(())
}

fn kinds(run: &mut Run, version: i16) -> Outcome {
    if version == 0 {
        run.call("metrics", &ListConfigResourcesRequest::default(), version)?;
        return Ok(());
    }
    for kinds in [
        &[METRICS][..],
        &[GROUP],
        &[BROKER],
        &[LOGGER],
        &[3],
        &[-1],
        &[METRICS, 3],
    ] {
        let request = ListConfigResourcesRequest::default().with_resource_types(kinds.to_vec());
        run.call(&format!("{kinds:?}"), &request, version)?;
    }
    Ok(())
}
