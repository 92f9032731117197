//! The open write group, and the progress of sealed groups toward durability.
//!
//! A chunk of memory mirrors a region of the segment. Groups fill it front to back, so a group's
//! disk write, its cache entry and every slice that a reader takes share that memory.

use std::collections::VecDeque;

use crate::entry::Sequence;
use crate::format::group::{HEADER_BYTES, Header, ROW_BYTES, Row, group_bytes};
use crate::index::catalog::Tail;
use thalweg_base::limits::GROUP_BYTES_MAX;
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::{Block, BlockPool, FileId, Ticket};

use super::sealed::{Progress, SealedGroup};
use super::unflushed::Unflushed;

/// The first location in which the next row fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    ThisGroup,
    NextGroup,
    NextChunk,
    NextSegment,
}

struct Chunk {
    block: Block,
    /// The segment position of the block's first byte.
    start: u32,
    /// The usable length of the block, which is less than its size at the end of a segment.
    limit: usize,
}

/// Parameters that are fixed while a journal is open.
#[derive(Clone, Copy, Debug)]
pub struct AppenderConfig {
    pub segment_bytes: usize,
    pub chunk_bytes: usize,
    pub incarnation: u64,
    pub session: u32,
}

/// A journal's append path.
pub struct Appender {
    config: AppenderConfig,
    pool: BlockPool,
    /// The format version of newly sealed groups.
    pub version: u16,
    /// Whether relaxed groups are flushed with their write, like all others.
    pub flushes_every_group: bool,
    /// The position and sequence of the open group.
    tail: Tail,
    chunk: Option<Chunk>,
    /// Bytes of header and payloads in the open group; 0 before its first row.
    filled: usize,
    /// The open group's rows as they will be written.
    table: Vec<u8>,
    rows: u32,
    /// The shortest `Entry::flush_within` among the open group's rows.
    flush_within: Option<Span>,
    /// Sealed groups that are queued or being written, in order.
    pub groups: VecDeque<SealedGroup>,
    /// Groups that are written but not yet flushed.
    pub unflushed: Unflushed,
    pub flushed: Sequence,
    pub written: Sequence,
    /// Staged bytes whose write has not completed.
    pub unwritten_bytes: u64,
}

impl Appender {
    pub fn new(config: AppenderConfig, version: u16, pool: BlockPool, tail: Tail) -> Self {
        let durable = Sequence(tail.sequence.0 - 1);
        Self {
            config,
            pool,
            version,
            flushes_every_group: false,
            tail,
            chunk: None,
            filled: 0,
            table: Vec::new(),
            rows: 0,
            flush_within: None,
            groups: VecDeque::new(),
            unflushed: Unflushed::default(),
            flushed: durable,
            written: durable,
            unwritten_bytes: 0,
        }
    }

    pub fn tail(&self) -> Tail {
        self.tail
    }

    /// Returns whether the open group has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Returns where a payload of `length` bytes fits, keeping `reserve` bytes free at the
    /// segment's end.
    pub fn fit(&self, length: usize, reserve: usize) -> Fit {
        let alone = group_bytes(length, 1);
        let end = self.config.segment_bytes.saturating_sub(reserve);
        let start = self.tail.at as usize;
        let here = if self.rows == 0 {
            alone
        } else {
            group_bytes(self.filled - HEADER_BYTES + length, self.rows as usize + 1)
        };
        let small = self.rows == 0 || here <= GROUP_BYTES_MAX.as_usize();
        if small && start + here <= end && here <= self.chunk_left() {
            return Fit::ThisGroup;
        }
        let used = if self.rows == 0 { 0 } else { self.open_bytes() };
        if start + used + alone > end {
            return Fit::NextSegment;
        }
        if self.chunk_left().saturating_sub(used) >= alone {
            return Fit::NextGroup;
        }
        Fit::NextChunk
    }

    /// Returns whether background work (cleaning, checkpoints) may stage more rows: always while at
    /// most `waiting` bytes are unwritten, otherwise once per write group, so that space is freed
    /// under any load. `last` is the group it last staged in.
    pub fn admits_background(&self, waiting: u64, last: Sequence) -> bool {
        self.unwritten_bytes <= waiting || self.tail.sequence > last
    }

    /// Returns whether an empty group still fits in the segment.
    pub fn has_unit(&self) -> bool {
        self.tail.at as usize + group_bytes(0, 0) <= self.config.segment_bytes
    }

    fn chunk_left(&self) -> usize {
        self.chunk
            .as_ref()
            .map_or(0, |chunk| chunk.limit - chunk.block.filled())
    }

    /// Returns the open group up to the end of its last payload.
    pub fn open_payloads(&mut self) -> &[u8] {
        let chunk = self.chunk.as_mut();
        chunk.map_or(&[], |chunk| &chunk.block.spare()[..self.filled])
    }

