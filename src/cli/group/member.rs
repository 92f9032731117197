//! A consumer group member for `consume --group`, using the classic protocol.
//!
//! It subscribes to one topic and heartbeats in the background (`heartbeat`, KIP-62). As group
//! leader it assigns the topics of all members (`assignor`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::assignor::{Partitions, by_range, partitions_of};
use super::heartbeat::HeartbeatThread;
use super::offsets::{self, Identity};
use super::shutdown::ShutdownHook;
use crate::Failure;
use crate::client::{check, text};
use crate::cluster::METADATA_AGE_MAX;
use crate::coordinator::Coordinator;
use thalweg_wire::membership::{RANGE, assignment, partitions_in, subscription, topics_in};
use thalweg_wire::messages::join_group_request::JoinGroupRequestProtocol;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use thalweg_wire::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest,
};
use thalweg_wire::{ErrorCode, WireError};

/// The session timeout. Kafka's default of 45 s is too long a wait when rerunning a command.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of consecutive join attempts that end in another rebalance.
const JOINS_MAX: u32 = 100;
/// The JoinGroup and SyncGroup versions used, which need no fields of KIP-345 or KIP-559.
const JOIN_VERSION: i16 = 4;
const SYNC_VERSION: i16 = 3;

/// Whether a member's assignment is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Member,
    /// The group is rebalancing, and the member must rejoin.
    Rebalance,
}

/// A member that has joined a consumer group.
pub struct Member {
    coordinator: Coordinator,
    topic: String,
    identity: Identity,
    /// The partitions assigned to this member.
    pub partitions: Vec<i32>,
    /// The heartbeat thread; `None` while joining.
    heartbeat: Option<HeartbeatThread>,
    /// The partitions that this member distributed as group leader; empty if it is not the leader.
    assigned: Partitions,
    /// When the partition counts were last checked for changes.
    refreshed_at: Instant,
    shutdown: ShutdownHook,
}

impl Member {
    /// Joins `group`, subscribing to `topic`. `servers` is a comma-separated broker list. From then
    /// on, a signal leaves the group before the process exits.
    pub fn join(servers: &str, group: &str, topic: &str) -> Result<Self, Failure> {
        let coordinator = Coordinator::connect(servers, group)?;
        let mut member = Self {
            shutdown: ShutdownHook::start(coordinator.another())?,
            coordinator,
            topic: topic.to_owned(),
            identity: Identity::nobody(),
            partitions: Vec::new(),
            heartbeat: None,
            assigned: Partitions::new(),
            refreshed_at: Instant::now(),
        };
        member.rejoin()?;
        Ok(member)
    }

    /// Joins the next generation and restarts the heartbeats.
    pub fn rejoin(&mut self) -> Result<(), Failure> {
        self.heartbeat = None;
        for _ in 0..JOINS_MAX {
            let Some(joined) = self.join_group()? else {
                continue;
            };
            if self.sync(&joined)? {
                let request = HeartbeatRequest::default()
                    .with_group_id(self.coordinator.group_id())
                    .with_generation_id(self.identity.generation)
                    .with_member_id(text(&self.identity.member_id));
                self.heartbeat = Some(HeartbeatThread::start(self.coordinator.another(), request));
                return Ok(());
            }
        }
        Err(Failure::try_again(
            "the group keeps rebalancing, because members join and leave; try again",
        ))
    }

