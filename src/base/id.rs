//! Shard ids and node ids.

use std::fmt;

/// The id of a shard: connections, partitions and one journal, run by one core at a time. Shards
/// are listed in the data directory's manifest, and persist if the number of cores changes.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The shard that owns the metadata log.
    pub const ZERO: Self = Self(0);
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The id of a node, one process of the cluster. A broker id is `node * 1000 + shard`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u16);

impl NodeId {
    /// Returns the node's id as clients see it, which is the broker id of its shard 0.
    pub fn broker_id(self) -> i32 {
        i32::from(self.0) * 1000
    }

    /// Resolves a number that is either a node id or the broker id of one of a node's shards.
    pub fn named_by(number: i32) -> Option<Self> {
        let node = if number < 1000 { number } else { number / 1000 };
        u16::try_from(node).ok().map(Self)
    }

    /// Returns the node of a broker id. Unlike `named_by`, it takes 1 for a shard of node 0.
    pub fn of_broker(id: i32) -> Option<Self> {
        u16::try_from(id.div_euclid(1000)).ok().map(Self)
    }

    /// Resolves a number that a person typed: it is the broker id of a node if `exists` holds for
    /// that node and not for the number itself.
    #[must_use]
    pub fn or_by_broker_id(self, exists: impl Fn(Self) -> bool) -> Self {
        let node = Self(self.0 / 1000);
        let is_meant = node.broker_id() == i32::from(self.0) && exists(node) && !exists(self);
        if is_meant { node } else { self }
    }

    /// Formats nodes for a message: `node 2, node 3`.
    pub fn list(nodes: &[Self]) -> String {
        let names: Vec<String> = nodes.iter().map(|it| format!("node {}", it.0)).collect();
        names.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_by_its_number_and_by_each_of_its_ids() {
        for number in [7, 7000, 7001, 7999] {
            assert_eq!(NodeId::named_by(number), Some(NodeId(7)), "{number}");
        }
        assert_eq!(NodeId::named_by(-1), None);
    }

    #[test]
    fn a_typed_broker_id_means_its_node_unless_a_node_has_that_number() {
        let exists = |node: NodeId| [1, 2, 2000].contains(&node.0);

        for (typed, meant) in [(1, 1), (1000, 1), (1001, 1001), (2000, 2000), (3000, 3000)] {
            assert_eq!(NodeId(typed).or_by_broker_id(exists), NodeId(meant));
        }
    }
}
