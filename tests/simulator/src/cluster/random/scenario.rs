//! The parameters that a seed draws before its run starts.

use std::collections::BTreeSet;
use std::ops::Range;

use super::super::Cluster;
use super::REGRESSION_SEEDS;
use super::focus::Focus;
use super::secured::Secured;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::sim::LinkSpeed;

/// A batch size above the 16 MiB that limit every request except Produce.
pub const HUGE_BATCH_BYTES: usize = 17 << 20;

/// The topic that gets unclean elections, if `Scenario::has_unclean_elections`.
pub const UNCLEAN_TOPIC: &str = "unclean";
/// The topic that gets tombstones. It is not in the ledger, whose records all have a value.
pub const TOMBSTONES_TOPIC: &str = "tombstones";
/// The topic whose ACLs change in a secured run. It is not in the ledger.
pub const GUARDED_TOPIC: &str = "guarded";

/// How long a pass of the scrub takes, in runs that wait for one.
pub const SCRUB_INTERVAL: Span = Span::seconds(5);

/// The seeds that combine all features.
pub const MIXED_SEEDS: Range<u64> = 11_000_000..50_000_000;

/// The first seed from which one cluster in four uses steering. Lower seeds keep their scenarios.
const STEERED_SEEDS_FROM: u64 = 1_700_000;

/// How disks lose data in a run. Each kind leaves one good copy of every record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLoss {
    None,
    /// Bits flip in committed records on any replica, but in each record on one replica only.
    RecordBits,
    /// Bits flip anywhere on the disks of one node.
    AnyBits {
        node: usize,
    },
    /// Disks are emptied, or rolled back to an earlier state.
    Replaced,
}

/// The parameters of a run in which most topics are relaxed; see `relaxed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relaxed {
    /// The node whose power can fail. Any other is only killed.
    pub loses_power: Option<usize>,
    /// Whether that power also fails just after a topic has become flushed.
    pub has_cut_after_change: bool,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    /// The number of shards of each node.
    pub shards: Vec<u16>,
    /// The number of nodes, counted from 0, that are separate controllers.
    pub controllers: usize,
    /// Whether node 0 first runs standalone and gets a topic before the others join.
    pub is_grown: bool,
    pub has_small_limits: bool,
    /// Whether one producer sends a batch of `HUGE_BATCH_BYTES`.
    pub has_huge_batch: bool,
    /// The maximum size of the one record in 20 that is large.
    pub record_bytes_max: usize,
    pub disk_loss: DiskLoss,
    /// Whether disks become full or hang.
    pub has_disk_faults: bool,
    pub has_slow_links: bool,
    /// The average number of simulation steps between two faults.
    pub fault_steps: u64,
    /// A bit mask of the enabled fault kinds. A kind that was always enabled would hide others.
    pub fault_kinds: u64,
    /// The duration of the fault injection phase.
    pub duration: Span,
    /// Whether an extra partition gets an unclean election whenever it has no leader.
    pub has_unclean_elections: bool,
    /// Whether there is an extra compacted partition, which drops its tombstones at once.
    pub has_tombstones: bool,
    /// The factor applied to the clients' pauses between writes, so that partitions are idle at
    /// times.
    pub slowdown: u64,
    pub focus: Option<Focus>,
    /// The rack of each node, or none.
    pub racks: Vec<&'static str>,
    /// How often a node may still be restarted with more shards.
    pub enlargements: u32,
    pub relaxed: Option<Relaxed>,
    pub secured: Option<Secured>,
}

/// Returns true for the seeds that get no encryption, logins or metrics: the regression seeds, and
/// the first hundred of each thousand, among which planted bugs are searched.
pub fn keeps_its_run(seed: u64) -> bool {
    seed % 1_000 < 100 || REGRESSION_SEEDS.contains(&seed)
}

