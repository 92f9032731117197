//! The offsets of this shard's partitions that its disk cannot return, and their replacement with
//! copies from other replicas. `replication::repair` fetches the copies.
//!
//! There are two kinds. A *damaged range* has known bounds: a payload fails its checksum, or rows
//! are missing between others. A *lost tail* has none: recovery lost a write group with its table,
//! so the partition may have had records after its last stored one, and the journal has moved its
//! end far beyond them. Only the lost tail is ever truncated, and it holds no record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::admit::NO_PRODUCER;
use super::epoch_scan::EpochScan;
use super::error::LogError;
use super::future::CopyState;
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::replicated::SetId;
use super::resync::{CompactionState, Resync};
use super::set_aside::CopyId;
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, Position, Ticks};
use thalweg_journal::{EntryHead, Journal, JournalError, LostRange, Slice, StreamId, Term};
use thalweg_runtime::FileId;

/// Damaged ranges that one shard keeps for repair. Further ones are found again by a later read.
/// As many confirmed gaps are kept besides, so that they cannot hold up all further repairs.
const RANGES_MAX: usize = 100_000;

/// The status of the search for an intact copy of a damaged range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStatus {
    /// No replica has been queried yet.
    Found,
    /// No replica that responded has a copy, and some have not responded.
    Waiting,
    /// Every replica has responded, and none has a copy.
    Gap,
}

/// A range of a partition's offsets that this replica cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    pub first: Offset,
    pub end: Offset,
    /// The batch, if only its payload is damaged.
    pub row: Option<EntryHead>,
    /// The leader epoch of the damaged batch if known, otherwise that of the next batch.
    pub term: Option<Term>,
    pub status: RepairStatus,
    /// The earliest time for the next repair attempt.
    pub retry_at: Ticks,
    pub resync: Option<Resync>,
}

/// The damage of all partitions of a shard.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// Whether damage is tracked. A standalone node has no other copy to repair from.
    pub is_tracked: bool,
    /// The damaged ranges by stream and first offset. Those of one stream do not overlap.
    pub ranges: BTreeMap<(StreamId, Offset), DamagedRange>,
    /// Pairs of a damaged range's key and a replica that reported having no copy of it.
    lacking: BTreeSet<((StreamId, Offset), NodeId)>,
    /// The end of the stored records in each partition with a lost tail.
    pub lost_tails: BTreeMap<StreamId, Offset>,
    /// Replicas that lacked a piece during a resync of the partition.
    pub failed_sources: BTreeSet<(StreamId, NodeId)>,
    /// For each partition, the offset below which records may have been rewritten before startup.
    pub rewritten_at_start: BTreeMap<StreamId, Offset>,
    /// The offset below which each partition that is no longer compacted may have holes.
    pub formerly_compacted: BTreeMap<StreamId, Offset>,
    /// The log end offset of each partition at startup.
    pub ends_at_start: BTreeMap<StreamId, Offset>,
    /// Partitions whose producer and transaction state is being rebuilt (see `rebuild`).
    pub rebuilds: BTreeMap<StreamId, Box<Partition>>,
    /// Partitions whose oldest leader epochs are being restored, or could not be.
    pub epoch_scans: BTreeMap<StreamId, EpochScan>,
    /// The offset below which each moving partition was read from disk (see `scrub_progress`).
    pub scrubbed: BTreeMap<StreamId, Offset>,
    /// Partitions with damage that did not fit into `ranges`, and that no scrub has passed since.
    pub unlisted: BTreeSet<StreamId>,
}

impl DamagedRange {
    /// Returns whether the records are readable and are replaced only for a resync.
    pub fn is_intact(&self) -> bool {
        self.resync.is_some_and(|resync| resync.is_intact)
    }
}

impl From<LostRange> for DamagedRange {
    fn from(lost: LostRange) -> Self {
        Self {
            first: lost.first.into(),
            end: lost.end.into(),
            row: lost.row,
            term: lost.term,
            status: RepairStatus::Found,
            retry_at: Ticks(0),
            resync: None,
        }
    }
}

impl Damage {
    pub fn note_rewritten(&mut self, stream: StreamId, end: Offset) {
        if self.is_tracked && end > Offset(0) {
            let known = self.rewritten_at_start.entry(stream).or_default();
            *known = end.max(*known);
        }
    }

    /// Forgets all about a stream that has no records any more.
    pub fn forget(&mut self, stream: StreamId) {
        self.remove(stream, Offset(0), Offset(i64::MAX));
        self.lost_tails.remove(&stream);
        self.rewritten_at_start.remove(&stream);
        self.ends_at_start.remove(&stream);
        self.rebuilds.remove(&stream);
        self.unlisted.remove(&stream);
        self.on_replaced(stream, Offset(0));
    }

