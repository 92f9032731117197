//! Runs in which the controller replaces a node after a short delay, during all other faults.
//! Afterwards one node stays down or loses a second disk, and returns at some step of its
//! replacement.

use super::faults::restart;
use super::features::Feature;
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::pick;
use super::sim::Sim;
use crate::cluster::balance::request_of;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Metadata;
use thalweg_cluster::balance::{BalanceRequest, DEAD_NODE_KEY};
use thalweg_runtime::sim::DiskFaults;

pub const DURING_OUTAGE: &str = "a node is replaced while another is down";
pub const STAYS_DEAD: &str = "a node that has returned stays dead";
pub const NOT_REPLACED: &str = "a dead node is not replaced";
pub const KEEPS_VOTE: &str = "a replaced node keeps its vote";

pub const DISK_FAILS: &str = "dead node: runs on with a failed disk";
pub const PARTLY_REPLACED: &str = "dead node: keeps only the replicas that cannot move";

const CORDONED: &str = "dead node: cordoned by the controller";
const REPLACED: &str = "dead node: has no replicas left";
const RETURNS_EARLY: &str = "dead node: returns during the delay";
const RETURNS_DURING_MOVES: &str = "dead node: returns during the moves";
const RETURNS_REPLACED: &str = "dead node: returns after the moves";
const RETURNS_EMPTY: &str = "dead node: returns with an empty disk";
const NEW_CONTROLLER: &str = "dead node: the controller restarts";
const OPERATOR_CORDONS: &str = "dead node: the operator cordons it too";
pub const EVENTS: &[&str] = &[
    CORDONED,
    REPLACED,
    RETURNS_EARLY,
    RETURNS_DURING_MOVES,
    RETURNS_REPLACED,
    RETURNS_EMPTY,
    NEW_CONTROLLER,
    OPERATOR_CORDONS,
];

/// The step of its replacement that a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Fenced,
    Cordoned,
    Moving,
    Replaced,
}

impl Step {
    fn is_reached(self, known: &Metadata, node: NodeId) -> bool {
        let is_dead = known.roster().dead.contains(&node);
        match self {
            _ if !can_be_replaced(known, node) => true,
            Self::Fenced => true,
            Self::Cordoned => is_dead,
            Self::Moving => is_dead && (is_moving_from(known, node) || !holds(known, node)),
            Self::Replaced => is_dead && !holds(known, node),
        }
    }
}

fn holds(known: &Metadata, node: NodeId) -> bool {
    let mut places = known.topics().flat_map(|topic| topic.partitions());
    places.any(|place| known.holds(node, place))
}

fn is_moving_from(known: &Metadata, node: NodeId) -> bool {
    (known.sets_with_partitions()).any(|set| set.removing().contains(&node))
}

/// Returns true if a node that is down has a replica that can be copied, and a broker to move to.
fn has_movable_replica(known: &Metadata, node: NodeId) -> bool {
    let mut sets = (known.sets_with_partitions()).filter(|set| set.nodes.contains(&node));
    sets.any(|set| {
        let is_source = |it| !known.is_storage_offline(it, set.shard_on(it));
        let target = set.target();
        set.leader.is_some_and(is_source)
            && (!target.contains(&node) || target.len() < known.brokers().count())
    })
}

/// Returns true if the controller must list a node that is down as dead, or has done so.
fn can_be_replaced(known: &Metadata, node: NodeId) -> bool {
    known.roster().cordoned.is_empty() && (has_movable_replica(known, node) || !holds(known, node))
}

impl Sim {
    /// Sets the delay of the nodes, none of which may have started.
    pub fn configure_dead_nodes(&mut self) {
        if let Some(mut random) = self.scenario.stream_of(Feature::DeadNodes) {
            let delay = pick(&mut random, &["100", "300", "1000"]);
            (self.cluster.broker_configs).push((DEAD_NODE_KEY, delay.to_owned()));
        }
    }

    /// Checks the controller's cordons that the metadata has got since `earlier`.
    pub fn check_dead_nodes(&mut self, earlier: &Metadata) {
        if self.metadata.roster().dead.is_empty() {
            return;
        }
        let known = self.metadata.clone();
        for node in known.roster().dead.iter().copied() {
            if holds(earlier, node) && !holds(&known, node) {
                self.event(REPLACED, node.0);
            }
            if earlier.roster().dead.contains(&node) {
                continue;
            }
            self.event(CORDONED, node.0);
            // A step can span many changes, so only a node that was down throughout counts.
            let was_down = |other: &NodeId| {
                let since = earlier.fenced_since(*other);
                let is_emptied = match known.roster().dead.contains(other) {
                    true => !has_movable_replica(&known, *other),
                    false => !holds(&known, *other),
                };
                since.is_some() && since == known.fenced_since(*other) && !is_emptied
            };
            let mut others = known.brokers().filter(|other| *other != node);
            if let Some(other) = others.find(|it| was_down(it) && holds(earlier, *it)) {
                self.violate(DURING_OUTAGE, format!("{node:?}, beside {other:?}"));
            }
        }
    }
}

