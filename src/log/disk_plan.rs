//! Decides from the reports of a node's shards which of its records must go for space.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::disk_retention::BytesByTime;
use thalweg_base::WallMs;
use thalweg_journal::SpaceReport;

/// A cutoff frees this share of the disk beyond what is needed, so that few are stored.
const MARGIN_SHARE: u64 = 100;
/// The reserve and the writes in progress lower the mark to no less than this.
const LOWERED_MARK_PERCENT_MIN: u64 = 60;

/// The state of one shard's disk.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DiskReport {
    /// The same number for all shards of a data directory.
    pub device: usize,
    pub space: SpaceReport,
    pub by_time: Arc<BytesByTime>,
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

impl DiskReport {
    pub fn new(device: usize, space: SpaceReport, by_time: Arc<BytesByTime>) -> Self {
        Self {
            device,
            space,
            by_time,
        }
    }
}

impl DiskPlan {
    /// Returns the plan that keeps all disks at `percent`, but no record younger than `min_ms` goes.
    pub fn of<'a>(
        reports: impl Iterator<Item = &'a DiskReport>,
        (percent, min_ms): (u64, i64),
        now: WallMs,
    ) -> Self {
        let mut devices: BTreeMap<usize, Vec<&DiskReport>> = BTreeMap::new();
        reports.for_each(|it| devices.entry(it.device).or_default().push(it));
        let plans = (devices.values()).map(|shards| Self::of_device(shards, percent, min_ms, now));
        plans.fold(Self::default(), |all, next| Self {
            cutoff: all.cutoff.max(next.cutoff),
            age_ms: all.age_ms.into_iter().chain(next.age_ms).min(),
            is_held: all.is_held || next.is_held,
        })
    }

    fn of_device(shards: &[&DiskReport], percent: u64, min_ms: i64, now: WallMs) -> Self {
        let sum = |of: fn(&SpaceReport) -> u64| shards.iter().map(|it| of(&it.space)).sum::<u64>();
        let fullest = shards
            .iter()
            .map(|it| it.space)
            .min_by_key(|it| it.disk.usable);
        let fullest = fullest.expect("a device has a shard");
        let above = |percent: u64| fullest.disk.total.0 / 100 * (100 - percent);
        let needed = fullest.low.0 + sum(|it| it.recent.0);
        let wanted = above(percent).max(needed.min(above(LOWERED_MARK_PERCENT_MIN)));
        let free = fullest.disk.usable.0 + sum(|it| it.reclaimable.0);
        let mut by_time = BytesByTime::new();
        for (time, bytes) in shards.iter().flat_map(|it| it.by_time.iter()) {
            *by_time.entry(*time).or_default() += bytes;
        }
        let age_of = |time: WallMs| now.0.saturating_sub(time.0).max(min_ms);
        if free >= wanted {
            return Self {
                age_ms: extrapolated_age(&by_time, free - wanted, now).map(|it| it.max(min_ms)),
                ..Self::default()
            };
        }
        let excess = wanted - free;
        let (mut cutoff, mut freed) = (None, 0);
        for (time, bytes) in by_time.range(..=WallMs(now.0.saturating_sub(min_ms))) {
            if freed < excess + fullest.disk.total.0 / MARGIN_SHARE {
                (cutoff, freed) = (Some(*time), freed + bytes);
            }
        }
        let is_held = freed < excess;
        Self {
            cutoff,
            age_ms: (!by_time.is_empty())
                .then(|| cutoff.filter(|_| !is_held).map_or(min_ms, age_of)),
            is_held,
        }
    }
}

/// Returns the age that the oldest record will have once `free` more bytes have been written, at
/// the mean rate so far.
fn extrapolated_age(by_time: &BytesByTime, free: u64, now: WallMs) -> Option<i64> {
    let age = now.0.saturating_sub(by_time.first_key_value()?.0.0).max(0);
    let stored = u128::from(by_time.values().sum::<u64>());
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
        let by_time = (0..100).map(|time| (WallMs(time), 5));
        DiskReport::new(device, space, Arc::new(by_time.collect()))
    }

    fn plan(reports: &[DiskReport], percent: u64) -> (Option<i64>, Option<i64>, bool) {
        let plan = DiskPlan::of(reports.iter(), (percent, 70), NOW);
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
