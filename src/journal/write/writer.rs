//! The writer: places staged rows in write groups, and owns the state of the write path.

use crate::damage::report_quarantined;
use crate::entry::{Index, Placed, Sequence, StreamId};
use crate::error::JournalError;
use crate::files::next::{Files, FilesFound, Need};
use crate::format::group::{Kind, Row, SegmentPosition, VERSION_WITH_TRUNCATION};
use crate::format::superblock::Superblock;
use crate::index::cache::{Cache, ReadView};
use crate::index::catalog::{Catalog, Segment, Tail};
use crate::requests::Settings;
use crate::scheduler::Scheduler;
use thalweg_base::limits::{JOURNAL_GROUPS_IN_FLIGHT, JOURNAL_SEAL_WAIT, JOURNAL_WRITES_DURABLE};
use thalweg_base::{ByteCount, IdMap, Now, Position, Span, Ticks};
use thalweg_runtime::{BlockPool, DiskError, FileId, Ticket};

use super::appender::{Appender, AppenderConfig, Fit};
use super::backlog::DeviceSpeed;
use super::buffer::{CopyNumber, WriteBuffer};
use super::checkpoint::Checkpoints;
use super::flush_times::FlushTimes;
use super::footer::Footers;
use super::pacer::Pacer;
use super::pressure::{Activity, DeadLimit};

/// The purpose of a write or flush in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Group {
        sequence: Sequence,
        file: FileId,
        at: Position,
        length: ByteCount,
        began: Ticks,
        durable: bool,
    },
    Flush {
        began: Ticks,
    },
    Superblock {
        version: u16,
    },
    /// A write of footer pages, or the footer's final flush if `length` is 0.
    Footer {
        length: ByteCount,
    },
}

/// Write statistics since the journal was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub groups: u64,
    pub flushes: u64,
    pub entries: u64,
    pub records: u64,
    pub staged: ByteCount,
    pub written: ByteCount,
    pub zeroed: ByteCount,
}

/// The recovered state from which a writer starts.
#[derive(Debug)]
pub struct Start {
    pub catalog: Catalog,
    pub tail: Tail,
    pub superblock: Superblock,
    pub files: FilesFound,
    /// Sealed segments without a footer.
    pub footers_due: Vec<u32>,
    /// The write group since which every stream has been checkpointed.
    pub saved_from: Sequence,
    /// Whether data is lost or newly quarantined, so that checkpoints wait for `accept_damage`.
    pub is_damaged: bool,
    pub quarantined_bytes: u64,
}

/// The write buffer, and the linger state of the groups whose entries it holds.
#[derive(Debug)]
pub struct Relaxed {
    pub buffer: WriteBuffer,
    /// The copy that acknowledges the last staged row, or `None` if that row waits for its group.
    pub last_copy: Option<CopyNumber>,
    /// The newest group whose write some row's acknowledgement depends on.
    pub(super) awaited: Sequence,
    /// The newest group that has lingered, and since when.
    pub(super) lingered: (Sequence, Ticks),
}

