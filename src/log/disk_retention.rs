//! Retention by the size of the disk: which records may go, and how old they are.
//!
//! Each shard surveys the bytes that may go by their timestamps. From that, `disk_plan` finds its
//! node's *cutoff*, which reaches the leaders through the metadata.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::replicated::SetId;
use super::set_aside::CopyId;
use thalweg_base::{WallMs, is_planted};
use thalweg_journal::{Journal, StreamId};

/// The partitions and the parts of their logs that one step of a survey visits.
const SURVEY_STEP_MAX: usize = 16 << 10;
/// Timestamps are rounded up by at most 1/64 of their age, which bounds the size of a survey.
const PRECISION_BITS: u32 = 6;

/// The records that are not spared.
#[derive(Clone, Debug, Default)]
pub struct RecordAges {
    /// The bytes that go once a cutoff has reached each time.
    pub(super) by_time: BTreeMap<WallMs, u64>,
    /// All bytes, including those that have arrived too recently to go.
    pub(super) bytes: u64,
    pub(super) oldest: Option<WallMs>,
}

/// What retention by the size of the disk may delete, as of the present metadata.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DiskLimits {
    /// The highest cutoff among the nodes of each replica set. The key `None` has this node's
    /// cutoff, for its unreplicated partitions.
    pub cutoffs: BTreeMap<Option<SetId>, WallMs>,
    /// `log.retention.disk.min.ms`.
    pub min_ms: i64,
    /// The segment that was open `min_ms` ago. Records with old timestamps may have arrived since.
    pub first_young_segment: u32,
    /// The partitions of internal topics, whose cleanup policy an operator may have changed.
    pub internal: Vec<Range<StreamId>>,
}

/// A pass over a shard's partitions that adds up the bytes that may go.
#[derive(Debug, Default)]
pub struct AgeSurvey {
    next_slot: usize,
    running: RecordAges,
    /// The result of the last complete pass.
    pub finished: Option<Arc<RecordAges>>,
}

impl RecordAges {
    pub(super) fn add(&mut self, other: &Self) {
        for (time, bytes) in &other.by_time {
            *self.by_time.entry(*time).or_default() += bytes;
        }
        self.bytes += other.bytes;
        self.oldest = self.oldest.into_iter().chain(other.oldest).min();
    }
}

impl DiskLimits {
    /// Returns whether the partition gives up records for space. A tiered one moves them.
    fn applies_to(&self, partition: &Partition) -> bool {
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

    /// Returns the offset below which a leader gives up its local records, at most `end_max`.
    pub(super) fn end_of(
        &self,
        partition: &Partition,
        journal: &Journal,
        now: WallMs,
        end_max: Offset,
    ) -> Offset {
        let cutoff = self.cutoffs.get(&partition.set());
        let Some(cutoff) = cutoff.filter(|_| self.applies_to(partition)) else {
            return Offset(0);
        };
        let cutoff = cutoff.0.min(now.0.saturating_sub(self.min_ms));
        let parts = journal.retained_extents(partition.stream);
        let old =
            parts.take_while(|it| it.extent.time_max <= cutoff && it.extent.end <= end_max.into());
        // The cleaner may have moved an old part to a young segment, so the last old one decides.
        let last = old
            .filter(|it| it.segment < self.first_young_segment)
            .last();
        last.map_or(Offset(0), |it| it.extent.end.into())
    }

    /// Adds the parts of a partition to a survey. Returns their number.
    fn add_parts(
        &self,
        stream: StreamId,
        journal: &Journal,
        now: WallMs,
        out: &mut RecordAges,
    ) -> usize {
        let parts = || journal.retained_extents(stream);
        let last_old = parts()
            .filter(|it| it.segment < self.first_young_segment)
            .last();
        let (mut time, mut count) = (0, 0);
        for part in parts().map(|it| it.extent) {
            // A part goes only with all earlier ones.
            time = part.time_max.max(time);
            out.oldest = Some(out.oldest.map_or(WallMs(time), |it| it.min(WallMs(time))));
            out.bytes += part.bytes.0;
            count += 1;
            if last_old.is_some_and(|it| part.end <= it.extent.end) && time <= now.0 {
                let age = now.0.saturating_sub(time).max(self.min_ms).max(1);
                let mask = (1 << age.ilog2().saturating_sub(PRECISION_BITS)) - 1;
                *out.by_time.entry(WallMs(time | mask)).or_default() += part.bytes.0;
            }
        }
        count
    }
}

impl AgeSurvey {
    /// Visits the next partitions, whether this node leads or follows them.
    pub fn advance(&mut self, log: &Partitions, journal: &Journal, now: WallMs) {
        let (limits, mut visited) = (&log.disk_limits, 0);
        while let Some(slot) = log.slots.get(self.next_slot) {
            if visited >= SURVEY_STEP_MAX {
                return;
            }
            if let Some(partition) = slot.as_ref().filter(|it| limits.applies_to(it)) {
                visited += limits.add_parts(partition.stream, journal, now, &mut self.running);
            }
            visited += 1;
            self.next_slot += 1;
        }
        self.next_slot = 0;
        self.finished = Some(Arc::new(std::mem::take(&mut self.running)));
    }
}
