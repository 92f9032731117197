//! A group member's requests to its coordinator, in terms of the plan's partitions.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::admin::{Admin, RETRY, resolve};
use super::error::{check_code, is_retriable_code};
use super::follow::{Brokers, response_timeout};
use super::route::{GlobalPartition, Numbering, named};
use super::sender::Job;
use super::{LoadError, Plan};
use thalweg_client::coordinator::{KeyType, Lookup};
use thalweg_client::member::{self, ByMember, GroupCoordinator, GroupMember};
use thalweg_client::{Connection, requests, text};
use thalweg_wire::ApiKey;
use thalweg_wire::client::Message;
use thalweg_wire::membership::{self, PartitionOf};
use thalweg_wire::messages::GroupId;

const REBALANCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The response timeout for JoinGroup and SyncGroup, longer than a rebalance may take.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A member's assignment in one generation.
pub struct Joined {
    pub generation: i32,
    /// The number of members in this generation, as reported by the group leader.
    pub members: usize,
    pub partitions: Vec<GlobalPartition>,
}

/// A connection to the coordinator of one group.
pub struct Coordinator<'a> {
    plan: &'a Plan,
    brokers: &'a Brokers,
    group: String,
    /// The connection; `None` until the coordinator is found, and after it may have moved.
    connection: Option<Connection>,
}

impl<'a> Coordinator<'a> {
    pub fn new(job: &Job<'a>, group: &str) -> Self {
        Self {
            plan: job.plan,
            brokers: &job.route.brokers,
            group: group.to_string(),
            connection: None,
        }
    }

    /// Joins the next generation. Returns `None` if the join must be retried.
    pub fn join(&mut self, member: &mut GroupMember) -> Result<Option<Joined>, LoadError> {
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
        Ok(Some(Joined {
            generation: member.generation,
            members: members.unwrap_or(0) as usize,
            partitions: assigned.iter().map(|it| global(plan, it)).collect(),
        }))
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

    fn connect(&self) -> Result<Connection, LoadError> {
        let find = |admin: &mut Admin| admin.coordinator(&self.group);
        let found = self.brokers.with_admin(self.plan, find)?;
        // A single broker is reached at the route's address, regardless of what it advertises.
        let address = match self.brokers.addresses[..] {
            [only] => only,
            _ => found,
        };
        self.brokers.connect(address, response_timeout(self.plan))
    }
}

impl GroupCoordinator for Coordinator<'_> {
    type Error = LoadError;

    fn group_id(&self) -> GroupId {
        GroupId(text(&self.group))
    }

    /// Retries retriable errors for up to 60 s, and lost connections only in a replicated run.
    fn call<R: Message>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LoadError> {
        let plan = self.plan;
        // Versions are fixed, not negotiated, so that every broker under test does the same work.
        let (version, timeout) = match ApiKey::try_from(R::KEY) {
            Ok(ApiKey::JoinGroup) => (4, JOIN_TIMEOUT),
            Ok(ApiKey::SyncGroup) => (2, JOIN_TIMEOUT),
            Ok(ApiKey::Heartbeat) => (2, response_timeout(plan)),
            Ok(ApiKey::OffsetCommit) => (6, response_timeout(plan)),
            Ok(ApiKey::OffsetFetch) => (5, response_timeout(plan)),
            _ => (max_version, response_timeout(plan)),
        };
        let attempt = || -> Result<R::Response, LoadError> {
            let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
            connection.set_timeout(timeout)?;
            let reply = connection.call(request, version)?;
            // After a retriable error, another broker may be the coordinator.
            self.connection = (!is_retriable_code(code_of(&reply))).then_some(connection);
            Ok(reply)
        };
        RETRY.run(attempt, |reply| match reply {
            Ok(reply) => is_retriable_code(code_of(reply)),
            Err(error) => plan.is_replicated() && error.is_retriable(),
        })
    }

    fn check(code: i16, api: &'static str, _: &str) -> Result<(), LoadError> {
        check_code(api, code)
    }
}

impl Admin {
    /// Finds a group's coordinator, retrying while the broker creates the offsets topic.
    pub(super) fn coordinator(&mut self, group: &str) -> Result<SocketAddr, LoadError> {
        let lookup = RETRY.run(
            || self.connection.find_coordinator(KeyType::Group, group, 2),
            |it| matches!(it, Ok(Lookup::Rejected(code, _)) if is_retriable_code(*code)),
        );
        match lookup? {
            Lookup::Found(address) => resolve(&self.connector, &address),
            Lookup::Rejected(code, _) => Err(LoadError::Refused {
                request: "FindCoordinator",
                code,
            }),
        }
    }

    /// Deletes the given groups, which must be empty.
    pub(super) fn delete_groups(&mut self, groups: &[String]) -> Result<(), LoadError> {
        for group in groups {
            let address = self.coordinator(group)?;
            Admin::connect_as(address, &self.connector)?.call(&requests::delete_group(group), 1)?;
        }
        Ok(())
    }
}

/// Assigns each member a range of every topic's partitions, with the member count as user data.
fn assign(plan: &Plan, members: ByMember) -> Result<ByMember, LoadError> {
    let user_data = Bytes::copy_from_slice(&(members.len() as u32).to_be_bytes());
    let partitions: Vec<i32> = (0..plan.partitions as i32).collect();
    let ranges = membership::ranges(&partitions, members.len());
    let assignments = members.into_keys().zip(ranges).map(|(member, range)| {
        let topics = (0..plan.topics).map(|it| (plan.topic_name(it), range.clone()));
        let topics: Vec<_> = topics.filter(|it| !it.1.is_empty()).collect();
        let assignment = membership::assignment(&topics, Some(user_data.clone()))?;
        Ok((member, assignment))
    });
    assignments.collect()
}

fn global(plan: &Plan, (topic, partition): &PartitionOf) -> GlobalPartition {
    Numbering::of(plan).global_named(topic, *partition)
}
