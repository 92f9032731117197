//! The rules for requests that find, join, describe or delete groups.

use super::check::{Check, Verdict};
use crate::api::error::ApiError;
use crate::api::fields::WithError;
use crate::api::groups::find_coordinator::{GROUP, KEYS_SINCE, TRANSACTION, no_coordinator};
use thalweg_access::acl::Operation::{ClusterAction, Delete, Describe, Read};
use thalweg_access::acl::ResourceType;
use thalweg_wire::messages::consumer_group_describe_response as consumers;
use thalweg_wire::messages::delete_groups_response::DeletableGroupResult;
use thalweg_wire::messages::describe_groups_response as classic;
use thalweg_wire::messages::share_group_describe_response as shares;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes, streams};

/// The first version of DescribeGroups with an error message.
const MESSAGE_SINCE: i16 = 6;

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const HIDDEN_TOPICS: StrBytes =
    StrBytes::from_static_str("the group has topics that the client may not describe");

pub fn find_coordinator(check: &mut Check<'_>, request: &mut FindCoordinatorRequest) -> Verdict {
    let key_type = request.key_type;
    let denial = |check: &mut Check<'_>, key: &str| match key_type {
        GROUP => check.denial(Describe.on_group(key)),
        TRANSACTION => check.denial(Describe.on_transactional_id(key)),
        _ => check.denial(ClusterAction.on_cluster()),
    };
    if check.version() < KEYS_SINCE {
        let Some(error) = denial(check, &request.key) else {
            return Verdict::Allow;
        };
        let response = FindCoordinatorResponse::default().with_error_code(error.code.code());
        let response = response.with_error_message(error.message);
        return check.respond(&response.with_node_id((-1).into()).with_port(-1));
    }
    let refused = check.remove_denied(&mut request.coordinator_keys, |check, key| {
        Some(no_coordinator(denial(check, key)?).with_key(key.clone()))
    });
    if request.coordinator_keys.is_empty() && !refused.is_empty() {
        // The handler would create the coordinator's internal topic.
        return check.respond(&FindCoordinatorResponse::default().with_coordinators(refused));
    }
    check.append(refused, |it: &mut FindCoordinatorResponse| {
        &mut it.coordinators
    })
}

/// Checks a heartbeat: its group, and then every topic that it names.
fn heartbeat_denial<'a>(
    check: &mut Check<'_>,
    group: &str,
    mut topics: impl Iterator<Item = &'a StrBytes>,
) -> Option<ApiError> {
    let of_group = check.denial(Read.on_group(group));
    of_group.or_else(|| topics.find_map(|name| check.denial(Describe.on_topic(name))))
}

pub fn consumer_heartbeat(
    check: &mut Check<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Verdict {
    let topics = request.subscribed_topic_names.iter().flatten();
    let denial = heartbeat_denial(check, &request.group_id, topics.map(|it| &it.0));
    check.refuse_if(denial.map(ConsumerGroupHeartbeatResponse::of_error))
}

pub fn share_heartbeat(check: &mut Check<'_>, request: &ShareGroupHeartbeatRequest) -> Verdict {
    let topics = request.subscribed_topic_names.iter().flatten();
    let denial = heartbeat_denial(check, &request.group_id, topics.map(|it| &it.0));
    check.refuse_if(denial.map(ShareGroupHeartbeatResponse::of_error))
}

pub fn streams_heartbeat(
    check: &mut Check<'_>,
    request: &streams::StreamsGroupHeartbeatRequest,
) -> Verdict {
    let subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let topics = subtopologies.flat_map(|it| {
        let internal = (it.state_changelog_topics.iter()).chain(&it.repartition_source_topics);
        let plain = it.source_topics.iter().chain(&it.repartition_sink_topics);
        plain.chain(internal.map(|topic| &topic.name))
    });
    match heartbeat_denial(check, &request.group_id, topics) {
        None => Verdict::Allow,
        Some(error) => check.respond(&streams::StreamsGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message,
            acceptable_recovery_lag: -1,
            ..Default::default()
        }),
    }
}

pub fn describe_groups(check: &mut Check<'_>, request: &mut DescribeGroupsRequest) -> Verdict {
    let has_message = check.version() >= MESSAGE_SINCE;
    let refused = check.remove_denied(&mut request.groups, |check, group| {
        let error = check.denial(Describe.on_group(group))?;
        let result = classic::DescribedGroup::default().with_group_id(group.clone());
        let result = result.with_error_message(error.message.filter(|_| has_message));
        Some(result.with_error_code(error.code.code()))
    });
    let has_operations = request.include_authorized_operations;
    check.amend(move |visible, response: &mut DescribeGroupsResponse| {
        // Before version 6, a group that does not exist has no error, and gets its operations too.
        let described = response.groups.iter_mut().filter(|it| it.error_code == 0);
        for group in described.filter(|_| has_operations) {
            group.authorized_operations = visible.operations(ResourceType::Group, &group.group_id);
        }
        response.groups.extend(refused);
    })
}