    /// Forgets what was read of a stream whose records from `from` on are truncated or replaced.
    pub fn on_replaced(&mut self, stream: StreamId, from: Offset) {
        self.epoch_scans.remove(&stream);
        if let Some(until) = self.scrubbed.get_mut(&stream) {
            *until = from.min(*until);
        }
    }

    pub fn ranges_of(&self, stream: StreamId) -> impl Iterator<Item = &DamagedRange> {
        let all = (stream, Offset(i64::MIN))..=(stream, Offset(i64::MAX));
        self.ranges.range(all).map(|(_, range)| range)
    }

    fn range_at(&self, stream: StreamId, offset: Offset) -> Option<&DamagedRange> {
        let ((id, _), range) = self.ranges.range(..=(stream, offset)).next_back()?;
        (*id == stream && offset < range.end).then_some(range)
    }

    fn next_after(&self, stream: StreamId, offset: Offset) -> Option<Offset> {
        let ((id, first), _) = self.ranges.range((stream, offset.plus(1))..).next()?;
        (*id == stream).then_some(*first)
    }

    /// Records a failed read. A range that is known already keeps its status.
    pub fn note(&mut self, lost: LostRange) {
        let (stream, first) = (lost.stream, Offset::from(lost.first));
        let known = self.range_at(stream, first);
        let known = known.filter(|known| !known.is_intact());
        let is_known = known.is_some_and(|known| lost.row.is_none() || known.row.is_some());
        let is_replicated = !stream.is_internal() && CopyId::of(stream).is_none();
        if is_known || !self.is_tracked || !is_replicated {
            return;
        }
        if known.is_none() && self.is_full() {
            self.note_unlisted(stream, first, lost.end.into());
            return Limit::DamagedRanges.note_overflow();
        }
        let mut end = Offset::from(lost.end);
        if let Some(next) = self
            .next_after(stream, first)
            .filter(|_| lost.row.is_none())
        {
            end = end.min(next);
        }
        self.remove(stream, first, end);
        let range = DamagedRange { end, ..lost.into() };
        self.ranges.insert((stream, first), range);
    }

    fn is_full(&self) -> bool {
        let ranges_max = Limit::DamagedRanges.scaled(RANGES_MAX, 1);
        let open = || (self.ranges.values()).filter(|it| it.status != RepairStatus::Gap);
        let len = self.ranges.len();
        len >= 2 * RANGES_MAX || len >= ranges_max && open().count() >= ranges_max
    }

    pub fn range_mut(&mut self, stream: StreamId, first: Offset) -> Option<&mut DamagedRange> {
        self.ranges.get_mut(&(stream, first))
    }

    /// Adds the pieces of `range` that no known range covers. Returns true if there are any.
    pub fn insert_between(&mut self, stream: StreamId, range: DamagedRange) -> bool {
        let (mut first, before) = (range.first, self.ranges.len());
        while first < range.end {
            if let Some(known) = self.range_at(stream, first) {
                first = known.end;
                continue;
            }
            let next = self.next_after(stream, first);
            let end = next.map_or(range.end, |next| next.min(range.end));
            let piece = DamagedRange {
                first,
                end,
                ..range
            };
            self.ranges.insert((stream, first), piece);
        }
        self.ranges.len() > before
    }

    /// Removes `from..until` from the stream's damaged ranges.
    pub fn remove(&mut self, stream: StreamId, from: Offset, until: Offset) {
        let lowest = self.range_at(stream, from).map_or(from, |it| it.first);
        let touched = self
            .ranges
            .range((stream, lowest)..(stream, until.max(lowest)));
        let touched: Vec<DamagedRange> = touched.map(|(_, range)| *range).collect();
        for range in touched {
            self.ranges.remove(&(stream, range.first));
            for (first, end) in [(range.first, from), (until, range.end)] {
                if first < end {
                    let rest = DamagedRange {
                        first,
                        end,
                        ..range
                    };
                    self.ranges.insert((stream, first), rest);
                }
            }
        }
    }

    /// Returns whether another node leads the partition, it is replicated and incomplete, or it is
    /// about to change its shard. `led` holds the replica sets that this node leads.
    #[inline]
    pub fn refuses_writes(&self, partition: &Partition, led: &BTreeSet<SetId>) -> bool {
        let is_incomplete = || partition.set().is_some() && self.is_incomplete(partition.stream);
        partition.is_led_elsewhere(led) || is_incomplete() || partition.copy == CopyState::Frozen
    }

