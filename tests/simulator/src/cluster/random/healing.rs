//! Checks that the cluster frees its space without an operator once the faults have ended.
//! `Run::heal` checks that every replica returns to the ISR.

use std::sync::Arc;

use super::features::Feature;
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::UNCLEAN_TOPIC;
use super::sim::Sim;
use crate::broker::configs::TOPIC;
use thalweg_cluster::Topic;

pub const SET_ASIDE: &str = "records are set aside although no disk has lost any";
const NOT_EXPIRED: &str = "expired records stay on a replica, or in a copy";

const NO_COPY: &str = "check: nothing is set aside";
const EXPIRED: &str = "check: expired records are gone";
const COPY_EXPIRED: &str = "check: an expired copy is gone";
pub const EVENTS: &[&str] = &[NO_COPY, EXPIRED, COPY_EXPIRED];

impl Run {
    /// Checks that stops, crashes, network faults and procedures have left no copy. Relaxed topics
    /// and unclean elections can lose records.
    /// `operator::clean_stops` checks relaxed topics without crashes.
    pub fn check_nothing_is_set_aside(&mut self) {
        let sim = &mut self.sim;
        if sim.scenario.disk_loss != DiskLoss::None {
            return;
        }
        sim.tally.hit(NO_COPY);
        for topic in Vec::from_iter(sim.metadata.topics().cloned()) {
            let may_lose = &*topic.name == UNCLEAN_TOPIC || sim.were_relaxed.contains(&topic.id);
            if let Some(node) = sim.node_with_copy(&topic).filter(|_| !may_lose) {
                sim.violate(SET_ASIDE, format!("{} on node {node}", topic.name));
            }
        }
    }

    /// Shortens the retention of the workload's topics until no node has any of their records. No
    /// client may be writing.
    pub fn check_expiry(&mut self) -> Option<()> {
        let sim = &mut self.sim;
        let live = sim.ledger.live();
        let mut topics = Vec::from_iter(sim.metadata.topics().cloned());
        topics.retain(|it| &*it.name == UNCLEAN_TOPIC || live.iter().any(|id| id.topic == it.id));
        topics.retain(|it| it.config.cleanup.delete);
        self.check_expiry_of(&topics)
    }

    /// Like `check_expiry`, for these topics. Both do nothing without `Feature::Expiry`.
    pub fn check_expiry_of(&mut self, topics: &[Arc<Topic>]) -> Option<()> {
        let sim = &mut self.sim;
        if !sim.scenario.has(Feature::Expiry) {
            return Some(());
        }
        for (id, partition) in &mut sim.ledger.partitions {
            if topics.iter().any(|it| it.id == id.topic) {
                partition.deletion_requested = i64::MAX;
            }
        }
        let has_copy = |sim: &mut Sim| topics.iter().any(|it| sim.node_with_copy(it).is_some());
        let had_copy = has_copy(sim);

        for topic in topics {
            self.set_config(TOPIC, &topic.name, "retention.ms", "1")?;
        }
        self.until(NOT_EXPIRED, |run| {
            !has_copy(&mut run.sim) && !topics.iter().any(|it| run.sim.has_records(it))
        })?;

        self.sim.tally.hit(EXPIRED);
        self.sim.tally.add(COPY_EXPIRED, had_copy.into());
        for topic in topics {
            self.set_config(TOPIC, &topic.name, "retention.ms", "-1")?;
        }
        self.heal()
    }
}

impl Sim {
    pub fn node_with_copy(&mut self, topic: &Topic) -> Option<usize> {
        (0..self.cluster.nodes).find(|node| {
            let mut partitions = topic.partitions();
            partitions.any(|it| !self.offsets_set_aside(*node, it.stream).is_empty())
        })
    }

    fn has_records(&mut self, topic: &Topic) -> bool {
        (0..self.cluster.nodes).any(|node| {
            let mut partitions = topic.partitions();
            partitions.any(|it| !self.stored_offsets(node, it.stream).is_empty())
        })
    }
}
