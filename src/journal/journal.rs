//! The journal's face: stage, write, flush, read, forget.

use crate::base::crc::crc32c;
use crate::base::limits::STAGED_BYTES_MAX;
use crate::base::{ByteCount, Now, Ticks};
use crate::journal::cleaning::cleaner::{Cleaner, Tools};
use crate::journal::files::next::{FilesFound, Need};
use crate::journal::format::group::{HEAD_BYTES_MAX, Kind, Row, group_bytes};
use crate::journal::index::segment::SegmentIndex;
use crate::journal::index::streams::Stream;
use crate::journal::read::plan::Asked;
use crate::journal::read::reads::Reads;
use crate::journal::recovery::boot::BootReader;
use crate::journal::recovery::recover::recover;
use crate::journal::write::buffer::CopyNumber;
use crate::journal::write::writer::{REMOVALS_SHARE, Start, Writer};
use crate::runtime::{BlockPool, Directory, DiskDone, DiskError, DiskOp, DiskSpace, FileId};

use super::damage::{Damage, LostRange};
use super::entry::{Entry, Index, Placed, Sequence, Slice, StreamId};
use super::error::JournalError;
use super::growth::Growth;
use super::memory::Memory;
use super::requests::{
    Extent, ReadDone, ReadRequest, Replay, RewriteRequest, Rewriting, ScrubSettings, SearchRequest,
    Settings, Snapshots,
};
use super::scrub::Scrub;
use super::tickets::Tickets;

/// One shard's journal. Owned by the shard; every method returns at once.
pub struct Journal {
    pub(super) writer: Writer,
    pub(super) reads: Reads,
    pub(super) cleaner: Cleaner,
    pub(super) scrub: Scrub,
    memory: Memory,
    tickets: Tickets,
    damage: Vec<Damage>,
    /// As many indexes as lost write groups may have held whose rows are not known; 0 without such
    /// a loss.
    lost_indexes: i64,
    /// `reconcile` has been called.
    is_reconciled: bool,
    /// An entry was refused for want of space, and there was no other segment since.
    lacks_room: bool,
    /// The newest write group of this process that has a cut.
    last_cut: Sequence,
}

impl Journal {
    /// Opens the journal in `directory`, or makes a new one where there is none. Cuts a torn tail,
    /// keeps and reports damage, and tells `replay` what there is. `reconcile` and `accept_damage`
    /// are to follow.
    pub fn open(
        settings: Settings,
        directory: &mut dyn Directory,
        pool: BlockPool,
        now: Now,
        replay: &mut dyn Replay,
    ) -> Result<Self, JournalError> {
        let found = recover(settings, directory, &pool, replay)?;
        let indexed_from = found.book.segments.keys().next().copied().unwrap_or(0);
        let growth = Growth::new(now.ticks, settings.cache_bytes, pool.clone());
        let start = Start {
            book: found.book,
            tail: found.tail,
            superblock: found.superblock,
            files: FilesFound {
                spare: found.spare,
                open: found.tail.file,
                next_segment: found.next_segment,
                next_file: found.next_file,
            },
            footers_due: found.footers_due,
            saved_from: found.saved_from,
            is_damaged: !found.damage.is_empty(),
        };
        let mut writer = Writer::new(settings, pool, start, now);
        if let Some(entries) = found.buffered {
            writer.append_recovered(&entries, !found.damage.is_empty(), directory, replay)?;
            directory.remove(FileId::WRITE_BUFFER)?;
        }
        Ok(Self {
            writer,
            reads: Reads::new(settings),
            cleaner: Cleaner::default(),
            scrub: Scrub::default(),
            memory: Memory::new(growth, indexed_from),
            tickets: Tickets::default(),
            damage: found.damage,
            lost_indexes: found.lost_indexes,
            is_reconciled: false,
            lacks_room: false,
            last_cut: Sequence(0),
        })
    }

