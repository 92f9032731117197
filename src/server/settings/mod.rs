//! The settings of `serve`: flags override the configuration file, which overrides defaults.
//!
//! Knows: the precedence of the sources, how keys depend on each other.
//! Must not know: the machine's capacity, bound ports.
//! May use: `logs`, `values`, `config_file`, `data_dir`, `machine`, `peers`.

pub mod flags;
pub mod listeners;
pub mod tiering;
mod volumes;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use thalweg_admin::declared_topics::{CREATE_TOPICS, declared_topics};
use thalweg_admin::replicas::replicate;
use thalweg_admin::{BrokerConfig, ListenAt};
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_base::limits::{SEGMENT_BYTES, SMALL_CACHE_BYTES, SMALL_SEGMENT_BYTES};
use thalweg_base::{ByteCount, NodeId, Span};
use thalweg_shard::Layout;
use thalweg_store::Bucket;

use crate::config_file::environment::{self, Environment};
use crate::config_file::image_security::{self, JVM_OPTIONS};
use crate::config_file::{self, KeyPositions, bitnami};
use crate::data_dir;
use crate::machine::driver::DriverChoice;
use crate::peers::topology::{self, Topology};
use crate::peers::{self, DataDirState, PeerList, separate};
use crate::values::paths;
use flags::Serve;

/// Environment variable with the container image's volume path. `log.dirs` and `log.dir` override
/// it.
const DEFAULT_DATA_DIR: &str = "THALWEG_DEFAULT_DATA_DIR";

/// The resolved broker configuration, before the machine is probed.
#[derive(Clone, Debug)]
pub struct Settings {
    pub broker: BrokerConfig,
    /// Warnings about the configuration, for the operator.
    pub notes: Vec<String>,
    /// `Environment::bitnami_defaults`, which apply once the data directory is open.
    pub(crate) bitnami_defaults: thalweg_log::Overrides,
    /// The client listeners. Only a separate controller has none.
    pub listeners: Vec<ListenAt>,
    pub layout: Layout,
    /// The data directories; never empty.
    pub directories: Vec<PathBuf>,
    pub node: Option<NodeId>,
    /// The cluster's nodes, or `None` for a standalone node.
    pub peers: Option<PeerList>,
    /// The cluster id for a new data directory; random if `None`.
    pub cluster_id: Option<String>,
    pub cores: Option<u16>,
    pub shards: Option<usize>,
    pub cache_bytes: Option<ByteCount>,
    /// The segment file size for a new data directory.
    pub segment_bytes: ByteCount,
    pub allow_buffered: bool,
    pub driver: DriverChoice,
    pub idle_poll: Span,
    /// The metrics listen address, if enabled.
    pub metrics: Option<HostPort>,
    pub metrics_allow_remote: bool,
    /// The store of tiered topics, if tiered storage is on.
    pub(crate) bucket: Option<Bucket>,
}

