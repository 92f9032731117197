//! Retention by the size of the disk. Each shard reports its disk to shard 0, which stores the
//! node's cutoff in the metadata. Leaders apply the cutoffs in their confirmed retention.
//!
//! Producers can fill the rest of a small disk between two ticks, so this has a faster timer. It
//! runs only while the key is set, a node has a cutoff, or a topic is tiered: its moves must not
//! wait for a tick either when space is low.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::machine::Shard;
use crate::message::{DiskMessage, Message};
use crate::timers::Timer;
use thalweg_admin::disk_table::{DISK_MIN_MS, DISK_PERCENT};
use thalweg_base::{Metric, Reading, ShardId, Span, Ticks, WallMs, is_planted};
use thalweg_cluster::{Command, INTERNAL_TOPICS, Metadata};
use thalweg_log::{AgeSurvey, DiskPlan, DiskPlanner, DiskReport};

const CHECK_INTERVAL: Span = Span::millis(500);
/// A cutoff stays for this long after it was needed, so that a steady load does not withdraw it
/// after each deletion. It must go in the end, since it also applies to later, older records.
const CUTOFF_KEPT: Span = Span::seconds(60);

const HELD: &str = "A disk is above log.retention.disk.percent, and has no more records that may \
    go. Enlarge it, delete topics or other files, or lower log.retention.disk.min.ms.";
const OLDER_NODES: &str = "A disk is above log.retention.disk.percent, which deletes nothing \
    until all nodes are upgraded.";

static AGE: Metric = Metric::gauge(
    "thalweg_retention_disk_age_seconds",
    "The age of the records that fit below log.retention.disk.percent.",
);

#[derive(Debug, Default)]
pub struct DiskRetention {
    is_timer_set: bool,
    survey: AgeSurvey,
    plan: DiskPlan,
    /// The last report of each shard, on shard 0.
    reports: BTreeMap<ShardId, DiskReport>,
    planner: DiskPlanner,
    /// When a plan has last had a cutoff, on shard 0.
    needed_at: Option<Ticks>,
}

impl Shard {
    /// Starts the timer if it is needed. Call when the metadata has changed.
    pub(crate) fn watch_disk(&mut self) {
        let is_needed = |it: &Metadata| !it.disk_cutoffs().is_empty() || it.has_tiered_topics();
        let is_needed = self.metadata.image().is_some_and(is_needed);
        if !self.disk_retention.is_timer_set && (is_needed || self.disk_percent().is_some()) {
            self.disk_retention.is_timer_set = true;
            (self.turn.timers).set(self.turn.now.ticks + CHECK_INTERVAL, Timer::Disk);
        }
    }

    pub(super) fn check_disk(&mut self) {
        self.disk_retention.is_timer_set = false;
        if self.lifecycle.stopping.is_some() || self.replicas.has_failed() {
            return;
        }
        self.watch_disk();
        let percent = self.disk_percent();
        self.replicas.journal.set_disk_mark(percent);
        // Producers that outrun this check wait for the deletion, instead of being refused.
        let is_making_space = percent.is_some() && self.disk_hold().is_none();
        self.replicas.journal.expect_trims(is_making_space);
        let Some(clock) = self.replicas.retention.clock else {
            return;
        };
        let time = clock.read(self.turn.now);
        self.update_disk_limits();
        let must_move = self.replicas.journal.is_space_low()
            && (self.metadata.image()).is_some_and(Metadata::has_tiered_topics);
        if must_move || !self.replicas.partitions.disk_limits.cutoffs.is_empty() {
            self.retain_for_space(time);
        }
        if percent.is_some() {
            self.report_disk(time.at);
        } else {
            *self.disk_retention = DiskRetention {
                is_timer_set: self.disk_retention.is_timer_set,
                ..DiskRetention::default()
            };
        }
        if self.id == ShardId::ZERO {
            self.plan_disk(time.at);
        }
    }

    pub(super) fn on_disk_message(&mut self, from: ShardId, message: DiskMessage) {
        match message {
            DiskMessage::Report(report) => _ = self.disk_retention.reports.insert(from, report),
            DiskMessage::Plan(plan) => self.disk_retention.plan = plan,
        }
    }

    /// Gives the partitions the present cutoffs and the minimum age. Call before they delete.
    pub(super) fn update_disk_limits(&mut self) {
        self.replicas.partitions.disk_limits.cutoffs.clear();
        let Some(image) = (self.metadata.image()).filter(|_| self.disk_retention.is_timer_set)
        else {
            return;
        };
        let (min_ms, journal) = (self.disk_min_ms(), &self.replicas.journal);
        let limits = &mut self.replicas.partitions.disk_limits;
        let min_age = Span::millis(min_ms.unsigned_abs());
        let internal = INTERNAL_TOPICS.iter().filter_map(|name| image.topic(name));
        limits.cutoffs = image.led_disk_cutoffs(self.config.node);
        limits.min_ms = min_ms;
        limits.first_young_segment = journal.segment_open_before(min_age, self.turn.now.ticks);
        limits.internal = internal.flat_map(|it| it.stream_ranges()).collect();
    }

