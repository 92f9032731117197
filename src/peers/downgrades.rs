//! Lets a node that was downgraded to release 0.2.0 (commit 6786e400) register again.

use crate::Peers;
use thalweg_base::NodeId;
use thalweg_cluster::{Metadata, MetadataVersion};

/// Nodes that have returned with that release, and have yet to register with it.
///
/// Until then the metadata version allows replication frames at which that release closes its link,
/// so it could never register. Its link therefore carries only the quorum's messages.
#[derive(Debug, Default)]
pub struct Downgrades {
    /// Whether this shard would send such frames.
    has_new_frames: bool,
    held: Vec<NodeId>,
}

impl Downgrades {
    /// Returns true if replication must not use a new link.
    pub fn holds_back(&mut self, node: NodeId, peers: &Peers) -> bool {
        let is_held = self.has_new_frames && peers.has_legacy_link(node);
        self.held.retain(|other| *other != node);
        self.held.extend(is_held.then_some(node));
        is_held
    }

    /// Closes the held links once the metadata version is lower, so that both ends of the next ones
    /// begin to replicate. Runs on each peer tick.
    pub fn follow(&mut self, metadata: Option<&Metadata>, peers: &mut Peers) {
        self.has_new_frames = metadata.is_some_and(|it| it.supports(MetadataVersion::Repair));
        if !self.has_new_frames {
            self.held.drain(..).for_each(|node| peers.disconnect(node));
        }
    }
}
