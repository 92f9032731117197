//! The definition of a broker config key, used by DescribeConfigs, the config file and the manual.

use std::collections::HashMap;
use std::sync::LazyLock;

use strsim::osa_distance;

use thalweg_log::config_table::{Bounds, ConfigKind};

use super::balance_table::BALANCE_CONFIGS;
use super::broker_table::BROKER_CONFIGS;
use super::console_table::CONSOLE_CONFIGS;
use super::disk_table::DISK_CONFIGS;
use super::group_bounds::GROUP_BOUNDS;
use super::ignored_keys::{IGNORED_KEYS, is_remote_storage_key};
use super::listener_key::{ListenerKey, is_of_a_listener};
use super::no_op_table::NO_OP_CONFIGS;
use super::security_keys::SecurityKey;
use super::streams_table::STREAMS_CONFIGS;
use super::tier_table::TIER_CONFIGS;
use super::topic_defaults::TOPIC_DEFAULTS;

/// Kafka's update mode of a key: whether it can change at runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Changing the key requires a restart.
    ReadOnly,
    /// The key can be changed dynamically for one broker.
    PerBroker,
    /// The key can be changed dynamically for one broker or as a cluster-wide default.
    ClusterWide,
}

/// The definition of a broker config key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerKey {
    /// Kafka's name for the key, or a dotted name of ours if Kafka has no such key.
    pub name: &'static str,
    /// The TOML and flag name, if it is not simply Kafka's name with hyphens.
    pub short: Option<&'static str>,
    pub kind: ConfigKind,
    /// The default value, or `None` if the default is null and the value is derived elsewhere.
    pub default: Option<&'static str>,
    pub bounds: Bounds,
    pub update: Update,
    /// Whether the key has an effect. If not, it is only accepted and reported.
    pub acts: bool,
    /// Whether Kafka has this key too.
    pub is_kafkas: bool,
    pub doc: &'static str,
}

/// The result of looking up a name from a config file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Named<'a> {
    Key(&'static BrokerKey),
    /// A per-listener key.
    Listener(ListenerKey<'a>),
    /// A key of TLS, SASL, the authorizer or the audit log, or an option of the object store.
    Security(SecurityKey),
    /// A Kafka key that this broker ignores.
    WithoutMeaning,
    /// An unknown name. `BrokerKey::nearest` suggests a correction.
    Unknown,
}

impl BrokerKey {
    /// Finds a key by its Kafka name or its TOML name.
    pub fn find(name: &str) -> Option<&'static Self> {
        // A single DescribeConfigs request can cause a million lookups.
        static BY_NAME: LazyLock<HashMap<String, &BrokerKey>> = LazyLock::new(|| {
            let named = |key: &'static BrokerKey| {
                let names = [key.name.to_owned(), key.toml_name()];
                names.map(|name| (name, key))
            };
            BrokerKey::all().flat_map(named).collect()
        });
        BY_NAME.get(name).copied()
    }

    /// Returns all keys: the broker's keys, then the topic defaults.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        BROKER_CONFIGS
            .iter()
            .chain(BALANCE_CONFIGS)
            .chain(CONSOLE_CONFIGS)
            .chain(DISK_CONFIGS)
            .chain(GROUP_BOUNDS)
            .chain(STREAMS_CONFIGS)
            .chain(TIER_CONFIGS)
            .chain(NO_OP_CONFIGS)
            .chain(TOPIC_DEFAULTS)
    }

    /// Classifies a name from a config file.
    pub fn look_up(name: &str) -> Named<'_> {
        if let Some(key) = Self::find(name) {
            return Named::Key(key);
        }
        if let Some(key) = ListenerKey::read(name) {
            return Named::Listener(key);
        }
        if let Some(key) = SecurityKey::read(name) {
            return Named::Security(key);
        }
        if IGNORED_KEYS.contains(&name) || is_of_a_listener(name) || is_remote_storage_key(name) {
            return Named::WithoutMeaning;
        }
        Named::Unknown
    }

    /// Returns the known name with the smallest edit distance to `name`, preferring the same
    /// spelling style. Returns `None` if more than a third of the characters differ.
    pub fn nearest(name: &str) -> Option<String> {
        if let Some((_, instead)) = REPLACED.iter().find(|(old, _)| *old == name) {
            return Some((*instead).to_owned());
        }
        let letters = name.chars().count();
        if letters > NAME_CHARS_MAX {
            return None;
        }
        let kafkas = Self::all().map(|key| key.name.to_owned());
        let ours = Self::all().map(Self::toml_name);
        let other = IGNORED_KEYS.iter().copied().chain(SecurityKey::all());
        let other = other.map(str::to_owned);
        let dotted = &dotted(name);
        let changes = |known: &String| {
            let meant = osa_distance(dotted, &known.replace('-', "."));
            (meant, osa_distance(name, known))
        };
        let known = kafkas.chain(ours).chain(other);
        let near = known.filter(|known| known.len().abs_diff(letters) * 3 <= letters);
        let known = near.min_by_key(changes)?;
        (changes(&known).0 * 3 <= letters).then_some(known)
    }

    /// Returns the key's name in the TOML config file.
    pub fn toml_name(&self) -> String {
        match self.short {
            Some(short) => short.to_owned(),
            None => self.name.replace('.', "-"),
        }
    }
}

