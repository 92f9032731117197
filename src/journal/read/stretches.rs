//! Stretches: adjacent entries of a sorted file that a read handles as one.
//!
//! A sorted file holds a stream's payloads in order, without gaps. Slicing, counting and sending
//! each small entry alone costs several times as much as verifying it. So the planner merges their
//! rows into one, and keeps only what it needs to verify each entry.

use bytes::Bytes;

use crate::entry::{EntryHead, Index, Slice};
use crate::format::group::Row;
use crate::format::packed::{AdjacentRow, Summary};
use thalweg_runtime::checksums::{Checksummed, count_intact};

/// Adjacent payloads of a sorted file are read directly if they have this many bytes. Shorter
/// stretches mean very many streams, whose readers can share a window.
pub const DIRECT_STRETCH_BYTES_MIN: u32 = 8 << 10;

/// A stretch is verified in one turn, so it takes only a part of the turn's checksum budget.
const STRETCH_BYTES_MAX: u32 = 256 << 10;

/// This many entries of a stretch count as one against the `entries_max` of its read.
pub const ENTRIES_PER_SLICE: usize = 16;

/// The number of a stretch among those of its read.
#[derive(Clone, Copy, Debug)]
pub struct StretchId(u16);

/// What remains of the row of an entry in a stretch.
#[derive(Clone, Copy, Debug)]
struct MergedRow {
    /// The head and the body of the payload.
    pieces: [Checksummed; 2],
    /// The number of indexes that the entry covers.
    count: u32,
}

/// What a read has left for its last stretch.
#[derive(Clone, Copy, Debug)]
pub struct StretchLimits {
    /// The `Stretches::weight` at which the read ends.
    pub weight: usize,
    pub bytes: u64,
    pub end: Index,
}

/// The merged rows of all stretches of one read.
#[derive(Debug, Default)]
pub struct Stretches {
    rows: Vec<MergedRow>,
    /// The place in `rows` at which each stretch begins.
    starts: Vec<usize>,
}

impl MergedRow {
    #[inline]
    fn of(row: &Row) -> Self {
        let adjacent = AdjacentRow {
            length: row.length,
            count: row.count,
            head_sum: row.head_sum,
            body_sum: row.body_sum,
        };
        Self::with_head(row.head_length.into(), adjacent)
    }

    #[inline(always)]
    fn with_head(head_length: u32, row: AdjacentRow) -> Self {
        let head = Checksummed {
            length: head_length,
            crc: row.head_sum,
        };
        let body = Checksummed {
            length: row.length - head_length,
            crc: row.body_sum,
        };
        Self {
            pieces: [head, body],
            count: row.count,
        }
    }
}

impl Stretches {
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Returns what the merged rows count against `ReadRequest::entries_max`.
    #[inline]
    pub fn weight(&self) -> usize {
        self.rows.len() / ENTRIES_PER_SLICE
    }

    /// Merges `next` into `last`, the read's newest row, whose payload it must follow directly.
    /// `id` is the stretch of `last`, if it has one. Returns false if a limit forbids that.
    #[inline]
    pub fn merge(&mut self, last: &mut Row, id: &mut Option<StretchId>, next: &Row) -> bool {
        let length = last.length.saturating_add(next.length);
        let count = last.count.checked_add(next.count);
        let Some(count) = count.filter(|_| length <= STRETCH_BYTES_MAX) else {
            return false;
        };
        if id.is_none() {
            let Ok(number) = u16::try_from(self.starts.len()) else {
                return false;
            };
            *id = Some(StretchId(number));
            self.starts.push(self.rows.len());
            self.rows.push(MergedRow::of(last));
        }
        self.rows.push(MergedRow::of(next));
        (last.length, last.count) = (length, count);
        true
    }

    /// Merges the rows that follow `last`, the read's newest stretch, as long as their summaries
    /// suffice and the limits allow. Returns their number.
    pub fn extend(&mut self, last: &mut Row, next: &[Summary], limits: StretchLimits) -> usize {
        let before = self.rows.len();
        let head_length = self.rows[before - 1].pieces[0].length;
        let rows_left = (limits.weight.saturating_mul(ENTRIES_PER_SLICE)).saturating_sub(before);
        let bytes_max = limits.bytes.min((STRETCH_BYTES_MAX - last.length).into()) as u32;
        let indexes_left = limits.end.0.saturating_sub(last.end().0);
        let count_max = indexes_left.clamp(0, (u32::MAX - last.count).into()) as u32;
        let next = &next[..next.len().min(rows_left)];
        self.rows.reserve(next.len());
        let (mut bytes, mut count) = (0, 0);
        for row in next.iter().map_while(AdjacentRow::of) {
            let is_payload = row.length >= head_length.max(1);
            if !is_payload || bytes + row.length > bytes_max || count + row.count > count_max {
                break;
            }
            bytes += row.length;
            count += row.count;
            self.rows.push(MergedRow::with_head(head_length, row));
        }
        last.length += bytes;
        last.count += count;
        self.rows.len() - before
    }

    /// Returns the entries of a stretch that precede its first damaged one, which may be none.
    pub fn verified_part(&self, id: StretchId, mut head: EntryHead, mut payload: Bytes) -> Slice {
        let number = usize::from(id.0);
        let end = self.starts.get(number + 1).copied();
        let rows = &self.rows[self.starts[number]..end.unwrap_or(self.rows.len())];
        let intact = count_intact(&payload, rows.iter().map(|row| row.pieces));
        for row in &rows[intact..] {
            head.count -= row.count;
            head.length -= row.pieces[0].length + row.pieces[1].length;
        }
        payload.truncate(head.length as usize);
        Slice { head, payload }
    }
}
