//! One seed: disks are kept at their marks while nodes restart, join, die and get new disks.
//!
//! After each event, a partition that has lost records must have a replica on a disk that is still
//! within a tenth of its size of the mark, and on which nothing is left to move to the bucket. And
//! no disk stays far above its mark without a hold.

use std::collections::BTreeMap;

use super::disks::{configure, is_deleting, is_held};
use super::world::{Place, TIERED, TOPIC, World, padded};
use simulator::broker::produce_of;
use thalweg_base::random::Random;
use thalweg_base::scale::{Limit, scale_down_only};
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_cluster::PartitionLocation;
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::produce_request::PartitionProduceData;

const DISK: ByteCount = ByteCount::mib(16);
const DAY_MS: i64 = 86_400_000;
/// The rate of the writes beside a mark, at which the mark is not lowered: 5 % of a disk a second.
const BYTES_PER_MS: usize = 800;
/// What the rows and the padding of a batch take until it is sorted.
const BATCH_OVERHEAD: usize = 250;
/// The time in which deletions end, and an idle journal reclaims its dead bytes.
const REST: Span = Span::seconds(25);
/// How far a disk may stay above its mark: by the files that wait for their reuse, of which each
/// takes 1.6 %, and by the dead bytes of segments that recovery would still replay.
const SPARE_PERCENT: u64 = 15;
const MOVED: &str = "tiered";
const SPARED: &str = "spared";

/// A node and one of its shards, which has a disk of its own.
type Disk = (usize, ShardId);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Load,
    Restart,
    /// A node gets empty disks, and is refilled.
    NewDisk,
    /// A node with smaller disks joins, and the cluster is balanced.
    Join,
    /// A node dies for good, and is replaced.
    Death,
}

/// What a run consists of.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub nodes: usize,
    /// The size of each node's disks, as multiples of `DISK`.
    pub disks: Vec<u64>,
    pub percent: u64,
    /// The use of the fullest disk when the mark is set, in percent.
    pub filled: u64,
    pub partitions: i32,
    pub value_bytes: usize,
    pub sorts: bool,
    /// Whether the records from before the mark all have the same timestamp.
    pub has_one_timestamp: bool,
    /// The topics beside `TOPIC`.
    pub others: Vec<&'static str>,
    pub events: Vec<Event>,
    /// Random runs have none. Scaled-down frames of a copy are still padded to whole pages, so the
    /// copy would take ten times its real space.
    pub small_limits: &'static [Limit],
}

pub struct Run {
    pub world: World,
    scenario: Scenario,
    random: Random,
    dead: Option<usize>,
    /// The log start offsets at the last check.
    starts: BTreeMap<Place<'static>, i64>,
}

impl Scenario {
    /// Three equal nodes with one topic, on disks above their marks.
    pub fn plain(events: &[Event]) -> Self {
        Self {
            nodes: 3,
            disks: vec![1],
            percent: 60,
            filled: 70,
            partitions: 48,
            value_bytes: 4_000,
            sorts: true,
            has_one_timestamp: false,
            others: Vec::new(),
            small_limits: &[],
            events: events.to_vec(),
        }
    }

