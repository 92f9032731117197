//! Classic protocol members in a consumer group. JoinGroup drives reconciliation, SyncGroup returns
//! the assignment, and Heartbeat only signals when to rejoin.

use std::sync::Arc;

use bytes::Bytes;

use super::embedded::{Subscription, write_assignment};
use super::group::ConsumerGroup;
use super::member::{Classic, Member, Profile};
use crate::context::Context;
use crate::error::GroupError;
use crate::member_assignment::MemberState;
use crate::member_timers::RebalanceStep;
use crate::rebalance_reason::Cause;
use crate::request::{
    GroupId, JoinRequest, Joined, Leaver, MemberId, MemberRef, SyncRequest, Synced,
};
use crate::topics::{Partitions, Topics};

/// The protocol type of a consumer group.
pub const CONSUMER: &str = "consumer";

impl ConsumerGroup {
    /// Handles JoinGroup. On error, the group is unchanged.
    pub fn join(
        &mut self,
        request: &JoinRequest,
        cx: &mut Context<'_>,
    ) -> Result<Joined, GroupError> {
        self.check_capacity(&request.member, cx.config.consumer.members_max, cx)?;
        let subscription = self.subscription_of(request)?;
        let known = request
            .instance
            .as_ref()
            .and_then(|it| self.members.instance(it))
            .cloned();
        let id = if request.member.is_empty() {
            cx.new_member_id(request)
        } else {
            request.member.clone()
        };
        if request.member.is_empty() && request.instance.is_none() && request.takes_member_id {
            return Ok(Joined::refused(&id, GroupError::MemberIdRequired));
        }
        match known {
            Some(known) if request.member.is_empty() => {
                self.replace(&request.group, &known, &id, cx)
            }
            Some(known) if known != id => return Err(GroupError::FencedInstance),
            None if request.instance.is_some() && !request.member.is_empty() => {
                return Err(GroupError::UnknownMember);
            }
            Some(_) | None => {}
        }
        let owned = cx.topics.identified(&subscription.owned);
        let profile = profile_of(request, subscription);
        let all_topics = crate::topics::TopicFilter::default();
        self.subscribe(&request.group, &id, profile, (None, &all_topics), cx);
        self.update_target(&request.group, cx);
        self.reconcile(&request.group, &id, Some(&owned), cx);
        self.renew_session(&request.group, &id, cx);
        self.start_step(&request.group, &id, RebalanceStep::Sync, cx);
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
        let (group, id) = (&request.member.group, &request.member.member);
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
            self.start_step(group, id, RebalanceStep::Join, cx);
            return Err(GroupError::RebalanceInProgress);
        }
        let synced = Synced {
            error: None,
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment: classic.assignment(&member.current.assigned, cx.topics),
        };
        self.finish_step(group, id, cx);
        self.renew_session(group, id, cx);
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
        let is_target_free = || {
            let target = member.target.iter();
            let mut wanted = target
                .flat_map(|(topic, numbers)| numbers.iter().map(move |number| (*topic, *number)));
            wanted.all(|partition| {
                self.owners
                    .get(&partition)
                    .is_none_or(|it| *it == request.member)
            })
        };
        let must_rejoin = current.epoch < self.epoch.epoch
            || match current.progress {
                MemberState::Stable => false,
                MemberState::Unrevoked => true,
                MemberState::Unreleased => is_target_free(),
            };
        self.renew_session(&request.group, &request.member, cx);
        if must_rejoin {
            self.start_step(&request.group, &request.member, RebalanceStep::Join, cx);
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

    /// Handles LeaveGroup from members or an admin client.
    pub fn leave(
        &mut self,
        group: &GroupId,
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
        self.remove_members(group, &removed, Cause::Left, cx);
        results
    }

    fn leaver(&self, leaver: &Leaver) -> Result<MemberId, GroupError> {
        let id = match &leaver.instance {
            Some(instance) => self.members.instance(instance),
            None => Some(&leaver.member),
        };
        let id = id.ok_or(GroupError::UnknownMember)?;
        // An admin client can remove a static member of either protocol by instance id alone.
        if leaver.instance.is_some() && leaver.member.is_empty() {
            return Ok(id.clone());
        }
        if *id != leaver.member {
            return Err(GroupError::FencedInstance);
        }
        let member = self.members.get(id).filter(|member| member.is_classic());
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

fn profile_of(request: &JoinRequest, subscription: Subscription) -> Profile {
    Profile {
        instance: request.instance.clone(),
        rack: subscription.rack,
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: subscription.topics,
        pattern: None,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        assignor: None,
        classic: Some(Classic {
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
        }),
    }
}
