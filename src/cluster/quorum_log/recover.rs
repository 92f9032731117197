//! Bootstraps a new quorum from one survivor of a lost quorum.

use super::{Change, Quorum, QuorumLog, decode_entry};
use crate::MetadataLog;
use crate::lineage::MetadataEnd;
use crate::metadata_log::MetadataError;
use crate::recover::Recovery;
use thalweg_base::{NodeId, WallMs};
use thalweg_journal::{Index, Journal};

impl QuorumLog {
    /// Returns the end of the metadata that `into_archive` would return.
    pub fn end(&self) -> MetadataEnd {
        let (term, version) = self.quorum.log_end();
        MetadataEnd { term, version }
    }

    /// Applies all local Raft entries, committed or not, and returns the metadata log. No quorum is
    /// left that could commit or discard them.
    ///
    /// # Errors
    /// An entry needs a newer release, or the journal rejects the write.
    pub fn into_archive(self, journal: &mut Journal) -> Result<MetadataLog, MetadataError> {
        let mut applied_log = self.applied_log;
        for entry in self.quorum.rest() {
            let at = Index(entry.index as i64);
            let (_, change) = decode_entry(&entry, applied_log.metadata())
                .map_err(|why| MetadataError::Unreadable { at, why })?;
            applied_log.append_committed(journal, &change)?;
        }
        Ok(applied_log)
    }

    /// Bootstraps a new cluster from the metadata of a lost one.
    ///
    /// # Errors
    /// The journal rejects the write.
    pub fn recover(
        local_node: NodeId,
        applied_log: MetadataLog,
        recovery: &Recovery,
        (journal, at): (&mut Journal, WallMs),
        seed: u64,
    ) -> Result<Self, MetadataError> {
        let metadata = applied_log.metadata();
        let kinds = metadata.recovery_changes(local_node, recovery, at);
        let version = metadata.version() + kinds.len() as u64;
        let (quorum, record) = Quorum::bootstrap(local_node, version);
        let mut log = Self::new(local_node, quorum, applied_log, journal, seed);
        log.has_stale_records = true;
        // The record precedes the changes. If only some of them persist, the record does not match
        // the metadata, which still has the old cluster id.
        log.stage(journal, &record)?;
        for kind in kinds {
            let version = log.applied_log.metadata().version() + 1;
            log.applied_log
                .append_committed(journal, &Change { version, kind })?;
        }
        Ok(log)
    }
}
