//! `thalweg serve`: from flags to a running broker.

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use thalweg_admin::Loggers;
use thalweg_admin::replicas::replicate;
use thalweg_base::address::HostPort;
use thalweg_base::{ByteCount, NodeId, ShardId};
use thalweg_cluster::roles::Role;
use thalweg_runtime::Watched;
use thalweg_runtime::real::{Config, Listeners, RunError, ShardHome, Stats, Stopper};
use thalweg_server::logs;
use thalweg_shard::{Addresses, Awaited, ClusterConfig, Layout, Listener, ShardConfig};

use super::arguments::{BOOTSTRAP_SERVER, Output, Serve};
use super::client::{Client, address_of};
use super::console::Servers;
use super::{Failure, VERSION, hint, program};
use thalweg_server::bind;
use thalweg_server::config_file;
use thalweg_server::data_dir::disk_space::DataDisks;
use thalweg_server::data_dir::foreign_files;
use thalweg_server::data_dir::omitted_defaults;
use thalweg_server::data_dir::{self, DataDir};
use thalweg_server::http::metrics;
use thalweg_server::machine::memory::MemoryBudget;
use thalweg_server::machine::requirements::{self, Machine, Storage};
use thalweg_server::peers::{self, Peers};
use thalweg_server::security::Security;
use thalweg_server::settings::{Options, Settings};

/// Kafka's startup log lines. Testcontainers waits for one of them: Java and Go for the first,
/// Python for the second, or for the third without `with_kraft()`.
const KAFKA_STARTUP_LINES: [&str; 3] = [
    "[BrokerLifecycleManager id=1] The broker has been unfenced. Transitioning from RECOVERY to \
     RUNNING.",
    "[KafkaRaftServer nodeId=1] Kafka Server started",
    "[KafkaServer id=1] started",
];

/// The time after a stop signal at which the process exits in any case. A controlled shutdown takes
/// at most 11 s, and Kubernetes kills a pod after 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// Runs a broker until shutdown, and returns the exit code.
pub fn run(options: &Serve) -> Result<u8, Failure> {
    let started = Instant::now();
    Stopper::exit_on_signals();
    let (loggers, _flush) = (crate::logs::start(options.log_format), logs::FlushOnDrop);
    let mut settings = Settings::resolve(options)?;
    let machine = requirements::check_machine(settings.cores, settings.driver, pinning(&settings))?;
    requirements::check_cache(settings.cache_bytes, machine.memory)?;
    let foreign_notes = foreign_files::check(&settings.directories, options.config.as_deref())?;
    settings.notes.extend(foreign_notes);
    let mut security = Security::load(&settings)?;
    settings.notes.append(&mut security.notes);
    // Bind first, so that a port conflict leaves no files behind.
    let cores = machine.cores.len();
    let shards = data_dir::shards_to_be(&settings.directories, settings.shards, cores)?;
    let (listeners, addresses) = bind::bind(&settings, cores, shards)?;
    locate(&mut settings, &addresses)?;
    bind::check_port_conflicts(&settings, &addresses)?;
    let metrics = metrics::bind(&settings)?;
    let peers = join(&mut settings, cores)?;
    let servers = Servers::bind(&settings, &security, &addresses, metrics)?;
    // From here on, a signal must trigger a clean shutdown.
    let stopper = stopper(options)?;
    let data_dir = open_data_dir(&mut settings, cores, peers.as_ref())?;
    let serve = || {
        let storage = requirements::check_data_dirs(
            &settings.directories,
            settings.allow_buffered,
            data_dir.manifest.free_bytes_min(),
        )?;
        let cluster = peers.as_ref();
        let cluster = cluster.map(|peers| Arc::new(peers.config(&addresses, &data_dir.manifest)));
        security.start(&settings.broker, &data_dir.manifest, cluster.as_deref())?;
        security.warn(&settings.broker, &addresses.listeners);
        Security::warn_of_guards(&settings.notes);
        bind::warn_if_no_secret(settings.peers.as_ref());
        let plan = Startup {
            options,
            settings: &settings,
            machine: &machine,
            memory: divide_memory(&machine, &data_dir, &settings),
            data_dir: &data_dir,
            addresses: &addresses,
            storage: &storage,
            loggers: &loggers,
            security: &security,
            cluster,
        };
        plan.print_summary(&listeners, &servers);
        let others = peers.map(|peers| peers.listeners);
        let listeners = Listeners::join([listeners].into_iter().chain(others).collect());
        plan.drive(listeners, servers, stopper, started)
    };
    let code = serve();
    if options.until_input_ends {
        data_dir.remove();
    }
    code
}

