//! The limits on the producer states of a shard's partitions.
//!
//! A partition does not recognise the retries of a producer that it has evicted. So the limits
//! evict only producers that have stopped retrying. A replica stores a batch no earlier than its
//! leader, so even with a lower limit it keeps every producer that may still retry. When those use
//! up the memory, or what a checkpoint holds for one partition, a leader refuses new ones.
//!
//! A replica that copies an old log sees the producers of many days at once, and their timestamps
//! are all that says when they wrote. It goes by those, but only beyond the fixed limits.

use super::admit::decode_note;
use super::partition::Partition;
use super::producer_expiry::LastWrite;
use thalweg_base::limits::{
    PRODUCERS_PER_PARTITION, PRODUCERS_PER_PARTITION_MAX, PRODUCERS_PER_SHARD,
};
use thalweg_base::{ByteCount, Span, WallMs};
use thalweg_journal::EntryHead;
use thalweg_wire::batch::BatchHeader;

/// How long after its last write a producer may still retry. By default, Java's client gives up
/// after 2 minutes and librdkafka after 5 (`delivery.timeout.ms`).
const RETRY_MS: u64 = 3_600_000;
const RETRY_SPAN: Span = Span::millis(RETRY_MS);

/// The producers that a copying partition keeps although its shard is over the fixed limit, and
/// the number of new ones after which it looks for some to evict.
const COPIED_PRODUCERS_MIN: usize = 64;

/// The bytes of a segment for each producer of a partition. A checkpoint takes up to 141, and a
/// partition's state must fit into half a segment.
const SEGMENT_BYTES_PER_PRODUCER: u64 = 320;

/// The numbers of producer states that were removed before `producer.id.expiration.ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvictedProducers {
    /// Those that had not written for an hour, while there were too many.
    pub idle: u64,
    /// Those with the oldest offsets of a partition that had more than a leader accepts.
    pub oldest: u64,
}

/// The total number of producers tracked by a shard's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProducerCount {
    pub total: usize,
    /// The total beyond which idle producers are evicted.
    pub limit: usize,
    /// The total from which a leader refuses new producers.
    pub refused_from: usize,
    /// A higher total that applies instead, until the producers that were loaded have expired.
    raised: usize,
    /// The number of one partition's producers from which a leader refuses new ones.
    pub partition_max: usize,
    pub evicted: EvictedProducers,
}

impl Default for ProducerCount {
    fn default() -> Self {
        Self {
            total: 0,
            limit: PRODUCERS_PER_SHARD,
            refused_from: usize::MAX,
            raised: 0,
            partition_max: PRODUCERS_PER_PARTITION_MAX,
            evicted: EvictedProducers::default(),
        }
    }
}

impl ProducerCount {
    /// Lowers the limit of a partition to what a checkpoint in segments of this size holds.
    pub fn fit_into(&mut self, segment: ByteCount) {
        let fitting = (segment.0 / SEGMENT_BYTES_PER_PRODUCER) as usize;
        self.partition_max = fitting.clamp(PRODUCERS_PER_PARTITION, PRODUCERS_PER_PARTITION_MAX);
    }

    /// Returns whether `header` would add a producer to `partition` beyond a limit. The memory of
    /// transactional producers is limited by their coordinator, and markers are never refused.
    #[inline]
    pub fn refuses(&self, header: &BatchHeader, partition: &Partition) -> bool {
        let producers = &partition.producers;
        if producers.len() >= self.partition_max {
            let has_sequence = header.has_producer_id() && header.base_sequence >= 0;
            return has_sequence && !producers.has_batch_of(header.producer_id);
        }
        self.total >= self.refused_from
            && self.total >= self.raised
            && header.has_producer_id()
            && !header.is_transactional()
            && producers.epoch_of(header.producer_id).is_none()
    }

    /// Like `changed`, for producers that are read from the disk at the start. An earlier release
    /// may have stored far more than the limit allows, and new ones must not wait for that.
    pub fn loaded(&mut self, before: usize, partition: &mut Partition) {
        self.changed(before, partition);
        if self.total / 5 * 4 > self.refused_from {
            self.raised = self.total / 4 * 5;
        }
    }

    /// Updates the total after one batch, for a partition that had `before` producers.
    #[inline]
    pub fn appended(&mut self, before: usize, partition: &mut Partition) {
        if partition.producers.len() != before {
            self.changed(before, partition);
        }
    }

    /// Updates the total for a partition that had `before` producers.
    ///
    /// Markers and replayed rows can add more than a leader accepts. A producer has stopped
    /// retrying if that many others have written after it, or the last would have been refused.
    #[cold]
    pub fn changed(&mut self, before: usize, partition: &mut Partition) {
        let (producers, max) = (&mut partition.producers, self.partition_max);
        let after = producers.len();
        // Evicting many at once avoids a scan for each new producer.
        if after > before && after > max + max / 8 {
            producers.evict_oldest(max, partition.transactions.as_deref(), |_| true);
            self.evicted.oldest += (after - producers.len()) as u64;
        }
        self.total = self.total + producers.len() - before;
    }

    /// Applies an entry from another replica's log, or from an old part of this one's, to a
    /// partition. Does not update the total.
    #[inline]
    pub fn copy(&mut self, to: &mut Partition, head: &EntryHead, at: LastWrite, now: WallMs) {
        let before = to.producers.len();
        to.apply_entry(head, at);
        if head.time_max < now.0.saturating_sub_unsigned(RETRY_MS) {
            self.copied_old(before, to, head);
        }
    }

    #[cold]
    fn copied_old(&mut self, before: usize, partition: &mut Partition, head: &EntryHead) {
        let producers = &mut partition.producers;
        if let Some(claim) = decode_note(&head.note, head.count, head.time_max).claim {
            producers.mark_idle(claim.id);
        }
        let after = producers.len();
        let kept = match self.total > PRODUCERS_PER_SHARD {
            true => COPIED_PRODUCERS_MIN,
            false => PRODUCERS_PER_PARTITION,
        };
        let step = COPIED_PRODUCERS_MIN.max(kept / 16);
        if after > before && after > kept && after.is_multiple_of(step) {
            producers.evict_oldest(kept, partition.transactions.as_deref(), |it| it.looks_idle);
            self.evicted.idle += (after - producers.len()) as u64;
        }
    }

    /// Removes a partition's expired producers, and its idle ones if it or the shard has too many.
    pub fn expire(
        &mut self,
        partition: &mut Partition,
        idle: impl Fn(LastWrite) -> Span,
        expiration: Span,
    ) {
        let producers = &mut partition.producers;
        let before = producers.len();
        producers.expire(&idle, expiration);
        let after = producers.len();
        self.total -= before - after;
        if self.total > self.limit || after > PRODUCERS_PER_PARTITION {
            let transactions = partition.transactions.as_deref();
            producers.evict_unless(transactions, |it| idle(it.last_write()) < RETRY_SPAN);
            self.total -= after - producers.len();
            self.evicted.idle += (after - producers.len()) as u64;
        }
        if self.total < self.refused_from {
            self.raised = 0;
        }
    }
}

#[cfg(test)]
mod tests;
