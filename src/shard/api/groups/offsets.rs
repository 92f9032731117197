//! OffsetCommit 2-10, TxnOffsetCommit 0-6, OffsetDelete 0.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::fields::{Encoded, owned};
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::metadata::MetadataCopy;
use thalweg_cluster::{Topic, Uuid};
use thalweg_groups::request::{CommitRequest, MemberRef, NewOffset, TxnProducer};
use thalweg_groups::{GroupError, GroupRequest, GroupResponse};
use thalweg_wire::messages::offset_commit_response::*;
use thalweg_wire::messages::offset_delete_response::*;
use thalweg_wire::messages::txn_offset_commit_response::*;
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, ReplyTo, StrBytes, later, reply};

use super::{ReplyKind, code, code_of};

/// Before this version a generation of an unknown group is ILLEGAL_GENERATION (KIP-848).
const NO_GROUP_SINCE: i16 = 9;
/// The first TxnOffsetCommit version with TRANSACTION_ABORTABLE. In later versions the broker also
/// adds the group to the transaction (KIP-890).
const ABORTABLE_SINCE: i16 = 4;
/// From this version on OffsetCommit has the epoch of a consumer group's member.
const EPOCHS_SINCE: i16 = 9;
/// The `retention_time_ms` that selects the broker's retention.
const NO_RETENTION: i64 = -1;

/// Topics with partitions, and the error of each that is not forwarded to a coordinator.
pub(super) type CheckedTopics = Vec<(TopicName, Vec<(i32, Option<ErrorCode>)>)>;

/// One partition of an OffsetCommit or a TxnOffsetCommit.
struct PartitionCommit {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<StrBytes>,
}

impl Shard {
    pub(crate) fn offset_commit(&mut self, context: RequestContext, request: OffsetCommitRequest) {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|entry| PartitionCommit {
                index: entry.partition_index,
                offset: entry.committed_offset,
                leader_epoch: entry.committed_leader_epoch,
                metadata: entry.committed_metadata,
            });
            (topic.name, partitions)
        });
        let (checked, offsets) = check_commits(&self.metadata, context, topics);
        let is_empty = offsets.is_empty();
        let retention = request.retention_time_ms;
        let routed = GroupRequest::Commit(CommitRequest {
            member: MemberRef {
                group: owned(&request.group_id.0),
                member: owned(&request.member_id),
                instance: request.group_instance_id.as_ref().map(owned),
                generation: request.generation_id_or_member_epoch,
            },
            knows_epochs: context.to.version >= EPOCHS_SINCE,
            retention_ms: (retention != NO_RETENTION).then_some(retention),
            held_by: None,
            offsets,
        });
        // No valid partition is left, so no coordinator is needed.
        let requests = if is_empty { Vec::new() } else { vec![routed] };
        self.route_group_requests(context, ReplyKind::Commit(checked), requests);
    }

    pub(crate) fn txn_offset_commit(
        &mut self,
        context: RequestContext,
        request: TxnOffsetCommitRequest,
    ) {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|entry| PartitionCommit {
                index: entry.partition_index,
                offset: entry.committed_offset,
                leader_epoch: entry.committed_leader_epoch,
                metadata: entry.committed_metadata,
            });
            (topic.name, partitions)
        });
        let (checked, offsets) = check_commits(&self.metadata, context, topics);
        let is_empty = offsets.is_empty();
        let member = MemberRef {
            group: owned(&request.group_id.0),
            member: owned(&request.member_id),
            instance: request.group_instance_id.as_ref().map(owned),
            generation: request.generation_id_or_member_epoch,
        };
        let routed = GroupRequest::Commit(CommitRequest {
            member,
            knows_epochs: true,
            retention_ms: None,
            held_by: Some(TxnProducer {
                producer: request.producer_id.0,
                epoch: request.producer_epoch,
                id: request.transactional_id.as_str().into(),
                joins: context.to.version > ABORTABLE_SINCE,
            }),
            offsets,
        });
        let requests = if is_empty { Vec::new() } else { vec![routed] };
        self.route_group_requests(context, ReplyKind::CommitInTransaction(checked), requests);
    }

    pub(crate) fn offset_delete(&mut self, context: RequestContext, request: OffsetDeleteRequest) {
        let (mut shown, mut keys) = (CheckedTopics::new(), Vec::new());
        for topic in request.topics {
            let found = offsets_topic(&self.metadata, context, &topic.name);
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for entry in topic.partitions {
                let index = entry.partition_index;
                let key = found.and_then(|found| offset_key(&self.metadata, found, index));
                partitions.push((index, key.as_ref().err().copied()));
                keys.extend(key);
            }
            shown.push((topic.name, partitions));
        }
        // The coordinator is asked even without a valid partition: the group's error comes first.
        let group = owned(&request.group_id.0);
        let routed = GroupRequest::DeleteOffsets {
            group,
            places: keys,
        };
        self.route_group_requests(context, ReplyKind::DeleteOffsets(shown), vec![routed]);
    }
}

