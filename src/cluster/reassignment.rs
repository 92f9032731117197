//! Partition reassignment: moves existing partitions to replica sets with more replicas.
//!
//! The new set starts with the old ISR. Added replicas catch up as after a disk loss, and then join
//! the ISR. The old min ISR applies until all have joined, so producers are not affected.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::NodeState;
use super::metadata::Metadata;
use super::replicas::{Joining, ReplicaSet, SetId, SetKind};
use super::replicate::REASSIGNMENT_VERSION;
use super::topic::{PartitionLocation, Topic};
use thalweg_base::NodeId;

impl Metadata {
    /// Assigns the replica lists, preferred leader first, to the partitions from `first` on.
    pub(super) fn add_replicas(
        &self,
        id: Uuid,
        first: u32,
        lists: &[Vec<NodeId>],
        kind: &SetKind,
    ) -> Result<ChangeKind, Refusal> {
        let topic = self.require_topic(id)?;
        let mut sets: Vec<ReplicaSet> = Vec::new();
        let mut places = Vec::with_capacity(lists.len());
        for (partition, nodes) in (first..).zip(lists) {
            let mut place = topic.partition(partition).ok_or(Refusal::UnknownTopic)?;
            let before = self.effective_set(place).ok_or(Refusal::Outdated)?;
            if before.nodes != *nodes {
                self.check_addition(&before, nodes)?;
                let wanted = widened(before, nodes, &topic.with_min_isr(kind, nodes.len()));
                place.set = Some(self.target_set(wanted, &mut sets));
            }
            places.push(place);
        }
        let mut topic = Topic::clone(topic);
        topic.reassign(&places);
        moved(topic, sets)
    }

    /// Moves the partitions of a topic to sets with another `min.insync.replicas`, which `minimum`
    /// gives for each present set. Returns the sets that they move to.
    pub(super) fn change_min_isr(
        &self,
        topic: &mut Topic,
        minimum: impl Fn(&ReplicaSet) -> u16,
    ) -> Result<Vec<ReplicaSet>, Refusal> {
        let sets = self.move_partitions(topic, |before| {
            let kind = SetKind {
                min_in_sync: before.clamped(minimum(before)),
                ..before.kind.clone()
            };
            (before.kind != kind).then(|| widened(before.clone(), &before.nodes, &kind))
        });
        if !sets.is_empty() {
            self.require_metadata_version(REASSIGNMENT_VERSION)?;
        }
        Ok(sets)
    }

    /// Moves each replicated partition for whose set `wanted` returns a new state. Returns the sets
    /// that they move to.
    pub(super) fn move_partitions(
        &self,
        topic: &mut Topic,
        wanted: impl Fn(&ReplicaSet) -> Option<ReplicaSet>,
    ) -> Vec<ReplicaSet> {
        let mut sets = Vec::new();
        let mut places: Vec<PartitionLocation> = topic.partitions().collect();
        for place in &mut places {
            if let Some(wanted) = place.set.and_then(|set| wanted(self.set(set)?)) {
                place.set = Some(self.target_set(wanted, &mut sets));
            }
        }
        if !sets.is_empty() {
            topic.reassign(&places);
        }
        sets
    }

    /// Returns a partition's replica set, or a synthetic set of the founding node if it has none.
    pub(super) fn effective_set(&self, place: PartitionLocation) -> Option<ReplicaSet> {
        if let Some(id) = place.set {
            return self.set(id).map(|set| ReplicaSet::clone(set));
        }
        let founder = self.founder?;
        let kind = SetKind {
            min_in_sync: 1,
            is_internal: false,
        };
        let nodes = vec![founder];
        let mut set = ReplicaSet::new(SetId(0), place.shard, nodes, kind, self.leader_epoch);
        let member = self.member(founder);
        if member.is_none_or(|member| member.state == NodeState::Gone) {
            set.leader = None;
        }
        if self.is_lost(place) {
            set.remove_from_isr_and_elr(founder);
        }
        Some(set)
    }

    /// Checks that a partition can be reassigned to these replicas.
    ///
    /// # Errors
    /// `InvalidReplicas`, or `NotPossible` if the metadata version is too low.
    pub fn check_replicas(
        &self,
        place: PartitionLocation,
        nodes: &[NodeId],
    ) -> Result<(), Refusal> {
        let before = self.effective_set(place).ok_or(Refusal::Outdated)?;
        self.check_addition(&before, nodes)
    }

