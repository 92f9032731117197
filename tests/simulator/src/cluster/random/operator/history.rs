//! Copies of partitions with long histories, and copies that are throttled.

use std::collections::BTreeSet;

use super::super::faults::restart;
use super::super::ledger::{PartitionId, label_of};
use super::super::run::Run;
use super::super::scenario::pick;
use crate::broker::configs::{BROKER, TOPIC};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::{MIN_ISR_KEY, ReplicaSet};
use thalweg_replication::{FOLLOWER_RATE, LEADER_RATE};
use thalweg_runtime::sim::LinkSpeed;

const COPY_RESTARTS: &str = "a copy starts again after an interruption";
pub const BLOCKED: &str = "a throttled move keeps another partition unwritable";

pub const LONG_ABSENCE: &str = "history: a follower returns after more than 32 epochs";
pub const INTERRUPTED: &str = "history: the copy of a long history is interrupted";
pub const OVERTAKEN: &str = "history: a replica set overtakes a throttled one on the same link";
pub const EVENTS: &[&str] = &[LONG_ABSENCE, INTERRUPTED, OVERTAKEN];

/// How long a node that has nothing to copy may need to rejoin an ISR.
const REJOIN_MAX: Span = Span::seconds(5);

impl Run {
    /// Lets a follower miss many leader epochs that have records. The leader's copy of an old
    /// record is then damaged, so that the follower has the only good one.
    pub fn outlive_many_epochs(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (follower, leader) = (brokers[0], brokers[1]);
        let id = self.create_on("history", &[&[leader, follower]], &[(MIN_ISR_KEY, "2")])?[0];
        self.write(id, 3, 0)?;
        let old = *self.sim.ledger.partitions[&id].records.values().next()?;
        // A relaxed topic would have the record in the write buffer too.
        self.advance(Span::millis(100));
        self.sim.cluster.kill(follower);
        self.until_fenced(follower)?;

        let epochs = self.write_epochs(id, pick(random, &[10, 40, 40, 100]))?;
        self.sim.tally.add(LONG_ABSENCE, u64::from(epochs > 32));
        if random.one_in(2) {
            let shard = self.sim.shard_on(leader, self.sim.place(id)?);
            let disk = self.sim.cluster.net.world(leader).disk(shard);
            assert!(
                disk.rot_bytes(&label_of(old)),
                "the leader lacks the record"
            );
            self.sim.suspects.insert(leader);
            self.sim.event(
                "fault: bit flipped in a record",
                format_args!("{old} on {leader}"),
            );
        }
        self.heal()?;
        self.read_back(id)?;

        if let Some(target) = brokers.get(2).copied() {
            self.reassign(&[id], &[leader, follower, target])?;
            self.interrupt_copy(id, (leader, target), epochs > 32)?;
        }
        // The damage may never be found, and later procedures rely on complete replicas.
        self.delete_topic_of(id)
    }

    /// Writes in `count` leader epochs, and returns the number of those that have records. A change
    /// of the minimum moves the partition to another replica set, in a new epoch.
    fn write_epochs(&mut self, id: PartitionId, count: usize) -> Option<usize> {
        let topic = self.sim.ledger.partitions[&id].topic.clone();
        let mut epochs = BTreeSet::new();
        for _ in 0..count {
            for minimum in [2, 1] {
                self.set_config(TOPIC, &topic, MIN_ISR_KEY, &minimum.to_string())?;
                self.until("a minimum does not come into force", |run| {
                    run.sim.set(id).is_some_and(|set| set.min_isr() == minimum)
                })?;
            }
            self.write(id, 1, 1_000)?;
            epochs.extend(self.sim.set(id).map(|set| set.epoch));
        }
        Some(epochs.len())
    }

    /// Resets the link of a slow copy whenever that has advanced. The copy must never shrink.
    fn interrupt_copy(
        &mut self,
        id: PartitionId,
        (from, to): (usize, usize),
        is_long: bool,
    ) -> Option<()> {
        let stream = self.sim.place(id)?.stream;
        let whole = self.sim.stored_offsets(from, stream).end;
        let speed = LinkSpeed {
            delay: Span::millis(20),
            ..LinkSpeed::default()
        };
        self.sim.cluster.net.set_link(from, to, speed);
        let (mut copied, mut next_reset, mut has_shrunk) = (0, 1, false);
        self.until("a copy does not end", |run| {
            let end = run.sim.stored_offsets(to, stream).end;
            has_shrunk = end < copied;
            if has_shrunk {
                run.sim.violate(
                    COPY_RESTARTS,
                    format!("from {end}, after {copied} of {whole}"),
                );
            } else if (next_reset..whole).contains(&end) {
                run.sim.tally.add(INTERRUPTED, u64::from(is_long));
                run.sim.cluster.net.reset(from, to);
                next_reset = end + whole / 3;
            }
            copied = end;
            has_shrunk || end >= whole
        })
    }

    /// Restarts the target of a throttled move. It is also needed for another partition, of which
    /// it lacks nothing.
    pub fn restart_target_of_throttled_move(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (target, leader) = (brokers[0], brokers[1]);
        let listed =
            ["leader", "follower"].map(|it| format!("{it}.replication.throttled.replicas"));
        let configs = [
            (&listed[0][..], "*"),
            (&listed[1][..], "*"),
            (MIN_ISR_KEY, "1"),
        ];
        let moved = self.create_on("throttled", &[&[leader]], &configs)?[0];
        // The throttle admits the first read, which has up to 512 KiB.
        self.write(moved, 16, 40_000)?;
        let rate = pick(random, &[LEADER_RATE, FOLLOWER_RATE]);
        self.set_config(BROKER, "", rate, "2000")?;
        self.reassign(&[moved], pick(random, &[&[leader, target][..], &[target]]))?;
        let needed = self.create_on("unthrottled", &[&[leader, target]], &[(MIN_ISR_KEY, "2")])?[0];
        self.try_write(needed, 0);

        self.sim.cluster.kill(target);
        self.until_fenced(target)?;
        restart(&mut self.sim, target);
        self.until_registered(target)?;

        let end = self.sim.now() + REJOIN_MAX;
        while self.try_write(needed, 0).is_none() {
            if self.sim.now() > end {
                let detail = format!("{:?}", self.sim.set(needed));
                self.sim.violate(BLOCKED, detail);
                break;
            }
            self.advance(Span::millis(50));
        }
        // Each link serves the replica sets of equal priority in the order of their ids.
        let (first, second) = (self.sim.set(moved)?, self.sim.set(needed)?);
        let link_of = |set: &ReplicaSet| [leader, target].map(|it| set.shard_on(NodeId(it as u16)));
        let was_ahead = first.id < second.id && link_of(&first) == link_of(&second);
        let stream = self.sim.place(moved)?.stream;
        let ends = [target, leader].map(|node| self.sim.stored_offsets(node, stream).end);
        (self.sim.tally).add(OVERTAKEN, u64::from(was_ahead && ends[0] < ends[1]));
        self.set_config(BROKER, "", rate, "1000000000")?;
        self.heal()?;
        self.read_back(moved)
    }
}
