//! Records what keeps single partitions from being compacted, for the cluster's status.

use std::collections::BTreeSet;

use super::partitions::Partitions;
use thalweg_journal::{Journal, StreamId};

/// A reason why a partition is not compacted as its config says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompactionHold {
    /// A transaction has been open for longer than the default `transaction.max.timeout.ms`.
    OpenTransaction,
    /// Damaged records wait for their repair.
    Damage,
    /// The last round could not decompress a batch.
    LargeBatch,
    /// The journal has no space for rewritten batches.
    FullDisk,
}

pub(super) type CompactionHolds = BTreeSet<(StreamId, CompactionHold)>;

/// The age from which a transaction is a `CompactionHold`.
pub(super) const OPEN_TRANSACTION_MS_MAX: i64 = 900_000;

pub(super) fn note(holds: &mut CompactionHolds, hold: (StreamId, CompactionHold), applies: bool) {
    if applies {
        holds.insert(hold);
    } else {
        holds.remove(&hold);
    }
}

impl Partitions {
    /// Returns the holds that the last scan or round of any partition has found, damage, and a full
    /// disk. Damage cannot wait for a scan, because a round that has met it delays the next one.
    pub fn compaction_holds(&mut self, journal: &Journal) -> BTreeSet<CompactionHold> {
        let mut damaged = self.damaged_streams().into_iter();
        let mut noted = std::mem::take(&mut self.compaction_holds);
        let is_compacted = |it| self.has_compaction(it) && self.find_to_compact(it).is_some();
        noted.retain(|(stream, _)| is_compacted(*stream));
        let mut holds = BTreeSet::from_iter(noted.iter().map(|(_, hold)| *hold));
        if damaged.any(|it| is_compacted(it) && self.has_repairable_damage(it)) {
            holds.insert(CompactionHold::Damage);
        }
        if journal.lacks_space_for_rewrites() && !self.compacted.is_empty() {
            holds.insert(CompactionHold::FullDisk);
        }
        self.compaction_holds = noted;
        holds
    }
}
