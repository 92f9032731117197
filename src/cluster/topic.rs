//! Topic metadata and partition locations.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::replicas::SetId;
use thalweg_base::ShardId;
use thalweg_base::limits::REASSIGNED_AT_ONCE_MAX;
use thalweg_journal::StreamId;
use thalweg_log::{Overrides, TopicConfig};

/// The names of Kafka's internal topics.
pub const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

/// Reassignments split runs only at multiples of this, which bounds the runs of a topic however
/// scattered its moves are. A single partition that moves adds at most this many entries.
const BLOCK_PARTITIONS: u32 = 128;

// Steps that reassign every n-th partition then end between two blocks, which keeps the runs small.
const _: () = assert!(REASSIGNED_AT_ONCE_MAX.is_multiple_of(BLOCK_PARTITIONS as usize));

/// The metadata of one topic. Immutable, and shared between the copies of `Metadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub name: Arc<str>,
    pub id: Uuid,
    /// The topic's config overrides.
    pub overrides: Overrides,
    /// The config parsed from `overrides`.
    pub config: Arc<TopicConfig>,
    /// The partitions, as consecutive non-empty ranges.
    pub(super) runs: Vec<Run>,
}

/// The location of a partition: its journal stream, shard and replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionLocation {
    pub partition: u32,
    pub stream: StreamId,
    /// The shard of the preferred leader. In a node's own copy of the metadata it is the shard of
    /// that node's replica, if it has one (`Metadata::localize`). Otherwise the node may lack
    /// this shard.
    pub shard: ShardId,
    /// The replica set, or `None` if the partition exists only on the founding node.
    pub set: Option<SetId>,
}

/// A range of partitions that were created together, with consecutive stream ids. Its size does not
/// depend on the partition count. The log stores it, formerly with an `epoch` that was always 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    pub first: u32,
    pub count: u32,
    pub first_stream: StreamId,
    /// The shards to which the partitions are assigned round-robin. Never empty.
    pub shards: Vec<ShardId>,
    /// The replica set for each entry of `shards`. Empty if the partitions are unreplicated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<SetId>,
}

impl Run {
    #[inline]
    fn end(&self) -> u32 {
        self.first + self.count
    }

    #[inline]
    fn location(&self, partition: u32) -> PartitionLocation {
        let step = partition - self.first;
        let slot = step as usize % self.shards.len();
        PartitionLocation {
            partition,
            stream: StreamId(self.first_stream.0 + u64::from(step)),
            shard: self.shards[slot],
            set: self.sets.get(slot).copied(),
        }
    }

    /// Returns the intersection with the partitions `from .. until`, or `None` if it is empty.
    fn part(&self, from: u32, until: u32) -> Option<Self> {
        let (from, until) = (from.max(self.first), until.min(self.end()));
        if from >= until {
            return None;
        }
        let step = from - self.first;
        let (mut shards, mut sets) = (self.shards.clone(), self.sets.clone());
        let slot = step as usize % shards.len();
        shards.rotate_left(slot);
        if !sets.is_empty() {
            sets.rotate_left(slot);
        }
        // An entry without a partition would outlive its replica set.
        shards.truncate((until - from) as usize);
        sets.truncate(shards.len());
        Some(Self {
            first: from,
            count: until - from,
            first_stream: StreamId(self.first_stream.0 + u64::from(step)),
            shards,
            sets,
        })
    }

    /// Builds a run from consecutive partitions, of which all or none have a replica set.
    fn of(locations: &[PartitionLocation]) -> Self {
        let slot = |location: &PartitionLocation| (location.shard, location.set);
        let all: Vec<_> = locations.iter().map(slot).collect();
        // A repeating assignment is stored only once.
        let period = shortest_period(&all);
        Self {
            first: locations[0].partition,
            count: locations.len() as u32,
            first_stream: locations[0].stream,
            shards: all[..period].iter().map(|(shard, _)| *shard).collect(),
            sets: all[..period].iter().filter_map(|(_, set)| *set).collect(),
        }
    }

