//! One broker-wide configuration key: what DescribeConfigs, the file and README say of it.

use std::collections::HashMap;
use std::sync::LazyLock;

use strsim::osa_distance;

use crate::log::config_table::{Bounds, ConfigKind};

use super::broker_table::BROKER_CONFIGS;
use super::group_bounds::GROUP_BOUNDS;
use super::idle_table::IDLE_CONFIGS;
use super::listener_key::{ListenerKey, is_of_a_listener};
use super::streams_table::STREAMS_CONFIGS;
use super::topic_defaults::TOPIC_DEFAULTS;
use super::without_meaning::{WITHOUT_MEANING, is_of_a_storage};

/// Whether a key may change while the broker runs, in Kafka's words for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Only by a restart.
    ReadOnly,
    /// IncrementalAlterConfigs of one broker.
    PerBroker,
    /// The same, or of all as a default.
    ClusterWide,
}

/// A broker-wide configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerKey {
    /// Kafka's name, and ours with dots if Kafka has none.
    pub name: &'static str,
    /// Our name in TOML where it is not Kafka's with hyphens; the flag's, if there is one.
    pub short: Option<&'static str>,
    pub kind: ConfigKind,
    /// None: not set (null), and something else decides.
    pub default: Option<&'static str>,
    pub bounds: Bounds,
    pub update: Update,
    /// False: accepted and shown, without effect here.
    pub acts: bool,
    pub doc: &'static str,
}

/// What a name of a configuration file stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Named<'a> {
    Key(&'static BrokerKey),
    /// For one listener only.
    Listener(ListenerKey<'a>),
    /// One of Kafka's that has no meaning here.
    WithoutMeaning,
    /// Nothing; `BrokerKey::nearest` has the name that it was perhaps meant to be.
    Unknown,
}

impl BrokerKey {
    /// The key of this name, Kafka's or ours.
    pub fn find(name: &str) -> Option<&'static Self> {
        // One DescribeConfigs may ask a million times.
        static BY_NAME: LazyLock<HashMap<String, &BrokerKey>> = LazyLock::new(|| {
            let named = |key: &'static BrokerKey| {
                let names = [key.name.to_owned(), key.toml_name()];
                names.map(|name| (name, key))
            };
            BrokerKey::all().flat_map(named).collect()
        });
        BY_NAME.get(name).copied()
    }

    /// All keys: the broker's own, then those that give topics their defaults.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        BROKER_CONFIGS
            .iter()
            .chain(GROUP_BOUNDS)
            .chain(STREAMS_CONFIGS)
            .chain(IDLE_CONFIGS)
            .chain(TOPIC_DEFAULTS)
    }

    /// What `name` stands for in a configuration file.
    pub fn look_up(name: &str) -> Named<'_> {
        if let Some(key) = Self::find(name) {
            return Named::Key(key);
        }
        if let Some(key) = ListenerKey::read(name) {
            return Named::Listener(key);
        }
        if WITHOUT_MEANING.contains(&name) || is_of_a_listener(name) || is_of_a_storage(name) {
            return Named::WithoutMeaning;
        }
        Named::Unknown
    }

    /// The known name that takes the fewest changes of letters to become: one of ours if that is
    /// how `name` is written. None if more than a third of the letters would change: that is
    /// another word.
    pub fn nearest(name: &str) -> Option<String> {
        if let Some((_, instead)) = REPLACED.iter().find(|(old, _)| *old == name) {
            return Some((*instead).to_owned());
        }
        let letters = name.chars().count();
        if letters > NAME_LETTERS_MAX {
            return None;
        }
        let kafkas = Self::all().map(|key| key.name.to_owned());
        let ours = Self::all().map(Self::toml_name);
        let other = WITHOUT_MEANING.iter().map(|name| (*name).to_owned());
        // Images for containers take keys as KAFKA_NUM_PARTITIONS.
        let dotted = name.to_lowercase().replace(['-', '_'], ".");
        let dotted = dotted.strip_prefix("kafka.").unwrap_or(&dotted);
        let changes = |known: &String| {
            let meant = osa_distance(dotted, &known.replace('-', "."));
            (meant, osa_distance(name, known))
        };
        let known = kafkas.chain(ours).chain(other);
        let near = known.filter(|known| known.len().abs_diff(letters) * 3 <= letters);
        let known = near.min_by_key(changes)?;
        (changes(&known).0 * 3 <= letters).then_some(known)
    }

    /// The name in our TOML.
    pub fn toml_name(&self) -> String {
        match self.short {
            Some(short) => short.to_owned(),
            None => self.name.replace('.', "-"),
        }
    }

    /// False for the few that Kafka has under no name.
    pub fn is_kafkas(&self) -> bool {
        !OWN.contains(&self.name)
    }
}