    /// Returns a copy of the open group's rows after the first `skipped`, followed by their
    /// payloads, and the number of these rows.
    pub fn copy_open_rows(&mut self, skipped: usize) -> (Vec<u8>, usize) {
        let mut copy = self.table[skipped * ROW_BYTES..].to_vec();
        let rows = copy.chunks(ROW_BYTES).filter_map(Row::read);
        let length: usize = rows.map(|row| row.length as usize).sum();
        let payloads = self.open_payloads();
        copy.extend_from_slice(&payloads[payloads.len() - length..]);
        (copy, self.rows as usize - skipped)
    }

    /// Returns the shortest `Entry::flush_within` among the open group's rows.
    pub fn flush_within(&self) -> Option<Span> {
        self.flush_within
    }

    /// Deducts the time for which the open group has lingered from the time until its flush.
    pub fn flush_sooner(&mut self, lingered: Span) {
        if let Some(within) = &mut self.flush_within {
            within.0 = within.0.saturating_sub(lingered.0);
        }
    }

    /// Returns the length that the open group would have if it were sealed now.
    pub fn open_bytes(&self) -> usize {
        group_bytes(
            self.filled.max(HEADER_BYTES) - HEADER_BYTES,
            self.rows as usize,
        )
    }

    /// Starts a new chunk at the open group, which must be empty. Returns the previous chunk's
    /// unused bytes.
    pub fn next_chunk(&mut self, length: usize) -> usize {
        assert_eq!(self.rows, 0, "a group cannot change its chunk");
        let left = self.config.segment_bytes - self.tail.at as usize;
        let wanted = group_bytes(length, 1).max(self.config.chunk_bytes);
        let block = self.pool.take(ByteCount(wanted as u64));
        let limit = wanted.min(left);
        let chunk = Chunk {
            block,
            start: self.tail.at,
            limit,
        };
        let unused = self.end_chunk();
        self.chunk = Some(chunk);
        unused
    }

    fn end_chunk(&mut self) -> usize {
        let chunk = self.chunk.take();
        chunk.map_or(0, |chunk| chunk.block.capacity() - chunk.block.filled())
    }

    /// Moves to the start of a new segment; the open group must be empty. Returns the last chunk's
    /// unused bytes.
    pub fn next_segment(&mut self, segment: u32, file: FileId) -> usize {
        assert_eq!(self.rows, 0, "a group cannot change its segment");
        (self.tail.segment, self.tail.file, self.tail.at) = (segment, file, 0);
        self.end_chunk()
    }

    /// Copies a payload into the open group, where it must fit, and returns its position in the
    /// segment.
    pub fn put(&mut self, row: &Row, head: &[u8], body: &[u8], flush_within: Option<Span>) -> u32 {
        self.flush_within = match (self.flush_within, flush_within) {
            (Some(open), Some(new)) => Some(open.min(new)),
            (_, new) if self.rows == 0 => new,
            (_, _) => None,
        };
        let length = head.len() + body.len();
        assert_eq!(
            length, row.length as usize,
            "a row must state its payload's length"
        );
        let filled = self.filled.max(HEADER_BYTES);
        let chunk = self.chunk.as_mut().expect("a chunk was allocated");
        let spare = chunk.block.spare();
        spare[filled..filled + head.len()].copy_from_slice(head);
        spare[filled + head.len()..filled + length].copy_from_slice(body);
        self.filled = filled + length;
        let row_at = self.table.len();
        self.table.resize(row_at + ROW_BYTES, 0);
        row.write(&mut self.table[row_at..]);
        self.rows += 1;
        self.unwritten_bytes += (length + ROW_BYTES) as u64;
        self.tail.at + filled as u32
    }

    /// Seals the open group, even if it is empty, and opens the next.
    pub fn seal(&mut self) -> &SealedGroup {
        if self.chunk_left() == 0 {
            self.next_chunk(0);
        }
        let length = self.open_bytes();
        let filled = self.filled.max(HEADER_BYTES);
        let chunk = self.chunk.as_mut().expect("a chunk was allocated");
        assert_eq!(
            chunk.start as usize + chunk.block.filled(),
            self.tail.at as usize,
            "the chunk must mirror the segment"
        );
        let group = &mut chunk.block.spare()[..length];
        group[filled..filled + self.table.len()].copy_from_slice(&self.table);
        group[filled + self.table.len()..].fill(0);
        let header = Header {
            version: self.version,
            incarnation: self.config.incarnation,
            sequence: self.tail.sequence,
            flushed: self.flushed,
            segment: self.tail.segment,
            at: self.tail.at,
            session: self.config.session,
            length: length as u32,
            table_at: filled as u32,
            rows: self.rows,
            previous: self.tail.previous_sum,
        };
        self.tail.previous_sum = header.seal(group);
        let start = chunk.block.filled();
        chunk.block.advance(length);
        let bytes = chunk.block.share(start..start + length);
        if chunk.block.filled() >= chunk.limit {
            self.chunk = None;
        }
        self.groups.push_back(SealedGroup {
            sequence: self.tail.sequence,
            file: self.tail.file,
            segment: self.tail.segment,
            at: self.tail.at,
            bytes,
            flush_within: self
                .flush_within
                .take()
                .filter(|_| !self.flushes_every_group),
            flush_by: Ticks(0),
            progress: Progress::Queued,
        });
        self.tail.at += length as u32;
        self.tail.sequence.0 += 1;
        self.filled = 0;
        self.rows = 0;
        self.table.clear();
        self.groups.back().expect("just pushed")
    }

