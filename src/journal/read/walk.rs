//! Iterating over the rows of one part, from an in-memory index or from footer pages.
//!
//! A part records its run number. If a segment loses a group, its runs are renumbered, in memory
//! and in any footer written later, so a part may then map to several runs or none.

use std::ops::Range;

use crate::entry::{Index, StreamId};
use crate::error::JournalError;
use crate::format::group::Row;
use crate::format::pages::{Footer, PAGES_PER_READ, PageBatch, PageId, PageRows, RunRecord};
use crate::index::catalog::Segment;
use crate::index::parts::{NONE, Part};
use crate::requests::ReadRequest;

use super::plan::{LocatedRow, PlanError, Planner, Visitor};
use super::stretches::ENTRIES_PER_SLICE;

/// The most rows whose pages a read of a sorted file loads at once: up to 150 KiB of pages.
const LOADED_ROWS_MAX: usize = 2_048;

/// The same for a read of stretches: up to 590 KiB, which cover a MiB of 150-byte entries.
const LOADED_STRETCH_ROWS_MAX: usize = 8_192;

/// A run in the footer of a segment.
struct StoredRun<'a> {
    planner: Planner<'a>,
    segment: &'a Segment,
    footer: Footer,
    record: RunRecord,
    /// The pages with the run's rows.
    pages: Range<u32>,
}

/// The rows of one part from an index on.
struct Wanted<'a> {
    part: &'a Part,
    from: Index,
    is_sorted: bool,
}

impl Wanted<'_> {
    /// Returns a row of the part's segment, unless it is outside the wanted range.
    #[inline(always)]
    fn locate(&self, mut row: Row, at: u32) -> Option<LocatedRow> {
        row.clip(self.part.first, self.part.end);
        // An entry that extends past its part was truncated.
        (row.end() > self.from && row.end() <= self.part.end).then_some(LocatedRow {
            row,
            segment: self.part.segment,
            at,
            is_sorted: self.is_sorted,
            stretch: None,
        })
    }
}

