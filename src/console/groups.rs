//! The metrics of the groups that this node coordinates.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_base::activity::GroupActivity;
use thalweg_base::limits::{GROUP_LABEL_BYTES_MAX, GROUP_SERIES_MAX, LAG_SERIES_MAX};
use thalweg_base::{Metric, ShardId, WallMs};

use super::labels::Labels;
use super::status_notes::status_of;
use super::text::add_samples;

static MEMBERS: Metric =
    Metric::gauge("thalweg_group_members", "Members of the group.").by(&["group"]);
static REBALANCES: Metric = Metric::counter(
    "thalweg_group_rebalances_total",
    "Rebalances of the group while this node has been its coordinator.",
)
.by(&["group"]);
static STATUS: Metric = Metric::gauge(
    "thalweg_group_status",
    "1 for the group's status: ok, unknown, rewound, falling_behind, stopped or stalled.",
)
.by(&["group", "status"]);
static LAG_RECORDS: Metric = Metric::gauge(
    "thalweg_group_lag_records",
    "Offsets that the group has not committed, summed over the topic's partitions.",
)
.by(&["group", "topic"]);
static LAG_SECONDS: Metric = Metric::gauge(
    "thalweg_group_lag_seconds",
    "Age of the oldest record that the group has not committed, or 0 if there is none. A \
     partition's last record is left out if a consumer outside any group has committed its offset.",
)
.by(&["group", "topic"]);

/// The groups of this node.
#[derive(Debug)]
pub(super) struct Groups {
    /// The report that is shown for each group, and its rebalances since it got its series.
    groups: BTreeMap<Arc<str>, (Arc<GroupActivity>, u64)>,
    /// The last report of each group from each shard. When a share group replaces another kind of
    /// group, or the reverse, two shards report the name for a moment, in any order.
    reports: BTreeMap<Arc<str>, BTreeMap<ShardId, Arc<GroupActivity>>>,
    labels: Labels<Arc<str>>,
    /// The pairs of group and topic whose lag has series of its own.
    lag_labels: Labels<(Arc<str>, Arc<str>)>,
    /// The rebalances of groups while they had no series of their own.
    overflow_rebalances: u64,
}

impl Default for Groups {
    fn default() -> Self {
        Self {
            groups: BTreeMap::new(),
            reports: BTreeMap::new(),
            labels: Labels::new(GROUP_SERIES_MAX),
            lag_labels: Labels::new(LAG_SERIES_MAX),
            overflow_rebalances: 0,
        }
    }
}

impl Groups {
    pub fn update(&mut self, shard: ShardId, report: GroupActivity, now: WallMs) {
        let report = Arc::new(report);
        let reports = self.reports.entry(report.name.clone()).or_default();
        reports.insert(shard, report.clone());
        self.show(report, now);
    }

    pub fn remove(&mut self, shard: ShardId, name: &Arc<str>, now: WallMs) {
        let mut reports = self.reports.remove(name).unwrap_or_default();
        reports.remove(&shard);
        match reports.values().next() {
            Some(other) => {
                self.show(other.clone(), now);
                self.reports.insert(name.clone(), reports);
            }
            None => self.hide(name),
        }
    }

    pub fn get(&self, name: &str) -> Option<&GroupActivity> {
        self.groups.get(name).map(|(report, _)| &**report)
    }

    fn show(&mut self, report: Arc<GroupActivity>, now: WallMs) {
        let name = report.name.clone();
        let last = self.groups.remove(&name);
        // A group that is reported again has changed. A first report may follow a restart.
        let active_at = (last.is_some() || report.members > 0).then_some(now);
        let (mut rebalances, mut added) = (0, report.rebalances);
        if let Some((last, counted)) = last {
            (rebalances, added) = (counted, added.checked_sub(last.rebalances).unwrap_or(added));
            for (lag, _) in last.all_lags() {
                if report.lag_in(&lag.topic).is_none() {
                    self.lag_labels.remove(&(name.clone(), lag.topic.clone()));
                }
            }
        }
        if name.len() <= GROUP_LABEL_BYTES_MAX {
            self.admit(&report, active_at);
        }
        if self.labels.contains(&name) {
            rebalances += added;
        } else {
            self.overflow_rebalances += added;
        }
        self.groups.insert(name, (report, rebalances));
    }

