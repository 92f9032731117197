//! The effective broker config: per-broker and cluster-wide dynamic values over the static ones.

use std::collections::BTreeSet;

use thalweg_base::NodeId;
use thalweg_cluster::{BrokerScope, Metadata};
use thalweg_log::{ConfigKey, Overrides, TOPIC_CONFIGS};

use super::broker_config::BrokerConfig;
use super::broker_key::BrokerKey;
use super::description::Source;
use super::listener_key::ListenerKey;

/// The effective config of one broker, layered by source.
#[derive(Clone, Copy, Debug)]
pub struct InForce<'a> {
    /// This broker's dynamic overrides, set by AlterConfigs or IncrementalAlterConfigs.
    pub own: &'a Overrides,
    /// The dynamic cluster-wide defaults.
    pub cluster: &'a Overrides,
    /// The static config, from the file and the flags.
    pub fixed: &'a BrokerConfig,
}

/// A topic config default that comes from a broker config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDefault {
    /// The broker key that provides the default, such as `log.retention.hours`.
    pub broker_name: &'static str,
    /// The value, converted to the unit of the topic config.
    pub value: String,
    pub source: Source,
}

/// Topic configs with several broker synonyms, in order of precedence, each with its unit in
/// milliseconds.
pub(super) const UNIT_SYNONYMS: [(&str, &[(&str, i64)]); 3] = [
    (
        "retention.ms",
        &[
            ("log.retention.ms", 1),
            ("log.retention.minutes", 60_000),
            ("log.retention.hours", 3_600_000),
        ],
    ),
    (
        "segment.ms",
        &[("log.roll.ms", 1), ("log.roll.hours", 3_600_000)],
    ),
    (
        "segment.jitter.ms",
        &[
            ("log.roll.jitter.ms", 1),
            ("log.roll.jitter.hours", 3_600_000),
        ],
    ),
];

static NO_OVERRIDES: Overrides = Overrides::new();

impl<'a> InForce<'a> {
    /// Creates the config of a broker without dynamic overrides.
    pub fn fixed(fixed: &'a BrokerConfig) -> Self {
        Self {
            own: &NO_OVERRIDES,
            cluster: &NO_OVERRIDES,
            fixed,
        }
    }

    /// Creates the config of `node` with the dynamic overrides in `metadata`, if that is loaded.
    pub fn of(fixed: &'a BrokerConfig, node: NodeId, metadata: Option<&'a Metadata>) -> Self {
        let set =
            |scope| metadata.map_or(&NO_OVERRIDES, |metadata| metadata.broker_overrides(scope));
        Self {
            own: set(BrokerScope::Node(node)),
            cluster: set(BrokerScope::Cluster),
            fixed,
        }
    }

    /// Returns this config with the overrides of `scope` replaced by `configs`.
    pub fn with(self, scope: BrokerScope, configs: &'a Overrides) -> Self {
        match scope {
            BrokerScope::Cluster => Self {
                cluster: configs,
                ..self
            },
            BrokerScope::Node(_) => Self {
                own: configs,
                ..self
            },
        }
    }

    /// Returns all values set for `name`, in order of precedence.
    pub fn set(self, name: &str) -> impl Iterator<Item = (Source, &'a str)> + use<'a> {
        let layers = [
            (Source::DynamicBroker, self.own.get(name)),
            (Source::DynamicDefaultBroker, self.cluster.get(name)),
        ];
        let dynamic = layers.into_iter();
        let dynamic = dynamic.filter_map(|(source, value)| Some((source, value?.as_str())));
        let fixed = self.fixed.given(name);
        dynamic.chain(fixed.map(|value| (Source::StaticBroker, value)))
    }

    /// Returns the effective value of `key`, falling back to its default.
    pub fn value(self, key: &'static BrokerKey) -> Option<&'a str> {
        let set = self.set(key.name).next();
        set.map(|(_, value)| value).or(key.default)
    }

    /// Like [`Self::value`], but looks the key up by name.
    pub fn value_of(self, name: &str) -> Option<&'a str> {
        self.value(BrokerKey::find(name)?)
    }

    /// Returns the effective value as a number (0 or 1 for a Boolean).
    pub fn number(self, name: &str) -> Option<i64> {
        let key = BrokerKey::find(name)?;
        key.expected().check(self.value(key)?.trim())
    }

    /// Returns the value of a per-listener key, or `None` if it is not set for `listener`.
    pub fn listener_number(self, listener: &str, name: &str) -> Option<i64> {
        let key = BrokerKey::find(name)?;
        let (_, value) = self.set(&ListenerKey::new(listener, key).name()).next()?;
        key.expected().check(value.trim())
    }

    /// Returns the distinct per-listener keys that are set, sorted by name.
    pub fn listener_keys(self) -> impl Iterator<Item = ListenerKey<'a>> {
        let dynamic = self.own.keys().chain(self.cluster.keys());
        let names = dynamic.map(String::as_str).chain(self.fixed.names());
        let names: BTreeSet<&str> = names.collect();
        names.into_iter().filter_map(ListenerKey::read)
    }

