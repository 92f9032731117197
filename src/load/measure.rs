//! The phases, counters and latency histograms of a run.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use super::burst::{Arrivals, Bursts};
use super::latencies::Latencies;
use super::stamp::waited_ns;
use thalweg_client::lock;

/// Consecutive records share one latency sample if their latencies differ by at most 1/128.
const SAMPLE_PRECISION: u64 = 128;
/// How often a worker publishes its recent latencies for the progress line.
const SHOW_EVERY_NS: u64 = 100_000_000;
/// Maximum number of recent latencies published individually. Merging a histogram visits all its
/// buckets, which is too expensive for each of a thousand mostly idle connections.
const SAMPLES_MAX: usize = 64;
/// One in this many records has its times reported, if that is wanted.
const RECORDS_PER_SAMPLE: usize = 16;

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

/// The statistics that one worker thread collects.
pub struct Tally<'a> {
    shared: &'a Shared,
    meter: &'a Meter,
    side: Side,
    /// The first latencies since `shown_ns`, each with its count. `recent` has all further ones.
    samples: Vec<(u64, u64)>,
    recent: Latencies,
    shown_ns: u64,
    reply_ns: u64,
    /// The number of records before the next one whose times are reported.
    unsampled: usize,
    /// The run's phase at the last response.
    phase: Phase,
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

impl<'a> Tally<'a> {
    pub fn new(shared: &'a Shared, meter: &'a Meter) -> Self {
        let now = shared.now_ns();
        Self {
            shared,
            meter,
            side: Side::default(),
            samples: Vec::new(),
            recent: Latencies::with_digits(2),
            shown_ns: now,
            reply_ns: now,
            unsampled: 0,
            phase: shared.phase(),
        }
    }

    /// Returns an empty tally for a worker that takes over some partitions. It inherits the time of
    /// the last response, so that the failover gap is measured.
    pub fn fork(&self) -> Self {
        Self {
            shown_ns: self.shown_ns,
            reply_ns: self.reply_ns,
            ..Self::new(self.shared, self.meter)
        }
    }

    /// Counts a response with `records` in `bytes` of batches. Returns true if its latency should
    /// be recorded, which includes responses after the stop, so that a final stall is not hidden.
    pub fn reply(&mut self, now_ns: u64, records: u64, bytes: u64) -> bool {
        self.meter.records.fetch_add(records, Ordering::Relaxed);
        self.meter.bytes.fetch_add(bytes, Ordering::Relaxed);
        let silence = now_ns.saturating_sub(self.reply_ns);
        self.reply_ns = now_ns;
        if records == 0 {
            self.publish_due(now_ns);
        }
        let before = std::mem::replace(&mut self.phase, self.shared.phase());
        match self.phase {
            Phase::WarmUp | Phase::Drain => return false,
            Phase::Before => return true,
            // A tailing consumer's empty fetch after the stop is not a stall.
            Phase::Stop if records == 0 => return false,
            Phase::Stop => {}
            Phase::Measure => {
                self.side.records += records;
                self.side.bytes += bytes;
                self.side.requests += 1;
                self.side.last_ns = now_ns;
            }
        }
        // The pause after the warm-up is no stall.
        if before > Phase::Drain {
            self.stall(silence);
        }
        true
    }