pub fn describe_consumer_groups(
    check: &mut Check<'_>,
    request: &mut ConsumerGroupDescribeRequest,
) -> Verdict {
    let failed = |group: &GroupId, code, message| {
        let result = consumers::DescribedGroup::default().with_group_id(group.clone());
        result.with_error_code(code).with_error_message(message)
    };
    let refused = check.remove_denied(&mut request.group_ids, |check, group| {
        let error = check.denial(Describe.on_group(group))?;
        Some(failed(group, error.code.code(), error.message))
    });
    check.amend(
        move |visible, response: &mut ConsumerGroupDescribeResponse| {
            for group in &mut response.groups {
                visible.set_group_operations(&group.group_id, &mut group.authorized_operations);
                let is_hidden = (group.members.iter())
                    .flat_map(|it| [&it.assignment, &it.target_assignment])
                    .flat_map(|it| &it.topic_partitions)
                    .any(|topic| !visible.describes_topic(&topic.topic_name));
                if is_hidden {
                    *group = failed(&group.group_id, TOPIC_DENIED, Some(HIDDEN_TOPICS));
                }
            }
            response.groups.extend(refused);
        },
    )
}

pub fn describe_share_groups(
    check: &mut Check<'_>,
    request: &mut ShareGroupDescribeRequest,
) -> Verdict {
    let failed = |group: &GroupId, code, message| {
        let result = shares::DescribedGroup::default().with_group_id(group.clone());
        result.with_error_code(code).with_error_message(message)
    };
    let refused = check.remove_denied(&mut request.group_ids, |check, group| {
        let error = check.denial(Describe.on_group(group))?;
        Some(failed(group, error.code.code(), error.message))
    });
    check.amend(move |visible, response: &mut ShareGroupDescribeResponse| {
        for group in &mut response.groups {
            visible.set_group_operations(&group.group_id, &mut group.authorized_operations);
            let members = group.members.iter();
            let mut topics = members.flat_map(|it| &it.assignment.topic_partitions);
            if topics.any(|topic| !visible.describes_topic(&topic.topic_name)) {
                *group = failed(&group.group_id, TOPIC_DENIED, Some(HIDDEN_TOPICS));
            }
        }
        response.groups.extend(refused);
    })
}

pub fn describe_streams_groups(
    check: &mut Check<'_>,
    request: &mut streams::StreamsGroupDescribeRequest,
) -> Verdict {
    let failed = |group: &StrBytes, error_code, error_message| streams::DescribedGroup {
        group_id: group.clone(),
        error_code,
        error_message,
        authorized_operations: i32::MIN,
        ..Default::default()
    };
    let refused = check.remove_denied(&mut request.group_ids, |check, group| {
        let error = check.denial(Describe.on_group(group))?;
        Some(failed(group, error.code.code(), error.message))
    });
    check.amend(
        move |visible, response: &mut streams::StreamsGroupDescribeResponse| {
            for group in &mut response.groups {
                visible.set_group_operations(&group.group_id, &mut group.authorized_operations);
                if topology_topics(group).any(|name| !visible.describes_topic(name)) {
                    *group = failed(&group.group_id, TOPIC_DENIED, Some(HIDDEN_TOPICS));
                }
            }
            response.groups.extend(refused);
        },
    )
}

fn topology_topics(group: &streams::DescribedGroup) -> impl Iterator<Item = &StrBytes> {
    let subtopologies = group.topology.iter().flat_map(|it| &it.subtopologies);
    subtopologies.flatten().flat_map(|it| {
        let internal = (it.state_changelog_topics.iter()).chain(&it.repartition_source_topics);
        let plain = it.source_topics.iter().chain(&it.repartition_sink_topics);
        plain.chain(internal.map(|topic| &topic.name))
    })
}

pub fn list_groups(check: &Check<'_>) -> Verdict {
    if check.may(Describe.on_cluster()) {
        return Verdict::Allow;
    }
    check.amend(|visible, response: &mut ListGroupsResponse| {
        (response.groups).retain(|group| visible.allows(Describe.on_group(&group.group_id)));
    })
}

pub fn delete_groups(check: &mut Check<'_>, request: &mut DeleteGroupsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.groups_names, |check, group| {
        let error = check.denial(Delete.on_group(group))?;
        let result = DeletableGroupResult::default().with_group_id(group.clone());
        Some(result.with_error_code(error.code.code()))
    });
    check.append(refused, |it: &mut DeleteGroupsResponse| &mut it.results)
}
