//! The state of a streams group, which changes only by applying a `StreamsRecord`.

use std::sync::Arc;

use super::configure::Configured;
use super::member::{Current, Member, Profile};
use super::reconcile::Owners;
use super::record::{GroupEpoch, StreamsRecord, TargetEpoch};
use super::topology::Topology;
use crate::member_map::MemberMap;
use crate::pending_records::PendingRecords;
use crate::rebalance_reason::RebalanceReason;
use crate::records::Change;
use crate::request::{GroupId, MemberId};
use thalweg_base::Ticks;

/// Estimated memory of a group, excluding its members and topology.
const GROUP_BYTES: usize = 1_024;

/// A streams group.
#[derive(Debug, Default)]
pub struct StreamsGroup {
    /// The group epoch, bumped whenever a new target assignment is needed.
    pub epoch: GroupEpoch,
    pub target: TargetEpoch,
    /// The topology sent by the first member.
    pub topology: Option<Arc<Topology>>,
    pub members: MemberMap<Member>,
    pub owners: Owners,

    /// The configured topology and the topic metadata version it is based on. This and the
    /// following fields are not persisted.
    pub configured: Option<(u64, Configured)>,
    /// The end of the initial rebalance delay.
    pub delayed_until: Option<Ticks>,
    /// The member that requested an application shutdown.
    pub shut_down_by: Option<MemberId>,
    /// The endpoint information epoch, bumped when an endpoint or its tasks change.
    pub endpoints_epoch: i32,

    pending: PendingRecords,
    /// Whether any record of the group is durable, so that it may be listed.
    pub is_visible: bool,
    /// The reason for the rebalance in progress.
    pub reason: Option<RebalanceReason>,
}

impl StreamsGroup {
    /// Applies a record. This is the only way to change the group's persistent state.
    pub fn apply(&mut self, record: &StreamsRecord) {
        match record {
            StreamsRecord::Group(epoch) => self.epoch = epoch.unwrap_or_default(),
            StreamsRecord::TargetEpoch(epoch) => self.target = epoch.unwrap_or_default(),
            StreamsRecord::Topology(topology) => {
                self.topology.clone_from(topology);
                self.configured = None;
            }
            StreamsRecord::Member(id, Some(profile)) => self.put_profile(id, profile),
            StreamsRecord::Member(id, None) => self.remove(id),
            StreamsRecord::Target(id, target) => {
                self.members.change(id, target.is_some(), |member| {
                    member.target = target.clone().unwrap_or_default();
                })
            }
            StreamsRecord::Current(id, current) => self.put_current(id, current.clone()),
        }
        if self.members.is_empty() {
            self.shut_down_by = None;
        }
    }

    fn put_profile(&mut self, id: &MemberId, profile: &Arc<Profile>) {
        if let Some(before) = self.members.get(id) {
            // Move the ownership of the member's tasks to its new process.
            for held in [&before.current.assigned, &before.current.revoking] {
                self.owners.remove(held, &before.profile.process);
                self.owners.add(held, &profile.process);
            }
        }
        let profile = profile.clone();
        self.members.upsert(id, |member| member.profile = profile);
    }

    fn put_current(&mut self, id: &MemberId, current: Option<Current>) {
        if let Some(member) = self.members.get(id) {
            for held in [&member.current.assigned, &member.current.revoking] {
                self.owners.remove(held, &member.profile.process);
            }
        }
        let create = current.is_some();
        self.members.change(id, create, |member| {
            member.current = current.unwrap_or_default()
        });
        self.claim(id);
    }

    /// Registers the member's process as the owner of its tasks.
    fn claim(&mut self, id: &MemberId) {
        if let Some(member) = self.members.get(id) {
            for held in [&member.current.assigned, &member.current.revoking] {
                self.owners.add(held, &member.profile.process);
            }
        }
    }

    fn remove(&mut self, id: &MemberId) {
        if let Some(removed) = self.members.remove(id) {
            for held in [&removed.current.assigned, &removed.current.revoking] {
                self.owners.remove(held, &removed.profile.process);
            }
        }
    }

    /// Applies a record and queues it for writing.
    pub fn record(&mut self, group: &GroupId, record: StreamsRecord) {
        self.apply(&record);
        let group = group.clone();
        self.pending.push(Change::Streams {
            group,
            part: record,
        });
    }

    pub fn on_write_failed(&mut self, change: Change) {
        self.pending.on_write_failed(change);
    }

    /// Takes the records to write: the full group state if an earlier write failed.
    pub fn take_pending(&mut self, group: &GroupId) -> Vec<Change> {
        let mut pending = std::mem::take(&mut self.pending);
        let change = |record| Change::Streams {
            group: group.clone(),
            part: record,
        };
        pending.take(|| self.records().map(change).collect())
    }

