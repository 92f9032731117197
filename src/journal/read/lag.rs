//! Estimates how much of the journal its readers have yet to read, for the size of the tail cache.

use crate::format::group::SegmentPosition;
use crate::index::catalog::Catalog;
use crate::requests::Settings;
use thalweg_base::{Span, Ticks};

/// Positions are turned into bytes this often, which keeps that work out of most turns.
const ESTIMATE_INTERVAL: Span = Span::millis(10);
/// Consumers that all stop usually return soon, as after a restart or a rebalance. So what arrives
/// meanwhile counts as their lag for this long.
const PAUSE_MAX: Span = Span::seconds(120);
/// The sorter counts as a reader while it is at most this many full segments behind. Further back
/// it has more work than it can do, and would make the cache grow without any consumer.
const SORTER_LAG_SEGMENTS_MAX: u64 = 2;
/// A lag is summed over at most this many segments, which bounds the work of a turn.
const SUMMED_SEGMENTS_MAX: u32 = 4_096;

/// Where readers have been, and the lags that follow from that.
#[derive(Debug, Default)]
pub struct ReaderLag {
    /// The oldest position that a consumer or a follower has read since the last estimate.
    oldest: Option<SegmentPosition>,
    /// The newest position that a consumer has read, until all have paused for too long.
    newest: Option<SegmentPosition>,
    has_consumer_read: bool,
    consumed_at: Ticks,
    estimate_at: Ticks,
    /// The bytes that the slowest reader has yet to read, or 0 if the cache could not hold them.
    pub slowest: u64,
    /// The bytes after the newest position that any consumer has read.
    pub unread: u64,
}

impl ReaderLag {
    #[inline]
    pub fn on_follower_read(&mut self, first: SegmentPosition) {
        self.oldest = Some(self.oldest.map_or(first, |it| it.min(first)));
    }

    #[inline]
    pub fn on_consumer_read(&mut self, first: SegmentPosition, last: SegmentPosition) {
        self.on_follower_read(first);
        self.newest = self.newest.max(Some(last));
        self.has_consumer_read = true;
    }

    /// Estimates the lags again, if that is due. `sorting` is the segment that the sorter reads.
    #[inline]
    pub fn update(
        &mut self,
        now: Ticks,
        sorting: Option<u32>,
        catalog: &Catalog,
        settings: &Settings,
    ) {
        if now >= self.estimate_at {
            self.estimate(now, sorting, catalog, settings);
        }
    }

    #[cold]
    fn estimate(
        &mut self,
        now: Ticks,
        sorting: Option<u32>,
        catalog: &Catalog,
        settings: &Settings,
    ) {
        self.estimate_at = now + ESTIMATE_INTERVAL;
        if std::mem::take(&mut self.has_consumer_read) {
            self.consumed_at = now;
        }
        self.newest.take_if(|_| now >= self.consumed_at + PAUSE_MAX);
        // A larger cache would not help a reader that is behind more than the cache can hold.
        let cache_max = settings.cache_bytes.0;
        let sorter_max = cache_max.min(SORTER_LAG_SEGMENTS_MAX * settings.segment_bytes.0);
        let sorter = sorting.map(|segment| SegmentPosition { segment, at: 0 });
        let reader = self
            .oldest
            .take()
            .and_then(|it| bytes_from(it, cache_max, catalog));
        let sorter = sorter.and_then(|it| bytes_from(it, sorter_max, catalog));
        self.slowest = reader.max(sorter).unwrap_or(0);
        let unread = self.newest.map(|it| bytes_from(it, cache_max, catalog));
        self.unread = unread.map_or(0, |it| it.unwrap_or(cache_max));
    }
}

/// Estimates the memory that the tail cache needs for all records from `position` on. Returns
/// `None` if that is more than `bytes_max`.
fn bytes_from(position: SegmentPosition, bytes_max: u64, catalog: &Catalog) -> Option<u64> {
    let (open, _) = catalog.segments.last_key_value()?;
    if open.saturating_sub(position.segment) > SUMMED_SEGMENTS_MAX {
        return None;
    }
    let mut bytes = 0;
    for (number, segment) in catalog.segments.range(position.segment..) {
        // The cache drops the padding of small groups, so positions would overstate the need.
        bytes += segment.live_bytes;
        if *number == position.segment && segment.sorted.is_none() {
            let before = position.at.min(segment.used);
            bytes -= bytes * u64::from(before) / u64::from(segment.used.max(1));
        }
    }
    (bytes <= bytes_max).then_some(bytes)
}
