//! Runs with one or three separate controllers. They are the first nodes, and all faults reach
//! them. Every other node is a separate broker, also those that join later.

use std::ops::Range;

use super::run::{Run, run};
use super::scenario::{DiskLoss, MIXED_SEEDS, Scenario, pick};
use super::sim::Sim;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};

/// The seeds that have separate controllers, if their scenario allows that. So does one in four of
/// `MIXED_SEEDS`.
const SEEDS: Range<u64> = 9_000_000..10_000_000;
/// The most brokers at the start, so that these runs cost no more than others.
const BROKERS_MAX: usize = 4;

const JOINS_NEW_CLUSTER: &str = "a broker enters a new cluster that has the same id";

const ONE: &str = "cluster: 1 separate controller";
const THREE: &str = "cluster: 3 separate controllers";
pub const EVENTS: &[&str] = &[ONE, THREE];

fn stream_of(seed: u64) -> Option<Random> {
    let mut random = Random::with_seed(seed).fork(92);
    let is_drawn = SEEDS.contains(&seed) || MIXED_SEEDS.contains(&seed) && random.one_in(4);
    is_drawn.then_some(random)
}

pub fn is_drawn(seed: u64) -> bool {
    stream_of(seed).is_some()
}

/// Puts controllers before the scenario's nodes, if the seed has them.
pub fn add_controllers(seed: u64, scenario: &mut Scenario) {
    let is_possible = scenario.nodes() >= 3 && !scenario.is_grown && scenario.focus.is_none();
    let Some(mut random) = stream_of(seed).filter(|_| is_possible) else {
        return;
    };
    // The only controller must keep its disk.
    let is_single = scenario.disk_loss == DiskLoss::None && random.one_in(2);
    scenario.controllers = if is_single { 1 } else { 3 };
    scenario.shards.truncate(BROKERS_MAX);
    let shards = pick(&mut random, &[1, 1, scenario.shards[0]]);
    scenario.shards = [&vec![shards; scenario.controllers][..], &scenario.shards].concat();
}

impl Sim {
    /// Starts all nodes for the first time. A separate broker first gets its id.
    pub fn boot_all(&mut self) {
        let controllers = self.scenario.controllers;
        self.tally.add(ONE, u64::from(controllers == 1));
        self.tally.add(THREE, u64::from(controllers == 3));
        for node in 0..self.cluster.nodes {
            if controllers > 0 && node >= controllers {
                self.cluster.admit_broker(node);
            }
            self.boot(node);
        }
    }
}

impl Run {
    /// Starts all controllers with empty disks while the brokers are down, so that they create a
    /// new cluster with the configured id. No broker may enter it. This ends a run.
    pub fn check_wiped_controllers(&mut self) {
        let (cluster, controllers) = (&mut self.sim.cluster, self.sim.scenario.controllers);
        // Empty nodes find each other only at the addresses in their list.
        if controllers == 0 || (0..controllers).any(|node| cluster.has_moved(node)) {
            return;
        }
        (0..cluster.nodes).for_each(|node| cluster.kill(node));
        for node in 0..controllers {
            cluster.wipe(node);
            cluster.boot(node);
        }
        cluster.until("the controllers create a cluster", |it| {
            (0..controllers).all(|node| it.serves(node))
        });
        (controllers..cluster.nodes).for_each(|node| cluster.boot(node));
        cluster.advance(Span::millis(1_500));

        let quorum = cluster.quorum_of(0).expect("it serves").voters().clone();
        if (controllers..cluster.nodes).any(|node| quorum.contains(NodeId(node as u16))) {
            self.sim.violate(JOINS_NEW_CLUSTER, format!("{quorum:?}"));
        }
    }
}

#[test]
fn random_runs_notice_a_broker_in_a_new_cluster_with_the_same_id() {
    let _planted = plant("a cluster is named by its id");

    let is_noticed = |seed| run(seed).violations.contains_key(JOINS_NEW_CLUSTER);

    assert!(SEEDS.take(12).any(is_noticed));
}

#[test]
fn a_small_run_with_one_controller_and_one_with_three_keep_their_promises() {
    for (controllers, event) in [(1, ONE), (3, THREE)] {
        let is_small = |seed: &u64| {
            let scenario = Run::new(*seed).sim.scenario;
            let is_cheap = scenario.shards == vec![1; controllers + 3] && !scenario.has_huge_batch;
            is_cheap && scenario.controllers == controllers
        };
        let seed = SEEDS.take(1_000).find(is_small).expect("one is small");

        let outcome = run(seed);

        let violations = outcome.violations;
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
        assert_eq!(outcome.tally.count(event), 1);
    }
}
