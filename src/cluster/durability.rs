//! Keeps relaxed topics in separate replica sets, because their replicas can lose committed records
//! in a restart. These sets have other election rules (`election`), which must not affect flushed
//! topics.
//!
//! A new topic is placed on the right sets immediately. A topic whose configs have changed, or that
//! predates relaxed sets, is moved. Until then its records are flushed: an early
//! acknowledgement needs both the topic's configs and a relaxed set.
//!
//! The controller moves topics to relaxed sets by itself. A flushed set may elect any replica of
//! its ISR after a power cut, so a topic leaves a relaxed set at the request of that set's leader,
//! once the ISR has flushed all committed records.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::INTERNAL_TOPICS;
use super::change::ChangeKind;
use super::command::Command;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::min_isr::topics_moved_max;
use super::reassignment::moved;
use super::replicas::{ReplicaSet, SetId};
use super::topic::Topic;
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
        let is_default = self.registrations().any(|it| it.relaxes_by_default);
        (config.flush_within(0).is_some()
            || is_default && !overrides.contains_key("flush.messages"))
            && !INTERNAL_TOPICS.contains(&topic)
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

    /// Returns commands for the topics that the controller moves without a leader's request.
    pub fn durability_changes(&self) -> Vec<Command> {
        let must_move = |topic: &&Arc<Topic>| {
            self.is_topic_relaxed(topic) && self.sets_of(topic).any(|set| !set.is_relaxed)
        };
        let topics = self.topics().filter(must_move).take(topics_moved_max());
        let command = |topic: &Arc<Topic>| Command::ApplyDurability {
            id: topic.id,
            flushed: None,
        };
        topics.map(command).collect()
    }

    /// Returns, for each relaxed set that has flushed topics, the one whose move its leader is to
    /// request next.
    pub fn flushed_topics_in_relaxed_sets(&self) -> BTreeMap<SetId, Uuid> {
        let mut found = BTreeMap::new();
        for topic in self.topics().filter(|it| !self.is_topic_relaxed(it)) {
            let relaxed = self.sets_of(topic).filter(|set| set.is_relaxed);
            found.extend(relaxed.map(|set| (set.id, topic.id)));
        }
        found
    }

    fn sets_of<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a Arc<ReplicaSet>> {
        let counts = topic.runs.iter().flat_map(|run| run.set_counts());
        counts.filter_map(|(id, count)| self.set(id).filter(|_| count > 0))
    }

    /// Moves those partitions of a topic that are in sets of the wrong durability and may leave
    /// them. `flushed` is as in `Command::ApplyDurability`.
    pub(super) fn apply_durability(
        &self,
        id: Uuid,
        flushed: Option<(SetId, u32)>,
    ) -> Result<ChangeKind, Refusal> {
        let source = flushed.map(|(set, version)| self.set_at(set, version));
        let source = source.transpose()?;
        let mut topic = Topic::clone(self.require_topic(id)?);
        let is_relaxed = self.is_topic_relaxed(&topic);
        let may_leave = |set: &ReplicaSet| match &source {
            Some(source) => set.id == source.id && set.is_relaxed,
            None => !set.is_relaxed,
        };
        let mut sets = self.move_partitions(&mut topic, |before| {
            let moves =
                before.is_relaxed != is_relaxed && before.leader.is_some() && may_leave(before);
            moves.then(|| ReplicaSet {
                is_relaxed,
                ..before.clone()
            })
        });
        if let Some(mut source) = source.filter(|_| !sets.is_empty()) {
            // The leader commits before the flush again, so a repeated request must be refused.
            source.version += 1;
            sets.push(source);
        }
        moved(topic, sets)
    }
}

#[cfg(test)]
mod tests;