/// Chooses the peer address of a separate broker.
fn locate(settings: &mut Settings, clients: &Addresses) -> Result<(), Failure> {
    let ports = clients.listeners.iter().map(|it| it.port);
    let ports = Vec::from_iter(ports.chain(settings.metrics.as_ref().map(|it| it.port)));
    (settings.peers.iter_mut()).try_for_each(|list| list.locate(&ports))
}

/// Binds the port for other nodes, and joins the cluster if this node has no place in its list.
fn join(settings: &mut Settings, cores: usize) -> Result<Option<Peers>, Failure> {
    let Some(list) = &settings.peers else {
        return Ok(None);
    };
    let mut peers = list.bind(cores)?;
    let is_new = !data_dir::has_manifest(&settings.directories[0]);
    settings.node = Some(peers.join(settings.node, is_new)?);
    // The shards derive these defaults again only when the number of nodes changes.
    replicate(&mut settings.broker, peers.count());
    Ok(Some(peers))
}

/// Opens the data directory, and updates the settings that it records.
fn open_data_dir(
    settings: &mut Settings,
    cores: usize,
    peers: Option<&Peers>,
) -> Result<DataDir, Failure> {
    let new = wanted(settings, cores);
    let mut data_dir = DataDir::open_for(&settings.directories, new, peers.is_some())?;
    peers.iter().try_for_each(|it| it.remember(&mut data_dir))?;
    omitted_defaults::restore(&data_dir.path, &mut settings.broker, &mut settings.notes)?;
    Ok(data_dir)
}

/// Returns the properties of the data directory, in case it is new.
fn wanted(settings: &Settings, cores: usize) -> data_dir::Wanted {
    let batch_bytes_max = settings.broker.number("message.max.bytes");
    data_dir::Wanted {
        batch_bytes_max: ByteCount(batch_bytes_max.map_or(0, i64::unsigned_abs)),
        node: settings.node,
        cluster_id: settings.cluster_id.clone(),
        shards: settings.shards,
        cores,
        segment_bytes: settings.segment_bytes,
    }
}

fn divide_memory(machine: &Machine, data_dir: &DataDir, settings: &Settings) -> MemoryBudget {
    let shards = data_dir.manifest.shards.len();
    MemoryBudget::new(machine.memory, shards, &settings.broker)
}

/// Returns `cpu.pinning.enable`, if it is set.
fn pinning(settings: &Settings) -> Option<bool> {
    let (broker, key) = (&settings.broker, "cpu.pinning.enable");
    broker.given(key).map(|_| broker.is_on(key))
}

/// Returns notes on the sizes that the volume has made smaller than their defaults.
fn note_sizes(settings: &Settings, data_dir: &DataDir, cores: usize) -> Vec<String> {
    let mut notes = Vec::new();
    let shards = data_dir.manifest.shards.len();
    let segment = ByteCount(data_dir.manifest.segment_bytes);
    if data_dir.is_new && segment < settings.segment_bytes {
        notes.push(format!(
            "the volume is small, so this directory has segments of {segment}, and a batch must be \
             smaller than that; fewer --shards or a larger volume give a new directory larger ones"
        ));
    }
    if settings.shards.is_none() && shards < cores {
        notes.push(format!(
            "the volume is too small for more shards, so {shards} of {cores} cores are used"
        ));
    }
    notes
}