    /// What recovery found to be lost or unreadable though it had been acknowledged.
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// Once after `open`: `known` are the streams that the caller has on record elsewhere. One that
    /// nothing here speaks of has no entries, unless write groups are lost whose rows are not
    /// known: then it may have had them there, and goes on behind them; `replay` is told.
    /// `accept_damage` is to follow. A later call changes nothing: the streams that only it knows
    /// are newer than the loss.
    pub fn reconcile(
        &mut self,
        known: &mut dyn Iterator<Item = StreamId>,
        replay: &mut dyn Replay,
    ) {
        let is_first = !std::mem::replace(&mut self.is_reconciled, true);
        if self.lost_indexes > 0 && is_first {
            let end = Index(self.lost_indexes);
            let open = self.writer.open_segment();
            for stream in known {
                if self.writer.book.streams.get(stream).is_none() {
                    self.writer.book.obtain(open, stream).end = end;
                    replay.lost(stream, end);
                }
            }
        }
    }

    /// Once after `reconcile`, when this start is certain to go on. Checkpoints after damage wait
    /// for it: they hide the loss from later starts, which may read what the device refuses today.
    pub fn accept_damage(&mut self) {
        self.writer.checkpoints.release();
    }

    /// All entries of `stream` from `from` on, read while the machine boots.
    pub fn read_at_boot(
        &mut self,
        directory: &mut dyn Directory,
        stream: StreamId,
        from: Index,
    ) -> Result<Vec<Slice>, JournalError> {
        let mut reader = BootReader {
            directory,
            shelf: self.writer.shelf(),
            reads: &mut self.reads,
        };
        reader.read_all(stream, from)
    }

    /// The caller has a new stream. While a start would still find a loss of unknown rows, the
    /// stream's state is written at once, or that start would take it for one that lost its
    /// entries. If there is no room, the next checkpoint brings it.
    pub fn create_stream(&mut self, stream: StreamId, snapshots: &dyn Snapshots) {
        if self.lost_indexes > 0 {
            let open = self.writer.open_segment();
            self.writer.book.obtain(open, stream);
            let _ = self.writer.stage_state(snapshots, stream);
        }
    }

    /// How many write groups may be in flight, and whether a write is durable by itself (as
    /// O_DSYNC) or needs a flush after it. For benches; the defaults stand in `limits`.
    pub fn tune(&mut self, groups_in_flight: usize, writes_durable: bool) {
        self.writer.tune(groups_in_flight, writes_durable);
    }

    /// Lets the cache grow to its bound with entries that nobody has asked for yet.
    pub(crate) fn cache_unread_entries(&mut self) {
        self.memory.growth.keeps_unread = true;
    }

    /// Lets relaxed entries be acknowledged from the page cache: see `last_copy`.
    pub(crate) fn enable_write_buffer(&mut self) {
        self.writer.enable_write_buffer();
    }

    /// Makes the write of every group durable. Groups of relaxed entries still linger before it.
    pub(crate) fn flush_every_group(&mut self) {
        self.writer.appender.flushes_every_group = true;
    }

    /// Has all that is staged written without lingering, because somebody waits for its flush.
    pub(crate) fn end_linger(&mut self) {
        self.writer.end_linger();
    }

    /// Returns the copy of the entry that was just staged, if it has one in the write buffer. The
    /// entry survives a kill once `stored_copy` has reached that, or once its group is written.
    pub(crate) fn last_copy(&self) -> Option<CopyNumber> {
        self.writer.relaxed.as_ref()?.last_copy
    }

    /// Returns the last copy in the write buffer that the kernel has.
    pub(crate) fn stored_copy(&self) -> CopyNumber {
        let relaxed = self.writer.relaxed.as_ref();
        relaxed.map_or(CopyNumber(0), |it| it.buffer.stored())
    }

