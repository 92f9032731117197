//! Keeps an idempotent producer's batches in order after a retriable error.
//!
//! A producer has up to five requests in flight. If batch n is refused with a retriable error,
//! batch n+1 must not be appended ahead of it, and must not get OUT_OF_ORDER_SEQUENCE_NUMBER:
//! librdkafka then bumps its epoch and writes again what other partitions have stored unanswered.
//!
//! So the shard remembers the oldest refused batch of each producer and partition. A later batch
//! that the producer's state in the log does not prove to be the next gets the same error.
//!
//! The shard does not see every refusal: another node may have answered NOT_LEADER_OR_FOLLOWER, or
//! the partition did not exist yet. Where that is possible, a batch behind a gap is itself refused
//! once. Producers resend from their oldest batch in flight, so if the same batch comes again the
//! gap is real, and Kafka's rules apply.
//!
//! As in Kafka, a replica knows producers only from the batches that it has stored. If a batch is
//! deleted while its producer still retries it, and a replica that never had it becomes the leader,
//! it is written again. Later batches may then get OUT_OF_ORDER_SEQUENCE_NUMBER.

use std::collections::BTreeMap;

use thalweg_base::limits::REFUSALS_MAX;
use thalweg_base::scale::Limit;
use thalweg_base::{Span, Ticks};
use thalweg_journal::{JournalError, StreamId};
use thalweg_log::{LeaderEpoch, LogError};

/// How long a refusal is remembered. A producer that has not resent the batch within Java's default
/// `request.timeout.ms` has given it up.
const REFUSAL_LIFETIME: Span = Span::seconds(30);
/// How often expired refusals are removed.
const SWEEP_INTERVAL: Span = Span::seconds(1);

/// A batch of an idempotent producer, as its partition's leader receives it.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    pub stream: StreamId,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub sequence: i32,
    /// The partition's leader epoch, or `None` if the partition is not on this shard.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether another shard may have rejected an earlier batch, because the partition is
    /// replicated or has just changed its shard.
    pub may_have_moved: bool,
    /// Whether the partition is so new that the producer's first batch may not have found it.
    pub is_new_partition: bool,
}

/// The oldest batch that a producer has to resend.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    sequence: i32,
    error: LogError,
    /// The only leader epoch in which the refusal holds: another leader may have accepted the
    /// batch.
    leader_epoch: Option<LeaderEpoch>,
    until: Ticks,
}

/// The refused batches of one shard's partitions; at most `REFUSALS_MAX`.
#[derive(Debug, Default)]
pub struct Refusals {
    /// The oldest refused batch by partition, producer id and producer epoch.
    oldest: BTreeMap<(StreamId, i64, i16), Refusal>,
    sweep_at: Ticks,
}

impl Batch {
    fn key(&self) -> (StreamId, i64, i16) {
        (self.stream, self.producer_id, self.producer_epoch)
    }
}

impl Refusals {
    pub fn is_empty(&self) -> bool {
        self.oldest.is_empty()
    }

    /// Returns the retriable error for a batch that skips the `expected` sequence, or `None` if no
    /// earlier batch can still be resent.
    pub fn error_behind_gap(&self, batch: &Batch, expected: i32, now: Ticks) -> Option<LogError> {
        // 0 also stands for a producer that the partition does not know, at whatever sequence.
        if expected != 0 && !is_after(batch.sequence, expected) {
            return None;
        }
        if let Some(refusal) = self.find(batch, now) {
            return is_after(batch.sequence, refusal.sequence).then_some(refusal.error);
        }
        let may_be_refused = batch.may_have_moved || batch.is_new_partition && expected == 0;
        may_be_refused.then_some(LogError::EarlierBatchMissing)
    }

    /// Records whether a batch was appended or rejected.
    pub fn record(&mut self, batch: &Batch, result: Result<(), LogError>, now: Ticks) {
        self.sweep(now);
        let refused = self.find(batch, now).map(|refusal| refusal.sequence);
        let is_behind = refused.is_some_and(|refused| is_after(batch.sequence, refused));
        match result {
            Err(error) if is_retriable(error) && !is_behind => self.insert(batch, error, now),
            Err(_) if is_behind => {}
            // The refused batch is still to come behind this one.
            _ if refused.is_some_and(|refused| is_after(refused, batch.sequence)) => {}
            _ => {
                self.oldest.remove(&batch.key());
            }
        }
    }

    fn find(&self, batch: &Batch, now: Ticks) -> Option<&Refusal> {
        let refusal = self.oldest.get(&batch.key())?;
        (refusal.leader_epoch == batch.leader_epoch && now < refusal.until).then_some(refusal)
    }

    fn insert(&mut self, batch: &Batch, error: LogError, now: Ticks) {
        let max = Limit::Refusals.scaled(REFUSALS_MAX, 2);
        if self.oldest.len() >= max && !self.oldest.contains_key(&batch.key()) {
            Limit::Refusals.note_overflow();
            self.oldest.pop_first();
        }
        let refusal = Refusal {
            sequence: batch.sequence,
            error,
            leader_epoch: batch.leader_epoch,
            until: now + REFUSAL_LIFETIME,
        };
        self.oldest.insert(batch.key(), refusal);
    }

    fn sweep(&mut self, now: Ticks) {
        if now >= self.sweep_at {
            self.sweep_at = now + SWEEP_INTERVAL;
            self.oldest.retain(|_, refusal| now < refusal.until);
        }
    }
}

/// Returns true if `sequence` comes after `other`. Sequences wrap from `i32::MAX` to 0.
fn is_after(sequence: i32, other: i32) -> bool {
    let distance = sequence.wrapping_sub(other) & i32::MAX;
    (1..=i32::MAX / 2).contains(&distance)
}

/// Returns true if a producer resends a batch that was not appended because of this error.
fn is_retriable(error: LogError) -> bool {
    matches!(
        error,
        LogError::NotLeader
            | LogError::NotEnoughReplicas
            | LogError::NotVerified
            | LogError::Mirrored(_)
            | LogError::UnknownPartition
            | LogError::EarlierBatchMissing
            | LogError::Journal(JournalError::Full)
    )
}

#[cfg(test)]
mod tests;
