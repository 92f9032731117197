//! Boots a node in a rack.

use super::Cluster;

impl Cluster {
    /// Boots a cluster member with this `broker.rack` and `replica.selector.class`.
    pub fn boot_in_rack(&mut self, node: usize, rack: &str, selector: &str) {
        let others = self.broker_configs.len();
        let configs = [("broker.rack", rack), ("replica.selector.class", selector)];
        (self.broker_configs).extend(configs.map(|(key, value)| (key, value.to_owned())));
        self.boot_as(node, self.nodes > 1);
        self.broker_configs.truncate(others);
    }
}
