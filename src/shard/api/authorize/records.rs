//! The rules for requests that write, read or delete records.

use super::check::{Check, RefusedTopics, Verdict, topic_name};
use crate::api::error::ApiError;
use crate::api::shares::fetch::error_reply;
use thalweg_access::acl::Operation::{ClusterAction, Delete, Describe, Read, Write};
use thalweg_cluster::Uuid;
use thalweg_wire::fetch_request::FetchBody;
use thalweg_wire::messages::delete_records_response as deleted;
use thalweg_wire::messages::describe_producers_response as producers;
use thalweg_wire::messages::list_offsets_response as listed;
use thalweg_wire::messages::offset_for_leader_epoch_response as epochs;
use thalweg_wire::messages::*;
use thalweg_wire::produce_request::ProduceBody;
use thalweg_wire::shares::NamedTopic;
use thalweg_wire::{ErrorCode, StrBytes};

/// The most writable topics that a connection remembers, by name and by id each.
const CACHED_TOPICS_MAX: usize = 1_024;

/// The offset of the low byte of a batch's attributes, and its flag for transactional batches.
const ATTRIBUTES_AT: usize = 22;
const TRANSACTIONAL: u8 = 0x10;

pub fn produce(check: &mut Check<'_>, request: &ProduceBody) -> RefusedTopics {
    // The mirror needs no Write, because it copies the ACLs that stop the source's producers.
    if request.is_mirror_append() {
        let denial = check.denial(ClusterAction.on_cluster());
        return denial.map_or_else(RefusedTopics::new, |error| refuse_all(request, &error));
    }
    if has_transactional_batch(request)
        && let Some(error) = transaction_denial(check, request)
    {
        return refuse_all(request, &error);
    }
    let mut refused = RefusedTopics::new();
    for index in 0..request.topics.len() {
        let (name, id) = request.topic(index);
        if let Some(error) = write_denial(check, name, id) {
            refused.insert(index, error);
        }
    }
    refused
}

fn refuse_all(request: &ProduceBody, error: &ApiError) -> RefusedTopics {
    let all = 0..request.topics.len();
    all.map(|index| (index, error.clone())).collect()
}

fn transaction_denial(check: &mut Check<'_>, request: &ProduceBody) -> Option<ApiError> {
    let Some(id) = request.transactional_id() else {
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        return Some(ApiError::new(
            code,
            "a transactional batch needs a transactional id",
        ));
    };
    check.denial(Write.on_transactional_id(id))
}

fn has_transactional_batch(request: &ProduceBody) -> bool {
    let partitions = request.partitions.iter();
    let mut attributes = partitions.filter_map(|it| request.records(it).get(ATTRIBUTES_AT));
    attributes.any(|byte| byte & TRANSACTIONAL != 0)
}

fn write_denial(check: &mut Check<'_>, name: &str, id: Uuid) -> Option<ApiError> {
    let cache = check.cache();
    let is_cached = match id.is_nil() {
        true => cache.writable_names.contains(name),
        false => cache.writable_ids.contains(&id),
    };
    if is_cached {
        return None;
    }
    // A large request is handled over several turns, in which the id may become known.
    let Some(name) = topic_name(check.metadata, name, id) else {
        return check.metadata.find_topic("", id).err();
    };
    if !check.may(Write.on_topic(name)) {
        return check.denial(Write.on_topic(name));
    }
    let exists = check.metadata.find_topic(name, id).is_ok();
    let cache = check.cache();
    if exists && id.is_nil() && cache.writable_names.len() < CACHED_TOPICS_MAX {
        cache.writable_names.insert(name.into());
    } else if !id.is_nil() && cache.writable_ids.len() < CACHED_TOPICS_MAX {
        cache.writable_ids.insert(id);
    }
    None
}

pub fn fetch(check: &mut Check<'_>, request: &FetchBody) {
    if request.is_from_replica {
        check.denial(ClusterAction.on_cluster());
        return;
    }
    for topic in &request.topics {
        if let Some(name) = topic_name(check.metadata, &topic.topic, topic.topic_id) {
            check.denial(Read.on_topic(name));
        }
    }
}

/// Checks the group of a share session request, and reports the denials of its topics. The handler
/// enforces those.
pub fn share_session(
    check: &mut Check<'_>,
    group: Option<&StrBytes>,
    topics: &[NamedTopic],
) -> Verdict {
    // The handler rejects a request without a group.
    let Some(group) = group else {
        return Verdict::Allow;
    };
    if let Some(error) = check.denial(Read.on_group(group)) {
        return Verdict::Respond(error_reply(check.context.to, error));
    }
    for topic in topics {
        if let Ok(topic) = check.metadata.find_topic("", topic.topic_id) {
            check.denial(Read.on_topic(&topic.name));
        }
    }
    Verdict::Allow
}

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

pub fn list_offsets(check: &mut Check<'_>, request: &mut ListOffsetsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        check.denial(Describe.on_topic(&topic.name))?;
        let partitions = topic.partitions.iter().map(|partition| {
            listed::ListOffsetsPartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(DENIED)
        });
        let result = listed::ListOffsetsTopicResponse::default().with_name(topic.name.clone());
        Some(result.with_partitions(partitions.collect()))
    });
    check.append(refused, |it: &mut ListOffsetsResponse| &mut it.topics)
}

pub fn offset_for_leader_epoch(
    check: &mut Check<'_>,
    request: &mut OffsetForLeaderEpochRequest,
) -> Verdict {
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        check.denial_unless(ClusterAction.on_cluster(), Describe.on_topic(&topic.topic))?;
        let partitions = topic.partitions.iter().map(|partition| {
            epochs::EpochEndOffset::default()
                .with_partition(partition.partition)
                .with_error_code(DENIED)
        });
        let result = epochs::OffsetForLeaderTopicResult::default().with_topic(topic.topic.clone());
        Some(result.with_partitions(partitions.collect()))
    });
    check.append(refused, |it: &mut OffsetForLeaderEpochResponse| {
        &mut it.topics
    })
}

pub fn delete_records(check: &mut Check<'_>, request: &mut DeleteRecordsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        check.denial(Delete.on_topic(&topic.name))?;
        let partitions = topic.partitions.iter().map(|partition| {
            deleted::DeleteRecordsPartitionResult::default()
                .with_partition_index(partition.partition_index)
                .with_low_watermark(-1)
                .with_error_code(DENIED)
        });
        let result = deleted::DeleteRecordsTopicResult::default().with_name(topic.name.clone());
        Some(result.with_partitions(partitions.collect()))
    });
    check.append(refused, |it: &mut DeleteRecordsResponse| &mut it.topics)
}

pub fn describe_producers(
    check: &mut Check<'_>,
    request: &mut DescribeProducersRequest,
) -> Verdict {
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let mut message = check.denial(Read.on_topic(&topic.name))?.message;
        let partitions = topic.partition_indexes.iter().map(|index| {
            producers::PartitionResponse::default()
                .with_partition_index(*index)
                .with_error_code(DENIED)
                .with_error_message(message.take())
        });
        let result = producers::TopicResponse::default().with_name(topic.name.clone());
        Some(result.with_partitions(partitions.collect()))
    });
    check.append(refused, |it: &mut DescribeProducersResponse| &mut it.topics)
}
