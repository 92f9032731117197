//! Query planning: resolves a read or search to rows and payload positions. Does no I/O: it names
//! what is missing from memory, and `reads` loads that and retries the query.

use std::cmp::Reverse;

use crate::damage::LostRange;
use crate::entry::{EntryHead, Index, Slice, StreamId};
use crate::error::JournalError;
use crate::format::group::{Row, SegmentPosition};
use crate::format::packed::Summary;
use crate::format::pages::{PageBatch, PageId};
use crate::format::superblock::SUPERBLOCK_FILE;
use crate::index::cache::PageCache;
use crate::index::catalog::{Catalog, Segment};
use crate::index::parts::Part;
use crate::index::streams::Stream;
use crate::index::unfold::{FoldId, Unfolded};
use crate::requests::{
    CLEANING, DAMAGED_ROWS, PEEK, RECOUNT, ROWS_ONLY, ReadRequest, ReadToken, SearchRequest,
};
use thalweg_base::Position;

use super::stretches::{DIRECT_STRETCH_BYTES_MIN, StretchId, StretchLimits, Stretches};

/// A row and the disk position of its payload.
#[derive(Clone, Copy, Debug)]
pub struct LocatedRow {
    pub row: Row,
    pub segment: u32,
    pub at: u32,
    /// Whether the segment is in a sorted file.
    pub is_sorted: bool,
    /// Set if the row covers several entries. Its own checksums are then unused.
    pub stretch: Option<StretchId>,
}

impl LocatedRow {
    /// Returns the position of the payload.
    pub fn start(&self) -> SegmentPosition {
        SegmentPosition {
            segment: self.segment,
            at: self.at,
        }
    }

    /// Returns the entry with an empty payload, for `Journal::read_rows`.
    pub fn without_payload(&self) -> Slice {
        Slice {
            head: self.row.head(),
            payload: bytes::Bytes::new(),
        }
    }
}

/// Receives the rows of a part, in order.
pub trait Visitor {
    /// Returns false to end the walk.
    fn visit(&mut self, entry: LocatedRow) -> bool;

    /// Takes some of the rows after the last one from their summaries alone, as far as they end at
    /// or below `until`. Returns their number. The next row is then visited in the usual way.
    fn take_adjacent(&mut self, _summaries: &[Summary], _until: Index) -> usize {
        0
    }
}

impl<F: FnMut(LocatedRow) -> bool> Visitor for F {
    fn visit(&mut self, entry: LocatedRow) -> bool {
        self(entry)
    }
}

/// A request to the journal's read path.
#[derive(Clone, Copy, Debug)]
pub enum Query {
    Read(ReadRequest),
    /// A read that may return adjacent entries of a sorted file as one slice.
    Stretches(ReadRequest),
    /// A timestamp search, and the index below which no entry matches.
    Search(SearchRequest, Index),
    /// A request from the cleaner to load a footer page.
    Page(PageId),
    /// An internal request to continue unfolding a part that other queries wait for.
    Unfold(FoldId),
    /// A request to load the row and the prefix of a stream's entry at this index.
    Peek(StreamId, Index),
    /// A load of the pages that a later read will need, and whether that one takes stretches.
    Ahead(ReadRequest, bool),
}

impl Query {
    pub fn token(&self) -> ReadToken {
        match self {
            Self::Read(request) | Self::Stretches(request) | Self::Ahead(request, _) => {
                request.token
            }
            Self::Search(request, _) => request.token,
            Self::Page(_) | Self::Unfold(_) => CLEANING,
            Self::Peek(..) => PEEK,
        }
    }
}

/// The reason that a query could not be resolved.
#[derive(Clone, Copy, Debug)]
pub enum PlanError {
    /// These pages of a footer must be read first.
    Missing(PageBatch),
    /// A segment's file is about to be replaced by a sorted one.
    Switching,
    /// The folded part must be unfolded first.
    Folded(FoldId),
    /// The rows of this range are missing, or replaced by a gap marker.
    Lost(LostRange),
    Error(JournalError),
}

impl From<JournalError> for PlanError {
    fn from(error: JournalError) -> Self {
        Self::Error(error)
    }
}

