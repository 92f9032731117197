//! A complete run: creates the topics, applies the load, verifies all records, and deletes the
//! topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::admin::Admin;
use super::batch_pool::BatchPool;
use super::consumer::PartitionCursor;
use super::driver::{RunDriver, join_producers, start_producers};
use super::encoding::Encoding;
use super::follow::{Brokers, ends};
use super::group_setup::{check_protocol, delete_groups};
use super::groups::{GroupResults, GroupTask};
use super::interrupt::wait_until;
use super::ledger::{Ledger, ReadHistory};
use super::measure::{Phase, Shared};
use super::observer::Observer;
use super::outcome::Outcome;
use super::producer::ProducerResult;
use super::rate::{drains, rate_kept};
use super::records::KeySpread;
use super::replay::replay;
use super::route::{Partitioner, Route};
use super::sender::{Job, RESPONSE_TIMEOUT};
use super::stamp::Writer;
use super::verify::{Readers, verify};
use super::{Batching, Length, LoadError, Plan, WindowScope, Workload};
use thalweg_base::ByteCount;
use thalweg_client::{Connection, Connector, Stream};

/// Runs `plan` with the TLS settings and the login of `connector`, and verifies the records. An
/// error means that the run produced no outcome.
pub fn run(
    plan: &Plan,
    connector: &Connector,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let plan = &plan.effective();
    plan.check()?;
    let writer = Writer::random();
    let spread = plan.keys.spread(plan.partitions);
    let mut admin = Admin::connect(plan.address, connector)?;
    let encoding = Encoding::of(&admin.connection)?;
    check_protocol(plan, &admin.connection)?;
    admin.check_topics(plan)?;
    observer.stage("creating the topic");
    let started = Instant::now();
    let created = admin.create_topics(plan).map(|()| started.elapsed());
    let mut brokers = Brokers {
        addresses: vec![plan.address],
        connector: connector.clone(),
    };
    let has_run = created.is_ok();
    let ran = created.and_then(|made_in| {
        let route = admin.route(plan)?;
        brokers.clone_from(&route.brokers);
        let described_in = admin.describe_all()?;
        let guarantees = Some(admin.guarantees(plan)?);
        let nodes = admin.brokers()? as u32;
        let outcome = run_workload(plan, spread.as_ref(), &route, encoding, writer, observer)?;
        Ok(Outcome {
            made_in,
            nodes,
            described_in,
            rate_wanted: plan.rate,
            guarantees,
            is_chase: plan.workload == Workload::Both && plan.rate.is_none(),
            ..outcome
        })
    });
    // Clean up after a failure too, since the broker may be in production use.
    if !ran.as_ref().is_ok_and(|it| it.has_lost_cluster(plan)) {
        // After a lost connection, looking for coordinators would only time out.
        let has_groups = has_run && !ran.as_ref().is_err_and(LoadError::is_retriable);
        // A broker with outdated metadata hides an existing topic from `check_topics`.
        let deleted = clean_up(plan, &brokers, &admin.created, has_groups.then_some(writer));
        // The report of an aborted run matters more than a failed cleanup.
        if ran
            .as_ref()
            .is_ok_and(|it| it.failure.is_none() && !it.is_interrupted)
        {
            deleted?;
        }
    }
    ran
}

/// Deletes the `created` topics unless they are to be kept, and the groups of `writer`.
fn clean_up(
    plan: &Plan,
    brokers: &Brokers,
    created: &[String],
    writer: Option<Writer>,
) -> Result<(), LoadError> {
    // Kafka cannot delete a share group whose topic is gone.
    let groups = writer.map_or(Ok(()), |it| delete_groups(plan, brokers, it));
    if !plan.keep_topic {
        // The first connection is closed if its broker is down, or the run outlasted its idle
        // timeout.
        brokers.with_admin(plan, |admin| admin.delete_named(created))?;
    }
    groups
}

