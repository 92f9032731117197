//! Retention by the size of the disk, on every replica: how old its records are, and which of them
//! a step of `disk_plan` takes.
//!
//! Both follow from the same *slices* of a partition, so a step requests the bytes that the survey
//! has counted. A slice is a part of the journal, or a piece of a part that holds much of its
//! partition, as in a copied replica. The timestamp of such a piece is interpolated. It only orders
//! the records, since the leader enforces the minimum age.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::disk_plan::{Cutoff, DiskStep};
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::retention_clock::RetentionTime;
use thalweg_base::{Span, Ticks, WallMs, is_planted};
use thalweg_journal::{Journal, RetainedExtent, StreamId};

/// The partitions and the slices that one call visits.
const VISITS_MAX: usize = 16 << 10;
/// Timestamps are rounded up by at most 1/64 of their age, which bounds the size of a survey.
const PRECISION_BITS: u32 = 6;
/// A part is divided into slices that have at least 1/16 of their partition.
const SLICE_SHARE: u64 = 16;
/// A request counts as refused if the log start offset has not advanced for this long. The leader
/// may be down or paused, or may have stored the records for less than the minimum age.
const REFUSAL_WAIT: Span = Span::seconds(3);
/// The most streams whose trimmed fronts one survey has reclaimed.
const RECLAIMED_MAX: usize = 4_096;

/// The disk space of the partitions of one kind.
#[derive(Clone, Debug, Default)]
pub(super) struct Ages {
    /// The bytes that a step can take, by the timestamp that it must reach.
    pub by_time: BTreeMap<WallMs, u64>,
    /// All bytes, including those in the open segment and those whose leader has refused a request.
    pub bytes: u64,
    pub oldest: Option<WallMs>,
}

/// The records that are not spared.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordAges {
    pub(super) untiered: Ages,
    pub(super) tiered: Ages,
    /// The space of deleted records whose parts still have others, and how much of it the journal
    /// is asked to reclaim.
    pub(super) trimmed_bytes: u64,
    pub(super) reclaimable_bytes: u64,
}

/// Adjacent records of a partition.
#[derive(Clone, Copy, Debug)]
struct Slice {
    end: Offset,
    /// The highest timestamp so far, because a slice goes only with all earlier ones.
    time: i64,
    bytes: u64,
}

/// What a survey remembers about a partition.
#[derive(Clone, Copy, Debug, Default)]
struct Tracked {
    stream: Option<StreamId>,
    /// The newest log start offset whose timestamp is known.
    start: Option<(Offset, i64)>,
    /// The log start offset at the last request, and since when it has been that.
    requested: Option<(Offset, Ticks)>,
}

/// The oldest parts that are partly trimmed.
#[derive(Debug, Default)]
struct Fronts {
    /// Their trimmed and their retained bytes.
    trimmed: u64,
    retained: u64,
    /// The streams to reclaim, and their trimmed bytes.
    chosen: Vec<StreamId>,
    chosen_bytes: u64,
}

/// The passes over a shard's partitions, whether it leads or follows them.
#[derive(Debug, Default)]
pub struct DiskSurvey {
    /// By slot.
    tracked: Vec<Tracked>,
    slices: Vec<Slice>,
    next_slot: usize,
    running: RecordAges,
    /// Those of the running pass, and of the last one.
    fronts: Fronts,
    last_fronts: Fronts,
    /// The result of the last complete pass.
    finished: Option<Arc<RecordAges>>,
    /// Whether a pass has ended since the last step began.
    is_fresh: bool,
    /// The step in progress, and its next slot.
    step: Option<(DiskStep, usize)>,
}

impl Ages {
    fn add(&mut self, other: &Self) {
        for (time, bytes) in &other.by_time {
            *self.by_time.entry(*time).or_default() += bytes;
        }
        self.bytes += other.bytes;
        self.oldest = self.oldest.into_iter().chain(other.oldest).min();
    }

    fn add_slices(&mut self, slices: &[Slice], now: WallMs, min_ms: i64) {
        for slice in slices.iter().filter(|it| it.time <= now.0) {
            let age = now.0.saturating_sub(slice.time).max(min_ms).max(1);
            let mask = (1 << age.ilog2().saturating_sub(PRECISION_BITS)) - 1;
            *self.by_time.entry(WallMs(slice.time | mask)).or_default() += slice.bytes;
        }
    }
}

impl RecordAges {
    pub(super) fn add(&mut self, other: &Self) {
        self.untiered.add(&other.untiered);
        self.tiered.add(&other.tiered);
        self.trimmed_bytes += other.trimmed_bytes;
        self.reclaimable_bytes += other.reclaimable_bytes;
    }
}

impl Tracked {
    fn is_refused(&self, partition: &Partition, now: Ticks) -> bool {
        let waits = self.requested.filter(|it| it.0 == partition.local_start);
        waits.is_some_and(|(_, since)| now.since(since) >= REFUSAL_WAIT)
    }

