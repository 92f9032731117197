//! The bytes that retained entries and stream states need, for one segment and for all of them.

use crate::format::group::{ROW_BYTES, UNIT};
use crate::format::pages::{ROWS_PER_PAGE, RUNS_PER_PAGE};
use crate::format::sorted::SortedHeader;

use super::parts::Change;

/// The bytes that a run, and a row that is not packed, take in the two footers of a sorted file.
const INDEXED_ROW_BYTES: u64 = 2 * UNIT as u64 / ROWS_PER_PAGE as u64;
const INDEXED_RUN_BYTES: u64 = 2 * UNIT as u64 / RUNS_PER_PAGE as u64;

/// The retained entries of one or more segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Live {
    /// The sum of `Segment::live_bytes`.
    pub bytes: u64,
    pub rows: u64,
    pub parts: u64,
}

/// Sums over all segments. The catalog updates them with each change, so no query needs a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub live: Live,
    /// The bytes that the retained entries' rows take, by `indexed_row_bytes` of their segments.
    pub row_bytes: u64,
    /// The sum of `Stream::state_bytes`.
    pub state_bytes: u64,
    /// The number and the length of the sorted files.
    pub sorted_files: u64,
    pub sorted_bytes: u64,
}

impl Live {
    pub fn apply(&mut self, change: Change) {
        self.bytes = self.bytes.saturating_add_signed(change.bytes);
        self.rows = self.rows.saturating_add_signed(change.rows);
        self.parts = self.parts.saturating_add_signed(change.parts.into());
    }

    pub fn payload_bytes(self) -> u64 {
        let rows = self.rows.saturating_mul(ROW_BYTES as u64);
        self.bytes.saturating_sub(rows)
    }

    /// Returns the bytes of the payloads and of their index, if a row takes `row_bytes`.
    pub fn needed_bytes(self, row_bytes: u64) -> u64 {
        let index_bytes = self.index_bytes(self.rows.saturating_mul(row_bytes));
        self.payload_bytes().saturating_add(index_bytes)
    }

    fn index_bytes(self, all_rows_bytes: u64) -> u64 {
        all_rows_bytes.saturating_add(self.parts * INDEXED_RUN_BYTES)
    }
}

impl Totals {
    /// Returns the bytes that the retained entries take in footers.
    pub fn index_bytes(self) -> u64 {
        self.live.index_bytes(self.row_bytes)
    }

    /// Returns the bytes of the retained payloads and of their index.
    pub fn needed_bytes(self) -> u64 {
        self.live.payload_bytes().saturating_add(self.index_bytes())
    }

    /// Counts a file that has just been put into service, with its header if it is sorted.
    pub fn add_file(&mut self, sorted: Option<SortedHeader>, live_rows: u64) {
        let row_bytes = live_rows.saturating_mul(indexed_row_bytes(&sorted));
        self.row_bytes = self.row_bytes.saturating_add(row_bytes);
        if let Some(header) = sorted {
            self.sorted_files += 1;
            self.sorted_bytes += u64::from(header.length);
        }
    }

    pub fn remove_file(&mut self, sorted: Option<SortedHeader>, live_rows: u64) {
        let row_bytes = live_rows.saturating_mul(indexed_row_bytes(&sorted));
        self.row_bytes = self.row_bytes.saturating_sub(row_bytes);
        if let Some(header) = sorted {
            self.sorted_files = self.sorted_files.saturating_sub(1);
            self.sorted_bytes = self.sorted_bytes.saturating_sub(header.length.into());
        }
    }
}

/// Returns the mean bytes that both copies of a row take in a segment's file, which has this header
/// if it is sorted.
#[inline]
pub fn indexed_row_bytes(sorted: &Option<SortedHeader>) -> u64 {
    match sorted {
        Some(SortedHeader { footer, .. }) if footer.is_packed() => {
            let bytes = 2 * UNIT as u64 * u64::from(footer.packed_pages);
            // The unused end of a file's only page does not belong to its few rows.
            bytes.div_ceil(footer.rows.into()).min(INDEXED_ROW_BYTES)
        }
        _ => INDEXED_ROW_BYTES,
    }
}

/// Returns the bytes that a checkpoint with a payload of `length` bytes needs on disk.
pub fn state_bytes_of(length: u32) -> u32 {
    length.saturating_add(INDEXED_ROW_BYTES as u32)
}