fn stopper(options: &Serve) -> Result<Stopper, Failure> {
    let stopper = Stopper::new().map_err(|error| run_failure(&error))?;
    // A second signal must not kill a broker that still has to remove its data directory.
    let ignore_repeats = options.until_input_ends;
    if !ignore_repeats {
        Stopper::limit_shutdown(SHUTDOWN_TIMEOUT).map_err(|error| run_failure(&error))?;
    }
    stopper.on_signals(ignore_repeats);
    if options.until_input_ends {
        stop_with_input(stopper.clone());
    }
    Ok(stopper)
}

fn run_failure(error: &RunError) -> Failure {
    match error {
        RunError::Directory { .. } | RunError::Boot { .. } => Failure::data_dir(error.to_string()),
        #[cfg(feature = "faults")]
        RunError::Faults(_) => Failure::failed(error.to_string()),
        RunError::Config(_)
        | RunError::Pin { .. }
        | RunError::System { .. }
        | RunError::Executor(_) => Failure::unavailable(error.to_string()),
    }
}

/// The resolved startup configuration, complete before the first shard thread starts.
struct Startup<'a> {
    options: &'a Serve,
    settings: &'a Settings,
    machine: &'a Machine,
    memory: MemoryBudget,
    data_dir: &'a DataDir,
    addresses: &'a Addresses,
    storage: &'a Storage,
    loggers: &'a Arc<Watched<Loggers>>,
    security: &'a Security,
    cluster: Option<Arc<ClusterConfig>>,
}

