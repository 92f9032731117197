//! Draws a cluster under load, and what happens to it. `THALWEG_SIM_FIRST` and `THALWEG_SIM_SEEDS`
//! select the seeds.

use super::load::{Load, TOPIC};
use simulator::broker::create_topic_request;
use simulator::cluster::Cluster;
use simulator::cluster::chance::env_number;
use simulator::cluster::random::scenario::pick;
use simulator::cluster::sickness::Sickness;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_runtime::sim::{DiskSpeed, LinkSpeed, Stalls};

const INTERVAL: Span = Span::millis(10);
const RECORD_BYTES: usize = 4_000;
/// The bytes a second of one producer.
pub const RATE: u64 = RECORD_BYTES as u64 * 100;
const RACKS: [&str; 3] = ["a", "b", "c"];
pub const SORT_SOON: &[(&str, &str)] = &[("journal.sort.delay.ms", "1000")];

/// A drawn cluster, before any fault.
pub struct Run {
    pub load: Load,
    pub random: Random,
    pub is_relaxed: bool,
    distance: Span,
    /// The pauses that each node has even while it is well.
    usual_pauses: Vec<Option<Stalls>>,
}

/// The machines of a cluster, and the replication of its topic.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub nodes: usize,
    pub shards: u16,
    /// The one-way delay between the last rack and the others.
    pub distance: Span,
    pub replicas: usize,
    pub min_isr: usize,
}

impl Shape {
    /// Draws machines for three replicas and a min ISR of 2, which are the defaults there.
    pub fn draw(random: &mut Random) -> Self {
        Self {
            nodes: pick(random, &[3, 3, 5]),
            shards: pick(random, &[1, 1, 2, 3]),
            distance: Span::millis(pick(random, &[0, 0, 1, 20])),
            replicas: 3,
            min_isr: 2,
        }
    }

    /// Also draws two nodes, two replicas and a min ISR of 1.
    pub fn draw_any(random: &mut Random) -> Self {
        let usual = Self::draw(random);
        let nodes = if random.one_in(4) { 2 } else { usual.nodes };
        let replicas = pick(random, &[2, 3, 3]).min(nodes);
        Self {
            nodes,
            replicas,
            min_isr: pick(random, &[1, 1, 2]).min(replicas - 1),
            ..usual
        }
    }
}

fn link(distance: Span, from: usize, to: usize) -> LinkSpeed {
    let is_distant = (from % 3 == 2) != (to % 3 == 2);
    LinkSpeed {
        delay: if is_distant { distance } else { Span(0) },
        ..LinkSpeed::default()
    }
}

