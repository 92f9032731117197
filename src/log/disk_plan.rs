//! Decides from the reports of a node's shards how much each of its file systems must free.
//!
//! What a deletion frees is an estimate. So a step takes only a small part of the disk, and the
//! next one follows from a new measurement.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::disk_survey::{Ages, DiskSurvey, RecordAges};
use thalweg_base::{ByteCount, ShardId, Span, Ticks, WallMs, is_planted};
use thalweg_journal::{Journal, SpaceReport};

/// A step frees 1/100 of the disk, and more only to keep up with the writes.
const STEP_SHARE: u64 = 100;
/// A step may also free this multiple of the payloads that were written since the last one, because
/// small batches take up to three times their size on the disk.
const WRITES_FACTOR: u64 = 3;
/// The reserve and the writes in progress lower the mark to no less than this.
const LOWERED_MARK_PERCENT_MIN: u64 = 60;
const ESTIMATES: usize = 4;
/// An older report would not show the space that the other shards have freed since.
const REPORT_AGE_MAX: Span = Span::seconds(2);

/// The state of one shard's disk.
#[derive(Clone, Debug)]
pub struct DiskReport {
    space: SpaceReport,
    tolerated_dead_bytes: u64,
    /// The space of the replicas that moves have copied, and that will go on one side.
    duplicate_bytes: u64,
    ages: Arc<RecordAges>,
}

/// The records that a step takes: all up to the timestamp `whole`, and of the others up to `last`
/// the share `taken / of`. A step thus stays small even if all records have the same timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cutoff {
    pub whole: WallMs,
    pub last: WallMs,
    pub taken: u64,
    pub of: u64,
}

/// What the shards of one file system request from their leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskStep {
    /// The records of tiered topics that move to the object store.
    pub(super) moved: Cutoff,
    pub(super) deleted: Option<Cutoff>,
}

/// The state of a node's file systems, and what one shard does about its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskPlan {
    /// The age of the records that fit. It is `None` without records that may be deleted.
    pub age_ms: Option<i64>,
    /// Whether records are deleted or moved for space.
    pub is_freeing: bool,
    /// Whether records are deleted for space.
    pub is_deleting: bool,
    /// Whether a disk stays above its mark even without all records that may go now.
    pub is_held: bool,
    /// Whether a disk would be above its mark even without the records that may go later.
    pub is_unreachable: bool,
    /// The bytes that may go now, on the disk with the fewest.
    pub deletable_bytes: Option<u64>,
    /// It is `None` while the shard's file system has space.
    pub step: Option<DiskStep>,
}

/// The values of `log.retention.disk.percent` and `log.retention.disk.min.ms`.
#[derive(Clone, Copy, Debug)]
pub struct DiskMark {
    pub percent: u64,
    pub min_ms: i64,
}

/// The state of a node's decisions.
#[derive(Debug, Default)]
pub struct DiskPlanner {
    /// The last report of each shard, and when it arrived.
    reports: BTreeMap<ShardId, (DiskReport, Ticks)>,
    /// The last estimates of the bytes that the journals can use, newest first, by file system.
    capacities: BTreeMap<u64, [u64; ESTIMATES]>,
    moves: BTreeMap<u64, MoveAllowance>,
    /// The sum of `SpaceReport::appended` at the last plan, by file system.
    appended: BTreeMap<u64, u64>,
}

/// The bytes by which a file system may exceed its mark because of moves between its shards.
///
/// A move stores its partitions twice, and that space comes back without a deletion. It also leaves
/// dead bytes on the source, and prepared files on both shards. Those go only as the journals are
/// overwritten, so their allowance shrinks by what producers write afterwards.
#[derive(Debug, Default)]
struct MoveAllowance {
    /// The last sums of `DiskReport::duplicate_bytes`. The largest counts, because the two shards
    /// report at different times, and the switch may lie in between.
    duplicates: [u64; ESTIMATES],
    overhead: u64,
}

impl MoveAllowance {
    /// Returns the allowance, given the reports and the bytes appended since the last ones.
    fn update(&mut self, reports: &[&DiskReport], appended: u64) -> u64 {
        let duplicates = reports.iter().map(|it| it.duplicate_bytes).sum();
        let duplicates = largest_recent(&mut self.duplicates, duplicates);
        self.overhead = self.overhead.saturating_sub(appended);
        if duplicates > 0 {
            let dead: u64 = reports.iter().map(|it| it.tolerated_dead_bytes).sum();
            // This is the space that the journals need for their own work.
            let files = reports.iter().map(|it| it.space.low.0).fold(0, u64::max);
            self.overhead = dead + files;
        }
        duplicates + self.overhead
    }
}

