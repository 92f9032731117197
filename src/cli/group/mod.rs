//! `thalweg group`: lists, describes, resets and deletes groups of every type.
//!
//! `member` implements a group member for `consume --group`, with `heartbeat`, `shutdown` and
//! `assignor`. `reset` changes committed offsets, `streams` and `shares` describe streams groups
//! and share groups, and `description` prints a group of any type. `list` prints all groups.

mod assignor;
mod description;
mod heartbeat;
mod list;
pub mod member;
pub mod offsets;
mod reset;
mod shares;
mod shutdown;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use clap::Subcommand;
use kafka_protocol::protocol::Request;
use serde_json::json;

use super::arguments::{Broker, Output};
use super::client::{NEWEST, check, shown};
use super::coordinator::Coordinator;
use super::{Failure, print_line};
use description::{GroupDescription, Member, Position, Positions};
use offsets::PartitionOf;
pub(crate) use reset::ALL_TOPICS;
pub use reset::Reset;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::describe_groups_response::DescribedGroupMember;
use thalweg_wire::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, TopicName,
};

#[derive(Debug, Subcommand)]
pub enum Group {
    /// List groups, with their lag in records.
    #[command(after_help = "Example:\n  thalweg group list --output json")]
    List {
        #[command(flatten)]
        broker: Broker,
    },
    /// Show a group's members and its lag in each partition.
    #[command(after_help = "Example:\n  thalweg group describe billing")]
    Describe {
        group: String,
        #[command(flatten)]
        broker: Broker,
    },
    /// Reset a group's offsets; without --execute, only show the new offsets.
    #[command(
        after_help = "Example:\n  thalweg group reset-offsets billing --topic orders --to-earliest \
                      --execute"
    )]
    ResetOffsets(Reset),
    /// Delete groups that have no members, with their offsets.
    #[command(after_help = "Example:\n  thalweg group delete billing")]
    Delete {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        #[command(flatten)]
        broker: Broker,
    },
}

/// Runs a `group` subcommand.
pub fn run(command: &Group) -> Result<u8, Failure> {
    match command {
        Group::List { broker } => list::run(broker),
        Group::Describe { group, broker } => describe(group, broker),
        Group::ResetOffsets(reset) => reset.run(),
        Group::Delete { groups, broker } => delete_all(groups, broker),
    }
    .map(|()| 0)
}

fn describe(group: &str, broker: &Broker) -> Result<(), Failure> {
    let (found, positions) = gather(group, broker)?;
    match broker.output {
        Output::Text => found.print(group, &positions),
        Output::Json => found.print_json(group, &positions),
    }
}

/// Returns a group's members, and its position in each partition.
pub(crate) fn gather(
    group: &str,
    broker: &Broker,
) -> Result<(GroupDescription, Positions), Failure> {
    let mut coordinator = Coordinator::connect(&broker.bootstrap_server, group)?;
    let found = describe_any(&mut coordinator, group)?;
    let mut positions = if found.is_shared {
        shares::positions(&mut coordinator)?
    } else {
        let committed = offsets::committed(&mut coordinator)?.into_iter();
        let position = |offset| Position {
            offset: Some(offset),
            ..Position::default()
        };
        committed
            .map(|(at, offset)| (at, position(offset)))
            .collect()
    };
    for at in found.assigned() {
        positions.entry(at.clone()).or_default();
    }
    find_ends(&mut positions, !found.is_shared, broker);
    Ok((found, positions))
}

/// Fills in the log end offsets and, if `computes_lag`, the lag as end minus offset.
fn find_ends(positions: &mut Positions, computes_lag: bool, broker: &Broker) {
    let topics = offsets::topics_of(positions.keys()).into_iter();
    let mut ends = BTreeMap::new();
    for topic in topics {
        // An assigned topic may have been deleted; still show the others.
        ends.extend(offsets::ends(&broker.bootstrap_server, topic).unwrap_or_default());
    }
    for (at, position) in positions {
        position.end = ends.get(at).copied();
        if computes_lag {
            let both = position.end.zip(position.offset);
            position.lag = both.map(|(end, offset)| end - offset);
        }
    }
}

