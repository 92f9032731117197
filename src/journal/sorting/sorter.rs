//! The sorter: runs one job at a time, with one disk operation in flight.
//!
//! On a saturated device or a nearly full disk, scattered segments stay unsorted. Wasteful ones are
//! sorted on a full disk too, with space from the reserve that their old files then return.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::cleaning::cleaner::UNWRITTEN_BYTES_MAX;
use crate::entry::{EntryHead, Index};
use crate::files::next::Need;
use crate::format::pages::RunId;
use crate::format::sorted::SortedHeader;
use crate::index::catalog::{Measured, pin, unpin};
use crate::index::scan::SegmentScan;
use crate::read::reads::Reads;
use crate::requests::{RECHECK, Reader, SortSettings};
use crate::scheduler::Read;
use crate::scheduler::Tickets;
use crate::write::checkpoint::Round;
use crate::write::writer::Writer;
use thalweg_base::{ByteCount, Position, Span, Ticks};
use thalweg_runtime::{DiskDone, DiskOp, DiskOutput, Ticket};

use super::job::{Job, Next, Operation};
use super::pace::Pace;
use super::policy::{Reason, Rules, RunTotals, observe, sorted_length};

/// The pause of all sorting after a failed write.
const WRITE_FAILURE_WAIT: Span = Span::seconds(60);

/// The time until a segment that could not be read is tried again, unless it is repaired before.
const READ_FAILURE_WAIT: Span = Span::seconds(3_600);

const ENOSPC: i32 = 28;

/// The longest time for which the live bytes of a wasteful segment must be steady. A longer delay
/// would multiply the disk where segments are mostly padding, or are sealed early.
const WASTE_DELAY_MAX: Span = Span::seconds(10);

/// A segment that waits to be examined. The greatest goes first: the deadest of the wasteful ones,
/// and then the newest, which may still be in the tail cache and will be kept longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    reason: Reason,
    /// `Rules::dead_share` of a wasteful segment, and otherwise 0.
    dead_share: u16,
    segment: u32,
}

/// What the operation in flight must deliver.
#[derive(Debug)]
enum Expected {
    Bytes(Range<u32>),
    Written(ByteCount),
    Success,
}

/// Sorting statistics.
#[derive(Clone, Copy, Debug, Default)]
pub struct SortCounts {
    /// The segments that are in sorted files.
    pub segments: u64,
    /// The live bytes of the segments that wait to be examined or sorted.
    pub due_bytes: u64,
    /// The bytes written to sorted files since the journal was opened.
    pub written_bytes: u64,
    pub failures: u64,
}

/// What the scan for segments to sort has found so far.
#[derive(Debug, Default)]
struct Survey {
    scan: SegmentScan,
    due: BTreeSet<Due>,
    due_bytes: u64,
    sorted_segments: u64,
    /// Whether a sealed segment cannot be sorted because recovery would still replay it.
    has_replayed: bool,
    /// The bytes of the sealed segments that recovery would replay, except for their live entries.
    replayed_unneeded_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Sorter {
    survey: Survey,
    /// `SortSettings::is_enabled`
    pub is_enabled: bool,
    /// `SortSettings::delay`
    delay: Span,
    due: BTreeSet<Due>,
    job: Option<Job>,
    /// The job's pace while producers write.
    pace: Option<Pace>,
    /// When `step` must be called, if the job waits for its pace.
    pub wake_at: Option<Ticks>,
    in_flight: Option<(Ticket, Expected)>,
    paused_until: Ticks,
    /// Whether `step` has work that waits for nothing.
    pub wants_turn: bool,
    pub counts: SortCounts,
}

impl Sorter {
    /// Selects the segments to sort, except for the `exempt` ones, which compaction will rewrite.
    pub fn survey(&mut self, settings: SortSettings, exempt: &BTreeSet<u32>, writer: &mut Writer) {
        writer.may_sort = settings.is_enabled && writer.now >= self.paused_until;
        self.is_enabled = settings.is_enabled;
        self.delay = settings.delay;
        writer.sorter_lacks_space &= !has_space(writer, writer.settings.segment_bytes.0);
        self.continue_survey(exempt, writer);
    }