    /// Returns whether the partition's log end offset, or its producer and transaction state, is
    /// unknown.
    pub fn is_incomplete(&self, stream: StreamId) -> bool {
        self.lost_tails.contains_key(&stream) || self.rebuilds.contains_key(&stream)
    }
}

impl Partitions {
    /// Turns the tracking of damage on. To be called before the journal opens, on cluster nodes.
    pub fn track_damage(&mut self) {
        self.damage.is_tracked = true;
    }

    /// Imports the damage that recovery found. Call once, after the journal has opened.
    pub fn note_damage(&mut self, journal: &Journal) {
        if !self.damage.is_tracked {
            return;
        }
        for damage in journal.damage() {
            for (stream, first, end) in damage.streams.iter().copied() {
                let next_epoch = self.find(stream).and_then(|it| it.epochs.at(end.into()));
                self.damage.note(LostRange {
                    stream,
                    first,
                    end,
                    row: None,
                    term: next_epoch.map(Term::from),
                    file: damage.file,
                    at: damage.at,
                });
            }
        }
        for (stream, end) in self.slots.iter().flatten().map(|it| (it.stream, it.end)) {
            self.damage.ends_at_start.insert(stream, end);
            self.damage
                .note_rewritten(stream, journal.settled_end(stream).into());
        }
        // Query the journal, because a lost tail may predate this restart.
        let tails = self.slots.iter().flatten().filter_map(|partition| {
            let stored = Offset::from(journal.stored_end(partition.stream)?);
            (stored < partition.end).then_some((partition.stream, stored))
        });
        self.damage.lost_tails = tails.collect();
    }

    /// Imports the ranges on which reads have failed. Returns whether there were any.
    pub fn collect_damage(&mut self, journal: &mut Journal) -> bool {
        let found = journal.take_lost();
        found.iter().for_each(|lost| self.damage.note(*lost));
        !found.is_empty()
    }

    /// Returns true, once, if changes of the metadata or Raft votes may be lost. The node then gets
    /// them from the other nodes.
    pub fn take_metadata_cut_short(&mut self) -> bool {
        std::mem::take(&mut self.metadata_cut_short)
    }

    /// Returns the partitions with any damage, and forgets the damage of deleted records.
    pub fn damaged_streams(&mut self) -> Vec<StreamId> {
        let (slot_of, slots, damage) = (&self.slot_of, &self.slots, &mut self.damage);
        let find = |stream: &StreamId| slots[*slot_of.get(stream)? as usize].as_ref();
        damage.ranges.retain(|(stream, _), range| {
            find(stream).is_some_and(|it| it.local_start < range.end && range.first < it.end)
        });
        (damage.lacking).retain(|(range, _)| damage.ranges.contains_key(range));
        damage.lost_tails.retain(|stream, _| find(stream).is_some());
        damage.rebuilds.retain(|stream, _| find(stream).is_some());
        let ranges = damage.ranges.keys().map(|(stream, _)| stream);
        let all = ranges.chain(damage.lost_tails.keys());
        let mut streams: Vec<StreamId> = all.chain(damage.rebuilds.keys()).copied().collect();
        streams.sort_unstable();
        streams.dedup();
        (damage.failed_sources).retain(|(stream, _)| streams.binary_search(stream).is_ok());
        streams
    }

    /// Returns the number of ranges that wait for a repair, and the number of gaps.
    pub fn damage_counts(&self) -> (usize, usize) {
        let ranges = &self.damage.ranges;
        let gaps = ranges.values().filter(|it| it.status == RepairStatus::Gap);
        let gaps = gaps.count();
        (ranges.len() - gaps + self.damage.lost_tails.len(), gaps)
    }

    /// Returns the damaged range that holds `offset`.
    pub fn damaged_at(&self, stream: StreamId, offset: Offset) -> Option<DamagedRange> {
        self.damage.range_at(stream, offset).copied()
    }

    /// Returns where the next damaged range after `offset` begins. A read has to end there to get
    /// the holes in front of it.
    pub fn next_damage(&self, stream: StreamId, offset: Offset) -> Option<Offset> {
        self.damage.next_after(stream, offset)
    }

    /// Returns the first offset of the next range that is due for an attempt. A resync goes first.
    pub fn damage_due(&self, stream: StreamId, now: Ticks) -> Option<Offset> {
        let partition = self.find(stream)?;
        let ranges = || {
            let all = self.damage.ranges_of(stream);
            all.filter(|it| it.end > partition.local_start)
        };
        let is_due = |range: &&DamagedRange| range.retry_at <= now;
        let resync = ranges().find(|it| it.is_intact());
        let due = resync.or_else(|| ranges().find(is_due)).filter(is_due)?;
        Some(due.first.max(partition.local_start))
    }

