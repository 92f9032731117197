//! Moves of replicas between the shards of one node, like Kafka's between log directories
//! (KIP-113).
//!
//! The node copies the replicas itself while they stay in use. It then stops writing to them,
//! flushes the copies, and proposes a `ShardSwitch`. Only that last step is in the metadata: a
//! restart before it discards the copies.
//!
//! The source shard may write again only once the switch can no longer be committed. So a switch
//! has conditions that never hold again after they have ceased to, and the node checks them in its
//! own metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::mixed_shards::NodeShard;
use super::replicas::{ReplicaSet, SetId};
use super::topic::{PartitionLocation, Topic};
use thalweg_base::{NodeId, ShardId};
use thalweg_journal::StreamId;

/// Replicas of one topic and one replica set that move to another shard of their node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMove {
    pub node: NodeId,
    pub topic: Uuid,
    /// The partitions, in ascending order.
    pub partitions: Vec<u32>,
    pub from: ShardId,
    pub to: ShardId,
}

/// The request to complete a move, with the state in which the node has stopped writing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSwitch {
    what: ShardMove,
    /// The partitions' replica set and its version, if they have one.
    set: Option<(SetId, u32)>,
    /// The node's incarnation id, unless it is standalone.
    process: Option<u64>,
}

/// The next step towards an even number of replicas on a node's shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardPlan {
    Even,
    /// The shards are uneven, but no replica that would help can move now.
    Blocked,
    Move(ShardMove),
}

/// What limits a plan.
pub struct ShardPlanLimits<'a> {
    pub is_excluded: &'a dyn Fn(&Topic) -> bool,
    /// Whether a partition counts, but must stay for now.
    pub is_deferred: &'a dyn Fn(StreamId) -> bool,
    pub partitions_max: usize,
}

/// Replicas that are spread together: their topic, and their preferred leader.
type Class = (Uuid, NodeId);

/// The replicas on each shard of a node.
#[derive(Default)]
struct Census {
    totals: Vec<u32>,
    topics: BTreeMap<Uuid, Vec<u32>>,
    classes: BTreeMap<Class, Vec<u32>>,
    /// The partitions that may move now, by class, shard and replica set.
    movable: BTreeMap<(Class, usize, Option<SetId>), Vec<u32>>,
}

impl Metadata {
    /// Returns the next move that spreads a node's replicas over its shards. Internal topics stay.
    /// Every move brings two shards closer together, so the moves end.
    pub fn plan_shard_move(&self, node: NodeId, limits: &ShardPlanLimits<'_>) -> ShardPlan {
        let census = self.take_census(node, limits);
        let totals = &census.totals;
        let (Some(&min), Some(&max)) = (totals.iter().min(), totals.iter().max()) else {
            return ShardPlan::Even;
        };
        let tolerance = (mean_of(totals) / 20).max(1);
        if max - min <= tolerance {
            return ShardPlan::Even;
        }
        let is_online = |to: &usize| !self.is_storage_offline(node, ShardId(*to as u16));
        let mut best = None;
        for (&(class, from, set), partitions) in &census.movable {
            let (of_topic, alike) = (&census.topics[&class.0], &census.classes[&class]);
            let emptiest = (0..totals.len()).filter(is_online);
            let emptiest = emptiest.min_by_key(|to| (totals[*to], of_topic[*to], alike[*to]));
            let direct = self.shards_on_equal_nodes(node, set).filter(is_online);
            let targets = direct.map(|to| (to, true));
            for (to, is_direct) in targets.chain(emptiest.map(|to| (to, false))) {
                let difference = totals[from].saturating_sub(totals[to]);
                let surplus = |counts: &[u32]| i64::from(counts[from]) - i64::from(counts[to]);
                let rank = (is_direct, difference, surplus(of_topic), surplus(alike));
                if difference > tolerance && best.as_ref().is_none_or(|(best, _)| rank > *best) {
                    let share = mean_of(alike).saturating_sub(alike[to]).max(1);
                    let count = if is_direct { u32::MAX } else { share };
                    let count = (count.min(difference / 2) as usize).min(limits.partitions_max);
                    let what = ShardMove {
                        node,
                        topic: class.0,
                        partitions: partitions.iter().copied().take(count).collect(),
                        from: ShardId(from as u16),
                        to: ShardId(to as u16),
                    };
                    best = Some((rank, what));
                }
            }
        }
        best.map_or(ShardPlan::Blocked, |(_, what)| ShardPlan::Move(what))
    }

    fn take_census(&self, node: NodeId, limits: &ShardPlanLimits<'_>) -> Census {
        let shards = self.shard_count(node);
        let mut census = Census {
            totals: vec![0; shards],
            ..Census::default()
        };
        let topics = self.topics();
        for topic in topics.filter(|it| !it.is_internal() && !(limits.is_excluded)(it)) {
            for location in topic.partitions().filter(|it| self.holds(node, *it)) {
                let set = location.set.and_then(|set| self.set(set));
                let class = (topic.id, set.map_or(node, |set| set.nodes[0]));
                let shard = usize::from(self.shard_on(node, location).0);
                if shard >= shards {
                    continue;
                }
                census.totals[shard] += 1;
                let empty = || vec![0; shards];
                census.topics.entry(topic.id).or_insert_with(empty)[shard] += 1;
                census.classes.entry(class).or_insert_with(empty)[shard] += 1;
                let is_whole = set.is_none_or(|set| set.has_full_isr());
                if is_whole
                    && self.is_settled(node, location)
                    && !(limits.is_deferred)(location.stream)
                {
                    let key = (class, shard, location.set);
                    census
                        .movable
                        .entry(key)
                        .or_default()
                        .push(location.partition);
                }
            }
        }
        census
    }

