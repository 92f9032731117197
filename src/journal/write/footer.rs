//! Writing the footer of a sealed segment incrementally.
//!
//! The footer cannot be written while the segment fills: a run's record holds its end and its rows
//! are contiguous, so no page is final before the seal. Its source, the in-memory index, grows with
//! every row, so sealing itself costs nothing. Pages are encoded 128 KiB at a time, each slice
//! after the previous one is written, which bounds the work per turn.
//!
//! A run's rows lie far apart in the index, so each costs a cache miss, and a slice 0.5 ms. With
//! small batches, the slices of one footer would fill 0.1 s of turns and set the producers' p99. So
//! while those write, a slice is encoded a few pages at a time, with pauses.
//!
//! One flush at the end makes the footer durable. Until then the segment's index stays in memory,
//! and recovery scans the segment.

use std::collections::VecDeque;

use crate::format::group::UNIT;
use crate::format::pages::{
    FOOTER_ROW_BYTES, Footer, PageId, RUN_BYTES, RowRecord, RunId, RunRecord, seal_page,
};
use crate::index::catalog::{Catalog, Segment};
use crate::index::parts::{NONE, Part};
use crate::index::segment::SegmentIndex;
use crate::requests::Settings;
use thalweg_base::{ByteCount, Position, Span, Ticks};
use thalweg_runtime::{Block, BlockPool, DiskOp, FileId, Ticket};

/// The maximum number of pages per write, which bounds the encoding time in one turn.
const PAGES_PER_SLICE: u32 = 32;

/// Beside producers, this many pages are encoded at most once per interval: 0.1 ms of every 0.5.
const PAGES_PER_PACED_TURN: u32 = 6;
const PACED_INTERVAL: Span = Span::micros(500);
/// The producers' turns drive a paced footer. A timer does only if none comes for this long. It is
/// also the interval on a disk with a quota, of which a footer would otherwise take 48 MB/s.
const PACED_WAIT_MAX: Span = Span::millis(2);
/// A footer is no longer paced once the next segment has 1/4 of the bytes of its own.
const PACED_FILL_SHARE: u32 = 4;

/// The footers that sealed segments still lack.
#[derive(Debug)]
pub struct Footers {
    /// Segments waiting for a footer, oldest first, excluding the one being written.
    due: VecDeque<u32>,
    writer: Option<FooterWriter>,
    /// Whether a footer write or flush is in flight.
    pub in_flight: bool,
    /// When pages were last encoded without completing a slice.
    paused_at: Option<Ticks>,
}

impl Footers {
    pub fn new(due: Vec<u32>) -> Self {
        Self {
            due: due.into(),
            writer: None,
            in_flight: false,
            paused_at: None,
        }
    }

    pub fn are_done(&self) -> bool {
        self.writer.is_none() && self.due.is_empty()
    }

    /// Queues the footer of a newly sealed segment.
    pub fn enqueue(&mut self, segment: u32) {
        self.due.push_back(segment);
    }

    pub fn is_pending(&self, segment: u32) -> bool {
        self.due.contains(&segment) || self.is_writing(segment)
    }

    pub fn is_writing(&self, segment: u32) -> bool {
        let writer = self.writer.as_ref();
        writer.is_some_and(|writer| writer.segment == segment)
    }

    /// Cancels the queued footer of a freed segment.
    pub fn forget(&mut self, segment: u32) {
        self.due.retain(|due| *due != segment);
    }

    /// Starts the next footer unless one is being written. `unflushed` is the oldest segment with
    /// unflushed groups.
    pub fn start_next(&mut self, catalog: &Catalog, settings: &Settings, unflushed: Option<u32>) {
        let is_flushed = |number: &mut u32| unflushed.is_none_or(|segment| *number < segment);
        while self.writer.is_none()
            && let Some(number) = self.due.pop_front_if(is_flushed)
        {
            self.writer = writer_for(catalog, settings, number);
        }
    }