/// The in-memory indexes against which queries are resolved.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    pub catalog: &'a Catalog,
    pub pages: &'a PageCache,
    pub unfolded: &'a Unfolded,
    pub horizon: SegmentPosition,
    /// Whether a read may ask for the rows that its stretches can hold, and not only for its
    /// `entries_max`.
    pub loads_many_rows: bool,
}

impl<'a> Planner<'a> {
    /// Replaces `rows` with those that `query` selects, in order. An interrupted search records
    /// where to resume.
    pub fn resolve(
        &self,
        query: &mut Query,
        rows: &mut Vec<LocatedRow>,
        stretches: &mut Stretches,
    ) -> Result<(), PlanError> {
        rows.clear();
        match query {
            Query::Read(request) => self.plan(request, rows, stretches, false)?,
            Query::Stretches(request) => self.plan(request, rows, stretches, true)?,
            Query::Search(request, seen) => rows.extend(self.find(request, seen)?),
            Query::Page(id) => {
                let segment = self.catalog.segments.get(&id.segment);
                if segment.and_then(Segment::good_footer).is_some() {
                    self.page(id.segment, id.page)?;
                }
            }
            Query::Unfold(_) | Query::Ahead(..) => {}
            Query::Peek(stream, from) => rows.extend(self.row_at(*stream, *from)?),
        }
        Ok(())
    }

    /// Returns the first entry that ends above `from`. Ignores the horizon.
    pub fn row_at(&self, stream: StreamId, from: Index) -> Result<Option<LocatedRow>, PlanError> {
        let mut first = None;
        self.visit_rows(stream, from, |entry| {
            first = Some(entry);
            false
        })?;
        Ok(first)
    }

    /// Visits the entries that end above `from` until `visit` returns false. Ignores the horizon.
    pub fn visit_rows(
        &self,
        stream: StreamId,
        from: Index,
        mut visit: impl FnMut(LocatedRow) -> bool,
    ) -> Result<(), PlanError> {
        let stream = self.catalog.streams.get(stream);
        let stream = stream.ok_or(JournalError::OutOfRange)?;
        let start = stream.parts.partition_point(|part| part.end <= from);
        for piece in self.pieces(stream, start) {
            let part = piece?;
            let visit = &mut visit;
            if part.end > from && !self.walk(stream.id, part, from.max(part.first), None, visit)? {
                break;
            }
        }
        Ok(())
    }

