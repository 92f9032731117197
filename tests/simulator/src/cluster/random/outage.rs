//! Faults of many nodes at once. Each begins in a healthy cluster, and no other fault overlaps it,
//! so that one good copy of every record and of the metadata is sure to remain.

use super::faults::restart;
use super::focus::Focus;
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::pick;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Metadata;

/// How the nodes stop in an outage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    PowerCut,
    /// Either a power cut, or kills in turn.
    Drawn,
}

impl Run {
    /// Cuts the power of all nodes, or kills several in turn. Some lose their disks meanwhile, and
    /// they return in random order.
    pub fn outage(&mut self) -> Option<()> {
        // A backup from before the healing may have records that are truncated during it.
        self.back_up_all();
        self.heal()?;
        if self.sim.scenario.disk_loss == DiskLoss::Replaced {
            self.sim.suspects.clear();
        }
        if self.sim.random.one_in(2) {
            self.back_up_all();
        }
        self.advance_under_load(Span::millis(300));
        self.stop_and_restart(Stop::Drawn);
        Some(())
    }

    fn back_up_all(&mut self) {
        if self.sim.scenario.disk_loss == DiskLoss::Replaced {
            (0..self.sim.cluster.nodes).for_each(|node| self.faults.back_up(&mut self.sim, node));
        }
    }

    pub fn stop_and_restart(&mut self, stop: Stop) {
        let deciding = self.deciding_nodes();
        let mut nodes = self.shuffled((0..self.sim.cluster.nodes).collect());
        // What a controller has proposed may still be committed after it has stopped.
        let mut proposed = Vec::new();
        if stop == Stop::PowerCut || self.sim.random.one_in(2) {
            self.sim.event("fault: power cut of all nodes", "");
            nodes.iter().for_each(|it| self.sim.cut_power(*it));
        } else {
            nodes.truncate(pick(&mut self.sim.random, &[2, 3, 3, 4, 7]));
            self.sim
                .event("fault: nodes stop in turn", format_args!("{nodes:?}"));
            for node in &nodes {
                proposed.extend(self.proposed_by(*node));
                self.sim.cluster.kill(*node);
                let gap = pick(&mut self.sim.random, &[5, 100, 400]);
                self.advance_under_load(Span::millis(gap));
            }
        }
        proposed.extend((0..self.sim.cluster.nodes).filter_map(|node| self.proposed_by(node)));
        proposed.retain(|it| it.version() > self.sim.metadata.version());
        let mut lost = Vec::new();
        for node in nodes.iter().rev().take(2).copied() {
            let is_replaced = self.sim.scenario.disk_loss == DiskLoss::Replaced;
            if is_replaced && self.may_lose(node, &proposed, &deciding) {
                self.faults.replace_disks(&mut self.sim, node);
                lost.push(node);
            }
        }
        lost.iter().for_each(|node| self.restart_alone(*node));
        // The newest metadata may be on only a minority of the intact nodes. Those return first: no
        // protocol could detect that a majority without them has lost a decision.
        let version = self.sim.metadata.version();
        let is_first = |node: &usize| !lost.is_empty() && self.versions[*node] == version;
        let mut first: Vec<usize> = nodes.iter().copied().filter(is_first).collect();
        first.retain(|node| !lost.contains(node) && deciding.contains(node));
        first.truncate(lost.len());
        nodes.retain(|node| !first.contains(node));
        let mut nodes = self.shuffled(nodes);
        if self.sim.scenario.focus == Some(Focus::LateReturns) {
            nodes.sort_by_key(|node| lost.contains(node));
        }
        for node in first.into_iter().chain(nodes) {
            restart(&mut self.sim, node);
            let gap = pick(&mut self.sim.random, &[0, 0, 100, 1_000, 2_500]);
            self.advance(Span::millis(gap));
            // Longer than an election in a flushed set would wait for the other replicas.
            let relaxed = self.sim.scenario.relaxed;
            if relaxed.is_some_and(|it| it.loses_power == Some(node)) && self.sim.random.one_in(2) {
                self.advance(Span::seconds(8));
            }
        }
    }

    /// Returns the nodes whose disks the metadata depends on: the voters, if roles or racks limit
    /// them, and otherwise all.
    fn deciding_nodes(&mut self) -> Vec<usize> {
        let (scenario, cluster) = (&self.sim.scenario, &mut self.sim.cluster);
        if scenario.controllers == 0 && scenario.racks.is_empty() {
            return (0..cluster.nodes).collect();
        }
        cluster.voters(0).into_iter().map(usize::from).collect()
    }

    /// Sometimes restarts a node again and again while all others are down.
    fn restart_alone(&mut self, node: usize) {
        let cluster = &mut self.sim.cluster;
        if (0..cluster.nodes).any(|it| cluster.is_up(it)) || !self.sim.random.one_in(3) {
            return;
        }
        self.sim.event("fault: restarts without a controller", node);
        for _ in 0..self.sim.random.below(20) {
            restart(&mut self.sim, node);
            self.advance(Span::millis(70));
            self.sim.cluster.kill(node);
        }
    }

    fn proposed_by(&mut self, node: usize) -> Option<Metadata> {
        let machine = self.sim.cluster.net.world(node).machine(ShardId::ZERO)?;
        let quorum = machine.parts().controller?.quorum_ref()?;
        quorum.proposed().cloned()
    }

    /// True if the metadata and every partition have a good copy without this node, also after
    /// the `proposed` changes.
    fn may_lose(&self, node: usize, proposed: &[Metadata], deciding: &[usize]) -> bool {
        let sim = &self.sim;
        let is_intact = |other: usize| other != node && !sim.suspects.contains(&other);
        let version = sim.metadata.version();
        let holders = (deciding.iter().copied()).filter(|it| self.versions[*it] == version);
        let voters = (deciding.len() + deciding.len() % 2).saturating_sub(1);
        let lost = sim.suspects.len() + 1;
        let states = proposed.iter().chain([&sim.metadata]);
        let mut sets = states.flat_map(|it| it.sets().filter(|set| it.set_load(set.id) > 0));
        2 * lost < voters
            && holders.filter(|it| is_intact(*it)).count() >= lost
            && sets.all(|set| {
                let is_good = |it: &NodeId| is_intact(usize::from(it.0)) && set.may_lead(*it);
                set.nodes.iter().any(is_good)
            })
    }

    fn shuffled(&mut self, mut nodes: Vec<usize>) -> Vec<usize> {
        for last in (1..nodes.len()).rev() {
            nodes.swap(last, self.sim.random.below(last as u64 + 1) as usize);
        }
        nodes
    }
}
