//! Group APIs. A request is routed to the shards that coordinate its groups, and completes when all
//! have responded.
//!
//! Each file converts wire requests to those of the `groups` module, and the results back.

pub mod call;
pub(in crate::api) mod describe;
pub mod find_coordinator;
pub mod offset_fetch;
pub mod offsets;

mod consumer_groups;
mod members;
mod streams_groups;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::fields::{group_operations, owned};
use crate::api::groups::call::CoordinatorCall;
use crate::machine::Shard;
use crate::message::{Message, RequestContext, RequestId};
use crate::metadata::MetadataCopy;
use thalweg_base::{Quoted, ShardId};
use thalweg_cluster::Uuid;
use thalweg_groups::{GroupError, GroupRequest, GroupResponse, OFFSETS_TOPIC};
use thalweg_wire::messages::delete_groups_response::DeletableGroupResult;
use thalweg_wire::messages::list_groups_response::ListedGroup;
use thalweg_wire::{ErrorCode, StrBytes};

/// A group request that is waiting for coordinator responses.
pub type GroupCall = CoordinatorCall<ReplyKind, GroupResponse>;

/// The coordinator of a group: a shard, and its partition of `__consumer_offsets`.
pub(crate) type Target = Result<(ShardId, u32), GroupError>;

/// The groups to describe, and the `authorized_operations` of those that are found.
#[derive(Debug)]
pub struct Described {
    groups: Vec<Arc<str>>,
    operations: i32,
}

impl Described {
    /// Deduplicates the group ids, since repeating a large group could exhaust memory.
    fn new<'a>(groups: impl Iterator<Item = &'a StrBytes>, operations: bool) -> Self {
        let mut names = BTreeSet::new();
        let groups = groups.map(owned);
        let groups = groups.filter(|name| names.insert(name.clone())).collect();
        let operations = group_operations(operations);
        Self { groups, operations }
    }

    fn requests(&self, request: fn(Arc<str>) -> GroupRequest) -> Vec<GroupRequest> {
        self.groups.iter().cloned().map(request).collect()
    }
}

/// The type of response to build, with the request fields that it echoes.
#[derive(Debug)]
pub enum ReplyKind {
    Join,
    Sync,
    Heartbeat,
    ConsumerHeartbeat,
    DescribeConsumers(Described),
    StreamsHeartbeat,
    /// StreamsGroupDescribe, and whether it asks for the descriptions of the topologies.
    DescribeStreams(Described, bool),
    Leave(members::Leavers),
    Commit(offsets::CheckedTopics),
    CommitInTransaction(offsets::CheckedTopics),
    Fetch(Vec<offset_fetch::GroupFetch>),
    Describe(Described),
    /// ListGroups, with the share groups already listed.
    List(Vec<ListedGroup>),
    /// DeleteGroups, with the group ids and the share group deletions that failed.
    Delete(Vec<Arc<str>>, Vec<DeletableGroupResult>),
    DeleteOffsets(offsets::CheckedTopics),
}

impl GroupCall {
    /// Returns true if the request waits for other members, which may take minutes.
    pub fn waits(&self) -> bool {
        matches!(self.kind, ReplyKind::Join | ReplyKind::Sync)
    }
}

impl Shard {
    /// Sends each request to the coordinator of its group.
    fn route_group_requests(
        &mut self,
        context: RequestContext,
        kind: ReplyKind,
        requests: Vec<GroupRequest>,
    ) {
        let targets = requests.iter().map(|request| {
            let group = request.group().map_or("", |group| group);
            // Report validation errors even if there is no coordinator yet.
            let target = self.view().local_coordinator(OFFSETS_TOPIC, group);
            target.or_else(|error| self.config.groups.check(request).and(Err(error)))
        });
        let targets: Vec<_> = targets.collect();
        let shards = targets.iter().flatten().map(|(shard, _)| *shard);
        self.note_routed(context.connection, shards);
        self.send_group_requests(context, kind, requests.into_iter().zip(targets).collect());
    }

    fn send_group_requests(
        &mut self,
        context: RequestContext,
        kind: ReplyKind,
        requests: Vec<(GroupRequest, Target)>,
    ) {
        let (call, routable) = GroupCall::routed(context, kind, requests, GroupRequest::refused);
        if call.is_complete() {
            return self.finish_group_call(call);
        }
        let call = Call::Group(Box::new(call));
        let token = self.requests.calls.start(call, &mut self.turn);
        for (part_index, (shard, partition), request) in routable {
            let message = Message::Group {
                token,
                place: part_index,
                partition,
                topic_ids: committed_topic_ids(&self.metadata, &request),
                ask: Box::new(request),
            };
            self.turn.send(shard, message);
        }
    }

