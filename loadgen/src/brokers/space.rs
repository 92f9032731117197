//! The disk space that a local broker uses for records.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::brokers::metrics::MetricsSample;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Returns the space that the files below `data` take. Thalweg's spare files are left out, because
/// they are a fixed amount that would dominate a short run.
pub fn used_bytes(data: &Path, metrics: Option<&MetricsSample>) -> Option<f64> {
    let spare = metrics.map_or(0.0, MetricsSample::spare_bytes);
    Some(allocated_bytes(data)? as f64 - spare)
}

/// Sums the allocated blocks, not the lengths: Kafka's open indexes are sparse files.
fn allocated_bytes(directory: &Path) -> Option<u64> {
    let of = |entry: fs::DirEntry| match entry.metadata().ok()? {
        found if found.is_dir() => allocated_bytes(&entry.path()),
        found => Some(found.blocks() * BLOCK_BYTES),
    };
    // The broker deletes files meanwhile.
    Some(fs::read_dir(directory).ok()?.flatten().filter_map(of).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_in_subdirectories_count_and_their_holes_do_not() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let data = scratch.path().join("data");
        fs::create_dir_all(data.join("partition")).unwrap();
        let mut bytes = vec![0; 1 << 20];
        thalweg_base::random::Random::with_seed(1).fill(&mut bytes);
        fs::write(data.join("partition/log"), bytes).unwrap();
        let index = fs::File::create(data.join("partition/index")).unwrap();
        index.set_len(10 << 20).unwrap();

        let used = used_bytes(&data, None);

        fs::remove_dir_all(&data).unwrap();
        assert_eq!(used.map(|it| it as u64 >> 20), Some(1));
        assert_eq!(used_bytes(&data, None), None);
    }
}
