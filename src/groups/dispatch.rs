//! Dispatches a request to the handler for its group's type.

use super::consumer::ConsumerGroup;
use super::context::{Context, OnWritten};
use super::error::GroupError;
use super::group::Group;
use super::offsets::fetched;
use super::records::{Change, GroupRecord};
use super::request::{Caller, GroupRequest, GroupResponse};
use super::state::State;
use super::streams::StreamsGroup;

impl Group {
    /// Handles a request. `is_new` says that the group was created for it.
    pub fn handle(
        &mut self,
        caller: Caller,
        request: GroupRequest,
        is_new: bool,
        cx: &mut Context<'_>,
    ) {
        use GroupRequest::*;
        if matches!(request, Join(_)) {
            self.drop_if_empty::<ConsumerGroup>(cx);
            self.drop_if_empty::<StreamsGroup>(cx);
        }
        let is_consumer = self.consumer.is_some() && self.state != State::Dead;
        let is_streams = self.streams.is_some();
        match request {
            Join(_) if is_streams => cx.refuse_join(caller, "", GroupError::InconsistentProtocol),
            Sync(_) | Heartbeat(_) | Leave { .. } if is_streams => {
                cx.respond(caller, request.refused(GroupError::UnknownMember));
            }
            Beat(_) if is_streams => cx.respond(caller, request.refused(GroupError::OtherKind)),
            Join(_) | Sync(_) | Heartbeat(_) | Leave { .. } if is_consumer => {
                self.handle_classic_member(caller, &request, cx);
            }
            Join(request) => {
                self.join(caller, *request, cx);
                if is_new && !self.is_unused() && self.unwritten == 0 {
                    // Persist the new group, so that it is visible and survives a restart.
                    let (group, value) = (self.id.clone(), Some(GroupRecord::default().encode()));
                    self.stage(vec![Change::Group { group, value }], OnWritten::Nothing, cx);
                }
            }
            Sync(request) => self.sync(caller, *request, cx),
            Heartbeat(request) => self.heartbeat(caller, &request, cx),
            Leave { members, .. } => self.leave(caller, &members, cx),
            Beat(request) => self.consumer_heartbeat(caller, &request, cx),
            StreamsBeat(request) => self.streams_heartbeat(caller, &request, cx),
            Commit(request) => self.commit(caller, request, cx),
            Fetch { places, member, .. } => {
                let may_fetch = self.check_fetch(member.as_ref());
                let found = may_fetch.map(|()| self.fetch(places, cx.topics));
                cx.respond(caller, GroupResponse::Fetched(found));
            }
            Describe { .. } => cx.respond(caller, GroupResponse::Described(self.described())),
            DescribeConsumers { .. } => {
                let described = GroupResponse::DescribedConsumers(self.described_consumers(cx));
                cx.respond_after(self.last_write, caller, described);
            }
            DescribeStreams { .. } => {
                let described = GroupResponse::DescribedStreams(self.described_streams(cx));
                cx.respond_after(self.last_write, caller, described);
            }
            Delete { .. } => self.delete(Some(caller), cx),
            DeleteOffsets { places, .. } => self.delete_offsets(caller, places, cx),
            // `Groups::handle` answers these.
            List { .. } | Claim { .. } | Release { .. } => {}
        }
    }
}

/// Returns true for the first request of a member, and for a standalone consumer's commit.
pub fn creates_group(request: &GroupRequest) -> bool {
    match request {
        GroupRequest::Join(request) => request.member.is_empty(),
        GroupRequest::Beat(request) => request.epoch == 0,
        GroupRequest::StreamsBeat(request) => request.epoch == 0,
        GroupRequest::Commit(request) => request.member.generation < 0,
        _ => false,
    }
}

/// Builds the response for a group that does not exist.
pub fn unknown_group_response(request: GroupRequest) -> GroupResponse {
    match request {
        GroupRequest::Leave { members, .. } => {
            GroupResponse::Left(Ok(vec![Err(GroupError::UnknownMember); members.len()]))
        }
        GroupRequest::Fetch { places, .. } => {
            let partitions = places.into_iter().flatten();
            GroupResponse::Fetched(Ok(partitions.map(|it| fetched(it, None)).collect()))
        }
        GroupRequest::Join(_) | GroupRequest::Sync(_) | GroupRequest::Heartbeat(_) => {
            request.refused(GroupError::UnknownMember)
        }
        _ => request.refused(GroupError::GroupNotFound),
    }
}