    fn check_addition(&self, before: &ReplicaSet, nodes: &[NodeId]) -> Result<(), Refusal> {
        let refusal = |why: String| Err(Refusal::InvalidReplicas { why: why.into() });
        if before.is_lost() {
            let why = "no disk has its records any more: delete the topic, and create it again";
            return refusal(why.to_owned());
        }
        if BTreeSet::from_iter(nodes).len() < nodes.len() {
            return refusal("a broker is listed twice".to_owned());
        }
        let shard = before.shard;
        let has_shard = |node: &NodeId| self.nodes.get(node).is_some_and(|it| it.contains(&shard));
        if let Some(node) = nodes.iter().find(|node| !has_shard(node)) {
            return refusal(format!(
                "this partition is on shard {shard}, and broker {} has fewer shards",
                node.broker_id()
            ));
        }
        if let Some(node) = before.nodes.iter().find(|node| !nodes.contains(node)) {
            return refusal(format!(
                "replicas can be added, but not moved or taken away yet: broker {} keeps its own",
                node.broker_id()
            ));
        }
        self.require_metadata_version(REASSIGNMENT_VERSION)
    }

    /// Returns a set in the state `wanted` for partitions to move to: a matching set, an unused
    /// one, or a new one. It gets a new leader epoch, so all its partitions are reconciled again.
    pub(super) fn target_set(&self, mut wanted: ReplicaSet, sets: &mut Vec<ReplicaSet>) -> SetId {
        // The reports are about the partitions of the former set.
        wanted.candidates.logs.clear();
        let is_compatible = |set: &ReplicaSet| {
            set.shard == wanted.shard
                && set.nodes == wanted.nodes
                && set.kind == wanted.kind
                && set.is_relaxed == wanted.is_relaxed
        };
        let sorted = |nodes: &[NodeId]| BTreeSet::from_iter(nodes.iter().copied());
        let is_match = |set: &ReplicaSet| {
            is_compatible(set)
                && set.leader == wanted.leader
                && set.joining == wanted.joining
                && sorted(&set.in_sync) == sorted(&wanted.in_sync)
                && sorted(&set.eligible) == sorted(&wanted.eligible)
                && sorted(&set.candidates.restarted) == sorted(&wanted.candidates.restarted)
                && sorted(&set.candidates.suspect) == sorted(&wanted.candidates.suspect)
        };
        if let Some(set) = sets.iter().find(|set| is_match(set)) {
            return set.id;
        }
        let is_free = |set: &ReplicaSet| is_compatible(set) && self.set_load(set.id) == 0;
        let usable = |set: &&Arc<ReplicaSet>| sets.iter().all(|taken| taken.id != set.id);
        let like = self.sets().filter(usable).find(|set| is_match(set));
        let found = like.or_else(|| self.sets().filter(usable).find(|set| is_free(set)));
        let new = sets.iter().map(|set| set.id.0 + 1).max().unwrap_or(0);
        let (id, version) = match found {
            Some(set) => (set.id, set.version + 1),
            None => (SetId(new.max(self.next_set)), 0),
        };
        sets.push(ReplicaSet {
            id,
            version,
            epoch: self.next_epoch(),
            ..wanted
        });
        id
    }
}

/// Returns the change for a topic whose partitions have moved to `sets`, unless there are none.
pub(super) fn moved(topic: Topic, sets: Vec<ReplicaSet>) -> Result<ChangeKind, Refusal> {
    if sets.is_empty() {
        return Err(Refusal::Unchanged);
    }
    Ok(ChangeKind::Moved {
        topic: Arc::new(topic),
        sets: sets.into(),
    })
}

/// Returns `before` with additional replicas, or with another kind.
fn widened(before: ReplicaSet, nodes: &[NodeId], kind: &SetKind) -> ReplicaSet {
    let min_in_sync = before.min_isr().min(kind.min_in_sync);
    let is_established = |node: &&NodeId| {
        let joining = before.joining.as_ref();
        before.nodes.contains(node) && joining.is_none_or(|it| !it.nodes.contains(node))
    };
    let added: Vec<NodeId> = nodes
        .iter()
        .filter(|it| !is_established(it))
        .copied()
        .collect();
    let joining = (!added.is_empty()).then_some(Joining {
        nodes: added,
        min_in_sync,
    });
    let mut set = ReplicaSet {
        nodes: nodes.to_vec(),
        kind: kind.clone(),
        joining,
        ..before
    };
    set.maybe_clear_elr();
    set
}

#[cfg(test)]
#[path = "reassignment_tests.rs"]
mod tests;
