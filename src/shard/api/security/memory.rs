//! The limit that a node's memory sets on new users, ACLs and quotas. The node that receives a
//! request applies its own limit. Stored and replicated entries are never checked.

use crate::metadata::proposed_growth::FreeMemory;
use thalweg_access::memory::MemoryEstimate;
use thalweg_access::{AccessChange, AccessCommand, AccessState};
use thalweg_cluster::Refusal;

use crate::config::ShardConfig;
use crate::reservation::{Reservation, ReservedTotal};

/// A shard's accounting of that memory.
#[derive(Debug, Default)]
pub(super) struct AccessMemory {
    /// An upper bound of the stored entries' memory, so that they are counted only near the limit.
    stored_bytes_max: Option<u64>,
    /// The memory of the new entries in this shard's undecided proposals.
    proposed: ReservedTotal,
}

impl AccessMemory {
    /// Accounts for a change of the metadata. `None` stands for a snapshot.
    pub(super) fn on_changed(&mut self, change: Option<&AccessChange>, config: &ShardConfig) {
        let estimate = MemoryEstimate::for_shards(config.shards.len());
        let both = self.stored_bytes_max.zip(change);
        self.stored_bytes_max = both.map(|(bytes, change)| bytes + estimate.of_change(change));
    }

    /// Reserves memory for the new entries of `commands`, to be held until they are decided.
    pub(super) fn reserve(
        &mut self,
        commands: &[AccessCommand],
        state: &AccessState,
        config: &ShardConfig,
    ) -> Result<Reservation, Refusal> {
        let estimate = MemoryEstimate::for_shards(config.shards.len());
        let new = commands.iter().map(|it| estimate.of_new_entries(it, state));
        let needed: u64 = new.sum();
        let (limit, proposed) = (config.defaults.memory.access, self.proposed.bytes());
        let free_beside = |stored: u64| limit.0.saturating_sub(stored + proposed);
        if needed > self.stored_bytes_max.map_or(0, free_beside) {
            let stored = *self.stored_bytes_max.insert(estimate.of_state(state));
            let mut free = FreeMemory::new(limit, stored + proposed);
            if let Err(why) = free.take(needed, "users, ACLs and quotas", "delete some") {
                thalweg_base::warn!("a new user, ACL or quota is refused: {why}");
                return Err(Refusal::NotPossible { why: why.into() });
            }
        }
        Ok(self.proposed.reserve(needed as usize))
    }
}