impl Settings {
    /// Reads the configuration file, if any, and applies the environment and flags on top.
    pub fn resolve(options: &Serve) -> Result<Self, Failure> {
        // Ignore variables that are not valid UTF-8.
        let is_read = |name: &OsString| options.config_from_env || name == JVM_OPTIONS;
        let variables = std::env::vars_os().filter(|(name, _)| is_read(name));
        let variables = variables.filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            Some((name, value.into_string().ok()?))
        });
        Self::resolve_with(options, &variables.collect::<Vec<_>>())
    }

    fn resolve_with(options: &Serve, variables: &[(String, String)]) -> Result<Self, Failure> {
        let mut broker = BrokerConfig::default();
        let environment = read(options, variables, &mut broker)?;
        let mut notes = environment.notes;
        let mut positions = environment.positions;
        notes.extend(apply_flags(options, &mut broker, &mut positions)?);
        image_security::read_jvm_options(variables, &mut broker)?;
        if options.dev {
            apply_dev_defaults(&mut broker)?;
        }
        if options.config_from_env {
            environment::listen_everywhere(&mut broker)?;
        }
        check_min_max(&broker, &positions)?;
        let mut listeners = Vec::new();
        if !separate::is_controller(&broker) {
            listeners = listeners::resolve(&broker, &positions)?;
            let replaced = options.listen.is_some();
            notes.extend(listeners::check_keys(&broker, &positions, replaced)?);
        }
        let node = positions.annotate(&["node.id", "broker.id"], node(&broker))?;
        let directories = positions.annotate(&["log.dirs", "log.dir"], directories(&broker))?;
        let node = node.or_else(|| data_dir::node(&directories[0]));
        let sources = Sources {
            options,
            variables,
            positions: &positions,
        };
        let mut peers = sources.peers(&broker, node, &directories[0], &mut notes)?;
        let note = separate::assign_role(peers.as_mut(), &broker, node);
        notes.extend(positions.annotate(&[topology::ROLES], note)?);
        apply_cluster_defaults(&mut broker, peers.as_ref(), &mut notes)?;
        positions.annotate(&[CREATE_TOPICS], check_replicas(&broker, peers.as_ref()))?;
        let listed = peers.as_ref().filter(|list| list.has_id());
        let metrics = (broker.given("metrics")).map(|text| HostPort::parse(text, "--metrics"));
        let settings = Self {
            listeners,
            layout: Layout::of(&broker),
            directories,
            bitnami_defaults: environment.bitnami_defaults,
            cluster_id: environment.cluster_id,
            node: listed.map(PeerList::node).or(node),
            peers,
            cores: get_u16(&broker, "cores"),
            shards: get_u16(&broker, "shards").map(usize::from),
            cache_bytes: get_bytes(&broker, "cache.bytes"),
            segment_bytes: segment_bytes(options),
            allow_buffered: broker.is_on("allow.buffered"),
            driver: DriverChoice::of(&broker),
            idle_poll: Span::micros(broker.number("idle.poll.us").unwrap_or(0) as u64),
            metrics: positions.annotate(&["metrics"], metrics.transpose())?,
            metrics_allow_remote: broker.is_on("metrics.allow.remote"),
            bucket: None,
            broker,
            notes,
        };
        settings.with_tiering(options.dev, &positions)
    }
}

/// The sources of the configuration: flags, environment and file.
struct Sources<'a> {
    options: &'a Serve,
    variables: &'a [(String, String)],
    positions: &'a KeyPositions,
}

impl Sources<'_> {
    /// Returns the cluster's nodes, or `None` if the node is configured as, or remains, standalone.
    fn peers(
        &self,
        broker: &BrokerConfig,
        node: Option<NodeId>,
        directory: &Path,
        notes: &mut Vec<String>,
    ) -> Result<Option<PeerList>, Failure> {
        let data = match data_dir::has_manifest(directory) {
            false => DataDirState::New,
            true if data_dir::was_created_with_peers(directory) => DataDirState::Clustered,
            true => DataDirState::Other,
        };
        let is_flag = self.options.peers.is_some();
        if !is_flag && data != DataDirState::Other {
            let list = separate::resolve_broker(broker, node, directory);
            let keys = [peers::VOTERS, peers::bootstrap::KEY];
            if let Some(list) = self.positions.annotate(&keys, list)? {
                return Ok(Some(list));
            }
        }
        if let Some(list) = peers::join::resolve(broker, node, directory)? {
            return Ok(Some(list));
        }
        let noted = notes.len();
        let peers = peers::resolve_for(broker, is_flag, node, data, notes);
        if is_flag || matches!(peers, Ok(Some(_))) {
            return peers;
        }
        let mut overrides = self.options.overrides.iter();
        let topology = Topology {
            broker,
            bitnami: &bitnami::keys(self.variables),
            has_zookeeper: self.positions.has(topology::ZOOKEEPER)
                || overrides.any(|(key, _)| key == topology::ZOOKEEPER),
        };
        match topology.implied_cluster() {
            Some(why) if data == DataDirState::New => {
                let refusal = Failure::config(why.refusal());
                return self.positions.annotate(&[why.key], Err(refusal));
            }
            Some(why) if notes.len() == noted => {
                notes.push(format!("{}; this node stays alone, as it was", why.reason));
            }
            Some(_) | None => {}
        }
        self.positions
            .annotate(&[peers::VOTERS, peers::bootstrap::KEY], peers)
    }
}

