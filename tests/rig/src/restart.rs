//! Measures the restart time after SIGKILL with very many partitions.
//!
//! Small batches go to the partitions round-robin, so every segment holds part of every partition:
//! the worst case for recovery. The load engine writes and reads back the data. All end offsets and
//! a sample of records must be equal before and after the restart.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::admin::Admin;
use thalweg_load::{Batching, Length, Observer, Plan, run};

use crate::broker::{Broker, Recipe};
use crate::campaign::Failure;
use crate::kafka::{Connection, Record};

/// The size of the load before the kill, and the time limit of the restart.
#[derive(Clone, Copy, Debug)]
pub struct RestartConfig {
    pub topics: u32,
    /// The total partition count over all topics.
    pub partitions: u32,
    /// The number of 1 KiB batches written to each partition.
    pub batches: u32,
    pub cores: usize,
    /// The time within which the restarted broker must respond.
    pub limit: Duration,
}

const BATCH_BYTES: ByteCount = ByteCount(1024);
const RECORD_BYTES: ByteCount = ByteCount(100);
/// The maximum size of a Fetch response when reading back.
const FETCH_BYTES: ByteCount = ByteCount::mib(2);
/// The number of batches per Produce request.
const REQUEST_BATCHES: u32 = 200;
/// The timeout of the first start, without data. Allows for a slow machine.
const FIRST_START: Duration = Duration::from_secs(60);
/// The number of partitions per topic whose records are compared.
const SAMPLED: u32 = 25;
/// A start that takes longer than this must log its progress.
const PROGRESS_AFTER: Duration = Duration::from_secs(3);
/// Text that identifies the recovery progress message.
const PROGRESS: &str = "reading the journals";

struct Quiet;

impl Observer for Quiet {}

/// A topic's end offsets and sampled records.
#[derive(PartialEq, Eq)]
struct TopicSnapshot {
    ends: Vec<i64>,
    sample: Vec<Vec<Record>>,
}

/// Loads, kills and restarts the broker, compares its data, and returns a summary.
pub fn run_restart(recipe: &Recipe, dir: &Path, config: RestartConfig) -> Result<String, Failure> {
    let (mut broker, first) = start(recipe, dir, config.cores, FIRST_START)?;
    let loading = Instant::now();
    load(&broker, config)?;
    let loading = loading.elapsed();
    let before = snapshot(&broker, config)?;
    let resident_before = resident_bytes(broker.pid());
    broker.kill();
    let (mut broker, took) = start(recipe, dir, config.cores, config.limit)?;
    let (resident_after, reads) = (resident_bytes(broker.pid()), reads(broker.pid()));
    let after = snapshot(&broker, config)?;
    if before != after {
        return Err(Failure::Broker("what is there has changed".into()));
    }
    let log = fs::read_to_string(&recipe.log).unwrap_or_default();
    if took > PROGRESS_AFTER && !log.contains(PROGRESS) {
        let silence = format!("no word of progress in {:.1} s", took.as_secs_f64());
        return Err(Failure::Broker(silence));
    }
    broker.stop().map_err(Failure::Broker)?;
    let per_partition = |bytes: u64| bytes / u64::from(config.partitions);
    Ok(format!(
        "{} partitions of {} topics, {} batches of {} bytes each, loaded in {:.0} s; first start \
         {:.2} s, restart after kill -9 {:.2} s (limit {:.0}) with {} reads of {} MiB; resident \
         {} MiB before ({} bytes a partition), {} MiB after ({})",
        config.partitions,
        config.topics,
        config.batches,
        BATCH_BYTES.0,
        loading.as_secs_f64(),
        first.as_secs_f64(),
        took.as_secs_f64(),
        config.limit.as_secs_f64(),
        reads.0,
        reads.1 >> 20,
        resident_before >> 20,
        per_partition(resident_before),
        resident_after >> 20,
        per_partition(resident_after),
    ))
}

