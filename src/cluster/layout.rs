//! The *layout* for a replication factor: the replica lists from which new partitions choose.
//!
//! It is a pure function of the nodes, their shard counts and their racks, and is built in rounds.
//! In each round every node leads one set. The first follower of a set, which is elected if the
//! leader fails, varies between rounds, so that the load of a dead node spreads over several
//! others. The number of rounds does not depend on the size of the cluster.
//!
//! All replicas of a set have the same shard number here. `weighted_layout` is for unequal nodes.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, ShardId};

/// The partitions that a node leads fail over to this many nodes at least, if there are as many.
/// More would cost more sets, and each set costs a metadata change when a node returns.
const SUCCESSORS_MIN: usize = 4;
/// The same for the partitions of one shard. Most topics lie on only one, and would otherwise
/// double the load of a single node when their leader fails.
const SHARD_SUCCESSORS_MIN: usize = 2;

/// A shard and the replicas on it, the preferred leader first.
pub(super) type ShardAndNodes = (ShardId, Vec<NodeId>);

/// A node that may get replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Host<'a> {
    pub node: NodeId,
    pub shards: usize,
    /// `broker.rack`. As in Kafka, the nodes without one form a rack together.
    pub rack: Option<&'a str>,
}

/// Returns the number of sets that each shard leads, if the smallest node has `shards`.
pub(super) fn rounds(nodes: usize, shards: usize, factor: usize) -> usize {
    if factor == 1 {
        return 1;
    }
    let others = nodes.saturating_sub(1);
    let of_shard = Limit::PartitionsPerShard.scaled_in_tests(SHARD_SUCCESSORS_MIN, 1);
    let of_node = SUCCESSORS_MIN.min(others).div_ceil(shards.max(1));
    of_node.max(of_shard.min(others))
}

/// Returns the layout over `hosts`. `linked` is the number of shards that all nodes have.
pub(super) fn layout(hosts: &[Host<'_>], linked: usize, factor: usize) -> Vec<ShardAndNodes> {
    let mut layout = Vec::new();
    let mut hosts = hosts.to_vec();
    let mut racks = Racks::of(&hosts, factor);
    for shard in 0.. {
        if hosts.iter().any(|host| host.shards <= shard) {
            hosts.retain(|host| host.shards > shard);
            racks = Racks::of(&hosts, factor);
        }
        if factor == 0 || hosts.len() < factor {
            break;
        }
        let rounds = rounds(hosts.len(), linked, factor);
        for round in shard * rounds..(shard + 1) * rounds {
            let lists = match &mut racks {
                Some(racks) => racks.next_round(round, factor),
                None => ring_round(&hosts, round, factor),
            };
            layout.extend(lists.into_iter().map(|it| (ShardId(shard as u16), it)));
        }
    }
    layout
}

/// Returns a round that ignores racks. A set's followers are consecutive nodes of the ring without
/// its leader. Their start varies by round, but not by leader, so all nodes get as many replicas.
fn ring_round(ring: &[Host<'_>], round: usize, factor: usize) -> Vec<Vec<NodeId>> {
    let replicas = |leader: usize| {
        let followers = (0..factor - 1).map(|step| 1 + (round + step) % (ring.len() - 1));
        let steps = [0].into_iter().chain(followers);
        let replicas = steps.map(|step| ring[(leader + step) % ring.len()].node);
        replicas.collect()
    };
    (0..ring.len()).map(replicas).collect()
}

/// A node's position in its rack's queue: the least loaded first, then the least recently chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    followed: usize,
    chosen_at: usize,
    node: NodeId,
}

/// The state of placement by rack (KIP-36), over all rounds.
#[derive(Debug)]
struct Racks {
    /// Each node with the index of its rack.
    leaders: Vec<(usize, NodeId)>,
    queues: Vec<BTreeSet<Load>>,
    /// How often a node, the second of the pair, has lately been the first follower of a leader.
    successions: BTreeMap<(NodeId, NodeId), usize>,
    choices: usize,
}

impl Racks {
    /// Returns `None` if the racks exclude no replica list. The ring is then exactly even.
    fn of(hosts: &[Host<'_>], factor: usize) -> Option<Self> {
        let mut racks = BTreeMap::<Option<&str>, BTreeSet<Load>>::new();
        for host in hosts {
            racks.entry(host.rack).or_default().insert(Load {
                followed: 0,
                chosen_at: 0,
                node: host.node,
            });
        }
        let is_between = |count: usize| 1 < count && count < hosts.len();
        if !is_between(racks.len()) || !is_between(factor) {
            return None;
        }
        let queues: Vec<_> = racks.into_values().collect();
        let leaders = queues.iter().enumerate();
        let leaders = leaders.flat_map(|(rack, all)| all.iter().map(move |it| (rack, it.node)));
        Some(Self {
            leaders: leaders.collect(),
            queues,
            successions: BTreeMap::new(),
            choices: 0,
        })
    }

    fn next_round(&mut self, round: usize, factor: usize) -> Vec<Vec<NodeId>> {
        // Within four rounds, a leader gets a different first follower each time. Requiring that
        // over all rounds would give some nodes more replicas than others.
        if round.is_multiple_of(SUCCESSORS_MIN) {
            self.successions.clear();
        }
        let count = self.leaders.len();
        let replicas = |index: usize| {
            let mut replicas = vec![self.leaders[index]];
            while replicas.len() < factor {
                replicas.push(self.take_follower(&replicas));
            }
            replicas.into_iter().map(|(_, node)| node).collect()
        };
        (0..count).map(replicas).collect()
    }

    /// Chooses the next follower of a set, from a rack with the fewest of its `replicas`.
    fn take_follower(&mut self, replicas: &[(usize, NodeId)]) -> (usize, NodeId) {
        let candidates = (0..self.queues.len()).filter_map(|rack| {
            let in_rack = replicas.iter().filter(|it| it.0 == rack).count();
            Some((in_rack, self.best_of(rack, replicas)?, rack))
        });
        let (_, (_, load), rack) = candidates.min().expect("more nodes than replicas");
        self.choices += 1;
        self.queues[rack].remove(&load);
        self.queues[rack].insert(Load {
            followed: load.followed + 1,
            chosen_at: self.choices,
            ..load
        });
        if let [(_, leader)] = replicas {
            *self.successions.entry((*leader, load.node)).or_default() += 1;
        }
        (rack, load.node)
    }

    /// Returns a rack's best follower for a set, with the number of the leader's sets in which it
    /// is the first follower already. That number is 0 unless the first follower is being chosen.
    fn best_of(&self, rack: usize, replicas: &[(usize, NodeId)]) -> Option<(usize, Load)> {
        let is_free = |load: &&Load| !replicas.contains(&(rack, load.node));
        let mut best: Option<(usize, Load)> = None;
        for load in self.queues[rack].iter().filter(is_free) {
            let successions = match replicas {
                [(_, leader)] => self.successions.get(&(*leader, load.node)),
                _ => None,
            };
            let Some(count) = successions else {
                return Some((0, *load));
            };
            best = best.into_iter().chain([(*count, *load)]).min();
        }
        best
    }
}

#[cfg(test)]
mod tests;
