//! DescribeGroups 0-6, ListGroups 0-5, DeleteGroups 0-3.

use std::sync::Arc;

use crate::api::fields::{Encoded, owned, text};
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_groups::request::{self, DescribedMember};
use thalweg_groups::{GroupError, GroupRequest, GroupResponse, OFFSETS_TOPIC};
use thalweg_wire::messages::delete_groups_response::DeletableGroupResult;
use thalweg_wire::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use thalweg_wire::messages::list_groups_response::ListedGroup;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, ReplyTo, StrBytes, reply};

use super::{Described, ReplyKind, code, code_of, describe_error};

/// From this version on an unknown group is an error, with a message. Before, it is reported as a
/// dead group.
const NOT_FOUND_SINCE: i16 = 6;

/// The results of deleting the share groups of a DeleteGroups request.
#[derive(Debug, Default)]
pub(in crate::api) struct Deleted {
    pub removed: Vec<Arc<str>>,
    pub failed: Vec<DeletableGroupResult>,
}

impl Shard {
    /// Sends ListGroups to every shard that leads a partition of `__consumer_offsets`.
    pub(in crate::api) fn list_groups(
        &mut self,
        context: RequestContext,
        request: ListGroupsRequest,
        shares: Vec<ListedGroup>,
    ) {
        let strings = |filter: &[StrBytes]| filter.iter().map(|one| one.to_string()).collect();
        let request = GroupRequest::List {
            states: strings(&request.states_filter),
            types: strings(&request.types_filter),
        };
        let homes = self.view().coordinator_shards(OFFSETS_TOPIC).into_iter();
        let requests = homes.map(|target| (request.clone(), Ok(target))).collect();
        self.send_group_requests(context, ReplyKind::List(shares), requests);
    }

    pub(in crate::api) fn delete_groups(
        &mut self,
        context: RequestContext,
        request: DeleteGroupsRequest,
        shares: Deleted,
    ) {
        let names = request.groups_names.iter();
        let mut groups: Vec<Arc<str>> = names.map(|group| owned(&group.0)).collect();
        let requests = groups
            .iter()
            .cloned()
            .map(|group| GroupRequest::Delete { group });
        let released = shares.removed.iter().cloned();
        let released = released.map(|group| GroupRequest::Release { group });
        let requests = requests.chain(released).collect();
        groups.extend(shares.removed);
        self.route_group_requests(context, ReplyKind::Delete(groups, shares.failed), requests);
    }

    pub(crate) fn describe_groups(
        &mut self,
        context: RequestContext,
        request: DescribeGroupsRequest,
    ) {
        let groups = request.groups.iter().map(|group| &group.0);
        let described = Described::new(groups, request.include_authorized_operations);
        let requests = described.requests(|group| GroupRequest::Describe { group });
        self.route_group_requests(context, ReplyKind::Describe(described), requests);
    }
}

pub(super) fn describe_reply(
    to: ReplyTo,
    described: Described,
    responses: impl Iterator<Item = GroupResponse>,
) -> Encoded {
    let Described { groups, operations } = described;
    let groups = groups.iter().zip(responses).map(|(id, response)| {
        let entry = DescribedGroup::default().with_group_id(text(id).into());
        match response {
            GroupResponse::Described(Ok(group)) => {
                described_group(entry, group).with_authorized_operations(operations)
            }
            GroupResponse::Described(Err(error)) => failed(entry, error, to.version),
            _ => failed(entry, GroupError::NotAvailable, to.version),
        }
    });
    let response = DescribeGroupsResponse::default().with_groups(groups.collect());
    reply::encode(to, &response)
}

fn described_group(entry: DescribedGroup, group: request::Described) -> DescribedGroup {
    let optional = |name: &Option<Arc<str>>| name.as_deref().map_or_else(StrBytes::default, text);
    let member = |member: DescribedMember| {
        DescribedGroupMember::default()
            .with_member_id(text(&member.member))
            .with_group_instance_id(member.instance.as_deref().map(text))
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.client_host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment)
    };
    entry
        .with_group_state(StrBytes::from_static_str(group.state))
        .with_protocol_type(optional(&group.protocol_type))
        .with_protocol_data(optional(&group.protocol))
        .with_members(group.members.into_iter().map(member).collect())
}

fn failed(mut entry: DescribedGroup, error: GroupError, version: i16) -> DescribedGroup {
    if matches!(error, GroupError::GroupNotFound | GroupError::OtherKind) {
        entry.group_state = StrBytes::from_static_str("Dead");
        if version < NOT_FOUND_SINCE {
            return entry;
        }
    }
    let message = describe_error(&entry.group_id, "classic", error);
    entry
        .with_error_code(code(error))
        .with_error_message((version >= NOT_FOUND_SINCE).then_some(message))
}

pub(super) fn list_reply(
    to: ReplyTo,
    shares: Vec<ListedGroup>,
    responses: impl Iterator<Item = GroupResponse>,
) -> Encoded {
    let mut response = ListGroupsResponse::default().with_groups(shares);
    for outcome in responses {
        match outcome {
            GroupResponse::Listed(Ok(groups)) => {
                let entry = groups.into_iter().map(|group| {
                    let kind = group.protocol_type.as_deref();
                    ListedGroup::default()
                        .with_group_id(text(&group.group).into())
                        .with_protocol_type(kind.map_or_else(StrBytes::default, text))
                        .with_group_state(StrBytes::from_static_str(group.state))
                        .with_group_type(StrBytes::from_static_str(group.kind))
                });
                response.groups.extend(entry);
            }
            GroupResponse::Listed(Err(error)) => response.error_code = code(error),
            _ => response.error_code = code(GroupError::NotAvailable),
        }
    }
    if response.error_code != ErrorCode::None.code() {
        response.groups.clear();
    }
    reply::encode(to, &response)
}

pub(super) fn delete_reply(
    to: ReplyTo,
    groups: Vec<Arc<str>>,
    shares: Vec<DeletableGroupResult>,
    responses: impl Iterator<Item = GroupResponse>,
) -> Encoded {
    let results = groups.iter().zip(responses).map(|(id, response)| {
        let result = match response {
            GroupResponse::Deleted(result) => result,
            _ => Err(GroupError::NotAvailable),
        };
        DeletableGroupResult::default()
            .with_group_id(text(id).into())
            .with_error_code(code_of(&result))
    });
    let response = DeleteGroupsResponse::default().with_results(results.chain(shares).collect());
    reply::encode(to, &response)
}
