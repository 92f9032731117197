//! The way from a staged row to its write group, and all that goes on while data is written.

use crate::base::limits::{JOURNAL_GROUPS_IN_FLIGHT, JOURNAL_SEAL_WAIT, JOURNAL_WRITES_DURABLE};
use crate::base::{ByteCount, IdMap, Now, Position, Span, Ticks};
use crate::journal::entry::{Index, Placed, Sequence, StreamId};
use crate::journal::error::JournalError;
use crate::journal::files::next::{Files, FilesFound, Need};
use crate::journal::format::group::{Kind, Row, SegmentPosition, VERSION_WITH_CUTS};
use crate::journal::format::superblock::Superblock;
use crate::journal::index::book::{Book, Segment, Tail};
use crate::journal::index::cache::{Cache, Shelf};
use crate::journal::index::segment::SegmentIndex;
use crate::journal::requests::Settings;
use crate::runtime::{BlockPool, DiskError, FileId, Ticket};

use super::appender::{Appender, Room, Shape};
use super::buffer::{CopyNumber, WriteBuffer};
use super::checkpoint::Checkpoints;
use super::footer::Footers;
use super::pacer::Pacer;

/// Without a next segment, 1/32 of the open one is reserved for trims, drops and checkpoints.
pub const REMOVALS_SHARE: usize = 32;

/// What an operation under way is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Group {
        sequence: Sequence,
        file: FileId,
        at: Position,
        length: ByteCount,
        began: Ticks,
    },
    Flush,
    Superblock {
        version: u16,
    },
    /// A slice of a footer, or the flush behind the last one (of no bytes).
    Footer {
        length: ByteCount,
    },
}

/// What was written since the journal was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub groups: u64,
    pub flushes: u64,
    pub entries: u64,
    pub staged: ByteCount,
    pub written: ByteCount,
}

/// What a start gives the writer to go on with.
#[derive(Debug)]
pub struct Start {
    pub book: Book,
    pub tail: Tail,
    pub superblock: Superblock,
    pub files: FilesFound,
    /// Sealed segments without a footer.
    pub footers_due: Vec<u32>,
    /// As in `Checkpoints`.
    pub saved_from: Sequence,
    /// Acknowledged data is lost: checkpoints wait until the caller goes on all the same.
    pub is_damaged: bool,
}

/// The write buffer, and what the writer knows about the groups of its copies.
#[derive(Debug)]
pub struct Relaxed {
    pub buffer: WriteBuffer,
    /// The copy by which the last staged row is acknowledged. None: it waits for its group.
    pub last_copy: Option<CopyNumber>,
    /// The newest group with a row that waits for it.
    pub(super) awaited: Sequence,
    /// The newest group that has lingered, and since when.
    pub(super) lingered: (Sequence, Ticks),
}

/// All that is written, and the book of what is where.
pub struct Writer {
    pub settings: Settings,
    pub book: Book,
    /// Written groups that are still in memory.
    pub cache: Cache,
    pub files: Files,
    pub(in crate::journal) appender: Appender,
    /// None: relaxed entries are acknowledged when their group is written.
    pub relaxed: Option<Relaxed>,
    pub pacer: Pacer,
    pub checkpoints: Checkpoints,
    pub(super) footers: Footers,
    pub superblock: Superblock,
    pub(super) superblock_under_way: bool,
    /// The superblock says this version, durably.
    pub(super) version: u16,
    pub(super) pool: BlockPool,
    pub(super) groups_in_flight: usize,
    pub(super) writes_durable: bool,
    pub(super) counts: Counts,
    /// The newest sealed group holds rows: no seal has followed it.
    pub(super) unsealed: bool,
    /// When the last turn ended.
    pub now: Ticks,
    /// When there last came to be nothing to write, or a flush then ended.
    pub(super) idle_since: Ticks,
    pub(super) closing: bool,
    /// The clean stop is marked.
    pub(super) closed: bool,
    /// The device's, after which nothing more is written.
    pub(super) failure: Option<DiskError>,
    pub(super) under_way: IdMap<Ticket, Purpose>,
    /// For states while they are staged, so that not each takes memory of its own.
    pub(super) scratch: Vec<u8>,
}