/// Applies `--override` and the other flags on top of `broker`. Returns warnings.
fn apply_flags(
    options: &Serve,
    broker: &mut BrokerConfig,
    positions: &mut KeyPositions,
) -> Result<Vec<String>, Failure> {
    let mut notes = Vec::new();
    for (key, value) in &options.overrides {
        let checked = config_file::check_resolved(key, value);
        let note = checked.and_then(|()| config_file::set(broker, key, value));
        let note = note.map_err(|message| wrong_usage("--override", &message))?;
        notes.extend(note.map(|message| format!("--override: {message}")));
        positions.forget(key);
    }
    for (key, mut value) in flags::given(options) {
        if key == "listen" {
            let named = listeners::keep_security(broker, &value);
            value = named.map_err(|message| wrong_usage("--listen", &message))?;
        }
        let set = config_file::set(broker, key, &value);
        set.map_err(|message| wrong_usage(&format!("--{key}"), &message))?;
        positions.forget(key);
    }
    Ok(notes)
}

/// Applies the defaults and checks that depend on the number of nodes.
fn apply_cluster_defaults(
    broker: &mut BrokerConfig,
    peers: Option<&PeerList>,
    notes: &mut Vec<String>,
) -> Result<(), Failure> {
    if peers.is_some() && broker.given("listener.layout") == Some("ports") {
        let message = "listener.layout is 'ports', which requires a standalone node";
        return Err(wrong_usage("--peers", message));
    }
    let factor = broker.number("default.replication.factor");
    if peers.is_none() && factor.is_some_and(|factor| factor > 1) {
        let message = "default.replication.factor: this node is alone, so topics have one copy";
        notes.push(message.to_owned());
    }
    replicate(broker, peers.map_or(1, PeerList::count));
    Ok(())
}

/// Refuses a declared topic that a standalone node can never create. A cluster may have more nodes
/// than its list, or get them later, so there such a topic waits.
fn check_replicas(broker: &BrokerConfig, peers: Option<&PeerList>) -> Result<(), Failure> {
    let mut topics = declared_topics(broker).into_iter();
    match topics.find(|topic| peers.is_none() && topic.replicas > 1) {
        Some(topic) => Err(Failure::config(format!(
            "{CREATE_TOPICS}: topic {} has {} replicas, but this node is alone; write 1, or -1 for \
             a default that follows the number of nodes",
            topic.name, topic.replicas
        ))),
        None => Ok(()),
    }
}

/// Reads the configuration file, if any, then the environment with `--config-from-env`.
fn read(
    options: &Serve,
    variables: &[(String, String)],
    broker: &mut BrokerConfig,
) -> Result<Environment, Failure> {
    let mut all = Environment::default();
    if let Some(path) = &options.config {
        (all.notes, all.positions) = config_file::read(path, options.strict_config, broker)?;
    }
    if !options.config_from_env {
        return Ok(all);
    }
    let default = variables.iter().find(|(name, _)| name == DEFAULT_DATA_DIR);
    if let Some((_, default)) = default.filter(|(_, value)| !value.is_empty()) {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let unread = bitnami::keys(variables);
        let mounted = volumes::mounted(&mounts, unread.get("log.dirs").map(String::as_str));
        let (default, note) = volumes::choose(default, &mounted);
        let is_chosen = |(name, value): &(String, String)| {
            ["KAFKA_LOG_DIR", "KAFKA_LOG_DIRS"].contains(&name.as_str()) && !value.is_empty()
        };
        let is_named = options.data_dir.is_some() || variables.iter().any(is_chosen);
        (all.notes).extend(note.filter(|_| !is_named));
        (all.notes).extend(apply_default_directory(default, broker)?);
    }
    let found = environment::read(variables.iter().cloned(), broker)?;
    all.notes.extend(found.notes);
    all.positions.cover(found.positions);
    all.bitnami_defaults = found.bitnami_defaults;
    all.cluster_id = found.cluster_id;
    Ok(all)
}

