//! The group being filled, the groups on their way to the device, and how far each has come.
//!
//! A chunk of memory mirrors a region of the segment. Groups fill it front to back, so that a
//! group's write, its copy in the cache and every slice that a reader takes are views of it.

use std::collections::VecDeque;

use crate::base::limits::GROUP_BYTES_MAX;
use crate::base::{ByteCount, Span, Ticks};
use crate::journal::entry::Sequence;
use crate::journal::format::group::{HEADER_BYTES, Header, ROW_BYTES, Row, group_bytes};
use crate::journal::index::book::Tail;
use crate::runtime::{Block, BlockPool, FileId, Ticket};

use super::sealed::{Progress, SealedGroup};
use super::unflushed::Unflushed;

/// Where the next row would go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    ThisGroup,
    NextGroup,
    NextChunk,
    NextSegment,
}

struct Chunk {
    block: Block,
    /// The place in the segment of the block's first byte.
    start: u32,
    /// How much of the block may be used: the segment may end earlier.
    limit: usize,
}

/// What stays the same while a journal is open.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub segment_bytes: usize,
    pub chunk_bytes: usize,
    pub incarnation: u64,
    pub session: u32,
}

/// A journal's append path.
pub struct Appender {
    shape: Shape,
    pool: BlockPool,
    /// Of the groups that are sealed from now on.
    pub version: u16,
    /// Relaxed groups are flushed with their write, like all others.
    pub flushes_every_group: bool,
    /// Where the open group begins, and its number.
    tail: Tail,
    chunk: Option<Chunk>,
    /// Bytes of header and payloads in the open group; 0 before its first row.
    filled: usize,
    /// The open group's rows as they will be written.
    table: Vec<u8>,
    rows: u32,
    /// As in `Entry`, of the most urgent row of the open group.
    flush_within: Option<Span>,
    /// Sealed groups on their way to the device, in order.
    pub groups: VecDeque<SealedGroup>,
    /// Those before, written and not flushed.
    pub unflushed: Unflushed,
    pub flushed: Sequence,
    pub written: Sequence,
    /// Bytes staged whose write has not ended.
    pub unwritten_bytes: u64,
}

