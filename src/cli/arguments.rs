//! Flags, as people type them.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

use super::byte_count::{parse_bytes, parse_setting};
use super::config::Config;
use super::doctor::Doctor;
use super::elect::Elect;
use super::group::Group;
use super::inspect::Inspect;
use super::manual::Shell;
use super::paths;
use super::recover::Recover;
use super::status::HealthFlags;
use super::time::parse_time;
use super::transaction::Transaction;
use super::verify::Verify;
use super::{VERSION, exit_codes_help};

/// A commit log that speaks the Kafka protocol.
#[derive(Debug, Parser)]
#[command(name = "thalweg", version = VERSION, about, propagate_version = true)]
#[command(after_help = format!("Example:\n  thalweg demo\n\n{}", exit_codes_help()))]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a broker.
    #[command(
        after_help = "Examples:\n  thalweg serve --data-dir ./thalweg-data --cores 2\n  \
        thalweg serve --config server.properties --override log.retention.hours=24"
    )]
    Serve(Serve),
    /// Create, list, describe, alter and delete topics, on any Kafka broker.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg topic create orders --partitions 6"
    )]
    Topic(Topic),
    /// Send lines of standard input to a topic, one record each.
    #[command(
        after_help = "Example:\n  printf 'a:1\\nb:2\\n' | thalweg produce orders \\\n      \
        --key-separator :"
    )]
    Produce(Produce),
    /// Print the records of a topic.
    #[command(
        after_help = "Examples:\n  thalweg consume orders --from-beginning\n  \
        thalweg consume orders --last 5 --until-end\n  thalweg consume orders --at -5m"
    )]
    Consume(Consume),
    /// Start a broker on a scratch directory, try it, and measure it.
    #[command(after_help = "Examples:\n  thalweg demo --stay\n  thalweg demo --nodes 3")]
    Demo(Demo),
    /// Compare this machine, a data directory and its addresses with what a broker needs.
    #[command(
        after_help = "Example:\n  thalweg doctor --data-dir ./thalweg-data --listen localhost:9092"
    )]
    Doctor(Doctor),
    /// Show and change configs of topics and brokers, on any Kafka broker.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg config set --topic orders retention.ms=3600000"
    )]
    Config(Config),
    /// List, describe, move and delete consumer groups, on any Kafka broker.
    #[command(subcommand, after_help = "Example:\n  thalweg group describe billing")]
    Group(Group),
    /// Show which client holds up consumers of committed records, and abort its transaction, on any
    /// Kafka broker.
    #[command(subcommand, after_help = "Example:\n  thalweg transaction list")]
    Transaction(Transaction),
    /// Show the nodes of a cluster, on any Kafka broker, or save what one of them has.
    #[command(subcommand, after_help = "Example:\n  thalweg cluster status")]
    Cluster(Cluster),
    /// Show what a stopped data directory holds, and what of it can not be read.
    #[command(after_help = "Example:\n  thalweg inspect ./thalweg-data --verify")]
    Inspect(Inspect),
    /// Print completions for a shell.
    #[command(after_help = "Example:\n  thalweg completions bash > \\\n      \
        ~/.local/share/bash-completion/completions/thalweg")]
    Completions { shell: Shell },
    /// Write the manual's pages into a folder, for `man`.
    #[command(after_help = "Example:\n  thalweg manual ~/.local/share/man/man1")]
    Manual {
        #[arg(value_parser = paths::parser())]
        folder: PathBuf,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub enum Cluster {
    /// Who is there, which partitions lack replicas, and which node may stop now.
    #[command(after_help = "Examples:\n  thalweg cluster status --output json\n  \
        thalweg cluster status --wait 10m")]
    Status {
        #[command(flatten)]
        health: HealthFlags,
        #[command(flatten)]
        broker: Broker,
    },
    /// Read every replica, check its checksums, and compare it with the others.
    ///
    /// Exits with 1 if replicas differ or are damaged, and with 75 if one could not be read.
    #[command(after_help = "Example:\n  thalweg cluster verify --topic orders --rate 100MiB")]
    Verify(Verify),
    /// Give leaders to partitions whose complete replicas will not return (an unclean election).
    ///
    /// Without --execute this only tells what would be lost.
    #[command(after_help = "Example:\n  thalweg cluster elect --topic orders")]
    Elect(Elect),
    /// Begin the cluster anew with the data of one stopped node, as most others are lost for good.
    ///
    /// Without --execute this only tells what would be lost.
    #[command(after_help = "Example:\n  thalweg cluster recover --data-dir ./thalweg-data")]
    Recover(Recover),
}

/// Flags of `serve`.
#[derive(Args, Clone, Debug)]
pub struct Serve {
    /// A configuration file: .toml with our names, or Kafka's .properties. Flags override it.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub config: Option<PathBuf>,
    /// Take the configuration from the environment, as Apache Kafka's image does:
    /// KAFKA_LOG_RETENTION_HOURS is log.retention.hours. It goes before --config, and flags before
    /// both. Once it serves, the broker says so in Kafka's words, too.
    #[arg(long)]
    pub config_from_env: bool,
    /// Any key of the configuration file, such as log.retention.hours=24; may be given several
    /// times.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub overrides: Vec<(String, String)>,
    /// Refuse a .properties file with unknown keys, which otherwise are ignored with a notice, as
    /// in Kafka.
    #[arg(long)]
    pub strict_config: bool,
    /// Where everything is kept; made if it is not there [default: ./thalweg-data].
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Where clients connect. An IPv6 address stands in brackets [default: localhost:9092]. Several
    /// listeners are NAME://HOST:PORT with commas, and best written in a file, with
    /// listener.security.protocol.map.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// The name and port that clients are told, if it is not the one they connect to. Of several
    /// listeners NAME://HOST:PORT with commas.
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// What clients take this node for: auto, core, node, or ports, which gives each shard a port
    /// of its own, from that of --listen on [default: auto].
    #[arg(long, value_name = "LAYOUT")]
    pub listener_layout: Option<String>,
    /// The nodes of a cluster, this one too, each with the port where the others find it: the same
    /// list on all of them.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub peers: Option<String>,
    /// Which of --peers this is; they count from 1 [default: the one on this machine].
    #[arg(long, value_name = "N")]
    pub node_id: Option<u16>,
    /// A file with a secret that all of --peers have, and nobody else.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub peer_secret_file: Option<PathBuf>,
    /// Cores to run on, one thread each [default: the CPUs this process may use].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub cores: Option<u16>,
    /// Shards of a new data directory [default: as many as cores]. An existing one keeps its own;
    /// without this option, it gets more if it has fewer than cores.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub shards: Option<u16>,
    /// Memory for what was written last, so that reads of it need no disk, over all shards
    /// (such as 512MiB) [default: 40 % of memory].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub cache_bytes: Option<u64>,
    /// Serve metrics and health over HTTP here: /metrics, /livez, /readyz.
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<String>,
    /// Allow metrics on a non-local address. There is no authentication.
    #[arg(long)]
    pub metrics_allow_remote: bool,
    /// Where the file system can't do direct I/O, go through the page cache with fdatasync.
    #[arg(long)]
    pub allow_buffered: bool,
    /// How sockets and files are waited for: auto, uring, or threads, which works where io_uring is
    /// refused, and is slower [default: auto].
    #[arg(long, value_name = "DRIVER")]
    pub driver: Option<String>,
    /// For a developer's machine: --allow-buffered, small files and a small cache, and new groups
    /// wait for no further members.
    #[arg(long)]
    pub dev: bool,
    /// Partitions of a topic that is created without saying how many [default: 1].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=200_000))]
    pub num_partitions: Option<u32>,
    /// Create topics that clients ask for and that do not exist [default: true].
    #[arg(long, value_name = "BOOL")]
    pub auto_create_topics: Option<bool>,
    /// Stop when standard input ends, and remove the data directory: for demos and tests.
    #[arg(long, hide = true)]
    pub until_input_ends: bool,
    /// How it tells what runs, and then that it serves: for people, or each a line of JSON.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
    /// How logs are written to standard error.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Text,
    Json,
}

/// Where a broker listens that was told nothing else, and where commands look for one.
pub const BOOTSTRAP_SERVER: &str = "localhost:9092";

/// Flags of every command that talks to a broker.
#[derive(Args, Clone, Debug)]
pub struct Broker {
    /// A broker to ask first; of several, with commas between them, the first that answers.
    #[arg(long, value_name = "HOST:PORT", default_value = BOOTSTRAP_SERVER)]
    #[arg(env = "THALWEG_BOOTSTRAP_SERVER", hide_env_values = true)]
    pub bootstrap_server: String,
    /// For people, or for programs.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub enum Topic {
    /// Create a topic.
    #[command(after_help = "Example:\n  thalweg topic create orders --partitions 6")]
    Create {
        name: String,
        /// Partitions [default: the broker's num.partitions].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Copies of each partition [default: the broker's].
        #[arg(long, value_name = "R", value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// A topic config, such as retention.ms=7d; may be given several times.
        #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_setting)]
        configs: Vec<(String, String)>,
        #[command(flatten)]
        broker: Broker,
    },
    /// List topics.
    #[command(after_help = "Example:\n  thalweg topic list --output json")]
    List {
        #[command(flatten)]
        broker: Broker,
    },
    /// Show partitions, leaders, ids and durability of one topic, or of all.
    #[command(after_help = "Example:\n  thalweg topic describe orders")]
    Describe {
        name: Option<String>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Add partitions to a topic, and change its configs.
    #[command(
        after_help = "Example:\n  thalweg topic alter orders --partitions 12 \\\n      \
        --config retention.ms=3600000"
    )]
    Alter {
        name: String,
        /// How many there are to be; partitions are never taken away.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// A config to set; may be given several times.
        #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_setting)]
        configs: Vec<(String, String)>,
        /// A config to go back to its default; may be given several times.
        #[arg(long = "unset", value_name = "KEY")]
        unset: Vec<String>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Copy a topic that is there to more nodes, while it is in use.
    #[command(after_help = "Example:\n  thalweg topic replicate orders")]
    Replicate {
        name: String,
        /// Copies of each partition that there are to be; none are taken away [default: as many as
        /// a new topic has].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Delete topics and everything in them.
    #[command(after_help = "Example:\n  thalweg topic delete orders")]
    Delete {
        name: String,
        /// Further topics. They are deleted in turn, until one fails.
        #[arg(value_name = "NAME")]
        more: Vec<String>,
        #[command(flatten)]
        broker: Broker,
    },
}

/// Flags of `produce`.
#[derive(Args, Clone, Debug)]
pub struct Produce {
    pub topic: String,
    /// What stands between a record's key and its value, \t for a tab. Without it lines are values;
    /// a line that does not have it becomes a record without a key.
    #[arg(long, value_name = "S", value_parser = parse_separator)]
    pub key_separator: Option<String>,
    /// Send every byte of a line. Without this, byte-order marks and the \r of Windows' line ends
    /// are left out, UTF-16 becomes UTF-8, and standard error tells of it.
    #[arg(long)]
    pub raw: bool,
    /// A header of every record; may be given several times.
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub headers: Vec<(String, String)>,
    #[arg(long, value_enum, value_name = "CODEC", default_value = "none")]
    pub compression: Compression,
    /// Wait for the leader's acknowledgement (1), for all in-sync replicas' (all, or -1), or for
    /// nothing (0): then it is unknown whether the records arrived.
    #[arg(
        long,
        value_name = "A",
        default_value = "all",
        allow_hyphen_values = true
    )]
    #[arg(value_parser = parse_acks)]
    pub acks: i16,
    /// The partition for every record [default: by key, or in turn].
    #[arg(long, value_name = "P")]
    pub partition: Option<i32>,
    #[command(flatten)]
    pub broker: Broker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Flags of `consume`.
#[derive(Args, Clone, Debug)]
pub struct Consume {
    pub topic: String,
    /// Begin with the oldest record that is kept; without it, with the next that arrives.
    #[arg(long, conflicts_with = "offset")]
    pub from_beginning: bool,
    /// Begin at this offset of each partition.
    #[arg(long, value_name = "N", value_parser = parse_offset, allow_hyphen_values = true)]
    pub offset: Option<i64>,
    /// Begin with the first record of that time or later: 2026-11-22T18:30:00Z, 2026-11-22 (UTC, if
    /// no zone is given), milliseconds since 1970, or -5m for five minutes ago.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["offset", "from_beginning"])]
    pub at: Option<i64>,
    /// Begin with the newest N records of the topic, or of --partition; with --until-end, print
    /// only those.
    #[arg(long, value_name = "N")]
    #[arg(conflicts_with_all = ["offset", "from_beginning", "at", "group"])]
    pub last: Option<usize>,
    /// Read as a member of this group: share the partitions with its other members, go on where it
    /// stopped, and commit what was printed.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["offset", "at", "partition"])]
    pub group: Option<String>,
    /// Only this partition.
    #[arg(long, value_name = "P")]
    pub partition: Option<i32>,
    /// Stop after this many records.
    #[arg(long, value_name = "N")]
    pub max_messages: Option<u64>,
    /// Stop at the place where the topic ended when the command began.
    #[arg(long)]
    pub until_end: bool,
    /// With read_committed, no records of aborted transactions, and none behind one that is open.
    #[arg(
        long,
        value_enum,
        value_name = "LEVEL",
        default_value = "read_uncommitted"
    )]
    pub isolation_level: IsolationLevel,
    /// How records are printed; `--output json` asks for json too.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub format: Format,
    #[command(flatten)]
    pub broker: Broker,
}

