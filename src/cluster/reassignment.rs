//! Partition reassignment: moves existing partitions to other replica sets.
//!
//! The new set starts with the old ISR. Added replicas catch up as after a disk loss, and then join
//! the ISR. Until all have joined, the min ISR is clamped to the former number of replicas, so
//! producers are not affected.
//! `moves` removes replicas after that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::NodeState;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::mixed_shards::ShardChooser;
use super::replicas::{ReplicaSet, SetId, SetKind};
use super::topic::{PartitionLocation, Topic};
use thalweg_base::NodeId;
use thalweg_base::limits::REASSIGNED_AT_ONCE_MAX;

/// The number of runs above which a reassignment gives all partitions of the topic a replica set.
/// A run cannot mix partitions with and without one, so alternating ones would take a run each.
const RUNS_MAX: usize = 2_048;

/// Partitions of one topic that get the same replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReassignedPartitions {
    /// The replicas, with the preferred leader first. `None` cancels the reassignments.
    pub replicas: Option<Vec<NodeId>>,
    pub partitions: Vec<u32>,
}

impl Metadata {
    pub(super) fn reassign_listed(
        &self,
        id: Uuid,
        groups: &[ReassignedPartitions],
        kind: &SetKind,
    ) -> Result<ChangeKind, Refusal> {
        let lists = groups
            .iter()
            .flat_map(|group| (group.partitions.iter()).map(|it| (*it, group.replicas.as_ref())));
        self.reassign(id, lists, kind)
    }

    /// Assigns the replica lists, preferred leader first, to their partitions.
    /// `None` cancels a partition's reassignment, if it still has one.
    pub(super) fn reassign<'a>(
        &self,
        id: Uuid,
        lists: impl Iterator<Item = (u32, Option<&'a Vec<NodeId>>)>,
        kind: &SetKind,
    ) -> Result<ChangeKind, Refusal> {
        let topic = self.require_topic(id)?;
        let mut sets: Vec<ReplicaSet> = Vec::new();
        let mut locations = Vec::new();
        let kind = topic.with_min_isr(kind, usize::from(u16::MAX));
        let mut shards = ShardChooser::new(self, topic);
        for (partition, nodes) in lists {
            let mut location = topic.partition(partition).ok_or(Refusal::UnknownTopic)?;
            let before = self.effective_set(location).ok_or(Refusal::Outdated)?;
            let nodes = nodes.cloned().unwrap_or_else(|| before.former());
            if before.target() != nodes {
                self.check_target(&before, &nodes)?;
                let mut wanted = before.clone().reassigned(&nodes, &kind);
                wanted.set_shards(&shards.choose(&before, &wanted.nodes));
                location.shard = wanted.shard;
                location.set = Some(self.target_set(wanted, &mut sets));
                locations.push(location);
            }
        }
        let mut topic = Topic::clone(topic);
        topic.reassign(&locations);
        if topic.runs.len() > RUNS_MAX && !sets.is_empty() {
            self.give_sets_to_all(&mut topic, &mut sets);
        }
        moved(topic, sets)
    }

    /// Moves the partitions without a replica set to sets of the founding node alone.
    fn give_sets_to_all(&self, topic: &mut Topic, sets: &mut Vec<ReplicaSet>) {
        let mut targets = BTreeMap::new();
        let mut locations = Vec::from_iter(topic.partitions().filter(|it| it.set.is_none()));
        for location in &mut locations {
            let target = || Some(self.target_set(self.effective_set(*location)?, sets));
            location.set = *targets.entry(location.shard).or_insert_with(target);
        }
        topic.reassign(&locations);
    }

    /// Moves the partitions of a topic to sets with another `min.insync.replicas`, which `minimum`
    /// gives for each present set. Returns the sets that they move to.
    pub(super) fn change_min_isr(
        &self,
        topic: &mut Topic,
        minimum: impl Fn(&ReplicaSet) -> u16,
    ) -> Vec<ReplicaSet> {
        self.move_partitions(topic, |before| {
            let kind = SetKind {
                min_in_sync: before.clamped(minimum(before)),
                ..before.kind.clone()
            };
            (before.kind != kind).then(|| with_kind(before.clone(), kind))
        })
    }

    /// Moves each replicated partition for whose set `wanted` returns a new state. Returns the sets
    /// that they move to.
    pub(super) fn move_partitions(
        &self,
        topic: &mut Topic,
        wanted: impl Fn(&ReplicaSet) -> Option<ReplicaSet>,
    ) -> Vec<ReplicaSet> {
        let mut sets = Vec::new();
        let (mut seen, mut targets) = (BTreeSet::new(), BTreeMap::new());
        for (id, count) in topic.runs.iter().flat_map(|run| run.set_counts()) {
            if count > 0
                && seen.insert(id)
                && let Some(wanted) = self.set(id).and_then(|set| wanted(set))
            {
                targets.insert(id, (wanted.shard, self.target_set(wanted, &mut sets)));
            }
        }
        let mut locations = Vec::from_iter(topic.partitions_in(|set| targets.contains_key(&set)));
        for location in &mut locations {
            if let Some((shard, set)) = location.set.and_then(|set| targets.get(&set)) {
                (location.shard, location.set) = (*shard, Some(*set));
            }
        }
        if !locations.is_empty() {
            topic.reassign(&locations);
        }
        sets
    }