    pub fn has_job(&self) -> bool {
        self.job.is_some()
    }

    /// Returns the segment that is being sorted.
    #[inline]
    pub fn segment(&self) -> Option<u32> {
        self.job.as_ref().map(|job| job.segment)
    }

    /// Returns whether `continue_survey` must be called in every turn.
    #[inline]
    pub fn is_surveying(&self) -> bool {
        self.survey.scan.is_active()
    }

    /// Examines the next slice of segments. The selection takes effect after the last slice.
    pub fn continue_survey(&mut self, exempt: &BTreeSet<u32>, writer: &mut Writer) {
        let (now, rules) = (writer.now, Rules::of(writer));
        let (open, replay_from) = (writer.open_segment(), writer.replay_from());
        // Neither retention nor compaction is waited for when producers need the space, or records
        // would be deleted for it.
        let is_urgent = rules.limit.is_some() && writer.is_above_mark();
        let is_low = is_urgent && writer.files.is_space_low();
        let is_full = is_low && !writer.files.has_prepared(Need::Data);
        let mut is_idle = false;
        let survey = &mut self.survey;
        let slice = survey.scan.next_slice(&mut writer.catalog);
        for (number, segment) in writer.catalog.segments.range_mut(slice) {
            survey.sorted_segments += u64::from(segment.sorted.is_some());
            let steady_for = observe(segment, rules.segment_bytes, now);
            is_idle = steady_for >= self.delay && *number == open;
            let is_replayed = (replay_from..open).contains(number);
            if is_replayed {
                let whole = segment.file_bytes(rules.segment_bytes);
                survey.replayed_unneeded_bytes += whole.saturating_sub(segment.needed_bytes());
            }
            let Some(reason) = rules.possible_reason(segment) else {
                continue;
            };
            survey.due_bytes += segment.live_bytes;
            // Rounds of large states fill nearly empty segments, which must not cause more rounds.
            survey.has_replayed |= is_replayed && segment.is_sortable(rules.segment_bytes, 0);
            let (delay, dead_share) = match reason {
                Reason::Scatter => (self.delay, 0),
                Reason::Waste if is_urgent => (Span(0), rules.dead_share(segment)),
                Reason::Waste => (self.delay.min(WASTE_DELAY_MAX), rules.dead_share(segment)),
            };
            let is_exempt = exempt.contains(number) && !is_full;
            if *number < replay_from && steady_for >= delay && !is_exempt {
                survey.due.insert(Due {
                    reason,
                    dead_share,
                    segment: *number,
                });
            }
        }
        if !survey.scan.is_active() {
            self.end_survey(is_idle, writer);
        }
    }

    /// Acts on a complete survey. `is_idle` tells whether the open segment is steady.
    fn end_survey(&mut self, is_idle: bool, writer: &mut Writer) {
        let survey = std::mem::take(&mut self.survey);
        self.due = survey.due;
        self.counts.due_bytes = survey.due_bytes;
        self.counts.segments = survey.sorted_segments;
        writer.catch_up(survey.replayed_unneeded_bytes);
        // Without new segments, no checkpoint would end the replay of the last ones.
        if writer.checkpoints.is_table_outdated
            || writer.is_sorting() && is_idle && survey.has_replayed
        {
            writer.checkpoints.schedule();
        }
        if writer.is_sorting() && is_idle {
            seal_if_scattered(writer);
        }
    }

    /// Returns whether `step` must be called in every turn.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.job.is_some() || !self.due.is_empty() || self.wants_turn
    }

    /// Returns whether a wasteful segment is being sorted, or waits for that.
    pub fn is_reclaiming(&self, writer: &Writer) -> bool {
        self.job
            .as_ref()
            .is_some_and(|it| it.reason == Reason::Waste)
            || self.is_waste_due() && !writer.sorter_lacks_space
    }

