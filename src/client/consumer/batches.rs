//! The batches of a Fetch response. It includes those of aborted transactions, along with the first
//! offset of each such transaction; the client must skip them.

use std::collections::BTreeSet;

use bytes::Bytes;

use thalweg_wire::batch::{BatchHeader, Marker};
use thalweg_wire::messages::fetch_response::{AbortedTransaction, PartitionData};

/// Returns a partition's batches, without a last one that the byte limit has cut.
pub fn whole_batches(data: &PartitionData) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    let mut bytes = data.records.clone().unwrap_or_default();
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&bytes).ok()?;
        let size = header.size().filter(|size| *size <= bytes.len())?;
        Some((header, bytes.split_to(size)))
    })
}

/// Tracks a partition's aborted transactions while its batches are read in order.
#[derive(Debug)]
pub struct Aborted {
    /// Aborted transactions not reached yet, in descending offset order.
    ahead: Vec<AbortedTransaction>,
    /// Producer ids whose batches are skipped until their abort marker.
    producers: BTreeSet<i64>,
}

impl Aborted {
    /// Creates the filter from a Fetch response. With `read_uncommitted` the list is empty.
    pub fn of(data: &PartitionData) -> Self {
        let mut ahead = data.aborted_transactions.clone().unwrap_or_default();
        ahead.sort_by_key(|one| std::cmp::Reverse(one.first_offset));
        Self {
            ahead,
            producers: BTreeSet::new(),
        }
    }

    /// Advances past the next batch. Returns false for control batches and aborted batches.
    pub fn accept(&mut self, header: &BatchHeader, batch: &Bytes) -> bool {
        let has_begun = |one: &mut AbortedTransaction| one.first_offset <= header.last_offset();
        while let Some(begun) = self.ahead.pop_if(has_begun) {
            self.producers.insert(begun.producer_id.0);
        }
        if header.is_control() {
            if Marker::read(batch).is_some_and(|marker| !marker.commits) {
                self.producers.remove(&header.producer_id);
            }
            return false;
        }
        !(header.is_transactional() && self.producers.contains(&header.producer_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_wire::batch::BatchBuilder;
    use thalweg_wire::messages::ProducerId;

    fn batch(producer: i64, offset: i64) -> BatchBuilder {
        let batch = BatchBuilder::new().producer(producer, 0, 0);
        batch.base_offset(offset)
    }

    fn marker(producer_id: i64, commits: bool) -> Bytes {
        let marker = Marker {
            producer_id,
            producer_epoch: 0,
            commits,
            coordinator_epoch: 0,
        };
        marker.batch(0).expect("valid").bytes
    }

    #[test]
    fn only_batches_of_aborted_transactions_and_markers_are_skipped() {
        let aborted = [(7, 3), (8, 0)].map(|(producer, first)| {
            AbortedTransaction::default()
                .with_producer_id(ProducerId(producer))
                .with_first_offset(first)
        });
        let data = PartitionData::default().with_aborted_transactions(Some(aborted.to_vec()));
        let mut aborted = Aborted::of(&data);
        let written = |producer, offset| {
            let batch = batch(producer, offset).transactional();
            batch.value(0, b"v").build()
        };

        let passed = [
            written(7, 0), // of an earlier transaction, which was committed
            written(8, 1),
            marker(7, true),
            written(7, 3),
            batch(7, 4).value(0, b"v").build(), // in no transaction
            written(9, 5),
            marker(7, false),
            written(7, 7),
            written(8, 8),
        ]
        .map(|batch| {
            let header = BatchHeader::parse(&batch).expect("valid");
            aborted.accept(&header, &batch)
        });

        let expected = [true, false, false, false, true, true, false, true, false];
        assert_eq!(passed, expected);
    }
}
