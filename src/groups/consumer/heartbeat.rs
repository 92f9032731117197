//! ConsumerGroupHeartbeat handling: joining, reconciling and leaving.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::group::ConsumerGroup;
use super::member::Profile;
use super::subscribe::resolve_regex;
use crate::context::Context;
use crate::error::GroupError;
use crate::modern::ModernGroup;
use crate::modern::assignment::{Report, STATIC_LEAVE_EPOCH};
use crate::modern::members::Membership;
use crate::rebalance_reason::Cause;
use crate::request::{ConsumerHeartbeat, HeartbeatResult, MemberId};
use crate::topics::includes;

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
        self.check_capacity(&request.member, cx)?;
        let id = if request.member.is_empty() {
            cx.random_uuid().to_string().into()
        } else {
            request.member.clone()
        };
        let (instance, owned) = (request.instance.as_ref(), request.owned.as_ref());
        let owns_subset = |assigned: &_| owned.is_some_and(|owned| includes(assigned, owned));
        let membership = self
            .members
            .membership(&id, instance, request.epoch, owns_subset)?;
        if owned.is_none() {
            self.check_confirmable(&id, cx)?;
        }
        let before = match &membership {
            Membership::Replaces(old) => old,
            Membership::New | Membership::Existing => &id,
        };
        let before = self.members.get(before).map(|member| &*member.profile);
        let profile = updated_profile(before.cloned().unwrap_or_default(), request);
        let found = self.find_topics(&profile, request, cx)?;

        let previous = match membership {
            Membership::Replaces(old) => {
                self.replace(&old, &id, cx);
                None
            }
            Membership::New | Membership::Existing => self.members.get(&id),
        };
        let previous = previous.map(|member| member.current.assigned.clone());
        self.subscribe(&id, profile, found, &request.visible, cx);
        self.update_target(cx);
        self.reconcile(&id, owned, request.epoch == 0, cx);
        self.members.renew_session(&id, cx);

        let current = self.members.get(&id).map(|member| member.current.clone());
        let current = current.unwrap_or_default();
        if previous.is_some() && request.epoch == 0 {
            self.record_rejoin(&id);
        }
        let send_assignment = request.epoch == 0
            || request.is_full()
            || current.awaits_report()
            || current.compare(owned) == Report::Differs
            || previous.as_ref() != Some(&current.assigned);
        Ok(HeartbeatResult {
            member: id,
            epoch: current.epoch,
            interval_ms: cx.consumers.of(&request.group).heartbeat_interval_ms,
            assigned: send_assignment.then(|| current.announced()),
        })
    }

    /// Fences a member if a topic was deleted before the member has confirmed its assignment.
    ///
    /// It may never have added those partitions, and can no longer resolve their topic id. So no
    /// response is sure to make it report, and it would be fenced only at its rebalance timeout.
    fn check_confirmable(&self, id: &MemberId, cx: &Context<'_>) -> Result<(), GroupError> {
        let current = self.members.get(id).map(|member| &member.current);
        let unconfirmed = current.filter(|it| it.is_unconfirmed).into_iter();
        let mut topics = unconfirmed.flat_map(|it| it.assigned.keys().chain(it.revoking.keys()));
        match topics.all(|topic| cx.topics.name_of(*topic).is_some()) {
            true => Ok(()),
            false => Err(GroupError::FencedMemberEpoch),
        }
    }

    /// Rejects a new member if the group size or memory limit is reached.
    pub(super) fn check_capacity(&self, member: &str, cx: &Context<'_>) -> Result<(), GroupError> {
        let is_full = self.members.len() >= cx.config.consumer.members_max as usize || cx.is_full();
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
            self.record_current(&request.member, away);
            self.members.finish_step(&request.member, cx);
        } else {
            self.remove_member(&request.member, Cause::Left, cx);
        }
        Ok(HeartbeatResult {
            member: request.member.clone(),
            epoch: request.epoch,
            interval_ms: 0,
            assigned: None,
        })
    }

    /// Removes members and bumps the group epoch, so that their partitions are reassigned.
    pub fn remove_members(&mut self, members: &[MemberId], cause: Cause, cx: &mut Context<'_>) {
        let first = members.first().map(|first| self.members.identity(first));
        for id in members {
            self.record_removal(id, cx);
        }
        if let Some(first) = first {
            self.drop_unused_patterns();
            self.bump_epoch(first, cause, cx);
        }
        if self.members.is_empty() {
            self.reason = None;
        }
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
