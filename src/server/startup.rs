//! Takes a broker from its options to running cores.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use thalweg_admin::Loggers;
use thalweg_admin::replicas::replicate;
use thalweg_base::failure::Failure;
use thalweg_base::{ByteCount, ShardId};
use thalweg_runtime::Watched;
use thalweg_runtime::real::{Config, Listeners, RunError, ShardHome, Stats, Stopper};
use thalweg_runtime::store::ObjectStore;
use thalweg_shard::{Addresses, ClusterConfig, ShardConfig};
use thalweg_store::Store;

use crate::data_dir::disk_space::DataDisks;
use crate::data_dir::{self, DataDir, Wanted, foreign_files, journal_files, omitted_defaults};
use crate::http::metrics;
use crate::http::servers::Servers;
use crate::machine::driver;
use crate::machine::memory::MemoryBudget;
use crate::machine::requirements::{self, Machine, Storage};
use crate::peers::Peers;
use crate::security::Security;
use crate::settings::{Settings, flags::Serve, tiering};
use crate::{bind, config_file, logs};

/// The time after a stop signal at which the process exits in any case. A controlled shutdown
/// serves clients for at most 9 s before it flushes, and Kubernetes kills a pod after 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// The resolved startup configuration, complete before the first shard thread starts.
pub struct Startup<'a> {
    pub settings: Settings,
    pub machine: Machine,
    pub memory: MemoryBudget,
    pub data_dir: &'a DataDir,
    pub storage: Storage,
    /// The bound sockets for clients.
    pub listeners: Listeners,
    pub addresses: Addresses,
    pub servers: Servers,
    pub security: Security,
    pub cluster: Option<Arc<ClusterConfig>>,
    /// What the shards will publish, including whether they serve clients.
    pub stats: Arc<Stats>,
    loggers: Arc<Watched<Loggers>>,
}

