//! The file of the next segment: asked for ahead of need, and where it comes from on a full disk.
//!
//! It is prepared as soon as a segment begins. When writers have been quiet for a while, it is
//! given back, and prepared again once half of the open segment is full.

use crate::base::limits::JOURNAL_SPACE_WAIT;
use crate::base::{ByteCount, IdMap, Now, Ticks};
use crate::journal::error::JournalError;
use crate::journal::format::group::{SegmentPosition, UNIT};
use crate::journal::index::book::Tail;
use crate::journal::requests::Settings;
use crate::journal::tickets::Tickets;
use crate::runtime::{
    BlockPool, Directory, DiskDone, DiskError, DiskOp, DiskOutput, DiskSpace, FileId, Ticket,
};

use super::spares::{Spare, Spares};
use super::zeroing::Zeroing;

/// What an operation under way is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Whether there is space for the next segment.
    Space,
    /// How much space there is, for metrics and warnings only.
    Survey,
    Prepare(FileId),
    /// As `Prepare`, for `Reserve`.
    Reserve(FileId),
    /// A step of `Zeroing`.
    Zeroes,
    Remove,
}

/// The file that the next segment will use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// Not asked for yet.
    None,
    /// There was one, and it was given back: there is space for another.
    Resting,
    /// There is no space; ask again then.
    Short(Ticks),
    Asking,
    /// There is space for it.
    Wanted,
    Ready(FileId),
}

/// What room is asked for, when there is hardly any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Data,
    /// Entries are carried out of a segment that will be free then.
    Cleaning,
    /// Without this nothing could be given up.
    Removal,
}

/// A file out of the space that is kept free, for all but `Need::Data`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reserve {
    Untouched,
    Wanted,
    Asking,
    Ready(FileId),
}

/// A file is made out of the reserve for removals only if 2 segments of space are left: one stays.
const RESERVE_FOR_REMOVAL: u64 = 2;
/// And for entries that are carried only if 3 are left: removals may need another one later.
const RESERVE_FOR_CLEANING: u64 = 3;

/// With less usable space than 8 segments, no files are kept for later.
const SHORT_SEGMENTS: u64 = 8;

/// All files that one shard keeps for later take at most 1/32 of the usable space.
const SPARES_SHARE: u64 = 32;

/// An idle journal prepares the next file once 1/2 of the open segment is full: 64 MiB are left
/// then. On a busy machine that took 2 to 83 ms, in which writers filled 6 MiB at most (ext4, 2
/// cores, 70 files, 2026-12-24).
const RESTING_SHARE: u64 = 2;

/// Of a used file the first 1/64 is zeroed.
const USED_HEAD_SHARE: u64 = 64;

/// How much of a used file is zeroed before the next segment begins in it: a start knows a file by
/// its first write group, which may not have reached the device, and must not find the old one's
/// there.
fn used_head(segment: ByteCount) -> ByteCount {
    ByteCount((segment.0 / USED_HEAD_SHARE).next_multiple_of(UNIT as u64))
}

/// What a start finds of the files: those that hold nothing, and the numbers to go on with.
#[derive(Debug)]
pub struct FilesFound {
    pub spare: Vec<FileId>,
    /// Where the log goes on.
    pub open: FileId,
    pub next_segment: u32,
    pub next_file: u32,
}

/// Files that hold no segment yet, or no more.
#[derive(Debug)]
pub struct Files {
    segment_bytes: ByteCount,
    reserve_bytes: ByteCount,
    spares: Spares,
    next: Next,
    reserve: Reserve,
    /// The open segment came out of the reserve. A restart forgets it: what the segment has left is
    /// then for all.
    in_reserve: bool,
    zeroing: Zeroing,
    next_segment: u32,
    next_file: u32,
    /// What the file system had when it was last asked, and whether to ask again.
    space: Option<DiskSpace>,
    survey_due: bool,
    under_way: IdMap<Ticket, Purpose>,
}

impl Files {
    pub fn new(settings: &Settings, found: FilesFound, now: Ticks) -> Self {
        Self {
            segment_bytes: settings.segment_bytes,
            reserve_bytes: settings.reserve_bytes,
            spares: Spares::new(found.spare, now),
            next: Next::None,
            reserve: Reserve::Untouched,
            in_reserve: false,
            zeroing: Zeroing::new(settings.segment_bytes, found.open),
            next_segment: found.next_segment,
            next_file: found.next_file,
            space: None,
            survey_due: false,
            under_way: IdMap::default(),
        }
    }

    /// There is a file to go on in, or there will be as soon as it may be needed.
    pub fn has_prepared(&self, need: Need) -> bool {
        let reserve = matches!(self.reserve, Reserve::Ready(_));
        matches!(self.next, Next::Ready(_) | Next::Resting) || need != Need::Data && reserve
    }

