//! The controller's handling of node registration, fencing, controlled shutdown and ISR changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::decide::Refusal;
use super::election::FlushMark;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::replicas::{ReplicaSet, SetId};
use super::roster::Roster;
use super::safeguards::Safeguards;
use thalweg_base::condition::Condition;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_log::{LeaderEpoch, Overrides};

/// The liveness of a registered node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Live,
    /// In controlled shutdown. The node leads only partitions that no other replica can lead.
    Leaving,
    /// Fenced: the node has missed its heartbeats, or its process has exited.
    Gone,
}

/// An advertised listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerAddress {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// A node's registration with the controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The random incarnation id. It distinguishes restarts, and copies of a data directory.
    pub process: u64,
    pub state: NodeState,
    pub listeners: Vec<ListenerAddress>,
    /// The address that other nodes connect to, as `host:port`.
    pub peer: String,
    /// The incarnation of each shard's journal, in the order of shards.
    pub journals: Vec<u64>,
    /// Shards whose storage is offline (full, failed or hung): see `offline_storage`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubled: Vec<ShardId>,
    /// The free disk space on a log2 scale, reported only when it is low: see `offline_storage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<u8>,
    /// The level of the node's highest `MetadataVersion`. The first release did not report it.
    #[serde(default)]
    pub level: u16,
    /// `broker.rack`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// A number for each shard, which is the same for those in one data directory. It is empty if
    /// there is only one, and while a node is below `MetadataVersion::Release0_7`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<u16>,
    /// The node's defaults for `flush.messages` and `flush.ms` make topics relaxed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relaxes_by_default: bool,
    /// The node's static defaults for retention and compaction, by topic key. A registration that
    /// was stored before release 0.3.0 lacks them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleanup_defaults: Option<Overrides>,
    /// The keys of `cleanup_defaults` that stay in force although they are not configured. It is
    /// `None` while every omitted key does: before `MetadataVersion::FaultModel`, and during a
    /// disagreement from that time (`Metadata::has_older_disagreement`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remembered_defaults: Option<std::collections::BTreeSet<String>>,
    /// The node has found that the metadata lacks changes, so no node cleans up before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleanup_resumes_at: Option<WallMs>,
}

/// A metadata change with the new state of a node and of replica sets. Others are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<(NodeId, Registration)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<ReplicaSet>,
    /// The time at which the node was fenced, if it is fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone_at: Option<WallMs>,
    /// Shards whose unreplicated partitions were lost with a replaced disk: see `lost`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<ShardId>,
    /// The flushed positions of journals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flushed: Vec<FlushMark>,
    /// The new condition of a node: see `demotion`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<(NodeId, Condition)>,
    /// The safeguards of all brokers, if those of one have changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub safeguards: BTreeMap<NodeId, Safeguards>,
}

/// Information about a registering node that is not stored in its registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Shards whose journals may have lost acknowledged records.
    pub damaged: Vec<ShardId>,
    /// An earlier incarnation of the node that is known to have exited.
    pub ended: Option<u64>,
}

/// The requested replication of a topic: a factor or a manual assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replicas {
    /// A replication factor. Replicas are spread over all nodes.
    Factor(u16),
    /// The replicas of each partition, with the preferred leader first.
    Listed(Vec<Vec<NodeId>>),
}

impl Metadata {
    /// Registers an incarnation of `node`. After a restart it leads only in a new epoch, or one
    /// offset and epoch could identify different records. A replica on an empty disk leaves the ISR
    /// and the ELR, and a restarted ELR member must report its logs before it leads (`election`).
    ///
    /// # Errors
    /// `NodeLives` if another incarnation of the node is believed to be alive.
    pub(super) fn register_incarnation(
        &self,
        node: NodeId,
        facts: &Arc<Registration>,
        found: &Findings,
    ) -> Result<ChangeKind, Refusal> {
        self.check_not_removed(node)?;
        let member = self.member(node);
        let facts = &Arc::new(self.with_omitted_defaults(node, facts));
        if member == Some(facts) {
            return Err(Refusal::Unchanged);
        }
        let is_duplicate = |member: &Arc<Registration>| {
            let has_ended = member.state == NodeState::Gone || found.ended == Some(member.process);
            member.process != facts.process && !has_ended
        };
        if member.is_some_and(is_duplicate) {
            return Err(Refusal::NodeLives { node });
        }
        let is_restart = member.is_some_and(|member| member.process != facts.process);
        let is_new = |shard: ShardId| {
            let before = member.and_then(|member| member.journal(shard));
            found.damaged.contains(&shard) || before != facts.journal(shard)
        };
        // Sets that were stored below this version do not record the crashes of their replicas.
        let tracks_crashes = self.supports(MetadataVersion::FaultModel)
            && facts.supports(MetadataVersion::FaultModel);
        let sets = self.changed_sets(
            |other| other == node || self.is_live(other),
            |set| {
                // A set without partitions has nothing to lose.
                let has_data = self.set_load(set.id) > 0 && set.nodes.contains(&node);
                if has_data && is_new(set.shard_on(node)) {
                    self.drop_replica(set, node, facts);
                }
                set.restore_returned_replica(node, facts, &found.damaged);
                if is_restart {
                    set.note_restart(node, has_data);
                }
                if !tracks_crashes {
                    set.comparison.without_crash.clear();
                }
            },
        );
        Ok(ChangeKind::Membership(Arc::new(Membership {
            node: Some((node, Registration::clone(facts))),
            sets,
            lost: self.lost_shards(node, facts),
            flushed: self.returned_marks(node, facts),
            ..Membership::default()
        })))
    }

