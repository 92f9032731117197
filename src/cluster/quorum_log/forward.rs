//! Forwards this node's metadata commands to the controller.

use super::{Command, NodeId, Origin, Out, PROPOSE, PendingCommand, QuorumLog};
use thalweg_base::is_planted;

impl QuorumLog {
    /// Returns the metadata as it will be once all of this controller's proposals are committed.
    pub fn proposed(&self) -> Option<&super::Metadata> {
        self.speculative.as_ref()
    }

    /// Counts the commands with which clients have placed replicas through this controller.
    pub fn placements(&self) -> u64 {
        self.placements
    }

    /// Returns true if `settle` would send a command to the controller.
    pub fn has_unsent_commands(&self) -> bool {
        let term = self.quorum.term();
        let mut pending = self.pending.values();
        pending.any(|pending| pending.sent_in_term != Some(term))
            && self.active_controller().is_some()
    }

    /// Returns the active controller, once all entries of earlier terms are applied locally.
    fn active_controller(&self) -> Option<NodeId> {
        let term = self.quorum.term();
        let leader = self.quorum.leader().filter(|_| self.applied_term == term)?;
        (leader != self.local_node || self.speculative.is_some()).then_some(leader)
    }

    /// Sends the pending commands that were not yet sent in the current term.
    pub(super) fn forward_commands(&mut self) {
        let Some(leader) = self.active_controller() else {
            return;
        };
        let term = self.quorum.term();
        let unsent = self
            .pending
            .extract_if(.., |_, it| it.sent_in_term != Some(term));
        for (mut id, mut pending) in unsent.collect::<Vec<_>>() {
            if !pending.sent_as.is_empty() {
                self.next_id += 1;
                id = self.next_id;
            }
            pending.sent_in_term = Some(term);
            pending.sent_as.push(id);
            self.send_request(leader, id, &pending.command);
            self.pending.insert(id, pending);
        }
    }

    /// Marks all pending commands as unsent.
    pub(super) fn resend_commands(&mut self) {
        for pending in self.pending.values_mut() {
            pending.sent_in_term.take_if(|_| !is_planted("no resend"));
        }
    }

    /// Removes the command that was sent under this id.
    pub(super) fn take_pending(&mut self, id: u64) -> Option<PendingCommand> {
        let mut newer = self.pending.range(id..);
        let (key, _) = newer.find(|(_, pending)| pending.sent_as.contains(&id))?;
        let key = *key;
        self.pending.remove(&key)
    }

    fn send_request(&mut self, leader: NodeId, id: u64, command: &Command) {
        if leader == self.local_node {
            return self.decide(Origin { node: leader, id }, command);
        }
        let mut message = Out(vec![PROPOSE]);
        message.u64(id);
        serde_json::to_writer(&mut message.0, command).expect("a command serializes");
        self.outbox.push((leader, message.0));
    }
}
