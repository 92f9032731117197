//! The defaults for retention and compaction in a cluster whose brokers disagree about them.
//!
//! Followers delete what their leader has deleted, and the balancer makes any broker a leader. So
//! one broker that was started without the cluster's configuration would delete the records of all
//! replicas. Each broker therefore registers its static defaults, and all use what keeps the most.

use super::command::BrokerScope;
use super::decide::Refusal;
use super::members::Registration;
use super::metadata::Metadata;
use thalweg_base::NodeId;
use thalweg_log::{CleanupPolicy, ConfigKey, Overrides, TopicConfig};

const KEYS: [&str; 5] = [
    "cleanup.policy",
    "retention.bytes",
    "retention.ms",
    "min.compaction.lag.ms",
    "delete.retention.ms",
];

/// The values of a topic config that decide which records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupDefaults {
    policy: CleanupPolicy,
    retention_ms: Option<i64>,
    retention_bytes: Option<u64>,
    min_compaction_lag_ms: i64,
    delete_retention_ms: i64,
}

/// Returns those of a broker's topic defaults that concern cleanup.
pub fn cleanup_overrides(mut defaults: Overrides) -> Overrides {
    defaults.retain(|key, _| KEYS.contains(&key.as_str()));
    defaults
}

/// Returns those of a broker's topic defaults that keep records which the built-in ones delete.
pub fn keeping_more(defaults: Overrides) -> Overrides {
    let built_in = CleanupDefaults::parse(&Overrides::new());
    let mut defaults = cleanup_overrides(defaults);
    defaults.retain(|name, value| {
        let alone = Overrides::from([(name.clone(), value.clone())]);
        CleanupDefaults::parse(&alone).keeps_more_than(built_in)
    });
    defaults
}

/// Adds to a broker's `given` defaults those of its `former` ones that it omits and that keep more.
pub fn add_omitted(given: &mut Overrides, former: Overrides) {
    for (name, mut value) in keeping_more(former) {
        if name == "cleanup.policy" {
            // The node accepts records without keys, which compaction would delete.
            value.clear();
        }
        given.entry(name).or_insert(value);
    }
}

impl CleanupDefaults {
    const KEEP_ALL: Self = Self {
        policy: CleanupPolicy {
            delete: false,
            compact: false,
        },
        retention_ms: None,
        retention_bytes: None,
        min_compaction_lag_ms: i64::MAX,
        delete_retention_ms: i64::MAX,
    };

    /// Parses the result of `cleanup_overrides`. Values that are not understood delete nothing.
    pub fn parse(overrides: &Overrides) -> Self {
        TopicConfig::from_overrides(overrides).map_or(Self::KEEP_ALL, |config| Self {
            policy: config.cleanup,
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            delete_retention_ms: config.delete_retention_ms,
        })
    }

    /// Returns the defaults of the brokers other than `local`, also of those that are fenced.
    pub fn of_others(metadata: &Metadata, local: NodeId) -> Vec<(NodeId, Self)> {
        let others = metadata.brokers().filter(|node| *node != local);
        Vec::from_iter(others.filter_map(|node| Some((node, Self::of(metadata, node)?))))
    }

    /// Returns the registered defaults of a node, with the dynamic configs that apply to it.
    pub fn of(metadata: &Metadata, node: NodeId) -> Option<Self> {
        let registered = metadata.member(node)?.cleanup_defaults.clone()?;
        Some(Self::with_dynamic(metadata, node, registered))
    }

    /// Returns the static defaults `overrides` of a node, with its dynamic configs.
    pub fn with_dynamic(metadata: &Metadata, node: NodeId, mut overrides: Overrides) -> Self {
        for scope in [BrokerScope::Cluster, BrokerScope::Node(node)] {
            for key in KEYS.into_iter().filter_map(ConfigKey::find) {
                if let Some(value) = metadata.broker_overrides(scope).get(key.broker_name) {
                    overrides.insert(key.name.to_owned(), value.clone());
                }
            }
        }
        Self::parse(&overrides)
    }

    /// Returns whether these defaults keep any record that `other` would delete.
    pub fn keeps_more_than(self, other: Self) -> bool {
        self.keeping_most(other) != other
    }

    /// Returns the defaults that delete only what both `self` and `other` would.
    pub fn keeping_most(self, other: Self) -> Self {
        let longer = self.retention_ms.zip(other.retention_ms);
        let larger = self.retention_bytes.zip(other.retention_bytes);
        Self {
            policy: CleanupPolicy {
                delete: self.policy.delete && other.policy.delete,
                compact: self.policy.compact && other.policy.compact,
            },
            retention_ms: longer.map(|(one, other)| one.max(other)),
            retention_bytes: larger.map(|(one, other)| one.max(other)),
            min_compaction_lag_ms: self.min_compaction_lag_ms.max(other.min_compaction_lag_ms),
            delete_retention_ms: self.delete_retention_ms.max(other.delete_retention_ms),
        }
    }

