//! A group member's requests to its coordinator, using the classic group protocol.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::admin::{Admin, LEADER_TIMEOUT, RETRY_BACKOFF, address_of, call};
use super::error::is_retriable_code;
use super::follow::{response_timeout, with_admin};
use super::route::{GlobalPartition, Numbering, Route};
use super::sender::{Job, connect_within, set_timeout};
use super::{LoadError, Plan};
use thalweg_wire::StrBytes;
use thalweg_wire::client;
use thalweg_wire::membership::{self, RANGE};
use thalweg_wire::messages::join_group_request::JoinGroupRequestProtocol;
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use thalweg_wire::messages::{
    DeleteGroupsRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest, TopicName,
};
use thalweg_wire::{ApiKey, ErrorCode};

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The response timeout for JoinGroup and SyncGroup, longer than a rebalance may take.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The request versions used: the latest without the fields of KIP-345, KIP-559 and KIP-709.
const JOIN_VERSION: i16 = 4;
const SYNC_VERSION: i16 = 2;
const HEARTBEAT_VERSION: i16 = 2;
const LEAVE_VERSION: i16 = 2;
const COMMIT_VERSION: i16 = 6;
const COMMITTED_VERSION: i16 = 5;

/// Whether a member's assignment is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    Member,
    /// The group is rebalancing, and the member must rejoin.
    Rebalance,
}

/// A member's assignment in one generation.
pub struct Joined {
    pub generation: i32,
    /// The number of members in this generation, as reported by the group leader.
    pub members: usize,
    pub partitions: Vec<GlobalPartition>,
}

/// A connection to the coordinator of one group, and our member id there.
pub struct Coordinator<'a> {
    plan: &'a Plan,
    route: &'a Route,
    group: String,
    /// The connection; `None` until the coordinator is found, and after it may have moved.
    stream: Option<TcpStream>,
    next_id: i32,
    member_id: String,
    generation: i32,
}

impl<'a> Coordinator<'a> {
    pub fn new(job: &Job<'a>, group: &str) -> Self {
        Self {
            plan: job.plan,
            route: job.route,
            group: group.to_string(),
            stream: None,
            next_id: 0,
            member_id: String::new(),
            generation: -1,
        }
    }

