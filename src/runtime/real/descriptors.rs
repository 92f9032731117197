//! Divides the process's file descriptor limit between connections and journal files.

use crate::probe;

/// Maximum open files per shard. Reading an older segment opens it.
const FILES_MAX: u64 = 256;

/// Minimum open files per shard: the superblock, the active and next segments, and some for reads.
const FILES_MIN: u64 = 6;

/// Descriptors reserved for rings, listeners, eventfds, the console, files being prepared and
/// outbound connections.
const OTHERS: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Descriptors {
    /// The first descriptor number that clients may not use, since failing to open a segment is
    /// fatal. The kernel assigns the lowest free number, so a high one implies that all lower ones
    /// are in use.
    pub(super) first_reserved: i64,
    /// Maximum open files per shard.
    pub(super) files: usize,
}

impl Descriptors {
    /// Computes the division from the process's current limit.
    pub(super) fn of_process(shards: usize) -> Self {
        Self::share(probe::limits().open_files.soft, shards)
    }

    fn share(allowed: Option<u64>, shards: usize) -> Self {
        let Some(allowed) = allowed else {
            return Self {
                first_reserved: i64::MAX,
                files: FILES_MAX as usize,
            };
        };
        let shards = shards.max(1) as u64;
        let reserved = (OTHERS + FILES_MAX * shards).min(allowed / 2);
        let files = reserved.saturating_sub(OTHERS.min(reserved / 2)) / shards;
        Self {
            first_reserved: (allowed - reserved) as i64,
            files: files.clamp(FILES_MIN, FILES_MAX) as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(allowed: Option<u64>, (first_reserved, files): (i64, usize)) {
        let expected = Descriptors {
            first_reserved,
            files,
        };
        assert_eq!(Descriptors::share(allowed, 2), expected, "{allowed:?}");
    }

    #[test]
    fn connections_leave_descriptors_to_the_journals_and_these_take_no_more() {
        check(Some(20_000), (20_000 - 128 - 512, 256));
        // With a low limit, connections get half.
        check(Some(1_024), (512, 192));
        check(Some(256), (128, 32));
        check(Some(64), (32, 8));
        check(None, (i64::MAX, 256));
    }
}