/// The sum of the reports of one file system.
struct Disk {
    total: u64,
    /// The bytes that are free, or will be without the deletion of a record.
    free: u64,
    /// The free bytes at the mark, and those that producers need in any case.
    wanted: u64,
    needed: u64,
    /// The payload bytes that were appended since the last plan. Relocations do not count.
    appended: u64,
    /// The space of deleted records that is freed only with the records beside them.
    tolerated: u64,
    ages: RecordAges,
}

impl DiskReport {
    /// Returns `None` until the free space is known, and the survey has a result.
    pub fn of(
        journal: &Journal,
        survey: &DiskSurvey,
        duplicates: ByteCount,
        now: Ticks,
    ) -> Option<Self> {
        Some(Self {
            space: journal.space_report(now)?,
            tolerated_dead_bytes: journal.tolerated_dead_bytes().0,
            duplicate_bytes: duplicates.0,
            ages: survey.ages()?,
        })
    }
}

impl DiskPlanner {
    pub fn on_report(&mut self, from: ShardId, report: DiskReport, now: Ticks) {
        self.reports.insert(from, (report, now));
    }

    /// Returns the plan of each shard. `file_systems` has a number for each, which is the same for
    /// those that share one.
    pub fn plan(
        &mut self,
        file_systems: &[u64],
        mark: DiskMark,
        (now, ticks): (WallMs, Ticks),
    ) -> Vec<DiskPlan> {
        let mut shards_of: BTreeMap<u64, Vec<ShardId>> = BTreeMap::new();
        for (shard, id) in (0..).zip(file_systems) {
            shards_of.entry(*id).or_default().push(ShardId(shard));
        }
        let plans = shards_of.into_iter().filter_map(|(id, shards)| {
            let disk = self.measure(id, &shards, mark.percent, ticks)?;
            Some((id, disk.plan(mark.min_ms, now)))
        });
        let plans = BTreeMap::from_iter(plans);
        let node = DiskPlan {
            age_ms: plans.values().filter_map(|it| it.age_ms).min(),
            is_freeing: plans.values().any(|it| it.is_freeing),
            is_deleting: plans.values().any(|it| it.is_deleting),
            is_held: plans.values().any(|it| it.is_held),
            is_unreachable: plans.values().any(|it| it.is_unreachable),
            deletable_bytes: plans.values().filter_map(|it| it.deletable_bytes).min(),
            step: None,
        };
        let step_of = |id| match is_planted("a full disk concerns its whole node") {
            true => plans.values().find_map(|it| it.step),
            false => plans.get(id)?.step,
        };
        let steps = file_systems.iter().map(step_of);
        steps.map(|step| DiskPlan { step, ..node }).collect()
    }

    /// Adds up the reports of a file system. Returns `None` if one is missing or old.
    ///
    /// A query of free space is older than the sizes of the journals. The files that were deleted
    /// in between seem to be another program's, and would cause a second deletion of their size. So
    /// only the largest of the last few estimates of the journals' capacity counts.
    fn measure(&mut self, id: u64, shards: &[ShardId], percent: u64, now: Ticks) -> Option<Disk> {
        let recent_report = |shard: &ShardId| {
            let (report, at) = self.reports.get(shard)?;
            (now.since(*at) <= REPORT_AGE_MAX).then_some(report)
        };
        let reports: Vec<&DiskReport> = shards.iter().map(recent_report).collect::<Option<_>>()?;
        let sum_of = |of: fn(&SpaceReport) -> u64| reports.iter().map(|it| of(&it.space)).sum();
        let SpaceReport { disk, low, .. } = reports.first()?.space;
        let usable = reports.iter().map(|it| it.space.disk.usable.0).min()?;
        let (files, recent): (u64, u64) = (sum_of(|it| it.files.0), sum_of(|it| it.recent.0));
        let capacity = largest_recent(self.capacities.entry(id).or_default(), usable + files);
        let appended: u64 = sum_of(|it| it.appended.0);
        let before = self.appended.insert(id, appended).unwrap_or(appended);
        let appended = appended.saturating_sub(before);
        let allowance = self.moves.entry(id).or_default().update(&reports, appended);
        let mut ages = RecordAges::default();
        reports.iter().for_each(|it| ages.add(&it.ages));
        // The journal needs free space to reclaim trimmed fronts.
        let fronts = ages.reclaimable_bytes * u64::from(!reports.iter().any(|it| it.space.is_full));
        let dead: u64 = reports.iter().map(|it| it.tolerated_dead_bytes).sum();
        let needed = (low.0 + recent).min(disk.free_at(LOWERED_MARK_PERCENT_MIN).0);
        Some(Disk {
            total: disk.total.0,
            free: capacity - files + sum_of(|it| it.reclaimable.0) + fronts,
            wanted: disk
                .free_at(percent)
                .0
                .saturating_sub(allowance)
                .max(needed),
            needed,
            appended,
            tolerated: dead + ages.trimmed_bytes - fronts,
            ages,
        })
    }
}

