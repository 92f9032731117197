//! Repair in compacted partitions, where replicas hold different versions of the same offsets.
//!
//! Each replica compacts at its own time, and mixing two versions can bring a deleted key back. The
//! source may have dropped a tombstone whose older value is still here; or it may have a value
//! whose tombstone was dropped here. So the intact records on that side of the damage are
//! *resynced* first: replaced with the same source's version. The damaged range comes last, so that
//! a restart in between finds it again. A resync that was interrupted is done again as a whole.

use super::damage::{DamagedRange, RepairStatus};
use super::offset::Offset;
use super::partitions::Partitions;
use super::transactions::Aborted;
use thalweg_base::{NodeId, Ticks, is_planted};
use thalweg_journal::{Journal, Slice, StreamId};

/// How far a replica has compacted a partition. All zero if the topic is not compacted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    /// Records below this offset have been compacted.
    pub until: Offset,
    /// Tombstones and markers below this offset may have been dropped.
    pub forgotten: Offset,
    /// The aborted transactions that overlap the batches sent with this state, or `None` if the
    /// replica does not know them.
    pub aborted: Option<Vec<Aborted>>,
}

/// The role of a range in a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resync {
    pub source: NodeId,
    /// Whether the records are readable here. False for the damaged range that caused the resync.
    pub is_intact: bool,
}

impl Partitions {
    /// Returns the state that goes to another replica with `batches`.
    pub fn compaction_state(
        &self,
        journal: &Journal,
        stream: StreamId,
        batches: &[Slice],
    ) -> CompactionState {
        let (Some(compacted), Some(partition)) = (self.compacted.get(&stream), self.find(stream))
        else {
            return CompactionState::default();
        };
        let offsets = batches.first().zip(batches.last());
        let aborted = offsets.zip(partition.transactions.as_ref());
        let aborted = aborted.map_or_else(Vec::new, |((first, last), known)| {
            known.aborted_in(first.head.first.into(), last.head.end().into())
        });
        CompactionState {
            until: compacted.until,
            forgotten: self.forgotten(journal, stream),
            aborted: (!self.damage.is_incomplete(stream)).then_some(aborted),
        }
    }

    /// Plans the resync that must precede storing `copy`, from `source`, in the damaged `range`.
    /// Returns false if none is needed.
    pub fn plan_resync(
        &mut self,
        journal: &Journal,
        (range, copy): (&DamagedRange, &Slice),
        (source, theirs): (NodeId, &CompactionState),
    ) -> bool {
        let stream = copy.head.stream;
        let is_planned = range.resync.is_some_and(|it| it.source == source);
        let compacted = self.compacted.get(&stream).filter(|_| !range.is_intact());
        let Some((partition, compacted)) = self.find(stream).zip(compacted) else {
            return false;
        };
        let (start, end) = (partition.local_start, partition.end);
        let ours = self.compaction_state(journal, stream, &[]);
        // The checkpoints of an incomplete partition cannot store the flag.
        let is_mixed =
            compacted.is_mixed || self.damage.is_incomplete(stream) && ours.forgotten > start;
        let ranges = if is_planned || !is_mixed && range.row == Some(copy.head) {
            Vec::new()
        } else if is_mixed {
            vec![(start, range.first), (range.end, ours.forgotten)]
        } else {
            resync_ranges((range.first, range.end), &ours, theirs).collect()
        };
        let mut is_needed = false;
        for (from, until) in ranges {
            let intact = DamagedRange {
                first: from.max(start),
                end: until.min(end),
                row: None,
                status: RepairStatus::Found,
                retry_at: Ticks(0),
                resync: Some(Resync {
                    source,
                    is_intact: true,
                }),
                ..*range
            };
            is_needed |= self.damage.insert_between(stream, intact);
        }
        if let Some(range) = self
            .damage
            .range_mut(stream, range.first)
            .filter(|_| is_needed)
        {
            let is_intact = false;
            range.resync = Some(Resync { source, is_intact });
        }
        // Other damaged ranges are left out of a resync, so it is complete only with the last one.
        let is_other =
            |it: &DamagedRange| it.first != range.first && it.status != RepairStatus::Gap;
        let has_more = self.damage.ranges_of(stream).any(is_other);
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            compacted.is_mixed =
                has_more && (is_mixed || is_needed && theirs.until < ours.forgotten);
        }
        is_needed
    }

    /// Returns whether a damaged range must be copied even if it has become readable, as it does
    /// when compaction rewrites it from the cache. Only its repair completes an unfinished resync.
    pub fn completes_resync(&self, stream: StreamId, range: &DamagedRange) -> bool {
        let is_mixed = self.compacted.get(&stream).is_some_and(|it| it.is_mixed);
        let is_unfinished = is_mixed || range.resync.is_some();
        let may_have_copy = range.status != RepairStatus::Gap;
        is_unfinished && may_have_copy
    }

    /// Records that `source` lacks a piece of the partition's resync. Returns false if it has
    /// failed before.
    pub fn note_failed_source(&mut self, stream: StreamId, source: NodeId) -> bool {
        self.damage.failed_sources.insert((stream, source))
    }

    /// Returns whether `source` has failed a resync, and is used only if no other replica has a
    /// copy.
    pub fn is_failed_source(&self, stream: StreamId, source: NodeId) -> bool {
        self.damage.failed_sources.contains(&(stream, source))
    }

    /// Takes over the source's state for `from..until`, before its batches are stored there. The
    /// list of aborted transactions must name exactly those whose markers are in the log.
    pub(super) fn adopt_compaction(
        &mut self,
        stream: StreamId,
        (from, until): (Offset, Offset),
        theirs: &CompactionState,
    ) {
        let Some(compacted) = self.compacted.get_mut(&stream) else {
            return;
        };
        // The copies may hold records that compaction had removed here.
        compacted.until = compacted.until.min(from);
        compacted.refill.on_records_replaced();
        compacted.is_changed = true;
        compacted.forgotten = compacted.forgotten.max(theirs.forgotten.min(until));
        let (Some(aborted), Ok(slot)) = (&theirs.aborted, self.slot(stream)) else {
            return;
        };
        let rebuilt = self.damage.rebuilds.get_mut(&stream).map(|it| &mut **it);
        for state in self.slots[slot].iter_mut().chain(rebuilt) {
            let end = state.end;
            let known = state.transactions.get_or_insert_default();
            known.aborted.retain(|it| !(from..until).contains(&it.last));
            known
                .aborted
                .extend(aborted.iter().filter(|it| it.last < end));
            known.aborted.sort_by_key(|it| it.last);
            known.aborted.dedup_by_key(|it| it.last);
            state.transactions.take_if(|known| known.is_empty());
        }
    }
}

