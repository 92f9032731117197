//! Maps manual replica assignments from clients to shards.

use thalweg_base::{NodeId, Quoted, ShardId};
use thalweg_cluster::Placement;
use thalweg_wire::messages::BrokerId;

use super::error::AdminError;

/// The local node's shards and defaults, used to place new partitions.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    pub node: NodeId,
    /// All shards of the node.
    pub shards: &'a [ShardId],
    /// The default partition count (`num.partitions`).
    pub partitions: u32,
    /// The number of nodes in the cluster, including this one.
    pub nodes: u16,
}

impl Site<'_> {
    /// Returns the shard for a broker id. The node id is an alias of the node's first broker id.
    fn shard(&self, broker: BrokerId) -> Option<ShardId> {
        if broker.0 == i32::from(self.node.0) {
            return Some(ShardId::ZERO);
        }
        let shard = broker.0.checked_sub(self.node.broker_id())?;
        let shard = ShardId(u16::try_from(shard).ok()?);
        self.shards.contains(&shard).then_some(shard)
    }

    /// Resolves a broker resource name, which must be this node's id or one of its broker ids.
    pub fn broker(&self, name: &str) -> Result<NodeId, AdminError> {
        let Ok(id) = name.parse::<i32>() else {
            let message = format!("Broker id must be an integer, but it is: {}", Quoted(name));
            return Err(AdminError::Request(message));
        };
        match self.shard(BrokerId(id)) {
            Some(_) => Ok(self.node),
            None => Err(AdminError::Request(format!(
                "Unexpected broker id, expected {} or empty string, but received {name}",
                self.node.broker_id()
            ))),
        }
    }

    /// Validates a single-node replica list and returns the one shard that it names.
    pub fn replica(&self, brokers: &[BrokerId]) -> Result<ShardId, AdminError> {
        let refuse = |message: String| Err(AdminError::Assignment(message));
        for (index, broker) in brokers.iter().enumerate() {
            if brokers[..index].contains(broker) {
                return refuse(format!("broker {} is listed twice", broker.0));
            }
            if self.shard(*broker).is_none() {
                return refuse(format!("there is no broker {}", broker.0));
            }
        }
        let Some(first) = brokers.first() else {
            return refuse("the list of replicas is empty".to_owned());
        };
        match (brokers.len(), self.shard(*first)) {
            (1, Some(shard)) => Ok(shard),
            (_, _) => refuse(
                "these brokers are one process, and two replicas never share one: name one of them"
                    .to_owned(),
            ),
        }
    }

    /// Places partitions on `shards`, in order. If only shard 0 is named, whose id also stands for
    /// the whole node, spreads them over all shards.
    pub fn placement(&self, shards: Vec<ShardId>) -> Placement {
        if shards.iter().all(|shard| *shard == ShardId::ZERO) {
            Placement::Spread
        } else {
            Placement::Listed(shards)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(brokers: &[i32]) -> Result<ShardId, AdminError> {
        let site = Site {
            node: NodeId(1),
            shards: &[ShardId(0), ShardId(1)],
            partitions: 1,
            nodes: 1,
        };
        let brokers: Vec<BrokerId> = brokers.iter().map(|id| BrokerId(*id)).collect();
        site.replica(&brokers)
    }

    #[test]
    fn a_replica_is_one_known_broker() {
        assert_eq!(replica(&[1001]), Ok(ShardId(1)));
        assert_eq!(replica(&[1]), Ok(ShardId::ZERO));
        for wrong in [
            &[][..],
            &[7],
            &[1002],
            &[999],
            &[i32::MIN],
            &[1000, 1000],
            &[1000, 1001],
        ] {
            let refused = matches!(replica(wrong), Err(AdminError::Assignment(_)));
            assert!(refused, "{wrong:?}");
        }
    }
}
