//! Nodes from which nothing comes, or others have taken over: what clients are told of them goes by
//! this.

use super::Peers;
use super::contact::{Contact, ROUND, ROUNDS};
use crate::base::{NodeId, Span, Ticks};

impl Peers {
    /// Others have taken over from a node. True if that was because nothing came from it.
    pub fn is_replaced(&mut self, node: NodeId, now: Ticks) -> bool {
        let Some(contact) = self.contacts.get_mut(&node) else {
            return false;
        };
        // Its link stays: perhaps it tells the node that it was replaced.
        let is_silent = contact.link.is_some() || contact.fell_silent;
        contact.silenced = is_silent.then_some(now);
        is_silent
    }

    /// By the metadata. It is about to lead again, and needs its links for that.
    pub fn is_back(&mut self, node: NodeId, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.silenced = None;
            contact.dial_at = now;
        }
        self.dial(now);
    }

    /// When the clients here are to ask, if `before` other nodes make theirs ask before.
    pub fn round(&self, before: usize, now: Ticks) -> Option<Ticks> {
        let before = u64::try_from(before).ok()?;
        (before < ROUNDS).then(|| now + Span(ROUND.0 * before))
    }

    /// They may not lead any more what they lead by the metadata.
    pub fn doubted(&self, now: Ticks) -> Vec<NodeId> {
        self.those(|contact| contact.is_in_doubt(now))
    }

    /// Their links have just ended, and not for silence.
    pub fn killed(&self, now: Ticks) -> Vec<NodeId> {
        self.those(|contact| contact.has_just_gone(now) && !contact.fell_silent)
    }

    /// Nothing comes from them.
    pub fn silent(&self, now: Ticks) -> Vec<NodeId> {
        self.those(|contact| contact.is_silent(now))
    }

    /// Others take over from them at this moment.
    pub fn just_lost(&self, now: Ticks) -> Vec<NodeId> {
        self.those(|contact| contact.is_news(now))
    }

    /// Clients may still wait for them, and hear of their end later.
    pub fn waited_for(&self, now: Ticks) -> Vec<NodeId> {
        self.those(|contact| contact.is_waited_for(now))
    }

    fn those(&self, is_so: impl Fn(&Contact) -> bool) -> Vec<NodeId> {
        let such = self.contacts().filter(|(_, contact)| is_so(contact));
        such.map(|(node, _)| node).collect()
    }
}