/// Returns the offsets that must be resynced before and after the damaged range `first..end`.
fn resync_ranges(
    (first, end): (Offset, Offset),
    ours: &CompactionState,
    theirs: &CompactionState,
) -> impl Iterator<Item = (Offset, Offset)> + use<> {
    let after = (theirs.until < ours.forgotten).then_some((end, ours.forgotten));
    let replaced_end = after.map_or(end, |(_, until)| until.max(end));
    // The copies may lack a tombstone that compaction has not reached here. Its key's value can be
    // at any earlier offset, in the compacted part of the log too.
    let may_miss_tombstone = first.max(ours.until) < replaced_end.min(theirs.forgotten);
    let from = if is_planted("compacted records are not resynced") {
        ours.until
    } else {
        Offset(0)
    };
    let before = may_miss_tombstone.then_some((from, first));
    before.into_iter().chain(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the resync ranges for damage at 50..60. Each state is (`until`, `forgotten`).
    fn ranges(ours: (i64, i64), theirs: (i64, i64)) -> Vec<(i64, i64)> {
        let [ours, theirs] = [ours, theirs].map(|(until, forgotten)| CompactionState {
            until: Offset(until),
            forgotten: Offset(forgotten),
            aborted: None,
        });
        let ranges = resync_ranges((Offset(50), Offset(60)), &ours, &theirs);
        ranges.map(|(from, until)| (from.0, until.0)).collect()
    }

    #[test]
    fn all_earlier_records_are_resynced_if_any_replaced_tombstone_was_not_applied() {
        assert_eq!(ranges((20, 20), (90, 90)), [(0, 50)]);
        assert_eq!(ranges((55, 55), (90, 90)), [(0, 50)]);
        // After a restart, `forgotten` is an upper bound that may lie beyond `until`.
        assert_eq!(ranges((70, 99), (90, 90)), [(0, 50), (60, 99)]);
    }

    #[test]
    fn earlier_records_stay_if_the_copies_lack_no_tombstone_that_is_still_needed() {
        assert_eq!(ranges((20, 20), (50, 50)), []);
        assert_eq!(ranges((70, 70), (90, 90)), []);
        assert_eq!(ranges((99, 99), (90, 90)), [(60, 99)]);
    }
}
