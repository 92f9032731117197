//! Loading a read's payloads: from the tail cache, from shared windows, or directly from disk.

use bytes::Bytes;

use crate::damage::LostRange;
use crate::entry::Slice;
use crate::error::JournalError;
use crate::format::group::SegmentPosition;
use crate::format::pages::PageBatch;
use crate::index::cache::ReadView;
use crate::index::catalog::{Catalog, pin, unpin};
use crate::requests::{CLEANING, ReadDone, ReadToken, Reader, UNCACHED};
use thalweg_base::limits::READ_TRIES;
use thalweg_runtime::{DiskError, DiskOutput};

use super::plan::{LocatedRow, Query};
use super::ranges::{
    DIRECT_BYTES_MIN, PendingRead, Range, Source, block_of, cover, cover_within, file_of,
};
use super::reads::{Purpose, Reads};
use super::stretches::{DIRECT_STRETCH_BYTES_MIN, Stretches};
use super::windows::{Lookup, READ_COST_BYTES, WindowId};

/// A check of the device ends after this many disk reads. Its caller continues from there.
const DEVICE_READS_MAX: usize = 64;

impl Reads {
    /// Serves the rows from memory if all are cached. Otherwise queues disk reads and returns
    /// `None`.
    pub(super) fn fetch(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        rows: &[LocatedRow],
        stretches: Stretches,
    ) -> Option<ReadDone> {
        if let Some((first, last)) = rows.first().zip(rows.last()) {
            match token.reader() {
                Reader::Fetch => self.lag.on_consumer_read(first.start(), last.start()),
                Reader::CatchUp => self.lag.on_follower_read(first.start()),
                _ => {}
            }
        }
        if let Some(slices) = all_cached(view, rows) {
            let (result, stretch_weight) = (Ok(slices), stretches.weight() as u32);
            return Some(ReadDone {
                token,
                result,
                stretch_weight,
            });
        }
        let mut ranges: Vec<Range> = Vec::new();
        let mut entries = Vec::with_capacity(rows.len());
        // A window remembers its verified payloads by their start, so it must not serve a stretch.
        let mut is_direct = (!stretches.is_empty()).then_some(true);
        for entry in rows.iter().copied() {
            let source = match cached(view, &entry) {
                Some(bytes) => Source::Memory(bytes),
                None if entry.is_sorted
                    && *is_direct.get_or_insert_with(|| has_long_stretch(rows)) =>
                {
                    Source::Disk(cover_within(&mut ranges, view.catalog, &entry, 0))
                }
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
                None if token.copies_streams() && entry.row.length >= DIRECT_BYTES_MIN => {
                    let gap_max = u64::from(entry.row.length);
                    Source::Disk(cover_within(&mut ranges, view.catalog, &entry, gap_max))
                }
                None => self.seek(&mut ranges, view, &entry),
            };
            entries.push((entry, source));
        }
        self.wait_for(view, token, entries, ranges, stretches)
    }

    /// Takes the footer pages that a read lacks from the tail cache. Returns whether it has them.
    /// A search is left to the disk, because it could go through any number of pages in one turn.
    pub(super) fn copy_pages(&mut self, view: &ReadView, query: &Query, batch: PageBatch) -> bool {
        let is_read = matches!(query, Query::Read(_) | Query::Stretches(_));
        if !is_read || query.token().checks_device() {
            return false;
        }
        let segment = batch.first.segment;
        let range = view.catalog.segments[&segment].range_of_pages(batch.pages(), 0);
        let at = range.start;
        let bytes = (view.cache).get(SegmentPosition { segment, at }, range.len() as u32);
        bytes.is_some_and(|bytes| self.pages.insert(view.incarnation, batch, &bytes))
    }

