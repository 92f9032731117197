//! Runs in which nodes become slow or overloaded, and an operator demotes and promotes them.

use super::super::balance::request_of;
use super::super::clients::{ClientChannel, RequestState};
use super::super::sickness::Sickness;
use super::features::Feature;
use super::scenario::pick;
use super::secured::OPERATOR;
use super::sim::Sim;
use thalweg_base::condition::DemotedBy;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_cluster::balance::BalanceRequest;
use thalweg_runtime::sim::DiskSpeed;

const SICK: &str = "fault: node sick";
const OVERLOAD: &str = "fault: all disks slow";
const BY_OPERATOR: &str = "event: demoted by an operator";
const BY_CONTROLLER: &str = "event: demoted by the controller";
pub const EVENTS: &[&str] = &[SICK, OVERLOAD, BY_OPERATOR, BY_CONTROLLER];

pub struct SickNodes {
    random: Random,
    client: ClientChannel,
    request: Option<BalanceRequest>,
    /// When faults were last injected. The operator promotes all nodes after that.
    injected_at: Ticks,
    demoted: Vec<(NodeId, DemotedBy)>,
}

impl SickNodes {
    pub fn of(sim: &Sim) -> Option<Self> {
        let mut random = sim.scenario.stream_of(Feature::SickNodes)?;
        Some(Self {
            client: ClientChannel::new(random.fork(1)).with_user(OPERATOR),
            random,
            request: None,
            injected_at: Ticks(0),
            demoted: Vec::new(),
        })
    }

    pub fn inject(&mut self, sim: &mut Sim) {
        self.injected_at = sim.now();
        let (nodes, random) = (sim.cluster.nodes, &mut self.random);
        let node = random.below(nodes as u64) as usize;
        match random.below(400) {
            0 | 1 => {
                let sickness = Sickness::draw(random, 400_000);
                let usual = |from| sim.scenario.usual_speed(from, node);
                sim.cluster.sicken(node, sickness, usual);
                sim.event(SICK, format_args!("node {node}: {sickness:?}"));
            }
            2 if random.one_in(3) => {
                let speed = DiskSpeed {
                    per_operation: Span::millis(pick(random, &[20, 100])),
                    ..DiskSpeed::default()
                };
                (0..nodes).for_each(|it| sim.cluster.set_disk_speed(it, Some(speed)));
                sim.event(OVERLOAD, format_args!("{speed:?}"));
            }
            3..=5 => sim.cluster.cure(node),
            6 => {
                _ = self
                    .request
                    .get_or_insert(BalanceRequest::Demote(NodeId(node as u16)))
            }
            7 | 8 => {
                _ = self
                    .request
                    .get_or_insert(BalanceRequest::Promote(NodeId(node as u16)))
            }
            _ => {}
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let nodes = sim.metadata.nodes().map(|(node, _)| node);
        let demoted = nodes.filter_map(|it| Some((it, sim.metadata.condition(it).demoted_by?)));
        let demoted = Vec::from_iter(demoted);
        for (node, by) in demoted.iter().filter(|it| !self.demoted.contains(it)) {
            let is_manual = *by == DemotedBy::Operator;
            sim.event(
                if is_manual {
                    BY_OPERATOR
                } else {
                    BY_CONTROLLER
                },
                node.0,
            );
        }
        self.demoted = demoted;
        if self.request.is_none() && sim.now().since(self.injected_at) > Span::seconds(1) {
            let manual = self.demoted.iter().find(|it| it.1 == DemotedBy::Operator);
            self.request = manual.map(|it| BalanceRequest::Promote(it.0));
        }
        let Some(request) = self.request else {
            return;
        };
        let state = (self.client).poll_request(&mut sim.cluster, || request_of(request), 1);
        if !matches!(state, RequestState::Pending) {
            self.client.disconnect(&mut sim.cluster);
            self.request = None;
        }
    }

    pub fn is_idle(&self) -> bool {
        self.request.is_none() && self.demoted.is_empty()
    }
}
