//! Votes that this node may have forgotten.
//!
//! A vote is flushed before it is given, but some disks ignore flushes: after a power cut such a
//! node could vote in the same term again, for another candidate, and there would be two leaders in
//! one term. So after a start it votes only in later terms than any in which it may have been asked
//! before. Who had asked was in that term itself, and has kept that: once every other voter has
//! said where it is, none of them can have been further. While one of them is silent, the next
//! election begins so far up that no forgotten one can have been there. That costs one more
//! question, and an election need not wait for a node that may never come back.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};

use super::codec::encode;
use super::{Messages, Quorum, Voters, node, number};
use crate::base::{NodeId, is_planted};

/// No disk forgets as many elections.
const TERMS_FORGOTTEN_MAX: u64 = 1_024;

#[derive(Debug, Default)]
pub struct Past {
    /// Where this node was when it started, or a voter when it was first heard: the highest.
    term: u64,
    /// Voters that have said nothing since the start.
    unheard: BTreeSet<NodeId>,
    /// What is to be sent, beside what the core says.
    pub unsent: Messages,
    /// Planted by a test: the disk is believed.
    #[cfg(test)]
    pub is_trusted: bool,
}

impl Past {
    pub fn new(term: u64, own: NodeId, voters: &Voters) -> Self {
        Self {
            term,
            unheard: voters.all().filter(|node| *node != own).collect(),
            ..Self::default()
        }
    }

    fn hear(&mut self, from: NodeId, term: u64) {
        if self.unheard.remove(&from) {
            self.term = self.term.max(term);
        }
    }

    /// In terms up to this one there may be forgotten votes.
    fn last(&self, voters: &Voters) -> u64 {
        #[cfg(test)]
        if self.is_trusted {
            return 0;
        }
        match voters.all().any(|node| self.unheard.contains(&node)) {
            true => self.term + TERMS_FORGOTTEN_MAX,
            false => self.term,
        }
    }
}

impl Quorum {
    /// There is a new link to this node: it is to know this one's term, and where its log ends.
    pub fn tell_term(&mut self, to: NodeId) {
        if self.term() > 0 {
            // The other node learns the term from it if its own is lower, and does nothing else.
            self.say(MessageType::MsgHeartbeatResponse, self.term(), to);
        }
    }

    /// What is to be sent since the last call, beside that of steps.
    pub fn unsent(&mut self) -> Messages {
        std::mem::take(&mut self.past.unsent)
    }

    fn say(&mut self, kind: MessageType, term: u64, to: NodeId) {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.term = term;
        message.reject = kind != MessageType::MsgHeartbeatResponse;
        message.to = number(to);
        if kind == MessageType::MsgHeartbeatResponse {
            self.announce_log(&mut message);
        }
        let message = encode(&message).map(|message| (to, message));
        self.past.unsent.extend(message);
    }

    /// True for a snapshot by which this node has a vote. An empty node does not take it: it has
    /// forgotten what it had confirmed, so it could make a majority with a leader that was deposed.
    /// The other voters take its vote away first, which such a leader can not bring about.
    pub(super) fn would_count(&self, message: &Message) -> bool {
        let state = message.get_snapshot().get_metadata().get_conf_state();
        state.voters.contains(&number(self.own)) && !is_planted("an empty node counts")
    }

    /// Deals with what would be a second vote. False: the message is nothing of that kind.
    pub(super) fn was_forgotten(&mut self, message: &Message) -> bool {
        let (kind, from) = (message.get_msg_type(), node(message.from));
        // Who asks whether it may try names the term after its own.
        let is_question = kind == MessageType::MsgRequestPreVote;
        let term = message.term - u64::from(is_question);
        self.past.hear(from, term);
        let last = self.past.last(self.voters());
        match kind {
            // It tries again behind that.
            MessageType::MsgRequestPreVote if message.term <= last && self.leader().is_none() => {
                self.say(MessageType::MsgRequestPreVoteResponse, last, from);
            }
            MessageType::MsgRequestVote if message.term <= last => {
                self.say(MessageType::MsgRequestVoteResponse, message.term, from);
            }
            // The own vote would be one, too.
            MessageType::MsgRequestPreVoteResponse | MessageType::MsgTimeoutNow
                if !message.reject && self.term() < last && !self.leads() =>
            {
                self.node.raft.become_follower(last, raft::INVALID_ID);
                if self.may_stand() {
                    let _ = self.node.campaign();
                }
            }
            _ => return false,
        }
        true
    }
}
