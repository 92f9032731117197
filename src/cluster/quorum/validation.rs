//! Validates Raft messages from other nodes.

use raft::eraftpb::{Entry, Message, MessageType};

use super::{MessageError, Quorum};

/// The highest accepted term or index: far above any real value, and far below an overflow.
const NUMBER_MAX: u64 = 1 << 60;

impl Quorum {
    /// Rejects messages that no correct node sends, because the crate would panic on them.
    pub(super) fn check(
        &self,
        message: &Message,
        has_diverged: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), MessageError> {
        let log = &self.node.raft.raft_log;
        let numbers = [
            message.term,
            message.log_term,
            message.index,
            message.commit,
        ];
        if message.term == 0 || numbers.iter().any(|number| *number > NUMBER_MAX) {
            return Err(MessageError::Malformed);
        }
        // Raft does not act on messages from an older term.
        if message.term < self.term() {
            return Ok(());
        }
        let follows = |(position, entry): (usize, &Entry)| {
            entry.index == message.index + 1 + position as u64 && entry.term <= message.term
        };
        match message.get_msg_type() {
            MessageType::MsgAppend => {
                let is_contiguous = message.entries.iter().enumerate().all(follows);
                let differs = |entry: &Entry| {
                    let is_committed = entry.index <= log.committed;
                    let local_term = log.term(entry.index);
                    is_committed && local_term.is_ok_and(|term| term != 0 && term != entry.term)
                };
                match message.entries.iter().any(differs) {
                    _ if !is_contiguous => Err(MessageError::Malformed),
                    true => Err(MessageError::Diverged),
                    false => Ok(()),
                }
            }
            MessageType::MsgHeartbeat if message.commit > log.last_index() => {
                Err(MessageError::Lost)
            }
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
                if self.leads() && message.index.max(message.commit) > log.last_index() =>
            {
                Err(MessageError::Diverged)
            }
            MessageType::MsgSnapshot => {
                let header = message.get_snapshot().get_metadata();
                let is_valid = header.index > 0 && !header.get_conf_state().voters.is_empty();
                match is_valid {
                    false => Err(MessageError::Malformed),
                    true if has_diverged(&message.get_snapshot().data) => {
                        Err(MessageError::Diverged)
                    }
                    true => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
