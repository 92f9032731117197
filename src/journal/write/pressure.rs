//! How many dead bytes the journal tolerates.
//!
//! Reclaiming a segment copies its live bytes, and that I/O competes with producers. So while they
//! write and half of the disk is free, a file is reclaimed only if that halves its size. As the
//! disk fills, the limit on dead bytes falls to 1/16 of the retained payload. After 10 s with
//! almost no writes, the limit is at most 1/8, because there are no produce requests to slow down.
//!
//! The deadest segment goes first, and extra checkpoints release those that a restart would still
//! replay. A producer is refused only once dead bytes are below a tenth of the retained ones, or
//! its wait has ended. Reclaiming goes on while the disk is full, and needs one segment of the
//! reserve.

use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::DiskSpace;

/// Limits are in 1/1024 of the retained payload bytes.
const SCALE: u64 = 1024;

/// The limit when disk space is low. It is 1/16, and not the manual's 1/10, to allow for the dead
/// bytes that cannot be reclaimed.
const LIMIT_MIN: u64 = SCALE / 16;

/// The limit of an idle journal. It is 1/8, and not the sizing rule's 1/5, for the same reason.
const IDLE_LIMIT: u64 = SCALE / 8;

/// A journal is idle once it has appended less than 1/1024 of a segment in 10 s.
const IDLE_SHARE: u64 = 1024;
const IDLE_SPAN: Span = Span::seconds(10);

/// The default for the longest `SpaceWait`, below the time for which a replica may stall.
pub const WAIT_MAX: Span = Span::seconds(1);

/// The dead bytes that are tolerated, relative to the retained payload bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeadLimit(u64);

impl DeadLimit {
    /// Returns the limit for a disk whose space counts as low below `low` usable bytes, or `None`
    /// if there is no limit.
    pub fn of(space: Option<DiskSpace>, low: ByteCount, is_idle: bool) -> Option<Self> {
        let by_space = space.and_then(|space| {
            let above_low = u128::from(space.usable.0.saturating_sub(low.0));
            let taken = u128::from(space.total.0 / 2).checked_sub(above_low)?;
            let raised = (above_low * u128::from(SCALE)).checked_div(taken)?;
            Some(LIMIT_MIN + u64::from(u32::try_from(raised).ok()?))
        });
        let limits = by_space.into_iter().chain(is_idle.then_some(IDLE_LIMIT));
        limits.min().map(Self)
    }

    /// Returns the dead bytes that remain when space is low. Without the sorter, a segment is
    /// reclaimed only once a quarter of it is dead.
    pub fn tolerated_bytes(payload_bytes: u64, may_sort: bool) -> u64 {
        payload_bytes / if may_sort { SCALE / LIMIT_MIN } else { 3 }
    }

    pub fn is_exceeded(self, dead_bytes: u64, payload_bytes: u64) -> bool {
        u128::from(dead_bytes) * u128::from(SCALE) > u128::from(payload_bytes) * u128::from(self.0)
    }
}

/// Whether producers write, as of the last tick.
#[derive(Debug)]
pub struct Activity {
    /// The payload bytes of the entries that were appended after `since`.
    pub appended_bytes: u64,
    /// Those that were appended before it.
    earlier_bytes: u64,
    since: Ticks,
    pub is_idle: bool,
}

impl Activity {
    pub fn new(now: Ticks) -> Self {
        Self {
            appended_bytes: 0,
            earlier_bytes: 0,
            since: now,
            is_idle: false,
        }
    }

    pub fn total_bytes(&self) -> u64 {
        self.earlier_bytes + self.appended_bytes
    }

    /// Decides whether the journal is idle. Call every few seconds.
    pub fn observe(&mut self, now: Ticks, segment_bytes: ByteCount) {
        if self.appended_bytes > segment_bytes.0 / IDLE_SHARE {
            self.earlier_bytes += std::mem::take(&mut self.appended_bytes);
            self.since = now;
        }
        self.is_idle = now.since(self.since) >= IDLE_SPAN;
    }
}

/// The state of the producers' wait for space on a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceWait {
    None,
    /// An entry has found no space in this turn.
    Begun,
    Reclaiming {
        deadline: Ticks,
        /// Whether a survey has started since space was last being reclaimed.
        is_surveyed: bool,
    },
    /// The caller needs one more turn, in which it retries the entry and gets `Full`.
    Ended,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit for a disk of 1,000 bytes whose space is low below 20.
    fn limit(usable: u64, is_idle: bool) -> Option<u64> {
        let space = DiskSpace {
            usable: ByteCount(usable),
            total: ByteCount(1_000),
        };
        DeadLimit::of(Some(space), ByteCount(20), is_idle).map(|it| it.0)
    }

    #[test]
    fn the_limit_falls_as_the_disk_fills() {
        let limits = [500, 270, 120, 20, 0].map(|usable| limit(usable, false));

        assert_eq!(limits, [24_640, 1_088, 320, 64, 64].map(Some));
        assert_eq!([520, 1_000].map(|usable| limit(usable, false)), [None; 2]);
    }

    #[test]
    fn an_idle_journal_has_a_limit_on_any_disk() {
        assert_eq!(limit(1_000, true), Some(IDLE_LIMIT));
        assert_eq!(limit(0, true), Some(LIMIT_MIN));
        assert_eq!(DeadLimit::of(None, ByteCount(20), false), None);
    }
}
