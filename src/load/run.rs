//! A complete run: creates the topics, applies the load, verifies all records, and deletes the
//! topics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::admin::Admin;
use super::batch_pool::BatchPool;
use super::consumer::PartitionCursor;
use super::driver::{RunDriver, join_producers, start_producers};
use super::encoding::Encoding;
use super::follow::{Brokers, ends, offsets, with_current_leaders};
use super::groups::{GroupOutcome, GroupResults, GroupTask};
use super::guarantees::Guarantees;
use super::ledger::{Ledger, ReadHistory, Verdict};
use super::measure::{Latencies, Phase, Shared, Side};
use super::open_loop::Schedule;
use super::rate::Measured;
use super::records::KeySpread;
use super::route::Route;
use super::sender::{Job, ProducerResult, RESPONSE_TIMEOUT};
use super::verify::verify;
use super::{Length, LoadError, Plan, WindowScope, Workload};
use thalweg_base::ByteCount;
use thalweg_client::{Connection, Connector, EARLIEST, Stream};
use thalweg_wire::ErrorCode;

pub use super::compat::{run, run_with_scope};

/// Maximum verification attempts while retention is deleting records.
const VERIFY_ATTEMPTS_MAX: u32 = 10;

/// The progress of a run, for its observer.
#[derive(Debug)]
pub struct Tick {
    pub since_begun: Duration,
    pub measuring: bool,
    pub produced_records: u64,
    pub produced_bytes: u64,
    pub consumed_records: u64,
    pub consumed_bytes: u64,
    /// Latencies since the last tick.
    pub recent: Option<Latencies>,
}

/// Callbacks for a run's progress, used for example to sample the broker around the measurement.
pub trait Observer {
    fn stage(&mut self, _what: &str) {}
    fn measuring_begins(&mut self) {}
    fn tick(&mut self, _tick: &Tick) {}
    /// Receives the latencies of about one second, and its end since the measurement began. They
    /// are the producers', unless the run only consumes. A second without responses is skipped.
    fn second_measured(&mut self, _at: Duration, _latencies: &Latencies) {}
    fn measuring_ends(&mut self) {}
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    pub produced: Side,
    pub consumed: Side,
    /// The duration of the measurement phase.
    pub elapsed: Duration,
    pub verdict: Verdict,
    pub batch_records: u32,
    /// The average size of a batch on the wire.
    pub batch_bytes: ByteCount,
    /// How long it took to create the topics, until all partitions had leaders.
    pub made_in: Duration,
    /// The duration of a Metadata request for all topics, after their creation.
    pub described_in: Duration,
    /// The error that aborted the run, if any.
    pub failure: Option<LoadError>,
    /// The reason why verification could not run, if any. `verdict` is then empty.
    pub not_read_back: Option<String>,
    /// Samples of (time since start, records produced, records consumed), ten per second.
    pub samples: Vec<(Duration, u64, u64)>,
    /// Samples of (time since start, p99 latency of the preceding second) during measurement.
    pub pace: Vec<(Duration, Duration)>,
    /// The plan's target rate in records per second.
    pub rate_wanted: Option<u64>,
    /// The achieved fraction of the target rate, from 0 to 1. It is measured against the schedule,
    /// so that the start and end of a short run do not lower it.
    pub rate_kept: Option<f64>,
    /// Replicas, `acks` and durability, as the broker described them before the run.
    pub guarantees: Option<Guarantees>,
    /// The result of each consumer group, if the group protocol was used.
    pub groups: Vec<GroupOutcome>,
    /// Whether consumers tailed closed-loop producers. Their fetch times then only reflect the
    /// arrival rate, so the run reports the producers' latency.
    pub is_chase: bool,
}

impl Outcome {
    /// Returns true if the results are valid: the run completed, no batch was rejected, and every
    /// acknowledged record was read back intact.
    pub fn holds(&self) -> bool {
        self.failure.is_none() && self.verdict.holds() && self.errors().is_empty()
    }