/// Runs the workload on existing topics.
fn run_workload(
    plan: &Plan,
    spread: Option<&KeySpread>,
    route: &Route,
    encoding: Encoding,
    writer: Writer,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let records_max = match plan.batching {
        Batching::Java | Batching::Librdkafka => u32::MAX,
        Batching::Fixed if plan.scope.is_sticky(plan) => plan.batch_records_max(1),
        Batching::Fixed => {
            let leaders = (0..)
                .zip(&route.led_by)
                .filter(|it| plan.has_partition(it.0));
            plan.batch_records_max(BTreeSet::from_iter(leaders.map(|it| it.1)).len())
        }
    };
    let batches = &BatchPool::new(plan, spread, records_max, writer);
    let cursors = cursors(plan, &ends(plan, route)?);
    let idle: Vec<Stream> = (0..plan.idle)
        .map(|_| route.brokers.connect(plan.address, RESPONSE_TIMEOUT))
        .map(|connection| connection.map(Connection::into_stream))
        .collect::<Result<_, _>>()?;

    let mut shared = Shared::new();
    shared.consumed.samples_records = plan.samples_records;
    let job = Job {
        plan,
        batches,
        route,
        shared: &shared,
        encoding,
        partitioner: &partitioner(plan, spread, route),
        rate: plan.rate,
        quota: None,
    };
    let ran = match plan.workload {
        Workload::Consume => consume(&job, &cursors, observer),
        Workload::Produce | Workload::Both | Workload::EndToEnd => live(&job, &cursors, observer),
    };
    drop(idle);
    let mut outcome = ran?;
    outcome.is_interrupted = shared.is_interrupted();
    let is_empty = outcome.produced.records + outcome.consumed.records == 0;
    if outcome.is_interrupted && is_empty && outcome.verdict.holds() {
        return Err(outcome.failure.unwrap_or(LoadError::Interrupted));
    }
    // The mean would hide the size of a batch that was refused as too large.
    if outcome.batch_records == 0 || !outcome.produced.errors.is_empty() {
        outcome.batch_records = batches.records;
        outcome.batch_bytes = ByteCount(batches.batch_bytes);
        outcome.uncompressed_batch_bytes = ByteCount(batches.uncompressed_bytes);
    }
    Ok(outcome)
}

/// Returns the run's partitioner. An end-to-end run has a single fetch in flight, so it uses the
/// partitions of one leader, or only one partition if leaders can change.
fn partitioner(plan: &Plan, spread: Option<&KeySpread>, route: &Route) -> Partitioner {
    let all = Partitioner::new(plan, spread, |_| true);
    if plan.workload != Workload::EndToEnd {
        return all;
    }
    let first = all.partitions()[0];
    let has_same_leader = |it| !plan.follows() && route.leader_of(it) == route.leader_of(first);
    Partitioner::new(plan, spread, |it| it == first || has_same_leader(it))
}

/// Runs a producing workload, with or without tailing consumers, then verifies all records.
fn live(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let plan = job.plan;
    let filled = match plan.backlog.0 {
        0 => ProducerResult::default(),
        _ => fill(
            job,
            plan.backlog,
            plan.producers..plan.all_producers(),
            observer,
        )?,
    };
    let job = Job {
        quota: quota(job),
        ..*job
    };
    let mut driver = RunDriver::new(&job);
    let (produced, consumed) = match plan.workload {
        Workload::EndToEnd => driver.end_to_end(cursors, observer),
        Workload::Both if plan.joins => {
            let task = match plan.backlog.0 {
                0 => GroupTask::Follow,
                _ => GroupTask::CatchUp(filled.readable()),
            };
            let results = driver.with_groups(cursors, task, observer)?;
            return verify_groups(&job, driver, results, filled, cursors, observer);
        }
        Workload::Produce | Workload::Both | Workload::Consume => {
            driver.produce_and_follow(cursors, observer)
        }
    };
    let mut outcome = std::mem::take(&mut driver.outcome);
    // Every group has read the same streams.
    let mut readings: BTreeMap<u32, ReadHistory> = BTreeMap::new();
    for (group, end) in consumed {
        outcome.consumed.absorb(&end.side);
        outcome.failure = outcome.failure.take().or(end.failure);
        readings.entry(group).or_default().absorb(end.reading);
    }
    let mut ledger = close_measurement(&driver, produced, &mut outcome);
    read_back(&job, &mut ledger, cursors, &mut outcome, observer)?;
    for reading in readings.into_values() {
        outcome.verdict.add_wrongs(reading.verify(&ledger, false));
    }
    Ok(outcome)
}

