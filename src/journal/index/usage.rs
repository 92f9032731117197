//! The catalog's account of the disk: the lengths of its files, and what is needed of them.

use std::collections::BTreeSet;

use crate::entry::StreamId;
use thalweg_base::ByteCount;
use thalweg_runtime::{Directory, DiskError, FileId};

use super::catalog::{Catalog, Segment};
use super::totals::{Live, Totals, indexed_row_bytes, state_bytes_of};

impl Segment {
    /// Returns the segment's retained entries. A folded part contributes an estimate.
    pub fn live(&self) -> Live {
        Live {
            bytes: self.live_bytes,
            rows: self.live_rows,
            parts: self.parts.into(),
        }
    }

    /// Returns the bytes that `live` entries need in a file like the segment's, with their index.
    pub fn bytes_for(&self, live: Live) -> u64 {
        live.needed_bytes(indexed_row_bytes(&self.sorted))
    }

    pub fn needed_bytes(&self) -> u64 {
        self.bytes_for(self.live())
    }
}

impl Catalog {
    /// Computes the totals from all segments and streams. Recovery does not maintain them.
    pub fn count_totals(&self) -> Totals {
        let mut totals = Totals::default();
        for segment in self.segments.values() {
            totals.add_file(segment.sorted, segment.live_rows);
            totals.live.bytes = totals.live.bytes.saturating_add(segment.live_bytes);
            totals.live.rows = totals.live.rows.saturating_add(segment.live_rows);
            totals.live.parts += u64::from(segment.parts);
        }
        totals.state_bytes = self.streams.all().map(|it| u64::from(it.state_bytes)).sum();
        totals
    }

    /// Returns the length of all segments' files.
    pub fn file_bytes(&self, segment_bytes: ByteCount) -> u64 {
        let unsorted = self.segments.len() as u64 - self.totals.sorted_files;
        unsorted * segment_bytes.0 + self.totals.sorted_bytes
    }

    /// Records that a checkpoint of `stream` has a payload of `length` bytes.
    pub fn set_state_length(&mut self, stream: StreamId, length: u32) {
        if let Some(stream) = self.streams.get_mut(stream) {
            let bytes = state_bytes_of(length);
            self.totals.state_bytes -= u64::from(stream.state_bytes);
            self.totals.state_bytes += u64::from(bytes);
            stream.state_bytes = bytes;
        }
    }

    /// Returns the length of the quarantined files that no segment uses.
    pub fn quarantined_bytes(&self, directory: &mut dyn Directory) -> Result<u64, DiskError> {
        if self.quarantined.is_empty() {
            return Ok(0);
        }
        let used: BTreeSet<FileId> = self.segments.values().map(|it| it.file).collect();
        let mut files = directory.list()?;
        files.retain(|it| self.quarantined.contains_key(&it.file) && !used.contains(&it.file));
        Ok(files.iter().map(|it| it.length.0).sum())
    }
}
