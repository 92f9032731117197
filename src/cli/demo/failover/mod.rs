//! `thalweg demo --nodes 3`: kills the broker that leads the most partitions under load, then
//! verifies every acknowledged record.
//!
//! `nodes` starts the brokers, `clients` writes numbered records and reads them back into a
//! `tally`, and `pace` computes gaps and throughput. Start reading at `run`.

mod clients;
mod nodes;
mod pace;
mod tally;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::arguments::{Broker, Demo, Output, Topic};
use crate::{Failure, hint, print_line, program, topic};
use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::Verdict;
use thalweg_runtime::real::Stopper;

use super::report::Report;
use super::{DiskBudget, Printer, StopOnDrop, free_space, showcase};
use clients::Progress;
use nodes::{Nodes, StartedNode};
use pace::{Ack, Pace};

const TOPIC: &str = "survivor";
/// The partition count: two leaders on each of three brokers.
const PARTITIONS: i32 = 6;
/// Duration of the load before the kill, and again after it.
const LOAD: Duration = Duration::from_secs(5);
const LOAD_QUICK: Duration = Duration::from_secs(1);
/// The free space of which the demo's share is enough for three brokers.
const FREE_BYTES_MIN: ByteCount = ByteCount::mib(4 << 10);
/// How often the load's state is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the cluster demo. With `--stay`, the killed broker returns, and all run until Ctrl-C.
pub fn run(options: &Demo) -> Result<u8, Failure> {
    let printer = Printer(options.output);
    let budget = DiskBudget::new(free_space(FREE_BYTES_MIN)?, options.nodes.into(), 1);
    let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
    // A second signal must not interrupt the brokers' cleanup.
    stopper.on_signals(true);
    let (nodes, started) = Nodes::start(
        options.nodes,
        options.driver.clone(),
        budget.flags(),
        printer,
    )?;
    let nodes = Arc::new(nodes);
    let (options, ended) = (options.clone(), StopOnDrop(stopper.clone()));
    let cluster = nodes.clone();
    let scenario = thread::spawn(move || {
        let _ended = ended;
        run_scenario(&options, printer, &cluster, started, budget)
    });
    stopper.await_request();
    let stopped = nodes.stop();
    // After a signal, exit here: any error of the scenario was caused by stopping the brokers.
    stopper.end_by_signal();
    let result = scenario.join();
    result.unwrap_or_else(|_| Err(Failure::failed("the demo panicked; see above")))?;
    stopped?;
    hint(&format!(
        "\nTo run a permanent broker: {} serve; add --peers for a cluster",
        program()
    ));
    Ok(0)
}

/// Runs the demo's steps, from the brokers' startup to the report.
fn run_scenario(
    options: &Demo,
    printer: Printer,
    nodes: &Nodes,
    mut started: Vec<StartedNode>,
    budget: DiskBudget,
) -> Result<(), Failure> {
    for one in &mut started {
        one.await_start(printer)?;
    }
    let servers: Vec<String> = started.iter().map(|it| it.server.clone()).collect();
    let broker = Broker {
        bootstrap_server: servers.join(","),
        output: options.output,
    };
    create_topic(&servers, &broker, printer)?;
    if options.stay {
        // Now, while all nodes can take a replica.
        showcase::create_topics(&broker.bootstrap_server)?;
    }
    let length = if options.quick { LOAD_QUICK } else { LOAD };
    printer.print(&format!(
        "\nUp to {} s of load with acks=all: {PARTITIONS} producers, one for each partition.\n",
        (2 * length).as_secs()
    ))?;
    let half = Half {
        length,
        records: budget.records / 2,
    };
    let (acks, killed) = load(&servers, nodes, &mut started, half, printer)?;
    describe(&broker, printer)?;
    printer.print("\nReading back what was written.\n")?;
    let verdict = clients::read_back(&servers, &acks)?;
    let pace = Pace::new(&acks, killed);
    let report = report(&pace, &verdict);
    match options.output {
        Output::Text => print_line(report.to_table())?,
        Output::Json => print_line(report.json)?,
    }
    if !verdict.holds() {
        return Err(Failure::failed(
            "verification failed: not every acknowledged record was read exactly once and in \
             order",
        ));
    }
    if options.stay {
        stay(options.nodes, printer, nodes, started)?;
    }
    Ok(())
}