/// Returns the records per producer, if the run has a fixed or a maximum record count.
fn quota(job: &Job<'_>) -> Option<u64> {
    let records = match job.plan.length {
        Length::Records(records) => records,
        Length::Time(_) => job.plan.records_max?,
    };
    let each = match job.plan.workload {
        Workload::EndToEnd => records,
        Workload::Produce | Workload::Both | Workload::Consume => {
            records.div_ceil(job.plan.producers.into())
        }
    };
    Some(match job.plan.batching {
        Batching::Fixed => each.next_multiple_of(job.batches.records.into()),
        Batching::Java | Batching::Librdkafka => each,
    })
}

/// Adds the producers' results, the duration and the kept rate to `outcome`, and returns the
/// ledger.
fn close_measurement(
    driver: &RunDriver<'_>,
    produced: ProducerResult,
    outcome: &mut Outcome,
) -> Ledger {
    let Job {
        plan,
        shared,
        quota,
        ..
    } = driver.job;
    // A run with a fixed record count ends at its last response.
    if matches!(plan.length, Length::Records(_)) {
        let last = Duration::from_nanos(produced.side.last_ns.max(outcome.consumed.last_ns));
        outcome.elapsed = last.saturating_sub(driver.measuring_since);
    }
    if let (Some(_), Some(rate), Length::Records(_)) = (plan.burst, plan.rate, plan.length) {
        // Without the pause after the last burst, the rate would exceed the one that was offered.
        let scheduled = Duration::from_secs_f64(produced.side.records as f64 / rate as f64);
        if !shared.is_interrupted() {
            outcome.elapsed = outcome.elapsed.max(scheduled);
        }
    }
    outcome.rate_kept = rate_kept(plan, &produced, outcome, &driver.aborted);
    outcome.produced.absorb(&produced.side);
    let ledger = build_ledger(plan, produced, outcome);
    outcome.is_interrupted = shared.is_interrupted();
    let records = quota.map_or(u64::MAX, |it| it.saturating_mul(plan.producers.into()));
    outcome.drains = drains(plan, records, outcome);
    ledger
}

/// Verifies the log, and separately each group that tailed it.
fn verify_groups(
    job: &Job<'_>,
    mut driver: RunDriver<'_>,
    mut results: GroupResults,
    filled: ProducerResult,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let mut outcome = std::mem::take(&mut driver.outcome);
    outcome.consumed = std::mem::take(&mut results.consumed);
    outcome.failure = outcome.failure.take().or(results.failure.take());
    let produced = std::mem::take(&mut results.produced);
    let mut ledger = close_measurement(&driver, produced, &mut outcome);
    ledger.streams.extend(filled.streams);
    ledger.aborted.extend(filled.aborted);
    read_back(job, &mut ledger, cursors, &mut outcome, observer)?;
    outcome.add_groups(results.verify(&ledger, outcome.failure.is_none()));
    Ok(outcome)
}

/// Produces `bytes` at maximum speed. Fails if any batch is rejected.
fn fill(
    job: &Job<'_>,
    bytes: ByteCount,
    producers: Range<u32>,
    observer: &mut dyn Observer,
) -> Result<ProducerResult, LoadError> {
    observer.stage("filling the topic");
    let batches = bytes.0.div_ceil(job.batches.batch_bytes);
    let records = batches * u64::from(job.batches.records);
    let filling = Shared::new();
    filling.enter(Phase::Measure);
    let plan = Plan {
        scope: WindowScope::Leader,
        ..job.plan.clone()
    };
    let fill = Job {
        plan: &plan,
        shared: &filling,
        rate: None,
        quota: Some(records.div_ceil(producers.len() as u64)),
        ..*job
    };
    let mut end = thread::scope(|scope| {
        let producers = start_producers(scope, fill, producers);
        wait_until(job.shared, observer, Duration::ZERO, || {
            producers.iter().all(|it| it.is_finished())
        });
        filling.enter(Phase::Stop);
        join_producers(producers)
    });
    if job.shared.is_interrupted() {
        return Err(LoadError::Interrupted);
    }
    let refusal = end.side.errors.keys().next().map(|&code| {
        let request = "Produce";
        LoadError::Refused { request, code }
    });
    end.failure.take().or(refusal).map_or(Ok(end), Err)
}

