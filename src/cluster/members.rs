//! The nodes of a cluster, and what a change of them does to the replica sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::decide::Refusal;
use super::election::FlushMark;
use super::metadata::Metadata;
use super::replicas::{ReplicaSet, SetId};
use super::replicate::REPAIR_LEVEL;
use crate::base::{NodeId, ShardId, WallMs};
use crate::log::LeaderEpoch;

/// Whether a node takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Live,
    /// It stops soon, and leads nothing if another can.
    Leaving,
    /// It is silent, or its process has ended.
    Gone,
}

/// An address for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerAddress {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// One node, as it registered itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFacts {
    /// Drawn by each process: a restart, and a copy of the data directory, differ in it.
    pub process: u64,
    pub state: NodeState,
    pub listeners: Vec<ListenerAddress>,
    /// Where other nodes connect to, as `host:port`.
    pub peer: String,
    /// The incarnation of each shard's journal, in the order of shards.
    pub journals: Vec<u64>,
    /// Shards whose journals can take nothing now: see `troubled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubled: Vec<ShardId>,
    /// How much its disks still take, in powers of two, if that is scarce: see `troubled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<u8>,
    /// Which kinds of changes the node understands: see `LEVEL`. The first version did not say.
    #[serde(default)]
    pub level: u16,
    /// `broker.rack`. An older version ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// The node's defaults for `flush.messages` and `flush.ms` make topics relaxed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relaxes_by_default: bool,
}

/// Nodes and sets as they are from now on; those that are not named stay as they were.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<(NodeId, NodeFacts)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<ReplicaSet>,
    /// When the node was given up, if it is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone_at: Option<WallMs>,
    /// Shards whose disks are new, and which had partitions that no other node has: see `lost`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<ShardId>,
    /// How far journals are flushed. An older version ignores this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flushed: Vec<FlushMark>,
}

/// What is known of a node that enrolls, beside what it says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Shards whose journals may lack what they had acknowledged.
    pub damaged: Vec<ShardId>,
    /// An earlier process of the node that has surely ended.
    pub ended: Option<u64>,
}

/// Which sets a topic needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replicas {
    /// This number of replicas, spread over all nodes.
    Factor(u16),
    /// On these nodes, for partition after partition, the preferred leader first.
    Listed(Vec<Vec<NodeId>>),
}

impl Metadata {
    /// Registers a process of `node`. After a restart it leads in a new epoch only, or one offset
    /// and epoch could name different bytes. A replica on an empty disk loses its eligibility, and
    /// any other must report its logs before it leads (`election`).
    ///
    /// # Errors
    /// `NodeLives` if another process of that node takes part, as far as is known.
    pub(super) fn enroll(
        &self,
        node: NodeId,
        facts: &Arc<NodeFacts>,
        found: &Findings,
    ) -> Result<ChangeKind, Refusal> {
        let known = self.member(node);
        if known == Some(facts) {
            return Err(Refusal::Unchanged);
        }
        let lives = |known: &Arc<NodeFacts>| {
            let has_ended = known.state == NodeState::Gone || found.ended == Some(known.process);
            known.process != facts.process && !has_ended
        };
        if known.is_some_and(lives) {
            return Err(Refusal::NodeLives { node });
        }
        let is_restart = known.is_some_and(|known| known.process != facts.process);
        let incarnation =
            |facts: &NodeFacts, shard: ShardId| facts.journals.get(usize::from(shard.0)).copied();
        let is_new = |shard: ShardId| {
            let before = known.and_then(|known| incarnation(known, shard));
            found.damaged.contains(&shard) || before != incarnation(facts, shard)
        };
        let can_compare = self.level().min(facts.level) >= REPAIR_LEVEL;
        let sets = self.changed_sets(
            |other| other == node || self.is_there(other),
            |set| {
                // A set without partitions has nothing to lose.
                let has_data = self.set_load(set.id) > 0 && set.nodes.contains(&node);
                if has_data && is_new(set.shard) {
                    set.forget(node);
                }
                if is_restart {
                    set.note_restart(node, has_data);
                }
                if !can_compare {
                    set.skip_comparison();
                }
            },
        );
        Ok(ChangeKind::Membership(Arc::new(Membership {
            node: Some((node, NodeFacts::clone(facts))),
            sets,
            gone_at: None,
            lost: self.lost_with(node, facts),
            flushed: Vec::new(),
        })))
    }