    /// Gives the entry its place before any I/O happens.
    ///
    /// # Errors
    /// `OutOfRange`: `first` is not the stream's end (0 for a new stream), or the term is lower
    /// than the last entry's. Another node may have sent the entry, and its mistakes must not stop
    /// this one.
    pub fn stage(&mut self, entry: &Entry<'_>) -> Result<Placed, JournalError> {
        let length = entry.head.len() + entry.body.len();
        let segment = self.writer.settings.segment_bytes.as_usize();
        let spared = segment / REMOVALS_SHARE;
        let least = group_bytes(length, 1) + SegmentIndex::default().footer_reserve() + spared;
        if least > segment || entry.head.len() > HEAD_BYTES_MAX {
            let length = length as u64;
            return Err(JournalError::TooLarge { length });
        }
        let stream = self.writer.book.streams.get(entry.stream);
        let (end, term) = stream.map_or((Index(0), entry.term), |it| (it.end, it.term));
        if entry.first != end || entry.term < term {
            return Err(JournalError::OutOfRange);
        }
        // Producers fill that room as soon as there is some; metadata is little, and would starve.
        let is_full = self.writer.unwritten_bytes() > STAGED_BYTES_MAX.0;
        if is_full && !entry.stream.is_internal() {
            return Err(JournalError::Busy);
        }
        let row = Row {
            stream: entry.stream,
            first: entry.first,
            time_max: entry.time_max,
            note: entry.note,
            term: entry.term,
            count: entry.count,
            length: length as u32,
            body_sum: entry.body_sum,
            head_sum: crc32c(entry.head),
            head_length: entry.head.len() as u16,
            kind: Kind::Entry,
        };
        let has_room = self.lacks_room && self.writer.files.has_prepared(Need::Data);
        let placed = self
            .writer
            .put(&row, entry.head, entry.body, entry.flush_within);
        let is_refused = matches!(placed, Err(JournalError::Full));
        self.lacks_room = is_refused || self.lacks_room && !has_room;
        placed
    }

    /// An entry was refused for want of space, and there is still none for another segment. Smaller
    /// ones may find room yet.
    pub fn is_full(&self) -> bool {
        self.lacks_room && !self.writer.files.has_prepared(Need::Data)
    }

    /// Gives up all of `stream` below `first`; durable with the write group that is returned.
    pub fn trim(&mut self, stream: StreamId, first: Index) -> Result<Placed, JournalError> {
        let row = Row::bare(Kind::Trim, stream, first);
        self.writer.put(&row, &[], &[], None)
    }

    /// Gives up all of `stream` from `end` on. The next entry begins there, in any term that is not
    /// lower than what remains. `end` should lie between two entries: one that reaches beyond it
    /// goes as a whole. Durable with the write group that is returned, and found by a start before
    /// anything that follows. The caller's snapshots must go back at once, too.
    ///
    /// # Errors
    /// `OutOfRange`: the stream does not hold `end`, or is not known. One without entries can begin
    /// further down.
    pub fn cut(&mut self, stream: StreamId, end: Index) -> Result<Placed, JournalError> {
        let (first, last) = self.range(stream).ok_or(JournalError::OutOfRange)?;
        let lowest = if first == last { Index(0) } else { first };
        if end < lowest || end > last {
            return Err(JournalError::OutOfRange);
        }
        if end == last {
            let group = self.writer.newest_staged();
            return Ok(Placed { group });
        }
        let placed = self.writer.put_cut(stream, end)?;
        self.reads.cut(stream, end);
        self.cleaner.cut();
        self.last_cut = placed.group;
        Ok(placed)
    }

    /// False if all entries of this write group are still in their streams, as far as cuts go.
    pub fn may_be_cut(&self, group: Sequence) -> bool {
        group <= self.last_cut
    }

    /// Gives up `stream`; durable with the write group that is returned.
    pub fn drop_stream(&mut self, stream: StreamId) -> Result<Placed, JournalError> {
        let row = Row::bare(Kind::Drop, stream, Index(0));
        self.writer.put(&row, &[], &[], None)
    }

    /// The last write group of which every byte is on stable storage.
    pub fn flushed(&self) -> Sequence {
        self.writer.flushed()
    }

    /// The last write group whose write has ended (it survives the process, not the power).
    pub fn written(&self) -> Sequence {
        self.writer.written()
    }

    /// The write group that `stage` fills now.
    pub fn staged(&self) -> Sequence {
        self.writer.staged()
    }

    /// The newest write group that holds something.
    pub fn newest_staged(&self) -> Sequence {
        self.writer.newest_staged()
    }

