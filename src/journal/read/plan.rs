//! Which rows a read or a search means, and where their payloads are. No I/O: what is not in
//! memory is named, fetched by `reads`, and the question asked again.

use std::cmp::Reverse;

use crate::base::Position;
use crate::journal::damage::LostRange;
use crate::journal::entry::{EntryHead, Index, Slice, StreamId};
use crate::journal::error::JournalError;
use crate::journal::format::group::{Row, SegmentPosition};
use crate::journal::format::pages::PageId;
use crate::journal::format::superblock::SUPERBLOCK_FILE;
use crate::journal::index::book::{Book, Segment};
use crate::journal::index::cache::PageCache;
use crate::journal::index::parts::Part;
use crate::journal::index::streams::Stream;
use crate::journal::index::unfold::{FoldId, Unfolded};
use crate::journal::requests::{CLEANING, ROWS_ONLY, ReadRequest, ReadToken, SearchRequest};

/// A row and where its payload lies.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub row: Row,
    pub segment: u32,
    pub at: u32,
}

impl Place {
    /// Where the payload begins.
    pub fn start(&self) -> SegmentPosition {
        SegmentPosition {
            segment: self.segment,
            at: self.at,
        }
    }

    /// The entry as a read of rows returns it.
    pub fn without_payload(&self) -> Slice {
        Slice {
            head: self.row.head(),
            payload: bytes::Bytes::new(),
        }
    }
}

/// A question about a stream.
#[derive(Clone, Copy, Debug)]
pub enum Asked {
    Read(ReadRequest),
    /// Entries of the stream before the index are known not to be meant.
    Search(SearchRequest, Index),
    /// The cleaner's: that a page be in memory.
    Page(PageId),
    /// The journal's own: that a folded part be taken apart, which others wait for.
    Unfold(FoldId),
}

impl Asked {
    pub fn token(&self) -> ReadToken {
        match self {
            Self::Read(request) => request.token,
            Self::Search(request, _) => request.token,
            Self::Page(_) | Self::Unfold(_) => CLEANING,
        }
    }
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug)]
pub enum Stop {
    /// This page of a footer is not in memory.
    Missing(PageId),
    /// This part is folded, and was not taken apart yet.
    Folded(FoldId),
    /// These entries have no rows, or a gap marker in their place.
    Lost(LostRange),
    Error(JournalError),
}

impl From<JournalError> for Stop {
    fn from(error: JournalError) -> Self {
        Self::Error(error)
    }
}

/// All that answers are taken from.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub book: &'a Book,
    pub pages: &'a PageCache,
    pub unfolded: &'a Unfolded,
    pub horizon: SegmentPosition,
}

impl<'a> View<'a> {
    /// The rows asked for, in order. A search that stops notes how far it came, to go on there.
    pub fn answer(&self, asked: &mut Asked) -> Result<Vec<Place>, Stop> {
        match asked {
            Asked::Read(request) => self.plan(request),
            Asked::Search(request, seen) => {
                let found = self.find(request, seen)?;
                Ok(found.into_iter().collect())
            }
            Asked::Page(id) => {
                let segment = self.book.segments.get(&id.segment);
                match segment.and_then(Segment::good_footer) {
                    Some(_) => self.page(id.segment, id.page).map(|_| Vec::new()),
                    None => Ok(Vec::new()),
                }
            }
            Asked::Unfold(_) => Ok(Vec::new()),
        }
    }

    fn plan(&self, request: &ReadRequest) -> Result<Vec<Place>, Stop> {
        let stream = self.stream_of(request)?;
        let mut places: Vec<Place> = Vec::new();
        let mut has_payload = false; // Holes alone are no answer: they have no records.
        let (mut left, mut next, mut gap) = (request.bytes_max.0, request.from, None);
        let start = stream.parts.partition_point(|part| part.end <= next);
        // The cleaner carries what there is, unless more may be there than is known now: then the
        // gap is its answer too, and it leaves the segment alone.
        let passes = request.token == CLEANING && !self.has_holes(stream.parts.get(start));
        for piece in self.pieces(stream, start) {
            let part = match piece {
                Ok(part) if part.end <= request.from => continue,
                Ok(part) => part,
                Err(_) if has_payload => return Ok(places),
                Err(stop) => return Err(stop),
            };
            let from = request.from.max(part.first);
            let walked = self.walk(request.stream, part, from, |mut place| {
                place.row.clip(request.from, request.until);
                let is_enough = has_payload && places.len() >= request.entries_max;
                let is_behind = place.row.end() > request.until || place.start() >= self.horizon;
                if is_enough || is_behind {
                    return false;
                }
                if place.row.first > next && !passes {
                    gap = Some(place);
                    return false;
                }
                if place.row.is_hole() && ends_at_hole(request, &place) {
                    gap = Some(place).filter(|place| place.row.count > 0);
                    return false;
                }
                let whole = !has_payload && request.first_whole;
                if u64::from(place.row.length) > left && !whole {
                    return false;
                }
                left = left.saturating_sub(u64::from(place.row.length));
                next = place.row.end();
                has_payload |= !place.row.is_hole();
                places.push(place);
                true
            });
            match walked {
                Ok(true) => {}
                Ok(false) if gap.is_some() && !has_payload => {
                    return Err(self.lost(stream, next, gap));
                }
                Ok(false) => return Ok(places),
                // What is known is enough for an answer; the next read brings the rest.
                Err(_) if has_payload => return Ok(places),
                Err(stop) => return Err(stop),
            }
        }
        let ends_early = next < request.until.min(stream.end) && !passes;
        if !has_payload && ends_early {
            return Err(self.lost(stream, next, None));
        }
        Ok(places)
    }

