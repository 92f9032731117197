//! Dials peers with a backoff, and decides when the reason of a failed dial is logged.

use std::collections::BTreeMap;

use crate::connection::{PeerConnection, Stage};
use crate::hello::Purpose;
use crate::{Context, LinkEvent, Peer, Peers};
use thalweg_base::liveness::REDIAL_WAIT_MAX;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_runtime::{ConnectionId, Dial, DialRefusal, DialTicket};

/// How long dial failures go unlogged, since they are normal during a start or restart.
const GRACE: Span = Span::seconds(3);
/// The same reason is logged again after this time, another one after `GRACE`.
const REPEAT: Span = Span::seconds(60);

/// The nodes whose last dial failed.
#[derive(Debug, Default)]
pub struct DialFailures(BTreeMap<NodeId, Failing>);

#[derive(Debug)]
struct Failing {
    /// The time of the last log line, or else of the first failure.
    since: Ticks,
    /// The last logged reason.
    logged: Option<String>,
}

impl DialFailures {
    /// Records a failed dial. True if its reason should be logged.
    pub fn failed(&mut self, node: NodeId, reason: &str, now: Ticks) -> bool {
        let failing = self.0.entry(node).or_insert(Failing {
            since: now,
            logged: None,
        });
        let is_same = failing.logged.as_deref() == Some(reason);
        let is_due = now.since(failing.since) >= if is_same { REPEAT } else { GRACE };
        if is_due {
            (failing.since, failing.logged) = (now, Some(reason.to_owned()));
        }
        is_due
    }

    /// Clears a node's failures after a connection in either direction.
    pub fn connected(&mut self, node: NodeId) {
        self.0.remove(&node);
    }
}

impl Peers {
    /// Dials the nodes that have no link and whose backoff has passed.
    pub fn dial(&mut self, now: Ticks) {
        let mut due = Vec::new();
        for (node, contact) in &mut self.contacts {
            let is_due = contact.dial_at <= now && contact.link.is_none() && !contact.is_dialled;
            let is_probed = contact.process != 0 && !contact.has_ended;
            if is_due && (self.local_node < *node || is_probed) {
                contact.is_dialled = true;
                due.push(*node);
            }
        }
        due.into_iter().for_each(|node| self.start_dial(node, None));
    }

    /// Dials a node immediately when the metadata shows that it has rejoined, since it will soon
    /// lead again.
    pub fn on_rejoined(&mut self, node: NodeId, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.dial_at = now;
        }
        self.dial(now);
    }

    /// Records a lost link and redials immediately, to find out whether the peer's process has
    /// exited.
    pub fn lost(&mut self, node: NodeId, has_left: bool, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            (contact.lost, contact.has_left) = (now, has_left);
        }
        self.dial_failures.connected(node);
        self.dial(now);
    }

    /// Dials a node. If `control` is set, the dial is for that link's records connection.
    pub(crate) fn start_dial(&mut self, node: NodeId, control: Option<ConnectionId>) {
        if let Some(peer) = self.peer(node).cloned() {
            let ticket = self.dial_address(peer);
            self.dials.insert(ticket, (node, control));
        }
    }

    pub(crate) fn dial_address(&mut self, peer: Peer) -> DialTicket {
        self.next_ticket += 1;
        let (ticket, host, port) = (DialTicket(self.next_ticket), peer.host, peer.port);
        self.dials_out.push(Dial { ticket, host, port });
        ticket
    }

    /// Handles the outcome of a dial. Returns the end of the backoff, if one begins: the caller
    /// must call `dial` at that time.
    pub fn dialled(
        &mut self,
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
        context: &mut Context<'_>,
    ) -> Option<Ticks> {
        let now = context.now;
        let Some((node, control)) = self.dials.remove(&ticket) else {
            self.query_dialled(ticket, outcome.ok(), context);
            return None;
        };
        if let Some(control) = control {
            match outcome {
                Ok(id) => self.send_records_hello(id, node, control, context),
                Err(_) => self.end(control),
            }
            return None;
        }
        let contact = self.contacts.get_mut(&node)?;
        let redial_at = now + contact.dial_wait;
        contact.dial_at = redial_at;
        contact.dial_wait = Span(contact.dial_wait.0 * 2).min(REDIAL_WAIT_MAX);
        if outcome.is_ok() {
            self.dial_failures.connected(node);
        }
        match outcome {
            // The peer is responsible for dialling the link. This node only probes its incarnation
            // id.
            Ok(id) if self.local_node > node => self.send_hello(id, node, Purpose::Probe, context),
            Ok(id) => self.send_hello(id, node, Purpose::Link, context),
            Err(refusal) => {
                contact.is_dialled = false;
                // All shards dial the same address, and a planned stop closes it.
                let is_expected = refusal.nobody_listens && contact.has_left;
                let is_logged = self.shard == ShardId::ZERO && !is_expected;
                if is_logged && self.dial_failures.failed(node, &refusal.words, now) {
                    thalweg_base::warn!("cannot reach node {}: {}", node.0, refusal.words);
                }
                if refusal.nobody_listens && !contact.has_ended && contact.link.is_none() {
                    contact.has_ended = true;
                    contact.claim.ended();
                    self.events.push(LinkEvent::ProcessExited);
                }
            }
        }
        Some(redial_at)
    }

    fn send_hello(
        &mut self,
        id: ConnectionId,
        node: NodeId,
        purpose: Purpose,
        context: &mut Context<'_>,
    ) {
        let hello = self.hello(node, context);
        let mut greeting = hello.encode();
        purpose.append_to(&mut greeting);
        if purpose != Purpose::Probe {
            self.append_level(&mut greeting);
        }
        let stage = if self.local_node > node {
            Stage::Probing(hello)
        } else {
            Stage::HelloSent(hello, purpose)
        };
        let connection = PeerConnection::new(stage, None, context.now);
        self.add_connection(id, connection);
        self.send(id, vec![greeting.into()], context.now);
    }

    fn send_records_hello(
        &mut self,
        id: ConnectionId,
        node: NodeId,
        control: ConnectionId,
        context: &mut Context<'_>,
    ) {
        let Some(link) = self.awaits_records(control) else {
            // The link has ended during the dial.
            let connection = PeerConnection::new(Stage::Accepted, None, context.now);
            self.add_connection(id, connection);
            return self.end(id);
        };
        self.send_hello(id, node, Purpose::Records { link }, context);
        self.adopt_records(control, id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_logged_once_a_minute_and_when_its_reason_changes() {
        let (node, mut failures) = (NodeId(2), DialFailures::default());
        let at = |seconds| Ticks(5) + Span::seconds(seconds);

        let dials = [
            (0, "a"),
            (2, "a"),
            (3, "a"),
            (62, "a"),
            (63, "a"),
            (64, "b"),
            (66, "b"),
        ];
        let logged = dials.map(|(seconds, reason)| failures.failed(node, reason, at(seconds)));
        failures.connected(node);

        assert_eq!(logged, [false, false, true, false, true, false, true]);
        assert!(!failures.failed(node, "c", at(200)));
    }
}
