//! Copying payloads to their positions in a sorted file, one step of the source at a time.
//!
//! The output is divided into chunks. A chunk is allocated for its first byte, and written when it
//! has all of them. `layout` chooses positions that keep the incomplete chunks within the buffer.

use std::ops::Range;

use crate::format::group::{UNIT, padded};
use crate::format::pages::RowRecord;
use crate::requests::Settings;
use thalweg_base::ByteCount;
use thalweg_base::crc::crc32c_append;
use thalweg_runtime::{Block, BlockPool};

/// One turn copies this many payloads, which takes about 0.1 ms.
const MOVES_PER_TURN: usize = 256;

/// The copy of one payload. A segment can have 600,000, so this is small.
#[derive(Clone, Copy, Debug)]
pub struct Move {
    /// The number of the row in the source's footer.
    row: u32,
    from: u32,
    /// The new position, counted from the first payload.
    to: u32,
    length: u32,
    /// The exclusive or of the checksums of head and body.
    sum: u32,
    head_length: u16,
    /// Whether the payload must be intact. A damaged entry that repair has replaced stays in its
    /// run, and must not prevent sorting.
    is_verified: bool,
}

/// A move of which the first bytes may be done.
#[derive(Debug)]
struct Progress {
    of: Move,
    done: u32,
    head_sum: u32,
    body_sum: u32,
}

/// A payload that does not match its checksums.
#[derive(Debug)]
pub struct Mismatch {
    /// The number of its row in the source's footer.
    pub row: u32,
}

#[derive(Debug)]
struct Chunk {
    block: Block,
    missing_bytes: usize,
}

/// The payloads that remain to be copied, and the output that is not written yet.
#[derive(Debug)]
pub struct Payloads {
    /// The moves, by the step in which they start.
    moves: Vec<Vec<Move>>,
    step: usize,
    /// The number of that step's moves that are done.
    moves_done: usize,
    step_bytes: u32,
    /// The move that continues in `step`.
    unfinished: Option<Progress>,
    /// The payloads' range in the sorted file.
    target: Range<u32>,
    /// Chunks have the size of the tail cache's, whose memory they borrow.
    chunk_bytes: usize,
    chunks: Vec<Option<Chunk>>,
    /// The chunks that have all their bytes, each with its position in the sorted file.
    complete: Vec<(u32, Block)>,
}

impl Move {
    pub fn new(row: u32, record: &RowRecord, to: u32, is_verified: bool) -> Self {
        Self {
            row,
            from: record.at,
            to,
            length: record.row.length,
            sum: record.row.head_sum ^ record.row.body_sum,
            head_length: record.row.head_length,
            is_verified,
        }
    }
}

impl Payloads {
    pub fn new(
        moves: Vec<Vec<Move>>,
        step_bytes: u32,
        target: Range<u32>,
        settings: &Settings,
    ) -> Self {
        let chunk_bytes = settings.chunk_bytes.as_usize();
        let chunks = (0..target.len().div_ceil(chunk_bytes)).map(|_| None);
        Self {
            moves,
            step: 0,
            moves_done: 0,
            step_bytes,
            unfinished: None,
            target,
            chunk_bytes,
            chunks: chunks.collect(),
            complete: Vec::new(),
        }
    }

