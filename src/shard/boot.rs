//! Opens a shard: recovers its journal and partitions before the first event.

use std::sync::Arc;

use crate::api::requests::Requests;
use crate::api::security::control::AccessControl;
use crate::clients::Clients;
use crate::config::ShardConfig;
use crate::coordinator::Coordinators;
use crate::coordinator::groups::GroupCoordinator;
use crate::coordinator::shares::ShareCoordinator;
use crate::coordinator::transactions::TransactionCoordinator;
use crate::metadata::MetadataCopy;
use crate::metadata::controller::Controller;
use crate::partitions::ReplicaManager;
use crate::partitions::high_watermarks::read_committed;
use crate::share_partitions::SharePartitionManager;
use thalweg_access::SecureRandom;
use thalweg_admin::InForce;
use thalweg_base::limits::PRODUCERS_PER_SHARD;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Now, ShardId, Span, Ticks};
use thalweg_cluster::metadata_log::MetadataError;
use thalweg_cluster::quorum_log::BootJournal;
use thalweg_cluster::{Metadata, MetadataLog, MetadataOwner, QuorumLog, Recovery};
use thalweg_journal::{
    EntryHead, Index, Journal, JournalError, LostRange, Replay, Settings, StreamId,
};
use thalweg_log::Partitions;
use thalweg_runtime::Boot;
use thalweg_runtime::real::{self, Config, Driver, RunError, ZeroCopyMode};
use thalweg_runtime::store::ObjectStore;

use super::cluster::ClusterState;
use super::listener_updates::ListenerUpdates;
use super::machine::Shard;
use super::stop::Lifecycle;
use super::turn::Turn;

/// The reason a shard could not be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardError {
    /// The journal could not be opened.
    Journal(JournalError),
    /// The metadata in the journal could not be read.
    Metadata(MetadataError),
    /// The manifest does not list this shard.
    NotListed { shard: ShardId },
    /// A cluster member was started standalone. `nodes` lists all members with their peer
    /// addresses.
    OfCluster { nodes: Vec<(NodeId, String)> },
    /// The node has run standalone since it was a cluster member, so its metadata has diverged.
    Strayed,
}

/// The random number stream for group member ids.
const MEMBER_IDS: u64 = 1;

/// Opens each shard with its entry of `shards`, and runs them until all have stopped. Returns the
/// largest exit code.
///
/// The event loop is generic, so it is compiled in the crate that names its state machine. This
/// function keeps it here, fully optimised, while its callers are optimised for a quick build.
///
/// # Errors
/// See `thalweg_runtime::real::run_on`.
#[inline(never)]
pub fn run(
    driver: Driver,
    zero_copy: ZeroCopyMode,
    config: Config,
    shards: Vec<ShardConfig>,
) -> Result<u8, RunError> {
    run_with_store(driver, zero_copy, config, shards, None)
}

/// Like `run`, with the object store of tiered topics.
///
/// # Errors
/// See `thalweg_runtime::real::run_on`.
#[inline(never)]
pub fn run_with_store(
    driver: Driver,
    zero_copy: ZeroCopyMode,
    config: Config,
    shards: Vec<ShardConfig>,
    store: Option<Arc<dyn ObjectStore>>,
) -> Result<u8, RunError> {
    let open = move |boot: Boot<'_>| {
        let config = shards[usize::from(boot.shard.0)].clone();
        Shard::open(boot, config)
    };
    real::run_with_store(driver, zero_copy, config, store, open)
}

/// How long the producers of a single node wait on a full disk while dead bytes are reclaimed. It
/// is below the clients' request timeout. In a cluster, other replicas take over instead.
const SPACE_WAIT_MAX: Span = Span::seconds(20);

fn configure_journal(journal: &mut Journal, boot: &Boot<'_>, config: &ShardConfig) {
    if config.shards.len() > 1 {
        journal.share_cache();
    }
    journal.enable_write_buffer();
    journal.share_device(config.device_of(boot.shard));
    // Otherwise the cleaner would take the sorter's segments until the first tick.
    let broker = InForce::fixed(&config.broker);
    let sorting = crate::config::sort_settings(broker, journal, config.cluster.is_none());
    journal.sort(sorting, boot.now);
    journal.limit_flushes(crate::config::flush_budget(broker));
    if config.cluster.is_some() {
        // Replication treats a replica that does not flush as stalled.
        journal.flush_every_group();
    } else {
        journal.limit_space_wait(SPACE_WAIT_MAX);
    }
}

