//! `thalweg demo`: a broker on a scratch directory, the quick start, and a measured load.
//!
//! With `--output json` standard output has one JSON value a line: what each command of the quick
//! start says, then the report; the story around them goes to standard error.
//! The story has a thread of its own, so that a signal ends it at any moment: we stay until the
//! broker has ended and its directory is gone. Begin at `run`; `failover` is the demo of a cluster.

mod broker;
mod failover;
mod report;
mod room;
mod watch;

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::base::ByteCount;
use crate::load::{Length, Plan};
use crate::runtime::probe::{self, DeviceProbe, DirectIo};
use crate::runtime::real::Stopper;

use super::arguments::{Broker, Consume, Demo, Format, Output, Topic};
use super::{Failure, consume, hint, produce, program, say, topic, unwritten};

use broker::{Running, Told, code_of};
use report::Report;
use room::{LEFT_BYTES_MIN, Room};
use watch::Watch;

const LOAD_SECONDS: u64 = 15;
const TOPIC: &str = "quickstart";

/// Tells the story where it disturbs no program that reads the results.
#[derive(Clone, Copy, Debug)]
struct Talk(Output);

impl Talk {
    fn say(self, text: &str) -> Result<(), Failure> {
        match self.0 {
            Output::Text => {
                let mut out = std::io::stdout();
                let said = out.write_all(text.as_bytes());
                // Half a line, such as a prompt, should be seen too.
                said.and_then(|()| out.flush()).map_err(unwritten)
            }
            Output::Json => {
                // Who reads the results may hear nothing of the story.
                let _ = std::io::stderr().write_all(text.as_bytes());
                Ok(())
            }
        }
    }
}

/// Ends the wait for a story, however it has ended.
struct Ended(Stopper);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Runs the demo; with `--stay` the broker runs until Ctrl-C.
pub fn run(options: &Demo) -> Result<u8, Failure> {
    if options.nodes > 1 {
        return failover::run(options);
    }
    let (begun, talk) = (Instant::now(), Talk(options.output));
    check_free(LEFT_BYTES_MIN)?;
    let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
    // Who is impatient would keep the broker from cleaning up.
    stopper.on_signals(true);
    let (broker, told) = Running::start(talk)?;
    let (options, ended) = (options.clone(), Ended(stopper.clone()));
    let story = thread::spawn(move || {
        let _ended = ended;
        tell(&options, talk, told, begun)
    });
    stopper.await_asked();
    let stopping = talk.say("\nStopping: ");
    let status = broker.stop()?;
    let done = match status.success() {
        true => format!("the broker flushed, sealed and ended ({status}).\n"),
        false => format!("the broker ended by itself ({status}); see its output above.\n"),
    };
    let stopped = stopping.and_then(|()| talk.say(&done));
    // What the story met after that was the broker's end.
    stopper.end_by_signal();
    let told = story.join();
    let told = told.unwrap_or_else(|_| Err(Failure::failed("the demo has a mistake; see above")));
    match (told.and(stopped), code_of(status)) {
        (Err(failure), 0) => Err(failure),
        (Err(failure), code) => Err(Failure { code, ..failure }),
        (Ok(()), code) => {
            hint(&format!("\nA broker that stays: {} serve", program()));
            Ok(code)
        }
    }
}

fn check_free(least: ByteCount) -> Result<(), Failure> {
    // If the free space is unknown, the broker finds out.
    let free = probe::free(Path::new(".")).unwrap_or(least);
    if free >= least {
        return Ok(());
    }
    Err(Failure::unavailable(format!(
        "the demo needs {least} of disk, and {free} are free here: free some, or run it \
         in a folder on another disk"
    )))
}

/// All that is shown, from the broker's introduction to the load's figures; with `--stay` until
/// the broker ends.
fn tell(options: &Demo, talk: Talk, mut broker: Told, begun: Instant) -> Result<(), Failure> {
    let address = broker.introduction(talk)?;
    quick_start(address, talk)?;
    let first_message = begun.elapsed();
    talk.say(&format!(
        "\nFrom nothing to the first message read: {} ms.\n",
        first_message.as_millis()
    ))?;
    let device = measure_device(&broker.directory, talk)?;
    let room = find_room(&broker.directory, device, options.quick)?;
    talk.say(&format!(
        "\n{} seconds of load: 100-byte records, 64 KiB batches, 6 partitions.\n\
         It takes up to {} of disk until the demo ends; {} are free.\n",
        room.seconds, room.needed, room.free
    ))?;
    let report = load(&broker, address, room.seconds, device)?;
    match options.output {
        Output::Text => say(report.to_table())?,
        Output::Json => {
            let mut told = report.to_json();
            told["first_message_ms"] = json!(first_message.as_millis() as u64);
            say(told)?;
        }
    }
    if options.stay {
        talk.say(&format!("\nThe broker stays at {address} until Ctrl-C.\n"))?;
        hint(&format!(
            "In another terminal: {} consume {TOPIC} --from-beginning --bootstrap-server {address}",
            program()
        ));
        broker.await_end();
    }
    Ok(())
}