impl Startup<'_> {
    fn homes(&self) -> Vec<ShardHome> {
        let positions = self.data_dir.manifest.shards.iter();
        let homes = positions.map(|shard| ShardHome {
            shard: shard.id,
            directory: self.data_dir.path.join(&shard.directory),
        });
        homes.collect()
    }

    fn drive(
        &self,
        listeners: Listeners,
        servers: Servers,
        stopper: Stopper,
        started: Instant,
    ) -> Result<u8, Failure> {
        let homes = self.homes();
        let stats = Arc::new(Stats::new(homes.iter().map(|home| home.shard)));
        let peers = self.settings.peers.as_ref();
        let start = (started, peers.map(|_| self.plaintext_address()));
        report_startup(stats.clone(), self.options, start, self.next_command());
        let shards = self.shard_configs();
        let (security, disks) = (self.security.clone(), DataDisks::of(&homes, &shards));
        let memory = self.memory;
        memory.limit_buffers();
        let of_process = move || {
            let (security, disks) = (security.readings(), disks.readings());
            [security, disks, logs::readings(), memory.readings()].concat()
        };
        let node = self.data_dir.manifest.node;
        let served = servers.start(stats.clone(), node, memory.history(), of_process);
        served.map_err(|error| Failure::unavailable(format!("console and metrics: {error}")))?;
        let config = Config {
            cores: self.machine.cores.clone(),
            pin: self.machine.pin,
            stats,
            shards: homes,
            listeners,
            buffered: self.storage.buffered,
            idle_poll: self.settings.idle_poll,
            stopper,
        };
        let zero_copy = thalweg_server::machine::driver::zero_copy_mode(&self.settings.broker);
        let code = thalweg_server::run(self.machine.driver, zero_copy, config, shards);
        self.security.finish();
        code.map_err(|error| run_failure(&error))
    }

    fn shard_configs(&self) -> Vec<ShardConfig> {
        let manifest = &self.data_dir.manifest;
        let ids: Vec<ShardId> = manifest.shards.iter().map(|shard| shard.id).collect();
        let memory = self.memory;
        let cache = ByteCount(memory.cache.0 / ids.len().max(1) as u64);
        let mut broker = self.settings.broker.clone();
        memory.lower_defaults(&mut broker);
        // Set `node.id` even if it was not configured, so that DescribeConfigs shows it.
        let node = config_file::set(&mut broker, "node.id", &manifest.node.0.to_string());
        node.expect("the manifest's node id is valid");
        broker.is_cluster_id_fixed = self.settings.cluster_id.is_some();
        let (broker, security) = (Arc::new(broker), self.security.config());
        let homes = self.homes().into_iter();
        let parent = |home: ShardHome| display(home.directory.parent().unwrap_or(&home.directory));
        let log_dirs: Vec<String> = homes.map(parent).collect();
        let positions = manifest.shards.iter().zip(&log_dirs);
        let configs = positions.map(|(shard, log_dir)| {
            let mut journal = manifest.journal_of(shard);
            journal.cache_bytes = cache;
            // All shards on a disk may see the same free space and allocate a segment at the same
            // time.
            let sharing = log_dirs.iter().filter(|it| *it == log_dir).count() as u64;
            journal.reserve_bytes.0 += (sharing - 1) * journal.segment_bytes.0;
            let mut config = ShardConfig::new(
                manifest.node,
                manifest.cluster_id.clone(),
                ids.clone(),
                self.addresses.clone(),
                journal,
            );
            config.log_dirs = log_dirs.clone();
            config.clock_accepted = manifest.clock_accepted;
            config.has_added_shards = manifest.has_added_shards;
            config.loggers = self.loggers.clone();
            config.cluster = self.cluster.clone();
            config.security = security.clone();
            config.apply(broker.clone());
            config.defaults.accepted_history = manifest.accepted_history.get(&shard.id.0).copied();
            memory.limit_shard(&mut config);
            config
        });
        configs.collect()
    }

    /// Prints the startup summary, before the first client can connect.
    fn print_summary(&self, listeners: &Listeners, servers: &Servers) {
        let mode = self.durability();
        let state = if self.data_dir.is_new { "new" } else { "found" };
        let shards = self.data_dir.manifest.shards.len();
        let cores = self.machine.cores.len();
        let metrics = servers.metrics_url();
        let notes = self.settings.notes.iter().chain(&self.machine.notes);
        let notes = notes.chain(&self.storage.notes).cloned();
        let notes = notes.chain(note_sizes(self.settings, self.data_dir, cores));
        let notes: Vec<String> = notes.chain(self.memory.note()).collect();
        if self.options.output == Output::Json {
            let firsts = listeners.addresses().iter().copied();
            let summary = json!({
                "version": env!("CARGO_PKG_VERSION"),
                "listens_on": bind::all(firsts, self.addresses.ports),
                "clients_use": self.advertised().join(" and "),
                "listeners": self.listeners(),
                "directory": display(&self.data_dir.path),
                "is_new": self.data_dir.is_new,
                "shards": shards,
                "cores": cores,
                "driver": self.machine.driver.name(),
                "durability": mode,
                "devices": self.storage.devices,
                "cache_bytes": self.memory.cache.0,
                "metrics": metrics,
                "console": servers.console_url(),
                "console_notes": servers.remarks(),
                "notes": notes,
            });
            return print_line(&summary.to_string());
        }
        let mut lines = vec![
            format!("thalweg {VERSION}"),
            self.address_lines(listeners),
            format!("  directory    {} ({state})", display(&self.data_dir.path)),
            format!("  shards       {shards} on {cores} cores"),
            format!("  driver       {}", self.machine.driver.name()),
            format!("  durability   {mode}"),
        ];
        lines.extend(self.security.summary(&self.settings.listeners));
        let devices = self.storage.devices.iter();
        lines.extend(devices.map(|device| format!("  device       {device}")));
        lines.push(format!("  cache        {}", self.memory.cache));
        if self.settings.layout == Layout::Ports {
            lines.push(
                "  layout       a port for each shard, which serves all connections to that port"
                    .into(),
            );
        }
        lines.extend(metrics.map(|address| format!("  metrics      {address}")));
        lines.extend((servers.console_line()).map(|line| format!("  console      {line}")));
        lines.extend(notes.iter().map(|note| format!("  note         {note}")));
        print_line(&lines.join("\n"));
    }

    /// Returns the summary's lines about addresses.
    fn address_lines(&self, listeners: &Listeners) -> String {
        let mut lines = Vec::new();
        if !self.addresses.listeners.is_empty() {
            let (bound, advertised) = (bind::shown(listeners), self.advertised());
            lines.push(format!("  listens on   {}", bound.join(" and ")));
            lines.push(format!("  clients use  {}", advertised.join(" and ")));
        }
        if let Some(cluster) = self.cluster.as_ref().filter(|it| it.role != Role::Combined) {
            let (role, port) = (cluster.role.name(), cluster.port);
            lines.push(format!(
                "  role         {role}; other nodes use port {port}"
            ));
        }
        lines.join("\n")
    }

    /// Describes what an acknowledgement guarantees for topics with the default flush configs.
    fn durability(&self) -> String {
        let (path, before) = if self.storage.buffered {
            ("page cache", " and fdatasync before each acknowledgement")
        } else {
            (
                "direct I/O",
                ", on stable storage before each acknowledgement",
            )
        };
        let broker = &self.settings.broker;
        let relaxed = [
            ("log.flush.interval.messages", 2),
            ("log.flush.interval.ms", 0),
        ];
        let relaxed = relaxed.into_iter().find_map(|(key, min)| {
            let value = broker.given(key)?;
            (broker.number(key)? >= min).then(|| format!("{key}={value}"))
        });
        match relaxed {
            Some(setting) => format!("{path}, acknowledged before the flush, as {setting} asks"),
            None => format!("{path}{before}"),
        }
    }

    /// Returns the local address of a listener that needs no credentials, if there is one.
    fn plaintext_address(&self) -> Option<String> {
        let mut listeners = self.addresses.listeners.iter();
        let plaintext = listeners.find(|listener| !self.security.is_secure(&listener.name));
        plaintext.map(local_address)
    }

    /// Returns a suggested command to run in another terminal.
    fn next_command(&self) -> String {
        let what = if self.data_dir.is_new {
            "topic create orders --partitions 6"
        } else {
            "topic list"
        };
        let Some(listener) = self.addresses.listeners.first() else {
            return "This node is a separate controller: clients connect to its brokers".to_owned();
        };
        let server = match local_address(listener).as_str() {
            BOOTSTRAP_SERVER => String::new(),
            other => format!(" --bootstrap-server {other}"),
        };
        let login = match self.security.is_secure(&listener.name) {
            true => " --command-config FILE",
            false => "",
        };
        format!("In another terminal: {} {what}{server}{login}", program())
    }

    /// Returns each listener's advertised address, with its name if there are several.
    fn advertised(&self) -> Vec<String> {
        let listeners = &self.addresses.listeners;
        let advertised = listeners.iter().map(|listener| {
            let advertised = advertised_address(listener);
            match listeners.len() {
                1 => advertised,
                _ => format!("{advertised} ({})", listener.name),
            }
        });
        advertised.collect()
    }

    /// Returns each listener's name, protocol, bound addresses and advertised address as JSON.
    fn listeners(&self) -> Vec<serde_json::Value> {
        let listeners = self.addresses.listeners.iter();
        let shown = listeners.map(|listener| {
            let first = listener
                .bound
                .iter()
                .map(|ip| SocketAddr::new(*ip, listener.port));
            json!({
                "name": listener.name,
                "protocol": self.security.protocol(&listener.name),
                "listens_on": bind::all(first, self.addresses.ports),
                "clients_use": advertised_address(listener),
            })
        });
        shown.collect()
    }
}

