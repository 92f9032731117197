//! The in-memory index of one segment: its rows in staging order, and runs that chain the rows of
//! each stream.
//!
//! A run is a gapless range of one stream. Rows are found from the run's tail by jump pointers, as
//! in a deterministic skip list: one step back, or a jump whose length follows from the row's depth
//! in the run. So a row costs one push and no allocation of its own.
//!
//! Truncating a stream shortens its runs, so no two runs cover the same index, and a footer is
//! correct without any later row.

use crate::entry::{Index, StreamId};
use crate::format::group::{Kind, Row, UNIT};
use crate::format::pages::{Footer, RunId, RunRecord};
use thalweg_base::ChunkedVec;

use super::parts::NONE;

/// The `depth` of a row that truncation removed from its run.
const TRUNCATED: u32 = u32::MAX;
/// The maximum number of rows that one retention check visits: well under a millisecond.
const OLD_ROWS_MAX: usize = 16 << 10;

/// A row, its payload's position, and its links within its run.
#[derive(Clone, Copy, Debug)]
pub struct IndexEntry {
    pub row: Row,
    /// The payload's position in the segment.
    pub at: u32,
    /// The next row of the run, or `NONE`.
    pub next: u32,
    previous: u32,
    jump: u32,
    depth: u32,
}

impl IndexEntry {
    /// Returns whether the row is in no run, because it holds no data or was truncated.
    pub fn is_unlinked(&self) -> bool {
        !self.row.kind.is_data() || self.depth == TRUNCATED
    }
}

/// A gapless range of one stream in one segment. A fully truncated run has no rows and an empty
/// range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub stream: StreamId,
    pub first: Index,
    pub end: Index,
    pub head: u32,
    pub tail: u32,
    /// The stream's run of the same kind before this one in the segment, or `NONE`.
    before: u32,
    pub rows: u32,
    /// An upper bound on the run's timestamps. Truncation does not lower it.
    pub time_max: i64,
    /// Payload bytes.
    pub bytes: u64,
}

impl Run {
    /// Returns the run's footer record, given its first row's number and the stream's previous run.
    pub fn record(&self, row_start: u32, link: RunId) -> RunRecord {
        RunRecord {
            stream: self.stream,
            first: self.first,
            end: self.end,
            time_max: self.time_max,
            bytes: self.bytes,
            row_start,
            rows: self.rows,
            link,
            packed_pages: [0; 2],
        }
    }
}

/// All rows and runs of one segment.
#[derive(Debug, Default)]
pub struct SegmentIndex {
    pub entries: ChunkedVec<IndexEntry>,
    pub runs: ChunkedVec<Run>,
}

impl SegmentIndex {
    /// Adds a row and returns its run, or `NONE` if it holds no data.
    ///
    /// `last` is the stream's newest run of this kind in this segment. The row extends that run if
    /// there is no gap, and otherwise starts a new one. The choice depends only on the segment's
    /// rows, so recovery numbers the runs identically.
    pub fn push(&mut self, row: Row, at: u32, last: u32) -> u32 {
        let number = self.entries.len() as u32;
        let mut entry = IndexEntry {
            row,
            at,
            next: NONE,
            previous: NONE,
            jump: NONE,
            depth: 0,
        };
        if !row.kind.is_data() {
            self.entries.push(entry);
            return NONE;
        }
        let follows = self.runs.get(last as usize).is_some_and(|run| {
            run.stream == row.stream
                && run.end == row.first
                && self.entries[run.tail as usize].row.kind == row.kind
        });
        if !follows {
            let newest = self.runs.get(last as usize);
            let newest = newest.filter(|run| run.stream == row.stream);
            if row.kind == Kind::Entry && newest.is_some_and(|run| run.end > row.first) {
                // Indexes never go backwards, so a truncation row was lost.
                let last = self.truncate(last, row.first);
                return self.push(row, at, last);
            }
            let before = newest.map_or(NONE, |_| last);
            self.entries.push(entry);
            self.runs.push(Run {
                stream: row.stream,
                first: row.first,
                end: row.end(),
                head: number,
                tail: number,
                before,
                rows: 1,
                time_max: row.time_max,
                bytes: u64::from(row.length),
            });
            return self.runs.len() as u32 - 1;
        }
        let tail = self.runs[last as usize].tail;
        let before = self.entries[tail as usize];
        entry.previous = tail;
        entry.depth = before.depth + 1;
        entry.jump = self.jump_from(&before, tail);
        self.entries[tail as usize].next = number;
        let run = &mut self.runs[last as usize];
        run.tail = number;
        run.end = row.end();
        run.rows += 1;
        run.time_max = run.time_max.max(row.time_max);
        run.bytes += u64::from(row.length);
        self.entries.push(entry);
        last
    }

