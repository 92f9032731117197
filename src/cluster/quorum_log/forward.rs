//! Forwards this node's metadata commands to the controller, and gives up those of clients at their
//! deadlines.

use super::held::{Probe, Timing};
use super::recent::CommandId;
use super::{ClientOrigin, Command, NodeId, Origin, Out, ProposalToken, QuorumLog, Settlement};
use super::{PROBE_RESPONSE, PROPOSE, PROPOSE_FOR_CLIENT};
use crate::deadline::Deadline;
use crate::decide::Refusal;
use thalweg_base::{Span, Ticks};

/// A local command that has no result yet.
pub(super) struct PendingCommand {
    pub token: ProposalToken,
    pub command: Command,
    /// The Raft term in which the command was last sent to the controller.
    pub sent_in_term: Option<u64>,
    /// The request ids under which the command was sent, newest last. A success under any id
    /// completes it, but a rejection only under the newest, because a retry may be accepted.
    sent_as: Vec<u64>,
    /// The deadline of a client's command. The node's own commands wait without a limit.
    deadline: Option<Deadline>,
    /// The last term whose controller was allowed to decide the client's command.
    confirmed_in_term: Option<u64>,
}

impl PendingCommand {
    /// Returns the timing of a client's command, unless it is too late for a decision.
    fn timing(&self, now: Ticks) -> Option<Timing> {
        let deadline = self.deadline?;
        let (age, left) = (
            now.since(deadline.received),
            deadline.decide_by().since(now),
        );
        (left > Span(0)).then_some(Timing { age, left })
    }

    fn is_expired(&self, now: Ticks) -> bool {
        self.deadline.is_some() && self.timing(now).is_none()
    }

    /// Returns true if the command may be among the changes that this node has not seen one by one:
    /// those up to the version `seen_since`.
    pub fn may_be_hidden(&self, seen_since: u64) -> bool {
        let is_older = |it: Deadline| it.known_version < seen_since;
        self.confirmed_in_term.is_some() && self.deadline.is_some_and(is_older)
    }
}

impl QuorumLog {
    /// Queues one of the node's own commands for the controller. `settle` returns its result.
    pub fn propose(&mut self, command: &Command, token: ProposalToken) {
        self.propose_until(command, token, None);
    }

    /// Like `propose`, for a client's command if there is a `deadline`. Such a command is decided
    /// before `Deadline::decide_by` or never, and has a result by `Deadline::respond_by`.
    pub fn propose_until(
        &mut self,
        command: &Command,
        token: ProposalToken,
        deadline: Option<Deadline>,
    ) {
        self.next_id += 1;
        let pending = PendingCommand {
            token,
            command: command.clone(),
            sent_in_term: None,
            sent_as: Vec::new(),
            deadline,
            confirmed_in_term: None,
        };
        self.pending.insert(self.next_id, pending);
    }

    /// Returns true if `settle` would send a command to the controller.
    pub fn has_unsent_commands(&self) -> bool {
        let (term, now) = (self.quorum.term(), self.now);
        let mut pending = self.pending.values();
        pending.any(|it| it.sent_in_term != Some(term) && !it.is_expired(now))
            && self.active_controller().is_some()
    }

    /// Returns the active controller, once all entries of earlier terms are applied locally.
    pub(super) fn active_controller(&self) -> Option<NodeId> {
        let term = self.quorum.term();
        let leader = self.quorum.leader().filter(|_| self.applied_term == term)?;
        (leader != self.local_node || self.speculative.is_some()).then_some(leader)
    }

