//! Sends the changes that this node wants to have decided to the leader of the quorum.

use super::{ASK, Command, NodeId, Open, Origin, Out, QuorumLog};

impl QuorumLog {
    /// The metadata as it will be once all of this leader's proposals are committed.
    #[cfg(test)]
    pub fn proposed(&self) -> Option<&super::Metadata> {
        self.ahead.as_ref()
    }

    /// True if `settle` would put a command to the leader.
    pub fn has_unasked(&self) -> bool {
        let term = self.quorum.term();
        let mut open = self.open.values();
        open.any(|open| open.asked_in != Some(term)) && self.decider().is_some()
    }

    /// The leader, if everything that its predecessors decided is known here, and it decides.
    fn decider(&self) -> Option<NodeId> {
        let term = self.quorum.term();
        let leader = self.quorum.leader().filter(|_| self.settled_term == term)?;
        (leader != self.own || self.ahead.is_some()).then_some(leader)
    }

    /// Puts commands to a leader that has not heard them.
    pub(super) fn ask(&mut self) {
        let Some(leader) = self.decider() else {
            return;
        };
        let term = self.quorum.term();
        let unasked = self.open.extract_if(.., |_, it| it.asked_in != Some(term));
        for (mut id, mut open) in unasked.collect::<Vec<_>>() {
            if !open.sent_as.is_empty() {
                self.next_id += 1;
                id = self.next_id;
            }
            open.asked_in = Some(term);
            open.sent_as.push(id);
            self.send_request(leader, id, &open.command);
            self.open.insert(id, open);
        }
    }

    /// Removes the command that was sent under this id.
    pub(super) fn take_open(&mut self, id: u64) -> Option<Open> {
        let mut newer = self.open.range(id..);
        let (key, _) = newer.find(|(_, open)| open.sent_as.contains(&id))?;
        let key = *key;
        self.open.remove(&key)
    }

    fn send_request(&mut self, leader: NodeId, id: u64, command: &Command) {
        if leader == self.own {
            return self.decide(Origin { node: leader, id }, command);
        }
        let mut letter = Out(vec![ASK]);
        letter.u64(id);
        serde_json::to_writer(&mut letter.0, command).expect("plain data has a form");
        self.letters.push((leader, letter.0));
    }
}
