//! Applies changes of single replica sets, and tracks the sets that need work in each turn.
//!
//! Most metadata changes concern one ISR or one move. A node that returns or joins causes many, and
//! every shard of the cluster applies them all. So they must not cost a visit of every set.

use std::collections::BTreeSet;

use super::replicator::{Replicator, Role, ShardStorage};
use super::set_index::SetIndex;
use thalweg_cluster::{Change, ChangeKind, Metadata, SetId, TopicChange};
use thalweg_log::AckToken;

/// Builds with assertions verify the index, but visit only about this many sets for each change. An
/// error stays until its set changes again, so a large cluster need not be checked every time.
const VERIFIED_SETS_PER_CHANGE: u64 = 32;

/// The replica sets that differ between two versions of the metadata.
#[derive(Debug)]
pub struct ChangedSets {
    /// The earlier version, or `None` if any set may differ.
    since: Option<u64>,
    sets: BTreeSet<SetId>,
    /// Whether nodes, topics or configs may differ too.
    has_other_changes: bool,
}

impl ChangedSets {
    /// Stands for any difference, such as that of a snapshot.
    pub const ALL: Self = Self {
        since: None,
        sets: BTreeSet::new(),
        has_other_changes: true,
    };

    /// Starts without a difference, at this version.
    pub fn since(version: u64) -> Self {
        Self {
            since: Some(version),
            sets: BTreeSet::new(),
            has_other_changes: false,
        }
    }

    /// Adds the effect of the next change.
    pub fn add(&mut self, change: &Change) {
        let (sets, has_other_changes) = match &change.kind {
            ChangeKind::Membership(change) => {
                let has_node = change.node.is_some() || change.condition.is_some();
                (&change.sets[..], has_node)
            }
            ChangeKind::Roster(change) => (&change.sets[..], true),
            ChangeKind::Moved { sets, .. } => (&sets[..], true),
            // This shrinks the ISRs of sets that the change does not list.
            ChangeKind::Topic {
                what: TopicChange::Replicated,
                ..
            } => return *self = Self::ALL,
            ChangeKind::ControllerEpoch { .. }
            | ChangeKind::QuorumMoved
            | ChangeKind::Tier(_)
            | ChangeKind::DiskCutoff { .. }
            | ChangeKind::ProducerIds { .. }
            | ChangeKind::RetentionClock { .. } => return,
            ChangeKind::ClusterNamed { .. }
            | ChangeKind::NodeRegistered { .. }
            | ChangeKind::LeadersElected { .. }
            | ChangeKind::Topic { .. }
            | ChangeKind::BrokerConfig { .. }
            | ChangeKind::GroupConfig { .. }
            | ChangeKind::Access(_) => (&[][..], true),
        };
        self.sets.extend(sets.iter().map(|set| set.id));
        self.has_other_changes |= has_other_changes;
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
        if changed.since != Some(self.version) {
            return self.metadata_changed(metadata, storage);
        }
        let shard = self.direct(self.local_node);
        for id in &changed.sets {
            self.index.update(*id, metadata, shard);
        }
        let period = 1 + u64::from(self.next_set.0) / VERIFIED_SETS_PER_CHANGE;
        if cfg!(debug_assertions) && self.version / period != metadata.version() / period {
            assert_eq!(self.index, SetIndex::of(metadata, shard));
        }
        let is_known = |id: &SetId| {
            let is_relaxed = storage.partitions.is_relaxed(*id);
            *id < self.next_set && (metadata.set(*id)).is_some_and(|it| it.is_relaxed == is_relaxed)
        };
        if changed.has_other_changes || !changed.sets.iter().all(is_known) {
            return self.update_local_sets(metadata, storage);
        }
        self.inputs += 1;
        self.version = metadata.version();
        if self.throttle.has_rates() {
            (self.throttle).on_sets_changed(metadata, &self.index, self.local_node);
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