/// Splits a commit into errors for unknown partitions and offsets for the coordinator.
fn check_commits<P: Iterator<Item = PartitionCommit>>(
    metadata: &MetadataCopy,
    context: RequestContext,
    topics: impl Iterator<Item = (TopicName, P)>,
) -> (CheckedTopics, Vec<NewOffset>) {
    let (mut checked, mut offsets) = (CheckedTopics::new(), Vec::new());
    for (topic, commits) in topics {
        let found = offsets_topic(metadata, context, &topic);
        let mut partitions = Vec::new();
        for entry in commits {
            let key = found.and_then(|found| offset_key(metadata, found, entry.index));
            partitions.push((entry.index, key.as_ref().err().copied()));
            if let Ok(key) = key {
                offsets.push(NewOffset {
                    place: key,
                    offset: entry.offset,
                    leader_epoch: entry.leader_epoch,
                    metadata: entry.metadata.as_ref().map(owned),
                });
            }
        }
        checked.push((topic, partitions));
    }
    (checked, offsets)
}

/// Finds the topic that a request about offsets names, by name or by id.
pub(super) fn offsets_topic<'a>(
    metadata: &'a MetadataCopy,
    context: RequestContext,
    name: &TopicName,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    let mut id = Uuid::nil();
    if has_topic_ids(context) {
        let named = later::id_in_name(name.as_bytes()).filter(|id| !id.is_nil());
        id = named.ok_or(ErrorCode::UnknownTopicId)?;
    }
    metadata.find_topic(name, id).map_err(|error| error.code)
}

/// Returns the key under which a group stores this partition's offset.
fn offset_key(
    metadata: &MetadataCopy,
    topic: &Topic,
    index: i32,
) -> Result<(Arc<str>, i32), ErrorCode> {
    let found = metadata.find_partition(topic, index);
    found
        .map(|_| (topic.name.clone(), index))
        .map_err(|error| error.code)
}

/// Returns true for OffsetCommit 10, OffsetFetch 10 and TxnOffsetCommit 6. These are the only
/// offset requests that `wire::later` converts, and their name fields hold topic ids.
pub(super) fn has_topic_ids(context: RequestContext) -> bool {
    context.client_version.is_some()
}

/// Returns each partition's error code. Partitions rejected before routing come first, as in Kafka.
fn with_codes(
    checked: CheckedTopics,
    results: Vec<Result<(), GroupError>>,
) -> Vec<(TopicName, Vec<(i32, i16)>)> {
    let mut results = results.into_iter();
    let mut topics: Vec<(TopicName, Vec<(i32, i16)>)> = Vec::with_capacity(checked.len());
    let mut forwarded = Vec::with_capacity(checked.len());
    for (name, partitions) in checked {
        let (mut refused, mut answered) = (Vec::new(), Vec::new());
        for (index, error) in partitions {
            match error {
                Some(error) => refused.push((index, error.code())),
                None => {
                    let result = results.next().unwrap_or(Err(GroupError::NotAvailable));
                    answered.push((index, code_of(&result)));
                }
            }
        }
        if !refused.is_empty() {
            topics.push((name.clone(), refused));
        }
        if !answered.is_empty() {
            forwarded.push((name, answered));
        }
    }
    let mut positions = BTreeMap::<TopicName, usize>::new();
    for (position, (name, _)) in topics.iter().enumerate() {
        positions.entry(name.clone()).or_insert(position);
    }
    for (name, answered) in forwarded {
        let position = *positions.entry(name.clone()).or_insert(topics.len());
        match topics.get_mut(position) {
            Some((_, partitions)) => partitions.extend(answered),
            None => topics.push((name, answered)),
        }
    }
    topics
}

