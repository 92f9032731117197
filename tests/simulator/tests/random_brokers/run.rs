//! Runs one seed, from an empty disk to the final checks.

use std::collections::BTreeMap;

use thalweg_base::random::Random;
use thalweg_base::scale::{Limit, scale_down_only};
use thalweg_base::{ShardId, Span, Ticks};
use thalweg_runtime::sim::{
    BootFailure, DiskFaults, NetworkFaults, Notice, Plant, SocketId, Tally,
};
use thalweg_shard::{Layout, ShardConfig, ShardError};

use super::admin::Admin;
use super::checker;
use super::damage::{Anomaly, KnownDamage};
use super::history::{History, TopicState, Tp};
use super::producer::Producer;
use super::reader::{self, Reader};
use super::swarm::{Chaos, Swarm};
use simulator::broker::boot::{self, World};

/// The first timer id of planned faults. Lower ids belong to clients.
const CHAOS: u64 = 1_000;
const LAST_READER: u64 = 9_999;
pub(super) const RESTART: u64 = 10_000;
pub(super) const DAMAGE: u64 = 10_001;

/// The time within which clients must finish once faults have stopped.
const PROGRESS_TIMEOUT: Span = Span::seconds(90);

/// The result of a seed.
#[derive(Debug, Default)]
pub struct Report {
    pub operations: u64,
    pub restarts: u64,
    pub faults: u64,
    pub records: u64,
    pub tally: Tally,
    pub violations: Vec<String>,
}

impl Report {
    /// Returns whether the seed had enough requests, restarts and faults to count as a test.
    pub fn counts(&self) -> bool {
        self.operations >= 200 && self.restarts >= 1 && self.faults >= 5
    }

    /// Returns whether any connection moved between shards.
    pub fn has_moves(&self) -> bool {
        self.tally.count("connection: moved") > 0
    }
}

/// The location of damage that is hidden from the checker, which must detect its effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hide {
    /// On a shard that also has known damage.
    OnTheSameShard,
    /// On a shard that the checker considers healthy.
    OnAHealthyShard,
}

pub(super) struct Run {
    pub(super) swarm: Swarm,
    pub(super) config: ShardConfig,
    pub(super) world: World,
    pub(super) history: History,
    pub(super) producers: Vec<Producer>,
    pub(super) readers: Vec<Reader>,
    pub(super) admin: Admin,
    /// The final reader, which reads everything after the other clients have stopped.
    pub(super) last: Option<Reader>,
    pub(super) random: Random,
    pub(super) restarts: u64,
    /// Whether a clean shutdown is in progress.
    pub(super) stopping: bool,
    pub(super) silent: bool,
    pub(super) damage: KnownDamage,
    pub(super) hide: Option<Hide>,
    /// The damage events hidden from the checker, as (shard, index).
    pub(super) hidden: Vec<(ShardId, usize)>,
    /// Whether excused metadata damage has made the broker unable to start.
    unrecoverable: bool,
    pub(super) healed: bool,
}

pub fn run_seed(seed: u64, plant: Option<Plant>) -> Report {
    run_hiding(seed, plant, None)
}

/// Returns whether the seed plans disk damage and has more than one shard.
pub fn has_damage(seed: u64) -> bool {
    let swarm = Swarm::draw(&mut Random::with_seed(seed).fork(1));
    let is_damage = |chaos: &Chaos| matches!(chaos, Chaos::Damage { .. });
    swarm.shards > 1 && swarm.chaos.iter().any(|(_, chaos)| is_damage(chaos))
}

/// Runs a seed, optionally with damage that is hidden from the checker.
pub fn run_hiding(seed: u64, plant: Option<Plant>, hide: Option<Hide>) -> Report {
    let mut seeds = Random::with_seed(seed);
    let swarm = Swarm::draw(&mut seeds.fork(1));
    let mut run = Run::new(swarm, &mut seeds);
    run.world.set_plant(plant);
    run.hide = hide;
    run.restart();
    run.fault_phase();
    run.heal();
    run.progress_phase();
    let ends = run.reading_phase();
    run.check_cache();
    run.check(&ends);
    run.report()
}

