//! Detects whether this node is cut off from the metadata quorum.
//!
//! Such a node may have been fenced without knowing it, so shard 0 pings its peers five times a
//! second. Liveness counts from a ping's send time, because the response may have been delayed.
//!
//! Reaching a majority is not enough, since changes come only from the quorum leader. If only that
//! link is down, the symptom is a peer with newer metadata.

use super::Peers;
use super::contact::Contact;
use thalweg_base::liveness::SESSION_TIMEOUT;
use thalweg_base::{NodeId, Ticks};

impl Peers {
    /// Returns the connected nodes that do not have the cluster's metadata.
    pub fn empty(&self) -> Vec<NodeId> {
        let empty = self.contacts().filter(|(_, it)| it.is_empty());
        empty.map(|(node, _)| node).collect()
    }

    /// Returns whether the local metadata is up to date: a majority of voters responded within a
    /// session, and no peer has a newer version. Unlike `lost_quorum`, it gives no grace period
    /// after a pause or while catching up. Called once per tick.
    pub fn is_current(&mut self, voters: &[NodeId], now: Ticks) -> bool {
        let linked = || self.contacts().filter(|(_, it)| it.link.is_some());
        // A node that is still starting names no version, and may know of a newer one.
        let responsive =
            linked().filter(|(_, it)| it.has_responded(self.resumed_at, now) && it.version > 0);
        let responsive = responsive.map(|(node, _)| node).chain([self.local_node]);
        let is_majority =
            responsive.filter(|node| voters.contains(node)).count() * 2 > voters.len();
        let newest = linked().map(|(_, it)| it.version).max().unwrap_or(0);
        // Some node always gets a change first, so an up-to-date node has one tick to follow.
        let is_current = is_majority && self.version >= self.due_version.unwrap_or(newest);
        self.due_version = is_current.then_some(newest);
        is_current
    }

    /// Returns the voters that are silent for a session or have an empty disk, if their absence
    /// cuts this node off from the quorum. `leader` is the last known quorum leader.
    pub fn lost_quorum(
        &self,
        voters: &[NodeId],
        leader: Option<NodeId>,
        now: Ticks,
    ) -> Option<Vec<NodeId>> {
        let is_silent = |node: &NodeId| {
            let contact = self.contacts.get(node);
            let alive_at = contact.map_or(Ticks(0), Contact::last_alive);
            let is_empty = contact.is_some_and(Contact::is_empty);
            *node != self.local_node
                && (is_empty || now.since(alive_at.max(self.resumed_at)) >= SESSION_TIMEOUT)
        };
        let silent: Vec<NodeId> = voters.iter().copied().filter(is_silent).collect();
        let knows_more = |(node, it): (NodeId, &Contact)| {
            it.link.is_some() && !is_silent(&node) && it.version > self.version
        };
        let is_left_out = leader.as_ref().is_none_or(is_silent) && self.contacts().any(knows_more);
        let is_minority = silent.len() * 2 >= voters.len();
        (!silent.is_empty() && (is_minority || is_left_out)).then_some(silent)
    }
}
