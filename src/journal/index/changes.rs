//! The streams that have recently changed, so that metrics need not visit all of them.

use crate::entry::StreamId;
use thalweg_base::limits::STREAM_CHANGES_SPAN;
use thalweg_base::{IdMap, Now, Ticks};

/// Beyond this many changed streams all count as changed. A map of 70,000 misses the CPU's cache
/// for each batch, which took 4.5 % of a busy broker's time (`benches/console.rs`).
const STREAMS_MAX: usize = 16_384;

/// A point in the sequence of a journal's changes. The default is before all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

/// The streams that have changed since some generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedStreams {
    /// The generation from which to ask next time.
    pub next: Generation,
    /// `None` if any stream may have changed.
    pub streams: Option<Vec<StreamId>>,
}

/// The generation of each stream's last change. It keeps no state for its readers.
#[derive(Debug)]
pub struct StreamChanges {
    last: IdMap<StreamId, Generation>,
    current: Generation,
    /// The generation of the newest change.
    newest: Generation,
    /// Changes before this generation may be forgotten.
    floor: Generation,
    /// The changes before this generation are forgotten at this time.
    expiry: (Generation, Ticks),
}

impl StreamChanges {
    /// Starts from the wall clock, so that a generation of an earlier process is below the floor.
    pub fn new(now: Now) -> Self {
        let first = Generation((now.wall.0.unsigned_abs() << 20).max(1));
        Self {
            last: IdMap::default(),
            current: first,
            newest: Generation::default(),
            floor: first,
            expiry: (first, now.ticks),
        }
    }

    pub fn note(&mut self, stream: StreamId) {
        self.newest = self.current;
        if self.floor > self.current {
            return;
        }
        self.last.insert(stream, self.current);
        if self.last.len() > STREAMS_MAX {
            self.last.clear();
            self.floor = Generation(self.current.0 + 1);
        }
    }

    pub fn has_any_since(&self, since: Generation) -> bool {
        self.newest >= since
    }

    /// Lists the streams that have changed from `since` on, if there are at most `max`.
    pub fn since(&mut self, since: Generation, max: usize, now: Ticks) -> ChangedStreams {
        let is_known = (self.floor..=self.current).contains(&since);
        let mut streams = Vec::new();
        if is_known && self.has_any_since(since) {
            let changed = self.last.iter().filter(|(_, last)| **last >= since);
            streams.extend(changed.map(|(id, _)| *id).take(max.saturating_add(1)));
        }
        self.current.0 += 1;
        if now >= self.expiry.1 {
            self.forget_before(self.expiry.0);
            self.expiry = (self.current, now + STREAM_CHANGES_SPAN);
        }
        ChangedStreams {
            next: self.current,
            streams: (is_known && streams.len() <= max).then_some(streams),
        }
    }

    fn forget_before(&mut self, end: Generation) {
        let forgotten = self.last.extract_if(|_, last| *last < end);
        let floors = forgotten.map(|(_, last)| Generation(last.0 + 1));
        self.floor = floors.fold(self.floor, Generation::max);
        self.last.shrink_to(2 * self.last.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::WallMs;

    const A: StreamId = StreamId(20);
    const B: StreamId = StreamId(21);

    fn started(wall: i64) -> (StreamChanges, Generation) {
        let (ticks, wall) = (Ticks(0), WallMs(wall));
        let mut changes = StreamChanges::new(Now { ticks, wall });
        let first = changes.since(Generation::default(), 9, ticks);
        assert_eq!(first.streams, None);
        (changes, first.next)
    }

    #[test]
    fn each_reader_gets_the_changes_since_its_own_last_call() {
        let (mut changes, slow) = started(1);
        changes.note(A);
        let fast = changes.since(slow, 9, Ticks(0));
        changes.note(B);

        assert_eq!(fast.streams, Some(vec![A]));
        assert_eq!(changes.since(fast.next, 9, Ticks(0)).streams, Some(vec![B]));
        assert_eq!(changes.since(slow, 1, Ticks(0)).streams, None);
        let both = changes.since(slow, 2, Ticks(0));
        assert_eq!(both.streams.map(|it| it.len()), Some(2));
        assert!(!changes.has_any_since(both.next));
    }

    #[test]
    fn only_a_reader_that_has_missed_a_forgotten_change_gets_no_list() {
        let (mut changes, before) = started(1);
        changes.note(A);
        let after = changes.since(before, 9, Ticks(0)).next;

        for round in 1..4 {
            changes.since(after, 9, Ticks(round * STREAM_CHANGES_SPAN.0));
        }

        assert!(changes.last.is_empty());
        assert_eq!(changes.since(before, 9, Ticks(0)).streams, None);
        assert_eq!(changes.since(after, 9, Ticks(0)).streams, Some(vec![]));
    }

    #[test]
    fn too_many_changes_give_no_list_and_later_ones_are_listed_again() {
        let (mut changes, before) = started(1);

        (0..2 * STREAMS_MAX as u64).for_each(|id| changes.note(StreamId(id)));

        assert!(changes.last.is_empty() && changes.has_any_since(before));
        let all = changes.since(before, usize::MAX, Ticks(0));
        changes.note(A);
        assert_eq!(all.streams, None);
        assert_eq!(changes.since(all.next, 9, Ticks(0)).streams, Some(vec![A]));
    }

    #[test]
    fn a_generation_of_another_process_gets_no_list() {
        let ((mut first, of_first), (mut second, of_second)) = (started(1), started(2));

        assert_eq!(second.since(of_first, 9, Ticks(0)).streams, None);
        assert_eq!(first.since(of_second, 9, Ticks(0)).streams, None);
    }
}