    /// The node's process has ended or is silent: it leads nothing and is waited for nowhere.
    pub(super) fn fence(
        &self,
        (node, process): (NodeId, u64),
        at: WallMs,
        also: &[NodeId],
    ) -> Result<ChangeKind, Refusal> {
        let gone = self.with_state(node, process, NodeState::Gone)?;
        let all: Vec<NodeId> = also.iter().copied().chain([node]).collect();
        let is_there = |own| !all.contains(&own) && self.is_there(own);
        let sets = self.changed_sets(is_there, |set| set.leave_together(&all));
        Ok(ChangeKind::Membership(Arc::new(Membership {
            node: Some((node, gone)),
            sets,
            gone_at: Some(at),
            lost: Vec::new(),
            flushed: Vec::new(),
        })))
    }

    /// The node is about to stop: others lead in its place. Where they are enough without it, they
    /// do not wait for it either: else every record would, from its end until that is noticed.
    pub(super) fn drain(&self, node: NodeId, process: u64) -> Result<ChangeKind, Refusal> {
        let leaving = self.with_state(node, process, NodeState::Leaving)?;
        let is_there = |own| own != node && self.is_there(own);
        let sets = self.changed_sets(is_there, |set| {
            let others = set.in_sync.iter().filter(|own| is_there(**own)).count();
            if others > 0 && others >= usize::from(set.minimum()) {
                set.leave(node);
            } else if others > 0 && set.leader == Some(node) {
                set.leader = None;
            }
        });
        Ok(membership(Some((node, leaving)), sets))
    }

    /// `node` has all that is committed in the set, as its leader saw it at `version`.
    pub(super) fn enter_in_sync(
        &self,
        set: SetId,
        version: u32,
        (node, process): (NodeId, u64),
    ) -> Result<ChangeKind, Refusal> {
        let mut changed = self.set_at(set, version)?;
        let member = self.member(node);
        let is_same = member.is_some_and(|it| it.process == process && it.state == NodeState::Live);
        let is_fit = is_same && !self.is_troubled(node, changed.shard);
        if !is_fit || !changed.nodes.contains(&node) {
            return Err(Refusal::NotAReplica { node });
        }
        if changed.is_in_sync(node) {
            return Err(Refusal::Unchanged);
        }
        changed.enter(node);
        changed.version += 1;
        Ok(membership(None, vec![changed]))
    }

    /// Replaces a leader that lacks records which `by` has and takes for committed.
    pub(super) fn distrust(
        &self,
        set: SetId,
        epoch: LeaderEpoch,
        by: NodeId,
    ) -> Result<ChangeKind, Refusal> {
        let set = self.set(set).ok_or(Refusal::Outdated)?;
        let leader = set.leader.filter(|_| set.epoch == epoch);
        let leader = leader.ok_or(Refusal::Outdated)?;
        if leader == by || !set.may_lead(by) {
            return Err(Refusal::NotAReplica { node: by });
        }
        let mut changed = ReplicaSet::clone(set);
        self.disqualify(&mut changed, leader);
        // The two have compared their logs.
        changed.candidates.restarted.retain(|node| *node != by);
        if self.is_there(by) {
            // Any other replica may have truncated to the leader's log, and be distrusted next.
            changed.install(by, self.next_epoch());
        } else if !changed.elect(self.next_epoch(), |node| self.is_there(node)) {
            // An incomplete leader is better than none.
            return Err(Refusal::NotAReplica { node: by });
        }
        changed.version += 1;
        Ok(membership(None, vec![changed]))
    }

    /// The set's leader goes on without `node`.
    pub(super) fn leave_in_sync(
        &self,
        set: SetId,
        version: u32,
        (node, has_lost): (NodeId, bool),
    ) -> Result<ChangeKind, Refusal> {
        let mut changed = self.set_at(set, version)?;
        if changed.leader == Some(node) {
            // The leader reaches no follower. Below the minimum it stays eligible.
            let was_short = !changed.has_minimum();
            changed.leave(node);
            let is_other = |other| other != node && self.is_there(other);
            if !was_short || !changed.elect(self.next_epoch(), is_other) {
                return Err(Refusal::NotAReplica { node });
            }
            changed.version += 1;
            return Ok(membership(None, vec![changed]));
        }
        match has_lost {
            true if changed.may_lead(node) => self.disqualify(&mut changed, node),
            false if changed.is_in_sync(node) => changed.leave(node),
            _ => return Err(Refusal::Unchanged),
        }
        changed.version += 1;
        Ok(membership(None, vec![changed]))
    }

    /// Takes the eligibility from a replica that was found to lack records.
    fn disqualify(&self, set: &mut ReplicaSet, node: NodeId) {
        match self.level() >= REPAIR_LEVEL {
            true => set.suspect(node),
            false => set.forget(node),
        }
    }

