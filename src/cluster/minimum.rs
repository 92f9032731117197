//! `min.insync.replicas`: a topic's own value, and the brokers', which holds for all other topics.
//!
//! The minimum is a property of a replica set. When the brokers' value changes, the controller
//! moves the partitions of existing topics to sets with the new minimum, topic by topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::change::ChangeKind;
use super::command::{BrokerScope, Command};
use super::decide::Refusal;
use super::metadata::Metadata;
use super::replicas::{MINIMUM, ReplicaSet, SetId, SetKind};
use super::replicate::REPAIR_LEVEL;
use super::topic::Topic;

/// Topics that move at a time. The rest follows once these changes are applied.
pub(super) const TOPICS_MOVED_MAX: usize = 64;

impl Topic {
    /// `kind` with this topic's own minimum, if it has one. The node that proposes a command names
    /// the kind, and may not have known the newest config.
    pub(super) fn with_own_minimum(&self, kind: &SetKind, replicas: usize) -> SetKind {
        let own = self.overrides.get(MINIMUM);
        let own: Option<usize> = own.and_then(|own| own.trim().parse().ok());
        SetKind {
            min_in_sync: own.map_or(kind.min_in_sync, |own| own.min(replicas).max(1) as u16),
            ..kind.clone()
        }
    }
}

impl Metadata {
    /// Returns commands for topics whose sets do not have the brokers' minimum. `configured` is the
    /// value of the controller's configuration file, which holds unless one was set at run time.
    pub fn minimum_changes(&self, configured: u16) -> Vec<Command> {
        let differs = |set: &&Arc<ReplicaSet>| {
            self.set_load(set.id) > 0
                && set.kind.min_in_sync != set.clamped(self.broker_minimum(set, configured))
        };
        let differing: BTreeSet<SetId> = self.sets().filter(differs).map(|set| set.id).collect();
        if differing.is_empty() || self.level() < REPAIR_LEVEL {
            return Vec::new();
        }
        let must_move = |topic: &&Arc<Topic>| {
            let mut sets = topic.runs.iter().flat_map(|run| run.set_counts());
            !topic.overrides.contains_key(MINIMUM)
                && sets.any(|(set, count)| count > 0 && differing.contains(&set))
        };
        let topics = self.topics().filter(must_move).take(TOPICS_MOVED_MAX);
        let command = |topic: &Arc<Topic>| Command::ApplyMinimum {
            id: topic.id,
            configured,
        };
        topics.map(command).collect()
    }

    pub(super) fn apply_minimum(&self, id: Uuid, configured: u16) -> Result<ChangeKind, Refusal> {
        let mut topic = Topic::clone(self.known(id)?);
        if topic.overrides.contains_key(MINIMUM) {
            return Err(Refusal::Unchanged);
        }
        let sets = self.change_minimum(&mut topic, |set| self.broker_minimum(set, configured))?;
        if sets.is_empty() {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::Moved {
            topic: Arc::new(topic),
            sets: sets.into(),
        })
    }

    /// In Kafka the leader's value holds. Here it is the preferred leader's, so that a failover
    /// moves no partitions.
    fn broker_minimum(&self, set: &ReplicaSet, configured: u16) -> u16 {
        let scopes = [BrokerScope::Node(set.nodes[0]), BrokerScope::Cluster];
        let value = |scope| {
            self.broker_overrides(scope)
                .get(MINIMUM)?
                .trim()
                .parse()
                .ok()
        };
        let dynamic: Option<u64> = scopes.into_iter().find_map(value);
        dynamic.map_or(configured, |it| u16::try_from(it).unwrap_or(u16::MAX))
    }
}
