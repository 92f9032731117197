//! Former replicas: partitions that a reassignment has moved away from this node.
//!
//! The journal never reuses the id of a dropped stream, and the partition may come back. So its
//! stream is truncated to nothing, which frees the disk space as well, and is dropped only with the
//! topic. Until `removal` allows the truncation, the partition waits in `NO_REPLICA`.
//! If it comes back meanwhile, it keeps its records, and is reconciled like any follower.

use std::collections::{BTreeSet, VecDeque};

use super::error::LogError;
use super::future::CopyState;
use super::offset::AckToken;
use super::partitions::Partitions;
use super::removal::OtherReplicas;
use super::replicated::SetId;
use thalweg_journal::{Journal, Sequence, StreamId};

/// The set of the former replicas that still have their records. No node leads it.
pub(super) const NO_REPLICA: SetId = SetId(u32::MAX - 1);

/// The former replicas of a shard.
#[derive(Debug, Default)]
pub(super) struct FormerReplicas {
    /// The partitions that have entered `NO_REPLICA`. Some may have come back or been deleted.
    waiting: VecDeque<StreamId>,
    /// The streams that are empty and have no partition.
    pub emptied: BTreeSet<StreamId>,
}

impl Partitions {
    /// Gives up these replicas, and wakes their fetches. `remove_former_replicas` deletes their
    /// records. Returns the tokens that waited for replication, which must not be acknowledged.
    /// Future replicas stay, because the metadata may be about to switch to them.
    pub fn give_up(&mut self, streams: impl IntoIterator<Item = StreamId>) -> Vec<AckToken> {
        for stream in streams {
            if self.contains(stream) && !self.is_future(stream) {
                self.make_former(stream);
            }
        }
        self.pending.on_new_leader(NO_REPLICA, Sequence(u64::MAX))
    }

    /// Gives up those of these replicas that are still future ones.
    pub fn give_up_futures(&mut self, streams: &[StreamId]) {
        for stream in streams.iter().copied() {
            if self.is_future(stream) {
                self.make_former(stream);
            }
        }
    }

    fn make_former(&mut self, stream: StreamId) {
        if self.set_of(stream) != Some(NO_REPLICA) {
            // A frozen replica keeps its high watermark, for requests that are on their way.
            match self.is_changing_shard(stream) {
                true => self.change_set(stream, NO_REPLICA),
                false => self.enter_set(stream, NO_REPLICA),
            }
            self.set_copy_state(stream, CopyState::None);
            self.former.waiting.push_back(stream);
            self.waiters.wake_all(stream);
            self.watches.changed(stream);
        }
    }

    /// Returns the partitions that `remove_former_replicas` examines next, given the same `count`.
    pub fn next_former_replicas(&self, count: usize) -> BTreeSet<StreamId> {
        self.former.waiting.iter().take(count).copied().collect()
    }

    /// Examines at most `count` former replicas, and deletes the records of those for which
    /// `others` proves that to be safe. Returns how many it has emptied. Later calls continue with
    /// the rest.
    pub fn remove_former_replicas(
        &mut self,
        journal: &mut Journal,
        count: usize,
        others: impl Fn(StreamId) -> OtherReplicas,
    ) -> usize {
        let mut emptied = BTreeSet::new();
        let next = self
            .former
            .waiting
            .drain(..count.min(self.former.waiting.len()));
        for stream in Vec::from_iter(next) {
            if self.set_of(stream) == Some(NO_REPLICA) {
                match self.empty(journal, stream, others(stream)) {
                    Ok(()) => _ = emptied.insert(stream),
                    Err(_) => self.former.waiting.push_back(stream),
                }
            }
        }
        if !emptied.is_empty() {
            self.pending.discard(NO_REPLICA, &emptied);
        }
        emptied.len()
    }