fn find_room(directory: &Path, device: f64, quick: bool) -> Result<Room, Failure> {
    let free = probe::free(directory);
    let free = free.map_err(|error| Failure::failed(format!("can not ask the disk: {error}")))?;
    let room = Room::find(free, device, if quick { 2 } else { LOAD_SECONDS });
    match room.seconds {
        0 => Err(Failure::unavailable(format!(
            "a second of load takes up to {} of disk, should leave {LEFT_BYTES_MIN}, and {free} \
             are free: free some, or run the demo in a folder on another disk",
            room.needed
        ))),
        _ => Ok(room),
    }
}

/// The disk's flushed rate in bytes per second, before anything else uses it.
fn measure_device(directory: &Path, talk: Talk) -> Result<f64, Failure> {
    talk.say("\nWhat the disk does, flushed, without a broker:\n")?;
    let shape = DeviceProbe {
        direct: writes_directly(directory),
        ..DeviceProbe::default()
    };
    let device = probe::measure(directory, shape)
        .map_err(|error| Failure::failed(format!("can not measure the disk: {error}")))?;
    talk.say(&format!(
        "  best {:.0} MB/s; one 4 KiB write + flush takes {:.2} ms (p50), {:.2} ms (p99)\n",
        device.best() / 1e6,
        device.single_p50.0 as f64 / 1e6,
        device.single_p99.0 as f64 / 1e6,
    ))?;
    Ok(device.best())
}

fn load(broker: &Told, address: SocketAddr, seconds: u64, device: f64) -> Result<Report, Failure> {
    let mut plan = Plan::new(address, "load");
    plan.producers = 3;
    plan.length = Length::Time(Duration::from_secs(seconds));
    let mut watch = Watch::new(broker, plan.warm_up.as_secs() + seconds);
    let outcome = crate::load::run(&plan, &mut watch);
    watch.bar.finish_and_clear();
    let outcome = outcome.map_err(|error| Failure::failed(format!("the load: {error}")))?;
    if !outcome.holds() {
        return Err(Failure::failed(report::objection(&outcome)));
    }
    Ok(Report::new(&outcome, &watch, device))
}

/// As the broker does: the measurement is of the same kind of write.
fn writes_directly(directory: &Path) -> bool {
    let found = probe::directory(directory);
    found.is_ok_and(|found| matches!(found.direct_io, DirectIo::Works { .. }))
}

fn quick_start(address: SocketAddr, talk: Talk) -> Result<(), Failure> {
    let broker = Broker {
        bootstrap_server: address.to_string(),
        output: talk.0,
    };
    let show = |command: &str| talk.say(&format!("\n$ thalweg {command}\n"));
    show("topic create quickstart --partitions 6")?;
    topic::run(&Topic::Create {
        name: TOPIC.to_owned(),
        partitions: Some(6),
        replication_factor: None,
        configs: Vec::new(),
        broker: broker.clone(),
    })?;
    show("topic describe quickstart")?;
    topic::describe_partitions(TOPIC, &broker)?;
    show("topic list")?;
    topic::run(&Topic::List {
        broker: broker.clone(),
    })?;
    show("produce quickstart      # lines of standard input")?;
    let lines = ["the line of fastest flow", "in a river", "is its thalweg"];
    talk.say(&format!("{}\n", lines.join("\n")))?;
    produce::send_lines(&broker, TOPIC, &lines)?;
    show("consume quickstart --from-beginning --max-messages 3")?;
    consume::run(&Consume {
        topic: TOPIC.to_owned(),
        from_beginning: true,
        offset: None,
        at: None,
        last: None,
        group: None,
        partition: None,
        max_messages: Some(lines.len() as u64),
        until_end: false,
        isolation_level: Default::default(),
        format: Format::Text,
        broker,
    })?;
    Ok(())
}
