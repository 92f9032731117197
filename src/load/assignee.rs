//! A member of a group whose coordinator assigns the partitions: KIP-848, or a share group.

use std::thread;
use std::time::Duration;

use uuid::Uuid;

use super::consumer_group::ConsumerGroup;
use super::coordinator::{Coordinator, Joined, REBALANCE_TIMEOUT};
use super::error::check_message;
use super::route::{GlobalPartition, Numbering, named};
use super::{GroupProtocol, LoadError, Plan};
use thalweg_client::member::{GroupCoordinator, GroupMember, MemberStatus};
use thalweg_client::text;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::consumer_group_heartbeat_request::TopicPartitions;
use thalweg_wire::messages::{
    ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, TopicName,
};

/// The member epochs with which a heartbeat joins and leaves.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const HEARTBEAT_VERSION_MAX: i16 = 1;
const REJOIN_BACKOFF: Duration = Duration::from_millis(20);

pub struct Assignee<'a> {
    plan: &'a Plan,
    group: &'a ConsumerGroup,
    number: u32,
    /// The member id, and the member epoch as its generation.
    pub identity: GroupMember,
    /// The partitions that heartbeats report as owned, ascending.
    owned: Vec<GlobalPartition>,
    /// The coordinator's latest assignment, ascending.
    assigned: Vec<GlobalPartition>,
}

/// What both kinds of heartbeat response have.
struct Heartbeat {
    code: i16,
    message: Option<String>,
    epoch: i32,
    assignment: Option<Vec<(Uuid, Vec<i32>)>>,
}

impl<'a> Assignee<'a> {
    /// Returns member `number` of `group`, which has not joined.
    pub fn new(plan: &'a Plan, group: &'a ConsumerGroup, number: u32) -> Self {
        let identity = GroupMember {
            member_id: Uuid::new_v4().simple().to_string(),
            generation: JOIN_EPOCH,
        };
        Self {
            plan,
            group,
            number,
            identity,
            owned: Vec::new(),
            assigned: Vec::new(),
        }
    }

    /// Accepts the latest assignment, which gives up the partitions that it lacks. Returns `None`
    /// if the coordinator responds with another one.
    pub fn join(&mut self, coordinator: &mut Coordinator<'_>) -> Result<Option<Joined>, LoadError> {
        self.owned.clone_from(&self.assigned);
        if self.heartbeat(coordinator)? == MemberStatus::Rebalance {
            return Ok(None);
        }
        let in_part = self.owned.iter().filter(|it| self.plan.has_partition(**it));
        Ok(Some(Joined {
            generation: self.identity.generation,
            partitions: in_part.copied().collect(),
        }))
    }

    /// Sends one heartbeat. The status is `Rebalance` if the assignment has changed.
    pub fn heartbeat(
        &mut self,
        coordinator: &mut Coordinator<'_>,
    ) -> Result<MemberStatus, LoadError> {
        let reply = self.send(coordinator)?;
        if is_fenced(reply.code) && self.identity.generation != JOIN_EPOCH {
            self.identity.generation = JOIN_EPOCH;
            self.assigned.clear();
            thread::sleep(REJOIN_BACKOFF);
            return Ok(MemberStatus::Rebalance);
        }
        check_message(
            "the group's heartbeat",
            reply.code,
            reply.message.as_deref(),
        )?;
        self.identity.generation = reply.epoch;
        if let Some(topics) = reply.assignment {
            self.assigned = self.partitions_in(&topics)?;
        }
        if self.assigned != self.owned {
            return Ok(MemberStatus::Rebalance);
        }
        self.group
            .assigned(self.number, reply.epoch, &self.owned, self.plan);
        Ok(MemberStatus::Member)
    }