impl Run {
    fn new(swarm: Swarm, seeds: &mut Random) -> Self {
        let journal = boot::journal(swarm.segment, swarm.cache);
        let mut config = boot::config(swarm.shards, journal);
        if swarm.has_port_per_shard {
            config.layout = Layout::Ports;
        }
        config.defaults.memory.producers = swarm.producer_states_max.unwrap_or(usize::MAX);
        let world_seed = seeds.next_u64();
        let mut world = World::new(world_seed, swarm.shards, swarm.disk);
        // Most runs have small topics on all shards.
        scale_down_only((!world_seed.is_multiple_of(3)).then_some(Limit::PartitionsPerShard));
        if world_seed.is_multiple_of(2) {
            world.core_load = Some(thalweg_runtime::sim::changing_load);
        }
        let producers = (1..).zip(&swarm.producers);
        let producers =
            producers.map(|(client, settings)| Producer::new(client, *settings, seeds.next_u64()));
        let producers = producers.collect();
        let readers = (1..).zip(&swarm.readers);
        let readers =
            readers.map(|(client, settings)| Reader::new(client, *settings, seeds.next_u64()));
        let readers = readers.collect();
        let mut run = Self {
            config,
            world,
            history: History::default(),
            producers,
            readers,
            admin: Admin::new(seeds.next_u64(), swarm.topics_max, swarm.partitions_max),
            last: None,
            random: seeds.fork(9),
            restarts: 0,
            stopping: false,
            silent: false,
            damage: KnownDamage::default(),
            hide: None,
            hidden: Vec::new(),
            unrecoverable: false,
            healed: false,
            swarm,
        };
        run.world.network = run.swarm.network;
        run.history.may_refuse_producers = run.swarm.producer_states_max.is_some();
        run
    }

    /// Boots until the process is up, sometimes crashing it during the boot.
    fn restart(&mut self) {
        self.restarts += 1;
        for attempt in 0.. {
            let dies = attempt < 5 && self.random.one_in(self.swarm.boot_crash_one_in);
            let dies_at = dies.then(|| {
                let shard = ShardId(self.random.below(u64::from(self.swarm.shards)) as u16);
                (shard, self.random.below(40))
            });
            let cores = 1 + self.random.below(3) as usize;
            match boot::boot(&mut self.world, cores, dies_at, &self.config) {
                Ok(()) => return self.update_damage(),
                Err(BootFailure::Died) => self.history.tally.hit("process: died while booting"),
                Err(BootFailure::Refused(shard, error)) => {
                    let what = format!("shard {shard} does not start: {error:?}");
                    match error {
                        ShardError::Metadata(_) => {
                            self.history.report_anomaly(Anomaly::Metadata, what)
                        }
                        _ => self.history.violate(what),
                    }
                    return self.resolve_anomalies();
                }
            }
            let power = self.random.one_in(2);
            self.crash_now(power);
        }
    }

    fn fault_phase(&mut self) {
        let start = self.world.now();
        for (number, (time, _)) in self.swarm.chaos.iter().enumerate() {
            self.world.at(start + *time, CHAOS + number as u64);
        }
        let clients = 1 + self.producers.len() + self.readers.len();
        (0..clients as u64).for_each(|client| self.world.at(start, client));
        let end = start + self.swarm.duration;
        while self.world.now() < end && self.is_running() {
            self.step(end);
        }
    }

    fn step(&mut self, until: Ticks) {
        match self.world.next(until) {
            Some(Notice::Readable(socket)) => self.readable(socket),
            Some(Notice::Closed(socket)) => {
                self.check_close(socket);
                self.closed(socket);
            }
            Some(Notice::Timer(RESTART)) if self.world.is_up() => {}
            Some(Notice::Timer(RESTART)) => self.restart(),
            Some(Notice::Timer(DAMAGE)) => self.damage_disk(),
            Some(Notice::Timer(LAST_READER)) => self.act_last(),
            Some(Notice::Timer(number)) if number >= CHAOS => {
                let (_, chaos) = self.swarm.chaos[(number - CHAOS) as usize];
                self.check_cache();
                self.inject(chaos);
            }
            Some(Notice::Timer(client)) => self.act(client as usize),
            Some(Notice::Stopped(code)) => self.stopped(code),
            Some(Notice::Dialled { .. }) | None => {}
        }
        self.resolve_anomalies();
    }

