//! All partitions of one shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::aborted_count::AbortedCount;
use super::admit::RecordCheck;
use super::cleanable::Compacted;
use super::compaction_holds::CompactionHolds;
use super::config::TopicConfig;
use super::damage::Damage;
use super::decompression::Decompression;
use super::disk_retention::DiskLimits;
use super::error::LogError;
use super::follower_reads::ReadableSets;
use super::former_replicas::FormerReplicas;
use super::offset::{AckToken, FetchToken, LeaderEpoch, Offset, WatchToken};
use super::partition::{Partition, Verdict};
use super::pending::{Pending, PendingQueue};
use super::producer_count::{EvictedProducers, ProducerCount};
use super::producer_expiry::ProducerClock;
use super::producers::{CachedBatch, FirstSequence};
use super::removal::UncleanElections;
use super::replicated::SetId;
use super::retention::Selected;
use super::set_aside::SetAside;
use super::settled::Settled;
use super::streams::StreamMap;
use super::tiered::Tiered;
use super::waiters::Waiters;
use super::watches::Watches;
use thalweg_base::{ByteCount, ChunkedVec, Now, Span, Ticks, WallMs};
use thalweg_journal::{Journal, JournalError, StreamId};
use thalweg_wire::batch::CheckedBatch;

/// Broker-wide settings that partitions follow; see `Partitions::expire_producers_after`.
#[derive(Clone, Copy, Debug)]
pub struct PartitionsSettings {
    /// `producer.id.expiration.ms`.
    pub producer_expiration: Span,
    /// `log.retention.check.interval.ms`.
    pub retention_check: Span,
}

impl Default for PartitionsSettings {
    fn default() -> Self {
        Self {
            producer_expiration: Span::seconds(86_400),
            retention_check: Span::seconds(300),
        }
    }
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Append {
    Done(Appended),
    /// Record validation needs another turn. The caller must repeat the append then.
    Unfinished,
}

/// A batch with assigned offsets. It may be acknowledged once `settle` returns its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The first record's offset. For a duplicate, that of the original batch.
    pub base_offset: Offset,
    /// `log_append_time_ms` of the response: -1 unless the topic uses LogAppendTime.
    pub log_append_time: i64,
    /// The largest timestamp that the producer set, or -1 if there is none or the batch is a
    /// duplicate.
    pub record_time: i64,
    /// The log start offset, or -1 if it is unknown: see `LogStart`.
    pub log_start: Offset,
    /// Whether the batch is an idempotent producer's retry of one already in the log.
    pub duplicate: bool,
    /// Whether the response can be sent now, because the original is already durable. The token is
    /// not kept.
    pub settled: bool,
}

/// A partition summary for DescribeLogDirs, metrics and the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFacts {
    /// The local start. Clients are told `Partitions::log_start`.
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The last stable offset (LSO), below which no transaction is open.
    pub stable_end: Offset,
    /// The log end offset, including records that are not yet durable.
    pub end: Offset,
    pub leader_epoch: LeaderEpoch,
    pub bytes: ByteCount,
    pub producers: usize,
}

