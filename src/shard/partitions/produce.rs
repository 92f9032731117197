//! Appends batches to partitions.

pub(super) mod mirror;

use std::collections::VecDeque;

use crate::message::{AckWait, Outbox, ProducePart};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::limits::PRODUCE_BYTES_PER_TURN_MAX;
use thalweg_base::{Now, ShardId, Span, Ticks};
use thalweg_journal::JournalError;
use thalweg_log::{
    AckToken, Append, Appended, FirstSequence, LeaderEpoch, LogError, Offset, RecordCheck,
};
use thalweg_runtime::ConnectionId;

use super::ReplicaManager;
use super::acks::ReplyId;
use super::refusals::Batch;

/// A partition counts as new for 10 s after its creation, and for as long as it never had a record
/// (KAFKA-15591). In that time a producer's batch may arrive whose predecessor was refused because
/// the partition did not exist yet.
const NEW_PARTITION_SPAN: Span = Span::seconds(10);

/// The capacity up to which the list of a request is kept for the next.
const SPARE_PARTS_MAX: usize = 256;

/// The least time between two log messages about evicted producers.
const EVICTION_LOG_INTERVAL: Span = Span::seconds(600);

/// The shard and connection that a request came from; no connection means an internal write.
/// Batches of one origin are appended in order.
pub type Origin = (ShardId, Option<ConnectionId>);

/// A request's remaining batches, deferred because the journal was busy or the turn's budget spent.
pub struct PendingProduce {
    pub(super) reply: ReplyId,
    pub(super) origin: Origin,
    pub(super) parts: VecDeque<ProducePart>,
    wait: AckWait,
    /// For a coordinator's write: the leader epoch in which it arrived. It may wait here until this
    /// node leads again, and the coordinator that is loaded then would not know of it.
    leader_epoch: Option<LeaderEpoch>,
    /// The check of the first batch's records, if one turn was not enough for it.
    pub(super) check: Option<Box<RecordCheck>>,
    /// The invalid records in the reply, not counting the first of each batch.
    named_records: usize,
}

impl PendingProduce {
    fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.batch.bytes.len()).sum()
    }
}

impl ReplicaManager {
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
        let leader_epoch = match (origin.1, &parts[..]) {
            (None, [part]) => self.partitions.leader_epoch(part.stream),
            _ => None,
        };
        let pending = PendingProduce {
            reply: self.acks.open(origin.0, token, parts.len(), latest),
            origin,
            parts: parts.into(),
            wait,
            leader_epoch,
            check: None,
            named_records: 0,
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
        if self.journal_is_busy {
            return;
        }
        let mut staged = 0;
        while let Some(pending) = self.pending_produces.pop_front() {
            let bytes = pending.bytes();
            let is_over_limit = staged + bytes > PRODUCE_BYTES_PER_TURN_MAX.as_usize();
            if staged > 0 && (is_over_limit || self.budget.produced == 0) {
                self.has_more_to_stage = true;
                return self.pending_produces.push_front(pending);
            }
            staged += bytes;
            if let Some(rest) = self.stage(pending, turn) {
                return self.pending_produces.push_front(rest);
            }
        }
    }

