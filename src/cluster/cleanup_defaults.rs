//! The defaults for retention and compaction in a cluster whose brokers disagree about them.
//!
//! Followers delete what their leader has deleted, and the balancer makes any broker a leader. So
//! one broker that was started without the cluster's configuration would delete the records of all
//! replicas. Each broker therefore registers its static defaults, and all delete only what every
//! running broker would delete.
//!
//! DescribeConfigs of a topic shows each key's most generous value. With three different pairs of
//! time and size, some records stay longer than any broker would keep them. A fenced broker counts
//! only while most are fenced, or while no running broker has a key by which it keeps records.

use std::collections::BTreeSet;

use super::command::BrokerScope;
use super::decide::Refusal;
use super::members::{NodeState, Registration};
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use thalweg_base::NodeId;
use thalweg_log::{CleanupPolicy, ConfigKey, JointLimit, Overrides, TopicConfig};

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

/// A broker's static defaults for cleanup, as it registers them.
#[derive(Clone, Debug)]
pub struct StaticDefaults {
    pub values: Overrides,
    /// See `Registration::remembered_defaults`.
    pub remembered: Option<BTreeSet<String>>,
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

/// Returns those of the `other` defaults that `given` omits, and that keep more.
pub fn omitted(given: &Overrides, other: Overrides) -> Overrides {
    let mut omitted = keeping_more(other);
    omitted.retain(|name, _| !given.contains_key(name));
    if let Some(policy) = omitted.get_mut("cleanup.policy") {
        // The node has accepted records without keys, which compaction would delete.
        policy.clear();
    }
    omitted
}

impl StaticDefaults {
    pub fn of(registration: &Registration) -> Option<Self> {
        Some(Self {
            values: registration.cleanup_defaults.clone()?,
            remembered: registration.remembered_defaults.clone(),
        })
    }

