//! The committed offsets of one group, in memory.
//!
//! A commit becomes visible once its record is durable, and the record that is later in the log
//! always wins. Transactional offsets are ordered by their record, not by the commit marker,
//! because compaction keeps only the newest record of each partition.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use uuid::Uuid;

use super::context::Usage;
use super::records::Committed;
use super::request::TopicPartition;
use super::topics::Topics;

/// Estimated memory of one offset, excluding metadata. Its topic is charged the same again.
const ENTRY_BYTES: usize = 128;

/// A committed offset, and the topic for which it was committed.
#[derive(Debug)]
pub(super) struct StoredOffset {
    pub committed: Committed,
    /// The topic id, or `None` if the record has none.
    pub topic_id: Option<Uuid>,
}

impl StoredOffset {
    pub fn new(committed: Committed, topic_id: Option<Uuid>) -> Self {
        Self {
            committed,
            topic_id,
        }
    }

    /// Returns true if the topic was deleted and recreated since the commit. Topic deletion writes
    /// tombstones, but not while the group has no coordinator or its partition is not writable.
    pub fn is_of_former_topic(&self, name: &str, topics: &Topics) -> bool {
        let ids = self.topic_id.zip(topics.find(name));
        ids.is_some_and(|(stored, current)| stored != current.id)
    }

    fn metadata_bytes(&self) -> usize {
        self.committed.metadata.as_ref().map_or(0, |it| it.len())
    }
}

/// One partition's offset.
#[derive(Debug, Default)]
struct Entry {
    visible: Option<StoredOffset>,
    /// The sequence number of the record or tombstone that set `visible`. A group's offset records
    /// are numbered as they become durable.
    record: u64,
    /// The number of in-flight records for this partition.
    unwritten: u32,
    /// The number of open transactions with a pending offset for this partition.
    in_txn: u32,
}

/// The offsets of one group.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    topics: BTreeMap<Arc<str>, BTreeMap<i32, Entry>>,
    visible: usize,
    /// Pending transactional offsets, by producer id.
    in_txn: BTreeMap<i64, BTreeMap<TopicPartition, PendingOffset>>,
    /// The sequence number of the latest offset record.
    last_record: u64,
}

/// A transactional offset that becomes visible if its transaction commits.
#[derive(Debug)]
struct PendingOffset {
    value: StoredOffset,
    /// The sequence number of the offset's record.
    record: u64,
}

impl Offsets {
    /// Returns a number that changes whenever a visible offset may have changed.
    pub fn version(&self) -> u64 {
        self.last_record
    }

    /// Gives the offsets of a new group versions that no earlier group had.
    pub fn set_incarnation(&mut self, incarnation: u32) {
        self.last_record = u64::from(incarnation) << 32;
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn has_visible(&self) -> bool {
        self.visible > 0
    }

    fn entry(&self, key: &TopicPartition) -> Option<&Entry> {
        self.topics.get(&key.0)?.get(&key.1)
    }

    fn entries(&self) -> impl Iterator<Item = (TopicPartition, &Entry)> {
        self.topics.iter().flat_map(|(topic, entries)| {
            let entries = entries.iter();
            entries.map(|(partition, entry)| ((topic.clone(), *partition), entry))
        })
    }

    pub fn contains(&self, key: &TopicPartition) -> bool {
        self.entry(key).is_some()
    }

    pub fn get(&self, key: &TopicPartition) -> Option<&StoredOffset> {
        self.entry(key)?.visible.as_ref()
    }

    /// Iterates over the visible offsets, ordered by topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (TopicPartition, &StoredOffset)> {
        self.entries()
            .filter_map(|(key, entry)| Some((key, entry.visible.as_ref()?)))
    }

