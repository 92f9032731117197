//! The one place that decides whether a replica's records may be removed, and that removes them.
//!
//! Records go when a follower truncates to its leader, when it discards a compacted log to fetch it
//! again, and when a replica has moved away. A cleanly elected leader has all committed records,
//! which proves that they may go. Without that proof, those that the leader may lack are first
//! copied (`set_aside`).
//!
//! Retention, compaction, DeleteRecords and the deletion of a topic need no proof, because they are
//! what the operator has asked for.
//!
//! A replica has *missed a loss* if one of these has happened in its replica set since it last
//! followed a leader:
//!
//! - an unclean election, a recovery, or the election of a disk that is known to be rolled back;
//! - in a relaxed topic, the election of a replica that has not been in the ISR since a crash;
//! - damage that no replica could repair.
//!
//! The cases are as follows. They err towards keeping records.
//!
//! - A tail that the leader lacks is truncated if the replica has missed no loss and the tail is
//!   above its high watermark. Otherwise it is set aside, from where the logs diverge.
//! - The tail of a leader that is replaced while it runs, other than by a planned change, is set
//!   aside if that leader has acknowledged records with `acks=1`. A checkpoint keeps that decision
//!   over a restart, and it also holds if the replica moves away.
//! - A compacted log that is fetched again is deleted where the leader has the same offsets and
//!   leader epochs. Where the leader has a gap, the records repair it or are set aside.
//! - A replica that has moved away is deleted if it has missed no loss and the partition has a
//!   leader. It is set aside if it has missed a loss, or if the partition has lost all its
//!   replicas.
//! - Such a replica stays while this node is connected to no leader but a complete replica exists,
//!   and while the leader's disk is full, hung or failed. It is neither compacted nor expired then.
//! - Records of a partition that dates from a single node are set aside on a node to which the
//!   metadata has never moved it, as after a recovery.
//! - The copy of an interrupted move between shards is set aside if the partition lacks some of its
//!   records at the next start, or if that shard finds damage then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::replicated::SetId;
use super::streams::StreamMap;
use thalweg_base::is_planted;
use thalweg_journal::{Journal, StreamId};

/// What the metadata says about the other replicas of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherReplicas {
    /// The partition has a leader. `unclean_epoch` is the last epoch whose leader may have lacked
    /// committed records.
    Led { unclean_epoch: Option<LeaderEpoch> },
    /// The metadata lists a complete replica, but this node is not connected to a leader. That
    /// replica's disk may be gone.
    Offline,
    /// No replica is known to have the committed records.
    Lost,
}

/// The unclean elections that concern a shard.
#[derive(Debug, Default)]
pub(super) struct UncleanElections {
    /// The epoch of the last one, for each replica set that has had any.
    epochs: BTreeMap<SetId, LeaderEpoch>,
    /// The epoch in which a partition of such a set was last reconciled. An idle partition has no
    /// record that would show this.
    pub reconciled: StreamMap<LeaderEpoch>,
    /// The partitions whose next leader cannot prove that their truncation is safe.
    pub unproven: BTreeSet<StreamId>,
}

impl Partitions {
    /// Records the last epoch in which the set got a leader that may have lacked committed records.
    pub fn note_unclean_epoch(&mut self, set: SetId, epoch: Option<LeaderEpoch>) {
        match epoch {
            Some(epoch) => self.unclean.epochs.insert(set, epoch),
            None => self.unclean.epochs.remove(&set),
        };
    }

    /// Returns the epoch that `note_unclean_epoch` has recorded for the partition's set.
    pub fn unclean_epoch(&self, stream: StreamId) -> Option<LeaderEpoch> {
        self.unclean.epochs.get(&self.set_of(stream)?).copied()
    }

    /// Records the partitions in which the leader may have lost committed records, so that the next
    /// truncation sets them aside.
    pub fn note_unproven(&mut self, streams: &[StreamId]) {
        let present = Vec::from_iter(streams.iter().filter(|it| self.contains(**it)));
        self.unclean.unproven.extend(present);
    }

