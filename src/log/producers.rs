//! What a partition remembers of its idempotent producers (KIP-98, KIP-360).
//!
//! State is a function of the batches in the log alone, so that recovery rebuilds it exactly. Only
//! when a silent producer is forgotten depends on the clock, and when one is for want of memory on
//! other partitions: that makes the partition more lenient, as in Kafka.

use std::fmt;

use super::error::LogError;
use super::offset::Offset;
use crate::base::limits::{
    PRODUCER_BATCHES_KEPT, PRODUCERS_PER_PARTITION_MAX, PRODUCERS_PER_PARTITION_MIN,
    PRODUCERS_PER_SHARD,
};
use crate::base::{Span, Ticks};
use crate::wire::batch::Marker;

/// What a batch says about its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub id: i64,
    pub epoch: i16,
    pub base_sequence: i32,
    /// Records in the batch.
    pub count: u32,
}

/// The sequences that a partition accepts from a producer of which it remembers no batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstSequence {
    /// Only 0. Any other is `LogError::EarlierBatchMissing`.
    Zero,
    /// Any, as in Kafka (KIP-360): the partition may have forgotten the producer's earlier batches.
    Any,
}

impl FirstSequence {
    fn check(self, claim: &Claim) -> Result<(), LogError> {
        if self == Self::Zero && claim.base_sequence > 0 {
            return Err(LogError::EarlierBatchMissing);
        }
        Ok(())
    }
}

impl Claim {
    /// Offsets that are committed in a transaction have no sequence: the coordinator of their group
    /// writes them.
    fn is_numbered(&self) -> bool {
        self.base_sequence >= 0
    }
}

/// A batch that is remembered, to recognise its repetition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Kept {
    pub base_sequence: i32,
    pub count: u32,
    pub base_offset: Offset,
    /// The append time that its producer was told; -1 for none.
    pub append_time: i64,
}

/// One producer: its epoch and its last batches, oldest first.
#[derive(Clone)]
pub(super) struct Producer {
    pub id: i64,
    pub epoch: i16,
    kept: u8,
    /// Of the coordinator that last ended a transaction of it here; -1: none has.
    pub coordinator_epoch: i32,
    batches: [Kept; PRODUCER_BATCHES_KEPT],
    /// When it last wrote here, or when the process started.
    seen: Ticks,
}

/// What is kept of a producer while nothing runs.
pub(super) struct Restored<'a> {
    pub id: i64,
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub batches: &'a [Kept],
}

/// The producers of one partition, by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Producers {
    list: Vec<Producer>,
}

/// The producers of all partitions of a shard together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProducerCount(pub usize);

impl ProducerCount {
    /// A partition that had `before` producers has these now. Some are forgotten if there are too
    /// many in all.
    pub fn changed(&mut self, before: usize, producers: &mut Producers) {
        self.0 = self.0 + producers.len() - before;
        let after = producers.len();
        if after > before && after > PRODUCERS_PER_PARTITION_MIN && self.0 > PRODUCERS_PER_SHARD {
            producers.forget_oldest(PRODUCERS_PER_PARTITION_MIN);
            producers.list.shrink_to_fit();
            self.0 = self.0 + producers.len() - after;
        }
    }
}

/// The sequence `steps` after `sequence`; it wraps from `i32::MAX` to 0.
pub(super) fn sequence_after(sequence: i32, steps: u32) -> i32 {
    let sum = i64::from(sequence) + i64::from(steps);
    (sum % (i64::from(i32::MAX) + 1)) as i32
}

impl Kept {
    pub fn end(&self) -> Offset {
        self.base_offset.plus(self.count)
    }

    /// The sequence that must follow.
    fn next_sequence(&self) -> i32 {
        sequence_after(self.base_sequence, self.count)
    }
}

impl Producer {
    pub fn batches(&self) -> &[Kept] {
        &self.batches[..usize::from(self.kept)]
    }

    pub fn seen(&self) -> Ticks {
        self.seen
    }

    /// The sequence of its last record; -1 if no batch is kept.
    pub fn last_sequence(&self) -> i32 {
        self.last().map_or(-1, |last| {
            sequence_after(last.base_sequence, last.count.saturating_sub(1))
        })
    }

    fn last(&self) -> Option<&Kept> {
        self.batches().last()
    }

    fn push(&mut self, batch: Kept) {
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
        let place = self.find(id).ok()?;
        Some(self.list[place].epoch)
    }

    /// True if a batch that the producer wrote in this epoch is remembered.
    pub fn has_batch_in(&self, id: i64, epoch: i16) -> bool {
        let producer = self.find(id).map(|place| &self.list[place]);
        producer.is_ok_and(|it| it.epoch == epoch && it.last().is_some())
    }

    /// The remembered batch of which `claim` is a repetition.
    pub fn repeated(&self, claim: &Claim) -> Option<Kept> {
        let producer = &self.list[self.find(claim.id).ok()?];
        if producer.epoch != claim.epoch || !claim.is_numbered() {
            return None;
        }
        let same = |batch: &&Kept| {
            batch.base_sequence == claim.base_sequence && batch.count == claim.count
        };
        producer.batches().iter().find(same).copied()
    }

