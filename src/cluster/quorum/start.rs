//! The ways in which a node's Raft state begins: in a new quorum, empty, or from its records.

use super::storage::RaftStorage;
use super::{CommittedEntry, Quorum, Voters, to_committed};
use thalweg_base::{NodeId, is_planted};

/// The limit of the terms that a voter skips after its start. A recovered cluster's id has 30
/// bits for the term, which then suffice for 300,000 starts.
const SKIPPED_TERMS_MAX: u64 = 4_096;

impl Quorum {
    /// Bootstraps a quorum with `local_node` as the only voter and `version` as the commit index.
    /// `version` must be positive, so that other nodes start from a snapshot, which lists the
    /// voters. The caller must persist the returned record first.
    pub fn bootstrap(local_node: NodeId, version: u64) -> (Self, Vec<u8>) {
        Self::bootstrap_with_seed(local_node, version, 0)
    }

    /// As `bootstrap`, with a first term that depends on the random `seed`. A backup from before
    /// the bootstrap would otherwise repeat the term: see `restored_with_seed`.
    pub fn bootstrap_with_seed(local_node: NodeId, version: u64, seed: u64) -> (Self, Vec<u8>) {
        assert!(
            version > 0,
            "the cluster id must be set before the bootstrap"
        );
        let mut storage = RaftStorage::default();
        let voters = Voters {
            voters: vec![local_node],
            ..Voters::default()
        };
        storage.hard.term = 1 + seed % SKIPPED_TERMS_MAX;
        storage.hard.commit = version;
        storage.reset(version, 1, voters.clone());
        let record = storage.checkpoint_record(version, &voters);
        (Self::with(local_node, storage, version), record)
    }

    /// Creates an empty node, which waits for a leader to add it.
    pub fn joining(local_node: NodeId) -> Self {
        Self::with(local_node, RaftStorage::default(), 0)
    }

    /// Restores the state from persisted records. `applied` is the index up to which the metadata
    /// log is applied. Returns `None` if the records are inconsistent or incomplete.
    pub fn restored(local_node: NodeId, records: &[&[u8]], applied: u64) -> Option<Self> {
        Self::restored_with_seed(local_node, records, applied, 0)
    }

    /// As `restored`, but the first election skips a number of terms that depends on the random
    /// `seed`. Voters on rolled-back disks would otherwise write other entries with the same term
    /// and index, and the other nodes could not detect that their logs have diverged.
    pub fn restored_with_seed(
        local_node: NodeId,
        records: &[&[u8]],
        applied: u64,
        seed: u64,
    ) -> Option<Self> {
        let mut storage = RaftStorage::default();
        for record in records {
            storage.replay(record)?;
        }
        if !(storage.before.0..=storage.last()).contains(&applied) {
            return None;
        }
        storage.replay_voters(applied);
        storage.hard.commit = storage.hard.commit.clamp(applied, storage.last());
        let is_random = !is_planted("the only voter repeats its term");
        let skipped = seed % SKIPPED_TERMS_MAX * u64::from(is_random);
        if skipped > 0 && storage.voters.voters == [local_node] {
            storage.hard.term += skipped;
            storage.hard.vote = raft::INVALID_ID;
        }
        let mut quorum = Self::with(local_node, storage, applied);
        quorum.vote_guard.skipped = skipped;
        Some(quorum)
    }

    /// Returns the stored entries after the applied index, which may be uncommitted. A single voter
    /// has one more entry right after its start, which is not stored yet.
    pub fn rest(&self) -> Vec<CommittedEntry> {
        let store = self.node.store();
        let entries = store.between(self.applied, store.last());
        entries.iter().map(to_committed).collect()
    }

    /// Returns the term and the index of the last stored entry.
    pub fn stored_end(&self) -> (u64, u64) {
        let last = self.node.store().last();
        (self.node.raft.raft_log.term(last).unwrap_or(0), last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_bootstraps_from_the_same_metadata_have_different_terms() {
        let term = |seed| Quorum::bootstrap_with_seed(NodeId(1), 5, seed).0.term();
        assert_ne!(term(1), term(2));
    }
}
