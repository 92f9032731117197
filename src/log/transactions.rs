//! A partition's open and aborted transactions (KIP-98).
//!
//! Like producer state, this is a function of the log alone, so recovery and followers derive the
//! same. `read_committed` consumers stop at the first open transaction, and receive the list of
//! aborted ones.
//!
//! A transaction that a mirror has copied may have the producer id of a local one. So it is kept
//! under `copied_key`, which no local marker has. Clients get the producer id.

use std::collections::VecDeque;
use std::ops::Range;

use super::offset::Offset;
use thalweg_base::is_planted;
use thalweg_base::limits::LAG_ABORTED_SEARCH_MAX;

/// Returns the negative number that stands for a producer of another cluster.
pub(super) const fn copied_key(producer: i64) -> i64 {
    !producer
}

/// Returns the producer id in the batches of a local or copied transaction.
pub(super) const fn producer_id(key: i64) -> i64 {
    if key < 0 { !key } else { key }
}

/// An ongoing transaction with records in this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Open {
    pub producer: i64,
    pub first: Offset,
    /// For a copied transaction, an offset below which all its batches are. Otherwise 0.
    pub until: Offset,
}

impl Open {
    pub fn is_copied(&self) -> bool {
        self.producer < 0
    }
}

/// A completed transaction whose marker is not yet below the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ended {
    pub producer: i64,
    pub first: Offset,
    pub marker: Offset,
    pub commits: bool,
}

/// An aborted transaction, whose records `read_committed` consumers must skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    pub producer: i64,
    pub first: Offset,
    /// The offset of the abort marker.
    pub last: Offset,
}

impl Aborted {
    /// Returns the transaction with the producer id that its batches have.
    pub(super) fn with_producer_id(&self) -> Self {
        let producer = producer_id(self.producer);
        Self { producer, ..*self }
    }
}

/// The transactions of one partition. Most partitions have none, and no such struct.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Transactions {
    pub open: Vec<Open>,
    /// Completed transactions with unreplicated markers. Like `aborted`, ordered by marker offset.
    pub ended: VecDeque<Ended>,
    pub aborted: Vec<Aborted>,
}

