//! The first bytes of payloads, for `Journal::peek_prefix`.
//!
//! A prefix costs one small read however large its entry is. It is not verified, because the
//! checksum covers the whole payload.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use crate::entry::{Index, StreamId};
use crate::format::group::Row;
use crate::index::cache::ReadView;
use crate::index::catalog::{Catalog, pin, unpin};
use thalweg_base::limits::{PEEKED_PREFIX_BYTES, PEEKED_PREFIXES_MAX};
use thalweg_runtime::{DiskError, DiskOutput, FileId};

use super::plan::LocatedRow;
use super::ranges::{block_of, file_of, units_of};

/// The checksum tells an entry from one that has replaced it.
type Key = (StreamId, Index, u32);

/// The prefixes that were last read from disk.
#[derive(Debug, Default)]
pub struct Prefixes {
    bytes: HashMap<Key, Bytes>,
    /// The keys of `bytes`, oldest first.
    order: VecDeque<Key>,
}

/// A disk read of one prefix.
#[derive(Clone, Copy, Debug)]
pub struct PrefixRead {
    key: Key,
    segment: u32,
    pub file: FileId,
    /// The aligned bytes to read, and the prefix's position and length in the file.
    units: (u32, u32),
    at: u32,
    length: u32,
}

impl PrefixRead {
    pub fn units(&self) -> Range<u32> {
        self.units.0..self.units.1
    }
}

impl Prefixes {
    /// Returns an entry's prefix if it is in memory.
    pub fn get(&self, view: &ReadView<'_>, entry: &LocatedRow) -> Option<Bytes> {
        let length = length_of(&entry.row);
        if let Some(bytes) = view.cache.get(entry.start(), length) {
            return Some(bytes);
        }
        if !entry.is_sorted && entry.start() >= view.horizon {
            let open = view.open.get((entry.at - view.horizon.at) as usize..)?;
            return open.get(..length as usize).map(Bytes::copy_from_slice);
        }
        self.bytes.get(&key_of(&entry.row)).cloned()
    }

    /// Returns the read of an entry's prefix, unless there is nothing to read. `on_read` must
    /// follow it.
    pub fn begin_read(&self, view: &mut ReadView<'_>, mut entry: LocatedRow) -> Option<PrefixRead> {
        let is_written = entry.is_sorted || entry.start() < view.horizon;
        if !is_written || self.get(view, &entry).is_some() {
            return None;
        }
        entry.row.length = length_of(&entry.row);
        let units = units_of(&entry);
        let read = PrefixRead {
            key: key_of(&entry.row),
            segment: entry.segment,
            file: file_of(view.catalog, entry.segment),
            units: (units.start, units.end),
            at: entry.at,
            length: entry.row.length,
        };
        pin(view.catalog, entry.segment);
        Some(read)
    }

    /// Keeps a prefix that was read. After an error, the next peek reads it again.
    pub fn on_read(
        &mut self,
        catalog: &mut Catalog,
        read: PrefixRead,
        result: Result<DiskOutput, DiskError>,
    ) {
        unpin(catalog, read.segment);
        let block = block_of(result, read.file, read.units.0).unwrap_or_default();
        let start = (read.at - read.units.0) as usize;
        if let Some(prefix) = block.get(start..start + read.length as usize) {
            self.insert(read.key, prefix);
        }
    }

    /// Copies `prefix`, because a view would keep its whole block in memory.
    fn insert(&mut self, key: Key, prefix: &[u8]) {
        if (self.bytes.insert(key, Bytes::copy_from_slice(prefix))).is_none() {
            self.order.push_back(key);
        }
        if self.order.len() > PEEKED_PREFIXES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes.remove(&oldest);
        }
    }
}

fn key_of(row: &Row) -> Key {
    (row.stream, row.first, row.body_sum)
}

fn length_of(row: &Row) -> u32 {
    row.length.min(PEEKED_PREFIX_BYTES)
}
