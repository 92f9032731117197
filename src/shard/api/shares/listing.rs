//! The share group step of ListGroups and DeleteGroups. Share coordinators are queried first, and
//! their results are passed on with the request to the group coordinators.

use crate::api::error::ApiError;
use crate::api::fields::text;
use crate::api::groups::describe::Deleted;
use crate::machine::Shard;
use crate::message::{PartIndex, RequestContext};
use thalweg_shares::{SHARES_TOPIC, ShareError, ShareRequest, ShareResponse};
use thalweg_wire::messages::delete_groups_response::DeletableGroupResult;
use thalweg_wire::messages::list_groups_response::ListedGroup;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes};

use super::groups::ReplyKind;

/// The group type and protocol type of share groups.
const SHARE: &str = "share";

impl Shard {
    /// Handles ListGroups, starting with every shard that coordinates share groups.
    pub(in crate::api) fn list_all_groups(
        &mut self,
        context: RequestContext,
        request: ListGroupsRequest,
    ) {
        let homes = self.view().coordinator_shards(SHARES_TOPIC);
        let opened = self.open_share_call(context, ReplyKind::List(request), homes.len());
        for (index, (shard, partition)) in homes.into_iter().enumerate() {
            let id = (opened, PartIndex(index as u32));
            self.send_to_share_coordinator(id, shard, partition, ShareRequest::List);
        }
    }

    pub(in crate::api) fn delete_all_groups(
        &mut self,
        context: RequestContext,
        request: DeleteGroupsRequest,
    ) {
        let image = self.metadata.image();
        if image.is_none_or(|it| it.topic(SHARES_TOPIC).is_none()) {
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
}

/// Returns the listed share groups that pass the request's filters.
pub(super) fn listed(
    request: &ListGroupsRequest,
    responses: impl Iterator<Item = ShareResponse>,
) -> Result<Vec<ListedGroup>, ShareError> {
    let passes = |filter: &[StrBytes], name: &str| {
        filter.is_empty() || filter.iter().any(|one| one.eq_ignore_ascii_case(name))
    };
    let mut entries = Vec::new();
    for response in responses {
        let ShareResponse::Listed(groups) = response else {
            return Err(ShareError::NotAvailable);
        };
        let type_matches = passes(&request.types_filter, SHARE);
        let groups = groups?.into_iter();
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
    Ok(entries)
}

/// Collects the deletion results. Leaves the ids that are not share groups in `request`.
pub(super) fn deleted(
    request: &mut DeleteGroupsRequest,
    responses: impl Iterator<Item = ShareResponse>,
) -> Deleted {
    let mut deleted = Deleted::default();
    let groups = std::mem::take(&mut request.groups_names);
    for (group, response) in groups.into_iter().zip(responses) {
        let code = match response {
            ShareResponse::Done(Err(ShareError::GroupNotFound | ShareError::InvalidGroupId)) => {
                request.groups_names.push(group);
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
    deleted
}