    fn locations(&self) -> impl Iterator<Item = PartitionLocation> + '_ {
        (self.first..self.end()).map(|partition| self.location(partition))
    }

    /// Returns true if this run would give the partitions of `next` their locations.
    fn continues_with(&self, next: &Self) -> bool {
        self.agrees_with(next, next.first..next.end())
    }

    /// Returns true if both runs give these partitions the same locations. Two periodic sequences
    /// that agree for the sum of their periods agree everywhere (Fine and Wilf).
    fn agrees_with(&self, other: &Self, partitions: Range<u32>) -> bool {
        let mut compared = partitions.take(self.shards.len() + other.shards.len());
        compared.all(|it| self.location(it) == other.location(it))
    }

    /// Returns the partition count for each entry of `shards`. A shard may occur more than once.
    pub fn counts(&self) -> impl Iterator<Item = (ShardId, u32)> + '_ {
        let shards = self.shards.iter().enumerate();
        shards.map(|(slot, shard)| (*shard, self.count_of(slot)))
    }

    /// Returns the partition count for each entry of `sets`. A set may occur more than once.
    pub fn set_counts(&self) -> impl Iterator<Item = (SetId, u32)> + '_ {
        let sets = self.sets.iter().enumerate();
        sets.map(|(slot, set)| (*set, self.count_of(slot)))
    }

    fn count_of(&self, slot: usize) -> u32 {
        let period = self.shards.len() as u32;
        let (each, rest) = (self.count / period, self.count % period);
        each + u32::from((slot as u32) < rest)
    }
}

/// Returns the length of the shortest prefix that `items` repeats, in linear time. It is the length
/// less the longest proper prefix that is also a suffix, as in Knuth-Morris-Pratt.
fn shortest_period<T: PartialEq>(items: &[T]) -> usize {
    let mut borders = vec![0; items.len()];
    let mut border = 0;
    for (index, item) in items.iter().enumerate().skip(1) {
        while border > 0 && *item != items[border] {
            border = borders[border - 1];
        }
        border += usize::from(*item == items[border]);
        borders[index] = border;
    }
    items.len() - border
}

/// Appends a run, or extends the last one if that has the same effect.
fn push_run(runs: &mut Vec<Run>, run: Run) {
    match runs.last_mut().filter(|last| last.continues_with(&run)) {
        Some(last) => last.count += run.count,
        None => runs.push(run),
    }
}

/// Appends the runs for consecutive partitions.
fn push_locations(runs: &mut Vec<Run>, locations: &[PartitionLocation]) {
    let are_alike = |one: &PartitionLocation, next: &PartitionLocation| {
        one.set.is_some() == next.set.is_some() && one.stream.0 + 1 == next.stream.0
    };
    let block = |it: &PartitionLocation| it.partition / BLOCK_PARTITIONS;
    for alike in locations.chunk_by(are_alike) {
        let whole = Run::of(alike);
        if whole.shards.len() <= alike.len() / 2 {
            push_run(runs, whole);
        } else {
            // Parts of an irregular assignment may still repeat.
            let blocks = alike.chunk_by(|one, next| block(one) == block(next));
            blocks.for_each(|block| push_run(runs, Run::of(block)));
        }
    }
}

impl Topic {
    pub fn partition_count(&self) -> u32 {
        self.runs.last().map_or(0, Run::end)
    }

    #[inline]
    pub fn partition(&self, partition: u32) -> Option<PartitionLocation> {
        let after = self.runs.partition_point(|run| run.first <= partition);
        let run = &self.runs[after.checked_sub(1)?];
        (partition < run.end()).then(|| run.location(partition))
    }