    /// Sends JoinGroup. Returns `None` if it must be retried with an updated member id.
    fn join_group(&mut self) -> Result<Option<JoinGroupResponse>, Failure> {
        let range = JoinGroupRequestProtocol::default()
            .with_name(text(RANGE))
            .with_metadata(subscription(&[&self.topic]).map_err(encode_failure)?);
        let request = JoinGroupRequest::default()
            .with_group_id(self.coordinator.group_id())
            .with_session_timeout_ms(SESSION_TIMEOUT.as_millis() as i32)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT.as_millis() as i32)
            .with_member_id(text(&self.identity.member_id))
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![range]);
        let reply = self
            .coordinator
            .call(&request, JOIN_VERSION, |reply| reply.error_code)?;
        match ErrorCode::from_i16(reply.error_code) {
            // Retry with the assigned member id (KIP-394).
            Some(ErrorCode::MemberIdRequired) => {
                self.identity.member_id = reply.member_id.to_string();
                self.shutdown.set_member_id(&self.identity.member_id);
            }
            Some(ErrorCode::UnknownMemberId) => self.identity = Identity::nobody(),
            _ => {
                check(reply.error_code, None, "joining the group")?;
                self.identity.member_id = reply.member_id.to_string();
                self.identity.generation = reply.generation_id;
                self.shutdown.set_member_id(&self.identity.member_id);
                return Ok(Some(reply));
            }
        }
        Ok(None)
    }

    /// Sends SyncGroup and stores the assignment. Returns false if another rebalance has started.
    fn sync(&mut self, joined: &JoinGroupResponse) -> Result<bool, Failure> {
        self.assigned.clear();
        let assignments = if joined.leader == joined.member_id {
            self.assign(joined)?
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest::default()
            .with_group_id(self.coordinator.group_id())
            .with_generation_id(self.identity.generation)
            .with_member_id(text(&self.identity.member_id))
            .with_assignments(assignments);
        let reply = self
            .coordinator
            .call(&request, SYNC_VERSION, |reply| reply.error_code)?;
        if self.must_rejoin(reply.error_code) {
            return Ok(false);
        }
        check(reply.error_code, None, "the group's assignment")?;
        let given = partitions_in(&reply.assignment).unwrap_or_default();
        let of_topic = given.into_iter().filter(|(topic, _)| *topic == self.topic);
        self.partitions = of_topic.map(|(_, partition)| partition).collect();
        Ok(true)
    }

    /// Computes every member's assignment, over all subscribed topics.
    fn assign(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, Failure> {
        let members = joined.members.iter();
        let members: BTreeMap<String, Vec<String>> = members
            .map(|member| (member.member_id.to_string(), topics_in(&member.metadata)))
            .collect();
        self.refreshed_at = Instant::now();
        self.assigned = partitions_of(&mut self.coordinator, members.values().flatten())?;
        let shares = by_range(&members, &self.assigned).into_iter();
        let assignments = shares.map(|(member, share)| {
            let share = assignment(&share, None).map_err(encode_failure)?;
            Ok(SyncGroupRequestAssignment::default()
                .with_member_id(text(&member))
                .with_assignment(share))
        });
        assignments.collect()
    }

    /// Returns true if this member is the group leader and partitions changed since it assigned
    /// them.
    fn have_partitions_changed(&mut self) -> bool {
        if self.assigned.is_empty() || self.refreshed_at.elapsed() < METADATA_AGE_MAX {
            return false;
        }
        self.refreshed_at = Instant::now();
        // On an error, wait for the next check.
        partitions_of(&mut self.coordinator, self.assigned.keys())
            .is_ok_and(|partitions| partitions != self.assigned)
    }

    /// Returns whether the member must rejoin, because of a heartbeat response or new partitions.
    pub fn standing(&mut self) -> Result<Standing, Failure> {
        let heartbeat = self.heartbeat.as_ref();
        let ended = heartbeat.and_then(|heartbeat| heartbeat.ended.try_recv().ok());
        if let Some(code) = ended.transpose()? {
            if self.must_rejoin(code) {
                return Ok(Standing::Rebalance);
            }
            check(code, None, "the group's heartbeat")?;
        }
        Ok(if self.have_partitions_changed() {
            // The coordinator starts a rebalance when the leader rejoins.
            Standing::Rebalance
        } else {
            Standing::Member
        })
    }

    /// Returns the group's committed offsets for the subscribed topic, by partition.
    pub fn committed(&mut self) -> Result<BTreeMap<i32, i64>, Failure> {
        let all = offsets::committed(&mut self.coordinator)?.into_iter();
        let of_topic = all.filter(|((topic, _), _)| *topic == self.topic);
        Ok(of_topic
            .map(|((_, number), offset)| (number, offset))
            .collect())
    }

    pub fn commit(&mut self, offsets: &BTreeMap<i32, i64>) -> Result<Standing, Failure> {
        let named = |(partition, offset): (&i32, &i64)| ((self.topic.clone(), *partition), *offset);
        let named = offsets.iter().map(named).collect();
        let code = offsets::commit(&mut self.coordinator, &self.identity, &named)?;
        if self.must_rejoin(code) {
            return Ok(Standing::Rebalance);
        }
        check(code, None, "committing the group's offsets")?;
        Ok(Standing::Member)
    }

    /// Returns true if a signal has requested shutdown.
    pub fn is_to_end(&self) -> bool {
        self.shutdown.is_requested()
    }

    /// Leaves the group to trigger an immediate rebalance, then exits if a signal was received.
    pub fn leave(mut self) {
        self.shutdown.leave(&mut self.coordinator);
        self.shutdown.end_by_signal();
    }

    /// Returns true if `code` ends this generation. Resets the member id if it is no longer valid.
    fn must_rejoin(&mut self, code: i16) -> bool {
        match ErrorCode::from_i16(code) {
            Some(ErrorCode::RebalanceInProgress) => true,
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                self.identity = Identity::nobody();
                true
            }
            _ => false,
        }
    }
}

fn encode_failure(error: WireError) -> Failure {
    Failure::failed(format!("cannot encode the subscription: {error:?}"))
}
