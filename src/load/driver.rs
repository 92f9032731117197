//! Drives the workers of a run through warm-up, measurement and stop, and notifies the observer.

use std::num::NonZero;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use super::consumer::{self, Assignment, ConsumerResult, PartitionCursor};
use super::end_to_end::end_to_end;
use super::ledger::{Ledger, Verdict};
use super::measure::{Latencies, Phase, latencies};
use super::route::Lane;
use super::run::{Observer, Outcome, Tick};
use super::sender::{Job, ProducerResult};
use super::{Length, Workload, closed_loop, open_loop};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TICK_EVERY_NS: u64 = 100_000_000;
const PACE_EVERY: Duration = Duration::from_secs(1);
/// Minimum batches per partition in a warm-up. Kafka 4.1 creates a partition's indexes on its first
/// batches: with 4,000 partitions that took 52 s and three or four batches each, after which it was
/// forty times as fast.
const FIRST_BATCHES: u64 = 4;
/// Maximum extension of the warm-up while waiting for `FIRST_BATCHES`: two minutes.
const FIRST_BATCHES_MAX_NS: u64 = 120_000_000_000;

/// The controller of a run's phases: warm-up, measurement and stop.
pub struct RunDriver<'a> {
    pub(super) job: Job<'a>,
    pub measuring_since: Duration,
    pub outcome: Outcome,
    /// The latencies recorded since the last entry in `Outcome::pace`.
    paced: Latencies,
}

impl<'a> RunDriver<'a> {
    /// Creates the driver. Without a warm-up, measurement starts with the first request.
    pub fn new(job: &Job<'a>) -> Self {
        if job.plan.warm_up.is_zero() && job.plan.lead.is_zero() {
            job.shared.enter(Phase::Measure);
        }
        Self {
            job: *job,
            measuring_since: Duration::ZERO,
            outcome: Outcome::default(),
            paced: latencies(2),
        }
    }

    pub fn produce_and_follow(
        &mut self,
        cursors: &[PartitionCursor],
        observer: &mut dyn Observer,
    ) -> (Vec<ProducerResult>, Vec<GroupResult>) {
        let job = self.job;
        thread::scope(|scope| {
            let consumers: Vec<_> = grouped_shares(&job, cursors)
                .into_iter()
                .filter(|_| job.plan.workload == Workload::Both)
                .map(|(group, share)| (group, scope.spawn(move || follow(&job, share))))
                .collect();
            let producers = start_producers(scope, job, job.route.lanes());
            self.run_phases(
                observer,
                || {},
                || producers.iter().all(|it| it.is_finished()),
            );
            let produced = join_producers(producers);
            job.shared.settle();
            let consumed = consumers.into_iter();
            let consumed = consumed.map(|(group, it)| (group, ConsumerResult::join(it)));
            (produced, consumed.collect())
        })
    }

    pub fn end_to_end(
        &mut self,
        cursors: &[PartitionCursor],
        observer: &mut dyn Observer,
    ) -> (Vec<ProducerResult>, Vec<GroupResult>) {
        let job = self.job;
        thread::scope(|scope| {
            let worker = scope.spawn(move || end_to_end(&job, cursors.to_vec()));
            self.run_phases(observer, || {}, || worker.is_finished());
            let ended = worker
                .join()
                .unwrap_or_else(|_| (ProducerResult::panicked(), ConsumerResult::panicked()));
            (vec![ended.0], vec![(0, ended.1)])
        })
    }

    pub fn read_repeatedly(
        &mut self,
        cursors: &[PartitionCursor],
        ledger: &Ledger,
        observer: &mut dyn Observer,
    ) -> Vec<(ConsumerResult, Verdict)> {
        let job = self.job;
        thread::scope(|scope| {
            let workers: Vec<_> = grouped_shares(&job, cursors)
                .into_iter()
                .map(|(_, share)| scope.spawn(move || read_passes(&job, &share, ledger)))
                .collect();
            let finished = || {
                let read = match job.plan.length {
                    Length::Records(records) => job.shared.consumed.records() >= records,
                    Length::Time(_) => false,
                };
                read || workers.iter().all(|it| it.is_finished())
            };
            self.run_phases(observer, || {}, finished);
            let panicked = || (ConsumerResult::panicked(), Verdict::default());
            workers
                .into_iter()
                .map(|it| it.join().unwrap_or_else(|_| panicked()))
                .collect()
        })
    }

