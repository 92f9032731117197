//! OffsetCommit, OffsetFetch, OffsetDelete and DeleteGroups handling.

use std::sync::Arc;

use super::context::{Context, OnWritten};
use super::error::GroupError;
use super::group::Group;
use super::modern::ModernGroup;
use super::offset_store::StoredOffset;
use super::records::{Change, Committed};
use super::request::{
    Caller, CommitRequest, Fetched, GroupResponse, MemberId, NewOffset, TopicPartition,
};
use super::state::State;
use super::topics::Topics;
use thalweg_base::{WallMs, is_planted};

impl Group {
    /// Handles OffsetCommit and TxnOffsetCommit. Responds once the offsets are durable.
    pub fn commit(&mut self, caller: Caller, request: CommitRequest, cx: &mut Context<'_>) {
        if let Err(error) = self.check_commit(&request, cx.topics) {
            let refused = vec![Err(error); request.offsets.len()];
            return cx.respond(caller, GroupResponse::Committed(refused));
        }
        // A commit counts as a heartbeat.
        if matches!(
            self.state,
            State::Stable { .. } | State::PreparingRebalance { .. }
        ) {
            self.renew_session(&request.member.member, cx);
        }
        let expires = |ms: i64| WallMs(cx.now.wall.0.saturating_add(ms));
        let expires = request.retention_ms.map(expires);
        let mut changes = Vec::with_capacity(request.offsets.len());
        let mut results = Vec::with_capacity(request.offsets.len());
        for offset in request.offsets {
            let checked = self.check_offset(&offset, request.held_by.is_some(), cx);
            if checked.is_ok() {
                changes.push(Change::Offset {
                    group: self.id.clone(),
                    place: offset.place,
                    value: Some(Committed {
                        offset: offset.offset,
                        leader_epoch: offset.leader_epoch,
                        metadata: offset.metadata.filter(|metadata| !metadata.is_empty()),
                        at: cx.now.wall,
                        expires,
                    }),
                });
            }
            results.push(checked);
        }
        let response = GroupResponse::Committed(results);
        if changes.is_empty() {
            return cx.respond(caller, response);
        }
        let after = OnWritten::Respond { caller, response };
        self.stage_in_txn(changes, request.held_by, after, cx);
    }

    /// Validates the committer. Standalone consumers and admin clients send generation -1 and no
    /// member id, which is allowed while the group is empty.
    fn check_commit(&self, request: &CommitRequest, topics: &Topics) -> Result<(), GroupError> {
        let member = &request.member;
        self.check_available()?;
        if is_planted("commit of a fenced member accepted") {
            return Ok(());
        }
        if let Some(modern) = &self.consumer {
            return modern.check_commit(request, topics);
        }
        if let Some(modern) = &self.streams {
            return modern.check_commit(request);
        }
        if member.generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        if member.generation >= 0 || !member.member.is_empty() || member.instance.is_some() {
            self.check_generation(member)?;
        } else if self.state != State::Empty && request.held_by.is_none() {
            return Err(GroupError::UnknownMember);
        }
        match self.state {
            // Older producers send no member id.
            _ if request.held_by.is_some() => Ok(()),
            // The member has the new generation but no assignment yet, so it must not commit.
            State::CompletingRebalance { .. } => Err(GroupError::RebalanceInProgress),
            State::Empty
            | State::PreparingRebalance { .. }
            | State::Stable { .. }
            | State::Dead => Ok(()),
        }
    }

    /// Checks the metadata size and the memory limit. A transactional offset always needs new
    /// memory.
    fn check_offset(
        &self,
        offset: &NewOffset,
        is_transactional: bool,
        cx: &Context<'_>,
    ) -> Result<(), GroupError> {
        // Kafka counts UTF-16 units, as Java's strings do.
        let length = |metadata: &Arc<str>| metadata.encode_utf16().count();
        if offset.metadata.as_ref().map_or(0, length) > cx.config.metadata_bytes_max {
            return Err(GroupError::MetadataTooLarge);
        }
        if cx.is_full() && (is_transactional || !self.offsets.contains(&offset.place)) {
            Err(GroupError::CommitTooLarge)
        } else {
            Ok(())
        }
    }

    /// Validates the member epoch of an OffsetFetch. Admin clients send no member, and classic
    /// groups accept any client.
    pub fn check_fetch(&self, member: Option<&(MemberId, i32)>) -> Result<(), GroupError> {
        match (member, &self.consumer, &self.streams) {
            (Some((id, epoch)), Some(group), _) => group.members.check_epoch(id, *epoch),
            (Some((id, epoch)), _, Some(group)) => group.members.check_epoch(id, *epoch),
            _ => Ok(()),
        }
    }

