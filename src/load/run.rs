//! A whole run: make the topic, drive it, read everything back, judge, delete.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::admin::Admin;
use super::cargo::Cargo;
use super::conductor::{Conductor, join_producers, start_producers};
use super::consumer::Place;
use super::follow::{ask_any, begins, ends};
use super::form::Form;
use super::groups::{Gathered, GroupOutcome, GroupTask};
use super::guarantees::Guarantees;
use super::ledger::{Ledger, Reading, Verdict};
use super::measure::{Latencies, Phase, Shared, Side};
use super::open::Schedule;
use super::rate::Measured;
use super::records::KeySpread;
use super::route::Route;
use super::sender::{Job, ProducerEnd, connect};
use super::verify::verify;
use super::{Length, LoadError, Plan, WindowScope, Workload};
use crate::base::ByteCount;
use crate::wire::ErrorCode;

/// Of what is being deleted meanwhile.
const CHECKS_MAX: u32 = 10;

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

/// Watches a run; samples the broker where the measured part begins and ends.
pub trait Observer {
    fn stage(&mut self, _what: &str) {}
    fn measuring_begins(&mut self) {}
    fn tick(&mut self, _tick: &Tick) {}
    fn measuring_ends(&mut self) {}
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    pub produced: Side,
    pub consumed: Side,
    /// The measured part.
    pub elapsed: Duration,
    pub verdict: Verdict,
    pub batch_records: u32,
    /// The average size of a batch as it travels.
    pub batch_bytes: ByteCount,
    /// How long it took to create the topics, until all partitions had leaders.
    pub made_in: Duration,
    /// How long the broker then took to describe all topics that it has.
    pub described_in: Duration,
    /// Why the run broke off, if it did.
    pub failure: Option<LoadError>,
    /// Why the records could not be read back, if so. `verdict` is empty then.
    pub not_read_back: Option<String>,
    /// (since the run began, records produced, records consumed), ten times a second.
    pub samples: Vec<(Duration, u64, u64)>,
    /// (since the run began, p99 of the latencies in the second before), of the measured part.
    pub pace: Vec<(Duration, Duration)>,
    /// Records per second that the plan asks for.
    pub rate_wanted: Option<u64>,
    /// The share of that rate that the producers kept, from 0 to 1. It is taken against their
    /// schedule, so that the start and the end of a short run do not lower it.
    pub rate_kept: Option<f64>,
    /// Replicas, `acks` and durability, as the broker described them before the run.
    pub guarantees: Option<Guarantees>,
    /// The results of groups that were joined.
    pub groups: Vec<GroupOutcome>,
    /// Consumers followed producers without a fixed rate. Their waits only show how fast records
    /// came, so the run's latency is the producers'.
    pub is_chase: bool,
}

impl Outcome {
    /// Whether the run may report a speed: it ran to its end, no batch was refused, and
    /// everything acknowledged was read back as it was sent.
    pub fn holds(&self) -> bool {
        self.failure.is_none() && self.verdict.holds() && self.errors().is_empty()
    }

    /// The latencies of the side that the run is about.
    pub fn latencies(&self) -> &Latencies {
        match self.is_chase || self.consumed.latencies.is_empty() {
            true => &self.produced.latencies,
            false => &self.consumed.latencies,
        }
    }

    /// True if the run broke off after it had retried in vain. More requests would wait as long.
    fn has_lost_cluster(&self, plan: &Plan) -> bool {
        let is_outage = |error: &LoadError| match error {
            LoadError::Refused { code, .. } => {
                ErrorCode::from_i16(*code).is_some_and(|it| it.is_retriable())
            }
            other => other.may_pass(),
        };
        plan.follows() && self.failure.as_ref().is_some_and(is_outage)
    }

    fn add_groups(&mut self, groups: Vec<GroupOutcome>) {
        for group in &groups {
            self.verdict.add_wrongs(group.verdict.clone());
        }
        self.groups = groups;
    }

