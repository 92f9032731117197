//! Lets the voter with the longest log win an election after a restart.
//!
//! With healthy disks any winner has every committed entry. A node whose disk was rolled back has
//! lost entries that it acknowledged, and could elect a node that lacks committed entries, although
//! a third node that has them is running. So nodes announce their logs on every new link. For a
//! limited time a node without a leader neither campaigns with a log that is shorter than an
//! announced one, nor votes for such a log.

use raft::eraftpb::{Message, MessageType};

use super::{ELECTION_TICKS, Quorum, node};

/// How long to wait for the voter with the longest log, which may be down or lack a majority.
const WAIT_TICKS: usize = 3 * ELECTION_TICKS;

/// Term and index of the last entry of a log. Raft compares logs in this order.
type LogEnd = (u64, u64);

/// The longest log that another voter has announced since this node last had a leader.
#[derive(Debug, Default)]
pub struct LongestLog {
    end: LogEnd,
    ticks_left: usize,
}

impl LongestLog {
    fn exceeds(&self, end: LogEnd) -> bool {
        self.ticks_left > 0 && self.end > end
    }
}

impl Quorum {
    pub(crate) fn log_end(&self) -> LogEnd {
        let log = &self.node.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// Adds this node's log to a heartbeat response, in two fields that raft does not read there.
    pub(super) fn announce_log(&self, message: &mut Message) {
        (message.log_term, message.reject_hint) = self.log_end();
    }

    /// Records a log announcement. Returns true for a pre-vote request with a shorter log, which
    /// must be ignored.
    pub(super) fn is_outranked(&mut self, message: &Message) -> bool {
        let announced = (message.log_term, message.reject_hint);
        match message.get_msg_type() {
            MessageType::MsgHeartbeatResponse
                if announced > self.longest.end
                    && self.voters().voters.contains(&node(message.from)) =>
            {
                self.longest = LongestLog {
                    end: announced,
                    ticks_left: WAIT_TICKS,
                };
                false
            }
            MessageType::MsgRequestPreVote => {
                self.longest.exceeds((message.log_term, message.index))
            }
            MessageType::MsgAppend | MessageType::MsgHeartbeat if message.term >= self.term() => {
                self.longest = LongestLog::default();
                false
            }
            _ => false,
        }
    }

    /// Counts a tick. Returns true if this node must not begin an election yet.
    pub(super) fn awaits_longer_log(&mut self) -> bool {
        self.longest.ticks_left = self.longest.ticks_left.saturating_sub(1);
        self.leader().is_none() && self.longest.exceeds(self.log_end())
    }
}
