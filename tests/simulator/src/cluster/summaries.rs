//! Reads and shares the summaries that the nodes' consoles exchange.

use std::sync::Arc;

use super::Cluster;
use thalweg_base::{NodeId, ShardId};
use thalweg_runtime::Machine;

/// Builds a summary from which its node and number can be read, and which shows any damage.
pub fn summary_of(node: usize, number: u32, length: usize) -> Arc<[u8]> {
    let unit = [&[node as u8][..], &number.to_be_bytes()].concat();
    unit.into_iter().cycle().take(length).collect()
}

/// Returns the node and number of a summary, after checking that it is whole and from `sender`.
pub fn read_summary((sender, summary): &(NodeId, Arc<[u8]>)) -> (usize, u32) {
    let number = u32::from_be_bytes(summary[1..5].try_into().expect("four bytes"));
    let node = usize::from(sender.0);
    assert_eq!(*summary, summary_of(node, number, summary.len()));
    (node, number)
}

/// Passes a summary to a node's first shard, if that runs.
pub fn share(cluster: &mut Cluster, node: usize, summary: Arc<[u8]>) {
    if let Some(shard) = cluster.net.world(node).machine_mut(ShardId::ZERO) {
        shard.share_summary(summary);
    }
}
