//! Reads the nodes and partitions of the metadata into the model on which a plan is made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::loads::{Host, Loads, Measure};
use super::protocol::{NodeLoad, Reason};
use super::sizes::Sizes;
use crate::metadata::Metadata;
use crate::replicas::ReplicaSet;
use crate::topic::{PartitionLocation, Topic};
use thalweg_base::NodeId;
use thalweg_base::random::Random;

/// The `Registration::room` from which a node has 1 GiB of free space.
const SPACE_STEPS_MIN: u8 = 7;

/// A replica list, as indexes of hosts.
pub(super) type List = Arc<[usize]>;

/// The order in which partitions are visited. Those with the same list are adjacent, so that they
/// can move to the same new list. The rest is pseudo-random, so that no topic moves as a whole.
pub(super) type Key = (u64, u64, u64);

/// What a plan is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// Even loads. The named topics count, but stay where they are. No disk is filled past its
    /// mark, where retention by disk size would delete records on all replicas.
    Balance { excluded: BTreeSet<String> },
    /// No replica on a node that takes none. Disks that are kept at their marks never have space
    /// below them, so these moves may shorten the history.
    Empty,
    /// Like `Empty`, and no replica on this dead node.
    Replace(NodeId),
}

impl Goal {
    pub fn dead_node(&self) -> Option<NodeId> {
        match self {
            Self::Replace(node) => Some(*node),
            Self::Balance { .. } | Self::Empty => None,
        }
    }
}

/// A partition that may move.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub topic: Arc<str>,
    pub id: Uuid,
    pub location: PartitionLocation,
    pub bytes: u64,
    pub before: List,
    /// The list in the plan so far.
    pub list: List,
    /// The first purpose for which the list was changed.
    pub reason: Option<Reason>,
    /// The hosts that the list must do without.
    pub leaving: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Model {
    /// The node of each host, in ascending order.
    pub nodes: Vec<NodeId>,
    pub loads: Loads,
    pub partitions: BTreeMap<Key, Partition>,
    /// The lists that the cluster has, or that the plan has used.
    pub lists: BTreeSet<List>,
}

impl Metadata {
    /// Returns true if a node is live, and all its shards can write.
    pub(super) fn is_working(&self, node: NodeId) -> bool {
        self.is_live(node)
            && self
                .member(node)
                .is_some_and(|it| !it.has_offline_storage())
    }

    pub(super) fn host(&self, node: NodeId, shards: usize) -> Host {
        let member = self.member(node);
        // A plan may use half of what is known to be free.
        let free_bytes = |steps: u8| match steps.checked_sub(SPACE_STEPS_MIN) {
            Some(doublings) => 512 << 20 << doublings.min(16),
            None => 0,
        };
        // A replica would cancel the removal of an empty node.
        let stays = !self.roster().removing.contains(&node);
        Host {
            shards,
            rack: member.and_then(|it| it.rack.clone()),
            is_available: stays && self.takes_replicas(node) && self.is_working(node),
            free_bytes: member.and_then(|it| it.room).map(free_bytes),
        }
    }

    /// Returns a partition's replicas after any reassignment in progress.
    pub(super) fn target_of(&self, location: PartitionLocation) -> &[NodeId] {
        match location.set {
            None => self.founder.as_slice(),
            Some(set) => self.set(set).map_or(&[], |set| set.target()),
        }
    }

    /// Returns the replicas that must be replaced so that nodes become empty. They include the
    /// replicas that are down, new or not, for which such a move waits.
    fn leaving_replicas(&self, location: PartitionLocation, goal: &Goal) -> Vec<NodeId> {
        let is_emptied =
            |node: NodeId| !self.takes_replicas(node) || goal.dead_node() == Some(node);
        let mut leaving = self.target_of(location).to_vec();
        leaving.retain(|node| is_emptied(*node));
        let set = location.set.and_then(|set| self.set(set));
        let empties = |set: &&Arc<ReplicaSet>| {
            set.is_reassigning() && set.nodes.iter().any(|it| is_emptied(*it))
        };
        let target = set.filter(empties).into_iter().flat_map(|set| set.target());
        leaving.extend(target.filter(|it| !is_emptied(**it) && !self.is_working(**it)));
        leaving
    }
}

