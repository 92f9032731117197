//! The flags of `thalweg serve`, which `cli` parses.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use thalweg_base::NodeId;

use crate::logs::LogFormat;
use crate::peers;
use crate::values::byte_count::{parse_bytes, parse_setting};
use crate::values::paths;

/// Flags of `serve`.
#[derive(Args, Clone, Debug)]
pub struct Serve {
    /// Configuration file: Thalweg's .toml or Kafka's .properties. Flags override it.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub config: Option<PathBuf>,
    /// Read configs from environment variables, like Apache Kafka's image:
    /// KAFKA_LOG_RETENTION_HOURS sets log.retention.hours. Variables override --config, and flags
    /// override both. Also prints Kafka's startup message once the broker is ready.
    #[arg(long)]
    pub config_from_env: bool,
    /// Set any broker config, such as log.retention.hours=24; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub overrides: Vec<(String, String)>,
    /// Reject a .properties file with unknown keys. By default they are logged and ignored, as in
    /// Kafka.
    #[arg(long)]
    pub strict_config: bool,
    /// Data directory, or one for each disk separated by commas; created if missing [default:
    /// ./thalweg-data].
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Address to listen on for clients; put IPv6 addresses in brackets [default: localhost:9092].
    /// For several listeners use a comma-separated list of NAME://HOST:PORT, preferably in a
    /// configuration file with listener.security.protocol.map.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Address to advertise to clients, if it differs from the listen address. For several
    /// listeners use a comma-separated list of NAME://HOST:PORT.
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// How this node is presented to clients: node (one broker), or ports (a broker and a port per
    /// shard, counting up from the --listen port). auto and core mean node [default: auto].
    #[arg(long, value_name = "LAYOUT")]
    pub listener_layout: Option<String>,
    /// Peer addresses of all nodes in the cluster, including this one. Use the same list on every
    /// node.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub peers: Option<String>,
    /// Join the running cluster that has a node at this peer address. Needed only at the first
    /// start.
    #[arg(long, value_name = "HOST:PORT")]
    pub join: Option<String>,
    /// This node's peer address, if there is no --peers. Without --join, a new or single node
    /// starts a cluster that others can join [default with --join: this machine, same port].
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_address: Option<String>,
    /// This node's position in --peers, counting from 1 [default: the entry for this machine; with
    /// --join, an unused id].
    #[arg(long, value_name = "N")]
    pub node_id: Option<u16>,
    /// File with the shared secret that authenticates the nodes of a cluster to each other.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub peer_secret_file: Option<PathBuf>,
    /// Cores to run on, one thread each [default: the CPUs this process may use, but at most one
    /// for each 128 MiB of memory beyond the first 64].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub cores: Option<u16>,
    /// Number of shards in a new data directory [default: one per core]. An existing directory
    /// keeps its shards; without this option, shards are added until there is one per core.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub shards: Option<u16>,
    /// Size of the cache of recently written records, across all shards (such as 512MiB) [default:
    /// up to 40 % of memory].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub cache_bytes: Option<u64>,
    /// Address to serve metrics and health checks on over HTTP: /metrics, /livez, /readyz.
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<String>,
    /// Allow metrics on a non-local address without --metrics-login.
    #[arg(long)]
    pub metrics_allow_remote: bool,
    /// Fall back to the page cache and fdatasync if the file system does not support direct I/O.
    #[arg(long)]
    pub allow_buffered: bool,
    /// I/O driver: auto, uring, threads (slower, but works without io_uring), or glommio (in a
    /// build with that feature) [default: auto].
    #[arg(long, value_name = "DRIVER")]
    pub driver: Option<String>,
    /// Development mode: --allow-buffered, 16 MiB segments, a 64 MiB cache, and no initial
    /// rebalance delay.
    #[arg(long)]
    pub dev: bool,
    /// Default number of partitions for new topics [default: 1].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=200_000))]
    pub num_partitions: Option<u32>,
    /// Create missing topics automatically when clients request them [default: true].
    #[arg(long, value_name = "BOOL")]
    pub auto_create_topics: Option<bool>,
    /// Stop when standard input ends, and remove the data directory: for demos and tests.
    #[arg(long, hide = true)]
    pub until_input_ends: bool,
    /// Format of the startup summary and the ready message; json prints one line for each. The
    /// summary appears once the broker listens, and a line with started_in_ms once it is ready.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
    /// Format of the logs on standard error.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
}

/// Output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Text,
    Json,
}

/// Returns the given flags that set a config key, with their values.
pub(super) fn given(options: &Serve) -> impl Iterator<Item = (&'static str, String)> {
    fn text(value: Option<impl ToString>) -> Option<String> {
        value.map(|value| value.to_string())
    }
    let switch = |is_on: bool| text(is_on.then_some(true));
    let secret_file = options.peer_secret_file.as_deref().map(Path::display);
    let flags = [
        ("data-dir", options.data_dir.clone()),
        ("listen", options.listen.clone()),
        ("advertise", options.advertise.clone()),
        ("listener-layout", options.listener_layout.clone()),
        ("peers", options.peers.clone()),
        ("join", options.join.clone()),
        ("peer-address", options.peer_address.clone()),
        ("peer-secret-file", text(secret_file)),
        ("node.id", text(node_of_flags(options))),
        ("cores", text(options.cores)),
        ("shards", text(options.shards)),
        ("cache-bytes", text(options.cache_bytes)),
        ("allow-buffered", switch(options.allow_buffered)),
        ("driver", options.driver.clone()),
        ("metrics", options.metrics.clone()),
        ("metrics-allow-remote", switch(options.metrics_allow_remote)),
        ("num-partitions", text(options.num_partitions)),
        ("auto-create-topics", text(options.auto_create_topics)),
    ];
    flags
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
}

/// Returns `--node-id`, which may also be given as the broker id of a node in `--peers`.
fn node_of_flags(options: &Serve) -> Option<u16> {
    // An invalid list is reported later.
    let list = options.peers.as_deref().and_then(|it| peers::read(it).ok());
    let is_listed = |node| list.iter().flatten().any(|peer| peer.node == node);
    Some(NodeId(options.node_id?).or_by_broker_id(is_listed).0)
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    pub fn options(flags: &[&str], overrides: &[(&str, &str)]) -> Serve {
        let command = Serve::augment_args(Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(flags).expect("valid flags");
        let overrides = overrides.iter().map(|it| (it.0.into(), it.1.into()));
        Serve {
            overrides: overrides.collect(),
            ..Serve::from_arg_matches(&matches).expect("valid flags")
        }
    }
}
