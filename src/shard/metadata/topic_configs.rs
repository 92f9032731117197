//! The effective configuration of topics: a topic's own values over the broker's defaults.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_admin::{InForce, Source};
use thalweg_base::NodeId;
use thalweg_cluster::cleanup_defaults::{CleanupDefaults, StaticDefaults, cleanup_overrides};
use thalweg_cluster::{Metadata, Topic};
use thalweg_log::{ConfigError, ConfigKey, Conversion, Overrides, TopicConfig};
use thalweg_wire::batch::{Codec, Wanted};

/// The broker's defaults for topics (`log.retention.ms` and so on).
#[derive(Debug)]
pub struct TopicConfigs {
    /// Whether `plain` differs from Kafka's defaults, with which a topic's config is stored.
    has_defaults: bool,
    /// The config of a topic without overrides.
    plain: Arc<TopicConfig>,
    /// Whether this broker compacts by default, and another does not.
    is_compaction_disputed: bool,
    /// The brokers whose defaults for retention or compaction differ from this one's.
    pub differing_brokers: Vec<NodeId>,
    /// Whether the registered defaults differ, which include the remembered ones.
    pub has_disagreement: bool,
    /// The broker keys whose remembered defaults are in force on this node.
    pub remembered_keys: Vec<&'static str>,
    /// The static defaults for cleanup that each broker has last registered.
    registered: BTreeMap<NodeId, StaticDefaults>,
}

impl TopicConfigs {
    /// Computes the topic defaults from the broker's static and dynamic config.
    pub fn new(broker: InForce<'_>) -> Self {
        Self::beside(broker, &[], false)
    }

    /// Like `new`, in a cluster whose other brokers have these defaults for cleanup.
    fn beside(
        broker: InForce<'_>,
        others: &[(NodeId, CleanupDefaults)],
        joins_limits: bool,
    ) -> Self {
        let plain = TopicConfig::from_overrides(&broker.topic_defaults()).or_else(|error| {
            // Values are validated when they are set. One that an older version accepted, or two
            // concurrent changes that contradict each other, must not prevent a start.
            thalweg_base::error!(%error, "ignoring the dynamic topic defaults: they are invalid");
            TopicConfig::from_overrides(&InForce::fixed(broker.fixed).topic_defaults())
        });
        let mut plain = plain.unwrap_or_else(|error| {
            thalweg_base::error!(%error, "ignoring the static topic defaults: they are invalid");
            TopicConfig::default()
        });
        // These are parsed apart, so that another key's invalid value cannot shorten a retention.
        let local = CleanupDefaults::parse(&cleanup_overrides(broker.topic_defaults()));
        let all = Vec::from_iter(others.iter().map(|(_, defaults)| *defaults).chain([local]));
        plain.joint_limit = CleanupDefaults::joint_limit(&all).filter(|_| joins_limits);
        let agreed = all.into_iter().fold(local, CleanupDefaults::keeping_most);
        agreed.apply_to(&mut plain);
        let differing = others.iter().filter(|(_, defaults)| *defaults != local);
        Self {
            has_defaults: plain != TopicConfig::default(),
            is_compaction_disputed: plain.cleanup.compact && !agreed.compacts(),
            plain: Arc::new(plain),
            differing_brokers: differing.map(|(node, _)| *node).collect(),
            has_disagreement: others.windows(2).any(|pair| pair[0].1 != pair[1].1),
            remembered_keys: Vec::new(),
            registered: BTreeMap::new(),
        }
    }

    /// Computes the defaults of the node `local` again, from its config and the registrations.
    pub(crate) fn updated(&self, broker: InForce<'_>, local: NodeId, image: &Metadata) -> Self {
        let mut registered = BTreeMap::from_iter(
            image
                .brokers()
                .filter_map(|node| Some((node, StaticDefaults::of(image.member(node)?)?))),
        );
        // The node's own registration may have defaults that were lost with its disk. A standalone
        // node never renews it, so its present config takes precedence.
        let defaults = static_cleanup(broker, registered.get(&local));
        let remembered = defaults.remembered.iter().flatten();
        let remembered = remembered.filter_map(|name| ConfigKey::find(name));
        let is_static = |key: &&ConfigKey| {
            (broker.topic_default(key)).all(|it| it.source == Source::StaticBroker)
        };
        let remembered_keys = remembered
            .filter(is_static)
            .map(|it| it.broker_name)
            .collect();
        registered.entry(local).and_modify(|it| *it = defaults);
        let counted = image.brokers_deciding_cleanup().into_iter();
        let all = Vec::from_iter(counted.filter_map(|node| {
            let values = registered.get(&node)?.values.clone();
            Some((node, CleanupDefaults::with_dynamic(image, node, values)))
        }));
        Self {
            registered,
            remembered_keys,
            ..Self::beside(broker, &all, image.joins_limits())
        }
    }

