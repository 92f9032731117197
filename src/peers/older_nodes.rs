//! Finds the nodes that run a release before `OLDEST_PEER`, which get no link.
//!
//! A node sends its level of `MetadataVersion` in the handshake. Releases before 0.6.0 send none.
//! Stored registrations do not count, which lets a cluster upgrade by a full stop.

use crate::Peers;
use crate::hello::Greetings;
use thalweg_base::NodeId;
use thalweg_cluster::{MetadataVersion, OLDEST_PEER};

/// Returns the message that names a refused node, and says what to do.
pub fn older_node_refusal(node: NodeId) -> String {
    format!(
        "node {} is refused: it runs a release before {oldest}, which cannot run beside this one. \
         Upgrade every node to {oldest} first, or stop all nodes of older releases and then start \
         each with this one",
        node.0,
        oldest = OLDEST_PEER.name,
    )
}

impl Peers {
    /// Returns a node that was refused for its release, if there was one.
    pub fn older_node(&self) -> Option<NodeId> {
        self.older_node
    }

    /// Returns whether the node that has completed this handshake must be refused.
    pub(crate) fn is_older(&self, greetings: &Greetings) -> bool {
        let is_older = greetings.remote_level < Some(OLDEST_PEER.version.level());
        // A simulated node of an earlier release refuses no peer.
        is_older && self.config.level == MetadataVersion::LATEST.level()
    }
}
