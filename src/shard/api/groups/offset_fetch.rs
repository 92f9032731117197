//! OffsetFetch 1-10.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::api::fields::{Encoded, owned, text};
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::metadata::MetadataCopy;
use thalweg_cluster::Metadata;
use thalweg_groups::request::Fetched;
use thalweg_groups::{GroupError, GroupRequest, GroupResponse};
use thalweg_wire::messages::offset_fetch_response::*;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, ReplyTo, StrBytes, later, reply};

use super::offsets::{has_topic_ids, offsets_topic};
use super::{ReplyKind, code_of};

/// From this version on OffsetFetch has several groups (KIP-709).
pub const GROUPS_SINCE: i16 = 8;
/// Before this version a group's error is repeated for each partition.
pub const GROUP_ERROR_SINCE: i16 = 2;

/// One group of an OffsetFetch.
#[derive(Debug, Default)]
pub struct GroupFetch {
    group: StrBytes,
    /// A member of a consumer group, with its epoch.
    member: Option<(StrBytes, i32)>,
    /// Whether to reject partitions with pending transactional offsets (KIP-447).
    only_stable: bool,
    /// The requested partitions, or `None` for all committed offsets.
    topics: Option<Vec<(TopicName, Vec<i32>)>>,
    /// From version 10 on: the id by which the request named each of `topics`.
    requested_ids: Vec<TopicName>,
    /// From version 10 on: the requested ids that no topic has, with their partitions.
    unknown_ids: Vec<(TopicName, Vec<i32>)>,
}

impl Shard {
    pub(crate) fn offset_fetch(&mut self, context: RequestContext, request: OffsetFetchRequest) {
        let mut groups: Vec<GroupFetch> = if context.to.version >= GROUPS_SINCE {
            let groups = request.groups.into_iter();
            let fetch = |group: offset_fetch_request::OffsetFetchRequestGroup| GroupFetch {
                group: group.group_id.0,
                member: group.member_id.map(|id| (id, group.member_epoch)),
                only_stable: request.require_stable,
                topics: group.topics.map(|topics| {
                    let topics = topics.into_iter();
                    topics.map(|it| (it.name, it.partition_indexes)).collect()
                }),
                ..GroupFetch::default()
            };
            groups.map(fetch).collect()
        } else {
            vec![GroupFetch {
                group: request.group_id.0,
                only_stable: request.require_stable,
                topics: request.topics.map(|topics| {
                    let topics = topics.into_iter();
                    topics.map(|it| (it.name, it.partition_indexes)).collect()
                }),
                ..GroupFetch::default()
            }]
        };
        // Deduplicate requests for all offsets of a group, which could otherwise exhaust memory.
        let mut whole = BTreeSet::new();
        groups.retain(|fetch| fetch.topics.is_some() || whole.insert(fetch.group.clone()));
        if has_topic_ids(context) {
            (groups.iter_mut()).for_each(|fetch| resolve_topic_ids(&self.metadata, context, fetch));
        }
        let routed = groups.iter().map(to_group_request).collect();
        self.route_group_requests(context, ReplyKind::Fetch(groups), routed);
    }
}

/// Replaces the topic ids of a request with names, and sets aside those that no topic has.
fn resolve_topic_ids(metadata: &MetadataCopy, context: RequestContext, fetch: &mut GroupFetch) {
    let Some(topics) = &mut fetch.topics else {
        return;
    };
    for (id, partitions) in std::mem::take(topics) {
        match offsets_topic(metadata, context, &id) {
            Ok(topic) => {
                topics.push((TopicName(text(&topic.name)), partitions));
                fetch.requested_ids.push(id);
            }
            Err(_) => fetch.unknown_ids.push((id, partitions)),
        }
    }
}

fn to_group_request(fetch: &GroupFetch) -> GroupRequest {
    let keys = fetch.topics.as_ref().map(|topics| {
        let of_topic = |(name, partitions): &(TopicName, Vec<i32>)| {
            let name: Arc<str> = owned(&name.0);
            let indexes = partitions.iter();
            indexes
                .map(|index| (name.clone(), *index))
                .collect::<Vec<_>>()
        };
        topics.iter().flat_map(of_topic).collect()
    });
    GroupRequest::Fetch {
        group: owned(&fetch.group),
        member: (fetch.member.as_ref()).map(|(id, epoch)| (owned(id), *epoch)),
        places: keys,
    }
}

