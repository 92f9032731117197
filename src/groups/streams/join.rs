//! Joining and leaving a streams group.

use std::sync::Arc;

use super::group::StreamsGroup;
use super::member::{Member, Profile};
use super::record::{GroupEpoch, StreamsRecord, TargetEpoch};
use super::request::{StreamsHeartbeat, StreamsHeartbeatResult};
use crate::context::Context;
use crate::error::GroupError;
use crate::member_assignment::STATIC_LEAVE_EPOCH;
use crate::member_timers::MemberKey;
use crate::rebalance_reason::{Cause, RebalanceReason};
use crate::request::{GroupId, MemberId};

/// The relation of a heartbeat's sender to the group.
pub(super) enum Membership {
    New,
    Known,
    /// A static member that rejoins, replacing the given member id.
    Replaces(MemberId),
}

impl StreamsGroup {
    pub(super) fn membership(&self, request: &StreamsHeartbeat) -> Result<Membership, GroupError> {
        let known = self
            .members
            .resolve(&request.member, request.instance.as_ref());
        let Some((known, member)) = known else {
            let joins = request.epoch == 0;
            return joins
                .then_some(Membership::New)
                .ok_or(GroupError::UnknownMember);
        };
        if request.epoch != 0 {
            return if *known == request.member {
                check_epoch(member, request).map(|()| Membership::Known)
            } else {
                Err(GroupError::FencedInstance)
            };
        }
        // A static member that has not left may still be running its tasks.
        match request.instance {
            Some(_) if member.current.epoch != STATIC_LEAVE_EPOCH => {
                Err(GroupError::UnreleasedInstance)
            }
            Some(_) => Ok(Membership::Replaces(known.clone())),
            None => Ok(Membership::Known),
        }
    }

    /// Transfers a static member's state and assignment to its new member id.
    pub(super) fn replace(
        &mut self,
        request: &StreamsHeartbeat,
        old: &MemberId,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(old).cloned() else {
            return;
        };
        let (group, id) = (&request.group, &request.member);
        let key = MemberKey { group, member: old };
        self.members.cancel_timers(key, cx);
        self.record_removal(group, old);
        self.record(
            group,
            StreamsRecord::Member(id.clone(), Some(member.profile)),
        );
        self.record(
            group,
            StreamsRecord::Target(id.clone(), Some(member.target)),
        );
        self.record(
            group,
            StreamsRecord::Current(id.clone(), Some(member.current.after_static_rejoin())),
        );
    }

    pub(super) fn leave(
        &mut self,
        request: &StreamsHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        let member = self
            .members
            .sender(&request.member, request.instance.as_ref())?;
        let away = member.current.clone().after_static_leave();
        if request.shuts_down {
            self.shut_down_by
                .get_or_insert_with(|| request.member.clone());
        }
        if request.epoch == STATIC_LEAVE_EPOCH {
            // The static member keeps its tasks until its session expires.
            self.record(
                &request.group,
                StreamsRecord::Current(request.member.clone(), Some(away)),
            );
            self.watch_revocation(&request.group, &request.member, cx);
        } else {
            self.remove_member(&request.group, &request.member, Cause::Left, cx);
        }
        Ok(StreamsHeartbeatResult {
            member: request.member.clone(),
            epoch: request.epoch,
            interval_ms: 0,
            offsets_interval_ms: 0,
            acceptable_lag: 0,
            status: Vec::new(),
            assigned: None,
            endpoints_epoch: 0,
            endpoints: None,
            missing: Vec::new(),
        })
    }

    /// Removes a member and bumps the group epoch, so that its tasks are reassigned.
    pub fn remove_member(
        &mut self,
        group: &GroupId,
        id: &MemberId,
        cause: Cause,
        cx: &mut Context<'_>,
    ) {
        let identity = self.members.identity(id);
        self.members
            .cancel_timers(MemberKey { group, member: id }, cx);
        self.record_removal(group, id);
        let epoch = self.epoch.epoch.saturating_add(1);
        self.record(
            group,
            StreamsRecord::Group(Some(GroupEpoch {
                epoch,
                ..self.epoch
            })),
        );
        if self.members.is_empty() {
            // An empty group needs no assignment. Timestamp 0 exempts the next member from the
            // assignment interval.
            let target = TargetEpoch { epoch, at: 0 };
            self.record(group, StreamsRecord::TargetEpoch(Some(target)));
            self.reason = None;
        } else {
            RebalanceReason::add(&mut self.reason, identity, cause, cx.now.ticks);
        }
    }
}

fn check_epoch(member: &Member, request: &StreamsHeartbeat) -> Result<(), GroupError> {
    member.current.check_epoch(request.epoch, || {
        let owned = request.owned.as_ref().filter(|_| !request.owns_warmups);
        owned.is_some_and(|owned| member.current.assigned.includes(owned))
    })
}

/// Merges a heartbeat into the member's metadata. Omitted fields keep their values.
pub(super) fn updated_profile(before: Profile, request: &StreamsHeartbeat) -> Profile {
    let topology = request.topology.as_ref();
    Profile {
        instance: request.instance.clone().or(before.instance),
        rack: request.rack.clone().or(before.rack),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            ms => ms,
        },
        topology_epoch: topology.map_or(before.topology_epoch, |it| it.epoch),
        process: request.process.clone().unwrap_or(before.process),
        endpoint: match request.epoch {
            0 => request.endpoint.clone(),
            _ => request.endpoint.clone().or(before.endpoint),
        },
        tags: request.tags.clone().unwrap_or(before.tags),
    }
}

/// Returns true if a change of member metadata requires a new target assignment.
pub(super) fn affects_assignment(before: &Arc<Profile>, now: &Profile) -> bool {
    match now.instance {
        Some(_) => !before.is_alike(now),
        None => **before != *now,
    }
}
