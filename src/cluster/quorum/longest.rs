//! Lets the voter with the longest log win an election after a restart.
//!
//! With sound disks any winner has every committed entry. A node whose disk was rolled back has
//! forgotten what it confirmed, and could elect a node that lacks committed entries, although a
//! third one that has them is running. So nodes announce their logs on every new link. For a
//! limited time a node without a leader neither campaigns with a log that is shorter than an
//! announced one, nor votes for such a log.

use raft::eraftpb::{Message, MessageType};

use super::{ELECTION_TICKS, Quorum, node};

/// The voter with the longest log may be unable to win, as it has stopped or reaches no majority.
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
    fn log_end(&self) -> LogEnd {
        let log = &self.node.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// Adds this node's log to a heartbeat response, in two fields that raft does not read there.
    pub(super) fn announce_log(&self, message: &mut Message) {
        (message.log_term, message.reject_hint) = self.log_end();
    }

    /// Notes an announcement. Returns true if the message is to be ignored, because it asks for
    /// support for a shorter log.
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
