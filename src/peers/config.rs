//! The static cluster configuration of a node.

use thalweg_base::NodeId;
use thalweg_cluster::roles::Role;
use thalweg_cluster::{ListenerAddress, OLDEST_PEER, Recovery};
use thalweg_runtime::TlsProfile;

/// The nodes of the cluster, and this node's identity among them.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The nodes to start from, including this one. The metadata adds and removes others.
    pub peers: Vec<Peer>,
    /// Whether this node belongs to an existing cluster, and must never found one.
    pub joins: bool,
    pub role: Role,
    /// The port on which this node accepts peer connections.
    pub port: u16,
    /// The random incarnation id of this process. It distinguishes restarts and copies of a data
    /// directory.
    pub process: u64,
    /// The level of this node's highest `MetadataVersion`. Only the simulator sets another than the
    /// latest, to stand for an earlier release.
    pub level: u16,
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

/// How the cluster differs from `ClusterConfig::peers`. Shard 0 sends it to the other shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerUpdate {
    /// The nodes that are not configured, or have another address.
    pub addresses: Vec<Peer>,
    pub removed: Vec<NodeId>,
    /// The number of registered brokers that are not configured.
    pub unlisted: usize,
    /// The number of configured nodes that are not removed, and do not count as brokers.
    pub uncounted: usize,
}

/// The two ends of an encrypted peer link.
#[derive(Clone, Debug)]
pub struct PeerTls {
    pub accept: TlsProfile,
    pub dial: TlsProfile,
}

impl Peer {
    /// Parses an address in the format of `Peer::address`.
    pub fn at(node: NodeId, address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        let (host, port) = (host.to_owned(), port.parse().ok()?);
        Some(Self { node, host, port })
    }

    /// Returns the address as the metadata stores it: `host:port`, without brackets around IPv6.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

impl ClusterConfig {
    /// The UTF-8 byte order mark that some editors add. Secrets that differ only by it are equal.
    pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

    /// Returns false only for a simulated node of a release before `OLDEST_PEER`.
    pub(crate) fn sends_level(&self) -> bool {
        self.level >= OLDEST_PEER.version.level()
    }

    /// Returns the configured address of a node.
    pub fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == node)
    }
}
