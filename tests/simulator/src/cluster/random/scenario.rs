//! The parameters of a run: an `Outline`, and the details that the seed draws for it.

use std::collections::BTreeSet;

use super::super::Cluster;
use super::faults::Fault;
use super::features::{Feature, stream};
use super::focus::Focus;
use super::outline::{DiskLoss, Outline};
use super::secured::Secured;
use super::upgrade::RELEASED_VERSION;
use thalweg_base::random::Random;
use thalweg_base::scale::{
    Limit, scale_down, scale_down_only, set_fragment_bytes, set_sweep_interval,
};
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::sim::LinkSpeed;

/// A batch size above the 16 MiB that limit every request except Produce.
pub const HUGE_BATCH_BYTES: usize = 17 << 20;

/// The topic that gets unclean elections, if a run has `Feature::UncleanElections`.
pub const UNCLEAN_TOPIC: &str = "unclean";
/// The topic that gets tombstones. It is not in the ledger, whose records all have a value.
pub const TOMBSTONES_TOPIC: &str = "tombstones";
/// The topic that gets mirror appends. It is not in the ledger.
pub const MIRRORED_TOPIC: &str = "mirrored";
/// The topic whose ACLs change in a secured run. It is not in the ledger.
pub const GUARDED_TOPIC: &str = "guarded";

/// How long a pass of the scrub takes, in runs that wait for one.
pub const SCRUB_INTERVAL: Span = Span::seconds(5);

/// The parameters of a run in which most topics are relaxed; see `relaxed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relaxed {
    /// The node whose power can fail. Any other is only killed.
    pub loses_power: Option<usize>,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub features: BTreeSet<Feature>,
    pub small_limits: BTreeSet<Limit>,
    pub faults: BTreeSet<Fault>,
    pub focus: Option<Focus>,
    pub disk_loss: DiskLoss,
    /// The number of shards of each node.
    pub shards: Vec<u16>,
    /// The number of nodes, counted from 0, that are separate controllers.
    pub controllers: usize,
    /// The maximum size of the one record in 20 that is large.
    pub record_bytes_max: usize,
    /// The average number of simulation steps between two faults.
    pub fault_steps: u64,
    /// The duration of the fault injection phase.
    pub duration: Span,
    /// The factor applied to the clients' pauses between writes, so that partitions are idle at
    /// times.
    pub slowdown: u64,
    /// The rack of each node, or none.
    pub racks: Vec<&'static str>,
    /// How often a node may still be restarted with more shards.
    pub enlargements: u32,
    pub relaxed: Option<Relaxed>,
    pub secured: Option<Secured>,
}

/// Picks one of `values` uniformly at random.
pub fn pick<T: Clone>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize].clone()
}

/// Restores the limits that `Scenario::apply_limits` has set.
pub fn restore_limits() {
    scale_down(None);
    set_fragment_bytes(None);
    set_sweep_interval(None);
}

impl Scenario {
    pub fn draw(seed: u64) -> Self {
        Self::of(seed, Outline::draw(seed))
    }