    fn is_waste_due(&self) -> bool {
        self.due.last().is_some_and(|it| it.reason == Reason::Waste)
    }

    pub fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Returns the memory that the sorter borrows from the cache.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.job.as_ref().map_or(0, Job::memory_bytes)
    }

    /// Returns the length of the file that is being written, or 0.
    pub fn target_bytes(&self) -> u64 {
        let target = self.job.as_ref().and_then(|job| job.target);
        target.map_or(0, |(_, length)| length.0)
    }

    /// Starts, advances or ends a job.
    pub fn step(
        &mut self,
        writer: &mut Writer,
        reads: &mut Reads,
        tickets: &mut Tickets,
        disk: &mut Vec<DiskOp>,
    ) {
        (self.wants_turn, self.wake_at) = (false, None);
        if self.in_flight.is_some() {
            return;
        }
        // While checkpoints are held, the caller may yet refuse what recovery has found.
        let is_held = writer.checkpoints.round == Round::Held;
        if !writer.may_sort || !writer.is_running() || writer.is_closing() || is_held {
            self.due.clear();
            return self.end_job(writer, reads);
        }
        let is_waste_due = self.is_waste_due();
        let Some(job) = &mut self.job else {
            return self.start_job(writer);
        };
        let is_paused = job.reason == Reason::Scatter && !writer.is_sorting();
        if is_paused || writer.catalog.segments[&job.segment].parts == 0 {
            return self.end_job(writer, reads);
        }
        let may_yield = job.reason == Reason::Scatter && !is_waste_due && job.is_copying();
        if may_yield && writer.unwritten_bytes() > UNWRITTEN_BYTES_MAX.0 {
            return;
        }
        // Padding alone makes the segments of a light load wasteful, so the reason cannot decide.
        // Full speed stalls a disk with a quota, so only a lack of space justifies that there.
        let has_quota = writer.pacer.rate().is_some();
        let is_paced = writer.scheduler.device.has_producers(writer.now)
            && job.is_copying()
            && (writer.exceeded_limit().is_none() || has_quota && !writer.is_above_mark());
        let pace = (self.pace.as_mut()).filter(|it| is_paced && (has_quota || !it.is_overdue));
        self.wake_at = pace.as_ref().and_then(|it| it.wait(writer.now));
        if self.wake_at.is_some() {
            return;
        }
        let next = job.next(writer);
        if let Some(pace) = pace {
            pace.on_step(writer.now, &next, has_quota);
        }
        self.perform(next, writer, reads, tickets, disk);
    }

    /// Does what the job has asked for.
    fn perform(
        &mut self,
        next: Next,
        writer: &mut Writer,
        reads: &mut Reads,
        tickets: &mut Tickets,
        disk: &mut Vec<DiskOp>,
    ) {
        let job = self.job.as_ref().expect("only a job has steps");
        let number = job.segment;
        match next {
            Next::Perform(operation) => self.submit(operation, tickets.allocate(), writer, disk),
            Next::Turn => self.wants_turn = true,
            Next::Wait => {}
            Next::Switch(header) => {
                let measured = job.measured;
                self.switch(header, measured, writer, reads);
            }
            Next::Decline => {
                let segment = writer.catalog.segment_mut(number);
                segment.sort.measured = Some(job.measured);
                if job.rules.sorts_scattered {
                    segment.sort.declined = Some(segment.live_bytes);
                }
                self.counts.due_bytes = self.counts.due_bytes.saturating_sub(segment.live_bytes);
                self.end_job(writer, reads);
            }
            Next::Fail(entry) => {
                self.counts.failures += 1;
                report_unreadable(number, entry, writer, reads);
                self.end_job(writer, reads);
            }
        }
    }

    /// Handles the completion of the sorter's operation. Returns `done` if it is another's.
    #[inline]
    pub fn completed(&mut self, writer: &mut Writer, done: DiskDone) -> Option<DiskDone> {
        let ended = self.in_flight.take_if(|(ticket, _)| *ticket == done.ticket);
        let (Some((_, expected)), Some(job)) = (ended, &mut self.job) else {
            return Some(done);
        };
        match (expected, done.result) {
            (Expected::Bytes(range), Ok(DiskOutput::Read(block))) => {
                let is_whole = block.filled() >= range.len();
                job.on_read(
                    range.start,
                    is_whole.then(|| block.freeze().slice(..range.len())),
                );
            }
            (Expected::Bytes(range), _) => job.on_read(range.start, None),
            (Expected::Written(length), Ok(DiskOutput::Written(count))) if count == length => {
                self.counts.written_bytes += count.0;
            }
            (Expected::Success, Ok(_)) => {}
            // Another shard has taken the space since it was queried.
            (Expected::Success, Err(error))
                if error.errno == ENOSPC && writer.files.is_space_low() =>
            {
                writer.sorter_lacks_space = true;
                self.due.clear();
                self.abandon(writer);
            }
            (Expected::Written(_) | Expected::Success, result) => {
                thalweg_base::warn!(?result, "a sorted file cannot be written; sorting pauses");
                if result.is_err_and(|error| error.is_existing_file()) {
                    // Another program has put that file there, so it must not be deleted.
                    job.target = None;
                }
                self.counts.failures += 1;
                self.paused_until = writer.now + WRITE_FAILURE_WAIT;
                writer.may_sort = false;
                self.abandon(writer);
            }
        }
        None
    }

    fn start_job(&mut self, writer: &mut Writer) {
        // The last job's old file must be deleted first, because this job may need its space.
        if writer.files.is_space_low() && writer.files.is_space_changing() {
            return;
        }
        let Some(due) = self.due.pop_last() else {
            return;
        };
        self.wants_turn = true;
        let rules = Rules::of(writer);
        let Some(segment) = writer.catalog.segments.get(&due.segment) else {
            return;
        };
        let reason = rules.possible_reason(segment);
        // A segment that is no longer wasteful has not waited for the delay of a scattered one.
        let is_due =
            |it: &Reason| *it == Reason::Waste || due.reason == *it && rules.sorts_scattered;
        let Some(reason) = reason.filter(is_due) else {
            return;
        };
        let length = sorted_length(segment).min(segment.file_bytes(rules.segment_bytes));
        if !has_space(writer, length) {
            writer.sorter_lacks_space = true;
            return self.due.clear();
        }
        self.job = Job::new(segment, reason, rules, writer);
        if self.job.is_some() {
            self.pace = Some(Pace::of(&writer.catalog, due.segment, self.due.len()));
            pin(&mut writer.catalog, due.segment);
            // The last job has changed the free space.
            writer.files.survey();
        }
    }

    fn submit(
        &mut self,
        operation: Operation,
        ticket: Ticket,
        writer: &mut Writer,
        disk: &mut Vec<DiskOp>,
    ) {
        let scheduler = &mut writer.scheduler;
        let expected = match operation {
            Operation::Read(file, range) => {
                let (at, length) = (Position(range.start.into()), ByteCount(range.len() as u64));
                scheduler.enqueue(
                    writer.now,
                    Reader::Sorter,
                    Read::new(ticket, file, at, length),
                );
                Expected::Bytes(range)
            }
            Operation::Create(file, length) => {
                disk.push(DiskOp::Prepare {
                    ticket,
                    file,
                    length,
                });
                Expected::Success
            }
            Operation::Write(file, at, data) => {
                let length = ByteCount(data.len() as u64);
                scheduler.enqueue_write(DiskOp::Write {
                    ticket,
                    file,
                    at,
                    data,
                    durable: false,
                });
                Expected::Written(length)
            }
            Operation::Flush(file) => {
                disk.push(DiskOp::Flush { ticket, file });
                Expected::Success
            }
        };
        self.in_flight = Some((ticket, expected));
    }

    /// Puts a sorted file into service once the reads of the old file have ended. New reads of the
    /// segment wait meanwhile, so no read ever has a position in a file that was replaced.
    fn switch(
        &mut self,
        header: SortedHeader,
        measured: Measured,
        writer: &mut Writer,
        reads: &mut Reads,
    ) {
        let number = header.segment;
        let segment = writer.catalog.segment_mut(number);
        // One pin is the job's own.
        if segment.readers > 1 {
            segment.sort.is_switching = true;
            return;
        }
        segment.sort.measured = Some(measured);
        self.counts.segments += u64::from(segment.sorted.is_none());
        self.counts.due_bytes = self.counts.due_bytes.saturating_sub(segment.live_bytes);
        let (old_file, old_length) = (
            segment.file,
            segment.file_bytes(writer.settings.segment_bytes),
        );
        let output = self.job.as_mut().and_then(|job| job.output.take());
        writer.cache.switch_to_sorted(number, output);
        writer.catalog.switch_to_sorted(header);
        reads.forget_segment(number);
        if writer.files.is_space_low() {
            // A recycled file would go to producers, and not return the sorted file's space.
            writer.delete_file(old_file, old_length);
        } else {
            writer.release_file(old_file, old_length);
        }
        writer.checkpoints.is_table_outdated = true;
        if let Some(job) = &mut self.job {
            job.target = None;
        }
        self.end_job(writer, reads);
    }

    /// Ends the job, if there is one, and resumes the reads that have waited for it.
    fn end_job(&mut self, writer: &mut Writer, reads: &mut Reads) {
        self.wants_turn = self.job.is_some();
        self.abandon(writer);
        reads.resume_after_switch(&mut writer.read_view());
    }

    /// Drops the job, and deletes its file unless that is in service.
    fn abandon(&mut self, writer: &mut Writer) {
        let Some(job) = self.job.take() else {
            return;
        };
        writer.catalog.segment_mut(job.segment).sort.is_switching = false;
        unpin(&mut writer.catalog, job.segment);
        if let Some((file, length)) = job.target {
            writer.release_file(file, length.0);
        }
    }
}

