//! The phases, counters and latency histograms of a run.

mod tally;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use super::burst::{Arrivals, Bursts};
use super::latencies::Latencies;
use thalweg_client::lock;

pub use tally::Tally;

/// When a record was due at its producer, and when its consumer received it.
#[derive(Clone, Copy, Debug)]
pub struct RecordTimes {
    pub due: Instant,
    pub received: Instant,
}

/// The phase of a run: warm-up, an optional baseline without consumers, measurement, and stop.
/// Workers check it on each response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    WarmUp,
    /// Producers pause until all queues are empty, so that no backlog of the warm-up is measured.
    Drain,
    Before,
    Measure,
    Stop,
}

/// The state shared by all threads of a run.
pub struct Shared {
    started: Instant,
    phase: AtomicU8,
    /// When the run stopped, in nanoseconds since it began.
    stopped_ns: AtomicU64,
    /// Whether all producers have received their last response.
    is_settled: AtomicBool,
    /// The number of `Busy` guards.
    busy: AtomicU64,
    interrupted_at: OnceLock<Instant>,
    /// The measured bursts, and when the first is due.
    bursts: OnceLock<(Bursts, u64)>,
    pub produced: Meter,
    pub consumed: Meter,
}

/// A guard that a producer thread holds until the requests of its warm-up have their responses.
pub struct Busy<'a>(&'a AtomicU64);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Release);
    }
}

/// Totals since the run began, for the progress line and for throughput over time.
#[derive(Default)]
pub struct Meter {
    records: AtomicU64,
    bytes: AtomicU64,
    /// Those of the produced records whose transaction was aborted.
    aborted: AtomicU64,
    recent: Mutex<Option<Latencies>>,
    pub samples_records: bool,
    sampled: Mutex<Vec<RecordTimes>>,
}

/// The produce or consume statistics of a run's measurement phase.
#[derive(Clone, Debug)]
pub struct Side {
    pub records: u64,
    /// The size of the batches on the wire, including headers.
    pub bytes: u64,
    pub requests: u64,
    pub latencies: Latencies,
    /// The latencies of the baseline phase, before consumers start.
    pub before: Latencies,
    /// The number of batches rejected with each Kafka error code, over the whole run.
    pub errors: BTreeMap<i16, u64>,
    /// The longest time between two replies on one connection.
    pub silence_ns_max: u64,
    /// The time of the last measured response, since the run started.
    pub last_ns: u64,
    /// The number of batches resent after a timeout or a leader change.
    pub repeated: u64,
    /// The number of overdue, unacknowledged records at the end of the run. Open loop only.
    pub overdue: u64,
    /// The delay of each send behind its schedule. Open loop only.
    pub slips: Latencies,
    /// The produced records whose transaction was aborted.
    pub aborted: u64,
    /// What has arrived of each burst.
    pub bursts: Vec<Arrivals>,
}

impl Shared {
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
            phase: AtomicU8::new(0),
            stopped_ns: AtomicU64::new(u64::MAX),
            is_settled: AtomicBool::new(false),
            busy: AtomicU64::new(0),
            interrupted_at: OnceLock::new(),
            bursts: OnceLock::new(),
            produced: Meter::default(),
            consumed: Meter::default(),
        }
    }

    pub fn now_ns(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::WarmUp,
            1 => Phase::Drain,
            2 => Phase::Before,
            3 => Phase::Measure,
            _ => Phase::Stop,
        }
    }

    /// Advances to `phase`, unless the run is already in a later one.
    pub fn advance(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, Ordering::Release);
    }

    /// Returns the time at which the run stopped, or `u64::MAX` if it has not.
    pub fn stopped_ns(&self) -> u64 {
        self.stopped_ns.load(Ordering::Relaxed)
    }

    pub fn busy(&self) -> Busy<'_> {
        self.busy.fetch_add(1, Ordering::Relaxed);
        Busy(&self.busy)
    }

    pub fn is_busy(&self) -> bool {
        self.busy.load(Ordering::Acquire) > 0
    }

    pub fn interrupt(&self) {
        self.interrupted_at.get_or_init(Instant::now);
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupted_at.get().is_some()
    }

    pub fn interrupted_for(&self) -> Option<Duration> {
        self.interrupted_at.get().map(Instant::elapsed)
    }

    /// Makes the first measured burst due at `start_ns`, a whole number of microseconds.
    pub fn start_bursts(&self, bursts: Bursts, start_ns: u64) {
        self.bursts.get_or_init(|| (bursts, start_ns));
    }

    pub fn bursts(&self) -> Option<(Bursts, u64)> {
        self.bursts.get().copied()
    }

    pub fn settle(&self) {
        self.is_settled.store(true, Ordering::Release);
    }

    /// Returns true once producers have finished, so that every record sent is readable.
    pub fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Acquire)
    }

    pub fn enter(&self, phase: Phase) {
        if phase == Phase::Stop {
            self.stopped_ns.fetch_min(self.now_ns(), Ordering::Relaxed);
        }
        self.phase.store(phase as u8, Ordering::Release);
    }
}

impl Meter {
    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn aborted(&self) -> u64 {
        self.aborted.load(Ordering::Relaxed)
    }

    /// Takes the latencies published since the last call.
    pub fn take_recent(&self) -> Option<Latencies> {
        lock(&self.recent).take()
    }

    /// Takes the records that were sampled since the last call.
    pub fn take_sampled(&self) -> Vec<RecordTimes> {
        std::mem::take(&mut lock(&self.sampled))
    }

    fn publish(&self, samples: &[(u64, u64)], more: &Latencies) {
        let mut recent = lock(&self.recent);
        let recent = recent.get_or_insert_with(|| Latencies::new_from(more));
        for (ns, count) in samples {
            recent.saturating_record_n(*ns, *count);
        }
        if !more.is_empty() {
            recent.add(more);
        }
    }
}

impl Default for Side {
    fn default() -> Self {
        Self {
            records: 0,
            bytes: 0,
            requests: 0,
            latencies: Latencies::default(),
            before: Latencies::default(),
            errors: BTreeMap::new(),
            silence_ns_max: 0,
            last_ns: 0,
            repeated: 0,
            overdue: 0,
            slips: Latencies::with_digits(2),
            aborted: 0,
            bursts: Vec::new(),
        }
    }
}

impl Side {
    pub fn absorb(&mut self, other: &Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.requests += other.requests;
        self.latencies.add(&other.latencies);
        self.before.add(&other.before);
        self.slips.add(&other.slips);
        for (code, count) in &other.errors {
            *self.errors.entry(*code).or_default() += count;
        }
        self.silence_ns_max = self.silence_ns_max.max(other.silence_ns_max);
        self.last_ns = self.last_ns.max(other.last_ns);
        self.repeated += other.repeated;
        self.overdue += other.overdue;
        self.aborted += other.aborted;
        for (burst, arrivals) in other.bursts.iter().enumerate() {
            Arrivals::add(&mut self.bursts, burst, *arrivals);
        }
    }
}