    /// Returns all partitions in order.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionLocation> + '_ {
        self.partitions_from(0)
    }

    /// Returns the partitions from `first` on, in order.
    pub fn partitions_from(&self, first: u32) -> impl Iterator<Item = PartitionLocation> + '_ {
        self.runs.iter().flat_map(move |run| {
            (run.first.max(first)..run.end()).map(move |partition| run.location(partition))
        })
    }

    /// Returns the partitions in the replica sets that pass the test, in order.
    pub(super) fn partitions_in<'a>(
        &'a self,
        is_meant: impl Fn(SetId) -> bool + Copy + 'a,
    ) -> impl Iterator<Item = PartitionLocation> + 'a {
        let runs = self.runs.iter();
        let runs = runs.filter(move |run| run.sets.iter().copied().any(is_meant));
        (runs.flat_map(Run::locations)).filter(move |it| it.set.is_some_and(is_meant))
    }

    /// Returns the former and the present location of each partition that has moved since `before`.
    pub fn moved_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (PartitionLocation, PartitionLocation)> + 'a {
        let overlaps = self.runs.iter().flat_map(|run| {
            let start = before.runs.partition_point(|it| it.end() <= run.first);
            let former = before.runs[start..].iter();
            let former = former.take_while(move |it| it.first < run.end());
            former.map(move |it| (it, run, it.first.max(run.first)..it.end().min(run.end())))
        });
        let changed = overlaps.filter(|(former, run, common)| {
            former != run && !former.agrees_with(run, common.clone())
        });
        let pairs = changed.flat_map(|(former, run, common)| {
            common.map(|it| (former.location(it), run.location(it)))
        });
        pairs.filter(|(former, present)| former != present)
    }

    /// Returns the streams of all partitions, as ranges of consecutive ids.
    pub fn stream_ranges(&self) -> impl Iterator<Item = Range<StreamId>> + '_ {
        let end = |run: &Run| StreamId(run.first_stream.0 + u64::from(run.count));
        self.runs.iter().map(move |run| run.first_stream..end(run))
    }

    /// Creates a topic with these config overrides and no partitions.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_test(overrides: Overrides) -> Self {
        let config = TopicConfig::from_overrides(&overrides).expect("valid");
        Self {
            name: "t".into(),
            id: Uuid::nil(),
            overrides,
            config: Arc::new(config),
            runs: Vec::new(),
        }
    }

    /// Replaces the locations of any partitions, to move them to other replica sets.
    pub(super) fn reassign(&mut self, locations: &[PartitionLocation]) {
        let mut locations = locations.to_vec();
        locations.sort_by_key(|it| it.partition);
        let block = |it: &PartitionLocation| it.partition / BLOCK_PARTITIONS;
        let (mut runs, mut done) = (Vec::new(), 0);
        for near in locations.chunk_by(|one, next| block(next) <= block(one) + 1) {
            let from = block(&near[0]) * BLOCK_PARTITIONS;
            let until = (block(&near[near.len() - 1]) + 1) * BLOCK_PARTITIONS;
            let span = self.partitions_from(from).take((until - from) as usize);
            let mut span = Vec::from_iter(span);
            for location in near {
                span[(location.partition - from) as usize] = *location;
            }
            self.push_unchanged(&mut runs, done, from);
            push_locations(&mut runs, &span);
            done = until;
        }
        self.push_unchanged(&mut runs, done, u32::MAX);
        self.runs = runs;
    }

    fn push_unchanged(&self, runs: &mut Vec<Run>, from: u32, until: u32) {
        let parts = self.runs.iter().filter_map(|run| run.part(from, until));
        parts.for_each(|part| push_run(runs, part));
    }

    pub(super) fn has_run(&self, run: &Run) -> bool {
        let found = self.runs.binary_search_by_key(&run.first, |it| it.first);
        found.is_ok_and(|index| self.runs[index] == *run)
    }

    /// Returns true if any partition is in a replica set that passes the test.
    pub(super) fn uses_set(&self, is_meant: impl Fn(SetId) -> bool) -> bool {
        let mut counts = self.runs.iter().flat_map(|run| run.set_counts());
        counts.any(|(set, count)| count > 0 && is_meant(set))
    }

    /// Returns one more than the topic's highest stream id.
    pub(super) fn streams_end(&self) -> u64 {
        self.stream_ranges().map(|it| it.end.0).max().unwrap_or(0)
    }

    /// Returns true for Kafka's internal topics. Pattern subscriptions skip them, so leading
    /// underscores alone must not make a topic internal.
    #[inline]
    pub fn is_internal(&self) -> bool {
        INTERNAL_TOPICS.contains(&&*self.name)
    }
}

#[cfg(test)]
mod tests;