/// Runs the consume workload: fills the topic, verifies it once, then reads it repeatedly.
fn consume(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let produced = fill(job, job.plan.fill, 0..job.plan.producers, observer)?;
    let mut outcome = Outcome::default();
    let records = produced.readable();
    let mut ledger = build_ledger(job.plan, produced, &mut outcome);
    outcome.partition_records = ledger.partition_records(job.plan.all_partitions() as u32);
    observer.stage("verifying the filled topic");
    let verified = verify(job, &mut ledger, cursors, Readers::of(job), observer)?;
    (outcome.verdict, outcome.foreign_records) = (verified.verdict, verified.foreign);
    let ends = ends(job.plan, job.route)?;
    if job.plan.joins {
        let task = GroupTask::ReadOnce(&ends, records);
        return read_once(job, cursors, task, outcome, &ledger, observer);
    }

    observer.stage("reading the topic repeatedly");
    let to_end = |it: &PartitionCursor| PartitionCursor {
        end: ends[it.partition as usize],
        ..*it
    };
    let filled = Vec::from_iter(cursors.iter().map(to_end));
    let mut driver = RunDriver::new(job);
    driver.outcome = outcome;
    let read = driver.read_repeatedly(&filled, &ledger, observer);
    let mut outcome = driver.outcome;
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
    task: GroupTask<'_>,
    outcome: Outcome,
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
    driver.outcome = outcome;
    let mut results = driver.with_groups(cursors, task, observer)?;
    let mut outcome = std::mem::take(&mut driver.outcome);
    outcome.consumed = std::mem::take(&mut results.consumed);
    outcome.failure = results.failure.take();
    let last = Duration::from_nanos(outcome.consumed.last_ns);
    outcome.elapsed = last.saturating_sub(driver.measuring_since);
    outcome.add_groups(results.verify(ledger, outcome.failure.is_none()));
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
    if outcome.measured_from.is_none() {
        return Err(LoadError::Interrupted);
    }
    outcome.partition_records = ledger.partition_records(job.plan.all_partitions() as u32);
    if outcome.has_lost_cluster(job.plan) {
        outcome.not_read_back = Some("the cluster is not available".to_owned());
        return Ok(());
    }
    observer.stage("reading everything back");
    match verify(job, ledger, cursors, Readers::of(job), observer) {
        Ok(it) => (outcome.verdict, outcome.foreign_records) = (it.verdict, it.foreign),
        Err(LoadError::Interrupted) => {
            outcome.not_read_back = Some("it took too long after the interruption".to_owned())
        }
        Err(error) if outcome.failure.is_some() => outcome.not_read_back = Some(error.to_string()),
        Err(error) => return Err(error),
    }
    if job.plan.replays && outcome.holds() && !job.shared.is_interrupted() {
        match replay(job, ledger, cursors, observer) {
            Err(LoadError::Interrupted) => {}
            wrongs => outcome.verdict.add_wrongs(wrongs?),
        }
    }
    Ok(())
}

/// Returns the ledger of the producers, and adds their failure and mean batch to `outcome`.
fn build_ledger(plan: &Plan, produced: ProducerResult, outcome: &mut Outcome) -> Ledger {
    let batches = produced.totals.batches.max(1);
    outcome.batch_records = ((produced.totals.records + batches / 2) / batches) as u32;
    outcome.batch_bytes = ByteCount(produced.totals.bytes / batches);
    outcome.uncompressed_batch_bytes = ByteCount(produced.totals.uncompressed_bytes / batches);
    outcome.transactions = plan.transaction.map(|_| produced.transactions);
    outcome.failure = produced.failure.or(outcome.failure.take());
    Ledger {
        streams: produced.streams,
        aborted: produced.aborted,
        log_starts: Vec::new(),
    }
}

/// Returns a cursor without an end for each partition of the plan's part.
fn cursors(plan: &Plan, starts: &[i64]) -> Vec<PartitionCursor> {
    let in_part = (0..).zip(starts).filter(|it| plan.has_partition(it.0));
    Vec::from_iter(in_part.map(|(partition, next)| PartitionCursor {
        partition,
        next: *next,
        end: i64::MAX,
    }))
}
