//! Which partitions are to be compacted, and when.
//!
//! As in Kafka, records are compacted once their segment has ended. There each partition has
//! segments of its own, which end by `segment.ms`, `segment.bytes` and `max.compaction.lag.ms`.
//! Here all partitions share the one that the journal writes to. It ends early for one whose own
//! would have ended; how often, `compactor` bounds.

use std::collections::HashSet;

use super::compaction::{Room, Round, Task};
use super::config::TopicConfig;
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::replicated::SetNumber;
use super::retention_clock::RetentionTime;
use crate::base::WallMs;
use crate::journal::{Journal, Reach, StreamId};

/// Partitions that are looked at in one turn, and those that are found at a time.
const LOOKED_MAX: usize = 4_096;
const DUE_MAX: usize = 64;
/// A producer's clock may be fast. A record that is further ahead has no time that says anything.
const AHEAD_MS_MAX: i64 = 3_600_000;

/// How far a partition is compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Compacted {
    /// Records from here on have been in no round.
    pub until: Offset,
    /// Records were truncated or repaired since the last round began, so that round has not seen
    /// the log as it is now.
    pub is_changed: bool,
    /// A resync from a replica that has compacted less is unfinished. The log may have values from
    /// there without their tombstones.
    pub is_mixed: bool,
    /// See `Partitions::forgotten`.
    pub forgotten: Offset,
}

/// What a look finds of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Dirt {
    /// Where the first record is that was in no round.
    oldest: Offset,
    /// Bytes that were in one.
    clean: u64,
    /// Others that may be in one now, and up to where.
    dirty: u64,
    until: Offset,
    /// Others that may not yet.
    later: u64,
    /// The first of them that waits for the end of a segment.
    waits_from: Option<Offset>,
}

impl Dirt {
    /// The part of all bytes that `dirty` is, in millionths.
    fn share(&self, dirty: u64) -> u64 {
        dirty * 1_000_000 / (self.clean + dirty).max(1)
    }

    /// Kafka would have ended the segment of what waits for that, and it would be compacted then.
    /// `age_ms` is that of the first record that waits.
    fn needs_end(&self, config: &TopicConfig, age_ms: i64) -> bool {
        let has_ended = age_ms >= config.segment_ms || self.later >= config.segment_bytes;
        let share = self.share(self.dirty + self.later);
        let may_go = age_ms >= config.min_compaction_lag_ms;
        let is_due = has_ended && may_go && share > u64::from(config.min_dirty_ppm);
        is_due || age_ms >= config.max_compaction_lag_ms
    }
}

impl Partitions {
    /// The partition is new, or has another configuration.
    pub(super) fn note_compacted(&mut self, stream: StreamId) {
        let partition = self.find(stream);
        match partition.is_some_and(|partition| partition.config.cleanup.compact) {
            true => {
                self.compacted.entry(stream).or_default();
            }
            false => {
                self.compacted.remove(&stream);
            }
        }
    }

    /// A round has ended. The next start is to know, or it would begin with the same again.
    pub fn end_round(&mut self, journal: &mut Journal, round: &Round) {
        let stream = round.task.stream;
        if let Some(compacted) = self.compacted.get_mut(&stream).filter(|it| !it.is_changed) {
            compacted.until = round.learned;
            let partition = self.find_mut(stream);
            if let Some(known) = partition.and_then(|it| it.transactions.as_mut()) {
                known
                    .aborted
                    .retain(|one| !round.forgotten.contains(&one.last));
            }
        }
        journal.save_state(stream, self);
    }

    /// Those that need compaction among the next few, the most urgent last; true if some wait for
    /// the end of a segment. The journal's cleaner leaves them alone: what it carries out of old
    /// segments can not be made anew for a while.
    pub(super) fn dirty(
        &mut self,
        journal: &mut Journal,
        time: RetentionTime,
    ) -> (Vec<StreamId>, bool) {
        let (mut due, mut waiting) = (Vec::new(), Vec::new());
        let (mut looked, mut last) = (0, StreamId(0));
        let next = self.compacted.range(self.compacted_cursor..);
        for (stream, compacted) in next.take(LOOKED_MAX) {
            (looked, last) = (looked + 1, *stream);
            let Some(partition) = self.find(*stream) else {
                continue;
            };
            let dirt = dirt_of(partition, journal, compacted, time.at);
            if self.is_due(journal, partition, &dirt, time) {
                due.push((dirt.share(dirt.dirty), *stream));
            }
            let age_ms = |from| self.age_ms(journal, *stream, from, time);
            let from = dirt
                .waits_from
                .filter(|from| partition.stable_end() > *from);
            if from.is_some_and(|from| dirt.needs_end(&partition.config, age_ms(from))) {
                waiting.push(*stream);
            }
        }
        let is_last = looked < LOOKED_MAX;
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

    /// The partition may be compacted, and is to be.
    fn is_due(
        &self,
        journal: &Journal,
        partition: &Partition,
        dirt: &Dirt,
        time: RetentionTime,
    ) -> bool {
        let (config, oldest) = (&partition.config, dirt.oldest.max(partition.log_start));
        let is_dirty = dirt.share(dirt.dirty) > u64::from(config.min_dirty_ppm);
        let is_late = || {
            let lag = config.max_compaction_lag_ms;
            lag < i64::MAX && self.age_ms(journal, partition.stream, oldest, time) >= lag
        };
        dirt.dirty > 0 && (is_dirty || is_late())
    }

    /// For how long the record at `from`, or the next one, has been here, as far as is known.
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
        // Old records may have come just now, from another cluster, say.
        let longest = arrival.after.map_or(i64::MAX, since);
        time.at.0.saturating_sub(arrival.time).clamp(0, longest)
    }

