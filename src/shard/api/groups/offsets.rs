//! OffsetCommit 2-10, TxnOffsetCommit 0-6, OffsetDelete 0.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::{Topic, Uuid};
use crate::groups::ask::{CommitAsk, Holder, MemberAsk, NewOffset};
use crate::groups::{Answer, Ask, GroupError};
use crate::shard::machine::Shard;
use crate::shard::message::RequestContext;
use crate::wire::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::wire::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use crate::wire::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::wire::messages::*;
use crate::wire::{ErrorCode, ReplyTo, StrBytes, WireError, later, reply};

use super::{Shape, code, code_of, owned, owned_or_null};

/// Before this version a generation of an unknown group is ILLEGAL_GENERATION (KIP-848).
const NO_GROUP_SINCE: i16 = 9;
/// From this version on of TxnOffsetCommit there is a code for what the application may abort, and
/// from the next one on the broker adds the group to the transaction (KIP-890).
const ABORTABLE_SINCE: i16 = 4;
/// From this version on OffsetCommit has the epoch of a consumer group's member.
const EPOCHS_SINCE: i16 = 9;
/// `retention_time_ms`: use the broker's.
const NO_RETENTION: i64 = -1;

/// Topics with partitions, and the error of each that is not forwarded to a coordinator.
pub(super) type Places = Vec<(TopicName, Vec<(i32, Option<ErrorCode>)>)>;

/// One partition of an OffsetCommit or a TxnOffsetCommit.
struct CommitOf {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<StrBytes>,
}

