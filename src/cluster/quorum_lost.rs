//! Discards a node's Raft state, either after data loss or to compact the Raft log.

use super::{Quorum, QuorumLog};
use thalweg_base::scale::scaled;
use thalweg_journal::{Index, Journal, StreamId};

/// The size at which the quorum stream is compacted.
const RECORDS_BYTES_MAX: u64 = 1 << 20;

impl QuorumLog {
    /// Discards the Raft state after the disk was rolled back or lost flushed data. The node might
    /// otherwise vote twice, so it rejoins as an empty node, and then resends its pending commands.
    pub fn reset_raft_state(&mut self) {
        self.quorum = Quorum::joining(self.local_node);
        self.speculative = None;
        self.committed.clear();
        self.applied_term = 0;
        self.deferred.clear();
        self.refused.clear();
        self.unflushed.clear();
        self.outbox.clear();
        self.pending
            .values_mut()
            .for_each(|open| open.sent_in_term = None);
    }

    /// Positions the quorum stream after any records of an earlier quorum membership.
    pub(super) fn skip_stale_records(&mut self, journal: &Journal) {
        let former = journal.range(StreamId::QUORUM);
        self.next = former.map_or(Index(0), |(_, end)| end);
        self.has_stale_records = former.is_some();
    }

    /// Returns true if a committed change needs a newer release. The process must then exit.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Returns true, after `settle`, if committed entries cannot be applied because the journal
    /// rejects writes. The local view of partition leaders may then be stale.
    pub fn is_held_up(&self) -> bool {
        !self.committed.is_empty() && !self.applied_log.is_replacing()
    }

    /// Replaces the quorum stream with one checkpoint record, if it is long or has stale records.
    pub(super) fn maybe_compact(&mut self, journal: &mut Journal) {
        let is_idle = self.unflushed.is_empty() && self.committed.is_empty();
        let is_durable = self.applied_log.is_durable(journal);
        let is_due =
            self.records_bytes >= scaled(RECORDS_BYTES_MAX, 16 << 10) || self.has_stale_records;
        // A checkpoint record cannot represent joint consensus.
        let is_idle = is_idle && self.quorum.voters().joining.is_none();
        if !is_due || !is_idle || !is_durable || self.quorum.last() == 0 {
            return;
        }
        let first = self.next;
        let record = self.quorum.checkpoint_record();
        if self.stage(journal, &record).is_ok() && journal.trim(StreamId::QUORUM, first).is_ok() {
            self.records_bytes = record.len() as u64;
            self.has_stale_records = false;
        }
    }
}
