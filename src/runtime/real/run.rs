//! Starts the cores and shards from a configuration, and waits for their exit code.

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::accept::Acceptor;
use super::background::BackgroundThreads;
use super::bind::{Binder, PortLayout};
use super::core::{Core, HostedShard, Mesh, ShardLocation};
use super::descriptors::Descriptors;
use super::dial::Dialler;
use super::directory::FileDirectory;
use super::disks::Disks;
use super::driver::{self, CoreSettings, Driver};
use super::error::RunError;
use super::files::ShardDirectory;
use super::helper::{Job, start_helper};
use super::inbox::Inboxes;
use super::listen::{ListenSocket, Listeners};
use super::mesh::{Bundles, Envelope, Mailbox};
use super::net::Net;
use super::sender;
use super::socket_memory::SocketMonitor;
use super::stats::Stats;
use super::stop::Stopper;
use super::timer::Timer;
use super::zero_copy::{ZeroCopy, ZeroCopyMode, budget_bytes};
use crate::block::BlockPool;
use crate::event::Actions;
use crate::machine::{Boot, Machine};
use crate::prefault::Prefaulter;
use crate::probe;
use crate::shared::SharedCounters;
use crate::store::ObjectStore;
use crate::system::{self, Errno};
use thalweg_base::{ShardId, Span};

/// How often a long boot logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How long startup may continue after a stop request. It is then abandoned, which is safe: no
/// client has been served, and recovery is crash-safe. With up to 1 s to notice the request, this
/// is well within the ten-second grace period of container runtimes.
const BOOT_AFTER_STOP_MAX: Duration = Duration::from_secs(3);

/// The configuration of the real driver.
pub struct Config {
    /// The CPU of each core. Shard s runs on core s mod cores.
    pub cores: Vec<usize>,
    /// Whether to pin each core's thread to its CPU.
    pub pin: bool,
    pub shards: Vec<ShardHome>,
    /// The listening sockets, bound for this number of cores or shards.
    pub listeners: Listeners,
    /// Whether to avoid O_DIRECT, for file systems without it.
    pub buffered: bool,
    /// The longest that an external executor busy-polls before it sleeps. Our own drivers do not.
    pub idle_poll: Span,
    pub stopper: Stopper,
    pub stats: Arc<Stats>,
}

/// A shard and its existing data directory.
#[derive(Clone, Debug)]
pub struct ShardHome {
    pub shard: ShardId,
    pub directory: PathBuf,
}

/// Calls `run_on` with the fastest available driver.
///
/// # Errors
/// See `run_on`.
pub fn run<M, E, F>(config: Config, factory: F) -> Result<u8, RunError>
where
    M: Machine + 'static,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E> + Send + Sync + 'static,
{
    run_on(Driver::best(), config, factory)
}

/// Builds each state machine with `factory` on its core's thread, and runs them until all have
/// stopped. Returns the largest exit code.
///
/// A stop request during startup waits a few seconds, then returns 0 and abandons the threads
/// without delivering any event.
///
/// # Errors
/// Before the first event: a CPU, ring, thread or directory is unavailable, or `factory` fails.
/// Later only if the ring itself fails.
pub fn run_on<M, E, F>(driver: Driver, config: Config, factory: F) -> Result<u8, RunError>
where
    M: Machine + 'static,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E> + Send + Sync + 'static,
{
    run_with(driver, ZeroCopyMode::Auto, config, factory)
}

/// Runs like `run_on`, with an explicit zero-copy mode.
pub fn run_with<M, E, F>(
    driver: Driver,
    zero_copy: ZeroCopyMode,
    config: Config,
    factory: F,
) -> Result<u8, RunError>
where
    M: Machine + 'static,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E> + Send + Sync + 'static,
{
    run_with_store(driver, zero_copy, config, None, factory)
}

