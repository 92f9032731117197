//! The steps that write the sorted file of one segment. A job names its disk operations, and the
//! sorter performs them one at a time.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::entry::{EntryHead, Sequence};
use crate::format::group::{SegmentPosition, UNIT};
use crate::format::pages::{Footer, PageId, Record, belongs_to, is_valid_page};
use crate::format::sorted::SortedHeader;
use crate::index::cache::SortedBlocks;
use crate::index::catalog::{Measured, Segment};
use crate::write::writer::Writer;
use thalweg_base::limits::READ_TRIES;
use thalweg_base::{ByteCount, Position, is_planted};
use thalweg_runtime::{Block, FileId};

use super::layout::{Census, Layout};
use super::payloads::{Mismatch, Payloads};
use super::policy::{Reason, Rules, RunTotals};

/// The pages of the source's footer that are read at once.
const PAGES_PER_READ: u32 = 32;

/// A turn processes pages until they had this many records, which takes about 0.1 ms. A request
/// passes through several turns, and waits for the sorter in each.
const RECORDS_PER_TURN: usize = 400;

/// The sorted file replaces its source in the cache if that takes at most half of the cache.
const KEPT_OUTPUT_SHARE: u64 = 2;

/// A disk operation of a job.
#[derive(Debug)]
pub enum Operation {
    Read(FileId, Range<u32>),
    Create(FileId, ByteCount),
    Write(FileId, Position, Bytes),
    Flush(FileId),
}

/// What a job needs next.
#[derive(Debug)]
pub enum Next {
    Perform(Operation),
    /// The job can continue in the next turn.
    Turn,
    /// The job waits for the journal's own writes.
    Wait,
    /// The sorted file is durable.
    Switch(SortedHeader),
    /// The segment is not worth sorting.
    Decline,
    /// The source is damaged, in this entry if that is known.
    Fail(Option<EntryHead>),
}

#[derive(Debug)]
enum Phase {
    /// The first pass over the source's footer.
    Counting(Census, RunTotals),
    /// The second pass, which writes the new footers.
    Placing(Box<Layout>, SortedHeader),
    Copying(Payloads, SortedHeader),
    /// The headers wait until this write group is durable. Otherwise a crash could undo the trim or
    /// relocation for which a run was left out.
    Committing(Sequence, SortedHeader),
    Complete(SortedHeader),
    /// The row of a damaged payload is being read, so that its entry can be reported.
    Identifying(Mismatch),
    Declined,
    Failed(Option<EntryHead>),
}

/// The sorting of one segment, which the sorter has pinned.
#[derive(Debug)]
pub struct Job {
    pub segment: u32,
    pub reason: Reason,
    pub rules: Rules,
    /// The shortest file that the segment can get, once the job has declined or created a file.
    pub measured: Measured,
    /// The sorted file and its length, once its creation has begun.
    pub target: Option<(FileId, ByteCount)>,
    /// The memory that the copy takes, and what `output` adds to that.
    copy_bytes: u64,
    output_bytes: u64,
    /// The blocks that were written, if they are to replace the source in the cache.
    pub output: Option<SortedBlocks>,
    /// The bytes of the source that are being processed, and their position.
    input: Option<(u32, Bytes)>,
    /// The source's footer, and its next page in the current pass.
    footer: Footer,
    page: u32,
    phase: Phase,
    /// The operations that precede the phase's next step.
    queued: VecDeque<Operation>,
    /// The failures of the current read.
    attempts: u32,
}

impl Job {
    pub fn new(segment: &Segment, reason: Reason, rules: Rules, writer: &Writer) -> Option<Self> {
        let footer = segment.good_footer().filter(|footer| footer.runs > 0)?;
        let census = Census::new(segment.used, footer.runs, &writer.settings);
        Some(Self {
            segment: segment.number,
            reason,
            rules,
            measured: Measured {
                length: segment.file_bytes(rules.segment_bytes),
                live: segment.live(),
            },
            target: None,
            copy_bytes: 0,
            output_bytes: 0,
            output: None,
            input: None,
            footer,
            page: 0,
            phase: Phase::Counting(census, RunTotals::default()),
            queued: VecDeque::new(),
            attempts: 0,
        })
    }

