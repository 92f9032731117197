//! A consumer group member of the classic protocol: join, sync, heartbeat, commit and leave.
//!
//! The caller supplies the connection (`GroupCoordinator`) and the assignor, and decides when to
//! send heartbeats and commits.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::requests::{self, by_topic, topic_name};
use crate::responses::{self, commit_error};
use crate::{NEWEST, text};
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message;
use thalweg_wire::membership::{PartitionOf, RANGE};
use thalweg_wire::messages::join_group_request::JoinGroupRequestProtocol;
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use thalweg_wire::messages::{
    GroupId, JoinGroupRequest, LeaveGroupRequest, OffsetFetchRequest, SyncGroupRequest,
};

/// The session timeout. Kafka's default of 45 s is too long a wait when rerunning a command.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The latest versions used, which need no fields of KIP-345, KIP-559 or KIP-709.
const JOIN_VERSION: i16 = 4;
const SYNC_VERSION: i16 = 3;
const LEAVE_VERSION: i16 = 2;
const OFFSET_FETCH_VERSION: i16 = 7;

/// A subscription or an assignment in the consumer protocol's encoding, by member id.
pub type ByMember = BTreeMap<String, Bytes>;

/// A connection to one group's coordinator, which follows the coordinator when it moves.
pub trait GroupCoordinator {
    type Error;

    fn group_id(&self) -> GroupId;

    /// Sends `request` at `max_version` or lower. `code_of` returns a response's error code, which
    /// decides whether to retry.
    fn call<R: Message>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Self::Error>;

    /// Converts a non-zero `code` into an error. `api` names the request, `what` its purpose.
    fn check(code: i16, api: &'static str, what: &str) -> Result<(), Self::Error>;

    /// Like `check`, for an implementation whose errors name the connection's user.
    fn check_code(&self, code: i16, api: &'static str, what: &str) -> Result<(), Self::Error> {
        Self::check(code, api, what)
    }
}

/// Whether a member's assignment is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    Member,
    /// The group is rebalancing, and the member must rejoin.
    Rebalance,
}

/// The member id and generation that identify a group member to its coordinator.
#[derive(Clone, Debug)]
pub struct GroupMember {
    pub member_id: String,
    pub generation: i32,
}

impl GroupMember {
    /// Returns a member that has not joined. It may commit offsets for an empty group.
    pub fn nobody() -> Self {
        Self {
            member_id: String::new(),
            generation: -1,
        }
    }

