//! Limits the demo's disk usage. The load keeps all records for verification, so it ends early on a
//! fast disk.

use thalweg_base::ByteCount;
use thalweg_base::limits::{SEGMENT_BYTES, SMALL_SEGMENT_BYTES};

const HELD_BYTES_MAX: ByteCount = ByteCount::mib(4 << 10);
/// The demo takes at most one part in this many of the free space.
const FREE_SHARE: u64 = 10;
/// The segments of a shard that may hold no records, such as the open and the prepared one.
const SPARE_SEGMENTS: u64 = 3;
/// The disk space of a record with a value of 100 bytes, with its share of headers and padding.
const RECORD_DISK_BYTES: u64 = 125;

/// How the brokers and the load stay within the demo's share of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    pub free: ByteCount,
    /// The most that all brokers hold together.
    pub held: ByteCount,
    /// The number of records at which the load ends.
    pub records: u64,
    /// The shards of each broker, if that is fewer than it has cores.
    shards: Option<u64>,
    has_small_segments: bool,
}

impl DiskBudget {
    /// Divides the space among `nodes` brokers of `cores` cores, each of which stores every record.
    /// At least half is for records.
    pub fn new(free: ByteCount, nodes: u64, cores: u64) -> Self {
        let held = HELD_BYTES_MAX.min(ByteCount(free.0 / FREE_SHARE));
        let of_node = held.0 / nodes;
        let fitting = |segment: ByteCount| of_node / 2 / (SPARE_SEGMENTS * segment.0);
        let has_small_segments = fitting(SEGMENT_BYTES) == 0;
        let segment = match has_small_segments {
            true => SMALL_SEGMENT_BYTES,
            false => SEGMENT_BYTES,
        };
        let shards = fitting(segment).clamp(1, cores);
        let for_records = of_node.saturating_sub(shards * SPARE_SEGMENTS * segment.0);
        Self {
            free,
            held,
            records: for_records / RECORD_DISK_BYTES,
            shards: (shards < cores).then_some(shards),
            has_small_segments,
        }
    }

    /// Returns the flags that each broker needs.
    pub fn flags(&self) -> Vec<String> {
        let cores = self.shards.map(|it| format!("--override=cores={it}"));
        let small = self.has_small_segments.then(|| "--dev".to_owned());
        cores.into_iter().chain(small).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demo_holds_at_most_4_gib_or_a_tenth_of_the_free_space_on_any_machine() {
        for (free_gib, nodes, cores, flags) in [
            (77, 1, 2, ""),
            (9_000, 1, 128, "--override=cores=5"),
            (10, 1, 2, "--override=cores=1"),
            (2, 1, 8, "--override=cores=2 --dev"),
            (77, 3, 1, ""),
            (4, 3, 1, "--dev"),
        ] {
            let free = ByteCount::mib(free_gib << 10);

            let budget = DiskBudget::new(free, nodes, cores);

            assert_eq!(budget.flags().join(" "), flags, "{budget:?}");
            let segment = if flags.contains("--dev") {
                16 << 20
            } else {
                128 << 20
            };
            let spare = budget.shards.unwrap_or(cores) * SPARE_SEGMENTS * segment;
            let records = budget.records * RECORD_DISK_BYTES;
            assert!(
                nodes * (spare + records) <= (free.0 / 10).min(4 << 30),
                "{budget:?}"
            );
            assert!(records >= spare, "{budget:?}");
        }
    }
}
