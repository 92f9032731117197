//! The replica sets that concern one shard. A large cluster has thousands of others, which a
//! metadata change should not have to visit.

use std::collections::BTreeSet;

use thalweg_cluster::{Metadata, NodeShard, SetId};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct SetIndex {
    /// The sets with a replica on this shard.
    pub local: BTreeSet<SetId>,
    /// The sets of all nodes that have a replica outside the ISR. They share the throttle's rates.
    pub under_replicated: BTreeSet<SetId>,
    /// The relaxed sets of all nodes.
    pub relaxed: BTreeSet<SetId>,
}

impl SetIndex {
    pub fn of(metadata: &Metadata, shard: NodeShard) -> Self {
        let mut index = Self::default();
        for set in metadata.sets() {
            index.update(set.id, metadata, shard);
        }
        index
    }

    /// Follows the creation, change or deletion of a set.
    pub fn update(&mut self, id: SetId, metadata: &Metadata, shard: NodeShard) {
        let set = metadata.set(id);
        let is_local = set.is_some_and(|it| it.is_on(shard.node, shard.shard));
        let is_under_replicated = set.is_some_and(|it| !it.has_full_isr());
        for (ids, is_listed) in [
            (&mut self.local, is_local),
            (&mut self.under_replicated, is_under_replicated),
            (&mut self.relaxed, set.is_some_and(|it| it.is_relaxed)),
        ] {
            if is_listed {
                ids.insert(id);
            } else {
                ids.remove(&id);
            }
        }
    }
}