/// The journal's write path, which also owns the catalog and the tail cache.
pub struct Writer {
    pub settings: Settings,
    pub catalog: Catalog,
    /// Written groups that are still in memory.
    pub cache: Cache,
    pub files: Files,
    /// The length of the quarantined files that no segment uses.
    pub quarantined_bytes: u64,
    pub(crate) appender: Appender,
    /// The write buffer, if enabled. Without it, relaxed entries wait for their group's write.
    pub relaxed: Option<Relaxed>,
    pub pacer: Pacer,
    pub speed: DeviceSpeed,
    pub scheduler: Scheduler,
    pub checkpoints: Checkpoints,
    pub(super) footers: Footers,
    pub superblock: Superblock,
    pub(super) superblock_in_flight: bool,
    /// The format version that is durable in the superblock.
    pub(super) version: u16,
    /// Whether sorting is enabled, and not paused after a failed write.
    pub may_sort: bool,
    /// The use of the disk, in percent, from which its space counts as low for dead bytes.
    pub mark_percent: Option<u64>,
    /// Whether the disk lacks the space for a sorted file, so that the cleaner must free some.
    pub sorter_lacks_space: bool,
    pub activity: Activity,
    pub pool: BlockPool,
    pub(super) groups_in_flight: usize,
    pub(super) writes_durable: bool,
    pub(super) counts: Counts,
    /// `None` while metrics have no reader.
    pub flush_times: Option<Box<FlushTimes>>,
    /// Whether the newest sealed group holds rows, so that an empty seal group must still follow.
    pub(super) unsealed: bool,
    /// When the last turn ended.
    pub now: Ticks,
    /// The time of the last disk completion that left nothing to write.
    pub(super) idle_since: Ticks,
    pub(super) closing: bool,
    /// Whether the clean stop is recorded in the superblock.
    pub(super) closed: bool,
    /// The disk error that stopped all writes, if any.
    pub(super) failure: Option<DiskError>,
    pub(super) in_flight: IdMap<Ticket, Purpose>,
    /// A reusable buffer for encoding stream states.
    pub(super) scratch: Vec<u8>,
}

impl Writer {
    pub fn new(settings: Settings, pool: BlockPool, start: Start, now: Now) -> Self {
        let mut catalog = start.catalog;
        catalog.parts_max = settings.parts_max;
        catalog.totals = catalog.count_totals();
        let config = AppenderConfig {
            segment_bytes: settings.segment_bytes.as_usize(),
            chunk_bytes: settings.chunk_bytes.as_usize(),
            incarnation: settings.incarnation,
            session: start.superblock.session,
        };
        // Segments with a stream's only readable checkpoint are kept until a round has saved all.
        let needed = catalog.replay_from(0).unwrap_or(0);
        let replay_from = start.superblock.replay_from.min(needed);
        let mut checkpoints = Checkpoints::new(replay_from, start.saved_from);
        if start.is_damaged {
            checkpoints.hold();
        }
        Self {
            settings,
            catalog,
            cache: Cache::default(),
            files: Files::new(&settings, start.files, now.ticks),
            quarantined_bytes: start.quarantined_bytes,
            appender: Appender::new(
                config,
                start.superblock.group_version(),
                pool.clone(),
                start.tail,
            ),
            relaxed: None,
            pacer: Pacer::default(),
            speed: DeviceSpeed::default(),
            scheduler: Scheduler::new(pool.clone()),
            checkpoints,
            footers: Footers::new(start.footers_due),
            superblock: start.superblock,
            superblock_in_flight: false,
            version: start.superblock.version,
            may_sort: false,
            mark_percent: None,
            sorter_lacks_space: false,
            activity: Activity::new(now.ticks),
            pool,
            groups_in_flight: JOURNAL_GROUPS_IN_FLIGHT,
            writes_durable: JOURNAL_WRITES_DURABLE,
            counts: Counts::default(),
            flush_times: None,
            unsealed: false,
            now: now.ticks,
            idle_since: now.ticks,
            closing: false,
            closed: false,
            failure: None,
            in_flight: IdMap::default(),
            scratch: Vec::new(),
        }
    }

    /// Sets the limit on groups in flight, and whether writes are durable without a flush.
    pub fn tune(&mut self, groups_in_flight: usize, writes_durable: bool) {
        assert!(
            groups_in_flight > 0,
            "at least one group must be allowed in flight"
        );
        self.groups_in_flight = groups_in_flight;
        self.writes_durable = writes_durable;
    }

    /// Stages a row: reserves space, copies the payload and updates the catalog.
    #[inline]
    pub fn put(
        &mut self,
        row: &Row,
        head: &[u8],
        body: &[u8],
        flush_within: Option<Span>,
    ) -> Result<Placed, JournalError> {
        self.put_for(Need::of(row), row, head, body, flush_within)
    }