    /// Looks up the timestamp at the log start, if the oldest part is divided. An earlier start
    /// serves until the index is loaded.
    fn find_start(&mut self, partition: &Partition, journal: &mut Journal) {
        let (stream, start) = (partition.stream, partition.local_start);
        let oldest = journal.oldest_extent(stream).map_or(0, |it| it.0.bytes.0);
        let is_divided = oldest * SLICE_SHARE >= 2 * journal.stream_bytes(stream).0;
        if oldest == 0 || !is_divided || self.start.is_some_and(|it| it.0 == start) {
            return;
        }
        journal.peek(stream, start.into(), |head| {
            self.start = Some((start, head.time_max));
            false
        });
        if self.start.is_none_or(|it| it.0 != start) {
            journal.load_index(stream, start.into());
        }
    }

    /// Estimates the timestamp of the first record of the oldest part.
    fn time_at_start(&self, oldest: &RetainedExtent) -> i64 {
        let (first, end) = (oldest.extent.first.0, oldest.extent.end.0);
        let newest = oldest.extent.time_max.max(0);
        let known = self.start.filter(|(offset, _)| offset.0 <= first);
        known.map_or(newest, |(offset, time)| {
            let (passed, all) = (first.abs_diff(offset.0), end.abs_diff(offset.0));
            interpolate(time.clamp(0, newest), newest, passed, all)
        })
    }

    /// Lists the slices of a partition up to its last sealed part. Returns its whole disk space.
    fn slice(&self, partition: &Partition, journal: &Journal, out: &mut Vec<Slice>) -> u64 {
        let parts = || journal.retained_extents(partition.stream);
        let bytes: u64 = parts().map(|it| it.stored.0).sum();
        let sealed = parts().filter(|it| it.is_sealed).last();
        let mut before = parts().next().map_or(0, |it| self.time_at_start(&it));
        out.clear();
        for part in
            parts().take_while(|it| sealed.is_some_and(|last| it.extent.end <= last.extent.end))
        {
            let (first, end) = (part.extent.first.0, part.extent.end.0);
            let time = part.extent.time_max.max(before);
            // An object ends only between two batches.
            let count = match partition.tier_id() {
                Some(_) => 1,
                None => part.stored.0 * SLICE_SHARE / bytes.max(1),
            };
            // A slice without an offset would be counted, but could never be requested.
            let count = count.min(end.abs_diff(first)).max(1);
            // A pause within the part makes every interpolated timestamp too new. So the first
            // piece has that of its first record, which is looked up again after each deletion.
            let is_start = count > 1 && self.start.is_some_and(|it| it.0.0 == first);
            let passed = |number| if is_start && number == 1 { 0 } else { number };
            out.extend((1..=count).map(|number| Slice {
                end: Offset(interpolate(first, end, number, count)),
                time: interpolate(before, time, passed(number), count),
                bytes: part.stored.0 / count,
            }));
            before = time;
        }
        bytes
    }
}

impl Fronts {
    /// Counts an oldest part. Chooses it if it is trimmed at least as far as the mean of the `last`
    /// pass, until `wanted` bytes are chosen.
    fn add(&mut self, stream: StreamId, oldest: &RetainedExtent, last: &Self, wanted: u64) {
        let (trimmed, retained) = (oldest.trimmed.0, oldest.stored.0);
        if trimmed == 0 {
            return;
        }
        self.trimmed += trimmed;
        self.retained += retained;
        let is_worth = u128::from(trimmed) * u128::from(last.retained)
            >= u128::from(retained) * u128::from(last.trimmed);
        if is_worth && self.chosen_bytes < wanted && self.chosen.len() < RECLAIMED_MAX {
            self.chosen.push(stream);
            self.chosen_bytes += trimmed;
        }
    }
}

impl DiskSurvey {
    /// Returns the result of the last complete pass.
    pub(super) fn ages(&self) -> Option<Arc<RecordAges>> {
        self.finished.clone()
    }

    /// Surveys the next partitions.
    pub fn advance(&mut self, log: &Partitions, journal: &mut Journal, time: RetentionTime) {
        let (limits, mut visited) = (&log.disk_limits, 0);
        let reclaimable = self.finished.as_ref().map_or(0, |it| it.reclaimable_bytes);
        while let Some(slot) = log.slots.get(self.next_slot) {
            if visited >= VISITS_MAX {
                return;
            }
            if let Some(partition) = slot.as_ref().filter(|it| limits.applies_to(it)) {
                let tracked = tracked_in(&mut self.tracked, self.next_slot, partition);
                let ages = match partition.tier_id() {
                    Some(_) => &mut self.running.tiered,
                    None => &mut self.running.untiered,
                };
                tracked.find_start(partition, journal);
                ages.bytes += tracked.slice(partition, journal, &mut self.slices);
                limit_times(partition, &mut self.slices, time.at);
                if !tracked.is_refused(partition, time.ticks) {
                    ages.add_slices(&self.slices, time.at, limits.min_ms);
                }
                if let Some(oldest) = journal.retained_extents(partition.stream).next() {
                    let start = WallMs(tracked.time_at_start(&oldest));
                    ages.oldest = Some(ages.oldest.map_or(start, |it| it.min(start)));
                    (self.fronts).add(partition.stream, &oldest, &self.last_fronts, reclaimable);
                }
                visited += self.slices.len();
            }
            visited += 1;
            self.next_slot += 1;
        }
        self.last_fronts = std::mem::take(&mut self.fronts);
        journal.reclaim_trimmed(std::mem::take(&mut self.last_fronts.chosen));
        let (trimmed, tolerated) = (self.last_fronts.trimmed, journal.tolerated_trimmed_bytes());
        self.running.trimmed_bytes = trimmed;
        if !is_planted("trimmed fronts are not reclaimed") {
            self.running.reclaimable_bytes = trimmed.saturating_sub(tolerated.0);
        }
        self.finished = Some(Arc::new(std::mem::take(&mut self.running)));
        (self.next_slot, self.is_fresh) = (0, true);
    }

