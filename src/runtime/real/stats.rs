//! Per-shard statistics: turn durations, lifecycle phase, and the metrics that the shard publishes.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use super::core::find_by_shard;
use super::liveness::Liveness;
use super::send_stats::SendStats;
use crate::durations::StageDurations;
use thalweg_base::activity::Activity;
use thalweg_base::limits::{ACTIVITY_QUEUE_MAX, READINGS_WAIT, SUMMARY_BYTES_MAX};
use thalweg_base::reading::BUCKET_BOUNDS;
use thalweg_base::{Metric, Reading, ShardId, Span, SpanHistogram, Ticks};

static TURNS: Metric = Metric::histogram(
    "thalweg_turn_seconds",
    "How long the turns of the shard's core took, receives and sends included: nothing else of \
     the shard is served meanwhile.",
);
static LONGEST: Metric = Metric::gauge(
    "thalweg_longest_stall_seconds",
    "The longest turn of the shard's core since the start of the process.",
);
static EVENTS: Metric = Metric::counter(
    "thalweg_events_total",
    "Events that the shard's turns have handled.",
);
static BUNDLES: Metric = Metric::counter(
    "thalweg_mesh_bundles_total",
    "Bundles of messages to other cores, counted at the first shard of the core that sent them.",
);

/// A shard's lifecycle phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardPhase {
    /// Starting, with the percentage of recovery that is done.
    Boots(u64),
    Serves,
    Stops,
}

const BOOTS: u8 = 0;
const SERVES: u8 = 1;
const STOPS: u8 = 2;

/// Counters of one shard, written by its core and read by any thread.
#[derive(Debug, Default)]
pub struct TurnStats {
    turns: [AtomicU64; BUCKET_BOUNDS.len() + 1],
    events: AtomicU64,
    bundles: AtomicU64,
    busy_ns: AtomicU64,
    longest_ns: AtomicU64,
    sends: Arc<SendStats>,
    booted_percent: AtomicU64,
    phase: AtomicU8,
    /// When `readings` was last published, or zero.
    read_at: AtomicU64,
    readings: Mutex<Vec<Reading>>,
    /// The last published durations, until a reader takes them.
    durations: Mutex<Option<StageDurations>>,
    /// The shard's reports that no reader has taken yet.
    activity: Mutex<Vec<Activity>>,
}

impl TurnStats {
    pub(super) fn note_events(&self, count: u64) {
        add(&self.events, count);
    }

    pub(super) fn note_bundles(&self, count: u64) {
        add(&self.bundles, count);
    }

    pub(super) fn bundles(&self) -> u64 {
        self.bundles.load(Ordering::Relaxed)
    }

    pub(super) fn note_turn(&self, took: Span) {
        add(&self.turns[SpanHistogram::class_of(took)], 1);
        add(&self.busy_ns, took.0);
        if took > self.longest() {
            self.longest_ns.store(took.0, Ordering::Relaxed);
        }
    }

    /// Returns the longest turn so far.
    pub(super) fn longest(&self) -> Span {
        Span(self.longest_ns.load(Ordering::Relaxed))
    }

    /// Returns the startup progress in percent.
    pub fn booted_percent(&self) -> u64 {
        self.booted_percent.load(Ordering::Relaxed)
    }

    pub fn phase(&self) -> ShardPhase {
        match self.phase.load(Ordering::Relaxed) {
            BOOTS => ShardPhase::Boots(self.booted_percent()),
            SERVES => ShardPhase::Serves,
            _ => ShardPhase::Stops,
        }
    }

    fn serves(&self) {
        self.phase.store(SERVES, Ordering::Relaxed);
    }

    pub(super) fn stops(&self) {
        self.phase.store(STOPS, Ordering::Relaxed);
    }

    /// Returns the earliest time to publish metrics again.
    pub(super) fn due_at(&self) -> Ticks {
        match self.read_at.load(Ordering::Relaxed) {
            0 => Ticks(0),
            read_at => Ticks(read_at) + READINGS_WAIT,
        }
    }

    /// Stores the shard's current metrics for other threads to read.
    pub(super) fn publish(&self, now: Ticks, readings: Vec<Reading>) {
        self.read_at.store(now.0.max(1), Ordering::Relaxed);
        // Ignore poisoning, since readers only clone.
        let mut slot = self.readings.lock().unwrap_or_else(|e| e.into_inner());
        *slot = readings;
    }

