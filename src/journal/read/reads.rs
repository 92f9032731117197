//! Reads: which rows, where their payloads are, and the wait for those on disk.

use std::collections::{HashMap, VecDeque};

use crate::base::limits::{READ_TRIES, UNFOLDED_PIECES_MAX};
use crate::base::{ByteCount, IdMap, Position};
use crate::journal::damage::LostRange;
use crate::journal::error::JournalError;
use crate::journal::format::group::SegmentPosition;
use crate::journal::format::pages::PageId;
use crate::journal::index::book::{Book, bunch_place, hold, release};
use crate::journal::index::cache::{PageCache, Shelf};
use crate::journal::index::rescan::Rescan;
use crate::journal::index::unfold::{FoldId, Unfolded, Unfolding};
use crate::journal::requests::{CLEANING, ROWS_ONLY, ReadDone, ReadToken, SCRUB, Settings, VERIFY};
use crate::runtime::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};

use super::plan::{Asked, Place, Stop, View};
use super::ranges::{CheckShare, Waiting, block_of, file_of};
use super::windows::{WindowId, Windows};

/// Ranges that are kept until the caller takes them. Further ones are found again by the next read.
const LOST_MAX: usize = 1_024;

/// What an operation of a read is for.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    /// A range of a read that waits.
    Range { read: u64, range: usize },
    /// A window, and where it begins and ends.
    Window { id: WindowId, start: u32, end: u32 },
    /// A bunch of a footer's pages, the first of which is named.
    Pages(PageId),
    /// A piece of a segment whose footer is damaged.
    Rescan(u32),
}

/// All reads that have begun and not been fetched by the caller.
#[derive(Debug)]
pub struct Reads {
    pub pages: PageCache,
    pub unfolded: Unfolded,
    /// Folded parts being taken apart, and the questions that wait for it.
    pub unfolding: HashMap<FoldId, (Unfolding, Vec<Asked>)>,
    /// How many sealed segments the cache would hold at its maximum size; and whether a read missed
    /// the cache but would have hit then.
    pub near_segments: u32,
    pub tail_missed: bool,
    /// Windows of segments that are read whole, and the ranges that wait for each.
    pub windows: Windows,
    /// Reads that were answered from memory alone, and those that had to wait.
    pub hits: u64,
    pub misses: u64,
    /// Reads that failed on damage; the ranges, until the caller takes them; those of the scrub.
    pub damaged: u64,
    pub lost: Vec<LostRange>,
    pub lost_in_scrub: Vec<LostRange>,
    /// The end of the scrub's read.
    pub scrubbed: Option<ReadDone>,
    /// Groups from here on may not be on the device yet. Set before a read that bypasses the cache.
    pub unwritten_from: SegmentPosition,
    pub(super) expecting: HashMap<WindowId, Vec<(u64, usize)>>,
    pub(super) waiting: HashMap<u64, Waiting>,
    pub(super) next: u64,
    /// Reads whose bytes are all there, and wait for a turn that may check them.
    pub(super) unchecked: VecDeque<(u64, Waiting)>,
    pub(super) check_share: CheckShare,
    /// Questions that wait for a bunch of pages, by its first.
    pub(super) asking: HashMap<PageId, Vec<Asked>>,
    /// Bunches that did not come as they should, and how often.
    again: HashMap<PageId, u32>,
    /// Segments that are indexed anew, and the questions that wait for it.
    pub(super) rescans: HashMap<u32, (Rescan, Vec<Asked>)>,
    tickets: IdMap<Ticket, Purpose>,
    /// Not yet handed to the device.
    pub(super) wanted: Vec<Purpose>,
    pub(super) finished: Vec<ReadDone>,
    /// The end of the cleaner's read.
    cleaning: Option<ReadDone>,
}

impl Reads {
    pub fn new(settings: Settings) -> Self {
        let near = settings.cache_bytes.0 / settings.segment_bytes.0.max(1);
        Self {
            windows: Windows::new(settings.segment_bytes),
            hits: 0,
            misses: 0,
            damaged: 0,
            lost: Vec::new(),
            lost_in_scrub: Vec::new(),
            scrubbed: None,
            unwritten_from: SegmentPosition::default(),
            near_segments: near as u32,
            tail_missed: false,
            pages: PageCache::default(),
            unfolded: Unfolded::default(),
            unfolding: HashMap::new(),
            expecting: HashMap::new(),
            waiting: HashMap::new(),
            next: 0,
            unchecked: VecDeque::new(),
            check_share: CheckShare::default(),
            asking: HashMap::new(),
            again: HashMap::new(),
            rescans: HashMap::new(),
            tickets: IdMap::default(),
            wanted: Vec::new(),
            finished: Vec::new(),
            cleaning: None,
        }
    }