    /// Returns the shards of a set's replicas on other nodes of the same size. A replica on one of
    /// them has a direct link, so nodes that grow one after the other make the same moves.
    fn shards_on_equal_nodes(
        &self,
        node: NodeId,
        set: Option<SetId>,
    ) -> impl Iterator<Item = usize> {
        let (set, shards) = (set.and_then(|set| self.set(set)), self.shard_count(node));
        let replicas = set.into_iter().flat_map(|set| set.replicas());
        let equal = replicas.filter(move |it| self.shard_count(it.node) == shards);
        (equal.map(|it| usize::from(it.shard.0))).filter(move |shard| *shard < shards)
    }

    /// Returns true if the node's replica is in sync, and the partition is not being reassigned.
    fn is_settled(&self, node: NodeId, location: PartitionLocation) -> bool {
        match location.set {
            None => self.holds(node, location) && !self.is_lost(location),
            Some(set) => self.set(set).is_some_and(|set| {
                set.is_in_sync(node) && set.leader.is_some() && !set.is_reassigning()
            }),
        }
    }

    /// Returns how many moves between shards were completed while there was a single node.
    pub fn shard_switches(&self) -> u32 {
        self.shard_switches
    }

    /// Returns true if the change takes a replica from a shard, or starts a move that will.
    pub(super) fn removes_replica(&self, change: &ChangeKind) -> bool {
        let ChangeKind::Moved { topic, sets } = change else {
            return false;
        };
        let loses_replica = |(before, after): (PartitionLocation, PartitionLocation)| {
            let Some(set) = sets.iter().find(|set| Some(set.id) == after.set) else {
                return after.set.is_none() && after.shard != before.shard;
            };
            let former = before.set.and_then(|set| self.set(set));
            let former = former.map_or(self.founder.as_slice(), |set| &set.nodes);
            former.iter().any(|node| {
                !set.target().contains(node) || set.shard_on(*node) != self.shard_on(*node, before)
            })
        };
        let before = self.topic_by_id(topic.id);
        before.is_some_and(|it| topic.moved_since(it).any(loses_replica))
    }

    /// Returns the switch that would complete a move now, or `None` if the move is obsolete. A
    /// proposed switch can be committed only while this returns an equal one.
    pub fn shard_switch(&self, what: &ShardMove) -> Option<ShardSwitch> {
        let topic = self.topic_by_id(what.topic)?;
        let set = topic.partition(*what.partitions.first()?)?.set;
        let is_in_place = |partition: &u32| {
            topic.partition(*partition).is_some_and(|location| {
                location.set == set
                    && self.shard_on(what.node, location) == what.from
                    && self.is_settled(what.node, location)
            })
        };
        what.partitions
            .iter()
            .all(is_in_place)
            .then(|| ShardSwitch {
                what: what.clone(),
                set: set.and_then(|id| Some((id, self.set(id)?.version))),
                process: self.member(what.node).map(|it| it.process),
            })
    }

    /// Gives the partitions their new shard. In a cluster they enter another set, in a new leader
    /// epoch. Those of a standalone node keep the epoch that they share with all others.
    pub(super) fn switch_shard(&self, switch: &ShardSwitch) -> Result<ChangeKind, Refusal> {
        let what = &switch.what;
        if self.shard_switch(what).as_ref() != Some(switch) {
            return Err(Refusal::Outdated);
        }
        let mut topic = Topic::clone(self.require_topic(what.topic)?);
        let mut locations: Vec<PartitionLocation> = topic.partitions().collect();
        let mut sets = Vec::new();
        for partition in &what.partitions {
            let location = &mut locations[*partition as usize];
            if switch.process.is_none() {
                location.shard = what.to;
                continue;
            }
            let before = self.effective_set(*location).ok_or(Refusal::Outdated)?;
            let mut after = with_shard(before, what.node, what.to);
            if location.set.is_none() && after.unclean_epoch.is_some() {
                // The founder has proposed this, so its start has begun the present epoch.
                after.unclean_epoch = Some(self.leader_epoch);
            }
            location.shard = after.shard;
            location.set = Some(self.target_set(after, &mut sets));
        }
        topic.reassign(&locations);
        Ok(ChangeKind::Moved {
            topic: Arc::new(topic),
            sets: sets.into(),
        })
    }
}

fn with_shard(mut set: ReplicaSet, node: NodeId, shard: ShardId) -> ReplicaSet {
    let moved = |it: NodeShard| match it.node == node {
        true => NodeShard { node, shard },
        false => it,
    };
    set.set_shards(&Vec::from_iter(set.replicas().map(moved)));
    set
}

/// Returns the mean, rounded up.
fn mean_of(counts: &[u32]) -> u32 {
    counts.iter().sum::<u32>().div_ceil(counts.len() as u32)
}

#[cfg(test)]
mod tests;
