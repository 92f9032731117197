//! The same scripts of requests against Apache Kafka and Thalweg; every field of every reply is
//! compared, and every difference is either listed with its reason (`listed`) or a failure. Our
//! errors must have words wherever the protocol has room for them (`words`).
//!
//! A new script is a function in `scripts/` and a line in its table; the versions it runs over
//! come from `thalweg::wire::versions`.
//!
//! After the scripts, single brokers are sent seeded random sequences (`sequences`).

mod broker;
mod compare;
mod connection;
mod listed;
mod normal;
mod report;
mod run;
mod scripts;
mod sequences;
mod steady;
mod tree;
mod words;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;

use broker::Brokers;
use sequences::{Sequences, default_seeds};

#[derive(Parser)]
struct Arguments {
    /// Thalweg's binary
    #[arg(long)]
    thalweg: PathBuf,
    /// The load generator's binary, which fetches and starts Kafka
    #[arg(long)]
    loadgen: PathBuf,
    /// A folder for both brokers' data and logs; removed at the end if all is well
    #[arg(long)]
    folder: PathBuf,
    /// Of each side so many, as one cluster, and other scripts if it is more than one
    #[arg(long, default_value = "1", value_parser = ["1", "3"])]
    nodes: String,
    /// Only scripts whose `Api version case` contains one of these; the list of differences is
    /// then not searched for lines that no longer occur
    #[arg(long)]
    only: Vec<String>,
    /// Run only the random sequences, with COUNT seeds
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["only", "nodes"])]
    seeds: Option<u64>,
    /// The first of those seeds
    #[arg(long, value_name = "SEED", default_value = "0", requires = "seeds")]
    first_seed: u64,
    /// Sends those sequences to a running Kafka, which needs the settings in `broker.rs`
    #[arg(long, value_name = "IP:PORT", requires = "seeds")]
    running_kafka: Option<SocketAddr>,
    /// Prints the differences that are listed, too
    #[arg(long)]
    show_listed: bool,
    /// Prints every step and its answers, too
    #[arg(long)]
    show_answers: bool,
    /// More lines for Kafka's server.properties, as key=value
    #[arg(long = "kafka-set", value_name = "KEY=VALUE")]
    kafka_settings: Vec<String>,
    /// More flags for `thalweg serve`
    #[arg(long = "thalweg-flag", value_name = "FLAG", allow_hyphen_values = true)]
    thalweg_flags: Vec<String>,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            eprintln!("differential: {message}");
            ExitCode::FAILURE
        }
    }
}

impl Arguments {
    /// The seeds of the random sequences, if any are to be played.
    fn seeds(&self) -> Option<Vec<u64>> {
        match self.seeds {
            Some(count) => Some((self.first_seed..self.first_seed.saturating_add(count)).collect()),
            None => (self.nodes == "1" && self.only.is_empty()).then(default_seeds),
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool, String> {
    let folder = &arguments.folder;
    let (thalweg, flags) = (&arguments.thalweg, &arguments.thalweg_flags);
    let (loadgen, settings) = (&arguments.loadgen, &arguments.kafka_settings);
    let nodes = if arguments.nodes == "1" { 1 } else { 3 };
    let mut ours = Brokers::thalweg(thalweg, folder, nodes, flags)?;
    let mut kafka = match arguments.running_kafka {
        Some(address) => Brokers::running_kafka(address),
        None => Brokers::kafka(loadgen, folder, nodes, settings)?,
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_err(|error| error.to_string())?.as_millis() as i64;

    let mut well = arguments.seeds.is_some() || run_scripts(arguments, [&kafka, &ours], now)?;
    if let Some(seeds) = arguments.seeds() {
        let sequences = Sequences {
            addresses: [&kafka, &ours].map(|it| it.addresses()[0]),
            now,
            show_answers: arguments.show_answers,
        };
        well &= sequences.run(seeds);
    }
    for broker in [&mut kafka, &mut ours] {
        if !broker.live() {
            println!("{:?} did not survive", broker.side);
            well = false;
        }
    }
    if well {
        // What cannot be removed does no harm.
        let _ = std::fs::remove_dir_all(folder);
    }
    Ok(well)
}

fn run_scripts(arguments: &Arguments, brokers: [&Brokers; 2], now: i64) -> Result<bool, String> {
    let plan = scripts::plan(brokers[0], brokers[1], &arguments.only)?;
    let began = Instant::now();
    let mut results = scripts::play(&plan, brokers, now);
    println!("played in {:.0?}", began.elapsed());
    steady::settle(&plan, brokers, now, &mut results);
    let report = report::Report {
        whole: arguments.only.is_empty(),
        show_listed: arguments.show_listed,
        show_answers: arguments.show_answers,
    };
    Ok(report.print(&plan, &results))
}