    /// Returns the run's primary latencies: the consumers' if meaningful, otherwise the producers'.
    pub fn latencies(&self) -> &Latencies {
        if self.is_chase || self.consumed.latencies.is_empty() {
            &self.produced.latencies
        } else {
            &self.consumed.latencies
        }
    }

    /// Returns true if the run aborted after exhausting its retries, so more requests would time
    /// out too.
    fn has_lost_cluster(&self, plan: &Plan) -> bool {
        let is_outage = |error: &LoadError| match error {
            LoadError::Refused { code, .. } => {
                ErrorCode::from_i16(*code).is_some_and(|it| it.is_retriable())
            }
            other => other.is_retriable(),
        };
        plan.follows() && self.failure.as_ref().is_some_and(is_outage)
    }

    fn add_groups(&mut self, groups: Vec<GroupOutcome>) {
        for group in &groups {
            self.verdict.add_wrongs(group.verdict.clone());
        }
        self.groups = groups;
    }

    /// Returns the number of batches rejected with each Kafka error code.
    pub fn errors(&self) -> BTreeMap<i16, u64> {
        let mut errors = self.produced.errors.clone();
        for (code, count) in &self.consumed.errors {
            *errors.entry(*code).or_default() += count;
        }
        errors
    }
}

/// Runs `plan` with the TLS settings and the login of `connector`, and verifies the records. An
/// error means that the run produced no outcome.
pub fn run_as(
    plan: &Plan,
    scope: WindowScope,
    connector: &Connector,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    plan.check()?;
    let spread = plan.keys.spread(plan.partitions);
    let mut admin = Admin::connect_as(plan.address, connector)?;
    let encoding = Encoding::of(&admin.connection)?;
    admin.check_topics(plan)?;
    observer.stage("creating the topic");
    let started = Instant::now();
    let created = admin.create_topics(plan).map(|()| started.elapsed());
    let mut brokers = Brokers {
        addresses: vec![plan.address],
        connector: connector.clone(),
    };
    let ran = created.and_then(|made_in| {
        let route = if plan.has_lane_per_partition() {
            admin.route_by_partition(plan, spread.as_ref())?
        } else {
            admin.route(plan, spread.as_ref())?
        };
        brokers.clone_from(&route.brokers);
        let described_in = admin.describe_all()?;
        let guarantees = Some(admin.guarantees(plan)?);
        let outcome = run_workload(plan, scope, spread.as_ref(), &route, encoding, observer)?;
        Ok(Outcome {
            made_in,
            described_in,
            rate_wanted: plan.rate,
            guarantees,
            is_chase: plan.workload == Workload::Both && plan.rate.is_none(),
            ..outcome
        })
    });
    // Clean up after a failure too, since the broker may be in production use.
    if !plan.keep_topic && !ran.as_ref().is_ok_and(|it| it.has_lost_cluster(plan)) {
        let groups = ran.iter().flat_map(|it| &it.groups);
        let groups: Vec<String> = groups.map(|it| it.name.clone()).collect();
        // A broker with outdated metadata hides an existing topic from `check_topics`.
        let topics = &admin.created;
        // The first connection is closed if its broker is down, or the run outlasted its idle
        // timeout.
        let deleted = brokers.with_admin(plan, |admin| {
            admin.delete_named(topics)?;
            admin.delete_groups(&groups)
        });
        // The report of an aborted run matters more than a failed cleanup.
        if ran.as_ref().is_ok_and(|it| it.failure.is_none()) {
            deleted?;
        }
    }
    ran
}

