//! The two invariants of slow nodes, on drawn clusters. `THALWEG_SIM_FIRST` and `THALWEG_SIM_SEEDS`
//! select the seeds.
//!
//! 1. With one sick node, commit latency is within three times its healthy value after 5 s.
//! 2. Without one, no node is named or demoted, whatever the cluster does and however slow it is.

use super::load::{Load, TOPIC};
use simulator::cluster::Cluster;
use simulator::cluster::chance::env_number;
use simulator::cluster::random::scenario::pick;
use simulator::cluster::sickness::Sickness;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::AUTO_DEMOTE_KEY;
use thalweg_runtime::sim::{DiskSpeed, LinkSpeed, Stalls};

const INTERVAL: Span = Span::millis(10);
const RECORD_BYTES: usize = 4_000;
/// The bytes a second of one producer.
const RATE: u64 = RECORD_BYTES as u64 * 100;
const RACKS: [&str; 3] = ["a", "b", "c"];
const SORT_SOON: &[(&str, &str)] = &[("journal.sort.delay.ms", "1000")];

/// A drawn cluster, before any fault.
struct Run {
    load: Load,
    random: Random,
    /// The one-way delay between the last rack and the others.
    distance: Span,
}

fn link(distance: Span, from: usize, to: usize) -> LinkSpeed {
    let is_distant = (from % 3 == 2) != (to % 3 == 2);
    LinkSpeed {
        delay: if is_distant { distance } else { Span(0) },
        ..LinkSpeed::default()
    }
}

