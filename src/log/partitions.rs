//! All partitions of one shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::admit::RecordCheck;
use super::config::TopicConfig;
use super::damage::Damage;
use super::dirt::Compacted;
use super::error::LogError;
use super::offset::{AckToken, FetchToken, LeaderEpoch, Offset, WatchToken};
use super::partition::{Partition, Verdict};
use super::pending::{Pending, PendingQueue};
use super::producers::{FirstSequence, Kept, ProducerCount};
use super::replicated::SetNumber;
use super::settled::Settled;
use super::streams::StreamMap;
use super::waiters::Waiters;
use super::watches::Watches;
use crate::base::{ByteCount, ChunkedVec, Now, Span, Ticks};
use crate::journal::{Journal, JournalError, StreamId};
use crate::wire::batch::CheckedBatch;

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

/// What came of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Append {
    Done(Appended),
    /// It has more records to check than one turn may: it is to be appended again in the next.
    Unfinished,
}

/// A batch that has its offsets. It may be acknowledged once `settle` gives its token back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The first record's offset; the original one for a batch that is a repetition.
    pub base_offset: Offset,
    /// `log_append_time_ms` of the reply: -1 unless the topic stamps append times.
    pub log_append_time: i64,
    /// The largest time that its producer gave its records; -1: none, or the batch is a repetition.
    pub record_time: i64,
    pub log_start: Offset,
    /// An idempotent producer's retry of a batch that is already here.
    pub duplicate: bool,
    /// Nothing to wait for: a repetition of what is already durable. The token is not kept.
    pub settled: bool,
}

/// What DescribeLogDirs, metrics and the command line show of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFacts {
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// No transaction is open below it.
    pub stable_end: Offset,
    /// The next offset to be given, durable or not.
    pub end: Offset,
    pub leader_epoch: LeaderEpoch,
    pub bytes: ByteCount,
    pub producers: usize,
}

/// All partitions of one shard, by their streams. The shard owns it; nothing here waits.
///
/// Boot: `new`, give it to `Journal::open` as `Replay`, then `reconcile` with the metadata.
pub struct Partitions {
    pub(super) settings: PartitionsSettings,
    /// When the process started; what recovery finds counts as written now.
    pub(super) started: Ticks,
    /// Where in `slots` a stream's partition is.
    pub(super) places: StreamMap<u32>,
    /// A slot that is given up is used again.
    pub(super) slots: ChunkedVec<Option<Partition>>,
    pub(super) free: Vec<u32>,
    pub(super) pending: PendingQueue,
    pub(super) waiters: Waiters,
    pub(super) watches: Watches,
    /// Streams of deleted partitions that the journal was too busy to drop.
    pub(super) dropping: VecDeque<StreamId>,
    /// For partitions whose topic is not known yet, during recovery.
    pub(super) unconfigured: Arc<TopicConfig>,
    /// What all partitions remember of producers is bounded, too.
    pub(super) producer_count: ProducerCount,
    /// The next slot that retention looks at. Each start begins elsewhere: a process that never
    /// lives for a whole round must come to all of them.
    pub(super) retention_cursor: usize,
    /// Partitions that keep records for less than a round of retention takes. Each is here once.
    pub(super) brief: VecDeque<StreamId>,
    /// Records of earlier epochs were here long before the process started.
    pub(super) old_epoch: LeaderEpoch,
    /// Streams whose checkpoint could not be read: their producers are unknown.
    pub(super) unreadable: Vec<StreamId>,
    /// Streams whose last records may be lost to damage.
    pub(super) cut_short: Vec<StreamId>,
    /// The metadata's last changes may be.
    pub(super) metadata_cut_short: bool,
    /// Replica sets that are led here.
    pub(super) led: BTreeSet<SetNumber>,
    /// Those with fewer replicas in sync than their minimum: nothing is committed in them.
    pub(super) short: BTreeSet<SetNumber>,
    /// Those that other nodes have, too.
    pub(super) shared: BTreeSet<SetNumber>,
    /// Those in which records may be committed before they are flushed.
    pub(super) relaxed: BTreeSet<SetNumber>,
    /// What this disk has lost, until it is repaired.
    pub(super) damage: Damage,
    /// High watermarks from the last clean stop, until their partitions have entered their sets.
    pub(super) saved_high_watermarks: BTreeMap<StreamId, Offset>,
    /// Partitions that are compacted.
    pub(super) compacted: BTreeMap<StreamId, Compacted>,
    /// Of these the next that is looked at.
    pub(super) compacted_cursor: StreamId,
    /// Records that were cut off, as a new leader did not have them.
    pub truncated: u64,
    /// Bytes of records that appends have walked since `take_walked`.
    walked: usize,
}