    /// Like `put`, but `need` decides how much of the reserve the row may use.
    pub(super) fn put_for(
        &mut self,
        need: Need,
        row: &Row,
        head: &[u8],
        body: &[u8],
        flush_within: Option<Span>,
    ) -> Result<Placed, JournalError> {
        if self.failure.is_some() || self.closing {
            return Err(JournalError::Stopped);
        }
        self.make_space(row, need)?;
        let at = self.appender.put(row, head, body, flush_within);
        self.counts.entries += 1;
        if row.kind == Kind::Entry {
            self.counts.records += u64::from(row.count);
        }
        self.counts.staged.0 += u64::from(row.length);
        let tail = self.appender.tail();
        self.catalog.add_row(tail.segment, row, at);
        self.buffer_row(row, [head, body], flush_within.is_some());
        Ok(Placed {
            group: tail.sequence,
        })
    }

    /// Stages a truncation row. The first one raises the format version, and no group is written
    /// until the superblock has it: an older binary must not open the journal, or it would treat
    /// the groups as damaged.
    pub fn put_truncation(&mut self, stream: StreamId, end: Index) -> Result<Placed, JournalError> {
        let placed = self.put(&Row::bare(Kind::Truncate, stream, end), &[], &[], None)?;
        self.superblock.version = self.superblock.version.max(VERSION_WITH_TRUNCATION);
        self.appender.version = VERSION_WITH_TRUNCATION;
        Ok(placed)
    }

    /// Raises the format version for a sorted file. Returns true once that is durable.
    pub fn allow_sorted_file(&mut self) -> bool {
        self.superblock.allow_sorted_file(true);
        self.version == self.superblock.version
    }

    /// Returns whether scattered segments are sorted. On low space the sorter only reclaims.
    #[inline]
    pub fn is_sorting(&self) -> bool {
        self.may_sort && !self.files.is_space_low() && !self.files.is_disk_full()
    }

    /// Returns the limit on dead bytes, if the sealed segments together exceed it.
    pub fn exceeded_limit(&self) -> Option<DeadLimit> {
        let limit = DeadLimit::of(
            self.files.space(),
            self.free_at_mark(),
            self.activity.is_idle,
        )?;
        let payload_bytes = self.catalog.totals.live.payload_bytes();
        (limit.is_exceeded(self.sealed_dead_bytes(), payload_bytes)).then_some(limit)
    }

    /// Returns the usable space at `mark_percent`. Low space counts as a mark too.
    pub fn free_at_mark(&self) -> ByteCount {
        let (low, marked) = (
            self.files.low_space_bytes(),
            self.files.space().zip(self.mark_percent),
        );
        marked.map_or(low, |(it, mark)| low.max(it.free_at(mark)))
    }

    pub fn is_above_mark(&self) -> bool {
        (self.files.space()).is_some_and(|it| it.usable < self.free_at_mark())
    }

    /// Returns the bytes of the sealed segments' files that no entry and no stream state needs.
    pub fn sealed_dead_bytes(&self) -> u64 {
        let (totals, segment_bytes) = (self.catalog.totals, self.settings.segment_bytes);
        let open = &self.catalog.segments[&self.open_segment()];
        let needed = totals.needed_bytes().saturating_sub(open.needed_bytes());
        let sealed = self.catalog.file_bytes(segment_bytes) - segment_bytes.0;
        sealed.saturating_sub(needed.saturating_add(totals.state_bytes))
    }

    /// Returns whether the superblock's durable version is still below that of new groups.
    pub(super) fn awaits_version(&self) -> bool {
        self.version < self.appender.version
    }

    fn make_space(&mut self, row: &Row, need: Need) -> Result<(), JournalError> {
        let length = row.length as usize;
        let open = self.appender.tail().segment;
        let mut reserve = self.catalog.index_mut(open).footer_reserve();
        if !self.files.has_prepared(Need::Data) {
            reserve += self.kept_for_removals(need, length, reserve)?;
        }
        self.move_to(self.appender.fit(length, reserve), length, need)
    }

