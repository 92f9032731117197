//! The flags of `thalweg run`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, ValueEnum, ValueHint};

use super::security;
use crate::Failure;
use crate::scratch::parse_nodes;
use thalweg_admin::declared_topics::{self, DeclaredTopic};
use thalweg_admin::{BrokerKey, Named};
use thalweg_server::values::byte_count::{parse_setting, without_unit};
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
    /// Port of node 1 on 127.0.0.1; further nodes take the next ones [default: free ports].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) port: Option<u16>,
    /// A topic to create: NAME, NAME:PARTITIONS, or entries of create.topics such as
    /// state:1:3:compact; may be repeated.
    #[arg(long = "topic", value_name = "TOPIC", value_parser = parse_topics)]
    topic_lists: Vec<TopicList>,
    /// Set a broker config, such as auto.create.topics.enable=false; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_override)]
    pub(super) overrides: Vec<(String, String)>,
    /// Disturb the leader of a random partition, again and again, while the command runs.
    #[arg(long, value_enum, value_name = "FAULT")]
    pub(super) fault: Option<FaultKind>,
    /// Time for which the cluster is healthy before each fault, and how long a node is paused or
    /// slow.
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
        let (mut names, nodes) = (BTreeSet::new(), self.nodes);
        for DeclaredTopic { name, replicas, .. } in self.topics() {
            if !names.insert(name) {
                return Err(Failure::usage(format!("--topic names {name} twice")));
            }
            if i32::from(*replicas) > i32::from(nodes) {
                return Err(Failure::usage(format!(
                    "--topic {name} has {replicas} replicas, but --nodes is {nodes}"
                )));
            }
        }
        if let Some(port) = self.port.filter(|it| it.checked_add(nodes - 1).is_none()) {
            return Err(Failure::usage(format!(
                "--port {port} is too high: {nodes} nodes take consecutive ports"
            )));
        }
        security::check(&self.overrides)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &DeclaredTopic> {
        self.topic_lists.iter().flat_map(|it| &it.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum FaultKind {
    /// SIGKILL, and later a start on the same data.
    Kill,
    /// SIGSTOP, and later SIGCONT.
    Pause,
    /// SIGTERM, which hands the leaderships over, and a start on the same data.
    Restart,
    /// Pauses of 100 ms, with 20 ms between them.
    Slow,
}

/// The topics of one `--topic`.
#[derive(Clone, Debug)]
struct TopicList(Vec<DeclaredTopic>);

/// Parses entries of `create.topics`. A single one may omit its replicas, and then its partitions.
fn parse_topics(text: &str) -> Result<TopicList, String> {
    let omitted = match text.matches(':').count() {
        0 => ":1:-1",
        1 => ":-1",
        _ => "",
    };
    let parsed = declared_topics::parse_with(&format!("{text}{omitted}"), without_unit);
    parsed
        .map(TopicList)
        .map_err(|why| match text.contains(',') {
            true => format!("{why}; for the short forms, repeat --topic"),
            false => why,
        })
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

pub(super) fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("the time must be above zero".to_owned()),
        interval => Ok(interval),
    }
}
