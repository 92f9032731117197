//! Runs in which nodes restart with more shards, and spread their replicas beside all other faults.

use super::faults::Fault;
use super::ledger::PartitionId;
use super::run::Run;
use super::scenario::pick;
use super::sim::Sim;
use thalweg_cluster::{Metadata, NodeShard};

/// A node with this many shards gets no more, because the time of a run grows with them.
const SHARDS_MAX: u16 = 4;

pub const SWITCHED_UNFLUSHED: &str = "a replica switches to a shard that lacks a record";

const ENLARGED: &str = "shards: node enlarged";
const SWITCHED: &str = "shards: replica switched";
const DISTURBED: &str = "shards: fault during a move";
const EVEN: &str = "check: the shards get even";
pub const EVENTS: &[&str] = &[ENLARGED, SWITCHED, DISTURBED, EVEN];

/// Sometimes adds shards to a node that is about to start.
pub fn maybe_enlarge(sim: &mut Sim, node: usize) {
    let shards = sim.scenario.shards[node];
    if sim.scenario.enlargements == 0 || shards >= SHARDS_MAX || sim.random.one_in(3) {
        return;
    }
    let shards = shards + 1 + sim.random.below(2) as u16;
    sim.event(ENLARGED, format_args!("node {node}, {shards} shards"));
    super::restored_metadata::back_up(sim);
    sim.cluster.enlarge(node, shards);
    sim.scenario.shards[node] = shards;
    sim.scenario.enlargements -= 1;
}

/// Restarts nodes for their enlargement, and adds faults while a move runs, as it is short.
pub fn inject(sim: &mut Sim) {
    let nodes = sim.cluster.nodes as u64;
    let is_restart = sim.scenario.enlargements > 0 && sim.random.one_in(200);
    let is_disturbed = !is_restart && sim.cluster.has_shard_move() && sim.random.one_in(20);
    if is_restart || is_disturbed {
        let [node, other] = [(); 2].map(|()| sim.random.below(nodes) as usize);
        let fault = if is_restart {
            Fault::Kill
        } else {
            pick(&mut sim.random, Fault::WEIGHTED)
        };
        sim.tally.add(DISTURBED, u64::from(is_disturbed));
        super::faults::inject(sim, fault, node, other);
    }
}

impl Sim {
    /// Checks that a replica which has changed its shard has the newest records flushed there.
    pub fn check_shard_switches(&mut self, earlier: &Metadata) {
        if self.cluster.moving_machines().is_empty() {
            return;
        }
        for id in self.ledger.live() {
            let topic = earlier.topic_by_id(id.topic);
            let before = topic.and_then(|it| it.partition(id.index as u32));
            let Some((before, after)) = before.zip(self.place(id)) else {
                continue;
            };
            let set = self.set(id);
            let founder = self.metadata.founder().filter(|_| set.is_none());
            for node in set.iter().flat_map(|it| it.in_sync.clone()).chain(founder) {
                let shard = self.metadata.shard_on(node, after);
                if earlier.holds(node, before) && earlier.shard_on(node, before) != shard {
                    let name = self.ledger.name(id);
                    self.event(SWITCHED, format_args!("{name} on {node:?} to {shard}"));
                    self.check_copy(id, NodeShard { node, shard });
                }
            }
        }
    }

    fn check_copy(&mut self, id: PartitionId, replica: NodeShard) {
        // The new shard may have acknowledged records of a relaxed topic already. A damaged
        // replica must not move, so no repair excuses a record.
        if !self.were_relaxed.contains(&id.topic)
            && let Some(detail) = self.newest_unflushed(id, replica, false)
        {
            self.violate(SWITCHED_UNFLUSHED, detail);
        }
    }
}

impl Run {
    /// Checks that the enlarged nodes finish while clients write. A damaged replica may never move.
    pub fn check_shards_get_even(&mut self) -> Option<()> {
        let sim = &mut self.sim;
        // In a cluster, `auto.balance.enable` also governs these moves.
        let may_move = sim.cluster.nodes == 1 || self.balance.is_some();
        let has_moves = !sim.cluster.moving_machines().is_empty();
        if !may_move || !has_moves || !sim.scenario.has_healthy_disks() {
            return Some(());
        }
        sim.tally.hit(EVEN);
        if sim.cluster.deployment.has_widths {
            self.check_widths()?;
        }
        self.until("the shards stay uneven", |run| {
            run.sim.cluster.has_even_shards()
        })
    }
}
