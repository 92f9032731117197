//! JoinGroup 0-9, SyncGroup 0-5, Heartbeat 0-4, LeaveGroup 0-5.

use bytes::Bytes;

use crate::api::fields::{Encoded, owned, text};
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_groups::request::{
    JoinRequest, Joined, JoinedMember, Leaver, MemberRef, SyncRequest, Synced,
};
use thalweg_groups::{GroupError, GroupRequest, GroupResponse};
use thalweg_wire::messages::join_group_response::JoinGroupResponseMember;
use thalweg_wire::messages::leave_group_response::MemberResponse;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, ReplyTo, StrBytes, reply};

use super::{ReplyKind, code, code_of};

/// From this version on a new member must join again with the id that it was given (KIP-394).
const MEMBER_ID_SINCE: i16 = 4;
/// The first version in which an absent protocol name is null rather than empty.
const NULL_PROTOCOL_SINCE: i16 = 7;
/// From this version on the reply has `skip_assignment` (KIP-814).
const SKIP_SINCE: i16 = 9;
/// From this version on SyncGroup has protocol type and name (KIP-559).
const NAMED_PROTOCOL_SINCE: i16 = 5;
/// The first LeaveGroup version with a list of members.
const LEAVERS_SINCE: i16 = 3;

/// The member ids and instance ids of a LeaveGroup request.
pub(super) type Leavers = Vec<(StrBytes, Option<StrBytes>)>;

impl Shard {
    pub(in crate::api) fn sync_group(
        &mut self,
        context: RequestContext,
        request: SyncGroupRequest,
    ) {
        let unnamed = request.protocol_type.is_none() || request.protocol_name.is_none();
        if context.to.version >= NAMED_PROTOCOL_SINCE && unnamed {
            let refused = GroupResponse::Synced(Synced::refused(GroupError::InconsistentProtocol));
            let frame = sync_reply(context.to, Some(refused));
            return self.send_frame(context, frame);
        }
        let assignments = request.assignments.iter();
        let routed = SyncRequest {
            member: MemberRef {
                group: owned(&request.group_id.0),
                member: owned(&request.member_id),
                instance: request.group_instance_id.as_ref().map(owned),
                generation: request.generation_id,
            },
            protocol_type: request.protocol_type.as_ref().map(owned),
            protocol: request.protocol_name.as_ref().map(owned),
            assignments: assignments
                .map(|it| (owned(&it.member_id), Bytes::copy_from_slice(&it.assignment)))
                .collect(),
        };
        let routed = GroupRequest::Sync(Box::new(routed));
        self.route_group_requests(context, ReplyKind::Sync, vec![routed]);
    }

    pub(crate) fn join_group(
        &mut self,
        context: RequestContext,
        request: JoinGroupRequest,
        client_id: Option<StrBytes>,
    ) {
        let version = context.to.version;
        let rebalance_timeout_ms = match version {
            0 => request.session_timeout_ms,
            _ => request.rebalance_timeout_ms,
        };
        let protocols = request.protocols.iter();
        let routed = JoinRequest {
            group: owned(&request.group_id.0),
            member: owned(&request.member_id),
            instance: request.group_instance_id.as_ref().map(owned),
            client_id: owned(&client_id.unwrap_or_default()),
            client_host: self.clients.client_host(context.connection),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms,
            protocol_type: owned(&request.protocol_type),
            protocols: protocols
                .map(|entry| (owned(&entry.name), Bytes::copy_from_slice(&entry.metadata)))
                .collect(),
            takes_member_id: version >= MEMBER_ID_SINCE,
            skips_assignment: version >= SKIP_SINCE,
        };
        let routed = GroupRequest::Join(Box::new(routed));
        self.route_group_requests(context, ReplyKind::Join, vec![routed]);
    }

    pub(crate) fn heartbeat(&mut self, context: RequestContext, request: HeartbeatRequest) {
        let routed = MemberRef {
            group: owned(&request.group_id.0),
            member: owned(&request.member_id),
            instance: request.group_instance_id.as_ref().map(owned),
            generation: request.generation_id,
        };
        let routed = GroupRequest::Heartbeat(routed);
        self.route_group_requests(context, ReplyKind::Heartbeat, vec![routed]);
    }

