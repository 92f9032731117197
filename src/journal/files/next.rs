//! Preparing the next segment's file in advance, including on a full disk.
//!
//! The file is prepared as soon as a segment starts. When writers have been idle for a while it is
//! released, and prepared again once the open segment is half full.

use crate::error::JournalError;
use crate::format::group::{Kind, Row, SegmentPosition, UNIT};
use crate::index::catalog::Tail;
use crate::requests::Settings;
use crate::scheduler::Tickets;
use thalweg_base::limits::JOURNAL_SPACE_WAIT;
use thalweg_base::{ByteCount, IdMap, Now, Ticks};
use thalweg_runtime::{
    BlockPool, Directory, DiskDone, DiskError, DiskOp, DiskOutput, DiskSpace, FileId, Ticket,
};

use super::spares::{Spare, Spares};
use super::zeroing::Zeroing;

/// The purpose of a file operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A check for enough space for the next segment.
    Space,
    /// A free-space query for metrics and warnings only.
    Survey,
    Prepare(FileId),
    /// The preparation of a file from the free-space reserve.
    Reserve(FileId),
    /// A step of `Zeroing`.
    Zeroes,
    Remove,
}

/// The state of the next segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// Not requested yet.
    None,
    /// The file was released while the journal was idle. There is space for another.
    Released,
    /// The disk is full; check again at this time.
    Short(Ticks),
    Pending,
    /// There is space, and the file is to be prepared.
    Wanted,
    Ready(FileId),
}

/// The purpose of a write, which decides whether it may use the free-space reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Data,
    /// Relocation of entries out of a segment that can then be freed.
    Cleaning,
    /// Stream states that could fill all the space for deletions. They get files from the reserve
    /// as deletions do, but leave the end of the last one.
    LargeCheckpoint,
    /// A write without which no data could be deleted.
    Removal,
}

impl Need {
    /// Classifies a row by its kind.
    #[inline]
    pub fn of(row: &Row) -> Self {
        match row.kind {
            // Deleting a topic or lowering its retention takes a metadata entry.
            Kind::Entry if row.stream.is_internal() => Self::Removal,
            Kind::Entry => Self::Data,
            Kind::Moved => Self::Cleaning,
            // A segment is freed only after a checkpoint makes it unnecessary.
            Kind::Trim | Kind::Truncate | Kind::Drop | Kind::Checkpoint | Kind::Segments => {
                Self::Removal
            }
        }
    }
}

/// The state of a file allocated from the free-space reserve. `Need::Data` may not use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reserve {
    Untouched,
    Wanted,
    Pending,
    Ready(FileId),
}

/// Deletions get a file from the reserve only if 2 segments of space are left, so that one remains.
const RESERVE_FOR_REMOVAL: u64 = 2;
/// Cleaning gets a file from the reserve only if 3 segments are left: deletions may need one later.
const RESERVE_FOR_CLEANING: u64 = 3;

/// With less usable space than 8 segments, no files are kept for later.
const SHORT_SEGMENTS: u64 = 8;

/// All files that one shard keeps for later take at most 1/32 of the usable space.
const SPARES_SHARE: u64 = 32;

/// An idle journal prepares the next file once 1/2 of the open segment is full, with 64 MiB left.
/// On a busy machine preparation took 2 to 83 ms, in which writers filled at most 6 MiB (ext4, 2
/// cores, 70 files).
const IDLE_SHARE: u64 = 2;

/// A journal is not idle if it has filled 1/64 of a segment since the last check: 2 MiB in 10 s.
/// Deleting its next file would delay its flushes.
const BUSY_SHARE: u64 = 64;

/// The first 1/64 of a recycled file is zeroed.
const USED_HEAD_SHARE: u64 = 64;

/// Returns how much of a recycled file is zeroed before reuse. Recovery identifies a file by its
/// first write group, and must not find the old segment's if the new one never reached the device.
fn used_head(segment: ByteCount) -> ByteCount {
    ByteCount((segment.0 / USED_HEAD_SHARE).next_multiple_of(UNIT as u64))
}

/// The file state found by recovery: unused files, and the next segment and file numbers.
#[derive(Debug)]
pub struct FilesFound {
    pub spare: Vec<FileId>,
    /// The open segment's file.
    pub open: FileId,
    pub next_segment: u32,
    pub next_file: u32,
}

