//! The statistics of one worker thread.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Meter, Phase, RecordTimes, Shared, Side};
use crate::burst::{Arrivals, Bursts};
use crate::latencies::Latencies;
use crate::stamp::waited_ns;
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
