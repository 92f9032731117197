//! Collects the reports about groups from all nodes.

use super::Cluster;
use crate::broker::observer::Observer;
use thalweg_base::activity::GroupActivity;

/// The readers of all nodes' metrics.
pub struct Observers(pub Vec<Observer>);

impl Observers {
    pub fn new(nodes: usize) -> Self {
        Self((0..nodes).map(|_| Observer::default()).collect())
    }

    pub fn read(&mut self, cluster: &mut Cluster) {
        for (node, observer) in self.0.iter_mut().enumerate() {
            observer.read(cluster.net.world(node));
        }
    }

    /// Returns the current reports of all shards, each with its node.
    pub fn groups(&self) -> Vec<(usize, &GroupActivity)> {
        let nodes = self.0.iter().enumerate();
        let groups = nodes.flat_map(|(node, it)| it.groups.values().map(move |it| (node, it)));
        groups.collect()
    }
}
