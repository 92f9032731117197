//! Selecting which partitions to compact, and when.
//!
//! As in Kafka, records become compactable once their segment has rolled. In Kafka each partition
//! has its own segments, rolled by `segment.ms`, `segment.bytes` and `max.compaction.lag.ms`. Here
//! all partitions share the journal's open segment, which is rolled early for a partition whose own
//! would have rolled. `compactor` limits how often.

use std::collections::HashSet;
use std::ops::Range;

use super::compaction::{MapCapacity, Round, Task};
use super::compaction_holds::{self, CompactionHold, OPEN_TRANSACTION_MS_MAX};
use super::config::TopicConfig;
use super::former_replicas::NO_REPLICA;
use super::future::CopyState;
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::refill::Refill;
use super::replicated::SetId;
use super::retention_clock::RetentionTime;
use super::transactions::Aborted;
use thalweg_base::WallMs;
use thalweg_journal::{Journal, Reach, StreamId};

/// Limits on the partitions examined and selected in one scan.
const SCANNED_MAX: usize = 4_096;
const DUE_MAX: usize = 64;
/// The tolerated producer clock skew. Timestamps further in the future are ignored.
const AHEAD_MS_MAX: i64 = 3_600_000;

/// A partition's compaction progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Compacted {
    /// The first dirty offset: no round has covered the records from here on.
    pub until: Offset,
    /// The offset below which two rounds have covered the records. It is not stored.
    pub twice_until: Offset,
    /// Records were truncated or repaired since the last round began, so that round has not seen
    /// the log as it is now.
    pub is_changed: bool,
    /// A resync from a replica that has compacted less is unfinished. The log may have values from
    /// there without their tombstones.
    pub is_mixed: bool,
    /// The offset below which tombstones may have been removed (`Partitions::forgotten`).
    pub forgotten: Offset,
    /// Whether `forgotten` covers the rounds before startup. Earlier releases did not store those.
    pub is_exact: bool,
    pub refill: Refill,
}

/// The records that a round may cover, and the time at which their ages are taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Horizon {
    pub end: Offset,
    pub at: WallMs,
}

impl Horizon {
    pub fn whole_log(at: WallMs) -> Self {
        let end = Offset(i64::MAX);
        Self { end, at }
    }
}

/// A partition's clean and dirty bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cleanable {
    /// The first dirty offset.
    oldest: Offset,
    /// Bytes that are already compacted.
    clean: u64,
    /// Dirty bytes that can be compacted now, and the offset at which they end.
    dirty: u64,
    until: Offset,
    /// Dirty bytes that cannot be compacted yet.
    later: u64,
    /// The first dirty offset that waits for a segment roll.
    waits_from: Option<Offset>,
}

impl Cleanable {
    /// Returns the dirty ratio for `dirty` bytes, in millionths.
    fn ratio(&self, dirty: u64) -> u64 {
        dirty * 1_000_000 / (self.clean + dirty).max(1)
    }

    /// Returns whether Kafka would have rolled and compacted the waiting records by now. `age_ms`
    /// is the age of the first.
    fn needs_roll(&self, config: &TopicConfig, age_ms: i64) -> bool {
        let has_rolled = age_ms >= config.segment_ms || self.later >= config.segment_bytes;
        let share = self.ratio(self.dirty + self.later);
        let is_eligible = age_ms >= config.min_compaction_lag_ms;
        let is_due = has_rolled && is_eligible && share > u64::from(config.min_dirty_ppm);
        is_due || age_ms >= config.max_compaction_lag_ms
    }
}

