//! The members of a consumer or streams group, indexed by id, with memory accounting.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use super::context::{Context, TimerKind};
use super::error::GroupError;
use super::member_timers::{MemberKey, MemberTimers};
use super::rebalance_reason::{Cause, MemberIdentity};
use super::request::MemberId;
use thalweg_base::Ticks;

/// The interface common to consumer and streams group members.
pub trait GroupMember: Default {
    /// Returns the member's estimated memory.
    fn bytes(&self) -> usize;
    /// Returns the member epoch.
    fn epoch(&self) -> i32;
    /// Returns false if loading found only some of the member's records.
    fn is_complete(&self) -> bool;
    /// Returns the `group.instance.id` of a static member.
    fn instance(&self) -> Option<&Arc<str>>;
    /// Returns the client id and host.
    fn client(&self) -> (&Arc<str>, &Arc<str>);
    fn timing(&mut self) -> &mut MemberTimers;
}

/// A group's members. Dereferences to a read-only map keyed by member id.
#[derive(Debug, Default)]
pub struct MemberMap<M> {
    all: BTreeMap<MemberId, M>,
    /// Static members by `group.instance.id`.
    instances: BTreeMap<Arc<str>, MemberId>,
    bytes: usize,
}

impl<M> Deref for MemberMap<M> {
    type Target = BTreeMap<MemberId, M>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl<M: GroupMember> MemberMap<M> {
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

    /// Looks up a member by instance id if one is given, otherwise by member id.
    pub fn resolve(&self, id: &MemberId, instance: Option<&Arc<str>>) -> Option<(&MemberId, &M)> {
        let member_id = match instance {
            None => Some(id),
            Some(instance) => self.instances.get(instance),
        };
        self.all.get_key_value(member_id?)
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
        let mut all: Vec<_> = all.map(|(id, member)| (member.epoch(), id)).collect();
        all.sort_by(|one, other| other.cmp(one));
        all.into_iter().map(|(_, id)| id.clone()).collect()
    }

    /// Returns a member's timers, or `None` if the member is unknown.
    pub fn timing(&mut self, id: &MemberId) -> Option<&mut MemberTimers> {
        self.all.get_mut(id).map(M::timing)
    }

    /// Cancels a member's timers before its removal.
    pub fn cancel_timers(&mut self, key: MemberKey<'_>, cx: &mut Context<'_>) {
        if let Some(timing) = self.timing(key.member) {
            timing.cancel(key, cx);
        }
    }

    /// Handles a timer. Returns the member to remove and the cause, if it timed out.
    pub fn on_timer(
        &mut self,
        group: &Arc<str>,
        at: Ticks,
        kind: &TimerKind,
        cx: &mut Context<'_>,
    ) -> Option<(MemberId, Cause)> {
        match kind {
            TimerKind::Session(member) => {
                let is_expired =
                    (self.timing(member)?).on_session_timer(MemberKey { group, member }, at, cx);
                is_expired.then(|| (member.clone(), Cause::SessionTimeout))
            }
            TimerKind::Rebalance(member) => {
                let is_late = self.timing(member)?.is_late(at);
                is_late.then(|| (member.clone(), Cause::RebalanceTimeout))
            }
            TimerKind::Join | TimerKind::Sync => None,
        }
    }
}
