//! Restarts a node with more shards, and observes the moves between them.

use super::Cluster;
use super::scripted::TOPIC;
use thalweg_shard::testing::ShardMoves;

impl Cluster {
    /// Gives a node that is down more shards.
    pub fn enlarge(&mut self, node: usize, shards: u16) {
        self.net.world(node).set_shards(shards);
        self.deployment.enlarged.insert(node);
    }

    /// Returns the machines that may move replicas between their shards.
    pub fn moving_machines(&self) -> Vec<usize> {
        match self.deployment.has_widths {
            true => (0..self.nodes).collect(),
            false => self.deployment.enlarged.iter().copied().collect(),
        }
    }

    fn any_shard_moves(&mut self, test: fn(&ShardMoves) -> bool) -> bool {
        self.moving_machines().into_iter().any(|node| {
            let shards = self.shards(node).into_iter();
            let (is_member, world) = (node < self.nodes, self.net.world(node));
            is_member
                && (shards.filter_map(|it| world.machine(it)))
                    .any(|it| test(it.parts().shard_moves))
        })
    }

    pub fn has_shard_move(&mut self) -> bool {
        self.any_shard_moves(ShardMoves::is_moving)
    }

    /// Returns true if no node that serves clients has anything left to move.
    pub fn has_even_shards(&mut self) -> bool {
        !self.any_shard_moves(ShardMoves::is_scheduling) && !self.has_shard_move()
    }

    pub fn shards_of_topic(&mut self, node: usize) -> [u16; 2] {
        let mut shards = [0, 1].map(|partition| {
            let place = self.place(TOPIC, partition);
            self.shard_on(node, place).0
        });
        shards.sort_unstable();
        shards
    }
}
