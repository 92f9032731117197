//! The flags of `thalweg mirror`, and their help texts.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use crate::arguments::Output;
use crate::paths;
use crate::verify::parse_rate;
use thalweg_client::values::duration::parse_duration;

/// The commands of `thalweg mirror`. `--from` is always the original source.
#[derive(Clone, Debug, Subcommand)]
pub enum Mirror {
    /// List what would not work, without changing anything.
    ///
    /// Exits with 1 if something would not be copied or promoted. Without --topics and --exclude,
    /// it takes those of `run`.
    #[command(
        after_help = "Example:\n  thalweg mirror check --from kafka:9092 --to localhost:9092"
    )]
    Check {
        #[command(flatten)]
        clusters: Clusters,
        #[command(flatten)]
        what: What,
        /// Output format.
        #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
        output: Output,
    },
    /// Copy topics to the same offsets, with their configs, groups, ACLs and quotas.
    ///
    /// It runs until it is stopped, and continues exactly where it was after any kill.
    #[command(after_help = "Example:\n  thalweg mirror run --from kafka:9092 --to localhost:9092")]
    Run(Run),
    /// Show the state and lag of each copy.
    ///
    /// With --from the lag is measured now. Without it, it is what the mirror last reported.
    #[command(after_help = "Example:\n  thalweg mirror status --to localhost:9092")]
    #[command(mut_arg("from", |flag| flag.required(false)))]
    Status {
        #[command(flatten)]
        clusters: Clusters,
        /// Exit with 1 unless every copy is promoted or has a known lag of 0, without errors.
        #[arg(long)]
        check: bool,
        /// Output format.
        #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
        output: Output,
    },
    /// Read both sides, and compare their records, configs, group offsets, ACLs and quotas.
    ///
    /// Exits with 1 if they differ, and with 75 if something could not be compared.
    #[command(
        after_help = "Example:\n  thalweg mirror verify --from kafka:9092 --to localhost:9092"
    )]
    Verify {
        /// The topics to compare [default: all that `run` has selected].
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        #[command(flatten)]
        clusters: Clusters,
        /// Maximum bytes to read per second from each side, such as 100MiB [default: no limit].
        #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
        rate: Option<u64>,
        /// What not to compare, separated by commas.
        #[arg(long, value_enum, value_name = "KINDS", value_delimiter = ',')]
        skip: Vec<Skip>,
        /// Output format.
        #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
        output: Output,
    },
    /// Give stopped groups their exact offsets on the target.
    #[command(
        after_help = "Example:\n  thalweg mirror move-group billing --from kafka:9092 \\\n      \
        --to localhost:9092"
    )]
    MoveGroup {
        #[arg(value_name = "GROUP", required_unless_present = "all")]
        groups: Vec<String>,
        /// All groups that have offsets in the selected topics.
        #[arg(long, conflicts_with = "groups")]
        all: bool,
        #[command(flatten)]
        clusters: Clusters,
        /// Return the groups from the target to the source.
        #[arg(long)]
        back: bool,
        /// Leave out a group's offsets in topics that are not mirrored, instead of refusing.
        #[arg(long)]
        only_mirrored: bool,
    },
    /// Make copies writable, once they have every record of the source.
    ///
    /// --all stands for the topics that `run` has selected. It can be interrupted and run again.
    #[command(
        after_help = "Example:\n  thalweg mirror promote orders --from kafka:9092 \\\n      \
        --to localhost:9092"
    )]
    #[command(mut_arg("from", |flag| flag.required(false).required_unless_present("force")))]
    Promote {
        #[command(flatten)]
        topics: Topics,
        #[command(flatten)]
        clusters: Clusters,
        /// Promote without the source, and lose what has not been copied.
        #[arg(long)]
        force: bool,
        /// What `run` has skipped, separated by commas. Those may differ.
        #[arg(long, value_enum, value_name = "KINDS", value_delimiter = ',')]
        skip: Vec<Skip>,
    },
    /// Delete stopped copies, so that `run` copies their topics again.
    ///
    /// Without --yes, only shows what would be deleted.
    #[command(
        after_help = "Example:\n  thalweg mirror restart orders --from kafka:9092 \\\n      \
        --to localhost:9092 --yes"
    )]
    Restart {
        #[arg(value_name = "TOPIC", required = true)]
        topics: Vec<String>,
        #[command(flatten)]
        clusters: Clusters,
        /// Delete them, with any records that only the target still has.
        #[arg(long)]
        yes: bool,
    },
    /// Make the topics of the old source, a Thalweg cluster, copies of the promoted ones.
    ///
    /// Then start `run` with --from and --to exchanged.
    #[command(
        after_help = "Example:\n  thalweg mirror reverse --all --from old:9092 --to new:9092"
    )]
    Reverse {
        #[command(flatten)]
        topics: Topics,
        #[command(flatten)]
        clusters: Clusters,
    },
}

#[derive(Args, Clone, Debug)]
pub struct Clusters {
    /// Brokers of the source, Kafka 2.4 or later or Thalweg, separated by commas.
    #[arg(long, value_name = "HOST:PORT", required = true)]
    pub from: Option<String>,
    /// Brokers of the target, a Thalweg cluster, separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    pub to: String,
    /// Client properties for TLS and SASL on the source.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub from_config: Option<PathBuf>,
    /// Client properties for TLS and SASL on the target.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub to_config: Option<PathBuf>,
    /// How long to wait for the clusters, and for the conditions of the command.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub timeout: Duration,
}

/// What is copied.
#[derive(Args, Clone, Debug)]
pub struct What {
    /// The topics, as a regular expression or a list with commas [default: all].
    #[arg(long, value_name = "REGEX")]
    pub topics: Option<String>,
    /// The topics to leave out, in the same form.
    #[arg(long, value_name = "REGEX")]
    pub exclude: Option<String>,
    /// Make a backup, which keeps the records that the source deletes or compacts.
    #[arg(long)]
    pub keep: bool,
    /// What not to copy, separated by commas.
    #[arg(long, value_enum, value_name = "KINDS", value_delimiter = ',')]
    pub skip: Vec<Skip>,
}

#[derive(Args, Clone, Debug)]
pub struct Run {
    #[command(flatten)]
    pub clusters: Clusters,
    #[command(flatten)]
    pub what: What,
    /// Maximum bytes to copy per second, such as 50MiB [default: no limit].
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    pub rate: Option<u64>,
    /// End once the target has what the source had at the start; with 1 if a part is not copied.
    #[arg(long)]
    pub until_caught_up: bool,
    /// Produce the new records of promoted topics to the source, as a way back.
    #[arg(long, conflicts_with_all = ["keep", "skip"])]
    pub back: bool,
    /// Serve the lag and other metrics for Prometheus at this address.
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<String>,
    /// Allow metrics on a non-local address. There is no authentication.
    #[arg(long, requires = "metrics")]
    pub metrics_allow_remote: bool,
}

/// Some topics, or all.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct Topics {
    #[arg(value_name = "TOPIC")]
    pub names: Vec<String>,
    /// All copies.
    #[arg(long)]
    pub all: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Skip {
    Groups,
    Acls,
    Quotas,
}
