//! The committed offsets of one group, in memory.
//!
//! A commit is visible once its record is durable; records become durable in the order of the log,
//! and a later one never gives way to an earlier one. That holds for offsets of transactions, too:
//! their place is that of their record, not of the decision. After a compaction, or a restart, only
//! the newest record of a partition is left to tell what was committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::ask::Place;
use super::context::Usage;
use super::records::Committed;
use super::topics::Topics;

/// What one offset takes in memory besides its metadata; a topic takes as much again.
const ENTRY_BYTES: usize = 128;

/// A committed offset, and the topic for which it was committed.
#[derive(Debug)]
pub(super) struct StoredOffset {
    pub committed: Committed,
    /// None if its record has no topic id.
    topic_id: Option<Uuid>,
}

impl StoredOffset {
    pub fn new(committed: Committed, topic_id: Option<Uuid>) -> Self {
        Self {
            committed,
            topic_id,
        }
    }

    /// True if its topic was deleted and another one has that name now. A deletion writes
    /// tombstones, but not while the group has no coordinator or its partition takes no records.
    pub fn is_of_former_topic(&self, name: &str, topics: &Topics) -> bool {
        let ids = self.topic_id.zip(topics.find(name));
        ids.is_some_and(|(own, current)| own != current.id)
    }

    fn metadata_bytes(&self) -> usize {
        self.committed.metadata.as_ref().map_or(0, |it| it.len())
    }
}

/// One partition's offset.
#[derive(Debug, Default)]
struct Entry {
    visible: Option<StoredOffset>,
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
    value: StoredOffset,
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

    pub fn get(&self, place: &Place) -> Option<&StoredOffset> {
        self.topics.get(&place.0)?.get(&place.1)?.visible.as_ref()
    }

    /// All that is visible, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Place, &StoredOffset)> + '_ {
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
    pub fn settled(&self) -> impl Iterator<Item = (Place, &StoredOffset)> {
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
    pub fn ended(&mut self, place: &Place, value: Option<Option<StoredOffset>>, usage: &mut Usage) {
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
        said: Option<(u64, Option<StoredOffset>)>,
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

    /// The record is durable, and its holder decides whether it counts.
    pub fn hold(&mut self, holder: i64, place: Place, value: StoredOffset, usage: &mut Usage) {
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

    pub fn is_held(&self, place: &Place) -> bool {
        let topic = self.topics.get(&place.0);
        let entry = topic.and_then(|topic| topic.get(&place.1));
        entry.is_some_and(|entry| entry.held > 0)
    }
}

impl Held {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.value.metadata_bytes()
    }
}

fn length(value: &Option<StoredOffset>) -> usize {
    value.as_ref().map_or(0, StoredOffset::metadata_bytes)
}