    fn plan(
        &self,
        request: &ReadRequest,
        rows: &mut Vec<LocatedRow>,
        stretches: &mut Stretches,
        takes_stretches: bool,
    ) -> Result<(), PlanError> {
        let stream = self.stream_of(request)?;
        let start = stream.parts.partition_point(|it| it.end <= request.from);
        let mut selection = Selection {
            request,
            horizon: self.horizon,
            // The cleaner skips gaps, unless the index is incomplete and entries may still exist
            // there. Then it gets the error too and leaves the segment alone.
            skips_gaps: request.token == CLEANING && !self.has_holes(stream.parts.get(start)),
            merges: false,
            rows,
            stretches,
            payloads: 0,
            bytes_left: request.bytes_max.0,
            next: request.from,
            gap: None,
        };
        for piece in self.pieces(stream, start) {
            let part = match piece {
                Ok(part) if part.end <= request.from => continue,
                Ok(part) => part,
                Err(_) if selection.payloads > 0 => return Ok(()),
                Err(error) => return Err(error),
            };
            selection.merges = takes_stretches
                && part.bytes.min(request.bytes_max.0) >= DIRECT_STRETCH_BYTES_MIN.into();
            let from = request.from.max(part.first);
            match self.walk(request.stream, part, from, Some(request), &mut selection) {
                Ok(true) => {}
                Ok(false) if selection.gap.is_some() && selection.payloads == 0 => {
                    return Err(self.lost(stream, selection.next, selection.gap));
                }
                Ok(false) => return Ok(()),
                // Return a partial result. The next read gets the rest, but a repair has only one.
                Err(_) if selection.payloads > 0 && request.token != DAMAGED_ROWS => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        let ends_early = selection.next < request.until.min(stream.end) && !selection.skips_gaps;
        if selection.payloads == 0 && ends_early {
            return Err(self.lost(stream, selection.next, None));
        }
        Ok(())
    }

    /// Returns the stream of a read, if it has the first index.
    fn stream_of(&self, request: &ReadRequest) -> Result<&'a Stream, JournalError> {
        let stream = self.catalog.streams.get(request.stream);
        let stream = stream.filter(|it| (it.first..=it.end).contains(&request.from));
        stream.ok_or(JournalError::OutOfRange)
    }

    fn has_holes(&self, part: Option<&Part>) -> bool {
        let segment = part.and_then(|part| self.catalog.segments.get(&part.segment));
        segment.is_some_and(|segment| segment.has_holes)
    }

    /// Describes the missing range that starts at `first`. `next_row` may be a gap marker at
    /// `first`.
    fn lost(&self, stream: &Stream, first: Index, next_row: Option<LocatedRow>) -> PlanError {
        let number = next_row.map_or(self.horizon.segment, |entry| entry.segment);
        let segment = self.catalog.segments.get(&number);
        let next = next_row.map(|entry| entry.row.head());
        let marker = next.filter(|head| head.first <= first);
        let end = marker
            .map(|head| head.end())
            .or(next.map(|head| head.first));
        PlanError::Lost(LostRange {
            stream: stream.id,
            first,
            end: end.unwrap_or(stream.end),
            row: marker,
            term: next.map(|head| head.term),
            file: segment.map_or(SUPERBLOCK_FILE, |segment| segment.file),
            at: Position(next_row.map_or(0, |entry| u64::from(entry.at))),
        })
    }

    /// Returns the stream's parts from position `start` on, with folded ones unfolded.
    fn pieces(
        &self,
        stream: &'a Stream,
        start: usize,
    ) -> impl Iterator<Item = Result<&'a Part, PlanError>> {
        let mut parts = stream.parts[start..].iter();
        let mut pieces = [].iter();
        std::iter::from_fn(move || {
            while pieces.len() == 0 {
                match self.unfolded(stream.id, parts.next()?) {
                    Ok(next) => pieces = next.iter(),
                    Err(error) => return Some(Err(error)),
                }
            }
            pieces.next().map(Ok)
        })
    }

    fn unfolded(&self, stream: StreamId, part: &'a Part) -> Result<&'a [Part], PlanError> {
        if part.is_plain() {
            return Ok(std::slice::from_ref(part));
        }
        let id = FoldId::of(stream, part);
        self.unfolded.get(&id).ok_or(PlanError::Folded(id))
    }

    fn find(
        &self,
        request: &SearchRequest,
        seen: &mut Index,
    ) -> Result<Option<LocatedRow>, PlanError> {
        let stream = self.catalog.streams.get(request.stream);
        let stream = stream.ok_or(JournalError::OutOfRange)?;
        let mut best: Option<LocatedRow> = None;
        // Whether an entry with this timestamp and first index is a better match than `best`.
        let is_better =
            |time_max: i64, first: Index, best: &Option<LocatedRow>| match (request.time, best) {
                (Some(time), _) => time_max >= time,
                (None, None) => time_max > EntryHead::NO_TIME,
                (None, Some(LocatedRow { row, .. })) => {
                    (time_max, Reverse(first)) > (row.time_max, Reverse(row.first))
                }
            };
        let promising = |part: &Part, best: &Option<LocatedRow>| {
            let overlaps = part.first < request.until && request.from < part.end;
            overlaps && is_better(part.time_max, part.first, best)
        };
        for part in in_order(&stream.parts, request.time) {
            if !promising(part, &best) {
                continue;
            }
            for piece in in_order(self.unfolded(request.stream, part)?, request.time) {
                if !promising(piece, &best) {
                    continue;
                }
                let from = stream.first.max(piece.first).max(*seen);
                self.walk(
                    request.stream,
                    piece,
                    from,
                    None,
                    &mut |entry: LocatedRow| {
                        if entry.row.end() > request.until || entry.start() >= self.horizon {
                            return false;
                        }
                        let better = is_better(entry.row.time_max, entry.row.first, &best)
                            && entry.row.time_max != EntryHead::GAP_TIME;
                        if better {
                            best = Some(entry);
                        }
                        let stops_at_first = request.time.is_some();
                        if stops_at_first && !better {
                            *seen = entry.row.end();
                        }
                        !(better && stops_at_first)
                    },
                )?;
                if request.time.is_some() && best.is_some() {
                    return Ok(best);
                }
            }
        }
        Ok(best)
    }
}

/// The rows that a read has selected so far, and what is left of its limits.
struct Selection<'a> {
    request: &'a ReadRequest,
    horizon: SegmentPosition,
    skips_gaps: bool,
    /// Whether the present part is worth reading in stretches, if it is in a sorted file.
    merges: bool,
    rows: &'a mut Vec<LocatedRow>,
    stretches: &'a mut Stretches,
    /// The number of `rows` that are not holes.
    payloads: usize,
    bytes_left: u64,
    /// The index after the last selected row.
    next: Index,
    /// The row that follows missing entries, or their marker, if that has ended the selection.
    gap: Option<LocatedRow>,
}