impl Planner<'_> {
    /// Visits a part's rows, starting with the one that covers `from`. Returns whether it reached
    /// the end.
    pub fn walk(
        &self,
        stream: StreamId,
        part: &Part,
        from: Index,
        request: Option<&ReadRequest>,
        visitor: &mut impl Visitor,
    ) -> Result<bool, PlanError> {
        let Some(segment) = self.catalog.segments.get(&part.segment) else {
            return Ok(true);
        };
        if segment.sort.is_switching {
            return Err(PlanError::Switching);
        }
        let wanted = Wanted {
            part,
            from,
            is_sorted: segment.sorted.is_some(),
        };
        let Some(index) = &segment.index else {
            return self.walk_footer(stream, segment, &wanted, request, visitor);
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
                if (wanted.locate(entry.row, entry.at)).is_some_and(|it| !visitor.visit(it)) {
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
        wanted: &Wanted<'_>,
        request: Option<&ReadRequest>,
        visitor: &mut impl Visitor,
    ) -> Result<bool, PlanError> {
        let (part, mut from) = (wanted.part, wanted.from);
        let Some(footer) = segment.footer else {
            return Ok(true);
        };
        while from < part.end
            && let Some(run) = self.run_of(segment, footer, stream, part.run, from)?
            && run.first < part.end
        {
            let stored = StoredRun {
                planner: *self,
                segment,
                footer,
                record: run,
                pages: footer.pages_of(&run).ok_or_else(|| malformed(segment))?,
            };
            let page = stored.find(from)?;
            if let Some(request) = request.filter(|_| wanted.is_sorted) {
                stored.require_pages(page, request)?;
            }
            if !stored.walk(page, wanted, visitor)? {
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
        let fits = |run: &RunRecord| run.stream == stream && run.end > from && run.rows > 0;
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

    pub fn page(&self, segment: u32, page: u32) -> Result<&[u8], PlanError> {
        let id = PageId { segment, page };
        self.pages
            .get(id)
            .ok_or_else(|| PlanError::Missing(self.catalog.batch_of(id)))
    }
}

impl StoredRun<'_> {
    /// Visits the wanted rows from `first_page` on.
    fn walk(
        &self,
        first_page: u32,
        wanted: &Wanted<'_>,
        visitor: &mut impl Visitor,
    ) -> Result<bool, PlanError> {
        for page in first_page..self.pages.end {
            let (mut rows, mut numbers) = self.rows_in(page)?;
            while let Some(number) = numbers.next() {
                let record = rows.get(number).ok_or_else(|| malformed(self.segment))?;
                if record.row.first >= wanted.part.end {
                    return Ok(true);
                }
                let Some(entry) = wanted.locate(record.row, record.at) else {
                    continue;
                };
                if !visitor.visit(entry) {
                    return Ok(false);
                }
                let summaries = rows.summaries(numbers.clone());
                if !summaries.is_empty() {
                    numbers.start += visitor.take_adjacent(summaries, wanted.part.end) as u32;
                }
            }
        }
        Ok(true)
    }

    /// Returns the page of the first row that ends above `index`. The binary search prefers cached
    /// pages, so a sequential reader needs only the page where it stopped.
    fn find(&self, index: Index) -> Result<u32, PlanError> {
        let mut pages = self.pages.clone();
        while pages.len() > 1 && self.record.first < index {
            let middle = (pages.start + 1).midpoint(pages.end - 1);
            let cached = |pages| self.planner.pages.cached(self.segment.number, pages);
            let before = cached(pages.start + 1..middle + 1).next_back();
            let page = match before.or_else(|| cached(middle..pages.end).next()) {
                Some(page) => page,
                None if cached(pages.start..pages.start + 1).next().is_none() => middle,
                None => match self.row_of(pages.start, |rows| rows.end - 1)?.end() {
                    end if end > index => break,
                    end if end == index => return Ok(pages.start + 1),
                    _ => middle,
                },
            };
            if self.row_of(page, |rows| rows.start)?.first <= index {
                pages.start = page;
            } else {
                pages.end = page;
            }
        }
        Ok(pages.start)
    }

    /// Fails unless the rows that `request` is likely to take from page `first` on are cached. The
    /// read would otherwise end at the first missing page, and its disk read would be short.
    fn require_pages(&self, first: u32, request: &ReadRequest) -> Result<(), PlanError> {
        let mean_bytes = (self.record.bytes / u64::from(self.record.rows)).max(1);
        let count = if self.planner.loads_many_rows {
            (request.entries_max.saturating_mul(ENTRIES_PER_SLICE)).min(LOADED_STRETCH_ROWS_MAX)
        } else {
            request.entries_max.min(LOADED_ROWS_MAX)
        };
        let count = (count as u64).min(request.bytes_max.0 / mean_bytes) as u32;
        let end = first + 1 + count.div_ceil(self.footer.rows_per_page());
        let (segment, pages) = (self.segment.number, first..end.min(self.pages.end));
        let is_missing = |page: &u32| {
            let page = *page;
            self.planner.pages.get(PageId { segment, page }).is_none()
        };
        match pages.clone().find(is_missing) {
            Some(page) => Err(PlanError::Missing(PageBatch::new(segment, page..pages.end))),
            None => Ok(()),
        }
    }

    /// Returns the rows of a page, and the numbers of the run's among them. In a sorted file, only
    /// this run's pages are read for it.
    fn rows_in(&self, page: u32) -> Result<(PageRows<'_>, Range<u32>), PlanError> {
        let segment = self.segment.number;
        let bytes = match self.planner.page(segment, page) {
            Err(_) if self.segment.sorted.is_some() => {
                let end = self.pages.end.min(page + PAGES_PER_READ);
                return Err(PlanError::Missing(PageBatch::new(segment, page..end)));
            }
            result => result?,
        };
        let rows = self.footer.rows_in(page, bytes);
        let rows = rows.ok_or_else(|| malformed(self.segment))?;
        let RunRecord { row_start, .. } = self.record;
        let end = rows.numbers.end.min(row_start + self.record.rows);
        let numbers = rows.numbers.start.max(row_start)..end;
        if numbers.is_empty() {
            return Err(malformed(self.segment));
        }
        Ok((rows, numbers))
    }

    /// Returns the row that `select` chooses among the run's rows in a page.
    fn row_of(&self, page: u32, select: fn(Range<u32>) -> u32) -> Result<Row, PlanError> {
        let (mut rows, numbers) = self.rows_in(page)?;
        let record = rows.get(select(numbers));
        Ok(record.ok_or_else(|| malformed(self.segment))?.row)
    }
}

fn malformed(segment: &Segment) -> PlanError {
    PlanError::Error(JournalError::Format {
        file: segment.file,
        found: 0,
    })
}