    /// Starts the group, chunk or segment that `fit` names, for a payload of `length` bytes.
    #[inline]
    pub(super) fn move_to(
        &mut self,
        mut fit: Fit,
        length: usize,
        need: Need,
    ) -> Result<(), JournalError> {
        if fit == Fit::ThisGroup {
            return Ok(());
        }
        if fit == Fit::NextSegment && !self.files.may_roll(need) {
            return Err(self.files.why_no_segment(need));
        }
        self.seal_open_rows();
        if fit == Fit::NextSegment {
            self.roll();
            fit = Fit::NextChunk;
        }
        if fit == Fit::NextChunk {
            let unused = self.appender.next_chunk(length);
            self.cache.end_chunk(unused);
        }
        Ok(())
    }

    /// Seals the open group and adds it to the tail cache.
    pub fn seal_group(&mut self) {
        let rows = !self.appender.is_empty();
        let group = self.appender.seal();
        let end = group.at + group.bytes.len() as u32;
        let start = SegmentPosition {
            segment: group.segment,
            at: group.at,
        };
        self.cache.push(start, group.bytes.clone());
        if let Some(segment) = self.catalog.segments.get_mut(&start.segment) {
            segment.used = end;
        }
        self.unsealed = rows;
    }

    #[inline]
    pub fn seal_open_rows(&mut self) {
        if self.has_open_rows() {
            self.seal_group();
        }
    }

    /// Rolls to a new segment early, if a file is prepared.
    pub fn end_segment(&mut self) {
        if !self.is_running() || self.closing || !self.files.may_roll(Need::Data) {
            return;
        }
        self.seal_open_rows();
        self.roll();
    }

    /// Seals the open segment and starts a new one in the prepared file.
    fn roll(&mut self) {
        let (number, file) = self.files.take_prepared();
        let sealed = self.appender.tail().segment;
        self.footers.enqueue(sealed);
        self.catalog.segment_mut(sealed).sort.declined = None;
        self.catalog.index_bytes += self.catalog.index_mut(sealed).memory_bytes();
        self.checkpoints.schedule();
        let mut segment = Segment::new(number, file);
        segment.first = self.staged();
        segment.opened_at = Some(self.now);
        self.catalog.segments.insert(number, segment);
        let unused = self.appender.next_segment(number, file);
        self.cache.end_chunk(unused);
    }

