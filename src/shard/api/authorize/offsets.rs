//! The rules for requests that commit, fetch or delete the offsets of groups.

use std::collections::BTreeMap;

use super::check::{Check, Verdict, offsets_topic_name};
use crate::api::fields::WithError;
use crate::api::groups::offset_fetch::{
    GROUP_ERROR_SINCE, GROUPS_SINCE, older_topic, refused_topic,
};
use crate::api::groups::offsets::{commit_result, delete_result, txn_commit_result};
use thalweg_access::acl::Operation::{Delete, Describe, Read, Write};
use thalweg_wire::messages::alter_share_group_offsets_response as altered;
use thalweg_wire::messages::delete_share_group_offsets_response as share_deleted;
use thalweg_wire::messages::offset_fetch_response as fetched;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes, shares};

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

pub fn offset_commit(check: &mut Check<'_>, request: &mut OffsetCommitRequest) -> Verdict {
    let of_group = check.denial(Read.on_group(&request.group_id));
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let error = (of_group.clone()).or_else(|| check.offsets_topic_denial(Read, &topic.name))?;
        let partitions = topic.partitions.iter();
        let codes = partitions.map(|it| (it.partition_index, error.code.code()));
        Some(commit_result(topic.name.clone(), codes.collect()))
    });
    if of_group.is_some() {
        return check.respond(&OffsetCommitResponse::default().with_topics(refused));
    }
    check.append(refused, |it: &mut OffsetCommitResponse| &mut it.topics)
}

pub fn txn_offset_commit(check: &mut Check<'_>, request: &mut TxnOffsetCommitRequest) -> Verdict {
    let of_all = check.denial(Write.on_transactional_id(&request.transactional_id));
    let of_all = of_all.or_else(|| check.denial(Read.on_group(&request.group_id)));
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let error = (of_all.clone()).or_else(|| check.offsets_topic_denial(Read, &topic.name))?;
        let partitions = topic.partitions.iter();
        let codes = partitions.map(|it| (it.partition_index, error.code.code()));
        Some(txn_commit_result(topic.name.clone(), codes.collect()))
    });
    if of_all.is_some() {
        return check.respond(&TxnOffsetCommitResponse::default().with_topics(refused));
    }
    check.append(refused, |it: &mut TxnOffsetCommitResponse| &mut it.topics)
}

pub fn offset_fetch(check: &mut Check<'_>, request: &mut OffsetFetchRequest) -> Verdict {
    if check.version() >= GROUPS_SINCE {
        return offset_fetch_of_groups(check, request);
    }
    let of_group = check.denial(Describe.on_group(&request.group_id));
    if let Some(error) = (of_group.as_ref()).filter(|_| check.version() >= GROUP_ERROR_SINCE) {
        return check.respond(&OffsetFetchResponse::default().with_error_code(error.code.code()));
    }
    let mut none = Vec::new();
    let topics = request.topics.as_mut().unwrap_or(&mut none);
    let refused = check.remove_denied(topics, |check, topic| {
        let error = (of_group.clone()).or_else(|| check.denial(Describe.on_topic(&topic.name)))?;
        let (name, indexes) = (topic.name.clone(), &topic.partition_indexes);
        Some(older_topic(refused_topic(name, indexes, error.code.code())))
    });
    if of_group.is_some() {
        return check.respond(&OffsetFetchResponse::default().with_topics(refused));
    }
    check.amend(|visible, response: &mut OffsetFetchResponse| {
        (response.topics).retain(|topic| visible.describes_topic(&topic.name));
        if response.error_code == 0 {
            response.topics.extend(refused);
        }
    })
}

fn offset_fetch_of_groups(check: &mut Check<'_>, request: &mut OffsetFetchRequest) -> Verdict {
    let refused_groups = check.remove_denied(&mut request.groups, |check, group| {
        let error = check.denial(Describe.on_group(&group.group_id))?;
        let result = fetched::OffsetFetchResponseGroup::default();
        Some((result.with_group_id(group.group_id.clone())).with_error_code(error.code.code()))
    });
    let mut refused_topics = BTreeMap::<StrBytes, Vec<_>>::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else {
            continue;
        };
        let refused = check.remove_denied(topics, |check, topic| {
            check.offsets_topic_denial(Describe, &topic.name)?;
            let (name, indexes) = (topic.name.clone(), &topic.partition_indexes);
            Some(refused_topic(name, indexes, TOPIC_DENIED))
        });
        let of_group = refused_topics.entry(group.group_id.0.clone());
        of_group.or_default().extend(refused);
    }
    let context = check.context;
    check.amend(move |visible, response: &mut OffsetFetchResponse| {
        for group in &mut response.groups {
            group.topics.retain(|topic| {
                let name = offsets_topic_name(visible.metadata, context, &topic.name);
                name.is_none_or(|name| visible.describes_topic(name))
            });
            let refused = refused_topics.remove(&group.group_id.0);
            let refused = refused.filter(|_| group.error_code == 0);
            group.topics.extend(refused.into_iter().flatten());
        }
        response.groups.extend(refused_groups);
    })
}