impl Partitions {
    /// No partitions.
    pub fn new(settings: PartitionsSettings, now: Now) -> Self {
        Self {
            settings,
            started: now.ticks,
            places: StreamMap::default(),
            slots: ChunkedVec::default(),
            free: Vec::new(),
            pending: PendingQueue::default(),
            waiters: Waiters::default(),
            watches: Watches::default(),
            dropping: VecDeque::new(),
            unconfigured: Arc::new(TopicConfig::default()),
            producer_count: ProducerCount::default(),
            retention_cursor: now.ticks.0 as usize,
            brief: VecDeque::new(),
            old_epoch: LeaderEpoch(i32::MIN),
            unreadable: Vec::new(),
            cut_short: Vec::new(),
            metadata_cut_short: false,
            led: BTreeSet::new(),
            short: BTreeSet::new(),
            shared: BTreeSet::new(),
            relaxed: BTreeSet::new(),
            damage: Damage::default(),
            saved_high_watermarks: BTreeMap::new(),
            compacted: BTreeMap::new(),
            compacted_cursor: StreamId(0),
            truncated: 0,
            walked: 0,
        }
    }

    /// `producer.id.expiration.ms` has changed; it holds from the next look at a producer on.
    pub fn expire_producers_after(&mut self, span: Span) {
        self.settings.producer_expiration = span;
    }

    /// Gives the batch its offsets and stages it. `token` None: no client waits (acks=0). `check`
    /// is None at first; after `Unfinished` or `Busy` it belongs to the next call for the same
    /// batch.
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

