//! The layout for nodes with different numbers of shards.
//!
//! Every shard leads one set in each round, so a node leads in proportion to its size. Followers
//! go to the node with the fewest replicas per shard. A node has at most one replica of a
//! partition, so a small node gets more than its share if there are no spare nodes.

use std::collections::BTreeMap;

use super::layout::Host;
use super::mixed_shards::NodeShard;
use thalweg_base::ShardId;

/// Returns the replicas of each set, the preferred leader first.
pub(super) fn weighted_layout(
    hosts: &[Host<'_>],
    rounds: usize,
    factor: usize,
) -> Vec<Vec<NodeShard>> {
    if factor == 0 || hosts.len() < factor {
        return Vec::new();
    }
    let mut loads = Loads {
        hosts,
        followed: vec![0; hosts.len()],
        followed_on: hosts.iter().map(|host| vec![0; host.shards]).collect(),
        successions: BTreeMap::new(),
    };
    let shards_max = hosts.iter().map(|host| host.shards).max().unwrap_or(0);
    let mut layout = Vec::new();
    for shard in (0..rounds).flat_map(|_| 0..shards_max) {
        for leader in (0..hosts.len()).filter(|host| shard < hosts[*host].shards) {
            let mut replicas = vec![(leader, shard)];
            while replicas.len() < factor {
                replicas.push(loads.take_follower(&replicas));
            }
            let replica = |(host, shard): (usize, usize)| NodeShard {
                node: hosts[host].node,
                shard: ShardId(shard as u16),
            };
            layout.push(replicas.into_iter().map(replica).collect());
        }
    }
    layout
}

/// The followers that were placed so far. A node is named by its index in `hosts`.
struct Loads<'a> {
    hosts: &'a [Host<'a>],
    followed: Vec<usize>,
    /// `followed` by shard.
    followed_on: Vec<Vec<usize>>,
    /// How often a node, the second of the pair, is the first follower of a leader.
    successions: BTreeMap<(usize, usize), usize>,
}

impl Loads<'_> {
    /// Chooses the node and the shard of a set's next follower.
    fn take_follower(&mut self, replicas: &[(usize, usize)]) -> (usize, usize) {
        let (hosts, leader) = (self.hosts, replicas[0].0);
        let rank = |host: &usize| {
            let Host { rack, shards, .. } = hosts[*host];
            let in_rack = replicas.iter().filter(|it| hosts[it.0].rack == rack);
            // Whole replicas per shard, so that nodes often tie and the first follower can vary.
            let load = self.followed[*host] / shards.max(1);
            let successions = self.successions.get(&(leader, *host));
            let successions = successions.filter(|_| replicas.len() == 1);
            let fraction = (self.followed[*host] << 16) / shards.max(1);
            (in_rack.count(), load, successions.copied(), fraction)
        };
        let free = (0..hosts.len()).filter(|host| replicas.iter().all(|it| it.0 != *host));
        let host = free.min_by_key(rank).expect("more nodes than replicas");
        let on_shards = &mut self.followed_on[host];
        let alike = replicas
            .iter()
            .find(|it| hosts[it.0].shards == on_shards.len());
        let emptiest = || (0..on_shards.len()).min_by_key(|shard| on_shards[*shard]);
        let shard = alike.map(|it| it.1).or_else(emptiest).unwrap_or(0);
        on_shards[shard] += 1;
        self.followed[host] += 1;
        if replicas.len() == 1 {
            *self.successions.entry((leader, host)).or_default() += 1;
        }
        (host, shard)
    }
}
