//! Reads the index ahead of a reader of sorted files, also across files.
//!
//! A sorted file costs three dependent disk reads: its run page, the row pages, and the records. A
//! read also ends at the first missing page. With the pages of the next parts in memory, a replay
//! waits only for its records, and takes those of several files at once.

use crate::entry::Index;
use crate::format::group::{SegmentPosition, UNIT};
use crate::format::pages::PageBatch;
use crate::index::cache::ReadView;
use crate::requests::{ReadDone, ReadRequest, Reader};

use super::plan::{LocatedRow, PlanError, Planner, Query};
use super::reads::Reads;
use super::stretches::Stretches;

/// The pages are loaded for this many further reads, and for at most this many parts.
const READS_AHEAD: u64 = 2;
const PARTS_MAX: usize = 8;
/// A read of fewer entries is a lookup, and no replay.
const ENTRIES_MIN: usize = 16;
/// Nothing is read ahead while this many batches of pages are being loaded.
const LOADS_MAX: usize = 64;

impl Reads {
    /// Like `fetch`, and reads the index ahead if the rows end in a sorted file.
    #[inline]
    pub(super) fn fetch_and_read_ahead(
        &mut self,
        view: &mut ReadView<'_>,
        query: Query,
        rows: &[LocatedRow],
        stretches: Stretches,
    ) -> Option<ReadDone> {
        let done = self.fetch(view, query.token(), rows, stretches);
        if let Some(last) = rows.last().filter(|it| it.is_sorted) {
            self.read_index_ahead(view, query, Some(last.row.end()));
        }
        done
    }

    /// Starts to load the pages that the reader of `query` will need, from its start or `from` on.
    #[cold]
    pub(super) fn read_index_ahead(
        &mut self,
        view: &mut ReadView<'_>,
        query: Query,
        from: Option<Index>,
    ) {
        let (Query::Read(request) | Query::Stretches(request)) = query else {
            return;
        };
        let from = from.unwrap_or(request.from);
        let is_replay = matches!(
            request.token.reader(),
            Reader::Fetch | Reader::CatchUp | Reader::Move | Reader::Compaction | Reader::Tier
        );
        let stream = view.catalog.streams.get(request.stream);
        let Some(stream) = stream.filter(|_| is_replay && request.entries_max >= ENTRIES_MIN)
        else {
            return;
        };
        let parts = &stream.parts[stream.parts.partition_point(|it| it.end <= from)..];
        let mut bytes_left = request.bytes_max.0.saturating_mul(READS_AHEAD);
        let mut starts = Vec::new();
        for part in parts.iter().take(PARTS_MAX) {
            if bytes_left == 0 || part.first >= request.until {
                break;
            }
            let start = from.max(part.first);
            let share = (part.end.0 - start.0) as f64 / (part.end.0 - part.first.0).max(1) as f64;
            bytes_left = bytes_left.saturating_sub((part.bytes as f64 * share) as u64);
            starts.push(start);
        }
        for from in starts {
            let takes_stretches = matches!(query, Query::Stretches(_));
            self.load_ahead(view, ReadRequest { from, ..request }, takes_stretches);
        }
    }

    /// Loads the next pages that `request` lacks in its first part, and is called again then.
    pub(super) fn load_ahead(
        &mut self,
        view: &mut ReadView<'_>,
        request: ReadRequest,
        takes_stretches: bool,
    ) {
        if self.page_waiters.len() >= LOADS_MAX || self.loading_bytes() >= self.ahead_bytes_max {
            return;
        }
        let Some(batch) = self.missing_pages(view, &request, takes_stretches) else {
            return;
        };
        let waiters = self.load_pages(view.catalog, batch, request.token.reader());
        let is_same = |it: &Query| matches!(it, Query::Ahead(it, _) if it.stream == request.stream);
        if !waiters.iter().any(is_same) {
            waiters.push(Query::Ahead(request, takes_stretches));
        }
    }

    /// Returns the next pages for `request` that only the disk has.
    fn missing_pages(
        &self,
        view: &ReadView<'_>,
        request: &ReadRequest,
        loads_many_rows: bool,
    ) -> Option<PageBatch> {
        let stream = view.catalog.streams.get(request.stream)?;
        let part = &stream.parts[stream.part_at(request.from)?];
        let segment = view.catalog.segments.get(&part.segment)?;
        if !part.is_plain() || segment.sorted.is_none() {
            return None;
        }
        let planner = Planner {
            catalog: view.catalog,
            pages: &self.pages,
            unfolded: &self.unfolded,
            horizon: view.horizon,
            loads_many_rows,
        };
        let visitor = &mut |_: LocatedRow| false;
        let walked = planner.walk(stream.id, part, request.from, Some(request), visitor);
        let Err(PlanError::Missing(batch)) = walked else {
            return None;
        };
        let range = segment.range_of_pages(batch.pages(), 0);
        let (segment, at) = (part.segment, range.start);
        let cached = (view.cache).get(SegmentPosition { segment, at }, range.len() as u32);
        cached.is_none().then_some(batch)
    }

    fn loading_bytes(&self) -> u64 {
        let pages = self.page_waiters.keys().map(|it| u64::from(it.count));
        pages.sum::<u64>() * UNIT as u64
    }
}
