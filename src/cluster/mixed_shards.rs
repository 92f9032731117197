//! Replica sets whose replicas are on shards with different numbers.
//!
//! Nodes with as many shards keep a partition on the same number, because those shards have a
//! connection of their own. A node of another size may have it on any shard.
//!
//! The stored metadata has the shards in the sets. Each node also writes its own shards into the
//! topics of its copy, so that a request finds the owner of a partition without a look at its set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::balance::ENABLE_KEY;
use super::change::{Change, ChangeKind};
use super::command::{BrokerScope, Command};
use super::decide::Refusal;
use super::metadata::Metadata;
use super::min_isr::topics_moved_max;
use super::reassignment::moved;
use super::replicas::{ReplicaSet, SetId};
use super::topic::{PartitionLocation, Topic};
use super::width::Width;
use thalweg_base::{NodeId, ShardId, is_planted};

/// The partitions by which a shard may be fuller than another, for the sake of a direct link.
const IMBALANCE_TOLERATED: u32 = 8;

/// One shard of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeShard {
    pub node: NodeId,
    pub shard: ShardId,
}

impl ReplicaSet {
    /// Returns the shard of a node's replica, or the preferred leader's if the node has none.
    #[inline]
    pub fn shard_on(&self, node: NodeId) -> ShardId {
        let other = self.other_shards.iter().find(|it| it.node == node);
        other.map_or(self.shard, |it| it.shard)
    }

    /// Returns `node` with the shard of its replica.
    #[inline]
    pub fn replica(&self, node: NodeId) -> NodeShard {
        let shard = self.shard_on(node);
        NodeShard { node, shard }
    }

    /// Returns all replicas, the preferred leader first.
    #[inline]
    pub fn replicas(&self) -> impl Iterator<Item = NodeShard> + '_ {
        self.nodes.iter().map(|node| self.replica(*node))
    }

    pub fn has_mixed_shards(&self) -> bool {
        !self.other_shards.is_empty()
    }

    /// Returns true if the set has a replica on this shard of this node.
    #[inline]
    pub fn is_on(&self, node: NodeId, shard: ShardId) -> bool {
        self.shard_on(node) == shard && self.nodes.contains(&node)
    }

    /// Sets the shards of a new set. `replicas` has the order of its nodes.
    pub(super) fn set_shards(&mut self, replicas: &[NodeShard]) {
        self.shard = replicas[0].shard;
        let others = replicas.iter().filter(|it| it.shard != self.shard);
        self.other_shards = others.copied().collect();
    }
}

/// Chooses the shards of the replicas that a reassignment adds.
pub(super) struct ShardChooser<'a> {
    metadata: &'a Metadata,
    /// The partitions on each shard of the nodes that were needed so far.
    loads: BTreeMap<NodeId, Vec<u32>>,
    topic: &'a Topic,
    /// The topic's shards on the same nodes.
    widths: BTreeMap<NodeId, Width>,
}

impl<'a> ShardChooser<'a> {
    pub fn new(metadata: &'a Metadata, topic: &'a Topic) -> Self {
        Self {
            metadata,
            loads: BTreeMap::new(),
            topic,
            widths: BTreeMap::new(),
        }
    }

    /// Returns the replicas of one partition that moves from `before` to `nodes`. An existing
    /// replica keeps its shard.
    pub fn choose(&mut self, before: &ReplicaSet, nodes: &[NodeId]) -> Vec<NodeShard> {
        let mut chosen: Vec<NodeShard> = before.replicas().collect();
        for node in (nodes.iter().copied()).filter(|node| !before.nodes.contains(node)) {
            let shard = match self.metadata.may_mix_shards() {
                true => self.take_shard(node, &chosen),
                false => before.shard,
            };
            chosen.push(NodeShard { node, shard });
        }
        let replica = |node: &NodeId| chosen.iter().copied().find(|it| it.node == *node);
        nodes.iter().filter_map(replica).collect()
    }

