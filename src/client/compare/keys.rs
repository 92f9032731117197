//! Checks that compaction explains the records which only some logs have.
//!
//! Compaction removes a value only if its transaction was aborted, or if a later committed record
//! has the same key. A log keeps that marker or record for as long as it keeps the value. If it
//! has neither, a deleted key has come back in this log, or another has lost the key.
//!
//! Compaction removes a tombstone only after the values before it. A log that has such a value but
//! not the tombstone was copied from a replica that had already removed that.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use crate::nonblocking::batches::Batch;
use thalweg_wire::batch::{Marker, Record};

/// The most keys in one `LastRecords`, about 60 MiB.
const KEYS_MAX: usize = 1_000_000;
/// The most passes over a partition with many keys, which covers about 30 million of them.
const PASSES_MAX: u32 = 32;

type KeyHash = u128;

/// The part of all keys that one pass over a partition tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyShare {
    pub index: u32,
    pub count: u32,
}

impl KeyShare {
    pub const ALL: Self = Self { index: 0, count: 1 };

    /// Returns the share of the next pass, if any. An overflow starts over with fewer keys.
    pub fn next(self, has_overflowed: bool) -> Option<Self> {
        if has_overflowed {
            let count = self.count * 2;
            return (count <= PASSES_MAX).then_some(Self { index: 0, count });
        }
        let index = self.index + 1;
        (index < self.count).then_some(Self { index, ..self })
    }
}

/// Follows one log, and keeps those of the selected records that are the last of their keys.
#[derive(Debug)]
pub struct LastRecords {
    share: KeyShare,
    /// The offset of the committed record, by its key.
    by_key: BTreeMap<KeyHash, i64>,
    /// The last record of each key in transactions without a marker, by producer id and key: its
    /// offset, and whether it is selected.
    undecided: BTreeMap<(i64, KeyHash), (i64, bool)>,
    /// The offset of the last committed record of each key, while an earlier one is undecided.
    committed: BTreeMap<KeyHash, i64>,
    /// Whether there were too many keys, so that the result is incomplete.
    pub has_overflowed: bool,
}

impl LastRecords {
    pub fn new(share: KeyShare) -> Self {
        Self {
            share,
            by_key: BTreeMap::new(),
            undecided: BTreeMap::new(),
            committed: BTreeMap::new(),
            has_overflowed: false,
        }
    }

    /// Returns whether records that are not selected can be skipped.
    pub fn is_empty(&self) -> bool {
        self.has_overflowed || (self.by_key.is_empty() && self.undecided.is_empty())
    }

    /// Processes the log's next record.
    pub fn on_record(&mut self, batch: &Batch, record: &Record, is_selected: bool) {
        let key = record.key.as_ref().filter(|_| !batch.header.is_control());
        let Some(key) = key.filter(|_| is_selected || !self.is_empty()) else {
            return;
        };
        let key = hash(key);
        if self.has_overflowed || key as u32 % self.share.count != self.share.index {
            return;
        }
        let entry = (record.offset, is_selected);
        if batch.header.is_transactional() {
            self.undecided
                .insert((batch.header.producer_id, key), entry);
        } else {
            self.commit(key, entry);
        }
        self.has_overflowed =
            self.by_key.len() + self.undecided.len() + self.committed.len() > KEYS_MAX;
    }

    /// Processes the log's next batch, which may end a transaction.
    pub fn on_batch(&mut self, batch: &Batch) {
        let Some(marker) = Marker::read(&batch.bytes) else {
            return;
        };
        let keys = (marker.producer_id, 0)..=(marker.producer_id, KeyHash::MAX);
        let ended = Vec::from_iter(self.undecided.range(keys).map(|(key, it)| (*key, *it)));
        for (key, entry) in ended {
            self.undecided.remove(&key);
            if marker.commits {
                self.commit(key.1, entry);
            }
        }
        // Only a record before these can be superseded by them.
        match self.undecided.values().map(|(offset, _)| *offset).min() {
            Some(first) => self.committed.retain(|_, offset| *offset > first),
            None => self.committed.clear(),
        }
    }

    fn commit(&mut self, key: KeyHash, (offset, is_selected): (i64, bool)) {
        let newest = self.committed.get(&key).max(self.by_key.get(&key));
        if newest.is_some_and(|it| *it > offset) {
            return;
        }
        if !self.undecided.is_empty() {
            self.committed.insert(key, offset);
        }
        match is_selected {
            true => self.by_key.insert(key, offset),
            false => self.by_key.remove(&key),
        };
    }

    /// Returns the offsets of the records below `end` in order, also of undecided ones.
    pub fn offsets_below(&self, end: i64) -> Vec<i64> {
        let undecided = self
            .undecided
            .values()
            .filter(|(_, is_selected)| *is_selected);
        let offsets = self.by_key.values().chain(undecided.map(|it| &it.0));
        let mut offsets = Vec::from_iter(offsets.copied().filter(|it| *it < end));
        offsets.sort_unstable();
        offsets
    }
}

/// Follows one log, and finds the live values of keys that another has deleted.
pub struct DeletedValues<'a> {
    tombstones: &'a LastRecords,
    pub values: LastRecords,
}

impl<'a> DeletedValues<'a> {
    pub fn new(tombstones: &'a LastRecords) -> Self {
        let values = LastRecords::new(tombstones.share);
        Self { tombstones, values }
    }

    pub fn on_batch(&mut self, batch: &Batch) {
        for record in batch.records().into_iter().flatten() {
            let key = record.key.as_ref().filter(|_| record.value.is_some());
            let tombstone = key.and_then(|it| self.tombstones.by_key.get(&hash(it)));
            let is_deleted = tombstone.is_some_and(|it| *it > record.offset);
            self.values.on_record(batch, &record, is_deleted);
        }
        self.values.on_batch(batch);
    }

    /// Returns the offsets of the committed values, in order.
    pub fn offsets(&self) -> Vec<i64> {
        let mut offsets = Vec::from_iter(self.values.by_key.values().copied());
        offsets.sort_unstable();
        offsets
    }
}

fn hash(key: &[u8]) -> KeyHash {
    let digest = Sha256::digest(key);
    digest[..16]
        .iter()
        .fold(0, |sum, it| sum << 8 | KeyHash::from(*it))
}