/// Returns the address at which local commands reach a listener.
fn local_address(listener: &Listener) -> String {
    let (host, port) = (listener.at.host.clone(), listener.port);
    let host = HostPort { host, port }.concrete_host();
    address_of(&host.unwrap_or_else(|| "localhost".to_owned()), port)
}

fn advertised_address(listener: &Listener) -> String {
    let (host, port) = match &listener.advertised {
        Some(advertised) => (advertised.host.to_string(), advertised.port),
        None => (listener.at.host.clone(), listener.port),
    };
    let shown = HostPort { host, port };
    match shown.concrete_host() {
        Some(host) => address_of(&host, port),
        None => format!("the address that they reached:{port}"),
    }
}

/// How long startup waits for other nodes before it reports which are missing.
const PEER_WAIT_NOTICE: Duration = Duration::from_secs(3);

/// Prints the startup time, including recovery, once every shard serves clients. In a cluster,
/// `in_cluster` is set, and its address, if any, is queried for the nodes that are still awaited.
fn report_startup(
    stats: Arc<Stats>,
    options: &Serve,
    (started, in_cluster): (Instant, Option<Option<String>>),
    next: String,
) {
    let (output, mimics_kafka) = (options.output, options.config_from_env);
    std::thread::spawn(move || {
        if let Some(address) = in_cluster.filter(|_| !stats.await_serving(PEER_WAIT_NOTICE)) {
            let missing = address
                .and_then(|it| Client::awaited(&it))
                .unwrap_or_default();
            let named = if missing.is_empty() {
                "the other nodes".to_owned()
            } else {
                Awaited::list(&missing)
            };
            match output {
                Output::Json => {
                    print_line(&json!({ "waits_for": "nodes", "missing": missing }).to_string());
                }
                Output::Text => print_line(&format!(
                    "  waits for    {named}; clients are not served yet"
                )),
            }
        }
        stats.await_serving(Duration::MAX);
        let took = started.elapsed().as_millis() as u64;
        match output {
            Output::Json => print_line(&json!({ "started_in_ms": took }).to_string()),
            Output::Text => print_line(&format!("  started in   {took} ms")),
        }
        for line in KAFKA_STARTUP_LINES.iter().filter(|_| mimics_kafka) {
            match output {
                Output::Json => print_line(&json!({ "log": line }).to_string()),
                Output::Text => print_line(line),
            }
        }
        hint(&next);
    });
}