    pub(super) fn publish_durations(&self, durations: Option<StageDurations>) {
        *self.durations.lock().unwrap_or_else(|e| e.into_inner()) = durations;
    }

    /// Returns the shard's durations since its start, if it has published them since the last call.
    pub fn take_durations(&self) -> Option<StageDurations> {
        let mut slot = self.durations.lock().unwrap_or_else(|e| e.into_inner());
        slot.take()
    }

    /// Lets `report` append to the queue of reports, and returns its result: whether more remain.
    /// While the queue is full or its reader holds it, the reports stay with the shard, so none is
    /// lost and the core does not wait.
    pub(super) fn queue_activity(
        &self,
        now: Ticks,
        report: impl FnOnce(&mut Vec<Activity>) -> bool,
    ) -> bool {
        let queue = self.activity.try_lock().ok();
        let Some(mut queue) = queue.filter(|it| it.len() < ACTIVITY_QUEUE_MAX) else {
            return true;
        };
        queue.push(Activity::Clock(now));
        let has_more = report(&mut queue);
        queue.pop_if(|last| matches!(last, Activity::Clock(_)));
        has_more
    }

    /// Returns the reports that the shard has queued since the last call, oldest first.
    pub fn take_activity(&self) -> Vec<Activity> {
        std::mem::take(&mut self.activity.lock().unwrap_or_else(|e| e.into_inner()))
    }

    /// Returns the driver's counters and the shard's metrics, which lag by at most `READINGS_WAIT`.
    pub fn readings(&self) -> Vec<Reading> {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let turns = SpanHistogram {
            counts: self.turns.each_ref().map(load),
            sum_ns: load(&self.busy_ns),
        };
        let mut all = vec![
            Reading::spread(&TURNS, turns),
            Reading::seconds(&LONGEST, self.longest()),
            Reading::whole(&EVENTS, load(&self.events)),
            Reading::whole(&BUNDLES, self.bundles()),
        ];
        all.extend(self.sends.readings());
        let published = self.readings.lock().unwrap_or_else(|e| e.into_inner());
        all.extend(published.iter().cloned());
        all
    }
}

/// Adds to a single-writer counter, avoiding an atomic read-modify-write on the hot path.
fn add(counter: &AtomicU64, more: u64) {
    counter.store(counter.load(Ordering::Relaxed) + more, Ordering::Relaxed);
}

/// The node's newest summary, until the first shard takes it.
#[derive(Default)]
struct SummarySlot {
    newest: Option<Arc<[u8]>>,
    /// Wakes the first shard's core. `None` until the cores are set up.
    notify: Option<Box<dyn Fn() + Send>>,
}

impl fmt::Debug for SummarySlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SummarySlot").finish_non_exhaustive()
    }
}

/// The statistics of all shards of a process.
#[derive(Debug, Default)]
pub struct Stats {
    shards: Vec<(ShardId, TurnStats)>,
    /// Whether shards should publish their metrics.
    is_read: AtomicBool,
    /// Number of shards that have started serving.
    serving: Mutex<usize>,
    one_more_serves: Condvar,
    /// Number of shards that listen. In a cluster they do so before they serve.
    listening: Mutex<usize>,
    one_more_listens: Condvar,
    summary: Mutex<SummarySlot>,
    liveness: Mutex<Liveness>,
}

impl Stats {
    pub fn new(shards: impl IntoIterator<Item = ShardId>) -> Self {
        let shards = shards.into_iter();
        Self {
            shards: shards.map(|shard| (shard, TurnStats::default())).collect(),
            ..Self::default()
        }
    }

    /// Returns the time by the clock of `Activity::Clock`.
    pub fn now() -> Ticks {
        crate::system::ticks()
    }

