//! Nodes that join or leave the cluster, and the operator's choices of voters.
//!
//! A removal has two steps. `Unregister` marks the node, so that the controller takes its vote
//! (`voting`). `FinishRemoval` then deletes it, unless it got a replica meanwhile. The controller
//! works from this state alone, so a change of the controller interrupts nothing.
//!
//! An empty node may take the id of a removed one. The id then has a new *generation*. The removed
//! node's disk has metadata with the old one, by which the others refuse it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::command::Command;
use super::decide::Refusal;
use super::members::NodeState;
use super::metadata::Metadata;
use super::replicas::{ReplicaSet, SetKind};
use super::roles::{BrokerDefaults, Role, RoleRequest};
use super::topic::{INTERNAL_TOPICS, PartitionLocation, Topic};
use thalweg_base::NodeId;

/// The most partitions that a refusal names.
const PARTITIONS_NAMED_MAX: usize = 10;

/// The membership state beside the registrations. It is empty until nodes change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    /// The ids given to joining nodes, with their peer addresses. An entry stays until its node has
    /// registered and the internal topics have enough replicas.
    pub reserved: BTreeMap<NodeId, String>,
    /// The learners that AddRaftVoter has named, until they vote.
    pub promoting: BTreeSet<NodeId>,
    /// The nodes that RemoveRaftVoter has named. They do not vote until AddRaftVoter names them.
    pub observers: BTreeSet<NodeId>,
    /// The nodes that are removed as soon as they have no vote.
    pub removing: BTreeSet<NodeId>,
    /// The ids of former nodes, until an empty node takes one.
    pub removed: BTreeSet<NodeId>,
    /// How often each id was taken again after a removal, if it ever was.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub generations: BTreeMap<NodeId, u32>,
    /// The nodes that get no new replicas, and that the controller empties: see `balance`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cordoned: BTreeSet<NodeId>,
    /// The nodes that the controller itself has cordoned, because they were down for long. It
    /// empties them too, but they get new partitions like any node that is down.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub dead: BTreeSet<NodeId>,
    /// While the controller moves replicas: the bytes a second that a node receives for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_rate: Option<u64>,
    /// The nodes with `Role::Controller`.
    pub controllers: BTreeSet<NodeId>,
    /// The nodes with `Role::Broker`.
    pub brokers: BTreeMap<NodeId, BrokerDefaults>,
}

impl Roster {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns false if the node must give up its vote, or must not get one.
    pub fn may_vote(&self, node: NodeId) -> bool {
        let barred = [&self.observers, &self.removing, &self.removed];
        !barred.iter().any(|nodes| nodes.contains(&node)) && !self.brokers.contains_key(&node)
    }
}

/// A request to change the roster for one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RosterCommand {
    /// Gives an unused id to the joining node at this peer address.
    Reserve {
        address: String,
    },
    /// Ends the reservation of a node that has registered.
    FinishJoin,
    SetRole(RoleRequest),
    AddVoter,
    /// Ends an `AddVoter` whose node votes.
    FinishPromotion,
    RemoveVoter,
    /// Starts the removal of a node that has no replicas.
    Unregister,
    /// Removes a node that has no vote, or cancels the removal if it has got a replica.
    FinishRemoval,
}

/// The new roster, and the tombstones of the replica sets of a node that it removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterChange {
    pub roster: Roster,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<ReplicaSet>,
}

/// An empty node's request for a node id. It has an effect only if it names an id, so a replayed
/// request reserves nothing new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The node's peer address, as `host:port`.
    pub address: String,
    /// The wanted id, or `None` to get an offer.
    pub node: Option<NodeId>,
    /// Whether the operator chose the id. Only then may it be that of a node whose disk is lost.
    pub is_chosen: bool,
    /// Any role but `Combined` needs a chosen id.
    #[serde(default)]
    pub role: Role,
}

impl JoinRequest {
    /// Returns the command that reserves the requested id.
    pub fn reservation(&self) -> RosterCommand {
        let address = self.address.clone();
        match self.role {
            Role::Combined => RosterCommand::Reserve { address },
            role => RosterCommand::SetRole(RoleRequest {
                role,
                joins_from: Some(address),
                ..RoleRequest::default()
            }),
        }
    }
}

/// The response to a `JoinRequest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    /// This id is free, and may be requested.
    Offered(NodeId),
    /// The requested id is free. It is the node's once `RosterCommand::Reserve` is committed.
    Reserving,
    Admitted,
    /// Another node has, or had, the requested id.
    Taken(String),
    /// The request may succeed later.
    Deferred(String),
    Refused(String),
}

impl Metadata {
    pub fn roster(&self) -> &Roster {
        &self.members.roster
    }