/// All partitions of one shard, keyed by stream. Owned by the shard; no method blocks.
///
/// At startup, call `new`, pass the result to `Journal::open` as `Replay`, then `reconcile` with
/// the metadata.
pub struct Partitions {
    pub(super) settings: PartitionsSettings,
    /// The process start time, used as the write time of recovered batches.
    pub(super) started: Ticks,
    /// The position of each stream's partition in `slots`.
    pub(super) slot_of: StreamMap<u32>,
    /// A slab of partitions. Vacant slots are listed in `free` and reused.
    pub(super) slots: ChunkedVec<Option<Partition>>,
    pub(super) free: Vec<u32>,
    pub(super) pending: PendingQueue,
    pub(super) waiters: Waiters,
    pub(super) watches: Watches,
    /// Streams of deleted partitions that the journal was too busy to drop.
    pub(super) dropping: VecDeque<StreamId>,
    pub(super) former: FormerReplicas,
    pub(super) unclean: UncleanElections,
    pub(super) set_aside: SetAside,
    pub(super) tiered: Tiered,
    /// The default configuration for recovered partitions whose topic is not known yet.
    pub(super) unconfigured: Arc<TopicConfig>,
    /// The number of producers tracked across all partitions, for the per-shard limit.
    pub(super) producer_count: ProducerCount,
    pub(super) producer_clock: ProducerClock,
    pub(super) aborted_count: AbortedCount,
    /// The next slot for retention to check. It starts at a different slot after each restart, so a
    /// process that never completes a round still reaches every partition.
    pub(super) retention_cursor: usize,
    /// The partitions of one `select_for_retention` that wait for `retain_selected`.
    pub(super) selected: VecDeque<Selected>,
    /// Partitions whose retention time is shorter than a retention round, each listed once.
    pub(super) short_retention: VecDeque<StreamId>,
    /// The leader epoch before which all records arrived long before this process started.
    pub(super) old_epoch: LeaderEpoch,
    /// Streams whose checkpoint could not be read: their producers are unknown.
    pub(super) unreadable: Vec<StreamId>,
    /// Streams whose last records may be lost to damage.
    pub(super) cut_short: Vec<StreamId>,
    /// Whether the latest metadata changes may be lost to damage.
    pub(super) metadata_cut_short: bool,
    /// Replica sets that this node leads.
    pub(super) led: BTreeSet<SetId>,
    /// The slots of each replica set's partitions, so that work on one set does not visit all. It
    /// may also list slots whose partitions have left the set, until the set's next epoch.
    pub(super) set_slots: BTreeMap<SetId, BTreeSet<u32>>,
    /// Led replica sets in which `acks=1` waits for the commit, because the leader will change.
    pub(super) transferring: BTreeSet<SetId>,
    /// Replica sets that this node follows, and that consumers may read.
    pub(super) readable: ReadableSets,
    /// Replica sets whose ISR is below `min.insync.replicas`, so that nothing is committed.
    pub(super) under_min_isr: BTreeSet<SetId>,
    /// Replica sets that have replicas on other nodes.
    pub(super) shared: BTreeSet<SetId>,
    /// Replica sets in which records may be committed before they are flushed.
    pub(super) relaxed: BTreeSet<SetId>,
    /// Data that this disk has lost and that is not yet repaired.
    pub(super) damage: Damage,
    /// High watermarks from the last clean stop, until their partitions have entered their sets.
    pub(super) saved_high_watermarks: BTreeMap<StreamId, Offset>,
    /// The compaction progress of each compacted partition.
    pub(super) compacted: BTreeMap<StreamId, Compacted>,
    /// The compacted partition at which the next scan starts.
    pub(super) compacted_cursor: StreamId,
    pub(super) compaction_holds: CompactionHolds,
    /// The end of the current pause of retention and compaction: see `TopicConfig::is_paused`.
    pub pause_end: Option<WallMs>,
    pub disk_limits: DiskLimits,
    /// The number of records truncated because a new leader did not have them.
    pub truncated: u64,
    /// Whether a stored registration is below metadata version 15. The elections of that time prove
    /// nothing, so a copy that is set aside meanwhile does not expire.
    pub has_older_nodes: bool,
    pub(super) decompression: Decompression,
}

impl Partitions {
    /// Creates an empty set of partitions.
    pub fn new(settings: PartitionsSettings, now: Now) -> Self {
        Self {
            settings,
            started: now.ticks,
            slot_of: StreamMap::default(),
            slots: ChunkedVec::default(),
            free: Vec::new(),
            pending: PendingQueue::default(),
            waiters: Waiters::default(),
            watches: Watches::default(),
            dropping: VecDeque::new(),
            former: FormerReplicas::default(),
            unclean: UncleanElections::default(),
            set_aside: SetAside::default(),
            tiered: Tiered::default(),
            unconfigured: Arc::new(TopicConfig::default()),
            producer_count: ProducerCount::default(),
            producer_clock: ProducerClock::started(now),
            aborted_count: AbortedCount::default(),
            retention_cursor: now.ticks.0 as usize,
            selected: VecDeque::new(),
            short_retention: VecDeque::new(),
            old_epoch: LeaderEpoch(i32::MIN),
            unreadable: Vec::new(),
            cut_short: Vec::new(),
            metadata_cut_short: false,
            led: BTreeSet::new(),
            set_slots: BTreeMap::new(),
            transferring: BTreeSet::new(),
            readable: ReadableSets::new(),
            under_min_isr: BTreeSet::new(),
            shared: BTreeSet::new(),
            relaxed: BTreeSet::new(),
            damage: Damage::default(),
            saved_high_watermarks: BTreeMap::new(),
            compacted: BTreeMap::new(),
            compacted_cursor: StreamId(0),
            compaction_holds: CompactionHolds::new(),
            pause_end: None,
            disk_limits: DiskLimits::default(),
            truncated: 0,
            has_older_nodes: false,
            decompression: Decompression::default(),
        }
    }

