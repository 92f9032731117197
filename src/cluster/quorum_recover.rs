//! One node's part in a quorum that is lost becomes a quorum of its own.

use super::super::metadata_log::MetadataError;
use super::super::recover::Recovery;
use super::{Change, Quorum, QuorumLog, read};
use crate::base::{NodeId, WallMs};
use crate::cluster::MetadataLog;
use crate::journal::{Index, Journal, StreamId};

impl QuorumLog {
    /// All that this node knows, decided or not: nobody is left who could say more of it.
    ///
    /// # Errors
    /// It is of a newer version, or the journal takes nothing.
    pub fn into_archive(self, journal: &mut Journal) -> Result<MetadataLog, MetadataError> {
        let mut archive = self.archive;
        for agreed in self.quorum.rest() {
            let at = Index(agreed.index as i64);
            let (_, change) = read(&agreed, archive.metadata())
                .map_err(|why| MetadataError::Unreadable { at, why })?;
            archive.follow(journal, &change)?;
        }
        Ok(archive)
    }

    /// Begins a cluster with what is in `archive`, which was another cluster's.
    ///
    /// # Errors
    /// The journal takes nothing.
    pub fn recover(
        own: NodeId,
        archive: MetadataLog,
        recovery: &Recovery,
        (journal, at): (&mut Journal, WallMs),
        seed: u64,
    ) -> Result<Self, MetadataError> {
        let known = archive.metadata();
        let kinds = known.recovered(own, recovery, at);
        let version = known.version() + kinds.len() as u64;
        let (quorum, record) = Quorum::found(own, version);
        let mut log = Self::new(own, quorum, archive, seed);
        let former = journal.range(StreamId::QUORUM);
        log.next = former.map_or(Index(0), |(_, end)| end);
        log.has_past = true;
        // Before the changes: if they are not all kept, this record does not fit to what is, and
        // neither does the old id.
        log.stage(journal, &record)?;
        for kind in kinds {
            let version = log.archive.metadata().version() + 1;
            log.archive.follow(journal, &Change { version, kind })?;
        }
        Ok(log)
    }
}
