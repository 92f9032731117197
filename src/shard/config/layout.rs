//! Broker ids of a node, as clients see them: one for the node or one per shard, on one port or on
//! a port per shard.
//!
//! Most clients open one connection per broker id. If every shard has an id, each connection can be
//! served by the core that owns the partitions it asks for. `connection::view` decides who is shown
//! which.

use thalweg_admin::BrokerConfig;
use thalweg_base::{NodeId, ShardId};

/// The mapping of a node's shards to broker ids and ports (`listener.layout`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// One broker id per shard, for producers and consumers that keep a connection per id. One per
    /// node for all others.
    #[default]
    Auto,
    /// One broker id per shard, except for known admin clients.
    Core,
    /// One broker id per node, for every client.
    Node,
    /// As `Core`, and a port per shard. A connection reaches its shard by the port, and never
    /// migrates.
    Ports,
}

/// Maps the shards of a node to broker ids.
#[derive(Clone, Copy, Debug)]
pub struct Ids {
    pub node: NodeId,
    /// The maximum number of broker ids per node; further shards share them.
    pub shown_max: u16,
}

impl Ids {
    /// Returns the broker id of a shard.
    pub fn of(self, shard: ShardId, sees_shards: bool) -> i32 {
        let offset = if sees_shards {
            shard.0 % self.shown_max
        } else {
            0
        };
        self.node.broker_id() + i32::from(offset)
    }

    /// Returns the node's broker ids as listed in a client's metadata.
    pub fn shown(self, shards: usize, sees_shards: bool) -> impl Iterator<Item = i32> {
        let count = if sees_shards {
            shards.clamp(1, usize::from(self.shown_max))
        } else {
            1
        };
        let first = self.node.broker_id();
        (first..).take(count)
    }
}

impl Layout {
    /// Reads `listener.layout` from the broker config.
    pub fn of(broker: &BrokerConfig) -> Self {
        match broker.given("listener.layout") {
            Some("core") => Self::Core,
            Some("node") => Self::Node,
            Some("ports") => Self::Ports,
            // The value was validated before.
            Some(_) | None => Self::Auto,
        }
    }

    /// Returns the advertised port of a shard, given the node's `first` port.
    pub fn port(self, first: u16, shard: ShardId) -> i32 {
        let offset = match self {
            Self::Ports => shard.0,
            Self::Auto | Self::Core | Self::Node => 0,
        };
        i32::from(first) + i32::from(offset)
    }

    /// Returns the maximum number of broker ids per node: `ids_max` (`listener.ids.max`), or
    /// unlimited with a port per shard.
    pub fn shown_max(self, ids_max: u16) -> u16 {
        match self {
            Self::Ports => u16::MAX,
            Self::Auto | Self::Core | Self::Node => ids_max.max(1),
        }
    }

    /// Returns whether connections may migrate to another shard.
    pub fn migrates(self) -> bool {
        self != Self::Ports
    }

    /// Returns whether clients with an unknown role see one broker per shard.
    pub fn prefers_shards(self) -> bool {
        match self {
            Self::Core | Self::Ports => true,
            Self::Auto | Self::Node => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_layout_has_a_port_per_shard_and_no_migration() {
        for layout in [Layout::Auto, Layout::Core, Layout::Node] {
            assert_eq!(layout.port(9092, ShardId(3)), 9092);
            assert_eq!(layout.shown_max(8), 8);
            assert!(layout.migrates());
        }
        assert_eq!(Layout::Ports.port(9092, ShardId(3)), 9095);
        assert!(Layout::Ports.shown_max(8) > 256);
        assert!(!Layout::Ports.migrates());
    }

    #[test]
    fn more_shards_than_ids_share_them() {
        let ids = Ids {
            node: NodeId(2),
            shown_max: 3,
        };

        let shown: Vec<i32> = ids.shown(5, true).collect();
        assert_eq!(shown, [2000, 2001, 2002]);
        for shard in 0..5 {
            assert!(shown.contains(&ids.of(ShardId(shard), true)));
            assert_eq!(ids.of(ShardId(shard), false), 2000);
        }
        assert_eq!(ids.shown(2, true).count(), 2);
        assert_eq!(ids.shown(5, false).collect::<Vec<_>>(), [2000]);
    }
}