/// A row of a table, read-only and in force, with no default and no bounds.
pub(super) const fn key(name: &'static str, kind: ConfigKind, doc: &'static str) -> BrokerKey {
    BrokerKey {
        name,
        short: None,
        kind,
        default: None,
        bounds: Bounds::Any,
        update: Update::ReadOnly,
        acts: true,
        doc,
    }
}

impl BrokerKey {
    /// Its name in TOML and of its flag.
    pub(super) const fn short(self, name: &'static str) -> Self {
        Self {
            short: Some(name),
            ..self
        }
    }

    pub(super) const fn default(self, value: &'static str) -> Self {
        Self {
            default: Some(value),
            ..self
        }
    }

    pub(super) const fn bounds(self, bounds: Bounds) -> Self {
        Self { bounds, ..self }
    }

    pub(super) const fn dynamic(self) -> Self {
        let update = Update::ClusterWide;
        Self { update, ..self }
    }

    pub(super) const fn per_broker(self) -> Self {
        let update = Update::PerBroker;
        Self { update, ..self }
    }

    pub(super) const fn without_effect(self) -> Self {
        Self {
            acts: false,
            ..self
        }
    }
}

/// Keys that Kafka does not have.
const OWN: [&str; 18] = [
    "allow.buffered",
    "cache.bytes",
    "client.workarounds.enable",
    "compression.validation.enable",
    "cores",
    "driver",
    "idle.poll.us",
    "index.cache.bytes",
    "listener.ids.max",
    "listener.layout",
    "log.scrub.interval.ms",
    "log.scrub.max.bytes.per.second",
    "metrics",
    "metrics.allow.remote",
    "peer.secret.file",
    "request.memory.bytes",
    "shards",
    "zero.copy.send",
];

/// A longer name is none that was mistyped: the known ones have up to 92 letters.
const NAME_LETTERS_MAX: usize = 120;

/// Keys that Kafka 4 ignores, and what it has instead.
const REPLACED: [(&str, &str); 4] = [
    ("advertised.host.name", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
    ("host.name", "listeners"),
    ("port", "listeners"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_every_key_is_found_by_both_its_names() {
        assert!(BROKER_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(GROUP_BOUNDS.is_sorted_by_key(|key| key.name));
        assert!(IDLE_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(STREAMS_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(TOPIC_DEFAULTS.is_sorted_by_key(|key| key.name));
        assert!(WITHOUT_MEANING.is_sorted());
        for key in BrokerKey::all() {
            assert_eq!(BrokerKey::find(key.name), Some(key));
            assert_eq!(BrokerKey::find(&key.toml_name()), Some(key), "{}", key.name);
        }
        let twice = |name: &&&str| BrokerKey::find(name).is_some();
        assert_eq!(WITHOUT_MEANING.iter().find(twice), None);
        assert!(OWN.iter().all(|name| BrokerKey::find(name).is_some()));
    }

    #[test]
    fn a_misspelt_name_finds_the_one_that_was_meant() {
        let check = |name| {
            assert_eq!(BrokerKey::look_up(name), Named::Unknown, "{name}");
            BrokerKey::nearest(name).unwrap_or_default()
        };

        assert_eq!(check("num.partition"), "num.partitions");
        assert_eq!(check("log.retension.ms"), "log.retention.ms");
        assert_eq!(check("log_retention_byte"), "log.retention.bytes");
        assert_eq!(check("num-partition"), "num-partitions");
        assert_eq!(check("data-dirs"), "data-dir");
        assert_eq!(check("nmu.partitions"), "num.partitions");
        assert_eq!(check("port"), "listeners");
        assert_eq!(check("Num.Partitions"), "num.partitions");
        assert_eq!(check("KAFKA_LOG_RETENTION_MS"), "log.retention.ms");
        // Nothing like it is known: a name that is far off would mislead.
        assert_eq!(check("super.users"), "");
        assert_eq!(check("foo"), "");
        for meant_for_others in [
            "listener.name.plain.ssl.client.auth",
            "rsm.config.chunk.size",
            "rlmm.config.remote.log.metadata.topic.num.partitions",
        ] {
            let named = BrokerKey::look_up(meant_for_others);
            assert_eq!(named, Named::WithoutMeaning, "{meant_for_others}");
        }
    }
}