    pub fn draw(seed: u64) -> Self {
        use Event::{Death, Join, Load, NewDisk, Restart};
        let mut random = Random::with_seed(seed).fork(23);
        let mut pick = |count: usize| random.below(count as u64) as usize;
        let (nodes, events): (_, &[Event]) = match pick(8) {
            0 => (1, &[Load]),
            1 => (1, &[Restart, Load]),
            2 => (3, &[Load, Restart]),
            3 => (3, &[NewDisk, Load]),
            4 => (3, &[NewDisk, Restart, Load]),
            5 => (3, &[Join]),
            6 => (3, &[Load, Join]),
            _ => (4, &[Death]),
        };
        let (partitions, value_bytes) = [(48, 100), (48, 2_000), (12, 8_000), (4, 20_000)][pick(4)];
        let sorts = pick(4) > 0;
        // The manual requires sorting for states above 1/16 of a segment. Many partitions, or the
        // many parts of small batches, exceed that by far in these small segments.
        let (partitions, value_bytes) = match sorts {
            true => (partitions, value_bytes),
            false => (partitions.min(16), value_bytes.max(2_000)),
        };
        let others = [MOVED, SPARED]
            .into_iter()
            .filter(|_| pick(3) == 0)
            .collect();
        Self {
            nodes,
            others,
            small_limits: &[],
            disks: [&[1][..], &[1], &[1, 1], &[1, 3]][pick(4)].to_vec(),
            percent: 35 + pick(26) as u64,
            filled: 40 + pick(36) as u64,
            partitions,
            value_bytes,
            sorts,
            has_one_timestamp: pick(5) == 0,
            events: events.to_vec(),
        }
    }

    fn topics(&self) -> Vec<(&'static str, i32)> {
        let count = |topic| if topic == SPARED { 1 } else { self.partitions };
        let topics = [TOPIC].into_iter().chain(self.others.iter().copied());
        topics.map(|it| (it, count(it))).collect()
    }
}

impl Run {
    pub fn start(seed: u64, scenario: Scenario) -> Self {
        println!("{scenario:?}");
        // Each shard has a disk, so a topic lies on all of them, as with several data directories.
        let wide = [Limit::PartitionsPerShard];
        scale_down_only(scenario.small_limits.iter().copied().chain(wide));
        let machines = scenario.nodes + usize::from(scenario.events.contains(&Event::Join));
        let mut world = World::down(seed, &vec![scenario.disks.len() as u16; machines]);
        (world.cluster.nodes, world.cluster.listed) = (scenario.nodes, scenario.nodes);
        world.cluster.broker_configs.truncate(1);
        world.cluster.broker_configs.extend([
            ("journal.sort.enable", scenario.sorts.to_string()),
            ("auto.balance.enable", "true".into()),
            ("auto.balance.delay.ms", "20000".into()),
            ("auto.balance.dead.node.ms", "10000".into()),
        ]);
        let mut run = Self {
            world,
            scenario,
            random: Random::with_seed(seed).fork(24),
            dead: None,
            starts: BTreeMap::new(),
        };
        (0..machines).for_each(|node| run.limit_disks(node));
        run.world.settle();
        for (topic, count) in run.scenario.topics() {
            let configs = match topic {
                MOVED => &TIERED[..2],
                SPARED => &TIERED[1..2],
                _ => &[],
            };
            run.world.create(topic, count, configs);
        }
        run
    }

    pub fn run(mut self) {
        self.set_mark();
        for event in self.scenario.events.clone() {
            self.apply(event);
        }
    }

    /// Writes a day of history, and sets the mark.
    pub fn set_mark(&mut self) {
        let (filled, begin) = (self.scenario.filled, self.world.now_ms() - DAY_MS);
        let mut time = begin;
        while self.disks().into_iter().all(|it| self.used(it) < filled) {
            let bytes = self.write_round(time) as i64;
            if !self.scenario.has_one_timestamp {
                time += bytes * DAY_MS / (4 * DISK.0.cast_signed());
            }
        }
        self.world.cluster.advance(Span::seconds(2));
        configure(&mut self.world, &self.scenario.percent.to_string(), "1000");
        self.check("the mark");
    }

    pub fn apply(&mut self, event: Event) {
        let node = self.random.below(self.scenario.nodes as u64) as usize;
        match event {
            Event::Load => self.write_load(DISK.0 as usize / 4),
            Event::Restart | Event::NewDisk => {
                self.world.cluster.kill(node);
                if event == Event::NewDisk {
                    self.world.cluster.wipe(node);
                    self.limit_disks(node);
                }
                self.write_load(DISK.0 as usize / 64);
                self.world.settle();
            }
            Event::Join => self.join(),
            Event::Death => self.replace(node.max(1)),
        }
        self.check(&format!("{event:?}"));
    }