    /// Chooses the shard of a new replica: that of another replica on a node of the same size,
    /// unless the topic may use all shards and that one is much fuller than the emptiest. So cores
    /// that were added later fill up too.
    fn take_shard(&mut self, node: NodeId, others: &[NodeShard]) -> ShardId {
        let metadata = self.metadata;
        let loads = (self.loads.entry(node)).or_insert_with(|| metadata.shard_loads(node));
        let width = self.widths.entry(node);
        let width = width.or_insert_with(|| metadata.width_on(node, self.topic));
        let mut shards = Vec::from_iter((0..loads.len() as u16).map(ShardId));
        shards.sort_by_key(|it| loads[usize::from(it.0)]);
        let allowed = width
            .choose(shards, 1, metadata.directories_of(node))
            .into_iter()
            .map(|it| usize::from(it.0));
        let Some(emptiest) = allowed.min_by_key(|shard| (loads[*shard], *shard)) else {
            return ShardId::ZERO;
        };
        let load_max = match width.wanted < loads.len() {
            true => u32::MAX,
            false => loads[emptiest] * 3 / 2 + IMBALANCE_TOLERATED,
        };
        let alike = others
            .iter()
            .filter(|it| metadata.shard_count(it.node) == loads.len());
        let mut alike = alike.map(|it| usize::from(it.shard.0));
        let shard = alike.find(|shard| loads.get(*shard).is_some_and(|load| *load < load_max));
        let shard = shard.unwrap_or(emptiest);
        loads[shard] += 1;
        width.used.insert(ShardId(shard as u16));
        ShardId(shard as u16)
    }
}

impl Metadata {
    /// Returns the number of a node's shards, which is 0 for an unknown node.
    pub fn shard_count(&self, node: NodeId) -> usize {
        self.nodes.get(&node).map_or(0, |shards| shards.len())
    }

    /// Returns the partitions on each shard of a node, once all moves have ended.
    fn shard_loads(&self, node: NodeId) -> Vec<u32> {
        let mut loads = vec![0; self.shard_count(node)];
        for set in (self.sets_with_partitions()).filter(|set| set.target().contains(&node)) {
            if let Some(load) = loads.get_mut(usize::from(set.shard_on(node).0)) {
                *load += self.set_load(set.id);
            }
        }
        loads
    }

    /// Returns true if new replicas may lie on shards with other numbers. A cluster from before
    /// the balancer waits for its operator, as the balancer does.
    pub fn may_mix_shards(&self) -> bool {
        let switch = self.broker_overrides(BrokerScope::Cluster).get(ENABLE_KEY);
        !self.members.predates_balancer || switch.is_some_and(|it| it == "true")
    }

    /// Returns true if a node can get a new replica of a partition that is on `shard` elsewhere.
    pub(super) fn can_host(&self, node: NodeId, shard: ShardId) -> bool {
        let needed = if self.may_mix_shards() { 0 } else { shard.0 };
        usize::from(needed) < self.shard_count(node)
    }

    /// Returns the shard of a partition's replica on any node.
    pub fn shard_on(&self, node: NodeId, location: PartitionLocation) -> ShardId {
        let set = location.set.and_then(|set| self.set(set));
        set.map_or(location.shard, |set| set.shard_on(node))
    }

    /// Returns commands for topics with a replica on a shard that its node no longer has, because a
    /// smaller machine has replaced it, and for those with `returned_partitions`.
    pub fn shard_replacements(&self) -> Vec<Command> {
        let sets = self.sets_with_partitions();
        let sets = sets.filter(|set| set.replicas().any(|it| self.has_lost_shard(set, it)));
        let mut sets: BTreeSet<SetId> = sets.map(|set| set.id).collect();
        if !self.may_mix_shards() {
            sets.clear();
        }
        if sets.is_empty() && self.members.lost_journals.is_empty() {
            return Vec::new();
        }
        let command = |topic: &Arc<Topic>| {
            let id = topic.id;
            // Partitions whose shard is no longer missing get their leader back first.
            if !self.returned_partitions(topic).is_empty() {
                return Some(Command::RestoreReturnedPartitions { id });
            }
            let must_move = topic.uses_set(|set| sets.contains(&set));
            must_move.then_some(Command::ReplaceMissingShards { id })
        };
        Vec::from_iter(self.topics().filter_map(command).take(topics_moved_max()))
    }

    /// Returns the deletion of the sets without partitions that have a replica on a missing shard.
    /// They can take no partition, and their leaders would wait for that replica until a sweep.
    pub fn deletion_of_unusable_sets(&self) -> Option<Command> {
        let is_missing = |it: NodeShard| usize::from(it.shard.0) >= self.shard_count(it.node);
        let unusable = self.sets().filter(|set| set.replicas().any(is_missing));
        let unused = unusable.filter(|set| self.set_load(set.id) == 0);
        let sets = Vec::from_iter(unused.map(|set| set.id));
        (!sets.is_empty()).then_some(Command::DeleteSets { sets })
    }

