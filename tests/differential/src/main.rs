//! Runs the same request scripts against Apache Kafka and Thalweg and compares every response
//! field. A difference is a failure unless `listed` gives its reason. Thalweg's errors must have a
//! message wherever the protocol has a field for one (`error_messages`).
//!
//! To add a script, add a function in `scripts/` and a line in its table. It runs over the versions
//! in `thalweg_wire::versions`.
//!
//! After the scripts, single brokers are sent seeded random sequences (`sequences`).
//!
//! With `--security`, brokers with SASL and an authorizer are compared instead (`security`).

mod broker;
mod compare;
mod connection;
mod error_messages;
mod listed;
mod normalize;
mod report;
mod retry;
mod run;
mod scripts;
mod security;
mod sequences;
mod tree;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;

use broker::{Brokers, Shape};
use sequences::{Sequences, default_seeds};

#[derive(Parser)]
struct Arguments {
    /// Thalweg's binary
    #[arg(long)]
    thalweg: PathBuf,
    /// The load generator's binary, which fetches and starts Kafka
    #[arg(long)]
    loadgen: PathBuf,
    /// Directory for both brokers' data and logs; removed on success
    #[arg(long)]
    folder: PathBuf,
    /// Nodes per side; a cluster runs a different set of scripts
    #[arg(long, default_value = "1", value_parser = ["1", "3"])]
    nodes: String,
    /// Compare logins and authorization, on single brokers with SASL and ACLs
    #[arg(long, conflicts_with = "nodes")]
    security: bool,
    /// With --security: play the table of request types by users' rights, instead of the seeds
    #[arg(
        long,
        value_name = "EXTENT",
        requires = "security",
        conflicts_with = "seeds"
    )]
    table: Option<security::Extent>,
    /// Run only scripts whose `Api version case` contains one of these, and skip the check for
    /// obsolete listed differences
    #[arg(long)]
    only: Vec<String>,
    /// Run only the random sequences, with COUNT seeds
    #[arg(long, value_name = "COUNT", conflicts_with = "nodes")]
    seeds: Option<u64>,
    /// First seed of the random sequences
    #[arg(long, value_name = "SEED", default_value = "0", requires = "seeds")]
    first_seed: u64,
    /// Send the random sequences to a running Kafka, which needs the settings in `broker.rs`.
    /// With --security: its SASL listener, and it also needs the settings in `security/mod.rs`
    #[arg(long, value_name = "IP:PORT")]
    running_kafka: Option<SocketAddr>,
    /// Also print the listed differences
    #[arg(long)]
    show_listed: bool,
    /// Also print every step and its responses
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
    /// Returns the seeds that the command line names.
    fn chosen_seeds(&self) -> Option<Vec<u64>> {
        Some((self.first_seed..self.first_seed.saturating_add(self.seeds?)).collect())
    }

    /// Returns the seeds of the random sequences, or `None` if they are not run.
    fn seeds(&self) -> Option<Vec<u64>> {
        let default = || (self.nodes == "1" && self.only.is_empty()).then(default_seeds);
        self.chosen_seeds().or_else(default)
    }
}

fn run(arguments: &Arguments) -> Result<bool, String> {
    let passed = if arguments.security {
        security::run(arguments, now()?)?
    } else {
        run_plaintext(arguments)?
    };
    if passed {
        // Cleanup is best effort.
        let _ = std::fs::remove_dir_all(&arguments.folder);
    }
    Ok(passed)
}

/// Returns the milliseconds since 1970.
fn now() -> Result<i64, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    Ok(now.map_err(|error| error.to_string())?.as_millis() as i64)
}

fn run_plaintext(arguments: &Arguments) -> Result<bool, String> {
    let folder = &arguments.folder;
    let (thalweg, flags) = (&arguments.thalweg, &arguments.thalweg_flags);
    let (loadgen, settings) = (&arguments.loadgen, &arguments.kafka_settings);
    let shape = if arguments.nodes == "1" {
        Shape::Single
    } else {
        Shape::Cluster
    };
    let mut ours = Brokers::thalweg(thalweg, folder, shape, flags)?;
    let mut kafka = match arguments.running_kafka {
        Some(address) => Brokers::running_kafka(address),
        None => Brokers::kafka(loadgen, folder, shape, settings)?,
    };
    let now = now()?;

    let mut passed = arguments.seeds.is_some() || run_scripts(arguments, [&kafka, &ours], now)?;
    if let Some(seeds) = arguments.seeds() {
        let sequences = Sequences {
            addresses: [&kafka, &ours].map(|it| it.addresses()[0]),
            now,
            show_answers: arguments.show_answers,
        };
        passed &= sequences.run(seeds);
    }
    Ok(passed & kafka.survived() & ours.survived())
}

fn run_scripts(arguments: &Arguments, brokers: [&Brokers; 2], now: i64) -> Result<bool, String> {
    let plan = scripts::plan(brokers[0], brokers[1], &arguments.only)?;
    let started = Instant::now();
    let mut results = scripts::play(&plan, brokers, now);
    println!("played in {:.0?}", started.elapsed());
    retry::settle(&plan, brokers, now, &mut results);
    let report = report::Report {
        is_full_run: arguments.only.is_empty(),
        show_listed: arguments.show_listed,
        show_answers: arguments.show_answers,
    };
    Ok(report.print(&plan, &results))
}