    /// Kafka error codes and how many batches they answered.
    pub fn errors(&self) -> BTreeMap<i16, u64> {
        let mut errors = self.produced.errors.clone();
        for (code, count) in &self.consumed.errors {
            *errors.entry(*code).or_default() += count;
        }
        errors
    }
}

/// Runs `plan` and judges it. An error means that there was nothing to judge.
pub fn run(plan: &Plan, observer: &mut dyn Observer) -> Result<Outcome, LoadError> {
    run_with_scope(plan, WindowScope::Leader, observer)
}

/// As `run`. With `WindowScope::Producer`, brokers get the same load however many ids they list.
pub fn run_with_scope(
    plan: &Plan,
    scope: WindowScope,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    plan.check()?;
    let spread = plan.keys.spread(plan.partitions);
    let mut admin = Admin::connect(plan.address)?;
    let form = admin.form()?;
    admin.check_topics(plan)?;
    observer.stage("making the topic");
    let making = Instant::now();
    let made = admin.create_topics(plan).map(|()| making.elapsed());
    let mut brokers = vec![plan.address];
    let ran = made.and_then(|made_in| {
        let route = match plan.has_lane_per_partition() {
            true => admin.route_by_partition(plan, spread.as_ref())?,
            false => admin.route(plan, spread.as_ref())?,
        };
        brokers.clone_from(&route.brokers);
        let described_in = admin.describe_all()?;
        let guarantees = Some(admin.guarantees(plan)?);
        let outcome = on_topics(plan, scope, spread.as_ref(), &route, form, observer)?;
        Ok(Outcome {
            made_in,
            described_in,
            rate_wanted: plan.rate,
            guarantees,
            is_chase: plan.workload == Workload::Both && plan.rate.is_none(),
            ..outcome
        })
    });
    // Also after a failure: the broker may be in real use, and the topics would be left there.
    if !plan.keep_topic && !ran.as_ref().is_ok_and(|it| it.has_lost_cluster(plan)) {
        let groups = ran.iter().flat_map(|it| &it.groups);
        let groups: Vec<String> = groups.map(|it| it.name.clone()).collect();
        let delete = |admin: &mut Admin| {
            admin.delete_topics(plan)?;
            admin.delete_groups(&groups)
        };
        let deleted = match plan.is_replicated() {
            // The broker that was asked first may be gone.
            true => ask_any(&brokers, delete),
            false => delete(&mut admin),
        };
        // The report of a run that broke off matters more than this second failure.
        if ran.as_ref().is_ok_and(|it| it.failure.is_none()) {
            deleted?;
        }
    }
    ran
}

/// The run itself, on topics that exist.
fn on_topics(
    plan: &Plan,
    scope: WindowScope,
    spread: Option<&KeySpread>,
    route: &Route,
    form: Form,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let scope = match plan.has_lane_per_partition() {
        // These lanes are the same for every cluster.
        true => WindowScope::Leader,
        false => scope,
    };
    let requests_filling = match scope.is_sticky(plan) {
        true => 1,
        false => route.leaders.len(),
    };
    let cargo = &Cargo::new(plan, spread, requests_filling);
    let places = places(&ends(plan, route)?, None);
    let idle: Vec<TcpStream> = (0..plan.idle)
        .map(|_| connect(plan.address))
        .collect::<Result<_, _>>()?;

    let shared = Shared::new();
    let job = Job {
        plan,
        cargo,
        route,
        shared: &shared,
        form,
        scope,
        schedule: None,
        quota: None,
    };
    let ran = match plan.workload {
        Workload::Consume => replay(&job, &places, observer),
        Workload::Produce | Workload::Both | Workload::EndToEnd => live(&job, &places, observer),
    };
    drop(idle);
    Ok(Outcome {
        batch_records: cargo.records,
        batch_bytes: ByteCount(cargo.batch_bytes),
        ..ran?
    })
}