    /// Joins the next generation. Returns `None` if the join must be retried.
    pub fn join(&mut self) -> Result<Option<Joined>, LoadError> {
        let names: Vec<String> = (0..self.plan.topics)
            .map(|it| self.plan.topic_name(it))
            .collect();
        let topics: Vec<&str> = names.iter().map(String::as_str).collect();
        let range = JoinGroupRequestProtocol::default()
            .with_name(text(RANGE))
            .with_metadata(membership::subscription(&topics)?);
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(SESSION_TIMEOUT.as_millis() as i32)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT.as_millis() as i32)
            .with_member_id(text(&self.member_id))
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![range]);
        let reply = self.call(&request, JOIN_VERSION, |it| it.error_code)?;
        if reply.error_code == ErrorCode::MemberIdRequired as i16 {
            // Retry with the assigned member id (KIP-394).
            self.member_id = reply.member_id.to_string();
            return Ok(None);
        }
        if self.status("JoinGroup", reply.error_code)? == MemberStatus::Rebalance {
            return Ok(None);
        }
        self.member_id = reply.member_id.to_string();
        self.generation = reply.generation_id;
        let leads = reply.leader == reply.member_id;
        let mut members: Vec<String> = reply
            .members
            .iter()
            .map(|it| it.member_id.to_string())
            .collect();
        members.sort_unstable();
        self.sync(if leads { &members } else { &[] })
    }

    /// Sends SyncGroup, with assignments for `members` if leader, and returns this member's.
    fn sync(&mut self, members: &[String]) -> Result<Option<Joined>, LoadError> {
        let mut assignments = Vec::new();
        let user_data = Bytes::copy_from_slice(&(members.len() as u32).to_be_bytes());
        for (member, given) in members.iter().zip(assign(self.plan, members.len())) {
            let given = membership::assignment(&given, Some(user_data.clone()))?;
            let assignment = SyncGroupRequestAssignment::default().with_member_id(text(member));
            assignments.push(assignment.with_assignment(given));
        }
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(text(&self.member_id))
            .with_assignments(assignments);
        let reply = self.call(&request, SYNC_VERSION, |it| it.error_code)?;
        if self.status("SyncGroup", reply.error_code)? == MemberStatus::Rebalance {
            return Ok(None);
        }
        let assigned = membership::partitions_in(&reply.assignment)
            .ok_or(LoadError::Reply("a malformed assignment"))?;
        let user_data = membership::note_in(&reply.assignment).unwrap_or_default();
        let members = user_data
            .first_chunk::<4>()
            .map_or(0, |it| u32::from_be_bytes(*it));
        let numbering = Numbering::of(self.plan);
        let global = |(topic, partition): (String, i32)| {
            numbering.global(numbering.topic_named(topic.as_bytes()), partition as u32)
        };
        Ok(Some(Joined {
            generation: self.generation,
            members: members as usize,
            partitions: assigned.into_iter().map(global).collect(),
        }))
    }

    pub fn heartbeat(&mut self) -> Result<MemberStatus, LoadError> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(text(&self.member_id));
        let reply = self.call(&request, HEARTBEAT_VERSION, |it| it.error_code)?;
        self.status("Heartbeat", reply.error_code)
    }

    pub fn commit(
        &mut self,
        offsets: &[(GlobalPartition, i64)],
    ) -> Result<MemberStatus, LoadError> {
        let partition = |index, next| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(next)
        };
        let topics = self.by_topic(offsets).into_iter().map(|(name, offsets)| {
            let offsets = offsets
                .into_iter()
                .map(|(index, next)| partition(index, next));
            OffsetCommitRequestTopic::default()
                .with_name(name)
                .with_partitions(offsets.collect())
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(text(&self.member_id))
            .with_topics(topics.collect());
        let first_code = |reply: &thalweg_wire::messages::OffsetCommitResponse| {
            let codes = reply.topics.iter().flat_map(|it| &it.partitions);
            codes
                .map(|it| it.error_code)
                .find(|it| *it != 0)
                .unwrap_or(0)
        };
        let reply = self.call(&request, COMMIT_VERSION, first_code)?;
        self.status("OffsetCommit", first_code(&reply))
    }

    /// Fetches the committed offsets of `wanted`, omitting partitions that have none.
    pub fn committed(
        &mut self,
        wanted: &[GlobalPartition],
    ) -> Result<Vec<(GlobalPartition, i64)>, LoadError> {
        let wanted: Vec<(GlobalPartition, i64)> = wanted.iter().map(|it| (*it, 0)).collect();
        let topics = self.by_topic(&wanted).into_iter().map(|(name, offsets)| {
            OffsetFetchRequestTopic::default()
                .with_name(name)
                .with_partition_indexes(offsets.into_iter().map(|it| it.0).collect())
        });
        let request = OffsetFetchRequest::default()
            .with_group_id(self.group_id())
            .with_topics(Some(topics.collect()));
        let reply = self.call(&request, COMMITTED_VERSION, |it| it.error_code)?;
        check_code("OffsetFetch", reply.error_code)?;
        let numbering = Numbering::of(self.plan);
        let mut found = Vec::new();
        for topic in &reply.topics {
            let index = numbering.topic_named(topic.name.0.as_bytes());
            for partition in &topic.partitions {
                check_code("OffsetFetch", partition.error_code)?;
                let at = numbering.global(index, partition.partition_index as u32);
                if partition.committed_offset >= 0 {
                    found.push((at, partition.committed_offset));
                }
            }
        }
        Ok(found)
    }

    /// Leaves the group, so that its partitions are reassigned at once.
    pub fn leave(&mut self) {
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(text(&self.member_id));
        // If the request fails, the session expires instead.
        let _ = self.call(&request, LEAVE_VERSION, |it| it.error_code);
        self.member_id.clear();
    }

    /// Maps an error code to the member's status. Resets the member id if it is no longer valid.
    fn status(&mut self, request: &'static str, code: i16) -> Result<MemberStatus, LoadError> {
        match ErrorCode::from_i16(code) {
            Some(ErrorCode::RebalanceInProgress) => Ok(MemberStatus::Rebalance),
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                self.member_id.clear();
                Ok(MemberStatus::Rebalance)
            }
            _ => check_code(request, code).map(|()| MemberStatus::Member),
        }
    }

    /// Sends a request, retrying retriable errors for up to 60 s. Lost connections are retried only
    /// in a replicated run.
    fn call<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LoadError> {
        let started = Instant::now();
        loop {
            let reply = self.call_once(request, version);
            let is_retriable = match &reply {
                Ok(reply) => is_retriable_code(code(reply)),
                Err(error) => self.plan.is_replicated() && error.is_retriable(),
            };
            if !is_retriable || started.elapsed() > LEADER_TIMEOUT {
                return reply;
            }
            // Another broker may be the coordinator now.
            self.stream = None;
            thread::sleep(RETRY_BACKOFF);
        }
    }

    fn call_once<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, LoadError> {
        let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        // These two responses wait for the other members.
        let timeout = if [ApiKey::JoinGroup as i16, ApiKey::SyncGroup as i16].contains(&R::KEY) {
            JOIN_TIMEOUT
        } else {
            response_timeout(self.plan)
        };
        set_timeout(&stream, timeout)?;
        self.next_id += 1;
        let reply = call(&mut stream, self.next_id, request, version)?;
        self.stream = Some(stream);
        Ok(reply)
    }

    fn connect(&self) -> Result<TcpStream, LoadError> {
        let found = with_admin(self.plan, self.route, |it| it.coordinator(&self.group))?;
        // A single broker is reached at the route's address, regardless of what it advertises.
        let address = match self.route.brokers[..] {
            [only] => only,
            _ => found,
        };
        connect_within(address, response_timeout(self.plan))
    }

    fn by_topic(&self, offsets: &[(GlobalPartition, i64)]) -> Vec<(TopicName, Vec<(i32, i64)>)> {
        let numbering = Numbering::of(self.plan);
        let mut topics: BTreeMap<u32, Vec<(i32, i64)>> = BTreeMap::new();
        for (partition, next) in offsets {
            let of_topic = topics.entry(numbering.topic_of(*partition)).or_default();
            of_topic.push((numbering.within_topic(*partition) as i32, *next));
        }
        let named = |(topic, offsets)| (TopicName(text(&self.plan.topic_name(topic))), offsets);
        topics.into_iter().map(named).collect()
    }

    fn group_id(&self) -> GroupId {
        GroupId(text(&self.group))
    }
}