/// Runs the workload on existing topics.
fn run_workload(
    plan: &Plan,
    scope: WindowScope,
    spread: Option<&KeySpread>,
    route: &Route,
    encoding: Encoding,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let scope = if plan.has_lane_per_partition() {
        // These lanes are the same for every cluster.
        WindowScope::Leader
    } else {
        scope
    };
    let requests_filling = if scope.is_sticky(plan) {
        1
    } else {
        route.leaders.len()
    };
    let batches = &BatchPool::new(plan, spread, requests_filling);
    let cursors = cursors(&ends(plan, route)?, &[]);
    let idle: Vec<Stream> = (0..plan.idle)
        .map(|_| route.brokers.connect(plan.address, RESPONSE_TIMEOUT))
        .map(|connection| connection.map(Connection::into_stream))
        .collect::<Result<_, _>>()?;

    let shared = Shared::new();
    let job = Job {
        plan,
        batches,
        route,
        shared: &shared,
        encoding,
        scope,
        schedule: None,
        quota: None,
    };
    let ran = match plan.workload {
        Workload::Consume => replay(&job, &cursors, observer),
        Workload::Produce | Workload::Both | Workload::EndToEnd => live(&job, &cursors, observer),
    };
    drop(idle);
    Ok(Outcome {
        batch_records: batches.records,
        batch_bytes: ByteCount(batches.batch_bytes),
        ..ran?
    })
}

/// Runs a producing workload, with or without tailing consumers, then verifies all records.
fn live(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let plan = job.plan;
    let filled = match plan.backlog.0 {
        0 => Vec::new(),
        _ => fill(
            job,
            plan.backlog,
            plan.producers..plan.all_producers(),
            observer,
        )?,
    };
    let (records, now) = (job.batches.records, job.shared.now_ns());
    let schedule = plan
        .rate
        .map(|rate| Schedule::new(plan, job.route, rate, records, now))
        .map(|it| it.sticky(plan, job.scope.is_sticky(plan)));
    let job = Job {
        schedule: schedule.as_ref(),
        quota: quota(job),
        ..*job
    };
    let mut driver = RunDriver::new(&job);
    let (produced, consumed) = match plan.workload {
        Workload::EndToEnd => driver.end_to_end(cursors, observer),
        Workload::Both if plan.joins => {
            let task = match plan.backlog.0 {
                0 => GroupTask::Follow,
                _ => GroupTask::CatchUp(acknowledged(&job, &filled)),
            };
            let results = driver.with_groups(cursors, task, observer);
            return verify_groups(&job, driver, results, filled, cursors, observer);
        }
        Workload::Produce | Workload::Both | Workload::Consume => {
            driver.produce_and_follow(cursors, observer)
        }
    };
    let mut outcome = std::mem::take(&mut driver.outcome);
    let mut ledger = build_ledger(&job, produced, &mut outcome);
    // Every group has read the same streams.
    let mut readings: BTreeMap<u32, ReadHistory> = BTreeMap::new();
    for (group, end) in consumed {
        outcome.consumed.absorb(&end.side);
        outcome.failure = outcome.failure.take().or(end.failure);
        readings.entry(group).or_default().absorb(end.reading);
    }
    close_measurement(&job, &driver, &mut outcome);
    read_back(&job, &mut ledger, cursors, &mut outcome, observer)?;
    for reading in readings.into_values() {
        outcome.verdict.add_wrongs(reading.verify(&ledger, false));
    }
    Ok(outcome)
}

/// Returns the records per lane, if the run has a fixed record count.
fn quota(job: &Job<'_>) -> Option<u64> {
    let lanes = match job.plan.workload {
        Workload::EndToEnd => 1,
        Workload::Produce | Workload::Both | Workload::Consume => {
            let lanes = job.route.lanes_of(0..job.plan.producers).into_iter();
            lanes.filter(|it| job.uses(*it)).count() as u64
        }
    };
    match job.plan.length {
        Length::Records(records) => Some(records.div_ceil(lanes)),
        Length::Time(_) => None,
    }
}