    /// Returns the topic config defaults that are explicitly set in the broker config.
    pub fn topic_defaults(self) -> Overrides {
        let defaults = TOPIC_CONFIGS.iter().filter_map(|key| {
            let default = self.topic_default(key).next()?;
            Some((key.name.to_owned(), default.value))
        });
        defaults.collect()
    }

    /// Returns the broker values that provide a default for a topic key, in order of precedence.
    pub fn topic_default(self, key: &ConfigKey) -> impl Iterator<Item = TopicDefault> + use<'a> {
        let single = [(key.broker_name, 1)];
        let synonyms = UNIT_SYNONYMS.iter().find(|(name, _)| *name == key.name);
        let names: Vec<(&'static str, i64)> =
            synonyms.map_or(single.to_vec(), |(_, names)| names.to_vec());
        let sources = [
            Source::DynamicBroker,
            Source::DynamicDefaultBroker,
            Source::StaticBroker,
        ];
        sources.into_iter().filter_map(move |source| {
            names.iter().find_map(|(broker_name, unit)| {
                let mut set = self.set(broker_name);
                let (_, value) = set.find(|(from, _)| *from == source)?;
                let value = match value.parse::<i64>() {
                    Ok(count) if *unit > 1 => count.saturating_mul(*unit).max(-1).to_string(),
                    Ok(_) | Err(_) => value.to_owned(),
                };
                Some(TopicDefault {
                    broker_name,
                    value,
                    source,
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(values: &[(&str, &str)]) -> BrokerConfig {
        let mut config = BrokerConfig::default();
        for (name, value) in values {
            let key = BrokerKey::find(name).expect("a key");
            config.set(key, value).expect("a value");
        }
        config
    }

    fn overrides(name: &str, value: &str) -> Overrides {
        Overrides::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn retention_takes_the_smallest_unit_that_is_set_as_kafka_does() {
        let check = |values: &[(&str, &str)], expected: Option<&str>| {
            let config = with(values);
            let defaults = InForce::fixed(&config).topic_defaults();
            let found = defaults.get("retention.ms").map(String::as_str);
            assert_eq!(found, expected, "{values:?}");
        };

        check(&[], None);
        check(&[("log.retention.hours", "2")], Some("7200000"));
        let both = [("log.retention.hours", "2"), ("log.retention.minutes", "3")];
        check(&both, Some("180000"));
        let all = [("log.retention.minutes", "3"), ("log.retention.ms", "4")];
        check(&all, Some("4"));
        check(&[("log.retention.hours", "-1")], Some("-1"));
    }

    #[test]
    fn per_broker_overrides_cluster_default_which_overrides_static_config() {
        let fixed = with(&[("message.max.bytes", "1")]);
        let (per_broker, cluster) = (
            overrides("message.max.bytes", "3"),
            overrides("message.max.bytes", "2"),
        );
        let values = InForce {
            own: &per_broker,
            cluster: &cluster,
            fixed: &fixed,
        };

        let set: Vec<_> = values.set("message.max.bytes").collect();

        let expected = [
            (Source::DynamicBroker, "3"),
            (Source::DynamicDefaultBroker, "2"),
            (Source::StaticBroker, "1"),
        ];
        assert_eq!(set, expected);
        assert_eq!(values.number("message.max.bytes"), Some(3));
        assert_eq!(values.number("num.partitions"), Some(1));
        let defaults = values.topic_defaults();
        let default = defaults.get("max.message.bytes").map(String::as_str);
        assert_eq!(default, Some("3"));
    }
}