    /// Fences a node that has exited or timed out: removes it from every ISR and elects new
    /// leaders.
    pub(super) fn fence(
        &self,
        node: NodeId,
        process: u64,
        at: WallMs,
        also: &[NodeId],
    ) -> Result<ChangeKind, Refusal> {
        let fenced = self.with_state(node, process, NodeState::Gone)?;
        let all: Vec<NodeId> = also.iter().copied().chain([node]).collect();
        let is_live = |other| !all.contains(&other) && self.is_live(other);
        let sets = self.changed_sets(is_live, |set| set.remove_all_from_isr(&all));
        Ok(ChangeKind::Membership(Arc::new(Membership {
            node: Some((node, fenced)),
            sets,
            gone_at: Some(at),
            condition: self.condition_after_fencing(node),
            ..Membership::default()
        })))
    }

    /// Starts a controlled shutdown, which moves leadership away from `node`: see
    /// `leader_transfer`.
    pub(super) fn drain(&self, node: NodeId, process: u64) -> Result<ChangeKind, Refusal> {
        let leaving = self.with_state(node, process, NodeState::Leaving)?;
        let is_live = |other| other != node && self.is_live(other);
        let sets = self.changed_sets(is_live, |set| {
            if set.leader != Some(node) || !self.waits_for_leader(set) {
                set.drain(node, is_live);
            }
        });
        Ok(membership(Some((node, leaving)), sets))
    }

    /// Expands the ISR by `node`, which the leader has seen catch up at this `version` of the set.
    pub(super) fn expand_isr(
        &self,
        set: SetId,
        version: u32,
        node: NodeId,
        process: u64,
    ) -> Result<ChangeKind, Refusal> {
        let mut changed = self.set_at(set, version)?;
        let member = self.member(node);
        let is_same = member.is_some_and(|it| it.process == process && it.state == NodeState::Live);
        let is_fit = is_same && !self.is_storage_offline(node, changed.shard_on(node));
        if !is_fit || !changed.nodes.contains(&node) || self.is_kept_out_of_isr(&changed, node) {
            return Err(Refusal::NotAReplica { node });
        }
        if changed.is_in_sync(node) {
            return Err(Refusal::Unchanged);
        }
        changed.add_to_isr(node);
        Ok(next_version(changed))
    }

    /// Replaces a leader that lacks records which the replica `by` considers committed.
    pub(super) fn depose_leader(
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
        changed.mark_suspect(leader);
        // The two have compared their logs.
        changed.candidates.restarted.retain(|node| *node != by);
        if self.is_live(by) {
            // Any other replica may have truncated to the leader's log, and be distrusted next.
            changed.install_leader(by, self.next_epoch());
        } else if !changed.elect(self.next_epoch(), |node| self.is_live(node)) {
            // An incomplete leader is better than none.
            return Err(Refusal::NotAReplica { node: by });
        }
        Ok(next_version(changed))
    }

    /// Shrinks the ISR by `node` at the leader's request.
    pub(super) fn shrink_isr(
        &self,
        set: SetId,
        version: u32,
        node: NodeId,
        has_lost: bool,
    ) -> Result<ChangeKind, Refusal> {
        let mut changed = self.set_at(set, version)?;
        if changed.leader == Some(node) {
            return Err(Refusal::NotAReplica { node });
        }
        match has_lost {
            true if changed.may_lead(node) => changed.mark_suspect(node),
            false if changed.is_in_sync(node) => changed.remove_from_isr(node),
            _ => return Err(Refusal::Unchanged),
        }
        Ok(next_version(changed))
    }

    /// Replaces a leader that cannot reach any follower. Below min ISR it moves to the ELR.
    pub(super) fn step_down(&self, set: SetId, epoch: LeaderEpoch) -> Result<ChangeKind, Refusal> {
        let set = self.set(set).filter(|it| it.epoch == epoch);
        let mut changed = ReplicaSet::clone(set.ok_or(Refusal::Outdated)?);
        let node = changed.leader.ok_or(Refusal::Outdated)?;
        changed.remove_from_isr(node);
        if !changed.elect(self.next_epoch(), |other| {
            other != node && self.is_live(other)
        }) {
            return Err(Refusal::NotAReplica { node });
        }
        Ok(next_version(changed))
    }

    /// Applies `change` to every replica set, and returns the result as a metadata change.
    pub(super) fn change_sets(
        &self,
        change: impl Fn(&mut ReplicaSet),
    ) -> Result<ChangeKind, Refusal> {
        change_of_sets(self.changed_sets(|node| self.is_live(node), change))
    }

