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
        if journal.range(StreamId::QUORUM).is_none() {
            return Self::classify(local_node, log, Some(RaftLogSummary::default()));
        }
        let slices = read_records(journal, directory, StreamId::QUORUM);
        let summary = slices.ok().and_then(|slices| {
            let records = slices.iter().map(|slice| &slice.payload[..]);
            RaftLogSummary::of(&records.collect::<Vec<_>>())
        });
        Self::classify(local_node, log, summary)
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