    pub(crate) fn leave_group(&mut self, context: RequestContext, request: LeaveGroupRequest) {
        let leavers: Leavers = if context.to.version >= LEAVERS_SINCE {
            let members = request.members.into_iter();
            members
                .map(|one| (one.member_id, one.group_instance_id))
                .collect()
        } else {
            vec![(request.member_id, None)]
        };
        let members = leavers.iter().map(|(member, instance)| Leaver {
            member: owned(member),
            instance: instance.as_ref().map(owned),
        });
        let routed = GroupRequest::Leave {
            group: owned(&request.group_id.0),
            members: members.collect(),
        };
        self.route_group_requests(context, ReplyKind::Leave(leavers), vec![routed]);
    }
}

pub(super) fn join_reply(to: ReplyTo, response: Option<GroupResponse>) -> Encoded {
    let joined = match response {
        Some(GroupResponse::Joined(joined)) => *joined,
        _ => Joined::refused("", GroupError::NotAvailable),
    };
    let null = (to.version < NULL_PROTOCOL_SINCE).then(StrBytes::default);
    let member = |member: JoinedMember| {
        JoinGroupResponseMember::default()
            .with_member_id(text(&member.member))
            .with_group_instance_id(member.instance.as_deref().map(text))
            .with_metadata(member.metadata)
    };
    let response = JoinGroupResponse::default()
        .with_error_code(joined.error.map_or(ErrorCode::None.code(), code))
        .with_generation_id(joined.generation)
        .with_protocol_type(joined.protocol_type.as_deref().map(text))
        .with_protocol_name(joined.protocol.as_deref().map(text).or(null))
        .with_leader(text(&joined.leader))
        .with_skip_assignment(joined.skip_assignment && to.version >= SKIP_SINCE)
        .with_member_id(text(&joined.member))
        .with_members(joined.members.into_iter().map(member).collect());
    reply::encode(to, &response)
}

pub(super) fn sync_reply(to: ReplyTo, response: Option<GroupResponse>) -> Encoded {
    let synced = match response {
        Some(GroupResponse::Synced(synced)) => synced,
        _ => Synced::refused(GroupError::NotAvailable),
    };
    let response = SyncGroupResponse::default()
        .with_error_code(synced.error.map_or(ErrorCode::None.code(), code))
        .with_protocol_type(synced.protocol_type.as_deref().map(text))
        .with_protocol_name(synced.protocol.as_deref().map(text))
        .with_assignment(synced.assignment);
    reply::encode(to, &response)
}

pub(super) fn heartbeat_reply(to: ReplyTo, response: Option<GroupResponse>) -> Encoded {
    let result = match response {
        Some(GroupResponse::Heartbeat(result)) => result,
        _ => Err(GroupError::NotAvailable),
    };
    let response = HeartbeatResponse::default().with_error_code(code_of(&result));
    reply::encode(to, &response)
}

pub(super) fn leave_reply(
    to: ReplyTo,
    leavers: Leavers,
    response: Option<GroupResponse>,
) -> Encoded {
    let result = match response {
        Some(GroupResponse::Left(result)) => result,
        _ => Err(GroupError::NotAvailable),
    };
    let mut response = LeaveGroupResponse::default().with_error_code(code_of(&result));
    let results = result.unwrap_or_default();
    if to.version < LEAVERS_SINCE {
        if let Some(first) = results.first() {
            response.error_code = code_of(first);
        }
        return reply::encode(to, &response);
    }
    let members = leavers.into_iter().zip(results);
    let members = members.map(|((member, instance), result)| {
        MemberResponse::default()
            .with_member_id(member)
            .with_group_instance_id(instance)
            .with_error_code(code_of(&result))
    });
    reply::encode(to, &response.with_members(members.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_succeeds_while_its_coordinator_is_loading() {
        let to = ReplyTo {
            api: thalweg_wire::ApiKey::Heartbeat,
            version: 3,
            correlation_id: 1,
        };
        let request = GroupRequest::Heartbeat(MemberRef {
            group: "group".into(),
            member: "member".into(),
            instance: None,
            generation: 1,
        });
        let frame = |response| heartbeat_reply(to, Some(response)).unwrap();
        let success = frame(GroupResponse::Heartbeat(Ok(())));

        assert_eq!(frame(request.refused(GroupError::Loading)), success);
        assert_ne!(frame(request.refused(GroupError::NotCoordinator)), success);
    }
}
