//! Reports what the journals use their disks for, from their files or from a broker's metrics.

use std::path::PathBuf;

use thalweg_base::ByteCount;
use thalweg_wire::disk_use::DiskUse;

use super::finding::Finding;
use super::pacing::per_shard_with;
use super::sorting;
use crate::data_dir::{self, DataDir};
use crate::offline::inspection::Inspection;

/// Checks the disk use and the sorting of a stopped broker. That of a running one is unknown unless
/// its metrics are checked too. Other checks report directories that cannot be read.
pub fn check(paths: &[PathBuf], has_metrics: bool) -> Vec<Finding> {
    let Ok(Some(dir)) = data_dir::read_unlocked(paths) else {
        return Vec::new();
    };
    if data_dir::is_held(&dir.path) {
        let why = "while a broker runs, without --metrics";
        return Vec::from_iter((!has_metrics).then(|| unknown(why)));
    }
    check_stopped(&dir).unwrap_or_default()
}

fn check_stopped(dir: &DataDir) -> Option<Vec<Finding>> {
    let inspection = Inspection::read(dir, false).ok()?;
    let shards = inspection.shards.iter();
    let shards = shards.map(|it| thalweg_shard::disk_use_of(&it.journal));
    Some(vec![
        known(shards.reduce(DiskUse::plus)?),
        sorting::check_inspected(&inspection),
    ])
}

/// Checks the metrics of a running broker.
pub(super) fn check_running(metrics: &str) -> Finding {
    let used = DiskUse::from_kinds(|kind| {
        let shards = per_shard_with(metrics, DiskUse::METRIC, &format!("kind=\"{kind}\""));
        shards.into_iter().reduce(u64::saturating_add)
    });
    used.map_or_else(|| unknown("to this broker's release"), known)
}

fn known(used: DiskUse) -> Finding {
    let [batches, index, dead, spare] = used.bytes().map(ByteCount);
    finding(format!(
        "{}: {batches} of batches, {index} of index, {dead} dead, {spare} spare",
        used.total()
    ))
}

fn unknown(why: &str) -> Finding {
    finding(format!("unknown {why}")).advice(["thalweg cluster status"])
}

fn finding(found: String) -> Finding {
    Finding::ok("data directory", "disk use", found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::State;

    #[test]
    fn the_shards_are_added_up_and_a_release_without_the_metric_is_unknown() {
        let mut metrics = String::new();
        for (kind, kib) in DiskUse::KINDS.into_iter().zip(1..) {
            for shard in 0..2 {
                let labels = format!("{{shard=\"{shard}\",kind=\"{kind}\"}}");
                metrics += &format!("{}{labels} {}\n", DiskUse::METRIC, kib << 10);
            }
        }

        let expected = "20 KiB: 2 KiB of batches, 4 KiB of index, 6 KiB dead, 8 KiB spare";
        assert_eq!(check_running(&metrics).found, expected);
        assert_eq!(check_running("").state, State::Advice);
    }
}