    /// Runs the phases, and returns after signalling the workers to stop. Calls `on_measure` when
    /// measurement starts.
    pub(super) fn run_phases(
        &mut self,
        observer: &mut dyn Observer,
        on_measure: impl Fn(),
        finished: impl Fn() -> bool,
    ) {
        let shared = self.job.shared;
        let started = shared.now_ns();
        let lead_ns = started + self.job.plan.warm_up.as_nanos() as u64;
        let warm_up_ns = lead_ns + self.job.plan.lead.as_nanos() as u64;
        let mut last_tick = started;
        let mut stop_ns = u64::MAX;
        let mut warming_up = true;
        loop {
            let now = shared.now_ns();
            // Skip this phase if there is no lead time, even though the observer's sampling takes a
            // moment.
            if warming_up && now >= lead_ns && lead_ns < warm_up_ns {
                shared.advance(Phase::Before);
            }
            if warming_up && now >= warm_up_ns && self.is_warm(now - warm_up_ns) {
                warming_up = false;
                observer.measuring_begins();
                let since = shared.now_ns();
                // A worker that failed has stopped the run already.
                shared.advance(Phase::Measure);
                on_measure();
                self.measuring_since = Duration::from_nanos(since);
                if let Length::Time(time) = self.job.plan.length {
                    stop_ns = since + time.as_nanos() as u64;
                }
            }
            if now >= stop_ns || finished() || shared.phase() == Phase::Stop {
                break;
            }
            if now - last_tick >= TICK_EVERY_NS {
                last_tick = now;
                self.tick(observer, now);
            }
            let next_ns = if now < warm_up_ns {
                warm_up_ns
            } else {
                stop_ns
            };
            let until_next = Duration::from_nanos(next_ns.saturating_sub(now));
            thread::sleep(until_next.min(POLL_INTERVAL));
        }
        shared.enter(Phase::Stop);
        let elapsed = Duration::from_nanos(shared.now_ns());
        observer.measuring_ends();
        self.outcome.elapsed = elapsed.saturating_sub(self.measuring_since);
    }

    /// Returns true if the warm-up may end. A partition's first batches can be a hundred times
    /// slower than later ones, so a closed-loop warm-up waits for `FIRST_BATCHES` per partition.
    fn is_warm(&self, waited_ns: u64) -> bool {
        let (plan, batches) = (self.job.plan, self.job.batches);
        let is_closed = plan.workload == Workload::Produce && plan.rate.is_none();
        if !is_closed || plan.warm_up.is_zero() || waited_ns >= FIRST_BATCHES_MAX_NS {
            return true;
        }
        let partitions = u64::from(plan.topics) * u64::from(plan.partitions);
        let first = FIRST_BATCHES * partitions * u64::from(batches.records);
        self.job.shared.produced.records() >= first
    }

    /// Records the p99 latency of each second of the measurement.
    fn record_p99(&mut self, recent: Option<&Latencies>, now_ns: u64, observer: &mut dyn Observer) {
        if self.job.shared.phase() != Phase::Measure {
            return;
        }
        if let Some(recent) = recent {
            // Both histograms have the same bounds, so adding cannot fail.
            let _ = self.paced.add(recent);
        }
        let now = Duration::from_nanos(now_ns);
        let last = self
            .outcome
            .pace
            .last()
            .map_or(self.measuring_since, |it| it.0);
        if now.saturating_sub(last) >= PACE_EVERY && !self.paced.is_empty() {
            let p99 = Duration::from_nanos(self.paced.value_at_quantile(0.99));
            self.outcome.pace.push((now, p99));
            observer.second_measured(now.saturating_sub(self.measuring_since), &self.paced);
            self.paced.reset();
        }
    }

    fn tick(&mut self, observer: &mut dyn Observer, now_ns: u64) {
        let shared = self.job.shared;
        let (produced, consumed) = (shared.produced.take_recent(), shared.consumed.take_recent());
        // A tick without the producers' latencies must not add the consumers' to the series.
        let timed = match self.job.plan.workload {
            Workload::Consume => &consumed,
            Workload::Produce | Workload::Both | Workload::EndToEnd => &produced,
        };
        self.record_p99(timed.as_ref(), now_ns, observer);
        let recent = consumed.or(produced);
        let tick = Tick {
            since_begun: Duration::from_nanos(now_ns),
            measuring: shared.phase() == Phase::Measure,
            produced_records: shared.produced.records(),
            produced_bytes: shared.produced.bytes(),
            consumed_records: shared.consumed.records(),
            consumed_bytes: shared.consumed.bytes(),
            recent,
        };
        let sample = (
            tick.since_begun,
            tick.produced_records,
            tick.consumed_records,
        );
        self.outcome.samples.push(sample);
        observer.tick(&tick);
    }
}