    pub fn latency(&mut self, ns: u64, count: u64) {
        match self.phase {
            Phase::Before => self.side.before.saturating_record_n(ns, count),
            _ => self.side.latencies.saturating_record_n(ns, count),
        }
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push((ns, count))
        } else {
            self.recent.saturating_record_n(ns, count)
        }
        self.publish_due(self.reply_ns);
    }

    /// Publishes the recent latencies if it is time. An idle worker calls it too, or the end of a
    /// burst would be reported with the next one.
    pub fn publish_due(&mut self, now_ns: u64) {
        if now_ns.saturating_sub(self.shown_ns) > SHOW_EVERY_NS && !self.samples.is_empty() {
            self.shown_ns = now_ns;
            self.meter.publish(&self.samples, &self.recent);
            self.samples.clear();
            if !self.recent.is_empty() {
                self.recent.reset();
            }
        }
    }

    /// Records the latency from each of `due_us` until `now_ns`. A shared sample has the latency of
    /// its oldest record. One sample per record took a fifth of a core at 2 M records/s.
    pub fn latencies_since(&mut self, mut due_us: &[u32], now_ns: u64) {
        if self.meter.samples_records {
            self.sample_records(due_us, now_ns);
        }
        if let Some((bursts, start_ns)) = self.shared.bursts() {
            self.count_arrivals(bursts, start_ns, due_us, now_ns);
        }
        while let Some(oldest) = due_us.first() {
            let ns = waited_ns(*oldest, now_ns);
            let within_us = (ns / SAMPLE_PRECISION / 1_000) as u32;
            let is_near = |it: &&u32| it.wrapping_sub(*oldest) <= within_us;
            let count = due_us.iter().take_while(is_near).count();
            self.latency(ns, count as u64);
            due_us = &due_us[count..];
        }
    }

    fn count_arrivals(&mut self, bursts: Bursts, start_ns: u64, due_us: &[u32], now_ns: u64) {
        let last_ns = now_ns.saturating_sub(start_ns);
        let whole_ns = last_ns / 1_000 * 1_000;
        for due in due_us.chunk_by(|one, next| one == next) {
            // A record of the warm-up was due before the first burst.
            if let Some(due_ns) = whole_ns.checked_sub(waited_ns(due[0], now_ns)) {
                let arrivals = Arrivals {
                    records: due.len() as u64,
                    last_ns,
                };
                Arrivals::add(&mut self.side.bursts, bursts.at(due_ns) as usize, arrivals);
            }
        }
    }

    /// Counts acknowledged records whose transaction was aborted.
    pub fn aborted(&mut self, records: u64) {
        self.meter.aborted.fetch_add(records, Ordering::Relaxed);
        if self.shared.phase() >= Phase::Measure {
            self.side.aborted += records;
        }
    }

    fn sample_records(&mut self, due_us: &[u32], now_ns: u64) {
        let received = self.shared.started + Duration::from_nanos(now_ns);
        while let Some(due_us) = due_us.get(self.unsampled) {
            let due = received - Duration::from_nanos(waited_ns(*due_us, now_ns));
            lock(&self.meter.sampled).push(RecordTimes { due, received });
            self.unsampled += RECORDS_PER_SAMPLE;
        }
        self.unsampled -= due_us.len();
    }

    /// Records by how much the generator itself delayed a request.
    pub fn slip(&mut self, ns: u64) {
        self.side.slips.saturating_record(ns);
    }

    /// Counts records that had waited for `ns` when the run ended without their acknowledgement.
    pub fn overdue(&mut self, ns: u64, count: u64) {
        self.side.latencies.saturating_record_n(ns, count);
        self.side.overdue += count;
    }

    /// Records that some partitions had no response for `ns`.
    pub fn stall(&mut self, ns: u64) {
        if self.shared.phase() >= Phase::Measure {
            self.side.silence_ns_max = self.side.silence_ns_max.max(ns);
        }
    }

    /// Returns the time since the last counted response.
    pub fn silence(&self) -> Duration {
        Duration::from_nanos(self.shared.now_ns().saturating_sub(self.reply_ns))
    }

    pub fn repeat(&mut self, batches: usize) {
        self.side.repeated += batches as u64;
    }

    /// Counts a refused batch and stops the run, which can no longer give a result.
    pub fn error(&mut self, code: i16) {
        self.shared.enter(Phase::Stop);
        *self.side.errors.entry(code).or_default() += 1;
    }

    pub fn finish(self) -> Side {
        self.side
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_sample_is_never_below_a_latency_and_less_than_one_percent_above() {
        let shared = Shared::new();
        let mut tally = Tally::new(&shared, &shared.produced);
        let due_us = Vec::from_iter((500..1_000).chain(0..500));

        tally.latencies_since(&due_us, 5_000_000);

        let repeated = |&(ns, count): &(u64, u64)| std::iter::repeat_n(ns, count as usize);
        let found = Vec::from_iter(tally.samples.iter().flat_map(repeated));
        assert_eq!(found.len(), 1_000);
        for (due_us, found) in due_us.into_iter().zip(found) {
            let exact = 5_000_000 - u64::from(due_us) * 1_000;
            assert!((exact..exact + exact / 100).contains(&found), "{due_us}");
        }
    }

    #[test]
    fn every_sixteenth_record_is_sampled_however_the_responses_divide_them() {
        let mut shared = Shared::new();
        shared.consumed.samples_records = true;
        let mut tally = Tally::new(&shared, &shared.consumed);
        let due_us = Vec::from_iter(0..50);

        for response in due_us.chunks(7) {
            tally.latencies_since(response, 100_000);
        }

        let waited_us = |it: &RecordTimes| (it.received - it.due).as_micros();
        let sampled = shared.consumed.take_sampled();
        assert_eq!(
            Vec::from_iter(sampled.iter().map(waited_us)),
            [100, 84, 68, 52]
        );
    }

    #[test]
    fn every_latency_reaches_the_meter_once_whether_there_are_few_or_many() {
        let shared = Shared::new();
        let mut tally = Tally::new(&shared, &shared.produced);
        let mut now_ns = shared.now_ns();

        for count in [3, 3 * SAMPLES_MAX as u64, 1] {
            (1..count).for_each(|_| tally.latency(5_000, 2));
            now_ns += 2 * SHOW_EVERY_NS;
            tally.reply(now_ns, 2, 200);
            tally.latency(5_000, 2);

            assert_eq!(shared.produced.take_recent().unwrap().len(), 2 * count);
        }
    }
}