    /// Draws the details of an outline.
    pub fn of(seed: u64, outline: Outline) -> Self {
        let random = &mut stream(seed, "details");
        let mut scenario = Self {
            seed,
            features: outline.features,
            small_limits: outline.small_limits,
            faults: outline.faults,
            focus: outline.focus,
            disk_loss: outline.disk_loss,
            shards: outline.shards,
            controllers: 0,
            record_bytes_max: pick(random, &[100, 100, 3_000, 10_000]),
            fault_steps: pick(random, &[30, 60, 120]),
            duration: Span::millis(3_000 + random.below(5_000)),
            slowdown: pick(random, &[1, 2, 4, 8]),
            racks: Vec::new(),
            enlargements: 0,
            relaxed: None,
            secured: None,
        };
        match scenario.focus {
            Some(Focus::DamagedCompaction) => {
                (scenario.slowdown, scenario.duration) = (1, Span::seconds(20));
            }
            Some(Focus::FewerShards) => scenario.duration = Span::seconds(2),
            None if scenario.faults.is_empty() => scenario.duration = Span::millis(600),
            _ => {}
        }
        let max = scenario.shards.iter().copied().max().unwrap_or(1);
        let growth = scenario.stream_of(Feature::Growth);
        if max < 8 && growth.is_some_and(|mut random| random.one_in(2)) {
            // The first node has partitions on a shard that no other node has.
            scenario.shards[0] = max + 1;
        }
        super::mixed_shards::resize(&mut scenario);
        super::separate::add_controllers(&mut scenario);
        if scenario.nodes() != 2 && scenario.controllers != 1 && !scenario.has(Feature::ShrinkToTwo)
        {
            scenario.features.remove(&Feature::RestoredVoter);
        }
        scenario.racks = super::racks::draw(&scenario).unwrap_or_default();
        scenario.enlargements = scenario
            .pick_for(Feature::AddedShards, &[1, 3])
            .unwrap_or(0);
        scenario.relaxed = Relaxed::of(&scenario);
        scenario.secured = scenario.stream_of(Feature::Security).map(Secured::draw);
        scenario
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns the random stream of a feature, or `None` if the run lacks the feature.
    pub fn stream_of(&self, feature: Feature) -> Option<Random> {
        (self.has(feature)).then(|| stream(self.seed, &format!("{feature:?}")))
    }

    /// Draws the only parameter of a feature.
    fn pick_for<T: Clone>(&self, feature: Feature, values: &[T]) -> Option<T> {
        Some(pick(&mut self.stream_of(feature)?, values))
    }

    /// Sets the limits of the brokers that run on this thread.
    pub fn apply_limits(&self) {
        scale_down_only(self.small_limits.iter().copied());
        set_fragment_bytes(self.pick_for(Feature::Fragments, &[200, 1_000]));
        set_sweep_interval(
            self.pick_for(Feature::Sweeps, &[100, 300])
                .map(Span::millis),
        );
    }

    /// Draws the nodes that encrypt their links: all, or most.
    fn encrypting_nodes(&self) -> Option<BTreeSet<usize>> {
        let mut random = self.stream_of(Feature::Encryption)?;
        let is_everywhere = random.one_in(2);
        let nodes = (0..self.nodes()).filter(|_| is_everywhere || !random.one_in(3));
        Some(nodes.collect())
    }

    pub fn nodes(&self) -> usize {
        self.shards.len()
    }

    pub fn has_healthy_disks(&self) -> bool {
        self.disk_loss == DiskLoss::None && !self.has(Feature::DiskFaults)
    }

    /// Draws a replication factor for a new topic: at least 2 if disks lose data.
    pub fn factor(&self, random: &mut Random) -> i16 {
        let min = if self.disk_loss == DiskLoss::None {
            self.copies_min() as i16
        } else {
            2
        };
        let factor = pick(random, &[1, 2, 3, 3, 3, 4, 5]);
        let brokers = (self.nodes() - self.controllers) as i16;
        // A dead node keeps a partition that has one replica, or one on every broker.
        if self
            .stream_of(Feature::DeadNodes)
            .is_some_and(|mut it| it.fork(2).one_in(2))
        {
            let min = min.max(2);
            return factor.clamp(min, min.max(brokers - 1));
        }
        factor.clamp(min, brokers)
    }

    /// Creates the scenario's cluster, without booting any node.
    pub fn cluster(&self) -> Cluster {
        let random = &mut stream(self.seed, "cluster");
        let mut cluster = super::members::machines(self);
        let older_version = self.has(Feature::LastRelease).then_some(RELEASED_VERSION);
        cluster.deployment.older_version = older_version;
        if self.controllers > 0 {
            cluster.separate_first(self.controllers);
        }
        self.configure_journal(&mut cluster, random);
        for key in [
            "offsets.topic.num.partitions",
            "transaction.state.log.num.partitions",
            "share.coordinator.state.topic.num.partitions",
        ] {
            let count = 1 + random.below(6);
            cluster.broker_configs.push((key, count.to_string()));
        }
        for (key, value) in [
            ("auto.create.topics.enable", "false"),
            ("group.initial.rebalance.delay.ms", "0"),
        ] {
            cluster.broker_configs.push((key, value.to_owned()));
        }
        if self.disk_loss == DiskLoss::RecordBits || random.one_in(5) {
            let interval = (SCRUB_INTERVAL.0 / 1_000_000).to_string();
            cluster
                .broker_configs
                .push(("log.scrub.interval.ms", interval));
        }
        // The operator has given one broker a retention that the others do not have.
        let shares_defaults = self.controllers == 0;
        // Of two brokers, it applies its own while the other is fenced.
        let has_two_others = self.nodes() > 2 && !self.has(Feature::ShrinkToTwo);
        if shares_defaults && has_two_others && stream(self.seed, "retention").one_in(3) {
            let keys = ["log.retention.ms", "log.retention.bytes"];
            cluster.node_configs.extend(keys.map(|key| (1, key, "1")));
        }
        if self.has(Feature::OmittedKeys) {
            let keys = super::super::LONG_RETENTIONS.map(|(key, value)| (key, value.to_owned()));
            cluster.broker_configs.extend(keys);
        }
        cluster.encrypting = self.encrypting_nodes().unwrap_or_default();
        cluster.authenticates = self.secured.is_some();
        cluster.logins = self.secured.map(Secured::logins);
        for (from, to) in pairs(self.nodes() + super::members::SPARES) {
            cluster.net.set_link(from, to, self.usual_speed(from, to));
        }
        let turn_delay_max = Span::micros(pick(random, &[2, 500, 2_000, 2_000, 5_000, 5_000]));
        for node in 0..self.nodes() {
            let world = cluster.net.world(node);
            world.merges_pieces = true;
            if stream(self.seed, "busy cores").one_in(2) {
                world.core_load = Some(thalweg_runtime::sim::changing_load);
            }
            // One machine in eight is idle, however busy the others are.
            if !random.one_in(8) {
                world.turn_delay_max = turn_delay_max;
            }
        }
        cluster
    }

    /// Draws whether segments are sorted. Without a delay, they are within a short run.
    fn sort_configs(&self) -> [(&'static str, String); 2] {
        let random = &mut stream(self.seed, "sorting");
        [
            ("journal.sort.enable", (!random.one_in(4)).to_string()),
            (
                "journal.sort.delay.ms",
                pick(random, &[0, 0, 4_000]).to_string(),
            ),
        ]
    }

    fn configure_journal(&self, cluster: &mut Cluster, random: &mut Random) {
        cluster.broker_configs.extend(self.sort_configs());
        let journal = &mut cluster.journal;
        if self.has(Feature::HugeBatch) {
            journal.segment_bytes = ByteCount::mib(64);
            journal.cache_bytes = ByteCount::mib(64);
        } else {
            journal.segment_bytes = ByteCount::kib(pick(random, &[256, 256, 1_024]));
            journal.reserve_bytes = journal.segment_bytes;
            journal.chunk_bytes = ByteCount::kib(64);
            journal.cache_bytes = ByteCount::kib(pick(random, &[256, 16_384]));
        }
        if self.has(Feature::FewParts) {
            journal.parts_max = 6;
        }
    }

    /// Returns the speed of a healthy link. A node whose links stayed slower would be a sick one.
    pub fn usual_speed(&self, from: usize, to: usize) -> LinkSpeed {
        let random = &mut stream(self.seed, &format!("link {from} {to}"));
        if !self.has(Feature::SlowLinks) {
            return LinkSpeed::default();
        }
        LinkSpeed {
            delay: Span::micros(pick(random, &[0, 0, 500, 2_000, 4_000])),
            connection_delay_max: Span::micros(pick(random, &[0, 1_000, 4_000])),
            bytes_per_second: pick(random, &[None, Some(100_000_000), Some(5_000_000)]),
        }
    }
}

/// Returns all ordered pairs of different nodes.
pub fn pairs(nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    let all = (0..nodes).flat_map(move |from| (0..nodes).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to)
}