/// Runs like `run_with`, and passes `Actions::store` to `store`.
pub fn run_with_store<M, E, F>(
    driver: Driver,
    zero_copy: ZeroCopyMode,
    config: Config,
    store: Option<Arc<dyn ObjectStore>>,
    factory: F,
) -> Result<u8, RunError>
where
    M: Machine + 'static,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E> + Send + Sync + 'static,
{
    #[cfg(any(test, feature = "faults"))]
    crate::faults::current().map_err(RunError::Faults)?;
    let (stopper, stats) = (config.stopper.clone(), config.stats.clone());
    let (plans, mailboxes) = plan::<M>(driver, zero_copy, config, store)?;
    let _monitor = SocketMonitor::start(mailboxes.clone())?;
    let first = mailboxes[0].clone();
    stats.on_summary(move || first.put(Envelope::Summary));
    let factory = Arc::new(factory);
    let (ready, reports) = channel();
    let mut threads = Vec::new();
    let mut gates = Vec::new();
    for plan in plans {
        let (gate, opened) = channel();
        gates.push(gate);
        let (ready, factory) = (ready.clone(), factory.clone());
        threads.push(start_core(plan, factory, ready, opened)?);
    }
    drop(ready);
    if let Booted::Abandoned = await_boot(&reports, threads.len(), &stats, &stopper)? {
        return Ok(0);
    }
    for gate in gates {
        // A dead core is detected when its thread is joined.
        let _ = gate.send(());
    }
    let bells: Vec<_> = mailboxes.iter().map(|it| it.bell().clone()).collect();
    stats.on_running(move || bells.iter().for_each(|bell| bell.ring()));
    await_end(&stopper, &mailboxes, threads.len());
    join(threads)
}

/// The resources that a core's thread starts with.
struct CorePlan<M> {
    number: usize,
    settings: CoreSettings,
    ring: driver::RingBuilder,
    zero_copy: ZeroCopyMode,
    shards: Vec<(ShardId, Arc<ShardDirectory>)>,
    sockets: Vec<ListenSocket>,
    binder: Binder,
    mailbox: Mailbox<M>,
    envelopes: Receiver<Envelope<M>>,
    helper: (Sender<Job>, JoinHandle<()>),
    background: BackgroundThreads<M>,
    mesh: Arc<Mesh<M>>,
    stats: Arc<Stats>,
    stopper: Stopper,
    prefaulter: Prefaulter,
}

type Plans<M> = (
    Vec<CorePlan<<M as Machine>::Message>>,
    Vec<Mailbox<<M as Machine>::Message>>,
);

fn plan<M: Machine>(
    driver: Driver,
    zero_copy: ZeroCopyMode,
    mut config: Config,
    store: Option<Arc<dyn ObjectStore>>,
) -> Result<Plans<M>, RunError> {
    check_shape(&config)?;
    // A core without a shard would have nothing to do.
    let cores = config.cores.len().min(config.shards.len());
    let files = files_per_shard(driver, config.shards.len());
    let (shards, locations) = assign_shards(&config, cores, files)?;
    let pairs: Result<Vec<_>, Errno> = (0..cores).map(|_| Mailbox::new()).collect();
    let pairs = pairs.map_err(RunError::refused("eventfd"))?;
    let (mailboxes, receivers): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    let mesh = Arc::new(Mesh {
        mailboxes: mailboxes.clone(),
        locations,
        counters: SharedCounters::default(),
    });
    let layout = PortLayout {
        cores,
        shards: config.shards.len(),
        is_by_shard: config.listeners.is_by_shard(),
    };
    let start = Arc::new(Mutex::new(config.listeners.take_shared()));
    let prefaulter = Prefaulter::start().map_err(RunError::refused("clone"))?;
    let mut plans = Vec::new();
    for (number, (shards, envelopes)) in shards.into_iter().zip(receivers).enumerate() {
        let ids: Vec<ShardId> = shards.iter().map(|(id, _)| *id).collect();
        let numbered: Vec<_> = ids.iter().copied().enumerate().collect();
        let sockets = config.listeners.take(number, &numbered);
        plans.push(CorePlan {
            number,
            settings: CoreSettings {
                cpu: config.pin.then_some(config.cores[number]),
                idle_poll: config.idle_poll,
                files_max: files * shards.len(),
            },
            ring: driver::RingBuilder::new(driver, number, mailboxes[number].bell().clone())?,
            zero_copy,
            shards,
            sockets,
            binder: Binder {
                core: number,
                shards: ids,
                layout,
                shared: start.clone(),
            },
            mailbox: mailboxes[number].clone(),
            envelopes,
            helper: start_helper(number, mailboxes[number].clone())?,
            background: BackgroundThreads::start(number, mailboxes[number].clone(), store.clone())?,
            mesh: mesh.clone(),
            stats: config.stats.clone(),
            stopper: config.stopper.clone(),
            prefaulter: prefaulter.clone(),
        });
    }
    Ok((plans, mailboxes))
}

/// Returns how many files a shard keeps open. An external executor opens as many again.
fn files_per_shard(driver: Driver, shards: usize) -> usize {
    let files = Descriptors::of_process(shards).files;
    match driver {
        Driver::Uring | Driver::Threads => files,
        Driver::External(_) => files / 2,
    }
}