    /// Iterates like `iter`, from a topic and partition on.
    pub fn iter_from<'a>(
        &'a self,
        first_topic: &'a str,
        first: i32,
    ) -> impl Iterator<Item = (&'a Arc<str>, i32, &'a StoredOffset)> {
        let bounds = (Bound::Included(first_topic), Bound::Unbounded);
        let topics = self.topics.range::<str, _>(bounds);
        topics.flat_map(move |(topic, entries)| {
            let first = if **topic == *first_topic { first } else { 0 };
            let entries = entries.range(first..);
            entries.filter_map(move |(index, entry)| Some((topic, *index, entry.visible.as_ref()?)))
        })
    }

    /// Returns all partitions with a visible, in-flight or pending offset.
    pub fn keys(&self) -> Vec<TopicPartition> {
        self.entries().map(|(key, _)| key).collect()
    }

    /// Returns the partitions of `topic` with a visible, in-flight or pending offset.
    pub fn partitions_of(&self, topic: &str) -> Vec<TopicPartition> {
        let Some((topic, entries)) = self.topics.get_key_value(topic) else {
            return Vec::new();
        };
        entries
            .keys()
            .map(|partition| (topic.clone(), *partition))
            .collect()
    }

    /// Iterates over visible offsets that have no in-flight write and no open transaction.
    pub fn settled(&self) -> impl Iterator<Item = (TopicPartition, &StoredOffset)> {
        self.entries()
            .filter(|(_, entry)| entry.unwritten == 0 && entry.in_txn == 0)
            .filter_map(|(key, entry)| Some((key, entry.visible.as_ref()?)))
    }

    /// Returns the memory charged to `Usage` for these offsets.
    pub fn bytes(&self) -> usize {
        let entries = self.entries().map(|((topic, _), entry)| {
            2 * ENTRY_BYTES + topic.len() + metadata_len(&entry.visible)
        });
        let in_txn = self.in_txn.values().flat_map(BTreeMap::values);
        entries.sum::<usize>() + in_txn.map(PendingOffset::bytes).sum::<usize>()
    }

    /// Registers an in-flight record for a partition.
    pub fn start_write(&mut self, key: &TopicPartition, usage: &mut Usage) {
        if !self.contains(key) {
            usage.add(2 * ENTRY_BYTES + key.0.len());
        }
        let topic = self.topics.entry(key.0.clone()).or_default();
        topic.entry(key.1).or_default().unwritten += 1;
    }

    /// Completes an in-flight record. `value` is `None` on failure and `Some(None)` for a
    /// tombstone.
    pub fn finish_write(
        &mut self,
        key: &TopicPartition,
        value: Option<Option<StoredOffset>>,
        usage: &mut Usage,
    ) {
        self.last_record += 1;
        let record = self.last_record;
        if matches!(value, Some(None)) {
            self.drop_pending(key, usage);
        }
        self.apply(key, value.map(|value| (record, value)), usage);
    }

    /// Unregisters an in-flight record and applies `update`, unless a later record superseded it.
    fn apply(
        &mut self,
        key: &TopicPartition,
        update: Option<(u64, Option<StoredOffset>)>,
        usage: &mut Usage,
    ) {
        let Some(topic) = self.topics.get_mut(&key.0) else {
            return;
        };
        let Some(entry) = topic.get_mut(&key.1) else {
            return;
        };
        // Otherwise the partition would ignore commits, or block OffsetFetch forever.
        assert!(
            entry.record <= self.last_record,
            "ahead of the log: {entry:?}"
        );
        assert!(
            entry.in_txn as usize <= self.in_txn.len(),
            "pending without a transaction: {entry:?}"
        );
        entry.unwritten = entry.unwritten.saturating_sub(1);
        if let Some((record, value)) = update.filter(|(record, _)| *record > entry.record) {
            entry.record = record;
            usage.add(metadata_len(&value));
            usage.sub(metadata_len(&entry.visible));
            self.visible += usize::from(value.is_some());
            self.visible -= usize::from(entry.visible.is_some());
            entry.visible = value;
        }
        if entry.visible.is_none() && entry.unwritten == 0 && entry.in_txn == 0 {
            usage.sub(2 * ENTRY_BYTES + key.0.len());
            topic.remove(&key.1);
            if topic.is_empty() {
                self.topics.remove(&key.0);
            }
        }
    }

    /// Stores a durable transactional offset until its transaction ends.
    pub fn add_pending(
        &mut self,
        producer_id: i64,
        key: TopicPartition,
        value: StoredOffset,
        usage: &mut Usage,
    ) {
        let topic = self.topics.get_mut(&key.0);
        let Some(entry) = topic.and_then(|topic| topic.get_mut(&key.1)) else {
            return;
        };
        entry.unwritten = entry.unwritten.saturating_sub(1);
        self.last_record += 1;
        let offset = PendingOffset {
            value,
            record: self.last_record,
        };
        usage.add(offset.bytes());
        let in_txn = self.in_txn.entry(producer_id).or_default();
        match in_txn.insert(key, offset) {
            Some(before) => usage.sub(before.bytes()),
            None => entry.in_txn += 1,
        }
    }

    /// Applies a producer's pending offsets on commit, or discards them on abort.
    pub fn complete_txn(&mut self, producer_id: i64, is_commit: bool, usage: &mut Usage) {
        self.last_record += 1;
        for (key, offset) in self.in_txn.remove(&producer_id).unwrap_or_default() {
            usage.sub(offset.bytes());
            let topic = self.topics.get_mut(&key.0);
            let entry = topic.and_then(|topic| topic.get_mut(&key.1));
            let Some(entry) = entry.filter(|entry| entry.in_txn > 0) else {
                panic!("a pending offset is not counted: {key:?} {offset:?}");
            };
            entry.in_txn -= 1;
            entry.unwritten += 1;
            let update = is_commit.then_some((offset.record, Some(offset.value)));
            self.apply(&key, update, usage);
        }
    }

    /// Drops the pending transactional offsets of a partition after its tombstone. They can never
    /// become visible, so OffsetFetch must not wait for their transactions.
    fn drop_pending(&mut self, key: &TopicPartition, usage: &mut Usage) {
        let topic = self.topics.get_mut(&key.0);
        let entry = topic.and_then(|topic| topic.get_mut(&key.1));
        let Some(entry) = entry.filter(|entry| entry.in_txn > 0) else {
            return;
        };
        entry.in_txn = 0;
        self.in_txn.retain(|_, pending| {
            usage.sub(pending.remove(key).map_or(0, |offset| offset.bytes()));
            !pending.is_empty()
        });
    }

    pub fn has_pending(&self, key: &TopicPartition) -> bool {
        self.entry(key).is_some_and(|entry| entry.in_txn > 0)
    }
}