/// Producing, with or without consumers at the tail; then everything is read back.
fn live(
    job: &Job<'_>,
    places: &[Place],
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
    let (records, now) = (job.cargo.records, job.shared.now_ns());
    let schedule = plan
        .rate
        .map(|rate| Schedule::new(plan, job.route, rate, records, now))
        .map(|it| it.sticky(plan, job.scope.is_sticky(plan)));
    let job = Job {
        schedule: schedule.as_ref(),
        quota: quota(job),
        ..*job
    };
    let mut conductor = Conductor::new(&job);
    let ran = match plan.workload {
        Workload::EndToEnd => conductor.end_to_end(places, observer),
        Workload::Both if plan.joins => {
            let task = match plan.backlog.0 {
                0 => GroupTask::Follow,
                _ => GroupTask::CatchUp(acknowledged(&job, &filled)),
            };
            let gathered = conductor.with_groups(places, task, observer);
            return judge_groups(&job, conductor, gathered, filled, places, observer);
        }
        Workload::Produce | Workload::Both | Workload::Consume => {
            conductor.produce_and_follow(places, observer)
        }
    };
    let (produced, consumed) = ran;
    let mut outcome = std::mem::take(&mut conductor.outcome);
    let mut ledger = settle(&job, produced, &mut outcome);
    // Every group has read the same streams.
    let mut readings: BTreeMap<u32, Reading> = BTreeMap::new();
    for (group, end) in consumed {
        outcome.consumed.absorb(&end.side);
        outcome.failure = outcome.failure.take().or(end.failure);
        readings.entry(group).or_default().absorb(end.reading);
    }
    close_measurement(&job, &conductor, &mut outcome);
    read_back(&job, &mut ledger, places, &mut outcome, observer)?;
    for reading in readings.into_values() {
        outcome.verdict.add_wrongs(reading.judge(&ledger, false));
    }
    Ok(outcome)
}

/// Records of each lane, if that is what ends the run.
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