impl Shard {
    /// Opens the shard in its directory, and recovers from a crash if there was one. All I/O goes
    /// through `boot`.
    pub fn open(mut boot: Boot<'_>, config: ShardConfig) -> Result<Self, ShardError> {
        if !config.shards.contains(&boot.shard) {
            return Err(ShardError::NotListed { shard: boot.shard });
        }
        let mut partitions = new_partitions(&config, boot.now);
        let mut journal = open_journal(&mut boot, config.journal, &mut partitions)?;
        configure_journal(&mut journal, &boot, &config);
        partitions.note_damage(&journal);
        // Without this checkpoint, the high watermarks are unknown until log reconciliation.
        let saved = read_committed(&mut journal, boot.directory).unwrap_or_default();
        partitions.restore_high_watermarks(saved.into_iter().map(|it| (it.0, it.1.into())));
        let opened = open_controller(&mut boot, &mut journal, &mut partitions, &config)?;
        let is_tail_lost = opened.as_ref().is_some_and(|it| it.is_tail_lost);
        let is_recovered = opened.as_ref().is_some_and(|it| it.is_recovered);
        let (controller, metadata) = opened.map(|it| (it.controller, it.metadata)).unzip();
        let mut random = Random::with_seed(boot.seed);
        let mut secrets = SecureRandom::new(boot.secret_seed);
        let clients = Clients::new(&config, boot.pool.clone());
        let mut shard = Self {
            id: boot.shard,
            access: AccessControl::new(&config.security, &mut secrets),
            coordinators: open_coordinators(&config, random.fork(MEMBER_IDS)),
            lag: None,
            share_partitions: SharePartitionManager::new(config.shares),
            turn: Turn::new(boot.shard, &config.shards, boot.now, random, secrets),
            cluster: ClusterState::new(&config, boot.shard, boot.pool.clone()),
            requests: Requests::new(&config, &clients),
            clients,
            replicas: ReplicaManager::new(journal, partitions, config.shards.len()),
            metadata: MetadataCopy::new(metadata, &config),
            controller,
            listener_updates: ListenerUpdates::new(config.listener_count()),
            lifecycle: Lifecycle::default(),
            shard_moves: Box::default(),
            disk_retention: Box::default(),
            safeguards: Default::default(),
            config,
        };
        if let (Some(cluster), Some(controller)) = (&mut shard.cluster, &shard.controller) {
            cluster.peers.has_lost_metadata = controller.has_lost();
        }
        if shard.cluster.is_none() {
            shard.replicas.tiering.on_metadata_confirmed(Ticks::MAX);
        }
        shard.metadata.history.is_tail_lost = is_tail_lost;
        shard.load_cleanup_pause();
        if is_recovered {
            shard.pause_cleanup();
        }
        // A cluster member must first catch up with the quorum's metadata.
        if shard.metadata.image.is_some() && shard.cluster.is_none() {
            shard.load_broker_configs();
            // A failure sets the exit code, which the first turn reports.
            let _ = shard.open_partitions();
        }
        Ok(shard)
    }
}

/// Creates the coordinators, without any partition. `random` generates member ids.
fn open_coordinators(config: &ShardConfig, random: Random) -> Coordinators {
    let memory = &config.defaults.memory;
    Coordinators {
        groups: GroupCoordinator::new(config.groups, memory.groups, random),
        transactions: TransactionCoordinator::new(
            config.transactions,
            memory.transactions,
            config.defaults.restored_below,
        ),
        shares: ShareCoordinator::new(config.shares, memory.share_groups),
    }
}

/// Creates the empty partition table, with the limits of `config`.
fn new_partitions(config: &ShardConfig, now: Now) -> Partitions {
    let mut partitions = Partitions::new(config.partitions, now);
    partitions.limit_decompression(config.defaults.memory.decompressed);
    let producers = config.defaults.memory.producers;
    partitions.limit_producers((producers / 2).min(PRODUCERS_PER_SHARD));
    partitions.refuse_producers_from(producers);
    partitions.fit_producers_into(config.journal.segment_bytes);
    partitions.limit_aborted_transactions(config.defaults.memory.aborted_transactions);
    if config.cluster.is_some() {
        partitions.track_damage();
    }
    partitions
}