impl Model {
    pub fn new(metadata: &Metadata, sizes: &Sizes, goal: &Goal) -> Self {
        let is_voluntary = matches!(goal, Goal::Balance { .. });
        let to_mark = |node| sizes.bytes_to_mark.get(&node).filter(|_| is_voluntary);
        let hosts = metadata.nodes().map(|(node, shards)| {
            let mut host = metadata.host(node, shards.len());
            let free = sizes.free_bytes.get(&node).copied();
            let deletable = sizes.deletable_bytes.get(&node).filter(|_| !is_voluntary);
            let with_deletion = free.zip(deletable).map(|it| it.0.saturating_add(*it.1));
            // A size has only payloads. Small batches take twice as much, and more until they are
            // sorted. So a plan may use half of the space, and a quarter where an error would
            // delete records. The next plan measures again.
            host.free_bytes = match to_mark(node).map(|it| it / 2).or(with_deletion) {
                Some(space) => Some(space / 2),
                // The metadata has the free space only when it is low.
                None => (free.map(|it| it / 2).into_iter().chain(host.free_bytes)).min(),
            };
            host
        });
        let mut loads = Loads::new(hosts.collect());
        let nodes = Vec::from_iter(metadata.nodes().map(|(node, _)| node));
        for (host, node) in nodes.iter().enumerate() {
            // The smallest partitions count as empty, and would fit on any disk.
            if to_mark(*node) == Some(&0) {
                loads.close(host);
            }
        }
        Self {
            nodes,
            loads,
            partitions: BTreeMap::new(),
            lists: BTreeSet::new(),
        }
    }

    /// Counts a partition, and keeps it if the goal may move it.
    pub fn add(
        &mut self,
        metadata: &Metadata,
        topic: &Topic,
        location: PartitionLocation,
        sizes: &Sizes,
        goal: &Goal,
    ) {
        let list = self.hosts_of(metadata.target_of(location));
        let (list, bytes) = (self.intern(&list), sizes.of(location.stream));
        self.loads.add(&list, bytes);
        // The free space does not yet reflect the moves in progress.
        if let Some(set) = goal
            .dead_node()
            .and(location.set)
            .and_then(|it| metadata.set(it))
        {
            for host in self.hosts_of(&set.adding()) {
                self.loads.reserve(host, bytes);
            }
        }
        let (leaving, may_move) = match goal {
            // The controller is about to replicate an internal topic that has no set.
            Goal::Balance { excluded } => {
                let is_fixed = location.set.is_none() && topic.is_internal();
                (Vec::new(), !is_fixed && !excluded.contains(&*topic.name))
            }
            Goal::Empty | Goal::Replace(_) => {
                let leaving = self.hosts_of(&metadata.leaving_replicas(location, goal));
                let may_move = !leaving.is_empty();
                (leaving, may_move)
            }
        };
        if !may_move || metadata.leader_of(location).is_none() {
            return;
        }
        let scatter = |seed: u64| Random::with_seed(seed).next_u64();
        let of_list = (list.iter()).fold(0, |hash, host| scatter(hash ^ *host as u64));
        let partition = Partition {
            topic: topic.name.clone(),
            id: topic.id,
            location,
            bytes,
            before: list.clone(),
            list,
            reason: None,
            leaving,
        };
        let key = (of_list, scatter(location.stream.0), location.stream.0);
        self.partitions.insert(key, partition);
    }

    /// Gives a partition a new list in the plan.
    pub fn change(&mut self, key: Key, list: &[usize], reason: Reason) {
        let list = self.intern(list);
        if let Some(it) = self.partitions.get_mut(&key) {
            self.loads.change(it.bytes, &it.list, &list);
            it.list = list;
            it.reason.get_or_insert(reason);
        }
    }

    /// Returns true if the metadata would accept this list for a partition.
    pub fn is_possible(&self, metadata: &Metadata, it: &Partition, list: &[usize]) -> bool {
        // The partition may have changed its set since it was read.
        let location = metadata.partition(&it.topic, it.location.partition);
        location.is_some_and(|at| metadata.check_replicas(at, &self.nodes_of(list)).is_ok())
    }

    pub fn nodes_of(&self, list: &[usize]) -> Vec<NodeId> {
        list.iter().map(|host| self.nodes[*host]).collect()
    }

    pub fn node_loads(&self) -> Vec<NodeLoad> {
        let row = |(host, node): (usize, &NodeId)| NodeLoad {
            node: *node,
            shards: self.loads.size(host) as usize,
            leaders: self.loads.load(host, Measure::Leaders) as u64,
            replicas: self.loads.load(host, Measure::Replicas) as u64,
            bytes: self.loads.load(host, Measure::Bytes) as u64,
        };
        self.nodes.iter().enumerate().map(row).collect()
    }

    fn hosts_of(&self, nodes: &[NodeId]) -> Vec<usize> {
        let host = |node| self.nodes.binary_search(node).ok();
        nodes.iter().filter_map(host).collect()
    }

    fn intern(&mut self, list: &[usize]) -> List {
        self.lists.get(list).cloned().unwrap_or_else(|| {
            let list = List::from(list);
            self.lists.insert(list.clone());
            list
        })
    }
}