    /// Encodes the pages that are due. Returns the writer if its next operation is ready.
    pub fn encode(
        &mut self,
        now: Ticks,
        (has_producers, has_quota): (bool, bool),
        catalog: &Catalog,
        pool: &BlockPool,
    ) -> Option<&mut FooterWriter> {
        let writer = self.writer.as_mut()?;
        // Checkpoints wait until no footer is due, so this one must end long before the next seal.
        let open = catalog.segments.values().next_back()?;
        let may_wait = self.due.is_empty() && open.used < writer.footer.at / PACED_FILL_SHARE;
        let is_paced = has_producers && may_wait && writer.footer.pages() > PAGES_PER_SLICE;
        let interval = if has_quota {
            PACED_WAIT_MAX
        } else {
            PACED_INTERVAL
        };
        if is_paced && self.paused_at.is_some_and(|at| now < at + interval) {
            return None;
        }
        let pages = if is_paced {
            PAGES_PER_PACED_TURN
        } else {
            PAGES_PER_SLICE
        };
        let is_ready = writer.encode(pages, catalog, pool);
        self.paused_at = (!is_ready).then_some(now);
        is_ready.then_some(writer)
    }

    /// Returns when `encode` must be called again, if a slice is incomplete.
    #[inline]
    pub fn wake_at(&self) -> Option<Ticks> {
        self.paused_at.map(|at| at + PACED_WAIT_MAX)
    }

    /// Handles a completed footer write, or the final flush, which publishes the footer. Returns
    /// the file after a short write.
    pub fn ended(&mut self, catalog: &mut Catalog, is_whole: bool) -> Option<FileId> {
        self.in_flight = false;
        let writer = self.writer.as_ref()?;
        let segment = catalog.segments.get_mut(&writer.segment);
        if writer.is_last() {
            if let Some(segment) = segment {
                segment.footer = Some(writer.footer);
            }
            self.writer = None;
            return None;
        }
        (!is_whole).then(|| segment.map_or(FileId(0), |segment| segment.file))
    }
}

/// Creates the footer writer for a segment, if the footer fits.
fn writer_for(catalog: &Catalog, settings: &Settings, number: u32) -> Option<FooterWriter> {
    let segment = catalog.segments.get(&number)?;
    let index = segment.index.as_ref()?;
    let writer = FooterWriter::new(segment, index, settings.incarnation);
    // An empty footer needs no space, but would hide groups that may become readable from recovery.
    let is_full = u64::from(segment.used) >= settings.segment_bytes.0;
    if !is_full && writer.end() <= settings.segment_bytes.0 {
        return Some(writer);
    }
    thalweg_base::warn!(
        segment = number,
        "no space for a footer; its index stays in memory"
    );
    None
}

/// The operation that a footer writer is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Writing,
    Flushing,
}

/// A footer being written.
#[derive(Debug)]
pub struct FooterWriter {
    pub segment: u32,
    pub footer: Footer,
    incarnation: u64,
    phase: Phase,
    next_page: u32,
    /// The pages before `next_page` that are not written yet.
    slice: Option<Block>,
    next_run: u32,
    /// Rows of the runs before `next_run`, while runs are written.
    row_start: u32,
    /// The run whose rows are being written, and its next row.
    rows_of: u32,
    next_row: u32,
    rows_written: u32,
    /// The next index entry to examine for rows that are in no run.
    unlinked: u32,
}

impl FooterWriter {
    pub fn new(segment: &Segment, index: &SegmentIndex, incarnation: u64) -> Self {
        Self {
            segment: segment.number,
            footer: Footer::plain(
                segment.used,
                index.runs.len() as u32,
                index.entries.len() as u32,
            ),
            incarnation,
            phase: Phase::Writing,
            next_page: 0,
            slice: None,
            next_run: 0,
            row_start: 0,
            rows_of: 0,
            next_row: index.runs.first().map_or(NONE, |run| run.head),
            rows_written: 0,
            unlinked: 0,
        }
    }

