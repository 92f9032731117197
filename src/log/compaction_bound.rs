//! How far a replica's compaction depends on the newer records of its log.
//!
//! Compaction removes a value in favour of a newer, committed one. If the next leader lacks that
//! one, the removed value is the newest again. Either log may lack it, because the leader's may be
//! a partial copy. So a replica that has missed an unclean election fetches its whole log.

use super::cleanable::Compacted;
use super::offset::Offset;
use super::partitions::Partitions;
use super::replicated::SetId;
use thalweg_journal::{Journal, StreamId};

impl Partitions {
    /// Returns an offset from which on no record has superseded one of this log, or `None` if the
    /// partition is not known to have been compacted. The offset is beyond the log end if this
    /// replica has missed an unclean election.
    pub fn compaction_bound(&self, stream: StreamId) -> Option<Offset> {
        let partition = self.find(stream)?;
        let compacted = self.compacted.get(&stream);
        let former = self.damage.formerly_compacted.get(&stream);
        let must_fetch = self.has_missed_election(partition);
        let may_have_holes = compacted.is_some() || former > Some(&partition.local_start);
        may_have_holes.then(|| partition.end.plus(must_fetch.into()))
    }

    /// Returns the `compaction_bound` that a follower reports. If it has none but has missed an
    /// unclean election, it reports 0, because only the leader knows of holes in its own log.
    pub fn bound_to_report(&self, stream: StreamId) -> Option<Offset> {
        let has_missed = self.has_missed_election(self.find(stream)?);
        self.compaction_bound(stream)
            .or(has_missed.then_some(Offset(0)))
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
        let is_stored = partition.set().is_none() && compacted.until == Offset(0);
        let bound = if is_stored && !compacted.is_exact {
            compacted.forgotten.min(partition.end)
        } else {
            partition.end
        };
        if self.damage.is_tracked && bound > partition.local_start {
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

    #[test]
    fn the_bound_exceeds_the_log_until_it_is_reconciled_and_outlives_the_cleanup_policy() {
        let mut world = World::with(&[]);
        world.append(&batch(&[1, 2])).expect("appended");
        let partitions = &mut world.partitions;
        partitions.track_damage();
        partitions.compacted.entry(P).or_default();
        partitions.enter_set(P, SET);
        partitions.end_compaction(P);

        partitions.continue_in_epoch(SET, LeaderEpoch(99), Default::default());
        partitions.note_unclean_epoch(SET, Some(LeaderEpoch(100)));
        assert_eq!(partitions.compaction_bound(P), Some(Offset(3)));

        partitions.note_reconciled(SET, LeaderEpoch(99));
        assert_eq!(partitions.compaction_bound(P), Some(Offset(2)));
    }
}
