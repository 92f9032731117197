//! How far a replica's compaction depends on the newer records of its log.
//!
//! Compaction removes a value in favour of a newer, committed one. If the next leader lacks that
//! one, the removed value is the newest again, and the replica must fetch its whole log.

use super::cleanable::Compacted;
use super::offset::Offset;
use super::partitions::Partitions;
use super::replicated::SetId;
use thalweg_journal::{Journal, StreamId};

impl Partitions {
    /// Returns an offset from which on no record has superseded one of this log, or `None` if the
    /// partition is not known to have been compacted. The offset is beyond the log end if an
    /// unclean election may have interrupted the copy of a compacted log.
    pub fn compaction_bound(&self, stream: StreamId) -> Option<Offset> {
        let (partition, damage) = (self.find(stream)?, &self.damage);
        let former = damage.formerly_compacted.get(&stream).copied();
        let Some(compacted) = self.compacted.get(&stream) else {
            return former;
        };
        if compacted.refill.is_copying {
            let is_interrupted = self.unclean_epoch(stream) > Some(self.last_common_epoch(stream));
            return Some(partition.end.plus(is_interrupted.into()));
        }
        let before_start = match damage.replayed_rewrites.get(&stream) {
            // No finished round explains these entries, so a repair may have copied them.
            Some(end) if *end > compacted.until => Some(partition.end),
            _ => damage.rewritten_at_start.get(&stream).copied(),
        };
        let before_start = before_start
            .unwrap_or_default()
            .min(partition.recovered_end);
        let finished = compacted.until.max(compacted.forgotten);
        // A running round is bounded only by the high watermark.
        let bound = before_start.max(finished).max(partition.high_watermark);
        Some(bound.min(partition.end))
    }

    /// Ends the copies in a set in which this replica is eligible to lead. A checkpoint keeps
    /// a restart from taking them for interrupted ones.
    pub fn finish_copies(&mut self, journal: &mut Journal, set: SetId) {
        let is_copying = |it: &Compacted| it.refill.is_copying;
        let streams = self.members(set).map(|it| it.stream);
        let copied = streams.filter(|it| self.compacted.get(it).is_some_and(is_copying));
        for stream in Vec::from_iter(copied) {
            self.compacted
                .entry(stream)
                .and_modify(|it| it.refill.is_copying = false);
            journal.save_state(stream, self);
        }
    }

    /// Stops tracking a partition's compaction, but keeps its bound, because the holes stay.
    pub(super) fn end_compaction(&mut self, stream: StreamId) {
        let removed = self.compacted.remove(&stream);
        let Some((compacted, partition)) = removed.zip(self.find(stream)) else {
            return;
        };
        // A checkpoint stores the bound as `forgotten`, without a first dirty offset.
        let bound = match partition.set().is_none() && compacted.until == Offset(0) {
            true => compacted.forgotten.min(partition.end),
            false => partition.end,
        };
        if self.damage.is_tracked && bound > partition.log_start {
            self.damage.formerly_compacted.insert(stream, bound);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offset::LeaderEpoch;
    use crate::test_world::{P, World, batch};

    const SET: SetId = SetId(1);

    /// Returns a world in which `P` is compacted, and the first of its two records is committed.
    fn follower() -> World {
        let mut world = World::with(&[]);
        world.append(&batch(&[1, 2])).expect("appended");
        world.flush();
        let partitions = &mut world.partitions;
        partitions.track_damage();
        partitions.compacted.entry(P).or_default();
        partitions.restore_high_watermarks([(P, Offset(1))].into_iter());
        world
    }

    #[test]
    fn the_bound_excludes_an_uncommitted_tail_and_outlives_the_cleanup_policy() {
        let partitions = &mut follower().partitions;
        partitions.enter_set(P, SET);
        assert_eq!(partitions.compaction_bound(P), Some(Offset(1)));

        partitions.end_compaction(P);

        assert_eq!(partitions.compaction_bound(P), Some(Offset(2)));
    }

    #[test]
    fn a_recovered_copy_depends_on_later_records_until_it_follows_the_elected_leader() {
        let partitions = &mut follower().partitions;
        partitions.compacted.entry(P).or_default().forgotten = Offset(i64::MAX);
        partitions.enter_set(P, SET);

        partitions.filled(SET);
        partitions.note_unclean_epoch(SET, Some(LeaderEpoch(99)));
        assert_eq!(partitions.compaction_bound(P), Some(Offset(3)));

        partitions.note_reconciled(SET, LeaderEpoch(99));
        assert_eq!(partitions.compaction_bound(P), Some(Offset(2)));
    }
}
