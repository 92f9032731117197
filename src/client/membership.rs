//! A consumer's membership in a group, which sends the requests of `member`.
//!
//! It subscribes to one topic and heartbeats in the background (`heartbeat`, KIP-62). As group
//! leader it assigns the topics of all members (`assignor`).

mod assignor;
mod heartbeat;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::member::{self, ByMember, GroupMember, MemberStatus};
use crate::{Coordinator, Failure, METADATA_AGE_MAX, lock};
use assignor::{Partitions, by_range, partitions_of};
use heartbeat::HeartbeatThread;
use thalweg_wire::WireError;
use thalweg_wire::membership::{assignment, partitions_in, subscription, topics_in};

const REBALANCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of consecutive join attempts that end in another rebalance.
const JOINS_MAX: u32 = 100;

/// A member of a consumer group. The caller joins again whenever the status is `Rebalance`.
#[derive(Debug)]
pub struct Membership {
    coordinator: Coordinator,
    topic: String,
    member: GroupMember,
    /// A copy of `member` as of its latest JoinGroup, with which any thread can leave.
    joined: Arc<Mutex<GroupMember>>,
    /// The heartbeat thread; `None` while joining.
    heartbeat: Option<HeartbeatThread>,
    /// The partitions that this member distributed as group leader; empty if it is not the leader.
    assigned: Partitions,
    /// When the partition counts were last checked for changes.
    refreshed_at: Instant,
}

impl Membership {
    /// Creates a member that subscribes to `topic`, and has not joined yet.
    pub fn new(coordinator: Coordinator, topic: &str) -> Self {
        Self {
            coordinator,
            topic: topic.to_owned(),
            member: GroupMember::nobody(),
            joined: Arc::new(Mutex::new(GroupMember::nobody())),
            heartbeat: None,
            assigned: Partitions::new(),
            refreshed_at: Instant::now(),
        }
    }

    /// Joins the next generation and restarts the heartbeats. Returns the assigned partitions.
    pub fn join(&mut self) -> Result<Vec<i32>, Failure> {
        self.heartbeat = None;
        let mut was_unavailable = false;
        for _ in 0..JOINS_MAX {
            if let Some(partitions) = self.join_once()? {
                let coordinator = self.coordinator.another();
                self.heartbeat = Some(HeartbeatThread::start(coordinator, self.member.clone()));
                return Ok(partitions);
            }
            was_unavailable = self.coordinator.take_unavailable();
        }
        // A coordinator that fails to write the assignment also starts another rebalance.
        if was_unavailable {
            return Err(self.coordinator.write_failure());
        }
        Err(Failure::try_again(
            "the group keeps rebalancing, because members join and leave; try again",
        ))
    }

    /// Sends JoinGroup and SyncGroup. Returns the assigned partitions, or `None` to try again.
    fn join_once(&mut self) -> Result<Option<Vec<i32>>, Failure> {
        let topics = subscription(&[&self.topic]).map_err(encode_failure)?;
        let joined = self
            .member
            .join(&mut self.coordinator, topics, REBALANCE_TIMEOUT)?;
        lock(&self.joined).clone_from(&self.member);
        let Some(subscriptions) = joined else {
            return Ok(None);
        };
        let assignments = self.assign(subscriptions)?;
        let assignment = self.member.sync(&mut self.coordinator, assignments)?;
        Ok(assignment.map(|assignment| {
            let given = partitions_in(&assignment).unwrap_or_default();
            let of_topic = given.into_iter().filter(|(topic, _)| *topic == self.topic);
            of_topic.map(|(_, partition)| partition).collect()
        }))
    }

    /// Computes every member's assignment. Only the group leader has `subscriptions`.
    fn assign(&mut self, subscriptions: ByMember) -> Result<ByMember, Failure> {
        self.assigned.clear();
        if subscriptions.is_empty() {
            return Ok(ByMember::new());
        }
        let members: BTreeMap<String, Vec<String>> = subscriptions
            .into_iter()
            .map(|(member, subscription)| (member, topics_in(&subscription)))
            .collect();
        self.refreshed_at = Instant::now();
        self.assigned = partitions_of(&mut self.coordinator, members.values().flatten())?;
        let shares = by_range(&members, &self.assigned).into_iter();
        let assignments = shares.map(|(member, share)| {
            let share = assignment(&share, None).map_err(encode_failure)?;
            Ok((member, share))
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
    pub fn status(&mut self) -> Result<MemberStatus, Failure> {
        let heartbeat = self.heartbeat.as_ref();
        let ended = heartbeat.and_then(|heartbeat| heartbeat.ended.try_recv().ok());
        if let Some(member) = ended.transpose()? {
            self.member = member;
            return Ok(MemberStatus::Rebalance);
        }
        Ok(if self.have_partitions_changed() {
            // The coordinator starts a rebalance when the leader rejoins.
            MemberStatus::Rebalance
        } else {
            MemberStatus::Member
        })
    }

    /// Returns the group's committed offsets for the subscribed topic, by partition.
    pub fn committed(&mut self) -> Result<BTreeMap<i32, i64>, Failure> {
        let all = member::committed(&mut self.coordinator, None)?.into_iter();
        let of_topic = all.filter(|((topic, _), _)| *topic == self.topic);
        Ok(of_topic
            .map(|((_, number), offset)| (number, offset))
            .collect())
    }

    /// Commits `offsets`, by partition. If the status is `Rebalance`, they were not stored.
    pub fn commit(&mut self, offsets: &BTreeMap<i32, i64>) -> Result<MemberStatus, Failure> {
        let named = |(partition, offset): (&i32, &i64)| ((self.topic.clone(), *partition), *offset);
        let offsets = offsets.iter().map(named);
        self.member.commit(&mut self.coordinator, offsets)
    }

    /// Leaves the group to trigger an immediate rebalance. If that fails, the session expires.
    pub fn leave(mut self) {
        leave(&self.joined, &mut self.coordinator);
    }

    /// Returns a function with which another thread can `leave` while this one is blocked.
    pub fn leave_handle(&self) -> impl FnOnce() + Send + use<> {
        let (joined, mut coordinator) = (self.joined.clone(), self.coordinator.another());
        move || leave(&joined, &mut coordinator)
    }
}

fn leave(joined: &Mutex<GroupMember>, coordinator: &mut Coordinator) {
    // Release the lock, since the response may be slow.
    let mut member = lock(joined).clone();
    member.leave(coordinator);
}

fn encode_failure(error: WireError) -> Failure {
    Failure::failed(format!("cannot encode the subscription: {error:?}"))
}