/// Uses the image's volume if the file names no directory. Returns a note if it is used although
/// the file names one: earlier images overrode the file, and their data must not be left behind.
fn apply_default_directory(
    default: &str,
    broker: &mut BrokerConfig,
) -> Result<Option<String>, Failure> {
    let named = broker.given("log.dirs").or(broker.given("log.dir"));
    let has_data = || directories(broker).is_ok_and(|all| data_dir::has_manifest(&all[0]));
    let (key, note) = match named {
        None => ("log.dir", None),
        Some(named) if data_dir::has_manifest(Path::new(default)) && !has_data() => {
            let note = format!(
                "{default} holds data and {named} does not, so the file's directory is not used; \
                 set KAFKA_LOG_DIRS to choose"
            );
            ("log.dirs", Some(note))
        }
        Some(_) => return Ok(None),
    };
    config_file::set(broker, key, default).map_err(Failure::config)?;
    Ok(note)
}

/// Allows buffered I/O, and applies the other `--dev` defaults to keys that the user has not set.
fn apply_dev_defaults(broker: &mut BrokerConfig) -> Result<(), Failure> {
    let set = config_file::set(broker, "allow.buffered", "true");
    set.map_err(|message| wrong_usage("--dev", &message))?;
    let cache = SMALL_CACHE_BYTES.0.to_string();
    for (key, value) in [
        // Developers start consumers one at a time, so the initial rebalance delay gains nothing.
        ("group.initial.rebalance.delay.ms", "0"),
        ("cache.bytes", &cache),
    ] {
        if broker.given(key).is_none() {
            let set = config_file::set(broker, key, value);
            set.map_err(|message| wrong_usage("--dev", &message))?;
        }
    }
    Ok(())
}

fn segment_bytes(options: &Serve) -> ByteCount {
    match options.dev {
        true => SMALL_SEGMENT_BYTES,
        false => SEGMENT_BYTES,
    }
}

fn wrong_usage(flag: &str, message: &str) -> Failure {
    Failure::usage(format!("{flag}: {message}"))
}

fn get_u16(broker: &BrokerConfig, name: &str) -> Option<u16> {
    u16::try_from(broker.number(name)?).ok()
}

fn get_bytes(broker: &BrokerConfig, name: &str) -> Option<ByteCount> {
    u64::try_from(broker.number(name)?).ok().map(ByteCount)
}

/// Checks that no minimum config exceeds its corresponding maximum.
fn check_min_max(broker: &BrokerConfig, positions: &KeyPositions) -> Result<(), Failure> {
    for min in [
        "group.min.session.timeout.ms",
        "group.consumer.min.session.timeout.ms",
        "group.consumer.min.heartbeat.interval.ms",
    ] {
        let max = &*min.replace(".min.", ".max.");
        let (low, high) = (broker.number(min), broker.number(max));
        if low > high {
            let message = format!(
                "{min} is {} and {max} is {}: the first must not be the larger",
                low.unwrap_or_default(),
                high.unwrap_or_default()
            );
            return positions.annotate(&[min, max], Err(Failure::config(message)));
        }
    }
    Ok(())
}

fn node(broker: &BrokerConfig) -> Result<Option<NodeId>, Failure> {
    let (node, id) = (broker.number("node.id"), broker.number("broker.id"));
    if let (Some(node), Some(id)) = (node, id)
        && node != id
    {
        return Err(Failure::config(format!(
            "node.id is {node} and broker.id is {id}: both set the node id and must be equal"
        )));
    }
    // Kafka's -1 stands for "not set".
    let Some(id) = node.or(id).filter(|id| *id != -1) else {
        return Ok(None);
    };
    let id = u16::try_from(id);
    let id = id.map_err(|_| Failure::config("node.id and broker.id go from 0 to 65535"))?;
    Ok(Some(NodeId(id)))
}

pub fn directories(broker: &BrokerConfig) -> Result<Vec<PathBuf>, Failure> {
    let text = broker.value_of("log.dirs").or(broker.value_of("log.dir"));
    let text = text.unwrap_or_default();
    let names = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let mut directories: Vec<PathBuf> = Vec::new();
    for name in names {
        let path = paths::expand(name).map_err(Failure::config)?;
        if directories.contains(&path) {
            return Err(Failure::config(format!("log.dirs names {name} twice")));
        }
        directories.push(path);
    }
    if directories.is_empty() {
        return Err(Failure::config("log.dirs names no directory"));
    }
    Ok(directories)
}

#[cfg(test)]
mod tests;
