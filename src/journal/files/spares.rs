//! Spare files, kept for reuse by future segments.
//!
//! A recycled file is better than a new one. Its blocks are allocated and written, so group writes
//! change no file system metadata, and only its front must be zeroed, whereas a new file can double
//! the bytes written (`zeroing`). Old contents stay until overwritten: a group records its segment
//! and position, so it cannot be mistaken for one of the new segment.
//!
//! Retention frees segments in bursts, so as many files are kept as segments were started recently.
//! At least two are kept for twice the time that the last segment took to fill, so a steady writer
//! reuses its files however slow it is. The rest are deleted one at a time, with a pause: each
//! deletion costs a file system commit (and a discard, if so mounted), which delays flushes.

use std::collections::VecDeque;

use thalweg_base::limits::{JOURNAL_REMOVE_WAIT, JOURNAL_SPARES_SPAN};
use thalweg_base::{Span, Ticks};
use thalweg_runtime::FileId;

/// The longest time that a spare is kept for the next segment. A slower writer has a file deleted
/// and created per segment, which is too rare to matter.
const AWAITED_MAX: Span = Span::seconds(600);

/// The spares that a steady writer keeps. The sorter frees files at irregular times, so with one
/// spare, a file would be deleted after one roll and a new one be needed for a later roll.
const AWAITED_SPARES: usize = 2;

/// A file for the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spare {
    /// A recycled file, whose blocks are already allocated and written.
    Used(FileId),
    /// A file found at startup or whose preparation failed. It must be prepared in full.
    Found(FileId),
}

/// The kind of a file that is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    Spare,
    Obsolete { length: u64 },
}

#[derive(Debug)]
pub struct Spares {
    /// Full-length files that held a segment or were prepared for one.
    used: VecDeque<FileId>,
    /// Files found at startup. A crash may have interrupted their preparation.
    found: Vec<FileId>,
    /// Files whose preparation failed, and which may lack some blocks.
    failed: Vec<FileId>,
    /// Files that are to be deleted, each with its length.
    obsolete: VecDeque<(FileId, u64)>,
    /// The length of those files, including one whose deletion is in flight.
    obsolete_bytes: u64,
    /// The start times of segments within the last `JOURNAL_SPARES_SPAN`.
    begun: VecDeque<Ticks>,
    /// When the newest segment was started, or the journal was opened.
    begun_last: Ticks,
    /// The time by which the next segment is expected, at the recent write rate.
    awaited_until: Ticks,
    /// The file whose deletion is in flight.
    removing: Option<Removal>,
    /// The earliest time for the next file deletion.
    remove_at: Ticks,
}

impl Spares {
    pub fn new(found: Vec<FileId>, now: Ticks) -> Self {
        Self {
            used: VecDeque::new(),
            found,
            failed: Vec::new(),
            obsolete: VecDeque::new(),
            obsolete_bytes: 0,
            begun: VecDeque::new(),
            begun_last: now,
            awaited_until: now + JOURNAL_SPARES_SPAN,
            removing: None,
            remove_at: now,
        }
    }

    /// Returns whether a recycled file is available, so that a new segment needs no free space.
    pub fn have_used(&self) -> bool {
        !self.used.is_empty()
    }

    /// Returns the number of spares that have a full segment's blocks allocated.
    pub fn allocated(&self) -> u64 {
        (self.used.len() + self.found.len()) as u64
    }

    /// Returns `allocated`, plus a spare whose deletion is in flight.
    pub fn on_disk(&self) -> u64 {
        self.allocated() + u64::from(self.removing == Some(Removal::Spare))
    }

    pub fn is_removing(&self) -> bool {
        self.removing.is_some() || !self.obsolete.is_empty()
    }

    pub fn obsolete_bytes(&self) -> u64 {
        self.obsolete_bytes
    }

    fn len(&self) -> usize {
        self.used.len() + self.found.len() + self.failed.len()
    }

    /// Adds the file of a freed segment, or a prepared file that is not needed.
    pub fn add_used(&mut self, file: FileId) {
        self.used.push_back(file);
    }

