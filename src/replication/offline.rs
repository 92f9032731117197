//! Replicas whose storage is offline according to the metadata. They are sent no records.
//!
//! Their logs are still reconciled periodically. That advances their log start offsets, which frees
//! space on a full disk.

use std::collections::BTreeSet;

use super::health::Lag;
use super::replicator::{Replicator, Role};
use thalweg_base::{Span, Ticks};
use thalweg_cluster::{Metadata, NodeShard};
use thalweg_journal::Sequence;

/// The interval between log reconciliations with a replica whose storage is offline.
const RECONCILE_INTERVAL: Span = Span::seconds(1);

/// The shards with offline storage, among this one and those that it has links to.
#[derive(Debug, Default)]
pub struct OfflineReplicas {
    shards: BTreeSet<NodeShard>,
    reconciled_at: Ticks,
}

impl OfflineReplicas {
    pub fn contains(&self, peer: NodeShard) -> bool {
        self.shards.contains(&peer)
    }

    /// Returns true, once per interval, if the offline replicas are due for log reconciliation.
    pub fn is_due(&mut self, now: Ticks) -> bool {
        let is_due = !self.shards.is_empty() && now.since(self.reconciled_at) >= RECONCILE_INTERVAL;
        if is_due {
            self.reconciled_at = now;
        }
        is_due
    }
}

impl Replicator {
    /// Updates from the metadata which nodes have offline storage or are shutting down.
    pub(super) fn update_offline_replicas(&mut self, metadata: &Metadata) {
        let nodes = || metadata.nodes().map(|(node, _)| node);
        self.leaving = nodes().filter(|node| metadata.is_leaving(*node)).collect();
        let peers = nodes()
            .map(|node| self.direct(node))
            .chain(self.relayed_peers());
        let offline = peers.filter(|it| metadata.is_storage_offline(it.node, it.shard));
        let shards: BTreeSet<NodeShard> = offline.collect();
        for peer in shards.difference(&self.offline.shards) {
            if let Some(link) = self.links.get_mut(peer) {
                link.sending.sets.clear();
            }
        }
        self.offline.shards = shards;
    }

    /// Returns in which of its roles this shard is behind, if its journal has `written` so far.
    pub fn journal_lag(&self, written: Sequence) -> Lag {
        let mut lag = Lag::default();
        for role in self.roles.values() {
            match role {
                Role::Leads(state) => {
                    lag.as_leader |= state.reached.values().max() > Some(&written)
                }
                Role::Follows {
                    leader, has_all, ..
                } => lag.as_follower |= leader.is_some() && !has_all,
            }
        }
        lag
    }
}