/// Sets the measurement's duration and, for an open loop, the achieved fraction of its rate.
fn close_measurement(job: &Job<'_>, driver: &RunDriver<'_>, outcome: &mut Outcome) {
    let since = driver.measuring_since;
    // A run with a fixed record count ends at its last response.
    if matches!(job.plan.length, Length::Records(_)) {
        let last = Duration::from_nanos(outcome.produced.last_ns.max(outcome.consumed.last_ns));
        outcome.elapsed = last.saturating_sub(since);
    }
    let Some(schedule) = job.schedule else {
        return;
    };
    let lanes = job.route.lanes_of(0..job.plan.producers).into_iter();
    let end_ns = match job.quota {
        Some(_) => outcome.produced.last_ns,
        None => (since + outcome.elapsed).as_nanos() as u64,
    };
    let measured = Measured {
        schedule,
        lanes: lanes.map(|it| (it, job.request_records(it))).collect(),
        time: since.as_nanos() as u64..end_ns,
    };
    outcome.rate_kept = Some(match job.quota {
        Some(quota) => measured.share_of_duration(quota),
        None => measured.share_of_due(outcome.produced.records),
    });
}

/// Verifies the log, and separately each group that tailed it.
fn verify_groups(
    job: &Job<'_>,
    mut driver: RunDriver<'_>,
    mut results: GroupResults,
    filled: Vec<ProducerResult>,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let mut outcome = std::mem::take(&mut driver.outcome);
    let mut ledger = build_ledger(job, std::mem::take(&mut results.produced), &mut outcome);
    for end in filled {
        ledger.streams.extend(end.streams);
    }
    outcome.consumed = std::mem::take(&mut results.consumed);
    outcome.failure = outcome.failure.take().or(results.failure.take());
    close_measurement(job, &driver, &mut outcome);
    read_back(job, &mut ledger, cursors, &mut outcome, observer)?;
    outcome.add_groups(results.verify(&ledger));
    Ok(outcome)
}

/// Produces `bytes` at maximum speed. Fails if any batch is rejected.
fn fill(
    job: &Job<'_>,
    bytes: ByteCount,
    producers: Range<u32>,
    observer: &mut dyn Observer,
) -> Result<Vec<ProducerResult>, LoadError> {
    observer.stage("filling the topic");
    let batches = bytes.0.div_ceil(job.batches.batch_bytes);
    let records = batches * u64::from(job.batches.records);
    let lanes = job.route.lanes_of(producers);
    let filling = Shared::new();
    filling.enter(Phase::Measure);
    let fill = Job {
        shared: &filling,
        scope: WindowScope::Leader,
        quota: Some(records.div_ceil(lanes.len() as u64)),
        ..*job
    };
    let mut ends = thread::scope(|scope| join_producers(start_producers(scope, fill, lanes)));
    let failure = ends.iter_mut().find_map(|end| {
        let refusal = end.side.errors.keys().next().map(|&code| {
            let request = "Produce";
            LoadError::Refused { request, code }
        });
        end.failure.take().or(refusal)
    });
    failure.map_or(Ok(ends), Err)
}

fn acknowledged(job: &Job<'_>, ends: &[ProducerResult]) -> u64 {
    let batches = ends.iter().flat_map(|it| it.streams.values()).map(Vec::len);
    batches.sum::<usize>() as u64 * u64::from(job.batches.records)
}

/// Runs the consume workload: fills the topic, verifies it once, then reads it repeatedly.
fn replay(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let produced = fill(job, job.plan.fill, 0..job.plan.producers, observer)?;
    let mut ledger = build_ledger(job, produced, &mut Outcome::default());
    observer.stage("verifying the filled topic");
    let verdict = check(job, &mut ledger, cursors)?;
    let ends = ends(job.plan, job.route)?;
    if job.plan.joins {
        return read_once(job, cursors, &ends, verdict, &ledger, observer);
    }

    observer.stage("reading the topic repeatedly");
    let filled = self::cursors(&starts(cursors), &ends);
    let mut driver = RunDriver::new(job);
    let read = driver.read_repeatedly(&filled, &ledger, observer);
    let mut outcome = driver.outcome;
    outcome.verdict = verdict;
    for (end, faults) in read {
        outcome.consumed.absorb(&end.side);
        outcome.failure = outcome.failure.take().or(end.failure);
        outcome.verdict.add_wrongs(faults);
    }
    Ok(outcome)
}