    /// A segment is to begin now: true if there is a file for it. One that was given back is
    /// prepared again.
    pub fn may_begin(&mut self, need: Need) -> bool {
        if self.next == Next::Resting {
            self.next = Next::None;
        }
        self.has_prepared(need)
    }

    /// True if the open segment lies in the space that is kept free.
    pub fn is_in_reserve(&self) -> bool {
        self.in_reserve
    }

    /// What gives up data is at the end of its room: another segment is made out of what is kept
    /// free, if enough stays.
    pub fn want_reserve(&mut self, need: Need) {
        let least = match need {
            Need::Data | Need::Cleaning => RESERVE_FOR_CLEANING,
            Need::Removal => RESERVE_FOR_REMOVAL,
        };
        let free = self.space.map_or(0, |space| space.usable.0);
        let is_short = self.is_short() && free >= least * self.segment_bytes.0;
        if self.reserve == Reserve::Untouched && is_short {
            self.reserve = Reserve::Wanted;
        }
    }

    /// The file made out of the reserve, as the one for the next segment.
    fn take_reserve(&mut self) -> Option<FileId> {
        let Reserve::Ready(file) = self.reserve else {
            return None;
        };
        self.reserve = Reserve::Untouched;
        self.zeroing.ready(file);
        Some(file)
    }

    /// There is no space for another segment, as far as is known.
    pub fn is_short(&self) -> bool {
        matches!(self.next, Next::Short(_))
    }

    /// Why there is no segment to go on in.
    pub fn why_no_segment(&self) -> JournalError {
        match self.next {
            Next::Short(_) => JournalError::Full,
            Next::None | Next::Resting | Next::Asking | Next::Wanted | Next::Ready(_) => {
                JournalError::Busy
            }
        }
    }

    /// The prepared file and the number of the segment that it becomes.
    pub fn take_prepared(&mut self) -> (u32, FileId) {
        self.in_reserve = !matches!(self.next, Next::Ready(_));
        let file = match self.next {
            Next::Ready(file) => {
                self.next = Next::None;
                file
            }
            _ => self.take_reserve().expect("a file is prepared"),
        };
        self.zeroing.begins();
        self.next_segment += 1;
        (self.next_segment - 1, file)
    }

    /// A segment's file that is needed no more.
    pub fn add_used(&mut self, file: FileId) {
        self.spares.add_used(file);
    }

    /// True while an operation is under way.
    pub fn is_busy(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// The next time that `prepare` has something to do though nothing happens.
    pub fn wake_at(&self, tail: SegmentPosition) -> Option<Ticks> {
        let next = match self.next {
            Next::Short(until) => Some(until),
            Next::Ready(_) if self.may_rest(tail) => Some(self.spares.awaited_until()),
            Next::None | Next::Resting | Next::Asking | Next::Wanted | Next::Ready(_) => None,
        };
        Ticks::earliest([next, self.spares.wake_at()])
    }

    /// Has the file system asked at the end of this turn what it has and can still give.
    pub fn survey(&mut self) {
        self.survey_due = true;
    }

    /// What it said when it was last asked; None before the first answer.
    pub fn space(&self) -> Option<DiskSpace> {
        self.space
    }

    fn begin(&mut self, purpose: Purpose, tickets: &mut Tickets) -> Ticket {
        let ticket = tickets.draw();
        self.under_way.insert(ticket, purpose);
        ticket
    }

    /// Asks for the next segment's file ahead of need, and removes one that is not needed.
    pub fn prepare(
        &mut self,
        now: Now,
        tail: SegmentPosition,
        tickets: &mut Tickets,
        disk: &mut Vec<DiskOp>,
    ) {
        self.rest_or_wake(now.ticks, tail);
        self.remove_spare(now, tickets, disk);
        if std::mem::take(&mut self.survey_due) {
            let ticket = self.begin(Purpose::Survey, tickets);
            disk.push(DiskOp::Space { ticket });
        }
        if self.reserve == Reserve::Wanted {
            self.reserve = Reserve::Asking;
            self.begin_file(Purpose::Reserve, tickets, disk);
        }
        let (due, has_file) = match self.next {
            Next::Wanted => (true, true),
            // A segment has just filled it, so that no space is needed.
            Next::None => (true, self.spares.have_used()),
            Next::Short(until) => (now.ticks >= until, false),
            Next::Resting | Next::Asking | Next::Ready(_) => (false, false),
        };
        if due && has_file {
            self.next = Next::Asking;
            self.spares.begins(now.ticks);
            self.begin_file(Purpose::Prepare, tickets, disk);
        } else if due {
            self.next = Next::Asking;
            let ticket = self.begin(Purpose::Space, tickets);
            disk.push(DiskOp::Space { ticket });
        }
    }

    /// Gives the next segment's file back when it is not needed for long, and asks for it again
    /// when it may be needed soon.
    fn rest_or_wake(&mut self, now: Ticks, tail: SegmentPosition) {
        if self.is_tight() {
            self.spares.keep_one(now);
        }
        let may_rest = self.may_rest(tail);
        match self.next {
            Next::Ready(file) if may_rest && now >= self.spares.awaited_until() => {
                self.zeroing.withdrawn();
                self.spares.add_used(file);
                self.next = Next::Resting;
            }
            Next::Resting if !may_rest => self.next = Next::None,
            _ => {}
        }
    }

    /// The open segment will do for a while.
    fn may_rest(&self, tail: SegmentPosition) -> bool {
        u64::from(tail.at) < self.segment_bytes.0 / RESTING_SHARE && !self.is_tight()
    }

    /// There is so little space that others may take what is given back.
    fn is_tight(&self) -> bool {
        let least = self.reserve_bytes.0 + SHORT_SEGMENTS * self.segment_bytes.0;
        self.space.is_some_and(|space| space.usable.0 < least)
    }

    /// Makes a file ready for a segment, the best that there is.
    fn begin_file(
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
            None => {
                self.next_file += 1;
                (FileId(self.next_file - 1), whole)
            }
        }
    }

