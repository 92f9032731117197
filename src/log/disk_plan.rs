//! Decides from the reports of a node's shards which of its records must go for space.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::disk_retention::RecordAges;
use thalweg_base::WallMs;
use thalweg_journal::SpaceReport;

/// A cutoff frees this share of the disk beyond what is needed, so that few are stored.
const MARGIN_SHARE: u64 = 100;
/// The reserve and the writes in progress lower the mark to no less than this.
const LOWERED_MARK_PERCENT_MIN: u64 = 60;
const ESTIMATES: usize = 4;

/// The state of one shard's disk.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DiskReport {
    /// The same number for all shards of a data directory.
    pub device: usize,
    pub space: SpaceReport,
    pub ages: Arc<RecordAges>,
}

/// What follows for a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskPlan {
    /// The timestamp up to which records must go. It is `None` if none must, or none may.
    pub cutoff: Option<WallMs>,
    /// The age of the records that fit. It is `None` without records that may go.
    pub age_ms: Option<i64>,
    /// Whether a disk stays above its mark even without all records that may go.
    pub is_held: bool,
}

/// The state of a node's decisions.
#[derive(Debug, Default)]
pub struct DiskPlanner {
    /// The last estimates of the bytes that the journals of each device can use, newest first.
    capacities: BTreeMap<usize, [u64; ESTIMATES]>,
}

impl DiskReport {
    pub fn new(device: usize, space: SpaceReport, ages: Arc<RecordAges>) -> Self {
        Self {
            device,
            space,
            ages,
        }
    }
}

impl DiskPlanner {
    /// Returns the plan that keeps all disks at `percent`, without records younger than `min_ms`.
    pub fn plan<'a>(
        &mut self,
        reports: impl Iterator<Item = &'a DiskReport>,
        settings: (u64, i64),
        now: WallMs,
    ) -> DiskPlan {
        let mut devices: BTreeMap<usize, Vec<&DiskReport>> = BTreeMap::new();
        reports.for_each(|it| devices.entry(it.device).or_default().push(it));
        let plans = devices.into_iter().map(|(device, shards)| {
            let free = self.free_bytes(device, &shards);
            DiskPlan::of_device(&shards, free, settings, now)
        });
        plans.fold(DiskPlan::default(), |all, next| DiskPlan {
            cutoff: all.cutoff.max(next.cutoff),
            age_ms: all.age_ms.into_iter().chain(next.age_ms).min(),
            is_held: all.is_held || next.is_held,
        })
    }

    /// Returns the bytes of a disk that are free, or will be without the deletion of a record.
    ///
    /// A query of free space is older than the sizes of the journals. The files that were deleted
    /// in between seem to be another program's, and would cause a second deletion of their size. So
    /// only the largest of the last few estimates of the journals' capacity counts.
    fn free_bytes(&mut self, device: usize, shards: &[&DiskReport]) -> u64 {
        let usable = shards.iter().map(|it| it.space.disk.usable.0).min();
        let files = sum_of(shards, |it| it.files.0);
        let capacity = usable.unwrap_or(0) + files;
        let recent = self
            .capacities
            .entry(device)
            .or_insert([capacity; ESTIMATES]);
        recent.rotate_right(1);
        recent[0] = capacity;
        let capacity = recent.iter().max().unwrap_or(&capacity);
        capacity - files + sum_of(shards, |it| it.reclaimable.0)
    }
}

fn sum_of(shards: &[&DiskReport], of: fn(&SpaceReport) -> u64) -> u64 {
    shards.iter().map(|it| of(&it.space)).sum()
}

impl DiskPlan {
    fn of_device(
        shards: &[&DiskReport],
        free: u64,
        (percent, min_ms): (u64, i64),
        now: WallMs,
    ) -> Self {
        let SpaceReport { disk, low, .. } = shards[0].space;
        let needed = low.0 + sum_of(shards, |it| it.recent.0);
        let needed = needed.min(disk.free_at(LOWERED_MARK_PERCENT_MIN).0);
        let wanted = disk.free_at(percent).0.max(needed);
        let mut ages = RecordAges::default();
        shards.iter().for_each(|it| ages.add(&it.ages));
        let age_of = |time: WallMs| now.0.saturating_sub(time.0).max(min_ms);
        if free >= wanted {
            return Self {
                age_ms: extrapolated_age(&ages, free - wanted, now).map(|it| it.max(min_ms)),
                ..Self::default()
            };
        }
        let excess = wanted - free;
        let (mut cutoff, mut freed) = (None, 0);
        for (time, bytes) in ages.by_time.range(..=WallMs(now.0.saturating_sub(min_ms))) {
            if freed < excess + disk.total.0 / MARGIN_SHARE {
                (cutoff, freed) = (Some(*time), freed + bytes);
            }
        }
        let is_held = freed < excess;
        Self {
            cutoff,
            age_ms: ages
                .oldest
                .is_some()
                .then(|| cutoff.filter(|_| !is_held).map_or(min_ms, age_of)),
            is_held,
        }
    }
}