impl Partitions {
    /// Starts or stops tracking compaction for a new or reconfigured partition.
    pub(super) fn note_compacted(&mut self, stream: StreamId) {
        let partition = self.find(stream);
        let Some(&Partition { end, .. }) = partition.filter(|it| it.config.cleanup.compact) else {
            return self.end_compaction(stream);
        };
        let compacted = self.compacted.entry(stream).or_default();
        if self.damage.is_tracked && !std::mem::replace(&mut compacted.is_exact, true) {
            let rewritten = self.damage.rewritten_at_start.get(&stream).copied();
            let rewritten = rewritten.max(self.damage.formerly_compacted.remove(&stream));
            let bound = rewritten.unwrap_or_default().max(compacted.until);
            compacted.forgotten = compacted.forgotten.max(bound.min(end));
        }
    }

    /// Records a finished round and checkpoints its progress, so that a restart does not repeat it.
    pub fn end_round(&mut self, journal: &mut Journal, round: &Round) {
        let stream = round.task.stream;
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            compacted.refill.on_round(false);
        }
        if let Some(compacted) = self.compacted.get_mut(&stream).filter(|it| !it.is_changed) {
            compacted.until = round.learned;
            compacted.twice_until = round.task.from;
            let partition = self.find_mut(stream);
            if let Some(known) = partition.and_then(|it| it.transactions.as_mut()) {
                known
                    .aborted
                    .retain(|one| !round.forgotten.contains(&one.last));
                known.aborted.shrink_to_fit();
            }
        }
        let hold = (stream, CompactionHold::LargeBatch);
        compaction_holds::note(&mut self.compaction_holds, hold, round.too_large.is_some());
        journal.save_state(stream, self);
    }

    /// Scans the next partitions and returns those due for compaction, most urgent last, and
    /// whether any wait for a segment roll. They are exempted from the journal's cleaner, because
    /// relocated entries cannot be rewritten for a while.
    pub(super) fn dirty(
        &mut self,
        journal: &mut Journal,
        time: RetentionTime,
    ) -> (Vec<StreamId>, bool) {
        let (mut due, mut waiting) = (Vec::new(), Vec::new());
        let (mut scanned, mut last) = (0, StreamId(0));
        let next = self.compacted.range(self.compacted_cursor..);
        for (stream, compacted) in next.take(SCANNED_MAX) {
            (scanned, last) = (scanned + 1, *stream);
            let Some(partition) = self.find_to_compact(*stream) else {
                continue;
            };
            let cleanable =
                cleanable_of(partition, journal, compacted, Horizon::whole_log(time.at));
            if self.is_due(journal, partition, &cleanable, time) {
                due.push((cleanable.ratio(cleanable.dirty), *stream));
            }
            let age_ms = |from| self.age_ms(journal, *stream, from, time);
            let from = cleanable
                .waits_from
                .filter(|from| partition.last_stable_offset() > *from);
            if from.is_some_and(|from| cleanable.needs_roll(&partition.config, age_ms(from)))
                || (self.excess_aborts(partition))
                    .is_some_and(|range| awaits_roll(journal, *stream, range.end))
            {
                waiting.push(*stream);
            }
            let stable = partition.last_stable_offset();
            let is_open =
                stable < partition.high_watermark && age_ms(stable) > OPEN_TRANSACTION_MS_MAX;
            let holds = &mut self.compaction_holds;
            compaction_holds::note(holds, (*stream, CompactionHold::OpenTransaction), is_open);
        }
        let is_last = scanned < SCANNED_MAX;
        self.compacted_cursor = StreamId(if is_last { 0 } else { last.0 + 1 });
        due.sort_unstable();
        let due = due.split_off(due.len().saturating_sub(DUE_MAX));
        let mut due: Vec<StreamId> = due.into_iter().map(|(_, stream)| stream).collect();
        let waits = !waiting.is_empty();
        if due.is_empty() {
            due.extend(waiting.into_iter().take(DUE_MAX));
        }
        journal.spare(due.clone());
        (due, waits)
    }

    /// Returns the partition unless its cleanup is paused, or it is a former replica, which gets no
    /// changes of its topic's config and may be the last copy.
    pub(super) fn find_to_compact(&self, stream: StreamId) -> Option<&Partition> {
        let partition = self.find(stream).filter(|it| it.set() != Some(NO_REPLICA));
        partition.filter(|it| !it.config.is_paused(self.pause_end))
    }

    /// Returns whether the partition has cleanable records and exceeds its dirty ratio or maximum
    /// lag, or has too many aborted transactions. It is not due while it moves between shards.
    fn is_due(
        &self,
        journal: &Journal,
        partition: &Partition,
        cleanable: &Cleanable,
        time: RetentionTime,
    ) -> bool {
        let (config, oldest) = (
            &partition.config,
            cleanable.oldest.max(partition.local_start),
        );
        let is_dirty = cleanable.ratio(cleanable.dirty) > u64::from(config.min_dirty_ppm);
        let is_late = || {
            let lag = config.max_compaction_lag_ms;
            lag < i64::MAX && self.age_ms(journal, partition.stream, oldest, time) >= lag
        };
        let frees_aborts = || {
            let excess = self.excess_aborts(partition);
            cleanable.until >= oldest && excess.is_some_and(|range| cleanable.until > range.start)
        };
        partition.copy == CopyState::None
            && (cleanable.dirty > 0 && (is_dirty || is_late()) || frees_aborts())
    }

    /// Returns the offsets to compact if the partition is at its limit of aborted transactions. One
    /// round removes their records, and the next their entries. The dirty ratio would start
    /// neither, because the partition refuses the writes that raise it.
    fn excess_aborts(&self, partition: &Partition) -> Option<Range<Offset>> {
        let aborted = &partition.transactions.as_ref()?.aborted;
        let compacted = self.compacted.get(&partition.stream)?;
        let start = compacted.twice_until.min(compacted.until);
        let end = aborted.last()?.last.plus(1);
        let is_too_many = (self.aborted_count).is_too_many(aborted.len(), self.slot_of.len());
        (is_too_many && start < end).then_some(start..end.max(compacted.until))
    }

    /// Estimates how long ago the first record at or after `from` was appended.
    fn age_ms(
        &self,
        journal: &Journal,
        stream: StreamId,
        from: Offset,
        time: RetentionTime,
    ) -> i64 {
        let Some(arrival) = journal.arrival(stream, from.into()) else {
            return 0;
        };
        let since = |then| i64::try_from(time.ticks.since(then).0 / 1_000_000).unwrap_or(i64::MAX);
        if !(0..=time.at.0.saturating_add(AHEAD_MS_MAX)).contains(&arrival.time) {
            return since(arrival.after.unwrap_or(self.started));
        }
        // Records with old timestamps may have just arrived, for example from another cluster.
        let longest = arrival.after.map_or(i64::MAX, since);
        time.at.0.saturating_sub(arrival.time).clamp(0, longest)
    }

    /// Returns the task for the partition's next compaction round, if one is due.
    pub(super) fn task(
        &mut self,
        journal: &Journal,
        stream: StreamId,
        time: RetentionTime,
        horizon: Horizon,
        has_full_isr: &dyn Fn(SetId) -> bool,
        capacity: MapCapacity,
    ) -> Option<Task> {
        let (compacted, partition) = (self.compacted.get(&stream)?, self.find_to_compact(stream)?);
        let cleanable = cleanable_of(partition, journal, compacted, horizon);
        // Damaged records hide keys, and lost rows hide aborted transactions.
        if !self.is_due(journal, partition, &cleanable, time) || self.has_repairable_damage(stream)
        {
            return None;
        }
        let last_batches = partition.producers.iter().filter_map(|producer| {
            let last = producer.batches().last()?;
            Some(last.base_offset)
        });
        let recent_batches = partition.producers.iter().flat_map(|it| it.batches());
        let aborted = partition.transactions.iter().flat_map(|it| &it.aborted);
        let task = Task {
            stream,
            from: compacted.until.max(partition.local_start),
            until: cleanable.until,
            room: capacity,
            now_ms: horizon.at.0,
            // A horizon from the retention clock would pass as soon as a jump is confirmed.
            removal_ms: (time.at.0.saturating_add(time.held_back_ms))
                .saturating_add(partition.config.delete_retention_ms),
            may_forget: partition.set().is_none_or(has_full_isr),
            aborted: aborted.map(Aborted::with_producer_id).collect(),
            last_batches: last_batches.collect::<HashSet<Offset>>(),
            recent_batches: recent_batches.map(|it| it.base_offset).collect(),
        };
        let compacted = self.compacted.get_mut(&stream)?;
        compacted.is_changed = false;
        compacted.refill.on_round(task.may_forget);
        if task.may_forget {
            compacted.forgotten = compacted.forgotten.max(task.until);
        }
        Some(task)
    }

    /// Returns the offset below which tombstones may have been removed. A replica that is behind it
    /// must copy the whole partition again, or it could keep a deleted key forever.
    pub fn forgotten(&self, _: &Journal, stream: StreamId) -> Offset {
        let compacted = self.compacted.get(&stream);
        compacted.map_or(Offset(0), |it| it.forgotten)
    }

    /// Declares that the set's logs may lack any tombstone.
    pub fn filled(&mut self, set: SetId) {
        let members = self.members(set);
        let compacted = members.filter(|it| self.compacted.contains_key(&it.stream));
        for (stream, end) in Vec::from_iter(compacted.map(|it| (it.stream, it.end))) {
            if let Some(compacted) = self.compacted.get_mut(&stream) {
                compacted.forgotten = end;
            }
        }
    }
}