    /// Returns the defaults for cleanup that the node `local` registers.
    pub(crate) fn to_register(&self, broker: InForce<'_>, local: NodeId) -> StaticDefaults {
        static_cleanup(broker, self.registered.get(&local))
    }

    /// Returns whether every topic has the same config with both.
    pub fn has_defaults_of(&self, other: &Self) -> bool {
        self.plain == other.plain && self.is_compaction_disputed == other.is_compaction_disputed
    }

    /// Returns whether a topic without configs of its own is relaxed.
    pub fn relax_by_default(&self) -> bool {
        self.plain.flush_within(0).is_some()
    }

    /// Returns the config that a topic with these overrides would have.
    pub fn with(&self, overrides: &Overrides) -> Result<TopicConfig, ConfigError> {
        self.plain.with(overrides)
    }

    /// Returns the effective config of `topic`.
    pub fn of(&self, topic: &Topic) -> Arc<TopicConfig> {
        let mut config = self.with_overrides_of(topic);
        if config.ended_pause != topic.config.ended_pause {
            Arc::make_mut(&mut config).ended_pause = topic.config.ended_pause;
        }
        if self.is_compaction_disputed && !topic.overrides.contains_key("cleanup.policy") {
            let config = Arc::make_mut(&mut config);
            (config.min_compaction_lag_ms, config.max_compaction_lag_ms) = (i64::MAX, i64::MAX);
        }
        config
    }

    /// Returns the value of a topic's cleanup key that is in force while the brokers' defaults
    /// differ. A tool that copies this broker's own default could delete what the cluster keeps.
    pub fn agreed_value(&self, topic: &Topic, key: &str) -> Option<String> {
        if self.differing_brokers.is_empty() || topic.overrides.contains_key(key) {
            return None;
        }
        let config = self.of(topic);
        Some(match key {
            "retention.ms" => config.retention_ms.unwrap_or(-1).to_string(),
            "retention.bytes" => {
                (config.retention_bytes).map_or("-1".to_owned(), |it| it.to_string())
            }
            "delete.retention.ms" => config.delete_retention_ms.to_string(),
            "min.compaction.lag.ms" => config.min_compaction_lag_ms.to_string(),
            "max.compaction.lag.ms" => config.max_compaction_lag_ms.to_string(),
            "cleanup.policy" => {
                let policies = [
                    ("compact", config.cleanup.compact),
                    ("delete", config.cleanup.delete),
                ];
                Vec::from_iter(policies.iter().filter(|it| it.1).map(|it| it.0)).join(",")
            }
            _ => return None,
        })
    }

    fn with_overrides_of(&self, topic: &Topic) -> Arc<TopicConfig> {
        if !self.has_defaults {
            return topic.config.clone();
        }
        if topic.overrides.is_empty() {
            return self.plain.clone();
        }
        match self.plain.with(&topic.overrides) {
            Ok(config) => Arc::new(config),
            // The topic's own values were valid together when they were set.
            Err(_) => topic.config.clone(),
        }
    }

    /// Returns the recompression that a batch of `topic` needs, if any. Runs for every batch, so it
    /// avoids building the effective config where possible.
    pub fn conversion(&self, topic: &Topic, codec: Codec) -> Option<Conversion> {
        let wanted = topic.config.compression.or(self.plain.compression)?;
        if wanted == codec {
            return None;
        }
        self.of(topic).conversion(codec)
    }

    /// Returns what a connection's core checks in a compressed batch of `topic`, if anything. It
    /// does not build the effective config: the owner checks whatever else that requires.
    pub fn early_validation(&self, topic: &Topic) -> Option<Wanted> {
        let deciding = |key| match topic.overrides.contains_key(key) {
            true => &*topic.config,
            false => &*self.plain,
        };
        let key = deciding("cleanup.policy").cleanup.compact;
        let is_on = key || deciding("compression.validation.enable").checks_compressed;
        // Only the owner checks this limit, and would decompress the batch a second time.
        let age_max_ms = deciding("message.timestamp.before.max.ms").timestamp_before_max_ms;
        (is_on && age_max_ms == i64::MAX).then_some(Wanted {
            key,
            ..Wanted::ANYTHING
        })
    }
}

