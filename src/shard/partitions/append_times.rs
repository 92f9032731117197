//! When the batches that wait for an acknowledgement were sealed and stored on the leader.
//!
//! The journal advances in order, so three cursors find the batches that a turn has advanced.

use std::collections::VecDeque;

use thalweg_base::Ticks;
use thalweg_base::stages::AppendStages;
use thalweg_journal::{CopyNumber, Journal, Sequence};
use thalweg_log::AckToken;

/// The progress of one batch. `Ticks::MAX` means not yet.
#[derive(Clone, Copy, Debug)]
pub struct BatchTimes {
    /// When its write group was sealed, or it was copied to the write buffer.
    sealed: Ticks,
    /// When its write group was flushed, or its copy was written.
    stored: Ticks,
}

impl BatchTimes {
    pub const NONE: Self = Self {
        sealed: Ticks::MAX,
        stored: Ticks::MAX,
    };

    /// Splits the time from a request's arrival to its reply. A batch that is acknowledged or fails
    /// before it is stored has spent the rest in the stage that it had reached.
    pub fn stages(self, arrived: Ticks, now: Ticks) -> AppendStages {
        let stored = self.stored.min(now);
        let sealed = self.sealed.min(stored);
        AppendStages {
            write_group: sealed.since(arrived),
            disk: stored.since(sealed),
            replicas: now.since(stored),
        }
    }
}

#[derive(Debug)]
struct Batch {
    group: Sequence,
    copy: Option<CopyNumber>,
    times: BatchTimes,
}

/// A sliding window of batches by acknowledgement token. It exists only if metrics have a reader.
#[derive(Debug, Default)]
pub struct AppendTimes {
    /// The token of the first of `batches`.
    first: u64,
    batches: VecDeque<Batch>,
    /// The first tokens that are not sealed, not flushed, and not written to the write buffer.
    unsealed: u64,
    unflushed: u64,
    uncopied: u64,
}

impl AppendTimes {
    /// Adds the batch that was just appended. A duplicate waits for what was appended before it.
    pub fn staged(&mut self, token: AckToken, journal: &Journal, is_duplicate: bool, now: Ticks) {
        if self.batches.is_empty() {
            self.first = token.0;
        }
        let group = journal.newest_staged();
        let copy = journal.last_copy().filter(|_| !is_duplicate);
        let mut times = BatchTimes::NONE;
        if copy.is_some() {
            times.sealed = now;
        }
        // The tokens in between belong to deletions, whose times are not used.
        while self.first + self.batches.len() as u64 <= token.0 {
            self.batches.push_back(Batch { group, copy, times });
        }
    }

    /// Notes the batches that the journal has sealed. Runs at the end of a turn.
    #[inline]
    pub fn note_sealed(&mut self, journal: &Journal, now: Ticks) {
        if self.batches.is_empty() {
            return;
        }
        let sealed = journal.sealed();
        self.unsealed = self.advance(
            self.unsealed,
            |batch| batch.group <= sealed,
            |batch| batch.times.sealed = batch.times.sealed.min(now),
        );
    }

    /// Notes the batches that the journal has stored. Runs before a turn's acknowledgements.
    #[inline]
    pub fn note_stored(&mut self, journal: &Journal, now: Ticks) {
        if self.batches.is_empty() {
            return;
        }
        let (flushed, copied) = (journal.flushed(), journal.stored_copy());
        let store = |batch: &mut Batch| batch.times.stored = batch.times.stored.min(now);
        self.unflushed = self.advance(self.unflushed, |batch| batch.group <= flushed, store);
        self.uncopied = self.advance(
            self.uncopied,
            |batch| batch.copy.is_none_or(|copy| copy <= copied),
            |batch| {
                if batch.copy.is_some() {
                    store(batch);
                }
            },
        );
    }

    /// Applies `note` to the batches from `cursor` on that are reached. Returns the new cursor.
    fn advance(
        &mut self,
        cursor: u64,
        is_reached: impl Fn(&Batch) -> bool,
        note: impl Fn(&mut Batch),
    ) -> u64 {
        let mut index = cursor.saturating_sub(self.first) as usize;
        while let Some(batch) = self.batches.get_mut(index).filter(|it| is_reached(it)) {
            note(batch);
            index += 1;
        }
        self.first + index as u64
    }

    /// Returns the times of a completed batch, and forgets the batches before `oldest_waiting`.
    pub fn take(&mut self, token: AckToken, oldest_waiting: AckToken) -> BatchTimes {
        let index = token.0.checked_sub(self.first);
        let batch = index.and_then(|index| self.batches.get(index as usize));
        let times = batch.map_or(BatchTimes::NONE, |batch| batch.times);
        while self.first < oldest_waiting.0 && self.batches.pop_front().is_some() {
            self.first += 1;
        }
        times
    }
}
