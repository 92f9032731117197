//! Retention by the size of the disk. Each shard reports its disk to shard 0, which plans a step
//! for each file system. The shards on it request the records of that step from their leaders,
//! which delete them in their confirmed retention.
//!
//! Producers can fill the rest of a small disk between two ticks, so this has a faster timer. It
//! runs only while the key is set, a follower needs space, or a topic is tiered: its moves must not
//! wait for a tick either when space is low.
//!
//! A leader that starts with the mark for the first time waits for the minimum age before it
//! deletes. Producers that fill the disk before a deletion wait for it, for as long as for dead
//! bytes.

use bytes::Bytes;

use crate::machine::Shard;
use crate::message::{DiskMessage, Message};
use crate::timers::Timer;
use thalweg_admin::disk_table::{DISK_MIN_MS, DISK_PERCENT};
use thalweg_base::{Metric, Reading, ShardId, Span, Ticks, is_planted};
use thalweg_cluster::{INTERNAL_TOPICS, Metadata};
use thalweg_log::{DiskMark, DiskPlan, DiskPlanner, DiskReport, DiskSurvey, RetentionTime};

const CHECK_INTERVAL: Span = Span::millis(500);
/// A steady load needs space only now and then. The status shows a deletion for this long, and the
/// log reports deletions no more often.
const REPORT_INTERVAL: Span = Span::seconds(60);

const HELD: &str = "A disk is above log.retention.disk.percent, and has no more records that may \
    go. Enlarge it, delete topics or other files, or lower log.retention.disk.min.ms.";
const UNREACHABLE: &str = "Other files and spared topics alone keep a disk above \
    log.retention.disk.percent, so records go only when it is nearly full. Enlarge it, delete \
    topics or other files, or raise the mark.";

static AGE: Metric = Metric::gauge(
    "thalweg_retention_disk_age_seconds",
    "The age of the records that fit below log.retention.disk.percent.",
);
static DELETED: Metric = Metric::counter(
    "thalweg_retention_disk_deleted_records_total",
    "Records that log.retention.disk.percent has deleted before their retention, on their leader.",
);

#[derive(Debug, Default)]
pub struct DiskRetention {
    is_timer_set: bool,
    survey: DiskSurvey,
    plan: DiskPlan,
    /// Used on shard 0.
    planner: DiskPlanner,
    /// When a plan has last deleted records.
    deleted_at: Option<Ticks>,
    /// The count of deleted records in the last warning, and its time.
    logged: (u64, Option<Ticks>),
}

