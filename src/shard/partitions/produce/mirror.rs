//! The owner's side of mirror appends. They are staged in order, a slice per turn, so that the
//! check of the expected end and the entries of one append are never separated by another.

use std::collections::VecDeque;

use crate::message::{MirrorMessage, MirrorPart};
use crate::partitions::ReplicaManager;
use crate::partitions::acks::ReplyId;
use crate::turn::Turn;
use thalweg_base::limits::PRODUCE_BYTES_PER_TURN_MAX;
use thalweg_base::{Now, ShardId, Ticks};
use thalweg_journal::JournalError;
use thalweg_log::{Append, LogError, MirrorProgress};

/// The partitions of a request that are not completely staged.
pub struct PendingMirror {
    reply: ReplyId,
    /// The request deadline.
    until: Ticks,
    parts: VecDeque<MirrorPart>,
    /// The progress of the first part.
    progress: Option<MirrorProgress>,
}

impl ReplicaManager {
    /// Queues mirror appends for `settle`.
    pub fn mirror(&mut self, requester: ShardId, message: MirrorMessage) {
        let count = message.parts.len();
        self.mirror_appends.push_back(PendingMirror {
            reply: (self.acks).open(requester, message.token, count, message.until),
            until: message.until,
            parts: message.parts.into(),
            progress: None,
        });
    }

    /// Stages up to `PRODUCE_BYTES_PER_TURN_MAX`, and at least one entry.
    #[inline(never)]
    pub(in crate::partitions) fn continue_mirror_appends(&mut self, turn: &mut Turn) {
        if self.journal_is_busy && !self.failed {
            return;
        }
        let mut budget = PRODUCE_BYTES_PER_TURN_MAX.as_usize();
        while let Some(mut pending) = self.mirror_appends.pop_front() {
            if !self.stage_mirror_parts(&mut pending, &mut budget, turn) {
                return self.mirror_appends.push_front(pending);
            }
            self.acks.close(pending.reply, &mut turn.outbox);
        }
    }

    /// Stages or refuses the parts of a request in order. Returns true if none is left.
    fn stage_mirror_parts(
        &mut self,
        pending: &mut PendingMirror,
        budget: &mut usize,
        turn: &mut Turn,
    ) -> bool {
        let now = turn.now;
        while let Some(part) = pending.parts.front() {
            if *budget == 0 {
                return false;
            }
            let (token, progress) = (self.acks.next_token(), &mut pending.progress);
            let result = self.check_mirror_leader(part, now).and_then(|()| {
                let (journal, append) = (&mut self.journal, (part.stream, &part.append));
                (self.partitions).append_mirrored(journal, append, progress, budget, token, now)
            });
            let result = match result {
                Ok(Append::Done(appended)) => Ok(appended),
                Ok(Append::Unfinished) => return false,
                Err(LogError::Journal(JournalError::Busy)) => {
                    self.journal_is_busy = true;
                    return false;
                }
                Err(LogError::NotEnoughReplicas) if progress.is_some() => {
                    Err(LogError::NotEnoughReplicasAfterAppend)
                }
                // The state or the end may be those of a deposed leader.
                Err(error @ LogError::Mirror(_)) => {
                    Err(self.not_leader_if_stale(error, part.stream))
                }
                Err(error) => Err(error),
            };
            if let (Some(times), Ok(_)) = (&mut self.acks.times, result) {
                times.staged(token, &self.journal, true, now.ticks);
            }
            self.note_full(result.as_ref().err());
            (self.acks).add(pending.reply, part.place, result, result.is_ok());
            let deletion = self.partitions.mirrored_deletion(part.stream, &part.append);
            if let Some(end) = deletion.filter(|_| result.is_ok()) {
                let (reply, index) = (pending.reply, self.acks.hold_last(pending.reply));
                self.await_deletion(
                    reply,
                    index,
                    part.stream,
                    end,
                    pending.until,
                    &mut turn.outbox,
                );
            }
            pending.progress = None;
            pending.parts.pop_front();
        }
        true
    }

    /// Fails if leadership may be stale or the ISR is below the minimum, as for `acks=all`.
    fn check_mirror_leader(&self, part: &MirrorPart, now: Now) -> Result<(), LogError> {
        let may_be_stale = self.is_isolated || self.was_paused(now.ticks);
        if may_be_stale && self.partitions.is_shared(part.stream) {
            return Err(LogError::NotLeader);
        }
        if self.partitions.lacks_replicas(part.stream) {
            return Err(LogError::NotEnoughReplicas);
        }
        Ok(())
    }
}
