//! Retention by the size of the disk, on the leader: which of the requested records may go.
//!
//! A replica whose disk is above its mark chooses the records itself (`disk_survey`, `disk_plan`),
//! and asks each leader for a new log start offset. An offset deletes no more when it is requested
//! again, or by several replicas, and it concerns no partition on another disk.

use std::collections::BTreeMap;
use std::ops::Range;

use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::set_aside::CopyId;
use thalweg_base::{Span, Ticks, WallMs, is_planted};
use thalweg_journal::{Index, Journal, StreamId};

/// The low bits of the index of `StreamId::OLD_SEGMENTS` have an age in seconds, and the others the
/// number of a segment below which all are that old.
const AGE_BITS: u32 = 31;

/// What retention by the size of the disk may delete, and what it is asked to.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DiskLimits {
    /// `log.retention.disk.min.ms`.
    pub(super) min_ms: i64,
    /// The segment that was open `min_ms` ago. Records with old timestamps may have arrived since.
    /// While it is 0, nothing is deleted.
    first_young_segment: u32,
    /// The partitions of internal topics, whose cleanup policy an operator may have changed.
    pub internal: Vec<Range<StreamId>>,
    /// The highest requested log start offset of each led partition, until retention selects it.
    pub(super) requests: BTreeMap<StreamId, Offset>,
    /// The records that this leader has deleted for space, before their retention had ended.
    pub deleted_records: u64,
}

impl DiskLimits {
    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Lets nothing be deleted until the next `Partitions::set_disk_minimum_age`.
    pub fn suspend(&mut self) {
        self.first_young_segment = 0;
    }

    /// Returns whether the partition gives up records for space. A tiered one moves them.
    pub(super) fn applies_to(&self, partition: &Partition) -> bool {
        let (config, stream) = (&partition.config, partition.stream);
        if partition.tier_id().is_some() {
            return !config.tier.is_copy_disabled;
        }
        let is_limited = config.retention_ms.is_some() || is_planted("unlimited topics make space");
        is_limited
            && config.cleanup.delete
            && !config.cleanup.compact
            && CopyId::of(stream).is_none()
            && !self.internal.iter().any(|it| it.contains(&stream))
    }

    /// Returns the offset below which a leader gives up its local records, at most `requested`.
    pub(super) fn end_of(
        &self,
        partition: &Partition,
        journal: &Journal,
        now: WallMs,
        requested: Offset,
    ) -> Offset {
        if requested <= partition.local_start || !self.applies_to(partition) {
            return Offset(0);
        }
        // A move to the object store loses nothing, whatever the age of the records.
        if partition.tier_id().is_some() {
            return requested;
        }
        let newest = now.0.saturating_sub(self.min_ms);
        let parts = journal.retained_extents(partition.stream);
        let old = parts.take_while(|it| it.extent.time_max <= newest);
        // The cleaner may have moved an old part to a young segment, so the last old one decides.
        let old = old.filter(|it| it.segment < self.first_young_segment);
        (old.last()).map_or(Offset(0), |it| requested.min(it.extent.end.into()))
    }
}

impl Partitions {
    /// Takes a replica's request to give up the local records below `start`, for its disk. The next
    /// `select_for_retention` acts on it, if this shard leads the partition.
    pub fn request_space(&mut self, stream: StreamId, start: Offset) {
        if (self.find(stream)).is_some_and(|it| !it.is_led_elsewhere(&self.led)) {
            let requested = self.disk_limits.requests.entry(stream).or_default();
            *requested = start.max(*requested);
        }
    }

    /// Sets `log.retention.disk.min.ms`, and finds the segments that are at least that old.
    ///
    /// The journal keeps the result. Without it, a restart would leave no proof of any segment's
    /// age, and a disk could fill while the minimum age passes again.
    pub fn set_disk_minimum_age(&mut self, journal: &mut Journal, min_ms: i64, now: Ticks) {
        let open_before = |age: Span| journal.segment_open_before(age, self.started, now);
        let seconds = min_ms.unsigned_abs().div_ceil(1_000);
        let stored = journal.range(StreamId::OLD_SEGMENTS);
        let stored = stored.map_or(0, |(first, _)| first.0.unsigned_abs());
        let is_old_enough = stored % (1 << AGE_BITS) >= seconds;
        let proven = (stored >> AGE_BITS) as u32 * u32::from(is_old_enough);
        let found = open_before(Span::millis(min_ms.unsigned_abs()));
        let segment = open_before(Span::seconds(seconds));
        self.disk_limits.min_ms = min_ms;
        self.disk_limits.first_young_segment = found.max(proven);
        let index = u64::from(segment) << AGE_BITS | seconds;
        if segment > 0 && index > stored {
            // The next call repeats what a busy journal refuses.
            let _ = journal.trim(StreamId::OLD_SEGMENTS, Index(index.cast_signed()));
        }
    }
}

#[cfg(test)]
mod tests;
