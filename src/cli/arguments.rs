//! Command-line arguments and their help texts.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

use super::acl::AclCommand;
use super::balance::Balance;
use super::client::{Client, Source};
use super::config::Config;
use super::demote::Demotion;
use super::doctor::Doctor;
use super::elect::Elect;
use super::group::Group;
use super::help_texts;
use super::inspect::Inspect;
use super::manual::Shell;
use super::mirror::Mirror;
use super::monitoring::Metrics;
use super::paths;
use super::recover::Recover;
use super::remove_node::RemoveNode;
use super::run::{Fault, Run};
use super::scratch::parse_nodes;
use super::secure::Secure;
use super::set_aside::SetAside;
use super::status::HealthFlags;
use super::tier::Tier;
use super::time::parse_time;
use super::top::Top;
use super::transaction::Transaction;
use super::user::User;
use super::verify::Verify;
use super::{VERSION, exit_codes_help};
use thalweg_server::values::byte_count::parse_setting;

pub use thalweg_client::offsets::IsolationLevel;
pub use thalweg_server::logs::LogFormat;
pub use thalweg_server::settings::flags::{Output, Serve};

/// Thalweg is a message broker that speaks the Kafka protocol, with a built-in web console.
#[derive(Debug, Parser)]
#[command(name = "thalweg", version = VERSION, propagate_version = true)]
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
    /// Create, list, describe, alter, replicate and delete topics, on any Kafka broker. Show their
    /// traffic, on Thalweg.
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
    /// Start a broker in a temporary directory, test it, and measure its performance.
    #[command(after_help = "Examples:\n  thalweg demo --stay\n  thalweg demo --nodes 3")]
    Demo(Demo),
    /// Run a command, such as your tests, beside scratch brokers, also under faults.
    #[command(after_help = help_texts::RUN)]
    Run(Run),
    /// Inside the command of 'run': kill, pause, restart or slow down a partition's leader.
    #[command(after_help = help_texts::FAULT)]
    Fault(Fault),
    /// Check that this machine, a data directory and the addresses meet a broker's requirements.
    #[command(
        after_help = "Example:\n  thalweg doctor --data-dir ./thalweg-data --listen localhost:9092"
    )]
    Doctor(Doctor),
    /// Describe, set and unset configs of topics and brokers, on any Kafka broker.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg config set --topic orders retention.ms=3600000"
    )]
    Config(Config),
    /// List, describe and delete consumer groups and reset their offsets, on any Kafka broker.
    #[command(subcommand, after_help = "Example:\n  thalweg group describe billing")]
    Group(Group),
    /// List and describe clients, and find the one that makes a pipeline slow, through the console.
    #[command(subcommand, after_help = "Example:\n  thalweg client list")]
    Client(Client),
    /// List, describe and abort transactions, which can block consumers, on any Kafka broker.
    #[command(subcommand, after_help = "Example:\n  thalweg transaction list")]
    Transaction(Transaction),
    /// Create the certificates, secrets and configuration of a secured cluster: init, add, renew.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg secure init --hosts a,b,c"
    )]
    Secure(Secure),
    /// Add, list and remove users that log in with a password, on any Kafka broker.
    #[command(subcommand, after_help = "Example:\n  thalweg user add alice")]
    User(User),
    /// Grant, list, revoke and explain permissions, on any Kafka broker.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg acl grant --user alice --producer --topic orders"
    )]
    Acl(AclCommand),
    /// Operate a cluster: status, verify, balance, demote, promote, remove-node, elect, recover,
    /// set-aside.
    #[command(subcommand, after_help = "Example:\n  thalweg cluster status")]
    Cluster(Cluster),
    /// Copy a Kafka cluster with its offsets: check, run, status, verify, move-group, promote,
    /// restart, reverse.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg mirror run --from kafka:9092 --to localhost:9092"
    )]
    Mirror(Mirror),
    /// Recover the topics of tiered storage after a loss: list, restore, abandon.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg tier list --url s3://bucket/prefix"
    )]
    Tier(Tier),
    /// Show the contents of a stopped broker's data directory, and report corruption.
    #[command(after_help = help_texts::INSPECT)]
    Inspect(Inspect),
    /// Watch the nodes, topics, groups and clients of a cluster, through its console.
    #[command(after_help = "Examples:\n  thalweg top\n  thalweg top --only groups --output json")]
    Top(Top),
    /// Print a Grafana dashboard or Prometheus alert rules for the broker's metrics.
    #[command(
        subcommand,
        after_help = "Example:\n  thalweg metrics rules > thalweg-rules.yml"
    )]
    Metrics(Metrics),
    /// Print completions for a shell.
    #[command(after_help = "Example:\n  thalweg completions bash > \\\n      \
        ~/.local/share/bash-completion/completions/thalweg")]
    Completions { shell: Shell },
    /// Write the man pages into a directory.
    #[command(after_help = "Example:\n  thalweg manual ~/.local/share/man/man1")]
    Manual {
        #[arg(value_parser = paths::parser())]
        folder: PathBuf,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub enum Cluster {
    /// Show the nodes, the under-replicated partitions, and which nodes are safe to stop.
    #[command(after_help = "Examples:\n  thalweg cluster status --output json\n  \
        thalweg cluster status --wait 10m")]
    Status {
        #[command(flatten)]
        health: HealthFlags,
        #[command(flatten)]
        broker: Broker,
    },
    /// Read every replica, verify its checksums, and compare it with the other replicas.
    ///
    /// Exits with 1 if replicas differ or are corrupt, and with 75 if a replica could not be read.
    #[command(after_help = help_texts::CLUSTER_VERIFY)]
    Verify(Verify),
    /// Run an unclean leader election for partitions whose in-sync replicas will not return.
    ///
    /// Without --execute, only shows what would be lost.
    #[command(after_help = "Example:\n  thalweg cluster elect --topic orders")]
    Elect(Elect),
    /// List, restore or delete records that nodes kept because no other replica had them.
    #[command(subcommand, after_help = "Example:\n  thalweg cluster set-aside list")]
    SetAside(SetAside),
    /// Rebuild the cluster from one stopped node after permanently losing a majority of the nodes.
    ///
    /// Without --execute, only shows what would be lost.
    ///
    /// Where two survivors have a partition, the one that was in sync leads. Otherwise the one with
    /// the longer log does, if it starts within 5 s of the other.
    #[command(after_help = "Example:\n  thalweg cluster recover --data-dir ./thalweg-data")]
    Recover(Recover),
    /// Move a node's leaderships away and take it out of the ISRs; it keeps its replicas.
    ///
    /// No record is lost. The node goes on copying, and stays in each ISR that would otherwise have
    /// fewer than two replicas, or than min.insync.replicas. That lasts until 'cluster promote',
    /// also after a restart.
    #[command(after_help = "Example:\n  thalweg cluster demote 3")]
    Demote(Demotion),
    /// End the demotion of a node.
    #[command(after_help = "Example:\n  thalweg cluster promote 3")]
    Promote(Demotion),
    /// Move all replicas off a node, and then remove it from the cluster for good.
    ///
    /// Refuses if a last copy would go. It can be interrupted and run again.
    ///
    /// The node is cordoned until it is removed or --cancel is run, also after a restart. It gets
    /// no new replicas, so a new topic cannot have more replicas than there are other nodes. If
    /// another node is down, the moves wait 30 s for it, and then replace its replicas of the same
    /// partitions too. If the remaining voters lack a running majority, the removal is completed
    /// when they are back. An empty node may reuse the id.
    #[command(after_help = "Example:\n  thalweg cluster remove-node 4")]
    RemoveNode(RemoveNode),
    /// Show the moves that would make the nodes evenly loaded, which the cluster makes by itself.
    ///
    /// With --wait, exits with 1 if moves are left at the end.
    ///
    /// Balancing waits while a node is missing or being emptied, a partition is under-replicated,
    /// or an operator's move runs. A node moves at most 8 partitions or 1 GiB at a time. One plan
    /// fills at most half of a node's free space, and none of its last GiB.
    #[command(after_help = help_texts::CLUSTER_BALANCE)]
    Balance(Balance),
}

/// The default listen address of a broker, and the default bootstrap server of commands.
pub const BOOTSTRAP_SERVER: &str = "localhost:9092";

/// Flags of every command that talks to a broker.
#[derive(Args, Clone, Debug)]
pub struct Broker {
    /// Broker to connect to. With a comma-separated list, the first to respond is used.
    #[arg(long, value_name = "HOST:PORT", default_value = BOOTSTRAP_SERVER)]
    #[arg(env = "THALWEG_BOOTSTRAP_SERVER", hide_env_values = true)]
    pub bootstrap_server: String,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub enum Topic {
    /// Create a topic.
    #[command(after_help = "Example:\n  thalweg topic create orders --partitions 6")]
    Create {
        name: String,
        /// Number of partitions [default: the broker's num.partitions].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Number of replicas per partition [default: the broker's default].
        #[arg(long, value_name = "R", value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// A topic config, such as retention.ms=7d; may be repeated.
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
    /// Show the id, durability, leaders, offsets and sizes of one topic or of all topics.
    #[command(after_help = help_texts::TOPIC_DESCRIBE)]
    Describe {
        name: Option<String>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Show where a topic's records spend their time, and each partition's rate, through the
    /// console.
    #[command(after_help = "Example:\n  thalweg topic traffic orders")]
    Traffic {
        name: String,
        #[command(flatten)]
        source: Source,
    },
    /// Add partitions to a topic, and change its configs.
    #[command(
        after_help = "Example:\n  thalweg topic alter orders --partitions 12 \\\n      \
        --config retention.ms=3600000"
    )]
    Alter {
        name: String,
        /// New total number of partitions; can only be increased.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// A config to set; may be repeated.
        #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_setting)]
        configs: Vec<(String, String)>,
        /// A config to reset to its default; may be repeated.
        #[arg(long = "unset", value_name = "KEY")]
        unset: Vec<String>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Change the replication factor of an existing topic while it is in use.
    #[command(after_help = "Example:\n  thalweg topic replicate orders")]
    Replicate {
        name: String,
        /// New number of replicas per partition; a lower one deletes replicas [default: at least
        /// as many as a new topic gets].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Delete topics and all their records.
    #[command(after_help = "Example:\n  thalweg topic delete orders")]
    Delete {
        name: String,
        /// More topics to delete, in order; stops at the first failure.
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
    /// Separator between key and value, \t for a tab. The command stops before a line that
    /// lacks it. Without this option, the whole line is the value.
    #[arg(long, value_name = "S", value_parser = parse_separator)]
    pub key_separator: Option<String>,
    /// Send a line that lacks the separator as a record without a key.
    #[arg(long, requires = "key_separator")]
    pub allow_missing_key: bool,
    /// Send lines byte for byte. By default, byte-order marks and the \r of Windows line endings
    /// are removed and UTF-16 is converted to UTF-8, with a notice on standard error.
    #[arg(long)]
    pub raw: bool,
    /// A header to add to every record; may be repeated.
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub headers: Vec<(String, String)>,
    #[arg(long, value_enum, value_name = "CODEC", default_value = "none")]
    pub compression: Compression,
    /// Acknowledgements to wait for: the leader (1), all in-sync replicas (all, or -1), or none
    /// (0), which leaves delivery unconfirmed.
    #[arg(
        long,
        value_name = "A",
        default_value = "all",
        allow_hyphen_values = true
    )]
    #[arg(value_parser = parse_acks)]
    pub acks: i16,
    /// Partition to send all records to [default: by key hash, or round-robin].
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
    /// Start at the earliest offset. By default, only new records are printed.
    #[arg(long, conflicts_with = "offset")]
    pub from_beginning: bool,
    /// Start at this offset in each partition.
    #[arg(long, value_name = "N", value_parser = parse_offset, allow_hyphen_values = true)]
    pub offset: Option<i64>,
    /// Start at the first record at or after this time: 2026-11-22T18:30:00Z, 2026-11-22 (UTC if no
    /// zone is given), milliseconds since 1970, or -5m for five minutes ago.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["offset", "from_beginning"])]
    pub at: Option<i64>,
    /// Start at the last N records of the topic, or of --partition; with --until-end, print only
    /// those.
    #[arg(long, value_name = "N")]
    #[arg(conflicts_with_all = ["offset", "from_beginning", "at", "group"])]
    pub last: Option<usize>,
    /// Join this consumer group: share the partitions with its other members, resume from its
    /// committed offsets, and commit the printed records.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["offset", "at", "partition"])]
    pub group: Option<String>,
    /// Read only this partition.
    #[arg(long, value_name = "P")]
    pub partition: Option<i32>,
    /// Stop after this many records.
    #[arg(long, value_name = "N")]
    pub max_messages: Option<u64>,
    /// Stop at the end offsets that the topic had when the command started.
    #[arg(long)]
    pub until_end: bool,
    /// With read_uncommitted, also print the records of aborted and open transactions.
    #[arg(
        long,
        value_enum,
        value_name = "LEVEL",
        default_value = "read_committed"
    )]
    pub isolation_level: IsolationLevel,
    /// Record format; `--output json` also selects json, in which bytes that are not UTF-8 are an
    /// object with the field base64.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub format: Format,
    #[command(flatten)]
    pub broker: Broker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// One value per line.
    Text,
    /// One object per line, with partition, offset, timestamp, key and headers.
    Json,
}

/// Flags of `demo`.
#[derive(Args, Clone, Debug)]
pub struct Demo {
    /// Number of brokers, 1 or 3. With 3, kill a broker under load and count lost records.
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_nodes)]
    pub nodes: u16,
    /// Keep the broker running at the end, with a light load to see in the console, until Ctrl-C.
    #[arg(long)]
    pub stay: bool,
    /// Run the load for at most 2 seconds instead of 15 (10 with 3 nodes).
    #[arg(long)]
    pub quick: bool,
    /// I/O driver of the brokers, as for `serve`.
    #[arg(long, value_name = "DRIVER")]
    pub driver: Option<String>,
    /// Output format; json prints one value per line, with the report last.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

fn parse_acks(text: &str) -> Result<i16, String> {
    match text {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err(format!("'{text}' must be all, 1 or 0")),
    }
}

/// Parses `--offset`. Rejects Kafka's named offsets and kcat's negative ones with a hint.
fn parse_offset(text: &str) -> Result<i64, String> {
    let offset = text.parse().ok().filter(|offset| *offset >= 0);
    offset.ok_or_else(|| {
        "expected an offset of 0 or more; use --from-beginning for the earliest record or --last \
         N for the last N; by default only new records are printed"
            .to_owned()
    })
}

/// Parses `--key-separator`. As in kcat, the two characters `\t` mean a tab.
fn parse_separator(text: &str) -> Result<String, String> {
    match text {
        "" => Err("the separator is empty; omit the flag to send values only".to_owned()),
        "\\n" | "\\r" | "\n" => Err("a line ending cannot be a separator".to_owned()),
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
mod tests;
