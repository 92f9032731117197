//! The one place that decides whether a replica's records may be removed, and that removes them.
//!
//! Records go when a follower truncates to its leader, when it discards a compacted log to fetch it
//! again, and when a replica has moved away. Each needs a `Proof`. Without one the records are
//! first copied (`set_aside`), and that copy is the proof.
//!
//! Retention, compaction, DeleteRecords and the deletion of a topic need no proof, because they are
//! what the operator has asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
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

/// Why records are to be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// The leader has other records at these offsets, or none.
    Divergence,
    /// The same, but the leader may have lost them without the controller's knowledge: they are
    /// below the high watermark, or see `Partitions::note_unproven`.
    Unproven,
    /// The whole of a compacted log is fetched again. The leader has scrubbed its own.
    Refill,
    /// The metadata places the replica elsewhere.
    Moved,
}

/// Why records may be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    /// The range is empty, or retention has deleted it on the leader.
    NoRecords,
    /// A leader with all committed records lacks them.
    NeverCommitted,
    /// A running leader has all committed records.
    CompleteLeader,
    /// This shard has a copy of them, or the operator has deleted that copy.
    SetAside,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Remove(Proof),
    /// The records stay until more is known.
    Wait,
    SetAside,
}

/// The facts about records that are to be removed.
#[derive(Clone, Copy, Debug)]
struct Removal {
    reason: Reason,
    others: OtherReplicas,
    /// The last epoch in which this replica's log is known to have been a prefix of the leader's.
    epoch: LeaderEpoch,
    is_set_aside: bool,
}

impl Removal {
    fn verdict(self) -> Verdict {
        if self.is_set_aside {
            return Verdict::Remove(Proof::SetAside);
        }
        match (self.others, self.reason) {
            (OtherReplicas::Offline, _) => Verdict::Wait,
            (OtherReplicas::Lost, _) | (_, Reason::Unproven) => Verdict::SetAside,
            (OtherReplicas::Led { unclean_epoch }, _) if unclean_epoch > Some(self.epoch) => {
                Verdict::SetAside
            }
            (OtherReplicas::Led { .. }, Reason::Divergence) => {
                Verdict::Remove(Proof::NeverCommitted)
            }
            (OtherReplicas::Led { .. }, Reason::Refill | Reason::Moved) => {
                Verdict::Remove(Proof::CompleteLeader)
            }
        }
    }
}

/// The unclean elections that concern a shard.
#[derive(Debug, Default)]
pub(super) struct UncleanElections {
    /// The epoch of the last one, for each replica set that has had any.
    epochs: BTreeMap<SetId, LeaderEpoch>,
    /// The epoch in which a partition of such a set was last reconciled. An idle partition has no
    /// record that would show this.
    pub reconciled: StreamMap<LeaderEpoch>,
    /// The partitions of each set whose leader cannot prove that their truncation is safe.
    pub unproven: BTreeMap<SetId, BTreeSet<StreamId>>,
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

    /// Records the partitions in which the set's leader lacks records from before its process
    /// started. Its disk may have been rolled back unnoticed, so the next truncation sets them
    /// aside. This replica cannot tell by itself, because a crash loses its high watermarks.
    pub fn note_unproven(&mut self, set: SetId, streams: &[StreamId]) {
        self.unclean
            .unproven
            .entry(set)
            .or_default()
            .extend(streams);
    }

    /// Records that the set's logs are those of its leader in `epoch`, or prefixes of them.
    pub fn note_reconciled(&mut self, set: SetId, epoch: LeaderEpoch) {
        self.unclean.unproven.remove(&set);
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
        let slot = self.followed_slot(stream)?;
        let epoch = self.last_common_epoch(stream);
        let partition = partition_at(&mut self.slots, slot);
        let unclean_epoch =
            (partition.set()).and_then(|set| self.unclean.epochs.get(&set).copied());
        // The leader has deleted the records below its log start offset by retention. After an
        // unclean election, those may have been other records than this replica's.
        let expired = match unclean_epoch > Some(epoch) {
            true => Offset(0),
            false => start,
        };
        let from = end.max(expired).max(partition.log_start);
        let unproven = (partition.set()).and_then(|set| self.unclean.unproven.get(&set));
        let reason = match end <= partition.log_start && partition.config.cleanup.compact {
            _ if unproven.is_some_and(|streams| streams.contains(&stream)) => Reason::Unproven,
            true => Reason::Refill,
            false if from < partition.high_watermark => Reason::Unproven,
            false => Reason::Divergence,
        };
        let proof = self.prove(stream, from, reason, OtherReplicas::Led { unclean_epoch })?;
        self.truncated += self.truncate_records(journal, slot, (start, end), proof)?;
        let partition = partition_at(&mut self.slots, slot);
        if start > partition.log_start {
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
        let from = partition_at(&mut self.slots, slot).log_start;
        let proof = self.prove(stream, from, Reason::Moved, others)?;
        self.truncate_records(journal, slot, (Offset(0), Offset(0)), proof)?;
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
    fn prove(
        &mut self,
        stream: StreamId,
        from: Offset,
        reason: Reason,
        others: OtherReplicas,
    ) -> Result<Proof, LogError> {
        let partition = self.find(stream).ok_or(LogError::UnknownPartition)?;
        let records: Range<Offset> = from..self.lost_tail(stream).unwrap_or(partition.end);
        if records.is_empty() || is_planted("records are removed without proof") {
            return Ok(Proof::NoRecords);
        }
        // A decision to keep records stands, whatever the next reason for their removal is.
        let reason = match self.set_aside.has_job(stream) {
            true => Reason::Unproven,
            false => reason,
        };
        let removal = Removal {
            reason,
            others,
            epoch: self.last_common_epoch(stream),
            is_set_aside: self.set_aside.has_copied(stream, &records),
        };
        match removal.verdict() {
            Verdict::Remove(proof) => return Ok(proof),
            Verdict::SetAside => self.set_aside.request(stream, records),
            Verdict::Wait => {}
        }
        Err(LogError::RemovalUnproven)
    }

    /// Truncates a log to `end`, in a partition whose leader's log starts at `start`. Returns the
    /// number of offsets that were removed.
    fn truncate_records(
        &mut self,
        journal: &mut Journal,
        slot: usize,
        (start, end): (Offset, Offset),
        _: Proof,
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
        for end in [end.max(partition.log_start), end] {
            journal.truncate(stream, end.into())?;
            self.truncate_state(slot, end);
        }
        Ok((before.0 - end.0).unsigned_abs())
    }
}

#[cfg(test)]
mod tests;
