//! The faults of runs with a `Focus`.

use super::admin::FIRST_TOPIC;
use super::faults::{repair_all, restart};
use super::focus::Focus;
use super::ledger::{Record, batch_of};
use super::run::Run;
use super::scenario::{pairs, pick};
use crate::broker::produce_of;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::batch::BatchBuilder;

impl Run {
    pub fn inject_focused_faults(&mut self, focus: Focus) -> Option<()> {
        let end = self.sim.now() + Span(2 * self.sim.scenario.duration.0);
        while self.sim.now() < end {
            // A run allows only a few topics, so they are created only during the fault.
            self.is_admin_active = focus != Focus::LateMetadata;
            self.advance_under_load(Span::millis(300));
            self.is_admin_active = true;
            let node = self.sim.random.below(self.sim.cluster.nodes as u64) as usize;
            let detail = format_args!("{focus:?}, node {node}");
            self.sim.event("fault: focused", detail);
            match focus {
                Focus::LateMetadata => self.delay_metadata(node),
                Focus::UnevenConnections => self.delay_connections(node),
                Focus::DivergentLogs => self.isolate_and_kill(node)?,
                Focus::LateReturns => self.outage()?,
                Focus::DamagedCompaction => self.damage_compaction(node)?,
                Focus::FewerShards => self.return_with_fewer_shards(node)?,
            }
            repair_all(&mut self.sim);
        }
        Some(())
    }

    fn delay_metadata(&mut self, node: usize) {
        let transactor = self.sim.random.below(self.transactors.len() as u64) as usize;
        let coordinator = self.transactors[transactor].coordinator.node;
        let node = pick(&mut self.sim.random, &[node, coordinator.unwrap_or(node)]);
        let net = &mut self.sim.cluster.net;
        let machine = net.world(node).machine(ShardId::ZERO);
        let controller = machine.and_then(|it| it.parts().metadata.quorum.leader);
        if let Some(from) = controller.map(|it| it.0.into()).filter(|it| *it != node) {
            let speed = LinkSpeed {
                delay: Span::millis(600),
                ..LinkSpeed::default()
            };
            net.set_link(from, node, speed);
            self.sim.event("fault: metadata delayed", node);
            self.advance_under_load(Span::seconds(1));
        }
    }

    fn delay_connections(&mut self, node: usize) {
        let other = (node + pick(&mut self.sim.random, &[1, 2])) % self.sim.cluster.nodes;
        let speed = LinkSpeed {
            connection_delay_max: Span::millis(150),
            ..LinkSpeed::default()
        };
        self.sim.cluster.net.set_link(node, other, speed);
        self.advance_under_load(Span::seconds(2));
    }

    fn isolate_and_kill(&mut self, node: usize) -> Option<()> {
        for (from, to) in pairs(self.sim.cluster.nodes).filter(|it| it.0 == node) {
            self.sim.cluster.net.cut(from, to);
        }
        self.send_tails(node);
        for _ in 0..8 {
            // The first deletion would wait for the node, and keep others from being tried.
            self.admin.abandon(&mut self.sim);
            self.advance_under_load(Span::millis(50));
        }
        // What the node has sent must not arrive when the links are repaired.
        for (from, to) in pairs(self.sim.cluster.nodes).filter(|it| it.0 == node) {
            self.sim.cluster.net.reset(from, to);
        }
        self.sim.cluster.kill(node);
        repair_all(&mut self.sim);
        if self.sim.random.one_in(3) {
            return self.restart_survivors(node);
        }
        let absence = pick(&mut self.sim.random, &[500, 1_500]);
        self.advance_under_load(Span::millis(absence));
        restart(&mut self.sim, node);
        Some(())
    }

    /// Sends batches that are never retried, so that the node has longer logs than its successor.
    fn send_tails(&mut self, node: usize) {
        let sim = &mut self.sim;
        for partition in sim.ledger.live() {
            let topic = &sim.ledger.partitions[&partition].topic;
            if topic == FIRST_TOPIC {
                continue;
            }
            let first = sim.ledger.records.len();
            let end = first + pick(&mut sim.random, &[1, 100, 300]);
            let record = Record::new(partition, sim.now());
            sim.ledger.records.resize(end, record);
            let records: Vec<_> = (first..end).map(|id| (id, 0)).collect();
            let batch = batch_of(BatchBuilder::new(), &records);
            let request = produce_of(topic, partition.index, -1, batch);
            if let Some(socket) = sim.cluster.net.world(node).connect() {
                sim.cluster.send_on((node, socket), &request, 9);
            }
        }
    }

    /// Restarts the surviving nodes in turn. No DeleteRecords is retried meanwhile, so the dead
    /// node may return with the highest log start offset.
    fn restart_survivors(&mut self, dead: usize) -> Option<()> {
        self.admin.abandon(&mut self.sim);
        self.is_admin_active = false;
        for node in (0..self.sim.cluster.nodes).filter(|it| *it != dead) {
            self.advance_under_load(Span::millis(700));
            self.sim.event("fault: planned stop", node);
            self.sim.cluster.stop(node);
            self.until("a node does not stop", |run| !run.sim.cluster.is_up(node))?;
            restart(&mut self.sim, node);
        }
        self.advance_under_load(Span::millis(700));
        self.heal()
    }

    /// Checks that a leader which reaches the controller but no follower hands over its leadership.
    pub fn check_isolated_leader(&mut self) -> Option<()> {
        let sim = &mut self.sim;
        let controller = NodeId(sim.cluster.controller_node() as u16);
        let mut sets = sim.ledger.live().into_iter().filter_map(|id| sim.set(id));
        let set = sets.find(|it| {
            (2..it.nodes.len()).contains(&it.min_isr().into()) && !it.nodes.contains(&controller)
        })?;
        let leader = set.leader?;
        sim.event("check: leader isolated", format_args!("{set:?}"));
        for follower in set.nodes.iter().filter(|it| **it != leader) {
            sim.cluster.net.cut(leader.0.into(), follower.0.into());
        }
        self.until("an isolated leader keeps its replica set", |run| {
            let now = run.sim.metadata.set(set.id);
            now.is_none_or(|now| now.leader != set.leader && now.has_min_isr())
        })
    }
}