    /// The failure that ended this journal's work, if one has.
    pub fn failure(&self) -> Option<DiskError> {
        self.writer.failure()
    }

    /// Hands out what the device should do next: called at the end of every turn.
    pub fn end_turn(&mut self, now: Now, snapshots: &dyn Snapshots, disk: &mut Vec<DiskOp>) {
        let (writer, reads, tickets) = (&mut self.writer, &mut self.reads, &mut self.tickets);
        writer.now = now.ticks;
        if writer.runs() && !writer.is_closing() {
            self.cleaner.clean(&mut Tools {
                writer,
                reads,
                snapshots,
            });
            if self.scrub.is_active {
                self.scrub.step(writer, reads);
            }
        }
        reads.hand_out(&writer.book, || tickets.draw(), disk);
        if !writer.runs() {
            reads.shrink(writer.settings.index_cache_bytes.0);
            return;
        }
        if !writer.is_closing() {
            if let Some(relaxed) = &mut writer.relaxed {
                relaxed.buffer.end_turn(tickets, disk);
            }
            self.cleaner.sweep(writer, reads);
            writer.checkpoint(snapshots);
            writer.write_footer(tickets, disk);
            let tail = writer.horizon();
            writer.files.prepare(now, tail, tickets, disk);
        }
        writer.flush_written(now, tickets, disk);
        writer.write_groups(now, tickets, disk);
        self.memory.shrink(now, writer, reads);
        writer.write_superblock(tickets, disk);
        writer.write_zeroes(tickets, disk);
    }

    /// Lets the scrub read its share for the time since the last call; to be called every few
    /// seconds. Returns the ranges that it could not read since then, which `take_lost` reports
    /// too.
    pub fn scrub(&mut self, settings: ScrubSettings, now: Now) -> Vec<LostRange> {
        self.scrub.tick(&self.writer.book, settings, now);
        std::mem::take(&mut self.reads.lost_in_scrub)
    }

    /// Returns true, once, if all entries of `streams` have just been read from the device, and
    /// `take_lost` has reported those that are damaged. Otherwise it has them read: ask again.
    pub fn scrub_now(&mut self, streams: &[StreamId]) -> bool {
        self.reads.lost.is_empty() && self.scrub.take_requested(&self.writer.book, streams)
    }

    /// A disk operation of this journal's ended.
    pub fn completed(&mut self, now: Now, done: DiskDone) {
        let left = self.reads.completed(&mut self.writer.shelf(), done);
        if let Some(done) = left {
            self.writer.completed(now, done);
        }
    }

    /// Has entries of a stream made anew: see `rewriting`, and call it in every turn until it ends.
    /// One at a time.
    pub fn rewrite(&mut self, request: RewriteRequest) {
        self.cleaner.rewrite(request);
    }

    /// How far that is.
    pub fn rewriting(&mut self) -> Rewriting {
        self.cleaner.rewriting()
    }

    /// What the caller made of the entries that `rewriting` gave it: as many indexes in the same
    /// order, with smaller payloads, or holes.
    pub fn rewritten(&mut self, slices: Vec<Slice>) {
        self.cleaner.rewritten(slices);
    }

    /// True if the cleaner goes on in the next turn though nothing happens: it should come at once.
    pub fn rewrites_on(&self) -> bool {
        self.cleaner.wants_turn(&self.writer) && self.writer.runs() && !self.writer.is_closing()
    }

    /// When `end_turn` wants to be called again though nothing happens: for the flush of relaxed
    /// entries, say, or the seal after the last write group. None if never.
    pub fn wake_at(&self) -> Option<Ticks> {
        if self.writer.failure().is_some() {
            return None;
        }
        // These are not looked after any more once the journal closes.
        let [files, memory] = match self.writer.is_closing() {
            true => [None; 2],
            false => {
                let files = self.writer.files.wake_at(self.writer.horizon());
                [files, self.memory.wake_at()]
            }
        };
        Ticks::earliest([files, memory, self.writer.wake_at()])
    }

