//! Bootstraps a new quorum from one survivor of a lost quorum.

use super::{Change, Quorum, QuorumLog, decode_entry};
use crate::MetadataLog;
use crate::lineage::MetadataEnd;
use crate::metadata_log::MetadataError;
use crate::recover::Recovery;
use thalweg_base::{NodeId, WallMs};
use thalweg_journal::{Index, Journal, JournalError};
use thalweg_runtime::Directory;

/// The most segments that one record may fill.
const SEGMENTS_PER_RECORD_MAX: usize = 1_024;

/// A journal before its first turn, in which it would prepare its next segment.
pub struct BootJournal<'a> {
    pub journal: &'a mut Journal,
    /// Where further segments are created. Without it, a full segment is an error.
    pub directory: Option<&'a mut dyn Directory>,
}

impl BootJournal<'_> {
    /// Calls `stage` again, with a new segment, for as long as the journal is busy.
    fn stage(
        &mut self,
        mut stage: impl FnMut(&mut Journal) -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        for _ in 0..SEGMENTS_PER_RECORD_MAX {
            match (stage(self.journal), &mut self.directory) {
                (Err(JournalError::Busy), Some(directory)) => {
                    let prepared = self.journal.prepare_at_boot(&mut **directory);
                    prepared.map_err(JournalError::Device)?;
                }
                (result, _) => return result,
            }
        }
        Err(JournalError::Busy)
    }
}

impl QuorumLog {
    /// Returns the end of the metadata that `into_archive_at_boot` would return.
    pub fn end(&self) -> MetadataEnd {
        let (term, version) = self.quorum.stored_end();
        MetadataEnd { term, version }
    }

    /// Applies all local Raft entries, committed or not, and returns the metadata log. No quorum is
    /// left that could commit or discard them.
    ///
    /// # Errors
    /// An entry needs a newer release, or the journal rejects the write.
    pub fn into_archive_at_boot(
        self,
        to: &mut BootJournal<'_>,
    ) -> Result<MetadataLog, MetadataError> {
        let mut applied_log = self.applied_log;
        for entry in self.quorum.rest() {
            let at = Index(entry.index as i64);
            let (_, change) = decode_entry(&entry, applied_log.metadata())
                .map_err(|why| MetadataError::Unreadable { at, why })?;
            to.stage(|journal| applied_log.append_committed(journal, &change))?;
        }
        Ok(applied_log)
    }

    /// Bootstraps a new cluster from the metadata of a lost one.
    ///
    /// # Errors
    /// The journal rejects the write.
    pub fn recover_at_boot(
        local_node: NodeId,
        applied_log: MetadataLog,
        recovery: &Recovery,
        to: &mut BootJournal<'_>,
        at: WallMs,
        seed: u64,
    ) -> Result<Self, MetadataError> {
        let metadata = applied_log.metadata();
        let kinds = metadata.recovery_changes(local_node, recovery, at);
        let version = metadata.version() + kinds.len() as u64;
        let (quorum, record) = Quorum::bootstrap_with_seed(local_node, version, seed);
        let mut log = Self::new(local_node, quorum, applied_log, to.journal, seed);
        log.has_stale_records = true;
        // The record precedes the changes. If only some of them persist, the record does not match
        // the metadata, which still has the old cluster id.
        to.stage(|journal| log.stage(journal, &record).map(drop))?;
        for kind in kinds {
            let version = log.applied_log.metadata().version() + 1;
            let change = Change { version, kind };
            to.stage(|journal| log.applied_log.append_committed(journal, &change))?;
        }
        Ok(log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_stream::read_records;
    use crate::test_world::World;
    use thalweg_journal::StreamId;
    use thalweg_runtime::BlockPool;

    /// The journal has segments of 256 KiB.
    #[test]
    fn a_recovery_writes_changes_that_fill_several_segments() {
        let large_changes = |may_prepare: bool| {
            let (mut world, mut shard) =
                (World::new(3, 1), thalweg_log::test_world::World::empty());
            for node in (1..=3).map(NodeId) {
                world.fence(&[node]);
                world.start_with(node, |it| it.peer = "x".repeat(400_000));
            }
            let mut directory = shard.disk.directory(BlockPool::default(), None);
            let mut log =
                MetadataLog::open(&mut shard.journal, &mut directory).expect("it is empty");
            let recovery = Recovery {
                from: world.metadata.cluster_id().to_owned(),
                to: "new".to_owned(),
                survivors: Vec::new(),
                joins: false,
            };
            log.replace(world.metadata);
            let mut to = BootJournal {
                journal: &mut shard.journal,
                directory: may_prepare.then_some(&mut directory),
            };

            QuorumLog::recover_at_boot(NodeId(1), log, &recovery, &mut to, WallMs(0), 0).ok()?;

            shard.flush();
            shard.crash();
            let mut directory = shard.disk.directory(BlockPool::default(), None);
            let records = read_records(&mut shard.journal, &mut directory, StreamId::METADATA);
            let records = records.expect("they are readable");
            Some(
                records
                    .iter()
                    .filter(|it| it.payload.len() > 400_000)
                    .count(),
            )
        };

        assert_eq!([true, false].map(large_changes), [Some(3), None]);
    }
}
