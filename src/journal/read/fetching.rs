//! Loading a read's payloads: from the tail cache, from shared windows, or directly from disk.

use bytes::Bytes;

use crate::damage::LostRange;
use crate::entry::Slice;
use crate::error::JournalError;
use crate::index::cache::ReadView;
use crate::index::catalog::{Catalog, pin, unpin};
use crate::requests::{CLEANING, FIRST_COPY, ReadDone, ReadToken, UNCACHED};
use thalweg_base::limits::READ_TRIES;
use thalweg_runtime::{DiskError, DiskOutput};

use super::plan::LocatedRow;
use super::ranges::{PendingRead, Range, Source, block_of, cover, cover_within, file_of};
use super::reads::{Purpose, Reads};
use super::windows::{Lookup, READ_COST_BYTES, WindowId};

/// The size from which an entry is worth a disk read of its own. A full batch of Java's has 16 KiB.
const DIRECT_BYTES_MIN: u32 = 12 << 10;

impl Reads {
    /// Serves the rows from memory if all are cached. Otherwise queues disk reads and returns
    /// `None`.
    pub(super) fn fetch(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        rows: Vec<LocatedRow>,
    ) -> Option<ReadDone> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut entries = Vec::with_capacity(rows.len());
        for entry in rows {
            let source = match view.cache.get(entry.start(), entry.row.length) {
                Some(bytes) => Source::Memory(bytes),
                // The open group still changes, so its memory cannot be shared.
                None if entry.start() >= view.horizon => {
                    let payload = &view.open[(entry.at - view.horizon.at) as usize..];
                    Source::Memory(payload[..entry.row.length as usize].to_vec().into())
                }
                // These are one-pass reads, and the cleaner's segments are freed, so a window would
                // help no other reader.
                None if matches!(token, CLEANING | UNCACHED) => {
                    Source::Disk(cover(&mut ranges, view.catalog, &entry))
                }
                None if token.0 >= FIRST_COPY.0 && entry.row.length >= DIRECT_BYTES_MIN => {
                    let gap_max = u64::from(entry.row.length);
                    Source::Disk(cover_within(&mut ranges, view.catalog, &entry, gap_max))
                }
                None => self.seek(&mut ranges, view, &entry),
            };
            entries.push((entry, source));
        }
        self.wait_for(view, token, entries, ranges)
    }

    /// Like `fetch`, but bypasses the cache for written data, and does not read the gaps between
    /// payloads.
    pub(super) fn fetch_from_device(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        rows: Vec<LocatedRow>,
    ) -> Option<ReadDone> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut entries = Vec::with_capacity(rows.len());
        for entry in rows {
            let is_stored = entry.start() < self.unwritten_from && !entry.row.is_hole();
            let source = match view.cache.get(entry.start(), entry.row.length) {
                Some(bytes) if !is_stored => Source::Memory(bytes),
                _ => Source::Disk(cover_within(&mut ranges, view.catalog, &entry, 0)),
            };
            entries.push((entry, source));
        }
        self.wait_for(view, token, entries, ranges)
    }

    /// Queues reads of the ranges that are not in memory. Returns the result if it is ready now.
    #[inline]
    fn wait_for(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        entries: Vec<(LocatedRow, Source)>,
        ranges: Vec<Range>,
    ) -> Option<ReadDone> {
        let missing = ranges.iter().filter(|range| range.bytes.is_none()).count();
        let pending = PendingRead {
            token,
            slices: Vec::with_capacity(entries.len()),
            entries,
            ranges,
            missing,
            retries: 0,
        };
        self.read_windows(view.catalog);
        let read = self.next;
        self.next += 1;
        if missing == 0 {
            return self.verify(view.catalog, read, pending);
        }
        for (number, range) in pending.ranges.iter().enumerate() {
            match (range.window, &range.bytes) {
                (_, Some(_)) => {}
                (Some(id), None) => self
                    .window_waiters
                    .entry(id)
                    .or_default()
                    .push((read, number)),
                (None, None) => self.request_range(view.catalog, range.segment, read, number),
            }
        }
        self.pending.insert(read, pending);
        None
    }

    /// Chooses the source of a payload that is not in the tail cache.
    fn seek(&mut self, ranges: &mut Vec<Range>, view: &ReadView<'_>, entry: &LocatedRow) -> Source {
        let cached_from = view.cache.oldest().unwrap_or(view.horizon);
        let readable = |number: u32| match number.cmp(&cached_from.segment) {
            std::cmp::Ordering::Less => {
                let segment = view.catalog.segments.get(&number);
                segment.map_or(0, |segment| segment.used)
            }
            std::cmp::Ordering::Equal => cached_from.at,
            std::cmp::Ordering::Greater => 0,
        };
        let (id, bytes) = match self.windows.seek(entry, readable) {
            Lookup::Checked(payload) => return Source::Memory(payload),
            Lookup::Cached(id, bytes) => (id, Some(bytes)),
            Lookup::Loading(id) => {
                self.record_miss(view, entry);
                (id, None)
            }
            Lookup::Miss => {
                self.record_miss(view, entry);
                return Source::Disk(match entry.row.length >= DIRECT_BYTES_MIN {
                    true => cover_within(ranges, view.catalog, entry, READ_COST_BYTES),
                    false => cover(ranges, view.catalog, entry),
                });
            }
        };
        let known = ranges.iter().rposition(|range| range.window == Some(id));
        Source::Disk(known.unwrap_or_else(|| {
            let start = self.windows.start(id);
            ranges.push(Range::window(view.catalog, id, start, bytes));
            ranges.len() - 1
        }))
    }

    fn record_miss(&mut self, view: &ReadView<'_>, entry: &LocatedRow) {
        let behind = view.horizon.segment.saturating_sub(entry.segment);
        self.tail_missed |= behind <= self.near_segments;
    }

    fn read_windows(&mut self, catalog: &mut Catalog) {
        for (id, start, end) in self.windows.take_due() {
            pin(catalog, id.segment);
            self.queued.push(Purpose::Window { id, start, end });
        }
    }

    fn request_range(&mut self, catalog: &mut Catalog, segment: u32, read: u64, range: usize) {
        pin(catalog, segment);
        self.queued.push(Purpose::Range { read, range });
    }

    pub(super) fn on_window_read(
        &mut self,
        catalog: &mut Catalog,
        id: WindowId,
        start: u32,
        result: Result<DiskOutput, DiskError>,
    ) {
        unpin(catalog, id.segment);
        let bytes = block_of(result, file_of(catalog, id.segment), start);
        self.windows.ended(id, bytes.clone());
        for (read, range) in self.window_waiters.remove(&id).unwrap_or_default() {
            self.deliver_range(catalog, read, range, bytes.clone());
        }
    }

    pub(super) fn on_range_read(
        &mut self,
        catalog: &mut Catalog,
        read: u64,
        range: usize,
        result: Result<DiskOutput, DiskError>,
    ) {
        let pending = self
            .pending
            .get(&read)
            .expect("a read waits for its ranges");
        let known = &pending.ranges[range];
        let bytes = block_of(result, known.file, known.start);
        unpin(catalog, known.segment);
        self.deliver_range(catalog, read, range, bytes);
    }

    fn deliver_range(
        &mut self,
        catalog: &mut Catalog,
        read: u64,
        range: usize,
        bytes: Result<Bytes, DiskError>,
    ) {
        let Some(pending) = self.pending.get_mut(&read) else {
            return;
        };
        pending.ranges[range].bytes = Some(bytes);
        pending.missing -= 1;
        if pending.missing == 0
            && let Some(pending) = self.pending.remove(&read)
            && let Some(done) = self.verify(catalog, read, pending)
        {
            self.finish(done);
        }
    }

    /// Verifies a read whose ranges have all arrived, deferring what exceeds this turn's checksum
    /// budget.
    fn verify(
        &mut self,
        catalog: &mut Catalog,
        read: u64,
        mut pending: PendingRead,
    ) -> Option<ReadDone> {
        match pending.assemble(&mut self.checksum_budget) {
            Some(result) => self.finish_or_retry(catalog, read, pending, result),
            None => {
                self.unchecked.push_back((read, pending));
                None
            }
        }
    }

    /// Continues verifying deferred reads within this turn's checksum budget.
    pub(super) fn verify_deferred(&mut self, catalog: &mut Catalog) {
        while let Some((read, mut pending)) = self.unchecked.pop_front() {
            let Some(result) = pending.assemble(&mut self.checksum_budget) else {
                self.unchecked.push_front((read, pending));
                return;
            };
            if let Some(done) = self.finish_or_retry(catalog, read, pending, result) {
                self.finish(done);
            }
        }
    }

    /// Completes a verified read, or retries its failed payload alone, since the error may be
    /// transient or limited to one block.
    fn finish_or_retry(
        &mut self,
        catalog: &mut Catalog,
        read: u64,
        mut pending: PendingRead,
        result: Result<Vec<Slice>, JournalError>,
    ) -> Option<ReadDone> {
        let token = pending.token;
        if let Ok(slices) = &result {
            self.note_checked(&pending, slices.len());
            return Some(ReadDone { token, result });
        }
        // An error always concerns the first payload, which holes may precede.
        let mut entries = pending.entries.iter().enumerate();
        let failed = entries.find(|(_, (entry, _))| !entry.row.is_hole());
        let Some((number, (entry, Source::Disk(range)))) = failed else {
            return Some(ReadDone { token, result });
        };
        if let Some(id) = pending.ranges[*range].window {
            self.windows.invalidate(id);
        }
        if pending.retries + 1 >= READ_TRIES {
            if let Err(JournalError::Lost { file, at, .. }) = result {
                self.note_lost(token, LostRange::of_payload(entry.row.head(), file, at));
            }
            return Some(ReadDone { token, result });
        }
        let entry = *entry;
        pending.retries += 1;
        pending.missing = 1;
        pending.ranges.clear();
        let range = cover(&mut pending.ranges, catalog, &entry);
        pending.entries.truncate(number);
        pending.entries.push((entry, Source::Disk(range)));
        self.request_range(catalog, entry.segment, read, range);
        self.pending.insert(read, pending);
        None
    }

    /// Marks the first `count` payloads as verified in their windows, so later reads skip the
    /// checksum.
    fn note_checked(&mut self, pending: &PendingRead, count: usize) {
        for (entry, source) in &pending.entries[..count] {
            let Source::Disk(range) = source else {
                continue;
            };
            let range = &pending.ranges[*range];
            if let (Some(id), Some(Ok(bytes))) = (range.window, &range.bytes) {
                self.windows.note_checked(id, bytes, entry);
            }
        }
    }
}