    /// Leadership goes back to the first node of each set that is led by another, where that node
    /// is in sync; of all sets, or of these.
    pub(super) fn prefer(&self, of: Option<&[SetId]>) -> Result<ChangeKind, Refusal> {
        self.change_sets(|set| {
            let first = set.nodes[0];
            let is_meant = of.is_none_or(|of| of.contains(&set.id));
            let is_fit = self.is_there(first) && !self.is_troubled(first, set.shard);
            if is_meant && is_fit && set.is_in_sync(first) && set.leader != Some(first) {
                set.leader = None;
            }
        })
    }

    /// As `changed_sets`, for a command that changes no node.
    pub(super) fn change_sets(
        &self,
        change: impl Fn(&mut ReplicaSet),
    ) -> Result<ChangeKind, Refusal> {
        let sets = self.changed_sets(|node| self.is_there(node), change);
        match sets.is_empty() {
            true => Err(Refusal::Unchanged),
            false => Ok(membership(None, sets)),
        }
    }

    /// Applies `change` to every set, and elects where a leader is missing. Returns the sets that
    /// differ afterwards.
    pub(super) fn changed_sets(
        &self,
        is_there: impl Fn(NodeId) -> bool,
        change: impl Fn(&mut ReplicaSet),
    ) -> Vec<ReplicaSet> {
        let epoch = self.next_epoch();
        let can_compare = self.level() >= REPAIR_LEVEL;
        let mut sets = Vec::new();
        for before in self.sets() {
            let mut set = ReplicaSet::clone(before);
            let partitions = self.set_load(set.id);
            if partitions == 0 {
                set.reset_unused(&is_there);
            }
            if !can_compare {
                set.skip_comparison();
            }
            set.drop_stale_reports(partitions, &is_there);
            change(&mut set);
            set.drop_stale_reports(partitions, &is_there);
            if set.leader.is_none() {
                set.elect(epoch, &is_there);
            }
            if set != **before {
                set.version += 1;
                sets.push(set);
            }
        }
        sets
    }

    fn with_state(
        &self,
        node: NodeId,
        process: u64,
        state: NodeState,
    ) -> Result<NodeFacts, Refusal> {
        let known = self.member(node).filter(|known| known.process == process);
        let known = known.ok_or(Refusal::NotAReplica { node })?;
        if known.state == state {
            return Err(Refusal::Unchanged);
        }
        let mut facts = NodeFacts::clone(known);
        facts.state = state;
        Ok(facts)
    }

    fn set_at(&self, id: SetId, version: u32) -> Result<ReplicaSet, Refusal> {
        let set = self.set(id).ok_or(Refusal::Outdated)?;
        match set.version == version {
            true => Ok(ReplicaSet::clone(set)),
            false => Err(Refusal::Outdated),
        }
    }

    pub(super) fn next_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epochs_drawn.0.saturating_add(1))
    }
}

pub(super) fn membership(node: Option<(NodeId, NodeFacts)>, sets: Vec<ReplicaSet>) -> ChangeKind {
    ChangeKind::Membership(Arc::new(Membership {
        node,
        sets,
        gone_at: None,
        lost: Vec::new(),
        flushed: Vec::new(),
    }))
}

/// The nodes that registered with their addresses, and all replica sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    pub facts: BTreeMap<NodeId, Arc<NodeFacts>>,
    /// When nodes that are gone were given up. Older logs do not say.
    pub gone: BTreeMap<NodeId, WallMs>,
    pub sets: BTreeMap<SetId, Arc<ReplicaSet>>,
    /// Shards on which the founding node has lost the partitions that it alone had.
    pub lost: BTreeSet<ShardId>,
    /// The latest report of each journal.
    pub flushed: BTreeMap<(NodeId, ShardId), FlushMark>,
}

impl Members {
    /// All of it, as changes that lead there.
    pub fn as_memberships(&self) -> Vec<Membership> {
        let facts = self.facts.iter();
        let mut all: Vec<Membership> = facts
            .map(|(node, facts)| Membership {
                node: Some((*node, NodeFacts::clone(facts))),
                sets: Vec::new(),
                gone_at: self.gone.get(node).copied(),
                lost: Vec::new(),
                flushed: Vec::new(),
            })
            .collect();
        if !self.sets.is_empty() || !self.lost.is_empty() || !self.flushed.is_empty() {
            let sets = self.sets.values();
            all.push(Membership {
                node: None,
                sets: sets.map(|set| ReplicaSet::clone(set)).collect(),
                gone_at: None,
                lost: self.lost.iter().copied().collect(),
                flushed: self.flushed.values().copied().collect(),
            });
        }
        all
    }
}

#[cfg(test)]
#[path = "members_tests.rs"]
mod tests;