    /// Encodes up to `pages_max` pages. Returns whether the slice or the footer is complete.
    fn encode(&mut self, pages_max: u32, catalog: &Catalog, pool: &BlockPool) -> bool {
        let index = catalog.segments[&self.segment].index.as_ref();
        let index = index.expect("an index is kept until its footer is durable");
        let slice_end = (self.next_page + 1).next_multiple_of(PAGES_PER_SLICE);
        let left = slice_end.min(self.footer.pages()) - self.next_page;
        if left > 0 {
            let new = || pool.take(ByteCount(u64::from(left) * UNIT as u64));
            let mut block = self.slice.take().unwrap_or_else(new);
            for _ in 0..left.min(pages_max) {
                self.fill_page(catalog, index, &mut block);
            }
            self.slice = Some(block);
        }
        left <= pages_max
    }

    /// Returns the write of the encoded slice with its length, or else the final flush.
    pub fn next(&mut self, catalog: &Catalog, ticket: Ticket) -> (DiskOp, ByteCount) {
        let file = catalog.segments[&self.segment].file;
        let Some(block) = self.slice.take() else {
            self.phase = Phase::Flushing;
            return (DiskOp::Flush { ticket, file }, ByteCount(0));
        };
        let length = ByteCount(block.filled() as u64);
        let write = DiskOp::Write {
            ticket,
            file,
            at: Position(u64::from(self.footer.page_at(self.next_page)) - length.0),
            data: block.freeze(),
            durable: false,
        };
        (write, length)
    }

    /// Returns the footer's end position in the segment.
    pub fn end(&self) -> u64 {
        u64::from(self.footer.at) + self.footer.bytes()
    }

    /// Returns whether the final flush has been issued.
    pub fn is_last(&self) -> bool {
        self.phase == Phase::Flushing
    }

    fn fill_page(&mut self, catalog: &Catalog, index: &SegmentIndex, block: &mut Block) {
        let page = &mut block.spare()[..UNIT];
        page.fill(0);
        let mut offset = self.footer.run(0).1;
        if self.next_run < self.footer.runs {
            while offset + RUN_BYTES <= UNIT && self.next_run < self.footer.runs {
                self.run(catalog, index).write(&mut page[offset..]);
                offset += RUN_BYTES;
            }
        } else {
            while offset + FOOTER_ROW_BYTES <= UNIT && self.rows_written < self.footer.rows {
                self.row(index).write(&mut page[offset..]);
                offset += FOOTER_ROW_BYTES;
            }
        }
        let id = PageId {
            segment: self.segment,
            page: self.next_page,
        };
        seal_page(page, self.incarnation, id, self.footer);
        block.advance(UNIT);
        self.next_page += 1;
    }

    fn run(&mut self, catalog: &Catalog, index: &SegmentIndex) -> RunRecord {
        let run = &index.runs[self.next_run as usize];
        let before = catalog
            .streams
            .get(run.stream)
            .and_then(|stream| stream.part_before(run.first));
        let link = before.map_or(RunId::default(), Part::newest_run);
        let record = run.record(self.row_start, link);
        self.row_start += run.rows;
        self.next_run += 1;
        record
    }

    fn row(&mut self, index: &SegmentIndex) -> RowRecord {
        self.rows_written += 1;
        while self.next_row == NONE && self.rows_of < self.footer.runs {
            self.rows_of += 1;
            let run = index.runs.get(self.rows_of as usize);
            self.next_row = run.map_or(NONE, |run| run.head);
        }
        let number = if self.next_row != NONE {
            let number = self.next_row;
            self.next_row = index.entries[number as usize].next;
            number
        } else {
            while !index.entries[self.unlinked as usize].is_unlinked() {
                self.unlinked += 1;
            }
            self.unlinked += 1;
            self.unlinked - 1
        };
        let entry = &index.entries[number as usize];
        RowRecord {
            row: entry.row,
            at: entry.at,
            number,
        }
    }
}