/// Returns a broker's static defaults for cleanup, with the `former` ones that stay in force.
fn static_cleanup(broker: InForce<'_>, former: Option<&StaticDefaults>) -> StaticDefaults {
    let mut defaults = StaticDefaults {
        values: cleanup_overrides(InForce::fixed(broker.fixed).topic_defaults()),
        remembered: Some(broker.fixed.remembered_defaults.clone()),
    };
    if let Some(former) = former {
        defaults.inherit(former);
    }
    defaults
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_admin::{BrokerConfig, BrokerKey};
    use thalweg_base::ShardId;
    use thalweg_cluster::{Command, Findings, MetadataVersion, NodeState, Registration};

    fn topic(overrides: &[(&str, &str)]) -> Topic {
        let pairs = overrides.iter();
        let pairs = pairs.map(|(name, value)| (name.to_string(), value.to_string()));
        Topic::for_test(pairs.collect())
    }

    #[test]
    fn a_default_to_compact_that_another_broker_lacks_requires_keys_but_removes_nothing() {
        let mut broker = BrokerConfig::default();
        let key = BrokerKey::find("log.cleanup.policy").expect("a key");
        broker.set(key, "compact").expect("a value");
        let other = (NodeId(2), CleanupDefaults::parse(&Overrides::new()));

        let configs = TopicConfigs::beside(InForce::fixed(&broker), &[other], true);

        let plain = configs.of(&topic(&[]));
        assert!(plain.cleanup.compact && !plain.cleanup.delete);
        assert_eq!(plain.min_compaction_lag_ms, i64::MAX);
        let compacted = configs.of(&topic(&[("cleanup.policy", "compact")]));
        assert_eq!(compacted.min_compaction_lag_ms, 0);
    }

    #[test]
    fn compaction_keeps_values_and_tombstones_as_long_as_any_broker_would() {
        let keys = ["min.compaction.lag.ms", "delete.retention.ms"];
        let longer = Overrides::from(keys.map(|key| (key.to_owned(), "999000000".to_owned())));
        let other = (
            NodeId(2),
            CleanupDefaults::parse(&cleanup_overrides(longer)),
        );

        let configs =
            TopicConfigs::beside(InForce::fixed(&BrokerConfig::default()), &[other], true);

        let config = configs.of(&topic(&[("cleanup.policy", "compact")]));
        assert_eq!(config.min_compaction_lag_ms, 999_000_000);
        assert_eq!(config.delete_retention_ms, 999_000_000);
    }

    #[test]
    fn a_topic_inherits_broker_defaults_unless_it_overrides_them() {
        let mut broker = BrokerConfig::default();
        for (name, value) in [("log.retention.hours", "2"), ("message.max.bytes", "7")] {
            let key = BrokerKey::find(name).expect("a key");
            broker.set(key, value).expect("a value");
        }
        let dynamic = Overrides::from([("log.retention.ms".to_owned(), "9".to_owned())]);
        let fixed = InForce::fixed(&broker);

        let initial = TopicConfigs::new(fixed);
        let changed = TopicConfigs::new(InForce {
            cluster: &dynamic,
            ..fixed
        });
        let custom = topic(&[("retention.ms", "5"), ("max.message.bytes", "6")]);

        assert_eq!(initial.of(&topic(&[])).retention_ms, Some(7_200_000));
        assert_eq!(changed.of(&topic(&[])).retention_ms, Some(9));
        assert_eq!(initial.of(&custom).retention_ms, Some(5));
        assert_eq!(initial.of(&topic(&[])).max_message_bytes, 7);
        assert_eq!(initial.of(&custom).max_message_bytes, 6);
        assert_eq!(
            initial.of(&topic(&[("flush.ms", "5")])).max_message_bytes,
            7
        );
    }

    /// Returns metadata in which node 1 has registered this retention.
    fn registered(retention: &str) -> Metadata {
        let (mut metadata, node, shards) = (Metadata::default(), NodeId(1), vec![ShardId::ZERO]);
        let facts = Arc::new(Registration {
            process: 1,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: vec![1],
            troubled: Vec::new(),
            room: None,
            level: MetadataVersion::LATEST.level(),
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: Some(topic(&[("retention.ms", retention)]).overrides),
            remembered_defaults: None,
            cleanup_resumes_at: None,
        });
        let found = Findings::default();
        for command in [
            Command::RegisterNode { node, shards },
            Command::EnrollNode { node, facts, found },
        ] {
            metadata.apply(&command).expect("the node is new");
        }
        metadata
    }

    #[test]
    fn a_nodes_registered_retention_applies_unless_its_config_sets_one() {
        let retention = |config: &BrokerConfig| {
            let (broker, image) = (InForce::fixed(config), registered("-1"));
            TopicConfigs::new(broker)
                .updated(broker, NodeId(1), &image)
                .plain
                .retention_ms
        };
        let mut shorter = BrokerConfig::default();
        let key = BrokerKey::find("log.retention.ms").expect("a key");
        shorter.set(key, "5").expect("a value");

        assert_eq!(retention(&BrokerConfig::default()), None);
        assert_eq!(retention(&shorter), Some(5));
    }
}
