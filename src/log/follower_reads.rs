//! Reads by consumers from a follower (KIP-392).
//!
//! A follower's high watermark advances only by its leader's commits, so whatever lies below it is
//! committed. The rules here keep consumers away from a follower on which they would stall, or see
//! offsets that are far behind the leader's.

use std::collections::{BTreeMap, BTreeSet};

use super::error::LogError;
use super::offset::Offset;
use super::partitions::Partitions;
use super::read::{FetchParams, ReadPlan};
use super::replicated::SetId;
use super::set_aside::CopyId;
use super::streams::StreamMap;
use thalweg_base::is_planted;
use thalweg_journal::StreamId;

/// The followed sets that consumers may read. Each has the log end offsets of the partitions that
/// had records above their high watermark when it became readable. Any of those records may have
/// been committed by then.
pub(super) type ReadableSets = BTreeMap<SetId, StreamMap<Offset>>;

impl Partitions {
    /// Sets the followed replica sets that consumers may read: those in which this replica is
    /// reconciled and in the ISR. Wakes the fetches that wait in any other.
    pub fn set_readable_sets(&mut self, sets: &BTreeSet<SetId>) {
        if self.readable.keys().eq(sets) {
            return;
        }
        let ended = self.readable.extract_if(.., |set, _| !sets.contains(set));
        for set in Vec::from_iter(ended.map(|(set, _)| set)) {
            for stream in Vec::from_iter(self.members(set).map(|it| it.stream)) {
                self.waiters.wake_all(stream);
                self.watches.changed(stream);
            }
        }
        for set in sets {
            if !self.readable.contains_key(set) {
                let hidden = self.members(*set).filter(|it| it.high_watermark < it.end);
                let ends = hidden.map(|it| (it.stream, it.end)).collect();
                self.readable.insert(*set, ends);
            }
        }
    }

    /// Like `plan_read`, for a consumer that may read from a follower.
    ///
    /// # Errors
    /// On a follower, `EndNotKnown` for an offset beyond its log end, and `NotLeader` if the set is
    /// not readable. It leaves it to the leader to declare an offset out of range.
    pub fn plan_replica_read(
        &self,
        stream: StreamId,
        params: &FetchParams,
    ) -> Result<ReadPlan, LogError> {
        let followed = self.set_of(stream).filter(|set| !self.led.contains(set));
        // Records that are set aside have no leader, and only this node can serve them.
        let followed = followed.filter(|_| CopyId::of(stream).is_none());
        let Some((partition, set)) = self.find(stream).zip(followed) else {
            return self.plan_read(stream, params);
        };
        partition.check_epoch(params.leader_epoch)?;
        let ends = self.readable.get(&set).ok_or(LogError::NotLeader)?;
        if params.from < partition.local_start || self.has_repairable_damage(stream) {
            return Err(LogError::NotLeader);
        }
        if params.from > partition.end {
            return Err(LogError::EndNotKnown);
        }
        let mut plan = self.plan_read(stream, params)?;
        let unconfirmed = ends.get(&stream).map(|end| partition.end.min(*end));
        if unconfirmed > Some(partition.high_watermark) {
            (plan.high_watermark, plan.last_stable) = (Offset(-1), Offset(-1));
        }
        if is_planted("a follower that serves what is not committed") {
            (plan.until, plan.high_watermark) = (partition.end, partition.end);
        }
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offset::FetchToken;
    use crate::settled::Settled;
    use crate::test_world::{P, World, batch, fetch_from};
    use thalweg_base::ByteCount;
    use thalweg_journal::Sequence;

    const SET: SetId = SetId(1);

    /// Returns a follower with two committed records, and a third whose commit it does not know.
    fn follower() -> World {
        let mut world = World::with(&[]);
        world.partitions.enter_set(P, SET);
        world.partitions.lead_set(SET, true);
        world.append(&batch(&[1, 2])).expect("it leads");
        world.flush();
        let group = world.journal.newest_staged();
        world.partitions.commit_set(SET, group);
        world.append(&batch(&[3])).expect("it leads");
        world.flush();
        world.partitions.lead_set(SET, false);
        world
    }

    /// Returns the end of the readable records, and the reported high watermark.
    fn read(world: &World, from: i64) -> Result<(i64, i64), LogError> {
        let plan = world.partitions.plan_replica_read(P, &fetch_from(from))?;
        Ok((plan.until.0, plan.high_watermark.0))
    }

    #[test]
    fn a_follower_reports_no_high_watermark_until_the_records_that_it_had_are_committed() {
        let mut world = follower();
        assert_eq!(read(&world, 0), Err(LogError::NotLeader));

        world.partitions.set_readable_sets(&[SET].into());
        assert_eq!(read(&world, 0), Ok((2, -1)));
        world.partitions.commit_set(SET, Sequence(u64::MAX));
        world.settle();

        assert_eq!(read(&world, 0), Ok((3, 3)));
    }

    #[test]
    fn a_follower_never_declares_an_offset_out_of_range() {
        let mut world = follower();
        let (partitions, journal) = (&mut world.partitions, &mut world.journal);
        let trimmed = partitions.follow_start(journal, P, Offset(2));
        assert_eq!(trimmed, Ok(()));

        partitions.set_readable_sets(&[SET].into());

        assert_eq!(read(&world, 1), Err(LogError::NotLeader));
        assert_eq!(read(&world, 3), Ok((2, -1)));
        assert_eq!(read(&world, 4), Err(LogError::EndNotKnown));
    }

    #[test]
    fn a_waiting_fetch_is_woken_when_its_set_is_no_longer_readable() {
        let World {
            partitions,
            journal,
            ..
        } = &mut follower();
        partitions.set_readable_sets(&[SET].into());
        partitions.wait(FetchToken(7), &[P], ByteCount(1));
        let mut settled = Settled::default();

        partitions.set_readable_sets(&[SET, SetId(2)].into());
        partitions.settle(journal, &mut settled);
        assert_eq!(settled.woken, []);
        partitions.set_readable_sets(&[SetId(2)].into());
        partitions.settle(journal, &mut settled);

        assert_eq!(settled.woken, [FetchToken(7)]);
    }
}
