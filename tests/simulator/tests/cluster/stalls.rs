//! Measures client-visible stalls when a node fails or returns: the longest gap between two
//! acknowledgements of one producer. Time is simulated, so machine load has no effect, and the gap
//! covers failure detection, election, log reconciliation and the client's metadata refresh.
//!
//!     THALWEG_SIM_SEEDS=100 cargo test --profile sim -p simulator --test cluster stalls::

use super::chance::env_number;
use super::steady::SteadyProducer;
use super::{Cluster, NODES};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_runtime::sim::DiskFaults;
use thalweg_shard::testing::Controller;

const TOPIC: &str = "a-topic";
/// The number of partitions that are produced to: one led by each node.
const WATCHED: i32 = NODES as i32;

/// The cluster and client parameters of a measurement.
#[derive(Clone, Copy)]
struct Setting {
    partitions: i32,
    /// The maximum latency of a disk operation.
    disk: Span,
    /// Whether the fault hits the controller.
    is_controller: bool,
    /// The time after which clients close a connection that does not respond.
    request_timeout: Span,
    /// The number of seeds to run, unless `THALWEG_SIM_SEEDS` is set.
    seeds: u64,
}

const DEFAULT: Setting = Setting {
    partitions: 10,
    disk: Span::millis(2),
    is_controller: false,
    request_timeout: Span::seconds(30),
    seeds: 4,
};

/// The request timeout in tests of a silent node. An earlier retry would not find a new leader.
const SHORT_TIMEOUT: Span = Span::millis(1_600);

/// The longest gaps that are allowed: for partitions that the node led, and for all others.
#[derive(Clone, Copy, Debug)]
struct GapLimits {
    led: Span,
    others: Span,
}

/// A cluster under continuous produce load.
struct Load {
    cluster: Cluster,
    producers: Vec<SteadyProducer>,
    since: Ticks,
    /// The leadership changes during the measurement, for debugging a long gap.
    timeline: Vec<String>,
    seen: [Option<QuorumView>; NODES],
}

/// A node's view of the quorum: the Raft term, the controller, and the version of its metadata.
type QuorumView = (u64, Option<NodeId>, u64);

impl Load {
    fn new(seed: u64, setting: Setting) -> Self {
        let mut cluster = Cluster::formed(seed);
        cluster.create_topic(0, TOPIC, setting.partitions);
        for node in 0..NODES {
            let faults = DiskFaults {
                latency_max: setting.disk,
                ..DiskFaults::NONE
            };
            let disk = cluster.net.world(node).disk(ShardId::ZERO);
            disk.set_faults(faults);
        }
        let mut random = Random::with_seed(seed).fork(13);
        let mut producer = |partition| {
            let random = Random::with_seed(random.next_u64());
            SteadyProducer::new(TOPIC, partition, setting.request_timeout, random)
        };
        let mut load = Self {
            producers: (0..WATCHED).map(&mut producer).collect(),
            since: cluster.net.now(),
            cluster,
            timeline: Vec::new(),
            seen: [None; NODES],
        };
        load.until("everybody writes", |load| {
            load.producers.iter().all(|it| it.acked > 20)
        });
        load
    }

    fn step(&mut self) {
        self.cluster.advance(Span::millis(1));
        for producer in &mut self.producers {
            producer.step(&mut self.cluster);
        }
        let now = std::array::from_fn(|node| self.quorum_view(node));
        if now != self.seen {
            self.seen = now;
            let time = self.cluster.net.now().since(self.since).0 / 1_000_000;
            let now = self.describe_leaders();
            self.timeline.push(format!("{time} ms\n{now}"));
        }
    }

    fn quorum_view(&mut self, node: usize) -> Option<QuorumView> {
        let machine = self.cluster.net.world(node).machine(ShardId::ZERO)?;
        let quorum = machine.parts().controller?.quorum_ref()?;
        let version = machine.known_metadata().map_or(0, |known| known.version());
        Some((quorum.term(), quorum.leader(), version))
    }

