//! Keeps relaxed topics in separate replica sets, because their replicas can lose committed records
//! in a restart. These sets have other election rules (`election`), which must not affect flushed
//! topics.
//!
//! A new topic is placed on the right sets immediately. The controller moves a topic whose configs
//! have changed, or that predates `RELAXED_VERSION`. Until then its records are flushed: an early
//! acknowledgement needs both the topic's configs and a relaxed set.

use std::sync::Arc;

use uuid::Uuid;

use super::INTERNAL_TOPICS;
use super::change::ChangeKind;
use super::command::Command;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::min_isr::TOPICS_MOVED_MAX;
use super::reassignment::moved;
use super::replicas::ReplicaSet;
use super::replicate::RELAXED_VERSION;
use super::topic::Topic;
use thalweg_base::is_planted;
use thalweg_log::{Overrides, TopicConfig};

impl Metadata {
    /// Returns whether a topic belongs in relaxed sets, by its own configs or by the defaults of
    /// any node. `config` is derived from `overrides` alone.
    pub(super) fn is_relaxed(
        &self,
        topic: &str,
        overrides: &Overrides,
        config: &TopicConfig,
    ) -> bool {
        let is_default = self.members.facts.values().any(|it| it.relaxes_by_default);
        (config.flush_within(0).is_some()
            || is_default && !overrides.contains_key("flush.messages"))
            && !INTERNAL_TOPICS.contains(&topic)
            && self.metadata_version() >= RELAXED_VERSION
    }

    pub(super) fn is_topic_relaxed(&self, topic: &Topic) -> bool {
        self.is_relaxed(&topic.name, &topic.overrides, &topic.config)
    }

    /// Returns whether the partitions that `command` creates belong in relaxed sets.
    pub fn creates_relaxed(&self, command: &Command) -> bool {
        match command {
            Command::CreateTopic { name, configs, .. } => TopicConfig::from_overrides(configs)
                .is_ok_and(|it| self.is_relaxed(name, configs, &it)),
            Command::CreatePartitions { id, .. } => {
                (self.topic_by_id(*id)).is_some_and(|it| self.is_topic_relaxed(it))
            }
            _ => false,
        }
    }

    /// Returns commands for the topics that are in sets of the wrong durability.
    pub fn durability_changes(&self) -> Vec<Command> {
        let has_relaxed_sets = self.sets().any(|set| set.is_relaxed);
        let must_move = |topic: &&Arc<Topic>| {
            let is_relaxed = self.is_topic_relaxed(topic);
            let differs = |id| self.set(id).is_some_and(|set| set.is_relaxed != is_relaxed);
            let mut sets = topic.runs.iter().flat_map(|run| run.set_counts());
            (is_relaxed || has_relaxed_sets) && sets.any(|(id, count)| count > 0 && differs(id))
        };
        let topics = self.topics().filter(must_move).take(TOPICS_MOVED_MAX);
        topics
            .map(|it| Command::ApplyDurability { id: it.id })
            .collect()
    }

    pub(super) fn apply_durability(&self, id: Uuid) -> Result<ChangeKind, Refusal> {
        let mut topic = Topic::clone(self.require_topic(id)?);
        let is_relaxed = self.is_topic_relaxed(&topic);
        let sets = self.move_partitions(&mut topic, |before| {
            let moves = before.is_relaxed != is_relaxed
                && before.leader.is_some()
                && (is_relaxed || may_become_flushed(before));
            moves.then(|| ReplicaSet {
                is_relaxed,
                ..before.clone()
            })
        });
        moved(topic, sets)
    }
}

/// Returns true if a relaxed set's ELR is empty. An ELR member may have lost its tail, and a
/// flushed set would elect it.
fn may_become_flushed(set: &ReplicaSet) -> bool {
    set.eligible.is_empty() || is_planted("eligible replicas move")
}
