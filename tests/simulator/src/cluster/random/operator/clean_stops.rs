//! Clean shutdowns lose no record of a relaxed topic, so they must leave no set-aside copy.

use super::super::faults::{repair_all, restart};
use super::super::healing::SET_ASIDE;
use super::super::run::Run;
use super::super::scenario::pick;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::MIN_ISR_KEY;

const TAIL: &str = "clean stops: a replica returns with a tail that was not committed";
const MOVED: &str = "clean stops: a replica returns after it has moved away";
pub const EVENTS: &[&str] = &[TAIL, MOVED];

impl Run {
    /// Stops a leader, and restarts its successor. The former then has records to remove.
    pub fn shut_down_relaxed_replicas(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (former, successor) = (brokers[0], brokers[1]);
        let configs = [
            (MIN_ISR_KEY, "1"),
            ("flush.messages", "1000000"),
            ("cleanup.policy", pick(random, &["delete", "compact"])),
        ];
        let id = self.create_on("clean-stops", &[&[former, successor]], &configs)?[0];
        self.heal()?;
        self.write(id, 2, 0)?;
        let stream = self.sim.place(id)?.stream;

        self.sim.cluster.isolate(former);
        self.try_write(id, 0);
        let [longer, shorter] = [former, successor].map(|it| self.sim.stored_offsets(it, stream));
        self.shut_down(former)?;
        repair_all(&mut self.sim);
        self.until_fenced(former)?;
        for _ in 0..=random.below(2) {
            self.shut_down(successor)?;
            self.advance(Span::millis(pick(random, &[0, 700])));
            restart(&mut self.sim, successor);
            self.until_registered(successor)?;
            self.write(id, 1, 0)?;
        }
        if random.one_in(2) {
            self.reassign(&[id], &brokers[1..pick(random, &[2, 3])])?;
            self.until("a move does not end", |run| {
                let set = run.sim.set(id);
                set.is_some_and(|it| !it.nodes.contains(&NodeId(former as u16)))
            })?;
            self.sim.tally.hit(MOVED);
        } else {
            self.sim.tally.add(TAIL, (longer.end > shorter.end).into());
        }
        self.heal()?;
        self.until("a former replica keeps its records", |run| {
            !run.sim.cluster.has_former_replica()
        })?;

        let topic = self.sim.metadata.topic_by_id(id.topic)?.clone();
        if let Some(node) = self.sim.node_with_copy(&topic) {
            self.sim
                .violate(SET_ASIDE, format!("{} on node {node}", topic.name));
        }
        self.read_back(id)?;
        self.delete_topic_of(id)
    }

    fn shut_down(&mut self, node: usize) -> Option<()> {
        self.sim.event("operator: shutdown", node);
        self.sim.cluster.stop(node);
        self.until("a node does not stop", |run| !run.sim.cluster.is_up(node))
    }
}