    /// Like `fetch`, but bypasses the cache for written data, and does not read the gaps between
    /// payloads.
    pub(super) fn fetch_from_device(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        rows: &[LocatedRow],
    ) -> Option<ReadDone> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut entries = Vec::with_capacity(rows.len());
        for entry in rows.iter().copied() {
            if ranges.len() >= DEVICE_READS_MAX {
                break;
            }
            let is_stored = entry.start() < self.unwritten_from && !entry.row.is_hole();
            let source = match cached(view, &entry) {
                Some(bytes) if !is_stored => Source::Memory(bytes),
                _ => Source::Disk(cover_within(&mut ranges, view.catalog, &entry, 0)),
            };
            entries.push((entry, source));
        }
        self.wait_for(view, token, entries, ranges, Stretches::default())
    }

    /// Queues reads of the ranges that are not in memory. Returns the result if it is ready now.
    #[inline]
    pub(super) fn wait_for(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        entries: Vec<(LocatedRow, Source)>,
        mut ranges: Vec<Range>,
        stretches: Stretches,
    ) -> Option<ReadDone> {
        let mut pinned = Vec::new();
        for (number, (entry, source)) in entries.iter().enumerate() {
            let Source::Disk(range) = source else {
                continue;
            };
            let covered = &mut ranges[*range].entries;
            if covered.end == 0 {
                covered.start = number;
            }
            covered.end = number + 1;
            if pinned.last() != Some(&entry.segment) {
                pin(view.catalog, entry.segment);
                pinned.push(entry.segment);
            }
        }
        let missing = ranges.iter().filter(|range| range.bytes.is_none()).count();
        let pending = PendingRead {
            token,
            slices: Vec::new(),
            entries,
            ranges,
            stretches,
            missing,
            retries: 0,
            pinned,
        };
        self.read_windows(view.catalog, token.reader());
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
                (None, None) => self.ranges_due.push_back((read, number)),
            }
        }
        self.pending.insert(read, pending);
        None
    }

    /// Chooses the source of a payload that is not in the tail cache.
    fn seek(&mut self, ranges: &mut Vec<Range>, view: &ReadView<'_>, entry: &LocatedRow) -> Source {
        let cached_from = view.cache.oldest().unwrap_or(view.horizon);
        let readable = |number: u32| match view.catalog.segments.get(&number) {
            Some(segment) if segment.sort.is_switching => 0,
            // Reading ahead does not continue into a file of the other kind.
            Some(segment) if segment.sorted.is_some() != entry.is_sorted => 0,
            Some(segment) if entry.is_sorted || number < cached_from.segment => segment.used,
            Some(_) if number == cached_from.segment => cached_from.at,
            Some(_) | None => 0,
        };
        self.has_used_windows = true;
        let (id, bytes) = match self.windows.seek(entry, readable) {
            Lookup::Checked(payload) => return Source::Memory(payload),
            Lookup::Cached(id, bytes) => (id, Some(bytes)),
            Lookup::Loading(id) => (id, None),
            Lookup::Miss => {
                return Source::Disk(cover_within(ranges, view.catalog, entry, READ_COST_BYTES));
            }
        };
        let known = ranges.iter().rposition(|range| range.window == Some(id));
        Source::Disk(known.unwrap_or_else(|| {
            let start = self.windows.start(id);
            ranges.push(Range::window(view.catalog, id, start, bytes));
            ranges.len() - 1
        }))
    }

    fn read_windows(&mut self, catalog: &mut Catalog, reader: Reader) {
        for (id, start, end) in self.windows.take_due() {
            pin(catalog, id.segment);
            self.queued
                .push((Purpose::Window { id, start, end }, reader));
        }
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
        let bytes = self.windows.ended(id, bytes);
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
        self.range_bytes -= u64::from(known.end - known.start);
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
        if pending.ranges[range].window.is_none() {
            pending.release_if_sparse(range);
        }
        pending.missing -= 1;
        if pending.missing == 0 && pending.divide_if_failed(catalog) {
            (self.ranges_due).extend((0..pending.missing).map(|range| (read, range)));
        }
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
        match &result {
            Ok(slices) => self.note_checked(&pending, slices.len()),
            Err(error) => {
                if self.prepare_retry(catalog, &mut pending, *error) {
                    self.ranges_due.push_back((read, 0));
                    self.pending.insert(read, pending);
                    return None;
                }
            }
        }
        for segment in pending.pinned {
            unpin(catalog, segment);
        }
        let (token, stretch_weight) = (pending.token, pending.stretches.weight() as u32);
        Some(ReadDone {
            token,
            result,
            stretch_weight,
        })
    }

    /// Reduces a read to one range for its failed payload. Returns false if no attempt is left.
    fn prepare_retry(
        &mut self,
        catalog: &Catalog,
        pending: &mut PendingRead,
        error: JournalError,
    ) -> bool {
        // An error always concerns the first payload, which holes may precede.
        let mut entries = pending.entries.iter().enumerate();
        let failed = entries.find(|(_, (entry, _))| !entry.row.is_hole());
        let Some((number, (entry, Source::Disk(range)))) = failed else {
            return false;
        };
        if let Some(id) = pending.ranges[*range].window {
            self.windows.invalidate(id);
        }
        if pending.retries + 1 >= READ_TRIES {
            if let JournalError::Lost { file, at, .. } = error {
                self.note_lost(
                    pending.token,
                    LostRange::of_payload(entry.row.head(), file, at),
                );
            }
            return false;
        }
        let entry = *entry;
        pending.retries += 1;
        pending.missing = 1;
        pending.ranges.clear();
        let range = cover(&mut pending.ranges, catalog, &entry);
        pending.entries.truncate(number);
        pending.entries.push((entry, Source::Disk(range)));
        true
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

/// Returns the entries if the tail cache has all of them, as it does for a consumer that keeps up.
#[inline]
fn all_cached(view: &ReadView<'_>, rows: &[LocatedRow]) -> Option<Vec<Slice>> {
    let mut slices = Vec::with_capacity(rows.len());
    for entry in rows {
        let payload = cached(view, entry)?;
        let head = entry.row.head();
        slices.push(Slice { head, payload });
    }
    Some(slices)
}

/// Returns a payload that is empty or in the tail cache. It was verified on its way there.
#[inline]
fn cached(view: &ReadView<'_>, entry: &LocatedRow) -> Option<Bytes> {
    view.cache.get(entry.start(), entry.row.length)
}

/// Returns whether some adjacent payloads in a sorted file are worth a disk read of their own.
fn has_long_stretch(rows: &[LocatedRow]) -> bool {
    let are_adjacent = |one: &LocatedRow, next: &LocatedRow| {
        one.segment == next.segment && one.at + one.row.length == next.at
    };
    let bytes = |rows: &[LocatedRow]| rows.iter().map(|it| it.row.length).sum::<u32>();
    let mut stretches = rows.chunk_by(are_adjacent);
    stretches.any(|rows| rows[0].is_sorted && bytes(rows) >= DIRECT_STRETCH_BYTES_MIN)
}