/// What a row is for, when there is hardly any space.
fn need_of(row: &Row) -> Need {
    match row.kind {
        // Topics are deleted, and given less retention, by entries of the metadata.
        Kind::Entry if row.stream.is_internal() => Need::Removal,
        Kind::Entry => Need::Data,
        Kind::Moved => Need::Cleaning,
        // No segment is freed before a checkpoint does without it.
        Kind::Trim | Kind::Cut | Kind::Drop | Kind::Checkpoint | Kind::Segments => Need::Removal,
    }
}

impl Writer {
    pub fn new(settings: Settings, pool: BlockPool, start: Start, now: Now) -> Self {
        let mut book = start.book;
        book.parts_max = settings.parts_max;
        let shape = Shape {
            segment_bytes: settings.segment_bytes.as_usize(),
            chunk_bytes: settings.chunk_bytes.as_usize(),
            incarnation: settings.incarnation,
            session: start.superblock.session,
        };
        // Segments with a stream's only readable checkpoint are kept until a round has saved all.
        let needed = book.replay_from().unwrap_or(0);
        let replay_from = start.superblock.replay_from.min(needed);
        let mut checkpoints = Checkpoints::new(replay_from, start.saved_from);
        if start.is_damaged {
            checkpoints.hold();
        }
        Self {
            settings,
            book,
            cache: Cache::default(),
            files: Files::new(&settings, start.files, now.ticks),
            appender: Appender::new(shape, start.superblock.version, pool.clone(), start.tail),
            relaxed: None,
            pacer: Pacer::default(),
            checkpoints,
            footers: Footers::new(start.footers_due),
            superblock: start.superblock,
            superblock_under_way: false,
            version: start.superblock.version,
            pool,
            groups_in_flight: JOURNAL_GROUPS_IN_FLIGHT,
            writes_durable: JOURNAL_WRITES_DURABLE,
            counts: Counts::default(),
            unsealed: false,
            now: now.ticks,
            idle_since: now.ticks,
            closing: false,
            closed: false,
            failure: None,
            under_way: IdMap::default(),
            scratch: Vec::new(),
        }
    }

    /// See `Journal::tune`.
    pub fn tune(&mut self, groups_in_flight: usize, writes_durable: bool) {
        assert!(groups_in_flight > 0, "some group must be allowed to leave");
        self.groups_in_flight = groups_in_flight;
        self.writes_durable = writes_durable;
    }

    /// Makes room for a row, copies its payload and notes where it is. `flush_within`: as in
    /// `Entry`.
    pub fn put(
        &mut self,
        row: &Row,
        head: &[u8],
        body: &[u8],
        flush_within: Option<Span>,
    ) -> Result<Placed, JournalError> {
        if self.failure.is_some() || self.closing {
            return Err(JournalError::Stopped);
        }
        self.make_room(row)?;
        let at = self.appender.put(row, head, body, flush_within);
        self.counts.entries += 1;
        self.counts.staged.0 += u64::from(row.length);
        let tail = self.appender.tail();
        self.book.place(tail.segment, row, at);
        self.buffer_row(row, [head, body], flush_within.is_some());
        Ok(Placed {
            group: tail.sequence,
        })
    }

    /// Stages a row that gives up the end of a stream. The first in a journal raises the version,
    /// and no group is written before the superblock says so: a binary that does not know the row
    /// must not open the journal, or it would take the groups for damaged.
    pub fn put_cut(&mut self, stream: StreamId, end: Index) -> Result<Placed, JournalError> {
        let placed = self.put(&Row::bare(Kind::Cut, stream, end), &[], &[], None)?;
        self.superblock.version = VERSION_WITH_CUTS;
        self.appender.version = VERSION_WITH_CUTS;
        Ok(placed)
    }

    /// True while the superblock does not say the version that groups have by now.
    pub(super) fn awaits_version(&self) -> bool {
        self.version < self.appender.version
    }

