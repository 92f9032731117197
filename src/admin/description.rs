//! DescribeConfigs entries: each key's value, source and synonyms.

use std::borrow::Cow;

use thalweg_log::{ConfigKey, ConfigKind, MIRROR_STATE, Overrides, SHARD_COUNT, TOPIC_CONFIGS};

use super::broker_key::{BrokerKey, Update};
use super::in_force::{InForce, UNIT_SYNONYMS};
use super::listener_key::ListenerKey;

/// The keys that Kafka lists only while they are set. Cruise Control waits for them to disappear
/// after a throttled move.
const THROTTLES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// The source of a config value (`DescribeConfigsResponse.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Source {
    /// A topic override.
    Topic = 1,
    /// A dynamic config of this broker.
    DynamicBroker = 2,
    /// A dynamic cluster-wide default.
    DynamicDefaultBroker = 3,
    /// The static broker config.
    StaticBroker = 4,
    /// The built-in default.
    Default = 5,
    /// A group override.
    Group = 8,
}

/// A config key with its effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub name: Cow<'static, str>,
    /// The effective value, or `None` if the key is unset and has no default.
    pub value: Option<String>,
    pub source: Source,
    pub kind: ConfigKind,
    pub read_only: bool,
    pub doc: &'static str,
    /// All sources of a value for this key, in order of precedence.
    pub synonyms: Vec<Synonym>,
}

/// A config value from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: Cow<'static, str>,
    pub value: String,
    pub source: Source,
}

impl Synonym {
    pub(super) fn new(name: impl Into<Cow<'static, str>>, value: &str, source: Source) -> Self {
        Self {
            name: name.into(),
            value: value.to_owned(),
            source,
        }
    }
}

impl Described {
    /// Describes a writable key, which has the value and source of its first synonym.
    pub(super) fn new(
        name: &'static str,
        kind: ConfigKind,
        doc: &'static str,
        synonyms: Vec<Synonym>,
    ) -> Self {
        let first = synonyms.first();
        Self {
            name: name.into(),
            value: first.map(|first| first.value.clone()),
            source: first.map_or(Source::Default, |first| first.source),
            kind,
            read_only: false,
            doc,
            synonyms,
        }
    }
}

/// Describes a topic's configs in name order: the keys in `wanted`, or all if it is `None`.
pub fn describe_topic<'a>(
    set: &'a Overrides,
    broker: InForce<'a>,
    wanted: Option<&'a [&'a str]>,
) -> impl Iterator<Item = Described> + 'a {
    let keys = TOPIC_CONFIGS.iter();
    let keys = keys.filter(move |key| wanted.is_none_or(|names| names.contains(&key.name)));
    keys.filter_map(move |key| match key.name {
        MIRROR_STATE => mirror_state(key, set, wanted.is_some()),
        // Tools that compare or copy all configs of a topic expect Kafka's.
        SHARD_COUNT if wanted.is_none() && !set.contains_key(key.name) => None,
        _ => Some(topic_key(key, set, broker)),
    })
}

/// Describes `mirror.state`, unless it is `none` and not requested by name. It is read-only,
/// because tools such as MirrorMaker 2 then do not copy it to other topics.
fn mirror_state(key: &'static ConfigKey, set: &Overrides, is_named: bool) -> Option<Described> {
    let state = set.get(key.name).filter(|state| *state != key.default);
    let synonym = state.map(|state| Synonym::new(key.name, state, Source::Topic));
    (is_named || state.is_some()).then(|| Described {
        value: Some(state.map_or(key.default, String::as_str).to_owned()),
        read_only: true,
        ..Described::new(key.name, key.kind, key.doc, Vec::from_iter(synonym))
    })
}

/// Describes the broker's configs: the keys in `wanted`, or all if it is `None`.
pub fn describe_broker<'a>(
    broker: InForce<'a>,
    wanted: Option<&'a [&'a str]>,
) -> impl Iterator<Item = Described> + 'a {
    let keys = BrokerKey::all();
    let keys = keys.filter(move |key| wanted.is_none_or(|names| names.contains(&key.name)));
    let keys = keys.map(move |key| broker_key(key, broker));
    let keys = keys.filter(|it| it.source != Source::Default || !THROTTLES.contains(&&*it.name));
    let per_listener = broker
        .listener_keys()
        .map(move |of| listener_key(&of, broker));
    let is_wanted = move |one: &Described| wanted.is_none_or(|names| names.contains(&&*one.name));
    keys.chain(per_listener.filter(is_wanted))
}

