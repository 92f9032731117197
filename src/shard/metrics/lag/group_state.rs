//! What is remembered of each group from one round to the next, and the reports that result.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range, RangeInclusive};
use std::sync::Arc;

use thalweg_base::activity::{Activity, GroupActivity, GroupStatus, TopicLag};
use thalweg_base::limits::ACTIVITY_ROWS_MAX;
use thalweg_base::{IdMap, Now, Ticks, WallMs};
use thalweg_cluster::Uuid;
use thalweg_groups::{GroupProgress, Groups};
use thalweg_journal::StreamId;
use thalweg_log::{Backlog, Offset};

use super::changes::Changes;
use super::partition_lag::Lag;
use super::slow_members::{self, PartitionTrend, Rounds, SLOW_MEMBER_PARTITIONS_MAX};
use super::status::{Findings, GroupHistory, PartitionHistory};
use super::status_notes::{Evidence, StuckPartition, StuckPartitions};
use super::warnings::{HELD_WAIT, Warnings};

/// The offsets of one group within one slice.
#[derive(Debug)]
pub struct GroupPart {
    pub name: Arc<str>,
    /// `None` if this shard does not coordinate such a group.
    pub progress: Option<GroupProgress>,
    /// Whether the group's consumers only commit, and never join it.
    pub is_simple: bool,
    pub metadata_version: u64,
    pub commits: Vec<Commit>,
    /// Whether no offsets of the group follow in the next slice.
    pub is_last: bool,
}

/// A group's position in one partition.
#[derive(Debug)]
pub struct Commit {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
    pub stream: StreamId,
    /// The committed offset, or a share partition's start offset.
    pub offset: Offset,
    /// The later offsets that a share group has accepted or archived.
    pub finished: Vec<Range<i64>>,
    /// The topic's `retention.ms`, if it deletes by time.
    pub retention_ms: Option<i64>,
    /// The leader's answer, or what follows from earlier ones.
    pub backlog: Option<Backlog>,
    pub is_queried: bool,
}

/// The groups that this shard has measured.
#[derive(Debug, Default)]
pub struct TrackedGroups {
    groups: BTreeMap<Arc<str>, TrackedGroup>,
    /// The groups that have changed or were removed since they were last reported.
    changed: BTreeSet<Arc<str>>,
    /// The sums of the group whose parts are being applied.
    sums: Sums,
    /// This round's answers that show where a partition's records end.
    ends: IdMap<StreamId, Backlog>,
}

#[derive(Debug, Default)]
pub struct TrackedGroup {
    /// Keyed by stream, so that nothing carries over to a recreated topic.
    partitions: IdMap<StreamId, TrackedPartition>,
    /// The number of rounds that have measured the group.
    rounds: u64,
    history: GroupHistory,
    /// The first round after the last rebalance.
    rebalanced_at: Ticks,
    /// The result of the last round, or `None` until the first has ended.
    activity: Option<GroupActivity>,
    basis: Basis,
}

/// What a group's result depends on. While none of it changes, rounds skip the group.
#[derive(Debug, Default)]
struct Basis {
    progress: Option<GroupProgress>,
    metadata_version: u64,
    streams: Vec<RangeInclusive<StreamId>>,
    /// The time at which the group must be measured in any case.
    expires_at: Option<Ticks>,
}

#[derive(Debug, Default)]
struct TrackedPartition {
    /// The value of `TrackedGroup::rounds` when the group last had an offset here.
    round: u64,
    backlog: Option<Backlog>,
    /// The lag that the last round has counted at `history.offset()`. It stands in for what a
    /// leader cannot tell, so that an election or a slow disk does not reset an alert.
    counted: Lag,
    history: PartitionHistory,
    rounds: Rounds,
}

#[derive(Debug, Default)]
struct Sums {
    topics: BTreeMap<Arc<str>, Lag>,
    partitions: usize,
    findings: Findings,
    stuck: StuckPartitions,
    warnings: Warnings,
    trends: Vec<PartitionTrend>,
    basis: Basis,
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

