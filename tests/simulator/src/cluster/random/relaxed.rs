//! Runs in which most topics are relaxed. All checks hold as for flushed topics, so the faults must
//! leave every acknowledged record on an eligible replica: at most one node ever loses power, and
//! then every record is committed on two.

use super::super::chance::HANGS;
use super::features::Feature;
use super::flushed::MOVED_UNFLUSHED;
use super::outage::Stop;
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::{Relaxed, Scenario, pick};
use super::sim::Sim;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::Metadata;

impl Relaxed {
    pub fn of(scenario: &Scenario) -> Option<Self> {
        let mut random = scenario.stream_of(Feature::RelaxedTopics)?;
        let has_second_copy = scenario.nodes() >= 3
            && scenario.disk_loss == DiskLoss::None
            && scenario.focus.is_none()
            && !scenario.has(Feature::Growth);
        let node = random.below(scenario.nodes() as u64) as usize;
        Some(Self {
            loses_power: (has_second_copy && !random.one_in(4)).then_some(node),
        })
    }
}

impl Scenario {
    /// Returns the lowest replication factor and `min.insync.replicas` that power cuts allow.
    pub fn copies_min(&self) -> u64 {
        1 + u64::from(self.relaxed.is_some_and(|it| it.loses_power.is_some()))
    }
}

impl Sim {
    /// Draws a value of `flush.messages`, in a run with relaxed topics.
    pub fn draw_flush_messages(&mut self) -> Option<&'static str> {
        self.scenario.relaxed?;
        Some(pick(&mut self.random, &["1", "20", "1000000", "1000000"]))
    }

    /// Checks the partitions that have moved from a relaxed replica set to a flushed one, which
    /// treats the logs of its ISR and ELR as complete after a power cut.
    pub fn check_moves_from_relaxed_sets(&mut self, earlier: &Metadata) {
        if self.scenario.relaxed.is_none() {
            return;
        }
        let is_next = earlier.version() + 1 == self.metadata.version();
        for id in self.ledger.live() {
            let place = earlier
                .topic_by_id(id.topic)
                .and_then(|it| it.partition(id.index as u32));
            let before = place.and_then(|it| earlier.set(it.set?));
            let was_relaxed = before.is_some_and(|set| set.is_relaxed);
            let Some(set) = self.set(id).filter(|set| was_relaxed && !set.is_relaxed) else {
                continue;
            };
            self.tally.hit("check: move to a flushed set");
            if is_next && !set.eligible.is_empty() {
                self.violate(MOVED_UNFLUSHED, self.ledger.name(id));
            }
            self.check_newest_flushed(id, &set);
        }
    }

    /// Cuts the node's power. If it must keep its page cache, it is cut off and killed instead.
    pub fn cut_power(&mut self, node: usize) {
        let relaxed = self.scenario.relaxed;
        if relaxed.is_none_or(|it| it.loses_power == Some(node)) {
            self.tally.add(
                "fault: power cut with relaxed topics",
                relaxed.is_some().into(),
            );
            self.cluster.cut_power(node);
        } else {
            self.cluster.isolate(node);
            self.cluster.kill(node);
        }
    }
}

impl Run {
    /// Makes a topic flushed while a replica's disk hangs with its last relaxed records. Then cuts
    /// the power of all nodes.
    pub fn cut_power_after_change(&mut self) -> Option<()> {
        let relaxed = self.sim.scenario.relaxed;
        let Some(node) = relaxed.and_then(|it| it.loses_power) else {
            return Some(());
        };
        self.heal()?;
        let sim = &mut self.sim;
        let sets = sim.ledger.live().into_iter();
        let sets = sets.filter_map(|id| Some((id, sim.set(id)?)));
        let sets = Vec::from_iter(sets.filter(|(_, set)| set.is_in_sync(NodeId(node as u16))));
        if sets.is_empty() {
            return Some(());
        }
        let (id, set) = pick(&mut sim.random, &sets);
        let was_admin_active = std::mem::take(&mut self.is_admin_active);
        self.admin.set_flush_messages(&mut self.sim, id, "1000000");
        self.advance_under_load(Span::millis(500));
        // The hang ends before the node or its leader would report it.
        let shard = set.shard_on(NodeId(node as u16));
        self.sim.cluster.set_faults(node, shard.0, HANGS);
        self.advance_under_load(Span::millis(100));
        self.admin.set_flush_messages(&mut self.sim, id, "1");
        let wait = pick(&mut self.sim.random, &[100, 300, 600]);
        self.advance_under_load(Span::millis(wait));
        self.sim.cluster.clear_disk_faults(node);
        let name = self.sim.ledger.name(id);
        self.sim
            .event("fault: power cut after a topic became flushed", name);
        self.stop_and_restart(Stop::PowerCut);
        self.is_admin_active = was_admin_active;
        Some(())
    }
}
