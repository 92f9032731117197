//! The brokers that a node shows to clients: one for the node, or one per shard on a port each.
//!
//! The list never depends on the client. Libraries keep one list of brokers for all their
//! connections, and fail the requests to a broker that a later response omits.

use thalweg_admin::BrokerConfig;
use thalweg_base::ShardId;

/// The mapping of a node's shards to broker ids and ports (`listener.layout`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// One broker id per node.
    #[default]
    Node,
    /// One broker id and one port per shard, on a standalone node. A connection reaches its shard
    /// by the port, and never migrates.
    Ports,
}

impl Layout {
    /// Reads `listener.layout` from the broker config.
    pub fn of(broker: &BrokerConfig) -> Self {
        match broker.given("listener.layout") {
            Some("ports") => Self::Ports,
            // `auto` and `core` mean `node`.
            Some(_) | None => Self::Node,
        }
    }

    /// Returns the advertised port of a shard, given the node's `first` port.
    pub fn port(self, first: u16, shard: ShardId) -> i32 {
        i32::from(first) + self.offset(shard)
    }

    /// Returns the distance of a shard's broker id and port from those of its node.
    pub(crate) fn offset(self, shard: ShardId) -> i32 {
        if self.prefers_shards() {
            i32::from(shard.0)
        } else {
            0
        }
    }

    /// Returns the maximum number of broker ids per node.
    pub fn shown_max(self) -> u16 {
        if self.prefers_shards() { u16::MAX } else { 1 }
    }

    /// Returns whether connections may migrate to another shard.
    pub fn migrates(self) -> bool {
        !self.prefers_shards()
    }

    /// Returns whether clients see one broker per shard.
    pub fn prefers_shards(self) -> bool {
        self == Self::Ports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_layout_has_a_port_per_shard_and_no_migration() {
        assert_eq!(Layout::Node.port(9092, ShardId(3)), 9092);
        assert_eq!(Layout::Node.shown_max(), 1);
        assert!(Layout::Node.migrates());
        assert_eq!(Layout::Ports.port(9092, ShardId(3)), 9095);
        assert!(Layout::Ports.shown_max() > 256);
        assert!(!Layout::Ports.migrates());
    }
}
