//! Tracking of reads in progress and the disk operations that they wait for.

use std::collections::{HashMap, VecDeque};

use crate::damage::LostRange;
use crate::entry::{Index, StreamId};
use crate::error::JournalError;
use crate::format::group::SegmentPosition;
use crate::format::pages::PageBatch;
use crate::index::cache::{PageCache, ReadView};
use crate::index::catalog::{Catalog, pin, unpin};
use crate::index::rescan::Rescan;
use crate::index::unfold::{FoldId, Unfolded, Unfolding};
use crate::requests::{
    CLEANING, DAMAGED_ROWS, PEEK, RECHECK, RECOUNT, ROWS_ONLY, ReadDone, ReadRequest, ReadToken,
    Reader, SCRUB, Settings,
};
use crate::scheduler::{Read, Scheduler};
use thalweg_base::limits::{READ_TRIES, UNFOLDED_PIECES_MAX};
use thalweg_base::{ByteCount, IdMap, Position, Ticks};
use thalweg_runtime::{DiskDone, DiskError, DiskOutput, FileId, Ticket};

use super::lag::ReaderLag;
use super::plan::{LocatedRow, PlanError, Planner, Query};
use super::prefixes::{PrefixRead, Prefixes};
use super::ranges::{ChecksumBudget, PendingRead, block_of, file_of};
use super::stretches::Stretches;
use super::windows::{WindowId, Windows};

/// The maximum number of lost ranges queued for the caller. Later reads rediscover any others.
const LOST_MAX: usize = 1_024;

/// The ranges that are being read may take 1/16 of the cache, within these bounds.
const RANGES_SHARE: u64 = 16;
const RANGES_BYTES_MIN: u64 = 1 << 20;
const RANGES_BYTES_MAX: u64 = 8 << 20;

/// While queries wait, at least this many bytes of pages stay cached, which is more than one query
/// needs. Otherwise it could evict its own pages for ever.
const AWAITED_PAGES_BYTES_MIN: u64 = 1 << 20;

/// A read of stretches loads the rows for a whole fetch at once, while fewer reads of pages are in
/// flight than one per 2 MiB of the page cache, and fewer than 8. More would evict each other.
const CACHE_BYTES_PER_LONG_LOAD: u64 = 2 << 20;
const LONG_LOADS_MAX: u64 = 8;

/// The pages in flight may take 1/8 of the page cache before the read-ahead stops.
const AHEAD_SHARE: u64 = 8;

/// The most rows for which memory is kept between queries.
const KEPT_ROWS_MAX: usize = 1_024;

/// The purpose of a disk read.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    /// One range of a pending read.
    Range { read: u64, range: usize },
    /// A shared window and its byte range.
    Window { id: WindowId, start: u32, end: u32 },
    /// A batch of footer pages.
    Pages(PageBatch),
    /// A piece of a segment whose footer is damaged.
    Rescan(u32),
    /// The first bytes of a payload.
    Prefix(PrefixRead),
}

