//! Describes a streams group: each member with the input partitions of its active tasks.

use super::{GroupDescription, Member, find};
use crate::{Coordinator, Failure};
use thalweg_wire::streams::{DescribedMember, DescribedSubtopology, StreamsGroupDescribeRequest};

/// Describes a streams group, or returns `None` if there is none of that name.
pub(super) fn described(
    coordinator: &mut Coordinator,
) -> Result<Option<GroupDescription>, Failure> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![coordinator.group_id().0],
        ..StreamsGroupDescribeRequest::default()
    };
    let Some(found) = find(coordinator, &request)? else {
        return Ok(None);
    };
    let topology = found.topology.and_then(|topology| topology.subtopologies);
    let topology = topology.unwrap_or_default();
    let members = found.members.iter().map(|info| member(info, &topology));
    Ok(Some(GroupDescription {
        kind: "streams",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.unwrap_or_default().to_string(),
        members: members.collect(),
        is_shared: false,
    }))
}

fn member(info: &DescribedMember, topology: &[DescribedSubtopology]) -> Member {
    let tasks = info.assignment.active_tasks.iter().flat_map(|tasks| {
        let mut all = topology.iter();
        let read = all.find(|one| one.subtopology_id == tasks.subtopology_id);
        let topics = read.into_iter().flat_map(|one| {
            let internal = one
                .repartition_source_topics
                .iter()
                .map(|topic| &topic.name);
            one.source_topics.iter().chain(internal)
        });
        topics.flat_map(|topic| {
            let numbers = tasks.partitions.iter();
            numbers.map(|number| (topic.to_string(), *number))
        })
    });
    Member {
        id: info.member_id.to_string(),
        client: info.client_id.to_string(),
        host: info.client_host.to_string(),
        instance: info.instance_id.as_ref().map(ToString::to_string),
        partitions: tasks.collect(),
    }
}
