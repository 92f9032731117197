//! What a node of several is told of the others.

use crate::base::NodeId;
use crate::cluster::{ListenerAddress, Recovery};

/// The nodes of a cluster, and how this one shows itself to them.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// All nodes, this one too.
    pub peers: Vec<Peer>,
    /// Where this node takes connections of the others.
    pub port: u16,
    /// Drawn by this process: a restart, and a copy of the data directory, differ in it.
    pub process: u64,
    /// Where clients connect to this node.
    pub listeners: Vec<ListenerAddress>,
    /// The incarnation of each shard's journal.
    pub journals: Vec<u64>,
    /// What the nodes know and strangers do not. This one proves that it knows it.
    pub secret: Vec<u8>,
    /// Others may prove this one instead, while the secret is changed.
    pub other_secret: Option<Vec<u8>>,
    /// The others are lost, and this node begins the cluster anew.
    pub recovery: Option<Recovery>,
}

/// Another node, or this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
}

impl ClusterConfig {
    /// Some editors put it at the start of a file. Secrets that differ only by it are the same.
    pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

    pub(in crate::shard) fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == node)
    }
}
