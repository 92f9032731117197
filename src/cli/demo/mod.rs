//! `thalweg demo`: runs a broker in a temporary directory, the quick start, and a measured load.
//!
//! With `--output json`, standard output has one JSON value per line: the result of each quick
//! start command, then the report. Progress messages go to standard error.
//! The scenario runs on its own thread so that a signal can interrupt it at any time; the main
//! thread waits until the broker has exited and its directory is removed. Start reading at `run`;
//! `failover` is the cluster demo, and `showcase` the load of `--stay`.

mod broker;
mod disk_budget;
mod failover;
mod monitor;
mod report;
mod showcase;

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::{Length, Plan};
use thalweg_runtime::probe::{self, DeviceProbe, DirectIo};
use thalweg_runtime::real::Stopper;

use super::arguments::{Broker, Consume, Demo, Format, IsolationLevel, Output, Topic};
use super::scratch::brokers::Brokers;
use super::{Failure, consume, hint, print_line, produce, program, stdout_failure, topic};

use broker::{BrokerOutput, code_of, driver_flag};
use disk_budget::DiskBudget;
use monitor::Monitor;
use report::Report;

const LOAD_SECONDS: u64 = 15;
const QUICK_SECONDS: u64 = 2;
/// The free space of which the demo's share is enough for one broker.
const FREE_BYTES_MIN: ByteCount = ByteCount::mib(2 << 10);
const TOPIC: &str = "quickstart";

/// Prints progress messages: to standard output for text, to standard error for JSON.
#[derive(Clone, Copy, Debug)]
struct Printer(Output);

impl Printer {
    fn print(self, text: &str) -> Result<(), Failure> {
        match self.0 {
            Output::Text => {
                let mut out = std::io::stdout();
                let written = out.write_all(text.as_bytes());
                // Flush, so that a partial line such as a prompt is visible.
                written.and_then(|()| out.flush()).map_err(stdout_failure)
            }
            Output::Json => {
                // Ignore errors: a program that reads the results may have closed standard error.
                let _ = std::io::stderr().write_all(text.as_bytes());
                Ok(())
            }
        }
    }
}

/// A guard that wakes the main thread when the scenario ends, even by panic.
struct StopOnDrop(Stopper);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Runs the demo; with `--stay` the broker runs until Ctrl-C.
pub fn run(options: &Demo) -> Result<u8, Failure> {
    if options.nodes > 1 {
        return failover::run(options);
    }
    let (started, printer) = (Instant::now(), Printer(options.output));
    let cores = thread::available_parallelism().map_or(1, |it| it.get() as u64);
    let budget = DiskBudget::new(free_space(FREE_BYTES_MIN)?, 1, cores);
    let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
    // A second signal must not interrupt the broker's cleanup.
    stopper.on_signals(true);
    let (mut brokers, driver) = (Brokers::default(), options.driver.as_deref());
    let directory = format!("thalweg-demo-{}", std::process::id());
    printer.print(&format!(
        "$ thalweg serve --data-dir {directory} --listen 127.0.0.1:0{}\n",
        driver_flag(driver)
    ))?;
    let output = broker::start(&mut brokers, 1, &directory, driver, budget.flags())?;
    let (options, ended) = (options.clone(), StopOnDrop(stopper.clone()));
    let scenario = thread::spawn(move || {
        let _ended = ended;
        run_scenario(&options, printer, output, started, budget)
    });
    stopper.await_request();
    let stopping = printer.print("\nStopping: ");
    let status = brokers.shut_down(1)?;
    let done = if status.success() {
        format!("the broker flushed, sealed and ended ({status}).\n")
    } else {
        format!("the broker ended by itself ({status}); see its output above.\n")
    };
    let stopped = stopping.and_then(|()| printer.print(&done));
    // After a signal, exit here: any error of the scenario was caused by stopping the broker.
    stopper.end_by_signal();
    let result = scenario.join();
    let result = result.unwrap_or_else(|_| Err(Failure::failed("the demo panicked; see above")));
    match (result.and(stopped), code_of(status)) {
        (Err(failure), 0) => Err(failure),
        (Err(failure), code) => Err(Failure { code, ..failure }),
        (Ok(()), code) => {
            hint(&format!("\nTo run a permanent broker: {} serve", program()));
            Ok(code)
        }
    }
}

/// Returns the free space of the working directory, if it is at least `min`.
fn free_space(min: ByteCount) -> Result<ByteCount, Failure> {
    // If the free space is unknown, leave the check to the broker.
    let free = probe::free(Path::new(".")).unwrap_or(min);
    if free >= min {
        return Ok(free);
    }
    Err(Failure::unavailable(format!(
        "the demo needs {min} of disk, and {free} are free here: free some, or run it in a \
         directory on another disk"
    )))
}

