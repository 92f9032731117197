//! The abort markers that the mirror itself writes into a gap of the source's offsets.
//!
//! `chunk` explains when they are needed. Each replica of the source compacts at its own time, so a
//! later leader may still have records at their offsets. To be told from a divergence, they have a
//! coordinator epoch that no coordinator uses.

use crate::batches::{Batch, with_header};
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, Marker};

/// The place of a marker among those of one gap. The values are stored as coordinator epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapMarker {
    Last = -2,
    /// A copy that ends with this one has only a part of their append.
    NotLast = -3,
}

impl GapMarker {
    /// Returns `None` for any batch that the mirror has not written itself.
    pub fn of(batch: &Batch) -> Option<Self> {
        if !batch.header.is_control() {
            return None;
        }
        let epoch = Marker::read(&batch.bytes)?.coordinator_epoch;
        [Self::Last, Self::NotLast]
            .into_iter()
            .find(|it| *it as i32 == epoch)
    }

    /// Returns the batch that aborts a producer's transaction at `offset`.
    pub fn batch(self, producer_id: i64, offset: i64, now_ms: i64) -> Option<Batch> {
        let marker = Marker {
            producer_id,
            producer_epoch: 0,
            commits: false,
            coordinator_epoch: self as i32,
        };
        let batch = marker.batch(now_ms).ok()?;
        let header = BatchHeader {
            base_offset: offset,
            leader_epoch: -1,
            ..batch.header
        };
        let bytes = with_header(header, &batch.bytes[BATCH_HEADER_BYTES..]);
        Some(Batch { header, bytes })
    }
}

/// Returns why a copy is stopped whose open transactions cannot be aborted in a gap at `offset`.
pub fn marker_missed(partition: i32, offset: i64) -> String {
    format!(
        "in partition {partition}, the source has compacted the offsets from {offset} on before \
         they were copied, and may have removed the marker of an open transaction"
    )
}

#[cfg(test)]
mod tests;