/// Replaces the oldest of the estimates with `newest`, and returns the largest.
fn largest_recent(estimates: &mut [u64; ESTIMATES], newest: u64) -> u64 {
    estimates.rotate_right(1);
    estimates[0] = newest;
    estimates.iter().copied().fold(0, u64::max)
}

impl Disk {
    fn plan(&self, min_ms: i64, now: WallMs) -> DiskPlan {
        let (tiered, untiered) = (&self.ages.tiered, &self.ages.untiered);
        let (any_time, newest) = (WallMs(i64::MAX), WallMs(now.0.saturating_sub(min_ms)));
        let (movable, deletable) = (tiered.bytes_until(any_time), untiered.bytes_until(newest));
        let excess = self.wanted.saturating_sub(self.free);
        // Other files and spared topics alone exceed the mark, so no deletion could reach it.
        let is_unreachable = excess > tiered.bytes + untiered.bytes + self.tolerated;
        let for_mark = match is_unreachable {
            true => 0,
            false if is_planted("tiered records do not go first") => excess,
            false => excess.saturating_sub(tiered.bytes),
        };
        // Records that wait for the object store do not keep a disk from filling.
        let to_delete = for_mark.max(self.needed.saturating_sub(self.free + movable));
        let least = self.total / STEP_SHARE;
        let step_bytes = match is_planted("one estimate decides a whole deletion") {
            // As if the records took half of their space.
            true => least + 2 * to_delete,
            false => least + to_delete.min(WRITES_FACTOR * self.appended),
        };
        let moved = tiered.cutoff(excess + least, any_time);
        let step = DiskStep {
            moved: Cutoff {
                taken: moved.of,
                ..moved
            },
            deleted: (to_delete > 0).then(|| untiered.cutoff(step_bytes, newest)),
        };
        let is_held = is_unreachable || excess > movable + deletable;
        let age_ms = match to_delete {
            _ if is_held => untiered.oldest.map(|_| min_ms),
            0 => untiered.extrapolated_age(self.free + tiered.bytes - self.wanted, now),
            _ => Some(now.0 - untiered.cutoff(to_delete + least, newest).last.0),
        };
        let is_deleting = to_delete > 0 && deletable > 0;
        DiskPlan {
            age_ms: age_ms.map(|it| it.max(min_ms)),
            is_freeing: is_deleting || excess > 0 && movable > 0,
            is_deleting,
            is_held,
            is_unreachable,
            deletable_bytes: Some(movable + deletable),
            step: (excess > 0).then_some(step),
        }
    }
}

impl Ages {
    fn bytes_until(&self, newest: WallMs) -> u64 {
        self.by_time.range(..=newest).map(|(_, bytes)| bytes).sum()
    }

    /// Returns the cutoff that takes the oldest `bytes`, or all records up to `newest`.
    fn cutoff(&self, mut bytes: u64, newest: WallMs) -> Cutoff {
        let mut cutoff = Cutoff {
            whole: WallMs(-1),
            last: WallMs(-1),
            taken: 0,
            of: 0,
        };
        for (time, of) in self.by_time.range(..=newest) {
            if bytes == 0 {
                break;
            }
            cutoff = Cutoff {
                whole: cutoff.last,
                last: *time,
                taken: bytes.min(*of),
                of: *of,
            };
            bytes -= cutoff.taken;
        }
        cutoff
    }

    /// Returns the age that the oldest record will have once `free` more bytes have been written,
    /// at the mean rate so far.
    fn extrapolated_age(&self, free: u64, now: WallMs) -> Option<i64> {
        let age = now.0.saturating_sub(self.oldest?.0).max(0).unsigned_abs();
        let stored = u128::from(self.bytes);
        let age = (u128::from(age) * (stored + u128::from(free))).checked_div(stored)?;
        // Nothing is kept for a century, and a metric has nanoseconds.
        Some(age.min(100 * 365 * 86_400_000) as i64)
    }
}

#[cfg(test)]
mod tests;
