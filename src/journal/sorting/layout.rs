//! The positions in a sorted file, computed in two passes over the source's footer.
//!
//! The source is read once, in *steps*. Consecutive steps form a *section*, whose kept payloads fit
//! into the sorter's buffer and are stored in the footer's order. So each run is contiguous within
//! a section. A payload that is longer than a step is stored after all sections, in the source's
//! order, and passes through the buffer without filling it.
//!
//! The first pass sums the bytes of each step, and divides packed rows into pages (`Census`). The
//! second assigns the positions and encodes the new footer (`Layout`). Neither sorts anything, so
//! both can stop after any page.

use std::ops::Range;

use crate::format::group::{Kind, UNIT};
use crate::format::packed::{Packer, PageBreaks};
use crate::format::pages::{Footer, PageId, RowRecord, RunRecord, seal_page};
use crate::format::sorted::{FOOTER_AT, SortedHeader};
use crate::index::totals::state_bytes_of;
use crate::requests::Settings;
use thalweg_base::ByteCount;
use thalweg_base::limits::BACKGROUND_BYTES_MAX;
use thalweg_runtime::{Block, BlockPool};

use super::payloads::{Move, Payloads};

/// The sorter's buffer takes 1/8 of the cache.
const BUFFER_SHARE: u64 = 8;

/// A section can end only at multiples of 1/8 of the buffer. The first pass does not know the
/// sections yet, but so it knows of most payloads that they will follow the previous one.
const SECTION_ENDS_PER_BUFFER: u64 = 8;

/// The pages of the new footer are written in batches of this many.
const PAGES_PER_WRITE: u32 = 32;

/// A chunk has at least this many steps, so that tests with small chunks have small steps.
const STEPS_PER_CHUNK_MIN: u64 = 8;

/// Old checkpoints may take 1/32 of the live payloads' bytes in a file that reclaims space.
const CHECKPOINTS_SHARE: u64 = 32;

/// The kept payloads that start in one step of the source.
#[derive(Clone, Copy, Debug, Default)]
struct Step {
    rows: u32,
    /// The bytes of the payloads that belong to a section.
    bytes: u32,
    /// The bytes of the payload that is longer than a step, if there is one.
    large_bytes: u32,
}

/// The result of the first pass: which rows are kept, and how many bytes they have.
#[derive(Debug)]
pub struct Census {
    step_bytes: u32,
    steps: Vec<Step>,
    /// A section starts at a multiple of this many steps.
    section_unit: usize,
    /// The pages of the rows.
    breaks: PageBreaks,
    /// The unit of steps in which the last kept payload starts, unless that is large.
    last_unit: Option<usize>,
    /// The numbers of the rows of live runs, ascending.
    live: Vec<Range<u32>>,
    live_payload_bytes: u64,
    /// The row numbers of the kept checkpoints, ascending, and their bytes.
    checkpoints: Vec<u32>,
    checkpoint_bytes: u64,
    /// Whether checkpoints beyond `CHECKPOINTS_SHARE` are left out.
    pub limits_checkpoints: bool,
    /// The first footer of the sorted file.
    pub footer: Footer,
    pub payload_bytes: u32,
}

/// The state of the second pass.
#[derive(Debug)]
pub struct Layout {
    census: Census,
    /// The next free position in each section, and in the space of each large payload. Positions
    /// count from the first payload.
    cursors: Vec<u32>,
    /// For each step, the cursors of its section and of its large payload.
    section_of: Vec<usize>,
    large_of: Vec<usize>,
    moves: Vec<Vec<Move>>,
    /// The rows of the runs so far, and the runs and rows that are encoded.
    row_start: u32,
    runs_done: u32,
    rows_done: u32,
    /// The encoded footer from `first_page` on. Its last page may be incomplete.
    pages: Vec<u8>,
    first_page: u32,
    /// The rows of the incomplete page, and the number of complete pages.
    packer: Packer,
    packed_pages: u32,
}

impl Census {
    /// Starts the census of a source that has `used` bytes and `runs` runs.
    pub fn new(used: u32, runs: u32, settings: &Settings) -> Self {
        let step_bytes = (settings.chunk_bytes.0 / STEPS_PER_CHUNK_MIN).min(BACKGROUND_BYTES_MAX.0);
        let step_bytes = step_bytes.next_multiple_of(UNIT as u64) as u32;
        let unit_bytes = settings.cache_bytes.0 / BUFFER_SHARE / SECTION_ENDS_PER_BUFFER;
        Self {
            step_bytes,
            section_unit: (unit_bytes / u64::from(step_bytes)).max(1) as usize,
            breaks: PageBreaks::default(),
            last_unit: None,
            steps: vec![Step::default(); (used / step_bytes + 1) as usize],
            live: Vec::new(),
            live_payload_bytes: 0,
            checkpoints: Vec::new(),
            checkpoint_bytes: 0,
            limits_checkpoints: false,
            footer: Footer::plain(FOOTER_AT, runs, 0),
            payload_bytes: 0,
        }
    }