    /// Returns the aligned range of the source that `copy` needs next, or `None` at the end.
    pub fn next_range(&mut self) -> Option<Range<u32>> {
        while let Some(moves) = self.moves.get(self.step) {
            let moves = moves.iter().chain(self.unfinished.iter().map(|it| &it.of));
            let ranges = moves.map(|it| it.from..it.from + it.length);
            if let Some(all) = ranges.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)) {
                let step_at = self.step as u32 * self.step_bytes;
                let start = all.start.max(step_at) / UNIT as u32 * UNIT as u32;
                let end = all.end.min(step_at + self.step_bytes);
                return Some(start..end.next_multiple_of(UNIT as u32));
            }
            self.step += 1;
        }
        assert!(self.unfinished.is_none(), "a payload exceeds the source");
        let incomplete = self.chunks.iter().flatten().count();
        assert_eq!(incomplete, 0, "chunks lack payloads");
        None
    }

    /// Copies the next payloads in `source`, which has the bytes of `next_range` and starts at
    /// `at`. Returns whether it has copied the last of them.
    pub fn copy(&mut self, at: u32, source: &[u8], pool: &BlockPool) -> Result<bool, Mismatch> {
        if let Some(progress) = self.unfinished.take_if(|_| self.moves_done == 0) {
            self.advance(progress, at, source, pool)?;
        }
        let count = self.moves[self.step].len();
        let end = count.min(self.moves_done + MOVES_PER_TURN);
        for number in self.moves_done..end {
            let progress = Progress {
                of: self.moves[self.step][number],
                done: 0,
                head_sum: 0,
                body_sum: 0,
            };
            self.advance(progress, at, source, pool)?;
        }
        self.moves_done = end;
        if end == count {
            self.moves[self.step] = Vec::new();
            (self.step, self.moves_done) = (self.step + 1, 0);
        }
        Ok(end == count)
    }

    /// Takes the chunks that are complete, each with its position in the sorted file.
    pub fn take_chunks(&mut self) -> Vec<(u32, Block)> {
        std::mem::take(&mut self.complete)
    }

    /// Returns the length of the longest read or write.
    pub fn step_bytes(&self) -> usize {
        self.step_bytes as usize
    }

    /// Copies what `source` has of one payload, and verifies the payload if that was its end.
    #[inline(always)]
    fn advance(
        &mut self,
        mut progress: Progress,
        at: u32,
        source: &[u8],
        pool: &BlockPool,
    ) -> Result<(), Mismatch> {
        let Progress { of, done, .. } = progress;
        let rest = &source[(of.from + done - at) as usize..];
        let bytes = &rest[..rest.len().min((of.length - done) as usize)];
        self.store((of.to + done) as usize, bytes, pool);
        progress.add(bytes);
        if progress.done < of.length {
            self.unfinished = Some(progress);
        } else if of.is_verified && progress.head_sum ^ progress.body_sum != of.sum {
            return Err(Mismatch { row: of.row });
        }
        Ok(())
    }

    fn store(&mut self, mut to: usize, mut bytes: &[u8], pool: &BlockPool) {
        while !bytes.is_empty() {
            let number = to / self.chunk_bytes;
            let start = number * self.chunk_bytes;
            let length = self.chunk_bytes.min(self.target.len() - start);
            let chunk = self.chunks[number].get_or_insert_with(|| Chunk {
                block: pool.take(ByteCount(self.chunk_bytes as u64)),
                missing_bytes: length,
            });
            let (here, rest) = bytes.split_at(bytes.len().min(start + length - to));
            chunk.block.spare()[to - start..][..here.len()].copy_from_slice(here);
            chunk.missing_bytes -= here.len();
            if let Some(chunk) = self.chunks[number].take_if(|it| it.missing_bytes == 0) {
                self.complete_chunk(chunk.block, start..start + length);
            }
            to += here.len();
            bytes = rest;
        }
    }

    fn complete_chunk(&mut self, mut block: Block, range: Range<usize>) {
        let length = padded(range.len());
        block.spare()[range.len()..length].fill(0);
        block.advance(length);
        (self.complete).push((self.target.start + range.start as u32, block));
    }
}

impl Progress {
    fn add(&mut self, bytes: &[u8]) {
        let head_left = u32::from(self.of.head_length).saturating_sub(self.done);
        let (head, body) = bytes.split_at(bytes.len().min(head_left as usize));
        self.head_sum = crc32c_append(self.head_sum, head);
        self.body_sum = crc32c_append(self.body_sum, body);
        self.done += bytes.len() as u32;
    }
}