    fn run(&mut self, span: Span) {
        let until = self.cluster.net.now() + span;
        while self.cluster.net.now() < until {
            self.step();
        }
    }

    #[track_caller]
    fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        for _ in 0..40_000 {
            if condition(self) {
                return;
            }
            self.step();
        }
        panic!("never: {what}\n{}", self.timeline.join("\n"));
    }

    /// Formats each node's view of the controller and the partition leaders.
    fn describe_leaders(&mut self) -> String {
        let mut lines = String::new();
        for node in 0..NODES {
            let Some(machine) = self.cluster.net.world(node).machine(ShardId::ZERO) else {
                lines += &format!("    {node}: down\n");
                continue;
            };
            let controller = machine.parts().controller;
            let quorum = controller.and_then(Controller::quorum_ref);
            let quorum = quorum.map(|quorum| (quorum.term(), quorum.leader().map(|it| it.0)));
            lines += &format!("    {node}: metadata {quorum:?}");
            let metadata = machine.known_metadata();
            for partition in 0..WATCHED as u32 {
                let place = metadata.and_then(|it| it.partition(TOPIC, partition));
                let set = place.and_then(|place| metadata?.set(place.set?));
                let ids = |nodes: &[NodeId]| nodes.iter().map(|it| it.0).collect::<Vec<_>>();
                let set = set.map(|it| (it.leader.map(|it| it.0), it.epoch.0, ids(&it.in_sync)));
                lines += &format!("  {set:?}");
            }
            lines.push('\n');
        }
        lines
    }

    fn start_measuring(&mut self) {
        self.since = self.cluster.net.now();
        self.timeline.clear();
        self.producers
            .iter_mut()
            .for_each(SteadyProducer::reset_gap);
    }

    /// Returns the leader of each partition that is produced to.
    fn leaders(&mut self) -> Vec<Option<usize>> {
        let all = 0..WATCHED as u32;
        all.map(|it| self.cluster.leader(0, TOPIC, it)).collect()
    }
}

/// Injects a fault into one node for several seeds, and asserts that the gaps stay within `limits`.
#[track_caller]
fn check(setting: Setting, limits: GapLimits, inject: impl Fn(&mut Load, usize)) {
    let seeds = env_number("THALWEG_SIM_SEEDS").unwrap_or(setting.seeds);
    let one = env_number("THALWEG_SIM_SEED");
    let mut longest = [Span(0), Span(0)];
    for seed in one.map_or(0..seeds, |seed| seed..seed + 1) {
        let mut load = Load::new(seed, setting);
        let controller = load.cluster.controller_node();
        let victim = if setting.is_controller {
            controller
        } else {
            (controller + 1 + seed as usize % 2) % NODES
        };
        let led_by = load.leaders();
        load.start_measuring();

        inject(&mut load, victim);

        if one.is_some() {
            println!("{}", load.timeline.join("\n"));
        }
        let now = load.cluster.net.now();
        for (producer, leader) in load.producers.iter().zip(led_by) {
            let is_led = leader == Some(victim);
            let limit = if is_led { limits.led } else { limits.others };
            let (gap, end) = producer.gap(now);
            let max = &mut longest[usize::from(!is_led)];
            *max = gap.max(*max);
            let [gap_ms, end_ms] = [gap, end.since(load.since)].map(|it| it.0 / 1_000_000);
            assert!(
                gap <= limit,
                "seed {seed}, node {victim}: no acknowledgement for {gap_ms} ms until {end_ms} ms \
                 in partition {}, led by {leader:?}\n{}",
                producer.partition,
                load.timeline.join("\n")
            );
        }
    }
    let [led, others] = longest.map(|span| span.0 / 1_000_000);
    println!("the longest gap: {led} ms where the node led, {others} ms elsewhere");
}