    /// Sends JoinGroup. Returns the subscriptions to assign partitions to, which are empty unless
    /// this member leads the group, or `None` if the join must be repeated.
    pub fn join<C: GroupCoordinator>(
        &mut self,
        coordinator: &mut C,
        subscription: Bytes,
        rebalance_timeout: Duration,
    ) -> Result<Option<ByMember>, C::Error> {
        let range = JoinGroupRequestProtocol::default()
            .with_name(text(RANGE))
            .with_metadata(subscription);
        let request = JoinGroupRequest::default()
            .with_group_id(coordinator.group_id())
            .with_session_timeout_ms(SESSION_TIMEOUT.as_millis() as i32)
            .with_rebalance_timeout_ms(rebalance_timeout.as_millis() as i32)
            .with_member_id(text(&self.member_id))
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![range]);
        let reply = coordinator.call(&request, JOIN_VERSION, |it| it.error_code)?;
        if reply.error_code == ErrorCode::MemberIdRequired.code() {
            // Repeat with the assigned member id (KIP-394).
            self.member_id = reply.member_id.to_string();
            return Ok(None);
        }
        if self.must_rejoin(reply.error_code) {
            return Ok(None);
        }
        coordinator.check_code(reply.error_code, "JoinGroup", "joining the group")?;
        self.member_id = reply.member_id.to_string();
        self.generation = reply.generation_id;
        let is_leader = reply.leader == reply.member_id;
        let members = reply.members.into_iter().filter(|_| is_leader);
        let subscriptions = members.map(|it| (it.member_id.to_string(), it.metadata));
        Ok(Some(subscriptions.collect()))
    }

    /// Sends SyncGroup with the leader's `assignments`. Returns this member's assignment, or `None`
    /// if another rebalance has started.
    pub fn sync<C: GroupCoordinator>(
        &mut self,
        coordinator: &mut C,
        assignments: ByMember,
    ) -> Result<Option<Bytes>, C::Error> {
        let assignments = assignments.into_iter().map(|(member_id, assignment)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(&member_id))
                .with_assignment(assignment)
        });
        let request = SyncGroupRequest::default()
            .with_group_id(coordinator.group_id())
            .with_generation_id(self.generation)
            .with_member_id(text(&self.member_id))
            .with_assignments(assignments.collect());
        let reply = coordinator.call(&request, SYNC_VERSION, |it| it.error_code)?;
        if self.must_rejoin(reply.error_code) {
            return Ok(None);
        }
        coordinator.check_code(reply.error_code, "SyncGroup", "the group's assignment")?;
        Ok(Some(reply.assignment))
    }

    /// Sends one heartbeat.
    pub fn heartbeat<C: GroupCoordinator>(
        &mut self,
        coordinator: &mut C,
    ) -> Result<MemberStatus, C::Error> {
        let request = requests::heartbeat(coordinator.group_id(), self.generation, &self.member_id);
        let reply = coordinator.call(&request, NEWEST, |it| it.error_code)?;
        if self.must_rejoin(reply.error_code) {
            return Ok(MemberStatus::Rebalance);
        }
        coordinator.check_code(reply.error_code, "Heartbeat", "the group's heartbeat")?;
        Ok(MemberStatus::Member)
    }

    /// Commits `offsets`. If the status is `Rebalance`, they were not stored.
    pub fn commit<C: GroupCoordinator>(
        &mut self,
        coordinator: &mut C,
        offsets: impl IntoIterator<Item = (PartitionOf, i64)>,
    ) -> Result<MemberStatus, C::Error> {
        let code = self.send_commit(coordinator, offsets)?;
        if self.must_rejoin(code) {
            return Ok(MemberStatus::Rebalance);
        }
        coordinator.check_code(code, "OffsetCommit", "committing the group's offsets")?;
        Ok(MemberStatus::Member)
    }

    /// Sends OffsetCommit. Returns the first error code in the response, or 0.
    pub fn send_commit<C: GroupCoordinator>(
        &self,
        coordinator: &mut C,
        offsets: impl IntoIterator<Item = (PartitionOf, i64)>,
    ) -> Result<i16, C::Error> {
        let offsets = offsets.into_iter().map(|(at, offset)| (at, offset, ""));
        let request = requests::commit(coordinator.group_id(), offsets)
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(text(&self.member_id));
        let reply = coordinator.call(&request, NEWEST, commit_error)?;
        Ok(commit_error(&reply))
    }

    /// Leaves the group, if joined, so that the member's partitions are reassigned at once.
    pub fn leave(&mut self, coordinator: &mut impl GroupCoordinator) {
        if self.member_id.is_empty() {
            return;
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(coordinator.group_id())
            .with_member_id(text(&self.member_id));
        // If the request fails, the session expires instead.
        let _ = coordinator.call(&request, LEAVE_VERSION, |it| it.error_code);
        *self = Self::nobody();
    }

    /// Returns true if `code` requires a new join. Resets the member id if it is no longer valid.
    fn must_rejoin(&mut self, code: i16) -> bool {
        match ErrorCode::from_i16(code) {
            Some(ErrorCode::RebalanceInProgress) => true,
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                // Keep the generation: with -1, an empty group would accept a stale commit.
                self.member_id.clear();
                true
            }
            _ => false,
        }
    }
}

/// Fetches the group's committed offsets of the `wanted` partitions, or of all if `None`. Omits
/// partitions that have no offset.
pub fn committed<C: GroupCoordinator>(
    coordinator: &mut C,
    mut wanted: Option<Vec<PartitionOf>>,
) -> Result<BTreeMap<PartitionOf, i64>, C::Error> {
    wanted.iter_mut().for_each(|it| it.sort_unstable());
    let topic = |name: String, indexes| {
        let topic = OffsetFetchRequestTopic::default().with_name(topic_name(&name));
        topic.with_partition_indexes(indexes)
    };
    let request = OffsetFetchRequest::default()
        .with_group_id(coordinator.group_id())
        .with_topics(wanted.map(|wanted| by_topic(wanted, topic)));
    let reply = coordinator.call(&request, OFFSET_FETCH_VERSION, |it| it.error_code)?;
    let found = responses::committed(&reply);
    if let Err((code, topic)) = found {
        coordinator.check_code(code, "OffsetFetch", topic.unwrap_or("the group's offsets"))?;
    }
    let found = found.into_iter().flatten();
    Ok(found
        .map(|((topic, index), it)| ((topic.to_string(), index), it.offset))
        .collect())
}