    /// Moves a topic's `returned_partitions` to sets that their node leads.
    pub(super) fn restore_returned_partitions(&self, id: Uuid) -> Result<ChangeKind, Refusal> {
        let topic = self.require_topic(id)?;
        let returned = self.returned_partitions(topic);
        if returned.is_empty() {
            return Err(Refusal::Unchanged);
        }
        self.move_to_leaders(topic, returned.into_iter(), |_, _| {})
    }

    /// Moves a topic's partitions to sets in which no replica is on a missing shard.
    pub(super) fn replace_missing_shards(&self, id: Uuid) -> Result<ChangeKind, Refusal> {
        let topic = self.require_topic(id)?;
        let replaced = |before: &ReplicaSet| {
            let mut after = before.clone();
            self.replace_shards(&mut after, |replica| self.has_lost_shard(before, replica));
            (after != *before).then_some(after)
        };
        let mut topic = Topic::clone(topic);
        let sets = self.move_partitions(&mut topic, replaced);
        moved(topic, sets)
    }

    /// Gives the chosen replicas of a new set a shard that their node has, if it lacks theirs.
    pub(super) fn replace_shards(
        &self,
        set: &mut ReplicaSet,
        is_chosen: impl Fn(NodeShard) -> bool,
    ) {
        let replace = |mut replica: NodeShard| {
            if is_chosen(replica) {
                replica.shard.0 %= self.shard_count(replica.node).max(1) as u16;
            }
            replica
        };
        set.set_shards(&Vec::from_iter(set.replicas().map(replace)));
    }

    /// Returns true if a running node lacks its replica's shard, and nothing counts on its records.
    /// Without a complete replica elsewhere it stays on that shard, whose disk may still return.
    fn has_lost_shard(&self, set: &ReplicaSet, NodeShard { node, shard }: NodeShard) -> bool {
        let has_complete_replica = !(set.in_sync.is_empty() && set.eligible.is_empty());
        usize::from(shard.0) >= self.shard_count(node)
            && self.is_live(node)
            && (has_complete_replica || is_planted("a lost replica changes its shard"))
            && !set.may_lead(node)
            && !set.candidates.suspect.contains(&node)
    }

    /// Makes this the copy of `node`, in which `PartitionLocation::shard` names that node's shards.
    /// Later changes must pass through `localized_change`.
    pub fn localize(&mut self, node: NodeId) {
        let localized = |topic: &Arc<Topic>| self.localized_topic(topic, &[], node);
        for topic in Vec::from_iter(self.topics().filter_map(localized)) {
            self.restore_topic(topic);
        }
    }

    /// Returns the next change as the copy of `node` must apply it.
    pub fn localized_change(&self, change: &Change, node: NodeId) -> Change {
        let mut change = change.clone();
        let (topic, sets) = match &mut change.kind {
            ChangeKind::Topic { topic, .. } => (topic, &[][..]),
            ChangeKind::Moved { topic, sets } => (topic, &sets[..]),
            _ => return change,
        };
        if let Some(localized) = self.localized_topic(topic, sets, node) {
            *topic = localized;
        }
        change
    }

    /// Returns the topic with the shards of `node`, or `None` if it has them already. `changed` has
    /// sets that may not exist yet.
    fn localized_topic(
        &self,
        topic: &Topic,
        changed: &[ReplicaSet],
        node: NodeId,
    ) -> Option<Arc<Topic>> {
        let changed = BTreeMap::from_iter(changed.iter().map(|set| (set.id, set)));
        let shard_in = |id: &SetId| {
            let set = changed.get(id).copied().or_else(|| Some(&**self.set(*id)?));
            set.map(|set| set.shard_on(node))
        };
        let mut localized: Option<Topic> = None;
        for (index, run) in topic.runs.iter().enumerate() {
            for (slot, set) in run.sets.iter().enumerate() {
                if let Some(shard) = shard_in(set).filter(|it| *it != run.shards[slot]) {
                    localized.get_or_insert_with(|| topic.clone()).runs[index].shards[slot] = shard;
                }
            }
        }
        localized.map(Arc::new)
    }
}

#[cfg(test)]
mod tests;
