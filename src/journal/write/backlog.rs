//! Bounds the staged bytes by the time that the device needs to write them.
//!
//! Every row waits for the earlier ones, also a vote or a metadata change. A fixed number of bytes
//! that keeps a fast device busy would hold them back for seconds on a slow one.

use thalweg_base::limits::{JOURNAL_GROUPS_IN_FLIGHT, STAGED_BYTES_MAX};
use thalweg_base::{ByteCount, Span, Ticks, is_planted};

use crate::entry::Sequence;

/// The time that each source of records may occupy the device for.
const BACKLOG_TIME: Span = Span::millis(100);
/// Smaller write groups show the device's latency, and not its bandwidth.
const MEASURED_BYTES_MIN: u64 = 256 << 10;
/// The limit before the first large write. It doubles with each on a fast device.
const UNMEASURED_LIMIT: u64 = 2 << 20;
/// The limit from which a device counts as fast.
const FAST_LIMIT: u64 = 8 << 20;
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
    #[inline]
    pub fn limit(&self) -> u64 {
        if is_planted("staging ignores time") {
            u64::MAX
        } else {
            self.limit
        }
    }

    /// Returns whether the device has lately written at least 80 MB a second. On a slower one, more
    /// writes in flight would only make each take longer.
    #[inline]
    pub fn is_fast(&self) -> bool {
        self.limit >= FAST_LIMIT
    }

    /// Returns how long a write takes now, and for how long none has ended. `began` is the start of
    /// the oldest pending one.
    pub fn write_time(&self, began: Option<Ticks>, now: Ticks) -> (Span, Span) {
        let ((ended, took), began) = (self.last, began.unwrap_or(now));
        let last = if now.since(ended) < LAST_WRITE_MAX {
            took
        } else {
            Span(0)
        };
        (last.max(now.since(began)), now.since(began.max(ended)))
    }

    pub fn on_done(&mut self, length: ByteCount, began: Ticks, now: Ticks) {
        let took = now.since(began);
        self.last = (now, took);
        let measured = length.0 * JOURNAL_GROUPS_IN_FLIGHT as u64 * BACKLOG_TIME.0 / took.0.max(1);
        if length.0 >= MEASURED_BYTES_MIN {
            // One stall or one write to a cache changes the limit by a bounded factor.
            let limit = measured.clamp(self.limit / 4, self.limit * 2);
            self.limit = limit.clamp(MEASURED_BYTES_MIN, STAGED_BYTES_MAX.0);
        } else if self.limit < UNMEASURED_LIMIT {
            // A low limit keeps the groups small, so these must be able to raise it.
            self.limit = measured.clamp(self.limit, UNMEASURED_LIMIT.min(self.limit * 2));
        }
    }
}

impl BacklogShare {
    /// Returns whether the source may add to a backlog, and counts the `bytes` if so. The backlog
    /// ends with the write group `newest`, and those up to `written` have left it.
    pub(crate) fn admits(
        &mut self,
        bytes: u64,
        limit: u64,
        written: Sequence,
        newest: Sequence,
    ) -> bool {
        if self.since <= written {
            (self.bytes, self.since) = (0, newest);
        }
        let has_capacity = self.bytes < limit;
        self.bytes += if has_capacity { bytes } else { 0 };
        has_capacity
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
        assert_eq!(limit_after(4, large, Span::millis(1)), STAGED_BYTES_MAX.0);
        assert_eq!(limit_after(9, large, Span::seconds(5)), MEASURED_BYTES_MIN);
        let small = limit_after(9, ByteCount(4_096), Span::millis(200));
        assert_eq!(small, UNMEASURED_LIMIT);
    }

    #[test]
    fn quick_small_writes_undo_the_low_limit_after_a_stall() {
        let mut speed = DeviceSpeed::default();
        (0..3)
            .for_each(|_| speed.on_done(ByteCount::mib(1), Ticks(0), Ticks(0) + Span::seconds(5)));

        (0..9).for_each(|_| speed.on_done(ByteCount(65_536), Ticks(0), Ticks(0) + Span::millis(1)));

        assert_eq!(speed.limit, UNMEASURED_LIMIT);
    }
}
