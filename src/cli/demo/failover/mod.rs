//! `thalweg demo --nodes 3`: a cluster under load loses the broker that leads most, and all that
//! was acknowledged is read back.
//!
//! `nodes` starts the brokers, `route` finds a partition's leader, `producer` writes numbered
//! records to it, `reader` reads them back into a `tally`, `pace` makes figures of the
//! acknowledgements. Begin at `run`.

mod nodes;
mod pace;
mod producer;
mod reader;
mod route;
mod tally;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::base::ByteCount;
use crate::cli::arguments::{Broker, Demo, Output, Topic};
use crate::cli::patience::Patience;
use crate::cli::{Failure, hint, program, say, topic};
use crate::runtime::probe;
use crate::runtime::real::Stopper;

use super::report::Report;
use super::{Ended, LEFT_BYTES_MIN, Talk, check_free};
use nodes::{Nodes, Started};
use pace::{Ack, Pace};
use producer::Producer;
use tally::Verdict;

const TOPIC: &str = "survivor";
/// Two for each of three brokers to lead.
const PARTITIONS: i32 = 6;
const CREATION_MAX: Duration = Duration::from_secs(5);
/// Before the kill, and after it.
const LOAD: Duration = Duration::from_secs(5);
const LOAD_QUICK: Duration = Duration::from_secs(1);
/// Three journals, and some seconds of load in each.
const FREE_BYTES_MIN: ByteCount = ByteCount::mib(4 << 10);
/// How often the load is looked at.
const LOOK: Duration = Duration::from_millis(50);

/// Runs the demo of a cluster; with `--stay` what is left of it runs until Ctrl-C.
pub fn run(options: &Demo) -> Result<u8, Failure> {
    let talk = Talk(options.output);
    check_free(FREE_BYTES_MIN)?;
    let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
    // Who is impatient would keep the brokers from cleaning up.
    stopper.on_signals(true);
    let (nodes, started) = Nodes::start(options.nodes, talk)?;
    let nodes = Arc::new(nodes);
    let (options, ended) = (options.clone(), Ended(stopper.clone()));
    let cluster = nodes.clone();
    let story = thread::spawn(move || {
        let _ended = ended;
        tell(&options, talk, &cluster, started)
    });
    stopper.await_asked();
    let stopped = nodes.stop();
    // What the story met after that was the brokers' end.
    stopper.end_by_signal();
    let told = story.join();
    told.unwrap_or_else(|_| Err(Failure::failed("the demo has a mistake; see above")))?;
    stopped?;
    hint(&format!(
        "\nA broker that stays: {} serve; one of a cluster has --peers, too",
        program()
    ));
    Ok(0)
}

/// All that is shown, from the brokers' start to the figures.
fn tell(
    options: &Demo,
    talk: Talk,
    nodes: &Nodes,
    mut started: Vec<Started>,
) -> Result<(), Failure> {
    for one in &mut started {
        one.await_start(talk)?;
    }
    let servers: Vec<String> = started.iter().map(Started::server).collect();
    let broker = Broker {
        bootstrap_server: servers.join(","),
        output: options.output,
    };
    make_topic(&servers, &broker, talk)?;
    let length = if options.quick { LOAD_QUICK } else { LOAD };
    talk.say(&format!(
        "\n{} s of load with acks=all: {PARTITIONS} producers, one for each partition.\n",
        (2 * length).as_secs()
    ))?;
    let (acks, killed) = load(&servers, nodes, &mut started, length, talk)?;
    describe(&broker, talk)?;
    talk.say("\nReading back what was written.\n")?;
    let verdict = reader::read_back(&servers, &acks)?;
    let pace = Pace::new(&acks, killed);
    let report = report(&pace, &verdict);
    match options.output {
        Output::Text => say(report.to_table())?,
        Output::Json => say(report.to_json())?,
    }
    if verdict.is_bad() {
        return Err(Failure::failed(
            "the cluster has a mistake: not every acknowledged record is there once and in order",
        ));
    }
    if options.stay {
        let left: Vec<String> = started.iter().map(Started::server).collect();
        let left = left.join(",");
        talk.say(&format!("\nThe others stay at {left} until Ctrl-C.\n"))?;
        started.iter_mut().for_each(Started::await_end);
    }
    Ok(())
}

