//! Stages a mirror append on its partition's leader.

use bytes::Bytes;

use super::{CheckedAppend, CopiedNote, ENTRY_COST, MirrorError};
use crate::admit::encode_note;
use crate::error::LogError;
use crate::offset::{AckToken, LeaderEpoch, Offset};
use crate::partition::Partition;
use crate::partitions::{Append, Appended, Partitions, partition_at};
use crate::pending::Pending;
use crate::producer_expiry::LastWrite;
use crate::replicated::{head_of, pending};
use crate::transactions::{Open, producer_id};
use thalweg_base::limits::{LOST_GROUP_INDEXES, PRODUCERS_PER_PARTITION};
use thalweg_base::{Now, is_planted};
use thalweg_journal::{Entry, EntryHead, Journal, JournalError, StreamId};
use thalweg_wire::batch::{BATCH_HEAD_BYTES, BatchHeader, Marker, patched_head};
use thalweg_wire::mirror::MirrorState;

/// How far a mirror append has been staged. It starts as `None`.
#[derive(Clone, Copy, Debug)]
pub struct MirrorProgress {
    /// The leader epoch and the log end offset at the start.
    epoch: LeaderEpoch,
    first: Offset,
    /// The log end offset after the last staged entry.
    end: Offset,
    /// The number of bytes of the append's batches that are staged.
    position: usize,
    has_trimmed: bool,
    /// Whether the entries wait for the next round, because the log start is to end a copied
    /// transaction. Its marker was missed, and a later one must not decide on its records.
    is_deferred: bool,
}

/// The next entry of a mirror append.
enum Next {
    Hole { until: Offset },
    Batch(BatchHeader, Bytes),
}

impl Partitions {
    /// Stages the entries of a mirror append, and deducts their cost from `budget`. After
    /// `Unfinished` or `Busy`, repeat the call with the same `progress`, before any other mirror
    /// append. `base_offset` of the result is the log end offset, up to which the log is committed
    /// once `settle` returns the token. `CheckedAppend::next_round` says whether more is needed.
    ///
    /// # Errors
    /// Any error of a later call, or of the journal, may leave some of the entries in the log.
    pub fn append_mirrored(
        &mut self,
        journal: &mut Journal,
        (stream, append): (StreamId, &CheckedAppend),
        progress: &mut Option<MirrorProgress>,
        budget: &mut usize,
        token: AckToken,
        now: Now,
    ) -> Result<Append, LogError> {
        if journal.failure().is_some() {
            return Err(JournalError::Stopped.into());
        }
        *budget = budget.saturating_sub(ENTRY_COST);
        let slot = self.slot(stream)?;
        let partition = partition_at(&mut self.slots, slot);
        let is_interrupted = progress.is_some_and(|it| it.epoch != partition.epoch);
        if is_interrupted || self.damage.refuses_writes(partition, &self.led) {
            return Err(LogError::NotLeader);
        }
        partition.check_mirror_state(append)?;
        let progress = match progress {
            // The state has changed twice, and a producer has appended in between.
            Some(it) if it.end != partition.end => return Err(LogError::TimedOut),
            Some(it) => it,
            None => progress.insert(self.start_mirrored(journal, slot, append)?),
        };
        if !progress.is_deferred
            && !self.stage_mirrored(journal, slot, (append, progress), budget, now)?
        {
            return Ok(Append::Unfinished);
        }
        if progress.end.0 - progress.first.0 > LOST_GROUP_INDEXES {
            // Recovery would assume that a lost write group had fewer offsets.
            journal.save_state_in_next_group(stream, self)?;
        } else if progress.end == progress.first && !progress.has_trimmed {
            self.confirm_leadership(journal, slot)?;
        }
        let appended = self.await_commit(journal, slot, Some(token));
        Ok(Append::Done(appended))
    }

    /// Returns the offset below which a tiered partition has yet to delete records for a mirror
    /// append. The append's response must wait for that.
    pub fn mirrored_deletion(&self, stream: StreamId, append: &CheckedAppend) -> Option<Offset> {
        let partition = self.find(stream).filter(|it| it.tier_id().is_some())?;
        let start = Offset(append.request.log_start).min(partition.high_watermark);
        let known = self.tiered.log_start(partition).known();
        (start > known.unwrap_or(Offset(0))).then_some(start)
    }

