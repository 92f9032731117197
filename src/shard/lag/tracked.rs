//! What is remembered of each group from one round to the next, and the reports that result.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

use thalweg_base::activity::{Activity, GroupActivity, TopicLag};
use thalweg_base::limits::ACTIVITY_ROWS_MAX;
use thalweg_base::{IdMap, Ticks, WallMs};
use thalweg_journal::StreamId;
use thalweg_log::{Backlog, Offset};

use super::status::{Findings, GroupHistory, PartitionHistory};

/// The offsets of one group within one slice.
#[derive(Debug)]
pub struct GroupPart {
    pub name: Arc<str>,
    /// `None` if this shard does not coordinate such a group.
    pub members_and_rebalances: Option<(usize, u64)>,
    pub commits: Vec<Commit>,
    /// Whether no offsets of the group follow in the next slice.
    pub is_last: bool,
}

/// A group's position in one partition.
#[derive(Debug)]
pub struct Commit {
    pub topic: Arc<str>,
    pub stream: StreamId,
    /// The committed offset, or a share partition's start offset.
    pub offset: Offset,
    /// The later offsets that a share group has accepted or archived.
    pub finished: Vec<Range<i64>>,
    /// The leader's answer, if there was one.
    pub backlog: Option<Backlog>,
}

/// The groups that this shard has measured.
#[derive(Debug, Default)]
pub struct TrackedGroups {
    groups: BTreeMap<Arc<str>, TrackedGroup>,
    /// The groups that have changed or were removed since they were last reported.
    changed: BTreeSet<Arc<str>>,
    /// The sums of the group whose parts are being applied.
    sums: Sums,
}

#[derive(Debug, Default)]
pub struct TrackedGroup {
    /// Keyed by stream, so that nothing carries over to a recreated topic.
    partitions: IdMap<StreamId, TrackedPartition>,
    /// The number of rounds that have measured the group.
    rounds: u64,
    history: GroupHistory,
    /// The result of the last round, or `None` until the first has ended.
    activity: Option<GroupActivity>,
}

#[derive(Debug, Default)]
struct TrackedPartition {
    /// The value of `TrackedGroup::rounds` when the group last had an offset here.
    round: u64,
    backlog: Option<Backlog>,
    history: PartitionHistory,
}

#[derive(Debug, Default)]
struct Sums {
    /// The lag in each topic, or `None` if it is unknown in any partition.
    topics: BTreeMap<Arc<str>, Option<Lag>>,
    partitions: usize,
    findings: Findings,
}

/// The lag in one or more partitions; see `TopicLag`.
#[derive(Clone, Copy, Debug, Default)]
struct Lag {
    records: u64,
    oldest: Option<WallMs>,
}

impl TrackedGroups {
    /// Returns the first name within the bound.
    pub fn first_name(&self, from: Bound<&str>) -> Option<&Arc<str>> {
        let mut groups = self.groups.range::<str, _>((from, Bound::Unbounded));
        groups.next().map(|(name, _)| name)
    }

    pub fn get(&self, name: &str) -> Option<&TrackedGroup> {
        self.groups.get(name)
    }

    /// Applies the next part of a round.
    pub fn apply(&mut self, part: GroupPart, now: Ticks) {
        let Some((members, rebalances)) = part.members_and_rebalances else {
            self.sums = Sums::default();
            if self.groups.remove(&part.name).is_some() {
                self.changed.insert(part.name);
            }
            return;
        };
        let group = self.groups.entry(part.name.clone()).or_default();
        for commit in part.commits {
            group.add(commit, &mut self.sums, now);
        }
        if !part.is_last {
            return;
        }
        let sums = std::mem::take(&mut self.sums);
        group.end_round(sums.partitions);
        let activity = GroupActivity {
            name: part.name.clone(),
            kind: "classic",
            notes: Vec::new(),
            members: u32::try_from(members).unwrap_or(u32::MAX),
            rebalances,
            status: (group.history).assess(sums.findings, sums.records(), members > 0, now),
            lags: sums.into_lags(),
        };
        if group.activity.as_ref() != Some(&activity) {
            group.activity = Some(activity);
            self.changed.insert(part.name);
        }
    }

