//! Checks that compaction explains the records which only some replicas of a partition have.
//!
//! Compaction removes a value only if its transaction was aborted, or if a later record has the
//! same key. A replica keeps that marker or record for as long as it keeps the value. If it has
//! neither, a deleted key has come back on this replica, or the others have lost the key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use thalweg_wire::batch::{BatchHeader, Marker, Record};

/// Maximum number of extra values tracked per replica, about 150 MiB. Further values are not
/// checked.
const VALUES_MAX: usize = 1_000_000;

/// The SHA-256 of a record key, stored instead of the possibly long key.
type KeyHash = [u8; 32];

/// Values that one replica has and another lacks, with no superseding record or abort seen yet.
#[derive(Debug, Default)]
pub struct ExtraValues {
    /// The offset of the value, and a node that lacks it.
    by_key: BTreeMap<KeyHash, (i64, i32)>,
    /// Values in transactions whose marker has not been read yet, by producer id and offset.
    undecided: BTreeSet<(i64, i64, KeyHash)>,
}

impl ExtraValues {
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Processes the replica's next record. `lacking` is a node that does not have it, if any.
    pub fn on_record(&mut self, header: &BatchHeader, record: &Record, lacking: Option<i32>) {
        let Some(key) = record.key.as_ref().filter(|_| !header.is_control()) else {
            return;
        };
        let key = Sha256::digest(key).into();
        self.by_key.remove(&key);
        let has_capacity = self.by_key.len() + self.undecided.len() < VALUES_MAX;
        if let Some(node) = lacking.filter(|_| record.value.is_some() && has_capacity) {
            self.by_key.insert(key, (record.offset, node));
            if header.is_transactional() {
                self.undecided
                    .insert((header.producer_id, record.offset, key));
            }
        }
    }

    /// Processes the replica's next batch. An abort marker clears that transaction's values.
    pub fn on_batch(&mut self, batch: &Bytes) {
        let Some(marker) = Marker::read(batch) else {
            return;
        };
        let bound = |offset| (marker.producer_id, offset, KeyHash::default());
        let ended = self
            .undecided
            .extract_if(bound(0)..bound(i64::MAX), |_| true);
        for (_, offset, key) in ended {
            if !marker.commits && self.by_key.get(&key).is_some_and(|it| it.0 == offset) {
                self.by_key.remove(&key);
            }
        }
    }

    /// Returns a node that lacks each value, by the value's offset.
    pub fn into_offsets(self) -> BTreeMap<i64, i32> {
        self.by_key.into_values().collect()
    }
}