    pub fn add_live_run(&mut self, run: &RunRecord) {
        self.live_payload_bytes += run.bytes;
        let end = run.row_start + run.rows;
        match self.live.last_mut() {
            Some(last) if last.end == run.row_start => last.end = end,
            _ => self.live.push(run.row_start..end),
        }
    }

    /// Returns the bytes of the kept checkpoints that `limits_checkpoints` would have left out.
    pub fn surplus_bytes(&self) -> u64 {
        (self.checkpoint_bytes).saturating_sub(self.live_payload_bytes / CHECKPOINTS_SHARE)
    }

    /// Decides whether a checkpoint is kept. Its stream has a newer one, so it serves only as a
    /// fallback after damage, and leaving it out is the same as freeing a segment that holds it.
    fn add_checkpoint(&mut self, number: u32, length: u32) {
        let bytes = self.checkpoint_bytes + u64::from(state_bytes_of(length));
        if !self.limits_checkpoints || bytes <= self.live_payload_bytes / CHECKPOINTS_SHARE {
            self.checkpoint_bytes = bytes;
            self.checkpoints.push(number);
        }
    }

    /// Counts the source's row `number`, if it is kept.
    pub fn add_row(&mut self, number: u32, record: &RowRecord) {
        if record.row.kind == Kind::Checkpoint {
            self.add_checkpoint(number, record.row.length);
        }
        if !self.keeps(number, record) {
            return;
        }
        let length = record.row.length;
        let step = (record.at / self.step_bytes) as usize;
        let unit = (length <= self.step_bytes).then_some(step / self.section_unit);
        (self.breaks).add(record, unit.is_some() && unit == self.last_unit);
        self.last_unit = unit;
        self.footer.packed_pages = self.breaks.first_rows.len() as u32;
        let step = &mut self.steps[step];
        step.rows += 1;
        if length > self.step_bytes {
            step.large_bytes += length;
        } else {
            step.bytes += length;
        }
        self.footer.rows += 1;
        self.payload_bytes += length;
    }

    /// Returns the most memory that the second pass and the copy take. `keeps_output` tells whether
    /// the first footer and the payloads stay in memory after they are written.
    pub fn memory_bytes(&self, keeps_output: bool, settings: &Settings) -> u64 {
        let payload_bytes = u64::from(self.payload_bytes);
        let output = if keeps_output {
            // The pool rounds a block of pages up by as much as half.
            payload_bytes + self.footer.bytes() * 3 / 2
        } else {
            // A section's first and last chunk are shared with its neighbours.
            payload_bytes.min(settings.cache_bytes.0 / BUFFER_SHARE + 2 * settings.chunk_bytes.0)
        };
        let moves = u64::from(self.footer.rows) * size_of::<Move>() as u64;
        moves + output + settings.chunk_bytes.0
    }

    fn keeps(&self, number: u32, record: &RowRecord) -> bool {
        match record.row.kind {
            Kind::Entry | Kind::Moved => self.is_live(number),
            // Recovery replays these if it cannot read the newest checkpoints.
            Kind::Trim | Kind::Truncate | Kind::Drop => true,
            Kind::Checkpoint => self.checkpoints.binary_search(&number).is_ok(),
            Kind::Segments => false,
        }
    }

    fn is_live(&self, row: u32) -> bool {
        let next = self.live.partition_point(|rows| rows.end <= row);
        self.live.get(next).is_some_and(|rows| rows.contains(&row))
    }
}

