//! Nodes that start on an empty data directory, with another number of shards: by mistake before
//! their disk is mounted, or on a new machine.

use super::super::faults::restart;
use super::super::features::Feature;
use super::super::ledger::PartitionId;
use super::super::run::Run;
use super::super::scenario::pick;
use super::TOPIC_PREFIX;
use thalweg_base::Span;
use thalweg_base::random::Random;

const BORN_OFFLINE: &str = "a new topic on a running node has no leader";
const SHOWN_AS_LED: &str = "a lost partition is shown with a leader";
const STAYS_OFFLINE: &str = "a partition stays offline although its disk has returned";

pub const DISK_RETURNS: &str =
    "operator: the real disk returns with a last copy on a missing shard";
pub const SMALLER_MACHINE: &str =
    "operator: a smaller machine replaces the only replica of a partition";
pub const FOUNDER_REPLACED: &str = "operator: the founder of a grown cluster is replaced";
pub const EVENTS: &[&str] = &[DISK_RETURNS, SMALLER_MACHINE, FOUNDER_REPLACED];

impl Run {
    /// Creates a topic of which only this node has replicas, on all of its shards, and fills it.
    fn create_unreplicated(&mut self, suffix: &str, node: usize) -> Option<Vec<PartitionId>> {
        let count = 2 * self.sim.cluster.shards(node).len();
        let ids = self.create_on(suffix, &vec![&[node][..]; count], &[])?;
        ids.iter().try_for_each(|id| self.write(*id, 2, 0))?;
        Some(ids)
    }

    /// Starts a node that is down with empty disks. Returns true if it now has fewer shards.
    pub fn start_empty(&mut self, node: usize, random: &mut Random) -> Option<bool> {
        let before = self.sim.cluster.shards(node).len() as u16;
        let shards = pick(random, &[1, 1, before.div_ceil(2), before, before + 1]);
        let detail = format_args!("node {node}, {shards} shards in place of {before}");
        self.sim
            .event("operator: start on an empty directory", detail);
        self.sim.cluster.wipe(node);
        self.sim.cluster.net.world(node).set_shards(shards);
        restart(&mut self.sim, node);
        self.until_registered(node)?;
        self.advance(Span::millis(pick(random, &[300, 3_000])));
        Some(shards < before)
    }

    /// Starts a node once before its disk is mounted, and then on that disk. Its partitions must
    /// return by themselves, with all records.
    pub fn start_on_empty_directory(&mut self, random: &mut Random) -> Option<()> {
        let node = self.sim.brokers_with_victim(random)?[0];
        let ids = self.create_unreplicated("unmounted", node)?;
        let places = ids.iter().filter_map(|id| self.sim.place(*id));
        let last_shard = places.map(|it| self.sim.shard_on(node, it).0).max()?;
        self.sim.cluster.kill(node);
        let real = self.sim.copy_directory(node);

        self.start_empty(node, random)?;

        self.sim.cluster.kill(node);
        let cores = self.sim.cluster.shards(node).len() as u16;
        self.sim.mount(node, real);
        if usize::from(cores) > self.sim.cluster.shards(node).len() {
            // A data directory gets a shard for each further core.
            self.sim.cluster.enlarge(node, cores);
        }
        self.sim.event("operator: start on the real disk", node);
        self.sim
            .tally
            .add(DISK_RETURNS, u64::from(last_shard >= cores));
        restart(&mut self.sim, node);
        self.until_registered(node)?;
        self.until(STAYS_OFFLINE, |run| {
            let mut only_here = run.sim.only_on(node).into_iter();
            only_here.all(|id| run.sim.leader(id).is_some())
        })?;
        self.heal()?;
        ids.iter().try_for_each(|id| self.read_back(*id))
    }

    /// Replaces a machine. The partitions that only it had must stay offline until the operator
    /// accepts their loss, also if the machine gets more shards. New topics must get leaders.
    pub fn replace_machine(&mut self, random: &mut Random) -> Option<()> {
        let is_founder = self.sim.scenario.has(Feature::Growth) && self.sim.can_spare(0);
        let node = if is_founder {
            0
        } else {
            self.sim.brokers_with_victim(random)?[0]
        };
        self.create_unreplicated("replaced", node)?;
        let mut lost = self.sim.only_on(node);
        lost.retain(|id| !self.sim.ledger.partitions[id].records.is_empty());
        let shards = self.sim.cluster.shards(node).len() as u16;
        self.sim.cluster.kill(node);

        let is_smaller = self.start_empty(node, random)?;
        self.sim.tally.add(SMALLER_MACHINE, u64::from(is_smaller));
        self.sim.tally.add(FOUNDER_REPLACED, u64::from(is_founder));
        self.check_offline(&lost);
        let new = self.create_on("after-replacement", &[&[node], &[node]], &[])?;
        if let Some(id) = new.iter().find(|id| self.sim.leader(**id).is_none()) {
            self.sim.violate(BORN_OFFLINE, self.sim.ledger.name(*id));
        }
        if is_smaller && random.one_in(2) {
            self.sim.cluster.kill(node);
            self.sim.cluster.enlarge(node, shards);
            restart(&mut self.sim, node);
            self.until_registered(node)?;
            self.advance(Span::millis(500));
            self.check_offline(&lost);
        }

        lost.iter().for_each(|id| self.sim.announce_loss(*id, 0));
        self.elect_unclean(|_| true)?;
        self.heal()?;
        let is_operators = |id: &PartitionId| {
            self.sim.ledger.partitions[id]
                .topic
                .starts_with(TOPIC_PREFIX)
        };
        lost.retain(is_operators);
        lost.iter().try_for_each(|id| self.write(*id, 1, 0))
    }

    /// Checks that partitions whose records are lost have no leader, which would reuse offsets.
    fn check_offline(&mut self, lost: &[PartitionId]) {
        if let Some(id) = lost.iter().find(|id| self.sim.leader(**id).is_some()) {
            self.sim.violate(SHOWN_AS_LED, self.sim.ledger.name(*id));
            self.try_write(*id, 0);
        }
    }
}