    /// Adds the values of the broker's `former` registration that stay in force without their keys.
    pub fn inherit(&mut self, former: &Self) {
        for (name, value) in omitted(&self.values, former.values.clone()) {
            if former
                .remembered
                .as_ref()
                .is_none_or(|it| it.contains(&name))
            {
                self.remembered.get_or_insert_default().insert(name.clone());
                self.values.insert(name, value);
            }
        }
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

    /// Returns the registered defaults of a node, with the dynamic configs that apply to it.
    pub fn of(metadata: &Metadata, node: NodeId) -> Option<Self> {
        let registered = metadata.member(node)?.cleanup_defaults.clone()?;
        Some(Self::with_dynamic(metadata, node, registered))
    }

    /// Returns the static defaults `overrides` of a node, with its dynamic configs.
    pub fn with_dynamic(metadata: &Metadata, node: NodeId, overrides: Overrides) -> Self {
        Self::parse(&metadata.with_dynamic_defaults(node, overrides))
    }

    /// Returns these values without the limits that the policy does not apply.
    fn in_effect(mut self) -> Self {
        self.policy.delete &= self.retention_ms.is_some() || self.retention_bytes.is_some();
        if !self.policy.delete {
            (self.retention_ms, self.retention_bytes) = (None, None);
        }
        if !self.policy.compact {
            (self.min_compaction_lag_ms, self.delete_retention_ms) = (i64::MAX, i64::MAX);
        }
        self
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

    /// Returns limits at which all brokers delete, some by age and the others by size. The maximum
    /// of each key misses that case. With three different times, a further such pair may exist.
    pub fn joint_limit(all: &[Self]) -> Option<JointLimit> {
        let time_of = |it: &Self| it.retention_ms.unwrap_or(i64::MAX);
        let longest = all.iter().map(time_of).max()?;
        let ms = all.iter().map(time_of).filter(|ms| *ms < longest).max()?;
        let mut by_size = all.iter().filter(|it| time_of(it) == longest);
        let bytes = by_size.try_fold(0, |max, it| Some(it.retention_bytes?.max(max)))?;
        Some(JointLimit { ms, bytes })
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

impl Registration {
    /// Returns whether the node may have defaults that an earlier release has kept in force.
    fn has_older_defaults(&self) -> bool {
        self.remembered_defaults != Some(BTreeSet::new())
    }
}

impl Metadata {
    /// Returns the static defaults `overrides` of a node, with its dynamic ones on top.
    fn with_dynamic_defaults(&self, node: NodeId, mut overrides: Overrides) -> Overrides {
        for scope in [BrokerScope::Cluster, BrokerScope::Node(node)] {
            for key in KEYS.into_iter().filter_map(ConfigKey::find) {
                if let Some(value) = self.broker_overrides(scope).get(key.broker_name) {
                    overrides.insert(key.name.to_owned(), value.clone());
                }
            }
        }
        overrides
    }

    /// Returns the topics that would keep less if `node` had only the static defaults `given`, and
    /// not also the `former` ones.
    pub fn topics_kept_by(&self, node: NodeId, given: &Overrides, former: &Overrides) -> Vec<&str> {
        let after = cleanup_overrides(given.clone());
        let before = Overrides::from_iter(former.clone().into_iter().chain(after.clone()));
        let defaults = [before, after].map(|it| self.with_dynamic_defaults(node, it));
        let kept = self.topics().filter(|topic| {
            let [before, after] = defaults.clone().map(|mut values| {
                values.extend(cleanup_overrides(topic.overrides.clone()));
                CleanupDefaults::parse(&values).in_effect()
            });
            !topic.is_internal() && before.keeps_more_than(after)
        });
        kept.map(|topic| &*topic.name).collect()
    }

    fn registered_defaults(&self, node: NodeId) -> Overrides {
        let registered = self.member(node).and_then(|it| it.cleanup_defaults.clone());
        registered.unwrap_or_default()
    }

    /// Returns the static defaults by which `node` keeps more than the built-in ones, and for which
    /// none of the `others` has any value.
    fn sole_defaults(&self, node: NodeId, others: &[NodeId]) -> Overrides {
        let mut sole = keeping_more(self.registered_defaults(node));
        for other in others {
            if sole.is_empty() {
                break;
            }
            let given = self.with_dynamic_defaults(*other, self.registered_defaults(*other));
            sole.retain(|name, _| !given.contains_key(name));
        }
        sole
    }

    /// Adds to a registration the node's remembered defaults, which a new disk does not have.
    pub(super) fn with_omitted_defaults(&self, node: NodeId, facts: &Registration) -> Registration {
        let mut defaults = StaticDefaults::of(facts);
        let former = self.member(node).and_then(|it| StaticDefaults::of(it));
        if let Some((defaults, former)) = defaults.as_mut().zip(former) {
            defaults.inherit(&former);
        }
        let others = self.members.facts.iter().filter(|(id, _)| **id != node);
        let mut all = others.map(|(_, other)| &**other).chain([facts]);
        let is_upgraded = all.all(|it| it.supports(MetadataVersion::FaultModel));
        let values = defaults.as_ref().map(|it| it.values.clone());
        let is_unchanged = self
            .member(node)
            .is_some_and(|it| it.cleanup_defaults == values);
        let keeps_older_rule = is_unchanged && self.has_older_disagreement(node);
        Registration {
            cleanup_defaults: values,
            remembered_defaults: defaults
                .and_then(|it| it.remembered)
                .filter(|_| is_upgraded && !keeps_older_rule),
            ..facts.clone()
        }
    }

    /// Returns whether the brokers' defaults differ, and those of `node` are from before
    /// `MetadataVersion::FaultModel`. The rules of that version would then delete more.
    pub fn has_older_disagreement(&self, node: NodeId) -> bool {
        let mut all = self
            .brokers()
            .filter_map(|it| CleanupDefaults::of(self, it));
        self.member(node)
            .is_some_and(|it| it.remembered_defaults.is_none())
            && all.next().is_some_and(|first| all.any(|it| it != first))
    }

    /// Returns whether `CleanupDefaults::joint_limit` applies.
    pub fn joins_limits(&self) -> bool {
        let mut members = self.brokers().filter_map(|it| self.member(it));
        self.supports(MetadataVersion::FaultModel)
            && members.all(|it| it.remembered_defaults.is_some())
    }

    /// Checks that no records are kept only by a default of `node` that the other brokers omit, or
    /// that it has from an earlier release.
    pub(super) fn check_others_keep_as_much(&self, node: NodeId) -> Result<(), Refusal> {
        let Some(member) = self.member(node).filter(|_| self.is_broker(node)) else {
            return Ok(());
        };
        let mut others = self.brokers_deciding_cleanup();
        others.retain(|other| *other != node && !self.roster().removing.contains(other));
        let sole = self.sole_defaults(node, &others);
        let would_delete = |other: &NodeId| {
            let given = self.registered_defaults(*other);
            !self.topics_kept_by(*other, &given, &sole).is_empty()
        };
        let is_needed = !sole.is_empty() && others.first().is_some_and(would_delete);
        let others = others
            .into_iter()
            .filter_map(|it| CleanupDefaults::of(self, it));
        let both =
            CleanupDefaults::of(self, node).zip(others.reduce(CleanupDefaults::keeping_most));
        let keeps_more = both.is_some_and(|(of_node, others)| of_node.keeps_more_than(others));
        if !(keeps_more && (is_needed || member.has_older_defaults())) {
            return Ok(());
        }
        let keys = KEYS.into_iter().filter_map(ConfigKey::find);
        let why = format!(
            "node {} keeps more by default than the other brokers, which would delete records \
             without it: first run 'thalweg config set --all-brokers KEY=VALUE' for those that \
             differ of {}",
            node.0,
            Vec::from_iter(keys.map(|key| key.broker_name)).join(", ")
        );
        Err(Refusal::NotPossible { why: why.into() })
    }

    /// Returns the brokers whose defaults count. A fenced one counts with defaults from an earlier
    /// release; while most are fenced, because the first one to return must not decide alone; and
    /// with a default that all running brokers omit, because an absent key must not delete.
    pub fn brokers_deciding_cleanup(&self) -> Vec<NodeId> {
        let members = Vec::from_iter(self.brokers().filter_map(|it| Some((it, self.member(it)?))));
        let running = members.iter().filter(|(_, it)| it.state != NodeState::Gone);
        let running = Vec::from_iter(running.map(|(node, _)| *node));
        let is_outage = running.len() * 2 < members.len();
        let counted = members.into_iter().filter(|(node, it)| {
            it.state != NodeState::Gone
                || it.has_older_defaults()
                || is_outage
                || !self.sole_defaults(*node, &running).is_empty()
        });
        counted.map(|(node, _)| node).collect()
    }
}

#[cfg(test)]
mod tests;