/// Returns a name in Kafka's style. Container images take keys in the form KAFKA_NUM_PARTITIONS.
pub(super) fn dotted(name: &str) -> String {
    let dotted = name.to_lowercase().replace(['-', '_'], ".");
    dotted.strip_prefix("kafka.").unwrap_or(&dotted).to_owned()
}

/// Defines a read-only key that has an effect and takes any value of its type.
pub(super) const fn key(name: &'static str, kind: ConfigKind, default: &'static str) -> BrokerKey {
    BrokerKey {
        name,
        short: None,
        kind,
        default: Some(default),
        bounds: Bounds::Any,
        update: Update::ReadOnly,
        acts: true,
        is_kafkas: true,
        doc: "",
    }
}

/// Like `key`, for a key whose default is null.
pub(super) const fn optional(name: &'static str, kind: ConfigKind) -> BrokerKey {
    key(name, kind, "").without_default()
}

impl BrokerKey {
    /// Sets the key's TOML and flag name.
    pub(super) const fn short(mut self, name: &'static str) -> Self {
        self.short = Some(name);
        self
    }

    /// Marks a key that Kafka does not have.
    pub(super) const fn not_in_kafka(mut self) -> Self {
        self.is_kafkas = false;
        self
    }

    pub(super) const fn without_default(mut self) -> Self {
        self.default = None;
        self
    }

    pub(super) const fn dynamic(mut self) -> Self {
        self.update = Update::ClusterWide;
        self
    }

    pub(super) const fn per_broker(mut self) -> Self {
        self.update = Update::PerBroker;
        self
    }

    pub(super) const fn bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    pub(super) const fn at_least(self, min: i64) -> Self {
        self.bounds(Bounds::at_least(min, self.kind))
    }

    pub(super) const fn without_effect(mut self) -> Self {
        self.acts = false;
        self
    }

    pub(super) const fn doc(mut self, doc: &'static str) -> Self {
        self.doc = doc;
        self
    }
}

/// The longest name for which a correction is suggested. Known names have up to 92 characters.
const NAME_CHARS_MAX: usize = 120;

/// Keys that Kafka 4 ignores, each with its replacement.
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
        assert!(BALANCE_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(CONSOLE_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(DISK_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(GROUP_BOUNDS.is_sorted_by_key(|key| key.name));
        assert!(NO_OP_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(STREAMS_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(TIER_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(TOPIC_DEFAULTS.is_sorted_by_key(|key| key.name));
        assert!(IGNORED_KEYS.is_sorted());
        for key in BrokerKey::all() {
            assert_eq!(BrokerKey::find(key.name), Some(key));
            assert_eq!(BrokerKey::find(&key.toml_name()), Some(key), "{}", key.name);
        }
        let twice = |name: &&&str| BrokerKey::find(name).is_some();
        assert_eq!(IGNORED_KEYS.iter().find(twice), None);
    }

    #[test]
    fn a_misspelled_name_gets_the_nearest_key_as_a_suggestion() {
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
        assert_eq!(check("super.user"), "super.users");
        // No key is similar, and a distant suggestion would mislead.
        assert_eq!(check("supper.time"), "");
        assert_eq!(check("foo"), "");
        for meant_for_others in [
            "listener.name.plain.ssl.provider",
            "rsm.config.chunk.size",
            "rlmm.config.remote.log.metadata.topic.num.partitions",
        ] {
            let named = BrokerKey::look_up(meant_for_others);
            assert_eq!(named, Named::WithoutMeaning, "{meant_for_others}");
        }
    }

    #[test]
    fn every_broker_topic_and_group_key_has_a_description() {
        let brokers = BrokerKey::all().map(|key| (key.name, key.doc));
        let topics = thalweg_log::TOPIC_CONFIGS
            .iter()
            .map(|key| (key.name, key.doc));
        let groups = crate::group_table::GROUP_CONFIGS
            .iter()
            .map(|key| (key.name, key.doc));

        for (name, doc) in brokers.chain(topics).chain(groups) {
            assert!(!doc.is_empty(), "{name}");
        }
    }
}