/// The controller of shard 0, with its committed metadata.
struct OpenedController {
    controller: Controller,
    metadata: Metadata,
    /// Whether the last changes may be lost, and no other node has them.
    is_tail_lost: bool,
    /// Whether this start applies a recovery, which may have lost a change of a retention.
    is_recovered: bool,
}

/// Opens the controller. Returns `None` except on shard 0.
fn open_controller(
    boot: &mut Boot<'_>,
    journal: &mut Journal,
    partitions: &mut Partitions,
    config: &ShardConfig,
) -> Result<Option<OpenedController>, ShardError> {
    let shards = &config.shards;
    if boot.shard != ShardId::ZERO {
        return Ok(None);
    }
    if let Some(cluster) = &config.cluster {
        let log = open_quorum(boot, journal, partitions, config).map_err(ShardError::Metadata)?;
        let recovery = cluster.recovery.as_ref();
        let recovery = recovery.filter(|order| order.from == metadata_of(&log).cluster_id());
        let log = apply_recovery(log, recovery, boot, journal, config.node);
        let log = log.map_err(ShardError::Metadata)?;
        if let Err(archive) = &log {
            check_rejoin(archive)?;
        }
        let metadata = metadata_of(&log).clone();
        return Ok(Some(OpenedController {
            controller: Controller::for_cluster(log, boot.shard, shards),
            metadata,
            is_tail_lost: partitions.is_metadata_cut_short(),
            is_recovered: recovery.is_some(),
        }));
    }
    let log = MetadataLog::open(journal, boot.directory).map_err(ShardError::Metadata)?;
    check_standalone(
        MetadataOwner::of(config.node, &log, journal, boot.directory),
        &log,
    )?;
    let is_behind = log.is_behind_raft_log(journal, boot.directory);
    Ok(Some(OpenedController {
        metadata: log.metadata().clone(),
        controller: Controller::new(log, boot.shard, shards),
        is_tail_lost: is_behind || partitions.is_metadata_cut_short(),
        is_recovered: false,
    }))
}

/// Rejects a standalone start of a cluster member, whose metadata would diverge from the cluster's.
fn check_standalone(belongs: MetadataOwner, log: &MetadataLog) -> Result<(), ShardError> {
    // A cluster of one node has replica sets too, which a standalone node does not run.
    let has_sets = log.metadata().sets_with_partitions().next().is_some();
    match belongs {
        MetadataOwner::Standalone if !has_sets => Ok(()),
        // An earlier version allowed this start. The data written since exists nowhere else.
        MetadataOwner::Diverged => {
            thalweg_base::warn!(
                "this former cluster member has already run standalone: it stays standalone, and \
                 its new records do not reach the cluster"
            );
            Ok(())
        }
        MetadataOwner::Standalone | MetadataOwner::Shared => {
            let metadata = log.metadata();
            let address = |node| {
                metadata
                    .member(node)
                    .map_or("", |facts| &facts.peer)
                    .to_owned()
            };
            let nodes = metadata.nodes().map(|(node, _)| (node, address(node)));
            let nodes = nodes.collect();
            Err(ShardError::OfCluster { nodes })
        }
    }
}

/// Checks that a node without quorum state may rejoin: its metadata must not have diverged.
fn check_rejoin(archive: &MetadataLog) -> Result<(), ShardError> {
    match archive.belongs() {
        Some(MetadataOwner::Diverged) => return Err(ShardError::Strayed),
        Some(MetadataOwner::Shared) => {
            thalweg_base::warn!("this node has lost its quorum state and will rejoin the cluster");
        }
        Some(MetadataOwner::Standalone) | None => {}
    }
    Ok(())
}

