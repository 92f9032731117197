//! Topic metadata and partition locations.

use std::sync::Arc;

use uuid::Uuid;

use super::replicas::SetId;
use thalweg_base::{ShardId, is_planted};
use thalweg_journal::StreamId;
use thalweg_log::{Overrides, TopicConfig};

/// The names of Kafka's internal topics.
pub const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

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
/// depend on the partition count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub first: u32,
    pub count: u32,
    pub first_stream: StreamId,
    /// The shards to which the partitions are assigned round-robin. Never empty.
    pub shards: Vec<ShardId>,
    /// The replica set for each entry of `shards`. Empty if the partitions are unreplicated.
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

    fn has(&self, partition: u32) -> bool {
        (self.first..self.end()).contains(&partition)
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
        if !is_planted("runs keep unused entries") {
            shards.truncate((until - from) as usize);
            sets.truncate(shards.len());
        }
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
        let repeats = |period: &usize| all[*period..].iter().eq(&all[..all.len() - period]);
        let period = (1..all.len()).find(repeats).unwrap_or(all.len());
        Self {
            first: locations[0].partition,
            count: locations.len() as u32,
            first_stream: locations[0].stream,
            shards: all[..period].iter().map(|(shard, _)| *shard).collect(),
            sets: all[..period].iter().filter_map(|(_, set)| *set).collect(),
        }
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

    /// Returns the streams of all partitions, as ranges of consecutive ids.
    pub fn stream_ranges(&self) -> impl Iterator<Item = std::ops::Range<StreamId>> + '_ {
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

    /// Replaces the locations of consecutive partitions, to move them to other replica sets.
    pub(super) fn reassign(&mut self, locations: &[PartitionLocation]) {
        let (Some(first), Some(last)) = (locations.first(), locations.last()) else {
            return;
        };
        let (from, until) = (first.partition, last.partition + 1);
        let mut runs: Vec<Run> = Vec::new();
        for run in &self.runs {
            runs.extend(run.part(run.first, from));
            let in_run = locations
                .iter()
                .filter(|location| run.has(location.partition));
            let in_run: Vec<PartitionLocation> = in_run.copied().collect();
            let alike = in_run.chunk_by(|one, next| one.set.is_some() == next.set.is_some());
            runs.extend(alike.map(Run::of));
            runs.extend(run.part(until, run.end()));
        }
        self.runs = runs;
    }

    /// Returns true if any partition is in a replica set that passes the test.
    pub(super) fn uses_set(&self, is_meant: impl Fn(SetId) -> bool) -> bool {
        let mut counts = self.runs.iter().flat_map(|run| run.set_counts());
        counts.any(|(set, count)| count > 0 && is_meant(set))
    }

    /// Returns one more than the topic's highest stream id.
    pub(super) fn streams_end(&self) -> u64 {
        let end = |run: &Run| run.first_stream.0 + u64::from(run.count);
        self.runs.iter().map(end).max().unwrap_or(0)
    }

    /// Returns true for Kafka's internal topics. Pattern subscriptions skip them, so leading
    /// underscores alone must not make a topic internal.
    #[inline]
    pub fn is_internal(&self) -> bool {
        INTERNAL_TOPICS.contains(&&*self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(first: u32, count: u32, stream: u64, shards: &[u16]) -> Run {
        Run {
            first,
            count,
            first_stream: StreamId(stream),
            shards: shards.iter().copied().map(ShardId).collect(),
            sets: Vec::new(),
        }
    }

    fn topic() -> Topic {
        Topic {
            name: "t".into(),
            id: Uuid::nil(),
            overrides: Overrides::new(),
            config: Arc::new(TopicConfig::default()),
            runs: vec![run(0, 5, 16, &[0, 1]), run(5, 2, 40, &[3])],
        }
    }

    #[test]
    fn partitions_get_shards_round_robin_and_consecutive_streams() {
        let topic = topic();

        let found: Vec<_> = topic
            .partitions()
            .map(|location| (location.stream.0, location.shard.0))
            .collect();

        let expected = [
            (16, 0),
            (17, 1),
            (18, 0),
            (19, 1),
            (20, 0),
            (40, 3),
            (41, 3),
        ];
        assert_eq!(found, expected);
        assert!((0..7).all(|n| {
            topic
                .partition(n)
                .is_some_and(|location| location.partition == n)
        }));
        assert_eq!(topic.partition(7), None);
        assert_eq!(topic.partitions_from(6).count(), 1);
        assert_eq!(topic.streams_end(), 42);
    }

    #[test]
    fn a_part_of_a_run_names_only_the_sets_of_its_partitions() {
        let mut whole = run(0, 4, 16, &[0, 1, 2]);
        whole.sets = [7, 8, 9].map(SetId).into();

        let part = whole.part(2, 4).expect("it has partitions");

        assert_eq!(part.sets, [9, 7].map(SetId));
        assert!((2..4).all(|it| part.location(it) == whole.location(it)));
    }

    #[test]
    fn a_runs_counts_per_shard_add_up() {
        let counts: Vec<_> = run(0, 5, 16, &[0, 1]).counts().collect();

        assert_eq!(counts, [(ShardId(0), 3), (ShardId(1), 2)]);
    }
}