    /// Iterates in order over the groups within the bound.
    pub fn iter_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a TrackedGroup)> + use<'a> {
        self.groups.range::<str, _>((from, Bound::Unbounded))
    }

    /// Returns an answer of this round about a partition, for `Backlog::extended_to`.
    pub fn end_of(&self, stream: StreamId) -> Option<Backlog> {
        self.ends.get(&stream).copied()
    }

    pub fn begin_round(&mut self) {
        self.ends = IdMap::default();
    }

    /// Applies the next part of a round.
    pub fn apply(&mut self, part: GroupPart, groups: &Groups, now: Now) {
        let Some(progress) = part.progress else {
            self.sums = Sums::default();
            if self.groups.remove(&part.name).is_some() {
                self.changed.insert(part.name);
            }
            return;
        };
        // The first part counts, so that the next round notices a change between two parts.
        if self.sums.basis.progress.is_none() {
            self.sums.basis.progress = Some(progress);
            self.sums.basis.metadata_version = part.metadata_version;
        }
        let group = self.groups.entry(part.name.clone()).or_default();
        if group.basis.progress.map(|it| it.rebalances) != Some(progress.rebalances) {
            group.rebalanced_at = now.ticks;
        }
        for commit in part.commits {
            let shows_end = |it: &Backlog| commit.is_queried && it.records_end > Some(it.start);
            if let Some(backlog) = commit.backlog.filter(shows_end) {
                self.ends.insert(commit.stream, backlog);
            }
            group.add(commit, part.is_simple, &mut self.sums, now);
        }
        if !part.is_last {
            return;
        }
        let mut sums = std::mem::take(&mut self.sums);
        let has_members = progress.members > 0;
        let status = (group.history).assess(sums.findings, sums.records(), has_members, now.ticks);
        let [lags, partial_lags] = [false, true]
            .map(|is_partial| sums.lags(is_partial, group.activity.as_ref(), now.wall));
        let slow_members = slow_members::find(&sums.trends, || groups.assigned_members(&part.name));
        if lags.iter().any(|lag| lag.measured_at == Some(now.wall)) || !slow_members.is_empty() {
            // If the group stops now, the next round must report that its lag grows.
            sums.findings.may_change_at(Some(now.ticks));
        }
        group.end_round(&mut sums, now.ticks);
        let activity = GroupActivity {
            name: part.name.clone(),
            kind: progress.kind,
            members: u32::try_from(progress.members).unwrap_or(u32::MAX),
            rebalances: progress.rebalances,
            status,
            notes: sums.notes(status, &lags, &group.history, now),
            lags,
            partial_lags,
            slow_members,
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

    #[cfg(any(test, feature = "testing"))]
    pub fn partition_count(&self) -> usize {
        self.groups.values().map(|it| it.partitions.len()).sum()
    }
}

impl TrackedGroup {
    /// Returns whether measuring the group would give the last result. `changes` must be complete.
    pub fn is_unchanged(
        &self,
        progress: GroupProgress,
        metadata_version: u64,
        changes: &Changes,
        now: Ticks,
    ) -> bool {
        let basis = &self.basis;
        basis.progress == Some(progress)
            && progress.offsets_version.is_some()
            && basis.metadata_version == metadata_version
            && basis.expires_at.is_none_or(|at| now < at)
            && !basis.streams.iter().any(|range| changes.lists_any(range))
    }

    /// Returns the version of the metadata with which the group was last measured.
    pub fn metadata_version(&self) -> u64 {
        self.basis.metadata_version
    }

    /// Returns the last round's answer, if it is complete and for this offset.
    pub fn backlog_at(&self, stream: StreamId, offset: Offset) -> Option<Backlog> {
        let partition = self.partitions.get(&stream)?;
        let is_same = partition.history.offset() == offset;
        partition.backlog.filter(|it| is_same && it.is_complete())
    }

    fn add(&mut self, commit: Commit, is_simple: bool, sums: &mut Sums, now: Now) {
        let partition = self.partitions.entry(commit.stream).or_default();
        partition.round = self.rounds;
        partition.backlog = match (commit.backlog, partition.backlog) {
            (Some(backlog), Some(earlier)) => Some(backlog.or_earlier(earlier)),
            (backlog, _) => backlog,
        };
        let findings = &mut sums.findings;
        let lag = partition.observe(&commit, is_simple, now.ticks, findings);
        if let Some(waited) = partition.history.stuck_for(now.ticks) {
            sums.stuck.add(StuckPartition {
                topic: commit.topic.clone(),
                partition: commit.partition,
                offset: commit.offset,
                waited,
            });
        }
        if !partition.backlog.is_some_and(|it| it.is_complete()) {
            findings.may_change_at(Some(now.ticks));
        }
        if let Some(backlog) = partition.backlog {
            let lost = (backlog.log_start.0 - commit.offset.0).max(0);
            sums.warnings.lost = sums.warnings.lost.saturating_add(lost.unsigned_abs());
            if backlog.held_by.is_some()
                && partition.history.has_waited(HELD_WAIT, now.ticks, findings)
            {
                sums.warnings.held_by = sums.warnings.held_by.or(backlog.held_by);
            }
        }
        let oldest = lag.oldest.filter(|_| lag.waiting > 0);
        if let Some((oldest, kept)) = oldest.zip(commit.retention_ms) {
            findings.may_change_at(sums.warnings.add_expiry(oldest, kept, now));
        }
        partition.add_trend(&commit, lag, self.rebalanced_at, sums, now.ticks);
        sums.add(commit, lag);
    }

    /// Forgets the partitions that were not in this round, and keeps the basis of its result.
    fn end_round(&mut self, sums: &mut Sums, now: Ticks) {
        if self.partitions.len() > sums.partitions {
            self.partitions.retain(|_, it| it.round == self.rounds);
            self.partitions.shrink_to_fit();
        }
        self.rounds += 1;
        sums.findings.may_change_at(self.history.changes_at(now));
        self.basis = std::mem::take(&mut sums.basis);
        self.basis.expires_at = sums.findings.changes_at;
    }
}

impl TrackedPartition {
    /// Returns the lag at a commit, and adds it to the history.
    fn observe(
        &mut self,
        commit: &Commit,
        is_simple: bool,
        now: Ticks,
        findings: &mut Findings,
    ) -> Lag {
        let earlier = (self.counted).advanced(self.history.offset(), commit.offset);
        let mut lag = self.backlog.and_then(|it| Lag::of(it, &commit.finished));
        let is_caught_up = lag.is_some_and(|lag| lag.records == 0);
        if let Some(lag) = &mut lag
            && is_simple
            && self.is_last_record(commit.offset)
        {
            lag.waiting = 0;
        }
        (self.history).observe(commit.offset, lag.map(|lag| lag.waiting), now, findings);
        if is_caught_up {
            self.history.note_caught_up();
        }
        self.counted = Lag::or_earlier(lag, earlier);
        self.counted
    }

    /// Adds the partition to those in which slow members are searched, if its group has several.
    fn add_trend(
        &mut self,
        commit: &Commit,
        lag: Lag,
        rebalanced_at: Ticks,
        sums: &mut Sums,
        now: Ticks,
    ) {
        let has_several = sums.basis.progress.is_some_and(|it| it.members > 1);
        // No member is to blame for an election or an open transaction.
        let is_free = !lag.is_partial && self.backlog.is_some_and(|it| it.held_by.is_none());
        if !has_several || !is_free || sums.partitions >= SLOW_MEMBER_PARTITIONS_MAX {
            return self.rounds.clear();
        }
        let trend = (self.rounds).observe(commit.offset.0, lag.records, rebalanced_at, now);
        sums.trends.extend(trend.map(|trend| PartitionTrend {
            topic: commit.topic.clone(),
            topic_id: commit.topic_id,
            partition: commit.partition,
            trend,
        }));
    }

    /// Returns whether `offset` is that of the partition's last record, which may have been there
    /// at the commit. Mimir and Loki commit the last record that they have read, not the next one.
    fn is_last_record(&self, offset: Offset) -> bool {
        let next = Some(Offset(offset.0.saturating_add(1)));
        let is_last =
            |it: Backlog| it.start == offset && it.records_end == next && it.held_by.is_none();
        self.backlog.is_some_and(is_last) && !self.history.was_caught_up_at(offset)
    }
}

impl Sums {
    fn add(&mut self, commit: Commit, lag: Lag) {
        let stream = commit.stream;
        match self.basis.streams.last_mut() {
            Some(last) if last.end().0 + 1 == stream.0 => *last = *last.start()..=stream,
            Some(_) | None => self.basis.streams.push(stream..=stream),
        }
        let sum = self.topics.entry(commit.topic).or_default();
        *sum = sum.plus(lag);
        self.partitions += 1;
    }

    fn notes(
        &self,
        status: GroupStatus,
        lags: &[TopicLag],
        history: &GroupHistory,
        now: Now,
    ) -> Vec<String> {
        let evidence = Evidence {
            lags,
            topics: self.topics.len(),
            has_history: history.is_complete(),
        };
        let mut notes = match status {
            GroupStatus::Ok => Vec::from_iter(evidence.unknown_note(now.wall)),
            GroupStatus::Stalled => self.stuck.notes(lags),
            GroupStatus::Rewound | GroupStatus::FallingBehind | GroupStatus::Stopped => Vec::new(),
        };
        if history.is_busy(now.ticks) {
            notes.extend(self.stuck.waiting_note());
        }
        notes.extend(self.warnings.sentences());
        notes
    }

    /// Returns the lag in all topics, or `None` if any is unknown.
    fn records(&self) -> Option<u64> {
        let mut lags = self.topics.values();
        lags.try_fold(0_u64, |sum, lag| {
            (!lag.is_partial).then(|| sum.saturating_add(lag.records))
        })
    }

    /// Returns the partial lags, or the others. `last` is the group's previous report.
    fn lags(&self, is_partial: bool, last: Option<&GroupActivity>, now: WallMs) -> Vec<TopicLag> {
        let lags = self.topics.iter();
        let lags = lags.filter(|(_, lag)| lag.is_partial == is_partial);
        let report = |(topic, lag): (&Arc<str>, &Lag)| {
            lag.report(topic, last.and_then(|it| it.lag_in(topic)), now)
        };
        lags.map(report).collect()
    }
}
