//! What the threads of a run count, and when.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// Latencies in nanoseconds, from 1 us to 2 minutes, with three digits.
pub type Latencies = Histogram<u64>;

const LATENCY_NS_MIN: u64 = 1_000;
const LATENCY_NS_MAX: u64 = 120_000_000_000;
/// A record that has waited less at the end of a run may just have been about to be sent.
const OVERDUE_NS: u64 = 100_000_000;
/// How often a worker shows its recent latencies to the progress line.
const SHOW_EVERY_NS: u64 = 100_000_000;
/// Up to this many recent latencies are passed on one by one. Merging a histogram visits all of its
/// buckets, which is too much work for each of a thousand connections with few requests.
const SAMPLES_MAX: usize = 64;

/// A run warms up, may be measured without its consumers first, is measured, and stops. Workers
/// look at the phase with each reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    WarmUp,
    Before,
    Measure,
    Stop,
}

/// What all threads of a run share.
pub struct Shared {
    begun: Instant,
    phase: AtomicU8,
    /// When the run stopped, in nanoseconds since it began.
    stopped_ns: AtomicU64,
    /// Producers have had their last answer.
    is_settled: AtomicBool,
    pub produced: Meter,
    pub consumed: Meter,
}

/// Totals since the run began, for the progress line and for throughput over time.
#[derive(Default)]
pub struct Meter {
    records: AtomicU64,
    bytes: AtomicU64,
    recent: Mutex<Option<Latencies>>,
}

/// One side of a run, produced or consumed, within the measured part.
#[derive(Clone, Debug)]
pub struct Side {
    pub records: u64,
    /// Whole batches as they travel, heads included.
    pub bytes: u64,
    pub requests: u64,
    pub latencies: Latencies,
    /// Latencies of the phase before.
    pub before: Latencies,
    /// Kafka error codes and how many batches they answered, in the whole run.
    pub errors: BTreeMap<i16, u64>,
    /// The longest time between two replies on one connection.
    pub silence_ns_max: u64,
    /// When the last reply that counts came, since the run began.
    pub last_ns: u64,
    /// Batches that were sent again, as a leader had not answered or had led no more.
    pub repeated: u64,
    /// Records that were long due, and not acknowledged, when the run ended. Open loops only.
    pub overdue: u64,
    /// How late sends left, against their schedule. Open loops only.
    pub slips: Latencies,
}

/// A worker's own counts.
pub struct Tally<'a> {
    shared: &'a Shared,
    meter: &'a Meter,
    side: Side,
    /// The first latencies since `shown_ns`, each with its count. `recent` has all further ones.
    samples: Vec<(u64, u64)>,
    recent: Latencies,
    shown_ns: u64,
    reply_ns: u64,
    /// Of the last reply.
    phase: Phase,
}

pub fn latencies(digits: u8) -> Latencies {
    // These bounds are valid for any number of digits from 0 to 5, so this cannot fail.
    Histogram::new_with_bounds(LATENCY_NS_MIN, LATENCY_NS_MAX, digits)
        .unwrap_or_else(|error| panic!("bounds of a histogram: {error}"))
}

impl Shared {
    pub fn new() -> Self {
        Self {
            begun: Instant::now(),
            phase: AtomicU8::new(0),
            stopped_ns: AtomicU64::new(u64::MAX),
            is_settled: AtomicBool::new(false),
            produced: Meter::default(),
            consumed: Meter::default(),
        }
    }

    pub fn now_ns(&self) -> u64 {
        self.begun.elapsed().as_nanos() as u64
    }

    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::WarmUp,
            1 => Phase::Before,
            2 => Phase::Measure,
            _ => Phase::Stop,
        }
    }

    /// Moves on to a later phase. A run that has stopped stays so.
    pub fn advance(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, Ordering::Relaxed);
    }

    /// When the run stopped; never, if it has not.
    pub fn stopped_ns(&self) -> u64 {
        self.stopped_ns.load(Ordering::Relaxed)
    }

    pub fn settle(&self) {
        self.is_settled.store(true, Ordering::Release);
    }

    /// All that was sent can be read.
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

    /// The latencies since the last call.
    pub fn take_recent(&self) -> Option<Latencies> {
        self.recent
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    fn show(&self, samples: &[(u64, u64)], more: &Latencies) {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = recent.get_or_insert_with(|| Latencies::new_from(more));
        for (ns, count) in samples {
            recent.saturating_record_n(*ns, *count);
        }
        if !more.is_empty() {
            // Of one shape, so adding cannot fail; and a progress line does without.
            let _ = recent.add(more);
        }
    }
}