    /// Truncates the run `last` and its predecessors to `end`. Returns the newest non-empty one.
    pub fn truncate(&mut self, last: u32, end: Index) -> u32 {
        let mut newest = NONE;
        let mut number = last;
        while let Some(run) = self.runs.get(number as usize).copied() {
            let kept = if run.end > end {
                self.shortened(run, end)
            } else {
                run
            };
            self.runs[number as usize] = kept;
            if newest == NONE && kept.rows > 0 {
                newest = number;
            }
            number = run.before;
        }
        newest
    }

    /// Returns the payload bytes and the rows of a run below `end`, if one of its rows ends there.
    pub fn size_below(&self, run: &Run, end: Index) -> Option<(u64, u32)> {
        let (mut bytes, mut rows) = (run.bytes, run.rows);
        let mut entry = self.entries.get(run.tail as usize)?;
        while entry.row.end() > end {
            bytes -= u64::from(entry.row.length);
            rows -= 1;
            entry = self.entries.get(entry.previous as usize)?;
        }
        (entry.row.end() == end).then_some((bytes, rows))
    }

    fn shortened(&mut self, mut run: Run, end: Index) -> Run {
        while let Some(entry) = self.entries.get(run.tail as usize).copied()
            && entry.row.end() > end
        {
            let cut = &mut self.entries[run.tail as usize];
            (cut.next, cut.depth) = (NONE, TRUNCATED);
            run.rows -= 1;
            run.bytes -= u64::from(entry.row.length);
            run.tail = entry.previous;
        }
        match self
            .entries
            .get(run.tail as usize)
            .map(|tail| tail.row.end())
        {
            Some(end) => {
                self.entries[run.tail as usize].next = NONE;
                run.end = end;
            }
            // An empty range that no lookup can match.
            None => (run.head, run.first, run.end) = (NONE, Index(i64::MIN), Index(i64::MIN)),
        }
        run
    }

    /// Returns the jump target of the row after `before`: the last two jumps combined if they are
    /// equally long, otherwise one step back.
    fn jump_from(&self, before: &IndexEntry, number: u32) -> u32 {
        let Some(first) = self.entries.get(before.jump as usize) else {
            return number;
        };
        let Some(second) = self.entries.get(first.jump as usize) else {
            return number;
        };
        if before.depth - first.depth == first.depth - second.depth {
            first.jump
        } else {
            number
        }
    }

    /// Returns the first run of `stream` that ends above `from`. `number` is only a hint: in a
    /// damaged segment a later run may have that number.
    pub fn run_of(&self, stream: StreamId, number: u32, from: Index) -> Option<u32> {
        let fits = |run: &Run| run.stream == stream && run.end > from;
        let named = self.runs.get(number as usize);
        if named.is_some_and(|run| fits(run) && run.first <= from) {
            return Some(number);
        }
        let runs = self.runs.iter().enumerate().filter(|(_, run)| fits(run));
        let first = runs.min_by_key(|(_, run)| run.first)?;
        Some(first.0 as u32)
    }

    /// Returns the run's last row that starts at or below `index`, or else its first row.
    pub fn find(&self, run: u32, index: Index) -> u32 {
        let run = &self.runs[run as usize];
        let mut number = run.tail;
        loop {
            let entry = &self.entries[number as usize];
            if entry.row.first <= index || number == run.head {
                return number;
            }
            let far = self.entries.get(entry.jump as usize);
            number = match far {
                Some(far) if far.row.first > index => entry.jump,
                _ => entry.previous,
            };
        }
    }

    /// Returns the end of the rows from `from` on that are older than `time`. Visits at most
    /// `OLD_ROWS_MAX` rows; the next call continues from there.
    pub fn old_until(&self, run: u32, from: Index, time: i64) -> Index {
        let mut end = from;
        let mut number = self.find(run, from);
        for _ in 0..OLD_ROWS_MAX {
            let entry = self.entries.get(number as usize);
            let is_old =
                |it: &&IndexEntry| it.row.is_hole() || (0..time).contains(&it.row.time_max);
            let Some(old) = entry.filter(is_old) else {
                break;
            };
            end = old.row.end();
            number = old.next;
        }
        end
    }

    /// Returns the memory that this index uses.
    pub fn memory_bytes(&self) -> u64 {
        (self.entries.memory_bytes() + self.runs.memory_bytes()) as u64
    }

    /// Returns `memory_bytes` without the unused capacity, which is cheap enough for every turn.
    #[inline]
    pub fn filled_bytes(&self) -> u64 {
        (self.entries.len() * size_of::<IndexEntry>() + self.runs.len() * size_of::<Run>()) as u64
    }