    fn join(&mut self) {
        let is_harmless = |world: &mut World| {
            let why = "too much is deleted: balancing has filled the new disks to their marks";
            assert!(!is_deleting(world, 3), "{why}");
        };
        self.world.cluster.join_next();
        self.world.until("the cluster is balanced", |world| {
            world.cluster.advance(Span::seconds(2));
            is_harmless(world);
            world.cluster.balance_report(0).is_balanced()
        });
        self.world.cluster.advance(REST);
        is_harmless(&mut self.world);
    }

    fn replace(&mut self, node: usize) {
        self.dead = Some(node);
        self.world.cluster.kill(node);
        let (id, mut is_replaced) = (NodeId(node as u16), false);
        let mut is_blocked = false;
        self.world.until("the dead node is replaced", |world| {
            world.cluster.advance(Span::millis(500));
            let down = world.cluster.balance_report(0).down_nodes;
            let known = world.cluster.metadata(0).expect("it runs");
            let mut sets = known.sets().filter(|it| known.set_load(it.id) > 0);
            is_replaced = sets.all(|it| !it.nodes.contains(&id) && it.has_full_isr());
            is_blocked = down.iter().any(|it| it.state == "blocked");
            is_replaced || is_blocked
        });
        // The controller takes a node's fullest disk for all, and spared records must fit as well.
        let may_lack_space =
            self.scenario.disks.len() > 1 || self.scenario.others.contains(&SPARED);
        assert!(
            is_replaced || may_lack_space,
            "the dead node is not replaced"
        );
    }

    fn limit_disks(&mut self, node: usize) {
        for (shard, times) in (0..).zip(self.scenario.disks.clone()) {
            let has_joined = node >= self.scenario.nodes;
            let faults = DiskFaults {
                capacity: ByteCount(times * DISK.0 / if has_joined { 2 } else { 1 }),
                ..DiskFaults::NONE
            };
            self.world.cluster.set_faults(node, shard, faults);
        }
    }

    /// Writes about this many new bytes.
    pub fn write_load(&mut self, bytes: usize) {
        let mut written = 0;
        while written < bytes {
            let (began, time) = (self.world.cluster.net.now(), self.world.now_ms());
            let round = self.write_round(time);
            let next = began + Span::millis((round / BYTES_PER_MS) as u64);
            let now = self.world.cluster.net.now();
            self.world.cluster.advance(next.max(now).since(now));
            written += round;
        }
    }

    /// Writes a batch to each partition whose leader runs. Returns the bytes of them all.
    fn write_round(&mut self, time: i64) -> usize {
        let mut bytes = 0;
        for (topic, count) in self.scenario.topics() {
            // The spared topic's one partition gets a fifth of what another topic does.
            let times = (self.scenario.partitions / count / 5).max(1) as usize;
            let value = padded("", self.scenario.value_bytes * times);
            let batch = BatchBuilder::new().value(time, &value).build();
            let mut led: BTreeMap<usize, Vec<PartitionProduceData>> = BTreeMap::new();
            for index in 0..count {
                let data = PartitionProduceData::default().with_index(index);
                if let Some(leader) = self.world.leader((topic, index)) {
                    (led.entry(leader).or_default()).push(data.with_records(Some(batch.clone())));
                }
            }
            for (leader, partitions) in led {
                let mut request = produce_of(topic, 0, -1, batch.clone());
                request.topic_data[0].partition_data = partitions;
                (self.world.cluster).call_within(Span::seconds(1), leader, &request, 9);
            }
            bytes += (batch.len() + BATCH_OVERHEAD) * count as usize;
        }
        bytes
    }

