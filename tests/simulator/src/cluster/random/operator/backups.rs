//! Nodes that start on a backup of their data directory. The other nodes must keep what the backup
//! lacks.

use super::super::faults::restart;
use super::super::ledger::PartitionId;
use super::super::run::Run;
use super::super::scenario::pick;
use super::tools::DataDirectory;
use crate::broker::configs::BROKER;
use thalweg_base::Span;
use thalweg_base::random::Random;

pub const DIVERGED: &str = "a node follows a voter whose metadata has diverged from its own";

pub const STREAM_REUSED: &str = "backup: the only voter gives a stream to a second topic";
pub const ONE_SHARD: &str = "backup: only one of a leader's shards lacks records";
pub const EVENTS: &[&str] = &[STREAM_REUSED, ONE_SHARD];

impl Run {
    /// Starts a leader on a backup that is too recent for the controller to notice. The cluster
    /// must heal by itself, and set nothing aside.
    pub fn start_leader_on_backup(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (leader, replicas) = (brokers[0], &brokers[..3]);
        let configs = [("cleanup.policy", pick(random, &["delete", "compact"]))];
        let id = self.create_on("backup", &[replicas], &configs)?[0];
        self.heal()?;
        self.write(id, pick(random, &[0, 0, 2]), 0)?;
        let backup = self.sim.copy_directory(leader);
        self.write(id, 2, 0)?;

        self.sim.cluster.kill(leader);
        self.advance(Span::millis(pick(random, &[0, 700])));
        self.restore(leader, backup, id, random)?;
        restart(&mut self.sim, leader);
        self.until_registered(leader)?;
        self.heal()?;

        let stream = self.sim.place(id)?.stream;
        for node in replicas.iter().copied() {
            self.sim.check_kept(node, id, stream);
            assert_eq!(self.sim.offsets_set_aside(node, stream), [], "node {node}");
        }
        self.delete_topic_of(id)
    }

    /// Puts back a node's whole backup, or only the shard that has the partition.
    fn restore(
        &mut self,
        node: usize,
        mut backup: DataDirectory,
        id: PartitionId,
        random: &mut Random,
    ) -> Option<()> {
        self.sim.event("operator: start on a backup", node);
        if self.sim.cluster.shards(node).len() > 1 && random.one_in(2) {
            let place = self.sim.place(id)?;
            let shard = self.sim.shard_on(node, place);
            self.sim.event(ONE_SHARD, shard);
            backup = self.sim.copy_directory(node).with_shard_of(backup, shard);
        }
        self.sim.mount(node, backup);
        Some(())
    }

    /// Starts the only voter twice on the same backup, and creates another topic each time. A
    /// learner sees only the first. It cannot rejoin without losing that topic, so the run ends.
    pub fn start_only_voter_on_backup(&mut self, random: &mut Random) -> Option<()> {
        let [voter] = self.sim.cluster.voters(0)[..] else {
            return Some(());
        };
        let (voter, mut brokers) = (usize::from(voter), self.sim.shuffled_brokers(random));
        brokers.sort_by_key(|node| *node == voter);
        let (learner, broker) = (brokers[0], brokers[1]);
        let others = Vec::from_iter((0..self.sim.cluster.nodes).filter(|it| *it != learner));
        others.iter().for_each(|node| self.sim.cluster.kill(*node));
        let (backup, earlier) = (self.sim.copy_directory(voter), self.sim.metadata.clone());
        restart(&mut self.sim, voter);
        self.until_registered(voter)?;
        let id = self.create_on("forgotten", &[&[learner]], &[])?[0];
        self.write(id, 2, 0)?;
        let (stream, version) = (self.sim.place(id)?.stream, self.sim.metadata.version());

        self.sim.cluster.kill(learner);
        self.sim.cluster.kill(voter);
        self.sim.event("operator: start on a backup", voter);
        self.sim.mount(voter, backup);
        self.sim.metadata = earlier;
        others.iter().for_each(|node| restart(&mut self.sim, *node));
        self.until_registered(*others.last()?)?;
        let second = self.create_on("after-backup", &[&[broker, learner]], &[])?[0];
        let is_reused = self.sim.place(second)?.stream == stream;
        self.sim.tally.add(STREAM_REUSED, u64::from(is_reused));
        let last = version + 10;
        while self.sim.metadata.version() < last {
            let value = ((1 << 40) + self.sim.now().0).to_string();
            self.set_config(BROKER, "", "log.retention.bytes", &value)?;
        }

        restart(&mut self.sim, learner);
        // The learner may have stored changes that the simulator had not observed at the kill.
        let stored = self.sim.cluster.metadata(learner).map(|it| it.version());
        let version = version.max(stored.unwrap_or(0));
        self.advance(Span::seconds(3));
        let known = self.sim.cluster.metadata(learner);
        if known.is_some_and(|it| it.version() > version) {
            self.sim.violate(DIVERGED, format!("node {learner}"));
        }
        self.sim.check_kept(learner, id, stream);
        None
    }
}