    /// Acknowledges a marker without appending it, once the log is committed. An earlier attempt
    /// may have ended its transaction, and still be lost.
    #[cold]
    pub(crate) fn skip_marker(
        &mut self,
        journal: &mut Journal,
        slot: usize,
        token: Option<AckToken>,
    ) -> Result<Appended, LogError> {
        self.confirm_leadership(journal, slot)?;
        Ok(self.await_commit(journal, slot, token))
    }

    /// Checks a mirror append against the log, and deletes the committed records below its start.
    fn start_mirrored(
        &mut self,
        journal: &mut Journal,
        slot: usize,
        append: &CheckedAppend,
    ) -> Result<MirrorProgress, LogError> {
        let (partition, request) = (partition_at(&mut self.slots, slot), &append.request);
        if partition.end != Offset(request.expected_end) && !is_planted("no expected end") {
            return Err(MirrorError::UnexpectedEnd(partition.end).into());
        }
        let (bytes, first) = append.largest;
        if !journal.fits(bytes) {
            return Err(MirrorError::TooLarge { first, bytes }.into());
        }
        let deleted = partition.local_start.0 + 1..=request.log_start;
        let is_ended = |open: &Open| open.is_copied() && deleted.contains(&open.until.0);
        let is_deferred = partition.open_transactions().iter().any(is_ended);
        let start = Offset(request.log_start).min(partition.high_watermark);
        // A tiered partition needs a start marker first: see `mirrored_deletion`.
        let has_trimmed = start > partition.local_start && partition.tier_id().is_none();
        if has_trimmed {
            journal.trim(partition.stream, start.into())?;
            partition.trim(start);
            self.waiters.wake_all(partition.stream);
            self.watches.changed(partition.stream);
        }
        // This follows the deletion, which may have freed the memory.
        if append.has_transactions && !is_deferred {
            let aborted = self.aborted_count.update(partition);
            if self.aborted_count.is_too_many(aborted, self.slot_of.len()) {
                return Err(LogError::TooManyAbortedTransactions);
            }
            if partition.open_transactions().len() >= PRODUCERS_PER_PARTITION {
                return Err(MirrorError::TooManyTransactions.into());
            }
        }
        Ok(MirrorProgress {
            epoch: partition.epoch,
            first: partition.end,
            end: partition.end,
            position: 0,
            has_trimmed,
            is_deferred,
        })
    }

    /// Stages entries within the budget. Returns true if none is left.
    fn stage_mirrored(
        &mut self,
        journal: &mut Journal,
        slot: usize,
        (append, progress): (&CheckedAppend, &mut MirrorProgress),
        budget: &mut usize,
        now: Now,
    ) -> Result<bool, LogError> {
        let partition = partition_at(&mut self.slots, slot);
        let (producers, mut bytes) = (partition.producers.len(), 0_u32);
        let result = loop {
            let Some(next) = partition.next_mirrored(append, progress, now) else {
                break Ok(true);
            };
            if *budget == 0 {
                break Ok(false);
            }
            let length = match partition.stage_copied(journal, &next, now) {
                Ok(length) => length,
                Err(error) => break Err(error.into()),
            };
            let cost = length as usize + ENTRY_COST + partition.open_transactions().len();
            *budget = budget.saturating_sub(cost);
            progress.position += length as usize;
            bytes = bytes.saturating_add(length);
        };
        self.producer_count.appended(producers, partition);
        if std::mem::replace(&mut progress.end, partition.end) < partition.end {
            let group = journal.newest_staged();
            let staged = pending(group, partition.stream, partition.end, bytes);
            self.pending.push_of(partition.set(), staged, false);
        }
        result
    }

    /// Stages a row that changes nothing. Followers acknowledge it only to their current leader, so
    /// a deposed one cannot commit it.
    fn confirm_leadership(&mut self, journal: &mut Journal, slot: usize) -> Result<(), LogError> {
        let partition = partition_at(&mut self.slots, slot);
        journal.trim(partition.stream, partition.local_start.into())?;
        Ok(())
    }