    /// Returns the oldest segment with unflushed groups.
    pub fn unflushed_from(&self) -> Option<u32> {
        let queued = self.groups.front().map(|group| group.segment);
        self.unflushed.first_segment().or(queued)
    }

    /// Returns the number of submitted groups not yet acknowledged. Relaxed groups count until
    /// written, others until flushed.
    pub fn in_flight(&self) -> usize {
        let is_in_flight = |group: &&SealedGroup| match group.progress {
            Progress::Queued | Progress::Flushed => false,
            Progress::Writing { .. } => true,
            Progress::Written => !group.is_relaxed(),
        };
        self.groups.iter().filter(is_in_flight).count() + self.unflushed.strict()
    }

    /// Marks the oldest queued group as being written, and returns it and whether to write it
    /// durably. `durable` allows durable (O_DSYNC) writes.
    pub fn start_write(&mut self, now: Ticks, durable: bool) -> Option<(&SealedGroup, bool)> {
        // After a group that needs a flush, a durable write would have to wait for that flush
        // anyway, so both share it.
        let flush_ahead =
            !self.unflushed.is_empty() || self.groups.iter().any(SealedGroup::needs_flush);
        let queued = |group: &&mut SealedGroup| group.progress == Progress::Queued;
        let group = self.groups.iter_mut().find(queued)?;
        let durable = durable && !flush_ahead && !group.is_relaxed();
        group.progress = Progress::Writing { durable };
        group.flush_by = now + group.flush_within.unwrap_or(Span(0));
        Some((group, durable))
    }

    /// Returns the length of the group to write next: the oldest queued one, or the open one.
    pub fn next_write_bytes(&self) -> usize {
        let queued = self
            .groups
            .iter()
            .find(|it| it.progress == Progress::Queued);
        queued.map_or_else(|| self.open_bytes(), |it| it.bytes.len())
    }

    pub fn has_queued(&self) -> bool {
        let queued = |group: &SealedGroup| group.progress == Progress::Queued;
        self.groups.iter().any(queued)
    }

    /// Records that a group's write completed in full.
    pub fn wrote(&mut self, sequence: Sequence) {
        let group = self
            .groups
            .iter_mut()
            .find(|group| group.sequence == sequence)
            .expect("only a known group is written");
        group.progress = match group.progress {
            Progress::Writing { durable: false } => Progress::Written,
            Progress::Writing { durable: true } => Progress::Flushed,
            other => panic!("{sequence:?} was not being written: {other:?}"),
        };
        let bytes = self
            .groups
            .iter()
            .filter(|group| matches!(group.progress, Progress::Queued | Progress::Writing { .. }));
        self.unwritten_bytes = bytes.map(|group| group.bytes.len() as u64).sum::<u64>()
            + (self.filled + self.table.len()) as u64;
        self.settle();
    }

    /// Records that a flush completed, so the groups that it covered are durable.
    pub fn flushed_by(&mut self, ticket: Ticket) {
        self.unflushed.flushed_by(ticket);
        self.settle();
    }

    fn settle(&mut self) {
        while let Some(last) = self.unflushed.pop_flushed() {
            assert!(self.flushed < last, "flushed fell: {:?}", self.flushed);
            self.flushed = last;
        }
        while let Some(group) = self
            .groups
            .pop_front_if(|group| matches!(group.progress, Progress::Written | Progress::Flushed))
        {
            let before = self.unflushed.last().unwrap_or(self.flushed);
            assert_eq!(group.sequence.0, before.0 + 1, "groups settle in order");
            if group.progress == Progress::Written {
                self.unflushed.push(&group);
                continue;
            }
            assert!(
                self.unflushed.is_empty(),
                "{:?} is durable before what it follows",
                group.sequence
            );
            self.flushed = group.sequence;
        }
        let written = self.unflushed.last().unwrap_or(self.flushed);
        assert!(
            self.written <= written,
            "written fell: {:?} -> {written:?}",
            self.written
        );
        self.written = written;
    }
}