fn commit_results(response: Option<GroupResponse>) -> Vec<Result<(), GroupError>> {
    match response {
        Some(GroupResponse::Committed(results)) => results,
        _ => Vec::new(),
    }
}

pub(super) fn commit_reply(
    to: ReplyTo,
    checked: CheckedTopics,
    response: Option<GroupResponse>,
) -> Encoded {
    let mut results = commit_results(response);
    for result in results.iter_mut().filter(|_| to.version < NO_GROUP_SINCE) {
        if *result == Err(GroupError::GroupNotFound) {
            *result = Err(GroupError::IllegalGeneration);
        }
    }
    let topics = with_codes(checked, results).into_iter();
    let topics = topics.map(|(name, codes)| commit_result(name, codes));
    let response = OffsetCommitResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}

pub(super) fn txn_commit_reply(
    context: RequestContext,
    checked: CheckedTopics,
    response: Option<GroupResponse>,
) -> Encoded {
    let mut results = commit_results(response);
    // Before version 6 a client knows neither of these errors (KIP-1319).
    for result in results.iter_mut().filter(|_| !has_topic_ids(context)) {
        if let Err(GroupError::GroupNotFound | GroupError::StaleMemberEpoch) = result {
            *result = Err(GroupError::IllegalGeneration);
        }
    }
    let topics = with_codes(checked, results).into_iter();
    let topics = topics.map(|(name, mut codes)| {
        for (_, code) in &mut codes {
            if *code == ErrorCode::InvalidTxnState.code() && context.to.version >= ABORTABLE_SINCE {
                *code = ErrorCode::TransactionAbortable.code();
            }
        }
        txn_commit_result(name, codes)
    });
    let response = TxnOffsetCommitResponse::default().with_topics(topics.collect());
    reply::encode(context.to, &response)
}

pub(super) fn delete_reply(
    to: ReplyTo,
    checked: CheckedTopics,
    response: Option<GroupResponse>,
) -> Encoded {
    let results = match response {
        Some(GroupResponse::OffsetsDeleted(Ok(results))) => results,
        Some(GroupResponse::OffsetsDeleted(Err(error))) => {
            let response = OffsetDeleteResponse::default().with_error_code(code(error));
            return reply::encode(to, &response);
        }
        _ => Vec::new(),
    };
    let topics = with_codes(checked, results).into_iter();
    let topics = topics.map(|(name, codes)| delete_result(name, codes));
    let response = OffsetDeleteResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}

pub fn commit_result(name: TopicName, codes: Vec<(i32, i16)>) -> OffsetCommitResponseTopic {
    let partitions = codes.into_iter().map(|(index, code)| {
        OffsetCommitResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code)
    });
    OffsetCommitResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

pub fn txn_commit_result(name: TopicName, codes: Vec<(i32, i16)>) -> TxnOffsetCommitResponseTopic {
    let partitions = codes.into_iter().map(|(index, code)| {
        TxnOffsetCommitResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code)
    });
    TxnOffsetCommitResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

pub fn delete_result(name: TopicName, codes: Vec<(i32, i16)>) -> OffsetDeleteResponseTopic {
    let partitions = codes.into_iter().map(|(index, code)| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code)
    });
    OffsetDeleteResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards against quadratic behaviour, which would take minutes here.
    #[test]
    fn each_of_many_topics_with_mixed_results_is_listed_once() {
        let refused = Some(ErrorCode::UnknownTopicOrPartition);
        let topic = |number: usize| {
            let name = StrBytes::from_string(format!("topic-{number}"));
            (TopicName(name), vec![(7, None), (8, refused)])
        };
        let checked: CheckedTopics = (0..100_000).map(topic).collect();
        let results = vec![Ok(()); checked.len()];

        let topics = with_codes(checked, results);

        assert_eq!(topics.len(), 100_000);
        let codes = [(8, 3), (7, 0)];
        assert!(topics.iter().all(|(_, partitions)| *partitions == codes));
    }
}
