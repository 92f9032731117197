//! Share group membership: heartbeats, epochs and sessions. It is not persisted: after a restart,
//! members rejoin without losing anything.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::assignment::{Subscription, assignment};
use super::config::ShareConfig;
use super::partition::MemberId;
use super::request::{
    Assignment, DescribedMember, HeartbeatResult, JOIN_EPOCH, LEAVE_EPOCH, ShareError,
    ShareHeartbeat,
};
use thalweg_base::Ticks;

/// A lookup from a topic name to its id and partition count.
pub type Topics<'a> = &'a dyn Fn(&str) -> Option<(Uuid, u32)>;

#[derive(Debug, Default)]
pub struct Members {
    /// The group epoch, bumped whenever a member's assignment changes.
    pub epoch: i32,
    /// The members in join order.
    all: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    id: MemberId,
    epoch: i32,
    /// The previous member epoch, kept in case the response with the new one was lost.
    previous_epoch: i32,
    rack: Option<Arc<str>>,
    topics: Vec<Arc<str>>,
    /// Estimated memory, as of the last heartbeat with a subscription.
    bytes: usize,
    client_id: Arc<str>,
    client_host: Arc<str>,
    assignment: Assignment,
    /// The time at which the session expires.
    deadline: Ticks,
}

impl Members {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the estimated memory of all members.
    pub fn bytes(&self) -> usize {
        self.all.iter().map(|member| member.bytes).sum()
    }

    /// Returns a member's subscribed topics, or an empty slice for an unknown member.
    pub fn subscription(&self, id: &MemberId) -> &[Arc<str>] {
        let member = self.all.iter().find(|member| member.id == *id);
        member.map_or(&[], |member| &member.topics)
    }

    pub fn heartbeat(
        &mut self,
        heartbeat: ShareHeartbeat,
        topics: Topics<'_>,
        config: &ShareConfig,
        now: Ticks,
    ) -> Result<HeartbeatResult, ShareError> {
        let index = self.all.iter().position(|it| it.id == heartbeat.member);
        if heartbeat.epoch == LEAVE_EPOCH {
            self.all.remove(index.ok_or(ShareError::UnknownMember)?);
            return Ok(HeartbeatResult {
                epoch: LEAVE_EPOCH,
                interval_ms: 0,
                assignment: None,
            });
        }
        let index = match index {
            Some(index) => index,
            None if heartbeat.epoch != JOIN_EPOCH => return Err(ShareError::UnknownMember),
            None if self.all.len() >= config.members_max => return Err(ShareError::GroupIsFull),
            None => {
                self.all.push(Member::new(&heartbeat));
                self.all.len() - 1
            }
        };
        let member = &mut self.all[index];
        let is_current = heartbeat.epoch == member.epoch;
        if !is_current && heartbeat.epoch != JOIN_EPOCH && heartbeat.epoch != member.previous_epoch
        {
            return Err(ShareError::FencedMember);
        }
        member.deadline = now + config.session_timeout;
        if heartbeat.topics.is_some() {
            member.bytes = heartbeat.bytes();
        }
        (member.client_id, member.client_host) = (heartbeat.client_id, heartbeat.client_host);
        let is_full = heartbeat.topics.is_some() || !is_current;
        if let Some(mut topics) = heartbeat.topics {
            topics.sort_unstable();
            topics.dedup();
            member.topics = topics;
        }
        let is_changed = self.assign(index, topics);
        let member = &self.all[index];
        Ok(HeartbeatResult {
            epoch: member.epoch,
            interval_ms: config.heartbeat_interval_ms,
            assignment: (is_full || is_changed).then(|| member.assignment.clone()),
        })
    }

    /// Recomputes a member's assignment. Returns true if it changed.
    fn assign(&mut self, index: usize, topics: Topics<'_>) -> bool {
        let assignee = &self.all[index];
        let subscribed = self.all.iter().flat_map(|member| &member.topics);
        let subscribed: BTreeSet<&Arc<str>> = subscribed.collect();
        let subscriptions = (0..).zip(subscribed).filter_map(|(rotation, topic)| {
            assignee.topics.binary_search(topic).ok()?;
            let (id, partitions) = topics(topic)?;
            let subscribes = |member: &&Member| member.topics.binary_search(topic).is_ok();
            Some(Subscription {
                topic: id,
                partitions,
                rank: self.all[..index].iter().filter(subscribes).count(),
                subscribers: self.all.iter().filter(subscribes).count(),
                rotation,
            })
        });
        let new = assignment(subscriptions);
        let is_changed = new != assignee.assignment;
        if is_changed || assignee.epoch == JOIN_EPOCH {
            self.epoch += 1;
            let assignee = &mut self.all[index];
            assignee.assignment = new;
            assignee.previous_epoch = assignee.epoch;
            assignee.epoch = self.epoch;
        }
        is_changed
    }

    /// Removes members whose sessions have expired.
    pub fn expire(&mut self, now: Ticks) {
        self.all.retain(|member| member.deadline > now);
    }

    /// Returns the earliest session deadline.
    pub fn next_expiry(&self) -> Option<Ticks> {
        self.all.iter().map(|member| member.deadline).min()
    }

    pub fn described(&self) -> Vec<DescribedMember> {
        let described = |member: &Member| DescribedMember {
            member: member.id.clone(),
            epoch: member.epoch,
            rack: member.rack.clone(),
            topics: member.topics.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            assignment: member.assignment.clone(),
        };
        self.all.iter().map(described).collect()
    }
}

impl Member {
    fn new(heartbeat: &ShareHeartbeat) -> Self {
        Self {
            id: heartbeat.member.clone(),
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            rack: heartbeat.rack.clone(),
            topics: Vec::new(),
            bytes: 0,
            client_id: heartbeat.client_id.clone(),
            client_host: heartbeat.client_host.clone(),
            assignment: Assignment::new(),
            deadline: Ticks(0),
        }
    }
}
