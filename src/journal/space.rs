//! Disk space: what it is used for, when it is reclaimed, and the wait of producers for that.
//!
//! Producers can fill the last free space faster than the sorter frees it. So the first entry that
//! finds no space gets `Busy` instead of `Full`, until there is a new segment, a fresh survey has
//! found nothing to reclaim, or the time is up.

use crate::files::next::Need;
use crate::format::group::UNIT;
use crate::sorting::policy::packed_savings;
use crate::write::pressure::SpaceWait;
use thalweg_base::{ByteCount, Now, Span, Ticks};
use thalweg_runtime::DiskSpace;

use super::entry::StreamId;
use super::error::JournalError;
use super::journal::Journal;
use super::requests::SortSettings;

/// The length of the file with the two slots of the superblock.
const SUPERBLOCK_BYTES: u64 = 2 * UNIT as u64;

/// The bytes of a journal's files, by cause. They add up to the length of all its files except the
/// write buffer. A file that is being created or deleted counts in full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// The payloads of retained entries, including those of internal streams.
    pub batches: ByteCount,
    /// What locates and describes the retained entries: their rows, and the newest checkpoint of
    /// each stream, which has the state of its producers.
    pub index: ByteCount,
    /// Deleted entries, padding, old checkpoints, and files that are obsolete or quarantined.
    pub dead: ByteCount,
    /// Space for later writes: the rest of the open segment, prepared and recycled files, and the
    /// file that the sorter is writing.
    pub spare: ByteCount,
}

/// The time of writes for which `SpaceReport::recent` counts the segments.
const RECENT_SPAN: Span = Span::seconds(3);

/// What retention by the size of the disk must know about one journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceReport {
    pub disk: DiskSpace,
    /// The usable space below which the reserve is near.
    pub low: ByteCount,
    /// Whether there is no space for the rewrites that reclaim trimmed fronts.
    pub is_full: bool,
    /// The present length of the journal's files. `disk` is from the last query.
    pub files: ByteCount,
    /// The bytes of them that are freed or reused without the deletion of an entry.
    pub reclaimable: ByteCount,
    /// The size of the segments that were opened in the last seconds.
    pub recent: ByteCount,
    /// The payload bytes of all entries that were appended since the journal was opened.
    pub appended: ByteCount,
}

impl SpaceReport {
    /// Returns the report of a journal without files.
    pub fn of(disk: DiskSpace) -> Self {
        Self {
            disk,
            low: ByteCount(0),
            is_full: false,
            files: ByteCount(0),
            reclaimable: ByteCount(0),
            recent: ByteCount(0),
            appended: ByteCount(0),
        }
    }
}

impl DiskUsage {
    /// Returns the length of all files.
    pub fn total(&self) -> ByteCount {
        ByteCount(self.batches.0 + self.index.0 + self.dead.0 + self.spare.0)
    }
}

impl Journal {
    /// Selects the sealed segments to sort by stream or to reclaim; call every few seconds.
    pub fn sort(&mut self, settings: SortSettings, now: Now) {
        self.writer.now = now.ticks;
        (self.writer.activity).observe(now.ticks, self.writer.settings.segment_bytes);
        self.writer.checkpoints.is_measurement_due = true;
        let exempt = &self.cleaner.exempt_segments;
        self.sorter.survey(settings, exempt, &mut self.writer);
    }

    /// Returns true if sorting would not raise the journal's format.
    pub fn has_format_of_sorting(&self) -> bool {
        self.writer.superblock.allows_packed_files()
    }

    /// Returns what the journal's files are used for. Takes constant time.
    pub fn disk_usage(&self) -> DiskUsage {
        let (writer, files) = (&self.writer, &self.writer.files);
        let (totals, segment_bytes) = (writer.catalog.totals, writer.settings.segment_bytes);
        let mut left = writer.catalog.file_bytes(segment_bytes);
        // The sizes of some parts are estimates, and the index of an unsorted file is smaller.
        let mut take = |wanted: u64| {
            let taken = wanted.min(left);
            left -= taken;
            taken
        };
        let batches = take(totals.live.payload_bytes());
        let index = take(totals.index_bytes().saturating_add(totals.state_bytes));
        let unused = take(segment_bytes.0.saturating_sub(writer.horizon().at.into()));
        DiskUsage {
            batches: ByteCount(batches),
            index: ByteCount(index + SUPERBLOCK_BYTES),
            dead: ByteCount(left + files.obsolete_bytes() + writer.quarantined_bytes),
            spare: ByteCount(unused + files.spare_bytes() + self.sorter.target_bytes()),
        }
    }

    /// Returns whether there is no disk space for another segment, and an entry was rejected for
    /// that reason or any would be. Smaller entries than the rejected one may still fit.
    pub fn is_full(&self) -> bool {
        let files = &self.writer.files;
        let rejects = self.lacks_space || files.is_in_reserve() && files.is_space_low();
        rejects && !files.has_prepared(Need::Data)
    }

    /// Returns whether rewrites are refused because there is no space for another segment.
    pub fn lacks_space_for_rewrites(&self) -> bool {
        self.is_full() || self.writer.files.is_disk_full()
    }

    /// Returns whether the reserve is near, as of the last free-space query.
    pub fn is_space_low(&self) -> bool {
        self.writer.files.is_space_low() || self.lacks_space_for_rewrites()
    }