    /// Returns the space to reserve for the footer, allowing for one more row and run and for the
    /// seal groups that may precede it.
    pub fn footer_reserve(&self) -> usize {
        Self::footer_reserve_for(self.runs.len(), self.entries.len())
    }

    /// Returns `footer_reserve` for an index with this many runs and rows.
    pub fn footer_reserve_for(runs: usize, rows: usize) -> usize {
        let footer = Footer::plain(0, runs as u32 + 1, rows as u32 + 1);
        footer.bytes() as usize + 2 * UNIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(stream: u64, first: i64, count: u32) -> Row {
        Row {
            count,
            length: 1,
            ..Row::bare(Kind::Entry, StreamId(stream), Index(first))
        }
    }

    #[test]
    fn every_index_is_found_in_the_row_that_covers_it() {
        let mut index = SegmentIndex::default();
        let mut last = NONE;
        for number in 0..1_000 {
            last = index.push(row(7, number * 3, 3), number as u32, last);
            index.push(row(8, number, 1), 0, NONE);
        }

        for wanted in 0..3_000 {
            let found = index.find(last, Index(wanted));
            assert_eq!(index.entries[found as usize].row.first.0, wanted / 3 * 3);
        }
    }

    #[test]
    fn old_until_stops_at_the_first_recent_row_or_at_the_row_limit() {
        let mut index = SegmentIndex::default();
        let many = OLD_ROWS_MAX as i64 + 10;
        let mut run = NONE;
        for number in 0..many + 5 {
            let time_max = if number == many { 100 } else { 99 };
            let row = Row {
                time_max,
                ..row(7, number, 1)
            };
            run = index.push(row, 0, run);
        }

        let first = index.old_until(run, Index(0), 100);
        let second = index.old_until(run, first, 100);

        assert_eq!((first.0, second.0), (many - 10, many));
        assert_eq!(index.old_until(run, second, 100), second);
    }

    /// A lost group splits a run in two, and the later piece may get the original number.
    #[test]
    fn a_run_number_hint_is_ignored_if_that_run_starts_too_late() {
        let mut index = SegmentIndex::default();
        let first = index.push(row(7, 0, 3), 0, NONE);
        let second = index.push(row(7, 9, 3), 0, first);

        assert_eq!(index.run_of(StreamId(7), second, Index(0)), Some(first));
        assert_eq!(index.run_of(StreamId(7), second, Index(9)), Some(second));
    }

    #[test]
    fn a_truncated_run_can_be_extended_and_lookups_skip_the_removed_rows() {
        let mut index = SegmentIndex::default();
        let mut run = NONE;
        for number in 0..100 {
            run = index.push(row(7, number, 1), 0, run);
        }

        let kept = index.truncate(run, Index(40));
        for number in 40..70 {
            run = index.push(row(7, number, 1), 1, kept);
        }

        assert_eq!((kept, run), (0, 0));
        assert_eq!((index.runs[0].end.0, index.runs[0].rows), (70, 70));
        for wanted in 0..70 {
            let found = &index.entries[index.find(run, Index(wanted)) as usize];
            assert_eq!(
                (found.row.first.0, found.at),
                (wanted, u32::from(wanted >= 40))
            );
        }
        let loose = index.entries.iter().filter(|entry| entry.is_unlinked());
        assert_eq!(loose.count(), 60);
    }

    #[test]
    fn truncation_applies_to_all_runs_and_emptied_runs_are_not_reused() {
        let mut index = SegmentIndex::default();
        let first = index.push(row(7, 0, 3), 0, NONE);
        let second = index.push(row(7, 9, 3), 0, first);
        let third = index.push(row(7, 20, 3), 0, second);

        let newest = index.truncate(third, Index(9));

        assert_eq!(newest, first);
        assert_eq!(index.run_of(StreamId(7), second, Index(3)), None);
        assert_eq!(index.push(row(7, 9, 1), 0, newest), third + 1);
    }

    #[test]
    fn an_entry_below_the_end_of_a_run_truncates_the_run() {
        let mut index = SegmentIndex::default();
        let run = index.push(row(7, 0, 3), 0, NONE);
        let run = index.push(row(7, 3, 3), 0, run);

        let after = index.push(row(7, 3, 1), 0, run);

        assert_eq!(
            (after, index.runs[0].end.0, index.runs[0].rows),
            (run, 4, 2)
        );
    }

    #[test]
    fn a_gap_starts_a_new_run() {
        let mut index = SegmentIndex::default();

        let first = index.push(row(7, 0, 3), 0, NONE);
        let same = index.push(row(7, 3, 3), 0, first);
        let other = index.push(row(7, 9, 1), 0, same);

        assert_eq!(first, same);
        assert_ne!(first, other);
    }
}