    fn disks(&mut self) -> Vec<Disk> {
        let nodes = (0..self.world.cluster.nodes).filter(|it| Some(*it) != self.dead);
        let shards = 0..self.scenario.disks.len() as u16;
        let disks = nodes.flat_map(|node| shards.clone().map(move |it| (node, ShardId(it))));
        disks.collect()
    }

    fn percent_of(&self, (node, shard): Disk, bytes: u64) -> u64 {
        let size = self.scenario.disks[usize::from(shard.0)] * DISK.0;
        100 * bytes * if node >= self.scenario.nodes { 2 } else { 1 } / size
    }

    fn used(&mut self, disk: Disk) -> u64 {
        let bytes = self.world.cluster.net.world(disk.0).disk(disk.1).used();
        self.percent_of(disk, bytes.0)
    }

    /// Returns the first offset and the bytes that a disk has of a partition, if it has a replica.
    fn stored(&mut self, disk: Disk, at: PartitionLocation) -> Option<(i64, u64)> {
        let shard = self.world.cluster.net.world(disk.0).machine(disk.1)?;
        let replicas = shard.parts().replicas;
        let start = replicas.partitions.local_start(at.stream)?;
        let parts = replicas.journal.retained_extents(at.stream);
        Some((start.0, parts.map(|it| it.extent.bytes.0).sum()))
    }

    /// Returns the log start offsets of the untiered partitions.
    pub fn log_starts(&mut self) -> BTreeMap<Place<'static>, i64> {
        let topics = self
            .scenario
            .topics()
            .into_iter()
            .filter(|it| it.0 != MOVED);
        let places = topics.flat_map(|(topic, count)| (0..count).map(move |it| (topic, it)));
        let start_of = |place: Place<'static>| {
            let at = self.world.cluster.place(place.0, place.1.cast_unsigned());
            let stored = self
                .disks()
                .into_iter()
                .filter_map(|it| self.stored(it, at));
            (
                place,
                stored.map(|it| it.0).max().expect("it has a replica"),
            )
        };
        places.map(start_of).collect()
    }

    /// Returns the percentage of a disk that tiered records take.
    fn movable(&mut self, disk: Disk) -> u64 {
        let count = self.scenario.partitions * i32::from(self.scenario.others.contains(&MOVED));
        let bytes_of = |index: i32| {
            let at = self.world.cluster.place(MOVED, index.cast_unsigned());
            Some(self.stored(disk, at)?.1)
        };
        let bytes = (0..count).filter_map(bytes_of).sum();
        self.percent_of(disk, bytes)
    }

    fn check(&mut self, after: &str) {
        let mark = self.scenario.percent;
        self.world.cluster.advance(REST);
        // A large excess takes many steps.
        let mut starts = BTreeMap::new();
        while std::mem::replace(&mut starts, self.log_starts()) != starts {
            self.world.cluster.advance(Span::seconds(5));
        }
        let uses = self
            .disks()
            .into_iter()
            .map(|it| (it, (self.used(it), self.movable(it))));
        let uses = BTreeMap::from_iter(uses);
        println!("after {after}, the percent in use and tiered: {uses:?}");
        for (place, start) in starts {
            if self.starts.insert(place, start).unwrap_or(0) == start {
                continue;
            }
            assert_eq!(place.0, TOPIC, "records are lost");
            let at = self.world.cluster.place(place.0, place.1.cast_unsigned());
            let full = uses
                .iter()
                .filter(|(_, it)| it.0 + 10 >= mark && it.1 <= 10);
            assert!(
                full.into_iter()
                    .any(|(disk, _)| self.stored(*disk, at).is_some()),
                "too much is deleted of {place:?} after {after}: no disk of it needs the space"
            );
        }
        for (disk, (used, _)) in uses {
            assert!(
                used <= mark + SPARE_PERCENT || is_held(&mut self.world, disk.0),
                "too little is deleted after {after}: {disk:?} is at {used} %"
            );
        }
    }
}