pub fn offset_delete(check: &mut Check<'_>, request: &mut OffsetDeleteRequest) -> Verdict {
    if let Some(error) = check.denial(Delete.on_group(&request.group_id)) {
        return check.respond(&OffsetDeleteResponse::default().with_error_code(error.code.code()));
    }
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        check.denial(Read.on_topic(&topic.name))?;
        let partitions = topic.partitions.iter();
        let codes = partitions.map(|it| (it.partition_index, TOPIC_DENIED));
        Some(delete_result(topic.name.clone(), codes.collect()))
    });
    check.amend(|_, response: &mut OffsetDeleteResponse| {
        if response.error_code == 0 {
            response.topics.extend(refused);
        }
    })
}

pub fn describe_share_offsets(
    check: &mut Check<'_>,
    request: &mut shares::DescribeShareGroupOffsetsRequest,
) -> Verdict {
    let refused_groups = check.remove_denied(&mut request.groups, |check, group| {
        let error = check.denial(Describe.on_group(&group.group_id))?;
        Some(shares::GroupOffsets {
            group_id: group.group_id.clone(),
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        })
    });
    let mut refused_topics = BTreeMap::<StrBytes, Vec<_>>::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else {
            continue;
        };
        let refused = check.remove_denied(topics, |check, topic| {
            let mut message = check.denial(Describe.on_topic(&topic.topic_name))?.message;
            let partitions = topic
                .partitions
                .iter()
                .map(|index| shares::PartitionOffsets {
                    partition_index: *index,
                    start_offset: -1,
                    error_code: TOPIC_DENIED,
                    error_message: message.take(),
                    ..Default::default()
                });
            Some(shares::TopicOffsets {
                topic_name: topic.topic_name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            })
        });
        let of_group = refused_topics.entry(group.group_id.clone());
        of_group.or_default().extend(refused);
    }
    check.amend(
        move |visible, response: &mut shares::DescribeShareGroupOffsetsResponse| {
            for group in &mut response.groups {
                (group.topics).retain(|topic| visible.describes_topic(&topic.topic_name));
                let refused = refused_topics.remove(&group.group_id);
                let refused = refused.filter(|_| group.error_code == 0);
                group.topics.extend(refused.into_iter().flatten());
            }
            response.groups.extend(refused_groups);
        },
    )
}

pub fn alter_share_offsets(
    check: &mut Check<'_>,
    request: &mut AlterShareGroupOffsetsRequest,
) -> Verdict {
    if let Some(error) = check.denial(Read.on_group(&request.group_id)) {
        return check.respond(&AlterShareGroupOffsetsResponse::of_error(error));
    }
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let mut message = check.denial(Read.on_topic(&topic.topic_name))?.message;
        let partitions = topic.partitions.iter().map(|partition| {
            altered::AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(TOPIC_DENIED)
                .with_error_message(message.take())
        });
        let result = altered::AlterShareGroupOffsetsResponseTopic::default();
        let result = result.with_topic_name(topic.topic_name.clone());
        Some(result.with_partitions(partitions.collect()))
    });
    check.append(refused, |it: &mut AlterShareGroupOffsetsResponse| {
        &mut it.responses
    })
}

pub fn delete_share_offsets(
    check: &mut Check<'_>,
    request: &mut DeleteShareGroupOffsetsRequest,
) -> Verdict {
    if let Some(error) = check.denial(Delete.on_group(&request.group_id)) {
        return check.respond(&DeleteShareGroupOffsetsResponse::of_error(error));
    }
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let error = check.denial(Read.on_topic(&topic.topic_name))?;
        let result = share_deleted::DeleteShareGroupOffsetsResponseTopic::of_error(error);
        Some(result.with_topic_name(topic.topic_name.clone()))
    });
    check.append(refused, |it: &mut DeleteShareGroupOffsetsResponse| {
        &mut it.responses
    })
}