/// By the names and numbers that Kafka has for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum IsolationLevel {
    #[default]
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Values, one a line.
    Text,
    /// One object a line, with partition, offset, timestamp, key and headers.
    Json,
}

/// Flags of `demo`.
#[derive(Args, Clone, Debug)]
pub struct Demo {
    /// With 3, start a cluster, kill a broker under load, and count what was lost.
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_nodes)]
    pub nodes: u16,
    /// Keep the broker running at the end, until Ctrl-C.
    #[arg(long)]
    pub stay: bool,
    /// Two seconds of load instead of fifteen, or of ten with 3 nodes.
    #[arg(long)]
    pub quick: bool,
    /// For people, or for programs: one JSON value a line, the report last.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// Of two, none can go on without the other.
fn parse_nodes(text: &str) -> Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("the demo has 1 broker or 3".to_owned()),
    }
}

fn parse_acks(text: &str) -> Result<i16, String> {
    match text {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err(format!("'{text}' is none of all, 1 and 0")),
    }
}

/// Kafka's tool takes words here, and kcat counts from the end.
fn parse_offset(text: &str) -> Result<i64, String> {
    let offset = text.parse().ok().filter(|offset| *offset >= 0);
    offset.ok_or_else(|| {
        "offsets count from 0; --from-beginning begins with the oldest record, --last N with the \
         newest N, and without any of them the next that comes is the first"
            .to_owned()
    })
}

/// A tab is typed as `\t`, as for kcat: a shell passes it on as two letters.
fn parse_separator(text: &str) -> Result<String, String> {
    match text {
        "" => Err("it is empty; without it lines are values".to_owned()),
        "\\n" | "\\r" | "\n" => Err("it ends a line, so none has it".to_owned()),
        _ => Ok(text.replace("\\t", "\t")),
    }
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("'{text}' is not of the form KEY=VALUE")),
    }
}

#[cfg(test)]
#[path = "arguments_tests.rs"]
mod tests;
