//! Repair: a replica fetches the records that its disk has lost from the other replicas, and
//! replaces only those. It stays in the ISR, and the leader stays the leader.
//!
//! Knows: the shard's damaged ranges, the replicas of each partition, which of them can be reached.
//! Must not know: sockets, clients, how the journal stores a copy.
//! May use: `base`, `runtime` (data types), `journal`, `log`, `cluster`.
//!
//! A shard repairs one range at a time. It rereads the range from the local disk, then requests it
//! from all other replicas. They respond with their batches and leader epochs, from which the
//! requester decides whether those are the same records. A range is a gap only when every replica
//! has responded without a copy. The damaged batches that follow a range are repaired with it.
//!
//! Start reading at `repairer`, then `range` and `choice`; `tail` is a rarer case. `source` serves
//! requests, and `message` has the wire format.
//!
//! A record that only the leader has flushed can be damaged before any follower has it. If an
//! in-sync or eligible replica lacks it, it was never committed, so the leader hands the set to
//! that replica and truncates the record. A replica that has restarted may have been rolled back,
//! so in that case the catch-up waits until all eligible replicas have answered. If only other
//! replicas answer, the range becomes a reported gap, and its producer may be told that a resent
//! batch is stored.

mod choice;
mod message;
mod range;
mod repairer;
mod report;
mod source;
mod tail;

pub use repairer::{Context, Repairer};
pub use report::RepairEvent;

use super::replicator::{Replicator, Role, ShardStorage};
use thalweg_cluster::{ReplicaSet, SetId};
use thalweg_log::LeaderEpoch;

impl Replicator {
    /// Notifies the log when this replica has caught up with a set and rejoined its ISR.
    pub(super) fn note_caught_up(&self, set: &ReplicaSet, storage: &mut ShardStorage<'_>) {
        if !set.may_lead(self.local_node) {
            return;
        }
        let before = self.roles.get(&set.id);
        let has_joined = matches!(before, Some(Role::Follows { has_all: false, .. }));
        // A partition may have caught up in another set. Its arrival starts a new epoch.
        if has_joined || self.epoch_of(set.id) != Some(set.epoch) {
            storage.partitions.finish_copies(storage.journal, set.id);
        }
    }

    /// Returns the set's leader epoch if this replica's log is known to be the leader's log or a
    /// prefix of it. Before that, a damaged range may belong to a tail that is to be truncated.
    fn reconciled_epoch(&self, set: SetId) -> Option<LeaderEpoch> {
        match self.roles.get(&set)? {
            Role::Leads(state) => Some(state.set.epoch),
            Role::Follows {
                epoch, is_aligned, ..
            } => is_aligned.then_some(*epoch),
        }
    }
}