    /// Returns whether the partition has damage that another replica may still repair.
    pub fn has_repairable_damage(&self, stream: StreamId) -> bool {
        let mut ranges = self.damage.ranges_of(stream);
        self.damage.is_incomplete(stream) || ranges.any(|it| it.status != RepairStatus::Gap)
    }

    /// Returns whether the partition has records from before startup. Damaged ranges are not
    /// stored, so theirs are unknown until they are read again, even those of gap markers.
    pub fn may_have_forgotten_damage(&self, stream: StreamId) -> bool {
        let known = self
            .damage
            .ends_at_start
            .get(&stream)
            .zip(self.find(stream));
        known.is_some_and(|(end, partition)| partition.local_start < *end)
    }

    /// Records that `node` has no copy of the damaged range that begins at `first`.
    pub fn note_no_copy(&mut self, stream: StreamId, first: Offset, node: NodeId) {
        self.damage.lacking.insert(((stream, first), node));
    }

    /// Returns whether the partition has damage for which `node` has not been queried yet.
    pub fn may_repair_from(&self, stream: StreamId, node: NodeId) -> bool {
        let damage = &self.damage;
        let is_open = |range: &DamagedRange| {
            range.status != RepairStatus::Gap
                && !damage.lacking.contains(&((stream, range.first), node))
        };
        damage.ranges_of(stream).any(is_open)
    }

    /// Records the outcome of an attempt for `from..until` of the range that holds `from`.
    pub fn set_repair_status(
        &mut self,
        stream: StreamId,
        (from, until): (Offset, Offset),
        status: RepairStatus,
        retry_at: Ticks,
    ) {
        let Some(range) = self.damaged_at(stream, from) else {
            return;
        };
        let end = until.clamp(from.plus(1), range.end);
        self.damage.remove(stream, range.first, end);
        let tried = DamagedRange {
            end,
            status,
            retry_at,
            ..range
        };
        self.damage.ranges.insert((stream, range.first), tried);
    }

    /// Forgets the damage in `from..until`, which a read from the device has returned.
    pub fn note_readable(&mut self, stream: StreamId, (from, until): (Offset, Offset)) {
        self.damage.remove(stream, from, until);
    }

