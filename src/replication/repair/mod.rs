//! Repair: a replica fetches the records that its disk has lost from the other replicas, and
//! replaces only those. It stays in the ISR, and the leader stays the leader.
//!
//! Knows: the shard's damaged ranges, the replicas of each partition, which of them can be reached.
//! Must not know: sockets, clients, how the journal stores a copy.
//! May use: `base`, `runtime` (data types), `journal`, `log`, `cluster`.
//!
//! A shard works on one range at a time. It reads the range from its own device once more, then
//! asks all other replicas for it. They answer with what they have and with their leader epochs,
//! from which the requester decides whether those are the same records. A range is a gap only when
//! every replica has answered without a copy.
//!
//! Begin at `repairer`, then `range` and `choice`; `tail` is a rarer case.
//! `source` answers requests; `message` is what travels.

mod choice;
mod message;
mod range;
mod repairer;
mod report;
mod source;
mod tail;

pub use repairer::{Context, Repairer};
pub use report::RepairEvent;

use super::replicator::{IsrChange, Replicator, Role, ShardStorage};
use crate::base::NodeId;
use crate::cluster::{ReplicaSet, SetId};
use crate::log::{LeaderEpoch, SetNumber};

impl Replicator {
    /// Tells the log when this replica has caught up with a set and may lead it again.
    pub(super) fn note_filled(&self, set: &ReplicaSet, seat: &mut ShardStorage<'_>) {
        let before = self.roles.get(&set.id);
        if matches!(before, Some(Role::Follows { has_all: false, .. })) && set.may_lead(self.own) {
            seat.partitions.filled(SetNumber(set.id.0));
        }
    }

    /// Returns the set's leader epoch if this replica's log is known to be the leader's log or a
    /// prefix of it. Before that, a damaged range may belong to a tail that is to be truncated.
    fn settled_epoch(&self, set: SetId) -> Option<LeaderEpoch> {
        match self.roles.get(&set)? {
            Role::Leads(led) => Some(led.set.epoch),
            Role::Follows {
                epoch, is_aligned, ..
            } => is_aligned.then_some(*epoch),
        }
    }

    fn is_linked(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|link| link.is_up)
    }

    /// Asks the controller to elect another replica of a set that is led here. Returns false if
    /// none can be reached that may lead.
    fn resign(&mut self, set: SetId) -> bool {
        let Some(Role::Leads(led)) = self.roles.get(&set) else {
            return false;
        };
        let mut nodes = led.set.nodes.iter().copied();
        let next = nodes.find(|node| self.is_linked(*node) && led.set.may_lead(*node));
        let epoch = led.set.epoch;
        self.proposals
            .extend(next.map(|to| IsrChange::Resign { set, epoch, to }));
        next.is_some()
    }
}