impl Layout {
    pub fn new(census: Census, settings: &Settings) -> Self {
        let buffer_bytes = settings.cache_bytes.0 / BUFFER_SHARE;
        let mut cursors = vec![0];
        let mut section_of = Vec::new();
        let mut end = 0;
        for steps in census.steps.chunks(census.section_unit) {
            let bytes: u32 = steps.iter().map(|step| step.bytes).sum();
            if u64::from(end + bytes - cursors[cursors.len() - 1]) > buffer_bytes {
                cursors.push(end);
            }
            section_of.extend(steps.iter().map(|_| cursors.len() - 1));
            end += bytes;
        }
        let mut large_of = Vec::new();
        for step in &census.steps {
            large_of.push(cursors.len());
            cursors.push(end);
            end += step.large_bytes;
        }
        assert_eq!(end, census.payload_bytes, "every payload has a position");
        let moves_of = |step: &Step| Vec::with_capacity(step.rows as usize);
        Self {
            moves: census.steps.iter().map(moves_of).collect(),
            census,
            cursors,
            section_of,
            large_of,
            row_start: 0,
            runs_done: 0,
            rows_done: 0,
            pages: Vec::new(),
            first_page: 0,
            packer: Packer::default(),
            packed_pages: 0,
        }
    }

    /// Encodes the next run. A dead run keeps its range and its link, which `Unfolding` follows.
    pub fn add_run(&mut self, mut run: RunRecord) {
        if !self.census.is_live(run.row_start) {
            run.rows = 0;
            run.bytes = 0;
        }
        run.row_start = self.row_start;
        self.row_start += run.rows;
        let last = self.row_start.saturating_sub(1);
        let page_of = |row| self.census.footer.run_pages() + self.census.breaks.page_of(row);
        run.packed_pages = [run.row_start.min(last), last].map(page_of);
        run.write(self.slot(self.census.footer.run(self.runs_done)));
        self.runs_done += 1;
    }

    /// Encodes the source's row `number` if it is kept. Its payload is verified if it `is_served`.
    pub fn add_row(&mut self, number: u32, mut record: RowRecord, is_served: bool) {
        if !self.census.keeps(number, &record) {
            return;
        }
        let step = (record.at / self.census.step_bytes) as usize;
        let cursor = if record.row.length > self.census.step_bytes {
            self.large_of[step]
        } else {
            self.section_of[step]
        };
        let to = self.cursors[cursor];
        self.cursors[cursor] += record.row.length;
        if record.row.length > 0 {
            self.moves[step].push(Move::new(number, &record, to, is_served));
        }
        record.at = self.payloads_at() + to;
        self.encode_row(&record);
        self.rows_done += 1;
    }

    fn encode_row(&mut self, record: &RowRecord) {
        self.packer.add(record);
        if self
            .census
            .breaks
            .ends_page(self.packed_pages, self.rows_done)
        {
            let start = self.pages.len();
            self.pages.resize(start + UNIT, 0);
            (self.packer).finish_page(&mut self.pages[start..], self.rows_done + 1);
            self.packed_pages += 1;
        }
    }

    /// Takes the next batch of footer pages if it is complete, with the number of the first.
    pub fn take_pages(&mut self, header: &SortedHeader, pool: &BlockPool) -> Option<(u32, Block)> {
        let footer = self.census.footer;
        let complete = if self.runs_done < footer.runs {
            footer.run(self.runs_done).0
        } else if self.rows_done == footer.rows {
            footer.pages()
        } else if footer.is_packed() {
            footer.run_pages() + self.packed_pages
        } else {
            footer.row(self.rows_done).0
        };
        let first = self.first_page;
        let end = footer.pages().min(first + PAGES_PER_WRITE);
        if first == end || complete < end {
            return None;
        }
        self.first_page = end;
        let length = (end - first) as usize * UNIT;
        let mut block = pool.take(ByteCount(length as u64));
        for (page, bytes) in (first..end).zip(self.pages.as_chunks_mut::<UNIT>().0) {
            let segment = header.segment;
            seal_page(bytes, header.incarnation, PageId { segment, page }, footer);
            block.append(bytes);
        }
        self.pages.drain(..length);
        Some((first, block))
    }

    /// Returns the copy of the payloads, after all rows were added.
    pub fn into_payloads(self, settings: &Settings) -> Payloads {
        let rows = self.census.footer.rows;
        assert_eq!(self.rows_done, rows, "both passes keep the same rows");
        let start = self.payloads_at();
        let target = start..start + self.census.payload_bytes;
        Payloads::new(self.moves, self.census.step_bytes, target, settings)
    }

    fn payloads_at(&self) -> u32 {
        FOOTER_AT + self.census.footer.bytes() as u32
    }

    /// Returns the bytes at an offset of a footer page.
    fn slot(&mut self, (page, offset): (u32, usize)) -> &mut [u8] {
        let start = (page - self.first_page) as usize * UNIT;
        self.pages.resize(start + UNIT, 0);
        &mut self.pages[start + offset..]
    }
}
