//! Replicated partitions: follower appends, log reconciliation and truncation. Records become
//! visible once enough replicas hold them; `replication` decides when that is.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::error::LogError;
use super::future::{CopyState, FUTURE};
pub use super::history::History;
use super::offset::{AckToken, LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::pending::Pending;
use super::producer_expiry::LastWrite;
use thalweg_base::{Now, is_planted};
use thalweg_journal::{Entry, EntryHead, Journal, JournalError, Sequence, StreamId};

/// The id of a replica set. Ids are never reused.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct SetId(pub u32);

/// The outcome of appending a leader's entry on a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    Taken,
    /// The follower already has the entry.
    Known,
    /// The entry does not continue the follower's log.
    Gap,
}

impl Partitions {
    /// Restores the high watermarks saved at the last clean stop. Call before `enter_set`.
    pub fn restore_high_watermarks(&mut self, saved: impl Iterator<Item = (StreamId, Offset)>) {
        self.saved_high_watermarks.extend(saved);
    }

    /// Assigns the partition to a replica set. Records above its saved high watermark are not known
    /// to be replicated, so they stay hidden until `commit_set`.
    pub fn enter_set(&mut self, stream: StreamId, set: SetId) {
        let lost_from = self.lost_tail(stream);
        let saved = self.saved_high_watermarks.remove(&stream);
        self.list_in_set(stream, set);
        let Some(partition) = self.find_mut(stream) else {
            return;
        };
        if partition.set().is_some() {
            return self.change_set(stream, set);
        }
        partition.enter(set);
        let end = partition.end;
        partition.recovered_end = lost_from.unwrap_or(end);
        let saved = saved.unwrap_or(Offset(0)).min(partition.recovered_end);
        partition.high_watermark = saved.max(partition.local_start);
        if end > partition.local_start {
            // A placeholder group until the set has a leader.
            let pending = pending(Sequence(u64::MAX), stream, end, 0);
            self.pending.push_to_set(set, pending);
        }
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            // A checkpoint during a copy has no bound (`Compacted::forgotten_to_store`).
            compacted.refill.is_copying |= compacted.forgotten == Offset(i64::MAX);
            compacted.forgotten = compacted.forgotten.min(end);
        }
    }

    /// Moves an active partition to another replica set. That set's ISR has all committed records,
    /// so they stay visible. Changes that waited for the old set now wait for the new one; those
    /// that wait only for the local disk are unaffected.
    pub fn change_set(&mut self, stream: StreamId, set: SetId) {
        self.list_in_set(stream, set);
        let Some(partition) = self.find_mut(stream) else {
            return;
        };
        let before = partition.set();
        if before == Some(set) {
            return;
        }
        partition.enter(set);
        if before == Some(FUTURE) {
            partition.copy = CopyState::None;
        }
        if let Some(before) = before.filter(|_| !is_planted("appends stay in the old set")) {
            self.pending.change_set(stream, before, set);
        }
    }

    fn list_in_set(&mut self, stream: StreamId, set: SetId) {
        if let Some(slot) = self.slot_of.get(&stream) {
            self.set_slots.entry(set).or_default().insert(*slot);
        }
    }

    pub fn set_of(&self, stream: StreamId) -> Option<SetId> {
        self.find(stream)?.set()
    }

    /// Sets whether this node leads the replica set. Only leaders accept appends: a request still
    /// in flight at a leader change would otherwise take the new leader's offsets.
    pub fn lead_set(&mut self, set: SetId, leads: bool) {
        if leads {
            self.led.insert(set)
        } else {
            self.transferring.remove(&set);
            self.led.remove(&set)
        };
    }

    /// Returns whether this leader of a set has acknowledged any record before its commit.
    pub fn has_leader_acks(&self, set: SetId) -> bool {
        self.pending.has_leader_acks(set)
    }

    /// Sets whether later `acks=1` appends to a led set are acknowledged only once committed.
    pub fn delay_leader_acks(&mut self, set: SetId, is_delayed: bool) {
        if is_delayed {
            self.transferring.insert(set)
        } else {
            self.transferring.remove(&set)
        };
    }

    /// Records whether the set's ISR is below its minimum, and whether it has replicas on other
    /// nodes.
    pub fn note_replicas(&mut self, set: SetId, is_under_min_isr: bool, is_shared: bool) {
        for (all, is_in) in [
            (&mut self.under_min_isr, is_under_min_isr),
            (&mut self.shared, is_shared),
        ] {
            if is_in {
                all.insert(set)
            } else {
                all.remove(&set)
            };
        }
    }

    /// Forgets a replica set that the metadata has deleted.
    pub fn forget_set(&mut self, set: SetId) {
        self.lead_set(set, false);
        self.note_replicas(set, false, false);
        self.note_unclean_epoch(set, None);
        self.pending.forget_set(set);
        self.set_slots.remove(&set);
    }

    /// Returns whether the partition has replicas on other nodes.
    pub fn is_shared(&self, stream: StreamId) -> bool {
        let set = self.set_of(stream);
        set.is_some_and(|set| self.shared.contains(&set))
    }

    /// Returns whether the ISR is below `min.insync.replicas`, so that nothing can be committed.
    pub fn lacks_replicas(&self, stream: StreamId) -> bool {
        let is_short = |set| self.under_min_isr.contains(&set);
        !self.under_min_isr.is_empty() && self.set_of(stream).is_some_and(is_short)
    }

    /// Returns the tokens that wait in replica sets whose ISR is below the minimum.
    pub fn waiting_in_short_sets(&self) -> BTreeSet<AckToken> {
        let short = self.under_min_isr.iter();
        short
            .flat_map(|set| self.pending.waiting_in(*set))
            .collect()
    }

    /// Returns the tokens that wait for replication to other nodes.
    pub fn waiting_for_others(&self) -> Vec<AckToken> {
        let shared = self.shared.iter();
        shared
            .flat_map(|set| self.pending.waiting_in(*set))
            .collect()
    }

    /// Applies acks=1 to the change just made under `token`: it is acknowledged once durable on the
    /// leader, but still becomes visible only when committed.
    pub fn ack_on_leader(&mut self, journal: &Journal, stream: StreamId, token: AckToken) {
        if let Some(set) = self.set_of(stream)
            && !self.transferring.contains(&set)
        {
            let group = journal.newest_staged();
            self.pending.ack_on_leader(set, token, group);
        }
    }

    /// Commits the set up to this group of the leader's journal. The next `settle` advances the
    /// high watermarks.
    pub fn commit_set(&mut self, set: SetId, up_to: Sequence) {
        self.pending.commit(set, up_to);
    }

    /// Starts a new leader epoch for the set, on leader or follower. Pending changes now commit
    /// with `group` of the new leader's journal. Returns the tokens that waited under the old
    /// leader.
    pub fn begin_set_epoch(
        &mut self,
        set: SetId,
        epoch: LeaderEpoch,
        group: Sequence,
    ) -> Vec<AckToken> {
        self.raise_epoch(set, epoch);
        self.pending.on_new_leader(set, group)
    }

    /// Like `begin_set_epoch`, on a leader that keeps the waiting tokens. Their records stay in its
    /// log, and are acknowledged once they are committed in the new epoch.
    pub fn continue_in_epoch(&mut self, set: SetId, epoch: LeaderEpoch, group: Sequence) {
        self.raise_epoch(set, epoch);
        self.pending.rebase(set, group);
    }

    fn raise_epoch(&mut self, set: SetId, epoch: LeaderEpoch) {
        let Some(listed) = self.set_slots.get_mut(&set) else {
            return;
        };
        listed.retain(|slot| {
            let partition = self.slots[*slot as usize].as_mut();
            let Some(partition) = partition.filter(|it| it.set() == Some(set)) else {
                return false;
            };
            if partition.epoch < epoch {
                partition.epoch = epoch;
                self.waiters.wake_all(partition.stream);
                self.watches.changed(partition.stream);
            }
            true
        });
    }

    /// Appends a leader's entry on a follower. It commits with `group` of the leader's journal. A
    /// journal error leaves the log unchanged.
    pub fn follow(
        &mut self,
        journal: &mut Journal,
        entry: &Entry<'_>,
        group: Sequence,
        now: Now,
    ) -> Result<Followed, LogError> {
        let slot = self.followed_slot(entry.stream)?;
        let partition = partition_at(&mut self.slots, slot);
        let first = Offset::from(entry.first);
        let head = head_of(entry);
        if Offset::from(head.end()) <= partition.end {
            // Divergent records at these offsets are truncated by the next log reconciliation.
            let diverges = !head.is_hole() && partition.diverges_from(&head);
            return Ok(if diverges && !is_planted("an offset names its record") {
                Followed::Gap
            } else {
                Followed::Known
            });
        }
        if first < partition.local_start && partition.local_start == partition.end {
            // The leader's log starts inside this batch. `follow_start` will set the exact offset.
            journal.truncate(entry.stream, entry.first)?;
            self.truncate_state(slot, first);
        }
        let partition = partition_at(&mut self.slots, slot);
        if first != partition.end {
            return Ok(Followed::Gap);
        }
        let flush_within = partition.flush_within(0, &self.relaxed);
        // A catch-up can also bring what compaction has left before it was turned off.
        if partition.config.cleanup.compact || head.is_hole() || head.term.0 < partition.epoch.0 {
            self.before_copy(journal, entry)?;
        }
        journal.stage(&Entry {
            flush_within,
            ..*entry
        })?;
        let partition = partition_at(&mut self.slots, slot);
        let producers = partition.producers.len();
        (self.producer_count).copy(partition, &head, LastWrite::Unsaved(now.ticks), now.wall);
        self.producer_count.appended(producers, partition);
        let end = partition.end;
        if let Some(set) = partition.set() {
            let pending = pending(group, entry.stream, end, head.length);
            self.pending.push_to_set(set, pending);
        }
        if head.is_gap_marker() {
            self.note_gap_marker(&head);
        }
        Ok(Followed::Taken)
    }

    /// Returns the slot of a partition that a leader changes. One that is frozen is busy: after the
    /// switch of its shard, or without one, the leader's frame is handled again.
    pub(super) fn followed_slot(&mut self, stream: StreamId) -> Result<usize, LogError> {
        let slot = self.slot(stream)?;
        match partition_at(&mut self.slots, slot).copy {
            CopyState::Frozen => Err(JournalError::Busy.into()),
            _ => Ok(slot),
        }
    }

    /// Returns whether an entry once written here has since been truncated.
    pub fn was_truncated(&self, head: &EntryHead) -> bool {
        let partition = self.find(head.stream);
        partition.is_some_and(|it| Offset::from(head.end()) > it.end || it.diverges_from(head))
    }

    /// Returns whether the high watermark is above `end`, so consumers may have read past it.
    pub fn has_shown(&self, stream: StreamId, end: Offset) -> bool {
        let partition = self.find(stream);
        partition.is_some_and(|partition| partition.high_watermark > end)
    }

    /// Returns whether the log extended past `end` at startup. After a power cut on all nodes, this
    /// is the only evidence of what was acknowledged.
    pub fn has_found(&self, stream: StreamId, end: Offset) -> bool {
        let partition = self.find(stream);
        partition.is_some_and(|partition| partition.recovered_end > end)
    }

    /// Advances a follower's log start offset to the leader's.
    pub fn follow_start(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        start: Offset,
    ) -> Result<(), LogError> {
        let slot = self.followed_slot(stream)?;
        let partition = partition_at(&mut self.slots, slot);
        // Records not yet replicated will arrive already trimmed, or be reconciled again.
        let start = start.min(partition.end);
        if start > partition.local_start {
            journal.trim(stream, start.into())?;
            partition.trim(start);
            self.watches.changed(stream);
        }
        Ok(())
    }
}

impl Partition {
    /// Returns whether the local record at the entry's first offset has a different leader epoch.
    fn diverges_from(&self, head: &EntryHead) -> bool {
        let epoch = self.epochs.at(Offset::from(head.first));
        epoch.is_some_and(|epoch| epoch.0 != head.term.0)
    }
}

pub(super) fn head_of(entry: &Entry<'_>) -> EntryHead {
    EntryHead {
        stream: entry.stream,
        first: entry.first,
        term: entry.term,
        count: entry.count,
        time_max: entry.time_max,
        note: entry.note,
        length: (entry.head.len() + entry.body.len()) as u32,
    }
}

pub(super) fn pending(group: Sequence, stream: StreamId, end: Offset, bytes: u32) -> Pending {
    Pending {
        group,
        copy: None,
        stream,
        end,
        bytes,
        token: None,
    }
}

/// Returns whether the operation can be retried in a later turn.
pub fn is_retriable(error: &LogError) -> bool {
    matches!(
        error,
        LogError::Journal(JournalError::Busy | JournalError::Full)
    )
}

#[cfg(test)]
mod tests;
