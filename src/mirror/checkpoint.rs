//! How far one partition has been copied.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::batches::Batch;
use crate::gap_marker::GapMarker;

/// How long before `CaughtUp` a marker may have been written. A deposed leader reports an old
/// high watermark, and Kafka before 3.1 counts a marker's age from before its replication.
const MARKER_MARGIN_MS: i64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The copy equals the source below this offset.
    pub offset: i64,
    /// The source's batch that ends at `offset`, if there is one.
    pub last_batch: Option<Fingerprint>,
    /// Whether the copy ends with a `GapMarker`, and so perhaps within a batch of the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_in_gap: bool,
    /// The epoch of the source's leader that the copy was last validated against. Later batches
    /// come from that leader too, so its log proves them without their being compared.
    pub leader_epoch: i32,
    /// The first offset of each copied transaction that has no marker yet, by producer id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub open: BTreeMap<i64, i64>,
    /// Whether the source lacked records, so that a tombstone may have been missed, and the keys of
    /// both sides have not been compared since.
    pub has_gap: bool,
    /// Whether a batch has been copied, or the copy has reached the source's end. Until then, a
    /// backup may begin wherever the source's log begins.
    pub has_begun: bool,
    /// The source's high watermark when it was last seen.
    pub source_end: i64,
    /// A time at which the source had nothing beyond `offset`. So the markers of the open
    /// transactions are younger than that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caught_up: Option<CaughtUp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaughtUp {
    pub time_ms: i64,
    /// The source's value at that time. Raising it later brings no marker back.
    pub delete_retention_ms: i64,
}

/// Identifies a batch of the source. A source that was restored from a snapshot can reach the same
/// offsets in the same leader epochs again, but not with the same batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    pub leader_epoch: i32,
    pub crc: u32,
    pub bytes: usize,
}

impl Fingerprint {
    pub fn of(batch: &Batch) -> Self {
        Self {
            leader_epoch: batch.header.leader_epoch,
            crc: batch.header.crc,
            bytes: batch.bytes.len(),
        }
    }
}

impl Checkpoint {
    /// Creates the checkpoint of a copy that equals the log of a leader below `offset`.
    pub fn at(offset: i64, leader_epoch: i32) -> Self {
        Self {
            offset,
            last_batch: None,
            ends_in_gap: false,
            leader_epoch,
            open: BTreeMap::new(),
            has_gap: false,
            has_begun: false,
            source_end: offset,
            caught_up: None,
        }
    }

    /// Moves past the next batch of the source.
    pub fn advance(&mut self, batch: &Batch) {
        self.has_begun = true;
        self.ends_in_gap = GapMarker::of(batch).is_some();
        self.has_gap |= self.ends_in_gap || batch.start() > self.offset || batch.lacks_records();
        (self.offset, self.last_batch) = (batch.end(), Some(Fingerprint::of(batch)));
        if !batch.header.is_transactional() || batch.is_empty() {
            return;
        }
        let producer = batch.header.producer_id;
        if batch.header.is_control() {
            self.open.remove(&producer);
        } else {
            self.open.entry(producer).or_insert(batch.start());
        }
    }

    /// Returns whether a source that keeps markers for this long still has all uncopied ones.
    pub fn has_missed_no_marker(&self, delete_retention_ms: i64, now_ms: i64) -> bool {
        self.caught_up.is_some_and(|it| {
            let kept_ms = it.delete_retention_ms.min(delete_retention_ms);
            (0..kept_ms.saturating_sub(MARKER_MARGIN_MS)).contains(&(now_ms - it.time_ms))
        })
    }

    /// Moves to a log start offset that lies beyond the copy, which empties the target's log.
    pub fn skip_to(&mut self, log_start: i64) {
        if log_start > self.offset {
            (self.offset, self.last_batch) = (log_start, None);
            self.ends_in_gap = false;
            self.open.clear();
        }
    }
}