/// Draws the nodes that encrypt their links: all in a third of the runs, and most in another third.
fn encrypting_nodes(seed: u64, nodes: usize) -> BTreeSet<usize> {
    let mut random = Random::with_seed(seed).fork(50);
    let is_kept = keeps_its_run(seed);
    match random.below(3) {
        0 if !is_kept => (0..nodes).collect(),
        1 if !is_kept => (0..nodes).filter(|_| !random.one_in(3)).collect(),
        _ => BTreeSet::new(),
    }
}

/// Draws the size above which metadata records are stored in fragments, in a quarter of the runs
/// with all features. Otherwise only one run in hundreds has a record that exceeds a segment.
pub fn fragment_bytes(seed: u64) -> Option<usize> {
    let mut random = Random::with_seed(seed).fork(53);
    let is_drawn = MIXED_SEEDS.contains(&seed) && !keeps_its_run(seed) && random.one_in(4);
    is_drawn.then(|| pick(&mut random, &[200, 1_000]))
}

/// Draws a short interval between the controller's searches for unused replica sets, in most runs
/// with all features. With the default, a run has ended before its first set is deleted.
pub fn sweep_interval(seed: u64) -> Option<Span> {
    let mut random = Random::with_seed(seed).fork(54);
    let is_drawn = MIXED_SEEDS.contains(&seed) && !keeps_its_run(seed);
    is_drawn.then(|| Span::millis(pick(&mut random, &[100, 300])))
}

/// Picks one of `values` uniformly at random.
pub fn pick<T: Clone>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize].clone()
}

impl Scenario {
    pub fn draw(random: &mut Random) -> Self {
        let nodes = pick(random, &[1, 2, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 5, 6, 7]);
        let max = pick(random, &[1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 4, 8]);
        let is_unequal = random.one_in(3);
        let shards = (0..nodes).map(|_| max - u16::from(is_unequal) * below(random, max));
        let mut shards: Vec<u16> = shards.collect();
        let is_grown = nodes >= 3 && random.one_in(15);
        if is_grown && max < 8 && random.one_in(2) {
            // The partitions on the first node's last shard cannot be replicated.
            shards[0] = max + 1;
        }
        let node = random.below(nodes) as usize;
        let losses = [
            DiskLoss::None,
            DiskLoss::None,
            DiskLoss::None,
            DiskLoss::RecordBits,
            DiskLoss::AnyBits { node },
            DiskLoss::Replaced,
            DiskLoss::Replaced,
        ];
        let disk_loss = pick(random, &losses[..if nodes < 3 || is_grown { 1 } else { 7 }]);
        let has_huge_batch = nodes <= 3 && max <= 2 && random.one_in(25);
        Self {
            shards,
            controllers: 0,
            is_grown,
            has_small_limits: !has_huge_batch && random.one_in(2),
            has_huge_batch,
            record_bytes_max: pick(random, &[100, 100, 3_000, 10_000]),
            disk_loss,
            has_disk_faults: nodes > 1 && random.one_in(4),
            has_slow_links: !has_huge_batch && !random.one_in(3),
            fault_steps: pick(random, &[30, 60, 120]),
            fault_kinds: random.next_u64() | random.next_u64(),
            duration: Span::millis(3_000 + random.below(5_000)),
            has_unclean_elections: nodes >= 3 && disk_loss == DiskLoss::None && random.one_in(2),
            has_tombstones: nodes > 1 && random.one_in(3),
            slowdown: pick(random, &[1, 2, 4, 8]),
            focus: None,
            racks: Vec::new(),
            enlargements: 0,
            relaxed: None,
            secured: None,
        }
    }