impl Run {
    /// Keeps a node of a healthy cluster down until some step of its replacement, under load.
    pub fn outlive_dead_node(&mut self) -> Option<()> {
        let Some(mut random) = self.sim.scenario.stream_of(Feature::DeadNodes) else {
            return Some(());
        };
        let random = &mut random.fork(1);
        self.until("a cordon does not end", |run| {
            run.balance.iter_mut().all(|it| it.uncordon(&run.sim))
        })?;
        self.heal()?;
        let Some(victim) = self.sim.brokers_with_victim(random).map(|it| it[0]) else {
            return Some(());
        };
        let node = NodeId(victim as u16);
        let step = pick(
            random,
            &[Step::Fenced, Step::Cordoned, Step::Moving, Step::Replaced],
        );
        self.sim.event(
            "dead node: dies",
            format_args!("node {victim}, until {step:?}"),
        );
        if self.fail_second_disk(victim, &mut random.fork(0)) {
            self.until(NOT_REPLACED, |run| step.is_reached(&run.sim.metadata, node))?;
        }
        self.sim.cluster.kill(victim);
        self.sim.cluster.clear_disk_faults(victim);
        self.until_fenced(victim)?;
        self.until_step(node, step)?;
        self.check_vote_ends(node)?;

        let is_cordoned = self.interfere(node, random)?;
        let known = &self.sim.metadata;
        let event = match known.roster().dead.contains(&node) {
            true if holds(known, node) => RETURNS_DURING_MOVES,
            true => RETURNS_REPLACED,
            false => RETURNS_EARLY,
        };
        self.sim.event(event, victim);
        restart(&mut self.sim, victim);
        self.until_registered(victim)?;
        self.until(STAYS_DEAD, |run| run.sim.metadata.roster().dead.is_empty())?;
        self.heal()?;
        if is_cordoned && self.sim.metadata.takes_replicas(node) {
            (self.sim).violate("a return ends the operator's cordon", format!("{node:?}"));
        }
        Some(())
    }

    /// Makes another disk than the first fail, in some runs. Returns true if the node reports it.
    fn fail_second_disk(&mut self, victim: usize, random: &mut Random) -> bool {
        let (scenario, node) = (&self.sim.scenario, NodeId(victim as u16));
        // A failed write loses the unflushed records of a relaxed topic.
        let may_fail = scenario.has(Feature::DiskFaults)
            && scenario.disk_loss == DiskLoss::None
            && !scenario.has(Feature::RelaxedTopics);
        let shards = self.sim.metadata.shard_count(node) as u64;
        if !may_fail || shards < 2 || random.one_in(3) {
            return false;
        }
        let shard = 1 + random.below(shards - 1) as u16;
        let faults = DiskFaults {
            write_error: 1,
            ..DiskFaults::NONE
        };
        self.sim.cluster.set_faults(victim, shard, faults);
        // The workload may not write to that shard.
        let has_failed = self.wait_for(Span::seconds(1), |sim| {
            sim.metadata.is_storage_offline(node, ShardId(shard))
        });
        if has_failed {
            let detail = format_args!("node {victim}, shard {shard}");
            self.sim.event(DISK_FAILS, detail);
        }
        has_failed
    }

    fn until_step(&mut self, node: NodeId, step: Step) -> Option<()> {
        if self.sim.scenario.has_healthy_disks() {
            self.until(NOT_REPLACED, |run| step.is_reached(&run.sim.metadata, node))?;
        } else {
            // A move waits if the dead node may have the only intact copy of a record.
            self.wait_for(Span::seconds(5), |sim| step.is_reached(&sim.metadata, node));
        }
        let known = &self.sim.metadata;
        if known.roster().dead.contains(&node) && !has_movable_replica(known, node) {
            let is_partly = holds(known, node);
            self.sim.tally.add(PARTLY_REPLACED, is_partly.into());
        }
        Some(())
    }

    /// Checks that a dead node loses its vote, if three other nodes have one.
    fn check_vote_ends(&mut self, node: NodeId) -> Option<()> {
        let other = (0..self.sim.cluster.nodes).find(|it| self.sim.is_live(*it))?;
        self.until(KEEPS_VOTE, |run| {
            let voters = run.sim.cluster.voters(other);
            let is_dead = run.sim.metadata.roster().dead.contains(&node);
            !is_dead || voters.len() <= 3 || !voters.contains(&node.0)
        })
    }

    /// Draws what else happens while the node is down. Returns true if the operator cordons it.
    fn interfere(&mut self, node: NodeId, random: &mut Random) -> Option<bool> {
        let victim = usize::from(node.0);
        let is_cordoned = random.one_in(4);
        if is_cordoned {
            self.until("the operator cannot cordon a node", |run| {
                run.call_any(&request_of(BalanceRequest::Cordon(node)), 1);
                !run.sim.metadata.takes_replicas(node)
            })?;
            self.sim.event(OPERATOR_CORDONS, victim);
        }
        let cluster = &mut self.sim.cluster;
        let controller =
            (0..cluster.nodes).find(|it| cluster.quorum_of(*it).is_some_and(|it| it.leads()));
        if let Some(controller) = controller.filter(|_| random.one_in(3)) {
            self.sim.event(NEW_CONTROLLER, controller);
            self.sim.cluster.kill(controller);
            restart(&mut self.sim, controller);
            self.until_registered(controller)?;
            self.until("a replica does not return to the ISR", |run| {
                let mut sets = run.sim.metadata.sets_with_partitions();
                sets.all(|set| {
                    let mut former = set.former().into_iter();
                    set.leader.is_none() || former.all(|it| it == node || set.is_in_sync(it))
                }) || !can_be_replaced(&run.sim.metadata, node)
            })?;
        }
        let has_leaders = (self.sim.metadata.sets_with_partitions()).all(|it| it.leader.is_some());
        if self.sim.scenario.disk_loss == DiskLoss::Replaced && has_leaders && random.one_in(2) {
            self.sim.event(RETURNS_EMPTY, victim);
            self.sim.suspects.insert(victim);
            self.sim.flushed.retain(|(other, _), _| *other != victim);
            self.sim.cluster.wipe(victim);
        }
        Some(is_cordoned)
    }
}