impl Default for Side {
    fn default() -> Self {
        Self {
            records: 0,
            bytes: 0,
            requests: 0,
            latencies: latencies(3),
            before: latencies(3),
            errors: BTreeMap::new(),
            silence_ns_max: 0,
            last_ns: 0,
            repeated: 0,
            overdue: 0,
            slips: latencies(2),
        }
    }
}

impl Side {
    pub fn absorb(&mut self, other: &Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.requests += other.requests;
        // Of one shape, so adding cannot fail.
        let _ = self.latencies.add(&other.latencies);
        let _ = self.before.add(&other.before);
        let _ = self.slips.add(&other.slips);
        for (code, count) in &other.errors {
            *self.errors.entry(*code).or_default() += count;
        }
        self.silence_ns_max = self.silence_ns_max.max(other.silence_ns_max);
        self.last_ns = self.last_ns.max(other.last_ns);
        self.repeated += other.repeated;
        self.overdue += other.overdue;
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
            recent: latencies(2),
            shown_ns: now,
            reply_ns: now,
            phase: Phase::WarmUp,
        }
    }

    /// An empty tally for a worker that takes over some partitions. Its silence counts from the
    /// last reply to this one.
    pub fn fork(&self) -> Self {
        Self {
            shown_ns: self.shown_ns,
            reply_ns: self.reply_ns,
            ..Self::new(self.shared, self.meter)
        }
    }

    /// Counts a reply with `records` in `bytes` of batches. Returns whether its latency counts. It
    /// does after the end too: the request was sent before, and a stall must not hide there.
    pub fn reply(&mut self, now_ns: u64, records: u64, bytes: u64) -> bool {
        self.meter.records.fetch_add(records, Ordering::Relaxed);
        self.meter.bytes.fetch_add(bytes, Ordering::Relaxed);
        let silence = now_ns.saturating_sub(self.reply_ns);
        self.reply_ns = now_ns;
        self.phase = self.shared.phase();
        match self.phase {
            Phase::WarmUp => return false,
            Phase::Before => return true,
            // A reader at the tail gets nothing any more.
            Phase::Stop if records == 0 => return false,
            Phase::Stop => {}
            Phase::Measure => {
                self.side.records += records;
                self.side.bytes += bytes;
                self.side.requests += 1;
                self.side.last_ns = now_ns;
            }
        }
        self.side.silence_ns_max = self.side.silence_ns_max.max(silence);
        true
    }

    pub fn latency(&mut self, ns: u64, count: u64) {
        match self.phase {
            Phase::Before => self.side.before.saturating_record_n(ns, count),
            _ => self.side.latencies.saturating_record_n(ns, count),
        }
        match self.samples.len() < SAMPLES_MAX {
            true => self.samples.push((ns, count)),
            false => self.recent.saturating_record_n(ns, count),
        }
        if self.reply_ns - self.shown_ns > SHOW_EVERY_NS {
            self.shown_ns = self.reply_ns;
            self.meter.show(&self.samples, &self.recent);
            self.samples.clear();
            if !self.recent.is_empty() {
                self.recent.reset();
            }
        }
    }

    pub fn slips(&mut self, slips: &Latencies) {
        let _ = self.side.slips.add(slips);
    }

    /// Counts a record that was due at `due_ns`, and still waited when the run stopped.
    pub fn unacknowledged(&mut self, due_ns: u64, stopped_ns: u64) {
        let waited = stopped_ns - due_ns;
        self.latency(waited, 1);
        if waited > OVERDUE_NS {
            self.side.overdue += 1;
            self.silent_until(stopped_ns);
        }
    }

    /// No reply has come until now, and none will.
    pub fn silent_until(&mut self, now_ns: u64) {
        let silence = now_ns.saturating_sub(self.reply_ns);
        self.side.silence_ns_max = self.side.silence_ns_max.max(silence);
    }

    /// Since the last reply that was counted.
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
