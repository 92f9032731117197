//! A partition's idempotent producer state (KIP-98, KIP-360).
//!
//! The state is a function of the log's batches alone, so recovery rebuilds it exactly. The
//! exceptions are expiry, which depends on the clock, and eviction under the shard's limits, which
//! depends on other partitions (`producer_count`). Both only make validation more lenient.

use std::collections::BTreeSet;
use std::fmt;

use super::error::LogError;
use super::offset::Offset;
use super::producer_expiry::LastWrite;
use super::transactions::Transactions;
use thalweg_base::limits::PRODUCER_BATCHES_KEPT;
use thalweg_base::{Span, Ticks, WallMs, is_planted};
use thalweg_wire::batch::Marker;

/// The producer id, epoch and sequence range in a batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProducerBatch {
    pub id: i64,
    pub epoch: i16,
    pub base_sequence: i32,
    /// Records in the batch.
    pub count: u32,
}

/// The sequences that a partition accepts from a producer with no cached batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstSequence {
    /// Only sequence 0. Any other is `LogError::EarlierBatchMissing`.
    Zero,
    /// Any sequence, as in Kafka (KIP-360), since the producer's state may have expired.
    Any,
}

impl FirstSequence {
    fn check(self, claim: &ProducerBatch) -> Result<(), LogError> {
        if self == Self::Zero && claim.base_sequence > 0 {
            return Err(LogError::EarlierBatchMissing);
        }
        Ok(())
    }
}

impl ProducerBatch {
    /// Returns whether the batch has a sequence. Transactional offset commits have none, because
    /// the group coordinator writes them.
    fn has_sequence(&self) -> bool {
        self.base_sequence >= 0
    }
}

/// The metadata of a recent batch, cached for duplicate detection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CachedBatch {
    pub base_sequence: i32,
    pub count: u32,
    pub base_offset: Offset,
    /// The log append time returned to the producer, or -1 if none.
    pub append_time: i64,
}

/// One producer: its epoch and its last batches, oldest first.
#[derive(Clone)]
pub(super) struct Producer {
    pub id: i64,
    pub epoch: i16,
    kept: u8,
    /// The coordinator epoch of the producer's last transaction marker, or -1 if there is none.
    pub coordinator_epoch: i32,
    batches: [CachedBatch; PRODUCER_BATCHES_KEPT],
    /// The two halves of a `LastWrite`, which would take eight more bytes in one field.
    write_kind: WriteKind,
    write_time: u64,
    /// Whether the last batch was copied from a log, with a timestamp too old for a retry.
    pub looks_idle: bool,
}

/// The variant of a `LastWrite`.
#[derive(Clone, Copy)]
enum WriteKind {
    Unsaved,
    Saved,
    Unknown,
    Restored,
}

/// The producers of one partition, by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Producers {
    list: Vec<Producer>,
}

/// Returns the sequence `steps` after `sequence`, wrapping from `i32::MAX` to 0.
pub(super) fn sequence_after(sequence: i32, steps: u32) -> i32 {
    let sum = i64::from(sequence) + i64::from(steps);
    (sum % (i64::from(i32::MAX) + 1)) as i32
}

impl CachedBatch {
    pub fn end(&self) -> Offset {
        self.base_offset.plus(self.count)
    }

    /// Returns the base sequence expected of the next batch.
    fn next_sequence(&self) -> i32 {
        sequence_after(self.base_sequence, self.count)
    }
}

impl Producer {
    pub fn batches(&self) -> &[CachedBatch] {
        &self.batches[..usize::from(self.kept)]
    }

    pub fn last_write(&self) -> LastWrite {
        match self.write_kind {
            WriteKind::Unsaved => LastWrite::Unsaved(Ticks(self.write_time)),
            WriteKind::Saved => LastWrite::Saved(Ticks(self.write_time)),
            WriteKind::Unknown => LastWrite::Unknown(Ticks(self.write_time)),
            WriteKind::Restored => LastWrite::Restored(WallMs(self.write_time as i64)),
        }
    }

    fn set_last_write(&mut self, last: LastWrite) {
        (self.write_kind, self.write_time) = match last {
            LastWrite::Unsaved(at) => (WriteKind::Unsaved, at.0),
            LastWrite::Saved(at) => (WriteKind::Saved, at.0),
            LastWrite::Unknown(at) => (WriteKind::Unknown, at.0),
            LastWrite::Restored(at) => (WriteKind::Restored, at.0 as u64),
        };
    }

    /// Returns the sequence of the producer's last record, or -1 if no batch is cached.
    pub fn last_sequence(&self) -> i32 {
        self.last().map_or(-1, |last| {
            sequence_after(last.base_sequence, last.count.saturating_sub(1))
        })
    }

    fn last(&self) -> Option<&CachedBatch> {
        self.batches().last()
    }

    fn push(&mut self, batch: CachedBatch) {
        let kept = usize::from(self.kept);
        if kept == PRODUCER_BATCHES_KEPT {
            self.batches.rotate_left(1);
            self.batches[kept - 1] = batch;
        } else {
            self.batches[kept] = batch;
            self.kept += 1;
        }
    }

