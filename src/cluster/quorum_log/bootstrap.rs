//! Creates a quorum from the metadata of one node, which is its only voter.

use super::{Change, ChangeKind, MetadataLog, Quorum, QuorumLog};
use thalweg_base::NodeId;
use thalweg_journal::{Journal, JournalError};

impl QuorumLog {
    /// Bootstraps a cluster from the local metadata, with this node as the only voter.
    ///
    /// # Errors
    /// The journal rejects the write. `try_bootstrap` allows another attempt.
    pub fn bootstrap(
        local_node: NodeId,
        applied_log: MetadataLog,
        cluster_id: &str,
        journal: &mut Journal,
        seed: u64,
    ) -> Result<Self, JournalError> {
        Self::try_bootstrap(local_node, applied_log, cluster_id, journal, seed)
            .map_err(|(error, _)| error)
    }

    /// Like `bootstrap`, but returns the metadata log with the error.
    ///
    /// # Errors
    /// The journal rejects the write. After a start it is busy until it has prepared a segment, if
    /// the open one is full.
    pub fn try_bootstrap(
        local_node: NodeId,
        mut applied_log: MetadataLog,
        cluster_id: &str,
        journal: &mut Journal,
        seed: u64,
    ) -> Result<Self, (JournalError, Box<MetadataLog>)> {
        if applied_log.metadata().version() == 0 {
            let cluster_id = cluster_id.into();
            let kind = ChangeKind::ClusterNamed { cluster_id };
            let change = Change { version: 1, kind };
            if let Err(error) = applied_log.append_committed(journal, &change) {
                return Err((error, Box::new(applied_log)));
            }
        }
        let (quorum, record) = Quorum::bootstrap(local_node, applied_log.metadata().version());
        let mut log = Self::new(local_node, quorum, applied_log, journal, seed);
        match log.stage(journal, &record) {
            Ok(_) => Ok(log),
            Err(error) => Err((error, Box::new(log.applied_log))),
        }
    }
}