/// Prints a line after what has been logged so far. It ignores errors: if the parent has exited,
/// the broker must still clean up.
fn print_line(line: &str) {
    thalweg_runtime::log_queue::flush();
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Stops the broker when standard input closes, which happens whenever the parent process exits.
fn stop_with_input(stopper: Stopper) {
    std::thread::spawn(move || {
        // Treat a read error as end of input.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        stopper.stop();
    });
}

fn display(path: &Path) -> String {
    std::path::absolute(path)
        .unwrap_or_else(|_| path.to_owned())
        .display()
        .to_string()
}

impl From<&Serve> for Options {
    fn from(serve: &Serve) -> Self {
        let mut options = Self::default();
        options.config = serve.config.clone();
        options.strict_config = serve.strict_config;
        options.config_from_env = serve.config_from_env;
        options.overrides = serve.overrides.clone();
        options.flags = flags(serve).collect();
        options.dev = serve.dev;
        options.until_input_ends = serve.until_input_ends;
        options
    }
}

/// Returns the given flags that set a config key, with their values.
fn flags(options: &Serve) -> impl Iterator<Item = (&'static str, String)> {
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
mod tests {
    use clap::Parser;
    use thalweg_server::settings::Settings;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn resolve(flags: &str) -> Result<Settings, Failure> {
        let words = ["thalweg", "serve"].into_iter().chain(flags.split(' '));
        let Command::Serve(options) = Arguments::parse_from(words).command else {
            panic!("not serve");
        };
        Settings::resolve(&options)
    }

    #[test]
    fn flags_have_precedence_over_overrides() {
        let flags = "--dev --cores 3 --override cores=2 --override shards=5 \
                     --override allow.buffered=false";

        let settings = resolve(flags).expect("settings");

        assert_eq!((settings.cores, settings.shards), (Some(3), Some(5)));
        assert!(settings.allow_buffered);
    }

    #[test]
    fn a_node_of_the_list_may_be_named_by_its_broker_id() {
        let node = |typed, peers| {
            let settings = resolve(&format!("--node-id {typed} --peers {peers}"));
            settings.ok().and_then(|settings| settings.node)
        };

        assert_eq!(node("2000", "localhost:1,localhost:2"), Some(NodeId(2)));
        assert_eq!(node("3000", "localhost:1,localhost:2"), None);
        let numbered = "1@localhost:1,1000@localhost:2";
        assert_eq!(node("1000", numbered), Some(NodeId(1000)));
    }
}
