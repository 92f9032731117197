//! Two clusters with one clock, and the tasks that use them.
//!
//! Clients, the operator and the mirror are futures. `simulate` polls each of them after every
//! step of the clusters, so they need no waker.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::ledger::Ledger;
use super::network::Transit;
use simulator::cluster::random::faults::{Faults, repair_all, restart};
use simulator::cluster::random::features::{Feature, stream};
use simulator::cluster::random::moves::Mover;
use simulator::cluster::random::scenario::{Scenario, restore_limits};
use simulator::cluster::random::sim::{Sim, is_logged};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};
use thalweg_cluster::Topic;
use thalweg_log::PartitionFacts;
use thalweg_runtime::sim::{Tally, logged};
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

pub const STEP: Span = Span::millis(5);
/// A timeout longer than any that healed clusters may have to wait out, such as the backoff of a
/// journal whose disk was full.
pub const TIMEOUT: Span = Span::seconds(90);

/// The settings with which sessions and retention take effect within a run.
const BROKER_CONFIGS: [(&str, &str); 2] = [
    ("group.min.session.timeout.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
];

/// The index of a cluster. Its role changes with a failback.
pub type Site = usize;
/// The cluster on which the applications begin.
pub const OLD: Site = 0;
pub const NEW: Site = 1;
const NAMES: [&str; 2] = ["old", "new"];

/// The clusters of `--from` and `--to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub from: Site,
    pub to: Site,
}

pub const FORWARD: Route = Route { from: OLD, to: NEW };
pub const FAILBACK: Route = Route { from: NEW, to: OLD };

#[derive(Default)]
pub struct Outcome {
    /// The first violation of each check.
    pub violations: BTreeMap<&'static str, String>,
    pub events: Vec<String>,
    pub tally: Tally,
}

pub struct World {
    pub sims: [Sim; 2],
    faults: [Faults; 2],
    movers: [Option<Mover>; 2],
    /// Whether faults are injected now, into the clusters and the mirror.
    pub has_faults: bool,
    /// Whether nodes that are down start at once.
    pub is_healing: bool,
    /// A cluster that is gone for good.
    pub destroyed: Option<Site>,
    pub random: Random,
    pub ledger: Ledger,
    pub transit: Transit,
    pub outcome: Outcome,
    spawned: Vec<Pin<Box<dyn Future<Output = ()>>>>,
}

/// A task's reference to the world.
#[derive(Clone)]
pub struct Shared(Rc<RefCell<World>>);

/// A flag with which the owner of a task tells it to finish.
#[derive(Clone, Default)]
pub struct Stop(Rc<Cell<bool>>);

/// A task that runs until it returns, or until this handle is dropped.
pub struct Task {
    stop: Stop,
    has_returned: Rc<Cell<bool>>,
}

impl Stop {
    pub fn is_set(&self) -> bool {
        self.0.get()
    }

    pub fn set(&self) {
        self.0.set(true);
    }
}

impl World {
    fn new(seed: u64, scenarios: [Scenario; 2]) -> Self {
        let mut sims = scenarios.map(Sim::new);
        sims[NEW].cluster.use_other_id();
        for sim in &mut sims {
            let configs = BROKER_CONFIGS.map(|(key, value)| (key, value.to_owned()));
            sim.cluster.broker_configs.extend(configs);
        }
        Self {
            faults: [OLD, NEW].map(|site| Faults::new(sims[site].cluster.nodes)),
            movers: [OLD, NEW].map(|site| {
                sims[site]
                    .scenario
                    .stream_of(Feature::Moves)
                    .map(Mover::new)
            }),
            sims,
            has_faults: false,
            is_healing: false,
            destroyed: None,
            random: stream(seed, "world"),
            ledger: Ledger::default(),
            transit: Transit::default(),
            outcome: Outcome::default(),
            spawned: Vec::new(),
        }
    }

    pub fn now(&self) -> Ticks {
        self.sims[OLD].now()
    }

    pub fn wall_ms(&mut self) -> i64 {
        self.sims[OLD].cluster.net.world(0).clocks().wall.0
    }

    /// Counts an event, and keeps it for the report of a failed run.
    pub fn event(&mut self, kind: &'static str, detail: impl std::fmt::Display) {
        let line = format!("{} ms: {kind}: {detail}", self.now().0 / 1_000_000);
        if is_logged() {
            println!("{line}");
        }
        self.outcome.tally.hit(kind);
        self.outcome.events.push(line);
    }

    pub fn violate(&mut self, check: &'static str, detail: impl std::fmt::Display) {
        if !self.outcome.violations.contains_key(check) {
            self.event("violation", format_args!("{check}: {detail}"));
            let detail = format!("{} ms: {detail}", self.now().0 / 1_000_000);
            self.outcome.violations.insert(check, detail);
        }
    }

