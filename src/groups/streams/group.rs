//! The state of a streams group, which changes only by applying a `StreamsRecord`.

use std::sync::Arc;

use super::configure::Configured;
use super::member::Member;
use super::reconcile::Owners;
use super::record::{GroupEpoch, StreamsRecord, TargetEpoch};
use super::topology::Topology;
use crate::context::Context;
use crate::group::Group;
use crate::modern::ModernGroup;
use crate::modern::members::Members;
use crate::modern::pending_records::PendingRecords;
use crate::rebalance_reason::{Cause, RebalanceReason};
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
    pub members: Members<Member>,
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

    pub pending: PendingRecords,
    /// The reason for the rebalance in progress.
    pub reason: Option<RebalanceReason>,
}

impl ModernGroup for StreamsGroup {
    type Record = StreamsRecord;
    type Member = Member;

    fn slot(group: &mut Group) -> &mut Option<Box<Self>> {
        &mut group.streams
    }

    fn to_change(group: GroupId, part: StreamsRecord) -> Change {
        Change::Streams { group, part }
    }

    fn members(&mut self) -> &mut Members<Member> {
        &mut self.members
    }

    fn pending(&mut self) -> &mut PendingRecords {
        &mut self.pending
    }

    fn bytes(&self) -> usize {
        let topology = self
            .topology
            .as_ref()
            .map_or(0, |topology| topology.bytes());
        GROUP_BYTES + self.members.bytes() + 2 * topology
    }

    fn apply(&mut self, record: &StreamsRecord) {
        match record {
            StreamsRecord::Group(epoch) => self.epoch = epoch.unwrap_or_default(),
            StreamsRecord::TargetEpoch(epoch) => self.target = epoch.unwrap_or_default(),
            StreamsRecord::Topology(topology) => {
                self.topology.clone_from(topology);
                self.configured = None;
            }
            StreamsRecord::Member(id, Some(profile)) => {
                // Move the ownership of the member's tasks to its new process.
                self.release(id);
                self.members.upsert(id, |it| it.profile = profile.clone());
                self.claim(id);
            }
            StreamsRecord::Member(id, None) => {
                self.release(id);
                self.members.remove(id);
            }
            StreamsRecord::Target(id, target) => {
                self.members.change(id, target.is_some(), |member| {
                    member.target = target.clone().unwrap_or_default();
                })
            }
            StreamsRecord::Current(id, current) => {
                self.release(id);
                self.members.change(id, current.is_some(), |member| {
                    member.current = current.clone().unwrap_or_default();
                });
                self.claim(id);
            }
        }
        if self.members.is_empty() {
            assert!(self.owners.is_empty(), "owners without a member: {self:?}");
            self.shut_down_by = None;
        }
    }

    fn rebuild_owners(&mut self) {
        self.owners = Owners::default();
        for id in self.members.newest_first() {
            let Some(member) = self.members.get(&id) else {
                continue;
            };
            let mut current = member.current.clone();
            for held in [&mut current.assigned, &mut current.revoking] {
                held.active
                    .retain(|task, _| self.owners.active_owner(task).is_none());
            }
            if current != member.current {
                let record = StreamsRecord::Current(id.clone(), Some(current.clone()));
                let group = self.members.group.clone();
                self.pending.push(Self::to_change(group, record));
            }
            self.members
                .change(&id, false, |member| member.current = current);
            self.claim(&id);
        }
    }

    fn group_records(&self) -> Vec<StreamsRecord> {
        vec![
            StreamsRecord::Topology(self.topology.clone()),
            StreamsRecord::Group(Some(self.epoch)),
            StreamsRecord::TargetEpoch(Some(self.target)),
        ]
    }

    fn group_tombstones(&self) -> Vec<StreamsRecord> {
        vec![
            StreamsRecord::TargetEpoch(None),
            StreamsRecord::Group(None),
            StreamsRecord::Topology(None),
        ]
    }

    fn is_deleted_by(&self, _: &StreamsRecord) -> bool {
        self.members.is_empty()
            && self.topology.is_none()
            && self.epoch == GroupEpoch::default()
            && self.target == TargetEpoch::default()
    }

    fn remove_member(&mut self, id: &MemberId, cause: Cause, cx: &mut Context<'_>) {
        let identity = self.members.identity(id);
        self.record_removal(id, cx);
        self.bump_epoch(self.epoch);
        if self.members.is_empty() {
            // An empty group needs no assignment. Timestamp 0 exempts the next member from the
            // assignment interval.
            let epoch = self.epoch.epoch;
            let target = TargetEpoch { epoch, at: 0 };
            self.record(StreamsRecord::TargetEpoch(Some(target)));
            self.reason = None;
        } else {
            RebalanceReason::add(&mut self.reason, identity, cause, cx.now.ticks);
        }
    }
}

impl StreamsGroup {
    /// Registers the member's process as the owner of its tasks.
    fn claim(&mut self, id: &MemberId) {
        if let Some(member) = self.members.get(id) {
            for held in [&member.current.assigned, &member.current.revoking] {
                self.owners.add(held, &member.profile.process);
            }
        }
    }

    fn release(&mut self, id: &MemberId) {
        if let Some(member) = self.members.get(id) {
            for held in [&member.current.assigned, &member.current.revoking] {
                self.owners.remove(held, &member.profile.process);
            }
        }
    }

    /// Bumps the group epoch. `inputs` holds the topic hash and the assignment settings.
    pub fn bump_epoch(&mut self, inputs: GroupEpoch) {
        let epoch = self.epoch.epoch.saturating_add(1);
        self.record(StreamsRecord::Group(Some(GroupEpoch { epoch, ..inputs })));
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
        self.epoch.epoch == self.target.epoch && self.members.are_reconciled_to(self.target.epoch)
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        let topology = self.topology.as_ref().filter(|_| !self.members.is_empty());
        topology.is_some_and(|topology| {
            let mut subtopologies = topology.subtopologies.values();
            subtopologies.any(|sub| sub.reads().any(|read| &**read == topic))
        })
    }
}
