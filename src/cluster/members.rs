//! The nodes of a cluster, and what a change of them does to the replica sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::replicas::{ReplicaSet, SetId, SetKind};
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
    /// A process of `node` is here. Its acknowledged records are on its disk, so it is in sync
    /// where it was; but it leads on in a new epoch only, or an offset could name different bytes
    /// in one epoch.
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
        let sets = self.changed_sets(
            |own| own == node || self.is_there(own),
            |set| {
                // Where there is nothing, nothing is lost.
                let is_used = self.set_load(set.id) > 0;
                if is_used && set.nodes.contains(&node) && is_new(set.shard) {
                    set.forget(node);
                }
                if is_restart && set.leader == Some(node) {
                    set.leader = None;
                }
            },
        );
        Ok(ChangeKind::Membership(Arc::new(Membership {
            node: Some((node, NodeFacts::clone(facts))),
            sets,
            gone_at: None,
            lost: self.lost_with(node, facts),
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

    /// The set's leader lacks what `by` knows to be committed. Another one leads, and fills it.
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
        changed.forget(leader);
        if !changed.elect(self.next_epoch(), |node| self.is_there(node)) {
            // Something is better than nothing.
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
            true if changed.may_lead(node) => changed.forget(node),
            false if changed.is_in_sync(node) => changed.leave(node),
            _ => return Err(Refusal::Unchanged),
        }
        changed.version += 1;
        Ok(membership(None, vec![changed]))
    }

    /// Leadership goes back to the first node of each set that is led by another, where that node
    /// is in sync; of all sets, or of these.
    pub(super) fn prefer(&self, of: Option<&[SetId]>) -> Result<ChangeKind, Refusal> {
        let sets = self.changed_sets(
            |own| self.is_there(own),
            |set| {
                let first = set.nodes[0];
                let is_meant = of.is_none_or(|of| of.contains(&set.id));
                let is_fit = self.is_there(first) && !self.is_troubled(first, set.shard);
                let may = set.is_in_sync(first) && is_fit;
                if is_meant && may && set.leader != Some(first) {
                    set.leader = None;
                }
            },
        );
        match sets.is_empty() {
            true => Err(Refusal::Unchanged),
            false => Ok(membership(None, sets)),
        }
    }

    /// The sets that a topic needs and that are not there yet.
    pub(super) fn prepare(
        &self,
        replicas: &Replicas,
        kind: &SetKind,
    ) -> Result<ChangeKind, Refusal> {
        let wanted = match replicas {
            Replicas::Factor(factor) => self.spread(*factor)?,
            Replicas::Listed(lists) => self.listed(lists)?,
        };
        let epoch = self.next_epoch();
        let mut sets: Vec<ReplicaSet> = Vec::new();
        for (shard, nodes) in wanted {
            let is_made = |set: &ReplicaSet| is_such(set, shard, &nodes, kind);
            if !self.sets().any(|set| is_made(set)) && !sets.iter().any(is_made) {
                let id = SetId(self.next_set + sets.len() as u32);
                let mut set = ReplicaSet::new(id, shard, nodes, kind.clone(), epoch);
                let absent = set.nodes.iter().filter(|node| !self.is_there(**node));
                let absent: Vec<NodeId> = absent.copied().collect();
                absent.into_iter().for_each(|node| set.forget(node));
                if set.leader.is_none() {
                    set.elect(epoch, |node| self.is_there(node));
                }
                sets.push(set);
            }
        }
        match sets.is_empty() {
            true => Err(Refusal::Unchanged),
            false => Ok(membership(None, sets)),
        }
    }

    /// For each node and each shard that enough nodes have: a set that it leads. Followers are the
    /// next nodes in turn.
    fn spread(&self, factor: u16) -> Result<Vec<(ShardId, Vec<NodeId>)>, Refusal> {
        let live: Vec<NodeId> = self
            .nodes
            .keys()
            .copied()
            .filter(|it| self.is_there(*it))
            .collect();
        let factor = usize::from(factor);
        // One that is away gets its replicas when it comes back, as in Kafka.
        let live = match factor <= live.len() {
            true => live,
            false => self.nodes.keys().copied().collect(),
        };
        if factor == 0 || factor > live.len() {
            let (found, live) = (factor as u16, live.len() as u16);
            return Err(Refusal::TooFewNodes { found, live });
        }
        let mut wanted = Vec::new();
        let most = self
            .nodes
            .values()
            .map(|shards| shards.len())
            .max()
            .unwrap_or(0);
        for shard in (0..most as u16).map(ShardId) {
            let has = |node: &&NodeId| self.nodes[*node].contains(&shard);
            let nodes: Vec<NodeId> = live.iter().filter(has).copied().collect();
            if nodes.len() < factor {
                continue;
            }
            let from = |first: usize| (0..factor).map(move |step| first + step);
            wanted.extend((0..nodes.len()).map(|first| {
                let set = from(first).map(|place| nodes[place % nodes.len()]);
                (shard, set.collect())
            }));
        }
        Ok(wanted)
    }

    /// The same on nodes that were named: once on each shard that all of them have.
    fn listed(&self, lists: &[Vec<NodeId>]) -> Result<Vec<(ShardId, Vec<NodeId>)>, Refusal> {
        let mut wanted = Vec::new();
        for nodes in lists {
            let unknown = nodes.iter().find(|node| !self.nodes.contains_key(node));
            if let Some(node) = unknown.copied() {
                return Err(Refusal::NotAReplica { node });
            }
            let shared = nodes.iter().map(|node| self.nodes[node].len()).min();
            let shards = (0..shared.unwrap_or(0) as u16).map(ShardId);
            wanted.extend(shards.map(|shard| (shard, nodes.clone())));
        }
        Ok(wanted)
    }

    /// The replica sets that take `count` new partitions, in turn: first those whose preferred
    /// leader leads least.
    pub(super) fn sets_for(
        &self,
        count: u32,
        replicas: &Replicas,
        kind: &SetKind,
    ) -> Result<Vec<Arc<ReplicaSet>>, Refusal> {
        let mut led = BTreeMap::<(NodeId, ShardId), u32>::new();
        for set in self.sets() {
            *led.entry((set.nodes[0], set.shard)).or_default() += self.set_load(set.id);
        }
        let load = |set: &ReplicaSet| (led[&(set.nodes[0], set.shard)], set.id);
        // A shard has links to those of its number only. Without one to every node, the leader of a
        // partition could not ask every coordinator of transactions or share groups.
        let is_linked = |shard| self.nodes.values().all(|shards| shards.contains(&shard));
        let is_fit = |set: &&Arc<ReplicaSet>| {
            set.kind == *kind && set.joining.is_none() && is_linked(set.shard)
        };
        let mut all: Vec<&Arc<ReplicaSet>> = self.sets().filter(is_fit).collect();
        all.sort_by_key(|set| load(set));
        let chosen: Vec<Arc<ReplicaSet>> = match replicas {
            Replicas::Factor(factor) => {
                let usable = |set: &&Arc<ReplicaSet>| {
                    set.nodes.len() == usize::from(*factor) && set.leader == Some(set.nodes[0])
                };
                let found = all.into_iter().filter(usable).cloned();
                found.take(count as usize).collect()
            }
            Replicas::Listed(lists) => {
                let mut taken = BTreeMap::<SetId, u32>::new();
                let choose = |nodes: &Vec<NodeId>| {
                    let fit = all.iter().filter(|set| set.nodes == *nodes);
                    let best = fit.min_by_key(|set| (taken.get(&set.id).copied(), load(set)));
                    if let Some(best) = best {
                        *taken.entry(best.id).or_default() += 1;
                    }
                    best.map(|set| Arc::clone(set))
                };
                lists.iter().map_while(choose).collect()
            }
        };
        let is_short = matches!(replicas, Replicas::Listed(lists) if lists.len() != chosen.len());
        match chosen.is_empty() || is_short {
            true => Err(Refusal::UnknownShard { shard: None }),
            false => Ok(chosen),
        }
    }

    /// Sets that `change` alters or that lack a leader, with the leader that they get.
    fn changed_sets(
        &self,
        is_there: impl Fn(NodeId) -> bool,
        change: impl Fn(&mut ReplicaSet),
    ) -> Vec<ReplicaSet> {
        let epoch = self.next_epoch();
        let mut sets = Vec::new();
        for before in self.sets() {
            let mut set = ReplicaSet::clone(before);
            if self.set_load(set.id) == 0 {
                set.begin_anew(&is_there);
            }
            change(&mut set);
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

/// True if a topic that asks for these replicas can have this set.
fn is_such(set: &ReplicaSet, shard: ShardId, nodes: &[NodeId], kind: &SetKind) -> bool {
    set.shard == shard && *set.nodes == *nodes && set.kind == *kind && set.joining.is_none()
}

fn membership(node: Option<(NodeId, NodeFacts)>, sets: Vec<ReplicaSet>) -> ChangeKind {
    ChangeKind::Membership(Arc::new(Membership {
        node,
        sets,
        gone_at: None,
        lost: Vec::new(),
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
            })
            .collect();
        if !self.sets.is_empty() || !self.lost.is_empty() {
            let sets = self.sets.values();
            all.push(Membership {
                node: None,
                sets: sets.map(|set| ReplicaSet::clone(set)).collect(),
                gone_at: None,
                lost: self.lost.iter().copied().collect(),
            });
        }
        all
    }
}

#[cfg(test)]
#[path = "members_tests.rs"]
mod tests;
