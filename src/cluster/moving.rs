//! Partitions that have records change their replica set: they get more replicas.
//!
//! Whoever was in sync is so in the new set, and nobody else: the new replicas are filled like
//! those that had lost their disks, and count once they have everything. Until all do, as many
//! replicas must have a record as before, so producers notice nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::NodeState;
use super::metadata::Metadata;
use super::replicas::{Joining, ReplicaSet, SetId, SetKind};
use super::replicate::MOVING_LEVEL;
use super::topic::{PartitionPlace, Topic};
use crate::base::NodeId;

impl Metadata {
    /// Partitions from `first` on get these replicas, the preferred leader first.
    pub(super) fn add_replicas(
        &self,
        id: Uuid,
        first: u32,
        lists: &[Vec<NodeId>],
        kind: &SetKind,
    ) -> Result<ChangeKind, Refusal> {
        let topic = self.known(id)?;
        let mut sets: Vec<ReplicaSet> = Vec::new();
        let mut places = Vec::with_capacity(lists.len());
        for (partition, nodes) in (first..).zip(lists) {
            let mut place = topic.partition(partition).ok_or(Refusal::UnknownTopic)?;
            let before = self.holders(place).ok_or(Refusal::Outdated)?;
            if before.nodes != *nodes {
                self.check_addition(&before, nodes)?;
                let wanted = widened(before, nodes, &topic.with_own_minimum(kind, nodes.len()));
                place.set = Some(self.set_like(wanted, &mut sets));
            }
            places.push(place);
        }
        if sets.is_empty() {
            return Err(Refusal::Unchanged);
        }
        let mut topic = Topic::clone(topic);
        topic.place_anew(&places);
        Ok(ChangeKind::Moved {
            topic: Arc::new(topic),
            sets: sets.into(),
        })
    }

    /// Moves the partitions of a topic to sets with another `min.insync.replicas`, which `minimum`
    /// gives for each present set. Returns the sets that they move to.
    pub(super) fn change_minimum(
        &self,
        topic: &mut Topic,
        minimum: impl Fn(&ReplicaSet) -> u16,
    ) -> Result<Vec<ReplicaSet>, Refusal> {
        let mut sets = Vec::new();
        let mut places: Vec<PartitionPlace> = topic.partitions().collect();
        for place in &mut places {
            let Some(before) = place.set.and_then(|set| self.set(set)) else {
                continue;
            };
            let kind = SetKind {
                min_in_sync: before.clamped(minimum(before)),
                ..before.kind.clone()
            };
            if before.kind != kind {
                let wanted = widened(ReplicaSet::clone(before), &before.nodes, &kind);
                place.set = Some(self.set_like(wanted, &mut sets));
            }
        }
        if !sets.is_empty() {
            self.check_level(MOVING_LEVEL)?;
            topic.place_anew(&places);
        }
        Ok(sets)
    }

    /// The replica set of a partition; for one that only the founding node has, as if it were one.
    pub(super) fn holders(&self, place: PartitionPlace) -> Option<ReplicaSet> {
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
            set.forget(founder);
        }
        Some(set)
    }

    /// Whether a partition may get these replicas.
    ///
    /// # Errors
    /// `InvalidReplicas`, or `NotPossible` while some nodes would not understand it.
    pub fn check_replicas(&self, place: PartitionPlace, nodes: &[NodeId]) -> Result<(), Refusal> {
        let before = self.holders(place).ok_or(Refusal::Outdated)?;
        self.check_addition(&before, nodes)
    }

    fn check_addition(&self, before: &ReplicaSet, nodes: &[NodeId]) -> Result<(), Refusal> {
        let refusal = |why: String| Err(Refusal::InvalidReplicas { why: why.into() });
        if before.is_lost() {
            let why = "no disk has its records any more: delete the topic, and create it anew";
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
        self.check_level(MOVING_LEVEL)
    }

    /// A set in this state for partitions to enter: one that is in it already, or has none yet, or
    /// a new one. All of it is compared anew, as the partitions that enter are.
    pub(super) fn set_like(&self, mut wanted: ReplicaSet, sets: &mut Vec<ReplicaSet>) -> SetId {
        // The reports are about the partitions of the former set.
        wanted.candidates.logs.clear();
        let is_such = |set: &ReplicaSet| {
            set.shard == wanted.shard
                && set.nodes == wanted.nodes
                && set.kind == wanted.kind
                && set.is_relaxed == wanted.is_relaxed
        };
        let sorted = |nodes: &[NodeId]| BTreeSet::from_iter(nodes.iter().copied());
        let is_like = |set: &ReplicaSet| {
            is_such(set)
                && set.leader == wanted.leader
                && set.joining == wanted.joining
                && sorted(&set.in_sync) == sorted(&wanted.in_sync)
                && sorted(&set.eligible) == sorted(&wanted.eligible)
                && sorted(&set.candidates.restarted) == sorted(&wanted.candidates.restarted)
                && sorted(&set.candidates.suspect) == sorted(&wanted.candidates.suspect)
        };
        if let Some(set) = sets.iter().find(|set| is_like(set)) {
            return set.id;
        }
        let is_free = |set: &ReplicaSet| is_such(set) && self.set_load(set.id) == 0;
        let usable = |set: &&Arc<ReplicaSet>| sets.iter().all(|taken| taken.id != set.id);
        let like = self.sets().filter(usable).find(|set| is_like(set));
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

/// `before` with more replicas, or with other rules.
fn widened(before: ReplicaSet, nodes: &[NodeId], kind: &SetKind) -> ReplicaSet {
    let min_in_sync = before.minimum().min(kind.min_in_sync);
    let is_filled = |node: &&NodeId| {
        let joining = before.joining.as_ref();
        before.nodes.contains(node) && joining.is_none_or(|it| !it.nodes.contains(node))
    };
    let added: Vec<NodeId> = nodes.iter().filter(|it| !is_filled(it)).copied().collect();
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
    set.expire_eligibility();
    set
}

#[cfg(test)]
#[path = "moving_tests.rs"]
mod tests;