    /// Returns the memory that the job borrows from the cache.
    pub fn memory_bytes(&self) -> u64 {
        match self.output {
            Some(_) => self.copy_bytes + self.output_bytes,
            None if self.is_copying() => self.copy_bytes,
            None => 0,
        }
    }

    /// Returns whether the job still has payloads to copy.
    pub fn is_copying(&self) -> bool {
        !matches!(self.phase, Phase::Committing(..) | Phase::Complete(_))
    }

    /// Advances the job, after its last operation has completed.
    pub fn next(&mut self, writer: &mut Writer) -> Next {
        // The cache has shrunk, and consumers at the tail need what is left of it.
        self.output.take_if(|_| writer.pool.is_short());
        if let Some(Operation::Create(file, length)) = self.queued.front() {
            if !writer.allow_sorted_file() {
                return Next::Wait;
            }
            self.target = Some((*file, *length));
        }
        if let Phase::Complete(header) = self.phase
            && is_planted("original released early")
        {
            return Next::Switch(header);
        }
        if let Some(operation) = self.queued.pop_front() {
            return Next::Perform(operation);
        }
        if let Some((at, bytes)) = self.input.take() {
            self.process(at, bytes, writer);
            return Next::Turn;
        }
        let source = &writer.catalog.segments[&self.segment];
        match &mut self.phase {
            Phase::Counting(..) | Phase::Placing(..) | Phase::Identifying(_) => {
                let range = source.range_of_pages(self.next_pages(), self.attempts);
                Next::Perform(Operation::Read(source.file, range))
            }
            Phase::Copying(payloads, header) => match payloads.next_range() {
                Some(range) => self.read_payloads(range, writer),
                None => {
                    let header = *header;
                    self.phase = Phase::Committing(writer.newest_staged(), header);
                    Next::Perform(Operation::Flush(header.file))
                }
            },
            Phase::Committing(group, _) if writer.flushed() < *group => Next::Wait,
            Phase::Committing(_, header) => {
                let write = |at| Operation::Write(header.file, at, header.encode(&writer.pool));
                self.queued.extend(header.positions().map(write));
                self.queued.push_back(Operation::Flush(header.file));
                self.phase = Phase::Complete(*header);
                Next::Turn
            }
            Phase::Complete(header) => Next::Switch(*header),
            Phase::Declined => Next::Decline,
            Phase::Failed(entry) => Next::Fail(*entry),
        }
    }