    /// Begins a step, unless it follows from the same survey as the last one.
    pub fn begin_step(&mut self, step: DiskStep) {
        if self.step.is_none() && std::mem::take(&mut self.is_fresh) {
            self.step = Some((step, 0));
        }
    }

    /// Continues the step in progress. Returns the log start offsets to request from the leaders.
    pub fn next_requests(
        &mut self,
        log: &Partitions,
        journal: &Journal,
        time: RetentionTime,
    ) -> Vec<(StreamId, Offset)> {
        let (mut requests, mut visited) = (Vec::new(), 0);
        while visited < VISITS_MAX
            && let Some((step, number)) = self.step.take()
            && let Some(slot) = log.slots.get(number)
        {
            self.step = Some((step, number + 1));
            visited += 1;
            let Some(partition) = slot.as_ref().filter(|it| log.disk_limits.applies_to(it)) else {
                continue;
            };
            let Some(cutoff) = partition
                .tier_id()
                .map_or(step.deleted, |_| Some(step.moved))
            else {
                continue;
            };
            let tracked = tracked_in(&mut self.tracked, number, partition);
            tracked.slice(partition, journal, &mut self.slices);
            limit_times(partition, &mut self.slices, time.at);
            visited += self.slices.len();
            let start = partition.local_start;
            // A leader that has refused is asked for as little as shows when it no longer does. The
            // space comes from other partitions meanwhile, and must not be freed a second time.
            let end = match (
                tracked.is_refused(partition, time.ticks),
                partition.tier_id(),
            ) {
                (false, _) => end_at(cutoff, start, &self.slices),
                (true, Some(_)) => self.slices.first().map_or(start, |it| it.end),
                (true, None) => Offset(start.0 + 1),
            };
            if end > start {
                tracked.requested.take_if(|it| it.0 != start);
                tracked.requested.get_or_insert((start, time.ticks));
                requests.push((partition.stream, end));
            }
        }
        requests
    }
}

fn tracked_in<'a>(all: &'a mut Vec<Tracked>, slot: usize, of: &Partition) -> &'a mut Tracked {
    all.resize(all.len().max(slot + 1), Tracked::default());
    if all[slot].stream != Some(of.stream) {
        all[slot] = Tracked {
            stream: Some(of.stream),
            ..Tracked::default()
        };
    }
    &mut all[slot]
}

/// Lets the records of a tiered partition move even if their timestamps are in the future.
fn limit_times(partition: &Partition, slices: &mut [Slice], now: WallMs) {
    if partition.tier_id().is_some() {
        slices
            .iter_mut()
            .for_each(|it| it.time = it.time.min(now.0));
    }
}

/// Returns the end of the records from `start` on that a cutoff takes.
fn end_at(cutoff: Cutoff, start: Offset, slices: &[Slice]) -> Offset {
    let (whole, rest) = slices.split_at(slices.partition_point(|it| it.time <= cutoff.whole.0));
    let last = &rest[..rest.partition_point(|it| it.time <= cutoff.last.0)];
    let bytes: u64 = last.iter().map(|it| it.bytes).sum();
    let mut wanted = interpolate(0, bytes.cast_signed(), cutoff.taken, cutoff.of).unsigned_abs();
    let mut end = whole.last().map_or(start, |it| it.end);
    for slice in last {
        if wanted < slice.bytes {
            // The share is rounded up, or a partition with few records would never lose one.
            let kept = interpolate(0, slice.end.0 - end.0, slice.bytes - wanted, slice.bytes);
            return Offset(slice.end.0 - kept);
        }
        (end, wanted) = (slice.end, wanted - slice.bytes);
    }
    end
}

/// Returns the value at `part / whole` of the way, rounded down. `from` is at most `to`.
fn interpolate(from: i64, to: i64, part: u64, whole: u64) -> i64 {
    let way = u128::from(to.abs_diff(from)) * u128::from(part) / u128::from(whole.max(1));
    from.saturating_add_unsigned(way as u64)
}