impl Shard {
    pub(in crate::shard::api) fn offset_commit(
        &mut self,
        context: RequestContext,
        request: OffsetCommitRequest,
    ) {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|own| CommitOf {
                index: own.partition_index,
                offset: own.committed_offset,
                leader_epoch: own.committed_leader_epoch,
                metadata: own.committed_metadata,
            });
            (topic.name, partitions)
        });
        let (places, offsets) = self.check_commits(context, topics);
        let nothing = offsets.is_empty();
        let retention = request.retention_time_ms;
        let ask = Ask::Commit(CommitAsk {
            member: MemberAsk {
                group: owned(&request.group_id.0),
                member: owned(&request.member_id),
                instance: owned_or_null(request.group_instance_id.as_ref()),
                generation: request.generation_id_or_member_epoch,
            },
            knows_epochs: context.to.version >= EPOCHS_SINCE,
            retention_ms: (retention != NO_RETENTION).then_some(retention),
            held_by: None,
            offsets,
        });
        // No valid partition is left, so no coordinator is needed.
        let asks = if nothing { Vec::new() } else { vec![ask] };
        self.ask_coordinators(context, Shape::Commit(places), asks);
    }

    pub(in crate::shard::api) fn txn_offset_commit(
        &mut self,
        context: RequestContext,
        request: TxnOffsetCommitRequest,
    ) {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|own| CommitOf {
                index: own.partition_index,
                offset: own.committed_offset,
                leader_epoch: own.committed_leader_epoch,
                metadata: own.committed_metadata,
            });
            (topic.name, partitions)
        });
        let (places, offsets) = self.check_commits(context, topics);
        let nothing = offsets.is_empty();
        let member = MemberAsk {
            group: owned(&request.group_id.0),
            member: owned(&request.member_id),
            instance: owned_or_null(request.group_instance_id.as_ref()),
            generation: request.generation_id,
        };
        let ask = Ask::Commit(CommitAsk {
            member,
            knows_epochs: true,
            retention_ms: None,
            held_by: Some(Holder {
                producer: request.producer_id.0,
                epoch: request.producer_epoch,
                id: request.transactional_id.as_str().into(),
                joins: context.to.version > ABORTABLE_SINCE,
            }),
            offsets,
        });
        let asks = if nothing { Vec::new() } else { vec![ask] };
        self.ask_coordinators(context, Shape::CommitInTransaction(places), asks);
    }

    /// Partitions that exist go to a coordinator; the others are refused here.
    fn check_commits<P: Iterator<Item = CommitOf>>(
        &self,
        context: RequestContext,
        topics: impl Iterator<Item = (TopicName, P)>,
    ) -> (Places, Vec<NewOffset>) {
        let (mut places, mut offsets) = (Places::new(), Vec::new());
        for (topic, commits) in topics {
            let known = self.offsets_topic(context, &topic);
            let mut partitions = Vec::new();
            for own in commits {
                let place = known.and_then(|known| self.offsets_place(known, own.index));
                partitions.push((own.index, place.as_ref().err().copied()));
                if let Ok(place) = place {
                    offsets.push(NewOffset {
                        place,
                        offset: own.offset,
                        leader_epoch: own.leader_epoch,
                        metadata: owned_or_null(own.metadata.as_ref()),
                    });
                }
            }
            places.push((topic, partitions));
        }
        (places, offsets)
    }

    pub(in crate::shard::api) fn offset_delete(
        &mut self,
        context: RequestContext,
        request: OffsetDeleteRequest,
    ) {
        let (mut shown, mut places) = (Places::new(), Vec::new());
        for topic in request.topics {
            let known = self.offsets_topic(context, &topic.name);
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for own in topic.partitions {
                let index = own.partition_index;
                let place = known.and_then(|known| self.offsets_place(known, index));
                partitions.push((index, place.as_ref().err().copied()));
                places.extend(place);
            }
            shown.push((topic.name, partitions));
        }
        let nothing = places.is_empty();
        let group = owned(&request.group_id.0);
        let ask = Ask::DeleteOffsets { group, places };
        let asks = if nothing { Vec::new() } else { vec![ask] };
        self.ask_coordinators(context, Shape::DeleteOffsets(shown), asks);
    }

    /// Finds the topic that a request about offsets names, by name or by id.
    pub(super) fn offsets_topic(
        &self,
        context: RequestContext,
        name: &TopicName,
    ) -> Result<&Arc<Topic>, ErrorCode> {
        let mut id = Uuid::nil();
        if has_topic_ids(context) {
            let named = later::id_in_name(name.as_bytes()).filter(|id| !id.is_nil());
            id = named.ok_or(ErrorCode::UnknownTopicId)?;
        }
        self.find_topic(name, id).map_err(|error| error.code)
    }

    /// The key under which a group stores the offset of this partition.
    fn offsets_place(&self, topic: &Topic, index: i32) -> Result<(Arc<str>, i32), ErrorCode> {
        let found = self.find_partition(topic, index);
        found
            .map(|_| (topic.name.clone(), index))
            .map_err(|error| error.code)
    }
}

/// True for OffsetCommit 10, OffsetFetch 10 and TxnOffsetCommit 6. They are the only requests about
/// offsets that are converted, and their name fields hold topic ids (`wire::later`).
pub(super) fn has_topic_ids(context: RequestContext) -> bool {
    context.client_version.is_some()
}

