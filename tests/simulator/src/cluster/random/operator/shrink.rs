//! A cluster that shrinks to two nodes, one of which then gets a new disk.

use super::super::super::roster::unregistration;
use super::super::faults::restart;
use super::super::run::Run;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};

const REPLACED: &str = "operator: disk replaced after shrinking to two nodes";
pub const EVENTS: &[&str] = &[REPLACED];

impl Run {
    /// Moves all replicas to the first two nodes and removes the others. Then replaces the disk of
    /// the node that is not the controller, as the manual allows.
    pub fn shrink_to_two_nodes(&mut self, random: &mut Random) -> Option<()> {
        let id = self.create_on("shrunk", &[&[0, 1]], &[])?[0];
        self.write(id, 2, 0)?;
        for topic in Vec::from_iter(self.sim.metadata.topics().cloned()) {
            let indexes = Vec::from_iter(0..topic.partition_count() as i32);
            let first = random.below(2) as usize;
            self.reassign_partitions(&topic.name, &indexes, &[first, 1 - first])?;
        }
        self.heal()?;
        for node in (2..self.sim.cluster.nodes).rev() {
            self.sim.cluster.may_exit.push(node);
            self.until("a node without replicas cannot be removed", |run| {
                let response = run.call(0, &unregistration(node), 0);
                let message = response.and_then(|it| it.error_message);
                if message.is_some_and(|it| it.contains("set aside")) {
                    // Only a node that is down can be removed with its copies.
                    run.sim.cluster.kill(node);
                }
                run.sim
                    .metadata
                    .roster()
                    .removed
                    .contains(&NodeId(node as u16))
            })?;
            self.sim.event("operator: node removed", node);
            self.sim.cluster.kill(node);
            self.sim.cluster.nodes -= 1;
            self.sim.scenario.shards.pop();
        }
        self.advance(Span::seconds(3));
        self.heal()?;

        let node = 1 - self.sim.cluster.controller_node();
        self.sim.event(REPLACED, node);
        self.sim.cluster.kill(node);
        self.sim.cluster.wipe(node);
        restart(&mut self.sim, node);
        self.until_registered(node)?;
        self.heal()?;
        self.read_back(id)
    }
}
