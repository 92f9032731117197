//! Which process is a node. A copy of its data directory says the same of itself as the node does:
//! so does a restart, but only once the former process has ended.
//!
//! Who accepts a link has three signs: the process that it knows has spoken lately; the one that
//! answers at the node's own address; and the one that is registered. A process that is none of
//! them is sent away while the node lives. It comes again, and ends if that does not help.

use bytes::Bytes;

use super::connection::Stage;
use super::handshake::Hello;
use super::{LINK_SILENCE_MAX, News, Peers};
use crate::base::plant::is_planted;
use crate::base::{NodeId, Span, Ticks};
use crate::runtime::ConnectionId;
use crate::shard::connection::peer_frames::First;

/// A process that is sent away for this long ends. A node that has restarted is sent away for
/// `LINK_SILENCE_MAX` at most.
pub const REFUSED_MAX: Span = Span::seconds(5);
/// After this time without a refusal the next one is the first again.
const REFUSED_PAUSE: Span = Span::seconds(1);
/// To a process that is sent away. Older versions take it for an odd frame, and dial again.
pub(super) const SENT_AWAY: u8 = First::SentAway as u8;

/// What this node knows of the process that is another one.
#[derive(Debug, Default)]
pub struct Claim {
    /// The process that was last proven to be the node. 0: none is.
    process: u64,
    /// When it last gave a sign of life.
    lived: Ticks,
    /// The one that the metadata have.
    pub registered: u64,
    /// The process that was last refused, and when it was first refused.
    refused: Option<(u64, Ticks)>,
}

impl Claim {
    pub fn lives(&mut self, process: u64, now: Ticks) {
        (self.process, self.lived) = (process, now);
    }

    /// Nobody has listened until now.
    pub fn slept(&mut self, now: Ticks) {
        self.lived = now;
    }

    pub fn is_of(&self, process: u64) -> bool {
        self.process == process
    }

    /// Its process has surely ended.
    pub fn ended(&mut self) {
        self.process = 0;
    }

    /// Notes that a process is refused, and returns when it was refused for the first time.
    fn refuse(&mut self, process: u64, now: Ticks) -> Ticks {
        self.refused.take_if(|(refused, _)| *refused != process);
        self.refused.get_or_insert((process, now)).1
    }

    /// True if this process can not be the node, as another one is, and lives.
    pub fn is_against(&self, process: u64, now: Ticks) -> bool {
        if is_planted("any process is the node") {
            return false;
        }
        let is_known = [self.process, self.registered].contains(&process);
        self.process != 0 && !is_known && now.since(self.lived) < LINK_SILENCE_MAX
    }
}

/// Other nodes take this process for a second one of its node.
#[derive(Clone, Copy, Debug)]
pub struct Refused {
    first: Ticks,
    last: Ticks,
    pub by: NodeId,
}

impl Refused {
    /// This has gone on for too long: the node's other process stays.
    pub fn is_final(&self) -> bool {
        self.last.since(self.first) >= REFUSED_MAX
    }
}

impl Peers {
    /// Which process is registered as each of the others.
    pub fn know_registered(&mut self, process_of: impl Fn(NodeId) -> Option<u64>) {
        for (node, contact) in &mut self.contacts {
            contact.claim.registered = process_of(*node).unwrap_or(0);
        }
    }

    /// Sends a process away that is not the node for which it gives itself out. False: it may be.
    pub(super) fn send_away(&mut self, id: ConnectionId, other: &Hello, now: Ticks) -> bool {
        let contact = self.contacts.get_mut(&other.from);
        let Some(contact) = contact.filter(|it| it.claim.is_against(other.process, now)) else {
            return false;
        };
        // A node that has restarted is refused for a moment too, and after a power cut its old link
        // may still be open. Only a ping that was answered since then shows that two processes run.
        let refused_since = contact.claim.refuse(other.process, now);
        let are_both_alive = contact.link.is_some() && contact.lived > refused_since;
        if are_both_alive && self.may_complain(other.from, now) {
            let from = self.connections.get(&id).and_then(|it| it.from);
            tracing::error!(
                node = other.from.0,
                from = from.map(|address| address.to_string()),
                "a second process wants to be this node, while the first one lives: it is refused. \
                 Either it runs on a copy of the node's data directory, or two nodes were given \
                 one number"
            );
        }
        self.send(id, vec![Bytes::from_static(&[SENT_AWAY])], now);
        // If this side closed it now, the other might not get to read that.
        self.set_stage(id, Stage::SentAway);
        true
    }

    /// Another node has sent this process away.
    pub(super) fn sent_away(&mut self, by: NodeId, now: Ticks) {
        let before = self.refused.filter(|it| now.since(it.last) < REFUSED_PAUSE);
        let first = before.map_or(now, |it| it.first);
        let last = now;
        self.refused = Some(Refused { first, last, by });
        self.break_off(by);
    }

    /// A process has answered at the address of a node whose link is lost.
    pub(super) fn found_at_home(&mut self, own: &Hello, answer: &Hello, proof: &[u8], now: Ticks) {
        if answer.from != own.to || !self.is_proven(answer, own, proof) {
            return;
        }
        let Some(contact) = self.contacts.get_mut(&answer.from) else {
            return;
        };
        if contact.link.is_none() {
            contact.claim.lives(answer.process, now);
            // The address was free for it: the former process has ended.
            if contact.process != answer.process && !contact.has_ended {
                contact.has_ended = true;
                self.news.push(News::Gone);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_process_is_the_node_once_the_first_has_ended_or_is_silent() {
        let at = |ms| Ticks(0) + Span::millis(ms);
        let mut claim = Claim::default();
        assert!(!claim.is_against(7, at(0)), "nothing is known");

        claim.lives(7, at(100));
        assert!(!claim.is_against(7, at(200)));
        assert!(claim.is_against(8, at(2_099)));
        assert!(!claim.is_against(8, at(2_100)), "the first is silent");
        claim.ended();
        assert!(!claim.is_against(8, at(200)));
    }

    #[test]
    fn the_registered_process_is_the_node_though_a_copy_came_first() {
        let now = Ticks(0) + Span::seconds(1);
        let mut claim = Claim::default();

        claim.lives(8, now);
        claim.registered = 7;

        assert!(!claim.is_against(7, now));
        assert!(claim.is_against(9, now));
    }
}
