//! The limit on the aborted transactions that a shard's partitions keep in memory.
//!
//! `read_committed` consumers need the entry of an aborted transaction for as long as its records
//! exist, so none can be evicted. Instead, a leader refuses new transactions in a partition that
//! holds as many as are still free, and at least an equal share. An application that aborts
//! in a loop therefore leaves capacity for the others, and the total stays below twice the limit.

use std::collections::BTreeMap;

use super::partition::Partition;
use thalweg_journal::StreamId;
use thalweg_wire::batch::BatchHeader;

/// The numbers of aborted transactions. A partition is counted before each transactional append of
/// a leader, and in each round of retention, which covers followers and loaded state.
#[derive(Debug, Default)]
pub(super) struct AbortedCount {
    pub limit: Option<usize>,
    total: usize,
    /// The last count of each partition that had any.
    counts: BTreeMap<StreamId, usize>,
}

impl AbortedCount {
    /// Returns whether a transactional batch must be refused, on a shard with `partitions`
    /// partitions. A transaction that is open in the partition may continue and end.
    pub fn refuses(
        &mut self,
        header: &BatchHeader,
        partition: &Partition,
        partitions: usize,
    ) -> bool {
        let count = self.update(partition);
        self.is_too_many(count, partitions)
            && !header.is_control()
            && partition.open_transaction(header.producer_id).is_none()
    }

    /// Returns whether one of `partitions` partitions is at its limit with `count`.
    pub fn is_too_many(&self, count: usize, partitions: usize) -> bool {
        let allowed = |limit: usize| limit.saturating_sub(self.total).max(limit / partitions);
        count > 0 && self.limit.is_some_and(|limit| count >= allowed(limit))
    }

    /// Counts the aborted transactions of a partition, and returns their number.
    pub fn update(&mut self, partition: &Partition) -> usize {
        let transactions = partition.transactions.as_ref();
        let count = transactions.map_or(0, |it| it.aborted.len());
        if count == 0 {
            self.remove(partition.stream);
        } else {
            self.total += count;
            self.total -= self.counts.insert(partition.stream, count).unwrap_or(0);
        }
        count
    }

    pub fn remove(&mut self, stream: StreamId) {
        self.total -= self.counts.remove(&stream).unwrap_or(0);
    }
}

#[cfg(test)]
mod tests {
    use crate::error::LogError;
    use crate::test_world::{P, Q, World, batch, marker, transactional};

    /// Returns two partitions with a limit of 20. The first has ten aborted transactions, and an
    /// open one of producer 100.
    fn at_the_limit() -> World {
        let mut world = World::with(&[]);
        world.create(Q, &[]);
        world.partitions.limit_aborted_transactions(20);
        world.append(&transactional(100, 5)).expect("appended");
        for producer in 0..10 {
            world.append(&transactional(producer, 5)).expect("appended");
            world.append(&marker(producer, false, 5)).expect("aborted");
        }
        world.flush();
        world
    }

    #[test]
    fn only_new_transactions_in_partitions_above_their_share_are_refused() {
        let mut world = at_the_limit();

        let refused = world.append(&transactional(10, 5)).err();

        assert_eq!(refused, Some(LogError::TooManyAbortedTransactions));
        assert!(world.append(&marker(10, false, 5)).is_ok());
        assert!(world.append(&marker(100, true, 5)).is_ok());
        assert!(world.append(&batch(&[5])).is_ok());
        assert!(world.append_to(Q, &transactional(10, 5)).is_ok());
    }

    #[test]
    fn a_partition_at_its_limit_leaves_the_others_more_than_an_equal_share() {
        let mut count = super::AbortedCount {
            limit: Some(1_000),
            ..Default::default()
        };

        let filled = [(); 3].map(|()| {
            let before = count.total;
            while !count.is_too_many(count.total - before, 100) {
                count.total += 1;
            }
            count.total - before
        });

        assert_eq!(filled, [500, 250, 125]);
    }

    #[test]
    fn transactions_are_accepted_again_once_aborted_records_are_deleted() {
        let mut world = at_the_limit();
        world.append(&marker(100, true, 5)).expect("committed");
        world.flush();

        world.trim(Some(5)).expect("deleted");

        assert!(world.append(&transactional(10, 5)).is_ok());
        assert_eq!(world.partitions.aborted_count.total, 8);
        world.partitions.forget(P);
        assert_eq!(world.partitions.aborted_count.total, 0);
    }
}