    /// Schedules a free-space query and a search for segments to clean. Call every few seconds.
    pub fn survey(&mut self) {
        self.cleaner.schedule_check();
        self.writer.files.survey();
        // Records are deleted twice a second there, so the sorter cannot wait for the next `sort`.
        if self.writer.mark_percent.is_some() && self.writer.is_above_mark() {
            let exempt = &self.cleaner.exempt_segments;
            self.sorter.continue_survey(exempt, &mut self.writer);
        }
    }

    /// Returns the result of the last free-space query, or `None` before the first completes.
    pub fn disk_space(&self) -> Option<DiskSpace> {
        self.writer.files.space()
    }

    /// Sets the use of the disk, in percent, by which dead bytes must have been reclaimed.
    pub fn set_disk_mark(&mut self, percent: Option<u64>) {
        self.writer.mark_percent = percent;
    }

    /// Returns the state of the disk, or `None` before the first free-space query completes.
    pub fn space_report(&self, now: Ticks) -> Option<SpaceReport> {
        let (writer, files) = (&self.writer, &self.writer.files);
        let dead = writer.sealed_dead_bytes() - self.tolerated_dead_bytes().0;
        // Like any rewrite, packing needs free space.
        let packed = packed_savings(writer) * u64::from(!files.is_space_low());
        let reclaimable = dead + packed + files.obsolete_bytes() + files.recycled_bytes();
        let opened = (writer.catalog.segments.values().rev()).map_while(|it| it.opened_at);
        let recent = opened.take_while(|at| now.since(*at) < RECENT_SPAN).count() as u64;
        Some(SpaceReport {
            disk: files.space()?,
            low: files.low_space_bytes(),
            is_full: self.lacks_space_for_rewrites(),
            files: self.disk_usage().total(),
            reclaimable: ByteCount(reclaimable),
            recent: ByteCount(recent * writer.settings.segment_bytes.0),
            appended: ByteCount(writer.activity.total_bytes()),
        })
    }

    /// Sets for how long entries get `Busy` on a full disk while space is being reclaimed, before
    /// they get `Full`. The default is a second.
    pub fn limit_space_wait(&mut self, wait_max: Span) {
        self.space_wait_max = wait_max;
    }

    /// Sets whether the caller trims streams when space is short. Entries then get `Busy` for the
    /// whole of that wait, even while there are no dead bytes.
    pub fn expect_trims(&mut self, is_expected: bool) {
        self.expects_trims = is_expected;
    }

    /// Returns the error for an entry of `stream` that has found no space, and starts the wait.
    #[cold]
    pub(super) fn on_no_space(&mut self, stream: StreamId) -> JournalError {
        if self.lacks_space || !self.writer.may_sort || stream.is_internal() {
            self.lacks_space = true;
            return JournalError::Full;
        }
        if self.space_wait == SpaceWait::None {
            self.space_wait = SpaceWait::Begun;
        }
        JournalError::Busy
    }

    /// Starts the next survey for the waiting producers, or ends their wait.
    #[cold]
    pub(super) fn advance_space_wait(&mut self) {
        let now = self.writer.now;
        let (deadline, was_surveyed) = match self.space_wait {
            SpaceWait::Begun => (now + self.space_wait_max, false),
            SpaceWait::Reclaiming {
                deadline,
                is_surveyed,
            } => (deadline, is_surveyed),
            SpaceWait::None | SpaceWait::Ended => return self.space_wait = SpaceWait::None,
        };
        if self.writer.files.has_prepared(Need::Data) {
            return self.space_wait = SpaceWait::None;
        }
        let is_at_rest = !self.is_freeing_space() && !self.is_looking_for_space();
        if now >= deadline || is_at_rest && was_surveyed && !self.expects_trims {
            self.lacks_space = true;
            return self.space_wait = SpaceWait::Ended;
        }
        self.space_wait = SpaceWait::Reclaiming {
            deadline,
            is_surveyed: is_at_rest || was_surveyed && !self.is_freeing_space(),
        };
        if is_at_rest && !was_surveyed {
            self.cleaner.schedule_check();
            let exempt = &self.cleaner.exempt_segments;
            self.sorter.continue_survey(exempt, &mut self.writer);
        }
    }

    /// Returns whether `advance_space_wait` has a step that waits for nothing.
    #[inline]
    pub(super) fn space_wait_wants_turn(&self) -> bool {
        match self.space_wait {
            SpaceWait::None => false,
            SpaceWait::Begun | SpaceWait::Ended => true,
            SpaceWait::Reclaiming { is_surveyed, .. } => {
                let awaits_trims = is_surveyed && self.expects_trims;
                !awaits_trims && !self.is_freeing_space() && !self.is_looking_for_space()
            }
        }
    }

    /// Returns the deadline of the wait.
    #[inline]
    pub(super) fn space_wait_ends_at(&self) -> Option<Ticks> {
        match self.space_wait {
            SpaceWait::Reclaiming { deadline, .. } => Some(deadline),
            SpaceWait::None | SpaceWait::Begun | SpaceWait::Ended => None,
        }
    }

    /// Returns whether work is in progress after which there is more space, or more to reclaim.
    fn is_freeing_space(&self) -> bool {
        let writer = &self.writer;
        self.sorter.is_reclaiming(writer)
            || writer.checkpoints.is_catching_up()
            || writer.catalog.cleaned.is_some()
            || !self.cleaner.emptied.is_empty()
            || writer.files.is_removing()
    }

    /// Returns whether a scan of the segments, or a file operation, may yet find space.
    fn is_looking_for_space(&self) -> bool {
        self.sorter.is_surveying() || self.cleaner.is_scanning() || self.writer.files.is_busy()
    }
}
