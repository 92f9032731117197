//! The journal's public API: stage, write, flush, read, trim and truncate.

use crate::cleaning::cleaner::{Cleaner, Context};
use crate::cleaning::recount::Recount;
use crate::files::next::{FilesFound, Need};
use crate::format::group::{HEAD_BYTES_MAX, Kind, Row, group_bytes};
use crate::index::segment::SegmentIndex;
use crate::read::plan::Query;
use crate::read::reads::Reads;
use crate::recovery::boot::BootReader;
use crate::recovery::recover::recover;
use crate::sharing::growth::Growth;
use crate::sorting::sorter::Sorter;
use crate::write::buffer::CopyNumber;
use crate::write::pressure::{SpaceWait, WAIT_MAX};
use crate::write::reserve::REMOVALS_SHARE;
use crate::write::writer::{Start, Writer};
use thalweg_base::crc::crc32c;
use thalweg_base::limits::STAGED_BYTES_MAX;
use thalweg_base::{ByteCount, Now, Span, Ticks};
use thalweg_runtime::{BlockPool, Directory, DiskDone, DiskError, DiskOp, FileId};

use super::damage::Damage;
use super::entry::{Entry, Index, Placed, Sequence, Slice, StreamId};
use super::error::JournalError;
use super::memory::Memory;
use super::requests::{
    ReadDone, ReadRequest, Replay, RewriteRequest, Rewriting, SearchRequest, Settings, Snapshots,
};
use super::scheduler::Tickets;
use super::scrub::Scrub;

/// One shard's journal. Owned by the shard; no method blocks.
pub struct Journal {
    pub(super) writer: Writer,
    pub(super) reads: Reads,
    pub(super) cleaner: Cleaner,
    pub(super) sorter: Sorter,
    pub(super) scrub: Scrub,
    pub(super) recount: Recount,
    pub(super) memory: Memory,
    tickets: Tickets,
    damage: Vec<Damage>,
    /// What `note_missing_segments` has yet to store.
    missed: Option<Index>,
    was_closed: bool,
    /// The index ranges that recovery found only in the write buffer.
    pub(super) buffered: Vec<(StreamId, Index, Index)>,
    /// An upper bound on the indexes in lost write groups whose rows are unknown; 0 without such a
    /// loss.
    lost_indexes: i64,
    /// `reconcile` has been called.
    is_reconciled: bool,
    /// Whether an entry was rejected for lack of disk space, with no segment prepared since.
    pub(super) lacks_space: bool,
    pub(super) space_wait: SpaceWait,
    pub(super) space_wait_max: Span,
    pub(super) expects_trims: bool,
    /// The newest write group of this process that contains a truncation.
    last_truncation: Sequence,
}

impl Journal {
    /// Opens the journal in `directory`, creating it if there is none. Truncates a torn tail,
    /// records and reports damage, and passes the contents to `replay`. Call `reconcile` and
    /// `accept_damage` next.
    pub fn open(
        settings: Settings,
        directory: &mut dyn Directory,
        pool: BlockPool,
        now: Now,
        replay: &mut dyn Replay,
    ) -> Result<Self, JournalError> {
        let found = recover(settings, directory, &pool, replay)?;
        let indexed_from = found.catalog.segments.keys().next().copied().unwrap_or(0);
        let growth = Growth::new(now.ticks, settings.cache_bytes, pool.clone());
        let start = Start {
            quarantined_bytes: found.catalog.quarantined_bytes(directory)?,
            catalog: found.catalog,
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
            is_damaged: !found.damage.is_empty() || found.has_quarantined,
        };
        let mut writer = Writer::new(settings, pool, start, now);
        let mut buffered = Vec::new();
        if let Some(entries) = found.buffered {
            let is_damaged = !found.damage.is_empty();
            buffered = writer.append_recovered(&entries, is_damaged, directory, replay)?;
            directory.remove(FileId::WRITE_BUFFER)?;
        }
        Ok(Self {
            writer,
            reads: Reads::new(settings),
            cleaner: Cleaner::default(),
            sorter: Sorter::default(),
            scrub: Scrub::default(),
            recount: Recount::default(),
            memory: Memory::new(growth, indexed_from),
            tickets: Tickets::default(),
            damage: found.damage,
            missed: found.missed,
            was_closed: found.was_closed,
            buffered,
            lost_indexes: found.lost_indexes,
            is_reconciled: false,
            lacks_space: false,
            space_wait: SpaceWait::None,
            space_wait_max: WAIT_MAX,
            expects_trims: false,
            last_truncation: Sequence(0),
        })
    }