    /// Adds a file that is to be deleted.
    pub fn add_obsolete(&mut self, file: FileId, length: u64) {
        self.obsolete.push_back((file, length));
        self.obsolete_bytes += length;
    }

    /// Adds a file whose preparation failed.
    pub fn add_failed(&mut self, file: FileId) {
        self.failed.push(file);
    }

    /// Takes a file for a new segment, preferring a recycled one.
    pub fn take(&mut self) -> Option<Spare> {
        // Oldest first, so that a stream's drop row is overwritten only after its entries.
        let used = self.used.pop_front().map(Spare::Used);
        used.or_else(|| self.take_other().map(Spare::Found))
    }

    fn take_other(&mut self) -> Option<FileId> {
        self.found.pop().or_else(|| self.failed.pop())
    }

    /// Records that a new segment is about to start.
    pub fn on_roll(&mut self, now: Ticks) {
        let twice = Span(2 * now.since(self.begun_last).0);
        self.awaited_until = now + twice.clamp(JOURNAL_SPARES_SPAN, AWAITED_MAX);
        self.begun_last = now;
        self.begun.push_back(now);
    }

    /// Keeps the last spares for longer, because disk space is low or the journal is busy.
    pub fn keep_awaited(&mut self, now: Ticks) {
        self.awaited_until = self.awaited_until.max(now + JOURNAL_SPARES_SPAN);
    }

    pub fn awaited_until(&self) -> Ticks {
        self.awaited_until
    }

    /// Returns whether `remove` has neither a file to consider nor a segment start to forget.
    #[inline]
    pub fn is_idle(&self, now: Ticks) -> bool {
        let is_recent = |at: &Ticks| now < *at + JOURNAL_SPARES_SPAN;
        self.len() == 0 && self.obsolete.is_empty() && self.begun.front().is_none_or(is_recent)
    }

    /// Returns a file to delete if there are more spares than are likely to be used, or than
    /// `kept_max`. The caller must call `removed` afterwards.
    #[inline]
    pub fn remove(&mut self, now: Ticks, kept_max: usize) -> Option<FileId> {
        while self
            .begun
            .front()
            .is_some_and(|at| *at + JOURNAL_SPARES_SPAN <= now)
        {
            self.begun.pop_front();
        }
        let min = usize::from(now < self.awaited_until) * kept_max.clamp(1, AWAITED_SPARES);
        let kept = self.begun.len().min(kept_max).max(min);
        let due = kept_max == 0 || now >= self.remove_at;
        if self.removing.is_some() || !due || self.len() <= kept && self.obsolete.is_empty() {
            return None;
        }
        if let Some((file, length)) = self.obsolete.pop_front() {
            self.removing = Some(Removal::Obsolete { length });
            return Some(file);
        }
        let file = self.take_other().or_else(|| self.used.pop_back())?;
        self.removing = Some(Removal::Spare);
        Some(file)
    }

    /// Records that the deletion completed, successfully or not.
    pub fn removed(&mut self, now: Ticks) {
        if let Some(Removal::Obsolete { length }) = self.removing.take() {
            self.obsolete_bytes -= length;
        }
        self.remove_at = now + JOURNAL_REMOVE_WAIT;
    }

