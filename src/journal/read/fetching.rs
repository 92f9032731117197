//! Payloads of a read: from memory, from windows that are shared, or read by themselves.

use bytes::Bytes;

use crate::base::limits::READ_TRIES;
use crate::journal::damage::LostRange;
use crate::journal::entry::Slice;
use crate::journal::error::JournalError;
use crate::journal::index::book::{Book, hold, release};
use crate::journal::index::cache::Shelf;
use crate::journal::requests::{CLEANING, PASSING, ReadDone, ReadToken};
use crate::runtime::{DiskError, DiskOutput};

use super::plan::Place;
use super::ranges::{Range, Source, Waiting, block_of, cover, cover_within, file_of};
use super::reads::{Purpose, Reads};
use super::windows::{Found, WindowId};

impl Reads {
    /// Serves the rows from memory if all of them are there; else notes what to read.
    pub(super) fn fetch(
        &mut self,
        shelf: &mut Shelf<'_>,
        token: ReadToken,
        rows: Vec<Place>,
    ) -> Option<ReadDone> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut places = Vec::with_capacity(rows.len());
        for place in rows {
            let source = match shelf.cache.get(place.start(), place.row.length) {
                Some(bytes) => Source::Memory(bytes),
                // The open group still changes, so its memory cannot be shared.
                None if place.start() >= shelf.horizon => {
                    let payload = &shelf.open[(place.at - shelf.horizon.at) as usize..];
                    Source::Memory(payload[..place.row.length as usize].to_vec().into())
                }
                // The cleaner passes once, too, and its segments are freed: a window would help no
                // other reader.
                None if matches!(token, CLEANING | PASSING) => {
                    Source::Disk(cover(&mut ranges, shelf.book, &place))
                }
                None => self.seek(&mut ranges, shelf, &place),
            };
            places.push((place, source));
        }
        self.wait_for(shelf, token, places, ranges)
    }

    /// As `fetch`, but takes from memory only what is not written yet, and reads nothing that lies
    /// between the payloads.
    pub(super) fn fetch_from_device(
        &mut self,
        shelf: &mut Shelf<'_>,
        token: ReadToken,
        rows: Vec<Place>,
    ) -> Option<ReadDone> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut places = Vec::with_capacity(rows.len());
        for place in rows {
            let is_stored = place.start() < self.unwritten_from && !place.row.is_hole();
            let source = match shelf.cache.get(place.start(), place.row.length) {
                Some(bytes) if !is_stored => Source::Memory(bytes),
                _ => Source::Disk(cover_within(&mut ranges, shelf.book, &place, 0)),
            };
            places.push((place, source));
        }
        self.wait_for(shelf, token, places, ranges)
    }

    /// Starts the reads of the ranges that are not in memory. Some: there are none.
    #[inline]
    fn wait_for(
        &mut self,
        shelf: &mut Shelf<'_>,
        token: ReadToken,
        places: Vec<(Place, Source)>,
        ranges: Vec<Range>,
    ) -> Option<ReadDone> {
        let missing = ranges.iter().filter(|range| range.bytes.is_none()).count();
        let waiting = Waiting {
            token,
            slices: Vec::with_capacity(places.len()),
            places,
            ranges,
            missing,
            again: 0,
        };
        self.read_windows(shelf.book);
        let read = self.next;
        self.next += 1;
        if missing == 0 {
            return self.gathered(shelf.book, read, waiting);
        }
        for (number, range) in waiting.ranges.iter().enumerate() {
            match (range.window, &range.bytes) {
                (_, Some(_)) => {}
                (Some(id), None) => self.expecting.entry(id).or_default().push((read, number)),
                (None, None) => self.want_range(shelf.book, range.segment, read, number),
            }
        }
        self.waiting.insert(read, waiting);
        None
    }

    /// Where a payload comes from that is not in the cache.
    fn seek(&mut self, ranges: &mut Vec<Range>, shelf: &Shelf<'_>, place: &Place) -> Source {
        let cached_from = shelf.cache.oldest().unwrap_or(shelf.horizon);
        let readable = |number: u32| match number.cmp(&cached_from.segment) {
            std::cmp::Ordering::Less => {
                let segment = shelf.book.segments.get(&number);
                segment.map_or(0, |segment| segment.used)
            }
            std::cmp::Ordering::Equal => cached_from.at,
            std::cmp::Ordering::Greater => 0,
        };
        let (id, bytes) = match self.windows.seek(place, readable) {
            Found::Checked(payload) => return Source::Memory(payload),
            Found::Here(id, bytes) => (id, Some(bytes)),
            Found::Coming(id) => {
                self.missed(shelf, place);
                (id, None)
            }
            Found::Alone => {
                self.missed(shelf, place);
                return Source::Disk(cover(ranges, shelf.book, place));
            }
        };
        let known = ranges.iter().rposition(|range| range.window == Some(id));
        Source::Disk(known.unwrap_or_else(|| {
            let start = self.windows.start(id);
            ranges.push(Range::window(shelf.book, id, start, bytes));
            ranges.len() - 1
        }))
    }

    fn missed(&mut self, shelf: &Shelf<'_>, place: &Place) {
        let behind = shelf.horizon.segment.saturating_sub(place.segment);
        self.tail_missed |= behind <= self.near_segments;
    }

    fn read_windows(&mut self, book: &mut Book) {
        for (id, start, end) in self.windows.take_due() {
            hold(book, id.segment);
            self.wanted.push(Purpose::Window { id, start, end });
        }
    }

    fn want_range(&mut self, book: &mut Book, segment: u32, read: u64, range: usize) {
        hold(book, segment);
        self.wanted.push(Purpose::Range { read, range });
    }

    pub(super) fn window_ended(
        &mut self,
        book: &mut Book,
        id: WindowId,
        start: u32,
        result: Result<DiskOutput, DiskError>,
    ) {
        release(book, id.segment);
        let bytes = block_of(result, file_of(book, id.segment), start);
        self.windows.ended(id, bytes.clone());
        for (read, range) in self.expecting.remove(&id).unwrap_or_default() {
            self.came(book, read, range, bytes.clone());
        }
    }

    pub(super) fn range_ended(
        &mut self,
        book: &mut Book,
        read: u64,
        range: usize,
        result: Result<DiskOutput, DiskError>,
    ) {
        let waiting = self
            .waiting
            .get(&read)
            .expect("a read waits for its ranges");
        let known = &waiting.ranges[range];
        let bytes = block_of(result, known.file, known.start);
        release(book, known.segment);
        self.came(book, read, range, bytes);
    }

    fn came(&mut self, book: &mut Book, read: u64, range: usize, bytes: Result<Bytes, DiskError>) {
        let Some(waiting) = self.waiting.get_mut(&read) else {
            return;
        };
        waiting.ranges[range].bytes = Some(bytes);
        waiting.missing -= 1;
        if waiting.missing == 0
            && let Some(waiting) = self.waiting.remove(&read)
            && let Some(done) = self.gathered(book, read, waiting)
        {
            self.finish(done);
        }
    }

    /// All ranges of a read are there. What this turn can not check is checked in the next ones.
    fn gathered(&mut self, book: &mut Book, read: u64, mut waiting: Waiting) -> Option<ReadDone> {
        match waiting.assemble(&mut self.check_share) {
            Some(result) => self.checked(book, read, waiting, result),
            None => {
                self.unchecked.push_back((read, waiting));
                None
            }
        }
    }

    /// Goes on with reads whose bytes are there and not checked, as far as this turn may.
    pub(super) fn check_on(&mut self, book: &mut Book) {
        while let Some((read, mut waiting)) = self.unchecked.pop_front() {
            let Some(result) = waiting.assemble(&mut self.check_share) else {
                self.unchecked.push_front((read, waiting));
                return;
            };
            if let Some(done) = self.checked(book, read, waiting, result) {
                self.finish(done);
            }
        }
    }

    /// A device may be wrong once, and one place of it for good: before an error is the answer, the
    /// place is read again, and by itself.
    fn checked(
        &mut self,
        book: &mut Book,
        read: u64,
        mut waiting: Waiting,
        result: Result<Vec<Slice>, JournalError>,
    ) -> Option<ReadDone> {
        let token = waiting.token;
        if let Ok(slices) = &result {
            self.note_checked(&waiting, slices.len());
            return Some(ReadDone { token, result });
        }
        // An error is that of the first payload. Before it there may be holes.
        let mut places = waiting.places.iter().enumerate();
        let failed = places.find(|(_, (place, _))| !place.row.is_hole());
        let Some((number, (place, Source::Disk(range)))) = failed else {
            return Some(ReadDone { token, result });
        };
        if let Some(id) = waiting.ranges[*range].window {
            self.windows.refuse(id);
        }
        if waiting.again + 1 >= READ_TRIES {
            if let Err(JournalError::Lost { file, at, .. }) = result {
                self.note_lost(token, LostRange::of_payload(place.row.head(), file, at));
            }
            return Some(ReadDone { token, result });
        }
        let place = *place;
        waiting.again += 1;
        waiting.missing = 1;
        waiting.ranges.clear();
        let range = cover(&mut waiting.ranges, book, &place);
        waiting.places.truncate(number);
        waiting.places.push((place, Source::Disk(range)));
        self.want_range(book, place.segment, read, range);
        self.waiting.insert(read, waiting);
        None
    }

    /// The first `count` payloads are what was written: they are not summed again.
    fn note_checked(&mut self, waiting: &Waiting, count: usize) {
        for (place, source) in &waiting.places[..count] {
            let Source::Disk(range) = source else {
                continue;
            };
            let range = &waiting.ranges[*range];
            if let (Some(id), Some(Ok(bytes))) = (range.window, &range.bytes) {
                self.windows.note_checked(id, bytes, place);
            }
        }
    }
}