/// The read path's state: its caches, and all reads whose results the caller has not taken.
#[derive(Debug)]
pub struct Reads {
    pub pages: PageCache,
    pub unfolded: Unfolded,
    /// Parts being unfolded, and the queries that wait for each.
    pub unfolding: HashMap<FoldId, (Unfolding, Vec<Query>)>,
    /// How far readers are behind, and whether any has looked into `windows` in this turn. They
    /// decide the sizes of the caches.
    pub lag: ReaderLag,
    pub has_used_windows: bool,
    /// The cold cache: segment windows shared by lagging readers.
    pub windows: Windows,
    /// The numbers of reads served from memory, and of reads that waited for the disk.
    pub hits: u64,
    pub misses: u64,
    /// The number of reads that failed on damage. Their ranges are queued in `lost`, and the
    /// scrub's also in `lost_in_scrub`.
    pub damaged: u64,
    pub lost: Vec<LostRange>,
    pub lost_in_scrub: Vec<LostRange>,
    /// The result of the scrub's read.
    pub scrubbed: Option<ReadDone>,
    /// The result of a recount's read.
    pub recounted: Option<ReadDone>,
    /// The number of `Query::Peek` that wait for the disk.
    pub peeks_in_flight: usize,
    pub prefixes: Prefixes,
    /// Groups from here on may not be on the device yet. Set before a read that bypasses the cache.
    pub unwritten_from: SegmentPosition,
    pub(super) window_waiters: HashMap<WindowId, Vec<(u64, usize)>>,
    pub(super) pending: HashMap<u64, PendingRead>,
    pub(super) next: u64,
    /// Reads whose bytes have all arrived and await checksum verification.
    pub(super) unchecked: VecDeque<(u64, PendingRead)>,
    pub(super) checksum_budget: ChecksumBudget,
    /// Queries that wait for a batch of footer pages.
    pub(super) page_waiters: HashMap<PageBatch, Vec<Query>>,
    /// The number of failed reads of each batch of footer pages.
    page_failures: HashMap<PageBatch, u32>,
    /// Segments whose index is being rebuilt, and the queries that wait for each.
    pub(super) rescans: HashMap<u32, (Rescan, Vec<Query>)>,
    tickets: IdMap<Ticket, (Purpose, Reader)>,
    /// Queries that wait until a segment has switched to its sorted file.
    pub(super) switch_waiters: Vec<Query>,
    /// The ranges that wait for memory, each as the number of its read and its own.
    pub(super) ranges_due: VecDeque<(u64, usize)>,
    /// The bytes of the ranges that are being read, and their limit. One range may exceed it.
    pub range_bytes: u64,
    range_bytes_max: u64,
    /// See `LONG_LOADS_MAX`.
    long_loads_max: usize,
    /// Pages are read ahead only while fewer bytes of them are in flight.
    pub(super) ahead_bytes_max: u64,
    /// Disk reads not yet submitted. One that several queries share counts for the first.
    pub(super) queued: Vec<(Purpose, Reader)>,
    pub(super) finished: Vec<ReadDone>,
    /// The result of the cleaner's read.
    cleaning: Option<ReadDone>,
    /// The rows of the last query, kept for their allocation only.
    rows: Vec<LocatedRow>,
}

impl Reads {
    pub fn new(settings: Settings) -> Self {
        Self {
            windows: Windows::new(settings.segment_bytes),
            hits: 0,
            misses: 0,
            damaged: 0,
            lost: Vec::new(),
            lost_in_scrub: Vec::new(),
            scrubbed: None,
            recounted: None,
            peeks_in_flight: 0,
            prefixes: Prefixes::default(),
            unwritten_from: SegmentPosition::default(),
            lag: ReaderLag::default(),
            has_used_windows: false,
            pages: PageCache::default(),
            unfolded: Unfolded::default(),
            unfolding: HashMap::new(),
            window_waiters: HashMap::new(),
            pending: HashMap::new(),
            next: 0,
            unchecked: VecDeque::new(),
            checksum_budget: ChecksumBudget::default(),
            page_waiters: HashMap::new(),
            page_failures: HashMap::new(),
            rescans: HashMap::new(),
            tickets: IdMap::default(),
            switch_waiters: Vec::new(),
            ranges_due: VecDeque::new(),
            range_bytes: 0,
            range_bytes_max: (settings.cache_bytes.0 / RANGES_SHARE)
                .clamp(RANGES_BYTES_MIN, RANGES_BYTES_MAX),
            long_loads_max: (settings.index_cache_bytes.0 / CACHE_BYTES_PER_LONG_LOAD)
                .min(LONG_LOADS_MAX) as usize,
            ahead_bytes_max: settings.index_cache_bytes.0 / AHEAD_SHARE,
            queued: Vec::new(),
            finished: Vec::new(),
            cleaning: None,
            rows: Vec::new(),
        }
    }

    /// Starts a query. Returns its result if everything is in memory; otherwise queues disk reads.
    pub fn start(&mut self, view: &mut ReadView<'_>, query: Query) -> Option<ReadDone> {
        if let Query::Unfold(id) = query {
            let queries = self.unfold(view, id);
            self.retry(view, queries);
            return None;
        }
        if let Query::Ahead(request, takes_stretches) = query {
            self.load_ahead(view, request, takes_stretches);
            return None;
        }
        let mut rows = std::mem::take(&mut self.rows);
        let done = self.start_with(view, query, &mut rows);
        if rows.capacity() <= KEPT_ROWS_MAX {
            self.rows = rows;
        }
        done
    }