/// Encodes the OffsetFetch response. `ids_from` is set for versions that use topic ids.
pub(super) fn fetch_reply(
    to: ReplyTo,
    ids_from: Option<&Metadata>,
    groups: Vec<GroupFetch>,
    responses: impl Iterator<Item = GroupResponse>,
) -> Encoded {
    let results = responses.map(|outcome| match outcome {
        GroupResponse::Fetched(result) => result,
        _ => Err(GroupError::NotAvailable),
    });
    let mut response = OffsetFetchResponse::default();
    for (fetch, result) in groups.into_iter().zip(results) {
        let mut group = fetched_group(&fetch, result);
        if to.version >= GROUPS_SINCE {
            if let Some(image) = ids_from {
                replace_names_with_ids(&mut group, fetch, image);
            }
            response.groups.push(group);
            continue;
        }
        if to.version >= GROUP_ERROR_SINCE {
            response.error_code = group.error_code;
        } else if group.error_code != ErrorCode::None.code() {
            group.topics = refused_topics(fetch.topics.unwrap_or_default(), group.error_code);
        }
        response.topics = group.topics.into_iter().map(older_topic).collect();
    }
    reply::encode(to, &response)
}

fn fetched_group(
    fetch: &GroupFetch,
    result: Result<Vec<Fetched>, GroupError>,
) -> OffsetFetchResponseGroup {
    let error = code_of(&result);
    let topics = by_topic(fetch.topics.as_deref(), result.ok()).into_iter();
    let topics = topics.map(|(name, found)| {
        let partitions = found.into_iter().map(|found| {
            // A transactional commit is pending (KIP-447).
            if found.is_held && fetch.only_stable {
                return refused_partition(found.place.1, ErrorCode::UnstableOffsetCommit.code());
            }
            OffsetFetchResponsePartitions::default()
                .with_partition_index(found.place.1)
                .with_committed_offset(found.offset)
                .with_committed_leader_epoch(found.leader_epoch)
                .with_metadata(Some(text(found.metadata.as_deref().unwrap_or_default())))
        });
        OffsetFetchResponseTopics::default()
            .with_name(name)
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponseGroup::default()
        .with_group_id(fetch.group.clone().into())
        .with_topics(topics.collect())
        .with_error_code(error)
}

/// Replaces topic names with ids. A requested topic keeps the id from the request, as it may have
/// been recreated since. Other deleted topics are omitted. Unknown ids come last, as in Kafka.
fn replace_names_with_ids(
    group: &mut OffsetFetchResponseGroup,
    fetch: GroupFetch,
    metadata: &Metadata,
) {
    if group.error_code != ErrorCode::None.code() {
        return;
    }
    let names = fetch.topics.into_iter().flatten().map(|(name, _)| name);
    let requested: BTreeMap<_, _> = names.zip(fetch.requested_ids).collect();
    group.topics.retain_mut(|topic| {
        let current = || {
            let id = metadata.topic(&topic.name)?.id;
            Some(TopicName(later::id_as_name(id).into()))
        };
        let id = requested.get(&topic.name).cloned().or_else(current);
        id.map(|id| topic.name = id).is_some()
    });
    let code = ErrorCode::UnknownTopicId.code();
    group.topics.extend(refused_topics(fetch.unknown_ids, code));
}

fn refused_partition(index: i32, code: i16) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(index)
        .with_committed_offset(-1)
        .with_committed_leader_epoch(-1)
        .with_metadata(Some(StrBytes::default()))
        .with_error_code(code)
}

pub fn refused_topic(name: TopicName, indexes: &[i32], code: i16) -> OffsetFetchResponseTopics {
    let partitions = indexes.iter().map(|it| refused_partition(*it, code));
    OffsetFetchResponseTopics::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

fn refused_topics(topics: Vec<(TopicName, Vec<i32>)>, code: i16) -> Vec<OffsetFetchResponseTopics> {
    let refuse = |(name, indexes): (_, Vec<i32>)| refused_topic(name, &indexes, code);
    topics.into_iter().map(refuse).collect()
}

/// Converts a topic to the type of the versions before `GROUPS_SINCE`.
pub fn older_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|it| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(it.partition_index)
            .with_error_code(it.error_code)
            .with_committed_offset(it.committed_offset)
            .with_committed_leader_epoch(it.committed_leader_epoch)
            .with_metadata(it.metadata)
    });
    OffsetFetchResponseTopic::default()
        .with_name(topic.name)
        .with_partitions(partitions.collect())
}

/// Groups adjacent partitions by topic, in order. A topic that was requested without partitions is
/// listed without any. Empty if the group had an error.
fn by_topic(
    requested: Option<&[(TopicName, Vec<i32>)]>,
    found: Option<Vec<Fetched>>,
) -> Vec<(TopicName, Vec<Fetched>)> {
    let Some(found) = found else {
        return Vec::new();
    };
    let mut topics: Vec<(TopicName, Vec<Fetched>)> = Vec::new();
    let mut put = |name: TopicName, more: Vec<Fetched>| match topics.last_mut() {
        Some((last, partitions)) if *last == name => partitions.extend(more),
        Some(_) | None => topics.push((name, more)),
    };
    let mut found = found.into_iter();
    for (name, partitions) in requested.unwrap_or_default() {
        put(
            name.clone(),
            found.by_ref().take(partitions.len()).collect(),
        );
    }
    for found in found {
        put(TopicName(text(&found.place.0)), vec![found]);
    }
    topics
}