impl Appender {
    pub fn new(shape: Shape, version: u16, pool: BlockPool, tail: Tail) -> Self {
        let durable = Sequence(tail.sequence.0 - 1);
        Self {
            shape,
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

    /// True if the open group has no row.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Where a payload of `length` bytes would go, with `reserve` bytes left free at the end of
    /// the segment.
    pub fn room(&self, length: usize, reserve: usize) -> Room {
        let alone = group_bytes(length, 1);
        let end = self.shape.segment_bytes.saturating_sub(reserve);
        let start = self.tail.at as usize;
        let here = if self.rows == 0 {
            alone
        } else {
            group_bytes(self.filled - HEADER_BYTES + length, self.rows as usize + 1)
        };
        let small = self.rows == 0 || here <= GROUP_BYTES_MAX.as_usize();
        if small && start + here <= end && here <= self.chunk_left() {
            return Room::ThisGroup;
        }
        let used = if self.rows == 0 { 0 } else { self.open_bytes() };
        if start + used + alone > end {
            return Room::NextSegment;
        }
        if self.chunk_left().saturating_sub(used) >= alone {
            return Room::NextGroup;
        }
        Room::NextChunk
    }

    /// True if background work (cleaning, checkpoints) may stage a slice of rows: at once while at
    /// most `waiting` bytes wait for the device, else once per write group. `last` is the group of
    /// its last slice. So space is freed under any load.
    pub fn spares_a_slice(&self, waiting: u64, last: Sequence) -> bool {
        self.unwritten_bytes <= waiting || self.tail.sequence > last
    }

    /// True if the segment has room for an empty group.
    pub fn has_unit(&self) -> bool {
        self.tail.at as usize + group_bytes(0, 0) <= self.shape.segment_bytes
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

    /// As in `Entry`, of the most urgent row of the open group.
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

    /// Takes memory for the region that begins at the open group's place. That group is empty.
    /// Returns how many bytes of the chunk before it stay unused.
    pub fn next_chunk(&mut self, length: usize) -> usize {
        assert_eq!(self.rows, 0, "a group can not change its chunk");
        let left = self.shape.segment_bytes - self.tail.at as usize;
        let wanted = group_bytes(length, 1).max(self.shape.chunk_bytes);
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

    /// Goes on at the start of another segment. The open group is empty. Returns how many bytes of
    /// the last chunk stay unused.
    pub fn next_segment(&mut self, segment: u32, file: FileId) -> usize {
        assert_eq!(self.rows, 0, "a group can not change its segment");
        (self.tail.segment, self.tail.file, self.tail.at) = (segment, file, 0);
        self.end_chunk()
    }

    /// Copies a payload into the open group, which has room for it; returns its place in the
    /// segment. `flush_within`: as in `Entry`.
    pub fn put(&mut self, row: &Row, head: &[u8], body: &[u8], flush_within: Option<Span>) -> u32 {
        self.flush_within = match (self.flush_within, flush_within) {
            (Some(open), Some(own)) => Some(open.min(own)),
            (_, own) if self.rows == 0 => own,
            (_, _) => None,
        };
        let length = head.len() + body.len();
        assert_eq!(
            length, row.length as usize,
            "a row must tell its payload's length"
        );
        let filled = self.filled.max(HEADER_BYTES);
        let chunk = self.chunk.as_mut().expect("room was made");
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

    /// Ends the open group, even if it is empty, and begins the next.
    pub fn seal(&mut self) -> &SealedGroup {
        if self.chunk_left() == 0 {
            self.next_chunk(0);
        }
        let length = self.open_bytes();
        let filled = self.filled.max(HEADER_BYTES);
        let chunk = self.chunk.as_mut().expect("room was made");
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
            incarnation: self.shape.incarnation,
            sequence: self.tail.sequence,
            flushed: self.flushed,
            segment: self.tail.segment,
            at: self.tail.at,
            session: self.shape.session,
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

    /// The oldest segment with groups that are not flushed.
    pub fn unflushed_from(&self) -> Option<u32> {
        let queued = self.groups.front().map(|group| group.segment);
        self.unflushed.first_segment().or(queued)
    }

    /// The bytes of the largest sealed group on its way.
    pub fn largest_group(&self) -> usize {
        let sizes = self.groups.iter().map(|group| group.bytes.len());
        sizes.max().unwrap_or(0)
    }

    /// Groups that were handed to the device and are not acknowledged yet: relaxed ones until they
    /// are written, others until they are flushed.
    pub fn in_flight(&self) -> usize {
        let under_way = |group: &&SealedGroup| match group.progress {
            Progress::Queued | Progress::Flushed => false,
            Progress::Writing { .. } => true,
            Progress::Written => !group.is_relaxed(),
        };
        self.groups.iter().filter(under_way).count() + self.unflushed.strict()
    }

    /// The oldest group that has not been handed to the device; it is from now on. `durable`: the
    /// device may make a write durable by itself. Returns whether this one is.
    pub fn begin_write(&mut self, now: Ticks, durable: bool) -> Option<(&SealedGroup, bool)> {
        // Behind a group that needs a flush a durable write would have to wait for that flush
        // nevertheless: so one flush is for both.
        let flush_ahead =
            !self.unflushed.is_empty() || self.groups.iter().any(SealedGroup::needs_flush);
        let queued = |group: &&mut SealedGroup| group.progress == Progress::Queued;
        let group = self.groups.iter_mut().find(queued)?;
        let durable = durable && !flush_ahead && !group.is_relaxed();
        group.progress = Progress::Writing { durable };
        group.flush_by = now + group.flush_within.unwrap_or(Span(0));
        Some((group, durable))
    }

    pub fn has_queued(&self) -> bool {
        let queued = |group: &SealedGroup| group.progress == Progress::Queued;
        self.groups.iter().any(queued)
    }

    /// A group's write ended, whole.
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

    /// A flush ended: the groups that it covered are durable.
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