    /// Has the next truncation of a led set set its records aside, if any were acknowledged before
    /// their commit. Call before the set gets its new leader.
    pub fn keep_leader_acks(&mut self, journal: &mut Journal, set: SetId) {
        if !self.pending.has_leader_acks(set) || is_planted("a deposed leader discards its tail") {
            return;
        }
        let tails = self.members(set).filter(|it| it.high_watermark < it.end);
        let streams = Vec::from_iter(tails.map(|it| it.stream));
        self.note_unproven(&streams);
        // An operator may well restart a node whose links have failed.
        if !is_planted("a restart forgets a deposed leader's tail") {
            (streams.into_iter()).for_each(|stream| journal.save_state(stream, self));
        }
    }

    /// Records that the set's logs are those of its leader in `epoch`, or prefixes of them.
    pub fn note_reconciled(&mut self, set: SetId, epoch: LeaderEpoch) {
        for stream in self.unproven_in(set) {
            self.unclean.unproven.remove(&stream);
            if self.led.contains(&set) {
                // It leads again, as after a refused resignation, and may resign with this tail.
                self.pending.note_leader_acks(set);
            }
        }
        if !self.set_aside.is_idle() {
            for stream in Vec::from_iter(self.members(set).map(|it| it.stream)) {
                self.set_aside.note_reconciled(stream);
            }
        }
        if self.unclean.epochs.contains_key(&set) {
            let members = Vec::from_iter(self.members(set).map(|it| (it.stream, epoch)));
            self.unclean.reconciled.extend(members);
        }
    }

    fn unproven_in(&self, set: SetId) -> Vec<StreamId> {
        let unproven = self.unclean.unproven.iter().copied();
        Vec::from_iter(unproven.filter(|it| self.set_of(*it) == Some(set)))
    }

    /// Like `note_reconciled`, and stages a checkpoint of each partition that would seem unproven
    /// after a restart, or to have missed an unclean election.
    pub fn store_reconciled(&mut self, journal: &mut Journal, set: SetId, epoch: LeaderEpoch) {
        let mut streams = BTreeSet::from_iter(self.unproven_in(set));
        if self.unclean.epochs.contains_key(&set) {
            let has_missed =
                |it: &&Partition| it.local_start < it.end && self.has_missed_election(it);
            streams.extend(self.members(set).filter(has_missed).map(|it| it.stream));
        }
        self.note_reconciled(set, epoch);
        for stream in streams {
            journal.save_state(stream, self);
        }
    }

    /// Returns true if the partition has not been reconciled since an unclean election. The report
    /// of a gap names an epoch that has not begun.
    pub(super) fn has_missed_election(&self, partition: &Partition) -> bool {
        let unclean_epoch = self.unclean_epoch(partition.stream);
        unclean_epoch.min(Some(partition.epoch)) > Some(self.last_common_epoch(partition.stream))
    }

    /// Truncates a follower to `end`, where it diverges from the current leader, and advances its
    /// log start offset to the leader's `start`. A log that ends before `start` is emptied.
    ///
    /// # Errors
    /// That of the journal, or `RemovalUnproven` until the records are set aside. The call can be
    /// repeated.
    pub fn truncate_to_leader(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        (start, end): (Offset, Offset),
    ) -> Result<(), LogError> {
        self.truncate_follower(journal, stream, (start, end), end)
    }

