//! Reassignments that remove replicas (KIP-455).
//!
//! 1. The partition enters a set with both its former and its target replicas, the target first.
//! 2. The new replicas catch up and join the ISR.
//! 3. The preferred leader election makes the first replica of the target the leader.
//! 4. That leader requests the completion, once the ISR has confirmed its log.
//! 5. The partition enters a set of the target alone. The other nodes then delete their records.
//!
//! Every step follows from the metadata, so a move outlives any leader or controller. A
//! cancellation is a move to the former replicas.
//!
//! A leader with older metadata may still count a removed replica. It commits nothing that the
//! target lacks: its ISR includes the target, and a follower refuses the entries of a partition
//! that has left the set.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::ChangeKind;
use super::command::Command;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::min_isr::topics_moved_max;
use super::reassignment::moved;
use super::replicas::{Joining, ReplicaSet, SetId, SetKind};
use super::topic::Topic;
use thalweg_base::{NodeId, is_planted};

/// A reassignment that ends with another list of replicas than the set has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The replicas before the reassignment, in their order.
    pub former: Vec<NodeId>,
    /// The replicas after it. The set's list begins with them.
    pub target: Vec<NodeId>,
}

impl ReplicaSet {
    /// Returns true while a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        self.joining.is_some() || self.moving.is_some()
    }

    /// Returns the replicas after any reassignment in progress.
    pub fn target(&self) -> &[NodeId] {
        self.moving.as_ref().map_or(&self.nodes, |it| &it.target)
    }

    /// Returns the replicas before any reassignment in progress.
    pub fn former(&self) -> Vec<NodeId> {
        if let Some(moving) = &self.moving {
            return moving.former.clone();
        }
        let added = self.joining.as_ref().map_or(&[][..], |it| &it.nodes);
        without(&self.nodes, added)
    }

    /// Returns Kafka's adding replicas.
    pub fn adding(&self) -> Vec<NodeId> {
        without(self.target(), &self.former())
    }

    /// Returns Kafka's removing replicas.
    pub fn removing(&self) -> Vec<NodeId> {
        without(&self.nodes, self.target())
    }

    /// Returns true if the target of a move is in the ISR, and has the leader.
    pub fn is_target_ready(&self) -> bool {
        self.moving.as_ref().is_some_and(|Move { target, .. }| {
            let is_led = self.leader.is_some_and(|leader| target.contains(&leader));
            is_led && target.iter().all(|node| self.is_in_sync(*node))
                || is_planted("a replica dropped early")
        })
    }

    /// Returns the state in which this set's partitions begin their way to `target`. `kind` has the
    /// configured min ISR.
    pub(super) fn reassigned(mut self, target: &[NodeId], kind: &SetKind) -> Self {
        let former = self.former();
        let mut removing = without(&self.nodes, target);
        // Beside a single in-sync replica, any copy of a record may be the only good one. So it
        // stays until the completion.
        if former.iter().filter(|it| self.is_in_sync(**it)).count() > 1 {
            removing.retain(|node| former.contains(node) || self.may_be_needed(*node));
        }
        let nodes = [target, &removing].concat();
        let added = without(target, &former);
        // A cancellation could not restore the order from `Joining`.
        let is_reordered = !added.is_empty() && without(target, &added) != former;
        let min_in_sync = self.min_isr_while_joining(kind);
        self.joining = (!added.is_empty()).then_some(Joining {
            nodes: added,
            min_in_sync,
        });
        self.kind = kind.at_most(former.len().max(target.len()));
        self.moving = (!removing.is_empty() || is_reordered).then(|| Move {
            former,
            target: target.to_vec(),
        });
        self.nodes = nodes;
        if self.has_full_isr() {
            self.joining = None;
        }
        self.maybe_clear_elr();
        self
    }

    /// Returns the min ISR until added replicas have joined: that of `kind`, but no more than the
    /// partitions could reach without them.
    pub(super) fn min_isr_while_joining(&self, kind: &SetKind) -> u16 {
        let reachable = self.former().len().max(self.min_isr().into());
        kind.at_most(reachable).min_in_sync
    }

    /// Returns true if an added replica may have committed records that the others lack.
    fn may_be_needed(&self, node: NodeId) -> bool {
        let is_any_complete = !self.in_sync.is_empty() || !self.eligible.is_empty();
        self.may_lead(node) || self.candidates.suspect.contains(&node) || !is_any_complete
    }

    /// Returns the state after a move whose target is ready.
    fn narrowed(&self) -> Self {
        let target = self.target().to_vec();
        let kind = self.kind.at_most(target.len());
        let mut set = Self::new(self.id, self.shard, target, kind, self.epoch);
        set.set_shards(&Vec::from_iter(self.replicas().take(set.nodes.len())));
        (set.is_relaxed, set.unclean_epoch) = (self.is_relaxed, self.unclean_epoch);
        set.had_unclean_election = self.had_unclean_election;
        set.leader = self.leader.filter(|it| set.is_in_sync(*it)).or(set.leader);
        set
    }
}

impl SetKind {
    /// Returns this kind with its min ISR clamped to a replication factor.
    pub fn at_most(&self, replicas: usize) -> Self {
        let replicas = u16::try_from(replicas).unwrap_or(u16::MAX);
        Self {
            min_in_sync: self.min_in_sync.min(replicas),
            ..self.clone()
        }
    }
}

impl Metadata {
    /// Returns the commands that complete a set's move, for a limited number of its topics.
    pub fn move_completions(&self, set: &ReplicaSet) -> Vec<Command> {
        let is_in_set = |topic: &&Arc<Topic>| topic.uses_set(|id| id == set.id);
        let topics = self.topics().filter(is_in_set).take(topics_moved_max());
        let command = |topic: &Arc<Topic>| Command::CompleteMove {
            id: topic.id,
            set: set.id,
            version: set.version,
        };
        topics.map(command).collect()
    }

    /// Moves a topic's partitions from a set to one with only the target replicas.
    pub(super) fn complete_move(
        &self,
        id: Uuid,
        set: SetId,
        version: u32,
    ) -> Result<ChangeKind, Refusal> {
        let source = self.set_at(set, version)?;
        if !source.is_target_ready() {
            return Err(Refusal::Outdated);
        }
        let mut topic = Topic::clone(self.require_topic(id)?);
        let narrowed = |before: &ReplicaSet| (before.id == set).then(|| before.narrowed());
        let sets = self.move_partitions(&mut topic, narrowed);
        moved(topic, sets)
    }
}

fn without(nodes: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    let rest = nodes.iter().filter(|node| !others.contains(node));
    rest.copied().collect()
}

#[cfg(test)]
mod tests;