    /// Returns the stream of a read, if it has the first index.
    fn stream_of(&self, request: &ReadRequest) -> Result<&'a Stream, JournalError> {
        let stream = self.book.streams.get(request.stream);
        let stream = stream.filter(|it| (it.first..=it.end).contains(&request.from));
        stream.ok_or(JournalError::OutOfRange)
    }

    fn has_holes(&self, part: Option<&Part>) -> bool {
        let segment = part.and_then(|part| self.book.segments.get(&part.segment));
        segment.is_some_and(|segment| segment.has_holes)
    }

    /// Describes the range from `first` on that has no entries. `behind` is the next row, which may
    /// be a gap marker at `first`.
    fn lost(&self, stream: &Stream, first: Index, behind: Option<Place>) -> Stop {
        let number = behind.map_or(self.horizon.segment, |place| place.segment);
        let segment = self.book.segments.get(&number);
        let next = behind.map(|place| place.row.head());
        let marker = next.filter(|head| head.first <= first);
        let end = marker
            .map(|head| head.end())
            .or(next.map(|head| head.first));
        Stop::Lost(LostRange {
            stream: stream.id,
            first,
            end: end.unwrap_or(stream.end),
            row: marker,
            term: next.map(|head| head.term),
            file: segment.map_or(SUPERBLOCK_FILE, |segment| segment.file),
            at: Position(behind.map_or(0, |place| u64::from(place.at))),
        })
    }

    /// The stream's parts from this one on, folded ones taken apart.
    fn pieces(
        &self,
        stream: &'a Stream,
        start: usize,
    ) -> impl Iterator<Item = Result<&'a Part, Stop>> {
        stream.parts[start..].iter().flat_map(|part| {
            let (pieces, stop) = match self.unfolded(stream.id, part) {
                Ok(pieces) => (pieces, None),
                Err(stop) => (&[][..], Some(Err(stop))),
            };
            pieces.iter().map(Ok).chain(stop)
        })
    }

    fn unfolded(&self, stream: StreamId, part: &'a Part) -> Result<&'a [Part], Stop> {
        if part.is_plain() {
            return Ok(std::slice::from_ref(part));
        }
        let id = FoldId::of(stream, part);
        self.unfolded.get(&id).ok_or(Stop::Folded(id))
    }

    fn find(&self, request: &SearchRequest, seen: &mut Index) -> Result<Option<Place>, Stop> {
        let stream = self.book.streams.get(request.stream);
        let stream = stream.ok_or(JournalError::OutOfRange)?;
        let mut best: Option<Place> = None;
        // Whether an entry with this time and first index is a better answer than `best`.
        let beats = |time_max: i64, first: Index, best: &Option<Place>| match (request.time, best) {
            (Some(time), _) => time_max >= time,
            (None, None) => time_max > EntryHead::NO_TIME,
            (None, Some(Place { row, .. })) => {
                (time_max, Reverse(first)) > (row.time_max, Reverse(row.first))
            }
        };
        let promising = |part: &Part, best: &Option<Place>| {
            let overlaps = part.first < request.until && request.from < part.end;
            overlaps && beats(part.time_max, part.first, best)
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
                self.walk(request.stream, piece, from, |place| {
                    if place.row.end() > request.until || place.start() >= self.horizon {
                        return false;
                    }
                    let better = beats(place.row.time_max, place.row.first, &best)
                        && place.row.time_max != EntryHead::GAP_TIME;
                    if better {
                        best = Some(place);
                    }
                    let first_is_meant = request.time.is_some();
                    if first_is_meant && !better {
                        *seen = place.row.end();
                    }
                    !(better && first_is_meant)
                })?;
                if request.time.is_some() && best.is_some() {
                    return Ok(best);
                }
            }
        }
        Ok(best)
    }
}

/// True if nothing of this hole is asked for, or if it is a gap marker and the read is not one that
/// takes rows as they are.
fn ends_at_hole(request: &ReadRequest, hole: &Place) -> bool {
    let is_marker = hole.row.time_max == EntryHead::GAP_TIME;
    hole.row.count == 0 || is_marker && !matches!(request.token, CLEANING | ROWS_ONLY)
}

/// As they lie for the first entry of a `time`. For the largest time those with larger ones first,
/// since once it is found no other part needs to be looked at.
fn in_order(parts: &[Part], time: Option<i64>) -> Vec<&Part> {
    let mut parts: Vec<&Part> = parts.iter().collect();
    if time.is_none() {
        parts.sort_by_key(|part| Reverse(part.time_max));
    }
    parts
}
