//! The command line: one file for each command.
//!
//! Start reading at `run`.

mod compare;
mod conclusion;
mod limits;
mod merge;
#[cfg(feature = "pull-the-plug")]
mod plug;
mod results;
mod run;
mod scale;
mod setup;
mod smoke;
mod sweep;
mod versus;

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;

use crate::base::failure::Failure;
use crate::base::files::print;
use crate::base::provenance::VERSION;
use crate::brokers;
use crate::workload::presets::PRESETS;
use crate::workload::settings::Kind;
use compare::CompareArguments;
use limits::LimitsArguments;
use merge::MergeArguments;
#[cfg(feature = "pull-the-plug")]
use plug::{PlugArguments, VolatileDisk};
use results::ResultsArguments;
use run::RunArguments;
use scale::ScaleArguments;
use smoke::SmokeArguments;
use sweep::SweepArguments;
use versus::VersusArguments;

/// Flags of `kafka-producer-perf-test.sh`, and ours of the same meaning.
const PERF_TEST_FLAGS: [(&str, &str); 3] = [
    ("--throughput", "--rate"),
    ("--record-size", "--record-bytes"),
    ("--num-records", "--records"),
];

/// Benchmarks any Kafka-protocol broker and verifies every record.
#[derive(Parser)]
#[command(name = "loadgen", version = VERSION, arg_required_else_help = true)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Produces, and reads everything back
    Produce(RunArguments),
    /// Fills a topic and reads it repeatedly
    Consume(RunArguments),
    /// Measures end-to-end latency, one record at a time
    E2e(RunArguments),
    /// Runs a preset or a workload file, or searches for the highest rate that keeps a p99
    Run(RunArguments),
    /// Lists the presets
    Presets,
    /// Runs and verifies every preset at its small size
    Smoke(SmokeArguments),
    /// Runs a preset or a workload file against several brokers in turn, starting them if needed
    Versus(Box<VersusArguments>),
    /// Runs the same load over more and more partitions, with all brokers on one chart
    Scale(Box<ScaleArguments>),
    /// Measures latency by offered rate up to saturation: Thalweg and Kafka, flushed and not
    Sweep(Box<SweepArguments>),
    /// Compares two saved reports, and fails if the new one is worse
    Compare(CompareArguments),
    /// Joins the reports of the parts of a load that several generators have applied
    Merge(MergeArguments),
    /// Regenerates the tables and charts of loadgen/results in one session
    Results(Box<ResultsArguments>),
    /// Cuts the power of brokers under load and counts the acknowledged records lost (root)
    #[cfg(feature = "pull-the-plug")]
    PullThePlug(PlugArguments),
    /// Serves pull-the-plug's disk, which loses unflushed writes
    #[cfg(feature = "pull-the-plug")]
    #[command(hide = true)]
    VolatileDisk(VolatileDisk),
    /// Measures this machine's disk, loopback and cores
    Limits(LimitsArguments),
    /// Prints completions for a shell
    Completions { shell: Shell },
    /// Writes the man pages into a directory
    Manual { folder: PathBuf },
    /// Fetches and starts Apache Kafka, to compare with
    Kafka {
        #[command(subcommand)]
        command: brokers::KafkaCommand,
    },
}

impl Arguments {
    /// Parses the command line, or exits with its error.
    pub fn from_command_line() -> Self {
        Self::try_parse().unwrap_or_else(|error| with_equivalent_flag(error).exit())
    }

    pub fn run(self) -> Result<(), Failure> {
        let done = match self.command {
            Command::Produce(run) => return run.run(Some(Kind::Produce)),
            Command::Consume(run) => return run.run(Some(Kind::Consume)),
            Command::E2e(run) => return run.run_end_to_end(),
            Command::Run(run) => return run.run(None),
            Command::Presets => {
                list_presets();
                Ok(())
            }
            Command::Smoke(smoke) => smoke.run(),
            Command::Versus(versus) => return versus.run(),
            Command::Scale(scale) => return scale.run(),
            Command::Sweep(sweep) => return sweep.run(),
            Command::Compare(compare) => return compare.run(),
            Command::Merge(merge) => return merge.run(),
            Command::Results(results) => return results.run(),
            #[cfg(feature = "pull-the-plug")]
            Command::PullThePlug(plug) => plug.run(),
            #[cfg(feature = "pull-the-plug")]
            Command::VolatileDisk(disk) => disk.serve(),
            Command::Limits(limits) => limits.run(),
            Command::Completions { shell } => print_completions(shell),
            Command::Manual { folder } => write_pages(&folder),
            Command::Kafka { command } => command.run(),
        };
        done.map_err(Failure::from)
    }
}

/// Replaces clap's tip, which goes by spelling, if the unknown flag has an equivalent here.
fn with_equivalent_flag(mut error: clap::Error) -> clap::Error {
    let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let mut flags = PERF_TEST_FLAGS.into_iter();
    if let Some((_, ours)) = flags.find(|it| Some(it.0) == unknown.as_deref()) {
        error.insert(ContextKind::SuggestedArg, ContextValue::String(ours.into()));
        // The usage line repeats the flag of clap's own tip.
        error.remove(ContextKind::Usage);
    }
    error
}

fn list_presets() {
    for preset in PRESETS {
        print(&format!(
            "{:<18} scenario {:<3} {}\n",
            preset.name, preset.scenario, preset.about
        ));
    }
    print("\nPresets with the same scenario number are variants of one benchmark.\n");
}

fn print_completions(shell: Shell) -> Result<(), String> {
    // The script is buffered, because `generate` would panic on a broken pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "loadgen", &mut script);
    match io::stdout().write_all(&script) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.to_string()),
        _ => Ok(()),
    }
}

fn write_pages(folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), folder))
        .map_err(|error| format!("cannot write to {}: {error}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_accept_units_and_aliases() {
        let line = "loadgen run --acks all --rate 1k --duration 2m --replication-factor 3 \
                    --linger-ms 5ms --output json";

        let Command::Run(run) = Arguments::try_parse_from(line.split(' ')).unwrap().command else {
            panic!("another command");
        };

        let flags = &run.settings;
        assert_eq!((flags.acks, flags.rate), (Some(-1), Some(1_000)));
        assert_eq!((flags.seconds, flags.replicas), (Some(120.0), Some(3)));
        assert!(run.conclusion.output.prints_json());
    }

    #[test]
    fn the_commands_of_the_committed_results_parse() {
        let results = concat!(env!("CARGO_MANIFEST_DIR"), "/results");
        let files = std::fs::read_dir(results).unwrap().flatten();
        let runs = files.filter(|it| it.path().extension().is_some_and(|it| it == "json"));
        let mut found = 0;
        for file in runs {
            let text = std::fs::read_to_string(file.path()).unwrap();
            let json: serde_json::Value = serde_json::from_str(&text).unwrap();
            let command = json["command"].as_array().unwrap();
            let words = command.iter().map(|it| it.as_str().unwrap());
            found += 1;

            let parsed = Arguments::try_parse_from(["loadgen"].into_iter().chain(words));

            assert_eq!(parsed.err().map(|it| it.to_string()), None, "{command:?}");
        }
        assert!(found >= 5, "only {found}");
    }
}
