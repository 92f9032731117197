//! Future replicas: copies of partitions that move to this shard from another one of the node
//! (KIP-113), and the state of the originals meanwhile.
//!
//! A future replica is in the set `FUTURE`, so it accepts no writes of clients. It gets the
//! original's entries like a follower, and finally its producer, transaction and compaction state.
//! After a restart it is a former replica, unless the metadata has switched to it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cleanable::Compacted;
use super::config::TopicConfig;
use super::error::LogError;
use super::former_replicas::NO_REPLICA;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::replicated::{Followed, SetId, pending};
use thalweg_base::Now;
use thalweg_journal::{Entry, Journal, Sequence, Slice, StreamId};

/// The set of the future replicas. No node leads it.
pub(super) const FUTURE: SetId = SetId(u32::MAX - 2);

/// A partition's part in a move between shards. It is compacted only in the state `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    None,
    Copying,
    /// Records were truncated or replaced since the copy began, so it may differ.
    Diverged,
    /// The log does not change any more: appends are refused, and replication waits.
    Frozen,
}

/// All that a shard knows of a partition besides its entries.
#[derive(Clone, Debug)]
pub struct ReplicaState {
    partition: Partition,
    compacted: Option<Compacted>,
}

impl Partition {
    /// Notes that records are truncated or replaced, which a copy in progress would miss.
    pub fn on_records_changed(&mut self) {
        if self.copy == CopyState::Copying {
            self.copy = CopyState::Diverged;
        }
    }
}

impl Partitions {
    pub fn set_copy_state(&mut self, stream: StreamId, state: CopyState) {
        if let Some(partition) = self.find_mut(stream) {
            partition.copy = state;
        }
        if state == CopyState::Frozen {
            self.tiered.end_leadership(stream);
        }
    }

    /// Returns true if the entries that were copied so far are still the partition's, and none is
    /// known to be damaged.
    pub fn is_copy_valid(&self, stream: StreamId) -> bool {
        let is_copied = |it: &Partition| matches!(it.copy, CopyState::Copying | CopyState::Frozen);
        self.find(stream).is_some_and(is_copied) && self.is_intact(stream)
    }

    fn is_intact(&self, stream: StreamId) -> bool {
        !self.damage.is_incomplete(stream) && self.damage.ranges_of(stream).next().is_none()
    }

    pub fn replica_state(&self, stream: StreamId) -> Option<ReplicaState> {
        let former = self.damage.formerly_compacted.get(&stream);
        let former = former.map(|bound| Compacted {
            forgotten: *bound,
            ..Compacted::default()
        });
        Some(ReplicaState {
            partition: self.find(stream)?.clone(),
            compacted: self.compacted.get(&stream).copied().or(former),
        })
    }

    pub fn config_of(&self, stream: StreamId) -> Option<Arc<TopicConfig>> {
        self.find(stream).map(|it| it.config.clone())
    }

    pub fn is_future(&self, stream: StreamId) -> bool {
        self.set_of(stream) == Some(FUTURE)
    }

    /// Returns true if the partition is about to leave this shard, has left it, or is yet to come.
    pub fn is_changing_shard(&self, stream: StreamId) -> bool {
        self.find(stream).is_some_and(|it| {
            it.copy == CopyState::Frozen || matches!(it.set(), Some(FUTURE | NO_REPLICA))
        })
    }

    /// Creates an empty future replica. The shard must not have the partition.
    pub fn create_future(&mut self, journal: &mut Journal, stream: StreamId) {
        assert!(!self.contains(stream), "{stream:?} is here already");
        self.create(stream, LeaderEpoch(0), self.unconfigured.clone());
        self.enter_set(stream, FUTURE);
        self.set_copy_state(stream, CopyState::Copying);
        journal.create_stream(stream, self);
    }

    /// Appends entries of the original, whose log starts at `start`. It may be repeated.
    ///
    /// # Errors
    /// That of the journal, or `UnknownPartition` if the entries continue no future replica.
    pub fn append_to_future(
        &mut self,
        journal: &mut Journal,
        (stream, start): (StreamId, Offset),
        slices: &[Slice],
        now: Now,
    ) -> Result<(), LogError> {
        self.trim_future(journal, stream, start)?;
        for slice in slices {
            if self.follow(journal, &Entry::copy_of(slice), Sequence(u64::MAX), now)?
                == Followed::Gap
            {
                return Err(LogError::UnknownPartition);
            }
        }
        // The log may start inside the first batch.
        self.trim_future(journal, stream, start)
    }

    fn trim_future(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        start: Offset,
    ) -> Result<(), LogError> {
        let future = self.find(stream).filter(|it| it.set() == Some(FUTURE));
        let end = future.ok_or(LogError::UnknownPartition)?.end;
        self.truncate_to_leader(journal, stream, (start, end))
    }

    /// Gives a future replica the state of its frozen original, and stages a checkpoint of it. The
    /// copy is complete once that is flushed. It may be repeated.
    ///
    /// # Errors
    /// As `append_to_future`.
    pub fn complete_future(
        &mut self,
        journal: &mut Journal,
        state: &ReplicaState,
    ) -> Result<(), LogError> {
        let mut complete = state.partition.clone();
        let (stream, end) = (complete.stream, complete.end);
        self.trim_future(journal, stream, complete.local_start)?;
        if self.find(stream).is_none_or(|it| it.end != end) || !self.is_intact(stream) {
            return Err(LogError::UnknownPartition);
        }
        self.pending.discard(FUTURE, &BTreeSet::from([stream]));
        if complete.set().is_none() {
            complete.advance_high_watermark(end);
            complete.settle_transactions(&mut Vec::new());
        } else {
            let rest = pending(Sequence(u64::MAX), stream, end, 0);
            self.pending.push_to_set(FUTURE, rest);
            // The switch starts a new epoch. A request may arrive before this shard has applied it,
            // and must not get a high watermark that the original has passed since.
            complete.epoch.0 += 1;
        }
        complete.enter(FUTURE);
        (complete.copy, complete.has_short_retention) = (CopyState::Copying, false);
        let slot = self.slot(stream)?;
        let partition = partition_at(&mut self.slots, slot);
        let producers = std::mem::replace(partition, complete).producers.len();
        self.producer_count.changed(producers, partition);
        match state.compacted {
            Some(it) if state.partition.config.cleanup.compact => {
                _ = self.compacted.insert(stream, it)
            }
            Some(it) => _ = self.damage.formerly_compacted.insert(stream, it.forgotten),
            None => {}
        }
        Ok(journal.try_save_state(stream, self)?)
    }

    /// Makes a future replica the partition of a standalone node. A replicated one is promoted by
    /// `change_set`.
    pub fn promote_future(&mut self, stream: StreamId) {
        if let Some(partition) = self.find_mut(stream) {
            assert_eq!(partition.set(), Some(FUTURE), "{partition:?}");
            partition.leave_set();
            partition.copy = CopyState::None;
        }
    }
}

#[cfg(test)]
mod tests;