impl Shard {
    /// Starts the timer if it is needed. Call when the metadata has changed.
    pub(crate) fn watch_disk(&mut self) {
        let limits = &self.replicas.partitions.disk_limits;
        let is_needed = (self.metadata.image()).is_some_and(Metadata::has_tiered_topics)
            || limits.has_requests()
            || limits.deleted_records > self.disk_retention.logged.0;
        let percent = self.disk_percent();
        self.replicas.journal.set_disk_mark(percent);
        if !self.disk_retention.is_timer_set && (is_needed || percent.is_some()) {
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
        // Producers that outrun this check wait for the deletion, instead of being refused.
        let plan = self.disk_retention.plan;
        let may_free = plan.is_freeing || !plan.is_held;
        (self.replicas.journal).expect_trims(percent.is_some() && may_free);
        let Some(clock) = self.replicas.retention.clock else {
            return;
        };
        let time = clock.read(self.turn.now);
        self.update_disk_limits();
        if let Some(percent) = percent {
            self.report_disk(time);
            self.plan_disk(percent, time);
            self.request_space(time);
        } else {
            *self.disk_retention = DiskRetention {
                is_timer_set: self.disk_retention.is_timer_set,
                logged: self.disk_retention.logged,
                ..DiskRetention::default()
            };
        }
        let must_move = self.replicas.journal.is_space_low()
            && (self.metadata.image()).is_some_and(Metadata::has_tiered_topics);
        if must_move || self.replicas.partitions.disk_limits.has_requests() {
            self.retain_for_space(time);
        }
        self.log_deleted_records();
    }

    pub(super) fn on_disk_message(&mut self, from: ShardId, message: DiskMessage) {
        let (state, now) = (&mut self.disk_retention, self.turn.now);
        match message {
            DiskMessage::Report(report) => state.planner.on_report(from, report, now.ticks),
            DiskMessage::Plan(plan) => {
                state.deleted_at = plan.is_deleting.then_some(now.ticks).or(state.deleted_at);
                state.plan = plan;
                plan.step
                    .into_iter()
                    .for_each(|it| state.survey.begin_step(it));
                if let Some(clock) = self.replicas.retention.clock.filter(|_| from != self.id) {
                    self.request_space(clock.read(now));
                }
            }
        }
    }

    /// Gives the partitions the present minimum age. Call before they delete.
    pub(super) fn update_disk_limits(&mut self) {
        if self.replicas.partitions.disk_limits.has_requests() {
            self.watch_disk();
        }
        let Some(image) = (self.metadata.image()).filter(|_| self.disk_retention.is_timer_set)
        else {
            return self.replicas.partitions.disk_limits.suspend();
        };
        let internal = INTERNAL_TOPICS.iter().filter_map(|name| image.topic(name));
        let internal = internal.flat_map(|it| it.stream_ranges()).collect();
        let (min_ms, now) = (self.disk_min_ms(), self.turn.now.ticks);
        let (partitions, journal) = (&mut self.replicas.partitions, &mut self.replicas.journal);
        partitions.disk_limits.internal = internal;
        partitions.set_disk_minimum_age(journal, min_ms, now);
    }

    fn report_disk(&mut self, time: RetentionTime) {
        // A new journal in a cluster does not sort until the tick after its node has registered.
        // Its report would count the space that sorting frees as used, and all replicas would lose
        // records to make that space.
        if !self.replicas.journal.has_format_of_sorting() {
            self.survey_for_sorting();
        }
        let duplicates = self.duplicate_bytes();
        let (journal, survey) = (&mut self.replicas.journal, &mut self.disk_retention.survey);
        survey.advance(&self.replicas.partitions, journal, time);
        let report = DiskReport::of(journal, survey, duplicates, time.ticks);
        journal.survey();
        if let Some(report) = report {
            self.send_disk_message(ShardId::ZERO, DiskMessage::Report(report));
        }
    }

    fn send_disk_message(&mut self, to: ShardId, message: DiskMessage) {
        match to == self.id {
            true => self.on_disk_message(to, message),
            false => self.turn.send(to, Message::Disk(Box::new(message))),
        }
    }

    /// Tells the shards the state of the node's disks, and their next steps, if this is shard 0.
    fn plan_disk(&mut self, percent: u64, time: RetentionTime) {
        if self.id != ShardId::ZERO {
            return;
        }
        let min_ms = self.disk_min_ms();
        let (mark, now) = (DiskMark { percent, min_ms }, (time.at, time.ticks));
        let planner = &mut self.disk_retention.planner;
        let plans = planner.plan(&self.config.file_systems, mark, now);
        if plans[0].is_deleting && !self.has_deleted_recently() {
            thalweg_base::warn!(
                "a disk has reached log.retention.disk.percent, so the oldest records of its \
                 partitions are deleted before their retention ends"
            );
        }
        for (shard, plan) in (0..).zip(plans) {
            self.send_disk_message(ShardId(shard), DiskMessage::Plan(plan));
        }
    }

    /// Asks the leaders for the next records of the step in progress.
    fn request_space(&mut self, time: RetentionTime) {
        let (partitions, journal) = (&mut self.replicas.partitions, &self.replicas.journal);
        let starts = (self.disk_retention.survey).next_requests(partitions, journal, time);
        if let Some(cluster) = &mut self.cluster {
            cluster.replicator.request_space(partitions, &starts);
        }
        for (stream, start) in starts {
            partitions.request_space(stream, start);
        }
    }

    fn log_deleted_records(&mut self) {
        let deleted = self.replicas.partitions.disk_limits.deleted_records;
        let ((logged, at), now) = (self.disk_retention.logged, self.turn.now.ticks);
        if deleted > logged && at.is_none_or(|at| now.since(at) >= REPORT_INTERVAL) {
            self.disk_retention.logged = (deleted, Some(now));
            thalweg_base::warn!(
                records = deleted - logged,
                "records were deleted before their retention had ended, because a replica's disk \
                 is above log.retention.disk.percent"
            );
        }
    }

    fn has_deleted_recently(&self) -> bool {
        let (state, now) = (&self.disk_retention, self.turn.now.ticks);
        (state.deleted_at).is_some_and(|at| now.since(at) < REPORT_INTERVAL)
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

    /// Returns the bytes that each of the node's disks could free now, if the key is set.
    pub(crate) fn deletable_bytes(&self) -> Option<u64> {
        self.disk_retention.plan.deletable_bytes
    }

    /// Returns why a disk stays above its mark, if one does.
    pub(crate) fn disk_hold(&self) -> Option<String> {
        let plan = self.disk_retention.plan;
        let unreachable = plan.is_unreachable.then_some(UNREACHABLE);
        (unreachable.or(plan.is_held.then_some(HELD))).map(str::to_owned)
    }

    /// Returns the tagged field `DISK_RETENTION`, if the key is set.
    pub(crate) fn describe_disk_retention(&self) -> Option<Bytes> {
        let json = serde_json::json!({
            "percent": self.disk_percent()?,
            "age_ms": self.disk_retention.plan.age_ms,
            "is_deleting": self.has_deleted_recently(),
        });
        Some(json.to_string().into())
    }

    pub(crate) fn disk_retention_readings(&self, out: &mut Vec<Reading>) {
        let deleted = self.replicas.partitions.disk_limits.deleted_records;
        out.push(Reading::whole(&DELETED, deleted));
        let age_ms = (self.disk_retention.plan.age_ms).filter(|_| self.id == ShardId::ZERO);
        out.extend(age_ms.map(|it| Reading::seconds(&AGE, Span::millis(it.unsigned_abs()))));
    }
}
