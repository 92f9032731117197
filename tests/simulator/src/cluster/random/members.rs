//! Nodes join, change their addresses, lose and get votes, and are removed, beside all other
//! faults. Only the last node is removed, so that the nodes stay numbered without a gap.

use std::mem::replace;

use super::super::Cluster;
use super::super::clients::{ClientChannel, RequestState};
use super::super::elastic::Joiner;
use super::super::roster::unregistration;
use super::features::Feature;
use super::outline::DiskLoss;
use super::scenario::{Scenario, pick};
use super::secured::OPERATOR;
use super::sim::Sim;
use thalweg_base::NodeId;
use thalweg_base::random::Random;
use thalweg_runtime::sim::LinkSpeed;
use thalweg_shard::JoinProgress;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};

/// The number of machines that can join.
pub const SPARES: usize = 2;

pub const REMOVED_VOTER: &str = "a removed node votes";

pub const EVENTS: &[&str] = &[
    "members: node joined",
    "members: node moved",
    "members: node removed",
    "members: voter removed",
    "members: removal refused",
    "members: vote removed",
    "members: vote added",
    "check: removed node exits",
];

enum Operation {
    Join(Joiner),
    Unregister(usize),
    RemoveVote(usize),
    AddVote(usize),
}

pub struct Members {
    random: Random,
    client: ClientChannel,
    operation: Option<Operation>,
    /// The number of nodes at the start.
    listed: usize,
    /// The node that never moves, so that the others can find each other.
    anchor: usize,
    /// Whether the last node voted when its removal was requested.
    had_vote: bool,
    /// How often its id had been taken again by then.
    generation: Option<u32>,
    removed: Option<usize>,
    /// The last node and its data directory, once it has served with that. The id of a node that is
    /// still empty can be taken again, also by that node.
    has_served: Option<(usize, u64)>,
    /// The version of the metadata at the last step. A change of the voters raises it too.
    version: u64,
}

/// Creates a scenario's machines, and spare ones if nodes may join.
pub fn machines(scenario: &Scenario) -> Cluster {
    let mut shards = scenario.shards.clone();
    if let Some(mut random) = scenario.stream_of(Feature::Members) {
        let mut random = random.fork(0);
        shards.extend([(); SPARES].map(|()| pick(&mut random, &scenario.shards)));
    }
    Cluster::elastic(scenario.seed, &shards, scenario.nodes())
}

impl Members {
    pub fn new(mut random: Random, cluster: &Cluster) -> Self {
        // An empty node can only find a node that is in its list.
        let anchors = cluster.listed as u64;
        Self {
            client: ClientChannel::new(random.fork(1)).with_user(OPERATOR),
            operation: None,
            listed: cluster.nodes,
            anchor: random.below(anchors) as usize,
            had_vote: false,
            generation: None,
            removed: None,
            has_served: None,
            version: 0,
            random,
        }
    }

    /// Sometimes moves a node, or starts an operation.
    pub fn inject(&mut self, sim: &mut Sim) {
        let nodes = sim.cluster.nodes;
        let node = self.random.below(nodes as u64) as usize;
        if self.random.one_in(400) && node != self.anchor {
            sim.event("members: node moved", node);
            if sim.cluster.is_up(node) {
                sim.cluster.kill(node);
            }
            sim.cluster.readdress(node);
        }
        if self.operation.is_some() || !self.random.one_in(40) {
            return;
        }
        let may_join = nodes < self.listed + SPARES && self.removed.is_none();
        self.operation = match self.random.below(8) {
            0..=4 if may_join => Some(Operation::Join(Joiner::new(&sim.cluster, nodes, None))),
            5 | 6 if nodes > self.listed && self.removed.is_none() => {
                let last = NodeId(nodes as u16 - 1);
                let quorum = sim.cluster.quorum_of(node);
                self.had_vote = quorum.is_some_and(|it| it.voters().voters.contains(&last));
                self.generation = sim.metadata.roster().generations.get(&last).copied();
                sim.cluster.may_exit.push(nodes - 1);
                Some(Operation::Unregister(nodes - 1))
            }
            // The voters that are left may not survive the loss of a disk.
            7 if sim.scenario.disk_loss == DiskLoss::None => Some(Operation::RemoveVote(node)),
            _ => None,
        };
        sim.is_changing_members = self.operation.is_some();
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if let Some(node) = sim.cluster.knows_removed_voter() {
            sim.violate(REMOVED_VOTER, format!("node {node}"));
        }
        let is_changed = replace(&mut self.version, sim.metadata.version()) != self.version;
        if let Some(detail) = is_changed.then(|| sim.cluster.role_violation()).flatten() {
            sim.violate("a node exceeds its role", detail);
        }
        let last = sim.cluster.nodes - 1;
        if self.removed.is_none() && sim.serves(last) {
            self.has_served = Some((last, sim.cluster.wiped[last]));
        }
        self.follow_removal(sim);
        for node in sim.cluster.listed..sim.cluster.nodes {
            // A node that has moved may have to find the others without any metadata.
            if sim.cluster.has_moved(node) && !sim.cluster.is_up(node) {
                self.introduce(sim, node);
            }
        }
        let operation = self.operation.take();
        self.operation = operation.and_then(|it| self.advance(sim, it));
        sim.is_changing_members = self.operation.is_some();
    }