fn make_topic(servers: &[String], broker: &Broker, talk: Talk) -> Result<(), Failure> {
    let count = servers.len();
    nodes::await_all(servers)?;
    talk.say(&format!(
        "\n$ thalweg topic create {TOPIC} --partitions {PARTITIONS} --replication-factor {count}\n"
    ))?;
    let create = Topic::Create {
        name: TOPIC.to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: i16::try_from(count).ok(),
        configs: Vec::new(),
        broker: broker.clone(),
    };
    // Just after the last broker has come, the cluster may not have decided yet which of them share
    // partitions; it then refuses the topic as if it could never be.
    let mut patience = Patience::new(CREATION_MAX);
    while let Err(failure) = topic::run(&create) {
        patience.wait(failure)?;
    }
    nodes::await_replicas(servers)?;
    describe(broker, talk)
}

/// Shows who leads what, and which replicas are in sync.
fn describe(broker: &Broker, talk: Talk) -> Result<(), Failure> {
    talk.say(&format!("\n$ thalweg topic describe {TOPIC}\n"))?;
    topic::describe_partitions(TOPIC, broker)
}

type Acks = Vec<Vec<Ack>>;

/// Writes for twice `length`, and kills a broker in the middle. Returns each partition's
/// acknowledgements, and the time of the kill.
fn load(
    servers: &[String],
    nodes: &Nodes,
    started: &mut Vec<Started>,
    length: Duration,
    talk: Talk,
) -> Result<(Acks, Instant), Failure> {
    // Set when enough is written, or when a producer has failed.
    let is_over = Arc::new(AtomicBool::new(false));
    let producers = (0..PARTITIONS).map(|partition| {
        let (servers, is_over) = (servers.to_vec(), is_over.clone());
        thread::spawn(move || {
            let written = Producer::new(servers, partition).and_then(|it| it.run(&is_over));
            if written.is_err() {
                is_over.store(true, Ordering::Relaxed);
            }
            written
        })
    });
    let producers: Vec<JoinHandle<_>> = producers.collect();
    let killed = strike(servers, nodes, started, &is_over, length, talk);
    is_over.store(true, Ordering::Relaxed);
    let ended = producers.into_iter().map(|producer| {
        let ended = producer.join();
        ended.unwrap_or_else(|_| Err(Failure::failed("a producer has a mistake; see above")))
    });
    let acks: Result<Acks, Failure> = ended.collect();
    Ok((acks?, killed?))
}

/// Kills the broker that leads most partitions in the middle of the load.
fn strike(
    servers: &[String],
    nodes: &Nodes,
    started: &mut Vec<Started>,
    is_over: &AtomicBool,
    length: Duration,
    talk: Talk,
) -> Result<Instant, Failure> {
    let free = free();
    let spare = ByteCount(free.0.saturating_sub(LEFT_BYTES_MIN.0) / 2);
    watch(is_over, length, ByteCount(free.0 - spare.0));
    let foremost = nodes::foremost(servers)?;
    let mut places = started.iter();
    let place = places.position(|one| one.server() == foremost.server);
    let place = place.ok_or_else(|| {
        let server = &foremost.server;
        Failure::failed(format!(
            "{server} leads partitions and is none of our brokers"
        ))
    })?;
    let victim = started.remove(place);
    let metadata = match foremost.is_controller {
        true => " and the metadata",
        false => "",
    };
    talk.say(&format!(
        "\n$ kill -9 {}      # node {}, which leads {} of {PARTITIONS} partitions{metadata}\n",
        victim.told.pid, victim.node, foremost.partitions
    ))?;
    let killed = Instant::now();
    nodes.kill(victim.node)?;
    watch(is_over, length, LEFT_BYTES_MIN);
    Ok(killed)
}

/// Lets the load run for `length`, or shorter if it has failed or leaves less than `floor` of the
/// disk.
fn watch(is_over: &AtomicBool, length: Duration, floor: ByteCount) {
    let until = Instant::now() + length;
    while Instant::now() < until && !is_over.load(Ordering::Relaxed) && free() >= floor {
        thread::sleep(LOOK);
    }
}

/// If it is unknown, the brokers find out.
fn free() -> ByteCount {
    probe::free(Path::new(".")).unwrap_or(ByteCount(u64::MAX))
}

fn report(pace: &Pace, verdict: &Verdict) -> Report {
    let mut report = Report::default();
    report.ms(
        "longest gap between two acknowledgements of a producer",
        "longest_gap_ms",
        pace.gap.as_secs_f64() * 1e3,
    );
    report.ms(
        "the same before the kill",
        "longest_gap_before_ms",
        pace.gap_before.as_secs_f64() * 1e3,
    );
    report.add(
        "records/s before the kill",
        0,
        "records_per_s_before",
        pace.before,
    );
    report.add("records/s after it", 0, "records_per_s_after", pace.after);
    report.add("records acknowledged", 0, "records", pace.records as f64);
    report.faults([verdict.lost, verdict.doubled, verdict.reordered]);
    report
}