    /// Sets the number of producer states beyond which those of idle producers are evicted.
    pub fn limit_producers(&mut self, count: usize) {
        self.producer_count.limit = count;
    }

    /// Refuses new idempotent producers while the partitions have `count` producer states.
    pub fn refuse_producers_from(&mut self, count: usize) {
        self.producer_count.refused_from = count;
    }

    /// Refuses new producers in a partition whose state would not fit into a journal segment.
    pub fn fit_producers_into(&mut self, segment: ByteCount) {
        self.producer_count.fit_into(segment);
    }

    /// Refuses new transactions in the partitions with most aborted ones, as all near `count`.
    pub fn limit_aborted_transactions(&mut self, count: usize) {
        self.aborted_count.limit = Some(count);
    }

    /// Limits the decompressed size of the batches that are validated, compacted or searched.
    pub fn limit_decompression(&mut self, bytes: ByteCount) {
        self.decompression.bytes_max = bytes.as_usize();
    }

    pub fn decompressed_bytes_max(&self) -> ByteCount {
        ByteCount(self.decompression.bytes_max as u64)
    }

    /// Returns how many producer states were evicted since the start.
    pub fn evicted_producers(&self) -> EvictedProducers {
        self.producer_count.evicted
    }

    /// Sets `producer.id.expiration.ms`, effective from each producer's next check.
    pub fn expire_producers_after(&mut self, span: Span) {
        self.settings.producer_expiration = span;
    }

    /// Assigns offsets to the batch and stages it. `token` is `None` for acks=0. `check` starts as
    /// `None`; after `Unfinished` or `Busy`, pass it to the retry for the same batch.
    pub fn append(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        batch: &CheckedBatch,
        check: &mut Option<Box<RecordCheck>>,
        token: Option<AckToken>,
        now: Now,
    ) -> Result<Append, LogError> {
        let batch = (batch, FirstSequence::Any);
        self.append_from(journal, stream, batch, check, token, now)
    }

    /// Like `append`, with a rule for the first sequence of an unknown producer.
    pub fn append_from(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        (batch, first): (&CheckedBatch, FirstSequence),
        check: &mut Option<Box<RecordCheck>>,
        token: Option<AckToken>,
        now: Now,
    ) -> Result<Append, LogError> {
        if journal.failure().is_some() {
            return Err(JournalError::Stopped.into());
        }
        let slot = self.slot(stream)?;
        let partition = partition_at(&mut self.slots, slot);
        if self.damage.refuses_writes(partition, &self.led) {
            return Err(LogError::NotLeader);
        }
        let expiration = self.settings.producer_expiration;
        let work = &mut self.decompression;
        let stamped = match partition.validate(batch, first, check, now, expiration, work)? {
            Verdict::Append(stamped) => stamped,
            Verdict::Duplicate(kept) => {
                return self.on_duplicate(slot, kept, token).map(Append::Done);
            }
            Verdict::Unfinished => return Ok(Append::Unfinished),
            Verdict::Skip => return self.skip_marker(journal, slot, token).map(Append::Done),
        };
        if self.producer_count.refuses(&batch.header, partition) {
            return Err(LogError::TooManyProducers);
        }
        if batch.header.is_transactional()
            && (self.aborted_count).refuses(&batch.header, partition, self.slot_of.len())
        {
            return Err(LogError::TooManyAbortedTransactions);
        }
        let entry = partition.entry(&stamped, batch, &self.relaxed);
        let relaxed = entry.flush_within.is_some();
        let placed = journal.stage(&entry)?;
        let producers = partition.producers.len();
        let base_offset = partition.appended(&stamped, batch, now);
        self.producer_count.appended(producers, partition);
        let pending = Pending {
            group: placed.group,
            copy: journal.last_copy(),
            stream,
            end: partition.end,
            bytes: batch.bytes.len() as u32,
            token,
        };
        self.pending.push_of(partition.set(), pending, relaxed);
        Ok(Append::Done(Appended {
            base_offset,
            log_append_time: stamped.append_time(),
            record_time: stamped.record_time(),
            log_start: self.tiered.log_start(partition).reported(),
            duplicate: false,
            settled: false,
        }))
    }