fn check_shape(config: &Config) -> Result<(), RunError> {
    if config.cores.is_empty() || config.shards.is_empty() {
        return Err(RunError::Config(
            "at least one core and one shard are needed",
        ));
    }
    if !config.listeners.fits(config.shards.len()) {
        return Err(RunError::Config("every shard needs a port, and no other"));
    }
    Ok(())
}

/// The shards of each core, and the location of each shard.
type Assignment = (
    Vec<Vec<(ShardId, Arc<ShardDirectory>)>>,
    Vec<(ShardId, ShardLocation)>,
);

fn assign_shards(config: &Config, cores: usize, files: usize) -> Result<Assignment, RunError> {
    let mut shards: Vec<Vec<(ShardId, Arc<ShardDirectory>)>> = vec![Vec::new(); cores];
    let mut locations = Vec::new();
    for (index, home) in config.shards.iter().enumerate() {
        let core = index % cores;
        let opened =
            ShardDirectory::open(&home.directory, config.buffered, files).map_err(|errno| {
                let path = home.directory.clone();
                RunError::Directory { path, errno }
            })?;
        let local = shards[core].len();
        locations.push((home.shard, ShardLocation { core, local }));
        shards[core].push((home.shard, Arc::new(opened)));
    }
    Ok((shards, locations))
}

type CoreThread = JoinHandle<Result<u8, RunError>>;
type Report = Result<(), RunError>;

fn start_core<M, E, F>(
    plan: CorePlan<M::Message>,
    factory: Arc<F>,
    ready: Sender<Report>,
    opened: Receiver<()>,
) -> Result<CoreThread, RunError>
where
    M: Machine + 'static,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E> + Send + Sync + 'static,
{
    std::thread::Builder::new()
        .name(format!("core-{}", plan.number))
        .spawn(move || {
            let _guard = Guard(plan.stopper.clone());
            let stopper = plan.stopper.clone();
            let ended = run_core(plan, &*factory, ready, opened);
            // A failed core stops the others, as in `Core::note_end`.
            if ended.is_err() {
                stopper.stop();
            }
            ended
        })
        .map_err(RunError::no_thread)
}

/// A guard that reports a core's exit, and aborts the process on a panic, which means a broken
/// invariant.
struct Guard(Stopper);

impl Drop for Guard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            crate::log_queue::abort();
        }
        self.0.core_ended();
    }
}

fn run_core<M, E, F>(
    plan: CorePlan<M::Message>,
    factory: &F,
    ready: Sender<Report>,
    opened: Receiver<()>,
) -> Result<u8, RunError>
where
    M: Machine + 'static,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E>,
{
    system::shorten_time_slice();
    let core = match boot_core(plan, factory) {
        Ok(core) => core,
        Err(error) => {
            // If another core failed first, no thread reads this.
            let _ = ready.send(Err(error));
            return Ok(0);
        }
    };
    let _ = ready.send(Ok(()));
    drop(ready);
    // No core delivers events until all shards have started.
    match opened.recv() {
        Ok(()) => core.run(),
        Err(_) => Ok(0),
    }
}