    /// Returns whether the policy includes `compact`.
    pub fn compacts(self) -> bool {
        self.policy.compact
    }

    /// Returns the policy as a value of `cleanup.policy`.
    pub fn policy_value(self) -> &'static str {
        match (self.policy.compact, self.policy.delete) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, true) => "delete",
            (false, false) => "",
        }
    }

    /// Sets the defaults in `config`. It stays compacted if it is, so that records still need keys.
    pub fn apply_to(self, config: &mut TopicConfig) {
        config.cleanup.delete = self.policy.delete;
        config.retention_ms = self.retention_ms;
        config.retention_bytes = self.retention_bytes;
        config.min_compaction_lag_ms = self.min_compaction_lag_ms;
        config.delete_retention_ms = self.delete_retention_ms;
    }
}

impl Metadata {
    /// Adds to a registration the node's former defaults that it omits and that keep more. A node
    /// does that itself at its start, unless its disk is new.
    pub(super) fn with_omitted_defaults(&self, node: NodeId, facts: &Registration) -> Registration {
        let mut facts = facts.clone();
        let former = self.member(node).and_then(|it| it.cleanup_defaults.clone());
        if let Some((given, former)) = facts.cleanup_defaults.as_mut().zip(former) {
            add_omitted(given, former);
        }
        facts
    }

    /// Checks that the other brokers would delete nothing more if `node` were no broker.
    pub(super) fn check_others_keep_as_much(&self, node: NodeId) -> Result<(), Refusal> {
        let mut others = CleanupDefaults::of_others(self, node);
        others.retain(|(other, _)| !self.roster().removing.contains(other));
        let others = others.into_iter().map(|(_, defaults)| defaults);
        let of_node = CleanupDefaults::of(self, node).filter(|_| self.is_broker(node));
        let both = of_node.zip(others.reduce(CleanupDefaults::keeping_most));
        if !both.is_some_and(|(of_node, others)| of_node.keeps_more_than(others)) {
            return Ok(());
        }
        let keys = KEYS.into_iter().filter_map(ConfigKey::find);
        let why = format!(
            "node {} keeps more by default than the other brokers, which would delete records \
             without it: first give all brokers the same {}",
            node.0,
            Vec::from_iter(keys.map(|key| key.broker_name)).join(", ")
        );
        Err(Refusal::NotPossible { why: why.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::roles::Role;
    use crate::roster::RosterCommand;
    use crate::test_world::World;

    fn defaults(values: [&str; 3]) -> CleanupDefaults {
        let pairs = KEYS.iter().zip(values);
        CleanupDefaults::parse(&pairs.map(|(a, b)| (a.to_string(), b.to_owned())).collect())
    }

    #[test]
    fn a_value_that_is_not_understood_deletes_nothing() {
        assert_eq!(defaults(["shred", "5", "9"]), CleanupDefaults::KEEP_ALL);
    }

    #[test]
    fn the_last_broker_with_a_longer_retention_stays_one_while_another_is_being_removed() {
        let mut world = World::new(3, 1);
        for (node, retention) in [(NodeId(1), "5"), (NodeId(2), "-1"), (NodeId(3), "-1")] {
            let defaults = Overrides::from([("retention.ms".to_owned(), retention.to_owned())]);
            world.fence(&[node]);
            world.start_with(node, |it| it.cleanup_defaults = Some(defaults));
        }

        world.apply(&Command::Roster(NodeId(2), RosterCommand::Unregister));

        assert!(world.metadata.check_removal(NodeId(3)).is_err());
        assert!(world.set_role(3, Role::Controller).is_err());
        assert!(world.metadata.check_removal(NodeId(2)).is_ok());
    }

    #[test]
    fn two_brokers_together_delete_only_what_each_of_them_would() {
        for (one, other, expected) in [
            (
                ["delete", "5", "9"],
                ["delete", "7", "3"],
                ["delete", "7", "9"],
            ),
            (
                ["delete", "-1", "9"],
                ["delete", "7", "-1"],
                ["delete", "-1", "-1"],
            ),
            (
                ["compact,delete", "5", "9"],
                ["delete", "5", "9"],
                ["delete", "5", "9"],
            ),
            (["compact", "5", "9"], ["delete", "5", "9"], ["", "5", "9"]),
        ] {
            assert_eq!(
                defaults(one).keeping_most(defaults(other)),
                defaults(expected)
            );
        }
    }
}
