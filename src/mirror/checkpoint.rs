//! How far one partition has been copied.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::batches::Batch;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The copy equals the source below this offset.
    pub offset: i64,
    /// The source's leader epoch of the batch that ends at `offset`, or -1 if there is none.
    pub batch_epoch: i32,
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
}

impl Checkpoint {
    /// Creates the checkpoint of a copy that equals the log of a leader below `offset`.
    pub fn at(offset: i64, leader_epoch: i32) -> Self {
        Self {
            offset,
            batch_epoch: -1,
            leader_epoch,
            open: BTreeMap::new(),
            has_gap: false,
            has_begun: false,
            source_end: offset,
        }
    }

    /// Moves past the next batch of the source.
    pub fn advance(&mut self, batch: &Batch) {
        self.has_begun = true;
        self.has_gap |= batch.start() > self.offset || batch.lacks_records();
        (self.offset, self.batch_epoch) = (batch.end(), batch.header.leader_epoch);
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

    /// Moves to a log start offset that lies beyond the copy, which empties the target's log.
    pub fn skip_to(&mut self, log_start: i64) {
        if log_start > self.offset {
            (self.offset, self.batch_epoch) = (log_start, -1);
            self.open.clear();
        }
    }
}