impl Run {
    pub fn draw(seed: u64, configs: &[(&'static str, &str)]) -> Self {
        let mut random = Random::with_seed(seed);
        let shape = Shape::draw(&mut random);
        Self::start(seed, random, shape, configs)
    }

    pub fn draw_any(seed: u64, configs: &[(&'static str, &str)]) -> Self {
        let mut random = Random::with_seed(seed);
        let shape = Shape::draw_any(&mut random);
        Self::start(seed, random, shape, configs)
    }

    pub fn start(
        seed: u64,
        mut random: Random,
        shape: Shape,
        configs: &[(&'static str, &str)],
    ) -> Self {
        let (nodes, shards, distance) = (shape.nodes, shape.shards, shape.distance);
        let mut cluster = Cluster::down_of(seed, &vec![shards; nodes]);
        (cluster.broker_configs).extend(configs.iter().map(|it| (it.0, it.1.to_owned())));
        for node in (0..nodes).filter(|_| distance > Span(0)) {
            (cluster.node_configs).push((node, "broker.rack", RACKS[node % 3]));
            (0..nodes).for_each(|to| cluster.net.set_link(node, to, link(distance, node, to)));
        }
        let has_one_leader = random.one_in(3);
        println!("seed {seed}: {shape:?}, one leader: {has_one_leader}");
        let min_isr = shape.min_isr.to_string();
        let mut topic_configs = vec![("min.insync.replicas", &*min_isr)];
        let is_relaxed = seed % 5 == 4;
        topic_configs.extend(is_relaxed.then_some(("flush.ms", "1000")));
        let mut request = create_topic_request(TOPIC, nodes as i32, &topic_configs);
        request.topics[0].replication_factor = shape.replicas as i16;
        let mut load = Load::start_with(cluster, &request);
        let busy = random.below(nodes as u64) as i32;
        for partition in (0..nodes as i32).filter(|it| !has_one_leader || *it == busy) {
            load.add_producer(partition, RECORD_BYTES, Some(INTERVAL));
        }
        load.run_for(Span::millis(1_000 + random.below(1_000)));
        Self {
            load,
            random,
            is_relaxed,
            distance,
            usual_pauses: vec![None; nodes],
        }
    }

    /// Returns a replica of a busy partition, and makes another node the observer.
    pub fn pick_replica(&mut self) -> usize {
        let replicas = self.load.replicas(self.load.producers[0].partition);
        let node = pick(&mut self.random, &replicas);
        self.load.observer = (node + 1) % self.load.cluster.nodes;
        node
    }

    /// Returns another replica of the same partition, and makes `first` the observer.
    pub fn pick_second_replica(&mut self, first: usize) -> usize {
        let mut replicas = self.load.replicas(self.load.producers[0].partition);
        replicas.retain(|it| *it != first);
        self.load.observer = first;
        pick(&mut self.random, &replicas)
    }

    pub fn draw_sickness(&mut self) -> Sickness {
        match Sickness::draw(&mut self.random, RATE) {
            // A leader needs some round trips to hand over without loss, and with more lost packets
            // these can take any time.
            Sickness::Lossy(percent) => Sickness::Lossy(percent.min(10)),
            other => other,
        }
    }

    pub fn sicken(&mut self, node: usize, sickness: Sickness) {
        println!("{:?}: node {node}: {sickness:?}", self.load.now());
        let distance = self.distance;
        (self.load.cluster).sicken(node, sickness, |from| link(distance, from, node));
    }

    pub fn cure(&mut self, node: usize) {
        println!("{:?}: node {node} is cured", self.load.now());
        self.load.cluster.cure(node);
        self.load.cluster.net.world(node).throttle = self.usual_pauses[node];
        self.set_links(|_, _| None);
    }

    /// Makes all nodes equally short of CPU: each is stopped for about a quarter of the time.
    pub fn starve_all(&mut self) {
        println!("all nodes are short of CPU");
        for (node, pauses) in self.usual_pauses.iter_mut().enumerate() {
            *pauses = Some(Stalls {
                since: self.load.now(),
                period: Span::millis(350 + self.random.below(100)),
                length: Span::millis(100),
            });
            self.load.cluster.net.world(node).throttle = *pauses;
        }
    }

    pub fn set_links(&mut self, bytes_per_second: impl Fn(usize, usize) -> Option<u64>) {
        let nodes = self.load.cluster.nodes;
        for (from, to) in (0..nodes * nodes).map(|it| (it / nodes, it % nodes)) {
            let (bytes_per_second, usual) =
                (bytes_per_second(from, to), link(self.distance, from, to));
            (self.load.cluster.net).set_link(
                from,
                to,
                LinkSpeed {
                    bytes_per_second,
                    ..usual
                },
            );
        }
    }

    /// Gives all nodes disks of nearly the same speed.
    pub fn set_disks(&mut self, per_operation: Span, bytes_per_second: u64) {
        for node in 0..self.load.cluster.nodes {
            let percent = 85 + self.random.below(30);
            let speed = DiskSpeed {
                per_operation: Span(per_operation.0 * percent / 100),
                bytes_per_second: Some(bytes_per_second * 100 / percent),
                stalls: None,
            };
            self.load.cluster.set_disk_speed(node, Some(speed));
        }
    }

    pub fn restart(&mut self, node: usize, is_clean: bool, down: Span) {
        let load = &mut self.load;
        load.observer = (node + 1) % load.cluster.nodes;
        match is_clean {
            true => load.cluster.stop(node),
            false => load.cluster.kill(node),
        }
        load.until("it exits", Span::seconds(30), |it| !it.cluster.is_up(node));
        load.run_for(down);
        load.cluster.boot(node);
        // A catch-up from unsorted segments also reads the records of other partitions. The
        // narrowest disks then have no capacity left to gain on the producers, until they widen.
        let widens_at = load.now() + Span::seconds(60);
        load.until("it is back", Span::seconds(100), |it| {
            if it.now() >= widens_at {
                (0..it.cluster.nodes).for_each(|node| it.cluster.set_disk_speed(node, None));
            }
            it.cluster.is_healthy()
        });
    }

    /// Exceeds the rate that `limit` gives the cluster. When that ends, the slowest node is the
    /// last to recover.
    pub fn overload(&mut self, limit: fn(&mut Self, u64)) {
        let rate = pick(&mut self.random, &[2_000_000, 8_000_000]);
        limit(self, rate);
        let (load, ends) = (&mut self.load, self.random.one_in(2));
        let first = load.producers.len();
        for partition in Vec::from_iter(load.producers.iter().map(|it| it.partition)) {
            load.add_producer(partition, 100_000, None);
        }
        if ends {
            load.run_for(Span::seconds(8));
            (load.producers[first..].iter_mut())
                .for_each(|it| it.interval = Some(Span::seconds(1)));
            load.run_for(Span::seconds(4));
        }
    }

    /// Moves the busy partitions to the last three nodes, over a narrow link to the distant rack.
    pub fn move_replicas(&mut self) {
        self.load.run_for(Span::seconds(5));
        let (nodes, rate) = (
            self.load.cluster.nodes,
            pick(&mut self.random, &[8, 30]) * RATE,
        );
        self.set_links(|from, to| ((from % 3 == 2) != (to % 3 == 2)).then_some(rate));
        for target in [vec![0, 1], Vec::from_iter(nodes - 3..nodes)] {
            self.load.cluster.reassign_all(TOPIC, Some(&target));
            let has_moved = |it: &mut Load| it.cluster.is_on(TOPIC, &target);
            self.load
                .until("the move ends", Span::seconds(100), has_moved);
        }
    }
}

pub fn check_seeds(default_count: u64, check: fn(u64)) {
    let first = env_number("THALWEG_SIM_FIRST").unwrap_or(0);
    let seeds = first..first + env_number("THALWEG_SIM_SEEDS").unwrap_or(default_count);
    let failed = seeds.filter(|seed| std::panic::catch_unwind(|| check(*seed)).is_err());
    assert_eq!(Vec::from_iter(failed), [0; 0], "these seeds fail");
}
