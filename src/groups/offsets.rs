//! Committed offsets: of one group, and what may be committed, fetched and deleted.
//!
//! A commit is visible once its record is durable; records become durable in the order of the log,
//! and a later one never gives way to an earlier one. That holds for offsets of transactions, too:
//! their place is that of their record, not of the decision. After a compaction, or a restart, only
//! the newest record of a partition is left to tell what was committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ask::{Answer, Caller, CommitAsk, Fetched, MemberId, NewOffset, Place};
use super::context::{After, Context, Usage};
use super::error::GroupError;
use super::group::Group;
use super::records::{Change, Committed};
use super::state::State;
use super::topics::Topics;
use crate::base::{WallMs, is_planted};

/// What one offset takes in memory besides its metadata; a topic takes as much again.
const ENTRY_BYTES: usize = 128;

/// One partition's offset.
#[derive(Debug, Default)]
struct Entry {
    visible: Option<Committed>,
    /// The number of the record that says so, perhaps a tombstone. A group's records about offsets
    /// are numbered as they become durable.
    record: u64,
    /// Records about it that are not durable yet.
    unwritten: u32,
    /// Newer offsets that count once their holders have decided so.
    held: u32,
}

/// The offsets of one group.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    topics: BTreeMap<Arc<str>, BTreeMap<i32, Entry>>,
    visible: usize,
    /// By their holders.
    held: BTreeMap<i64, BTreeMap<Place, Held>>,
    /// The number of its last record.
    last_record: u64,
}

/// An offset that counts once its holder has decided so.
#[derive(Debug)]
struct Held {
    value: Committed,
    /// As in `Entry`.
    record: u64,
}

impl Offsets {
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn has_visible(&self) -> bool {
        self.visible > 0
    }

    pub fn contains(&self, place: &Place) -> bool {
        let topic = self.topics.get(&place.0);
        topic.is_some_and(|topic| topic.contains_key(&place.1))
    }

    pub fn get(&self, place: &Place) -> Option<&Committed> {
        self.topics.get(&place.0)?.get(&place.1)?.visible.as_ref()
    }

    /// All that is visible, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Place, &Committed)> + '_ {
        self.topics.iter().flat_map(|(topic, entries)| {
            entries.iter().filter_map(|(partition, entry)| {
                let place = (topic.clone(), *partition);
                Some((place, entry.visible.as_ref()?))
            })
        })
    }

    /// All places with an offset, visible or on its way.
    pub fn places(&self) -> Vec<Place> {
        let topics = self.topics.iter();
        let of = |(topic, entries): (&Arc<str>, &BTreeMap<i32, Entry>)| {
            let partitions = entries.keys();
            partitions
                .map(|partition| (topic.clone(), *partition))
                .collect::<Vec<_>>()
        };
        topics.flat_map(of).collect()
    }

    /// Places of one topic.
    pub fn places_of(&self, topic: &str) -> Vec<Place> {
        let Some((topic, entries)) = self.topics.get_key_value(topic) else {
            return Vec::new();
        };
        entries
            .keys()
            .map(|partition| (topic.clone(), *partition))
            .collect()
    }

    /// Visible, no record on its way, and nothing to be decided.
    pub fn settled(&self) -> impl Iterator<Item = (Place, &Committed)> {
        self.topics.iter().flat_map(|(topic, entries)| {
            entries.iter().filter_map(|(partition, entry)| {
                let is_settled = entry.unwritten == 0 && entry.held == 0;
                let settled = entry.visible.as_ref().filter(|_| is_settled)?;
                Some(((topic.clone(), *partition), settled))
            })
        })
    }

    /// What `began` and `ended` have added to `Usage`.
    pub fn bytes(&self) -> usize {
        let topics = self.topics.iter();
        let of = |(topic, entries): (&Arc<str>, &BTreeMap<i32, Entry>)| {
            let texts: usize = entries.values().map(|entry| length(&entry.visible)).sum();
            entries.len() * (2 * ENTRY_BYTES + topic.len()) + texts
        };
        let held = self.held.values().flat_map(BTreeMap::values);
        topics.map(of).sum::<usize>() + held.map(Held::bytes).sum::<usize>()
    }

    /// A record about `place` is on its way.
    pub fn began(&mut self, place: &Place, usage: &mut Usage) {
        if !self.contains(place) {
            usage.add(2 * ENTRY_BYTES + place.0.len());
        }
        let topic = self.topics.entry(place.0.clone()).or_default();
        topic.entry(place.1).or_default().unwritten += 1;
    }

    /// The record is durable, or (None) will not be.
    pub fn ended(&mut self, place: &Place, value: Option<Option<Committed>>, usage: &mut Usage) {
        self.last_record += 1;
        let record = self.last_record;
        if matches!(value, Some(None)) {
            self.drop_held(place, usage);
        }
        self.becomes(place, value.map(|value| (record, value)), usage);
    }

    /// A record about `place` is on its way no longer. It says what is visible now, if no later one
    /// has said otherwise.
    fn becomes(
        &mut self,
        place: &Place,
        said: Option<(u64, Option<Committed>)>,
        usage: &mut Usage,
    ) {
        let Some(topic) = self.topics.get_mut(&place.0) else {
            return;
        };
        let Some(entry) = topic.get_mut(&place.1) else {
            return;
        };
        entry.unwritten = entry.unwritten.saturating_sub(1);
        if let Some((record, value)) = said.filter(|(record, _)| *record > entry.record) {
            entry.record = record;
            usage.add(length(&value));
            usage.sub(length(&entry.visible));
            self.visible += usize::from(value.is_some());
            self.visible -= usize::from(entry.visible.is_some());
            entry.visible = value;
        }
        if entry.visible.is_none() && entry.unwritten == 0 && entry.held == 0 {
            usage.sub(2 * ENTRY_BYTES + place.0.len());
            topic.remove(&place.1);
            if topic.is_empty() {
                self.topics.remove(&place.0);
            }
        }
    }
}