    fn make_room(&mut self, row: &Row) -> Result<(), JournalError> {
        let length = row.length as usize;
        let open = self.appender.tail().segment;
        let mut reserve = self.book.index_mut(open).footer_reserve();
        let need = need_of(row);
        if !self.files.has_prepared(Need::Data) {
            reserve += self.kept_for_removals(need, length, reserve)?;
        }
        self.move_to(self.appender.room(length, reserve), length, need)
    }

    /// Begins the group, chunk or segment that `room` names, for a payload of `length` bytes.
    #[inline]
    pub(super) fn move_to(
        &mut self,
        mut room: Room,
        length: usize,
        need: Need,
    ) -> Result<(), JournalError> {
        if room == Room::ThisGroup {
            return Ok(());
        }
        if room == Room::NextSegment && !self.files.may_begin(need) {
            return Err(self.files.why_no_segment());
        }
        if !self.appender.is_empty() {
            self.seal_group();
        }
        if room == Room::NextSegment {
            self.roll();
            room = Room::NextChunk;
        }
        if room == Room::NextChunk {
            let unused = self.appender.next_chunk(length);
            self.cache.end_chunk(unused);
        }
        Ok(())
    }

    /// Without a segment to go on in, the end of this one is for giving up what is old, and all of
    /// it if it lies in the reserve. Returns how much of the end a row of this need must leave.
    fn kept_for_removals(
        &mut self,
        need: Need,
        length: usize,
        reserve: usize,
    ) -> Result<usize, JournalError> {
        let removals = self.settings.segment_bytes.as_usize() / REMOVALS_SHARE;
        if need == Need::Data {
            return match self.files.is_in_reserve() {
                true => Err(self.files.why_no_segment()),
                false => Ok(removals),
            };
        }
        if self.appender.room(length, reserve + removals) == Room::NextSegment {
            self.files.want_reserve(need);
        }
        Ok(match need {
            Need::Data | Need::Cleaning => removals,
            Need::Removal => 0,
        })
    }

    /// Ends the open group and keeps a view of it for readers.
    pub fn seal_group(&mut self) {
        let rows = !self.appender.is_empty();
        let group = self.appender.seal();
        let end = group.at + group.bytes.len() as u32;
        let start = SegmentPosition {
            segment: group.segment,
            at: group.at,
        };
        self.cache.push(start, group.bytes.clone());
        if let Some(segment) = self.book.segments.get_mut(&start.segment) {
            segment.used = end;
        }
        self.unsealed = rows;
    }

    /// See `Journal::end_segment`.
    pub fn end_segment(&mut self) {
        if !self.runs() || self.closing || !self.files.may_begin(Need::Data) {
            return;
        }
        if self.has_open_rows() {
            self.seal_group();
        }
        self.roll();
    }

    /// Goes on in the prepared file.
    fn roll(&mut self) {
        let (number, file) = self.files.take_prepared();
        let sealed = self.appender.tail().segment;
        self.footers.owe(sealed);
        self.book.index_bytes += self.book.index_mut(sealed).memory_bytes();
        self.checkpoints.begin();
        let mut segment = Segment::new(number, file);
        segment.first = self.staged();
        segment.began = Some(self.now);
        segment.index = Some(SegmentIndex::default());
        self.book.segments.insert(number, segment);
        let unused = self.appender.next_segment(number, file);
        self.cache.end_chunk(unused);
    }