    /// Returns true if the last process has closed the journal, and false after a crash.
    pub fn was_closed(&self) -> bool {
        self.was_closed
    }

    /// Returns the acknowledged data that recovery found missing or unreadable.
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// Reconciles the journal with the streams in the caller's metadata. Call once after `open`,
    /// before `accept_damage`.
    ///
    /// A `known` stream that the journal has no trace of is normally empty. If write groups with
    /// unknown rows were lost, it may have had entries there, so it resumes past all indexes they
    /// could have held, and `replay` is notified. Later calls do nothing: streams that only they
    /// name are newer than the loss.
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
                if self.writer.catalog.streams.get(stream).is_none() {
                    self.writer.catalog.get_or_create(open, stream).end = end;
                    replay.lost(stream, end);
                }
            }
        }
    }

    /// Stores which segments this start has missed, so that their files are kept if they return.
    /// Call before `accept_damage`.
    ///
    /// # Errors
    /// The journal takes no write now.
    pub fn note_missing_segments(&mut self) -> Result<(), JournalError> {
        if let Some(index) = self.missed {
            self.trim(StreamId::MISSING_SEGMENTS, index)?;
            self.missed = None;
        }
        Ok(())
    }

    /// Allows checkpoints after damage. Call once after `reconcile`, when startup is certain to
    /// proceed: checkpoints hide the loss from later restarts, which might be able to read the data
    /// again.
    pub fn accept_damage(&mut self) {
        self.writer.checkpoints.release();
    }

    /// Reads all entries of `stream` starting at `from`, blocking. For use during startup only.
    pub fn read_at_boot(
        &mut self,
        directory: &mut dyn Directory,
        stream: StreamId,
        from: Index,
    ) -> Result<Vec<Slice>, JournalError> {
        let mut reader = BootReader {
            directory,
            view: self.writer.read_view(),
            reads: &mut self.reads,
        };
        reader.read_all(stream, from)
    }

    /// Prepares the next segment, blocking, so that up to a segment of entries can be staged before
    /// the first turn. For use during startup only.
    ///
    /// # Errors
    /// The file cannot be created. Entries that fit into the open segment can still be staged.
    pub fn prepare_at_boot(&mut self, directory: &mut dyn Directory) -> Result<(), DiskError> {
        if self.writer.files.has_prepared(Need::Data) {
            return Ok(());
        }
        self.writer.files.prepare_at_boot(directory)
    }

    /// Registers a new stream. While recovery would still find a loss of unknown rows, the stream's
    /// state is staged immediately, or recovery would assume that it lost its entries. Without
    /// space, the next checkpoint saves it.
    pub fn create_stream(&mut self, stream: StreamId, snapshots: &dyn Snapshots) {
        if self.lost_indexes > 0 {
            let open = self.writer.open_segment();
            self.writer.catalog.get_or_create(open, stream);
            let _ = self.writer.stage_state(snapshots, stream);
        }
    }

    /// Sets how many write groups may be in flight, and whether a write is durable by itself (as
    /// with O_DSYNC) or needs a flush. For benchmarks; the defaults are in `limits`.
    pub fn tune(&mut self, groups_in_flight: usize, writes_durable: bool) {
        self.writer.tune(groups_in_flight, writes_durable);
    }

    /// Lets the shards of the process use what the others leave of `Settings::cache_bytes`. Call
    /// once, directly after `open`.
    pub fn share_cache(&mut self) {
        let share = self.writer.settings.cache_bytes;
        self.memory.growth = Growth::shared(self.writer.now, share, self.writer.pool.clone());
    }

    /// Returns this journal's own share of the cache, `Settings::cache_bytes`.
    pub fn cache_bytes(&self) -> ByteCount {
        self.writer.settings.cache_bytes
    }

    /// Sets how much of the cache's budget the caller uses for buffers of its own.
    pub fn charge_cache(&mut self, bytes: ByteCount) {
        self.memory.charged = bytes.0;
    }

    /// Lets relaxed entries be acknowledged from the page cache: see `last_copy`.
    pub fn enable_write_buffer(&mut self) {
        self.writer.enable_write_buffer();
    }

    /// Makes the write of every group durable. Groups of relaxed entries still linger before it.
    pub fn flush_every_group(&mut self) {
        self.writer.appender.flushes_every_group = true;
    }

    /// Writes everything staged without lingering, because a caller is waiting for the flush.
    pub fn end_linger(&mut self) {
        self.writer.end_linger();
    }

    /// Returns the copy of the entry that was just staged, if it has one in the write buffer. The
    /// entry survives a kill once `stored_copy` has reached that, or once its group is written.
    pub fn last_copy(&self) -> Option<CopyNumber> {
        self.writer.relaxed.as_ref()?.last_copy
    }

    /// Returns the last copy in the write buffer that the kernel has.
    pub fn stored_copy(&self) -> CopyNumber {
        let relaxed = self.writer.relaxed.as_ref();
        relaxed.map_or(CopyNumber(0), |it| it.buffer.stored())
    }

    /// Appends the entry to the open write group, without doing any I/O.
    ///
    /// # Errors
    /// `OutOfRange` if `first` is not the stream's end (0 for a new stream), or the term is lower
    /// than the last entry's. The entry may come from another node, whose bugs must not crash this
    /// one.
    pub fn stage(&mut self, entry: &Entry<'_>) -> Result<Placed, JournalError> {
        let length = entry.head.len() + entry.body.len();
        if !self.fits(length) || entry.head.len() > HEAD_BYTES_MAX {
            let length = length as u64;
            return Err(JournalError::TooLarge { length });
        }
        let stream = self.writer.catalog.streams.get(entry.stream);
        let (end, term) = stream.map_or((Index(0), entry.term), |it| (it.end, it.term));
        if entry.first != end || entry.term < term {
            return Err(JournalError::OutOfRange);
        }
        // Internal streams are exempt: they are small, and producers would starve them.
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
        let was_short = self.lacks_space || self.space_wait != SpaceWait::None;
        if was_short && self.writer.files.has_prepared(Need::Data) {
            (self.lacks_space, self.space_wait) = (false, SpaceWait::None);
        }
        self.writer.activity.appended_bytes += length as u64;
        match (self.writer).put(&row, entry.head, entry.body, entry.flush_within) {
            Err(JournalError::Full) => Err(self.on_no_space(entry.stream)),
            placed => placed,
        }
    }

    /// Returns whether a segment can hold an entry with a payload of `length` bytes.
    #[inline]
    pub fn fits(&self, length: usize) -> bool {
        let segment = self.writer.settings.segment_bytes.as_usize();
        let reserved = segment / REMOVALS_SHARE;
        group_bytes(length, 1) + SegmentIndex::footer_reserve_for(0, 0) + reserved <= segment
    }

    /// Deletes all of `stream` below `first`. Durable with the returned write group.
    pub fn trim(&mut self, stream: StreamId, first: Index) -> Result<Placed, JournalError> {
        let row = Row::bare(Kind::Trim, stream, first);
        self.writer.put(&row, &[], &[], None)
    }

    /// Truncates `stream` to `end`.
    ///
    /// The next entry starts there, in any term not lower than that of the remaining entries. `end`
    /// should be an entry boundary: an entry that spans it is removed whole. The truncation is
    /// durable with the returned write group, and recovery sees it before any later entry. The
    /// caller must roll back its snapshot state immediately too.
    ///
    /// # Errors
    /// `OutOfRange` if the stream is unknown or does not contain `end`. An empty stream may be
    /// truncated below its first index.
    pub fn truncate(&mut self, stream: StreamId, end: Index) -> Result<Placed, JournalError> {
        let (first, last) = self.range(stream).ok_or(JournalError::OutOfRange)?;
        let lowest = if first == last { Index(0) } else { first };
        if end < lowest || end > last {
            return Err(JournalError::OutOfRange);
        }
        if end == last {
            let group = self.writer.newest_staged();
            return Ok(Placed { group });
        }
        let placed = self.writer.put_truncation(stream, end)?;
        self.reads.truncate(stream, end);
        self.cleaner.invalidate();
        self.last_truncation = placed.group;
        Ok(placed)
    }

    /// Returns whether a truncation may have removed entries of this write group.
    pub fn may_be_truncated(&self, group: Sequence) -> bool {
        group <= self.last_truncation
    }

    /// Deletes `stream`. Durable with the returned write group.
    pub fn drop_stream(&mut self, stream: StreamId) -> Result<Placed, JournalError> {
        let row = Row::bare(Kind::Drop, stream, Index(0));
        self.writer.put(&row, &[], &[], None)
    }

    /// Returns the last write group that is entirely on stable storage.
    pub fn flushed(&self) -> Sequence {
        self.writer.flushed()
    }

    /// Returns the last write group whose write completed. It survives a kill, but not a power cut.
    pub fn written(&self) -> Sequence {
        self.writer.written()
    }

    /// Returns the open write group, to which `stage` appends.
    pub fn staged(&self) -> Sequence {
        self.writer.staged()
    }

    /// Returns the newest non-empty write group.
    pub fn newest_staged(&self) -> Sequence {
        self.writer.newest_staged()
    }

    /// Returns the disk error that stopped the journal, if any.
    pub fn failure(&self) -> Option<DiskError> {
        self.writer.failure()
    }

    /// Runs background work and appends due disk operations to `disk`. Call at the end of every
    /// turn.
    pub fn end_turn(&mut self, now: Now, snapshots: &dyn Snapshots, disk: &mut Vec<DiskOp>) {
        self.writer.now = now.ticks;
        if self.space_wait != SpaceWait::None {
            self.advance_space_wait();
        }
        let (writer, reads, tickets) = (&mut self.writer, &mut self.reads, &mut self.tickets);
        if writer.is_running() && !writer.is_closing() {
            self.cleaner.clean(&mut Context {
                writer,
                reads,
                snapshots,
            });
            if self.recount.is_active() {
                self.recount.step(writer, reads);
            }
            if self.scrub.is_active {
                self.scrub.step(writer, reads);
            }
            if self.scrub.scan.is_active() {
                self.scrub.count_stored(&mut writer.catalog);
            }
            if self.sorter.is_surveying() {
                self.sorter
                    .continue_survey(&self.cleaner.exempt_segments, writer);
            }
            self.memory.limit_open_index(writer);
        }
        if self.sorter.is_active() {
            self.sorter.step(writer, reads, tickets, disk);
        }
        reads.submit(
            now.ticks,
            &writer.catalog,
            || tickets.allocate(),
            &mut writer.scheduler,
        );
        if !writer.is_running() {
            writer.submit_reads(disk);
            return self.memory.shrink_stopped(now, &self.sorter, writer, reads);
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
        self.memory.shrink(now, &self.sorter, writer, reads);
        writer.write_superblock(tickets, disk);
        writer.submit_reads(disk);
        writer.write_zeroes(tickets, disk);
    }

    /// Returns whether a read of `stream` at `from` is likely to go to a sorted file. Few long
    /// reads are then much cheaper than many short ones.
    pub fn reads_sorted_file(&self, stream: StreamId, from: Index) -> bool {
        let segment = self.writer.catalog.segment_at(stream, from);
        segment.is_some_and(|it| it.sorted.is_some())
    }

    /// Handles the completion of one of this journal's disk operations.
    pub fn completed(&mut self, now: Now, done: DiskDone) {
        // All reads go through the scheduler.
        if self.writer.scheduler.is_idle() && !self.sorter.is_busy() {
            return self.writer.completed(now, done);
        }
        let Some(done) = self.writer.scheduler.completed(now.ticks, done) else {
            return;
        };
        let left = self.reads.completed(&mut self.writer.read_view(), done);
        if let Some(done) = left.and_then(|done| self.sorter.completed(&mut self.writer, done)) {
            self.writer.completed(now, done);
        }
    }

    /// Starts rewriting entries of a stream. Poll `rewriting` in every turn until it ends. Only one
    /// rewrite may run at a time.
    pub fn rewrite(&mut self, request: RewriteRequest) {
        self.cleaner.rewrite(request);
    }

    /// Polls the progress of the current rewrite.
    pub fn rewriting(&mut self) -> Rewriting {
        self.cleaner.rewriting()
    }

    /// Accepts replacements for the entries that `rewriting` returned. They must cover the same
    /// indexes in the same order, with smaller payloads or holes.
    pub fn rewritten(&mut self, slices: Vec<Slice>) {
        self.cleaner.rewritten(slices);
    }

    /// Returns whether background work is ready, so the next turn should run without waiting.
    pub fn rewrites_on(&self) -> bool {
        let is_cleaning = self.cleaner.wants_turn(&self.writer) || self.sorter.wants_turn;
        let is_scanning =
            self.cleaner.is_scanning() || self.sorter.is_surveying() || self.scrub.scan.is_active();
        let is_due = self.writer.checkpoints.wants_turn || self.space_wait_wants_turn();
        (is_cleaning || is_scanning || is_due || self.recount.wants_turn(&self.reads))
            && self.writer.is_running()
            && !self.writer.is_closing()
    }

    /// Returns when `end_turn` must next run even without events, for example to flush relaxed
    /// entries or to write the seal after the last group.
    pub fn wake_at(&self) -> Option<Ticks> {
        let reads = self.writer.scheduler.wake_at(self.writer.now);
        if self.writer.failure().is_some() {
            return reads;
        }
        // A closing journal no longer manages files or memory.
        let [files, memory] = if self.writer.is_closing() {
            [None; 2]
        } else {
            let files = self.writer.files.wake_at(self.writer.horizon());
            [files, self.memory.wake_at()]
        };
        let wait = self.space_wait_ends_at();
        let sorter = self.sorter.wake_at;
        Ticks::earliest([reads, files, memory, wait, sorter, self.writer.wake_at()])
    }

    /// Starts shutdown: writes, flushes and seals everything staged, then records a clean stop.
    pub fn close(&mut self) {
        self.writer.close();
    }

    /// Returns whether the journal is idle: everything staged is flushed and sealed, and no I/O is
    /// in flight. After `close`, the clean stop must be recorded too. A failed journal is idle once
    /// all its disk operations have completed.
    pub fn is_idle(&self) -> bool {
        !self.reads.is_busy() && !self.sorter.is_busy() && self.writer.is_quiescent()
    }

    /// Starts a read. Returns the result if the data is in memory; otherwise `take_finished` will.
    pub fn read(&mut self, request: ReadRequest) -> Option<ReadDone> {
        self.start_read(Query::Read(request))
    }

    /// Like `read`, but a slice after the first payload may be a *stretch*: adjacent entries of a
    /// sorted file, each of them verified. Its `count` and `length` cover them all, and its other
    /// fields are those of the first. Sixteen entries of a stretch count as one of `entries_max`.
    pub fn read_stretches(&mut self, request: ReadRequest) -> Option<ReadDone> {
        self.start_read(Query::Stretches(request))
    }

    #[inline]
    fn start_read(&mut self, query: Query) -> Option<ReadDone> {
        let done = self.start_query(query);
        match done {
            Some(_) => self.reads.hits += 1,
            None => self.reads.misses += 1,
        }
        done
    }

    /// Starts a timestamp search. Returns the result if it needs no I/O; otherwise `take_finished`
    /// will.
    pub fn search(&mut self, request: SearchRequest) -> Option<ReadDone> {
        self.start_query(Query::Search(request, request.from))
    }

    fn start_query(&mut self, query: Query) -> Option<ReadDone> {
        self.reads.start(&mut self.writer.read_view(), query)
    }

    /// Returns whether reads await checksum verification, so the next turn should run without
    /// waiting.
    pub fn has_unchecked_reads(&self) -> bool {
        self.reads.has_unchecked()
    }

    /// Returns whether `take_finished` may return anything.
    #[inline]
    pub fn may_have_finished(&self) -> bool {
        self.reads.may_have_finished()
    }

    /// Returns the reads and searches that completed since the last call.
    pub fn take_finished(&mut self) -> Vec<ReadDone> {
        self.reads.take_finished(&mut self.writer.catalog)
    }

    /// Returns the first and next index of `stream`, or `None` if it never had an entry or was
    /// dropped.
    pub fn range(&self, stream: StreamId) -> Option<(Index, Index)> {
        let stream = self.writer.catalog.streams.get(stream)?;
        Some((stream.first, stream.end))
    }
}