/// Opens the local quorum log. The inner `Err` means that there is no usable quorum state.
///
/// If any metadata or vote is lost, the node rejoins as a new member and receives the metadata
/// again. Otherwise it could trust a log with a gap, or vote twice in one term.
fn open_quorum(
    boot: &mut Boot<'_>,
    journal: &mut Journal,
    partitions: &mut Partitions,
    config: &ShardConfig,
) -> Result<Result<QuorumLog, MetadataLog>, MetadataError> {
    // If the node was never a member, no peer has a copy and the error is fatal.
    let was_member = journal.range(StreamId::QUORUM).is_some();
    let is_cut_short = was_member && partitions.take_metadata_cut_short();
    match MetadataLog::open(journal, boot.directory) {
        Ok(log) if !is_cut_short => {
            QuorumLog::open(config.node, log, journal, boot.directory, boot.seed)
        }
        Err(MetadataError::Journal(error)) if was_member => {
            thalweg_base::error!(
                ?error,
                "the metadata is damaged here: other nodes send it again"
            );
            Ok(Err(MetadataLog::lost(journal)))
        }
        Ok(_) => {
            thalweg_base::error!(
                "the end of the metadata may be lost here: other nodes send it again"
            );
            Ok(Err(MetadataLog::lost(journal)))
        }
        Err(error) => Err(error),
    }
}

fn metadata_of(log: &Result<QuorumLog, MetadataLog>) -> &Metadata {
    match log {
        Ok(quorum) => quorum.metadata(),
        Err(archive) => archive.metadata(),
    }
}

/// Applies a pending `thalweg cluster recover` order to the opened log.
fn apply_recovery(
    log: Result<QuorumLog, MetadataLog>,
    recovery: Option<&Recovery>,
    boot: &mut Boot<'_>,
    journal: &mut Journal,
    node: NodeId,
) -> Result<Result<QuorumLog, MetadataLog>, MetadataError> {
    let Some(recovery) = recovery else {
        return Ok(log);
    };
    if recovery.joins {
        thalweg_base::warn!(
            ?recovery,
            "this node joins the recovered cluster, as ordered"
        );
        return Ok(Err(MetadataLog::discarding(metadata_of(&log), journal)));
    }
    thalweg_base::warn!(?recovery, "this node re-creates the cluster, as ordered");
    let mut to = BootJournal {
        journal,
        directory: Some(&mut *boot.directory),
    };
    let archive = match log {
        Ok(quorum) => quorum.into_archive_at_boot(&mut to)?,
        Err(archive) => archive,
    };
    QuorumLog::recover_at_boot(node, archive, recovery, &mut to, boot.now.wall, boot.seed).map(Ok)
}

/// Opens the journal and replays its streams into `partitions`.
fn open_journal(
    boot: &mut Boot<'_>,
    settings: Settings,
    partitions: &mut Partitions,
) -> Result<Journal, ShardError> {
    let mut watched = ProgressReplay {
        partitions,
        progress: boot.progress,
    };
    let pool = boot.pool.clone();
    let opened = Journal::open(settings, boot.directory, pool, boot.now, &mut watched);
    opened.map_err(ShardError::Journal)
}

/// Replays the journal into the partitions and reports recovery progress.
struct ProgressReplay<'a> {
    partitions: &'a mut Partitions,
    progress: &'a dyn Fn(u32, u32),
}

impl Replay for ProgressReplay<'_> {
    fn restored(&mut self, stream: StreamId, first: Index, end: Index, snapshot: &[u8]) {
        self.partitions.restored(stream, first, end, snapshot);
    }

    fn entry(&mut self, head: &EntryHead) {
        self.partitions.entry(head);
    }

    fn trimmed(&mut self, stream: StreamId, first: Index) {
        self.partitions.trimmed(stream, first);
    }

    fn cut(&mut self, stream: StreamId, end: Index) {
        self.partitions.cut(stream, end);
    }

    fn dropped(&mut self, stream: StreamId) {
        self.partitions.dropped(stream);
    }

    fn lost(&mut self, stream: StreamId, end: Index) {
        self.partitions.lost(stream, end);
    }

    fn rewritten(&mut self, stream: StreamId, end: Index) {
        self.partitions.rewritten(stream, end);
    }

    fn damaged(&mut self, lost: LostRange) {
        self.partitions.damaged(lost);
    }

    fn progress(&mut self, done: u32, all: u32) {
        (self.progress)(done, all);
    }
}