    /// All that answers come from, for the time of one call.
    pub fn shelf(&mut self) -> Shelf<'_> {
        let has_copies = self.relaxed.is_some() && self.has_open_rows();
        Shelf {
            horizon: self.horizon(),
            open: if has_copies {
                self.appender.open_payloads()
            } else {
                &[]
            },
            book: &mut self.book,
            cache: &self.cache,
            incarnation: self.settings.incarnation,
        }
    }

    /// Rows from here on can not be read yet.
    pub fn horizon(&self) -> SegmentPosition {
        let tail = self.appender.tail();
        SegmentPosition {
            segment: tail.segment,
            at: tail.at,
        }
    }

    /// The segment that grows.
    pub fn open_segment(&self) -> u32 {
        self.appender.tail().segment
    }

    /// See `Journal::flushed`.
    pub fn flushed(&self) -> Sequence {
        self.appender.flushed
    }

    /// See `Journal::written`.
    pub fn written(&self) -> Sequence {
        self.appender.written
    }

    /// The open group, which takes the next row.
    pub fn staged(&self) -> Sequence {
        self.appender.tail().sequence
    }

    /// True if the open group holds rows.
    pub fn has_open_rows(&self) -> bool {
        !self.appender.is_empty()
    }

    /// The newest group that holds a row.
    pub fn newest_staged(&self) -> Sequence {
        let open = self.staged();
        if self.has_open_rows() {
            open
        } else {
            Sequence(open.0 - 1)
        }
    }

    /// Where the oldest group begins that the device may still read from memory.
    pub fn unwritten_from(&self) -> SegmentPosition {
        let oldest = self.appender.groups.front();
        oldest.map_or(self.horizon(), |group| SegmentPosition {
            segment: group.segment,
            at: group.at,
        })
    }

    /// Bytes staged whose write has not ended.
    pub fn unwritten_bytes(&self) -> u64 {
        self.appender.unwritten_bytes
    }

    /// See `Appender::spares_a_slice`.
    pub fn spares_a_slice(&self, waiting: u64, last: Sequence) -> bool {
        self.appender.spares_a_slice(waiting, last)
    }

    /// A restart replays from this segment on; only older ones are cleaned or freed.
    pub fn replay_from(&self) -> u32 {
        self.checkpoints.replay_from
    }

    /// True if the segment's index is still needed in memory to write its footer.
    pub fn owes_footer(&self, segment: u32) -> bool {
        self.footers.are_owed_to(segment)
    }

    /// Takes a segment that is needed no more out of the book; its file is for later ones. False if
    /// its footer is being written.
    pub fn free_segment(&mut self, number: u32) -> bool {
        if self.footers.is_writing(number) {
            return false;
        }
        self.footers.forget(number);
        if let Some(segment) = self.book.remove_segment(number) {
            self.files.add_used(segment.file);
        }
        true
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    pub fn failure(&self) -> Option<DiskError> {
        self.failure
    }

    /// True while something may be written: the device works, and no clean stop is marked.
    pub fn runs(&self) -> bool {
        self.failure.is_none() && !self.closed
    }

    pub fn close(&mut self) {
        self.closing = true;
    }

    pub fn is_closing(&self) -> bool {
        self.closing
    }

    /// See `Journal::at_rest`; reads aside.
    pub fn is_at_rest(&self) -> bool {
        let is_buffering = self.relaxed.as_ref().is_some_and(|it| it.buffer.is_busy());
        let is_busy = !self.under_way.is_empty() || self.files.is_busy() || is_buffering;
        let is_closed_if_asked = self.closed || !self.closing;
        let is_done = self.is_drained() && !self.unsealed && is_closed_if_asked;
        !is_busy && (self.failure.is_some() || is_done)
    }

    /// True when no group is on its way, and all are flushed.
    pub(super) fn is_drained(&self) -> bool {
        self.is_still() && self.appender.unflushed.is_empty()
    }

    /// True when nothing is to be written.
    pub(super) fn is_still(&self) -> bool {
        self.appender.is_empty() && self.appender.groups.is_empty()
    }

    /// When there is something to flush or to seal though nothing happens.
    pub fn wake_at(&self) -> Option<Ticks> {
        let flush = self.appender.unflushed.flush_by();
        let idle = self.idle_since + JOURNAL_SEAL_WAIT;
        let flush = flush.map(|at| if self.is_still() { at.min(idle) } else { at });
        let seal = (self.is_drained() && self.unsealed).then_some(idle);
        // If that time has passed, the group waits for the device, whose completion brings a turn.
        let write = self.lingers_until().max(self.paced_until());
        let write = write.filter(|until| *until > self.now);
        Ticks::earliest([flush, seal, write])
    }
}