    /// If the batch's sequences precede those of all remembered batches of its producer, returns
    /// the offset below which it must have been appended.
    pub fn appended_below(&self, claim: &Claim) -> Option<Offset> {
        let producer = &self.list[self.find(claim.id).ok()?];
        let oldest = producer.batches().first()?;
        // Sequences wrap from `i32::MAX` to 0, and each of them took an offset.
        let distance = oldest.base_sequence.wrapping_sub(claim.base_sequence) & i32::MAX;
        let possible = i64::from(claim.count)..=oldest.base_offset.0.min((i32::MAX / 2).into());
        let precedes = producer.epoch == claim.epoch && possible.contains(&distance.into());
        precedes.then_some(oldest.base_offset)
    }

    /// Whether a batch that is no repetition may follow.
    pub fn check(
        &self,
        claim: &Claim,
        first: FirstSequence,
        now: Ticks,
        expiration: Span,
    ) -> Result<(), LogError> {
        let Ok(place) = self.find(claim.id) else {
            return first.check(claim);
        };
        let producer = &self.list[place];
        if claim.epoch < producer.epoch {
            return Err(LogError::InvalidProducerEpoch {
                current: producer.epoch,
                found: claim.epoch,
            });
        }
        if !claim.is_numbered() {
            return Ok(());
        }
        let expired = now.since(producer.seen) >= expiration;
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

    /// Whether a coordinator may end a transaction of this producer.
    pub fn check_marker(&self, marker: &Marker) -> Result<(), LogError> {
        let Ok(place) = self.find(marker.producer_id) else {
            return Ok(());
        };
        let producer = &self.list[place];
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

    /// A coordinator has ended a transaction: earlier epochs of its producer may write no more.
    pub fn ended(&mut self, claim: &Claim, coordinator_epoch: i32, now: Ticks) {
        let producer = self.entry(claim, now);
        producer.coordinator_epoch = coordinator_epoch;
        self.keep_bound();
    }

    /// Remembers a batch that is in the log at `base_offset`.
    pub fn note(&mut self, claim: &Claim, base_offset: Offset, append_time: i64, now: Ticks) {
        let batch = Kept {
            base_sequence: claim.base_sequence,
            count: claim.count,
            base_offset,
            append_time,
        };
        let producer = self.entry(claim, now);
        if claim.is_numbered() {
            producer.push(batch);
        }
        self.keep_bound();
    }

    fn keep_bound(&mut self) {
        if self.list.len() > PRODUCERS_PER_PARTITION_MAX {
            self.forget_oldest(PRODUCERS_PER_PARTITION_MAX);
        }
    }

    /// The producer, in the epoch that it now writes in.
    fn entry(&mut self, claim: &Claim, now: Ticks) -> &mut Producer {
        let place = match self.find(claim.id) {
            Ok(place) => place,
            Err(place) => self.insert(place, Producer::new(claim.id, claim.epoch, now)),
        };
        let producer = &mut self.list[place];
        if producer.epoch != claim.epoch {
            producer.epoch = claim.epoch;
            producer.kept = 0;
        }
        producer.seen = now;
        producer
    }

    /// Puts back what a snapshot had. False if it can not be.
    pub fn restore(&mut self, known: Restored<'_>, now: Ticks) -> bool {
        let Restored {
            id,
            epoch,
            coordinator_epoch,
            batches,
        } = known;
        let Err(place) = self.find(id) else {
            return false;
        };
        if batches.len() > PRODUCER_BATCHES_KEPT {
            return false;
        }
        let mut producer = Producer::new(id, epoch, now);
        producer.coordinator_epoch = coordinator_epoch;
        batches.iter().for_each(|batch| producer.push(*batch));
        self.insert(place, producer);
        true
    }

    /// Forgets who has been silent for `producer.id.expiration.ms`.
    pub fn expire(&mut self, now: Ticks, expiration: Span) {
        if self.list.is_empty() {
            return;
        }
        self.list
            .retain(|producer| now.since(producer.seen) < expiration);
        if self.list.is_empty() {
            self.list = Vec::new();
        }
    }

    fn find(&self, id: i64) -> Result<usize, usize> {
        self.list.binary_search_by_key(&id, |producer| producer.id)
    }

    fn insert(&mut self, place: usize, producer: Producer) -> usize {
        if self.list.len() < 4 {
            // Most partitions have one producer or two; `Vec` would make room for four.
            self.list.reserve_exact(1);
        }
        self.list.insert(place, producer);
        place
    }

    /// Forgets those beyond `most`, and a sixteenth of these: who wrote longest ago by offset. By
    /// offset and not by time, so that recovery forgets the same; many at once, so that a client
    /// which makes a new id for every batch does not cost a scan for each. Those without a batch go
    /// first, all of them: they were only told that a transaction had ended.
    fn forget_oldest(&mut self, most: usize) {
        let surplus = self.list.len() - most;
        let count = surplus + most / 16;
        let mut last: Vec<Offset> = self.list.iter().map(Producer::last_offset).collect();
        let (_, bound, _) = last.select_nth_unstable(count);
        let bound = *bound;
        self.list.retain(|producer| {
            producer
                .last()
                .is_some_and(|last| last.base_offset >= bound)
        });
    }
}

impl Producer {
    fn new(id: i64, epoch: i16, seen: Ticks) -> Self {
        Self {
            id,
            epoch,
            kept: 0,
            coordinator_epoch: -1,
            batches: [Kept::default(); PRODUCER_BATCHES_KEPT],
            seen,
        }
    }
}

/// When it was seen last is no part of what recovery must rebuild.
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

const _: () = assert!(size_of::<Producer>() <= 144);

#[cfg(test)]
#[path = "producers_tests.rs"]
mod tests;