    /// Passes a request to this shard's coordinator. A commit fails with a retriable error if this
    /// shard does not know one of its topics: offsets are stored by topic name, so a commit after a
    /// deletion would be inherited by a recreated topic.
    pub(crate) fn on_group_request(
        &mut self,
        from: ShardId,
        id: RequestId,
        partition: u32,
        request: GroupRequest,
        topic_ids: &[Uuid],
    ) {
        let exists = |topic: &Uuid| self.metadata.find_topic("", *topic).is_ok();
        if !topic_ids.iter().all(exists) {
            let refusal = request.refused(GroupError::Loading);
            return crate::coordinator::groups::respond(from, id, refusal, &mut self.turn);
        }
        (self.coordinators.groups).on_request(from, id, partition, request, &mut self.turn);
    }

    /// Handles a coordinator's response, and replies to the client once all have arrived.
    pub(crate) fn on_group_response(&mut self, id: RequestId, response: GroupResponse) {
        let (token, part_index) = id;
        let call = match self.requests.calls.get_mut(token) {
            Some(Call::Group(call)) => call,
            Some(Call::ShareGroup(_)) => return self.on_share_id_claimed(token, response),
            _ => return,
        };
        call.record(part_index, response);
        if call.is_complete()
            && let Some(Call::Group(call)) = self.requests.calls.close(token)
        {
            self.finish_group_call(*call);
            self.after_brief_call();
        }
    }

    fn finish_group_call(&mut self, call: GroupCall) {
        let to = call.context.to;
        let mut responses = call.responses.into_iter().flatten();
        let frame = match call.kind {
            ReplyKind::Join => members::join_reply(to, responses.next()),
            ReplyKind::Sync => members::sync_reply(to, responses.next()),
            ReplyKind::Heartbeat => members::heartbeat_reply(to, responses.next()),
            ReplyKind::ConsumerHeartbeat => consumer_groups::heartbeat_reply(to, responses.next()),
            ReplyKind::DescribeConsumers(groups) => {
                consumer_groups::describe_reply(to, groups, responses)
            }
            ReplyKind::StreamsHeartbeat => {
                let mut responses = responses.map(|it| self.with_internal_topics(call.context, it));
                streams_groups::heartbeat_reply(to, responses.next())
            }
            ReplyKind::DescribeStreams(groups, with_description) => {
                streams_groups::describe_reply(to, groups, with_description, responses)
            }
            ReplyKind::Leave(leavers) => members::leave_reply(to, leavers, responses.next()),
            ReplyKind::Commit(checked) => offsets::commit_reply(to, checked, responses.next()),
            ReplyKind::CommitInTransaction(checked) => {
                offsets::txn_commit_reply(call.context, checked, responses.next())
            }
            ReplyKind::Fetch(groups) => {
                let has_ids = offsets::has_topic_ids(call.context);
                let ids_from = self.metadata.image().filter(|_| has_ids);
                offset_fetch::fetch_reply(to, ids_from, groups, responses)
            }
            ReplyKind::Describe(groups) => describe::describe_reply(to, groups, responses),
            ReplyKind::List(shares) => describe::list_reply(to, shares, responses),
            ReplyKind::Delete(groups, shares) => {
                describe::delete_reply(to, groups, shares, responses)
            }
            ReplyKind::DeleteOffsets(checked) => {
                offsets::delete_reply(to, checked, responses.next())
            }
        };
        self.send_frame(call.context, frame);
    }
}

/// Returns the ids of the topics for which a request commits offsets.
fn committed_topic_ids(metadata: &MetadataCopy, request: &GroupRequest) -> Box<[Uuid]> {
    let (GroupRequest::Commit(commit), Some(image)) = (request, metadata.image()) else {
        return Box::default();
    };
    let topics = (commit.offsets).chunk_by(|one, next| one.place.0 == next.place.0);
    let topics = topics.filter_map(|offsets| image.topic(&offsets[0].place.0));
    topics.map(|topic| topic.id).collect()
}

fn code(error: GroupError) -> i16 {
    ApiError::from(error).code.code()
}

fn code_of<T>(result: &Result<T, GroupError>) -> i16 {
    result
        .as_ref()
        .err()
        .map_or(ErrorCode::None.code(), |error| code(*error))
}

/// Explains why a group of this `kind` cannot be described. The Java client shows the message.
fn describe_error(id: &str, kind: &str, error: GroupError) -> StrBytes {
    match error {
        GroupError::GroupNotFound => format!("Group {} not found.", Quoted(id)).into(),
        GroupError::OtherKind => format!("Group {} is not a {kind} group.", Quoted(id)).into(),
        other => StrBytes::from_static_str(other.message()),
    }
}
