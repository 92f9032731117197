//! Iterating over the rows of one part, from an in-memory index or from footer pages.
//!
//! A part records its run number. If a segment loses a group, its runs are renumbered, in memory
//! and in any footer written later, so a part may then map to several runs or none.

use std::ops::Range;

use crate::entry::{Index, StreamId};
use crate::error::JournalError;
use crate::format::group::Row;
use crate::format::pages::{Footer, PageId, RowRecord, RunRecord};
use crate::index::catalog::Segment;
use crate::index::parts::{NONE, Part};

use super::plan::{LocatedRow, PlanError, Planner};

impl Planner<'_> {
    /// Visits a part's rows, starting with the one that covers `from`. Returns whether it reached
    /// the end.
    pub fn walk(
        &self,
        stream: StreamId,
        part: &Part,
        from: Index,
        mut visit: impl FnMut(LocatedRow) -> bool,
    ) -> Result<bool, PlanError> {
        let Some(segment) = self.catalog.segments.get(&part.segment) else {
            return Ok(true);
        };
        let mut visit_row = |mut row: Row, at: u32| {
            let segment = part.segment;
            row.clip(part.first, part.end);
            // An entry that extends past its part was truncated.
            let is_in_range = row.end() > from && row.end() <= part.end;
            !is_in_range || visit(LocatedRow { row, segment, at })
        };
        let Some(index) = &segment.index else {
            return self.walk_footer(stream, segment, part, from, &mut visit_row);
        };
        let mut from = from;
        while from < part.end
            && let Some(run) = index.run_of(stream, part.run, from)
            && index.runs[run as usize].first < part.end
        {
            let mut number = index.find(run, from);
            while number != NONE {
                let entry = &index.entries[number as usize];
                if entry.row.first >= part.end {
                    break;
                }
                if !visit_row(entry.row, entry.at) {
                    return Ok(false);
                }
                number = entry.next;
            }
            from = index.runs[run as usize].end;
        }
        Ok(true)
    }

    fn walk_footer(
        &self,
        stream: StreamId,
        segment: &Segment,
        part: &Part,
        mut from: Index,
        visit: &mut dyn FnMut(Row, u32) -> bool,
    ) -> Result<bool, PlanError> {
        let Some(footer) = segment.footer else {
            return Ok(true);
        };
        while from < part.end
            && let Some(run) = self.run_of(segment, footer, stream, part.run, from)?
            && run.first < part.end
        {
            if !self.walk_run(segment, footer, &run, from..part.end, visit)? {
                return Ok(false);
            }
            from = run.end;
        }
        Ok(true)
    }

    /// Returns the footer's first run of `stream` that ends above `from`. `number` is a hint.
    fn run_of(
        &self,
        segment: &Segment,
        footer: Footer,
        stream: StreamId,
        number: u32,
        from: Index,
    ) -> Result<Option<RunRecord>, PlanError> {
        let run = |number: u32| {
            let (page, offset) = footer.run(number);
            let page = self.page(segment.number, page)?;
            Ok::<_, PlanError>(RunRecord::read(&page[offset..]))
        };
        let fits = |run: &RunRecord| run.stream == stream && run.end > from;
        if number < footer.runs {
            let run = run(number)?;
            if fits(&run) && run.first <= from {
                return Ok(Some(run));
            }
        }
        let mut first: Option<RunRecord> = None;
        for number in 0..footer.runs {
            let run = run(number)?;
            if fits(&run) && first.is_none_or(|first| run.first < first.first) {
                first = Some(run);
            }
        }
        Ok(first)
    }

    /// Visits the rows of a run that overlap `wanted`.
    fn walk_run(
        &self,
        segment: &Segment,
        footer: Footer,
        run: &RunRecord,
        wanted: Range<Index>,
        visit: &mut dyn FnMut(Row, u32) -> bool,
    ) -> Result<bool, PlanError> {
        // The first row that ends above the first index.
        let (mut low, mut high) = (0, run.rows);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.row(segment, footer, run.row_start + middle)?.row.end() <= wanted.start {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        for number in low..run.rows {
            let record = self.row(segment, footer, run.row_start + number)?;
            if record.row.first >= wanted.end {
                break;
            }
            if !visit(record.row, record.at) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn row(&self, segment: &Segment, footer: Footer, number: u32) -> Result<RowRecord, PlanError> {
        if number >= footer.rows {
            return Err(self.unknown(segment));
        }
        let (page, offset) = footer.row(number);
        let bytes = &self.page(segment.number, page)?[offset..];
        RowRecord::read(bytes).ok_or(self.unknown(segment))
    }

    fn unknown(&self, segment: &Segment) -> PlanError {
        PlanError::Error(JournalError::Format {
            file: segment.file,
            found: 0,
        })
    }

    pub fn page(&self, segment: u32, page: u32) -> Result<&[u8], PlanError> {
        let id = PageId { segment, page };
        self.pages.get(id).ok_or(PlanError::Missing(id))
    }
}