    /// Gives the scenario the smallest cluster that has the race, and no other faults.
    pub fn narrow(&mut self, focus: Focus, random: &mut Random) {
        (self.shards, self.disk_loss) = match focus {
            Focus::LateMetadata => (vec![1; 5], DiskLoss::None),
            Focus::UnevenConnections => (vec![3; 3], DiskLoss::None),
            Focus::DivergentLogs => (vec![1; 3], DiskLoss::None),
            Focus::LateReturns => (vec![1; 5], DiskLoss::Replaced),
            Focus::DamagedCompaction => {
                self.has_tombstones = true;
                self.slowdown = 1;
                self.duration = Span::seconds(20);
                let node = random.below(3) as usize;
                let losses = [DiskLoss::RecordBits, DiskLoss::AnyBits { node }];
                (vec![1; 3], pick(random, &losses))
            }
            Focus::FewerShards => {
                self.duration = Span::seconds(2);
                (vec![3; pick(random, &[3, 4])], DiskLoss::Replaced)
            }
        };
        self.focus = Some(focus);
        self.is_grown = false;
        self.has_huge_batch = false;
        self.has_disk_faults = false;
        self.has_unclean_elections = false;
    }

    pub fn nodes(&self) -> usize {
        self.shards.len()
    }

    pub fn has_healthy_disks(&self) -> bool {
        self.disk_loss == DiskLoss::None && !self.has_disk_faults
    }

    /// Draws a replication factor for a new topic: at least 2 if disks lose data.
    pub fn factor(&self, random: &mut Random) -> i16 {
        let min = if self.disk_loss == DiskLoss::None {
            self.copies_min() as i16
        } else {
            2
        };
        let factor = pick(random, &[1, 2, 3, 3, 3, 4, 5]);
        factor.clamp(min, (self.nodes() - self.controllers) as i16)
    }

    /// Creates the scenario's cluster, without booting any node.
    pub fn cluster(&self, seed: u64, random: &mut Random) -> Cluster {
        let mut cluster = super::members::machines(seed, self);
        cluster.deployment.older_version = (!super::mixed_shards::is_drawn(seed)).then_some(11);
        if self.controllers > 0 {
            cluster.separate_first(self.controllers);
        }
        let journal = &mut cluster.journal;
        if self.has_huge_batch {
            journal.segment_bytes = ByteCount::mib(64);
            journal.cache_bytes = ByteCount::mib(64);
        } else {
            journal.segment_bytes = ByteCount::kib(pick(random, &[256, 256, 1_024]));
            journal.reserve_bytes = journal.segment_bytes;
            journal.chunk_bytes = ByteCount::kib(64);
            journal.cache_bytes = ByteCount::kib(pick(random, &[256, 16_384]));
        }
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
        if seed >= STEERED_SEEDS_FROM && Random::with_seed(seed).fork(24).one_in(4) {
            cluster
                .broker_configs
                .push(("listener.layout", "core".to_owned()));
        }
        cluster.encrypting = encrypting_nodes(seed, self.nodes());
        cluster.authenticates = self.secured.is_some();
        cluster.logins = self.secured.map(Secured::logins);
        for (from, to) in pairs(self.nodes()) {
            cluster.net.set_link(from, to, self.usual_speed(random));
        }
        let turn_delay_max = Span::micros(pick(random, &[2, 500, 2_000, 2_000, 5_000, 5_000]));
        for node in 0..self.nodes() {
            let world = cluster.net.world(node);
            world.merges_pieces = true;
            // One machine in eight is idle, however busy the others are.
            if !random.one_in(8) {
                world.turn_delay_max = turn_delay_max;
            }
        }
        cluster
    }

    /// Draws the speed of a healthy link.
    pub fn usual_speed(&self, random: &mut Random) -> LinkSpeed {
        if !self.has_slow_links {
            return LinkSpeed::default();
        }
        LinkSpeed {
            delay: Span::micros(pick(random, &[0, 0, 500, 2_000, 10_000])),
            connection_delay_max: Span::micros(pick(random, &[0, 1_000, 10_000])),
            bytes_per_second: pick(random, &[None, Some(100_000_000), Some(5_000_000)]),
        }
    }
}

fn below(random: &mut Random, bound: u16) -> u16 {
    random.below(u64::from(bound)) as u16
}

/// Returns all ordered pairs of different nodes.
pub fn pairs(nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    let all = (0..nodes).flat_map(move |from| (0..nodes).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to)
}