impl Visitor for Selection<'_> {
    /// Selects the stream's next row. Returns false if the read ends before it.
    #[inline(always)]
    fn visit(&mut self, mut entry: LocatedRow) -> bool {
        let request = self.request;
        entry.row.clip(request.from, request.until);
        let taken = self.rows.len() + self.stretches.weight();
        let is_enough = self.payloads > 0 && taken >= request.entries_max;
        let is_past_end = entry.row.end() > request.until || entry.start() >= self.horizon;
        if is_enough || is_past_end {
            return false;
        }
        if entry.row.first > self.next && !self.skips_gaps {
            self.gap = Some(entry);
            return false;
        }
        if entry.row.is_hole() && ends_at_hole(request, &entry) {
            self.gap = Some(entry).filter(|entry| entry.row.count > 0);
            return false;
        }
        let whole = self.payloads == 0 && request.first_whole;
        if u64::from(entry.row.length) > self.bytes_left && !whole {
            return false;
        }
        self.bytes_left = self.bytes_left.saturating_sub(u64::from(entry.row.length));
        self.next = entry.row.end();
        if !(entry.is_sorted && self.merge(&entry)) {
            self.payloads += usize::from(!entry.row.is_hole());
            self.rows.push(entry);
        }
        true
    }

    /// Extends the stretch that the last row has become part of, within the limits of `visit`.
    #[inline]
    fn take_adjacent(&mut self, summaries: &[Summary], until: Index) -> usize {
        let slices_left = self.request.entries_max.saturating_sub(self.rows.len());
        let Some(last) = self.rows.last_mut().filter(|it| it.stretch.is_some()) else {
            return 0;
        };
        let limits = StretchLimits {
            weight: slices_left,
            bytes: self.bytes_left,
            end: until.min(self.request.until),
        };
        let length_before = last.row.length;
        let taken = self.stretches.extend(&mut last.row, summaries, limits);
        self.bytes_left -= u64::from(last.row.length - length_before);
        self.next = last.row.end();
        taken
    }
}

impl Selection<'_> {
    /// Adds a row to the last one if their payloads are adjacent. The first payload stays alone:
    /// only it can fail a read or exceed its limit, and both concern a single entry.
    #[inline(always)]
    fn merge(&mut self, entry: &LocatedRow) -> bool {
        let may_merge = self.merges && self.payloads > 1 && entry.row.length > 0;
        let Some(last) = self.rows.last_mut().filter(|_| may_merge) else {
            return false;
        };
        last.segment == entry.segment
            && last.row.length > 0
            && last.at + last.row.length == entry.at
            && last.row.end() == entry.row.first
            && (self.stretches).merge(&mut last.row, &mut last.stretch, &entry.row)
    }
}

/// Returns whether the read stops at this hole: it is outside the requested range, or it is a gap
/// marker and the read is not for raw rows.
fn ends_at_hole(request: &ReadRequest, hole: &LocatedRow) -> bool {
    let is_marker = hole.row.time_max == EntryHead::GAP_TIME;
    hole.row.count == 0 || is_marker && !matches!(request.token, CLEANING | RECOUNT | ROWS_ONLY)
}

/// Returns the parts in search order: by index for a given `time`, otherwise by descending
/// timestamp, so that finding the maximum rules out all other parts.
fn in_order(parts: &[Part], time: Option<i64>) -> Vec<&Part> {
    let mut parts: Vec<&Part> = parts.iter().collect();
    if time.is_none() {
        parts.sort_by_key(|part| Reverse(part.time_max));
    }
    parts
}
