//! Joining and leaving a streams group.

use std::sync::Arc;

use super::group::StreamsGroup;
use super::member::{OwnedTasks, Profile};
use super::request::{StreamsHeartbeat, StreamsHeartbeatResult};
use crate::context::Context;
use crate::error::GroupError;
use crate::modern::ModernGroup;
use crate::modern::assignment::STATIC_LEAVE_EPOCH;
use crate::modern::members::Membership;
use crate::rebalance_reason::Cause;

impl StreamsGroup {
    pub(super) fn membership(&self, request: &StreamsHeartbeat) -> Result<Membership, GroupError> {
        let (id, instance) = (&request.member, request.instance.as_ref());
        let owned = request.owned.as_ref().filter(|_| !request.owns_warmups);
        let owns_subset = |assigned: &OwnedTasks| owned.is_some_and(|it| assigned.includes(it));
        self.members
            .membership(id, instance, request.epoch, owns_subset)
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
            self.record_current(&request.member, away);
            self.members.watch_revocation(&request.member, cx);
        } else {
            self.remove_member(&request.member, Cause::Left, cx);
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
