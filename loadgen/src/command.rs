//! The command line.

use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand};
use thalweg::cli::manual::{Shell, print_completions, write_pages};

use crate::failure::Failure;
use crate::limits::LimitsArguments;
#[cfg(feature = "pull-the-plug")]
use crate::plug::{PlugArguments, VolatileDisk};
use crate::results::ResultsArguments;
use crate::rivals;
use crate::runs::{RunArguments, list_presets};
use crate::scale::ScaleArguments;
use crate::settings::Kind;
use crate::smoke::SmokeArguments;
use crate::sweep::SweepArguments;
use crate::versus::VersusArguments;

/// Drives any Kafka-protocol broker and tells the truth about what it did.
#[derive(Parser)]
#[command(name = "loadgen", version = thalweg::cli::VERSION, arg_required_else_help = true)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Produces, and reads everything back
    Produce(RunArguments),
    /// Fills a topic and reads it over and over
    Consume(RunArguments),
    /// One record at a time: sent, acknowledged, received
    E2e(RunArguments),
    /// A preset or a workload file
    Run(RunArguments),
    /// Lists the presets
    Presets,
    /// Runs every preset at its small size, each of which must hold
    Smoke(SmokeArguments),
    /// One preset against several brokers in alternation; starts those that do not run already
    Versus(Box<VersusArguments>),
    /// The same load over more and more partitions, all brokers on one chart
    Scale(Box<ScaleArguments>),
    /// Latency by offered rate up to saturation: Thalweg and Kafka, each flushed and not
    Sweep(Box<SweepArguments>),
    /// Writes the tables and charts of loadgen/results anew, everything in one session
    Results(Box<ResultsArguments>),
    /// Cuts the power of brokers under load and counts the acknowledged records lost (root)
    #[cfg(feature = "pull-the-plug")]
    PullThePlug(PlugArguments),
    /// The disk that forgets, of pull-the-plug
    #[cfg(feature = "pull-the-plug")]
    #[command(hide = true)]
    VolatileDisk(VolatileDisk),
    /// What this machine's disk, loopback and cores can do
    Limits(LimitsArguments),
    /// Prints completions for a shell
    Completions { shell: Shell },
    /// Writes the manual's pages into a folder, for `man`
    Manual { folder: PathBuf },
    /// Fetches and starts Apache Kafka, to compare with
    Kafka {
        #[command(subcommand)]
        command: rivals::KafkaCommand,
    },
}

impl Arguments {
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
            Command::Versus(versus) => versus.run(),
            Command::Scale(scale) => scale.run(),
            Command::Sweep(sweep) => sweep.run(),
            Command::Results(results) => results.run(),
            #[cfg(feature = "pull-the-plug")]
            Command::PullThePlug(plug) => plug.run(),
            #[cfg(feature = "pull-the-plug")]
            Command::VolatileDisk(disk) => disk.serve(),
            Command::Limits(limits) => limits.run(),
            Command::Completions { shell } => {
                print_completions(Self::command(), shell).map_err(|failure| failure.message)
            }
            Command::Manual { folder } => {
                write_pages(Self::command(), &folder).map_err(|failure| failure.message)
            }
            Command::Kafka { command } => command.run(),
        };
        done.map_err(Failure::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_take_what_people_type() {
        let line = "loadgen run --acks all --rate 1k --duration 2m --replication-factor 3 \
                    --linger-ms 5ms --output json";

        let Command::Run(run) = Arguments::try_parse_from(line.split(' ')).unwrap().command else {
            panic!("another command");
        };

        let flags = &run.settings;
        assert_eq!((flags.acks, flags.rate), (Some(-1), Some(1_000)));
        assert_eq!((flags.seconds, flags.replicas), (Some(120.0), Some(3)));
        assert!(run.output.prints_json());
    }

    #[test]
    fn the_commands_of_the_committed_results_are_whole() {
        let results = concat!(env!("CARGO_MANIFEST_DIR"), "/results");
        let files = std::fs::read_dir(results).unwrap().flatten();
        let texts = files.filter(|it| it.path().extension().is_some_and(|it| it == "txt"));
        let mut found = 0;
        for file in texts {
            let text = std::fs::read_to_string(file.path()).unwrap();
            for command in text.lines().filter(|it| it.starts_with("loadgen ")) {
                found += 1;

                let parsed = Arguments::try_parse_from(command.split(' '));

                assert_eq!(parsed.err().map(|it| it.to_string()), None, "{command}");
            }
        }
        assert!(found > 20, "only {found}");
    }
}