    /// Returns the records that make up the full group state.
    fn records(&self) -> impl Iterator<Item = StreamsRecord> + '_ {
        let members = self.members.iter().flat_map(|(id, member)| {
            [
                StreamsRecord::Member(id.clone(), Some(member.profile.clone())),
                StreamsRecord::Target(id.clone(), Some(member.target.clone())),
                StreamsRecord::Current(id.clone(), Some(member.current.clone())),
            ]
        });
        let metadata = [
            StreamsRecord::Topology(self.topology.clone()),
            StreamsRecord::Group(Some(self.epoch)),
            StreamsRecord::TargetEpoch(Some(self.target)),
        ];
        metadata.into_iter().chain(members)
    }

    /// Returns the tombstones that delete the group.
    pub fn tombstones(&self, group: &GroupId) -> Vec<Change> {
        let members = self.members.keys().flat_map(member_tombstones);
        let metadata = [
            StreamsRecord::TargetEpoch(None),
            StreamsRecord::Group(None),
            StreamsRecord::Topology(None),
        ];
        let records = members.chain(metadata);
        let group = || group.clone();
        records
            .map(|record| Change::Streams {
                group: group(),
                part: record,
            })
            .collect()
    }

    /// Returns true once all tombstones of a deleted group have been applied.
    pub fn is_deleted(&self) -> bool {
        self.members.is_empty()
            && self.topology.is_none()
            && self.epoch == GroupEpoch::default()
            && self.target == TargetEpoch::default()
    }

    /// Returns the group's estimated memory.
    pub fn bytes(&self) -> usize {
        let topology = self
            .topology
            .as_ref()
            .map_or(0, |topology| topology.bytes());
        GROUP_BYTES + self.members.bytes() + 2 * topology
    }

    /// Returns the state name used by StreamsGroupDescribe and ListGroups.
    pub fn state(&self) -> &'static str {
        let topology = self.topology.as_ref().map(|topology| topology.epoch);
        match () {
            () if self.members.is_empty() => "Empty",
            () if topology != Some(self.epoch.validated) => "NotReady",
            () if self.epoch.epoch > self.target.epoch => "Assigning",
            () if self.is_stable() => "Stable",
            () => "Reconciling",
        }
    }

    /// Returns true if every member has reconciled with an up-to-date target assignment.
    pub fn is_stable(&self) -> bool {
        let mut members = self.members.values();
        self.epoch.epoch == self.target.epoch
            && members.all(|member| member.current.is_reconciled_to(self.target.epoch))
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        let topology = self.topology.as_ref().filter(|_| !self.members.is_empty());
        topology.is_some_and(|topology| {
            let mut subtopologies = topology.subtopologies.values();
            subtopologies.any(|sub| sub.reads().any(|read| &**read == topic))
        })
    }

    /// Finishes loading: removes members with missing records and rebuilds task ownership.
    pub fn loaded(&mut self, group: &GroupId) {
        for id in self.members.incomplete() {
            self.record_removal(group, &id);
        }
        self.rebuild_owners(group);
    }

    /// Rebuilds `owners`. If a failed write left an active task with two owners, the member with
    /// the higher epoch keeps it.
    fn rebuild_owners(&mut self, group: &GroupId) {
        self.owners.clear();
        for id in self.members.newest_first() {
            let Some(member) = self.members.get(&id) else {
                continue;
            };
            let mut current = member.current.clone();
            for held in [&mut current.assigned, &mut current.revoking] {
                held.active
                    .retain(|task, _| self.owners.active_owner(task).is_none());
            }
            let is_changed = current != member.current;
            if is_changed {
                let record = StreamsRecord::Current(id.clone(), Some(current.clone()));
                let group = group.clone();
                self.pending.push(Change::Streams {
                    group,
                    part: record,
                });
            }
            self.members
                .change(&id, false, |member| member.current = current);
            self.claim(&id);
        }
    }

    /// Removes a member, releases its tasks and queues its tombstones.
    pub fn record_removal(&mut self, group: &GroupId, id: &MemberId) {
        for record in member_tombstones(id) {
            self.record(group, record);
        }
    }
}

/// Returns a member's tombstones. The member metadata goes last, as the others depend on it.
fn member_tombstones(id: &MemberId) -> [StreamsRecord; 3] {
    [
        StreamsRecord::Current(id.clone(), None),
        StreamsRecord::Target(id.clone(), None),
        StreamsRecord::Member(id.clone(), None),
    ]
}