/// Runs a broker until shutdown, and returns the exit code. The console shows `version`. `announce`
/// is called once, before the first client can connect.
pub fn run(
    options: &Serve,
    version: &'static str,
    loggers: Arc<Watched<Loggers>>,
    announce: &dyn Fn(&Startup<'_>),
) -> Result<u8, Failure> {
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
        let (paths, manifest) = (&settings.directories, &data_dir.manifest);
        let free_min = manifest.free_bytes_min();
        let storage = requirements::check_data_dirs(paths, settings.allow_buffered, free_min)?;
        let cluster = (peers.as_ref()).map(|peers| Arc::new(peers.config(&addresses, manifest)));
        security.start(&settings.broker, manifest, cluster.as_deref())?;
        security.warn(&settings.broker, &addresses.listeners);
        bind::warn_if_no_secret(settings.peers.as_ref());
        let startup = Startup {
            memory: MemoryBudget::new(machine.memory, manifest.shards.len(), &settings.broker),
            stats: Arc::new(Stats::new(manifest.shards.iter().map(|shard| shard.id))),
            data_dir: &data_dir,
            settings,
            machine,
            addresses,
            listeners,
            servers,
            storage,
            security,
            cluster,
            loggers,
        };
        announce(&startup);
        startup.drive(peers, stopper, version)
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

/// Binds the port for other nodes, and joins the cluster if this node is not in its list.
fn join(settings: &mut Settings, cores: usize) -> Result<Option<Peers>, Failure> {
    let Some(list) = &settings.peers else {
        return Ok(None);
    };
    let mut peers = list.bind(cores)?;
    let is_new = !data_dir::has_manifest(&settings.directories[0]);
    settings.node = Some(peers.join(settings.node, is_new)?);
    if !is_new {
        peers.refuse_older(&settings.directories)?;
        peers.confirm_membership(&settings.directories)?;
    }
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
    let new = Wanted {
        node: settings.node,
        cluster_id: settings.cluster_id.clone(),
        shards: settings.shards,
        cores,
        segment_bytes: settings.segment_bytes,
    };
    let batch_max = settings.broker.number("message.max.bytes");
    let batch_max = ByteCount(batch_max.map_or(0, i64::unsigned_abs));
    let mut data_dir = DataDir::open_for(&settings.directories, new, batch_max, peers.is_some())?;
    settings.notes.extend(journal_files::check(&data_dir)?);
    let (broker, bitnami) = (&mut settings.broker, &settings.bitnami_defaults);
    let notes = omitted_defaults::restore(&data_dir, broker, bitnami)?;
    settings.notes.extend(notes);
    peers.iter().try_for_each(|it| it.remember(&mut data_dir))?;
    settings.create_store_directory();
    Ok(data_dir)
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
        // Another package of a build may turn on the runtime's faults without ours.
        _ => Failure::unavailable(error.to_string()),
    }
}

impl Startup<'_> {
    fn homes(&self) -> Vec<ShardHome> {
        let shards = self.data_dir.manifest.shards.iter();
        let homes = shards.map(|shard| ShardHome {
            shard: shard.id,
            directory: self.data_dir.path.join(&shard.directory),
        });
        homes.collect()
    }

    fn drive(
        self,
        peers: Option<Peers>,
        stopper: Stopper,
        version: &'static str,
    ) -> Result<u8, Failure> {
        let (homes, stats) = (self.homes(), self.stats.clone());
        let (shards, store) = (self.shard_configs(), self.start_store()?);
        if self.cluster.is_some() {
            let (path, file) = (&self.data_dir.path, omitted_defaults::LAST_FILE);
            if let Some(error) =
                omitted_defaults::store(path, file, &shards[0].safeguards_to_store())
            {
                thalweg_base::warn!("{error}");
            }
        }
        let (security, disks) = (self.security.clone(), DataDisks::of(&homes, &shards));
        let memory = self.memory;
        memory.limit_buffers();
        let node = self.data_dir.manifest.node;
        let of_process = move || {
            let (security, disks) = (security.readings(), disks.readings());
            let info = vec![crate::http::metrics::node_info(node)];
            [info, security, disks, logs::readings(), memory.readings()].concat()
        };
        let (servers, history) = (self.servers, memory.history());
        let served = servers.start(stats.clone(), node, version, history, of_process);
        served.map_err(|error| Failure::unavailable(format!("console and metrics: {error}")))?;
        let mut listeners = vec![self.listeners];
        listeners.extend(peers.map(|peers| peers.listeners));
        let config = Config {
            cores: self.machine.cores,
            pin: self.machine.pin,
            stats,
            shards: homes,
            listeners: Listeners::join(listeners),
            buffered: self.storage.buffered,
            idle_poll: self.settings.idle_poll,
            stopper,
        };
        let zero_copy = driver::zero_copy_mode(&self.settings.broker);
        let code =
            thalweg_shard::run_with_store(self.machine.driver, zero_copy, config, shards, store);
        self.security.finish();
        code.map_err(|error| run_failure(&error))
    }

    /// Starts the threads of the store's client, if tiered storage is on.
    fn start_store(&self) -> Result<Option<Arc<dyn ObjectStore>>, Failure> {
        let Some(bucket) = self.settings.bucket.clone() else {
            return Ok(None);
        };
        match Store::start(bucket, self.machine.cores.len()) {
            Ok(store) => Ok(Some(Arc::new(store))),
            Err(error) => Err(Failure::unavailable(format!("tiered storage: {error}"))),
        }
    }

    /// Returns the URL of the store, if tiered storage is on.
    pub fn store_url(&self) -> Option<&str> {
        tiering::url(&self.settings.broker).filter(|_| self.settings.bucket.is_some())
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
        let device = |home: ShardHome| home.directory.metadata().map_or(0, |it| it.dev());
        let file_systems = Vec::from_iter(self.homes().into_iter().map(device));
        let configs = manifest.shards.iter().map(|shard| {
            let mut journal = manifest.journal_of(shard);
            journal.cache_bytes = cache;
            let mut config = ShardConfig::new(
                manifest.node,
                manifest.cluster_id.clone(),
                ids.clone(),
                self.addresses.clone(),
                journal,
            );
            config.log_dirs = log_dirs.clone();
            config.file_systems = file_systems.clone();
            // All shards on a disk may see the same free space and allocate a segment at once.
            let others = config.shards_beside(shard.id) as u64 - 1;
            config.journal.reserve_bytes.0 += others * journal.segment_bytes.0;
            config.clock_accepted = manifest.clock_accepted;
            config.has_added_shards = manifest.has_added_shards;
            config.spreads_connections = true;
            config.loggers = self.loggers.clone();
            config.cluster = self.cluster.clone();
            config.security = security.clone();
            config.apply(broker.clone());
            config.defaults.accepted_history = manifest.accepted_history.get(&shard.id.0).copied();
            config.defaults.restored_below = manifest.restored_below.unwrap_or(0);
            config.defaults.is_bucket_read_only = manifest.is_bucket_read_only;
            memory.limit_shard(&mut config);
            config
        });
        configs.collect()
    }

    /// Returns the warnings about the settings, the machine and the data directory.
    pub fn notes(&self) -> Vec<String> {
        let cores = self.machine.cores.len();
        let notes = self.settings.notes.iter().chain(&self.machine.notes);
        let notes = notes.chain(&self.storage.notes).cloned();
        let notes = notes.chain(note_sizes(&self.settings, self.data_dir, cores));
        notes.chain(self.memory.note()).collect()
    }
}

/// Stops the broker when standard input closes, which happens whenever the parent process exits.
fn stop_with_input(stopper: Stopper) {
    std::thread::spawn(move || {
        // Treat a read error as end of input.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        stopper.stop();
    });
}

/// Formats `path` as an absolute path, if it has one.
pub fn display(path: &Path) -> String {
    std::path::absolute(path)
        .unwrap_or_else(|_| path.to_owned())
        .display()
        .to_string()
}
