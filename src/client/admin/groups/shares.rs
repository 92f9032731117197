//! Describes a share group's members and offsets, and alters its start offsets.

use super::{GroupDescription, Member, Offsets, Position, Positions, find, flatten};
use crate::{Coordinator, Failure, NEWEST, requests};
use thalweg_wire::messages::ShareGroupDescribeRequest;
use thalweg_wire::messages::share_group_describe_response as response;
use thalweg_wire::shares::Lag;

/// Describes a share group, or returns `None` if there is none of that name.
pub(super) fn described(
    coordinator: &mut Coordinator,
) -> Result<Option<GroupDescription>, Failure> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
    let found = find(coordinator, &request, |reply| {
        let found = reply.groups.first()?;
        Some((found, found.error_code, found.error_message.as_deref()))
    })?;
    Ok(found.map(|found| GroupDescription {
        kind: "share",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        members: found.members.iter().map(member).collect(),
        is_shared: true,
    }))
}

fn member(described: &response::Member) -> Member {
    let topics = described.assignment.topic_partitions.iter();
    Member {
        id: described.member_id.to_string(),
        client: described.client_id.to_string(),
        host: described.client_host.to_string(),
        instance: None,
        partitions: flatten(topics.map(|it| (&it.topic_name, &it.partitions))),
    }
}

/// Returns the share group's start offset and lag in each partition. The lag comes from the
/// coordinator, because records after the start offset may already be acknowledged.
pub(super) fn positions(coordinator: &mut Coordinator) -> Result<Positions, Failure> {
    let request = requests::share_offsets([coordinator.group_id()]);
    let reply = coordinator.call(&request, NEWEST, |reply| {
        reply.groups.first().map_or(0, |group| group.error_code)
    })?;
    let mut found = Positions::new();
    for group in &reply.groups {
        let message = group.error_message.as_deref();
        coordinator.check(group.error_code, message, "the group's offsets")?;
        for topic in &group.topics {
            for part in &topic.partitions {
                let present = |number: i64| (number >= 0).then_some(number);
                let Lag(lag) = part.lag;
                let position = Position {
                    offset: present(part.start_offset),
                    end: None,
                    lag: present(lag),
                };
                found.insert(
                    (topic.topic_name.to_string(), part.partition_index),
                    position,
                );
            }
        }
    }
    Ok(found)
}

/// Sets the share group's start offsets with AlterShareGroupOffsets.
pub(super) fn alter_offsets(
    coordinator: &mut Coordinator,
    offsets: &Offsets,
    what: &str,
) -> Result<(), Failure> {
    let request = requests::alter_share_offsets(coordinator.group_id(), offsets.clone());
    let reply = coordinator.call(&request, NEWEST, |reply| reply.error_code)?;
    coordinator.check(reply.error_code, reply.error_message.as_deref(), what)?;
    for topic in &reply.responses {
        for partition in &topic.partitions {
            let at = format!(
                "{what}, {}:{}",
                *topic.topic_name, partition.partition_index
            );
            let message = partition.error_message.as_deref();
            coordinator.check(partition.error_code, message, &at)?;
        }
    }
    Ok(())
}
