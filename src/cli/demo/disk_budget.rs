//! Limits the demo's disk usage. The load writes at full speed and keeps all data for verification.

use thalweg_base::ByteCount;

/// Duration of the load before measurement starts.
const WARM_UP_SECONDS: u64 = 1;
/// Space overhead factor for record headers and preallocated segments.
const OVERHEAD: f64 = 1.1;
/// Free space to leave on the disk. Below it, a broker rejects produce requests.
pub const LEFT_BYTES_MIN: ByteCount = ByteCount::mib(2 << 10);

/// The load duration that fits in the free disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    pub seconds: u64,
    /// The maximum number of bytes that the load can write in that time.
    pub needed: ByteCount,
    pub free: ByteCount,
}

impl DiskBudget {
    /// Computes the budget for `wanted` seconds, or fewer (possibly zero) if space is short.
    pub fn find(free: ByteCount, bytes_per_s: f64, wanted: u64) -> Self {
        let a_second = (bytes_per_s * OVERHEAD).max(1.0);
        let fitting = (free.0.saturating_sub(LEFT_BYTES_MIN.0) as f64 / a_second) as u64;
        let seconds = fitting.saturating_sub(WARM_UP_SECONDS).min(wanted);
        let needed = a_second * (seconds.max(1) + WARM_UP_SECONDS) as f64;
        Self {
            seconds,
            needed: ByteCount(needed as u64),
            free,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_shortened_only_if_it_would_fill_the_disk() {
        let seconds =
            |free_gib: u64| DiskBudget::find(ByteCount::mib(free_gib << 10), 1e9, 15).seconds;

        assert_eq!(seconds(1_000), 15);
        assert_eq!(seconds(16), 12);
        assert_eq!(seconds(2), 0);
        assert_eq!(seconds(0), 0);
        let tight = DiskBudget::find(ByteCount::mib(16 << 10), 1e9, 15);
        assert!(
            tight.needed.0 + LEFT_BYTES_MIN.0 <= tight.free.0,
            "{tight:?}"
        );
    }
}