    /// Answers from memory if all that it takes is there; else notes what to read.
    pub fn begin(&mut self, shelf: &mut Shelf<'_>, mut asked: Asked) -> Option<ReadDone> {
        if let Asked::Unfold(id) = asked {
            let askers = self.unfold(shelf, id);
            self.ask_again(shelf, askers);
            return None;
        }
        let token = asked.token();
        let mut horizon = shelf.horizon;
        if token == ROWS_ONLY
            || !shelf.open.is_empty() && !matches!(token, CLEANING | VERIFY | SCRUB)
        {
            // The rows of the open group are in the index already.
            horizon.at = u32::MAX;
        }
        loop {
            let view = View {
                book: shelf.book,
                pages: &self.pages,
                unfolded: &self.unfolded,
                horizon,
            };
            let result = match view.answer(&mut asked) {
                Ok(places) => match token {
                    ROWS_ONLY => Ok(places.iter().map(Place::without_payload).collect()),
                    VERIFY | SCRUB => return self.fetch_from_device(shelf, token, places),
                    _ => return self.fetch(shelf, token, places),
                },
                Err(Stop::Lost(lost)) => {
                    self.note_lost(token, lost);
                    Err(lost.into())
                }
                Err(Stop::Error(error)) => Err(error),
                Err(Stop::Missing(id)) => {
                    self.want(shelf, id, asked);
                    return None;
                }
                Err(Stop::Folded(id)) => {
                    if self.unfold_for(shelf, id, asked) {
                        continue;
                    }
                    return None;
                }
            };
            return Some(ReadDone { token, result });
        }
    }

    /// Records the range that a read has failed on.
    pub(super) fn note_lost(&mut self, token: ReadToken, lost: LostRange) {
        self.damaged += 1;
        if self.lost.len() < LOST_MAX {
            self.lost.push(lost);
        }
        if token == SCRUB && self.lost_in_scrub.len() < LOST_MAX {
            self.lost_in_scrub.push(lost);
        }
    }

    /// Has the page read, with its bunch; then `asked` is asked again.
    pub(super) fn want(&mut self, shelf: &mut Shelf<'_>, id: PageId, asked: Asked) {
        let bunch = id.bunch();
        let askers = self.asking.entry(bunch).or_default();
        askers.push(asked);
        if askers.len() == 1 {
            self.wanted.push(Purpose::Pages(bunch));
            hold(shelf.book, bunch.segment);
        }
    }

    /// The device operations that reads wait for.
    pub fn hand_out(
        &mut self,
        book: &Book,
        mut ticket: impl FnMut() -> Ticket,
        disk: &mut Vec<DiskOp>,
    ) {
        // The turn ends.
        self.check_share = CheckShare::default();
        for purpose in std::mem::take(&mut self.wanted) {
            let ticket = ticket();
            let (file, at, length) = match purpose {
                Purpose::Range { read, range } => {
                    let range = &self.waiting[&read].ranges[range];
                    (
                        range.file,
                        u64::from(range.start),
                        u64::from(range.end - range.start),
                    )
                }
                Purpose::Window { id, start, end } => {
                    let file = file_of(book, id.segment);
                    (file, u64::from(start), u64::from(end - start))
                }
                Purpose::Pages(id) => bunch_place(book, id),
                Purpose::Rescan(segment) => self.rescan_place(segment),
            };
            self.tickets.insert(ticket, purpose);
            disk.push(DiskOp::Read {
                ticket,
                file,
                at: Position(at),
                length: ByteCount(length),
            });
        }
    }

    /// Takes the end of an operation, if it is one of these.
    pub fn completed(&mut self, shelf: &mut Shelf<'_>, done: DiskDone) -> Option<DiskDone> {
        match self.tickets.remove(&done.ticket) {
            None => return Some(done),
            Some(Purpose::Range { read, range }) => {
                self.range_ended(shelf.book, read, range, done.result);
            }
            Some(Purpose::Window { id, start, .. }) => {
                self.window_ended(shelf.book, id, start, done.result);
            }
            Some(Purpose::Pages(id)) => self.pages_ended(shelf, id, done.result),
            Some(Purpose::Rescan(segment)) => self.rescan_ended(shelf, segment, done.result),
        }
        None
    }

    fn pages_ended(
        &mut self,
        shelf: &mut Shelf<'_>,
        id: PageId,
        result: Result<DiskOutput, DiskError>,
    ) {
        let (file, at, length) = bunch_place(shelf.book, id);
        let good = block_of(result, file, at as u32).is_ok_and(|bytes| {
            let good = self.pages.insert(shelf.incarnation, id, &bytes);
            good && bytes.len() as u64 == length
        });
        if !good {
            let bad = self.again.entry(id).or_default();
            *bad += 1;
            if *bad < READ_TRIES {
                self.wanted.push(Purpose::Pages(id));
                return;
            }
        }
        self.again.remove(&id);
        release(shelf.book, id.segment);
        let askers = self.asking.remove(&id).unwrap_or_default();
        if good {
            self.ask_again(shelf, askers);
        } else {
            self.rescan(shelf, id.segment, askers);
        }
    }

    fn ask_again(&mut self, shelf: &mut Shelf<'_>, askers: Vec<Asked>) {
        for asked in askers {
            if let Some(done) = self.begin(shelf, asked) {
                self.finish(done);
            }
        }
    }

