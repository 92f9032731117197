//! Checks that `thalweg cluster status --check` passes in a healthy cluster, and fails in another.
//!
//! The command needs real sockets. This sends its requests, and applies its rules for nodes and
//! partitions to the responses.

use super::super::admin::FIRST_TOPIC;
use super::super::run::Run;
use super::super::scenario::pick;
use crate::broker::configs::{SET, TOPIC, edit_of};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::codes::{DISK_IN_TROUBLE, EMPTY, SHARDS_NEEDED, WITH_CONTROLLERS};
use thalweg_wire::messages::{DescribeClusterRequest, MetadataRequest};

const SHOWN_AS_HEALTHY: &str = "the status shows a cluster with a lasting fault as healthy";

const BROKER_FAULT: &str = "check: status with a fault of a broker";
const HUNG_CONTROLLER: &str = "check: status with a hung disk of a separate controller";
pub const EVENTS: &[&str] = &[BROKER_FAULT, HUNG_CONTROLLER];

/// How long a fault may stay unreported.
const REPORTED_WITHIN: Span = Span::seconds(6);

const NEVER_COMPLETES: DiskFaults = DiskFaults {
    latency_max: Span::seconds(360_000),
    ..DiskFaults::NONE
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastingFault {
    Down,
    CutOff,
    HungDisk,
}

impl Run {
    /// Returns true if every broker responds, and none reports a problem.
    fn passes_status_check(&mut self) -> bool {
        let nodes = DescribeClusterRequest::default()
            .with_include_fenced_brokers(true)
            .with_unknown_tagged_field(WITH_CONTROLLERS, Default::default());
        let partitions = MetadataRequest::default().with_topics(None);
        (self.sim.scenario.controllers..self.sim.cluster.nodes).all(|node| {
            let Some(nodes) = self.call(node, &nodes, 2).filter(|it| it.error_code == 0) else {
                return false;
            };
            let are_nodes_up = nodes.brokers.iter().all(|it| {
                let has_tag = |tag| it.unknown_tagged_fields.contains_key(&tag);
                !it.is_fenced
                    && ![DISK_IN_TROUBLE, EMPTY, SHARDS_NEEDED]
                        .into_iter()
                        .any(has_tag)
            });
            are_nodes_up
                && self.call(node, &partitions, 12).is_some_and(|response| {
                    let mut all = response.topics.iter().flat_map(|it| &it.partitions);
                    all.all(|it| {
                        it.leader_id.0 >= 0 && it.isr_nodes.len() == it.replica_nodes.len()
                    })
                })
        })
    }

    /// Gives any node a lasting fault, while the metadata keeps changing.
    pub fn check_status_during_fault(&mut self, random: &mut Random) -> Option<()> {
        self.until(
            "the status shows a healthy cluster as unhealthy",
            Self::passes_status_check,
        )?;
        // A separate controller has no replicas that would show its faults.
        let (controllers, nodes) = (self.sim.scenario.controllers, self.sim.cluster.nodes);
        let bound = if controllers > 0 && !random.one_in(3) {
            controllers
        } else {
            nodes
        };
        let node = random.below(bound as u64) as usize;
        if !self.sim.can_spare(node) {
            return Some(());
        }
        let faults = [
            LastingFault::Down,
            LastingFault::CutOff,
            LastingFault::HungDisk,
        ];
        let fault = pick(random, &[faults[0], faults[1], faults[2], faults[2]]);
        self.sim.event(
            "operator: lasting fault",
            format_args!("{fault:?} of node {node}"),
        );
        match fault {
            LastingFault::Down => self.sim.cluster.kill(node),
            LastingFault::CutOff => self.sim.cluster.isolate(node),
            LastingFault::HungDisk => self.sim.cluster.set_faults(node, 0, NEVER_COMPLETES),
        }
        let end = self.sim.now() + REPORTED_WITHIN;
        while self.sim.now() < end {
            let value = (self.sim.now().0 + (1 << 40)).to_string();
            self.call_any(
                &edit_of(TOPIC, FIRST_TOPIC, &[("segment.ms", SET, Some(&value))]),
                1,
            );
            self.advance(Span::millis(500));
        }

        if self.passes_status_check() {
            self.sim
                .violate(SHOWN_AS_HEALTHY, format!("{fault:?} of node {node}"));
        }
        let is_controller = node < self.sim.scenario.controllers;
        self.sim.tally.add(BROKER_FAULT, u64::from(!is_controller));
        if fault == LastingFault::HungDisk {
            self.sim
                .tally
                .add(HUNG_CONTROLLER, u64::from(is_controller));
            self.sim.cluster.kill(node);
        }
        Some(())
    }
}