    /// Gives a group and its lags series of their own, as far as any are available.
    fn admit(&mut self, report: &GroupActivity, active_at: Option<WallMs>) {
        let evicted = self.labels.admit(&report.name, active_at);
        if let Some((_, rebalances)) = evicted.and_then(|name| self.groups.get_mut(&name)) {
            *rebalances = 0;
        }
        for (lag, _) in report.all_lags() {
            let pair = (report.name.clone(), lag.topic.clone());
            self.lag_labels.admit(&pair, active_at);
        }
    }

    fn hide(&mut self, name: &Arc<str>) {
        self.labels.remove(name);
        let removed = self.groups.remove(name);
        for (lag, _) in removed.iter().flat_map(|(group, _)| group.all_lags()) {
            self.lag_labels.remove(&(name.clone(), lag.topic.clone()));
        }
    }

    pub fn render(&self, now: WallMs, out: &mut String) {
        self.render_groups(out);
        self.render_lags(now, out);
    }

    /// Renders members, rebalances and status. The overflow has the number of groups by status.
    fn render_groups(&self, out: &mut String) {
        let (mut rows, mut statuses) = (Vec::new(), Vec::new());
        let (mut overflow_members, mut overflow) = (0, BTreeMap::new());
        for (name, (group, rebalances)) in &self.groups {
            if self.labels.contains(name) {
                statuses.push(([Some(&**name), Some(status_of(group))], 1));
                rows.push(([Some(&**name)], (u64::from(group.members), *rebalances)));
            } else {
                overflow_members += u64::from(group.members);
                *overflow.entry(status_of(group)).or_insert(0_u64) += 1;
            }
        }
        if !overflow.is_empty() || self.overflow_rebalances > 0 {
            let counts = (overflow_members, self.overflow_rebalances);
            rows.push(([None], counts));
        }
        for (status, count) in overflow {
            statuses.push(([None, Some(status)], count));
        }
        add_samples(out, &MEMBERS, &rows, |(members, _)| Some(*members));
        add_samples(out, &REBALANCES, &rows, |(_, rebalances)| Some(*rebalances));
        add_samples(out, &STATUS, &statuses, |count| Some(*count));
    }

    /// Renders the lags. The overflow has the largest lag in seconds, so that alerts still fire.
    /// For the same reason a partial lag has its seconds, although it has no sum of records.
    fn render_lags(&self, now: WallMs, out: &mut String) {
        let mut rows = Vec::new();
        let mut overflow = None;
        for (name, (group, _)) in &self.groups {
            for (lag, is_partial) in group.all_lags() {
                let seconds = lag_seconds(lag.records, lag.oldest, lag.measured_at.unwrap_or(now));
                let seconds = seconds.filter(|it| !is_partial || *it > 0.0);
                let records = (!is_partial).then_some(lag.records);
                if self.lag_labels.contains(&(name.clone(), lag.topic.clone())) {
                    let labels = [Some(&**name), Some(&*lag.topic)];
                    rows.push((labels, (records, seconds)));
                } else {
                    let (sum, largest) = overflow.unwrap_or((None, None));
                    let sum = records.into_iter().chain(sum).reduce(u64::saturating_add);
                    let largest = seconds.into_iter().chain(largest).reduce(f64::max);
                    overflow = Some((sum, largest));
                }
            }
        }
        rows.extend(overflow.map(|lag| ([None, None], lag)));
        add_samples(out, &LAG_RECORDS, &rows, |(records, _)| *records);
        add_samples(out, &LAG_SECONDS, &rows, |(_, seconds)| *seconds);
    }
}

/// Returns the age of the oldest uncommitted record, if it is known. A producer's clock may be
/// ahead of the broker's, which gives 0.
pub(super) fn lag_seconds(records: u64, oldest: Option<WallMs>, now: WallMs) -> Option<f64> {
    match oldest {
        Some(oldest) => Some(now.0.saturating_sub(oldest.0).max(0) as f64 / 1e3),
        None => (records == 0).then_some(0.0),
    }
}
