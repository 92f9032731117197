//! Runs with one or three separate controllers. They are the first nodes, and all faults reach
//! them. Every other node is a separate broker, also those that join later.

use super::features::Feature;
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::{Scenario, pick};
use super::sim::Sim;
use thalweg_base::{NodeId, Span};

/// The most brokers at the start, so that these runs cost no more than others.
const BROKERS_MAX: usize = 4;

pub const JOINS_NEW_CLUSTER: &str = "a broker enters a new cluster that has the same id";

const ONE: &str = "cluster: 1 separate controller";
const THREE: &str = "cluster: 3 separate controllers";
pub const EVENTS: &[&str] = &[ONE, THREE];

/// Puts controllers before the scenario's nodes, if the run has them.
pub fn add_controllers(scenario: &mut Scenario) {
    let Some(mut random) = scenario.stream_of(Feature::SeparateControllers) else {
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
