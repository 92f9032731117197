//! Applies changes of single replica sets, and tracks the sets that need work in each turn.
//!
//! Most metadata changes concern one ISR. A node that returns causes one for each of its sets, and
//! every shard of the cluster applies them all. So they must not cost a visit of every set.

use std::collections::BTreeSet;

use super::replicator::{Replicator, Role, ShardStorage};
use thalweg_cluster::{Change, ChangeKind, Metadata, SetId};
use thalweg_log::AckToken;

/// The replica sets that differ between two versions of the metadata.
#[derive(Debug)]
pub struct ChangedSets {
    /// The earlier version, or `None` if nodes, topics or configs may differ too.
    since: Option<u64>,
    sets: BTreeSet<SetId>,
}

impl ChangedSets {
    /// Stands for any difference, such as that of a snapshot.
    pub const ALL: Self = Self {
        since: None,
        sets: BTreeSet::new(),
    };

    /// Starts without a difference, at this version.
    pub fn since(version: u64) -> Self {
        Self {
            since: Some(version),
            sets: BTreeSet::new(),
        }
    }

    /// Adds the effect of the next change.
    pub fn add(&mut self, change: &Change) {
        match &change.kind {
            ChangeKind::Membership(change) if change.node.is_none() => {
                self.sets.extend(change.sets.iter().map(|set| set.id));
            }
            ChangeKind::QuorumMoved
            | ChangeKind::ProducerIds { .. }
            | ChangeKind::RetentionClock { .. } => {}
            _ => self.since = None,
        }
    }
}

impl Replicator {
    /// Has the effect of `metadata_changed`, but visits only the `changed` sets if it can.
    pub fn sets_changed(
        &mut self,
        metadata: &Metadata,
        changed: &ChangedSets,
        storage: &mut ShardStorage<'_>,
    ) -> Vec<AckToken> {
        let is_known = |id: &SetId| {
            let is_relaxed = storage.partitions.is_relaxed(*id);
            *id < self.next_set && (metadata.set(*id)).is_some_and(|it| it.is_relaxed == is_relaxed)
        };
        if changed.since != Some(self.version) || !changed.sets.iter().all(is_known) {
            return self.metadata_changed(metadata, storage);
        }
        self.inputs += 1;
        self.version = metadata.version();
        if self.throttle.has_rates() || metadata.roster().move_rate.is_some() {
            self.throttle.on_metadata(metadata, self.local_node);
        }
        let mut refused = Vec::new();
        for set in changed.sets.iter().filter_map(|id| metadata.set(*id)) {
            if self.roles.contains_key(&set.id) {
                self.update_set(set, metadata, storage, &mut refused);
            }
        }
        refused
    }

    /// Lists a set as active if this shard leads it, and it has partitions or lacks a replica.
    pub(super) fn update_active(&mut self, set: SetId) {
        let is_active = matches!(self.roles.get(&set), Some(Role::Leads(state))
            if state.has_partitions || !state.set.has_full_isr());
        match (self.active.binary_search(&set), is_active) {
            (Err(at), true) => self.active.insert(at, set),
            (Ok(at), false) => _ = self.active.remove(at),
            (Ok(_), true) | (Err(_), false) => {}
        }
    }
}