    /// Returns when `remove` may next return a file, or `None` if that takes another event.
    pub fn wake_at(&self) -> Option<Ticks> {
        if self.removing.is_none() && !self.obsolete.is_empty() {
            return Some(self.remove_at);
        }
        if self.removing.is_some() || self.len() == 0 {
            return None;
        }
        // The last segment start that must expire before there is a surplus file.
        let forgotten = self.begun.len().checked_sub(self.len());
        let forgotten = forgotten.map(|last| self.begun[last] + JOURNAL_SPARES_SPAN);
        let awaited = (self.len() <= AWAITED_SPARES).then_some(self.awaited_until);
        let kept_until = forgotten.max(awaited);
        Some(kept_until.map_or(self.remove_at, |until| until.max(self.remove_at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;

    const START: Ticks = Ticks(1_000);

    fn spares(used: u32) -> Spares {
        let mut spares = Spares::new(Vec::new(), START);
        (0..used).for_each(|number| spares.add_used(FileId(number)));
        spares
    }

    #[test]
    fn a_used_file_comes_before_one_that_has_to_be_prepared() {
        let mut spares = Spares::new(vec![FileId(7)], START);
        spares.add_used(FileId(8));

        assert_eq!(spares.take(), Some(Spare::Used(FileId(8))));
        assert_eq!(spares.take(), Some(Spare::Found(FileId(7))));
        assert_eq!(spares.take(), None);
    }

    #[test]
    fn as_many_spares_are_kept_as_segments_started_recently() {
        let mut spares = spares(4);
        (0..3).for_each(|_| spares.on_roll(START));

        assert!(spares.remove(START, usize::MAX).is_some());
        spares.removed(START);
        let later = START + JOURNAL_REMOVE_WAIT;
        assert_eq!(spares.remove(later, usize::MAX), None);
        assert_eq!(spares.wake_at(), Some(START + JOURNAL_SPARES_SPAN));
        assert!(
            spares
                .remove(START + JOURNAL_SPARES_SPAN, usize::MAX)
                .is_some()
        );
    }

    #[test]
    fn spares_are_deleted_one_at_a_time_and_the_last_two_when_no_segment_is_expected() {
        let mut spares = spares(4);
        let mut now = START;

        assert!(spares.remove(now, usize::MAX).is_some());
        assert_eq!(spares.remove(now, usize::MAX), None, "one is in flight");
        assert_eq!(spares.wake_at(), None);
        spares.removed(now);
        assert_eq!(spares.remove(now, usize::MAX), None, "not yet");
        assert_eq!(spares.wake_at(), Some(now + JOURNAL_REMOVE_WAIT));
        now = now + JOURNAL_REMOVE_WAIT;
        assert!(spares.remove(now, usize::MAX).is_some());
        spares.removed(now);
        now = now + JOURNAL_REMOVE_WAIT;
        assert_eq!(spares.remove(now, usize::MAX), None, "two may be needed");
        assert_eq!(spares.wake_at(), Some(spares.awaited_until()));
        assert!(spares.remove(spares.awaited_until(), usize::MAX).is_some());
    }

    #[test]
    fn a_steady_writer_keeps_two_spares_however_slow_it_is() {
        for seconds in [1, 20, 250] {
            let mut spares = spares(2);
            let mut now = START + Span::seconds(seconds);
            for _ in 0..10 {
                spares.on_roll(now);
                let next = now + Span::seconds(seconds);
                assert!(next < spares.awaited_until(), "every {seconds} s");
                assert_eq!(spares.remove(next, usize::MAX), None);
                now = next;
            }
            assert!(spares.remove(now + AWAITED_MAX, usize::MAX).is_some());
        }
    }

    #[test]
    fn on_low_disk_space_spares_are_deleted_without_pause_despite_demand() {
        let mut spares = spares(3);
        (0..3).for_each(|_| spares.on_roll(START));

        for _ in 0..2 {
            assert!(spares.remove(START, 0).is_some());
            spares.removed(START);
        }
        assert_eq!(spares.remove(START, 0), None);
    }

    #[test]
    fn no_more_spares_are_kept_than_there_is_space_for() {
        let mut spares = spares(4);
        (0..4).for_each(|_| spares.on_roll(START));

        assert!(spares.remove(START, 3).is_some());
        spares.removed(START);
        assert_eq!(spares.remove(START + JOURNAL_REMOVE_WAIT, 3), None);
    }

    #[test]
    fn polling_at_each_wake_time_deletes_all_surplus_spares() {
        let mut spares = spares(6);
        for second in 0..5 {
            spares.on_roll(START + Span::seconds(second));
        }
        let mut removed = 0;
        let mut now = START;
        loop {
            if spares.remove(now, usize::MAX).is_some() {
                removed += 1;
                spares.removed(now);
            }
            match spares.wake_at() {
                Some(at) => {
                    assert!(at > now, "woken in vain at {now:?}");
                    now = at;
                }
                None => break,
            }
        }
        assert_eq!(removed, 6);
    }
}