    /// Commits the group's positions. A share group has none.
    pub fn commit(
        &self,
        coordinator: &mut Coordinator<'_>,
        partitions: &[GlobalPartition],
    ) -> Result<MemberStatus, LoadError> {
        let is_member = self.identity.generation != JOIN_EPOCH;
        if self.plan.group_protocol == GroupProtocol::Share || partitions.is_empty() || !is_member {
            return Ok(MemberStatus::Member);
        }
        let at = |it: &GlobalPartition| (named(self.plan, *it), self.group.position(*it));
        match self
            .identity
            .send_commit(coordinator, partitions.iter().map(at))?
        {
            code if is_fenced(code) => Ok(MemberStatus::Rebalance),
            code => check_message("OffsetCommit", code, None).map(|()| MemberStatus::Member),
        }
    }

    /// Leaves the group, so that the next join is that of a new member.
    pub fn leave(&mut self, coordinator: &mut Coordinator<'_>) {
        if self.identity.generation != JOIN_EPOCH {
            self.identity.generation = LEAVE_EPOCH;
            // If the request fails, the session expires instead.
            let _ = self.send(coordinator);
        }
        *self = Self::new(self.plan, self.group, self.number);
    }

    fn send(&self, coordinator: &mut Coordinator<'_>) -> Result<Heartbeat, LoadError> {
        let (member_id, epoch) = (text(&self.identity.member_id), self.identity.generation);
        let name = |topic| TopicName(text(&self.plan.topic_name(topic)));
        // The subscription never changes, so only a join names it.
        let topics = (epoch == JOIN_EPOCH).then(|| (0..self.plan.topics).map(name).collect());
        macro_rules! exchange {
            ($request:expr) => {{
                let request = $request
                    .with_group_id(coordinator.group_id())
                    .with_member_id(member_id)
                    .with_member_epoch(epoch)
                    .with_subscribed_topic_names(topics);
                let reply =
                    coordinator.call(&request, HEARTBEAT_VERSION_MAX, |it| it.error_code)?;
                let topics = reply.assignment.map(|it| it.topic_partitions.into_iter());
                Heartbeat {
                    code: reply.error_code,
                    message: reply.error_message.map(|it| it.to_string()),
                    epoch: reply.member_epoch,
                    assignment: topics
                        .map(|all| all.map(|it| (it.topic_id, it.partitions)).collect()),
                }
            }};
        }
        if self.plan.group_protocol == GroupProtocol::Share {
            return Ok(exchange!(ShareGroupHeartbeatRequest::default()));
        }
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT.as_millis() as i32)
            .with_topic_partitions(Some(self.owned_by_topic()));
        Ok(exchange!(request))
    }

    fn owned_by_topic(&self) -> Vec<TopicPartitions> {
        let numbering = Numbering::of(self.plan);
        let topic = |partitions: &[GlobalPartition]| {
            let indices = partitions
                .iter()
                .map(|it| numbering.within_topic(*it) as i32);
            TopicPartitions::default()
                .with_topic_id(self.group.topics.id(numbering.topic_of(partitions[0])))
                .with_partitions(indices.collect())
        };
        numbering.by_topic(&self.owned).map(topic).collect()
    }

    fn partitions_in(
        &self,
        topics: &[(Uuid, Vec<i32>)],
    ) -> Result<Vec<GlobalPartition>, LoadError> {
        let numbering = Numbering::of(self.plan);
        let mut partitions = Vec::new();
        for (id, indices) in topics {
            let topic = self.group.topics.index(*id);
            partitions.extend(indices.iter().map(|it| numbering.global(topic, *it as u32)));
        }
        partitions.sort_unstable();
        match partitions.last() {
            Some(&GlobalPartition::MAX) => {
                Err(LoadError::Reply("an unknown partition is assigned"))
            }
            _ => Ok(partitions),
        }
    }
}

/// Returns true if `code` says that the member's id or epoch is no longer valid.
fn is_fenced(code: i16) -> bool {
    matches!(
        ErrorCode::from_i16(code),
        Some(
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::StaleMemberEpoch
        )
    )
}
