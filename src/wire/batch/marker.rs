//! Transaction markers (KIP-98), which commit or abort a transaction in one partition.
//!
//! A marker is a control batch with one record. The key is an i16 version and an i16 type (0 abort,
//! 1 commit). The value is an i16 version and the i32 coordinator epoch.

use bytes::{BufMut, Bytes};

use super::builder::{BatchBuilder, NewRecord};
use super::check::{BatchError, CheckedBatch};
use super::header::BatchHeader;
use super::records::records;

/// The read limit for a marker batch, larger than any valid marker.
const MARKER_BYTES_MAX: usize = 1 << 10;

/// A commit or abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub commits: bool,
    /// The transaction coordinator's epoch, used to fence markers from an earlier coordinator.
    pub coordinator_epoch: i32,
}

impl Marker {
    /// Encodes the marker as a control batch.
    pub fn batch(&self, time_ms: i64) -> Result<CheckedBatch, BatchError> {
        let key = [0, 0, 0, u8::from(self.commits)];
        let mut value = Vec::with_capacity(6);
        value.put_i16(0);
        value.put_i32(self.coordinator_epoch);
        let batch = BatchBuilder::new()
            .producer(self.producer_id, self.producer_epoch, -1)
            .transactional()
            .control()
            .record(NewRecord {
                timestamp: time_ms,
                key: Some(&key),
                value: Some(&value),
                headers: &[],
            });
        CheckedBatch::of_broker(batch.build())
    }

    /// Decodes a marker, or returns `None` if the batch is not one.
    pub fn read(batch: &Bytes) -> Option<Self> {
        let header = BatchHeader::parse(batch).ok()?;
        if !header.is_control() {
            return None;
        }
        let record = records(batch, MARKER_BYTES_MAX).ok()?.next()?.ok()?;
        let commits = match *record.key?.get(2..4)? {
            [0, 0] => false,
            [0, 1] => true,
            _ => return None,
        };
        let value = record.value?;
        let (epoch, _) = value.get(2..)?.split_first_chunk::<4>()?;
        Some(Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            commits,
            coordinator_epoch: i32::from_be_bytes(*epoch),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_round_trips_as_a_control_batch_that_clients_cannot_produce() {
        for commits in [false, true] {
            let marker = Marker {
                producer_id: 7,
                producer_epoch: 3,
                commits,
                coordinator_epoch: 12,
            };

            let batch = marker.batch(1_000).unwrap();

            assert!(batch.header.is_control() && batch.header.is_transactional());
            assert_eq!(batch.header.count, 1);
            assert_eq!(Marker::read(&batch.bytes), Some(marker));
            let refused = super::super::check_produced(&batch.bytes);
            assert_eq!(refused.err(), Some(BatchError::ControlFromClient));
        }
    }

    #[test]
    fn other_batches_are_no_markers() {
        let plain = BatchBuilder::new().value(0, b"x").build();
        let of_another_kind = BatchBuilder::new().control().record(NewRecord {
            key: Some(&[0, 0, 0, 2]),
            value: Some(&[0; 6]),
            ..NewRecord::default()
        });

        assert_eq!(Marker::read(&plain), None);
        assert_eq!(Marker::read(&of_another_kind.build()), None);
        assert_eq!(Marker::read(&Bytes::new()), None);
    }
}
