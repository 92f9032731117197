//! The format of a footer: a sealed segment's index, stored after its last group.
//!
//! Pages of runs come first, then pages of rows, in order run by run. Rows without data come last;
//! only recovery reads them. Every page is 4 KiB and has its own checksum, so a lookup reads only
//! the few pages it needs.
//!
//! Page: magic `TWF1` (4), CRC-32C of the rest (4), incarnation (8), segment (4), page number (4),
//! runs and rows of the footer (4, 4), its pages of packed rows (4), zeros up to 64; then 63 runs
//! of 64 bytes, 56 rows of 72, or the rows of `packed`. A page of packed rows has the number of its
//! first row (4) and its row count (2) in place of the first zeros.
//!
//! Run: stream (8), first (8), end (8), largest timestamp (8), payload bytes (8), number of its
//! first row (4), rows (4), segment and run of the stream's previous part (4, 4), the first and
//! the last page of its rows if they are packed (4, 4).
//!
//! Row: as in a group's table (64), the payload's position in the segment (4), its number in
//! staging order (4).

use std::ops::Range;

use crate::entry::{Index, StreamId};
use thalweg_base::crc::crc32c;

use super::group::{ROW_BYTES, Row, UNIT, get_u32, get_u64, put};
pub use super::packed::RowRecord;
use super::packed::{PAGE_HEADER_BYTES, Summary, Unpacker};

/// Bytes that a run takes in a footer.
pub const RUN_BYTES: usize = 64;
/// The size of a row in a footer, including its payload position and its number.
pub const FOOTER_ROW_BYTES: usize = ROW_BYTES + 8;

const MAGIC: u32 = u32::from_le_bytes(*b"TWF1");
pub const RUNS_PER_PAGE: u32 = ((UNIT - PAGE_HEADER_BYTES) / RUN_BYTES) as u32;
pub const ROWS_PER_PAGE: u32 = ((UNIT - PAGE_HEADER_BYTES) / FOOTER_ROW_BYTES) as u32;
/// Footer pages are read in batches of this many, unless a read knows how many it needs.
pub const PAGES_PER_READ: u32 = 16;

/// The position of a segment's footer and its numbers of runs and rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footer {
    pub at: u32,
    pub runs: u32,
    pub rows: u32,
    /// The number of pages of rows if the rows are packed, and otherwise 0.
    pub packed_pages: u32,
}

impl Footer {
    /// Returns a footer whose rows are not packed.
    pub const fn plain(at: u32, runs: u32, rows: u32) -> Self {
        Self {
            at,
            runs,
            rows,
            packed_pages: 0,
        }
    }

    pub fn is_packed(self) -> bool {
        self.packed_pages > 0
    }

    pub fn row_pages(self) -> u32 {
        match self.packed_pages {
            0 => self.rows.div_ceil(ROWS_PER_PAGE),
            pages => pages,
        }
    }

    /// Returns the mean number of rows in a page.
    pub fn rows_per_page(self) -> u32 {
        (self.rows / self.row_pages().max(1)).max(1)
    }

    pub fn run_pages(self) -> u32 {
        self.runs.div_ceil(RUNS_PER_PAGE)
    }

    pub fn pages(self) -> u32 {
        self.run_pages() + self.row_pages()
    }

    pub fn bytes(self) -> u64 {
        u64::from(self.pages()) * UNIT as u64
    }

    /// Returns the position of a page in the file.
    pub fn page_at(self, page: u32) -> u32 {
        self.at + page * UNIT as u32
    }

    /// Parses the records of a verified page. Returns `None` if one is invalid.
    pub fn records(self, page: u32, bytes: &[u8]) -> Option<Vec<Record>> {
        if page < self.run_pages() {
            let numbers = page * RUNS_PER_PAGE..self.runs.min((page + 1) * RUNS_PER_PAGE);
            let run = |number| Record::Run(RunRecord::read(&bytes[self.run(number).1..]));
            return Some(numbers.map(run).collect());
        }
        let mut rows = self.rows_in(page, bytes)?;
        let mut records = Vec::with_capacity(rows.numbers.len());
        for number in rows.numbers.clone() {
            records.push(Record::Row(number, rows.get(number)?));
        }
        Some(records)
    }