    fn start_with(
        &mut self,
        view: &mut ReadView<'_>,
        mut query: Query,
        rows: &mut Vec<LocatedRow>,
    ) -> Option<ReadDone> {
        let token = query.token();
        let mut horizon = view.horizon;
        if token == ROWS_ONLY
            || !view.open.is_empty() && token != CLEANING && !token.checks_device()
        {
            // The rows of the open group are in the index already.
            horizon.at = u32::MAX;
        }
        loop {
            let planner = Planner {
                catalog: view.catalog,
                pages: &self.pages,
                unfolded: &self.unfolded,
                horizon,
                loads_many_rows: self.may_load_many_rows(&query),
            };
            let mut stretches = Stretches::default();
            let result = match planner.resolve(&mut query, rows, &mut stretches) {
                Ok(()) => match token {
                    RECOUNT | ROWS_ONLY => {
                        Ok(rows.iter().map(LocatedRow::without_payload).collect())
                    }
                    PEEK if self.queue_prefix(view, rows) => return None,
                    PEEK => Ok(Vec::new()),
                    DAMAGED_ROWS => return self.fetch_damaged(view, rows),
                    _ if token.checks_device() => {
                        return self.fetch_from_device(view, token, rows);
                    }
                    _ => return self.fetch_and_read_ahead(view, query, rows, stretches),
                },
                Err(PlanError::Lost(lost)) => {
                    self.note_lost(token, lost);
                    Err(lost.into())
                }
                Err(PlanError::Error(error)) => Err(error),
                Err(PlanError::Missing(batch)) if self.copy_pages(view, &query, batch) => continue,
                Err(PlanError::Missing(batch)) => {
                    self.load_pages(view.catalog, batch, token.reader())
                        .push(query);
                    self.read_index_ahead(view, query, None);
                    return None;
                }
                Err(PlanError::Switching) => {
                    self.switch_waiters.push(query);
                    return None;
                }
                Err(PlanError::Folded(id)) if self.unfold_for(view, id, query) => continue,
                Err(PlanError::Folded(_)) => return None,
            };
            return Some(ReadDone::new(token, result));
        }
    }

    /// Queues the read of the first row's prefix. Returns false if none is needed.
    fn queue_prefix(&mut self, view: &mut ReadView<'_>, rows: &[LocatedRow]) -> bool {
        let read = (rows.first()).and_then(|entry| self.prefixes.begin_read(view, *entry));
        (self.queued).extend(read.map(|read| (Purpose::Prefix(read), Reader::Lag)));
        read.is_some()
    }

    fn may_load_many_rows(&self, query: &Query) -> bool {
        matches!(query, Query::Stretches(_)) && self.page_waiters.len() < self.long_loads_max
    }

    /// Reads the entry at `from` from the device, and reports it if it is damaged. `token` is
    /// `VERIFY`, or `RECHECK` to drop the result.
    pub fn verify_entry(
        &mut self,
        view: &mut ReadView<'_>,
        token: ReadToken,
        stream: StreamId,
        from: Index,
    ) -> Option<ReadDone> {
        let request = ReadRequest {
            token,
            stream,
            from,
            until: Index(i64::MAX),
            bytes_max: ByteCount(0),
            first_whole: true,
            entries_max: 1,
        };
        self.start(view, Query::Read(request))
    }

    /// Records the range that a read has failed on.
    pub(super) fn note_lost(&mut self, token: ReadToken, lost: LostRange) {
        self.damaged += 1;
        if self.lost.len() < LOST_MAX {
            self.lost.push(lost);
        }
        if matches!(token, SCRUB | RECHECK) && self.lost_in_scrub.len() < LOST_MAX {
            self.lost_in_scrub.push(lost);
        }
    }

    /// Drops what is cached of a segment's file, which was freed or replaced.
    pub fn forget_segment(&mut self, segment: u32) {
        self.windows.forget_segment(segment);
        self.pages.forget_segment(segment);
    }

    /// Retries the queries that have waited for a segment's sorted file.
    pub fn resume_after_switch(&mut self, view: &mut ReadView<'_>) {
        let queries = std::mem::take(&mut self.switch_waiters);
        self.retry(view, queries);
    }

    /// Queues the ranges for which there is memory.
    #[inline]
    fn admit_ranges(&mut self) {
        while self.range_bytes < self.range_bytes_max
            && let Some((read, range)) = self.ranges_due.pop_front()
        {
            let pending = &self.pending[&read];
            let admitted = &pending.ranges[range];
            self.range_bytes += u64::from(admitted.end - admitted.start);
            self.queued
                .push((Purpose::Range { read, range }, pending.token.reader()));
        }
    }

