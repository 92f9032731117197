//! The share group step of ListGroups and DeleteGroups. Share coordinators are queried first, and
//! their results are passed on with the request to the group coordinators.

use crate::api::error::ApiError;
use crate::api::groups::describe::Deleted;
use crate::machine::Shard;
use crate::message::{PartIndex, RequestContext};
use thalweg_shares::{SHARES_TOPIC, ShareError, ShareRequest, ShareResponse};
use thalweg_wire::messages::delete_groups_response::DeletableGroupResult;
use thalweg_wire::messages::list_groups_response::ListedGroup;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes, reply};

use super::groups::ReplyKind;
use super::text;

/// The group type and protocol type of share groups.
const SHARE: &str = "share";

impl Shard {
    /// Handles ListGroups, starting with every shard that coordinates share groups.
    pub(in crate::api) fn list_all_groups(
        &mut self,
        context: RequestContext,
        request: ListGroupsRequest,
    ) {
        let homes = self.coordinator_shards(SHARES_TOPIC);
        let opened = self.open_share_call(context, ReplyKind::List(request), homes.len());
        for (index, target) in homes.into_iter().enumerate() {
            self.send_to_share_coordinator(
                (opened, PartIndex(index as u32)),
                target,
                ShareRequest::List,
            );
        }
    }

    /// Filters the listed share groups, then continues with the other group types.
    pub(super) fn share_groups_listed(
        &mut self,
        context: RequestContext,
        request: ListGroupsRequest,
        responses: impl Iterator<Item = ShareResponse>,
    ) {
        let passes = |filter: &[StrBytes], name: &str| {
            filter.is_empty() || filter.iter().any(|one| one.eq_ignore_ascii_case(name))
        };
        let mut entries = Vec::new();
        for response in responses {
            let listed = match response {
                ShareResponse::Listed(listed) => listed,
                _ => Err(ShareError::NotAvailable),
            };
            let groups = match listed {
                Ok(groups) => groups,
                Err(error) => {
                    let code = ApiError::from(error).code.code();
                    let response = ListGroupsResponse::default().with_error_code(code);
                    let frame = reply::encode(context.to, &response);
                    return self.send_reply(context, frame.map(|frame| vec![frame]));
                }
            };
            let type_matches = passes(&request.types_filter, SHARE);
            let groups = groups.into_iter();
            let groups = groups
                .filter(|group| type_matches && passes(&request.states_filter, group.state.name()));
            entries.extend(groups.map(|group| {
                ListedGroup::default()
                    .with_group_id(GroupId(text(&group.group)))
                    .with_protocol_type(StrBytes::from_static_str(SHARE))
                    .with_group_state(StrBytes::from_static_str(group.state.name()))
                    .with_group_type(StrBytes::from_static_str(SHARE))
            }));
        }
        self.list_groups(context, request, entries);
    }

    pub(in crate::api) fn delete_all_groups(
        &mut self,
        context: RequestContext,
        request: DeleteGroupsRequest,
    ) {
        let known = self.metadata.known();
        if known.is_none_or(|known| known.topic(SHARES_TOPIC).is_none()) {
            return self.delete_groups(context, request, Deleted::default());
        }
        let groups = request.groups_names.iter();
        let requests = groups.map(|group| ShareRequest::Delete {
            group: group.as_str().into(),
            topics: None,
        });
        let requests = requests.collect();
        self.route_share_requests(context, ReplyKind::DeleteGroups(request), requests);
    }

    /// Collects the deletion results, and passes ids that are not share groups to the group
    /// coordinators.
    pub(super) fn share_groups_deleted(
        &mut self,
        context: RequestContext,
        mut request: DeleteGroupsRequest,
        responses: impl Iterator<Item = ShareResponse>,
    ) {
        let mut deleted = Deleted::default();
        let mut others = Vec::new();
        for (group, response) in request.groups_names.into_iter().zip(responses) {
            let code = match response {
                ShareResponse::Done(Err(
                    ShareError::GroupNotFound | ShareError::InvalidGroupId,
                )) => {
                    others.push(group);
                    continue;
                }
                ShareResponse::Done(Ok(())) => {
                    deleted.removed.push(group.as_str().into());
                    continue;
                }
                ShareResponse::Done(Err(error)) => ApiError::from(error).code,
                _ => ErrorCode::CoordinatorNotAvailable,
            };
            let result = DeletableGroupResult::default().with_group_id(group);
            deleted.failed.push(result.with_error_code(code.code()));
        }
        request.groups_names = others;
        self.delete_groups(context, request, deleted);
    }
}
