//! Detects two processes with the same node id. A process on a copied data directory looks like a
//! restart, except that the previous incarnation is still running.
//!
//! The accepting node trusts three incarnations: the one it recently received from, the one that
//! responds at the node's address, and the registered one. Any other is rejected while the node is
//! alive. A rejected process retries, and eventually exits.

use bytes::Bytes;

use crate::connection::Stage;
use crate::hello::Hello;
use crate::kind::DUPLICATE_NODE;
use crate::{LinkEvent, Peers};
use thalweg_base::liveness::{LINK_SILENCE_MAX, REJECTED_MAX, REJECTION_GAP};
use thalweg_base::{NodeId, Ticks};
use thalweg_runtime::ConnectionId;

/// A peer's current incarnation, used to reject a second process with the same node id.
#[derive(Debug, Default)]
pub struct Claim {
    /// The last authenticated incarnation id of the node, or 0 if there is none.
    process: u64,
    /// The last time that this incarnation was known to be alive.
    alive_at: Ticks,
    /// The incarnation id registered in the metadata.
    pub registered: u64,
    /// The process that was last refused, and when it was first refused.
    refused: Option<(u64, Ticks)>,
}

impl Claim {
    pub fn mark_alive(&mut self, process: u64, now: Ticks) {
        (self.process, self.alive_at) = (process, now);
    }

    /// Restarts the liveness timeout after a local pause, during which nothing could be received.
    pub fn on_resume(&mut self, now: Ticks) {
        self.alive_at = now;
    }

    pub fn is_of(&self, process: u64) -> bool {
        self.process == process
    }

    /// Clears the claim after the process is known to have exited.
    pub fn ended(&mut self) {
        self.process = 0;
    }

    /// Notes that a process is refused, and returns when it was refused for the first time.
    fn refuse(&mut self, process: u64, now: Ticks) -> Ticks {
        self.refused.take_if(|(refused, _)| *refused != process);
        self.refused.get_or_insert((process, now)).1
    }

    /// Returns whether `process` must be rejected because another incarnation is alive.
    pub fn conflicts_with(&self, process: u64, now: Ticks) -> bool {
        let is_trusted = [self.process, self.registered].contains(&process);
        self.process != 0 && !is_trusted && now.since(self.alive_at) < LINK_SILENCE_MAX
    }
}

/// A period during which peers reject this process as a duplicate of its node.
#[derive(Clone, Copy, Debug)]
pub struct DuplicateRejection {
    first: Ticks,
    last: Ticks,
    by: NodeId,
}

impl Peers {
    /// Returns the last peer to reject this process as a duplicate, once the rejections have lasted
    /// for `REJECTED_MAX`. The process must then exit.
    pub fn rejected_by(&self) -> Option<NodeId> {
        let DuplicateRejection { first, last, by } = self.refused?;
        (last.since(first) >= REJECTED_MAX).then_some(by)
    }

    /// Updates each peer's registered incarnation id from the metadata.
    pub fn set_registered(&mut self, process_of: impl Fn(NodeId) -> Option<u64>) {
        for (node, contact) in &mut self.contacts {
            contact.claim.registered = process_of(*node).unwrap_or(0);
        }
    }

    /// Rejects a process whose node id belongs to another live incarnation. Returns whether it did.
    pub(crate) fn reject_duplicate(&mut self, id: ConnectionId, other: &Hello, now: Ticks) -> bool {
        let contact = self.contacts.get_mut(&other.from);
        let Some(contact) = contact.filter(|it| it.claim.conflicts_with(other.process, now)) else {
            return false;
        };
        // A node that has restarted is refused for a moment too, and after a power cut its old link
        // may still be open. Only a ping that was answered since then shows that two processes run.
        let refused_since = contact.claim.refuse(other.process, now);
        let are_both_alive = contact.link.is_some() && contact.alive_at > refused_since;
        if are_both_alive && self.may_warn(other.from, now) {
            let from = self.connections.get(&id).and_then(|it| it.from);
            thalweg_base::error!(
                node = other.from.0,
                from = from.map(|address| address.to_string()),
                "rejected a second process with this node id while the first is alive. Either it \
                 runs on a copy of the node's data directory, or two nodes have the same id"
            );
        }
        self.send(id, vec![Bytes::from_static(&[DUPLICATE_NODE])], now);
        // Leave the connection open, so that the peer can read the rejection.
        self.set_stage(id, Stage::Rejected);
        true
    }

    /// Handles a peer's rejection of this process as a duplicate.
    pub(crate) fn on_rejected(&mut self, by: NodeId, now: Ticks) {
        let before = self.refused.filter(|it| now.since(it.last) < REJECTION_GAP);
        let first = before.map_or(now, |it| it.first);
        let last = now;
        self.refused = Some(DuplicateRejection { first, last, by });
        self.disconnect(by);
    }

    /// Handles the handshake response to a probe of a disconnected node's address.
    pub(crate) fn on_probe_response(
        &mut self,
        local: &Hello,
        remote: &Hello,
        proof: &[u8],
        now: Ticks,
    ) {
        if remote.from != local.to || !self.is_proven(remote, local, proof) {
            return;
        }
        let Some(contact) = self.contacts.get_mut(&remote.from) else {
            return;
        };
        if contact.link.is_none() {
            contact.claim.mark_alive(remote.process, now);
            // A new process has bound the address, so the previous one has exited.
            if contact.process != remote.process && !contact.has_ended {
                contact.has_ended = true;
                self.events.push(LinkEvent::ProcessExited);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;

    #[test]
    fn a_second_process_is_accepted_once_the_first_has_exited_or_is_silent() {
        let at = |ms| Ticks(0) + Span::millis(ms);
        let mut claim = Claim::default();
        assert!(!claim.conflicts_with(7, at(0)), "nothing is known");

        claim.mark_alive(7, at(100));
        assert!(!claim.conflicts_with(7, at(200)));
        assert!(claim.conflicts_with(8, at(2_099)));
        assert!(!claim.conflicts_with(8, at(2_100)), "the first is silent");
        claim.ended();
        assert!(!claim.conflicts_with(8, at(200)));
    }

    #[test]
    fn the_registered_process_is_accepted_even_if_a_copy_connected_first() {
        let now = Ticks(0) + Span::seconds(1);
        let mut claim = Claim::default();

        claim.mark_alive(8, now);
        claim.registered = 7;

        assert!(!claim.conflicts_with(7, now));
        assert!(claim.conflicts_with(9, now));
    }
}