    /// Sends the pending commands that were not yet sent in the current term.
    pub(super) fn forward_commands(&mut self) {
        let Some(leader) = self.active_controller() else {
            return;
        };
        let (term, now) = (self.quorum.term(), self.now);
        let is_due = |it: &PendingCommand| it.sent_in_term != Some(term) && !it.is_expired(now);
        let unsent: Vec<_> = self.pending.extract_if(.., |_, it| is_due(it)).collect();
        for (mut id, mut pending) in unsent {
            if !pending.sent_as.is_empty() {
                self.next_id += 1;
                id = self.next_id;
            }
            pending.sent_in_term = Some(term);
            pending.sent_as.push(id);
            let node = self.local_node;
            let client = pending.deadline.map(|deadline| {
                let first_id = pending.sent_as[0];
                ClientOrigin {
                    command: CommandId { node, first_id },
                    known_version: deadline.known_version,
                    is_delayed: id != first_id,
                }
            });
            if client.is_none() {
                // Without a probe, the controller decides the command whenever it arrives.
                pending.confirmed_in_term = Some(term);
            }
            self.send_request(leader, Origin { node, id, client }, &pending.command);
            self.pending.insert(id, pending);
        }
    }

    /// Marks all pending commands as unsent.
    pub(super) fn resend_commands(&mut self) {
        for pending in self.pending.values_mut() {
            pending.sent_in_term = None;
        }
    }

    /// Removes the command that was sent under this id.
    pub(super) fn take_pending(&mut self, id: u64) -> Option<PendingCommand> {
        let mut newer = self.pending.range(id..);
        let (key, _) = newer.find(|(_, pending)| pending.sent_as.contains(&id))?;
        let key = *key;
        self.pending.remove(&key)
    }

    fn send_request(&mut self, leader: NodeId, origin: Origin, command: &Command) {
        let mut message = match origin.client {
            None if leader == self.local_node => return self.decide(origin, command),
            Some(_) if leader == self.local_node => return self.hold(origin, command.clone()),
            None => Out(vec![PROPOSE]),
            Some(_) => Out(vec![PROPOSE_FOR_CLIENT]),
        };
        message.u64(origin.id);
        if let Some(client) = origin.client {
            message.u64(client.command.first_id);
            message.u64(client.known_version);
        }
        serde_json::to_writer(&mut message.0, command).expect("a command serializes");
        self.outbox.push((leader, message.0));
    }

    /// Answers a probe, unless this node knows a later term or has no log. The response confirms
    /// the clients' commands that the sender may still decide.
    pub(super) fn on_probe(&mut self, from: NodeId, probe: Probe) {
        if self.quorum.term() > probe.term || self.quorum.last() == 0 {
            return;
        }
        let mut message = Out(vec![PROBE_RESPONSE]);
        probe.write(&mut message);
        for (id, pending) in &mut self.pending {
            let is_sent = pending.sent_in_term == Some(probe.term);
            if let Some(timing) = pending.timing(self.now).filter(|_| is_sent) {
                pending.confirmed_in_term = Some(probe.term);
                [*id, timing.age.0, timing.left.0]
                    .into_iter()
                    .for_each(|it| message.u64(it));
            }
        }
        self.outbox.push((from, message.0));
    }

    /// Returns the timing of a command that this node has proposed to itself, if it still waits.
    pub(super) fn local_timing(&self, id: u64) -> Option<Timing> {
        self.pending.get(&id)?.timing(self.now)
    }

    /// Records that this node, as the controller, decides its own command.
    pub(super) fn mark_confirmed(&mut self, id: u64) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.confirmed_in_term = Some(self.quorum.term());
        }
    }

    /// Fails the clients' commands that can no longer take effect, and those whose response is due.
    pub(super) fn expire_commands(&mut self) {
        let (now, applied_term, seen_since) = (self.now, self.applied_term, self.seen_since);
        self.pending.retain(|_, pending| {
            let Some(deadline) = pending.deadline.filter(|_| pending.is_expired(now)) else {
                return true;
            };
            // An entry that is not applied before one of a later term is never committed.
            let may_commit = (pending.confirmed_in_term).is_some_and(|term| term >= applied_term);
            let refusal = match may_commit || pending.may_be_hidden(seen_since) {
                false => Refusal::NoController,
                true if now >= deadline.respond_by() => Refusal::TimedOut,
                true => return true,
            };
            let (token, outcome) = (Some(pending.token), Err(refusal));
            self.settled.push(Settlement { token, outcome });
            false
        });
    }
}
