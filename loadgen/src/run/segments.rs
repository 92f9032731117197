//! Decides whether Kafka can keep its default segments in a run with retention by size.
//!
//! Kafka deletes only whole segments, so a partition holds up to one segment more than
//! `retention.bytes`. Smaller segments save that space, but Kafka flushes each one that it rolls.

use std::path::Path;

use nix::sys::statvfs::statvfs;
use thalweg_load::{Length, Plan};

/// Kafka's default and minimum `segment.bytes`.
const SEGMENT_BYTES_DEFAULT: u64 = 1 << 30;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The share of the free space that a run may plan to fill, since deletion is a little late.
const FREE_SHARE_USED: f64 = 0.8;
/// An upper bound for a record's key and framing, with a batch header of its own.
const RECORD_OVERHEAD_BYTES: f64 = 100.0;

/// Returns the space that is available in the file system of `directory`.
pub fn free_bytes(directory: &Path) -> Option<f64> {
    let found = statvfs(directory).ok()?;
    Some(found.blocks_available() as f64 * found.fragment_size() as f64)
}

/// Returns the largest `segment.bytes` that fits into `free_bytes`. Returns `None` if the default
/// fits, if the plan sets its own, or if it has no retention by size.
pub fn reduced_segment_bytes(plan: &Plan, free_bytes: f64) -> Option<u64> {
    let config = |key: &str| plan.configs.iter().find(|it| it.0 == key);
    let retained: u64 = config("retention.bytes")?.1.parse().ok()?;
    let usable = free_bytes * FREE_SHARE_USED / f64::from(plan.replicas);
    if config("segment.bytes").is_some() || written_bytes(plan).is_some_and(|it| it <= usable) {
        return None;
    }
    let partition_bytes = (usable as u64).checked_div(plan.all_partitions())?;
    let segment = partition_bytes.saturating_sub(retained);
    let least = SEGMENT_BYTES_MIN.max(2 * plan.batch_bytes.0);
    (segment < SEGMENT_BYTES_DEFAULT).then_some(segment.max(least))
}

/// Returns an upper bound for the bytes of one replica. A closed loop has none.
fn written_bytes(plan: &Plan) -> Option<f64> {
    let rate = plan.rate? as f64;
    let measured = match plan.length {
        Length::Time(time) => rate * time.as_secs_f64(),
        Length::Records(records) => records as f64,
    };
    let records = measured + rate * (plan.warm_up + plan.lead).as_secs_f64();
    let largest = plan.record_bytes.classes().iter().map(|it| it.0).max()?;
    Some(plan.backlog.0 as f64 + records * (largest as f64 + RECORD_OVERHEAD_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reduced segment in MiB for 8 partitions that each retain 256 MiB.
    fn reduced_mib(free_gib: u64, change: impl FnOnce(&mut Plan)) -> Option<u64> {
        let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        plan.partitions = 8;
        plan.configs = vec![("retention.bytes".into(), (256 << 20).to_string())];
        change(&mut plan);
        reduced_segment_bytes(&plan, (free_gib << 30) as f64).map(|it| it >> 20)
    }

    #[test]
    fn segments_shrink_only_as_far_as_the_disk_requires() {
        assert_eq!(reduced_mib(15, |_| {}), None);
        assert_eq!(reduced_mib(10, |_| {}), Some(768));
        assert_eq!(reduced_mib(15, |it| it.replicas = 3), Some(256));
        assert_eq!(reduced_mib(1, |_| {}), Some(1));
    }

    #[test]
    fn a_rate_that_cannot_fill_the_disk_keeps_the_default() {
        assert_eq!(reduced_mib(10, |it| it.rate = Some(200_000)), None);
        assert_eq!(reduced_mib(10, |it| it.rate = Some(20_000_000)), Some(768));
    }

    #[test]
    fn a_plan_with_its_own_segments_or_without_retention_is_unchanged() {
        let size = ("segment.bytes".to_owned(), "2000000".to_owned());

        assert_eq!(reduced_mib(1, |it| it.configs.push(size)), None);
        assert_eq!(reduced_mib(1, |it| it.configs.clear()), None);
    }
}