    /// Continues the first request in `long_checks`: validates more records, or appends a batch.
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
        // Decoders take memory, so only the first request keeps one. The others restart later.
        if !self.long_checks.is_empty() {
            rest.check = None;
        }
        self.long_checks.push_back(rest);
        None
    }

    /// Appends or refuses the batches of a request in order. Returns what is left for later.
    fn append(&mut self, mut pending: PendingProduce, turn: &mut Turn) -> Option<PendingProduce> {
        let now = turn.now;
        while let Some(part) = pending.parts.pop_front() {
            if let Some(error) = self.refusal(&pending, &part, now.ticks) {
                pending.check = None;
                self.refuse(pending.reply, &part, error, now.ticks);
                continue;
            }
            if self.needs_verification(&part) {
                pending.parts.push_front(part);
                self.request_verification(pending, turn);
                return None;
            }
            let token = (pending.wait != AckWait::Nothing).then(|| self.acks.next_token());
            let bytes = || part.batch.bytes.len();
            let appended = match self.journal.admits(&mut self.backlog, bytes) {
                true => self.append_in_order(&part, &mut pending.check, token, now),
                false => Err(JournalError::Busy.into()),
            };
            if let Err(LogError::Journal(JournalError::Busy)) = appended {
                self.journal_is_busy = true;
                pending.parts.push_front(part);
                return Some(pending);
            }
            self.budget.note_produced(self.partitions.take_walked());
            match appended {
                Ok(Append::Done(appended)) => self.accept(&pending, &part, appended, token, now),
                Ok(Append::Unfinished) => {
                    pending.parts.push_front(part);
                    return Some(pending);
                }
                Err(error) => {
                    self.refuse(pending.reply, &part, error, now.ticks);
                    self.name_invalid_records(&mut pending, &part, error);
                }
            }
            pending.check = None;
            self.note_full(appended.as_ref().err());
            if self.budget.produced == 0 && !pending.parts.is_empty() {
                self.has_more_to_stage = true;
                return Some(pending);
            }
        }
        self.acks.close(pending.reply, &mut turn.outbox);
        if pending.parts.capacity() <= SPARE_PARTS_MAX {
            self.spare_parts = pending.parts.into();
        }
        None
    }

    /// Appends a batch, unless an earlier one of its producer may still be resent.
    fn append_in_order(
        &mut self,
        part: &ProducePart,
        check: &mut Option<Box<RecordCheck>>,
        token: Option<AckToken>,
        now: Now,
    ) -> Result<Append, LogError> {
        let mut first = FirstSequence::Zero;
        loop {
            let (partitions, journal) = (&mut self.partitions, &mut self.journal);
            let batch = (&part.batch, first);
            match partitions.append_from(journal, part.stream, batch, check, token, now) {
                Err(LogError::EarlierBatchMissing) if self.must_start_at_zero(part) => {
                    return Err(self.out_of_order(part, 0, now.ticks));
                }
                Err(LogError::EarlierBatchMissing) => {
                    if let Some(error) = self.error_behind_gap(part, 0, now.ticks) {
                        return Err(error);
                    }
                    first = FirstSequence::Any;
                }
                Err(LogError::OutOfOrderSequence { expected, .. }) => {
                    return Err(self.out_of_order(part, expected, now.ticks));
                }
                refused @ Err(LogError::TooManyProducers) => {
                    self.fault_monitor.refused_at = Some(now.ticks);
                    thalweg_base::warn!(
                        "a new idempotent producer is refused, because those of the last hour use \
                         up the memory for producers, or their partition's limit: reuse producers, \
                         or restart the broker with a higher memory limit"
                    );
                    return refused;
                }
                refused @ Err(LogError::TooManyAbortedTransactions) => {
                    self.fault_monitor.refused_at = Some(now.ticks);
                    thalweg_base::warn!(
                        "a new transaction is refused, because its partition has too many aborted \
                         ones: delete old records, or restart the broker with a higher memory limit"
                    );
                    return refused;
                }
                other => return other,
            }
        }
    }

    /// Adds an appended batch to the reply.
    fn accept(
        &mut self,
        pending: &PendingProduce,
        part: &ProducePart,
        appended: Appended,
        token: Option<AckToken>,
        now: Now,
    ) {
        if pending.origin.1.is_none() {
            self.void_verifications_if_marker(part);
        } else if let Some(check) = &mut self.retention.sampler
            && !appended.duplicate
        {
            check.observe(appended.record_time, now.wall);
        }
        if !matches!(pending.wait, AckWait::Replicas(_))
            && let Some(times) = self.commit_times.as_mut().filter(|_| !appended.duplicate)
        {
            let records = part.batch.header.count.unsigned_abs().into();
            times.on_appended(part.stream, appended.base_offset, records, now.ticks);
        }
        if !self.refusals.is_empty() {
            self.record_result(part, Ok(()), now.ticks);
        }
        let token = token.filter(|_| !appended.settled);
        if let (AckWait::Leader(_), Some(token)) = (pending.wait, token) {
            self.partitions
                .ack_on_leader(&self.journal, part.stream, token);
        }
        if let (Some(times), Some(token)) = (&mut self.acks.times, token) {
            times.staged(token, &self.journal, appended.duplicate, now.ticks);
        }
        (self.acks).add(pending.reply, part.place, Ok(appended), token.is_some());
    }

    /// Adds the error of a batch that was not appended to the reply.
    pub(super) fn refuse(
        &mut self,
        reply: ReplyId,
        part: &ProducePart,
        error: LogError,
        now: Ticks,
    ) {
        self.record_result(part, Err(error), now);
        self.acks.add(reply, part.place, Err(error), false);
    }

    /// Adds a result for each further invalid record of a client's batch that has failed with
    /// `error`.
    #[cold]
    fn name_invalid_records(
        &mut self,
        pending: &mut PendingProduce,
        part: &ProducePart,
        error: LogError,
    ) {
        let Some(check) = pending.check.take().filter(|_| pending.origin.1.is_some()) else {
            return;
        };
        let allowed = RecordCheck::INVALID_RECORDS_MAX - pending.named_records;
        for further in check.further_errors(error).iter().take(allowed) {
            (self.acks).add(pending.reply, part.place, Err(*further), false);
            pending.named_records += 1;
        }
    }

    #[cold]
    fn record_result(&mut self, part: &ProducePart, result: Result<(), LogError>, now: Ticks) {
        if let Some(batch) = self.idempotent_batch(part, now) {
            self.refusals.record(&batch, result, now);
        }
    }

    /// Returns the error for a batch whose sequence is not `expected`.
    #[cold]
    fn out_of_order(&self, part: &ProducePart, expected: i32, now: Ticks) -> LogError {
        let found = part.batch.header.base_sequence;
        let error = LogError::OutOfOrderSequence { expected, found };
        let retriable = self.error_behind_gap(part, expected, now);
        retriable.unwrap_or_else(|| self.not_leader_if_stale(error, part.stream))
    }

    #[cold]
    fn error_behind_gap(&self, part: &ProducePart, expected: i32, now: Ticks) -> Option<LogError> {
        let batch = self.idempotent_batch(part, now)?;
        self.refusals.error_behind_gap(&batch, expected, now)
    }

    #[cold]
    fn must_start_at_zero(&self, part: &ProducePart) -> bool {
        let producer_id = part.batch.header.producer_id;
        self.never_had_a_record(part)
            && self
                .topic_history
                .must_start_at_zero(part.stream, producer_id)
    }

    fn never_had_a_record(&self, part: &ProducePart) -> bool {
        let facts = self.partitions.facts(&self.journal, part.stream);
        facts.is_some_and(|facts| facts.end == Offset(0))
    }

    /// Describes a batch for `Refusals`. Returns `None` unless its producer is idempotent.
    fn idempotent_batch(&self, part: &ProducePart, now: Ticks) -> Option<Batch> {
        let header = &part.batch.header;
        let is_recent = |created| now.since(created) < NEW_PARTITION_SPAN;
        (header.producer_id >= 0 && header.base_sequence >= 0).then(|| Batch {
            stream: part.stream,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            sequence: header.base_sequence,
            leader_epoch: self.partitions.leader_epoch(part.stream),
            may_have_moved: self.partitions.set_of(part.stream).is_some()
                || self.moved_in_at.is_some_and(is_recent),
            is_new_partition: self.created_at.is_some_and(is_recent)
                || self.never_had_a_record(part),
        })
    }

    /// Returns the error, if any, that rejects a batch before verification and append.
    fn refusal(
        &self,
        pending: &PendingProduce,
        part: &ProducePart,
        now: Ticks,
    ) -> Option<LogError> {
        let out_of_order = || self.out_of_order(part, 0, now);
        (self.availability_error(pending, part, now))
            .or_else(|| self.skips_first_batch(part).then(out_of_order))
    }

    /// Returns an error if leadership may be stale or the ISR is below the minimum. Internal writes
    /// are still appended within their leader epoch, because the coordinator would only retry them.
    fn availability_error(
        &self,
        pending: &PendingProduce,
        part: &ProducePart,
        now: Ticks,
    ) -> Option<LogError> {
        let (partitions, is_client) = (&self.partitions, pending.origin.1.is_some());
        let epoch = pending.leader_epoch;
        if epoch.is_some() && epoch != partitions.leader_epoch(part.stream) {
            return Some(LogError::NotLeader);
        }
        let was_paused = self.was_paused(now);
        let may_be_stale = self.is_isolated || was_paused;
        if is_client && may_be_stale && partitions.is_shared(part.stream) {
            return Some(LogError::NotLeader);
        }
        let is_acks_all = is_client && matches!(pending.wait, AckWait::Replicas(_));
        let under_min_isr = is_acks_all && partitions.lacks_replicas(part.stream);
        under_min_isr.then_some(LogError::NotEnoughReplicas)
    }

    /// Logs once when the disk becomes full, and once when it has space again.
    fn note_full(&mut self, error: Option<&LogError>) {
        let full = matches!(error, Some(LogError::Journal(JournalError::Full)));
        if full && !self.full {
            self.full = true;
            thalweg_base::error!(
                "the disk of the data directory is full: producers get KAFKA_STORAGE_ERROR until \
                 there is space; delete topics, shorten their retention or delete other files"
            );
        }
        // Small batches may still fit into the last segment of a full disk.
        if self.full && error.is_none() && !self.journal.is_full() {
            self.full = false;
            thalweg_base::info!("the disk has free space again; producers are served");
        }
    }

    /// Logs the producers that were evicted since the last message.
    pub fn log_evicted_producers(&mut self, now: Ticks) {
        let (evicted, (logged, due)) = (self.partitions.evicted_producers(), self.logged_evictions);
        if evicted == logged || now < due {
            return;
        }
        self.logged_evictions = (evicted, now + EVICTION_LOG_INTERVAL);
        if evicted.idle > logged.idle {
            thalweg_base::info!(
                count = evicted.idle - logged.idle,
                "there are many producers, so partitions have evicted those that had not written \
                 for an hour, and have stopped retrying"
            );
        }
        if evicted.oldest > logged.oldest {
            thalweg_base::warn!(
                count = evicted.oldest - logged.oldest,
                "partitions with more producers than a leader accepts have evicted their oldest \
                 ones: reuse producers and transactional ids"
            );
        }
    }

    /// Fails all remaining batches with `error`.
    pub(super) fn fail(&mut self, pending: PendingProduce, error: LogError, out: &mut Outbox) {
        for part in pending.parts {
            self.acks.add(pending.reply, part.place, Err(error), false);
        }
        self.acks.close(pending.reply, out);
    }
}