    /// Decides on a join. `listed` are the ids in this node's `--peers`, which may yet register.
    pub fn admission(&self, request: &JoinRequest, listed: &[NodeId]) -> Admission {
        let Some(node) = request.node else {
            return self.offer(&request.address, listed);
        };
        let (roster, id) = (self.roster(), node.0);
        if roster.removed.contains(&node) || roster.removing.contains(&node) {
            return match request.is_chosen {
                true if roster.removed.contains(&node) => Admission::Reserving,
                true => Admission::Deferred(format!("node {id} is being removed")),
                false => Admission::Taken(format!("node {id} was removed")),
            };
        }
        if self.nodes.contains_key(&node) {
            let runs = self
                .member(node)
                .is_some_and(|it| it.state != NodeState::Gone);
            return match (request.is_chosen, runs) {
                (false, _) => Admission::Taken(format!("there is a node {id} already")),
                (true, true) => Admission::Deferred(format!("node {id} is running")),
                (true, false) => Admission::Admitted,
            };
        }
        match roster.reserved.get(&node) {
            None => Admission::Reserving,
            Some(address) if *address == request.address => Admission::Admitted,
            Some(_) if request.role != Role::Combined => Admission::Reserving,
            Some(address) => Admission::Taken(format!("node {id} is joining from {address}")),
        }
    }

    fn offer(&self, address: &str, listed: &[NodeId]) -> Admission {
        let (roster, mut members) = (self.roster(), self.members.facts.iter());
        // A new machine may have got the address of a node that is only down.
        if let Some((NodeId(id), _)) = members.find(|(_, it)| it.peer == address) {
            return Admission::Refused(format!(
                "node {id} has the address {address}: add --node-id {id} if this empty directory \
                 replaces its disk, or else an unused id"
            ));
        }
        let is_repeated =
            |(node, at): &(&NodeId, &String)| *at == address && !self.nodes.contains_key(node);
        if let Some((node, _)) = roster.reserved.iter().find(is_repeated) {
            return Admission::Offered(*node);
        }
        let taken = self.nodes.keys().chain(roster.reserved.keys());
        let highest = taken.chain(&roster.removed).chain(listed).max();
        // The last id marks deleted replica sets.
        match highest.map_or(1, |node| node.0.saturating_add(1)) {
            u16::MAX => Admission::Refused("choose an unused id with --node-id".to_owned()),
            next => Admission::Offered(NodeId(next)),
        }
    }

    pub(super) fn decide_roster(
        &self,
        node: NodeId,
        command: &RosterCommand,
    ) -> Result<ChangeKind, Refusal> {
        let (mut roster, mut sets) = (self.roster().clone(), Vec::new());
        match command {
            RosterCommand::Reserve { address } => {
                Self::reuse_if_removed(node, &mut roster);
                if !self.nodes.contains_key(&node) {
                    roster.reserved.entry(node).or_insert(address.clone());
                }
            }
            RosterCommand::FinishJoin => drop(roster.reserved.remove(&node)),
            RosterCommand::SetRole(it) => sets = self.assign_role(node, it, &mut roster)?,
            RosterCommand::AddVoter => {
                self.check_promotion(node)?;
                roster.observers.remove(&node);
                roster.promoting.insert(node);
            }
            RosterCommand::FinishPromotion => drop(roster.promoting.remove(&node)),
            RosterCommand::RemoveVoter => {
                self.check_not_removed(node)?;
                self.check_other_may_vote(node)?;
                roster.promoting.remove(&node);
                roster.observers.insert(node);
            }
            RosterCommand::Unregister if roster.removed.contains(&node) => {}
            RosterCommand::Unregister => {
                self.check_removal(node)?;
                roster.promoting.remove(&node);
                roster.removing.insert(node);
            }
            RosterCommand::FinishRemoval => {
                if roster.removing.remove(&node) && self.check_removal(node).is_ok() {
                    roster.reserved.remove(&node);
                    roster.observers.remove(&node);
                    roster.cordoned.remove(&node);
                    roster.dead.remove(&node);
                    roster.removed.insert(node);
                    let of_node = self.sets().filter(|set| set.nodes.contains(&node));
                    sets.extend(of_node.map(|set| set.tombstone()));
                }
            }
        }
        if roster == *self.roster() {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::Roster(Arc::new(RosterChange { roster, sets })))
    }

    fn check_promotion(&self, node: NodeId) -> Result<(), Refusal> {
        let why = if self.roster().role(node) == Role::Broker {
            "has process.roles=broker"
        } else if !self.is_live(node) || self.roster().removing.contains(&node) {
            "is not up, or is leaving"
        } else {
            return Ok(());
        };
        Err(impossible(format!("node {} {why}", node.0)))
    }

    /// Checks that a node can be removed.
    ///
    /// # Errors
    /// `NotPossible` if it has replicas, which the message names, if no other node could vote, or
    /// if only its defaults keep some records.
    pub fn check_removal(&self, node: NodeId) -> Result<(), Refusal> {
        self.check_no_replicas(node)?;
        self.check_others_keep_as_much(node)?;
        self.check_other_may_vote(node)
    }