/// Describes only the dynamic cluster-wide defaults, filtered by `wanted`.
pub fn describe_cluster<'a>(
    broker: InForce<'a>,
    wanted: Option<&'a [&'a str]>,
) -> impl Iterator<Item = Described> + 'a {
    let source = Source::DynamicDefaultBroker;
    describe_broker(broker, wanted).filter_map(move |mut described| {
        described.synonyms.retain(|one| one.source == source);
        let mut synonyms = described.synonyms.iter();
        let first = synonyms
            .next()
            .filter(|first| first.name == described.name)?;
        described.value = Some(first.value.clone());
        Some(Described {
            source,
            ..described
        })
    })
}

fn topic_key(key: &'static ConfigKey, set: &Overrides, broker: InForce<'_>) -> Described {
    let topic_override = set
        .get(key.name)
        .map(|value| Synonym::new(key.name, value, Source::Topic));
    let given = broker
        .topic_default(key)
        .map(|default| Synonym::new(default.broker_name, &default.value, default.source));
    // Kafka shows the broker's default under its name, if the broker's key has one.
    let named = BrokerKey::find(key.broker_name).filter(|broker| broker.default.is_some());
    let default = named.map(|broker| Synonym::new(broker.name, key.default, Source::Default));
    let mut synonyms: Vec<Synonym> = topic_override
        .into_iter()
        .chain(given)
        .chain(default)
        .collect();
    // If log.retention.ms is set, Kafka also lists the defaults that it overrides.
    if (synonyms.iter()).any(|one| one.name == key.broker_name && one.source != Source::Default) {
        synonyms.extend(other_units(key));
    }
    let mut described = Described::new(key.name, key.kind, key.doc, synonyms);
    described.value.get_or_insert_with(|| key.default.into());
    described
}

/// Returns the defaults of a key's synonyms in other units, such as `log.retention.hours`.
fn other_units(key: &ConfigKey) -> impl Iterator<Item = Synonym> + use<> {
    let mut several = UNIT_SYNONYMS.iter();
    let names = several.find(|(name, _)| *name == key.name);
    let others = names.map_or(&[][..], |(_, names)| &names[1..]).iter();
    others.filter_map(|(name, _)| {
        let default = BrokerKey::find(name)?.default?;
        Some(Synonym::new(*name, default, Source::Default))
    })
}

fn broker_key(key: &'static BrokerKey, broker: InForce<'_>) -> Described {
    Described {
        read_only: key.update == Update::ReadOnly,
        ..Described::new(key.name, key.kind, key.doc, synonyms(key, broker))
    }
}

/// Describes a per-listener key. Its values take precedence over the broker-wide ones.
fn listener_key(of: &ListenerKey<'_>, broker: InForce<'_>) -> Described {
    let name = of.name();
    let per_listener = broker
        .set(&name)
        .map(|(source, value)| Synonym::new(name.clone(), value, source));
    let mut described = broker_key(of.key, broker);
    described.synonyms.splice(0..0, per_listener);
    if let Some(first) = described.synonyms.first() {
        described.value = Some(first.value.clone());
        described.source = first.source;
    }
    Described {
        name: name.into(),
        ..described
    }
}