    /// Makes `token` wait until all that is staged is committed.
    fn await_commit(
        &mut self,
        journal: &Journal,
        slot: usize,
        token: Option<AckToken>,
    ) -> Appended {
        let partition = partition_at(&mut self.slots, slot);
        let staged = pending(journal.newest_staged(), partition.stream, partition.end, 0);
        (self.pending).push_of(partition.set(), Pending { token, ..staged }, false);
        Appended {
            base_offset: partition.end,
            log_append_time: -1,
            record_time: -1,
            log_start: self.tiered.log_start(partition).reported(),
            duplicate: false,
            settled: false,
        }
    }
}

impl Partition {
    fn open_transactions(&self) -> &[Open] {
        self.transactions.as_ref().map_or(&[], |it| &it.open)
    }

    fn check_mirror_state(&self, append: &CheckedAppend) -> Result<(), MirrorError> {
        let (found, closes) = (self.config.mirror, append.request.closes);
        let needed = match closes {
            true => MirrorState::ReadOnly,
            false => MirrorState::Mirroring,
        };
        if found != needed {
            return Err(MirrorError::State { found, needed });
        }
        match self.open_transactions().iter().find(|it| !it.is_copied()) {
            Some(local) if !closes && !is_planted("copied producer state") => {
                Err(MirrorError::LocalTransaction(local.first))
            }
            _ => Ok(()),
        }
    }

    /// Returns the entry that continues the log, or `None` if the append is complete.
    fn next_mirrored(
        &self,
        append: &CheckedAppend,
        progress: &MirrorProgress,
        now: Now,
    ) -> Option<Next> {
        if append.request.closes {
            let open = self.open_transactions().iter().find(|it| it.is_copied())?;
            let marker = Marker {
                producer_id: producer_id(open.producer),
                producer_epoch: 0,
                commits: false,
                coordinator_epoch: 0,
            };
            let batch = marker.batch(now.wall.0).expect("a marker is a valid batch");
            return Some(Next::Batch(batch.header, batch.bytes));
        }
        let Ok(header) = BatchHeader::parse(&append.batches[progress.position..]) else {
            let until = Offset(append.request.log_start);
            return (until > self.end).then_some(Next::Hole { until });
        };
        // The shift is 0, unless the bug "no expected end" is planted.
        let until = Offset(header.base_offset + progress.first.0 - append.request.expected_end);
        if until > self.end {
            return Some(Next::Hole { until });
        }
        let end = progress.position + header.size().expect("the batch is checked");
        let batch = append.batches.slice(progress.position..end);
        Some(Next::Batch(header, batch))
    }

    /// Stages an entry at the log end, and applies it. Returns the length of its payload.
    fn stage_copied(
        &mut self,
        journal: &mut Journal,
        next: &Next,
        now: Now,
    ) -> Result<u32, JournalError> {
        let head;
        let mut entry = Entry {
            stream: self.stream,
            first: self.end.into(),
            term: self.epoch.into(),
            count: 0,
            time_max: EntryHead::NO_TIME,
            note: CopiedNote::HOLE.encode(),
            head: &[],
            body: &[],
            body_sum: 0,
            // The mirror's checkpoint must never be ahead of the log, also in a relaxed topic.
            flush_within: None,
        };
        match next {
            Next::Hole { until } => {
                entry.count = u32::try_from(until.0 - self.end.0).unwrap_or(u32::MAX);
            }
            Next::Batch(header, batch) => {
                // A higher epoch of the source would make consumers refresh their metadata forever.
                let epoch = match is_planted("copied leader epoch") {
                    true => header.leader_epoch,
                    false => self.epoch.0,
                };
                head = patched_head(header, self.end.0, epoch);
                (entry.head, entry.body) = (&head, &batch[BATCH_HEAD_BYTES..]);
                entry.body_sum = header.crc;
                entry.count = header.last_offset_delta.unsigned_abs() + 1;
                // As for produced records, those without a timestamp expire by their arrival.
                entry.time_max = match header.max_timestamp {
                    ..0 => now.wall.0,
                    time => time,
                };
                let marker = header.is_control().then(|| Marker::read(batch)).flatten();
                entry.note = match is_planted("copied producer state") {
                    true => encode_note(header, marker),
                    false => CopiedNote::of(header, marker).encode(),
                };
            }
        }
        journal.stage(&entry)?;
        let head = head_of(&entry);
        self.apply_entry(&head, LastWrite::Unsaved(now.ticks));
        Ok(head.length)
    }
}