/// A group index and the result of one of that group's consumers.
pub type GroupResult = (u32, ConsumerResult);

/// Returns the partitions of each consumer, with its group index.
fn grouped_shares(job: &Job<'_>, cursors: &[PartitionCursor]) -> Vec<(u32, Assignment<'static>)> {
    let consumers = job.plan.consumers as usize;
    let plan = job.plan;
    let of_group = |group| {
        let count = if group + 1 == plan.groups {
            (cursors.len() as f64 * plan.last_group_share).ceil() as usize
        } else {
            cursors.len()
        };
        let cursors = &cursors[..count.min(cursors.len())];
        let shares = Assignment::distribute(job.route, cursors, consumers).into_iter();
        shares.map(move |share| (group, share))
    };
    (0..job.plan.groups).flat_map(of_group).collect()
}

/// The handles of the producer threads.
pub type ProducerThreads<'scope> = Vec<ScopedJoinHandle<'scope, Vec<ProducerResult>>>;

/// Starts the open-loop or closed-loop producer threads. Any failure stops the run.
pub fn start_producers<'scope, 'env>(
    scope: &'scope Scope<'scope, 'env>,
    job: Job<'env>,
    mut lanes: Vec<Lane>,
) -> ProducerThreads<'scope> {
    lanes.retain(|it| job.uses(*it));
    // An open-loop producer sleeps until its next record is due, so each lane needs its own thread.
    let threads = match job.schedule {
        Some(_) => lanes.len(),
        None => thread::available_parallelism().map_or(1, NonZero::get),
    };
    let subset = |first| lanes.iter().copied().skip(first).step_by(threads);
    let subsets = (0..threads.min(lanes.len())).map(|first| subset(first).collect());
    subsets
        .map(|subset: Vec<Lane>| scope.spawn(move || produce(&job, &subset)))
        .collect()
}

pub fn join_producers(producing: ProducerThreads<'_>) -> Vec<ProducerResult> {
    let panicked = |_| vec![ProducerResult::panicked()];
    let ends = producing.into_iter();
    ends.flat_map(|it| it.join().unwrap_or_else(panicked))
        .collect()
}

fn produce(job: &Job<'_>, lanes: &[Lane]) -> Vec<ProducerResult> {
    let Some(schedule) = job.schedule else {
        return closed_loop::produce(job, lanes);
    };
    let produce = |lane: &Lane| open_loop::produce(job, schedule, *lane);
    lanes.iter().map(produce).collect()
}

/// Runs one consumer that tails its partitions. A failure stops the run.
fn follow(job: &Job<'_>, assignment: Assignment<'_>) -> ConsumerResult {
    let end = consumer::consume(job, assignment);
    if end.failure.is_some() {
        job.shared.enter(Phase::Stop);
    }
    end
}

/// Reads `share` from start to end repeatedly until the run stops, verifying every pass.
fn read_passes(
    job: &Job<'_>,
    share: &Assignment<'_>,
    ledger: &Ledger,
) -> (ConsumerResult, Verdict) {
    let ledger = ledger.of_partitions(
        share.partitions.iter().map(|it| it.partition),
        job.plan.all_partitions() as u32,
    );
    let mut all = ConsumerResult::default();
    let mut faults = Verdict::default();
    while job.shared.phase() != Phase::Stop {
        let assignment = Assignment {
            to_the_end: true,
            window: job.plan.in_flight,
            ..share.clone()
        };
        let end = consumer::consume(job, assignment);
        all.side.absorb(&end.side);
        let stopped = job.shared.phase() == Phase::Stop;
        faults.add_wrongs(end.reading.verify(&ledger, end.complete || !stopped));
        if end.failure.is_some() {
            job.shared.enter(Phase::Stop);
            all.failure = end.failure;
        }
    }
    (all, faults)
}