    fn report_disk(&mut self, now: WallMs) {
        let (journal, survey) = (&mut self.replicas.journal, &mut self.disk_retention.survey);
        survey.advance(&self.replicas.partitions, journal, now);
        let report = journal
            .space_report(self.turn.now.ticks)
            .zip(survey.finished.clone());
        journal.survey();
        let Some((space, ages)) = report else {
            return;
        };
        let report = DiskReport::new(self.config.device_of(self.id), space, ages);
        match self.id {
            ShardId::ZERO => self.on_disk_message(self.id, DiskMessage::Report(report)),
            _ => (self.turn).send(
                ShardId::ZERO,
                Message::Disk(Box::new(DiskMessage::Report(report))),
            ),
        }
    }

    /// Stores or withdraws this node's cutoff. Runs on shard 0.
    fn plan_disk(&mut self, now: WallMs) {
        let settings = self.disk_percent().map(|it| (it, self.disk_min_ms()));
        let (state, ticks, node) = (
            &mut self.disk_retention,
            self.turn.now.ticks,
            self.config.node,
        );
        // Without all reports, the other shards' dead bytes would count as used.
        let settings = settings.filter(|_| state.reports.len() == self.config.shards.len());
        let plan = settings.map(|it| state.planner.plan(state.reports.values(), it, now));
        let plan = plan.unwrap_or_default();
        if std::mem::replace(&mut state.plan, plan) != plan {
            (self.turn).broadcast(|| Message::Disk(Box::new(DiskMessage::Plan(plan))));
        }
        let Some(image) = self.metadata.image().filter(|it| it.accepts_disk_cutoffs()) else {
            return;
        };
        let stored = image.disk_cutoffs().get(&node).copied();
        let is_kept = state
            .needed_at
            .is_some_and(|at| ticks.since(at) < CUTOFF_KEPT);
        state.needed_at = plan.cutoff.map(|_| ticks).or(state.needed_at);
        if let Some(cutoff) = plan.cutoff.filter(|_| !is_kept) {
            thalweg_base::info!(
                "a disk has reached log.retention.disk.percent: records older than {} s are \
                 deleted, or moved if their topic is tiered",
                now.0.saturating_sub(cutoff.0) / 1_000
            );
        }
        let cutoff = plan.cutoff.or(stored.filter(|_| is_kept));
        if cutoff != stored {
            self.propose_detached([Command::SetDiskCutoff { node, cutoff }]);
        }
    }

    /// Returns `log.retention.disk.percent`, unless it is off.
    pub(crate) fn disk_percent(&self) -> Option<u64> {
        let percent = self
            .metadata
            .broker_config(&self.config)
            .number(DISK_PERCENT);
        percent.filter(|it| *it > 0).map(i64::unsigned_abs)
    }

    fn disk_min_ms(&self) -> i64 {
        let configured = self
            .metadata
            .broker_config(&self.config)
            .number(DISK_MIN_MS);
        match is_planted("no minimum age") {
            true => 0,
            false => configured.expect("the key has a default"),
        }
    }

    /// Returns why a disk stays above its mark, if one does.
    pub(crate) fn disk_hold(&self) -> Option<String> {
        let plan = self.disk_retention.plan;
        let is_accepted = (self.metadata.image()).is_some_and(|it| it.accepts_disk_cutoffs());
        match plan.cutoff {
            Some(_) if !is_accepted => Some(OLDER_NODES.to_owned()),
            _ => plan.is_held.then(|| HELD.to_owned()),
        }
    }

    /// Returns the tagged field `DISK_RETENTION`, if the key is set.
    pub(crate) fn describe_disk_retention(&self) -> Option<Bytes> {
        let cutoffs = self.metadata.image()?.disk_cutoffs();
        let json = serde_json::json!({
            "percent": self.disk_percent()?,
            "age_ms": self.disk_retention.plan.age_ms,
            "is_deleting": cutoffs.contains_key(&self.config.node),
        });
        Some(json.to_string().into())
    }

    pub(crate) fn disk_age_reading(&self) -> Option<Reading> {
        let age_ms = (self.disk_retention.plan.age_ms).filter(|_| self.id == ShardId::ZERO)?;
        Some(Reading::seconds(&AGE, Span::millis(age_ms.unsigned_abs())))
    }
}
