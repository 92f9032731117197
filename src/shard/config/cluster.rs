//! The static cluster configuration of a node.

use thalweg_base::NodeId;
use thalweg_cluster::{ListenerAddress, Recovery};

/// The nodes of the cluster, and this node's identity among them.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// All nodes, including this one.
    pub peers: Vec<Peer>,
    /// The port on which this node accepts peer connections.
    pub port: u16,
    /// The random incarnation id of this process. It distinguishes restarts and copies of a data
    /// directory.
    pub process: u64,
    /// This node's advertised client listeners.
    pub listeners: Vec<ListenerAddress>,
    /// The incarnation of each shard's journal.
    pub journals: Vec<u64>,
    /// The shared secret with which this node authenticates to its peers.
    pub secret: Vec<u8>,
    /// A second secret that is accepted from peers during secret rotation.
    pub other_secret: Option<Vec<u8>>,
    /// The pending order to recover the cluster after the loss of its quorum.
    pub recovery: Option<Recovery>,
}

/// The id and peer address of a cluster node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
}

impl ClusterConfig {
    /// The UTF-8 byte order mark that some editors add. Secrets that differ only by it are equal.
    pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

    pub(crate) fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == node)
    }
}
