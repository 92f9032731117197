//! `min.insync.replicas`: topic overrides and the brokers' default.
//!
//! Min ISR is a property of a replica set. When the default changes, the controller moves the
//! partitions of existing topics to sets with the new value, topic by topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::change::ChangeKind;
use super::command::{BrokerScope, Command};
use super::decide::Refusal;
use super::metadata::Metadata;
use super::reassignment::moved;
use super::replicas::{MIN_ISR_KEY, ReplicaSet, SetId, SetKind};
use super::topic::Topic;
use thalweg_base::scale::Limit;

/// Returns how many topics move to other replica sets at a time. The rest follow once these are
/// applied.
pub(super) fn topics_moved_max() -> usize {
    Limit::TopicsMoved.scaled(64, 1)
}

impl Topic {
    /// Returns `kind` with this topic's min ISR override, if any. The proposer of a command chooses
    /// the kind, and may have had a stale config.
    pub(super) fn with_min_isr(&self, kind: &SetKind, replicas: usize) -> SetKind {
        let value = self.overrides.get(MIN_ISR_KEY);
        let value: Option<usize> = value.and_then(|value| value.trim().parse().ok());
        SetKind {
            min_in_sync: value.map_or(kind.min_in_sync, |value| value.min(replicas).max(1) as u16),
            ..kind.clone()
        }
    }
}

impl Metadata {
    /// Returns commands for topics whose sets do not have the brokers' min ISR. `configured` is the
    /// controller's static value, which a dynamic config overrides.
    pub fn min_isr_changes(&self, configured: u16) -> Vec<Command> {
        let differs = |set: &&Arc<ReplicaSet>| {
            self.set_load(set.id) > 0
                && set.kind.min_in_sync != set.clamped(self.broker_min_isr(set, configured))
        };
        let differing: BTreeSet<SetId> = self.sets().filter(differs).map(|set| set.id).collect();
        if differing.is_empty() {
            return Vec::new();
        }
        let must_move = |topic: &&Arc<Topic>| {
            !topic.overrides.contains_key(MIN_ISR_KEY)
                && topic.uses_set(|set| differing.contains(&set))
        };
        let topics = self.topics().filter(must_move).take(topics_moved_max());
        let command = |topic: &Arc<Topic>| Command::ApplyMinimum {
            id: topic.id,
            configured,
        };
        topics.map(command).collect()
    }

    pub(super) fn apply_min_isr(&self, id: Uuid, configured: u16) -> Result<ChangeKind, Refusal> {
        let mut topic = Topic::clone(self.require_topic(id)?);
        if topic.overrides.contains_key(MIN_ISR_KEY) {
            return Err(Refusal::Unchanged);
        }
        let sets = self.change_min_isr(&mut topic, |set| self.broker_min_isr(set, configured));
        moved(topic, sets)
    }

    /// Returns the broker-level min ISR for a set. Kafka uses the leader's value; this uses the
    /// preferred leader's, so that a failover moves no partitions.
    fn broker_min_isr(&self, set: &ReplicaSet, configured: u16) -> u16 {
        let scopes = [BrokerScope::Node(set.nodes[0]), BrokerScope::Cluster];
        let value = |scope| {
            self.broker_overrides(scope)
                .get(MIN_ISR_KEY)?
                .trim()
                .parse()
                .ok()
        };
        let dynamic: Option<u64> = scopes.into_iter().find_map(value);
        dynamic.map_or(configured, |it| u16::try_from(it).unwrap_or(u16::MAX))
    }
}
