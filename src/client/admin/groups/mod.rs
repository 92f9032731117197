//! Lists, describes and deletes groups of every type, and resets their offsets.

mod list;
mod reset;
mod shares;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::Admin;
use crate::coordinator::KeyType;
use crate::responses::Entries;
use crate::{Coordinator, Failure, NEWEST, member, requests, shown};
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message as Request;
use thalweg_wire::membership::PartitionOf;
use thalweg_wire::messages::describe_groups_response::DescribedGroupMember;
use thalweg_wire::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest, TopicName};

pub use reset::{ALL_TOPICS, OffsetReset, Outdated, ResetOffsets, ResetTo};

pub type Offsets = BTreeMap<PartitionOf, i64>;

/// A group, as its coordinator describes it.
pub struct GroupDescription {
    /// The group's type, as ListGroups names it.
    pub kind: &'static str,
    pub state: String,
    /// The name of the partition assignor.
    pub assignor: String,
    pub members: Vec<Member>,
    /// Whether the group is a share group.
    pub is_shared: bool,
}

/// A group member, which serializes as `thalweg group describe` prints it.
#[derive(serde::Serialize)]
pub struct Member {
    #[serde(rename = "member")]
    pub id: String,
    pub client: String,
    /// The client's host in Kafka's format, with a leading slash.
    pub host: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    pub partitions: Vec<PartitionOf>,
}

/// A group's offset, the log end offset and the lag in one partition, where known.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    /// The committed offset, or a share group's start offset.
    pub offset: Option<i64>,
    pub end: Option<i64>,
    pub lag: Option<i64>,
}

/// The position in every partition that has an offset or is assigned to a member.
pub type Positions = BTreeMap<PartitionOf, Position>;

impl Admin {
    /// Returns a group's members, and its position in each partition.
    pub fn describe_group(&self, group: &str) -> Result<(GroupDescription, Positions), Failure> {
        let mut coordinator = self.coordinator(KeyType::Group, group)?;
        let found = describe_any(&mut coordinator)?;
        let mut positions = if found.is_shared {
            shares::positions(&mut coordinator)?
        } else {
            let committed = member::committed(&mut coordinator, None)?.into_iter();
            let position = |offset| Position {
                offset: Some(offset),
                ..Position::default()
            };
            committed
                .map(|(at, offset)| (at, position(offset)))
                .collect()
        };
        for at in found.members.iter().flat_map(|it| &it.partitions) {
            positions.entry(at.clone()).or_default();
        }
        self.find_ends(&mut positions, !found.is_shared);
        Ok((found, positions))
    }

    /// Fills in the log end offsets and, if `computes_lag`, the lag as end minus offset.
    fn find_ends(&self, positions: &mut Positions, computes_lag: bool) {
        let mut ends = BTreeMap::new();
        for topic in topics_of(positions.keys()) {
            // An assigned topic may have been deleted; still show the others.
            ends.extend(self.end_offsets(topic).unwrap_or_default());
        }
        for (at, position) in positions {
            position.end = ends.get(at).copied();
            if computes_lag {
                let both = position.end.zip(position.offset);
                position.lag = both.map(|(end, offset)| end - offset);
            }
        }
    }

    pub fn delete_group(&self, group: &str) -> Result<(), Failure> {
        let mut coordinator = self.coordinator(KeyType::Group, group)?;
        let reply = coordinator.call(&requests::delete_group(group), NEWEST, |reply| {
            reply.results.first().map_or(0, |result| result.error_code)
        })?;
        for result in &reply.results {
            self.check(result.error_code, None, &format!("group {}", shown(group)))?;
        }
        Ok(())
    }
}

/// Returns the distinct topics of `partitions`, which must be grouped by topic.
pub fn topics_of<'a>(partitions: impl Iterator<Item = &'a PartitionOf>) -> Vec<&'a str> {
    let mut topics: Vec<&str> = partitions.map(|(topic, _)| topic.as_str()).collect();
    topics.dedup();
    topics
}

/// Describes a group, trying each type: classic, consumer (KIP-848), streams (KIP-1071) and share
/// (KIP-932).
fn describe_any(coordinator: &mut Coordinator) -> Result<GroupDescription, Failure> {
    for kind in [classic, consumer, streams::described, shares::described] {
        if let Some(found) = kind(coordinator)? {
            return Ok(found);
        }
    }
    Err(Failure::not_found(format!(
        "group {}; 'thalweg group list' shows the existing groups",
        shown(&coordinator.group_id())
    )))
}

fn classic(coordinator: &mut Coordinator) -> Result<Option<GroupDescription>, Failure> {
    let request = DescribeGroupsRequest::default().with_groups(vec![coordinator.group_id()]);
    let found = find(coordinator, &request)?;
    let found = found.filter(|found| found.group_state.as_str() != "Dead");
    Ok(found.map(|found| GroupDescription {
        kind: "classic",
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        members: found.members.iter().map(classic_member).collect(),
        is_shared: false,
    }))
}

fn consumer(coordinator: &mut Coordinator) -> Result<Option<GroupDescription>, Failure> {
    let request =
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
    let found = find(coordinator, &request)?;
    Ok(found.map(|found| GroupDescription {
        kind: "consumer",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        members: (found.members.iter())
            .map(|member| {
                let topics = member.assignment.topic_partitions.iter();
                Member {
                    id: member.member_id.to_string(),
                    client: member.client_id.to_string(),
                    host: member.client_host.to_string(),
                    instance: member.instance_id.as_ref().map(ToString::to_string),
                    partitions: flatten(topics.map(|it| (&it.topic_name, &it.partitions))),
                }
            })
            .collect(),
        is_shared: false,
    }))
}

/// Sends the describe request for one type of group. Returns `None` if no such group exists.
fn find<R: Request<Response: Entries>>(
    coordinator: &mut Coordinator,
    request: &R,
) -> Result<Option<<R::Response as Entries>::Entry>, Failure> {
    // A broker that does not support the API has no groups of that type.
    if !coordinator.supports::<R>()? {
        return Ok(None);
    }
    let reply = coordinator.call(request, NEWEST, Entries::first_error)?;
    if reply.first_error() == ErrorCode::GroupIdNotFound.code() {
        return Ok(None);
    }
    let group = coordinator.group_id();
    coordinator.connector().check_all(&reply, &shown(&group))?;
    Ok(reply.entries().first().cloned())
}

/// Flattens a per-topic assignment into topic-partition pairs.
fn flatten<'a>(topics: impl Iterator<Item = (&'a TopicName, &'a Vec<i32>)>) -> Vec<PartitionOf> {
    let partitions = topics.flat_map(|(name, numbers)| {
        let numbers = numbers.iter();
        numbers.map(move |number| (name.0.to_string(), *number))
    });
    partitions.collect()
}

fn classic_member(member: &DescribedGroupMember) -> Member {
    Member {
        id: member.member_id.to_string(),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        instance: member.group_instance_id.as_ref().map(ToString::to_string),
        // Assignments of other protocol types are opaque.
        partitions: thalweg_wire::membership::partitions_in(&member.member_assignment)
            .unwrap_or_default(),
    }
}
