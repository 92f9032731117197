//! Prevents a double vote after a disk has lost a vote.
//!
//! A vote is flushed before it is sent, but some disks ignore flushes. After a power cut such a
//! node could vote again in the same term, which would allow two leaders. So after a restart it
//! votes only in terms above any in which it may have voted. A candidate has persisted its own
//! term, so the highest term that the other voters report is such a limit. While any voter has not
//! reported, the next election skips more terms than can have been lost. That costs one more
//! pre-vote round, and no election waits for a node that may never return.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};

use super::codec::encode;
use super::{Messages, Quorum, Voters, node, raft_id};
use thalweg_base::{NodeId, is_planted};

/// An upper limit on the number of terms that a disk can lose.
const TERMS_FORGOTTEN_MAX: u64 = 1_024;

#[derive(Debug, Default)]
pub struct VoteGuard {
    /// The maximum of the local term at startup and the first term that each voter has reported.
    term: u64,
    /// Voters that have sent no message since startup.
    unreported: BTreeSet<NodeId>,
    /// The further terms to skip, until a leader is known: see `Quorum::restored_with_seed`.
    pub skipped: u64,
    /// Outgoing messages that do not come from the `raft` crate.
    pub unsent: Messages,
}

impl VoteGuard {
    pub fn new(term: u64, local_node: NodeId, voters: &Voters) -> Self {
        Self {
            term,
            unreported: voters.all().filter(|node| *node != local_node).collect(),
            ..Self::default()
        }
    }

    fn on_peer_term(&mut self, from: NodeId, term: u64) {
        if self.unreported.remove(&from) {
            self.term = self.term.max(term);
        }
    }

    /// Returns the highest term in which a vote may have been lost.
    fn last_unsafe_term(&self, voters: &Voters) -> u64 {
        if is_planted("stored vote trusted") {
            0
        } else if voters.all().any(|node| self.unreported.contains(&node)) {
            self.term + TERMS_FORGOTTEN_MAX + self.skipped
        } else {
            self.term + self.skipped
        }
    }
}

impl Quorum {
    /// Sends the local term and log end to a newly connected node.
    pub fn announce_term(&mut self, to: NodeId) {
        if self.term() > 0 {
            // This message only raises the receiver's term, if that is lower.
            self.send(MessageType::MsgHeartbeatResponse, self.term(), to);
        }
    }

    /// Removes and returns the outgoing messages that are not part of a step.
    pub fn unsent(&mut self) -> Messages {
        std::mem::take(&mut self.vote_guard.unsent)
    }

    fn send(&mut self, kind: MessageType, term: u64, to: NodeId) {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.term = term;
        message.reject = kind != MessageType::MsgHeartbeatResponse;
        message.to = raft_id(to);
        if kind == MessageType::MsgHeartbeatResponse {
            self.announce_log(&mut message);
        }
        let message = encode(&message).map(|message| (to, message));
        self.vote_guard.unsent.extend(message);
    }

    /// Returns true for a snapshot that lists this node as a voter. An empty node ignores it:
    /// having lost its acknowledged entries, it could form a majority with a deposed leader. It
    /// must first be demoted to a learner, which a deposed leader cannot commit.
    pub(super) fn is_voter_in_snapshot(&self, message: &Message) -> bool {
        let state = message.get_snapshot().get_metadata().get_conf_state();
        state.voters.contains(&raft_id(self.local_node)) && !is_planted("an empty node counts")
    }

    /// Intercepts a message that could cause a second vote in a term. Returns true if it did.
    pub(super) fn prevent_double_vote(&mut self, message: &Message) -> bool {
        let (kind, from) = (message.get_msg_type(), node(message.from));
        // A pre-vote request carries the sender's term plus one.
        let is_pre_vote = kind == MessageType::MsgRequestPreVote;
        let term = message.term - u64::from(is_pre_vote);
        self.vote_guard.on_peer_term(from, term);
        if self.leader().is_some() {
            self.vote_guard.skipped = 0;
        }
        let last = self.vote_guard.last_unsafe_term(self.voters());
        match kind {
            // The candidate retries with a term above `last`.
            MessageType::MsgRequestPreVote if message.term <= last && self.leader().is_none() => {
                self.send(MessageType::MsgRequestPreVoteResponse, last, from);
            }
            MessageType::MsgRequestVote if message.term <= last => {
                self.send(MessageType::MsgRequestVoteResponse, message.term, from);
            }
            // A vote for itself could be a second vote too.
            MessageType::MsgRequestPreVoteResponse | MessageType::MsgTimeoutNow
                if !message.reject && self.term() < last && !self.leads() =>
            {
                self.node.raft.become_follower(last, raft::INVALID_ID);
                if self.may_campaign() {
                    let _ = self.node.campaign();
                }
            }
            _ => return false,
        }
        true
    }
}