    /// Opens a verified page of rows. Returns `None` if it claims rows that the footer lacks.
    pub fn rows_in(self, page: u32, bytes: &[u8]) -> Option<PageRows<'_>> {
        let (numbers, encoding) = if self.is_packed() {
            let unpacker = Unpacker::new(bytes)?;
            let first = unpacker.first_row;
            let end = first.checked_add(unpacker.summaries.len() as u32)?;
            (first..end, Encoding::Packed(unpacker))
        } else {
            let first = (page - self.run_pages()) * ROWS_PER_PAGE;
            let rows = &bytes[PAGE_HEADER_BYTES..];
            let end = self.rows.min(first + ROWS_PER_PAGE);
            (first..end, Encoding::Plain(rows))
        };
        (numbers.end <= self.rows).then_some(PageRows { numbers, encoding })
    }

    /// Returns the pages with the rows of a run, or `None` if they are not in the footer. For a run
    /// without rows, that is a page at or before the next row.
    pub fn pages_of(self, run: &RunRecord) -> Option<Range<u32>> {
        let end = run.row_start.checked_add(run.rows);
        let last_row = end.filter(|end| *end <= self.rows)?.saturating_sub(1);
        let [first, last] = if self.is_packed() {
            run.packed_pages
        } else {
            [run.row_start.min(last_row), last_row].map(|row| self.row(row).0)
        };
        let is_inside = self.run_pages() <= first && first <= last;
        (is_inside && (last < self.pages() || self.rows == 0)).then(|| first..last + 1)
    }

    /// Returns the page that holds a run and the byte offset in that page.
    pub fn run(self, number: u32) -> (u32, usize) {
        let offset = PAGE_HEADER_BYTES + (number % RUNS_PER_PAGE) as usize * RUN_BYTES;
        (number / RUNS_PER_PAGE, offset)
    }

    /// Returns the page that holds a row that is not packed, and the byte offset in that page.
    pub fn row(self, number: u32) -> (u32, usize) {
        let offset = PAGE_HEADER_BYTES + (number % ROWS_PER_PAGE) as usize * FOOTER_ROW_BYTES;
        (self.run_pages() + number / ROWS_PER_PAGE, offset)
    }
}

/// The rows of one page.
pub struct PageRows<'a> {
    /// The numbers of the rows in the footer.
    pub numbers: Range<u32>,
    encoding: Encoding<'a>,
}

enum Encoding<'a> {
    Plain(&'a [u8]),
    Packed(Unpacker<'a>),
}

impl<'a> PageRows<'a> {
    /// Returns one of `numbers`, or `None` if it is invalid. Calls must not go backwards.
    #[inline]
    pub fn get(&mut self, number: u32) -> Option<RowRecord> {
        let place = (number - self.numbers.start) as usize;
        match &mut self.encoding {
            Encoding::Plain(rows) => RowRecord::read(&rows[place * FOOTER_ROW_BYTES..]),
            Encoding::Packed(unpacker) => unpacker.get(place),
        }
    }

    /// Returns the summaries of some of `numbers`. Rows that are not packed have none.
    #[inline]
    pub fn summaries(&self, numbers: Range<u32>) -> &'a [Summary] {
        let place = |number| (number - self.numbers.start) as usize;
        match &self.encoding {
            Encoding::Plain(_) => &[],
            Encoding::Packed(it) => &it.summaries[place(numbers.start)..place(numbers.end)],
        }
    }
}

/// A record of a footer page.
#[derive(Clone, Copy, Debug)]
pub enum Record {
    Run(RunRecord),
    /// A row, and its number in the footer.
    Row(u32, RowRecord),
}

/// The id of a run: its segment and its number in that segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RunId {
    pub segment: u32,
    pub run: u32,
}

/// A run (consecutive rows of one stream) as stored in a footer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunRecord {
    pub stream: StreamId,
    pub first: Index,
    pub end: Index,
    pub time_max: i64,
    pub bytes: u64,
    pub row_start: u32,
    pub rows: u32,
    /// The run of the stream's part before this one; zeros if it is the first.
    pub link: RunId,
    /// The first and the last page of the run's rows if they are packed, and otherwise zeros.
    pub packed_pages: [u32; 2],
}

