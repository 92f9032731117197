//! Classic protocol members in a consumer group. JoinGroup drives reconciliation, SyncGroup returns
//! the assignment, and Heartbeat only signals when to rejoin.

use std::sync::Arc;

use bytes::Bytes;

use super::classic_codec::{Subscription, write_assignment};
use super::convert::profile_of;
use super::group::ConsumerGroup;
use super::member::{Classic, Member};
use crate::config::Migration;
use crate::context::Context;
use crate::error::GroupError;
use crate::group::CONSUMER;
use crate::member::Member as ClassicMember;
use crate::member_timers::RebalanceStep;
use crate::modern::ModernGroup;
use crate::modern::assignment::MemberState;
use crate::rebalance_reason::Cause;
use crate::request::{JoinRequest, Joined, Leaver, MemberId, MemberRef, SyncRequest, Synced};
use crate::topics::{Partitions, Topics, each_partition};

impl ConsumerGroup {
    /// Handles JoinGroup. On error, the group is unchanged.
    pub fn join(
        &mut self,
        request: &JoinRequest,
        cx: &mut Context<'_>,
    ) -> Result<Joined, GroupError> {
        // Without a migration in either direction, the group would stay mixed for ever.
        if cx.config.consumer.migration == Migration::Disabled {
            return Err(GroupError::InconsistentProtocol);
        }
        self.check_capacity(&request.member, cx)?;
        let subscription = self.subscription_of(request)?;
        let instance = request.instance.as_ref();
        let old = instance.and_then(|it| self.members.instance(it)).cloned();
        let id = if request.member.is_empty() {
            cx.new_member_id(request)
        } else {
            request.member.clone()
        };
        if request.member.is_empty() && request.instance.is_none() && request.takes_member_id {
            return Ok(Joined::refused(&id, GroupError::MemberIdRequired));
        }
        match old {
            Some(old) if request.member.is_empty() => self.replace(&old, &id, cx),
            Some(old) if old != id => return Err(GroupError::FencedInstance),
            None if request.instance.is_some() && !request.member.is_empty() => {
                return Err(GroupError::UnknownMember);
            }
            Some(_) | None => {}
        }
        let owned = cx.topics.identified(&subscription.owned);
        let member = ClassicMember::new(id.clone(), request.clone());
        let profile = profile_of(&member, subscription);
        let all_topics = crate::topics::TopicFilter::default();
        self.subscribe(&id, profile, None, &all_topics, cx);
        self.update_target(cx);
        self.reconcile(&id, Some(&owned), true, cx);
        self.members.renew_session(&id, cx);
        self.members.start_step(&id, RebalanceStep::Sync, cx);
        let epoch = self.members.get(&id).map(|member| member.current.epoch);
        Ok(Joined {
            error: None,
            member: id,
            generation: epoch.unwrap_or_default(),
            protocol_type: Some(CONSUMER.into()),
            protocol: request.protocols.first().map(|(name, _)| name.clone()),
            // There is no group leader, because the coordinator computes the assignment.
            leader: "".into(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Parses the subscription, and checks that the classic members have a protocol in common.
    fn subscription_of(&self, request: &JoinRequest) -> Result<Subscription, GroupError> {
        let others = self.members.iter().filter(|(id, _)| **id != request.member);
        let others: Vec<&Classic> = others
            .filter_map(|(_, member)| member.profile.classic.as_ref())
            .collect();
        let supports = |classic: &&Classic, name: &Arc<str>| {
            classic.protocols.iter().any(|(it, _)| it == name)
        };
        let mut names = request.protocols.iter().map(|(name, _)| name);
        let fits = names.any(|name| others.iter().all(|other| supports(other, name)));
        let metadata = request.protocols.first().map(|(_, metadata)| metadata);
        let subscription = metadata.and_then(|metadata| Subscription::read(metadata));
        let is_consumer = &*request.protocol_type == CONSUMER;
        subscription
            .filter(|_| fits && is_consumer)
            .ok_or(GroupError::InconsistentProtocol)
    }

    /// Handles SyncGroup: returns the member's assignment in the classic encoding.
    pub fn sync(
        &mut self,
        request: &SyncRequest,
        cx: &mut Context<'_>,
    ) -> Result<Synced, GroupError> {
        let id = &request.member.member;
        let (member, classic) = self.classic_member(&request.member)?;
        let first = classic.protocols.first();
        let is_other = |named: &Option<Arc<str>>, expected: Option<&str>| {
            named.is_some() && named.as_deref() != expected
        };
        if is_other(&request.protocol_type, Some(CONSUMER))
            || is_other(&request.protocol, first.map(|(name, _)| &**name))
        {
            return Err(GroupError::InconsistentProtocol);
        }
        // A member that must revoke partitions needs its assignment before it rejoins.
        let lags = self.epoch.epoch > member.current.epoch;
        if lags && member.current.progress != MemberState::Unrevoked {
            self.members.start_step(id, RebalanceStep::Join, cx);
            return Err(GroupError::RebalanceInProgress);
        }
        let synced = Synced {
            error: None,
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment: classic.assignment(&member.current.assigned, cx.topics),
        };
        self.members.finish_step(id, cx);
        self.members.renew_session(id, cx);
        Ok(synced)
    }

    /// Handles a classic Heartbeat. Returns REBALANCE_IN_PROGRESS if the member must rejoin.
    pub fn heartbeat(
        &mut self,
        request: &MemberRef,
        cx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        let (member, _) = self.classic_member(request)?;
        let current = &member.current;
        let is_free = |partition| self.is_free_for(&request.member, partition);
        let must_rejoin = current.epoch < self.epoch.epoch
            || match current.progress {
                MemberState::Stable => false,
                MemberState::Unrevoked => true,
                MemberState::Unreleased => each_partition(&member.target).all(is_free),
            };
        self.members.renew_session(&request.member, cx);
        if must_rejoin {
            self.members
                .start_step(&request.member, RebalanceStep::Join, cx);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Looks up the sender of a classic request and validates its generation.
    fn classic_member(&self, request: &MemberRef) -> Result<(&Member, &Classic), GroupError> {
        let member = self
            .members
            .sender(&request.member, request.instance.as_ref())?;
        let classic = member.profile.classic.as_ref();
        let classic = classic.ok_or(GroupError::UnknownMember)?;
        if member.current.epoch == request.generation {
            Ok((member, classic))
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Handles LeaveGroup from a classic member, or from an admin client for members of either
    /// protocol.
    pub fn leave(
        &mut self,
        leavers: &[Leaver],
        cx: &mut Context<'_>,
    ) -> Vec<Result<(), GroupError>> {
        let mut removed: Vec<MemberId> = Vec::new();
        let results = leavers.iter().map(|leaver| {
            let id = self.leaver(leaver)?;
            if !removed.contains(&id) {
                removed.push(id);
            }
            Ok(())
        });
        let results = results.collect();
        self.remove_members(&removed, Cause::Left, cx);
        results
    }

    fn leaver(&self, leaver: &Leaver) -> Result<MemberId, GroupError> {
        let id = match &leaver.instance {
            Some(instance) => self.members.instance(instance),
            None => Some(&leaver.member),
        };
        let id = id.ok_or(GroupError::UnknownMember)?;
        // An admin client can remove a static member by its instance id alone.
        if leaver.instance.is_some() && leaver.member.is_empty() {
            return Ok(id.clone());
        }
        if *id != leaver.member {
            return Err(GroupError::FencedInstance);
        }
        let member = self.members.get(id);
        member.map(|_| id.clone()).ok_or(GroupError::UnknownMember)
    }
}

impl Classic {
    /// Encodes a `ConsumerProtocolAssignment` in the version of the member's subscription.
    pub fn assignment(&self, assigned: &Partitions, topics: &Topics) -> Bytes {
        let subscription = self.protocols.first();
        let subscription = subscription.and_then(|(_, it)| Subscription::read(it));
        let version = subscription.map_or(0, |subscription| subscription.version);
        let named = topics.named(assigned).into_iter();
        let named = named.map(|(_, name, numbers)| (name, numbers)).collect();
        write_assignment(version, &named)
    }
}
