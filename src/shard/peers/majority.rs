//! Whether this node still hears what the quorum decides.
//!
//! One that does not may have been given up, and would not know. So shard 0 asks the others five
//! times a second whether they live. What counts is when a question was sent, and not when its
//! answer came: that may have been on its way for long.
//!
//! Most nodes are not enough. Decisions come from the quorum's leader alone, and if only the link
//! to that one is cut, the sign is that another node has newer metadata.

use super::Peers;
use super::contact::Contact;
use crate::base::{NodeId, Span, Ticks};

/// `broker.session.timeout.ms`, as the others count it: see `SILENCE_MAX` of the quorum.
const SESSION: Span = Span::millis(1_500);

impl Contact {
    /// It answers, and can decide nothing.
    fn is_empty(&self) -> bool {
        self.link.is_some() && !self.has_quorum
    }

    /// When it surely lived. Of older versions only what they say by themselves tells.
    fn lived_at(&self) -> Ticks {
        match self.lived {
            Ticks(0) => self.heard,
            lived => lived,
        }
    }
}

impl Peers {
    /// The nodes that run without the cluster's metadata.
    pub fn empty(&self) -> Vec<NodeId> {
        let empty = self.contacts().filter(|(_, it)| it.is_empty());
        empty.map(|(node, _)| node).collect()
    }

    /// Once a tick. False if others may have decided what is not known here: most voters have not
    /// answered on a link within a session, or a node has newer metadata. Unlike `lost_quorum` it
    /// allows nothing for a process that has just woken up, nor for one that is catching up.
    pub fn is_current(&mut self, voters: &[NodeId], now: Ticks) -> bool {
        let linked = || self.contacts().filter(|(_, it)| it.link.is_some());
        let is_fresh = |lived| lived > self.woke && now.since(lived) < SESSION;
        // A node that is still starting names no version, and may know of a newer one.
        let answer = linked().filter(|(_, it)| is_fresh(it.lived) && it.version > 0);
        let answer = answer.map(|(node, _)| node).chain([self.own]);
        let is_majority = answer.filter(|node| voters.contains(node)).count() * 2 > voters.len();
        let newest = linked().map(|(_, it)| it.version).max().unwrap_or(0);
        // Each change comes to some node first: one that was current has a tick to follow.
        let is_current = is_majority && self.version >= self.due_version.unwrap_or(newest);
        self.due_version = is_current.then_some(newest);
        is_current
    }

    /// The voters that have answered nothing for a session or are back with an empty disk, if this
    /// node is cut off from the quorum without them.
    /// `leader` is the quorum's, as far as is known here.
    pub fn lost_quorum(
        &self,
        voters: &[NodeId],
        leader: Option<NodeId>,
        now: Ticks,
    ) -> Option<Vec<NodeId>> {
        let is_silent = |node: &NodeId| {
            let contact = self.contacts.get(node);
            let lived = contact.map_or(Ticks(0), Contact::lived_at);
            let is_empty = contact.is_some_and(Contact::is_empty);
            *node != self.own && (is_empty || now.since(lived.max(self.woke)) >= SESSION)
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