    fn remove_spare(&mut self, now: Now, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        let kept_max = match self.space.map(|space| space.usable.0) {
            _ if self.is_tight() => 0,
            Some(usable) => (usable / SPARES_SHARE / self.segment_bytes.0) as usize,
            None => usize::MAX,
        };
        if let Some(file) = self.spares.remove(now.ticks, kept_max) {
            let ticket = self.begin(Purpose::Remove, tickets);
            disk.push(DiskOp::Remove { ticket, file });
        }
    }

    /// False: `write_zeroes` has nothing to do for this tail.
    pub fn may_owe_zeroes(&self, tail: Tail) -> bool {
        self.zeroing.may_be_due(tail)
    }

    /// A step of zeroes ahead of the tail, if one is due. `beside`: see `Zeroing::next`.
    pub fn write_zeroes(
        &mut self,
        tail: Tail,
        beside: Option<usize>,
        pool: &BlockPool,
        tickets: &mut Tickets,
        disk: &mut Vec<DiskOp>,
    ) {
        let Some(step) = self.zeroing.next(tail, beside, pool) else {
            return;
        };
        let ticket = self.begin(Purpose::Zeroes, tickets);
        disk.push(DiskOp::Write {
            ticket,
            file: step.file,
            at: step.at,
            data: step.data,
            // Else they could still land on the records after a loss of power.
            durable: true,
        });
    }

    /// True while zeroes are on their way that a write at the tail may meet: see `Zeroing`.
    pub fn is_reached_by_zeroes(&self, tail: Tail) -> bool {
        self.zeroing.is_reached(tail)
    }

    /// Takes the end of an operation, if it is one of these.
    pub fn completed(&mut self, now: Now, done: DiskDone) -> Option<DiskDone> {
        let Some(purpose) = self.under_way.remove(&done.ticket) else {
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
                if let Err(error) = done.result {
                    tracing::warn!(?error, "a file that is not needed could not be removed");
                }
            }
            Purpose::Zeroes => match done.result {
                // Where a write of them ended short, zeroes were before.
                Ok(_) => self.zeroing.ended(),
                Err(error) => {
                    tracing::warn!(?error, "a file could not be zeroed ahead of its records");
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

    /// What is to come next, now that `free` bytes are known to be.
    fn next_for(&mut self, now: Ticks, free: ByteCount) -> Next {
        let (segment, kept) = (self.segment_bytes.0, self.reserve_bytes.0);
        // These have taken their space already, perhaps out of the reserve.
        let spares = self.spares.whole();
        if free.0.saturating_add(spares * segment) >= segment + kept {
            return self.take_reserve().map_or(Next::Wanted, Next::Ready);
        }
        match self.reserve {
            // Others have filled the disk; what comes free is enough to go on.
            Reserve::Ready(_) if spares > 0 => return Next::Wanted,
            // Some of the reserve is used, so the first file that comes free is for it: else it
            // would be eaten up in time, and nothing could be given up any more.
            Reserve::Untouched if spares > 0 => self.reserve = Reserve::Wanted,
            Reserve::Untouched | Reserve::Wanted | Reserve::Asking | Reserve::Ready(_) => {}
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
            Err(error) => {
                tracing::warn!(?error, "no file could be prepared for the next segment");
                self.spares.add_failed(file);
                Next::Short(now.ticks + JOURNAL_SPACE_WAIT)
            }
        };
    }

    fn reserve_prepared(&mut self, file: FileId, result: &Result<DiskOutput, DiskError>) {
        // There is less space now than was known.
        self.survey_due = true;
        self.reserve = match result {
            Ok(_) => Reserve::Ready(file),
            Err(error) => {
                tracing::warn!(?error, "no file could be prepared out of the reserve");
                self.spares.add_failed(file);
                Reserve::Untouched
            }
        };
    }
}
