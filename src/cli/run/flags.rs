//! The flags of `thalweg run`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, ValueEnum, ValueHint};

use crate::Failure;
use crate::scratch::parse_nodes;
use thalweg_admin::{BrokerKey, Named};
use thalweg_cluster::check_topic_name;
use thalweg_server::values::byte_count::parse_setting;
use thalweg_server::values::duration::parse_duration;

/// The keys by which `run` finds its brokers and their files.
const RESERVED_KEYS: [&str; 8] = [
    "node.id",
    "broker.id",
    "listeners",
    "advertised.listeners",
    "listener.layout",
    "controller.quorum.voters",
    "log.dir",
    "log.dirs",
];

/// Flags of `run`.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct Run {
    /// Number of brokers, 1 or 3.
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_nodes)]
    pub(super) nodes: u16,
    /// A topic to create, with the default number of replicas; may be repeated.
    #[arg(long = "topic", value_name = "NAME:PARTITIONS", value_parser = parse_topic)]
    pub(super) topics: Vec<NewTopic>,
    /// Set a broker config, such as auto.create.topics.enable=false; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_override)]
    pub(super) overrides: Vec<(String, String)>,
    /// Disturb the leader of a random partition, again and again, while the command runs.
    #[arg(long, value_enum, value_name = "FAULT")]
    pub(super) fault: Option<Fault>,
    /// Time for which the cluster is healthy before each fault, and the length of a pause.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "2s",
        requires = "fault"
    )]
    #[arg(value_parser = parse_interval)]
    pub(super) every: Duration,
    /// Seed for the choice of the partitions [default: a random one, which is printed].
    #[arg(long, value_name = "N", requires = "fault")]
    pub(super) seed: Option<u64>,
    /// Makes this process the supervisor of the command. Only `run` itself passes it.
    #[arg(long, hide = true)]
    pub(super) supervise: bool,
    /// The command and its arguments.
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    #[arg(value_hint = ValueHint::CommandWithArguments)]
    pub(super) command: Vec<OsString>,
}

impl Run {
    /// Checks what clap cannot, because it parses one value at a time.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let mut names = BTreeSet::new();
        match self.topics.iter().find(|it| !names.insert(&it.name)) {
            Some(topic) => Err(Failure::usage(format!(
                "--topic names {} twice",
                topic.name
            ))),
            None => Ok(()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    /// SIGKILL, and a start on the same data half a second later.
    Kill,
    /// SIGSTOP, and SIGCONT after --every.
    Pause,
    /// SIGTERM, which hands the leaderships over, and a start on the same data.
    Restart,
}

#[derive(Clone, Debug)]
pub(super) struct NewTopic {
    pub name: String,
    pub partitions: i32,
}

/// Parses `NAME:PARTITIONS`. A name alone has one partition.
fn parse_topic(text: &str) -> Result<NewTopic, String> {
    let (name, partitions) = text.split_once(':').unwrap_or((text, "1"));
    check_topic_name(name).map_err(|error| error.to_string())?;
    match partitions.parse() {
        Ok(partitions @ 1..) => Ok(NewTopic {
            name: name.to_owned(),
            partitions,
        }),
        _ => Err("write a name and a number of partitions, such as orders:6".to_owned()),
    }
}

fn parse_override(text: &str) -> Result<(String, String), String> {
    let (key, value) = parse_setting(text)?;
    match BrokerKey::look_up(&key) {
        Named::Key(found) if RESERVED_KEYS.contains(&found.name) => Err(format!(
            "run chooses the brokers' ids, addresses and files; use 'thalweg serve' to set {}",
            found.name
        )),
        _ => Ok((key, value)),
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("the time between two faults must be above zero".to_owned()),
        interval => Ok(interval),
    }
}