    /// Queues a read of footer pages, unless there is one. Returns the queries that wait for it.
    pub(super) fn load_pages(
        &mut self,
        catalog: &mut Catalog,
        batch: PageBatch,
        reader: Reader,
    ) -> &mut Vec<Query> {
        self.page_waiters.entry(batch).or_insert_with(|| {
            self.queued.push((Purpose::Pages(batch), reader));
            pin(catalog, batch.first.segment);
            Vec::new()
        })
    }

    /// Passes the queued disk reads to the scheduler.
    #[inline]
    pub fn submit(
        &mut self,
        now: Ticks,
        catalog: &Catalog,
        mut ticket: impl FnMut() -> Ticket,
        scheduler: &mut Scheduler,
    ) {
        // The turn ends, so reset the checksum budget.
        self.checksum_budget = ChecksumBudget::default();
        self.admit_ranges();
        if self.queued.is_empty() {
            return;
        }
        for (purpose, reader) in std::mem::take(&mut self.queued) {
            let ticket = ticket();
            let (file, at, length) = match purpose {
                Purpose::Range { read, range } => {
                    let range = &self.pending[&read].ranges[range];
                    (
                        range.file,
                        u64::from(range.start),
                        u64::from(range.end - range.start),
                    )
                }
                Purpose::Window { id, start, end } => {
                    let file = file_of(catalog, id.segment);
                    (file, u64::from(start), u64::from(end - start))
                }
                Purpose::Pages(batch) => {
                    let segment = &catalog.segments[&batch.first.segment];
                    let attempt = self.page_failures.get(&batch).copied().unwrap_or(0);
                    let range = segment.range_of_pages(batch.pages(), attempt);
                    (segment.file, range.start.into(), range.len() as u64)
                }
                Purpose::Rescan(segment) => self.rescan_range(segment),
                Purpose::Prefix(it) => (it.file, it.units().start.into(), it.units().len() as u64),
            };
            self.tickets.insert(ticket, (purpose, reader));
            let read = Read::new(ticket, file, Position(at), ByteCount(length));
            scheduler.enqueue(now, reader, read);
        }
    }

    /// Handles the completion of a disk read. Returns `done` if it belongs to another component.
    pub fn completed(&mut self, view: &mut ReadView<'_>, done: DiskDone) -> Option<DiskDone> {
        let Some((purpose, reader)) = self.tickets.remove(&done.ticket) else {
            return Some(done);
        };
        match purpose {
            Purpose::Range { read, range } => {
                self.on_range_read(view.catalog, read, range, done.result);
            }
            Purpose::Window { id, start, .. } => {
                self.on_window_read(view.catalog, id, start, done.result);
            }
            Purpose::Pages(batch) => self.on_pages_read(view, batch, reader, done.result),
            Purpose::Rescan(segment) => self.on_rescan_read(view, segment, reader, done.result),
            Purpose::Prefix(read) => {
                self.prefixes.on_read(view.catalog, read, done.result);
                self.peeks_in_flight -= 1;
            }
        }
        None
    }

    fn on_pages_read(
        &mut self,
        view: &mut ReadView<'_>,
        batch: PageBatch,
        reader: Reader,
        result: Result<DiskOutput, DiskError>,
    ) {
        let segment = batch.first.segment;
        let file = file_of(view.catalog, segment);
        let good = block_of(result, file, 0)
            .is_ok_and(|bytes| self.pages.insert(view.incarnation, batch, &bytes));
        let failures = self.page_failures.remove(&batch).unwrap_or(0);
        if !good && failures + 1 < READ_TRIES {
            self.page_failures.insert(batch, failures + 1);
            self.queued.push((Purpose::Pages(batch), reader));
            return;
        }
        if good && failures > 0 {
            thalweg_base::warn!(
                file = file.name(),
                "a footer was readable only on a retry or in its second copy"
            );
        }
        unpin(view.catalog, segment);
        let queries = self.page_waiters.remove(&batch).unwrap_or_default();
        if good {
            self.retry(view, queries);
        } else if !queries.is_empty() {
            self.rescan(view, segment, reader, queries);
        }
    }

    fn retry(&mut self, view: &mut ReadView<'_>, queries: Vec<Query>) {
        for query in queries {
            if let Some(done) = self.start(view, query) {
                self.finish(done);
            }
        }
    }