/// Has each group read the existing records once. Measures without a warm-up until all are done.
fn read_once(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
    ends: &[i64],
    verdict: Verdict,
    ledger: &Ledger,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let plan = Plan {
        warm_up: Duration::ZERO,
        ..job.plan.clone()
    };
    let job = Job {
        plan: &plan,
        ..*job
    };
    let mut driver = RunDriver::new(&job);
    let mut results = driver.with_groups(cursors, GroupTask::ReadOnce(ends), observer);
    let mut outcome = std::mem::take(&mut driver.outcome);
    outcome.verdict = verdict;
    outcome.consumed = std::mem::take(&mut results.consumed);
    outcome.failure = results.failure.take();
    let last = Duration::from_nanos(outcome.consumed.last_ns);
    outcome.elapsed = last.saturating_sub(driver.measuring_since);
    outcome.add_groups(results.verify(ledger));
    Ok(outcome)
}

/// Verifies the records and sets the verdict. An aborted run keeps its outcome if reading fails.
fn read_back(
    job: &Job<'_>,
    ledger: &mut Ledger,
    cursors: &[PartitionCursor],
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<(), LoadError> {
    if outcome.has_lost_cluster(job.plan) {
        outcome.not_read_back = Some("the cluster is not available".to_owned());
        return Ok(());
    }
    observer.stage("reading everything back");
    match check(job, ledger, cursors) {
        Ok(verdict) => outcome.verdict = verdict,
        Err(error) if outcome.failure.is_some() => outcome.not_read_back = Some(error.to_string()),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Verifies the stored records, reading from the current leaders.
fn check(
    job: &Job<'_>,
    ledger: &mut Ledger,
    cursors: &[PartitionCursor],
) -> Result<Verdict, LoadError> {
    with_current_leaders(job.plan, job.route, |route| {
        check_at(&Job { route, ..*job }, ledger, cursors)
    })
}

/// Verifies all retained records. Restarts from the new log start if retention overtakes the
/// reader.
fn check_at(
    job: &Job<'_>,
    ledger: &mut Ledger,
    cursors: &[PartitionCursor],
) -> Result<Verdict, LoadError> {
    let mut tries = 1;
    loop {
        let mut starts = starts(cursors);
        if job.plan.expires() {
            starts = offsets(job.plan, job.route, EARLIEST)?;
            ledger.log_starts = starts.clone();
        }
        let ends = ends(job.plan, job.route)?;
        let checked = verify(job, ledger, &self::cursors(&starts, &ends));
        ledger.log_starts.clear();
        let is_gone = matches!(
            checked,
            Err(LoadError::Refused { code, .. }) if code == ErrorCode::OffsetOutOfRange as i16
        );
        if !(is_gone && job.plan.expires() && tries < VERIFY_ATTEMPTS_MAX) {
            return checked;
        }
        tries += 1;
    }
}

/// Merges the producers' acknowledged offsets into a ledger, and their statistics into `outcome`.
fn build_ledger(job: &Job<'_>, produced: Vec<ProducerResult>, outcome: &mut Outcome) -> Ledger {
    let batch_records = u64::from(job.batches.records);
    let mut ledger = Ledger {
        batch_records,
        ..Ledger::default()
    };
    for end in produced {
        outcome.produced.absorb(&end.side);
        outcome.failure = outcome.failure.take().or(end.failure);
        ledger.streams.extend(end.streams);
    }
    ledger
}

fn starts(cursors: &[PartitionCursor]) -> Vec<i64> {
    cursors.iter().map(|cursor| cursor.next).collect()
}

/// Returns a cursor for each partition. One that `ends` lacks has no end.
fn cursors(starts: &[i64], ends: &[i64]) -> Vec<PartitionCursor> {
    let cursor = |at: usize| PartitionCursor {
        partition: at as u32,
        next: starts[at],
        end: ends.get(at).copied().unwrap_or(i64::MAX),
    };
    (0..starts.len()).map(cursor).collect()
}