impl PendingOffset {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.value.metadata_bytes()
    }
}

fn metadata_len(value: &Option<StoredOffset>) -> usize {
    value.as_ref().map_or(0, StoredOffset::metadata_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::WallMs;

    /// Commits a transactional offset after `corrupt` has changed its entry.
    fn commit_after(corrupt: fn(&mut Entry)) {
        let (mut offsets, usage) = (Offsets::default(), &mut Usage::default());
        let key: TopicPartition = ("t".into(), 0);
        let committed = Committed {
            offset: 5,
            leader_epoch: -1,
            metadata: None,
            at: WallMs(0),
            expires: None,
        };
        offsets.start_write(&key, usage);
        offsets.add_pending(7, key, StoredOffset::new(committed, None), usage);
        offsets
            .topics
            .values_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(corrupt);
        offsets.complete_txn(7, true, usage);
    }

    #[test]
    #[should_panic(expected = "is not counted")]
    fn a_pending_offset_must_be_counted() {
        commit_after(|entry| entry.in_txn = 0);
    }

    #[test]
    #[should_panic(expected = "pending without a transaction")]
    fn an_offset_cannot_stay_pending_after_the_last_transaction() {
        commit_after(|entry| entry.in_txn = 2);
    }

    #[test]
    #[should_panic(expected = "ahead of the log")]
    fn an_offset_cannot_be_newer_than_the_last_record() {
        commit_after(|entry| entry.record = 99);
    }
}