    /// Returns whether the producer has a transaction open in the partition in this epoch, so that
    /// its batches need no verification with the coordinator.
    ///
    /// The epoch must be that of a cached batch. A truncated marker reopens its transaction but
    /// leaves the bumped epoch (KIP-890), in which the producer starts its next transaction.
    pub fn is_in_transaction(&self, stream: StreamId, producer: i64, epoch: i16) -> bool {
        let Some(partition) = self.find(stream) else {
            return false;
        };
        let is_open = partition.open_transaction(producer).is_some();
        is_open && partition.producers.has_batch_in(producer, epoch)
    }

    /// Returns whether the producer is fenced: the partition has seen a higher epoch for its id.
    pub fn is_fenced(&self, stream: StreamId, producer: i64, epoch: i16) -> bool {
        let partition = self.find(stream);
        let known = partition.and_then(|partition| partition.producers.epoch_of(producer));
        known.is_some_and(|known| epoch < known)
    }

    /// Returns whether the partition has state for the producer in this epoch.
    pub fn knows_producer(&self, stream: StreamId, producer: i64, epoch: i16) -> bool {
        let partition = self.find(stream);
        let known = partition.and_then(|partition| partition.producers.epoch_of(producer));
        known == Some(epoch)
    }

    /// Returns and resets the decompressed bytes that appends have validated. This CPU cost depends
    /// on the topic and the client, and does not follow from the batch size.
    pub fn take_walked(&mut self) -> usize {
        std::mem::take(&mut self.decompression.walked)
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn walked(&self) -> usize {
        self.decompression.walked
    }

    /// Responds to a duplicate batch with the original's result, and no earlier than to the
    /// original.
    fn on_duplicate(
        &mut self,
        slot: usize,
        kept: CachedBatch,
        token: Option<AckToken>,
    ) -> Result<Appended, LogError> {
        let partition = partition_at(&mut self.slots, slot);
        // The high watermark does not prove durability: a later batch that needs no flush also
        // advances it.
        let settled = !self.pending.join(partition.stream, kept.end(), token);
        if settled && kept.end() > partition.high_watermark {
            // The original was abandoned when the journal failed.
            return Err(JournalError::Stopped.into());
        }
        Ok(Appended {
            base_offset: kept.base_offset,
            log_append_time: kept.append_time,
            record_time: -1,
            log_start: self.tiered.log_start(partition).reported(),
            duplicate: true,
            settled,
        })
    }

    /// Advances high watermarks to the journal's and replicas' progress, and adds the completed
    /// requests to `settled`. Takes time proportional to the changes. Call after journal
    /// completions and after `delete`.
    pub fn settle(&mut self, journal: &Journal, settled: &mut Settled) {
        let (flushed, written) = (journal.flushed(), journal.written());
        let stored = journal.stored_copy();
        self.pending
            .take_leader_acks(flushed, stored, &mut settled.acked);
        while let Some(pending) = self.pending.pop(flushed, written, stored) {
            settled.acked.extend(pending.token);
            let Some(partition) = self.find_mut(pending.stream) else {
                continue;
            };
            let moves = partition.advance_high_watermark(pending.end);
            let before = settled.decided.len();
            partition.settle_transactions(&mut settled.decided);
            if settled.decided.len() > before {
                // The last stable offset advanced by more than the marker's own bytes.
                self.waiters.wake_all(pending.stream);
            }
            if moves {
                settled.advanced.push(pending.stream);
                self.watches.changed(pending.stream);
            }
            if pending.bytes > 0 {
                let bytes = u64::from(pending.bytes);
                self.waiters.advanced(pending.stream, bytes);
            } else if moves {
                // The records that a replica had at its start have become visible.
                self.waiters.wake_all(pending.stream);
            }
        }
        self.waiters.take_woken(&mut settled.woken);
        self.watches.take_changed(&mut settled.changed);
    }

    /// Returns all tokens that wait for durability after a journal failure. None may be
    /// acknowledged.
    pub fn abandon(&mut self) -> Vec<AckToken> {
        self.pending.abandon()
    }

    /// Parks a fetch until `missing` more bytes are visible across `streams`. Another call for the
    /// same token extends the wait to more streams.
    pub fn wait(&mut self, token: FetchToken, streams: &[StreamId], missing: ByteCount) {
        self.waiters.wait(token, streams, missing);
    }

    /// Cancels a waiting fetch, on a timeout or disconnect. Returns whether it was still waiting.
    pub fn cancel(&mut self, token: FetchToken) -> bool {
        self.waiters.cancel(token)
    }

    /// Registers a one-shot notification for the next change of `stream`. Call it in the step that
    /// read the stream, so that no change is missed.
    pub fn watch(&mut self, token: WatchToken, stream: StreamId) {
        self.watches.watch(token, stream);
    }

    /// Cancels the token's watch on `stream`, or all its watches for `None`.
    pub fn end_watch(&mut self, token: WatchToken, stream: Option<StreamId>) {
        match stream {
            Some(stream) => self.watches.end(token, stream),
            None => self.watches.end_all(token),
        }
    }

    /// Handles DeleteRecords: deletes everything below `before`, or below the high watermark for
    /// `None`. Returns the new local start, which is durable once `settle` returns the token,
    /// unless `Deleted::settled` is set. A tiered partition needs a start marker first.
    pub fn delete_records(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        before: Option<Offset>,
        token: AckToken,
    ) -> Result<Deleted, LogError> {
        let slot = self.slot(stream)?;
        let partition = partition_at(&mut self.slots, slot);
        if self.damage.refuses_writes(partition, &self.led) {
            return Err(LogError::NotLeader);
        }
        let (start, end) = (partition.local_start, partition.high_watermark);
        let before = before.unwrap_or(end);
        if before.0 < 0 || before > end {
            return Err(LogError::OffsetOutOfRange { start, end });
        }
        // An earlier deletion may not be durable yet, so a repeated one is written too.
        let before = before.max(start);
        if before == Offset(0) {
            return Ok(Deleted {
                log_start: start,
                settled: true,
            });
        }
        let placed = journal.trim(stream, before.into())?;
        partition.trim(before);
        self.watches.changed(stream);
        let pending = Pending {
            group: placed.group,
            copy: None,
            stream,
            end: Offset(0),
            bytes: 0,
            token: Some(token),
        };
        self.pending.push_of(partition.set(), pending, false);
        Ok(Deleted {
            log_start: before,
            settled: false,
        })
    }

    #[inline]
    pub fn high_watermark(&self, stream: StreamId) -> Option<Offset> {
        Some(self.find(stream)?.high_watermark)
    }

    pub fn facts(&self, journal: &Journal, stream: StreamId) -> Option<PartitionFacts> {
        let partition = self.find(stream)?;
        Some(PartitionFacts {
            log_start: partition.local_start,
            high_watermark: partition.high_watermark,
            stable_end: partition.last_stable_offset(),
            end: partition.end,
            leader_epoch: partition.epoch,
            bytes: journal.stream_bytes(stream),
            producers: partition.producers.len(),
        })
    }
}

/// Returns the partition in a slot that `slot_of` points to, which is always occupied.
pub(super) fn partition_at(
    slots: &mut ChunkedVec<Option<Partition>>,
    slot: usize,
) -> &mut Partition {
    match &mut slots[slot] {
        Some(partition) => partition,
        None => panic!("no partition in slot {slot}, though a stream points to it"),
    }
}

/// The result of DeleteRecords for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub log_start: Offset,
    /// Whether there was nothing to delete, so the response can be sent now. The token is not kept.
    pub settled: bool,
}

#[cfg(test)]
mod tests;
