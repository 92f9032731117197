//! Creates a quorum from the metadata of one node, which is its only voter.

use super::{Change, ChangeKind, MetadataLog, Quorum, QuorumLog};
use crate::lineage::cluster_id_in;
use thalweg_base::NodeId;
use thalweg_journal::{Journal, JournalError};

impl QuorumLog {
    /// Bootstraps a cluster from the local metadata, with this node as the only voter. Metadata of
    /// a single node takes the name `cluster_id` only if that adds an incarnation id to its own id.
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
        let (metadata, id) = (applied_log.metadata(), cluster_id_in(cluster_id));
        if metadata.version() == 0 || metadata.cluster_name() == id && id != cluster_id {
            let (cluster_id, version) = (cluster_id.into(), metadata.version() + 1);
            let kind = ChangeKind::ClusterNamed { cluster_id };
            let change = Change { version, kind };
            if let Err(error) = applied_log.append_committed(journal, &change) {
                return Err((error, Box::new(applied_log)));
            }
        }
        let version = applied_log.metadata().version();
        let (quorum, record) = Quorum::bootstrap_with_seed(local_node, version, seed);
        let mut log = Self::new(local_node, quorum, applied_log, journal, seed);
        match log.stage(journal, &record) {
            Ok(_) => Ok(log),
            Err(error) => Err((error, Box::new(log.applied_log))),
        }
    }
}