    pub(super) fn check_no_replicas(&self, node: NodeId) -> Result<(), Refusal> {
        let mut held = self.topics().flat_map(|topic| {
            let locations = topic
                .partitions()
                .filter(|location| self.holds(node, *location));
            locations.map(|location| (&topic.name, location.partition))
        });
        let named = held.by_ref().take(PARTITIONS_NAMED_MAX);
        let named: Vec<String> = named.map(|(name, at)| format!("{name}-{at}")).collect();
        if named.is_empty() {
            return Ok(());
        }
        let more = match held.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Err(impossible(format!(
            "node {} has replicas of {}{more}: reassign them first",
            node.0,
            named.join(", ")
        )))
    }

    pub(super) fn check_other_may_vote(&self, node: NodeId) -> Result<(), Refusal> {
        let mut others = self.members.facts.keys().filter(|other| **other != node);
        if others.any(|other| self.roster().may_vote(*other)) {
            return Ok(());
        }
        Err(impossible(format!("only node {} can vote", node.0)))
    }

    /// Begins the next generation of the id in `roster`, if it belongs to a former node.
    pub(super) fn reuse_if_removed(node: NodeId, roster: &mut Roster) {
        if roster.removed.remove(&node) {
            *roster.generations.entry(node).or_default() += 1;
            roster.controllers.remove(&node);
            roster.brokers.remove(&node);
        }
    }

    /// Checks that the id does not belong to a former node.
    pub(super) fn check_not_removed(&self, node: NodeId) -> Result<(), Refusal> {
        if self.roster().removed.contains(&node) {
            return Err(impossible(format!("node {} was removed", node.0)));
        }
        Ok(())
    }

    /// Replaces the roster, and forgets all else about removed nodes.
    pub(super) fn apply_roster(&mut self, roster: &Roster) {
        let (members, stays) = (&mut self.members, |it: &NodeId| {
            !roster.removed.contains(it)
        });
        self.nodes.retain(|node, _| stays(node));
        members.facts.retain(|node, _| stays(node));
        members.conditions.retain(|node, _| stays(node));
        members.safeguards.retain(|node, _| stays(node));
        members.fenced_at.retain(|node, _| stays(node));
        members.flushed.retain(|(node, _), _| stays(node));
        members.roster = Arc::new(roster.clone());
        if self.founder.is_some_and(|founder| !stays(&founder)) {
            // The founder had no replicas, so no partition is without a replica set.
            self.founder = self.nodes.keys().next().copied();
            members.lost.clear();
            members.lost_journals.clear();
        }
    }

    /// Returns the command that treats a new node of `--peers` like one with `--join`, if internal
    /// topics were created without it and may need more replicas.
    pub fn join_of_listed(&self, node: NodeId, address: String) -> Option<Command> {
        let mut topics = INTERNAL_TOPICS.iter().filter_map(|name| self.topic(name));
        let is_needed = !self.nodes.contains_key(&node)
            && topics.any(|topic| topic.partitions().any(|location| location.set.is_some()));
        is_needed.then_some(Command::Roster(node, RosterCommand::Reserve { address }))
    }

    /// Returns the commands that complete the joins of live nodes. Internal topics that were
    /// created in a smaller cluster first get `factor` replicas. That happens only here, so an
    /// operator can reduce them again.
    pub fn join_completions(&self, factor: u16, kind: &SetKind) -> Vec<Command> {
        let reserved = self.roster().reserved.keys().copied();
        let joined: Vec<NodeId> = reserved.filter(|node| self.is_live(*node)).collect();
        if joined.is_empty() {
            return Vec::new();
        }
        let topics = || INTERNAL_TOPICS.iter().filter_map(|name| self.topic(name));
        let widen = |topic: &Arc<Topic>| self.widening(topic, usize::from(factor), kind);
        let commands: Vec<Command> = topics().filter_map(widen).collect();
        let is_unreplicated =
            topics().any(|it| it.partitions().any(|location| location.set.is_none()));
        if !commands.is_empty() || is_unreplicated {
            return commands;
        }
        let finish = |node| Command::Roster(node, RosterCommand::FinishJoin);
        joined.into_iter().map(finish).collect()
    }

    /// Returns the command that gives each partition `factor` replicas, if it adds any.
    fn widening(&self, topic: &Topic, factor: usize, kind: &SetKind) -> Option<Command> {
        let mut is_wider = false;
        let list = |location: PartitionLocation| {
            let mut nodes = self.set(location.set?)?.target().to_vec();
            let free = self.nodes().filter(|(node, _)| {
                let is_fit = self.is_live(*node) && self.takes_replicas(*node);
                is_fit && self.can_host(*node, location.shard) && !nodes.contains(node)
            });
            let free: Vec<NodeId> = free.map(|(node, _)| node).collect();
            let count = factor.saturating_sub(nodes.len()).min(free.len());
            let rotated = free.iter().cycle().skip(location.partition as usize);
            nodes.extend(rotated.take(count));
            is_wider |= count > 0;
            Some(nodes)
        };
        let replicas = topic.partitions().map(list).collect::<Option<_>>()?;
        is_wider.then(|| Command::AddReplicas {
            id: topic.id,
            first: 0,
            replicas,
            kind: kind.clone(),
        })
    }
}

fn impossible(why: String) -> Refusal {
    Refusal::NotPossible { why: why.into() }
}

#[cfg(test)]
mod tests;
