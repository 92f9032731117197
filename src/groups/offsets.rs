//! The requests about a group's offsets: what may be committed, fetched and deleted.

use std::sync::Arc;

use super::ask::{Answer, Caller, CommitAsk, Fetched, MemberId, NewOffset, Place};
use super::context::{After, Context};
use super::error::GroupError;
use super::group::Group;
use super::offset_store::StoredOffset;
use super::records::{Change, Committed};
use super::state::State;
use super::topics::Topics;
use crate::base::{WallMs, is_planted};

impl Group {
    /// Answers when the offsets are durable.
    pub fn commit(&mut self, caller: Caller, ask: CommitAsk, cx: &mut Context<'_>) {
        if let Err(error) = self.check_commit(&ask, cx.topics) {
            let refused = vec![Err(error); ask.offsets.len()];
            return cx.answer(caller, Answer::Committed(refused));
        }
        // A commit is a sign of life.
        if matches!(
            self.state,
            State::Stable { .. } | State::PreparingRebalance { .. }
        ) {
            self.heard(&ask.member.member, cx);
        }
        let expires = |ms: i64| WallMs(cx.now.wall.0.saturating_add(ms));
        let expires = ask.retention_ms.map(expires);
        let mut changes = Vec::with_capacity(ask.offsets.len());
        let mut results = Vec::with_capacity(ask.offsets.len());
        for offset in ask.offsets {
            let checked = self.check_offset(&offset, ask.held_by.is_some(), cx);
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
        let answer = Answer::Committed(results);
        if changes.is_empty() {
            return cx.answer(caller, answer);
        }
        let after = After::Answer { caller, answer };
        self.stage_held(changes, ask.held_by, after, cx);
    }

    /// Whether the commit is allowed. A generation of -1 without a member comes from consumers that
    /// manage their partitions themselves, and from administrators: allowed while the group has no
    /// members.
    fn check_commit(&self, ask: &CommitAsk, topics: &Topics) -> Result<(), GroupError> {
        let member = &ask.member;
        if self.state == State::Dead {
            return Err(GroupError::NotAvailable);
        }
        if is_planted("commit of a fenced member accepted") {
            return Ok(());
        }
        if let Some(own) = &self.consumer {
            return own.check_commit(ask, topics);
        }
        if let Some(own) = &self.streams {
            return own.check_commit(ask);
        }
        if member.generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        if member.generation >= 0 || !member.member.is_empty() || member.instance.is_some() {
            self.check_member(&member.member, member.instance.as_deref())?;
            if member.generation != self.generation {
                return Err(GroupError::IllegalGeneration);
            }
        } else if self.state != State::Empty && ask.held_by.is_none() {
            return Err(GroupError::UnknownMember);
        }
        match self.state {
            // Older producers do not say for which member they commit.
            _ if ask.held_by.is_some() => Ok(()),
            // The member knows its generation but not its assignment yet: it can not know what it
            // commits.
            State::CompletingRebalance { .. } => Err(GroupError::RebalanceInProgress),
            State::Empty
            | State::PreparingRebalance { .. }
            | State::Stable { .. }
            | State::Dead => Ok(()),
        }
    }

    /// `is_more`: it takes memory besides the offset that is there.
    fn check_offset(
        &self,
        offset: &NewOffset,
        is_more: bool,
        cx: &Context<'_>,
    ) -> Result<(), GroupError> {
        // Kafka counts UTF-16 units, as Java's strings do.
        let length = |metadata: &Arc<str>| metadata.encode_utf16().count();
        if offset.metadata.as_ref().map_or(0, length) > cx.config.metadata_bytes_max {
            return Err(GroupError::MetadataTooLarge);
        }
        match cx.is_full() && (is_more || !self.offsets.contains(&offset.place)) {
            true => Err(GroupError::CommitTooLarge),
            false => Ok(()),
        }
    }

    /// Classic groups show their offsets to anybody.
    pub fn check_fetch(&self, member: Option<&(MemberId, i32)>) -> Result<(), GroupError> {
        match (&self.consumer, &self.streams) {
            (Some(own), _) => own.check_fetch(member),
            (None, Some(own)) => own.check_fetch(member),
            (None, None) => Ok(()),
        }
    }

    /// The offsets at these places; None: all.
    pub fn fetch(&self, places: Option<Vec<Place>>, topics: &Topics) -> Vec<Fetched> {
        let counts = |place: &Place, it: &StoredOffset| !it.is_of_former_topic(&place.0, topics);
        let answer = |place: Place, found: Option<&StoredOffset>| Fetched {
            is_held: self.offsets.is_held(&place),
            ..fetched(place, found.map(|it| &it.committed))
        };
        let Some(places) = places else {
            let all = self.offsets.iter().filter(|(place, it)| counts(place, it));
            return all.map(|(place, it)| answer(place, Some(it))).collect();
        };
        let found = places.into_iter().map(|place| {
            let found = self.offsets.get(&place).filter(|it| counts(&place, it));
            answer(place, found)
        });
        found.collect()
    }

    /// DeleteGroups. Answers when the tombstones are durable.
    pub fn delete(&mut self, caller: Option<Caller>, cx: &mut Context<'_>) {
        let refusal = match self.state {
            State::Empty if self.has_own_members() => Some(GroupError::NonEmptyGroup),
            State::Empty => None,
            State::Dead => Some(GroupError::GroupNotFound),
            State::PreparingRebalance { .. }
            | State::CompletingRebalance { .. }
            | State::Stable { .. } => Some(GroupError::NonEmptyGroup),
        };
        if let Some(error) = refusal {
            if let Some(caller) = caller {
                cx.answer(caller, Answer::Deleted(Err(error)));
            }
            return;
        }
        self.move_to(State::Dead, cx);
        let (group, value) = (self.id.clone(), None);
        let last = match (&self.consumer, &self.streams) {
            (Some(own), _) => own.tombstones(&group),
            (None, Some(own)) => own.tombstones(&group),
            (None, None) => vec![Change::Group { group, value }],
        };
        let group = self.id.clone();
        let after = After::Deleted { group, caller };
        self.give_up(self.offsets.places(), last, after, cx);
    }

    /// The group's tombstones are durable, or could not be written. Members that were given an id
    /// before may join a new group of this name.
    pub fn deleted(&mut self, result: Result<(), GroupError>, cx: &mut Context<'_>) {
        if result.is_err() {
            return self.move_to(State::Empty, cx);
        }
        self.take_consumer(cx);
        cx.usage
            .sub(self.streams.as_ref().map_or(0, |own| own.bytes()));
        *self = self.anew(cx.now.wall);
    }

    /// OffsetDelete. Answers when the tombstones are durable.
    pub fn delete_offsets(&mut self, caller: Caller, places: Vec<Place>, cx: &mut Context<'_>) {
        let refusal = match self.state {
            State::Dead => Some(GroupError::GroupNotFound),
            // Of a consumer group all subscriptions are known.
            State::Empty => None,
            State::PreparingRebalance { .. }
            | State::CompletingRebalance { .. }
            | State::Stable { .. } => {
                // What groups of other protocols read is unknown.
                (!self.uses_consumer_protocol()).then_some(GroupError::NonEmptyGroup)
            }
        };
        if let Some(error) = refusal {
            return cx.answer(caller, Answer::OffsetsDeleted(Err(error)));
        }
        let (mut gone, mut results) = (Vec::new(), Vec::with_capacity(places.len()));
        for place in places {
            if self.is_subscribed_to(&place.0) {
                results.push(Err(GroupError::SubscribedToTopic));
                continue;
            }
            if self.offsets.contains(&place) {
                gone.push(place);
            }
            results.push(Ok(()));
        }
        let answer = Answer::OffsetsDeleted(Ok(results));
        if gone.is_empty() {
            return cx.answer(caller, answer);
        }
        self.give_up(gone, Vec::new(), After::Answer { caller, answer }, cx);
    }

    /// A subscription that can not be read may name any topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        if let Some(own) = &self.consumer {
            return own.is_subscribed_to(topic);
        }
        if let Some(own) = &self.streams {
            return own.is_subscribed_to(topic);
        }
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Writes tombstones for these offsets and then `last`, in as many batches as it takes.
    pub fn give_up(
        &mut self,
        places: Vec<Place>,
        last: Vec<Change>,
        after: After,
        cx: &mut Context<'_>,
    ) {
        let gone = places.into_iter().map(|place| Change::Offset {
            group: self.id.clone(),
            place,
            value: None,
        });
        let changes = gone.chain(last).collect();
        self.stage_all(changes, after, cx);
    }
}

/// No offset is an answer too.
pub(super) fn fetched(place: Place, found: Option<&Committed>) -> Fetched {
    Fetched {
        place,
        is_held: false,
        offset: found.map_or(-1, |found| found.offset),
        leader_epoch: found.map_or(-1, |found| found.leader_epoch),
        metadata: found.and_then(|found| found.metadata.clone()),
    }
}
