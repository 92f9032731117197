//! Which nodes are silent or in doubt. Metadata responses depend on this.

use super::Peers;
use crate::base::{NodeId, Ticks};

impl Peers {
    /// Whether a node that is being fenced fell silent, as opposed to closing its link.
    pub fn fell_silent(&self, node: NodeId) -> bool {
        // A silent node's link may stay open, so that the node learns that it was fenced.
        let contact = self.contacts.get(&node);
        contact.is_some_and(|contact| contact.link.is_some() || contact.fell_silent)
    }

    /// By the metadata. It is about to lead again, and needs its links for that.
    pub fn is_back(&mut self, node: NodeId, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.dial_at = now;
        }
        self.dial(now);
    }

    /// They may not lead any more what they lead by the metadata.
    pub fn doubted(&self, now: Ticks) -> Vec<NodeId> {
        let such = self.contacts().filter(|(_, it)| it.is_in_doubt(now));
        such.map(|(node, _)| node).collect()
    }
}