impl Admin {
    /// Finds a group's coordinator, retrying while the broker creates the offsets topic.
    pub(super) fn coordinator(&mut self, group: &str) -> Result<SocketAddr, LoadError> {
        let request = FindCoordinatorRequest::default().with_key(text(group));
        let reply = self.call_with_retries(&request, 2, |it| it.error_code)?;
        check_code("FindCoordinator", reply.error_code)?;
        address_of(reply.host.as_str(), reply.port as u16)
    }

    /// Deletes the given groups, which must be empty.
    pub(super) fn delete_groups(&mut self, groups: &[String]) -> Result<(), LoadError> {
        for group in groups {
            let address = self.coordinator(group)?;
            let id = GroupId(text(group));
            let request = DeleteGroupsRequest::default().with_groups_names(vec![id]);
            Admin::connect(address)?.call(&request, 1)?;
        }
        Ok(())
    }
}

/// Returns each member's partitions of every topic, using Kafka's range assignor.
fn assign(plan: &Plan, members: usize) -> Vec<Vec<(String, Vec<i32>)>> {
    let partitions: Vec<i32> = (0..plan.partitions as i32).collect();
    let shares = membership::ranges(&partitions, members);
    let of_member = |share: Vec<i32>| {
        let topics = (0..plan.topics).map(|it| (plan.topic_name(it), share.clone()));
        topics.filter(|it| !it.1.is_empty()).collect()
    };
    shares.into_iter().map(of_member).collect()
}

fn check_code(request: &'static str, code: i16) -> Result<(), LoadError> {
    match code {
        0 => Ok(()),
        code => Err(LoadError::Refused { request, code }),
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_string())
}