/// The manager of files that hold no segment: the next file, spares and the reserve.
#[derive(Debug)]
pub struct Files {
    segment_bytes: ByteCount,
    reserve_bytes: ByteCount,
    spares: Spares,
    next: Next,
    /// The tail position at the last check for idleness in the open segment.
    checked_at: u32,
    reserve: Reserve,
    /// Whether the open segment was allocated from the reserve. It is not stored, so after a start
    /// it is `None` until the free space shows whether the reserve is whole.
    in_reserve: Option<bool>,
    zeroing: Zeroing,
    next_segment: u32,
    next_file: u32,
    /// The result of the last free-space query, and whether another is due.
    space: Option<DiskSpace>,
    survey_due: bool,
    in_flight: IdMap<Ticket, Purpose>,
}

impl Files {
    pub fn new(settings: &Settings, found: FilesFound, now: Ticks) -> Self {
        Self {
            segment_bytes: settings.segment_bytes,
            reserve_bytes: settings.reserve_bytes,
            spares: Spares::new(found.spare, now),
            next: Next::None,
            checked_at: 0,
            reserve: Reserve::Untouched,
            in_reserve: None,
            zeroing: Zeroing::new(settings.segment_bytes, found.open),
            next_segment: found.next_segment,
            next_file: found.next_file,
            space: None,
            survey_due: false,
            in_flight: IdMap::default(),
        }
    }

    /// Returns whether a file for the next segment is ready, or will be when it is needed.
    pub fn has_prepared(&self, need: Need) -> bool {
        let reserve = matches!(self.reserve, Reserve::Ready(_));
        matches!(self.next, Next::Ready(_) | Next::Released) || need != Need::Data && reserve
    }

    /// Returns whether a new segment can start now. Requests the file again if it was released.
    pub fn may_roll(&mut self, need: Need) -> bool {
        if self.next == Next::Released {
            self.next = Next::None;
        }
        self.has_prepared(need)
    }

    /// Returns whether the open segment was allocated from the free-space reserve.
    pub fn is_in_reserve(&self) -> bool {
        self.in_reserve == Some(true)
    }

    /// Requests a segment from the reserve for deletions or cleaning, if enough space would remain.
    pub fn request_reserve(&mut self, need: Need) {
        if self.reserve == Reserve::Untouched && self.is_disk_full() && self.has_reserve(need) {
            self.reserve = Reserve::Wanted;
        }
    }

    /// Returns whether a file for the next segment is ready, or can be taken from the reserve.
    pub fn can_get_file(&self, need: Need) -> bool {
        self.has_prepared(need) || self.has_reserve(need)
    }

    fn has_reserve(&self, need: Need) -> bool {
        let min = match need {
            Need::Data | Need::Cleaning => RESERVE_FOR_CLEANING,
            Need::LargeCheckpoint | Need::Removal => RESERVE_FOR_REMOVAL,
        };
        self.space
            .is_some_and(|space| space.usable.0 >= min * self.segment_bytes.0)
    }

    /// Takes the reserve file, if ready, for use as the next segment.
    fn take_reserve(&mut self) -> Option<FileId> {
        let Reserve::Ready(file) = self.reserve else {
            return None;
        };
        self.reserve = Reserve::Untouched;
        self.zeroing.ready(file);
        Some(file)
    }