impl RunRecord {
    pub fn write(&self, out: &mut [u8]) {
        put(out, 0, self.stream.0.to_le_bytes());
        put(out, 8, self.first.0.to_le_bytes());
        put(out, 16, self.end.0.to_le_bytes());
        put(out, 24, self.time_max.to_le_bytes());
        put(out, 32, self.bytes.to_le_bytes());
        put(out, 40, self.row_start.to_le_bytes());
        put(out, 44, self.rows.to_le_bytes());
        put(out, 48, self.link.segment.to_le_bytes());
        put(out, 52, self.link.run.to_le_bytes());
        put(out, 56, self.packed_pages[0].to_le_bytes());
        put(out, 60, self.packed_pages[1].to_le_bytes());
    }

    pub fn read(bytes: &[u8]) -> Self {
        Self {
            stream: StreamId(get_u64(bytes, 0)),
            first: Index(get_u64(bytes, 8) as i64),
            end: Index(get_u64(bytes, 16) as i64),
            time_max: get_u64(bytes, 24) as i64,
            bytes: get_u64(bytes, 32),
            row_start: get_u32(bytes, 40),
            rows: get_u32(bytes, 44),
            link: RunId {
                segment: get_u32(bytes, 48),
                run: get_u32(bytes, 52),
            },
            packed_pages: [get_u32(bytes, 56), get_u32(bytes, 60)],
        }
    }
}

impl RowRecord {
    pub fn write(&self, out: &mut [u8]) {
        self.row.write(out);
        put(out, ROW_BYTES, self.at.to_le_bytes());
        put(out, ROW_BYTES + 4, self.number.to_le_bytes());
    }

    pub fn read(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            row: Row::read(bytes)?,
            at: get_u32(bytes, ROW_BYTES),
            number: get_u32(bytes, ROW_BYTES + 4),
        })
    }
}

/// The id of a footer page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PageId {
    pub segment: u32,
    pub page: u32,
}

/// Consecutive footer pages that are read together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PageBatch {
    pub first: PageId,
    pub count: u32,
}

impl PageBatch {
    pub fn new(segment: u32, pages: Range<u32>) -> Self {
        let page = pages.start;
        Self {
            first: PageId { segment, page },
            count: pages.len() as u32,
        }
    }

    pub fn pages(self) -> Range<u32> {
        self.first.page..self.first.page + self.count
    }
}

/// Writes the page's header over its content. The page repeats the counts of its footer, because a
/// later footer at the same place could be mistaken for it.
pub fn seal_page(page: &mut [u8], incarnation: u64, id: PageId, footer: Footer) {
    put(page, 0, MAGIC.to_le_bytes());
    put(page, 8, incarnation.to_le_bytes());
    put(page, 16, id.segment.to_le_bytes());
    put(page, 20, id.page.to_le_bytes());
    put(page, 24, footer.runs.to_le_bytes());
    put(page, 28, footer.rows.to_le_bytes());
    put(page, 32, footer.packed_pages.to_le_bytes());
    let sum = crc32c(&page[8..UNIT]);
    put(page, 4, sum.to_le_bytes());
}

/// Returns whether the page is intact and has the expected id.
pub fn is_valid_page(page: &[u8], incarnation: u64, id: PageId) -> bool {
    page.len() >= UNIT
        && get_u32(page, 0) == MAGIC
        && get_u64(page, 8) == incarnation
        && (get_u32(page, 16), get_u32(page, 20)) == (id.segment, id.page)
        && get_u32(page, 4) == crc32c(&page[8..UNIT])
}

/// Returns whether an intact page belongs to `footer`. Old-format pages have no counts and always
/// match.
pub fn belongs_to(page: &[u8], footer: Footer) -> bool {
    let counts = [24, 28, 32].map(|at| get_u32(page, at));
    counts == [0; 3] || counts == [footer.runs, footer.rows, footer.packed_pages]
}
