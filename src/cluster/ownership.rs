//! Determines whether the metadata on a disk belongs to a standalone node or to a cluster.

use super::metadata_log::MetadataLog;
use super::quorum::RaftLogSummary;
use super::record_stream::read_records;
use thalweg_base::NodeId;
use thalweg_journal::{Journal, StreamId};
use thalweg_runtime::Directory;

/// The owner of the metadata on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataOwner {
    /// This node alone. It has never shared the metadata, even if it has waited for peers.
    Standalone,
    /// A cluster, whose controller decides all further changes.
    Shared,
    /// Formerly a cluster, but this node has since changed the metadata on its own.
    Diverged,
}

impl MetadataOwner {
    /// Determines the owner from the journal at startup, without modifying anything.
    pub fn of(
        local_node: NodeId,
        log: &MetadataLog,
        journal: &mut Journal,
        directory: &mut dyn Directory,
    ) -> Self {
        Self::classify(local_node, log, read_summary(journal, directory))
    }

    /// Determines the owner from a summary of the Raft log, which is `None` if that is unreadable.
    pub(super) fn classify(
        local_node: NodeId,
        log: &MetadataLog,
        summary: Option<RaftLogSummary>,
    ) -> Self {
        let Some(summary) = summary else {
            return Self::Shared;
        };
        let metadata = log.metadata();
        let registered = metadata.nodes().map(|(node, _)| node);
        if registered
            .chain(summary.nodes)
            .all(|node| node == local_node)
        {
            return Self::Standalone;
        }
        // Raft entries are always persisted before the metadata changes that they carry.
        if metadata.version() > summary.last {
            Self::Diverged
        } else {
            Self::Shared
        }
    }
}

impl MetadataLog {
    /// Returns true if the stored Raft log has later changes, which a standalone start leaves out.
    /// A crash of a single node with a peer port can leave it so.
    pub fn is_behind_raft_log(&self, journal: &mut Journal, directory: &mut dyn Directory) -> bool {
        read_summary(journal, directory).is_some_and(|it| it.last > self.metadata().version())
    }
}

/// Returns a summary of the stored Raft log, or `None` if that is unreadable.
fn read_summary(journal: &mut Journal, directory: &mut dyn Directory) -> Option<RaftLogSummary> {
    if journal.range(StreamId::QUORUM).is_none() {
        return Some(RaftLogSummary::default());
    }
    let slices = read_records(journal, directory, StreamId::QUORUM).ok()?;
    let records = slices.iter().map(|slice| &slice.payload[..]);
    RaftLogSummary::of(&records.collect::<Vec<_>>())
}