    /// Appends the reports of groups that have changed, and returns whether more remain.
    pub fn take_changes(&mut self, out: &mut Vec<Activity>) -> bool {
        let names = std::iter::from_fn(|| self.changed.pop_first());
        out.extend(names.take(ACTIVITY_ROWS_MAX).map(|name| {
            let activity = self.groups.get(&name).and_then(|it| it.activity.clone());
            activity.map_or(Activity::GroupRemoved(name), Activity::Group)
        }));
        !self.changed.is_empty()
    }

    #[cfg(test)]
    pub fn partition_count(&self) -> usize {
        self.groups.values().map(|it| it.partitions.len()).sum()
    }
}

impl TrackedGroup {
    /// Returns whether the last round had a complete answer for this offset.
    pub fn knows(&self, stream: StreamId, offset: Offset) -> bool {
        self.partitions.get(&stream).is_some_and(|partition| {
            let is_complete = partition.backlog.is_some_and(|it| it.is_complete());
            is_complete && partition.history.offset() == offset
        })
    }

    fn add(&mut self, commit: Commit, sums: &mut Sums, now: Ticks) {
        let partition = self.partitions.entry(commit.stream).or_default();
        partition.round = self.rounds;
        partition.backlog = match (commit.backlog, partition.backlog) {
            (Some(backlog), Some(earlier)) => Some(backlog.or_earlier(earlier)),
            (backlog, _) => backlog,
        };
        let lag = (partition.backlog).and_then(|backlog| Lag::of(backlog, &commit.finished));
        let records = lag.map(|lag| lag.records);
        (partition.history).observe(commit.offset, records, now, &mut sums.findings);
        let sum = sums.topics.entry(commit.topic);
        let sum = sum.or_insert(Some(Lag::default()));
        *sum = sum.zip(lag).map(|(sum, lag)| sum.plus(lag));
        sums.partitions += 1;
    }

    /// Forgets the partitions that were not among the `count` of this round.
    fn end_round(&mut self, count: usize) {
        if self.partitions.len() > count {
            self.partitions.retain(|_, it| it.round == self.rounds);
            self.partitions.shrink_to_fit();
        }
        self.rounds += 1;
    }
}

impl Sums {
    /// Returns the lag in all topics, or `None` if any is unknown.
    fn records(&self) -> Option<u64> {
        let mut lags = self.topics.values();
        lags.try_fold(0_u64, |sum, lag| Some(sum.saturating_add((*lag)?.records)))
    }

    fn into_lags(self) -> Vec<TopicLag> {
        let known = self.topics.into_iter().filter_map(|(topic, lag)| {
            let Lag { records, oldest } = lag?;
            Some(TopicLag {
                topic,
                records,
                oldest,
            })
        });
        known.collect()
    }
}

impl Lag {
    fn of(backlog: Backlog, finished: &[Range<i64>]) -> Option<Self> {
        let (start, end) = (backlog.start.0, backlog.records_end?.0);
        let length = |from: i64, until: i64| until.max(from).abs_diff(from);
        let overlap = |range: &Range<i64>| length(range.start.max(start), range.end.min(end));
        let finished = finished.iter().map(overlap);
        let records = finished.fold(length(start, end), u64::saturating_sub);
        let oldest = backlog.oldest.filter(|_| records > 0);
        Some(Self { records, oldest })
    }

    fn plus(self, other: Self) -> Self {
        let oldest = match (self.records, other.records) {
            (0, _) => other.oldest,
            (_, 0) => self.oldest,
            // `None` is the least, so one unknown timestamp makes the result unknown.
            _ => self.oldest.min(other.oldest),
        };
        let records = self.records.saturating_add(other.records);
        Self { records, oldest }
    }
}