    /// Returns a topic according to the newest metadata of any node.
    pub fn topic(&self, site: Site, name: &str) -> Option<&Topic> {
        self.sims[site].metadata.topic(name).map(|it| &**it)
    }

    pub fn partition_count(&self, site: Site, name: &str) -> i32 {
        (self.topic(site, name)).map_or(0, |it| it.partition_count() as i32)
    }

    pub fn state(&self, site: Site, name: &str) -> Option<MirrorState> {
        let value = self.topic(site, name)?.overrides.get(MIRROR_STATE);
        value.map_or(Some(MirrorState::None), |it| MirrorState::of_name(it))
    }

    pub fn leader(&self, site: Site, name: &str, partition: i32) -> Option<usize> {
        let metadata = &self.sims[site].metadata;
        let place = metadata.partition(name, partition as u32)?;
        match place.set {
            Some(_) => Some(usize::from(metadata.leader_of(place)?.0.0)),
            None => Some(0),
        }
    }

    /// Returns the offsets of a partition as its leader has them in memory.
    pub fn facts(&mut self, site: Site, name: &str, partition: i32) -> Option<PartitionFacts> {
        let node = self.leader(site, name, partition)?;
        let sim = &mut self.sims[site];
        let place = sim.metadata.partition(name, partition as u32)?;
        let owner = sim.cluster.owner_of(node, place)?.parts().replicas;
        owner.partitions.facts(&owner.journal, place.stream)
    }

    /// Makes both clusters require logins and enforce ACLs. They must not have started.
    pub fn require_logins(&mut self) {
        self.sims
            .iter_mut()
            .for_each(|it| it.cluster.require_logins());
    }

    pub fn begin_faults(&mut self) {
        (self.has_faults, self.is_healing) = (true, false);
        self.event("faults begin", "");
    }

    /// Ends the faults, and repairs all links and disks. Nodes that are down start in later steps.
    pub fn end_faults(&mut self) {
        (self.has_faults, self.is_healing) = (false, true);
        for site in [OLD, NEW] {
            if self.destroyed != Some(site) {
                repair_all(&mut self.sims[site]);
            }
        }
    }

    /// Cuts the power of all nodes of a cluster for good.
    pub fn destroy(&mut self, site: Site) {
        self.destroyed = Some(site);
        let cluster = &mut self.sims[site].cluster;
        (0..cluster.nodes).for_each(|node| cluster.cut_power(node));
        self.event("fault: the source is lost", NAMES[site]);
    }

    fn step(&mut self) {
        for site in [OLD, NEW] {
            self.sims[site].cluster.advance(STEP);
            self.follow_metadata(site);
            let sim = &mut self.sims[site];
            if self.has_faults && self.destroyed != Some(site) {
                self.faults[site].step(sim);
            }
            for node in 0..sim.cluster.nodes {
                if self.is_healing && self.destroyed != Some(site) && !sim.cluster.is_up(node) {
                    restart(sim, node);
                }
            }
            let may_move = self.has_faults && sim.metadata.topics().next().is_some();
            (self.movers[site].iter_mut()).for_each(|it| it.step(sim, may_move));
            let events = sim.events.drain(..);
            let events = events.map(|it| format!("{it} [{}]", NAMES[site]));
            self.outcome.events.extend(events);
        }
        self.deliver_frames();
    }

    fn follow_metadata(&mut self, site: Site) {
        let sim = &mut self.sims[site];
        let before = sim.metadata.version();
        for node in 0..sim.cluster.nodes {
            let metadata = sim.cluster.metadata(node);
            if let Some(metadata) = metadata.filter(|it| it.version() > sim.metadata.version()) {
                sim.metadata = metadata.clone();
            }
        }
        if sim.metadata.version() != before {
            self.on_metadata(site);
        }
    }

    fn is_healthy(&mut self) -> bool {
        [OLD, NEW]
            .into_iter()
            .all(|it| self.destroyed == Some(it) || self.sims[it].is_healthy())
    }
}

