//! Nodes that start on a backup of their data directory. What the backup lacks may be unavailable
//! afterwards, but the other nodes must keep it.

use super::super::faults::{repair_all, restart};
use super::super::ledger::PartitionId;
use super::super::run::Run;
use super::super::scenario::pick;
use super::super::sim::Sim;
use super::tools::DataDirectory;
use crate::broker::configs::{BROKER, TOPIC};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_cluster::MIN_ISR_KEY;

pub const DIVERGED: &str = "a node follows a voter whose metadata has diverged from its own";

pub const AFTER_CRASH: &str = "backup: a leader lacks records of a follower that has crashed";
pub const COMPACTED: &str = "backup: a leader lacks all records of a compacted follower";
pub const STREAM_REUSED: &str = "backup: the only voter gives a stream to a second topic";
pub const ONE_SHARD: &str = "backup: only one of a leader's shards lacks records";
pub const MOVED_AWAY: &str = "backup: the follower that has the records is moved away";
pub const RECONFIGURED: &str = "backup: the partition changes its set while the follower is down";
pub const EVENTS: &[&str] = &[
    AFTER_CRASH,
    COMPACTED,
    STREAM_REUSED,
    ONE_SHARD,
    MOVED_AWAY,
    RECONFIGURED,
];

/// Longer than an election waits for the eligible replicas that are down.
const ELECTION_WAIT: Span = Span::seconds(7);

impl Run {
    /// Starts a leader on a backup while its follower is down. The controller may not notice that.
    pub fn start_leader_on_backup(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (follower, leader) = (brokers[0], brokers[1]);
        if !self.sim.can_spare(leader) {
            return Some(());
        }
        let policy = pick(random, &["delete", "compact"]);
        let configs = [(MIN_ISR_KEY, "1"), ("cleanup.policy", policy)];
        let id = self.create_on("backup", &[&[leader, follower]], &configs)?[0];
        self.heal()?;
        let (stream, before) = (self.sim.place(id)?.stream, pick(random, &[0, 0, 2]));
        self.write(id, before, 0)?;
        let backup = self.sim.copy_directory(leader);
        self.write(id, 2, 0)?;

        let has_crashed = !random.one_in(4);
        match has_crashed {
            true if random.one_in(3) => self.sim.cluster.kill(follower),
            true => self.sim.cut_power(follower),
            false => self.sim.cluster.stop(follower),
        }
        if !has_crashed || !random.one_in(4) {
            self.until_fenced(follower)?;
        }
        self.sim.cluster.kill(follower);
        self.sim.cluster.kill(leader);
        self.advance(Span::millis(pick(random, &[0, 700])));
        self.restore(leader, backup, id, random)?;
        repair_all(&mut self.sim);
        restart(&mut self.sim, leader);
        // A voter that notices its rollback does not vote, so there may be no controller yet.
        let is_back = |sim: &mut Sim| sim.serves(leader) && sim.is_live(leader);
        if self.wait_for(ELECTION_WAIT, |sim| {
            is_back(sim) && sim.leader(id) == Some(leader)
        }) {
            let is_refilled = policy == "compact" && before == 0;
            self.sim.tally.add(COMPACTED, u64::from(is_refilled));
            (self.sim.tally).add(AFTER_CRASH, u64::from(has_crashed && !is_refilled));
            self.change_without_follower(id, leader, random)?;
        }

        restart(&mut self.sim, follower);
        self.until_registered(follower)?;
        self.until("a node does not start", |run| is_back(&mut run.sim))?;
        self.advance(Span::seconds(1));
        self.elect_unclean(|_| true)?;
        self.heal()?;
        self.sim.check_kept(follower, id, stream);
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

    /// May move the partition to other replica sets, which must remember that its leader lacks
    /// records.
    fn change_without_follower(
        &mut self,
        id: PartitionId,
        leader: usize,
        random: &mut Random,
    ) -> Option<()> {
        if random.one_in(3) {
            let (topic, set) = (
                self.sim.ledger.partitions[&id].topic.clone(),
                self.sim.place(id)?.set,
            );
            self.set_config(TOPIC, &topic, "flush.messages", "1000")?;
            let has_moved = |sim: &mut Sim| sim.place(id).is_some_and(|it| it.set != set);
            let has_moved = self.wait_for(Span::millis(500), has_moved);
            self.sim.tally.add(RECONFIGURED, u64::from(has_moved));
        }
        if random.one_in(2) {
            self.reassign(&[id], &[leader])?;
            let has_moved = |sim: &mut Sim| sim.only_on(leader).contains(&id);
            let has_moved = self.wait_for(Span::seconds(2), has_moved);
            self.sim.tally.add(MOVED_AWAY, u64::from(has_moved));
        }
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
        self.advance(Span::seconds(3));
        let known = self.sim.cluster.metadata(learner);
        if known.is_some_and(|it| it.version() > version) {
            self.sim.violate(DIVERGED, format!("node {learner}"));
        }
        self.sim.check_kept(learner, id, stream);
        None
    }
}
