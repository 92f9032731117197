//! Runs that repeat one kind of fault, with the admin requests that it can race with. An even mix
//! of all faults reaches these races too rarely.

use std::ops::Range;

use super::faults::{repair_all, restart};
use super::run::Run;
use super::scenario::{DiskLoss, Scenario, pairs, pick};
use crate::base::random::Random;
use crate::base::{ShardId, Span};
use crate::runtime::sim::LinkSpeed;

/// One in this many seeds above `FOCUSED_SEEDS` has a focus.
const ONE_IN: u64 = 8;
/// These all have one, so that a change can be tried against the races alone. Those below have
/// none, so that kept seeds stay in the scenarios in which they have found their faults.
const FOCUSED_SEEDS: Range<u64> = 1_000_000..2_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// One node gets the metadata late, while topics are created and change their replica sets.
    LateMetadata,
    /// The connections between two nodes differ in delay, so messages overtake each other.
    UnevenConnections,
    /// A leader dies with unreplicated changes, while records are deleted.
    DivergentLogs,
    /// After an outage, the nodes that have lost their disks return last.
    LateReturns,
}

impl Focus {
    pub fn of(seed: u64) -> Option<Self> {
        let all = [
            Self::LateMetadata,
            Self::UnevenConnections,
            Self::DivergentLogs,
            Self::LateReturns,
        ];
        let is_drawn = seed >= FOCUSED_SEEDS.end && Random::with_seed(seed).fork(22).one_in(ONE_IN);
        (is_drawn || FOCUSED_SEEDS.contains(&seed)).then(|| all[seed as usize % all.len()])
    }

    /// Gives the scenario the smallest cluster that has the race, and no other faults.
    pub fn narrow(self, scenario: &mut Scenario) {
        (scenario.shards, scenario.disk_loss) = match self {
            Self::LateMetadata => (vec![1; 5], DiskLoss::None),
            Self::UnevenConnections => (vec![3; 3], DiskLoss::None),
            Self::DivergentLogs => (vec![1; 3], DiskLoss::None),
            Self::LateReturns => (vec![1; 5], DiskLoss::Replaced),
        };
        scenario.focus = Some(self);
        scenario.is_grown = false;
        scenario.has_huge_batch = false;
        scenario.has_disk_faults = false;
        scenario.has_unclean_elections = false;
    }

    /// The operations to draw from, as `Admin::draw` numbers them.
    pub fn operations(self) -> &'static [u64] {
        const TOPIC_MINIMUM: u64 = 0;
        const CREATE_TOPIC: u64 = 5;
        const DELETE_RECORDS: u64 = 10;
        const ELECT_LEADERS: u64 = 12;
        match self {
            Self::LateMetadata => &[TOPIC_MINIMUM, TOPIC_MINIMUM, CREATE_TOPIC],
            Self::DivergentLogs => &[DELETE_RECORDS],
            Self::UnevenConnections | Self::LateReturns => &[ELECT_LEADERS],
        }
    }
}

impl Run {
    pub fn inject_focused_faults(&mut self, focus: Focus) -> Option<()> {
        let end = self.sim.now() + Span(2 * self.sim.scenario.duration.0);
        while self.sim.now() < end {
            self.pass_under_load(Span::millis(300));
            let node = self.sim.random.below(self.sim.cluster.nodes as u64) as usize;
            let detail = format_args!("{focus:?}, node {node}");
            self.sim.event("fault: focused", detail);
            match focus {
                Focus::LateMetadata => self.delay_metadata(node),
                Focus::UnevenConnections => self.delay_connections(node),
                Focus::DivergentLogs => self.isolate_and_kill(node),
                Focus::LateReturns => self.outage()?,
            }
            repair_all(&mut self.sim);
        }
        Some(())
    }

    fn delay_metadata(&mut self, node: usize) {
        let net = &mut self.sim.cluster.net;
        let machine = net.world(node).machine(ShardId::ZERO);
        let controller = machine.and_then(|it| it.metadata.quorum.leader);
        if let Some(from) = controller.map(|it| it.0.into()).filter(|it| *it != node) {
            let speed = LinkSpeed {
                delay: Span::millis(600),
                ..LinkSpeed::default()
            };
            net.set_link(from, node, speed);
            self.pass_under_load(Span::seconds(1));
        }
    }

    fn delay_connections(&mut self, node: usize) {
        let other = (node + pick(&mut self.sim.random, &[1, 2])) % self.sim.cluster.nodes;
        let speed = LinkSpeed {
            connection_delay_max: Span::millis(150),
            ..LinkSpeed::default()
        };
        self.sim.cluster.net.set_link(node, other, speed);
        self.pass_under_load(Span::seconds(2));
    }

    fn isolate_and_kill(&mut self, node: usize) {
        for (from, to) in pairs(self.sim.cluster.nodes).filter(|it| it.0 == node) {
            self.sim.cluster.net.cut(from, to);
        }
        self.pass_under_load(Span::millis(400));
        // What the node has sent must not arrive when the links are repaired.
        for (from, to) in pairs(self.sim.cluster.nodes).filter(|it| it.0 == node) {
            self.sim.cluster.net.reset(from, to);
        }
        self.sim.cluster.kill(node);
        repair_all(&mut self.sim);
        let absence = pick(&mut self.sim.random, &[500, 1_500]);
        self.pass_under_load(Span::millis(absence));
        restart(&mut self.sim, node);
    }
}