/// Returns a broker key's synonyms in order of precedence, starting at the key itself. An unset
/// `log.retention.ms` has none, although `log.retention.hours` has a default.
pub(super) fn synonyms(key: &'static BrokerKey, broker: InForce<'_>) -> Vec<Synonym> {
    let single = [(key.name, 1)];
    let mut several = UNIT_SYNONYMS.iter().map(|(_, names)| *names);
    let names = several.find(|names| names.first().is_some_and(|(name, _)| *name == key.name));
    let names = names.unwrap_or(&single).iter().map(|(name, _)| *name);
    let mut all = Vec::new();
    for name in names {
        let set = broker.set(name);
        let default = BrokerKey::find(name).and_then(|key| key.default);
        let values = set.chain(default.map(|value| (Source::Default, value)));
        all.extend(values.map(|(source, value)| Synonym::new(name, value, source)));
    }
    all.sort_by_key(|one| one.source as i8);
    let first = all.iter().position(|one| one.name == key.name);
    all.split_off(first.unwrap_or(all.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerConfig;

    fn described(name: &str, set: &[(&str, &str)], broker: &[(&str, &str)]) -> Described {
        let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        let set: Overrides = set.iter().map(owned).collect();
        let mut config = BrokerConfig::default();
        for (name, value) in broker {
            let key = BrokerKey::find(name).expect("a key");
            config.set(key, value).expect("a value");
        }
        let found = describe_topic(&set, InForce::fixed(&config), Some(&[name])).next();
        found.expect("a topic key")
    }

    fn sources(described: &Described) -> Vec<(&str, &str, i8)> {
        let synonyms = described.synonyms.iter();
        synonyms
            .map(|one| (&*one.name, &*one.value, one.source as i8))
            .collect()
    }

    #[test]
    fn a_topic_override_takes_precedence_over_the_broker_config_and_the_default() {
        let set = [("max.message.bytes", "5")];
        let broker = [("message.max.bytes", "7")];

        let topic = described("max.message.bytes", &set, &broker);
        let static_broker = described("max.message.bytes", &[], &broker);
        let default = described("max.message.bytes", &[], &[]);

        let expected = [
            ("max.message.bytes", "5", 1),
            ("message.max.bytes", "7", 4),
            ("message.max.bytes", "1048588", 5),
        ];
        assert_eq!(sources(&topic), expected);
        assert_eq!(sources(&static_broker), expected[1..]);
        assert_eq!(sources(&default), expected[2..]);
        assert_eq!(static_broker.source, Source::StaticBroker);
        assert_eq!(default.value.as_deref(), Some("1048588"));
    }

    #[test]
    fn a_key_without_a_broker_wide_default_has_no_synonym_but_a_value() {
        let topic = described("retention.ms", &[], &[("log.retention.hours", "2")]);
        let default = described("retention.ms", &[], &[]);

        assert_eq!(sources(&topic), [("log.retention.hours", "7200000", 4)]);
        assert_eq!(sources(&default), []);
        assert_eq!(default.value.as_deref(), Some("604800000"));
        assert_eq!(default.source, Source::Default);
    }

    #[test]
    fn each_requested_key_is_described_once() {
        let (none, broker) = (Overrides::new(), BrokerConfig::default());
        let broker = InForce::fixed(&broker);
        let all = describe_topic(&none, broker, None).count();
        let few = describe_topic(&none, broker, Some(&["retention.ms", "no.such"])).count();

        assert_eq!(
            (all, few),
            (TOPIC_CONFIGS.len() - 2, 1),
            "no mirror.state or shard.count"
        );
        assert_eq!(
            describe_broker(broker, None).count(),
            BrokerKey::all().count() - THROTTLES.len()
        );
    }

    #[test]
    fn a_throttle_is_listed_only_while_it_is_set() {
        let fixed = BrokerConfig::default();
        for name in THROTTLES {
            let set = Overrides::from([(name.to_owned(), "5".to_owned())]);
            let unset = InForce::fixed(&fixed);
            let per_broker = InForce { own: &set, ..unset };
            let cluster = InForce {
                cluster: &set,
                ..unset
            };

            let counts =
                [per_broker, cluster, unset].map(|it| describe_broker(it, Some(&[name])).count());

            assert_eq!(counts, [1, 1, 0], "{name}");
        }
    }

    #[test]
    fn a_broker_key_lists_all_sources_and_the_cluster_resource_only_cluster_defaults() {
        let key = BrokerKey::find("message.max.bytes").expect("a key");
        let mut fixed = BrokerConfig::default();
        fixed.set(key, "1").expect("a value");
        let set = |value: &str| Overrides::from([(key.name.to_owned(), value.to_owned())]);
        let (per_broker, cluster) = (set("3"), set("2"));
        let broker = InForce {
            own: &per_broker,
            cluster: &cluster,
            fixed: &fixed,
        };

        let described = broker_key(key, broker);
        let all: Vec<Described> = describe_cluster(broker, None).collect();

        let name = key.name;
        let layers = [
            (name, "3", 2),
            (name, "2", 3),
            (name, "1", 4),
            (name, "1048588", 5),
        ];
        assert_eq!(sources(&described), layers);
        assert_eq!(all.len(), 1);
        assert_eq!(sources(&all[0]), layers[1..2]);
        assert_eq!(all[0].value.as_deref(), Some("2"));
    }

    #[test]
    fn log_retention_ms_lists_the_hours_synonym_only_when_set() {
        let key = BrokerKey::find("log.retention.ms").expect("a key");
        let set = Overrides::from([(key.name.to_owned(), "5".to_owned())]);
        let fixed = BrokerConfig::default();
        let broker = InForce::fixed(&fixed);
        let dynamic = InForce {
            own: &set,
            ..broker
        };

        assert_eq!(sources(&broker_key(key, broker)), []);
        let expected = [
            ("log.retention.ms", "5", 2),
            ("log.retention.hours", "168", 5),
        ];
        assert_eq!(sources(&broker_key(key, dynamic)), expected);
    }
}
