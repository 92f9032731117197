//! Waits for the disk to become idle between runs.
//!
//! Otherwise the previous run's dirty pages and deletions delay this run's flushes: with the
//! `discard` mount option, each flush waits for freed blocks to be discarded. Kafka also deletes
//! late. Discarding half a minute of its data during another broker's soak run raised the p99 from
//! 2-4 ms to 20 ms in two of three rounds.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use thalweg_load::process::DiskSample;

use crate::base::interrupt::is_interrupted;

/// The polling interval. Polls are limited, since a disk shared with other programs is never idle.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const QUIET_POLLS: u32 = 5;
const POLLS_MAX: u32 = 120;

/// Maximum I/O per poll for the disk to count as idle.
const QUIET_BYTES: u64 = 2 << 20;

/// A topic up to this size is deleted too quickly to disturb the next run.
const SMALL_TOPIC_BYTES: u64 = 64 << 20;

/// Waits until the disk under `data` is idle, for a minute at the most. `deleted_bytes` is the size
/// of the topics that were just deleted there: a broker may remove their files a second later.
/// Returns false if the disk was still busy at the end of that minute.
pub fn settle(data: &Path, deleted_bytes: u64) -> bool {
    // If `sync` is missing, the runs are merely noisier.
    let _ = Command::new("sync").arg("-f").arg(data).status();
    let polls = std::iter::from_fn(|| {
        let before = DiskSample::under(data).filter(|_| !is_interrupted())?;
        thread::sleep(POLL_INTERVAL);
        Some(DiskSample::under(data)?.work_since(before))
    });
    let is_idle = wait_for_quiet(polls, deleted_bytes);
    if !is_idle {
        eprintln!("loadgen: the disk of {} is still busy", data.display());
    }
    is_idle
}

/// Consumes `polls`, the bytes of I/O per interval, until enough in a row are quiet. Returns false
/// if `POLLS_MAX` were not enough. A file system without a disk has no polls.
fn wait_for_quiet(polls: impl Iterator<Item = u64>, deleted_bytes: u64) -> bool {
    let needed = match deleted_bytes {
        0..=SMALL_TOPIC_BYTES => 1,
        _ => QUIET_POLLS,
    };
    let mut quiet = 0;
    for (count, bytes) in (1..).zip(polls) {
        quiet = if bytes <= QUIET_BYTES { quiet + 1 } else { 0 };
        if quiet == needed || count == POLLS_MAX {
            return quiet == needed;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the polls of a disk whose I/O per interval is `busy`, followed by `then` forever.
    fn polls_taken(busy: &[u64], then: u64) -> u32 {
        let mut taken = 0;
        let after = std::iter::repeat(then);
        let polls = busy.iter().copied().chain(after).inspect(|_| taken += 1);
        let is_idle = wait_for_quiet(polls, u64::MAX);
        assert_eq!(is_idle, then <= QUIET_BYTES);
        taken
    }

    #[test]
    fn a_disk_is_idle_after_several_quiet_polls_in_a_row() {
        assert_eq!(polls_taken(&[], 0), QUIET_POLLS);
        assert_eq!(polls_taken(&[0, 0, 64 << 20], 4096), 3 + QUIET_POLLS);
    }

    #[test]
    fn waiting_for_a_busy_disk_is_limited() {
        assert_eq!(polls_taken(&[], 64 << 20), POLLS_MAX);
    }

    #[test]
    fn one_quiet_poll_is_enough_after_a_small_topic() {
        let mut polls = [64 << 20, 0, 7].into_iter();

        wait_for_quiet(&mut polls, SMALL_TOPIC_BYTES);

        assert_eq!(polls.next(), Some(7));
    }
}
