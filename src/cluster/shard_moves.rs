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

mod plan;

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

pub use plan::{DueMoves, Obstacle, Relocation, ShardPlan, ShardPlanLimits};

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

impl Metadata {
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

#[cfg(test)]
mod tests;