/// Returns the age that the oldest record will have once `free` more bytes have been written, at
/// the mean rate so far.
fn extrapolated_age(ages: &RecordAges, free: u64, now: WallMs) -> Option<i64> {
    let age = now.0.saturating_sub(ages.oldest?.0).max(0);
    let stored = u128::from(ages.bytes);
    let age = (u128::from(age.unsigned_abs()) * (stored + u128::from(free))).checked_div(stored)?;
    // Nothing is kept for a century, and a metric has nanoseconds.
    Some(age.min(100 * 365 * 86_400_000) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::ByteCount;
    use thalweg_runtime::DiskSpace;

    const NOW: WallMs = WallMs(100);

    /// A shard on a disk of 1,000 bytes, which has stored 5 bytes in each of the last 100 ms.
    fn report(device: usize, usable: u64, reclaimable: u64) -> DiskReport {
        let mut space = SpaceReport::of(DiskSpace {
            usable: ByteCount(usable),
            total: ByteCount(1_000),
        });
        (space.low, space.reclaimable) = (ByteCount(50), ByteCount(reclaimable));
        let ages = RecordAges {
            by_time: (0..100).map(|time| (WallMs(time), 5)).collect(),
            bytes: 500,
            oldest: Some(WallMs(0)),
        };
        DiskReport::new(device, space, Arc::new(ages))
    }

    fn plan(reports: &[DiskReport], percent: u64) -> (Option<i64>, Option<i64>, bool) {
        let plan = DiskPlanner::default().plan(reports.iter(), (percent, 70), NOW);
        (plan.cutoff.map(|it| it.0), plan.age_ms, plan.is_held)
    }

    #[test]
    fn the_oldest_records_go_until_the_disk_is_a_little_below_its_mark() {
        assert_eq!(plan(&[report(0, 160, 0)], 80), (Some(9), Some(91), false));
    }

    #[test]
    fn dead_bytes_go_first() {
        assert_eq!(plan(&[report(0, 160, 40)], 80), (None, Some(100), false));
    }

    #[test]
    fn files_that_were_deleted_since_the_query_cause_no_deletion() {
        let (mut planner, mut report) = (DiskPlanner::default(), report(0, 150, 100));
        let mut plan = |report: &DiskReport| planner.plan([report].into_iter(), (80, 70), NOW);
        report.space.files = ByteCount(850);
        assert_eq!(plan(&report).cutoff, None);

        (report.space.files, report.space.reclaimable) = (ByteCount(750), ByteCount(0));

        assert_eq!(plan(&report).cutoff, None);
        // If the space does not come back, another program has taken it.
        assert!((0..ESTIMATES).any(|_| plan(&report).cutoff.is_some()));
    }

    #[test]
    fn below_the_mark_the_age_is_extrapolated() {
        assert_eq!(plan(&[report(0, 450, 0)], 80), (None, Some(150), false));
    }

    #[test]
    fn nothing_younger_than_the_minimum_goes() {
        assert_eq!(plan(&[report(0, 0, 0)], 50), (Some(30), Some(70), true));
    }

    #[test]
    fn shards_share_the_excess_of_their_disk_and_the_fullest_disk_decides() {
        let shared = [report(0, 160, 0), report(0, 160, 0)];
        let separate = [report(0, 160, 0), report(1, 190, 0)];

        assert_eq!(plan(&shared, 80).0, Some(4));
        assert_eq!(plan(&separate, 80).0, Some(9));
    }

    #[test]
    fn a_mark_within_the_reserve_is_lowered() {
        let mut busy = report(0, 60, 0);
        assert_eq!(plan(&[busy.clone()], 99).0, None);

        busy.space.recent = ByteCount(30);

        assert_eq!(plan(&[busy], 99).0, Some(5));
    }
}