impl Shared {
    pub fn with<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut self.0.borrow_mut())
    }

    pub fn now(&self) -> Ticks {
        self.0.borrow().now()
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.with(|world| world.random.below(bound))
    }

    pub fn one_in(&self, count: u64) -> bool {
        self.with(|world| world.random.one_in(count))
    }

    pub fn pick<T: Clone>(&self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize].clone()
    }

    pub fn event(&self, kind: &'static str, detail: impl std::fmt::Display) {
        self.with(|world| world.event(kind, detail));
    }

    /// Counts an event that is too frequent for the report.
    pub fn count(&self, kind: &'static str) {
        self.with(|world| world.outcome.tally.hit(kind));
    }

    pub fn violate(&self, check: &'static str, detail: impl std::fmt::Display) {
        self.with(|world| world.violate(check, detail));
    }

    pub async fn sleep(&self, span: Span) {
        let end = self.now() + span;
        self.until(|world| world.now() >= end).await;
    }

    /// Sleeps for up to this many milliseconds.
    pub async fn sleep_up_to(&self, millis: u64) {
        self.sleep(Span::millis(1 + self.below(millis))).await;
    }

    pub async fn until(&self, mut condition: impl FnMut(&mut World) -> bool) {
        self.poll(|world| condition(world).then_some(())).await;
    }

    /// Calls `attempt` after each step until it has a result.
    pub async fn poll<T>(&self, mut attempt: impl FnMut(&mut World) -> Option<T>) -> T {
        poll_fn(|_| self.with(&mut attempt).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Returns the result of `future`, or drops it after `span`.
    pub async fn within<T>(&self, span: Span, future: impl Future<Output = T>) -> Option<T> {
        let (end, mut future) = (self.now() + span, pin!(future));
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Pending if self.now() < end => Poll::Pending,
            Poll::Pending => Poll::Ready(None),
            Poll::Ready(result) => Poll::Ready(Some(result)),
        })
        .await
    }

    /// Returns the result of `future`. If that takes too long, it is a violation of `check`.
    pub async fn require<T>(
        &self,
        check: &'static str,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let result = self.within(TIMEOUT, future).await;
        if result.is_none() {
            self.violate(check, "");
        }
        result
    }

    /// Starts all nodes for the first time, and waits until they have formed their clusters.
    pub async fn form(&self) -> Option<()> {
        self.with(|world| world.sims.iter_mut().for_each(Sim::boot_all));
        self.heal().await
    }

    /// Ends the faults, and waits until both clusters are healthy.
    pub async fn heal(&self) -> Option<()> {
        self.with(World::end_faults);
        let healing = async {
            while !self.with(World::is_healthy) {
                self.sleep(Span::millis(20)).await;
            }
        };
        self.require("a cluster does not heal", healing).await?;
        self.with(|world| world.is_healing = false);
        Some(())
    }

    pub fn spawn(&self, act: impl AsyncFnOnce(Self, Stop) + 'static) -> Task {
        let (stop, has_returned) = (Stop::default(), Rc::new(Cell::new(false)));
        let (shared, handle) = (self.clone(), Rc::downgrade(&has_returned));
        let task = Task {
            stop: stop.clone(),
            has_returned,
        };
        let mut future = Box::pin(async move { act(shared, stop).await });
        let polled = poll_fn(move |context| match handle.upgrade() {
            Some(flag) => future.as_mut().poll(context).map(|()| flag.set(true)),
            None => Poll::Ready(()),
        });
        self.with(|world| world.spawned.push(Box::pin(polled)));
        task
    }

    /// Tells tasks to finish, and waits until they have.
    pub async fn finish(&self, tasks: impl IntoIterator<Item = Task>) -> Option<()> {
        let tasks = Vec::from_iter(tasks);
        tasks.iter().for_each(|it| it.stop.set());
        let returning = self.until(|_| tasks.iter().all(|it| it.has_returned.get()));
        self.require("a client does not finish", returning).await
    }

    /// Steps until `main` returns or a check is violated.
    fn run(&self, main: impl Future) {
        let (mut main, mut tasks) = (pin!(main), Vec::new());
        let mut context = Context::from_waker(Waker::noop());
        while main.as_mut().poll(&mut context).is_pending() {
            self.with(|world| tasks.append(&mut world.spawned));
            tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            if self.with(|world| !world.outcome.violations.is_empty()) {
                return;
            }
            self.with(World::step);
        }
    }
}

/// Runs `main` with the clusters of two scenarios, which are down at first.
pub fn simulate<T>(
    seed: u64,
    scenarios: [Scenario; 2],
    main: impl AsyncFnOnce(&Shared) -> T,
) -> Outcome {
    scenarios[NEW].apply_limits();
    let has_healthy_disks = scenarios.iter().all(Scenario::has_healthy_disks);
    let shared = Shared(Rc::new(RefCell::new(World::new(seed, scenarios))));
    let act = || {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| shared.run(main(&shared)))) {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            shared.violate("panic", text.unwrap_or_default());
        }
    };
    let mut log = Vec::new();
    match is_logged() {
        true => act(),
        false => log = logged(act),
    }
    restore_limits();
    let error = log.iter().find(|it| it.contains(" ERROR "));
    if let Some(line) = error.filter(|_| has_healthy_disks) {
        shared.violate("a node with healthy disks logged an error", line);
    }
    // The tasks refer to the world.
    drop(shared.with(|world| std::mem::take(&mut world.spawned)));
    shared.with(|world| {
        (world.sims.iter()).for_each(|sim| world.outcome.tally.merge(&sim.tally));
        std::mem::take(&mut world.outcome)
    })
}
