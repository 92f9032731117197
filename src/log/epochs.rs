//! The leader epoch cache: the start offset of each epoch in a partition (KIP-101, KIP-320).

use super::offset::{LeaderEpoch, Offset};
use thalweg_base::is_planted;

/// The number of epochs that releases before metadata version 13 keep of a partition.
pub const RELEASED_EPOCHS_MAX: usize = 32;

/// An epoch and the first offset written in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EpochStart {
    pub epoch: LeaderEpoch,
    pub start: Offset,
}

/// The leader epochs that have records, in ascending order of epoch and start offset. The oldest
/// are missing if the checkpoint lacked them: see `epoch_scan`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Epochs {
    starts: Vec<EpochStart>,
}

impl Epochs {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &EpochStart> {
        self.starts.iter()
    }

    /// Returns the newest `count` epochs that start below `end`.
    pub fn newest_below(&self, end: Offset, count: usize) -> &[EpochStart] {
        let after = self.starts.partition_point(|entry| entry.start < end);
        &self.starts[after.saturating_sub(count)..after]
    }

    /// Returns the entry of `epoch`, and the start of the next epoch if there is one.
    pub fn find(&self, epoch: LeaderEpoch) -> Option<(EpochStart, Option<Offset>)> {
        let index = self
            .starts
            .binary_search_by_key(&epoch, |it| it.epoch)
            .ok()?;
        let next = self.starts.get(index + 1).map(|next| next.start);
        Some((self.starts[index], next))
    }

    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.starts.last().map(|last| last.epoch)
    }

    /// Records a batch of `epoch` at `start`, adding an entry if the epoch is new.
    pub fn note(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.latest().is_none_or(|latest| latest < epoch) {
            if is_planted("only 32 epochs are kept") && self.starts.len() >= RELEASED_EPOCHS_MAX {
                self.starts
                    .drain(..=self.starts.len() - RELEASED_EPOCHS_MAX);
            }
            // Most partitions have few epochs, and 140,000 of them must stay cheap.
            if self.starts.len() == self.starts.capacity() {
                self.starts.reserve_exact(1 + self.starts.len() / 8);
            }
            self.starts.push(EpochStart { epoch, start });
        }
    }

    /// Returns the epoch in which the record at `offset` was written.
    pub fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.starts.partition_point(|entry| entry.start <= offset);
        Some(self.starts[after.checked_sub(1)?].epoch)
    }

    /// Returns the end of the records of epochs before `epoch`, given the log end offset `end`.
    /// Returns `None` if no earlier epoch is known.
    pub fn before(&self, epoch: LeaderEpoch, end: Offset) -> Option<Offset> {
        let after = self.starts.partition_point(|entry| entry.epoch < epoch);
        let next = self.starts.get(after).map_or(end, |next| next.start);
        (after > 0).then_some(next)
    }

    /// Drops the epochs that start at or above the new log end offset.
    pub fn truncate(&mut self, end: Offset) {
        let kept = self.starts.partition_point(|entry| entry.start < end);
        self.starts.truncate(kept);
    }

    /// Drops the epochs that have no records at or above the new log start offset.
    pub fn trim(&mut self, start: Offset) {
        let after = self.starts.partition_point(|entry| entry.start <= start);
        if let Some(first) = after.checked_sub(1) {
            self.starts.drain(..first);
            self.starts[0].start = start;
        }
    }

    /// Returns the largest epoch not above `requested` and its end offset, given the log end offset
    /// `end`. As in Kafka's `LeaderEpochFileCache.endOffsetFor`, an epoch older than all entries
    /// ends where the oldest starts, and one newer than all is unknown.
    pub fn end_of(&self, requested: LeaderEpoch, end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let after = self
            .starts
            .partition_point(|entry| entry.epoch <= requested);
        let floor = after.checked_sub(1).map(|floor| self.starts[floor]);
        match (floor, self.starts.get(after)) {
            (Some(floor), Some(next)) => Some((floor.epoch, next.start)),
            (Some(floor), None) if floor.epoch == requested => Some((requested, end)),
            (Some(_), None) => None,
            (None, Some(next)) => Some((requested, next.start)),
            (None, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(starts: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, start) in starts {
            epochs.note(LeaderEpoch(*epoch), Offset(*start));
        }
        epochs
    }

    fn end_of(epochs: &Epochs, requested: i32) -> Option<(i32, i64)> {
        let found = epochs.end_of(LeaderEpoch(requested), Offset(100));
        found.map(|(epoch, end)| (epoch.0, end.0))
    }

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let epochs = epochs(&[(1, 0), (1, 5), (4, 20), (6, 50)]);

        assert_eq!(end_of(&epochs, 1), Some((1, 20)));
        assert_eq!(end_of(&epochs, 5), Some((4, 50)));
    }

    #[test]
    fn the_latest_epoch_ends_with_the_log_and_a_newer_one_is_unknown() {
        let epochs = epochs(&[(1, 0), (6, 50)]);

        assert_eq!(end_of(&epochs, 6), Some((6, 100)));
        assert_eq!(end_of(&epochs, 7), None);
    }

    #[test]
    fn an_epoch_older_than_all_ends_where_the_oldest_begins() {
        assert_eq!(end_of(&epochs(&[(3, 10)]), 2), Some((2, 10)));
        assert_eq!(end_of(&epochs(&[]), 0), None);
    }

    #[test]
    fn records_of_earlier_epochs_end_where_the_next_epoch_with_records_begins() {
        let epochs = epochs(&[(1, 0), (4, 20), (6, 50)]);

        for (epoch, before) in [
            (1, None),
            (2, Some(20)),
            (4, Some(20)),
            (5, Some(50)),
            (7, Some(100)),
        ] {
            let found = epochs.before(LeaderEpoch(epoch), Offset(100));
            assert_eq!(found, before.map(Offset), "{epoch}");
        }
    }

    #[test]
    fn every_epoch_with_records_is_kept() {
        let all: Vec<(i32, i64)> = (0..90).map(|n| (n, i64::from(n))).collect();

        let epochs = epochs(&all);

        assert_eq!(epochs.iter().len(), 90);
        assert_eq!(end_of(&epochs, 89), Some((89, 100)));
        assert_eq!(end_of(&epochs, 3), Some((3, 4)));
    }

    #[test]
    fn trimming_forgets_epochs_without_records_and_moves_the_oldest_start() {
        let mut epochs = epochs(&[(1, 0), (4, 20), (6, 50)]);

        epochs.trim(Offset(30));

        assert_eq!(epochs.at(Offset(30)), Some(LeaderEpoch(4)));
        assert_eq!(end_of(&epochs, 1), Some((1, 30)));
        assert_eq!(epochs.iter().len(), 2);
    }
}
