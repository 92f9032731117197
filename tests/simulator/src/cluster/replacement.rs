//! Boots a node in a recovery mode.

use super::Cluster;
use thalweg_base::NodeId;
use thalweg_cluster::Recovery;

impl Cluster {
    /// Starts the node that recovers the cluster, and a second survivor that joins it.
    pub fn boot_recovered(&mut self, order: Recovery, [first, second]: [usize; 2]) {
        let (mut recovers, mut joins) = (order.clone(), order);
        (recovers.survivors, joins.joins) = (vec![NodeId(second as u16)], true);
        for (node, order) in [(first, recovers), (second, joins)] {
            self.recovery = Some((node, order));
            self.boot(node);
        }
    }
}