/// Runs the demo's steps, from the startup summary to the load report. With `--stay`, then waits
/// for the broker to exit.
fn run_scenario(
    options: &Demo,
    printer: Printer,
    mut broker: BrokerOutput,
    started: Instant,
    budget: DiskBudget,
) -> Result<(), Failure> {
    let address = broker.await_start(|line| printer.print(line))?;
    quick_start(address, printer)?;
    let first_message = started.elapsed();
    printer.print(&format!(
        "\nFrom nothing to the first message read: {} ms.\n",
        first_message.as_millis()
    ))?;
    let device = measure_device(&broker.directory, printer)?;
    let seconds = if options.quick {
        QUICK_SECONDS
    } else {
        LOAD_SECONDS
    };
    printer.print(&format!(
        "\nUp to {seconds} seconds of load: 100-byte records, 64 KiB batches, 6 partitions.\n\
         It takes up to {} of disk until the demo ends; {} are free.\n",
        budget.held, budget.free
    ))?;
    let mut report = load(&broker, address, seconds, budget, device)?;
    report.json["first_message_ms"] = json!(first_message.as_millis() as u64);
    match options.output {
        Output::Text => print_line(report.to_table())?,
        Output::Json => print_line(report.json)?,
    }
    if options.stay {
        let server = address.to_string();
        showcase::create_topics(&server)?;
        printer.print(&showcase::start(&server, broker.console.as_deref()))?;
        printer.print(&format!("\nThe broker stays at {address} until Ctrl-C.\n"))?;
        hint(&format!(
            "In another terminal: {} consume {TOPIC} --from-beginning --bootstrap-server {address}",
            program()
        ));
        broker.await_end();
    }
    Ok(())
}

/// Measures the idle disk's flushed write rate, in bytes per second.
fn measure_device(directory: &Path, printer: Printer) -> Result<f64, Failure> {
    printer.print("\nFlushed write performance of the disk, without a broker:\n")?;
    let shape = DeviceProbe {
        direct: writes_directly(directory),
        ..DeviceProbe::default()
    };
    let device = probe::measure(directory, shape)
        .map_err(|error| Failure::failed(format!("cannot measure the disk: {error}")))?;
    printer.print(&format!(
        "  best {:.0} MB/s; one 4 KiB write + flush takes {:.2} ms (p50), {:.2} ms (p99)\n",
        device.best() / 1e6,
        device.single_p50.0 as f64 / 1e6,
        device.single_p99.0 as f64 / 1e6,
    ))?;
    Ok(device.best())
}

fn load(
    broker: &BrokerOutput,
    address: SocketAddr,
    seconds: u64,
    budget: DiskBudget,
    device: f64,
) -> Result<Report, Failure> {
    let mut plan = Plan::new(address, "load");
    plan.producers = 3;
    plan.records_max = Some(budget.records);
    plan.length = Length::Time(Duration::from_secs(seconds));
    // On a fast disk, a warm-up would use up the budget.
    plan.warm_up = Duration::ZERO;
    let mut monitor = Monitor::new(broker, Duration::from_secs(seconds), budget.records);
    let connector = Connector::plaintext();
    let outcome = thalweg_load::run(&plan, &connector, &mut monitor);
    monitor.bar.finish_and_clear();
    let outcome = outcome.map_err(|error| Failure::failed(format!("the load: {error}")))?;
    if !outcome.holds() {
        return Err(Failure::failed(report::failure_reason(&outcome)));
    }
    Ok(Report::new(&outcome, &monitor, device))
}

/// Returns true if the broker uses direct I/O in `directory`, so that the probe can do the same.
fn writes_directly(directory: &Path) -> bool {
    let found = probe::directory(directory);
    found.is_ok_and(|found| matches!(found.direct_io, DirectIo::Works { .. }))
}

fn quick_start(address: SocketAddr, printer: Printer) -> Result<(), Failure> {
    let broker = Broker {
        bootstrap_server: address.to_string(),
        output: printer.0,
    };
    let connector = &Connector::plaintext();
    let show = |command: &str| printer.print(&format!("\n$ thalweg {command}\n"));
    show("topic create quickstart --partitions 6")?;
    let create = Topic::Create {
        name: TOPIC.to_owned(),
        partitions: Some(6),
        replication_factor: None,
        configs: Vec::new(),
        broker: broker.clone(),
    };
    topic::run(&create, connector)?;
    show("topic describe quickstart")?;
    topic::describe_partitions(TOPIC, &broker, connector)?;
    show("topic list")?;
    topic::list(&broker, connector)?;
    show("produce quickstart      # lines of standard input")?;
    let lines = ["the line of fastest flow", "in a river", "is its thalweg"];
    printer.print(&format!("{}\n", lines.join("\n")))?;
    produce::send_lines(&broker.admin(connector), TOPIC, &lines)?;
    show("consume quickstart --from-beginning --max-messages 3")?;
    let consume = Consume {
        topic: TOPIC.to_owned(),
        from_beginning: true,
        offset: None,
        at: None,
        last: None,
        group: None,
        partition: None,
        max_messages: Some(lines.len() as u64),
        until_end: false,
        isolation_level: IsolationLevel::ReadCommitted,
        format: Format::Text,
        broker,
    };
    consume::run(&consume, connector)?;
    Ok(())
}