    /// Returns whether the last check found no space for another segment.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.next, Next::Short(_))
    }

    /// Returns the error for a write that needs a new segment when none is ready.
    pub fn why_no_segment(&self, need: Need) -> JournalError {
        let awaits_reserve = matches!(self.reserve, Reserve::Wanted | Reserve::Pending);
        match self.next {
            Next::Short(_) if need == Need::Removal && awaits_reserve => JournalError::Busy,
            Next::Short(_) => JournalError::Full,
            Next::None | Next::Released | Next::Pending | Next::Wanted | Next::Ready(_) => {
                JournalError::Busy
            }
        }
    }

    /// Takes the prepared file and assigns its segment number.
    pub fn take_prepared(&mut self) -> (u32, FileId) {
        self.in_reserve = Some(!matches!(self.next, Next::Ready(_)));
        let file = match self.next {
            Next::Ready(file) => {
                self.next = Next::None;
                file
            }
            _ => self.take_reserve().expect("a file is prepared"),
        };
        self.zeroing.on_roll();
        self.checked_at = 0;
        self.next_segment += 1;
        (self.next_segment - 1, file)
    }

    /// Adds a freed segment's file to the spares.
    pub fn add_used(&mut self, file: FileId) {
        self.spares.add_used(file);
        self.on_space_freed();
    }

    /// Checks the free space again at once, if it was short.
    fn on_space_freed(&mut self) {
        match &mut self.next {
            Next::Short(until) => *until = Ticks(0),
            Next::None | Next::Released | Next::Pending | Next::Wanted | Next::Ready(_) => {
                self.survey_due |= self.is_space_low();
            }
        }
    }

    /// Returns whether a file is being deleted, or is queued for that.
    pub fn is_removing(&self) -> bool {
        self.spares.is_removing()
    }

    /// Returns whether `space` is about to change, because of a deletion or a query.
    pub fn is_space_changing(&self) -> bool {
        let is_query = |it: &Purpose| matches!(it, Purpose::Space | Purpose::Survey);
        let is_due = self.survey_due || self.next == Next::Short(Ticks(0));
        self.is_removing() || is_due || self.in_flight.values().any(is_query)
    }

    /// Queues a file that cannot be recycled for deletion.
    pub fn add_obsolete(&mut self, file: FileId, length: u64) {
        self.spares.add_obsolete(file, length);
    }

    /// Returns the length of the files that are queued for deletion.
    pub fn obsolete_bytes(&self) -> u64 {
        self.spares.obsolete_bytes()
    }

    /// Returns the length of the files for later segments.
    pub fn spare_bytes(&self) -> u64 {
        let is_preparation =
            |it: &&Purpose| matches!(it, Purpose::Prepare(_) | Purpose::Reserve(_));
        let preparing = self.in_flight.values().filter(is_preparation).count() as u64;
        let next = u64::from(matches!(self.next, Next::Ready(_)));
        let reserve = u64::from(matches!(self.reserve, Reserve::Ready(_)));
        (self.spares.on_disk() + preparing + next + reserve) * self.segment_bytes.0
    }

    /// Returns the length of the files that wait to be reused or deleted.
    pub fn recycled_bytes(&self) -> u64 {
        self.spares.on_disk() * self.segment_bytes.0
    }

    /// Returns a file number that is not in use.
    pub fn new_file(&mut self) -> FileId {
        self.next_file += 1;
        FileId(self.next_file - 1)
    }

    /// Returns whether a file operation is in flight.
    pub fn is_busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns when `prepare` must next run even without events.
    pub fn wake_at(&self, tail: SegmentPosition) -> Option<Ticks> {
        let next = match self.next {
            Next::Short(until) => Some(until),
            Next::Ready(_) if self.may_release(tail) => Some(self.spares.awaited_until()),
            Next::None | Next::Released | Next::Pending | Next::Wanted | Next::Ready(_) => None,
        };
        Ticks::earliest([next, self.spares.wake_at()])
    }

    /// Schedules a free-space query for the end of this turn.
    pub fn survey(&mut self) {
        self.survey_due = true;
    }

    /// Returns the result of the last free-space query, or `None` before the first completes.
    pub fn space(&self) -> Option<DiskSpace> {
        self.space
    }

    fn begin(&mut self, purpose: Purpose, tickets: &mut Tickets) -> Ticket {
        let ticket = tickets.allocate();
        self.in_flight.insert(ticket, purpose);
        ticket
    }

    /// Prepares the next segment's file in advance, and deletes a surplus spare.
    #[inline]
    pub fn prepare(
        &mut self,
        now: Now,
        tail: SegmentPosition,
        tickets: &mut Tickets,
        disk: &mut Vec<DiskOp>,
    ) {
        self.release_or_request(now.ticks, tail);
        if !self.spares.is_idle(now.ticks) {
            self.remove_spare(now, tickets, disk);
        }
        if std::mem::take(&mut self.survey_due) {
            let ticket = self.begin(Purpose::Survey, tickets);
            disk.push(DiskOp::Space { ticket });
        }
        if self.reserve == Reserve::Wanted {
            self.reserve = Reserve::Pending;
            self.prepare_file(Purpose::Reserve, tickets, disk);
        }
        let (due, has_file) = match self.next {
            Next::Wanted => (true, true),
            // A recycled file is already allocated, so it needs no space check.
            Next::None => (true, self.spares.have_used()),
            Next::Short(until) => (now.ticks >= until, false),
            Next::Released | Next::Pending | Next::Ready(_) => (false, false),
        };
        if due && has_file {
            self.next = Next::Pending;
            self.spares.on_roll(now.ticks);
            self.prepare_file(Purpose::Prepare, tickets, disk);
        } else if due {
            self.next = Next::Pending;
            let ticket = self.begin(Purpose::Space, tickets);
            disk.push(DiskOp::Space { ticket });
        }
    }

    /// Releases the next segment's file while idle, and requests it again when it may be needed
    /// soon.
    fn release_or_request(&mut self, now: Ticks, tail: SegmentPosition) {
        if self.is_space_low() {
            self.spares.keep_awaited(now);
        }
        let may_release = self.may_release(tail);
        match self.next {
            Next::Ready(file) if may_release && now >= self.spares.awaited_until() => {
                let filled = tail.at.saturating_sub(self.checked_at);
                self.checked_at = tail.at;
                if u64::from(filled) >= self.segment_bytes.0 / BUSY_SHARE {
                    return self.spares.keep_awaited(now);
                }
                self.zeroing.withdrawn();
                self.spares.add_used(file);
                self.next = Next::Released;
            }
            Next::Released if !may_release => self.next = Next::None,
            _ => {}
        }
    }

    /// Returns whether the open segment has enough space left to do without a next file.
    fn may_release(&self, tail: SegmentPosition) -> bool {
        u64::from(tail.at) < self.segment_bytes.0 / IDLE_SHARE && !self.is_space_low()
    }

    /// Returns whether free space is so low that a released file might not be obtained again.
    pub fn is_space_low(&self) -> bool {
        self.space
            .is_some_and(|space| space.usable < self.low_space_bytes())
    }

    /// Returns the usable space below which `is_space_low` holds.
    pub fn low_space_bytes(&self) -> ByteCount {
        ByteCount(self.reserve_bytes.0 + SHORT_SEGMENTS * self.segment_bytes.0)
    }

    /// Starts preparing a file for a segment, preferring a recycled one.
    fn prepare_file(
        &mut self,
        purpose: fn(FileId) -> Purpose,
        tickets: &mut Tickets,
        disk: &mut Vec<DiskOp>,
    ) {
        let (file, length) = self.choose_file();
        let ticket = self.begin(purpose(file), tickets);
        disk.push(DiskOp::Prepare {
            ticket,
            file,
            length,
        });
    }

    /// Prepares the next segment's file while the journal opens.
    pub fn prepare_at_boot(&mut self, directory: &mut dyn Directory) -> Result<(), DiskError> {
        let (file, length) = self.choose_file();
        directory.prepare(file, length)?;
        self.zeroing.ready(file);
        self.next = Next::Ready(file);
        Ok(())
    }

    /// Returns the file for another segment, and how much of it must be prepared.
    fn choose_file(&mut self) -> (FileId, ByteCount) {
        let whole = self.segment_bytes;
        match self.spares.take() {
            Some(Spare::Used(file)) => (file, used_head(whole)),
            Some(Spare::Found(file)) => (file, whole),
            None => (self.new_file(), whole),
        }
    }

    fn remove_spare(&mut self, now: Now, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        let kept_max = match self.space.map(|space| space.usable.0) {
            _ if self.is_space_low() => 0,
            Some(usable) => (usable / SPARES_SHARE / self.segment_bytes.0) as usize,
            None => usize::MAX,
        };
        if let Some(file) = self.spares.remove(now.ticks, kept_max) {
            let ticket = self.begin(Purpose::Remove, tickets);
            disk.push(DiskOp::Remove { ticket, file });
        }
    }

    /// Records the length of a write group, which decides whether zeroing pays off.
    pub fn on_group(&mut self, length: ByteCount, has_quota: bool) {
        self.zeroing.on_group(length, has_quota);
    }

    /// Returns a zeroing write ahead of the tail, if one is due. The caller must submit it.
    #[inline]
    pub fn next_zeroes(
        &mut self,
        tail: Tail,
        is_writing: bool,
        pool: &BlockPool,
        tickets: &mut Tickets,
    ) -> Option<DiskOp> {
        let step = self.zeroing.next(tail, is_writing, pool)?;
        Some(DiskOp::Write {
            ticket: self.begin(Purpose::Zeroes, tickets),
            file: step.file,
            at: step.at,
            data: step.data,
            // Otherwise the zeroes could still overwrite records after a power cut.
            durable: true,
        })
    }

    /// Returns whether a write at the tail could overlap a zeroing write in flight.
    pub fn overlaps_zeroing(&self, tail: Tail) -> bool {
        self.zeroing.overlaps(tail)
    }

    /// Handles the completion of a file operation. Returns `done` if it belongs to another
    /// component.
    pub fn completed(&mut self, now: Now, done: DiskDone) -> Option<DiskDone> {
        let Some(purpose) = self.in_flight.remove(&done.ticket) else {
            return Some(done);
        };
        match purpose {
            Purpose::Space => {
                self.surveyed(&done.result);
                let free = match done.result {
                    Ok(DiskOutput::Space(space)) => space.usable,
                    Ok(_) | Err(_) => ByteCount(0),
                };
                self.next = self.next_for(now.ticks, free);
            }
            Purpose::Survey => self.surveyed(&done.result),
            Purpose::Prepare(file) => self.prepared(now, file, &done.result),
            Purpose::Reserve(file) => self.reserve_prepared(file, &done.result),
            Purpose::Remove => {
                self.spares.removed(now.ticks);
                match done.result {
                    Ok(_) => self.on_space_freed(),
                    Err(error) => thalweg_base::warn!(
                        ?error,
                        "a file that is not needed could not be removed"
                    ),
                }
            }
            Purpose::Zeroes => match done.result {
                // A short write is harmless: the remainder already reads as zeroes.
                Ok(_) => self.zeroing.ended(),
                Err(error) => {
                    thalweg_base::warn!(?error, "a file could not be zeroed ahead of its records");
                    self.zeroing.failed();
                }
            },
        }
        None
    }

    fn surveyed(&mut self, result: &Result<DiskOutput, DiskError>) {
        if let Ok(DiskOutput::Space(space)) = result {
            self.space = Some(*space);
        }
    }

    /// Returns the next file's state, given `free` bytes of usable space.
    fn next_for(&mut self, now: Ticks, free: ByteCount) -> Next {
        let (segment, kept) = (self.segment_bytes.0, self.reserve_bytes.0);
        // Spare files are already allocated, possibly from the reserve.
        let spares = self.spares.allocated();
        let available = free.0.saturating_add(spares * segment);
        // Otherwise each restart on a full disk would give producers a segment of the reserve.
        self.in_reserve.get_or_insert(available < kept);
        if available >= segment + kept {
            return self.take_reserve().map_or(Next::Wanted, Next::Ready);
        }
        match self.reserve {
            // Something else has filled the disk, but recycled files suffice to continue.
            Reserve::Ready(_) if spares > 0 => return Next::Wanted,
            // The reserve is partly used, so the first freed file replenishes it. Otherwise it
            // would run out eventually, and no data could be deleted any more.
            Reserve::Untouched if spares > 0 => self.reserve = Reserve::Wanted,
            Reserve::Untouched | Reserve::Wanted | Reserve::Pending | Reserve::Ready(_) => {}
        }
        Next::Short(now + JOURNAL_SPACE_WAIT)
    }

    fn prepared(&mut self, now: Now, file: FileId, result: &Result<DiskOutput, DiskError>) {
        self.next = match result {
            Ok(output) => {
                if matches!(output, DiskOutput::Prepared { written: false }) {
                    self.zeroing.ready(file);
                }
                Next::Ready(file)
            }
            // The file is not ours, so its number is skipped. The next start examines it.
            Err(error) if error.is_existing_file() => Next::Wanted,
            Err(error) => {
                thalweg_base::warn!(?error, "no file could be prepared for the next segment");
                self.spares.add_failed(file);
                Next::Short(now.ticks + JOURNAL_SPACE_WAIT)
            }
        };
    }

    fn reserve_prepared(&mut self, file: FileId, result: &Result<DiskOutput, DiskError>) {
        // The cached free-space figure is now too high.
        self.survey_due = true;
        self.reserve = match result {
            Ok(_) => Reserve::Ready(file),
            Err(error) if error.is_existing_file() => Reserve::Wanted,
            Err(error) => {
                thalweg_base::warn!(?error, "no file could be prepared out of the reserve");
                self.spares.add_failed(file);
                Reserve::Untouched
            }
        };
    }
}
