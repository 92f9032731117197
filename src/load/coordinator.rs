//! A group member's requests to its coordinator, in terms of the plan's partitions.

use std::time::Duration;

use bytes::Bytes;

use super::error::{check_code, is_retriable_code};
use super::follow::Brokers;
use super::route::{GlobalPartition, Numbering, named};
use super::{GroupProtocol, LoadError, Plan};
use thalweg_client::coordinator::KeyType;
use thalweg_client::member::{self, ByMember, GroupCoordinator, GroupMember};
use thalweg_client::requests;
use thalweg_wire::ApiKey;
use thalweg_wire::client::Message;
use thalweg_wire::membership::{self, PartitionOf};
use thalweg_wire::messages::GroupId;

pub const REBALANCE_TIMEOUT: Duration = Duration::from_secs(20);

/// A member's assignment in one generation.
pub struct Joined {
    pub generation: i32,
    pub partitions: Vec<GlobalPartition>,
}

/// A connection to the coordinator of one group.
pub struct Coordinator<'a> {
    plan: &'a Plan,
    client: thalweg_client::Coordinator,
}

impl<'a> Coordinator<'a> {
    /// Returns a coordinator whose responses may take `timeout`, except in a rebalance.
    pub fn new(plan: &'a Plan, brokers: &Brokers, group: &str, timeout: Duration) -> Self {
        let client = brokers.coordinator(plan, KeyType::Group, group, timeout, is_retriable_code);
        Self { plan, client }
    }

    /// Joins the next generation. Returns it with its number of members, as the group leader
    /// reports it, or `None` if the join must be retried.
    pub fn join(&mut self, member: &mut GroupMember) -> Result<Option<(Joined, usize)>, LoadError> {
        let plan = self.plan;
        let names: Vec<String> = (0..plan.topics).map(|it| plan.topic_name(it)).collect();
        let topics: Vec<&str> = names.iter().map(String::as_str).collect();
        let subscription = membership::subscription(&topics)?;
        let Some(members) = member.join(self, subscription, REBALANCE_TIMEOUT)? else {
            return Ok(None);
        };
        let Some(assignment) = member.sync(self, assign(plan, members)?)? else {
            return Ok(None);
        };
        let assigned = membership::partitions_in(&assignment)
            .ok_or(LoadError::Reply("a malformed assignment"))?;
        let user_data = membership::note_in(&assignment).unwrap_or_default();
        let members = user_data.first_chunk().copied().map(u32::from_be_bytes);
        let joined = Joined {
            generation: member.generation,
            partitions: assigned.iter().map(|it| global(plan, it)).collect(),
        };
        Ok(Some((joined, members.unwrap_or(0) as usize)))
    }

    /// Fetches the committed offsets of `wanted`, omitting partitions that have none.
    pub fn committed(
        &mut self,
        wanted: &[GlobalPartition],
    ) -> Result<Vec<(GlobalPartition, i64)>, LoadError> {
        let plan = self.plan;
        let wanted = wanted.iter().map(|it| named(plan, *it)).collect();
        let found = member::committed(self, Some(wanted))?.into_iter();
        Ok(found.map(|(at, next)| (global(plan, &at), next)).collect())
    }

    /// Deletes the group. A refusal is no error, because an unused group expires.
    pub fn delete(&mut self) -> Result<(), LoadError> {
        let request = requests::delete_group(&self.group_id());
        self.call(&request, 1, |_| 0).map(drop)
    }
}

impl GroupCoordinator for Coordinator<'_> {
    type Error = LoadError;

    fn group_id(&self) -> GroupId {
        self.client.group_id()
    }

    /// Retries retriable errors for up to 60 s, and lost connections only in a replicated run.
    fn call<R: Message>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LoadError> {
        // Every broker under test has these versions, so that all do the same work.
        let version = match ApiKey::try_from(R::KEY) {
            Ok(ApiKey::SyncGroup | ApiKey::Heartbeat) => 2,
            // The first version for members of KIP-848.
            Ok(ApiKey::OffsetCommit) if self.plan.group_protocol == GroupProtocol::Consumer => 9,
            Ok(ApiKey::OffsetCommit) => 6,
            Ok(ApiKey::OffsetFetch) => 5,
            _ => max_version,
        };
        Ok(self.client.call_unchecked(request, version, code_of)?)
    }

    fn check(code: i16, api: &'static str, _: &str) -> Result<(), LoadError> {
        check_code(api, code)
    }
}

/// Assigns each member a range of every topic's partitions in the plan's part, with the member
/// count as user data.
fn assign(plan: &Plan, members: ByMember) -> Result<ByMember, LoadError> {
    let user_data = Bytes::copy_from_slice(&(members.len() as u32).to_be_bytes());
    let numbering = Numbering::of(plan);
    let ranges_of = |topic| {
        let is_in_part = |it: &i32| plan.has_partition(numbering.global(topic, *it as u32));
        let partitions = Vec::from_iter((0..plan.partitions as i32).filter(is_in_part));
        membership::ranges(&partitions, members.len())
    };
    let ranges = Vec::from_iter((0..plan.topics).map(ranges_of));
    let assignments = members.into_keys().enumerate().map(|(at, member)| {
        let topics = (0..)
            .zip(&ranges)
            .map(|(topic, ranges)| (plan.topic_name(topic), ranges[at].clone()));
        let topics: Vec<_> = topics.filter(|it| !it.1.is_empty()).collect();
        let assignment = membership::assignment(&topics, Some(user_data.clone()))?;
        Ok((member, assignment))
    });
    assignments.collect()
}

fn global(plan: &Plan, (topic, partition): &PartitionOf) -> GlobalPartition {
    Numbering::of(plan).global_named(topic, *partition)
}