    /// Starts rebuilding a segment's index from its groups, because its footer is unreadable.
    fn rescan(
        &mut self,
        view: &mut ReadView<'_>,
        segment: u32,
        reader: Reader,
        queries: Vec<Query>,
    ) {
        let Some(known) = view.catalog.segments.get(&segment) else {
            self.retry(view, queries);
            return;
        };
        let (_, waiting) = self.rescans.entry(segment).or_insert_with(|| {
            self.queued.push((Purpose::Rescan(segment), reader));
            (Rescan::of(known, view.incarnation), Vec::new())
        });
        if waiting.is_empty() {
            pin(view.catalog, segment);
        }
        waiting.extend(queries);
    }

    fn rescan_range(&self, segment: u32) -> (FileId, u64, u64) {
        let piece = self
            .rescans
            .get(&segment)
            .and_then(|(it, _)| it.next_read());
        let (file, at, length) = piece.expect("a piece is wanted while there is one");
        (file, at.0, length.0)
    }

    fn on_rescan_read(
        &mut self,
        view: &mut ReadView<'_>,
        segment: u32,
        reader: Reader,
        result: Result<DiskOutput, DiskError>,
    ) {
        let Some((rescan, _)) = self.rescans.get_mut(&segment) else {
            return;
        };
        let bytes = block_of(result, FileId(0), 0);
        rescan.on_read(bytes.as_ref().map(|bytes| bytes.as_ref()).map_err(|e| *e));
        if rescan.next_read().is_some() {
            self.queued.push((Purpose::Rescan(segment), reader));
            return;
        }
        let Some((rescan, queries)) = self.rescans.remove(&segment) else {
            return;
        };
        unpin(view.catalog, segment);
        match rescan.finish() {
            Ok((index, is_whole)) => {
                view.catalog.set_rebuilt_index(segment, index, is_whole);
                self.retry(view, queries);
            }
            Err(error) => queries
                .into_iter()
                .for_each(|query| self.fail(query, error)),
        }
    }

    fn fail(&mut self, query: Query, error: DiskError) {
        if let Query::Unfold(id) = query {
            let pending = self.unfolding.remove(&id);
            let queries = pending.map(|(_, queries)| queries).unwrap_or_default();
            queries
                .into_iter()
                .for_each(|query| self.fail(query, error));
            return;
        }
        if let Query::Ahead(..) = query {
            return;
        }
        let token = query.token();
        let result = Err(JournalError::Device(error));
        self.finish(ReadDone::new(token, result));
    }

    pub(super) fn finish(&mut self, done: ReadDone) {
        match done.token {
            CLEANING => self.cleaning = Some(done),
            SCRUB => self.scrubbed = Some(done),
            RECOUNT => self.recounted = Some(done),
            PEEK => self.peeks_in_flight -= 1,
            RECHECK => {}
            _ => self.finished.push(done),
        }
    }

    /// Takes the result of the cleaner's read, if it has completed.
    pub fn take_cleaning(&mut self) -> Option<ReadDone> {
        self.cleaning.take()
    }

    /// Returns whether reads await checksum verification in the next turn.
    pub fn has_unchecked(&self) -> bool {
        !self.unchecked.is_empty()
    }

    /// Returns whether `take_finished` has a result to return, or a read to verify.
    #[inline]
    pub fn may_have_finished(&self) -> bool {
        !self.finished.is_empty() || self.has_unchecked()
    }

    #[inline]
    pub fn take_finished(&mut self, catalog: &mut Catalog) -> Vec<ReadDone> {
        self.verify_deferred(catalog);
        std::mem::take(&mut self.finished)
    }

    /// Returns whether any read is queued or in progress.
    pub fn is_busy(&self) -> bool {
        !self.tickets.is_empty()
            || !self.queued.is_empty()
            || !self.pending.is_empty()
            || self.has_unchecked()
            || !self.page_waiters.is_empty()
            || !self.rescans.is_empty()
            || !self.switch_waiters.is_empty()
    }

    /// Evicts footer pages beyond `limit` bytes, or beyond twice that while queries wait for pages.
    #[inline]
    pub fn shrink(&mut self, limit: u64) {
        if self.pages.bytes() > limit || self.unfolded.pieces() > UNFOLDED_PIECES_MAX {
            self.evict(limit);
        }
    }

    #[cold]
    fn evict(&mut self, limit: u64) {
        let bytes_max = if self.page_waiters.is_empty() {
            limit
        } else {
            (limit * 2).max(AWAITED_PAGES_BYTES_MIN)
        };
        self.pages.shrink(bytes_max);
        let waits = usize::from(!self.page_waiters.is_empty());
        self.unfolded.shrink(UNFOLDED_PIECES_MAX * (1 + waits));
    }
}