    /// Borrows the catalog and the tail cache for the read path.
    pub fn read_view(&mut self) -> ReadView<'_> {
        let has_copies = self.relaxed.is_some() && self.has_open_rows();
        ReadView {
            horizon: self.horizon(),
            open: if has_copies {
                self.appender.open_payloads()
            } else {
                &[]
            },
            catalog: &mut self.catalog,
            cache: &self.cache,
            incarnation: self.settings.incarnation,
        }
    }

    /// Returns the start of the open group, from where on rows are not yet readable.
    pub fn horizon(&self) -> SegmentPosition {
        let tail = self.appender.tail();
        SegmentPosition {
            segment: tail.segment,
            at: tail.at,
        }
    }

    /// Returns the segment that is being appended to.
    pub fn open_segment(&self) -> u32 {
        self.appender.tail().segment
    }

    /// Returns the last write group that is on stable storage.
    pub fn flushed(&self) -> Sequence {
        self.appender.flushed
    }

    /// Returns the last write group whose write has completed.
    pub fn written(&self) -> Sequence {
        self.appender.written
    }

    /// Returns the open group, which takes the next row.
    pub fn staged(&self) -> Sequence {
        self.appender.tail().sequence
    }

    /// Returns whether the open group holds rows.
    pub fn has_open_rows(&self) -> bool {
        !self.appender.is_empty()
    }

    /// Returns the newest group that holds a row.
    pub fn newest_staged(&self) -> Sequence {
        let open = self.staged();
        if self.has_open_rows() {
            open
        } else {
            Sequence(open.0 - 1)
        }
    }

    /// Returns the position of the oldest group whose write may still be pending.
    pub fn unwritten_from(&self) -> SegmentPosition {
        let oldest = self.appender.groups.front();
        oldest.map_or(self.horizon(), |group| SegmentPosition {
            segment: group.segment,
            at: group.at,
        })
    }

    /// Returns the staged bytes whose write has not completed.
    pub fn unwritten_bytes(&self) -> u64 {
        self.appender.unwritten_bytes
    }

    /// Returns whether background work may stage more rows (`Appender::admits_background`).
    pub fn admits_background(&self, waiting: u64, last: Sequence) -> bool {
        self.appender.admits_background(waiting, last)
    }

    /// Returns the segment where replay starts. Only older ones are cleaned or freed.
    pub fn replay_from(&self) -> u32 {
        self.checkpoints.replay_from
    }

    /// Returns whether the segment's footer is still to be written from its in-memory index.
    pub fn is_footer_pending(&self, segment: u32) -> bool {
        self.footers.is_pending(segment)
    }

    /// Removes a segment from the catalog and recycles its file, unless that is quarantined.
    /// Returns false if its footer is being written.
    pub fn free_segment(&mut self, number: u32) -> bool {
        if self.footers.is_writing(number) {
            return false;
        }
        self.footers.forget(number);
        self.cache.forget_sorted(number);
        if let Some(segment) = self.catalog.remove_segment(number) {
            self.release_file(
                segment.file,
                segment.file_bytes(self.settings.segment_bytes),
            );
        }
        true
    }

    /// Recycles a file that no segment uses any more, or deletes it if it is a sorted one.
    pub fn release_file(&mut self, file: FileId, length: u64) {
        if length != self.settings.segment_bytes.0 {
            self.delete_file(file, length);
        } else if self.retire_file(file, length) {
            self.files.add_used(file);
        }
    }

    /// Deletes a file that no segment uses any more.
    pub fn delete_file(&mut self, file: FileId, length: u64) {
        if self.retire_file(file, length) {
            self.files.add_obsolete(file, length);
        }
    }

    /// Records that no segment uses a file any more. Returns false if it must be kept.
    fn retire_file(&mut self, file: FileId, length: u64) -> bool {
        if self.catalog.quarantined.contains_key(&file) {
            self.quarantined_bytes += length;
            report_quarantined(file);
            return false;
        }
        self.catalog.freed_file_max = self.catalog.freed_file_max.max(file.0);
        true
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    pub fn failure(&self) -> Option<DiskError> {
        self.failure
    }

    /// Returns whether writes are possible: the device has not failed and the journal is not
    /// closed.
    pub fn is_running(&self) -> bool {
        self.failure.is_none() && !self.closed
    }

    pub fn close(&mut self) {
        self.closing = true;
    }

    pub fn is_closing(&self) -> bool {
        self.closing
    }

    /// Returns whether the write path has no work left and no I/O in flight.
    pub fn is_quiescent(&self) -> bool {
        let is_buffering = self.relaxed.as_ref().is_some_and(|it| it.buffer.is_busy());
        let is_busy = !self.in_flight.is_empty() || self.files.is_busy() || is_buffering;
        let is_close_done = self.closed || !self.closing;
        let is_done = self.is_drained() && !self.unsealed && is_close_done;
        !is_busy && (self.failure.is_some() || is_done)
    }

    /// Returns whether all staged rows are written and flushed.
    pub(super) fn is_drained(&self) -> bool {
        self.is_all_written() && self.appender.unflushed.is_empty()
    }

    /// Returns whether all staged rows are written, though possibly not flushed.
    pub(super) fn is_all_written(&self) -> bool {
        self.appender.is_empty() && self.appender.groups.is_empty()
    }

    /// Returns the next deadline for a write, a flush or a seal.
    #[inline]
    pub fn wake_at(&self) -> Option<Ticks> {
        let flush = self.appender.unflushed.flush_by();
        let idle = self.idle_since + JOURNAL_SEAL_WAIT;
        let flush = flush.map(|at| {
            if self.is_all_written() {
                at.min(idle)
            } else {
                at
            }
        });
        let seal = (self.is_drained() && self.unsealed).then_some(idle);
        // If that time has passed, the group waits for the device, whose completion brings a turn.
        let write = self.lingers_until().max(self.paced_until());
        let write = write.filter(|until| *until > self.now);
        let footer = self.footers.wake_at();
        let footer = footer.filter(|at| *at > self.now && !self.closing);
        Ticks::earliest([flush, seal, write, footer])
    }
}