    fn last_offset(&self) -> Offset {
        self.last().map_or(Offset(-1), |batch| batch.base_offset)
    }
}

impl Producers {
    pub fn len(&self) -> usize {
        self.list.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Producer> {
        self.list.iter()
    }

    pub fn epoch_of(&self, id: i64) -> Option<i16> {
        let index = self.find(id).ok()?;
        Some(self.list[index].epoch)
    }

    /// Returns whether a batch of the producer in this epoch is cached.
    pub fn has_batch_in(&self, id: i64, epoch: i16) -> bool {
        let producer = self.find(id).map(|index| &self.list[index]);
        producer.is_ok_and(|it| it.epoch == epoch && it.last().is_some())
    }

    /// Returns whether any batch of the producer is cached.
    pub fn has_batch_of(&self, id: i64) -> bool {
        self.find(id).is_ok_and(|index| self.list[index].kept > 0)
    }

    /// Returns the cached batch that `claim` duplicates, if any.
    pub fn find_duplicate(&self, claim: &ProducerBatch) -> Option<CachedBatch> {
        let producer = &self.list[self.find(claim.id).ok()?];
        if producer.epoch != claim.epoch || !claim.has_sequence() {
            return None;
        }
        let same = |batch: &&CachedBatch| {
            batch.base_sequence == claim.base_sequence && batch.count == claim.count
        };
        producer.batches().iter().find(same).copied()
    }

    /// Returns the offset below which the batch must have been appended, if its sequences precede
    /// all cached batches of its producer.
    pub fn appended_below(&self, claim: &ProducerBatch) -> Option<Offset> {
        let producer = &self.list[self.find(claim.id).ok()?];
        let oldest = producer.batches().first()?;
        // Sequences wrap from `i32::MAX` to 0, and each of them took an offset.
        let distance = oldest.base_sequence.wrapping_sub(claim.base_sequence) & i32::MAX;
        let possible = i64::from(claim.count)..=oldest.base_offset.0.min((i32::MAX / 2).into());
        let precedes = producer.epoch == claim.epoch && possible.contains(&distance.into());
        precedes.then_some(oldest.base_offset)
    }

    /// Validates the epoch and sequence of a batch that is not a duplicate.
    pub fn check(
        &self,
        claim: &ProducerBatch,
        first: FirstSequence,
        now: Ticks,
        expiration: Span,
    ) -> Result<(), LogError> {
        let Ok(index) = self.find(claim.id) else {
            return first.check(claim);
        };
        let producer = &self.list[index];
        if claim.epoch < producer.epoch {
            return Err(LogError::InvalidProducerEpoch {
                current: producer.epoch,
                found: claim.epoch,
            });
        }
        if !claim.has_sequence() {
            return Ok(());
        }
        let expired = match producer.last_write() {
            LastWrite::Unsaved(at) | LastWrite::Saved(at) | LastWrite::Unknown(at) => {
                now.since(at) >= expiration
            }
            // Only `expire` has a wall clock that can be trusted.
            LastWrite::Restored(_) => false,
        };
        let expected = match producer.last() {
            _ if claim.epoch > producer.epoch => 0,
            _ if expired => return first.check(claim),
            Some(last) => last.next_sequence(),
            None => return first.check(claim),
        };
        if claim.base_sequence != expected {
            return Err(LogError::OutOfOrderSequence {
                expected,
                found: claim.base_sequence,
            });
        }
        Ok(())
    }

    /// Validates a transaction marker's producer epoch and coordinator epoch.
    pub fn check_marker(&self, marker: &Marker) -> Result<(), LogError> {
        let Ok(index) = self.find(marker.producer_id) else {
            return Ok(());
        };
        let producer = &self.list[index];
        if marker.producer_epoch < producer.epoch {
            return Err(LogError::InvalidProducerEpoch {
                current: producer.epoch,
                found: marker.producer_epoch,
            });
        }
        if marker.coordinator_epoch < producer.coordinator_epoch {
            return Err(LogError::CoordinatorFenced {
                current: producer.coordinator_epoch,
                found: marker.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Applies a transaction marker, which fences the producer's earlier epochs.
    pub fn on_marker(&mut self, claim: &ProducerBatch, coordinator_epoch: i32, at: LastWrite) {
        let producer = self.entry(claim, at);
        producer.coordinator_epoch = coordinator_epoch;
    }

    /// Records a batch that was appended at `base_offset`.
    pub fn note(
        &mut self,
        claim: &ProducerBatch,
        base_offset: Offset,
        append_time: i64,
        at: LastWrite,
    ) {
        let batch = CachedBatch {
            base_sequence: claim.base_sequence,
            count: claim.count,
            base_offset,
            append_time,
        };
        let producer = self.entry(claim, at);
        if claim.has_sequence() {
            producer.push(batch);
        }
    }

    /// Sets `Producer::looks_idle`, until the producer's next batch.
    pub fn mark_idle(&mut self, id: i64) {
        if let Ok(index) = self.find(id) {
            self.list[index].looks_idle = true;
        }
    }

    /// Returns the producer's state, creating it or moving it to the batch's epoch as needed.
    fn entry(&mut self, claim: &ProducerBatch, at: LastWrite) -> &mut Producer {
        let index = match self.find(claim.id) {
            Ok(index) => index,
            Err(index) => self.insert(index, Producer::new(claim.id, claim.epoch)),
        };
        let producer = &mut self.list[index];
        if producer.epoch != claim.epoch {
            producer.epoch = claim.epoch;
            producer.kept = 0;
        }
        producer.set_last_write(at);
        producer.looks_idle = false;
        producer
    }

    /// Restores a producer from a snapshot. Returns false for a duplicate id or too many batches.
    pub fn restore(
        &mut self,
        id: i64,
        epoch: i16,
        coordinator_epoch: i32,
        batches: &[CachedBatch],
        at: LastWrite,
    ) -> bool {
        let Err(index) = self.find(id) else {
            return false;
        };
        if batches.len() > PRODUCER_BATCHES_KEPT {
            return false;
        }
        let mut producer = Producer::new(id, epoch);
        producer.set_last_write(at);
        producer.coordinator_epoch = coordinator_epoch;
        batches.iter().for_each(|batch| producer.push(*batch));
        self.insert(index, producer);
        true
    }

    /// Removes producers that have been inactive for `producer.id.expiration.ms`.
    pub fn expire(&mut self, idle: impl Fn(LastWrite) -> Span, expiration: Span) {
        if self.list.is_empty() {
            return;
        }
        self.list
            .retain(|producer| idle(producer.last_write()) < expiration);
        if self.list.is_empty() {
            self.list = Vec::new();
        }
    }

    /// Records that a checkpoint has the times of all last writes.
    pub fn mark_saved(&mut self) {
        for producer in &mut self.list {
            if let LastWrite::Unsaved(at) | LastWrite::Unknown(at) = producer.last_write() {
                producer.set_last_write(LastWrite::Saved(at));
            }
        }
    }

    /// Removes the producers that are neither `is_kept` nor in an open transaction.
    pub fn evict_unless(
        &mut self,
        transactions: Option<&Transactions>,
        is_kept: impl Fn(&Producer) -> bool,
    ) {
        let open = transactions.into_iter().flat_map(|it| &it.open);
        let open: BTreeSet<i64> = open.map(|it| it.producer).collect();
        let before = self.list.len();
        self.list.retain(|it| is_kept(it) || open.contains(&it.id));
        if self.list.len() < before {
            self.list.shrink_to_fit();
        }
    }

    /// Drops the cached batches from `end` on, and a producer that has no others. One that had none
    /// stays, since a marker fenced its earlier epochs.
    pub fn truncate(&mut self, end: Offset) {
        let is_kept = |batch: &CachedBatch| {
            batch.base_offset < end || is_planted("producer state not taken back")
        };
        self.list.retain_mut(|producer| {
            let had_batches = producer.kept > 0;
            producer.kept = producer.batches().partition_point(is_kept) as u8;
            producer.kept > 0 || !had_batches
        });
        self.list.shrink_to_fit();
    }

    fn find(&self, id: i64) -> Result<usize, usize> {
        self.list.binary_search_by_key(&id, |producer| producer.id)
    }

    fn insert(&mut self, index: usize, producer: Producer) -> usize {
        if self.list.len() < 4 {
            // Most partitions have one or two producers; `Vec` would allocate four.
            self.list.reserve_exact(1);
        }
        self.list.insert(index, producer);
        index
    }

    /// Evicts the producers that `may_go`, except for the `kept` with the newest last offsets.
    /// Those known only from a transaction marker count as the oldest, and those with an open
    /// transaction are never evicted.
    #[cold]
    pub fn evict_oldest(
        &mut self,
        kept: usize,
        transactions: Option<&Transactions>,
        may_go: impl Fn(&Producer) -> bool,
    ) {
        let Some(count) = self.list.len().checked_sub(kept + 1) else {
            return;
        };
        let mut last: Vec<Offset> = self.list.iter().map(Producer::last_offset).collect();
        let (_, &mut bound, _) = last.select_nth_unstable(count);
        self.evict_unless(transactions, |it| it.last_offset() > bound || !may_go(it));
    }
}

impl Producer {
    fn new(id: i64, epoch: i16) -> Self {
        Self {
            id,
            epoch,
            kept: 0,
            coordinator_epoch: -1,
            batches: [CachedBatch::default(); PRODUCER_BATCHES_KEPT],
            write_kind: WriteKind::Unknown,
            write_time: 0,
            looks_idle: false,
        }
    }
}

/// Equality ignores the last write time, which recovery does not rebuild exactly.
impl PartialEq for Producer {
    fn eq(&self, other: &Self) -> bool {
        let numbers = |it: &Self| (it.id, it.epoch, it.coordinator_epoch);
        numbers(self) == numbers(other) && self.batches() == other.batches()
    }
}

impl Eq for Producer {}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {:?}", self.id, self.epoch, self.batches())
    }
}

const _: () = assert!(size_of::<Producer>() <= 152);

#[cfg(test)]
mod tests;