    /// The next round of a partition, if it needs one.
    pub(super) fn task(
        &mut self,
        journal: &Journal,
        stream: StreamId,
        time: RetentionTime,
        has_all: &dyn Fn(SetNumber) -> bool,
        room: Room,
    ) -> Option<Task> {
        let (compacted, partition) = (self.compacted.get(&stream)?, self.find(stream)?);
        let dirt = dirt_of(partition, journal, compacted, time.at);
        // Damaged records hide keys, and lost rows hide aborted transactions.
        if !self.is_due(journal, partition, &dirt, time) || self.has_repairable_damage(stream) {
            return None;
        }
        let last_batches = partition.producers.iter().filter_map(|producer| {
            let last = producer.batches().last()?;
            Some(last.base_offset)
        });
        let recent_batches = partition.producers.iter().flat_map(|it| it.batches());
        let known = partition.transactions.as_ref();
        let task = Task {
            stream,
            from: compacted.until.max(partition.log_start),
            until: dirt.until,
            room,
            now_ms: time.at.0,
            removal_ms: time
                .at
                .0
                .saturating_add(partition.config.delete_retention_ms),
            may_forget: partition.set().is_none_or(has_all),
            aborted: known.map_or_else(Vec::new, |known| known.aborted.clone()),
            last_batches: last_batches.collect::<HashSet<Offset>>(),
            recent_batches: recent_batches.map(|it| it.base_offset).collect(),
        };
        let compacted = self.compacted.get_mut(&stream)?;
        compacted.is_changed = false;
        if task.may_forget {
            compacted.forgotten = compacted.forgotten.max(task.until);
        }
        Some(task)
    }

    /// Of keys that were deleted below this offset, nothing may be left here. A replica that lacks
    /// records from before it needs the whole partition anew: it may have such a key, and would
    /// never hear of its deletion. For the time before the start, only an upper bound is known.
    pub fn forgotten(&self, journal: &Journal, stream: StreamId) -> Offset {
        let (Some(compacted), Some(partition)) = (self.compacted.get(&stream), self.find(stream))
        else {
            return Offset(0);
        };
        let settled = Offset::from(journal.settled_end(stream));
        let rewritten = self.damage.rewritten_at_start.get(&stream).copied();
        let rewritten = rewritten.unwrap_or_default().max(compacted.until);
        let before_start = partition.found.min(settled.max(rewritten));
        compacted.forgotten.max(before_start)
    }

    /// This replica of the set has all of it now, as another had compacted it.
    pub fn filled(&mut self, set: SetNumber) {
        for partition in self.slots.iter().flatten() {
            if partition.set() == Some(set)
                && let Some(compacted) = self.compacted.get_mut(&partition.stream)
            {
                compacted.forgotten = partition.end;
            }
        }
    }
}

fn dirt_of(partition: &Partition, journal: &Journal, compacted: &Compacted, at: WallMs) -> Dirt {
    let stable = partition.stable_end();
    let youngest = match partition.config.min_compaction_lag_ms {
        0 => i64::MAX,
        lag => at.0.saturating_sub(lag),
    };
    let mut dirt = Dirt {
        oldest: compacted.until,
        ..Dirt::default()
    };
    let mut may_go = true;
    for (extent, reach) in journal.extents(partition.stream) {
        let (end, bytes) = (Offset::from(extent.end), extent.bytes.0);
        may_go &= reach == Reach::Now && end <= stable && extent.time_max <= youngest;
        if may_go {
            dirt.until = end;
        }
        match end <= compacted.until {
            true => dirt.clean += bytes,
            false if may_go => dirt.dirty += bytes,
            false => dirt.later += bytes,
        }
        if reach == Reach::Later && end > compacted.until && dirt.waits_from.is_none() {
            dirt.waits_from = Some(compacted.until.max(extent.first.into()));
        }
    }
    dirt
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::test_world::config;

    #[test]
    fn a_segment_ends_for_those_whose_own_would_have_ended_in_kafka() {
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
            // Half of it is not dirty enough, but it may not wait for ever.
            (100, 100, 4_999, false),
            (100, 100, 5_000, true),
        ] {
            let dirt = Dirt {
                clean,
                later,
                ..Dirt::default()
            };
            let found = dirt.needs_end(&config, age_ms);
            assert_eq!(found, expected, "{clean} {later} {age_ms}");
        }
    }
}