    /// Applies `change` to every set, and elects where a leader is missing. Returns the sets that
    /// differ afterwards.
    pub(super) fn changed_sets(
        &self,
        is_live: impl Fn(NodeId) -> bool,
        change: impl Fn(&mut ReplicaSet),
    ) -> Vec<ReplicaSet> {
        let epoch = self.next_epoch();
        // A replica that was stopped below this version has no proof of a clean shutdown.
        let doubts_restarts = !self.supports(MetadataVersion::FaultModel);
        let mut sets = Vec::new();
        for before in self.sets() {
            let mut set = ReplicaSet::clone(before);
            let partitions = self.set_load(set.id);
            if partitions == 0 {
                set.reset_unused(&is_live);
            }
            set.drop_stale_reports(partitions, &is_live);
            change(&mut set);
            set.drop_stale_reports(partitions, &is_live);
            let restarted = [&before.candidates.restarted[..], &set.candidates.restarted].concat();
            if set.leader.is_none() {
                set.elect(epoch, &is_live);
            }
            if doubts_restarts && set.leader.is_some_and(|it| restarted.contains(&it)) {
                set.unclean_epoch = Some(epoch);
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
    ) -> Result<Registration, Refusal> {
        let member = self.member(node).filter(|member| member.process == process);
        let member = member.ok_or(Refusal::NotAReplica { node })?;
        if member.state == state {
            return Err(Refusal::Unchanged);
        }
        let mut facts = Registration::clone(member);
        facts.state = state;
        Ok(facts)
    }

    pub(super) fn set_at(&self, id: SetId, version: u32) -> Result<ReplicaSet, Refusal> {
        let set = self.set(id).ok_or(Refusal::Outdated)?;
        if set.version == version {
            Ok(ReplicaSet::clone(set))
        } else {
            Err(Refusal::Outdated)
        }
    }

    pub(super) fn next_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.highest_epoch.0.saturating_add(1))
    }
}

/// Returns the change to these new states of replica sets, unless there are none.
pub(super) fn change_of_sets(sets: Vec<ReplicaSet>) -> Result<ChangeKind, Refusal> {
    if sets.is_empty() {
        return Err(Refusal::Unchanged);
    }
    Ok(membership(None, sets))
}

/// Returns the change that makes this state the next version of its set.
pub(super) fn next_version(mut set: ReplicaSet) -> ChangeKind {
    set.version += 1;
    membership(None, vec![set])
}

pub(super) fn membership(
    node: Option<(NodeId, Registration)>,
    sets: Vec<ReplicaSet>,
) -> ChangeKind {
    ChangeKind::Membership(Arc::new(Membership {
        node,
        sets,
        ..Membership::default()
    }))
}

/// The node registrations and replica sets of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    pub facts: BTreeMap<NodeId, Arc<Registration>>,
    /// The time at which each fenced node was fenced. Older logs do not record it.
    pub fenced_at: BTreeMap<NodeId, WallMs>,
    /// The conditions that are not the default.
    pub conditions: BTreeMap<NodeId, Condition>,
    pub safeguards: BTreeMap<NodeId, Safeguards>,
    pub roster: Arc<Roster>,
    /// Whether an operator has placed the replicas, because a node has run a release without the
    /// balancer. The balancer then waits until it is turned on, or the roster changes.
    pub predates_balancer: bool,
    pub sets: BTreeMap<SetId, Arc<ReplicaSet>>,
    /// Shards on which the founding node has lost its unreplicated partitions.
    pub lost: BTreeSet<ShardId>,
    /// The journals that had these partitions, unless an older release has recorded the loss.
    pub lost_journals: BTreeMap<ShardId, u64>,
    /// The last reported flushed position of each journal.
    pub flushed: BTreeMap<(NodeId, ShardId), FlushMark>,
}

impl Members {
    /// Returns membership changes that rebuild this state, for a snapshot.
    pub fn as_memberships(&self) -> Vec<Membership> {
        let facts = self.facts.iter();
        let mut all: Vec<Membership> = facts
            .map(|(node, facts)| Membership {
                node: Some((*node, Registration::clone(facts))),
                gone_at: self.fenced_at.get(node).copied(),
                condition: self.conditions.get(node).map(|it| (*node, *it)),
                ..Membership::default()
            })
            .collect();
        if !self.sets.is_empty() || !self.lost.is_empty() || !self.flushed.is_empty() {
            let sets = self.sets.values();
            all.push(Membership {
                sets: sets.map(|set| ReplicaSet::clone(set)).collect(),
                lost: self.lost.iter().copied().collect(),
                flushed: self.flushed.values().copied().collect(),
                ..Membership::default()
            });
        }
        if !self.safeguards.is_empty() {
            all.push(Membership {
                safeguards: self.safeguards.clone(),
                ..Membership::default()
            });
        }
        all
    }
}

#[cfg(test)]
mod tests;