    /// Returns the committed offsets of `partitions`, or all of them if it is `None`.
    pub fn fetch(&self, partitions: Option<Vec<TopicPartition>>, topics: &Topics) -> Vec<Fetched> {
        let is_current = |partition: &TopicPartition, it: &StoredOffset| {
            !it.is_of_former_topic(&partition.0, topics)
        };
        let response = |partition: TopicPartition, found: Option<&StoredOffset>| Fetched {
            is_held: self.offsets.has_pending(&partition),
            ..fetched(partition, found.map(|it| &it.committed))
        };
        let Some(partitions) = partitions else {
            let all = self
                .offsets
                .iter()
                .filter(|(partition, it)| is_current(partition, it));
            return all
                .map(|(partition, it)| response(partition, Some(it)))
                .collect();
        };
        let found = partitions.into_iter().map(|partition| {
            let found = self
                .offsets
                .get(&partition)
                .filter(|it| is_current(&partition, it));
            response(partition, found)
        });
        found.collect()
    }

    /// Handles DeleteGroups. Responds once the tombstones are durable.
    pub fn delete(&mut self, caller: Option<Caller>, cx: &mut Context<'_>) {
        let refusal = match self.state {
            State::Empty if self.has_modern_members() => Some(GroupError::NonEmptyGroup),
            State::Empty => None,
            State::Dead => Some(GroupError::GroupNotFound),
            State::PreparingRebalance { .. }
            | State::CompletingRebalance { .. }
            | State::Stable { .. } => Some(GroupError::NonEmptyGroup),
        };
        if let Some(error) = refusal {
            if let Some(caller) = caller {
                cx.respond(caller, GroupResponse::Deleted(Err(error)));
            }
            return;
        }
        self.transition_to(State::Dead, cx);
        self.assert_invariants(cx.timers);
        let (group, value) = (self.id.clone(), None);
        let last = match (&mut self.consumer, &mut self.streams) {
            (Some(modern), _) => modern.tombstones(),
            (None, Some(modern)) => modern.tombstones(),
            (None, None) => vec![Change::Group { group, value }],
        };
        let group = self.id.clone();
        let after = OnWritten::Deleted { group, caller };
        self.write_tombstones(self.offsets.keys(), last, after, cx);
    }

    /// Completes the deletion, or reverts it if the write failed. Pending members may still join a
    /// new group with the same id.
    pub fn on_deleted(&mut self, result: Result<(), GroupError>, cx: &mut Context<'_>) {
        match result {
            Ok(()) => self.clear_members(cx),
            Err(_) if self.state == State::Dead => self.transition_to(State::Empty, cx),
            // The partition was loaded again while the tombstones were in flight.
            Err(_) => {}
        }
    }

    /// Handles OffsetDelete. Responds once the tombstones are durable.
    pub fn delete_offsets(
        &mut self,
        caller: Caller,
        partitions: Vec<TopicPartition>,
        cx: &mut Context<'_>,
    ) {
        let refusal = match self.state {
            State::Dead => Some(GroupError::GroupNotFound),
            // This includes consumer groups, whose subscriptions are always known.
            State::Empty => None,
            State::PreparingRebalance { .. }
            | State::CompletingRebalance { .. }
            | State::Stable { .. } => {
                // The subscriptions of other protocol types are unknown.
                (!self.uses_consumer_protocol()).then_some(GroupError::NonEmptyGroup)
            }
        };
        if let Some(error) = refusal {
            return cx.respond(caller, GroupResponse::OffsetsDeleted(Err(error)));
        }
        let (mut removed, mut results) = (Vec::new(), Vec::with_capacity(partitions.len()));
        for partition in partitions {
            if self.is_subscribed_to(&partition.0) {
                results.push(Err(GroupError::SubscribedToTopic));
                continue;
            }
            if self.offsets.contains(&partition) {
                removed.push(partition);
            }
            results.push(Ok(()));
        }
        let response = GroupResponse::OffsetsDeleted(Ok(results));
        if removed.is_empty() {
            return cx.respond(caller, response);
        }
        let after = OnWritten::Respond { caller, response };
        self.write_tombstones(removed, Vec::new(), after, cx);
    }

    /// Returns true if the group subscribes to `topic`, or its subscriptions cannot be parsed.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        if let Some(modern) = &self.consumer {
            return modern.is_subscribed_to(topic);
        }
        if let Some(modern) = &self.streams {
            return modern.is_subscribed_to(topic);
        }
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Writes tombstones for these offsets and then `last`, in as many batches as it takes.
    pub fn write_tombstones(
        &mut self,
        partitions: Vec<TopicPartition>,
        last: Vec<Change>,
        after: OnWritten,
        cx: &mut Context<'_>,
    ) {
        let removed = partitions.into_iter().map(|partition| Change::Offset {
            group: self.id.clone(),
            place: partition,
            value: None,
        });
        let changes = removed.chain(last).collect();
        self.stage_all(changes, after, cx);
    }
}

/// Builds an OffsetFetch result, with offset -1 if nothing is committed.
pub(super) fn fetched(partition: TopicPartition, found: Option<&Committed>) -> Fetched {
    Fetched {
        place: partition,
        is_held: false,
        offset: found.map_or(-1, |found| found.offset),
        leader_epoch: found.map_or(-1, |found| found.leader_epoch),
        metadata: found.and_then(|found| found.metadata.clone()),
    }
}
