//! Unclean elections and `cluster recover`. They may lose only what no running replica has.

use super::super::faults::{repair_all, restart};
use super::super::features::Feature;
use super::super::ledger::PartitionId;
use super::super::run::Run;
use super::super::scenario::pick;
use thalweg_base::Span;
use thalweg_base::limits::TICK_WAIT;
use thalweg_base::random::Random;
use thalweg_cluster::{MIN_ISR_KEY, Recovery};
use thalweg_runtime::sim::LinkSpeed;

const SHORTER_LOG_ELECTED: &str = "an election prefers a shorter log to that of a running replica";

pub const SCATTERED: &str = "operator: the longest logs of one replica set are on different nodes";
pub const RECOVERED: &str = "operator: cluster recovered from one node";
pub const EVENTS: &[&str] = &[SCATTERED, RECOVERED];

impl Run {
    /// Kills a leader whose old follower is behind, and whose new one has only a part of its logs.
    /// Each partition must then get the longer of their two logs.
    pub fn elect_scattered_partitions(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (leader, old, new) = (brokers[0], brokers[1], brokers[2]);
        let replicas = [leader, old];
        let lists = vec![&replicas[..]; pick(random, &[4, 8])];
        let ids = self.create_on("scattered", &lists, &[(MIN_ISR_KEY, "1")])?;
        for id in &ids {
            self.write(*id, pick(random, &[1, 1, 12]), 10_000)?;
        }
        self.heal()?;

        let slow = LinkSpeed {
            bytes_per_second: Some(100_000),
            ..LinkSpeed::default()
        };
        self.sim.cluster.net.set_link(leader, new, slow);
        let moved = Vec::from_iter(ids.iter().copied().step_by(pick(random, &[1, 2])));
        self.reassign(&moved, &[leader, old, new])?;
        self.sim.cluster.net.cut(leader, old);
        for id in &ids {
            if random.one_in(2) {
                self.write(*id, 1, 0)?;
            }
        }
        self.advance(Span::millis(random.below(500)));
        self.sim.event("fault: kill", leader);
        self.sim.cluster.kill(leader);
        // What the leader has sent must not arrive later.
        [old, new]
            .into_iter()
            .for_each(|it| self.sim.cluster.net.reset(leader, it));
        repair_all(&mut self.sim);
        self.until("the survivors do not take over", |run| {
            !run.sim.is_live(leader) && run.sim.is_live(old) && run.sim.is_live(new)
        })?;
        self.advance(Span::seconds(1));

        self.elect_longest_logs(&ids, [old, new])?;
        self.heal()?;
        ids.iter().try_for_each(|id| self.read_back(*id))
    }

    fn elect_longest_logs(&mut self, ids: &[PartitionId], nodes: [usize; 2]) -> Option<()> {
        let mut offline = Vec::new();
        for id in ids
            .iter()
            .copied()
            .filter(|id| self.sim.leader(*id).is_none())
            .collect::<Vec<_>>()
        {
            let place = self.sim.place(id)?;
            let ends = nodes.map(|node| self.sim.stored_offsets(node, place.stream).end);
            self.sim.announce_loss(id, ends[0].max(ends[1]));
            offline.push((id, place, ends));
        }
        let is_scattered = offline.iter().any(|(_, place, [old, new])| {
            old > new
                && (offline.iter())
                    .any(|(_, other, [old, new])| other.set == place.set && old < new)
        });
        self.sim.tally.add(SCATTERED, u64::from(is_scattered));
        let topic = self.sim.ledger.partitions[&ids[0]].topic.clone();

        self.elect_unclean(|it| it == topic)?;

        for (id, _, ends) in offline {
            let elected = nodes.iter().position(|it| Some(*it) == self.sim.leader(id));
            if elected.is_some_and(|it| ends[it] < ends[1 - it]) {
                let (name, leader) = (self.sim.ledger.name(id), self.sim.leader(id));
                let detail = format!("{name}: {leader:?} of {nodes:?}, which end at {ends:?}");
                self.sim.violate(SHORTER_LOG_ELECTED, detail);
            }
        }
        Some(())
    }

    /// Empties the disks of all nodes but one, and recovers the cluster from that one.
    pub fn recover_from_one_node(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.shuffled_brokers(random);
        let (survivor, other, third) = (brokers[0], brokers[1], brokers[2]);
        let lists: [&[usize]; 3] = [&[survivor, other], &[other, third], &[third, survivor]];
        let ids = self.create_on("recovered", &lists, &[])?;
        ids.iter().try_for_each(|id| self.write(*id, 2, 0))?;
        self.heal()?;
        let mut lost_change = None;
        if self.sim.scenario.has(Feature::CleanupConfigs) && self.sim.can_spare(survivor) {
            lost_change = Some(self.hide_longer_retention(&brokers)?);
        }
        let survivor_id = thalweg_base::NodeId(survivor as u16);
        for id in Vec::from_iter(self.sim.ledger.partitions.keys().copied()) {
            if !(self.sim.place(id)).is_some_and(|it| self.sim.metadata.holds(survivor_id, it)) {
                self.sim.announce_loss(id, 0);
            }
        }

        let order = Recovery {
            from: self.sim.metadata.cluster_id().to_owned(),
            to: "recovered".to_owned(),
            ..Recovery::default()
        };
        self.sim.event(RECOVERED, survivor);
        (0..self.sim.cluster.nodes).for_each(|node| self.sim.cluster.kill(node));
        brokers[1..]
            .iter()
            .for_each(|node| self.sim.cluster.wipe(*node));
        self.sim.cluster.recovery = Some((survivor, order));
        for node in brokers {
            restart(&mut self.sim, node);
            self.until_registered(node)?;
        }
        self.elect_unclean(|_| true)?;
        self.heal()?;
        if let Some(change) = lost_change {
            // The first tick begins the grace period of the records.
            self.advance(Span(2 * TICK_WAIT.0));
            self.check_kept_records(&change)?;
        }
        ids.iter().try_for_each(|id| self.read_back(*id))
    }
}