impl Offsets {
    /// The record is durable, and its holder decides whether it counts.
    pub fn hold(&mut self, holder: i64, place: Place, value: Committed, usage: &mut Usage) {
        let topic = self.topics.get_mut(&place.0);
        let Some(entry) = topic.and_then(|topic| topic.get_mut(&place.1)) else {
            return;
        };
        entry.unwritten = entry.unwritten.saturating_sub(1);
        self.last_record += 1;
        let own = Held {
            value,
            record: self.last_record,
        };
        usage.add(own.bytes());
        let held = self.held.entry(holder).or_default();
        match held.insert(place, own) {
            Some(before) => usage.sub(before.bytes()),
            None => entry.held += 1,
        }
    }

    /// The holder has decided.
    pub fn decide(&mut self, holder: i64, counts: bool, usage: &mut Usage) {
        for (place, own) in self.held.remove(&holder).unwrap_or_default() {
            usage.sub(own.bytes());
            let topic = self.topics.get_mut(&place.0);
            if let Some(entry) = topic.and_then(|topic| topic.get_mut(&place.1)) {
                entry.held = entry.held.saturating_sub(1);
                entry.unwritten += 1;
            }
            let said = counts.then_some((own.record, Some(own.value)));
            self.becomes(&place, said, usage);
        }
    }

    /// Drops the pending transactional offsets of a partition after its tombstone. They can never
    /// count, so OffsetFetch must not wait for their transactions.
    fn drop_held(&mut self, place: &Place, usage: &mut Usage) {
        let topic = self.topics.get_mut(&place.0);
        let entry = topic.and_then(|topic| topic.get_mut(&place.1));
        let Some(entry) = entry.filter(|entry| entry.held > 0) else {
            return;
        };
        entry.held = 0;
        self.held.retain(|_, pending| {
            usage.sub(pending.remove(place).map_or(0, |own| own.bytes()));
            !pending.is_empty()
        });
    }

    fn is_held(&self, place: &Place) -> bool {
        let topic = self.topics.get(&place.0);
        let entry = topic.and_then(|topic| topic.get(&place.1));
        entry.is_some_and(|entry| entry.held > 0)
    }
}

impl Held {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.value.metadata.as_ref().map_or(0, |text| text.len())
    }
}

fn length(value: &Option<Committed>) -> usize {
    let metadata = value.as_ref().and_then(|value| value.metadata.as_ref());
    metadata.map_or(0, |metadata| metadata.len())
}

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
    pub fn fetch(&self, places: Option<Vec<Place>>) -> Vec<Fetched> {
        let Some(places) = places else {
            let all = self.offsets.iter();
            let all = all.map(|(place, found)| Fetched {
                is_held: self.offsets.is_held(&place),
                ..fetched(place, Some(found))
            });
            return all.collect();
        };
        let found = places.into_iter().map(|place| {
            let is_held = self.offsets.is_held(&place);
            let found = self.offsets.get(&place).cloned();
            Fetched {
                is_held,
                ..fetched(place, found.as_ref())
            }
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
