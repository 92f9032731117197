//! Appends batches to partitions.

use std::collections::VecDeque;

use crate::base::limits::PRODUCE_BYTES_PER_TURN_MAX;
use crate::base::{ShardId, Ticks, is_planted};
use crate::journal::JournalError;
use crate::log::{Append, LogError, RecordCheck};
use crate::runtime::ConnectionId;
use crate::shard::message::{AckWait, Outbox, ProducePart};
use crate::shard::timers::Token;
use crate::shard::turn::Turn;

use super::Owner;
use super::acks::ReplyId;

/// The connection that a request came from, and its shard: their batches are appended in order.
/// None: that shard's own batches.
pub type Origin = (ShardId, Option<ConnectionId>);

/// The batches of one request that were not appended, because the journal was too busy, or the turn
/// has looked into enough of them.
pub struct PendingProduce {
    pub(super) reply: ReplyId,
    pub(super) origin: Origin,
    pub(super) parts: VecDeque<ProducePart>,
    wait: AckWait,
    /// The check of the first batch's records, if one turn was not enough for it.
    check: Option<Box<RecordCheck>>,
}

impl PendingProduce {
    fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.batch.bytes.len()).sum()
    }
}

impl Owner {
    /// Appends the batches in order. If the journal is too busy for one, that and all later
    /// requests are queued, which keeps the order of each producer.
    pub fn produce(
        &mut self,
        origin: Origin,
        token: Token,
        parts: Vec<ProducePart>,
        wait: AckWait,
        turn: &mut Turn,
    ) {
        let latest = wait.until().unwrap_or(Ticks::MAX);
        let pending = PendingProduce {
            reply: self.acks.open((origin.0, token), parts.len(), latest),
            origin,
            parts: parts.into(),
            wait,
            check: None,
        };
        if self.failed {
            let stopped = LogError::Journal(JournalError::Stopped);
            return self.fail(pending, stopped, &mut turn.outbox);
        }
        if !self.pending_produces.is_empty() || self.budget.produced == 0 {
            self.has_more_to_stage = true;
            return self.pending_produces.push_back(pending);
        }
        if let Some(rest) = self.stage(pending, turn) {
            self.pending_produces.push_back(rest);
        }
    }

    /// Retries what the journal was too busy for, up to `PRODUCE_BYTES_PER_TURN_MAX` and at least
    /// one request.
    pub(super) fn retry_produces(&mut self, turn: &mut Turn) {
        self.has_more_to_stage = false;
        if self.journal_is_busy {
            return;
        }
        let mut staged = 0;
        while let Some(pending) = self.pending_produces.pop_front() {
            let bytes = pending.bytes();
            let much = staged + bytes > PRODUCE_BYTES_PER_TURN_MAX.as_usize();
            if staged > 0 && (much || self.budget.produced == 0) {
                self.has_more_to_stage = true;
                return self.pending_produces.push_front(pending);
            }
            staged += bytes;
            if let Some(rest) = self.stage(pending, turn) {
                return self.pending_produces.push_front(rest);
            }
        }
    }

    /// Goes on with the first of `long_checks`: checks more records, or appends a batch.
    pub(super) fn continue_checks(&mut self, turn: &mut Turn) {
        if self.journal_is_busy {
            self.checks_are_due = !self.long_checks.is_empty();
            return;
        }
        if let Some(first) = self.long_checks.pop_front()
            && let Some(rest) = self.append(first, turn)
        {
            self.long_checks.push_front(rest);
        }
    }

    /// Appends the batches, unless the request belongs in `long_checks`. Returns what is left for
    /// later.
    fn stage(&mut self, pending: PendingProduce, turn: &mut Turn) -> Option<PendingProduce> {
        let origin = pending.origin;
        // The broker's own batches need no order among each other.
        if origin.1.is_some() && self.unverified.has(origin) {
            self.unverified.wait(pending);
            return None;
        }
        if self.long_checks.iter().any(|long| long.origin == origin) {
            self.long_checks.push_back(pending);
            return None;
        }
        let mut rest = self.append(pending, turn)?;
        if rest.check.is_none() {
            return Some(rest);
        }
        // A decoder takes memory, so that only the first keeps its own. Others begin anew.
        if !self.long_checks.is_empty() {
            rest.check = None;
        }
        self.long_checks.push_back(rest);
        None
    }