    /// Checks that a running broker does not close a connection with pending responses. Producers
    /// with `acks=0` are exempt, since a close is how they learn of errors.
    fn check_close(&mut self, socket: SocketId) {
        // A process may exit after a journal failure.
        let may_close = self.swarm.network.reset > 0 || self.swarm.disk.is_fatal();
        if may_close || self.stopping || !self.world.is_up() {
            return;
        }
        let producers = self.producers.iter().filter(|it| it.config.acks != 0);
        let mut producers = producers.map(|it| it.conn.expects_response(socket));
        let mut readers = self.readers.iter().chain(&self.last);
        let expects = self.admin.conn.expects_response(socket)
            || producers.any(|expects| expects)
            || readers.any(|it| it.conn.expects_response(socket));
        if expects {
            let what = format!("no reply on {socket:?}: closed, though nothing has disturbed it");
            self.history.violate(what);
        }
    }

    /// Checks that the shards' caches together stay within their budget.
    fn check_cache(&mut self) {
        let share = self.swarm.cache.0;
        let limits =
            boot::metric_by_shard(&self.world, self.swarm.shards, "thalweg_cache_limit_bytes");
        if limits.iter().any(|limit| *limit > share) {
            self.history.tally.hit("cache: borrowed");
        }
        if limits.iter().sum::<u64>() > share * u64::from(self.swarm.shards) {
            self.history
                .violate(format!("caches of {limits:?} with shares of {share}"));
        }
    }

    /// Returns false after a violation or unrecoverable damage.
    fn is_running(&self) -> bool {
        self.history.violations.is_empty() && !self.unrecoverable
    }

    pub(super) fn update_damage(&mut self) {
        let (world, history) = (&mut self.world, &self.history);
        self.damage.update(world, history, &self.hidden);
    }

    /// Excuses the anomalies that disk damage explains, and reports the others as violations.
    /// Without replicas, damaged bytes cannot be recovered, but all other data is still checked.
    fn resolve_anomalies(&mut self) {
        if self.history.anomalies.is_empty() {
            return;
        }
        self.update_damage();
        for (anomaly, what) in std::mem::take(&mut self.history.anomalies) {
            let history = &mut self.history;
            match anomaly {
                Anomaly::Record(tp, _) | Anomaly::Truncated(tp, _) | Anomaly::Producers(tp)
                    if history.damaged.contains(&tp) => {}
                _ if !self.damage.explains(anomaly) => history.violate(what),
                _ => {
                    history.tally.hit("beyond the promise: harm");
                    println!("excused by disk damage: {what}");
                    self.exempt(anomaly);
                }
            }
        }
    }

    fn exempt(&mut self, anomaly: Anomaly) {
        match anomaly {
            Anomaly::Record(tp, _) | Anomaly::Truncated(tp, _) | Anomaly::Producers(tp) => {
                self.history.damaged.insert(tp);
            }
            Anomaly::Topic(topic) => self.history.topics[topic].state = TopicState::Damaged,
            Anomaly::Metadata => self.unrecoverable = true,
        }
    }

    fn act_last(&mut self) {
        self.world
            .at(self.world.now() + Span::millis(2), LAST_READER);
        let (world, history) = (&mut self.world, &mut self.history);
        let last = self.last.as_mut().expect("its timer rings");
        if last.conn.is_overdue(world.now(), history) {
            last.closed(world);
        }
        last.act(world, history);
    }

    fn act(&mut self, client: usize) {
        if self.last.is_some() {
            return;
        }
        let pause = Span(1_000_000 + self.random.below(self.swarm.pause_max.0));
        self.world.at(self.world.now() + pause, client as u64);
        let (world, history) = (&mut self.world, &mut self.history);
        let now = world.now();
        let producers = self.producers.len();
        if client == 0 {
            if self.admin.conn.is_overdue(now, history) {
                self.admin.closed(world);
            }
            if !self.silent {
                self.admin.act(world, history);
            }
        } else if client <= producers {
            let producer = &mut self.producers[client - 1];
            if producer.conn.is_overdue(now, history) {
                producer.closed(world);
            }
            if !self.silent {
                producer.act(world, history);
            }
        } else {
            let reader = &mut self.readers[client - 1 - producers];
            if reader.conn.is_overdue(now, history) {
                reader.closed(world);
            }
            if !self.silent {
                reader.act(world, history);
            }
        }
    }

    pub(super) fn readable(&mut self, socket: SocketId) {
        let (world, history) = (&mut self.world, &mut self.history);
        if self.admin.conn.socket == Some(socket) {
            self.admin.readable(world, history);
        }
        for producer in &mut self.producers {
            if producer.conn.socket == Some(socket) {
                producer.readable(world, history);
            }
        }
        for reader in self.readers.iter_mut().chain(&mut self.last) {
            if reader.conn.socket == Some(socket) {
                reader.readable(world, history);
            }
        }
    }

