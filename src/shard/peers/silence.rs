//! The peers that are silent or suspected to have failed, as needed for Metadata responses.

use super::Peers;
use thalweg_base::{NodeId, Ticks};

impl Peers {
    /// Returns whether a node that is being fenced fell silent, as opposed to closing its link.
    pub fn fell_silent(&self, node: NodeId) -> bool {
        // A silent node's link may stay open, so that the node learns that it was fenced.
        let contact = self.contacts.get(&node);
        contact.is_some_and(|contact| contact.link.is_some() || contact.fell_silent)
    }

    /// Dials a node immediately when the metadata shows that it has rejoined, since it will soon
    /// lead again.
    pub fn on_rejoined(&mut self, node: NodeId, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.dial_at = now;
        }
        self.dial(now);
    }

    /// Returns the nodes that are suspected to have failed.
    pub fn suspected(&self, now: Ticks) -> Vec<NodeId> {
        let suspects = self.contacts().filter(|(_, it)| it.is_suspected(now));
        suspects.map(|(node, _)| node).collect()
    }
}