    /// Returns a partition's replica set, or a synthetic set of the founding node if it has none.
    pub(super) fn effective_set(&self, location: PartitionLocation) -> Option<ReplicaSet> {
        if let Some(id) = location.set {
            return self.set(id).map(|set| ReplicaSet::clone(set));
        }
        let founder = self.founder?;
        let kind = SetKind {
            min_in_sync: 1,
            is_internal: false,
        };
        let nodes = vec![founder];
        let mut set = ReplicaSet::new(SetId(0), location.shard, nodes, kind, self.leader_epoch);
        // Below this version, the founder has kept no record of its crashes.
        set.unclean_epoch =
            (!self.supports(MetadataVersion::FaultModel)).then(|| self.next_epoch());
        let member = self.member(founder);
        if member.is_none_or(|member| member.state == NodeState::Gone) {
            set.leader = None;
        }
        if self.is_lost(location) {
            set.remove_from_isr_and_elr(founder);
            if self.has_journal_returned(location.shard) {
                set.add_restarted_to_elr(founder);
            }
        }
        Some(set)
    }

    /// Checks that a partition can be reassigned to these replicas.
    ///
    /// # Errors
    /// `InvalidReplicas`.
    pub fn check_replicas(
        &self,
        location: PartitionLocation,
        nodes: &[NodeId],
    ) -> Result<(), Refusal> {
        let before = self.effective_set(location).ok_or(Refusal::Outdated)?;
        self.check_target(&before, nodes)
    }

    fn check_target(&self, before: &ReplicaSet, nodes: &[NodeId]) -> Result<(), Refusal> {
        let refusal = |why: String| Err(Refusal::InvalidReplicas { why: why.into() });
        if before.is_lost() {
            let why = "no replica is known to have its records: see 'thalweg cluster elect'";
            return refusal(why.to_owned());
        }
        if nodes.is_empty() {
            return refusal("the list of replicas is empty".to_owned());
        }
        if BTreeSet::from_iter(nodes).len() < nodes.len() {
            return refusal("a broker is listed twice".to_owned());
        }
        let mut added = nodes.iter().filter(|node| !before.nodes.contains(node));
        if let Some(node) = added.find(|node| !self.takes_replicas(**node)) {
            return refusal(format!("node {} takes no replicas", node.0));
        }
        let shard = before.shard;
        if let Some(node) = nodes.iter().find(|node| !self.can_host(**node, shard)) {
            return refusal(format!(
                "this partition is on shard {shard}, and broker {} has fewer shards",
                node.broker_id()
            ));
        }
        Ok(())
    }

    /// Returns a set in the state `wanted` for partitions to move to: a matching set, an unused
    /// one, or a new one. It gets a new leader epoch, so all its partitions are reconciled again.
    /// That takes one turn, as does the completion of its move, so a large set takes no more.
    pub(super) fn target_set(&self, mut wanted: ReplicaSet, sets: &mut Vec<ReplicaSet>) -> SetId {
        // The reports are about the partitions of the former set.
        wanted.drop_reports(|_, _| true);
        let is_compatible = |set: &ReplicaSet| {
            set.shard == wanted.shard
                && set.other_shards == wanted.other_shards
                && set.nodes == wanted.nodes
                && set.kind == wanted.kind
                && set.is_relaxed == wanted.is_relaxed
        };
        let are_same = |one: &[NodeId], other: &[NodeId]| {
            one.len() == other.len() && one.iter().all(|node| other.contains(node))
        };
        let is_match = |set: &ReplicaSet| {
            is_compatible(set)
                && set.leader == wanted.leader
                && set.joining == wanted.joining
                && set.moving == wanted.moving
                && set.had_unclean_election == wanted.had_unclean_election
                && set.unclean_epoch.is_some() == wanted.unclean_epoch.is_some()
                && are_same(&set.in_sync, &wanted.in_sync)
                && are_same(&set.eligible, &wanted.eligible)
                && are_same(&set.candidates.restarted, &wanted.candidates.restarted)
                && are_same(&set.candidates.suspect, &wanted.candidates.suspect)
                && set.comparison.are_survivors == wanted.comparison.are_survivors
                && set.comparison.without_crash == wanted.comparison.without_crash
                && set.comparison.replaced_journals == wanted.comparison.replaced_journals
        };
        if let Some(set) = sets.iter_mut().find(|set| is_match(set)) {
            set.unclean_epoch = set.unclean_epoch.max(wanted.unclean_epoch);
            return set.id;
        }
        let is_free = |set: &ReplicaSet| is_compatible(set) && self.set_load(set.id) == 0;
        let usable = |set: &&Arc<ReplicaSet>| sets.iter().all(|taken| taken.id != set.id);
        let is_small = |set: &ReplicaSet| (self.set_load(set.id) as usize) < REASSIGNED_AT_ONCE_MAX;
        let like = self
            .sets()
            .filter(usable)
            .find(|set| is_match(set) && is_small(set));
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
            unclean_epoch: wanted
                .unclean_epoch
                .max(like.and_then(|it| it.unclean_epoch)),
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

/// Returns `set` with another kind.
fn with_kind(mut set: ReplicaSet, kind: SetKind) -> ReplicaSet {
    let min_in_sync = set.min_isr_while_joining(&kind);
    if let Some(joining) = &mut set.joining {
        joining.min_in_sync = min_in_sync;
    }
    set.kind = kind;
    set.maybe_clear_elr();
    set
}

#[cfg(test)]
mod tests;