    pub(super) fn closed(&mut self, socket: SocketId) {
        let world = &mut self.world;
        if self.admin.conn.socket == Some(socket) {
            self.admin.closed(world);
        }
        for producer in &mut self.producers {
            if producer.conn.socket == Some(socket) {
                producer.closed(world);
            }
        }
        for reader in self.readers.iter_mut().chain(&mut self.last) {
            if reader.conn.socket == Some(socket) {
                reader.closed(world);
            }
        }
    }

    /// Stops injecting faults. Restarts a process that may have had a fatal disk error, as an
    /// operator would. Any other must recover by itself.
    fn heal(&mut self) {
        self.healed = true;
        self.disturb_all();
        self.silent = false;
        self.swarm.boot_crash_one_in = 0;
        let fatal = self.swarm.disk.is_fatal();
        self.world.network = NetworkFaults::NONE;
        for disk in self.world.disks() {
            disk.set_faults(DiskFaults::NONE);
        }
        for socket in self.sockets() {
            self.world.stall(socket, false);
            self.readable(socket);
        }
        if fatal && self.world.is_up() {
            self.stopping = false;
            self.crash_now(false);
        }
        if !self.world.is_up() && self.is_running() {
            self.restart();
        }
        for producer in &mut self.producers {
            producer.winding_down = true;
        }
        self.admin.winding_down = true;
    }

    fn progress_phase(&mut self) {
        let end = self.world.now() + PROGRESS_TIMEOUT;
        let is_done = |run: &Self| {
            let producers = run.producers.iter().all(|p| p.is_done(&run.history));
            producers && run.admin.checks >= 3
        };
        while self.is_running() && !is_done(self) {
            if self.world.now() >= end {
                let pending = self.producers.iter().filter(|p| !p.is_done(&self.history));
                let pending = pending.count();
                let checks = self.admin.checks;
                self.history.violate(format!(
                    "no progress after healing: {pending} producers pending, metadata received \
                     {checks} times"
                ));
                return;
            }
            self.step(end);
        }
    }

    /// Reads everything from the start and returns each partition's end offset.
    fn reading_phase(&mut self) -> BTreeMap<Tp, i64> {
        let settings = reader::Config {
            fetch_version: 12,
            list_version: 8,
            wait_ms_max: 10,
            bytes_max: 1 << 20,
        };
        let mut last = Reader::new(99, settings, self.random.next_u64());
        let partitions = self.history.usable();
        self.update_damage();
        for tp in &partitions {
            let shard = self.damage.shard_of(*tp);
            if shard.is_some_and(|shard| self.world.disk(shard).is_corrupted()) {
                last.may_have_gaps.insert(*tp);
            }
        }
        last.read_all(partitions);
        self.last = Some(last);
        self.world.at(self.world.now(), LAST_READER);
        let end = self.world.now() + PROGRESS_TIMEOUT;
        while self.is_running() && !self.last().is_done() {
            if self.world.now() >= end {
                let what = format!("not everything can be read: {:?}", self.last().goals);
                self.history.violate(what);
            }
            self.step(end);
        }
        // Records that no client waited for may have arrived since the goal was set.
        let reached = self.last().reached();
        reached
            .into_iter()
            .filter(|(tp, _)| !self.history.is_exempt(*tp))
            .collect()
    }

    fn last(&self) -> &Reader {
        self.last.as_ref().expect("the reading phase made it")
    }

    fn check(&mut self, ends: &BTreeMap<Tp, i64>) {
        if !self.is_running() {
            return;
        }
        let gaps = self.last().gaps.ranges.clone();
        checker::check(&mut self.history, ends, &gaps, &self.damage);
        self.resolve_anomalies();
    }

    fn report(mut self) -> Report {
        let mut tally = std::mem::take(&mut self.history.tally);
        tally.merge(&self.world.tally);
        for disk in self.world.disks() {
            tally.merge(&disk.tally);
        }
        let is_fault = |kind: &str| {
            [
                "disk:",
                "network:",
                "clock:",
                "process: kill",
                "process: power",
                "process: pause",
            ]
            .iter()
            .any(|prefix| kind.starts_with(prefix))
        };
        let faults = tally.0.iter().filter(|(kind, _)| is_fault(kind));
        Report {
            operations: self.history.operations,
            restarts: self.restarts - 1,
            faults: faults.map(|(_, count)| count).sum(),
            records: self.history.written.len() as u64,
            tally,
            violations: self.history.violations,
        }
    }
}
