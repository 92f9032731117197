//! The defaults for retention and compaction in a cluster whose brokers disagree about them.
//!
//! Followers delete what their leader has deleted, and the balancer makes any broker a leader. So
//! one broker that was started without the cluster's configuration would delete the records of all
//! replicas. Each broker therefore registers its static defaults, and all use what keeps the most.

use thalweg_admin::{BrokerConfig, InForce};
use thalweg_base::{NodeId, is_planted};
use thalweg_cluster::Metadata;
use thalweg_log::{CleanupPolicy, Overrides, TopicConfig};

const KEYS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The values of a topic config that decide which records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupDefaults {
    policy: CleanupPolicy,
    retention_ms: Option<i64>,
    retention_bytes: Option<u64>,
}

/// Returns the defaults that `broker` sets for the topic keys of cleanup.
pub fn cleanup_overrides(broker: InForce<'_>) -> Overrides {
    let mut defaults = broker.topic_defaults();
    defaults.retain(|key, _| KEYS.contains(&key.as_str()));
    defaults
}

impl CleanupDefaults {
    const KEEP_ALL: Self = Self {
        policy: CleanupPolicy {
            delete: false,
            compact: false,
        },
        retention_ms: None,
        retention_bytes: None,
    };

    /// Parses the result of `cleanup_overrides`. Values that are not understood delete nothing.
    pub fn parse(overrides: &Overrides) -> Self {
        TopicConfig::from_overrides(overrides).map_or(Self::KEEP_ALL, |config| Self {
            policy: config.cleanup,
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
        })
    }

    /// Returns the defaults of the brokers other than `local`, also of those that are fenced.
    pub fn of_others(known: &Metadata, local: NodeId) -> Vec<(NodeId, Self)> {
        if is_planted("a leader applies only its defaults") {
            return Vec::new();
        }
        let others = known.brokers().filter(|node| *node != local);
        Vec::from_iter(others.filter_map(|node| Some((node, Self::of(known, node)?))))
    }

    fn of(known: &Metadata, node: NodeId) -> Option<Self> {
        let mut overrides = known.member(node)?.cleanup_defaults.clone()?;
        let unset = BrokerConfig::default();
        overrides.extend(cleanup_overrides(InForce::of(&unset, node, Some(known))));
        Some(Self::parse(&overrides))
    }

    /// Returns whether the other brokers would delete more without the broker `node`.
    pub fn depend_on(known: &Metadata, node: NodeId) -> bool {
        let others = Self::of_others(known, node).into_iter().map(|it| it.1);
        let of_node = Self::of(known, node).filter(|_| known.is_broker(node));
        let both = others.reduce(Self::keeping_most).zip(of_node);
        both.is_some_and(|(others, of_node)| others.keeping_most(of_node) != others)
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
        }
    }

    pub fn compacts(self) -> bool {
        self.policy.compact
    }

    /// Sets the defaults in `config`. It stays compacted if it is, so that records still need keys.
    pub fn apply_to(self, config: &mut TopicConfig) {
        config.cleanup.delete = self.policy.delete;
        config.retention_ms = self.retention_ms;
        config.retention_bytes = self.retention_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(values: [&str; 3]) -> CleanupDefaults {
        let pairs = KEYS.iter().zip(values);
        CleanupDefaults::parse(&pairs.map(|(a, b)| (a.to_string(), b.to_owned())).collect())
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
            (["shred", "5", "9"], ["delete", "5", "9"], ["", "-1", "-1"]),
        ] {
            assert_eq!(
                defaults(one).keeping_most(defaults(other)),
                defaults(expected)
            );
        }
    }
}