    /// As `append`, with a rule for producers of which the partition remembers no batch.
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
        let place = self.place(stream)?;
        let partition = partition_at(&mut self.slots, place);
        if self.damage.refuses_writes(partition, &self.led) {
            return Err(LogError::NotLeader);
        }
        let expiration = self.settings.producer_expiration;
        let walked = &mut self.walked;
        let stamped = match partition.judge(batch, first, check, now, expiration, walked)? {
            Verdict::Append(stamped) => stamped,
            Verdict::Repeated(kept) => return self.repeat(place, kept, token).map(Append::Done),
            Verdict::Unfinished => return Ok(Append::Unfinished),
        };
        let entry = partition.entry(&stamped, batch, &self.relaxed);
        let relaxed = entry.flush_within.is_some();
        let placed = journal.stage(&entry)?;
        let producers = partition.producers.len();
        let base_offset = partition.appended(&stamped, batch, now);
        self.producer_count
            .changed(producers, &mut partition.producers);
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
            log_start: partition.log_start,
            duplicate: false,
            settled: false,
        }))
    }

    /// True if the producer has a transaction open in the partition, in this epoch: the coordinator
    /// need not be asked about its batches any more.
    ///
    /// The epoch must be that of a remembered batch. A truncated marker reopens its transaction
    /// but leaves the bumped epoch (KIP-890), in which the producer begins its next transaction.
    pub fn is_in_transaction(&self, stream: StreamId, producer: i64, epoch: i16) -> bool {
        let Some(partition) = self.find(stream) else {
            return false;
        };
        let is_open = partition.open_transaction(producer).is_some();
        is_open && partition.producers.has_batch_in(producer, epoch)
    }

    /// True if the producer was shut out of the partition: a later one has its id there.
    pub fn is_fenced(&self, stream: StreamId, producer: i64, epoch: i16) -> bool {
        let partition = self.find(stream);
        let known = partition.and_then(|partition| partition.producers.epoch_of(producer));
        known.is_some_and(|known| epoch < known)
    }

    /// True if the partition remembers batches of the producer in this epoch.
    pub fn knows_producer(&self, stream: StreamId, producer: i64, epoch: i16) -> bool {
        let partition = self.find(stream);
        let known = partition.and_then(|partition| partition.producers.epoch_of(producer));
        known == Some(epoch)
    }

    /// How many bytes of records, decompressed, were walked by appends since the last call: some
    /// topics, and some clients, need it, and it takes time that `bytes` of a batch do not tell.
    pub fn take_walked(&mut self) -> usize {
        std::mem::take(&mut self.walked)
    }

    #[cfg(test)]
    pub fn walked(&self) -> usize {
        self.walked
    }

    /// The answer to a repetition: that of the original, and no earlier.
    fn repeat(
        &mut self,
        place: usize,
        kept: Kept,
        token: Option<AckToken>,
    ) -> Result<Appended, LogError> {
        let partition = partition_at(&mut self.slots, place);
        // The high watermark tells nothing of it: a later batch that needs no flush moves it, too.
        let settled = !self.pending.join(partition.stream, kept.end(), token);
        if settled && kept.end() > partition.high_watermark {
            // The original was given up with its journal.
            return Err(JournalError::Stopped.into());
        }
        Ok(Appended {
            base_offset: kept.base_offset,
            log_append_time: kept.append_time,
            record_time: -1,
            log_start: partition.log_start,
            duplicate: true,
            settled,
        })
    }

    /// Looks how far the journal has come: moves high watermarks and adds to `settled` who may be
    /// answered. O(what changed). Call it after journal completions, and after `delete`.
    pub fn settle(&mut self, journal: &Journal, settled: &mut Settled) {
        let (flushed, written) = (journal.flushed(), journal.written());
        let stored = journal.stored_copy();
        self.pending
            .take_trusting(flushed, stored, &mut settled.acked);
        while let Some(pending) = self.pending.pop(flushed, written, stored) {
            settled.acked.extend(pending.token);
            let Some(partition) = self.find_mut(pending.stream) else {
                continue;
            };
            let moves = partition.advance(pending.end);
            let before = settled.decided.len();
            partition.settle_transactions(&mut settled.decided);
            if settled.decided.len() > before {
                // More became stable than the marker has bytes.
                self.waiters.disturbed(pending.stream);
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
                self.waiters.disturbed(pending.stream);
            }
        }
        self.waiters.take_woken(&mut settled.woken);
        self.watches.take_changed(&mut settled.changed);
    }

    /// The journal has failed: gives back every token that waits for durability, none of which may
    /// be acknowledged.
    pub fn abandon(&mut self) -> Vec<AckToken> {
        self.pending.abandon()
    }

    /// Waits until `missing` more bytes have been made visible in `streams` together. Called again
    /// for a token, it adds to that wait.
    pub fn wait(&mut self, token: FetchToken, streams: &[StreamId], missing: ByteCount) {
        self.waiters.wait(token, streams, missing);
    }

    /// The fetch waits no longer (time-out, connection gone). True if it still waited.
    pub fn cancel(&mut self, token: FetchToken) -> bool {
        self.waiters.cancel(token)
    }

    /// Tells `token` of the next change of `stream`, once. Call it in the step that read the
    /// stream, so that no change falls between.
    pub fn watch(&mut self, token: WatchToken, stream: StreamId) {
        self.watches.watch(token, stream);
    }

    /// The token no longer watches this stream, or any.
    pub fn end_watch(&mut self, token: WatchToken, stream: Option<StreamId>) {
        match stream {
            Some(stream) => self.watches.end(token, stream),
            None => self.watches.end_all(token),
        }
    }

    /// DeleteRecords: gives up everything below `before` (None: below the high watermark). The new
    /// log start is returned at once and durable when `settle` gives the token back. None in place
    /// of a wait: there was nothing to give up, and the token is not kept.
    pub fn delete_records(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        before: Option<Offset>,
        token: AckToken,
    ) -> Result<Deleted, LogError> {
        let place = self.place(stream)?;
        let partition = partition_at(&mut self.slots, place);
        if self.damage.refuses_writes(partition, &self.led) {
            return Err(LogError::NotLeader);
        }
        let (start, end) = (partition.log_start, partition.high_watermark);
        let before = before.unwrap_or(end);
        if before.0 < 0 || before > end {
            return Err(LogError::OffsetOutOfRange { start, end });
        }
        // An earlier deletion may not be durable yet, so a repetition is written, too.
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

    pub fn facts(&self, journal: &Journal, stream: StreamId) -> Option<PartitionFacts> {
        let partition = self.find(stream)?;
        Some(PartitionFacts {
            log_start: partition.log_start,
            high_watermark: partition.high_watermark,
            stable_end: partition.stable_end(),
            end: partition.end,
            leader_epoch: partition.epoch,
            bytes: journal.stream_bytes(stream),
            producers: partition.producers.len(),
        })
    }
}

/// The partition in a slot that `places` points to; there always is one.
pub(super) fn partition_at(
    slots: &mut ChunkedVec<Option<Partition>>,
    place: usize,
) -> &mut Partition {
    match &mut slots[place] {
        Some(partition) => partition,
        None => panic!("no partition in slot {place}, though a stream points to it"),
    }
}

/// The end of a DeleteRecords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub log_start: Offset,
    /// Nothing to wait for: nothing had to be given up. The token is not kept.
    pub settled: bool,
}

#[cfg(test)]
#[path = "partitions_tests.rs"]
mod tests;
