//! The metrics of the data directories' file systems.

use std::collections::BTreeSet;
use std::path::PathBuf;

use thalweg_base::{Metric, Reading};
use thalweg_runtime::probe;
use thalweg_runtime::real::ShardHome;

static FREE: Metric = Metric::gauge(
    "thalweg_disk_free_bytes",
    "Bytes that the broker can still use on the file system of a data directory.",
);
static SIZE: Metric = Metric::gauge(
    "thalweg_disk_size_bytes",
    "Capacity of the file system of a data directory.",
);

/// The data directories that hold this node's shards.
pub struct DataDisks(BTreeSet<PathBuf>);

impl DataDisks {
    pub fn of(homes: &[ShardHome]) -> Self {
        let parents = homes.iter().filter_map(|home| home.directory.parent());
        Self(parents.map(PathBuf::from).collect())
    }

    /// Returns the free and total space of each directory whose file system reports them.
    pub fn readings(&self) -> Vec<Reading> {
        let mut readings = Vec::new();
        for path in &self.0 {
            let Ok(space) = probe::space(path) else {
                continue;
            };
            for (metric, bytes) in [(&FREE, space.usable), (&SIZE, space.total)] {
                readings.push(Reading::whole(metric, bytes.0).of("path", path.to_string_lossy()));
            }
        }
        readings
    }
}