/// Sets the duration of the measured part, and how well an open loop kept its rate in it.
fn close_measurement(job: &Job<'_>, conductor: &Conductor<'_>, outcome: &mut Outcome) {
    let since = conductor.measuring_since;
    // A counted run is over when its last reply has come.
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

/// Groups were at the tail: every one is judged by itself, and the log too.
fn judge_groups(
    job: &Job<'_>,
    mut conductor: Conductor<'_>,
    mut gathered: Gathered,
    filled: Vec<ProducerEnd>,
    places: &[Place],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let mut outcome = std::mem::take(&mut conductor.outcome);
    let mut ledger = settle(job, std::mem::take(&mut gathered.produced), &mut outcome);
    for end in filled {
        ledger.streams.extend(end.streams);
    }
    outcome.consumed = std::mem::take(&mut gathered.consumed);
    outcome.failure = outcome.failure.take().or(gathered.failure.take());
    close_measurement(job, &conductor, &mut outcome);
    read_back(job, &mut ledger, places, &mut outcome, observer)?;
    outcome.add_groups(gathered.judge(&ledger));
    Ok(outcome)
}

/// Sends this amount as fast as the broker takes it. Fails if any batch was not accepted.
fn fill(
    job: &Job<'_>,
    bytes: ByteCount,
    producers: Range<u32>,
    observer: &mut dyn Observer,
) -> Result<Vec<ProducerEnd>, LoadError> {
    observer.stage("filling the topic");
    let batches = bytes.0.div_ceil(job.cargo.batch_bytes);
    let records = batches * u64::from(job.cargo.records);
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

fn acknowledged(job: &Job<'_>, ends: &[ProducerEnd]) -> u64 {
    let batches = ends.iter().flat_map(|it| it.streams.values()).map(Vec::len);
    batches.sum::<usize>() as u64 * u64::from(job.cargo.records)
}

/// Filling a topic, checking it once, then reading it over and over.
fn replay(
    job: &Job<'_>,
    places: &[Place],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let produced = fill(job, job.plan.fill, 0..job.plan.producers, observer)?;
    let mut ledger = settle(job, produced, &mut Outcome::default());
    observer.stage("checking what was filled in");
    let verdict = check(job, &mut ledger, places)?;
    let ends = ends(job.plan, job.route)?;
    if job.plan.joins {
        return read_once(job, places, &ends, verdict, &ledger, observer);
    }

    observer.stage("reading it over and over");
    let filled = self::places(&starts(places), Some(&ends));
    let mut conductor = Conductor::new(job);
    let read = conductor.read_over_and_over(&filled, &ledger, observer);
    let mut outcome = conductor.outcome;
    outcome.verdict = verdict;
    for (end, wrongs) in read {
        outcome.consumed.absorb(&end.side);
        outcome.failure = outcome.failure.take().or(end.failure);
        outcome.verdict.add_wrongs(wrongs);
    }
    Ok(outcome)
}

/// Groups read the records that are there, once. Measured from the first record on, until all
/// groups have read all.
fn read_once(
    job: &Job<'_>,
    places: &[Place],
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
    let mut conductor = Conductor::new(&job);
    let mut gathered = conductor.with_groups(places, GroupTask::ReadOnce(ends), observer);
    let mut outcome = std::mem::take(&mut conductor.outcome);
    outcome.verdict = verdict;
    outcome.consumed = std::mem::take(&mut gathered.consumed);
    outcome.failure = gathered.failure.take();
    let last = Duration::from_nanos(outcome.consumed.last_ns);
    outcome.elapsed = last.saturating_sub(conductor.measuring_since);
    outcome.add_groups(gathered.judge(ledger));
    Ok(outcome)
}

/// Sets the verdict. A run that broke off keeps its outcome even if nothing can be read any more.
fn read_back(
    job: &Job<'_>,
    ledger: &mut Ledger,
    places: &[Place],
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<(), LoadError> {
    if outcome.has_lost_cluster(job.plan) {
        outcome.not_read_back = Some("the cluster is not available".to_owned());
        return Ok(());
    }
    observer.stage("reading everything back");
    match check(job, ledger, places) {
        Ok(verdict) => outcome.verdict = verdict,
        Err(error) if outcome.failure.is_some() => outcome.not_read_back = Some(error.to_string()),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Judges what is there, wherever it is led now.
fn check(job: &Job<'_>, ledger: &mut Ledger, places: &[Place]) -> Result<Verdict, LoadError> {
    if !job.plan.is_replicated() {
        return check_at(job, ledger, places);
    }
    ask_any(&job.route.brokers, |admin| {
        let route = &admin.route(job.plan, None)?;
        check_at(&Job { route, ..*job }, ledger, places)
    })
}

/// Reads everything that is still there. If old records are being deleted meanwhile, it reads again
/// from where the log begins then.
fn check_at(job: &Job<'_>, ledger: &mut Ledger, places: &[Place]) -> Result<Verdict, LoadError> {
    let mut tries = 1;
    loop {
        let mut starts = starts(places);
        if job.plan.expires() {
            starts = begins(job.plan, job.route)?;
            ledger.begins = starts.clone();
        }
        let ends = ends(job.plan, job.route)?;
        let checked = verify(job, ledger, &self::places(&starts, Some(&ends)));
        ledger.begins.clear();
        let is_gone = matches!(
            checked,
            Err(LoadError::Refused { code, .. }) if code == ErrorCode::OffsetOutOfRange as i16
        );
        if !(is_gone && job.plan.expires() && tries < CHECKS_MAX) {
            return checked;
        }
        tries += 1;
    }
}

/// Gathers the producers' promises into one ledger.
fn settle(job: &Job<'_>, produced: Vec<ProducerEnd>, outcome: &mut Outcome) -> Ledger {
    let batch_records = u64::from(job.cargo.records);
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

fn starts(places: &[Place]) -> Vec<i64> {
    places.iter().map(|place| place.next).collect()
}

fn places(starts: &[i64], ends: Option<&[i64]>) -> Vec<Place> {
    let end_of = |at: usize| {
        ends.and_then(|ends| ends.get(at))
            .copied()
            .unwrap_or(i64::MAX)
    };
    let numbered = starts.iter().enumerate();
    numbered
        .map(|(at, next)| Place {
            partition: at as u32,
            next: *next,
            end: end_of(at),
        })
        .collect()
}