fn limits(led: u64, others: u64) -> GapLimits {
    GapLimits {
        led: Span::millis(led),
        others: Span::millis(others),
    }
}

fn killed(load: &mut Load, node: usize) {
    load.cluster.kill(node);
    load.run(Span::seconds(3));
}

/// Shuts a node down, restarts it, and waits until it leads its partitions again.
fn restarted(load: &mut Load, node: usize) {
    load.cluster.stop(node);
    load.until("it ends", |load| !load.cluster.is_up(node));
    load.run(Span::millis(500));
    load.cluster.boot(node);
    load.until("the cluster is healthy", |load| load.cluster.is_healthy());
    load.run(Span::millis(500));
}

/// Silences a node without closing its connections, as a hang or a loss of network or power does.
fn silent(load: &mut Load, node: usize) {
    load.cluster.isolate(node);
    load.cluster.net.world(node).pause(Span::seconds(60));
    load.run(Span::seconds(5));
}

/// Returns two variants of a setting: the fault hits another node, or the controller.
fn settings(base: Setting) -> [Setting; 2] {
    [false, true].map(|is_controller| Setting {
        is_controller,
        ..base
    })
}

#[test]
fn a_killed_node_stalls_producers_for_at_most_half_a_second() {
    let [other, leader] = settings(DEFAULT);
    check(other, limits(300, 100), killed);
    check(leader, limits(500, 400), killed);
}

#[test]
fn a_planned_restart_stalls_producers_for_at_most_50_ms() {
    for setting in settings(DEFAULT) {
        check(setting, limits(50, 50), restarted);
    }
}

#[test]
fn a_silent_machine_holds_clients_up_for_no_longer_than_two_seconds() {
    let base = Setting {
        request_timeout: SHORT_TIMEOUT,
        ..DEFAULT
    };
    for setting in settings(base) {
        check(setting, limits(2_000, 2_000), silent);
    }
}

/// The node at the far end still reaches a majority, but does not learn of its successor. Its
/// clients would wait for their request timeout of 30 s.
#[test]
fn a_cut_link_between_two_nodes_holds_clients_up_for_no_longer_than_two_seconds() {
    for setting in settings(DEFAULT) {
        for step in 1..NODES {
            check(setting, limits(2_000, 2_000), |load, node| {
                load.cluster.net.cut(node, (node + step) % NODES);
                load.run(Span::seconds(4));
            });
        }
    }
}

#[test]
fn failover_takes_no_longer_with_ten_thousand_partitions() {
    let many = Setting {
        partitions: 10_000,
        seeds: 1,
        ..DEFAULT
    };
    check(many, limits(300, 100), killed);
    check(many, limits(50, 50), restarted);
    let short_timeout = Setting {
        request_timeout: SHORT_TIMEOUT,
        ..many
    };
    check(short_timeout, limits(2_000, 2_000), silent);
}

/// Simulates disks that are shared with a write-heavy workload.
#[test]
fn slow_disks_add_no_more_than_a_few_flushes() {
    let slow = Setting {
        disk: Span::millis(40),
        ..DEFAULT
    };
    let [other, leader] = settings(slow);
    check(other, limits(500, 300), killed);
    check(leader, limits(1_000, 1_000), killed);
    for setting in [other, leader] {
        check(setting, limits(300, 300), restarted);
    }
}

/// Each node has returned and caught up before the next one dies.
#[test]
fn nodes_that_die_in_turn_are_each_replaced_as_the_first_was() {
    for disk in [Span::millis(2), Span::millis(40)] {
        let setting = Setting {
            disk,
            seeds: 1,
            ..DEFAULT
        };
        check(setting, limits(700, 700), |load, first| {
            for node in first..first + 2 * NODES {
                load.cluster.kill(node % NODES);
                load.run(Span::millis(300));
                load.cluster.boot(node % NODES);
                load.run(Span::millis(1_700));
            }
        });
    }
}