    /// Abandons the partition's resync, which its source cannot complete. The next attempt plans
    /// another, which also replaces the pieces that this one has copied.
    pub fn abandon_resync(&mut self, stream: StreamId) {
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            compacted.is_mixed = true;
        }
        self.damage.ranges.retain(|(id, _), range| {
            *id != stream || range.resync.take().is_none_or(|it| !it.is_intact)
        });
    }

    /// Replaces damaged batches with `copies`. `theirs` is the source replica's compaction state.
    ///
    /// # Errors
    /// See `Journal::replace`.
    pub fn repair(
        &mut self,
        journal: &mut Journal,
        copies: &[Slice],
        theirs: &CompactionState,
    ) -> Result<(), JournalError> {
        let (Some(first), Some(last)) = (copies.first(), copies.last()) else {
            return Ok(());
        };
        let (stream, from) = (first.head.stream, Offset::from(first.head.first));
        self.adopt_compaction(stream, (from, last.head.end().into()), theirs);
        journal.replace(copies, self)?;
        if let Some(partition) = self.find_mut(stream) {
            partition.on_records_changed();
        }
        self.damage.remove(stream, from, last.head.end().into());
        self.damage.on_replaced(stream, from);
        for copy in copies.iter().filter(|it| it.head.is_gap_marker()) {
            self.note_gap_marker(&copy.head);
        }
        Ok(())
    }

    /// Records a gap marker that was stored here: another replica may have the records after all.
    pub(super) fn note_gap_marker(&mut self, head: &EntryHead) {
        self.damage.note(LostRange {
            stream: head.stream,
            first: head.first,
            end: head.end(),
            row: Some(*head),
            term: Some(head.term),
            file: FileId(0),
            at: Position(0),
        });
    }

    /// Returns the gap marker that stands for the damaged range at `from` on another replica.
    pub fn gap_marker(&self, stream: StreamId, from: Offset) -> Option<Slice> {
        self.gap_marker_in(self.damage.range_at(stream, from)?, stream, from)
    }

    /// Like `gap_marker`, for a range that need not be listed.
    pub(super) fn gap_marker_in(
        &self,
        range: &DamagedRange,
        stream: StreamId,
        from: Offset,
    ) -> Option<Slice> {
        let partition = self.find(stream)?;
        let mut starts = partition.epochs.iter().map(|known| known.start);
        let epoch_end = starts.find(|start| *start > from).unwrap_or(range.end);
        let count = range.end.min(epoch_end).0 - from.0;
        let term = partition.epochs.at(from).map(Term::from).or(range.term);
        let unknown = EntryHead {
            stream,
            first: from.into(),
            term: term.unwrap_or_default(),
            count: u32::try_from(count).unwrap_or(u32::MAX),
            time_max: EntryHead::GAP_TIME,
            note: NO_PRODUCER,
            length: 0,
        };
        // A known row keeps its note, so the producer and transaction state stay right there.
        let head = EntryHead {
            time_max: EntryHead::GAP_TIME,
            length: 0,
            ..range.row.unwrap_or(unknown)
        };
        let payload = Bytes::new();
        Some(Slice { head, payload })
    }

    /// Returns whether a gap marker retains the metadata of the batch that it stands for.
    pub fn has_row(marker: &EntryHead) -> bool {
        marker.note != NO_PRODUCER
    }

    /// Returns whether a follower that needs the record at `from` must wait for its repair.
    ///
    /// Once no reachable replica has the record, the follower gets a gap marker and repairs it
    /// later. A marker without the batch's row would corrupt its producer state, so that requires a
    /// confirmed gap. Above the high watermark the follower is queried first, as its log may show
    /// that the record was never committed.
    pub fn catch_up_waits_at(&self, stream: StreamId, from: Offset, follower: NodeId) -> bool {
        self.damage.range_at(stream, from).is_some_and(|range| {
            let may_skip = match range.status {
                RepairStatus::Found => false,
                RepairStatus::Waiting => {
                    let was_queried = self
                        .damage
                        .lacking
                        .contains(&((stream, range.first), follower));
                    range.row.is_some() && (was_queried || self.has_shown(stream, from))
                }
                RepairStatus::Gap => true,
            };
            !may_skip
        })
    }

    /// Translates the error of a client's read. CORRUPT_MESSAGE is final for consumers, so they get
    /// a retriable error for as long as another replica may have the records.
    pub fn read_error(&self, stream: StreamId, error: JournalError) -> LogError {
        if let JournalError::Lost { first, .. } = error
            && self.is_shared(stream)
        {
            let range = self.damage.range_at(stream, first.into());
            if range.is_none_or(|range| range.status != RepairStatus::Gap) {
                return LogError::NotLeader;
            }
        }
        LogError::Journal(error)
    }

    /// Returns where the stored records end, if the partition has a lost tail.
    pub fn lost_tail(&self, stream: StreamId) -> Option<Offset> {
        let from = *self.damage.lost_tails.get(&stream)?;
        Some(from.max(self.find(stream)?.local_start))
    }

    /// Truncates the lost tails of a replica set that another node leads; catch-up restores them.
    ///
    /// # Errors
    /// The journal cannot accept writes now. The call can be retried.
    pub fn truncate_lost_tails(
        &mut self,
        journal: &mut Journal,
        set: SetId,
    ) -> Result<(), LogError> {
        let streams = self.damage.lost_tails.keys().copied();
        let streams: Vec<StreamId> = streams.filter(|it| self.set_of(*it) == Some(set)).collect();
        for stream in streams {
            self.truncate_lost_tail(journal, stream)?;
            self.end_tail_repair(stream);
        }
        Ok(())
    }

    /// Truncates the partition to its last stored record. It stays incomplete until
    /// `end_tail_repair`.
    ///
    /// # Errors
    /// The journal cannot accept writes now.
    pub fn truncate_lost_tail(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
    ) -> Result<(), LogError> {
        let slot = self.slot(stream)?;
        if let Some(from) = self.lost_tail(stream) {
            journal.truncate(stream, from.into())?;
            self.truncate_state(slot, from);
        }
        Ok(())
    }

    /// Notes that the partition's stored records reach its end, though more may be missing.
    pub fn continue_tail_repair(&mut self, stream: StreamId) {
        if let Some(end) = self.find(stream).map(|partition| partition.end) {
            self.damage.lost_tails.insert(stream, end);
        }
    }

    /// Accepts the partition's end as it is. What is left of a lost tail is an ordinary damaged
    /// range from now on.
    pub fn end_tail_repair(&mut self, stream: StreamId) {
        self.damage.lost_tails.remove(&stream);
    }
}