/// Replaces the killed node, starts a light load, and waits until the brokers exit.
fn stay(
    count: u16,
    printer: Printer,
    nodes: &Nodes,
    mut started: Vec<StartedNode>,
) -> Result<(), Failure> {
    if let Some(killed) = (1..=count).find(|node| started.iter().all(|it| it.node != *node)) {
        printer.print(&format!(
            "\nNode {killed} returns with an empty disk, and catches up.\n"
        ))?;
        let mut node = nodes.restart(killed, printer)?;
        node.await_start(printer)?;
        started.push(node);
    }
    let servers: Vec<String> = started.iter().map(|it| it.server.clone()).collect();
    let servers = servers.join(",");
    let console = started.iter().find_map(|it| it.output.console.as_deref());
    printer.print(&showcase::start(&servers, console))?;
    printer.print(&format!("\nThe brokers stay at {servers} until Ctrl-C.\n"))?;
    started.iter_mut().for_each(|it| it.output.await_end());
    Ok(())
}

fn create_topic(servers: &[String], broker: &Broker, printer: Printer) -> Result<(), Failure> {
    let count = servers.len();
    nodes::await_healthy(servers, &[])?;
    printer.print(&format!(
        "\n$ thalweg topic create {TOPIC} --partitions {PARTITIONS} --replication-factor {count}\n"
    ))?;
    let create = Topic::Create {
        name: TOPIC.to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: i16::try_from(count).ok(),
        configs: Vec::new(),
        broker: broker.clone(),
    };
    topic::run(&create, &Connector::plaintext())?;
    nodes::await_healthy(servers, &[TOPIC.to_owned()])?;
    describe(broker, printer)
}

/// Prints each partition's leader and ISR.
fn describe(broker: &Broker, printer: Printer) -> Result<(), Failure> {
    printer.print(&format!("\n$ thalweg topic describe {TOPIC}\n"))?;
    topic::describe_partitions(TOPIC, broker, &Connector::plaintext())
}

type Acks = Vec<Vec<Ack>>;

/// The limits of the load before the kill, and again after it.
#[derive(Clone, Copy, Debug)]
struct Half {
    length: Duration,
    records: u64,
}

/// Writes two halves, and kills a broker in the middle. Returns each partition's
/// acknowledgements, and the time of the kill.
fn load(
    servers: &[String],
    nodes: &Nodes,
    started: &mut Vec<StartedNode>,
    half: Half,
    printer: Printer,
) -> Result<(Acks, Instant), Failure> {
    let progress = Arc::new(Progress::default());
    let producers = (0..PARTITIONS).map(|partition| {
        let (servers, progress) = (servers.to_vec(), progress.clone());
        thread::spawn(move || {
            let written = clients::write(&servers, partition, &progress, 2 * half.records);
            progress.is_over.store(true, Ordering::Relaxed);
            written
        })
    });
    let producers: Vec<JoinHandle<_>> = producers.collect();
    let killed = kill_busiest(servers, nodes, started, &progress, half, printer);
    progress.is_over.store(true, Ordering::Relaxed);
    let ended = producers.into_iter().map(|producer| {
        let ended = producer.join();
        ended.unwrap_or_else(|_| Err(Failure::failed("a producer panicked; see above")))
    });
    let acks: Result<Acks, Failure> = ended.collect();
    Ok((acks?, killed?))
}

/// Kills the broker that leads most partitions in the middle of the load.
fn kill_busiest(
    servers: &[String],
    nodes: &Nodes,
    started: &mut Vec<StartedNode>,
    progress: &Progress,
    half: Half,
    printer: Printer,
) -> Result<Instant, Failure> {
    wait_for_load(progress, half.length, half.records);
    let busiest = nodes::busiest_leader(servers)?;
    let mut brokers = started.iter();
    let index = brokers.position(|one| one.server == busiest.server);
    let index = index.ok_or_else(|| {
        let server = &busiest.server;
        Failure::failed(format!(
            "{server} leads partitions and is none of our brokers"
        ))
    })?;
    let victim = started.remove(index);
    let metadata = if busiest.is_controller {
        " and the metadata"
    } else {
        ""
    };
    printer.print(&format!(
        "\n$ kill -9 {}      # node {}, which leads {} of {PARTITIONS} partitions{metadata}\n",
        victim.output.pid, victim.node, busiest.partitions
    ))?;
    let killed = Instant::now();
    nodes.kill(victim.node)?;
    wait_for_load(progress, half.length, u64::MAX);
    Ok(killed)
}

/// Waits for `length`, or until the load is over or has reached `records`.
fn wait_for_load(progress: &Progress, length: Duration, records: u64) {
    let until = Instant::now() + length;
    while Instant::now() < until
        && !progress.is_over.load(Ordering::Relaxed)
        && progress.records.load(Ordering::Relaxed) < records
    {
        thread::sleep(POLL_INTERVAL);
    }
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
    report.faults(verdict);
    report
}