impl Transactions {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ended.is_empty() && self.aborted.is_empty()
    }

    /// Returns the first offset of the producer's open transaction.
    pub fn open_of(&self, producer: i64) -> Option<Offset> {
        let mut open = self.open.iter();
        let transaction = open.find(|one| one.producer == producer)?;
        Some(transaction.first)
    }

    /// Records a transactional batch at `first`, opening the transaction if needed.
    pub fn note(&mut self, producer: i64, first: Offset) {
        if self.open_of(producer).is_none() {
            self.open.push(Open {
                producer,
                first,
                until: Offset(0),
            });
        }
    }

    /// Like `note`, for a copied batch with these offsets. `producer` is a `copied_key`.
    pub fn note_copied(&mut self, producer: i64, offsets: Range<Offset>) {
        match self.open.iter_mut().find(|one| one.producer == producer) {
            Some(open) => open.until = offsets.end,
            None => self.open.push(Open {
                producer,
                first: offsets.start,
                until: offsets.end,
            }),
        }
    }

    /// Completes the producer's transaction with the marker at `marker`, if it has records here.
    pub fn end(&mut self, producer: i64, marker: Offset, commits: bool) {
        let found = self.open.iter().position(|one| one.producer == producer);
        let Some(index) = found else {
            return;
        };
        let first = self.open.remove(index).first;
        self.ended.push_back(Ended {
            producer,
            first,
            marker,
            commits,
        });
        if !commits {
            self.aborted.push(Aborted {
                producer,
                first,
                last: marker,
            });
        }
    }

    /// Removes and returns the next completed transaction whose marker is below `high_watermark`.
    pub fn settle(&mut self, high_watermark: Offset) -> Option<Ended> {
        self.ended
            .pop_front_if(|first| first.marker < high_watermark)
    }

    /// Returns the last stable offset (LSO), below which every transaction is decided and
    /// replicated.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        if is_planted("open transactions are read") {
            return high_watermark;
        }
        let open = self.open.iter().map(|one| one.first);
        let ended = self.ended.iter().rev();
        let ended = ended.take_while(|one| one.marker >= high_watermark);
        let ended = ended.map(|one| one.first);
        open.chain(ended).fold(high_watermark, Offset::min)
    }

    /// Returns the aborted transactions that overlap `from..until`, sorted by first offset as
    /// clients expect.
    pub fn aborted_in(&self, from: Offset, until: Offset) -> Vec<Aborted> {
        let begin = self.aborted.partition_point(|one| one.last < from);
        let overlapping = self.aborted[begin..].iter().filter(|one| one.first < until);
        let mut found: Vec<Aborted> = overlapping.map(Aborted::with_producer_id).collect();
        if !is_planted("aborted list unsorted") {
            found.sort_unstable_by_key(|one| one.first);
        }
        found
    }

    /// Returns whether the producer's batch at `offset` was aborted by a marker below `until`. The
    /// search is bounded, so it misses a transaction that has outlasted very many aborted ones.
    pub fn is_aborted(&self, producer: i64, offset: Offset, until: Offset) -> bool {
        let begin = self.aborted.partition_point(|one| one.last < offset);
        let mut later = self.aborted[begin..].iter().take(LAG_ABORTED_SEARCH_MAX);
        let next = later.find(|one| one.producer == producer);
        next.is_some_and(|one| one.first <= offset && one.last < until)
    }

    /// Returns the producer of the oldest transaction that starts at or before `offset`, and has no
    /// marker below `high_watermark`.
    pub fn undecided_at(&self, offset: Offset, high_watermark: Offset) -> Option<i64> {
        let open = self.open.iter().map(|one| (one.first, one.producer));
        let ended = self.ended.iter().filter(|one| one.marker >= high_watermark);
        let oldest = open.chain(ended.map(|one| (one.first, one.producer))).min();
        oldest
            .filter(|it| it.0 <= offset)
            .map(|it| producer_id(it.1))
    }

    /// Drops the aborted transactions that end below the new log start offset, and the copied open
    /// ones that have no batch left. The source may have deleted their markers before the copy.
    pub fn trim(&mut self, start: Offset) {
        self.open.retain(|it| !it.is_copied() || it.until > start);
        let gone = self.aborted.partition_point(|one| one.last < start);
        self.aborted.drain(..gone);
        self.aborted.shrink_to(2 * self.aborted.len());
    }

    /// Truncates to `end`: a transaction whose marker is removed is open again. Below the high
    /// watermark only aborted ones are still known, and only they matter: their first batches must
    /// stay hidden when the marker comes again. Those of a committed one may be read either way.
    pub fn truncate(&mut self, end: Offset) {
        let reopen = |producer, first| Open {
            producer,
            first,
            until: if producer < 0 { end } else { Offset(0) },
        };
        (self.open.iter_mut()).for_each(|one| one.until = one.until.min(end));
        while let Some(last) = self.ended.pop_back_if(|last| last.marker >= end) {
            self.open.push(reopen(last.producer, last.first));
        }
        let left = self.aborted.partition_point(|one| one.last < end);
        let reopened = self.aborted.drain(left..);
        (self.open).extend(reopened.map(|one| reopen(one.producer, one.first)));
        self.open.retain(|one| one.first < end);
        // Restore the order that a replica which was never truncated has.
        self.open.sort_unstable_by_key(|one| one.first);
        self.open.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> Offset {
        Offset(offset)
    }

    fn aborted(transactions: &Transactions, from: i64, until: i64) -> Vec<(i64, i64)> {
        let found = transactions.aborted_in(at(from), at(until));
        found
            .iter()
            .map(|one| (one.producer, one.first.0))
            .collect()
    }

    #[test]
    fn the_last_stable_offset_stays_before_a_transaction_until_its_marker_commits() {
        let mut transactions = Transactions::default();
        transactions.note(1, at(10));
        transactions.note(1, at(20));
        assert_eq!(transactions.last_stable_offset(at(30)), at(10));

        transactions.end(1, at(30), true);

        assert_eq!(transactions.settle(at(30)), None);
        assert_eq!(transactions.last_stable_offset(at(30)), at(10));
        assert!(transactions.settle(at(31)).is_some());
        assert_eq!(transactions.last_stable_offset(at(31)), at(31));
        assert!(transactions.is_empty());
    }

    #[test]
    fn aborted_transactions_are_listed_by_first_offset_and_not_by_marker() {
        let mut transactions = Transactions::default();
        transactions.note(1, at(0));
        transactions.note(2, at(5));
        transactions.end(2, at(10), false);
        transactions.end(1, at(20), false);

        assert_eq!(aborted(&transactions, 0, 30), [(1, 0), (2, 5)]);
        assert_eq!(aborted(&transactions, 11, 30), [(1, 0)]);
        assert_eq!(aborted(&transactions, 0, 5), [(1, 0)]);
        assert_eq!(aborted(&transactions, 21, 30), []);

        transactions.trim(at(15));
        assert_eq!(aborted(&transactions, 0, 30), [(1, 0)]);
    }

    #[test]
    fn truncation_undoes_removed_markers_and_drops_later_transactions() {
        let mut transactions = Transactions::default();
        transactions.note(1, at(0));
        transactions.note(2, at(5));
        transactions.end(1, at(10), false);
        transactions.note(3, at(12));
        let before = transactions.clone();

        transactions.truncate(at(13));
        assert_eq!(transactions, before);
        transactions.truncate(at(10));

        assert_eq!(transactions.open_of(1), Some(at(0)));
        assert_eq!(transactions.open_of(2), Some(at(5)));
        assert_eq!(transactions.open_of(3), None);
        assert_eq!(aborted(&transactions, 0, 30), []);
    }

    #[test]
    fn a_truncation_below_the_high_watermark_keeps_the_start_of_an_aborted_transaction() {
        let mut transactions = Transactions::default();
        transactions.note(1, at(0));
        transactions.end(1, at(3), false);
        assert!(transactions.settle(at(4)).is_some());

        transactions.truncate(at(1));
        assert_eq!(transactions.last_stable_offset(at(1)), at(0));
        transactions.note(1, at(1));
        transactions.end(1, at(3), false);

        assert_eq!(aborted(&transactions, 0, 4), [(1, 0)]);
    }
}