    /// Like `remove_former_replicas`, for a caller that knows all of them to have a complete
    /// leader.
    pub fn empty_former_replicas(&mut self, journal: &mut Journal, count: usize) -> usize {
        let unclean_epoch = None;
        self.remove_former_replicas(journal, count, |_| OtherReplicas::Led { unclean_epoch })
    }

    fn empty(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        others: OtherReplicas,
    ) -> Result<(), LogError> {
        let had_records = journal.range(stream).is_some_and(|(_, end)| end.0 > 0);
        self.truncate_former(journal, stream, others)?;
        self.forget(stream);
        self.damage.forget(stream);
        self.former.emptied.insert(stream);
        self.waiters.wake_all(stream);
        self.watches.changed(stream);
        if had_records {
            // A replay of the truncation would keep the producers that markers have fenced.
            journal.save_state(stream, self);
        }
        Ok(())
    }

    /// Returns the error for a stream without a partition. A transaction coordinator does not retry
    /// a marker after `UnknownPartition`, so a former replica must not give that.
    #[cold]
    pub fn missing(&self, stream: StreamId) -> LogError {
        if self.former.emptied.contains(&stream) {
            LogError::NotLeader
        } else {
            LogError::UnknownPartition
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offset::Offset;
    use crate::test_world::{P, Q, World, batch, produced};

    const SET: SetId = SetId(1);

    /// Returns a world that leads `P`, which has two flushed records that are not committed.
    fn leading() -> (World, [AckToken; 2]) {
        let mut world = World::with(&[]);
        world.partitions.enter_set(P, SET);
        world.partitions.lead_set(SET, true);
        let tokens = [0, 1].map(|_| AckToken(world.append(&batch(&[1])).expect("it leads").1));
        world.flush();
        (world, tokens)
    }

    fn empty(world: &mut World) -> usize {
        (world.partitions).empty_former_replicas(&mut world.journal, usize::MAX)
    }

    #[test]
    fn a_former_replica_refuses_its_waiting_and_later_appends_and_keeps_no_record() {
        let (mut world, tokens) = leading();

        let refused = world.partitions.give_up([P]);
        let meanwhile = world.append(&batch(&[2])).map(drop);
        assert_eq!(empty(&mut world), 1);
        let later = world.append(&batch(&[2])).map(drop);
        world.partitions.commit_set(SET, Sequence(u64::MAX));
        world.flush();

        assert_eq!(refused, tokens);
        assert_eq!([meanwhile, later], [Err(LogError::NotLeader); 2]);
        assert!(world.acked.is_empty());
        assert_eq!(world.journal.stream_bytes(P).0, 0);
        assert_eq!(
            (world.partitions.count(), world.partitions.truncated),
            (1, 0)
        );
    }

    #[test]
    fn a_replica_that_returns_before_it_is_emptied_keeps_its_records() {
        let (mut world, _) = leading();

        world.partitions.give_up([P]);
        world.partitions.change_set(P, SetId(2));

        assert_eq!(empty(&mut world), 0);
        assert_eq!(world.end(P), 2);
    }

    #[test]
    fn a_replica_that_returns_has_nothing_of_its_former_state_even_after_a_crash() {
        let mut world = World::with(&[]);
        world.append(&produced(7, 0)).expect("appended");

        // The append is not flushed yet, and would advance the high watermark later.
        world.partitions.give_up([P]);
        empty(&mut world);
        world.create(P, &[]);
        world.flush();
        world.append(&batch(&[5])).expect("appended");
        world.flush();
        world.crash();

        let facts = world.facts(P);
        assert_eq!((facts.end, facts.producers), (Offset(1), 0));
    }

    #[test]
    fn the_stream_of_a_former_replica_is_dropped_with_its_topic() {
        let (mut world, _) = leading();
        world.partitions.give_up([P, Q]);
        empty(&mut world);

        let deleted = world.partitions.delete(&mut world.journal, P);

        assert_eq!((deleted, world.journal.range(P)), (Ok(()), None));
        assert_eq!(world.partitions.missing(P), LogError::UnknownPartition);
    }
}