    /// No more will be staged: write, flush and seal what there is, and mark the stop clean.
    pub fn close(&mut self) {
        self.writer.close();
    }

    /// True when everything staged is flushed, sealed, and nothing is under way. After `close`:
    /// when the clean stop is marked, too. A journal that failed comes to rest when the device has
    /// answered all it was asked.
    pub fn at_rest(&self) -> bool {
        !self.reads.is_busy() && self.writer.is_at_rest()
    }

    /// Starts a read. Some: it ended at once (resident). None: see `take_finished`.
    pub fn read(&mut self, request: ReadRequest) -> Option<ReadDone> {
        let done = self.ask(Asked::Read(request));
        match done {
            Some(_) => self.reads.hits += 1,
            None => self.reads.misses += 1,
        }
        done
    }

    /// Starts a search. Some: it ended at once. None: see `take_finished`.
    pub fn search(&mut self, request: SearchRequest) -> Option<ReadDone> {
        self.ask(Asked::Search(request, request.from))
    }

    fn ask(&mut self, asked: Asked) -> Option<ReadDone> {
        self.reads.begin(&mut self.writer.shelf(), asked)
    }

    /// True if reads go on in the next turn though nothing happens: it should come at once.
    pub fn has_unchecked_reads(&self) -> bool {
        self.reads.has_unchecked()
    }

    /// Reads and searches that ended since the last call.
    pub fn take_finished(&mut self) -> Vec<ReadDone> {
        self.reads.take_finished(&mut self.writer.book)
    }

    /// The lowest and the next index of `stream`; None if it has never had an entry, or is dropped.
    pub fn range(&self, stream: StreamId) -> Option<(Index, Index)> {
        let stream = self.writer.book.streams.get(stream)?;
        Some((stream.first, stream.end))
    }

    /// Estimates the most bytes and entries that a read of `stream` from `from` on can return. The
    /// part that holds `from` counts whole; the size of one that was split is itself an estimate.
    pub(crate) fn size_from(&self, stream: StreamId, from: Index) -> (ByteCount, usize) {
        let stream = self.writer.book.streams.get(stream);
        let parts = stream.map_or(&[][..], |stream| &stream.parts[..]);
        let parts = &parts[parts.partition_point(|part| part.end <= from)..];
        let bytes = parts.iter().map(|part| part.bytes).sum();
        let entries = parts.iter().map(|part| part.rows as usize).sum();
        (ByteCount(bytes), entries)
    }

    /// The bytes of `stream` that are kept, padding and tables aside.
    pub fn stream_bytes(&self, stream: StreamId) -> ByteCount {
        let stream = self.writer.book.streams.get(stream);
        ByteCount(stream.map_or(0, Stream::bytes))
    }

    /// The oldest part of `stream`, and whether it lies in a sealed segment.
    pub fn oldest_extent(&self, stream: StreamId) -> Option<(Extent, bool)> {
        let stream = self.writer.book.streams.get(stream)?;
        let part = stream.parts.first()?;
        let extent = part.extent(stream.first);
        Some((extent, part.segment != self.writer.open_segment()))
    }

    /// Where the entries at the beginning of `stream` cease to be older than `time`, if its oldest
    /// part lies in the open segment: there it may grow for years, and never be old as a whole.
    pub fn old_until(&self, stream: StreamId, time: i64) -> Option<Index> {
        let book = &self.writer.book;
        let stream = book.streams.get(stream)?;
        let open = self.writer.open_segment();
        let part = stream.parts.first().filter(|part| part.segment == open)?;
        let index = book.segments.get(&open)?.index.as_ref()?;
        let run = index.run_of(stream.id, part.run, stream.first)?;
        Some(index.old_until(run, stream.first, time))
    }

    /// To be called every few seconds. Asks, at the end of this turn, what the file system has and
    /// can still give, and looks for segments to clean.
    pub fn survey(&mut self) {
        self.cleaner.look_soon();
        self.writer.files.survey();
    }

    /// What it said when it was last asked; None before the first answer.
    pub fn disk_space(&self) -> Option<DiskSpace> {
        self.writer.files.space()
    }
}