/// Returns whether the disk has space for a sorted file of `length` bytes, as far as is known.
fn has_space(writer: &Writer, length: u64) -> bool {
    writer.files.space().is_none_or(|it| it.usable.0 >= length)
}

/// Seals the open segment of an idle journal if it is scattered, so that it can be sorted too.
fn seal_if_scattered(writer: &mut Writer) {
    let (open, segment_bytes) = (writer.open_segment(), writer.settings.segment_bytes);
    let segment = &writer.catalog.segments[&open];
    if Rules::of(writer).possible_reason(segment).is_none() {
        return;
    }
    let mut totals = RunTotals::default();
    for run in segment.index.iter().flat_map(|index| index.runs.iter()) {
        totals.add(&run.record(0, RunId::default()), open, &writer.catalog);
    }
    if totals.is_worth_sealing(segment_bytes) {
        writer.end_segment();
    } else {
        let segment = writer.catalog.segment_mut(open);
        segment.sort.declined = Some(segment.live_bytes);
    }
}

/// Leaves a damaged segment to the cleaner. A damaged entry is read again in the usual way, which
/// retries, and reports it for repair.
fn report_unreadable(
    number: u32,
    entry: Option<EntryHead>,
    writer: &mut Writer,
    reads: &mut Reads,
) {
    let segment = writer.catalog.segment_mut(number);
    segment.sort.retry_at = Some(writer.now + READ_FAILURE_WAIT);
    thalweg_base::error!(
        segment = number,
        file = segment.file.name(),
        "a segment cannot be read for sorting; it is kept as it is"
    );
    if let Some(entry) = entry {
        // The entry's first indexes may be trimmed.
        let last = Index(entry.end().0 - 1);
        reads.unwritten_from = writer.unwritten_from();
        reads.verify_entry(&mut writer.read_view(), RECHECK, entry.stream, last);
    }
}