/// Starts the broker and returns it with the time until its first response.
fn start(
    recipe: &Recipe,
    dir: &Path,
    cores: usize,
    limit: Duration,
) -> Result<(Broker, Duration), Failure> {
    let started = Instant::now();
    let mut broker = recipe.start(dir, cores).map_err(Failure::Setup)?;
    loop {
        // The broker listens during recovery, but responds only afterwards.
        let response = Admin::connect(broker.address, &Connector::plaintext())
            .and_then(|mut admin| admin.brokers());
        let took = started.elapsed();
        match response {
            Ok(_) if took <= limit => return Ok((broker, took)),
            Ok(_) => {
                let late = format!("the start took {:.2} s", took.as_secs_f64());
                return Err(Failure::Broker(late));
            }
            Err(error) => {
                broker.is_alive().map_err(Failure::Broker)?;
                if took > limit + FIRST_START {
                    let silence = format!("no answer after {took:?}: {error}");
                    return Err(Failure::Broker(silence));
                }
                thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

fn topic(number: u32) -> String {
    format!("restart-{number}")
}

fn partitions_of(config: RestartConfig, number: u32) -> u32 {
    let surplus = u32::from(number < config.partitions % config.topics);
    config.partitions / config.topics + surplus
}

/// Loads all topics concurrently, with one round-robin producer each.
fn load(broker: &Broker, config: RestartConfig) -> Result<(), Failure> {
    let address = broker.address;
    let drive = |number: u32| {
        let partitions = partitions_of(config, number);
        let mut plan = Plan::new(address, &topic(number));
        plan.partitions = partitions;
        plan.record_bytes = RECORD_BYTES.into();
        plan.batch_bytes = BATCH_BYTES;
        plan.batching = Batching::Fixed;
        plan.request_batches = REQUEST_BATCHES.min(partitions);
        plan.warm_up = Duration::ZERO;
        // Keep responses small, so that they do not inflate the measured memory per partition.
        plan.fetch_bytes = FETCH_BYTES;
        plan.keep_topic = true;
        plan.seed = u64::from(number);
        let records = BATCH_BYTES.0 / (RECORD_BYTES.0 + 9);
        plan.length = Length::Records(u64::from(partitions) * u64::from(config.batches) * records);
        match run(&plan, &Connector::plaintext(), &mut Quiet) {
            Ok(outcome) if outcome.holds() => Ok(()),
            Ok(outcome) => Err(format!("{:?} {:?}", outcome.verdict, outcome.failure)),
            Err(error) => Err(error.to_string()),
        }
    };
    let ended: Vec<Result<(), String>> = thread::scope(|scope| {
        let drivers = (0..config.topics).map(|number| scope.spawn(move || drive(number)));
        let drivers: Vec<_> = drivers.collect();
        let ends = drivers.into_iter().map(|driver| driver.join());
        ends.map(|end| end.unwrap_or_else(|_| Err("a driver panicked".into())))
            .collect()
    });
    let failed = ended.into_iter().find_map(Result::err);
    failed.map_or(Ok(()), |error| Err(Failure::Broker(error)))
}

/// Reads the end offsets of all partitions and the records of a sample.
fn snapshot(broker: &Broker, config: RestartConfig) -> Result<Vec<TopicSnapshot>, Failure> {
    let topics = (0..config.topics).map(|number| {
        let partitions = partitions_of(config, number);
        let mut admin =
            Admin::connect(broker.address, &Connector::plaintext()).map_err(|e| e.to_string())?;
        let ends = admin.ends(&topic(number), partitions);
        let ends = ends.map_err(|e| e.to_string())?;
        let mut connection =
            Connection::open(broker.address, &topic(number)).map_err(|e| e.to_string())?;
        let step = (partitions / SAMPLED).max(1) as usize;
        let mut sample = Vec::new();
        for partition in (0..partitions).step_by(step) {
            let end = ends[partition as usize];
            sample.push(read_all(&mut connection, partition as i32, end)?);
        }
        Ok(TopicSnapshot { ends, sample })
    });
    topics
        .collect::<Result<_, String>>()
        .map_err(Failure::Broker)
}

fn read_all(connection: &mut Connection, partition: i32, end: i64) -> Result<Vec<Record>, String> {
    let mut records: Vec<Record> = Vec::new();
    let mut next = 0;
    while next < end {
        let fetched = connection.fetch(partition, next);
        let fetched = fetched.map_err(|e| format!("partition {partition} at {next}: {e}"))?;
        let first = fetched.records.first().map(|record| record.offset);
        if first != Some(next) {
            return Err(format!("partition {partition} at {next} brought {first:?}"));
        }
        next += fetched.records.len() as i64;
        records.extend(fetched.records);
    }
    Ok(records)
}

/// Returns the resident memory of a process, or 0 if it is unavailable.
fn resident_bytes(pid: u32) -> u64 {
    thalweg_load::process::ProcessSample::of(pid).map_or(0, |sample| sample.resident_bytes)
}

/// Returns the number of read system calls and bytes read by a process.
fn reads(pid: u32) -> (u64, u64) {
    let text = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let number = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|rest| rest.trim().parse().ok()).unwrap_or(0)
    };
    (number("syscr:"), number("rchar:"))
}
