//! Drives the workers of a run through warm-up, measurement and stop, and notifies the observer.

use std::num::NonZero;
use std::ops::Range;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, SystemTime};

use super::burst::Bursts;
use super::consumer::{self, Assignment, ConsumerResult, PartitionCursor};
use super::end_offsets::EndOffsets;
use super::end_to_end::end_to_end;
use super::interrupt::{self, POLL_INTERVAL, await_start};
use super::latencies::Latencies;
use super::ledger::{Ledger, Verdict};
use super::measure::Phase;
use super::observer::{Observer, Tick};
use super::outcome::Outcome;
use super::producer::{ProducerResult, Worker};
use super::rate::tailing_groups;
use super::sender::Job;
use super::{Length, LoadError, Workload};

/// The time in which all producers learn when the first burst is due, so that none starts late.
const BURST_NOTICE_NS: u64 = 20_000_000;
const TICK_EVERY_NS: u64 = 100_000_000;
const PACE_EVERY: Duration = Duration::from_secs(1);
/// Minimum batches per partition in a warm-up. Kafka 4.1 creates a partition's indexes on its first
/// batches: with 4,000 partitions that took 52 s and three or four batches each, after which it was
/// forty times as fast.
const FIRST_BATCHES: u64 = 4;
/// Maximum extension of the warm-up while waiting for `FIRST_BATCHES`.
const FIRST_BATCHES_TIMEOUT: Duration = Duration::from_secs(120);
/// How long consumers may take to read the records of the warm-up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The controller of a run's phases: warm-up, measurement and stop.
pub struct RunDriver<'a> {
    pub(super) job: Job<'a>,
    pub measuring_since: Duration,
    pub outcome: Outcome,
    /// The number of aborted records at each of `Outcome::samples`.
    pub aborted: Vec<u64>,
    /// The producers' and the consumers' latencies of the current second, and when it began.
    acknowledged: Latencies,
    received: Latencies,
    second_since: Duration,
    /// The time of the last progress report.
    ticked_ns: u64,
}

impl<'a> RunDriver<'a> {
    /// Creates the driver. Without a warm-up, measurement starts with the first request.
    pub fn new(job: &Job<'a>) -> Self {
        if job.plan.warm_up.is_zero() && job.plan.lead.is_zero() {
            // Bursts begin together, once all producers are connected.
            job.shared
                .enter(job.plan.burst.map_or(Phase::Measure, |_| Phase::Drain));
        }
        Self {
            job: *job,
            measuring_since: Duration::ZERO,
            outcome: Outcome::default(),
            aborted: Vec::new(),
            acknowledged: Latencies::with_digits(2),
            received: Latencies::with_digits(2),
            second_since: Duration::ZERO,
            ticked_ns: job.shared.now_ns(),
        }
    }