    /// Like `truncate_to_leader`. The leader has the records below `common_end`, which is above
    /// `end` if the follower fetches them again.
    pub fn truncate_follower(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        (start, end): (Offset, Offset),
        common_end: Offset,
    ) -> Result<(), LogError> {
        let slot = self.followed_slot(stream)?;
        let is_clean = self.unclean_epoch(stream) <= Some(self.last_common_epoch(stream));
        let partition = partition_at(&mut self.slots, slot);
        // The leader has deleted the records below its log start offset by retention. After an
        // unclean election, those may have been other records than this replica's.
        let expired = if is_clean { start } else { Offset(0) };
        let from = common_end.max(expired).max(partition.local_start);
        let is_proven = is_clean
            && from >= partition.high_watermark
            && !self.unclean.unproven.contains(&stream);
        self.check_removal(stream, from, is_proven)?;
        self.truncated += self.truncate_records(journal, slot, (start, end))?;
        let partition = partition_at(&mut self.slots, slot);
        if start > partition.local_start {
            journal.trim(stream, start.into())?;
            self.start_at(slot, start);
        }
        Ok(())
    }

    /// Removes all records of a replica that has moved away.
    ///
    /// # Errors
    /// As `truncate_to_leader`.
    pub(super) fn truncate_former(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        others: OtherReplicas,
    ) -> Result<(), LogError> {
        let slot = self.followed_slot(stream)?;
        let partition = partition_at(&mut self.slots, slot);
        let (from, committed) = (partition.local_start, partition.high_watermark);
        let is_proven = match others {
            OtherReplicas::Offline if from < partition.end && !self.set_aside.has_job(stream) => {
                return Err(LogError::RemovalUnproven);
            }
            OtherReplicas::Offline | OtherReplicas::Lost => false,
            OtherReplicas::Led { unclean_epoch } => {
                unclean_epoch <= Some(self.last_common_epoch(stream))
            }
        };
        if is_proven && self.unclean.unproven.contains(&stream) {
            self.check_removal(stream, from.max(committed), false)?;
        } else {
            self.check_removal(stream, from, is_proven)?;
        }
        self.truncate_records(journal, slot, (Offset(0), Offset(0)))?;
        Ok(())
    }

    /// Returns the last epoch in which this replica's log was a prefix of its leader's: that of its
    /// newest record, or of a later reconciliation.
    pub(super) fn last_common_epoch(&self, stream: StreamId) -> LeaderEpoch {
        let written = self.find(stream).and_then(|it| it.epochs.latest());
        let reconciled = self.unclean.reconciled.get(&stream).copied();
        written.max(reconciled).unwrap_or_default()
    }

    /// Checks that the records from `from` on may be removed, and otherwise has them set aside.
    fn check_removal(
        &mut self,
        stream: StreamId,
        from: Offset,
        is_proven: bool,
    ) -> Result<(), LogError> {
        let partition = self.find(stream).ok_or(LogError::UnknownPartition)?;
        let records: Range<Offset> = from..self.lost_tail(stream).unwrap_or(partition.end);
        // A decision to keep records stands, whatever the next reason for their removal is.
        if records.is_empty()
            || is_proven && !self.set_aside.has_job(stream)
            || self.set_aside.has_copied(stream, &records)
            || is_planted("records are removed without proof")
        {
            return Ok(());
        }
        self.set_aside.request(stream, records);
        Err(LogError::RemovalUnproven)
    }

    /// Truncates a log to `end`, in a partition whose leader's log starts at `start`. Returns the
    /// number of offsets that were removed.
    fn truncate_records(
        &mut self,
        journal: &mut Journal,
        slot: usize,
        (start, end): (Offset, Offset),
    ) -> Result<u64, LogError> {
        let partition = partition_at(&mut self.slots, slot);
        let (stream, before) = (partition.stream, partition.end);
        if end >= before || journal.range(stream).is_none() {
            return Ok(0);
        }
        if end.max(start) < partition.high_watermark
            && let Some((first, last)) = journal.range(StreamId::COMMITTED)
            && first < last
        {
            // Committed records are being truncated, so the saved high watermarks are invalid.
            journal.trim(StreamId::COMMITTED, last)?;
        }
        // Two steps, because the journal truncates only an empty stream below its start.
        for end in [end.max(partition.local_start), end] {
            journal.truncate(stream, end.into())?;
            self.truncate_state(slot, end);
        }
        Ok((before.0 - end.0).unsigned_abs())
    }
}

#[cfg(test)]
mod tests;
