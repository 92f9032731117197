//! Describes a share group's members and offsets, and alters its start offsets.

use super::{GroupDescription, Member, Offsets, Position, Positions, find, flatten};
use crate::responses::{Entries, rows};
use crate::{Coordinator, Failure, NEWEST, requests};
use thalweg_wire::messages::ShareGroupDescribeRequest;
use thalweg_wire::messages::share_group_describe_response as response;

/// Describes a share group, or returns `None` if there is none of that name.
pub(super) fn described(
    coordinator: &mut Coordinator,
) -> Result<Option<GroupDescription>, Failure> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
    let found = find(coordinator, &request)?;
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
    let reply = coordinator.call(&request, NEWEST, Entries::first_error)?;
    let connector = coordinator.connector();
    connector.check_all(&reply, "the group's offsets")?;
    let present = |number: i64| (number >= 0).then_some(number);
    let rows = reply.groups.iter().flat_map(|group| {
        rows!(group.topics, topic_name, |it| Position {
            offset: present(it.start_offset),
            end: None,
            lag: present(it.lag.0),
        })
    });
    Ok(Positions::from_iter(
        rows.map(|it| ((it.topic.to_owned(), it.index), it.value)),
    ))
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
    for it in rows!(reply.responses, topic_name, |it| it
        .error_message
        .as_deref())
    {
        let at = format!("{what}, {}:{}", it.topic, it.index);
        coordinator.check(it.code, it.value, &at)?;
    }
    Ok(())
}