/// Each partition's error code. Those that were not forwarded come first, as in Kafka.
fn with_codes(
    places: Places,
    results: Vec<Result<(), GroupError>>,
) -> Vec<(TopicName, Vec<(i32, i16)>)> {
    let mut results = results.into_iter();
    let mut topics: Vec<(TopicName, Vec<(i32, i16)>)> = Vec::with_capacity(places.len());
    let mut forwarded = Vec::with_capacity(places.len());
    for (name, partitions) in places {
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
    let mut known = BTreeMap::<TopicName, usize>::new();
    for (place, (name, _)) in topics.iter().enumerate() {
        known.entry(name.clone()).or_insert(place);
    }
    for (name, answered) in forwarded {
        let place = *known.entry(name.clone()).or_insert(topics.len());
        match topics.get_mut(place) {
            Some((_, partitions)) => partitions.extend(answered),
            None => topics.push((name, answered)),
        }
    }
    topics
}

pub(super) fn commit_reply(
    to: ReplyTo,
    places: Places,
    mut answers: impl Iterator<Item = Answer>,
) -> Result<Bytes, WireError> {
    let mut results = match answers.next() {
        Some(Answer::Committed(results)) => results,
        _ => Vec::new(),
    };
    if to.version < NO_GROUP_SINCE {
        for result in &mut results {
            if *result == Err(GroupError::GroupNotFound) {
                *result = Err(GroupError::IllegalGeneration);
            }
        }
    }
    let topics = with_codes(places, results)
        .into_iter()
        .map(|(name, partitions)| {
            let partition = |(index, code)| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            };
            OffsetCommitResponseTopic::default()
                .with_name(name)
                .with_partitions(partitions.into_iter().map(partition).collect())
        });
    let response = OffsetCommitResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}

pub(super) fn txn_commit_reply(
    context: RequestContext,
    places: Places,
    mut answers: impl Iterator<Item = Answer>,
) -> Result<Bytes, WireError> {
    let mut results = match answers.next() {
        Some(Answer::Committed(results)) => results,
        _ => Vec::new(),
    };
    let to = context.to;
    // Before version 6 a client knows neither of these errors (KIP-1319).
    for result in results.iter_mut().filter(|_| !has_topic_ids(context)) {
        let is_of_epochs = Err(GroupError::StaleMemberEpoch);
        if *result == Err(GroupError::GroupNotFound) || *result == is_of_epochs {
            *result = Err(GroupError::IllegalGeneration);
        }
    }
    let topics = with_codes(places, results)
        .into_iter()
        .map(|(name, partitions)| {
            let partition = |(index, code)| {
                let is_abortable = code == ErrorCode::InvalidTxnState.code();
                let code = match is_abortable && to.version >= ABORTABLE_SINCE {
                    true => ErrorCode::TransactionAbortable.code(),
                    false => code,
                };
                TxnOffsetCommitResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            };
            TxnOffsetCommitResponseTopic::default()
                .with_name(name)
                .with_partitions(partitions.into_iter().map(partition).collect())
        });
    let response = TxnOffsetCommitResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}

pub(super) fn delete_reply(
    to: ReplyTo,
    places: Places,
    mut answers: impl Iterator<Item = Answer>,
) -> Result<Bytes, WireError> {
    let results = match answers.next() {
        Some(Answer::OffsetsDeleted(Ok(results))) => results,
        Some(Answer::OffsetsDeleted(Err(error))) => {
            let response = OffsetDeleteResponse::default().with_error_code(code(error));
            return reply::encode(to, &response);
        }
        _ => Vec::new(),
    };
    let topics = with_codes(places, results)
        .into_iter()
        .map(|(name, partitions)| {
            let partition = |(index, code)| {
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            };
            OffsetDeleteResponseTopic::default()
                .with_name(name)
                .with_partitions(partitions.into_iter().map(partition).collect())
        });
    let response = OffsetDeleteResponse::default().with_topics(topics.collect());
    reply::encode(to, &response)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If each looked through the others, this would take minutes.
    #[test]
    fn a_topic_is_listed_once_whatever_became_of_its_partitions_and_however_many_there_are() {
        let refused = Some(ErrorCode::UnknownTopicOrPartition);
        let topic = |number: usize| {
            let name = StrBytes::from_string(format!("topic-{number}"));
            (TopicName(name), vec![(7, None), (8, refused)])
        };
        let places: Places = (0..100_000).map(topic).collect();
        let results = vec![Ok(()); places.len()];

        let topics = with_codes(places, results);

        assert_eq!(topics.len(), 100_000);
        let codes = [(8, 3), (7, 0)];
        assert!(topics.iter().all(|(_, partitions)| *partitions == codes));
    }
}