impl Run {
    fn draw(seed: u64, configs: &[(&'static str, &str)]) -> Self {
        let mut random = Random::with_seed(seed);
        let (nodes, shards) = (
            pick(&mut random, &[3, 3, 5]),
            pick(&mut random, &[1, 1, 2, 3]),
        );
        let distance = Span::millis(pick(&mut random, &[0, 0, 1, 20]));
        Self::start(seed, random, (nodes, shards, distance), configs)
    }

    fn start(
        seed: u64,
        mut random: Random,
        (nodes, shards, distance): (usize, u16, Span),
        configs: &[(&'static str, &str)],
    ) -> Self {
        let mut cluster = Cluster::down_of(seed, &vec![shards; nodes]);
        (cluster.broker_configs).extend(configs.iter().map(|it| (it.0, it.1.to_owned())));
        for node in (0..nodes).filter(|_| distance > Span(0)) {
            (cluster.node_configs).push((node, "broker.rack", RACKS[node % 3]));
            (0..nodes).for_each(|to| cluster.net.set_link(node, to, link(distance, node, to)));
        }
        let has_one_leader = random.one_in(3);
        println!("seed {seed}: {nodes} nodes, {shards} shards, {distance:?}, {has_one_leader}");
        let relaxed = [("flush.ms", "1000")];
        let mut load = Load::start(cluster, &relaxed[..usize::from(seed % 5 == 4)]);
        let busy = random.below(nodes as u64) as i32;
        for partition in (0..nodes as i32).filter(|it| !has_one_leader || *it == busy) {
            load.add_producer(partition, RECORD_BYTES, Some(INTERVAL));
        }
        load.run_for(Span::millis(1_000 + random.below(1_000)));
        Self {
            load,
            random,
            distance,
        }
    }

    /// Returns a replica of a busy partition, and makes another node the observer.
    fn pick_replica(&mut self) -> usize {
        let partition = self.load.producers[0].partition as u32;
        let replicas = self.load.cluster.set_of(TOPIC, partition).nodes;
        let node = usize::from(pick(&mut self.random, &replicas).0);
        self.load.observer = (node + 1) % self.load.cluster.nodes;
        node
    }

    fn set_links(&mut self, bytes_per_second: impl Fn(usize, usize) -> Option<u64>) {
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
    fn set_disks(&mut self, per_operation: Span, bytes_per_second: u64) {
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

    fn restart(&mut self, node: usize, is_clean: bool, down: Span) {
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
    fn overload(&mut self, limit: fn(&mut Self, u64)) {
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
    fn move_replicas(&mut self) {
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

fn one_sick_node(seed: u64, configs: &[(&'static str, &str)]) {
    let mut run = Run::draw(seed, configs);
    let healthy = run.load.p99_of(Span::seconds(2));
    let (sick, sickness) = (run.pick_replica(), Sickness::draw(&mut run.random, RATE));
    let sickness = match sickness {
        // A leader needs some round trips to hand over without loss, and these can take any time.
        Sickness::Lossy(percent) => Sickness::Lossy(percent.min(10)),
        other => other,
    };
    println!("node {sick}: {sickness:?}");
    let (load, distance) = (&mut run.load, run.distance);
    let busy = load.producers[0].partition;
    let receives_records = load.producers.len() > 1 || load.leader(busy) != Some(sick);

    (load.cluster).sicken(sick, sickness, |from| link(distance, from, sick));
    // One pause is no sickness, so a node flaps only from the start of its second.
    let begins = if sickness == Sickness::Flapping { 5 } else { 0 };
    load.run_for(Span::seconds(begins + 5));

    let p99 = load.p99_of(Span::seconds(6));
    assert!(
        p99.0 <= 3 * healthy.0,
        "the p99 stays at {p99:?} instead of {healthy:?}"
    );
    assert!(
        load.named.iter().all(|it| *it == sick),
        "named: {:?}",
        load.named
    );
    let known = load.cluster.metadata(load.observer).expect("it runs");
    let slow = known.condition(NodeId(sick as u16)).slow;
    // A node that large packets do not reach is outside every ISR, and often fenced.
    let is_out = sickness == Sickness::WrongMtu;
    let is_harmless = matches!(sickness, Sickness::NarrowLink(_)) && !receives_records;
    assert!(
        slow == Some(sickness.cause()) || slow.is_none() && (is_out || is_harmless),
        "the cause is {slow:?}"
    );
    load.cluster.cure(sick);
    run.set_links(|_, _| None);
    let is_back = |it: &mut Load| it.cluster.named_nodes().is_empty() && it.cluster.is_healthy();
    run.load
        .until("it is taken back", Span::seconds(45), is_back);
    run.load.check_records();
}

fn no_sick_node(seed: u64) {
    let mut run = Run::draw(seed, SORT_SOON);
    let (nodes, activity) = (run.load.cluster.nodes, run.random.below(7));
    println!("activity {activity}");
    match activity {
        0 => (0..nodes).for_each(|node| run.restart(node, true, Span::millis(200))),
        1 => {
            let (node, rate) = (run.pick_replica(), pick(&mut run.random, &[15, 40]) * RATE);
            // With racks, one of five nodes has all partitions, and must have time to catch up.
            run.set_disks(Span::micros(300), rate * nodes as u64 / 3);
            run.restart(node, false, Span::seconds(12));
        }
        2 => run.move_replicas(),
        3 => {
            let per_operation = Span::millis(pick(&mut run.random, &[15, 50, 200]));
            run.set_disks(per_operation, 1 << 30);
        }
        4 => run.overload(|run, rate| run.set_disks(Span::micros(300), rate)),
        5 => run.overload(|run, rate| {
            run.set_links(|from, to| Some(rate * (90 + 5 * (from + to) as u64) / 100));
        }),
        _ => {
            // Segments fill up, and are sorted, on disks that this keeps busy.
            run.set_disks(Span::millis(1), 20 * RATE);
            run.load.run_for(Span::seconds(15));
        }
    }
    run.load.run_for(Span::seconds(11));

    assert!(run.load.named.is_empty(), "named: {:?}", run.load.named);
}

fn check_seeds(default_count: u64, check: fn(u64)) {
    let first = env_number("THALWEG_SIM_FIRST").unwrap_or(0);
    let seeds = first..first + env_number("THALWEG_SIM_SEEDS").unwrap_or(default_count);
    let failed = seeds.filter(|seed| std::panic::catch_unwind(|| check(*seed)).is_err());
    assert_eq!(Vec::from_iter(failed), [0; 0], "these seeds fail");
}

#[test]
fn commit_latency_recovers_from_one_sick_node_within_five_seconds() {
    check_seeds(8, |seed| one_sick_node(seed, &[]));
}

#[test]
fn commit_latency_recovers_in_the_hardest_known_runs() {
    // Lossy leaders whose followers lose few pings, or whose backlog is long; pauses that the pings
    // miss; a distant controller with a narrow disk; one with a wrong MTU that only follows.
    for seed in [70_210, 80_112, 950_156, 80_053, 80_171, 80_216, 940_029] {
        one_sick_node(seed, &[]);
    }
}

#[test]
fn a_flapping_node_is_demoted_and_taken_back_although_all_nodes_are_short_of_cpu() {
    check_seeds(2, |seed| {
        let mut run = Run::draw(seed, &[]);
        let (sick, load) = (run.pick_replica(), &mut run.load);
        for node in 0..load.cluster.nodes {
            load.cluster.net.world(node).throttle = Some(Stalls {
                since: load.cluster.net.now(),
                period: Span::millis(350 + run.random.below(100)),
                length: Span::millis(100),
            });
        }
        load.run_for(Span::seconds(5));
        assert!(load.named.is_empty(), "named: {:?}", load.named);
        let usual = load.cluster.net.world(sick).throttle;

        (load.cluster).sicken(sick, Sickness::Flapping, |_| LinkSpeed::default());
        load.run_for(Span::seconds(10));

        assert_eq!(Vec::from_iter(&load.named), [&sick]);
        load.cluster.net.world(sick).throttle = usual;
        let is_back = |it: &mut Load| it.cluster.named_nodes().is_empty();
        load.until("it is taken back", Span::seconds(45), is_back);
    });
}

#[test]
fn a_node_that_sorts_before_the_others_is_not_named() {
    no_sick_node(81_134);
}

#[test]
fn the_node_whose_link_is_the_last_to_drain_after_an_overload_is_not_named() {
    no_sick_node(950_155);
}

/// Of five nodes in three racks, one has every partition. Few other seeds draw that with overload.
#[test]
fn the_only_node_of_a_rack_is_not_named_when_all_disks_are_saturated() {
    // In the second it sorts after the others have recovered, and in the third a write takes 1 s.
    [910_289, 960_047, 970_153]
        .into_iter()
        .for_each(no_sick_node);
    check_seeds(2, |seed| {
        let mut random = Random::with_seed(seed);
        let shards = pick(&mut random, &[1, 2, 3]);
        let distance = Span::millis(pick(&mut random, &[1, 20]));
        let mut run = Run::start(seed, random, (5, shards, distance), SORT_SOON);

        run.overload(|run, rate| run.set_disks(Span::micros(300), rate));
        run.load.run_for(Span::seconds(11));

        assert!(run.load.named.is_empty(), "named: {:?}", run.load.named);
    });
}

#[test]
fn no_node_is_demoted_unless_it_is_sick() {
    check_seeds(6, no_sick_node);
}

#[test]
#[should_panic(expected = "named")]
fn a_detector_that_takes_any_queue_for_a_sickness_is_noticed() {
    let _planted = thalweg_base::plant::plant("any queue is a sickness");
    (0..20).for_each(no_sick_node);
}

#[test]
#[should_panic(expected = "the p99 stays")]
fn commit_latency_stays_high_without_demotion() {
    (0..8).for_each(|seed| one_sick_node(seed, &[(AUTO_DEMOTE_KEY, "false")]));
}