    /// Accepts the read that started at `at`. `bytes` is `None` if it failed or was short.
    pub fn on_read(&mut self, at: u32, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => self.input = Some((at, bytes)),
            None => self.on_invalid_read(),
        }
    }

    fn on_invalid_read(&mut self) {
        self.attempts += 1;
        if self.attempts >= READ_TRIES {
            self.phase = Phase::Failed(None);
        }
    }

    /// Does one turn's work on the input, and keeps it if more remains.
    fn process(&mut self, at: u32, mut bytes: Bytes, writer: &mut Writer) {
        if let Phase::Copying(..) = self.phase {
            self.attempts = 0;
            let has_more = self.copy(at, &bytes, writer);
            self.input = has_more.then_some((at, bytes));
            return;
        }
        let mut count = 0;
        while count < RECORDS_PER_TURN && !bytes.is_empty() {
            let Some(records) = self.parse(&bytes.split_to(UNIT), writer) else {
                return self.on_invalid_read();
            };
            (self.page, self.attempts) = (self.page + 1, 0);
            count += records.len();
            for record in records {
                self.add_record(record, writer);
            }
        }
        let phase = std::mem::replace(&mut self.phase, Phase::Declined);
        self.phase = self.after_pages(phase, writer);
        let has_more = !bytes.is_empty() && !matches!(self.phase, Phase::Failed(_));
        self.input = has_more.then_some((at, bytes));
    }

    /// Returns the next pages of the source's footer: either of runs or of rows.
    fn next_pages(&self) -> Range<u32> {
        let end = if self.page < self.footer.run_pages() {
            self.footer.run_pages()
        } else {
            self.footer.pages()
        };
        self.page..end.min(self.page + PAGES_PER_READ)
    }

    /// Returns the records of the next page of the source's footer, or `None` if it is invalid.
    fn parse(&self, bytes: &[u8], writer: &Writer) -> Option<Vec<Record>> {
        let (segment, page) = (self.segment, self.page);
        let is_intact = is_valid_page(bytes, writer.settings.incarnation, PageId { segment, page });
        if !is_intact || !belongs_to(bytes, self.footer) {
            return None;
        }
        let records = self.footer.records(page, bytes)?;
        let used = writer.catalog.segments[&segment].used;
        let is_inside = |record: &Record| match record {
            Record::Run(run) => run.row_start.saturating_add(run.rows) <= self.footer.rows,
            Record::Row(_, record) => record.at.saturating_add(record.row.length) <= used,
        };
        records.iter().all(is_inside).then_some(records)
    }

    fn add_record(&mut self, record: Record, writer: &Writer) {
        let catalog = &writer.catalog;
        match (&mut self.phase, record) {
            (Phase::Counting(census, totals), Record::Run(run)) => {
                let is_live = totals.add(&run, self.segment, catalog);
                if is_live {
                    census.add_live_run(&run);
                }
            }
            (Phase::Counting(census, _), Record::Row(number, row)) => census.add_row(number, &row),
            (Phase::Placing(layout, _), Record::Run(run)) => layout.add_run(run),
            (Phase::Placing(layout, _), Record::Row(number, record)) => {
                let row = &record.row;
                let is_served = catalog.holds(row.stream, row.first..row.end(), self.segment);
                layout.add_row(number, record, is_served);
            }
            (Phase::Identifying(damaged), Record::Row(number, record)) if number == damaged.row => {
                self.phase = Phase::Failed(Some(record.row.head()));
            }
            _ => {}
        }
    }

    /// Returns the phase that follows the pages which `phase` has just been given.
    fn after_pages(&mut self, phase: Phase, writer: &mut Writer) -> Phase {
        let is_last = self.page == self.footer.pages();
        match phase {
            Phase::Counting(mut census, totals) if self.page == self.footer.run_pages() => {
                if !self.is_worth(&totals, totals.sorted_length(self.footer), writer) {
                    return Phase::Declined;
                }
                census.limits_checkpoints = self.reason == Reason::Waste;
                Phase::Counting(census, totals)
            }
            Phase::Counting(census, totals) if is_last => self.create_file(census, &totals, writer),
            Phase::Placing(mut layout, header) => {
                while let Some((page, block)) = layout.take_pages(&header, &writer.pool) {
                    let bytes = block.share(0..block.filled());
                    let positions = header.footers().map(|it| it.page_at(page));
                    let write =
                        |at: u32| Operation::Write(header.file, Position(at.into()), bytes.clone());
                    self.queued.extend(positions.map(write));
                    self.keep(positions[0], block);
                }
                if is_last {
                    return Phase::Copying(layout.into_payloads(&writer.settings), header);
                }
                Phase::Placing(layout, header)
            }
            Phase::Identifying(_) if is_last => Phase::Failed(None),
            unchanged => unchanged,
        }
    }

    /// Returns whether a sorted file of `length` bytes is worth writing, and notes why.
    fn is_worth(&mut self, totals: &RunTotals, length: u64, writer: &Writer) -> bool {
        if totals.has_live_rows() {
            self.measured.length = length;
        }
        let reason = totals.reason(&writer.catalog.segments[&self.segment], length, &self.rules);
        self.reason = reason.unwrap_or(self.reason);
        reason.is_some()
    }

    fn create_file(&mut self, census: Census, totals: &RunTotals, writer: &mut Writer) -> Phase {
        let source = &writer.catalog.segments[&self.segment];
        let mut length = SortedHeader::length_for(census.footer, census.payload_bytes.into());
        if length == writer.settings.segment_bytes.0 {
            length += UNIT as u64;
        }
        // The runs do not show the checkpoints and the other rows that are kept.
        if !self.is_worth(totals, length, writer) {
            return Phase::Declined;
        }
        self.measured.length = length.saturating_sub(census.surplus_bytes());
        let next = writer.catalog.segments.range(self.segment + 1..).next();
        let (_, next) = next.expect("the open segment follows a sealed one");
        let header = SortedHeader {
            incarnation: writer.settings.incarnation,
            segment: self.segment,
            first: source.first,
            last: Sequence(next.first.0 - 1).max(source.first),
            generation: source.sorted.map_or(1, |it| it.generation + 1),
            file: writer.files.new_file(),
            origin: source.sorted.map_or(source.file, |it| it.origin),
            length: length as u32,
            footer: census.footer,
        };
        let decoded = SortedHeader::read(&header.encode(&writer.pool));
        assert_eq!(decoded, Some(header), "recovery must accept the header");
        let create = Operation::Create(header.file, ByteCount(length));
        self.queued.push_back(create);
        self.page = 0;
        let settings = &writer.settings;
        let with_output = census.memory_bytes(true, settings);
        let fits = with_output <= settings.cache_bytes.0 / KEPT_OUTPUT_SHARE;
        self.output = (fits && writer.cache.has_part_of(self.segment)).then(SortedBlocks::default);
        self.copy_bytes = census.memory_bytes(false, settings);
        self.output_bytes = with_output - self.copy_bytes;
        Phase::Placing(Box::new(Layout::new(census, settings)), header)
    }

    /// Takes a range of the source from the tail cache, or else reads it.
    fn read_payloads(&mut self, range: Range<u32>, writer: &Writer) -> Next {
        let source = &writer.catalog.segments[&self.segment];
        let start = SegmentPosition {
            segment: self.segment,
            at: range.start,
        };
        if source.sorted.is_some() || !writer.cache.has_all_from(start) {
            return Next::Perform(Operation::Read(source.file, range));
        }
        let mut block = writer.pool.take(ByteCount(range.len() as u64));
        writer.cache.copy_to(start, block.spare());
        block.advance(range.len());
        self.input = Some((range.start, block.freeze()));
        Next::Turn
    }

    /// Copies the next payloads in `source`. Returns whether it has more.
    fn copy(&mut self, at: u32, source: &[u8], writer: &Writer) -> bool {
        let Phase::Copying(payloads, header) = &mut self.phase else {
            return false;
        };
        let is_done = match payloads.copy(at, source, &writer.pool) {
            Ok(is_done) => is_done,
            Err(mismatch) => {
                self.page = self.footer.run_pages();
                self.phase = Phase::Identifying(mismatch);
                return false;
            }
        };
        let (file, step_bytes) = (header.file, payloads.step_bytes());
        for (at, block) in payloads.take_chunks() {
            for start in (0..block.filled()).step_by(step_bytes) {
                let bytes = block.share(start..block.filled().min(start + step_bytes));
                let at = Position(u64::from(at) + start as u64);
                self.queued.push_back(Operation::Write(file, at, bytes));
            }
            self.keep(at, block);
        }
        !is_done
    }

    /// Keeps a block of the sorted file for the cache, if that is wanted.
    fn keep(&mut self, at: u32, block: Block) {
        let segment = self.segment;
        if let Some(output) = &mut self.output {
            output.add(SegmentPosition { segment, at }, block);
        }
    }
}