    /// The footer of a segment can not be read: its groups tell the same.
    fn rescan(&mut self, shelf: &mut Shelf<'_>, segment: u32, askers: Vec<Asked>) {
        let Some(known) = shelf.book.segments.get(&segment) else {
            self.ask_again(shelf, askers);
            return;
        };
        let (_, waiting) = self.rescans.entry(segment).or_insert_with(|| {
            self.wanted.push(Purpose::Rescan(segment));
            (Rescan::of(known, shelf.incarnation), Vec::new())
        });
        if waiting.is_empty() {
            hold(shelf.book, segment);
        }
        waiting.extend(askers);
    }

    fn rescan_place(&self, segment: u32) -> (FileId, u64, u64) {
        let piece = self.rescans.get(&segment).and_then(|(it, _)| it.piece());
        let (file, at, length) = piece.expect("a piece is wanted while there is one");
        (file, at.0, length.0)
    }

    fn rescan_ended(
        &mut self,
        shelf: &mut Shelf<'_>,
        segment: u32,
        result: Result<DiskOutput, DiskError>,
    ) {
        let Some((rescan, _)) = self.rescans.get_mut(&segment) else {
            return;
        };
        let bytes = block_of(result, FileId(0), 0);
        rescan.took(bytes.as_ref().map(|bytes| bytes.as_ref()).map_err(|e| *e));
        if rescan.piece().is_some() {
            self.wanted.push(Purpose::Rescan(segment));
            return;
        }
        let Some((rescan, askers)) = self.rescans.remove(&segment) else {
            return;
        };
        release(shelf.book, segment);
        match rescan.finish() {
            Ok((index, is_whole)) => {
                shelf.book.index_anew(segment, index, is_whole);
                self.ask_again(shelf, askers);
            }
            Err(error) => askers.into_iter().for_each(|asked| self.fail(asked, error)),
        }
    }

    fn fail(&mut self, asked: Asked, error: DiskError) {
        if let Asked::Unfold(id) = asked {
            let waiting = self.unfolding.remove(&id);
            let askers = waiting.map(|(_, askers)| askers).unwrap_or_default();
            askers.into_iter().for_each(|asked| self.fail(asked, error));
            return;
        }
        let token = asked.token();
        let result = Err(JournalError::Device(error));
        self.finish(ReadDone { token, result });
    }

    pub(super) fn finish(&mut self, done: ReadDone) {
        match done.token {
            CLEANING => self.cleaning = Some(done),
            SCRUB => self.scrubbed = Some(done),
            _ => self.finished.push(done),
        }
    }

    /// The end of the cleaner's read, if it has come.
    pub fn take_cleaning(&mut self) -> Option<ReadDone> {
        self.cleaning.take()
    }

    /// True if the next turn has something to do for them even if nothing happens.
    pub fn has_unchecked(&self) -> bool {
        !self.unchecked.is_empty()
    }

    pub fn take_finished(&mut self, book: &mut Book) -> Vec<ReadDone> {
        self.check_on(book);
        std::mem::take(&mut self.finished)
    }

    /// True if operations are under way or wanted.
    pub fn is_busy(&self) -> bool {
        !self.tickets.is_empty()
            || !self.wanted.is_empty()
            || !self.waiting.is_empty()
            || self.has_unchecked()
            || !self.asking.is_empty()
            || !self.rescans.is_empty()
    }

    /// Gives up pages beyond the limit. While reads wait for some, twice as many are kept.
    pub fn shrink(&mut self, limit: u64) {
        let patience = if self.asking.is_empty() {
            limit
        } else {
            limit * 2
        };
        self.pages.shrink(patience);
        let waits = usize::from(!self.asking.is_empty());
        self.unfolded.shrink(UNFOLDED_PIECES_MAX * (1 + waits));
    }
}

impl Reads {
    /// True if the part is taken apart now; else `asked` waits for that.
    fn unfold_for(&mut self, shelf: &mut Shelf<'_>, id: FoldId, asked: Asked) -> bool {
        if let Some((_, askers)) = self.unfolding.get_mut(&id) {
            askers.push(asked);
            return false;
        }
        let stream = shelf.book.streams.get(id.stream);
        let part = stream.and_then(|stream| Some(&stream.parts[stream.part_at(id.first)?]));
        let Some(part) = part else {
            self.unfolded.insert(id, Vec::new());
            return true;
        };
        let unfolding = Unfolding::of(id.stream, part);
        self.unfolding.insert(id, (unfolding, vec![asked]));
        !self.unfold(shelf, id).is_empty()
    }

    /// Takes the part apart as far as pages are in memory; if to the end, returns the questions
    /// that wait for it.
    fn unfold(&mut self, shelf: &mut Shelf<'_>, id: FoldId) -> Vec<Asked> {
        let Some((mut unfolding, askers)) = self.unfolding.remove(&id) else {
            return Vec::new();
        };
        match unfolding.step(shelf.book, &self.pages) {
            Ok(()) => {
                self.unfolded.insert(id, unfolding.finish());
                askers
            }
            Err(page) => {
                self.unfolding.insert(id, (unfolding, askers));
                self.want(shelf, page, Asked::Unfold(id));
                Vec::new()
            }
        }
    }
}