    /// Returns what is left for later.
    fn append(&mut self, mut pending: PendingProduce, turn: &mut Turn) -> Option<PendingProduce> {
        while let Some(part) = pending.parts.pop_front() {
            let hindrance = self.hindrance(&pending, &part, turn.now.ticks);
            if let Some(error) = self.refusal(&part, hindrance) {
                self.acks.add(pending.reply, part.place, Err(error), false);
                continue;
            }
            if self.is_in_doubt(&part) {
                pending.parts.push_front(part);
                self.ask_about(pending, turn);
                return None;
            }
            let waits = pending.wait != AckWait::Nothing;
            let token = waits.then(|| self.acks.next_token());
            let (partitions, journal) = (&mut self.partitions, &mut self.journal);
            let check = &mut pending.check;
            let appended =
                partitions.append(journal, part.stream, &part.batch, check, token, turn.now);
            if let Err(LogError::Journal(JournalError::Busy)) = appended {
                self.journal_is_busy = true;
                pending.parts.push_front(part);
                return Some(pending);
            }
            self.budget.note_produced(self.partitions.take_walked());
            let appended = match appended {
                Ok(Append::Done(appended)) => Ok(appended),
                Ok(Append::Unfinished) => {
                    pending.parts.push_front(part);
                    return Some(pending);
                }
                Err(error @ LogError::OutOfOrderSequence { .. }) => {
                    Err(self.unless_unsure(error, part.stream))
                }
                Err(error) => Err(error),
            };
            pending.check = None;
            if let Some(inquiry) = &mut self.clock_inquiry
                && pending.origin.1.is_some()
                && let Ok(appended) = appended
                && !appended.duplicate
            {
                inquiry.hear(appended.record_time, turn.now.wall);
            }
            self.note_full(appended.as_ref().err());
            let waits = waits && appended.is_ok_and(|appended| !appended.settled);
            if let (AckWait::Leader(_), Some(token)) = (pending.wait, token.filter(|_| waits)) {
                self.partitions
                    .trust_leader(&self.journal, part.stream, token);
            }
            self.acks.add(pending.reply, part.place, appended, waits);
            if self.budget.produced == 0 && !pending.parts.is_empty() {
                self.has_more_to_stage = true;
                return Some(pending);
            }
        }
        self.acks.close(pending.reply, &mut turn.outbox);
        None
    }

    /// Why a replicated partition takes nothing of a client now. What the broker itself writes is
    /// appended all the same, and waits: a coordinator would only write it again.
    fn hindrance(
        &self,
        pending: &PendingProduce,
        part: &ProducePart,
        now: Ticks,
    ) -> Option<LogError> {
        let (partitions, is_client) = (&self.partitions, pending.origin.1.is_some());
        let has_slept = now < self.doubts_until && !is_planted("old producer state judges");
        let is_in_doubt = self.is_cut_off || has_slept;
        if is_client && is_in_doubt && partitions.is_shared(part.stream) {
            return Some(LogError::NotLeader);
        }
        let asks_for_all = is_client && matches!(pending.wait, AckWait::Replicas(_));
        let is_short = asks_for_all && partitions.lacks_replicas(part.stream);
        is_short.then_some(LogError::NotEnoughReplicas)
    }

    /// Logs once when the disk becomes full, and once when it has space again.
    fn note_full(&mut self, error: Option<&LogError>) {
        let full = matches!(error, Some(LogError::Journal(JournalError::Full)));
        if full && !self.full {
            tracing::error!(
                "the disk of the data directory is full: producers get KAFKA_STORAGE_ERROR until \
                 there is space; delete topics, shorten their retention or delete other files"
            );
        }
        if self.full && error.is_none() {
            tracing::info!("the disk has free space again; producers are served");
        }
        self.full = full || self.full && error.is_some();
    }

    /// Fails all remaining batches with `error`.
    pub(super) fn fail(&mut self, pending: PendingProduce, error: LogError, out: &mut Outbox) {
        for part in pending.parts {
            self.acks.add(pending.reply, part.place, Err(error), false);
        }
        self.acks.close(pending.reply, out);
    }
}