impl std::fmt::Display for ShardError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Journal(error) => {
                write!(f, "cannot open the journal: {}", ErrorWithLocation(error))
            }
            Self::Metadata(error) => write_metadata(f, error),
            Self::NotListed { shard } => write!(
                f,
                "shard {shard} is missing in the manifest of the data directory"
            ),
            Self::OfCluster { nodes } => write_of_cluster(f, nodes),
            Self::Strayed => write!(
                f,
                "this data directory belonged to a cluster, and was then started without \
                 --peers: the other nodes do not have what was created and written then, and it \
                 cannot go back to them with that. Nothing was changed. To bring the node back, \
                 start it on an empty directory: it catches up from the others, except for \
                 partitions that have no other replica. To read what it accepted while \
                 standalone, start this directory without --peers, on another port (--listen)"
            ),
        }
    }
}

fn write_of_cluster(
    f: &mut std::fmt::Formatter<'_>,
    nodes: &[(NodeId, String)],
) -> std::fmt::Result {
    if let [(_, address)] = nodes
        && !address.is_empty()
    {
        return write!(
            f,
            "this data directory belongs to a cluster of one node, whose partitions take no writes \
             without a peer port. Nothing was changed. Start it with --peer-address {address}"
        );
    }
    write!(
        f,
        "this data directory belongs to a cluster, and --peers is missing: alone this node would \
         serve what the others do not know, and could not go back to them. Nothing was changed. \
         Start it as before, with "
    )?;
    let are_known = nodes.iter().all(|(_, address)| !address.is_empty());
    if nodes.is_empty() || !are_known {
        return write!(f, "--peers and all of its nodes");
    }
    let listed = nodes
        .iter()
        .map(|(node, address)| format!("{}@{address}", node.0));
    write!(f, "--peers {}", listed.collect::<Vec<_>>().join(","))
}

/// A journal error for operators: what failed, and in which file and position.
struct ErrorWithLocation<'a>(&'a JournalError);

impl std::fmt::Display for ErrorWithLocation<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (what, file, at) = match self.0 {
            JournalError::Format { file, .. } => {
                return write!(
                    f,
                    "{:08}.journal was written by a newer version of Thalweg, which this one \
                     cannot read: start that version again. Nothing was changed, and nothing is \
                     lost",
                    file.0
                );
            }
            JournalError::Foreign { file } => {
                return write!(
                    f,
                    "{} belongs to another shard or data directory than the manifest says, or to \
                     a copy from another time: put the right directory in its place, without \
                     other files. Nothing was deleted",
                    file.name()
                );
            }
            JournalError::Device(error) => {
                let what = format!("{} failed with errno {}", error.call, error.errno);
                (what, error.file, error.at)
            }
            JournalError::Checksum { file, at, .. } => (
                "the data is damaged (wrong checksum)".to_owned(),
                *file,
                *at,
            ),
            JournalError::Lost { file, at, .. } => ("entries are missing".to_owned(), *file, *at),
            other => return write!(f, "{other:?}"),
        };
        write!(f, "{what}, in {} at byte {}", file.name(), at.0)
    }
}

/// Formats a metadata error. Shard 0 does not start with damaged metadata, because it would treat
/// the partitions of lost topics as deleted.
fn write_metadata(f: &mut std::fmt::Formatter<'_>, error: &MetadataError) -> std::fmt::Result {
    if error.is_newer() {
        return write!(
            f,
            "a newer version of Thalweg has changed the metadata (topics, their ids and \
             partitions): start that version again. Nothing was changed, and nothing is lost"
        );
    }
    write!(
        f,
        "the metadata (topics, their ids and partitions) is damaged: "
    )?;
    match error {
        MetadataError::Journal(error) => write!(f, "{}", ErrorWithLocation(error))?,
        MetadataError::Unreadable { at, why } => write!(f, "entry {}: {why}", at.0)?,
    }
    write!(
        f,
        ". Nothing was changed; starting without the metadata would lose topics. Copy the data \
         directory to another disk, check the device (dmesg, smartctl), and start again: the error \
         may have been temporary. If it is not, restore the directories of all shards from one \
         backup, or that of shard 0 and run 'thalweg cluster recover --accept-metadata'"
    )
}

impl std::error::Error for ShardError {}