/// Describes a group, trying each type: classic, consumer (KIP-848), streams (KIP-1071) and share
/// (KIP-932).
fn describe_any(coordinator: &mut Coordinator, group: &str) -> Result<GroupDescription, Failure> {
    for kind in [classic, consumer, streams::described, shares::described] {
        if let Some(found) = kind(coordinator, group)? {
            return Ok(found);
        }
    }
    Err(unknown(group))
}

fn classic(
    coordinator: &mut Coordinator,
    group: &str,
) -> Result<Option<GroupDescription>, Failure> {
    let request = DescribeGroupsRequest::default().with_groups(vec![coordinator.group_id()]);
    let reply = coordinator.call(&request, NEWEST, |reply| {
        reply.groups.first().map_or(0, |group| group.error_code)
    })?;
    let absent = ErrorCode::GroupIdNotFound.code();
    let found = reply.groups.into_iter().next();
    let found = found.filter(|found| found.error_code != absent);
    let Some(found) = found.filter(|found| found.group_state.as_str() != "Dead") else {
        return Ok(None);
    };
    check(
        found.error_code,
        found.error_message.as_deref(),
        &shown(group),
    )?;
    Ok(Some(GroupDescription {
        kind: "classic",
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        members: found.members.iter().map(classic_member).collect(),
        is_shared: false,
    }))
}

fn consumer(
    coordinator: &mut Coordinator,
    group: &str,
) -> Result<Option<GroupDescription>, Failure> {
    let request =
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
    let found = find(
        coordinator,
        group,
        &request,
        |reply| &reply.groups,
        |it| (it.error_code, it.error_message.as_deref()),
    )?;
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

/// Sends a describe request for a non-classic group. Returns `None` if no such group exists.
fn find<R: Request, G: Clone>(
    coordinator: &mut Coordinator,
    group: &str,
    request: &R,
    groups: fn(&R::Response) -> &Vec<G>,
    error: fn(&G) -> (i16, Option<&str>),
) -> Result<Option<G>, Failure> {
    // A broker that does not support the API has no groups of that type.
    if !coordinator.supports::<R>()? {
        return Ok(None);
    }
    let reply = coordinator.call(request, NEWEST, |reply| {
        groups(reply).first().map_or(0, |found| error(found).0)
    })?;
    let found = groups(&reply).first().cloned();
    let absent = ErrorCode::GroupIdNotFound.code();
    let Some(found) = found.filter(|found| error(found).0 != absent) else {
        return Ok(None);
    };
    let (code, message) = error(&found);
    check(code, message, &shown(group))?;
    Ok(Some(found))
}

/// Flattens a per-topic assignment into topic-partition pairs.
fn flatten<'a>(topics: impl Iterator<Item = (&'a TopicName, &'a Vec<i32>)>) -> Vec<PartitionOf> {
    let partitions = topics.flat_map(|(name, numbers)| {
        let numbers = numbers.iter();
        numbers.map(move |number| (name.0.to_string(), *number))
    });
    partitions.collect()
}

fn unknown(group: &str) -> Failure {
    Failure::failed(format!(
        "there is no group {}; 'thalweg group list' shows the existing groups",
        shown(group)
    ))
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

/// Deletes each group, continuing after failures, and returns the errors combined.
fn delete_all(groups: &[String], broker: &Broker) -> Result<(), Failure> {
    let failures = groups.iter().filter_map(|one| delete(one, broker).err());
    let all = failures.reduce(|first, next| Failure {
        message: format!("{}\n{}", first.message, next.message),
        ..first
    });
    all.map_or(Ok(()), Err)
}

fn delete(group: &str, broker: &Broker) -> Result<(), Failure> {
    let mut coordinator = Coordinator::connect(&broker.bootstrap_server, group)?;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![coordinator.group_id()]);
    let reply = coordinator.call(&request, NEWEST, |reply| {
        reply.results.first().map_or(0, |result| result.error_code)
    })?;
    for result in &reply.results {
        check(result.error_code, None, &format!("group {}", shown(group)))?;
    }
    match broker.output {
        Output::Text => print_line(crate::escape::name(&format!("Deleted group {group}."))),
        Output::Json => print_line(json!({ "deleted": group })),
    }
}
