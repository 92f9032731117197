//! The members of a consumer or streams group, indexed by id, with memory accounting.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use super::assignment::{CurrentAssignment, STATIC_LEAVE_EPOCH};
use crate::context::Context;
use crate::error::GroupError;
use crate::member_timers::MemberTimers;
use crate::rebalance_reason::MemberIdentity;
use crate::request::{CommitRequest, GroupId, MemberId};

/// The interface common to consumer and streams group members.
pub trait GroupMember: Default {
    type Record;
    /// A set of partitions or tasks.
    type Assigned: Clone;
    /// Whether a static member that joins again under the same member id replaces itself.
    const REPLACES_ITSELF: bool;

    /// Returns the member's estimated memory.
    fn bytes(&self) -> usize;
    fn current(&self) -> &CurrentOf<Self>;
    /// Returns false if loading found only some of the member's records.
    fn is_complete(&self) -> bool;
    /// Returns the `group.instance.id` of a static member.
    fn instance(&self) -> Option<&Arc<str>>;
    /// Returns the client id and host.
    fn client(&self) -> (&Arc<str>, &Arc<str>);
    fn timers(&mut self) -> &mut MemberTimers;
    fn session_timeout_ms(&self, group: &GroupId, cx: &Context<'_>) -> i32;
    fn rebalance_timeout_ms(&self) -> i32;
    /// Returns the records of the member's metadata, target assignment and current assignment.
    fn records(&self, id: &MemberId) -> [Self::Record; 3];
    /// Returns a member's tombstones. The member metadata goes last, as the others depend on it.
    fn tombstones(id: &MemberId) -> [Self::Record; 3];
    /// Returns the record that moves the member to assignment `next`.
    fn current_record(&self, id: &MemberId, next: CurrentOf<Self>) -> Self::Record;

    /// Returns true if the member uses the classic protocol.
    fn is_classic(&self) -> bool {
        false
    }
}

pub type CurrentOf<M> = CurrentAssignment<<M as GroupMember>::Assigned>;

/// The relation of a heartbeat's sender to the group.
pub enum Membership {
    New,
    Existing,
    /// A static member that rejoins, replacing the given member id.
    Replaces(MemberId),
}

/// A group's members. Dereferences to a read-only map keyed by member id.
#[derive(Debug, Default)]
pub struct Members<M> {
    pub group: GroupId,
    pub(super) all: BTreeMap<MemberId, M>,
    /// Static members by `group.instance.id`.
    instances: BTreeMap<Arc<str>, MemberId>,
    bytes: usize,
}

impl<M> Deref for Members<M> {
    type Target = BTreeMap<MemberId, M>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl<M: GroupMember> Members<M> {
    /// Returns the estimated memory of all members.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Updates a member. Creates a missing one if `create` is set, because compaction can leave a
    /// member's records in any order.
    pub fn change(&mut self, id: &MemberId, create: bool, change: impl FnOnce(&mut M)) {
        if !create && !self.all.contains_key(id) {
            return;
        }
        let member = self.all.entry(id.clone()).or_insert_with(|| {
            let member = M::default();
            self.bytes += member.bytes();
            member
        });
        self.bytes -= member.bytes();
        change(member);
        self.bytes += member.bytes();
    }

    /// Creates or updates a member, and updates the static member index.
    pub fn upsert(&mut self, id: &MemberId, change: impl FnOnce(&mut M)) {
        if let Some(before) = self.all.get(id).and_then(M::instance).cloned() {
            self.remove_instance(id, &before);
        }
        self.change(id, true, change);
        if let Some(instance) = self.all.get(id).and_then(M::instance) {
            self.instances.insert(instance.clone(), id.clone());
        }
    }

    pub fn remove(&mut self, id: &MemberId) -> Option<M> {
        let removed = self.all.remove(id)?;
        self.bytes -= removed.bytes();
        if let Some(instance) = removed.instance() {
            self.remove_instance(id, instance);
        }
        if self.all.is_empty() {
            assert_eq!(self.bytes, 0, "memory is charged without a member");
            assert!(self.instances.is_empty(), "left over: {:?}", self.instances);
        }
        Some(removed)
    }

    /// Returns the id of the member with this `group.instance.id`.
    pub fn instance(&self, instance: &str) -> Option<&MemberId> {
        self.instances.get(instance)
    }

    /// Removes the instance id mapping, unless another member has taken it over.
    fn remove_instance(&mut self, id: &MemberId, instance: &str) {
        if self.instances.get(instance) == Some(id) {
            self.instances.remove(instance);
        }
    }

    /// Returns a member's identity for log messages.
    pub fn identity(&self, id: &MemberId) -> MemberIdentity {
        let member = id.clone();
        let Some(found) = self.all.get(id) else {
            return MemberIdentity {
                member,
                ..MemberIdentity::default()
            };
        };
        let (client_id, client_host) = found.client();
        MemberIdentity {
            member,
            client_id: client_id.clone(),
            client_host: client_host.clone(),
            instance: found.instance().cloned(),
        }
    }

    /// Identifies the sender of a heartbeat and validates its epoch, which is not negative.
    /// `owns_subset` says whether the sender reports only a subset of the given assignment.
    pub fn membership(
        &self,
        id: &MemberId,
        instance: Option<&Arc<str>>,
        epoch: i32,
        owns_subset: impl FnOnce(&M::Assigned) -> bool,
    ) -> Result<Membership, GroupError> {
        if epoch != 0 {
            let current = self.sender(id, instance)?.current();
            current.check_epoch(epoch, || owns_subset(&current.assigned))?;
            return Ok(Membership::Existing);
        }
        let old = instance.map_or(Some(id), |instance| self.instances.get(instance));
        let Some((old, member)) = old.and_then(|old| self.all.get_key_value(old)) else {
            return Ok(Membership::New);
        };
        if old == id && !(instance.is_some() && M::REPLACES_ITSELF) {
            Ok(Membership::Existing)
        } else if member.is_classic() || member.current().epoch == STATIC_LEAVE_EPOCH {
            Ok(Membership::Replaces(old.clone()))
        } else {
            // A static member that has not left may still be consuming.
            Err(GroupError::UnreleasedInstance)
        }
    }

    /// Returns the member that sent a request, or an error if it is unknown or fenced.
    pub fn sender(&self, id: &MemberId, instance: Option<&Arc<str>>) -> Result<&M, GroupError> {
        if let Some(instance) = instance {
            let current_id = self.instances.get(instance);
            if current_id.ok_or(GroupError::UnknownMember)? != id {
                return Err(GroupError::FencedInstance);
            }
        }
        self.all.get(id).ok_or(GroupError::UnknownMember)
    }

    /// Returns the members for which loading found only some records.
    pub fn incomplete(&self) -> Vec<MemberId> {
        let incomplete = self.all.iter().filter(|(_, member)| !member.is_complete());
        incomplete.map(|(id, _)| id.clone()).collect()
    }

    /// Returns all member ids, by descending epoch.
    pub fn newest_first(&self) -> Vec<MemberId> {
        let all = self.all.iter();
        let mut all: Vec<_> = all.map(|(id, it)| (it.current().epoch, id)).collect();
        all.sort_by(|one, other| other.cmp(one));
        all.into_iter().map(|(_, id)| id.clone()).collect()
    }

    pub fn ids(&self) -> Vec<MemberId> {
        self.all.keys().cloned().collect()
    }

    /// Returns true if every member is stable at `target_epoch`.
    pub fn are_reconciled_to(&self, target_epoch: i32) -> bool {
        let mut members = self.all.values();
        members.all(|member| member.current().is_reconciled_to(target_epoch))
    }

    /// Validates the sender of an offset commit. An older epoch is accepted if `has_owned` says
    /// that the member has owned all the partitions since then (KIP-1251).
    pub fn check_commit(
        &self,
        request: &CommitRequest,
        has_owned: impl FnOnce(&M) -> bool,
    ) -> Result<(), GroupError> {
        if request.is_open_to_all(self.is_empty()) {
            return Ok(());
        }
        let member = self.sender(&request.member.member, None)?;
        if request.held_by.is_none() && !member.is_classic() && !request.knows_epochs {
            return Err(GroupError::TooOldForConsumers);
        }
        let epoch = request.member.generation;
        if epoch < member.current().epoch && has_owned(member) {
            return Ok(());
        }
        self.check_epoch(&request.member.member, epoch)
    }

    /// Validates the member epoch of an offset commit or fetch.
    pub fn check_epoch(&self, id: &MemberId, epoch: i32) -> Result<(), GroupError> {
        match self.sender(id, None)? {
            member if member.current().epoch == epoch => Ok(()),
            member if member.is_classic() => Err(GroupError::IllegalGeneration),
            _ => Err(GroupError::StaleMemberEpoch),
        }
    }
}
