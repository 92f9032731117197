//! Bounds the staged bytes by the time that the device needs to write them.
//!
//! Every row waits for the earlier ones, also a vote or a metadata change. A fixed number of bytes
//! that keeps a fast device busy would hold them back for seconds on a slow one.

use thalweg_base::limits::{JOURNAL_GROUPS_IN_FLIGHT, STAGED_BYTES_MAX};
use thalweg_base::{ByteCount, Span, Ticks, is_planted};

use super::device::oldest_write;
use crate::{Journal, Sequence};

/// The time that each source of records may occupy the device for.
const BACKLOG_TIME: Span = Span::millis(100);
/// Smaller write groups show the device's latency, and not its bandwidth.
const MEASURED_BYTES_MIN: u64 = 256 << 10;
const UNMEASURED_LIMIT: u64 = 8 << 20;
/// The duration of a write stands for the device's for this long after its end.
const LAST_WRITE_MAX: Span = Span::millis(250);

/// How fast the device has written lately.
#[derive(Debug)]
pub struct DeviceSpeed {
    /// The bytes that it writes in `BACKLOG_TIME`.
    limit: u64,
    /// When the last write or flush ended, and how long it took.
    last: (Ticks, Span),
}

/// The part of a journal's backlog that one source has staged: the local producers, or one leader.
/// With a common limit, the source that comes first in a turn would starve the others.
#[derive(Debug, Default)]
pub struct BacklogShare {
    bytes: u64,
    /// The write group that was open when the count began.
    since: Sequence,
}

impl Default for DeviceSpeed {
    fn default() -> Self {
        Self {
            limit: UNMEASURED_LIMIT,
            last: Default::default(),
        }
    }
}

impl DeviceSpeed {
    pub fn on_done(&mut self, length: ByteCount, began: Ticks, now: Ticks) {
        let took = now.since(began);
        self.last = (now, took);
        if length.0 >= MEASURED_BYTES_MIN {
            let in_flight = length.0 * JOURNAL_GROUPS_IN_FLIGHT as u64;
            let measured = in_flight * BACKLOG_TIME.0 / took.0.max(1);
            // One stall or one write to a cache changes the limit by a bounded factor.
            let limit = measured.clamp(self.limit / 4, self.limit * 2);
            self.limit = limit.clamp(MEASURED_BYTES_MIN, STAGED_BYTES_MAX.0);
        }
    }
}

impl BacklogShare {
    /// Returns whether the source may stage more, and counts the `bytes` if so. If not, it must ask
    /// again after the next disk operation.
    #[inline]
    pub fn admits(&mut self, journal: &Journal, bytes: impl FnOnce() -> usize) -> bool {
        let writer = &journal.writer;
        if writer.unwritten_bytes() <= writer.speed.limit || is_planted("staging ignores time") {
            return true;
        }
        if self.since <= writer.written() {
            (self.bytes, self.since) = (0, writer.newest_staged());
        }
        let has_capacity = self.bytes < writer.speed.limit;
        self.bytes += if has_capacity { bytes() as u64 } else { 0 };
        has_capacity
    }
}

impl Journal {
    /// Returns the bytes that one connection or other source should have waiting for the device.
    #[inline]
    pub fn backlog_limit(&self) -> usize {
        match is_planted("staging ignores time") {
            true => usize::MAX,
            false => self.writer.speed.limit as usize,
        }
    }

    /// Returns how long the device takes for a write group now, and for how long it has completed
    /// none. Both are zero if it is idle.
    pub fn write_time(&self, now: Ticks) -> (Span, Span) {
        let (ended, took) = self.writer.speed.last;
        let last = (now.since(ended) < LAST_WRITE_MAX).then_some(took);
        let began = oldest_write(&self.writer).unwrap_or(now);
        (
            last.unwrap_or_default().max(now.since(began)),
            now.since(began.max(ended)),
        )
    }

    /// Seals the open write group, so that followers get it without waiting for the local device.
    pub fn seal(&mut self) {
        if self.writer.is_running() && !self.writer.is_closing() {
            self.writer.seal_open_rows();
        }
    }

    /// Returns the bytes of the write groups since the journal was opened.
    pub fn written_bytes(&self) -> u64 {
        self.writer.counts().written.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_after(writes: usize, length: ByteCount, took: Span) -> u64 {
        let mut speed = DeviceSpeed::default();
        (0..writes).for_each(|_| speed.on_done(length, Ticks(0), Ticks(0) + took));
        speed.limit
    }

    #[test]
    fn the_limit_follows_the_bandwidth_and_not_the_latency_of_small_writes() {
        let large = ByteCount::mib(1);

        assert_eq!(limit_after(3, large, Span::millis(200)), large.0);
        assert_eq!(limit_after(2, large, Span::millis(1)), STAGED_BYTES_MAX.0);
        assert_eq!(limit_after(9, large, Span::seconds(5)), MEASURED_BYTES_MIN);
        let small = limit_after(9, ByteCount(4_096), Span::millis(200));
        assert_eq!(small, UNMEASURED_LIMIT);
    }
}