    pub fn produce_and_follow(
        &mut self,
        cursors: &[PartitionCursor],
        observer: &mut dyn Observer,
    ) -> (ProducerResult, Vec<GroupResult>) {
        let job = self.job;
        await_start(&job, observer);
        thread::scope(|scope| {
            let consumers: Vec<_> = grouped_shares(&job, cursors)
                .into_iter()
                .filter(|_| job.plan.workload == Workload::Both)
                .map(|(group, share)| (group, scope.spawn(move || follow(&job, share))))
                .collect();
            let producers = start_producers(scope, job, 0..job.plan.producers);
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
    ) -> (ProducerResult, Vec<GroupResult>) {
        let job = self.job;
        await_start(&job, observer);
        thread::scope(|scope| {
            let worker = scope.spawn(move || end_to_end(&job, cursors));
            self.run_phases(observer, || {}, || worker.is_finished());
            let ended = worker
                .join()
                .unwrap_or_else(|_| (panicked(), ConsumerResult::panicked()));
            (ended.0, vec![(0, ended.1)])
        })
    }

    pub fn read_repeatedly(
        &mut self,
        cursors: &[PartitionCursor],
        ledger: &Ledger,
        observer: &mut dyn Observer,
    ) -> Vec<(ConsumerResult, Verdict)> {
        let job = self.job;
        await_start(&job, observer);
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
        let job = self.job;
        let Job { plan, shared, .. } = job;
        let after = |time: Duration| shared.now_ns() + time.as_nanos() as u64;
        let is_over = || finished() || shared.phase() == Phase::Stop;
        if !plan.warm_up.is_zero() {
            self.wait(observer, after(plan.warm_up), is_over);
            self.wait(observer, after(FIRST_BATCHES_TIMEOUT), || {
                is_over() || is_warm(&job)
            });
            while !is_over() && !observer.is_warm() {
                self.wait(observer, after(PACE_EVERY), is_over);
            }
        }
        let produces = matches!(plan.workload, Workload::Produce | Workload::Both);
        if produces && (!plan.warm_up.is_zero() || plan.burst.is_some()) {
            shared.advance(Phase::Drain);
            self.wait(observer, after(DRAIN_TIMEOUT), || {
                is_over() || is_drained(&job)
            });
        }
        if !plan.lead.is_zero() {
            shared.advance(Phase::Before);
            self.wait(observer, after(plan.lead), is_over);
        }
        if shared.is_interrupted() {
            return;
        }
        observer.measuring_begins();
        let stop_ns = self.begin_measurement();
        on_measure();
        let first = EndOffsets::request(&job);
        self.wait(observer, stop_ns, is_over);
        shared.enter(Phase::Stop);
        let elapsed = Duration::from_nanos(shared.now_ns());
        let last = EndOffsets::request(&job);
        observer.measuring_ends();
        self.take_recent(true);
        // A shorter rest has too few latencies for a p99.
        self.end_second(elapsed, PACE_EVERY / 4, observer);
        let [first, last] = [first, last].map(|it| it?.wait());
        self.outcome.offsets_measured = first.zip(last).map(|it| it.0..it.1);
        self.outcome.elapsed = elapsed.saturating_sub(self.measuring_since);
    }

    /// Enters the measurement, and returns when it must stop.
    fn begin_measurement(&mut self) -> u64 {
        let Job { plan, shared, .. } = self.job;
        let (mut since_ns, mut since) = (shared.now_ns(), SystemTime::now());
        let mut length_ns = match plan.length {
            Length::Time(time) => time.as_nanos() as u64,
            Length::Records(_) => u64::MAX,
        };
        if let Some(bursts) = Bursts::of(plan) {
            since_ns = (since_ns + BURST_NOTICE_NS).next_multiple_of(1_000);
            since += Duration::from_nanos(BURST_NOTICE_NS);
            length_ns = bursts
                .count(plan.length)
                .map_or(length_ns, |it| bursts.start_ns(it));
            shared.start_bursts(bursts, since_ns);
        }
        self.measuring_since = Duration::from_nanos(since_ns);
        self.outcome.measured_from = Some(since);
        // A worker that failed has stopped the run already.
        shared.advance(Phase::Measure);
        since_ns.saturating_add(length_ns)
    }

    /// Reports progress until `until_ns`, or until `is_done` holds.
    fn wait(&mut self, observer: &mut dyn Observer, until_ns: u64, is_done: impl Fn() -> bool) {
        loop {
            let now = self.job.shared.now_ns();
            if interrupt::poll(self.job.shared, observer).is_some() {
                self.job.shared.enter(Phase::Stop);
            }
            if now >= until_ns || is_done() {
                return;
            }
            if now - self.ticked_ns >= TICK_EVERY_NS {
                self.ticked_ns = now;
                self.tick(observer, now);
            }
            thread::sleep(Duration::from_nanos(until_ns - now).min(POLL_INTERVAL));
        }
    }

    /// Reports the latencies of the current second if it has lasted `least`, and records its p99.
    fn end_second(&mut self, now: Duration, least: Duration, observer: &mut dyn Observer) {
        let since = self.second_since.max(self.measuring_since);
        let is_empty = self.acknowledged.is_empty() && self.received.is_empty();
        if now.saturating_sub(since) < least || is_empty {
            return;
        }
        let timed = match self.job.plan.workload {
            Workload::Consume => &self.received,
            Workload::Produce | Workload::Both | Workload::EndToEnd => &self.acknowledged,
        };
        if !timed.is_empty() {
            let p99 = Duration::from_nanos(timed.value_at_quantile(0.99));
            self.outcome.pace.push((now, p99));
        }
        let at = now.saturating_sub(self.measuring_since);
        observer.second_measured(at, &self.acknowledged, &self.received);
        self.acknowledged.reset();
        self.received.reset();
        self.second_since = now;
    }

    /// Takes the producers' and the consumers' new latencies, and adds them to the current second
    /// if they are measured.
    fn take_recent(&mut self, is_measured: bool) -> (Option<Latencies>, Option<Latencies>) {
        let shared = self.job.shared;
        let (produced, consumed) = (shared.produced.take_recent(), shared.consumed.take_recent());
        if is_measured {
            produced.iter().for_each(|it| self.acknowledged.add(it));
            consumed.iter().for_each(|it| self.received.add(it));
        }
        (produced, consumed)
    }

    fn tick(&mut self, observer: &mut dyn Observer, now_ns: u64) {
        let shared = self.job.shared;
        let is_measuring = shared.phase() == Phase::Measure;
        let (produced, consumed) = self.take_recent(is_measuring);
        if is_measuring {
            self.end_second(Duration::from_nanos(now_ns), PACE_EVERY, observer);
        }
        observer.records_sampled(&shared.consumed.take_sampled());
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
        self.aborted.push(shared.produced.aborted());
        observer.tick(&tick);
    }
}

/// Returns true if the warm-up may end. A partition's first batches can be a hundred times slower
/// than later ones, so a closed-loop warm-up waits for `FIRST_BATCHES` per partition.
fn is_warm(job: &Job<'_>) -> bool {
    let is_closed = job.plan.workload == Workload::Produce && job.rate.is_none();
    let first = FIRST_BATCHES * job.plan.part_partitions() * u64::from(job.batches.records);
    !is_closed || job.shared.produced.records() >= first
}

/// Returns true if no request is in flight, and the tailing groups have read all records. A group
/// that reads only some partitions is not waited for.
fn is_drained(job: &Job<'_>) -> bool {
    let Job { plan, shared, .. } = job;
    let tailing = tailing_groups(plan);
    let readable = || {
        shared
            .produced
            .records()
            .saturating_sub(shared.produced.aborted())
    };
    !shared.is_busy() && shared.consumed.records() >= readable() * u64::from(tailing)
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
pub type ProducerThreads<'scope> = Vec<ScopedJoinHandle<'scope, ProducerResult>>;

/// Starts the producers with these `numbers`, on a thread for each core. Any failure stops the run.
pub fn start_producers<'scope, 'env>(
    scope: &'scope Scope<'scope, 'env>,
    job: Job<'env>,
    numbers: Range<u32>,
) -> ProducerThreads<'scope> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let start = |first| {
        let subset = numbers.clone().skip(first).step_by(threads);
        let busy = job.shared.busy();
        scope.spawn(move || Worker::with(&job, subset, |worker| worker.run(busy)))
    };
    (0..threads.min(numbers.len())).map(start).collect()
}

pub fn join_producers(producing: ProducerThreads<'_>) -> ProducerResult {
    let mut all = ProducerResult::default();
    for thread in producing {
        all.absorb(thread.join().unwrap_or_else(|_| panicked()));
    }
    all
}

fn panicked() -> ProducerResult {
    ProducerResult::failed(LoadError::Panicked)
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
