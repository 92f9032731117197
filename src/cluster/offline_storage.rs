//! Moves leadership away from shards that report a full, failed or hung disk.
//!
//! Such a node is still live, but its partitions would stall although other replicas are complete.
//! So the shard leaves the ISR until it reports a recovery. If the storage of all replicas is
//! offline nothing changes, since another leader would be no better.
//!
//! Disks with the same data fill up at the same time. So the replica with the most free space is
//! elected, which avoids a second failover.

use std::sync::Arc;

use super::change::ChangeKind;
use super::members::{Membership, NodeState, Registration};
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use thalweg_base::{NodeId, ShardId};
use thalweg_log::LeaderEpoch;

impl Registration {
    /// Returns true if any shard of the node has reported that it cannot write.
    pub fn has_offline_storage(&self) -> bool {
        !self.troubled.is_empty()
    }
}

impl Metadata {
    /// Returns true if this shard of the node has reported that it cannot write.
    pub fn is_storage_offline(&self, node: NodeId, shard: ShardId) -> bool {
        let member = self.member(node);
        member.is_some_and(|member| member.troubled.contains(&shard))
    }

    /// Extends a membership change with the ISR shrinks and elections that offline storage
    /// requires.
    pub(super) fn with_storage_failover(&self, kind: ChangeKind) -> ChangeKind {
        let ChangeKind::Membership(change) = &kind else {
            return kind;
        };
        let facts = |node: NodeId| match &change.node {
            Some((changed, facts)) if *changed == node => Some(facts),
            _ => self.member(node).map(Arc::as_ref),
        };
        if !self
            .nodes
            .keys()
            .any(|it| facts(*it).is_some_and(Registration::has_offline_storage))
        {
            return kind;
        }
        let state = |node: NodeId, shard: ShardId| match facts(node) {
            Some(facts) if facts.troubled.contains(&shard) => ReplicaState::StorageOffline,
            Some(facts) if facts.state == NodeState::Live => {
                ReplicaState::Online(facts.room.unwrap_or(u8::MAX))
            }
            _ => ReplicaState::Absent,
        };
        let epoch = self.next_epoch();
        let mut change = Membership::clone(change);
        for set in &mut change.sets {
            let before = set.clone();
            fail_over(set, epoch, |node| state(node, before.shard_on(node)));
        }
        for before in self.sets() {
            if change.sets.iter().any(|set| set.id == before.id) {
                continue;
            }
            let mut set = ReplicaSet::clone(before);
            if fail_over(&mut set, epoch, |node| state(node, before.shard_on(node))) {
                set.version += 1;
                change.sets.push(set);
            }
        }
        ChangeKind::Membership(Arc::new(change))
    }
}

/// The state of a node's shard, as input to leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplicaState {
    /// The shard can write. The value is its free disk space, as in `Registration::room`.
    Online(u8),
    StorageOffline,
    /// The node is fenced or in controlled shutdown.
    Absent,
}

/// Removes replicas with offline storage from the ISR, if a healthy member remains, and elects a
/// leader if needed. Returns true if the set has changed.
fn fail_over(
    set: &mut ReplicaSet,
    epoch: LeaderEpoch,
    state: impl Fn(NodeId) -> ReplicaState,
) -> bool {
    let free_space = |node: NodeId| match state(node) {
        ReplicaState::Online(free_space) => Some(free_space),
        ReplicaState::StorageOffline | ReplicaState::Absent => None,
    };
    let in_sync = set.in_sync.iter().copied();
    let offline = in_sync.filter(|node| state(*node) == ReplicaState::StorageOffline);
    let offline: Vec<NodeId> = offline.collect();
    let max_free = set
        .in_sync
        .iter()
        .filter_map(|node| free_space(*node))
        .max();
    if offline.is_empty() || max_free.is_none() {
        return false;
    }
    offline
        .into_iter()
        .for_each(|node| set.remove_from_isr(node));
    set.leader.is_some() || set.elect(epoch, |node| free_space(node) == max_free)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SetId, SetKind};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn set() -> ReplicaSet {
        let kind = SetKind {
            min_in_sync: 2,
            is_internal: false,
        };
        let nodes = vec![A, B, C];
        ReplicaSet::new(SetId(0), ShardId(0), nodes, kind, LeaderEpoch(1))
    }

    /// Takes the storage of these nodes offline one by one, and checks the leader, ISR and ELR.
    fn check(offline: &[NodeId], leader: NodeId, in_sync: &[NodeId], eligible: &[NodeId]) {
        let mut set = set();
        for count in 1..=offline.len() {
            let state = |node: NodeId| {
                if offline[..count].contains(&node) {
                    ReplicaState::StorageOffline
                } else {
                    ReplicaState::Online(1)
                }
            };
            fail_over(&mut set, LeaderEpoch(1 + count as i32), state);
        }

        assert_eq!(set.leader, Some(leader), "{offline:?}");
        assert_eq!(set.in_sync, in_sync, "{offline:?}");
        assert_eq!(set.eligible, eligible, "{offline:?}");
    }

    #[test]
    fn replicas_with_offline_storage_leave_the_isr_except_for_the_last() {
        check(&[A], B, &[B, C], &[]);
        check(&[B], A, &[A, C], &[]);
        check(&[A, B], C, &[C], &[B]);
        check(&[A, B, C], C, &[C], &[B]);
    }

    #[test]
    fn a_set_is_unchanged_if_all_storage_goes_offline_at_once() {
        let mut set = set();

        assert!(!fail_over(&mut set, LeaderEpoch(2), |_| {
            ReplicaState::StorageOffline
        }));

        assert_eq!(set, self::set());
    }

    #[test]
    fn the_replica_with_the_most_free_space_is_elected() {
        let mut set = set();
        let state = |node: NodeId| match node {
            A => ReplicaState::StorageOffline,
            B => ReplicaState::Online(3),
            _ => ReplicaState::Online(4),
        };

        assert!(fail_over(&mut set, LeaderEpoch(2), state));

        assert_eq!((set.leader, &set.in_sync[..]), (Some(C), &[B, C][..]));
    }

    #[test]
    fn a_draining_node_is_not_elected_and_stays_in_the_isr() {
        let mut set = set();
        let state = |node: NodeId| match node {
            A => ReplicaState::StorageOffline,
            B => ReplicaState::Absent,
            _ => ReplicaState::Online(0),
        };

        assert!(fail_over(&mut set, LeaderEpoch(2), state));

        assert_eq!((set.leader, &set.in_sync[..]), (Some(C), &[B, C][..]));
    }
}