    fn introduce(&self, sim: &mut Sim, node: usize) {
        let anchor = sim.cluster.peer_on(self.anchor);
        sim.cluster.deployment.introduced.insert(node, vec![anchor]);
    }

    /// Takes a removed node out of the run. It keeps running, if it does, and no fault reaches it.
    fn follow_removal(&mut self, sim: &mut Sim) {
        let removed = sim.metadata.roster().removed.first();
        let Some(node) = removed.filter(|_| self.removed.is_none()) else {
            return;
        };
        let node = usize::from(node.0);
        sim.event("members: node removed", node);
        (sim.tally).add("members: voter removed", u64::from(self.had_vote));
        assert_eq!(node + 1, sim.cluster.nodes, "only the last node is removed");
        self.removed = Some(node);
        sim.cluster.nodes -= 1;
        sim.scenario.shards.pop();
        let may_be_rolled_back = sim.suspects.remove(&node);
        if may_be_rolled_back || self.has_served != Some((node, sim.cluster.wiped[node])) {
            self.has_served = None;
            sim.cluster.kill(node);
        }
        sim.cluster.clear_disk_faults(node);
        for other in 0..node {
            sim.cluster.net.heal_link(node, other);
            sim.cluster.net.set_link(node, other, LinkSpeed::default());
            sim.cluster.net.set_link(other, node, LinkSpeed::default());
        }
    }

    /// Continues an operation, and returns what is left of it.
    fn advance(&mut self, sim: &mut Sim, mut operation: Operation) -> Option<Operation> {
        let broker = |node: usize| NodeId(node as u16).broker_id();
        let (client, cluster) = (&mut self.client, &mut sim.cluster);
        let state = match operation {
            Operation::Join(ref mut joiner) => {
                let seed = self.random.below(cluster.nodes as u64) as usize;
                return match joiner.poll(cluster, seed) {
                    None | Some(JoinProgress::Pending(_)) => Some(operation),
                    Some(progress) => {
                        start_joined(sim, &progress);
                        None
                    }
                };
            }
            Operation::Unregister(node) => {
                let state = client.poll_request(cluster, || unregistration(node), 0);
                state.map(|it| it.error_code)
            }
            Operation::RemoveVote(node) => {
                let request = RemoveRaftVoterRequest::default().with_voter_id(broker(node));
                let state = client.poll_request(cluster, || request.with_cluster_id(None), 0);
                state.map(|it| it.error_code)
            }
            Operation::AddVote(node) => {
                let request = AddRaftVoterRequest::default().with_voter_id(broker(node));
                let state = client.poll_request(cluster, || request.with_cluster_id(None), 0);
                state.map(|it| it.error_code)
            }
        };
        let RequestState::Received(code) = state else {
            return Some(operation);
        };
        client.disconnect(cluster);
        self.on_response(sim, operation, code)
    }

    fn on_response(&self, sim: &mut Sim, operation: Operation, code: i16) -> Option<Operation> {
        let roster = sim.metadata.roster();
        match operation {
            Operation::Unregister(_) if code == ErrorCode::InvalidRequest.code() => {
                sim.tally.hit("members: removal refused");
            }
            Operation::Unregister(node) if code == 0 && self.removed.is_none() => {
                // A node that is still empty can take its id again between two steps.
                let generation = roster.generations.get(&NodeId(node as u16)).copied();
                let has_data = self.has_served == Some((node, sim.cluster.wiped[node]));
                if has_data || generation == self.generation {
                    sim.violate("an unregistered node stays", format!("node {node}"));
                }
            }
            Operation::RemoveVote(node) if code == 0 => sim.event("members: vote removed", node),
            Operation::AddVote(node) if code == 0 => sim.event("members: vote added", node),
            Operation::AddVote(node) if roster.observers.contains(&NodeId(node as u16)) => {
                return Some(operation);
            }
            _ => {}
        }
        None
    }

    /// Starts the removed node again, if there is one and it has data, and returns it.
    pub fn restart_removed(&self, sim: &mut Sim) -> Option<usize> {
        let node = self.removed.filter(|_| self.has_served.is_some())?;
        sim.cluster.kill(node);
        sim.cluster.exit_codes.remove(&node);
        self.introduce(sim, node);
        sim.boot(node);
        Some(node)
    }

    /// Gives back the votes that were removed. Returns true once no change is left in progress.
    pub fn settle(&mut self, sim: &Sim) -> bool {
        let roster = sim.metadata.roster();
        if self.operation.is_none() {
            let observer = roster.observers.first();
            self.operation = observer.map(|node| Operation::AddVote(node.0.into()));
        }
        self.operation.is_none() && roster.removing.is_empty() && roster.promoting.is_empty()
    }
}

fn start_joined(sim: &mut Sim, progress: &JoinProgress) {
    let node = sim.cluster.nodes;
    assert_eq!(*progress, JoinProgress::Admitted(NodeId(node as u16)));
    sim.event("members: node joined", node);
    sim.cluster.nodes += 1;
    let shards = sim.cluster.shards(node).len() as u16;
    sim.scenario.shards.push(shards);
    if sim.cluster.encrypting.contains(&0) {
        sim.cluster.encrypting.insert(node);
    }
    super::omitted_keys::boot_joined(sim, node);
}
