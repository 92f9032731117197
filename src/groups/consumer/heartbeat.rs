//! ConsumerGroupHeartbeat handling: joining, reconciling and leaving.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::group::ConsumerGroup;
use super::member::{Member, Profile};
use super::record::ConsumerRecord;
use super::subscribe::resolve_regex;
use crate::context::Context;
use crate::error::GroupError;
use crate::member_assignment::{STATIC_LEAVE_EPOCH, requires_write};
use crate::member_timers::MemberKey;
use crate::rebalance_reason::Cause;
use crate::request::{ConsumerHeartbeat, GroupId, HeartbeatResult, MemberId};
use crate::topics::includes;

/// The relation of a heartbeat's sender to the group.
pub(super) enum Membership {
    New,
    Known,
    /// A static member that rejoins with a new member id, replacing the given one.
    Replaces(MemberId),
}

impl ConsumerGroup {
    /// Handles ConsumerGroupHeartbeat. On error, the group is unchanged.
    pub fn consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<HeartbeatResult, GroupError> {
        if request.epoch < 0 {
            return self.leave_by_heartbeat(request, cx);
        }
        self.check_capacity(&request.member, cx.config.consumer.members_max, cx)?;
        let id = if request.member.is_empty() {
            cx.random_uuid().to_string().into()
        } else {
            request.member.clone()
        };
        let membership = self.membership(request, &id)?;
        let known = match &membership {
            Membership::Replaces(old) => old,
            Membership::New | Membership::Known => &id,
        };
        let known = self.members.get(known).map(|member| &*member.profile);
        let profile = updated_profile(known.cloned().unwrap_or_default(), request);
        let found = self.find_topics(&profile, request, cx)?;

        let group = &request.group;
        let previous = match membership {
            Membership::Replaces(old) => {
                self.replace(group, &old, &id, cx);
                None
            }
            Membership::New | Membership::Known => self.members.get(&id),
        };
        let previous = previous.map(|member| member.current.assigned.clone());
        self.subscribe(group, &id, profile, (found, &request.visible), cx);
        self.update_target(group, cx);
        self.reconcile(group, &id, request.owned.as_ref(), cx);
        self.renew_session(group, &id, cx);

        let current = self.members.get(&id).map(|member| member.current.clone());
        let current = current.unwrap_or_default();
        if previous.is_some() && requires_write(request.epoch) {
            self.record_current(group, &id, current.clone());
        }
        let send_assignment =
            request.epoch == 0 || request.is_full() || previous.as_ref() != Some(&current.assigned);
        Ok(HeartbeatResult {
            member: id,
            epoch: current.epoch,
            interval_ms: cx.consumers.of(&request.group).heartbeat_interval_ms,
            assigned: send_assignment.then_some(current.assigned),
        })
    }

    /// Rejects a new member if the group size or memory limit is reached.
    pub(super) fn check_capacity(
        &self,
        member: &str,
        members_max: u32,
        cx: &Context<'_>,
    ) -> Result<(), GroupError> {
        let is_full = self.members.len() >= members_max as usize || cx.is_full();
        if is_full && !self.members.contains_key(member) {
            Err(GroupError::GroupFull)
        } else {
            Ok(())
        }
    }

    /// Resolves the member's regex to topics, if the group has not resolved it yet.
    fn find_topics(
        &self,
        profile: &Profile,
        request: &ConsumerHeartbeat,
        cx: &Context<'_>,
    ) -> Result<Option<BTreeSet<Arc<str>>>, GroupError> {
        let new = profile.pattern.as_ref();
        let new = new.filter(|pattern| !self.patterns.contains_key(*pattern));
        new.map(|pattern| resolve_regex(pattern, cx.topics, &request.visible))
            .transpose()
    }

    fn membership(
        &self,
        request: &ConsumerHeartbeat,
        id: &MemberId,
    ) -> Result<Membership, GroupError> {
        let known = self.members.resolve(id, request.instance.as_ref());
        let Some((known, member)) = known else {
            let joins = request.epoch == 0;
            return joins
                .then_some(Membership::New)
                .ok_or(GroupError::UnknownMember);
        };
        if known == id {
            check_epoch(member, request)?;
            return Ok(Membership::Known);
        }
        if request.epoch != 0 {
            return Err(GroupError::FencedInstance);
        }
        // A static member that has not left may still be consuming.
        if member.is_classic() || member.current.epoch == STATIC_LEAVE_EPOCH {
            Ok(Membership::Replaces(known.clone()))
        } else {
            Err(GroupError::UnreleasedInstance)
        }
    }

    /// Transfers a static member's state and assignment to its new member id.
    pub(super) fn replace(
        &mut self,
        group: &GroupId,
        old: &MemberId,
        id: &MemberId,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(old).cloned() else {
            return;
        };
        let key = MemberKey { group, member: old };
        self.members.cancel_timers(key, cx);
        self.record_removal(group, old);
        self.record(
            group,
            ConsumerRecord::Member(id.clone(), Some(member.profile)),
        );
        self.record(
            group,
            ConsumerRecord::Target(id.clone(), Some(member.target)),
        );
        self.record_current(group, id, member.current.after_static_rejoin());
    }

    fn leave_by_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<HeartbeatResult, GroupError> {
        let member = self
            .members
            .sender(&request.member, request.instance.as_ref())?;
        if request.epoch == STATIC_LEAVE_EPOCH {
            // The static member keeps its partitions until its session expires.
            let away = member.current.clone().after_static_leave();
            self.record_current(&request.group, &request.member, away);
            self.finish_step(&request.group, &request.member, cx);
        } else {
            self.remove_members(
                &request.group,
                std::slice::from_ref(&request.member),
                Cause::Left,
                cx,
            );
        }
        Ok(HeartbeatResult {
            member: request.member.clone(),
            epoch: request.epoch,
            interval_ms: 0,
            assigned: None,
        })
    }

    /// Removes members and bumps the group epoch, so that their partitions are reassigned.
    pub fn remove_members(
        &mut self,
        group: &GroupId,
        members: &[MemberId],
        cause: Cause,
        cx: &mut Context<'_>,
    ) {
        let first = members.first().map(|first| self.members.identity(first));
        for id in members {
            self.members
                .cancel_timers(MemberKey { group, member: id }, cx);
            self.record_removal(group, id);
        }
        if let Some(first) = first {
            self.drop_unused_patterns(group);
            self.bump_epoch(group, first, cause, cx);
        }
        if self.members.is_empty() {
            self.reason = None;
        }
    }
}

fn check_epoch(member: &Member, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let owns_subset = || {
        let owned = request.owned.as_ref();
        owned.is_some_and(|owned| includes(&member.current.assigned, owned))
    };
    match request.epoch {
        0 => Ok(()),
        epoch => member.current.check_epoch(epoch, owns_subset),
    }
}

/// Merges a heartbeat into the member's metadata. Omitted fields keep their values.
fn updated_profile(before: Profile, request: &ConsumerHeartbeat) -> Profile {
    let pattern = match &request.pattern {
        Some(pattern) => Some(pattern.clone()).filter(|pattern| !pattern.is_empty()),
        None => before.pattern,
    };
    Profile {
        instance: request.instance.clone().or(before.instance),
        rack: request.rack.clone().or(before.rack),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: request.topics.clone().unwrap_or(before.topics),
        pattern,
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            ms => ms,
        },
        assignor: request.assignor.clone().or(before.assignor),
        classic: None,
    }
}
