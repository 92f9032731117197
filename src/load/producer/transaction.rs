//! Decides when a transactional producer may send, and when it adds partitions to its transaction
//! or ends it. It has no I/O and no clock.
//!
//! As in Kafka's producer, no batch is sent while a request to the coordinator is in flight.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::route::GlobalPartition;

/// A request to the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    AddPartitions(Vec<GlobalPartition>),
    Commit,
    Abort,
}

pub struct Transaction {
    length_ns: u64,
    abort_every: Option<u32>,
    /// The partitions of the open transaction. Empty if none is open.
    partitions: BTreeSet<GlobalPartition>,
    /// When the open transaction must end, or when the last one had to.
    deadline_ns: u64,
    has_batches: bool,
    /// The number of transactions that had batches and were ended.
    ended: u64,
    /// Whether a step is in flight.
    is_waiting: bool,
}

impl Transaction {
    pub fn new(length: Duration, abort_every: Option<u32>) -> Self {
        Self {
            length_ns: length.as_nanos() as u64,
            abort_every,
            partitions: BTreeSet::new(),
            deadline_ns: 0,
            has_batches: false,
            ended: 0,
            is_waiting: false,
        }
    }

    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns true if no transaction is open or being ended.
    pub fn is_idle(&self) -> bool {
        self.partitions.is_empty() && !self.is_waiting
    }

    /// Returns when the open transaction must end. One without a batch has no deadline, so that a
    /// slow coordinator cannot keep a producer from ever sending.
    pub fn deadline_ns(&self) -> u64 {
        if self.has_batches {
            self.deadline_ns
        } else {
            u64::MAX
        }
    }

    pub fn has_partition(&self, partition: GlobalPartition) -> bool {
        self.partitions.contains(&partition)
    }

    /// Returns the step that adds those of `wanted` that are new, and begins a transaction if none
    /// is open.
    pub fn add(&mut self, wanted: impl Iterator<Item = GlobalPartition>, now_ns: u64) -> Step {
        if self.partitions.is_empty() {
            // The time of a commit must not lengthen the period.
            let in_step_ns = self.deadline_ns + self.length_ns;
            let is_in_step = (self.deadline_ns..in_step_ns).contains(&now_ns) && self.ended > 0;
            self.deadline_ns = if is_in_step {
                in_step_ns
            } else {
                now_ns + self.length_ns
            };
        }
        self.is_waiting = true;
        let mut added = Vec::from_iter(wanted.filter(|it| self.partitions.insert(*it)));
        added.sort_unstable();
        Step::AddPartitions(added)
    }

    pub fn on_sent(&mut self) {
        self.has_batches = true;
    }

    /// Returns the step that ends the open transaction, all of whose batches have their responses.
    pub fn end(&mut self) -> Step {
        self.ended += u64::from(std::mem::take(&mut self.has_batches));
        self.partitions.clear();
        self.is_waiting = true;
        match self.abort_every {
            Some(every) if self.ended.is_multiple_of(every.into()) => Step::Abort,
            _ => Step::Commit,
        }
    }

    pub fn on_response(&mut self) {
        self.is_waiting = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_end_at_a_steady_period_and_every_third_is_aborted() {
        let mut transaction = Transaction::new(Duration::from_nanos(100), Some(3));

        let ends = [5, 120, 230, 900].map(|now_ns| {
            transaction.add([0].into_iter(), now_ns);
            assert_eq!(transaction.deadline_ns(), u64::MAX);
            transaction.on_sent();
            (transaction.deadline_ns(), transaction.end() == Step::Abort)
        });

        assert_eq!(
            ends,
            [(105, false), (205, false), (305, true), (1_000, false)]
        );
    }

    #[test]
    fn a_partition_is_added_once_to_each_transaction() {
        let mut transaction = Transaction::new(Duration::from_secs(1), None);
        transaction.add([2].into_iter(), 0);

        assert_eq!(
            transaction.add([3, 2, 1].into_iter(), 0),
            Step::AddPartitions(vec![1, 3])
        );
        transaction.end();
        assert_eq!(
            transaction.add([2].into_iter(), 0),
            Step::AddPartitions(vec![2])
        );
    }
}
