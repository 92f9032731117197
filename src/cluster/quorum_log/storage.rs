//! Stores a node's Raft state in the quorum stream, compacts it, and discards it after data loss.

use super::{Quorum, QuorumLog, UnflushedStep};
use thalweg_base::scale::Limit;
use thalweg_journal::{Journal, JournalError, Sequence, StreamId};

/// The size at which the quorum stream is compacted.
const RECORDS_BYTES_MAX: u64 = 1 << 20;

impl QuorumLog {
    /// Stages the records of Raft steps in order. A snapshot must be complete before its record.
    pub(super) fn write(&mut self, journal: &mut Journal) {
        let is_replacing = self.applied_log.is_replacing();
        let mut unflushed = std::mem::take(&mut self.unflushed);
        for step in unflushed.iter_mut().filter(|step| step.group.is_none()) {
            step.group = match &step.record {
                None => Some(journal.flushed()),
                Some(_) if is_replacing => None,
                Some(record) => self.stage(journal, record).ok(),
            };
            if step.group.is_none() {
                break;
            }
            step.record = None;
        }
        self.unflushed = unflushed;
    }

    pub(super) fn stage(
        &mut self,
        journal: &mut Journal,
        record: &[u8],
    ) -> Result<Sequence, JournalError> {
        let group = self.stream.stage(journal, record)?;
        self.records_bytes += record.len() as u64;
        Ok(group)
    }

    pub(super) fn poll_flushed(&mut self, journal: &mut Journal) {
        self.write(journal);
        let flushed = journal.flushed();
        let is_flushed =
            |step: &mut UnflushedStep| step.group.is_some_and(|group| group <= flushed);
        while let Some(step) = self.unflushed.pop_front_if(|step| is_flushed(step)) {
            let messages = self.quorum.on_persisted(step.number);
            self.send_raft(messages);
        }
    }

    /// Discards the Raft state after the disk was rolled back or lost flushed data. The node might
    /// otherwise vote twice, so it rejoins as an empty node, and then resends its pending commands.
    pub fn reset_raft_state(&mut self) {
        self.quorum = Quorum::joining(self.local_node);
        self.speculative = None;
        self.committed.clear();
        self.applied_term = 0;
        self.deferred.clear();
        self.held.clear();
        self.refused.clear();
        self.unflushed.clear();
        self.outbox.clear();
        self.resend_commands();
    }

    /// Replaces the quorum stream with one checkpoint record, if it is long or has stale records.
    pub(super) fn maybe_compact(&mut self, journal: &mut Journal) {
        let is_idle = self.unflushed.is_empty() && self.committed.is_empty();
        let is_durable = self.applied_log.is_durable(journal);
        let bytes_max = Limit::RaftLogBytes.scaled(RECORDS_BYTES_MAX, 16 << 10);
        let is_due = self.records_bytes >= bytes_max || self.has_stale_records;
        // A checkpoint record cannot represent joint consensus.
        let is_idle = is_idle && self.quorum.voters().joining.is_none();
        if !is_due || !is_idle || !is_durable || self.quorum.last() == 0 {
            return;
        }
        let first = self.stream.trim_point();
        let record = self.quorum.checkpoint_record();
        // A checkpoint that exceeds a segment waits until its entries are applied.
        let is_staged = self.stream.stage_whole(journal, &record).is_ok();
        if is_staged && journal.trim(StreamId::QUORUM, first).is_ok() {
            // Uncommitted entries can make the checkpoint itself too long. If it counted, it would
            // be written again after every flush.
            let bytes = record.len() as u64;
            self.records_bytes = if bytes < bytes_max { bytes } else { 0 };
            self.has_stale_records = false;
        }
    }
}