/// Starts the core's shards and builds its event loop state.
fn boot_core<M, E, F>(plan: CorePlan<M::Message>, factory: &F) -> Result<Core<M>, RunError>
where
    M: Machine,
    E: fmt::Display,
    F: Fn(Boot<'_>) -> Result<M, E>,
{
    let pool = pool_for(&plan);
    let all: Vec<ShardId> = plan.mesh.locations.iter().map(|(id, _)| *id).collect();
    let mut net = net_for(&plan, pool.clone());
    let ring = plan.ring.ring(plan.settings)?;
    net.executor = ring.executor();
    let homes = plan.shards.iter().map(|(_, home)| home.clone()).collect();
    let mut shards = Vec::new();
    for (id, home) in plan.shards {
        let mut directory = FileDirectory::over(home, pool.clone());
        let boot = Boot {
            shard: id,
            shards: &all,
            directory: &mut directory,
            pool: pool.clone(),
            now: system::now(),
            seed: system::fresh_seed(),
            secret_seed: system::secret_seed().map_err(RunError::refused("getrandom"))?,
            progress: &|done, all| plan.stats.set_boot_progress(id, done, all),
        };
        let machine = factory(boot).map_err(|error| RunError::Boot {
            shard: id,
            message: error.to_string(),
        })?;
        // An empty journal reports no progress at all.
        plan.stats.set_boot_progress(id, 1, 1);
        shards.push(HostedShard::new(id, machine, pool.counters()));
    }
    let disks = Disks::new(homes, pool, plan.helper.0);
    #[cfg(any(test, feature = "faults"))]
    let disks = disks.with_faults(super::shim::Shim::new(plan.mailbox.clone()));
    Ok(Core {
        number: plan.number,
        ring,
        bell: plan.mailbox.bell().clone(),
        inboxes: Inboxes::new(shards.len()),
        actions: Actions::default(),
        shards,
        net,
        acceptor: Acceptor::new(plan.sockets, plan.binder),
        dialler: Dialler::default(),
        disks,
        background: plan.background,
        timer: Timer::new(),
        bundles: Bundles::new(plan.mesh.mailboxes.len()),
        mesh: plan.mesh,
        envelopes: plan.envelopes,
        stats: plan.stats,
        completions: VecDeque::new(),
        turn_began: None,
        busy_time_due_at: system::ticks(),
        is_small_turn: false,
        is_bulk_turn: false,
    })
}

fn pool_for<M>(plan: &CorePlan<M>) -> BlockPool {
    BlockPool::with_keeper(plan.prefaulter.clone()).with_counters(plan.mesh.counters.clone())
}

fn net_for<M: Send + 'static>(plan: &CorePlan<M>, pool: BlockPool) -> Net {
    let budget = budget_bytes(
        probe::limits().locked_memory.soft,
        plan.mesh.mailboxes.len(),
    );
    let stats = plan.shards.iter().map(|(id, _)| plan.stats.sends_of(*id));
    let sender = sender::Sender::new(ZeroCopy::new(plan.zero_copy, budget), stats.collect());
    Net::new(plan.number, pool, sender, plan.background.step_runner())
}

/// The outcome of waiting for startup.
enum Booted {
    Complete,
    /// A stop was requested, and startup did not finish within the grace period.
    Abandoned,
}

/// Waits until all cores have started, logging progress. Gives up about `BOOT_AFTER_STOP_MAX` after
/// a stop request.
fn await_boot(
    reports: &Receiver<Report>,
    cores: usize,
    stats: &Stats,
    stopper: &Stopper,
) -> Result<Booted, RunError> {
    let began = Instant::now();
    let mut stop_seen_at: Option<Instant> = None;
    let mut left = cores;
    while left > 0 {
        if stop_seen_at.is_none() && stopper.is_requested() {
            stop_seen_at = Some(Instant::now());
        }
        if stop_seen_at.is_some_and(|at| at.elapsed() >= BOOT_AFTER_STOP_MAX) {
            thalweg_base::info!(
                "stopped while it read its journals: {}",
                boot_progress(stats)
            );
            return Ok(Booted::Abandoned);
        }
        match reports.recv_timeout(PROGRESS_INTERVAL) {
            Ok(report) => {
                report?;
                left -= 1;
            }
            Err(RecvTimeoutError::Timeout) => {
                thalweg_base::info!("reading the journals: {}", boot_progress(stats));
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Err(RunError::Config("a core ended while it booted"));
            }
        }
    }
    if began.elapsed() > PROGRESS_INTERVAL {
        thalweg_base::info!(
            "read the journals in {:.1} s",
            began.elapsed().as_secs_f64()
        );
    }
    Ok(Booted::Complete)
}

fn boot_progress(stats: &Stats) -> String {
    let shares = stats
        .all()
        .map(|(shard, stats)| format!("shard {shard} {} %", stats.booted_percent()));
    shares.collect::<Vec<_>>().join(", ")
}

/// Waits until all cores have exited, forwarding a stop request to each.
fn await_end<M>(stopper: &Stopper, mailboxes: &[Mailbox<M>], cores: usize) {
    let mut is_forwarded = false;
    loop {
        let woken = stopper.wait();
        if woken.requested && !is_forwarded {
            is_forwarded = true;
            for mailbox in mailboxes {
                mailbox.put(Envelope::Stop);
            }
        }
        if woken.ended >= cores {
            return;
        }
    }
}

fn join(threads: Vec<CoreThread>) -> Result<u8, RunError> {
    let mut code = 0;
    for thread in threads {
        match thread.join() {
            Ok(result) => code = code.max(result?),
            Err(_) => return Err(RunError::Config("a core ended while it ran")),
        }
    }
    Ok(code)
}