    /// Enables the publishing of shard metrics.
    pub fn will_be_read(&self) {
        self.is_read.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_read(&self) -> bool {
        self.is_read.load(Ordering::Relaxed)
    }

    /// Sends this node's summary to the other nodes, which report it as `Activity::Summary`. It
    /// replaces one that the first shard has not taken yet. Delivery is not guaranteed, and a
    /// summary above `SUMMARY_BYTES_MAX` (64 KiB) is dropped.
    pub fn share_summary(&self, summary: Arc<[u8]>) {
        if summary.len() > SUMMARY_BYTES_MAX.as_usize() {
            return;
        }
        let mut slot = self.summary_slot();
        if slot.newest.replace(summary).is_none()
            && let Some(notify) = &slot.notify
        {
            notify();
        }
    }

    /// Sets what is called when there is a summary to take.
    pub(super) fn on_summary(&self, notify: impl Fn() + Send + 'static) {
        let mut slot = self.summary_slot();
        if slot.newest.is_some() {
            notify();
        }
        slot.notify = Some(Box::new(notify));
    }

    pub(super) fn take_summary(&self) -> Option<Arc<[u8]>> {
        self.summary_slot().newest.take()
    }

    fn summary_slot(&self) -> MutexGuard<'_, SummarySlot> {
        self.summary.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Records that the event loops run, and sets what wakes all of them.
    pub(super) fn on_running(&self, wake: impl Fn() + Send + 'static) {
        let mut liveness = self.liveness.lock().unwrap_or_else(|e| e.into_inner());
        liveness.start(self.shards.len(), Box::new(wake));
    }

    /// Returns the shards whose core has not run its event loop for ten seconds or more, each with
    /// that time. It counts from the first call that found no new turn, so call this regularly. A
    /// shard that is stopping is left out, because its core may have exited.
    pub fn stalled(&self) -> Vec<(ShardId, Span)> {
        let mut liveness = self.liveness.lock().unwrap_or_else(|e| e.into_inner());
        let now = Self::now();
        let stalled = self.all().enumerate().filter_map(|(index, (id, stats))| {
            let turns = stats.turns.iter().map(|it| it.load(Ordering::Relaxed));
            let span = liveness.check(index, turns.sum(), now)?;
            (stats.phase() != ShardPhase::Stops).then_some((id, span))
        });
        stalled.collect()
    }

    /// Returns all shards with their counters.
    pub fn all(&self) -> impl Iterator<Item = (ShardId, &TurnStats)> {
        self.shards.iter().map(|(id, stats)| (*id, stats))
    }

    pub(super) fn set_boot_progress(&self, shard: ShardId, done: u32, all: u32) {
        let percent = u64::from(done) * 100 / u64::from(all.max(1));
        if let Some(stats) = self.of(shard) {
            stats.booted_percent.store(percent, Ordering::Relaxed);
        }
    }

    /// Records that a shard started serving or is stopping.
    pub(super) fn update_phase(&self, shard: ShardId, serves: bool, stops: bool) {
        if serves {
            self.serves(shard);
        }
        if stops && let Some(stats) = self.of(shard) {
            stats.stops();
        }
    }

    fn serves(&self, shard: ShardId) {
        let Some(stats) = self.of(shard) else {
            return;
        };
        stats.serves();
        *self.serving.lock().expect("no holder panics") += 1;
        self.one_more_serves.notify_all();
    }

    pub(super) fn note_listening(&self) {
        *self.listening.lock().expect("no holder panics") += 1;
        self.one_more_listens.notify_all();
    }

    /// Waits until all shards accept connections.
    pub fn await_listening(&self) {
        let listening = self.listening.lock().expect("no holder panics");
        let is_pending = |listening: &mut usize| *listening < self.shards.len();
        drop(self.one_more_listens.wait_while(listening, is_pending));
    }

    /// Waits until all shards serve clients. Returns false on timeout.
    pub fn await_serving(&self, timeout: Duration) -> bool {
        let serving = self.serving.lock().expect("no holder panics");
        let is_pending = |serving: &mut usize| *serving < self.shards.len();
        let condition = &self.one_more_serves;
        let waited = condition.wait_timeout_while(serving, timeout, is_pending);
        !waited.expect("no holder panics").1.timed_out()
    }

    /// Returns the counters of a shard's sends; new ones if the shard is not listed.
    pub(super) fn sends_of(&self, shard: ShardId) -> Arc<SendStats> {
        self.of(shard)
            .map(|it| it.sends.clone())
            .unwrap_or_default()
    }

    #[inline]
    pub fn of(&self, shard: ShardId) -> Option<&TurnStats> {
        find_by_shard(&self.shards, shard)
    }
}
