//! The metrics of the data directories' file systems.

use std::collections::BTreeMap;
use std::path::PathBuf;

use thalweg_base::{ByteCount, Metric, Reading};
use thalweg_runtime::probe;
use thalweg_runtime::real::ShardHome;
use thalweg_shard::ShardConfig;

static FREE: Metric = Metric::gauge(
    "thalweg_disk_free_bytes",
    "Bytes that the broker can still use on the file system of a data directory.",
)
.by(&["path"]);
static SIZE: Metric = Metric::gauge(
    "thalweg_disk_size_bytes",
    "Capacity of the file system of a data directory.",
)
.by(&["path"]);
static RESERVE: Metric = Metric::gauge(
    "thalweg_disk_reserve_bytes",
    "Free bytes below which the shards of a data directory get no new file for records.",
)
.by(&["path"]);

/// The data directories that hold this node's shards, and the free space that each needs.
pub struct DataDisks(BTreeMap<PathBuf, ByteCount>);

impl DataDisks {
    /// `homes` and `shards` are in the same order.
    pub fn of(homes: &[ShardHome], shards: &[ShardConfig]) -> Self {
        let disks = homes.iter().zip(shards).filter_map(|(home, shard)| {
            // A new segment must fit above the journal's reserve.
            let reserve = shard.journal.reserve_bytes.0 + shard.journal.segment_bytes.0;
            Some((home.directory.parent()?.into(), ByteCount(reserve)))
        });
        Self(disks.collect())
    }

    /// Returns the free, total and reserved space of each directory whose file system reports them.
    pub fn readings(&self) -> Vec<Reading> {
        let mut readings = Vec::new();
        for (path, reserve) in &self.0 {
            let Ok(space) = probe::space(path) else {
                continue;
            };
            for (metric, bytes) in [
                (&FREE, space.usable),
                (&SIZE, space.total),
                (&RESERVE, *reserve),
            ] {
                readings.push(metric.whole(path.to_string_lossy(), bytes.0));
            }
        }
        readings
    }
}
