//! The faults of `Focus::DamagedCompaction`: bits flip and nodes die before, during and between
//! rounds of compaction. A tombstone takes two rounds to go, which is longer than most runs.

use super::faults::restart;
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::pick;
use super::tombstones::Tombstones;
use thalweg_base::Span;
use thalweg_base::limits::TICK_WAIT;

impl Run {
    pub fn damage_compaction(&mut self, node: usize) -> Option<()> {
        // A lost write group takes records of any partition with it, so only one node loses any.
        let (node, may_hit_groups) = match self.sim.scenario.disk_loss {
            DiskLoss::AnyBits { node } => (node, true),
            _ => (node, false),
        };
        // The other clients would take most of the CPU time.
        (self.is_writing, self.is_admin_active) = (false, false);
        // A round over a large partition takes long enough for a whole repair.
        let chore_millis = pick(&mut self.sim.random, &[5, 5, 300, 2_000, 5_000]);
        self.sim.cluster.net.world(node).chore_delay_max = Span::millis(chore_millis);
        if self.sim.random.one_in(2) {
            self.write_keys(TICK_WAIT, |run| run.is_compacting(node));
            let delay = Span::millis(self.sim.random.below(40 + chore_millis));
            self.write_keys(delay, |_| false);
        }
        let is_killed = self.sim.random.one_in(2);
        for _ in 0..pick(&mut self.sim.random, &[1, 3, 10]) {
            let hits_group = may_hit_groups && self.sim.random.one_in(4);
            (self.tombstones.as_mut()?).damage(&mut self.sim, node, hits_group);
        }
        if is_killed {
            self.kill_for_a_moment(node);
        }
        if self.sim.random.one_in(3) {
            // The damaged replica or its source dies during the repair.
            self.write_keys(TICK_WAIT, |run| run.is_repairing(node));
            let delay = Span::millis(self.sim.random.below(200));
            self.write_keys(delay, |_| false);
            let victim = self.sim.random.below(self.sim.cluster.nodes as u64);
            self.kill_for_a_moment(victim as usize);
        }
        let span = Span::millis(pick(&mut self.sim.random, &[500, 3_000, 7_000]));
        self.write_keys(span, |_| false);
        self.heal()?;
        self.tombstones.as_ref()?.check(&mut self.sim);
        self.is_writing = true;
        Some(())
    }

    fn kill_for_a_moment(&mut self, node: usize) {
        if self.is_compacting(node) {
            self.sim.tally.hit("fault: kill during compaction");
        }
        self.sim.event("fault: kill", node);
        self.sim.cluster.kill(node);
        let absence = Span::millis(pick(&mut self.sim.random, &[0, 300, 2_000]));
        self.write_keys(absence, |_| false);
        restart(&mut self.sim, node);
    }

    /// Writes only to the compacted partition, for `span` or until the condition holds.
    fn write_keys(&mut self, span: Span, is_done: impl Fn(&mut Self) -> bool) {
        let end = self.sim.now() + span;
        while self.sim.now() < end && !is_done(self) {
            self.sim.keep_active();
            self.step();
            (self.tombstones.iter_mut()).for_each(|it| it.step(&mut self.sim));
        }
    }

    fn is_compacting(&mut self, node: usize) -> bool {
        let place = Tombstones::place(&self.sim);
        let shard = self.sim.cluster.owner_of(node, place);
        shard.is_some_and(|it| it.compacted_stream() == Some(place.stream))
    }

    fn is_repairing(&mut self, node: usize) -> bool {
        let place = Tombstones::place(&self.sim);
        let shard = self.sim.cluster.owner_of(node, place);
        shard.is_some_and(|it| {
            it.parts()
                .replicas
                .partitions
                .has_repairable_damage(place.stream)
        })
    }
}