/// Returns whether records below `end` can be rewritten only after a segment roll.
fn awaits_roll(journal: &Journal, stream: StreamId, end: Offset) -> bool {
    let mut extents = journal.extents(stream);
    extents.any(|(extent, reach)| reach == Reach::Later && Offset::from(extent.first) < end)
}

fn cleanable_of(
    partition: &Partition,
    journal: &Journal,
    compacted: &Compacted,
    horizon: Horizon,
) -> Cleanable {
    let stable = partition.last_stable_offset().min(horizon.end);
    let youngest = match partition.config.min_compaction_lag_ms {
        0 => i64::MAX,
        lag => horizon.at.0.saturating_sub(lag),
    };
    let mut cleanable = Cleanable {
        oldest: compacted.until,
        ..Cleanable::default()
    };
    let mut is_eligible = true;
    for (extent, reach) in journal.extents(partition.stream) {
        let (end, bytes) = (Offset::from(extent.end), extent.bytes.0);
        is_eligible &= reach == Reach::Now && end <= stable && extent.time_max <= youngest;
        if is_eligible {
            cleanable.until = end;
        }
        match end <= compacted.until {
            true => cleanable.clean += bytes,
            false if is_eligible => cleanable.dirty += bytes,
            false => cleanable.later += bytes,
        }
        if reach == Reach::Later && end > compacted.until && cleanable.waits_from.is_none() {
            cleanable.waits_from = Some(compacted.until.max(extent.first.into()));
        }
    }
    cleanable
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_world::config;

    #[test]
    fn a_segment_is_rolled_when_kafka_would_have_rolled_the_partitions_segment() {
        let config = config(&[
            ("segment.ms", "1000"),
            ("segment.bytes", "1048576"),
            ("min.compaction.lag.ms", "500"),
            ("max.compaction.lag.ms", "5000"),
        ]);
        for (clean, later, age_ms, expected) in [
            (0, 100, 999, false),
            (0, 100, 1_000, true),
            (0, 1 << 20, 499, false),
            (0, 1 << 20, 500, true),
            // A dirty ratio of 0.5 is not enough, but the maximum lag still applies.
            (100, 100, 4_999, false),
            (100, 100, 5_000, true),
        ] {
            let cleanable = Cleanable {
                clean,
                later,
                ..Cleanable::default()
            };
            let found = cleanable.needs_roll(&config, age_ms);
            assert_eq!(found, expected, "{clean} {later} {age_ms}");
        }
    }
}
