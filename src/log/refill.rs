//! The copy of a compacted partition to a follower.
//!
//! A follower that ends below the leader's `Partitions::forgotten` may have a value whose tombstone
//! the leader has dropped, so it discards its log. A *refill*, which is a copy into an empty log,
//! would thus start again at each log reconciliation. It may resume if all its records came from
//! the same leader, and that leader has dropped nothing since it began. Both sides keep their part
//! of that knowledge in memory only.

use super::cleanable::Compacted;
use super::error::LogError;
use super::mirror::CopiedNote;
use super::offset::Offset;
use super::partitions::Partitions;
use super::replicated::SetId;
use thalweg_base::NodeId;
use thalweg_journal::{Entry, EntryHead, Journal, Sequence, Slice, StreamId};
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader};

/// The time at which a leader has started a refill. It increases across the leader's restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefillStart {
    /// The leader's metadata version.
    pub version: u64,
    /// The leader's newest write group.
    pub group: Sequence,
}

/// A compacted partition's part in copies, as their target and as their source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Refill {
    /// Whether this replica takes entries that another has compacted, so that its `forgotten` rises
    /// between checkpoints.
    pub is_copying: bool,
    /// The leader that has sent all records of this log, and when it began.
    source: Option<(NodeId, RefillStart)>,
    /// The first refill from this log since which it cannot have lost a tombstone.
    resumable_since: Option<RefillStart>,
    /// Whether a round that may drop tombstones has begun, and has not ended.
    is_dropping: bool,
}

impl Refill {
    /// Notes the start or the end of a compaction round.
    pub fn on_round(&mut self, is_dropping: bool) {
        self.is_dropping = is_dropping;
        self.resumable_since.take_if(|_| is_dropping);
    }

    /// Notes a truncation or a repair.
    pub fn on_records_replaced(&mut self) {
        (self.is_copying, self.source, self.resumable_since) = (false, None, None);
    }
}

impl Compacted {
    /// Returns the value of `forgotten` for a checkpoint. During a copy it has no bound, and a
    /// restart lowers it to the log end offset.
    pub fn forgotten_to_store(&self) -> Offset {
        if self.refill.is_copying {
            Offset(i64::MAX)
        } else {
            self.forgotten
        }
    }
}

impl Partitions {
    /// Prepares for a leader's entry from which compaction may have removed a tombstone. Before the
    /// first such entry it stages a checkpoint, so that no crash leaves the entry without it.
    pub(super) fn before_copy(
        &mut self,
        journal: &mut Journal,
        entry: &Entry<'_>,
    ) -> Result<(), LogError> {
        let stream = entry.stream;
        if !is_compacted(entry) {
            return Ok(());
        }
        let end = Offset::from(entry.first).plus(entry.count);
        let Some(compacted) = self.compacted.get_mut(&stream) else {
            let is_hole = self.is_shared(stream) && entry.time_max != EntryHead::GAP_TIME;
            if is_hole && self.damage.formerly_compacted.insert(stream, end).is_none() {
                // If the journal is busy, the next checkpoint stores it.
                let _ = journal.create_and_save_state(stream, self);
            }
            return Ok(());
        };
        compacted.forgotten = compacted.forgotten.max(end);
        compacted.refill.resumable_since = None;
        if std::mem::replace(&mut compacted.refill.is_copying, true) {
            return Ok(());
        }
        let saved = journal.create_and_save_state(stream, self);
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            compacted.refill.is_copying = saved.is_ok();
        }
        Ok(saved?)
    }

    /// Records on a follower that `leader` has reconciled the set's logs. Those that are empty now
    /// start a refill.
    pub fn start_refills(&mut self, set: SetId, leader: NodeId, start: RefillStart) {
        for (stream, compacted) in &mut self.compacted {
            let slot = self.slot_of.get(stream);
            let partition = slot.and_then(|slot| self.slots[*slot as usize].as_ref());
            let source = &mut compacted.refill.source;
            match partition.filter(|it| it.set() == Some(set)) {
                Some(it) if it.local_start == it.end => *source = Some((leader, start)),
                Some(_) => _ = source.take_if(|(node, _)| *node != leader),
                None => {}
            }
        }
    }

    /// Returns the start of the partition's refill, if all its records have come from `leader`.
    pub fn refill_from(&self, stream: StreamId, leader: NodeId) -> Option<RefillStart> {
        let (source, start) = self.compacted.get(&stream)?.refill.source?;
        (source == leader).then_some(start)
    }

    /// Records on a leader that a follower starts to copy the partition's whole log.
    pub fn offer_refill(&mut self, stream: StreamId, start: RefillStart) {
        let compacted = self.compacted.get_mut(&stream);
        if let Some(compacted) = compacted.filter(|it| !it.refill.is_dropping) {
            compacted.refill.resumable_since.get_or_insert(start);
        }
    }

    /// Returns whether a refill that this leader began at `start` has missed no tombstone.
    pub fn may_resume_refill(&self, stream: StreamId, start: RefillStart) -> bool {
        let since = self.compacted.get(&stream);
        let since = since.and_then(|it| it.refill.resumable_since);
        since.is_some_and(|since| since <= start)
    }

    /// Returns whether the partition's cleanup policy includes compaction.
    pub fn has_compaction(&self, stream: StreamId) -> bool {
        self.compacted.contains_key(&stream)
    }

    /// Returns whether compaction has removed some or all of the batch's records.
    pub fn is_compacted_batch(batch: &Slice) -> bool {
        !batch.head.is_gap_marker() && is_compacted(&Entry::copy_of(batch))
    }
}

/// Returns whether the entry is a hole, or a batch with fewer records than offsets. What was
/// removed before a mirror copied the entry does not count, because no replica has ever had it.
fn is_compacted(entry: &Entry<'_>) -> bool {
    let copied = CopiedNote::decode(&entry.note).map(|note| note.records);
    if copied == Some(0) && entry.time_max != EntryHead::GAP_TIME {
        return false;
    }
    let records = copied.map_or(entry.count.into(), i64::from);
    let mut header = [0; BATCH_HEADER_BYTES];
    let payload = entry.head.iter().chain(entry.body);
    header
        .iter_mut()
        .zip(payload)
        .for_each(|(to, from)| *to = *from);
    !BatchHeader::parse(&header).is_ok_and(|it| i64::from(it.count) == records)
}
