//! Chooses the number of shards and the segment size of a data directory from its volume's size.

use std::path::{Path, PathBuf};

use thalweg_base::ByteCount;
use thalweg_base::limits::{RESERVE_SEGMENTS, SMALL_SEGMENT_BYTES};
use thalweg_runtime::probe;

/// The segments of each shard that may hold no records: the open one, the prepared one, and its
/// part of the reserve.
const SEGMENTS_PER_SHARD: u64 = 3;
/// Those segments and the rest of the reserve take at most 1/5 of a volume. With the file system's
/// own needs, that leaves over 70 % for records.
const OVERHEAD_SHARE: u64 = 5;
/// The number of shards that a volume of any size may get.
const SHARDS_MIN: usize = 4;

/// The volumes of a node's data directories, over which its shards are spread evenly.
#[derive(Clone, Copy, Debug)]
pub struct Volumes {
    /// The capacity of the smallest.
    bytes: ByteCount,
    count: usize,
}

impl Volumes {
    /// Measures the volumes of `paths`, which need not exist yet. A volume that cannot be measured
    /// sets no limit; its error is reported when the directory is opened.
    pub fn of(paths: &[PathBuf]) -> Self {
        let capacity = |path: &Path| {
            let path = std::path::absolute(path).ok()?;
            let existing = path.ancestors().find(|it| it.is_dir())?;
            Some(probe::space(existing).ok()?.total)
        };
        let smallest = paths.iter().filter_map(|path| capacity(path)).min();
        Self {
            bytes: smallest.unwrap_or(ByteCount(u64::MAX)),
            count: paths.len().max(1),
        }
    }

    /// Returns one shard per core, or as many as fit with this segment size.
    pub fn shards(self, cores: usize, segment: ByteCount) -> usize {
        cores.min(self.shards_max(segment).max(SHARDS_MIN))
    }

    /// Returns `largest`, halved until `shards` shards fit or it is the smallest size.
    pub fn segment_bytes(self, shards: usize, largest: ByteCount) -> ByteCount {
        let mut segment = largest;
        while self.shards_max(segment) < shards && segment.0 / 2 >= SMALL_SEGMENT_BYTES.0 {
            segment.0 /= 2;
        }
        segment
    }

    fn shards_max(self, segment: ByteCount) -> usize {
        let segments = self.bytes.0 / OVERHEAD_SHARE / segment.0;
        (segments.saturating_sub(RESERVE_SEGMENTS) / SEGMENTS_PER_SHARD) as usize * self.count
    }
}

/// Returns the smallest segment size that takes such a batch. A follower with smaller segments
/// could not store what its leader has accepted.
pub fn segment_bytes_for(batch: ByteCount) -> ByteCount {
    ByteCount((batch.0 + ByteCount::mib(1).0).next_power_of_two())
}

#[cfg(test)]
mod tests {
    use thalweg_base::limits::SEGMENT_BYTES;

    use super::*;

    /// Returns the shards and the MiB per segment of a new directory.
    fn check(gib: u64, count: usize, cores: usize) -> (usize, u64) {
        let bytes = ByteCount::mib(gib << 10);
        let volumes = Volumes { bytes, count };
        let shards = volumes.shards(cores, SMALL_SEGMENT_BYTES);
        let segment = volumes.segment_bytes(shards, SEGMENT_BYTES);
        assert_eq!(volumes.shards(cores, segment), shards, "at the next start");
        (shards, segment.0 >> 20)
    }

    #[test]
    fn segments_shrink_with_the_volume_before_the_number_of_shards_does() {
        assert_eq!(check(100, 1, 16), (16, 128));
        assert_eq!(check(5, 1, 1), (1, 128));
        assert_eq!(check(5, 1, 2), (2, 64));
        assert_eq!(check(5, 1, 16), (16, 16));
        assert_eq!(check(5, 1, 64), (20, 16));
        assert_eq!(check(5, 4, 16), (16, 64));
        assert_eq!(check(1, 1, 16), (4, 16));
    }

    #[test]
    fn a_segment_is_at_least_one_mib_larger_than_the_largest_batch() {
        let sizes = [15, 16, 40].map(|mib| segment_bytes_for(ByteCount::mib(mib)));

        assert_eq!(sizes, [16, 32, 64].map(ByteCount::mib));
    }

    #[test]
    fn four_fifths_of_5_gib_are_left_for_records_with_any_number_of_cores() {
        for cores in 1..=256 {
            let (shards, mib) = check(5, 1, cores);

            let reserve = RESERVE_SEGMENTS + shards as u64;
            assert!((reserve + 2 * shards as u64) * mib <= 1024, "{cores} cores");
        }
    }
}
