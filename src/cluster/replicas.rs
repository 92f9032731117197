//! Replica sets: groups of nodes that host the same partitions, with one leader, ISR and ELR.
//!
//! The leader, its epoch and the ISR belong to a set and not to a partition. A node failure thus
//! changes tens of sets rather than 140,000 partitions. The rules are Kafka's (KIP-966): a replica
//! whose removal leaves the ISR below min ISR joins the eligible leader replicas (ELR), since
//! nothing is committed without it.

use serde::{Deserialize, Serialize};

use super::election::Candidates;
use super::election_by_partition::Comparison;
use super::mixed_shards::NodeShard;
use super::moves::Move;
use thalweg_base::{NodeId, ShardId};
use thalweg_log::LeaderEpoch;
pub use thalweg_log::SetId;

/// The config key that determines `SetKind::min_in_sync`.
pub const MIN_ISR_KEY: &str = "min.insync.replicas";

/// The shard of a tombstone. No node has it.
const NO_SHARD: ShardId = ShardId(u16::MAX);

/// The properties that topics must have in common to share a replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SetKind {
    /// `min.insync.replicas`, at most the number of replicas.
    pub min_in_sync: u16,
    /// Whether the set is for internal topics, on which a returning node catches up first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
}

/// The replicas that a reassignment is adding (Kafka's adding replicas).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    pub nodes: Vec<NodeId>,
    /// The min ISR during the reassignment, so that producers are not affected.
    pub min_in_sync: u16,
}

/// A group of nodes that replicate the same partitions, each node on one of its shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    pub id: SetId,
    /// The shard of the preferred leader, and of all replicas that are not in `other_shards`.
    pub shard: ShardId,
    /// The replicas on shards with another number: see `mixed_shards`. The list never changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_shards: Vec<NodeShard>,
    /// The replicas, with the preferred leader first. The list never changes.
    pub nodes: Vec<NodeId>,
    pub kind: SetKind,
    /// Records may be committed before they are flushed: see `durability`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_relaxed: bool,
    /// The leader, which is in the ISR, or `None` while no electable replica is live.
    pub leader: Option<NodeId>,
    /// The leader epoch, which increases with each election.
    pub epoch: LeaderEpoch,
    /// The last epoch whose leader may have lacked committed records of one of the partitions.
    /// Replicas set older records aside before they remove them. Older releases ignore this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_epoch: Option<LeaderEpoch>,
    /// Whether a leader has ever come from outside the ISR and ELR, or from a recovery. A gap or
    /// a lost page cache does not count, unlike for `unclean_epoch`. Older releases ignore it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_unclean_election: bool,
    /// The ISR: replicas that have all committed records, and that the high watermark waits for.
    pub in_sync: Vec<NodeId>,
    /// The ELR (KIP-966): replicas whose removal left the ISR below min ISR, and that therefore
    /// have all committed records. Empty while the ISR reaches min ISR.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub eligible: Vec<NodeId>,
    /// The state for a leader election with an empty ISR.
    #[serde(default, skip_serializing_if = "Candidates::is_empty")]
    pub candidates: Candidates,
    /// The rest of that state. Older releases ignore this field.
    #[serde(default, skip_serializing_if = "Comparison::is_empty")]
    pub comparison: Comparison,
    /// The replicas that a reassignment adds, or `None` once all replicas are in the ISR.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joining: Option<Joining>,
    /// The reassignment in progress, if it ends in another set: see `moves`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
    /// A counter of changes, like Kafka's partition epoch. It fences stale ISR change proposals.
    pub version: u32,
}

impl ReplicaSet {
    /// Creates an empty set, with the first node as leader and all nodes in the ISR.
    pub fn new(
        id: SetId,
        shard: ShardId,
        nodes: Vec<NodeId>,
        kind: SetKind,
        epoch: LeaderEpoch,
    ) -> Self {
        Self {
            id,
            shard,
            other_shards: Vec::new(),
            leader: nodes.first().copied(),
            unclean_epoch: None,
            had_unclean_election: false,
            in_sync: nodes.clone(),
            eligible: Vec::new(),
            candidates: Candidates::default(),
            comparison: Comparison::default(),
            joining: None,
            moving: None,
            is_relaxed: false,
            nodes,
            kind,
            epoch,
            version: 0,
        }
    }

    /// Returns the effective `min.insync.replicas`.
    #[inline]
    pub fn min_isr(&self) -> u16 {
        let joining = self.joining.as_ref();
        joining.map_or(self.kind.min_in_sync, |joining| joining.min_in_sync)
    }

    /// Returns true if the ISR reaches min ISR, so that the high watermark can advance.
    #[inline]
    pub fn has_min_isr(&self) -> bool {
        self.in_sync.len() >= usize::from(self.min_isr())
    }

    /// Returns true if all replicas are in the ISR.
    #[inline]
    pub fn has_full_isr(&self) -> bool {
        self.in_sync.len() == self.nodes.len()
    }

    #[inline]
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node)
    }

    /// Returns true if the node is in the ISR or the ELR.
    #[inline]
    pub fn may_lead(&self, node: NodeId) -> bool {
        self.is_in_sync(node) || self.eligible.contains(&node)
    }

    /// Returns true if no replica is known to have had all committed records.
    pub fn is_lost(&self) -> bool {
        self.in_sync.is_empty() && self.eligible.is_empty() && self.candidates.suspect.is_empty()
    }

    /// Clamps a min ISR to between one and the replication factor, as Kafka does. During a move
    /// that is the higher of the former and the target factor.
    pub(super) fn clamped(&self, minimum: u16) -> u16 {
        let moving = self.moving.as_ref();
        let factor = moving.map_or(self.nodes.len(), |it| it.former.len().max(it.target.len()));
        minimum.clamp(1, factor.max(1) as u16)
    }

    /// Returns the state that deletes this set. Older releases read it as a set on a nonexistent
    /// shard and node, and never use it, so a downgrade stays possible.
    pub(super) fn tombstone(&self) -> Self {
        let nowhere = vec![NodeId(u16::MAX)];
        Self {
            leader: None,
            in_sync: Vec::new(),
            version: self.version + 1,
            ..Self::new(self.id, NO_SHARD, nowhere, self.kind.clone(), self.epoch)
        }
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.shard == NO_SHARD
    }

    /// Removes a replica from the ISR. If it was the leader, `elect` must follow.
    pub(super) fn remove_from_isr(&mut self, node: NodeId) {
        self.remove_all_from_isr(&[node]);
    }

    /// Removes several replicas from the ISR. If it falls below min ISR, they join the ELR
    /// (KIP-966).
    pub(super) fn remove_all_from_isr(&mut self, nodes: &[NodeId]) {
        let is_gone = |node: &mut NodeId| nodes.contains(node);
        let gone: Vec<NodeId> = self.in_sync.extract_if(.., is_gone).collect();
        if !self.has_min_isr() {
            self.eligible.extend(gone);
        }
        if self.leader.is_some_and(|leader| nodes.contains(&leader)) {
            self.leader = None;
        }
    }

    /// Removes a replica with an empty disk from the ISR and from all candidates.
    pub(super) fn remove_from_isr_and_elr(&mut self, node: NodeId) {
        self.remove_from_isr(node);
        self.drop_candidate(node);
    }

    /// Removes a replica that may lack committed records from the ISR and the ELR. It remains a
    /// candidate of last resort until the ISR reaches min ISR.
    pub(super) fn mark_suspect(&mut self, node: NodeId) {
        if self.may_lead(node) {
            self.remove_from_isr_and_elr(node);
            if !self.has_min_isr() {
                self.candidates.suspect.push(node);
            }
        }
    }

    fn drop_candidate(&mut self, node: NodeId) {
        self.eligible.retain(|other| *other != node);
        self.candidates.restarted.retain(|other| *other != node);
        self.candidates.suspect.retain(|other| *other != node);
        self.comparison.without_crash.remove(&node);
    }

    /// Resets a set without partitions: whatever its replicas have lost, it can take new ones.
    pub(super) fn reset_unused(&mut self, is_live: impl Fn(NodeId) -> bool) {
        self.clear_candidates();
        if self.is_lost() {
            let nodes = self.nodes.iter().copied();
            self.in_sync = nodes.filter(|node| is_live(*node)).collect();
            self.joining = None;
        }
    }

    /// Adds a replica that has all committed records to the ISR.
    pub(super) fn add_to_isr(&mut self, node: NodeId) {
        self.drop_candidate(node);
        if !self.is_in_sync(node) {
            self.in_sync.push(node);
        }
        if self.has_full_isr() {
            self.joining = None;
        }
        self.maybe_clear_elr();
    }

    /// Clears the ELR once the ISR reaches min ISR, because records are then committed without it.
    pub(super) fn maybe_clear_elr(&mut self) {
        if self.has_min_isr() {
            self.eligible.clear();
            self.clear_candidates();
        }
    }

    /// Elects the first live ISR member, or else the first live ELR member that has not restarted.
    /// Other candidates must compare their logs first (`election`). Returns false if the set stays
    /// leaderless.
    pub(super) fn elect(&mut self, epoch: LeaderEpoch, is_live: impl Fn(NodeId) -> bool) -> bool {
        let first = |is_fit: &dyn Fn(&NodeId) -> bool| {
            let mut nodes = self.nodes.iter().copied();
            nodes.find(|node| is_fit(node) && is_live(*node))
        };
        let restarted = &self.candidates.restarted;
        let leader = first(&|node| self.in_sync.contains(node))
            .or_else(|| first(&|node| self.eligible.contains(node) && !restarted.contains(node)))
            .or_else(|| self.compared_leader(&is_live));
        match leader {
            Some(leader) => self.install_leader(leader, epoch),
            None => self.leader = None,
        }
        leader.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::random::Random;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn set(min_in_sync: u16) -> ReplicaSet {
        let kind = SetKind {
            min_in_sync,
            is_internal: false,
        };
        let nodes = vec![A, B, C];
        ReplicaSet::new(SetId(0), ShardId(0), nodes, kind, LeaderEpoch(1))
    }

    #[test]
    fn the_first_isr_member_is_elected_after_the_leader_leaves() {
        let mut set = set(2);

        set.remove_from_isr(A);
        assert!(set.elect(LeaderEpoch(2), |node| node != A));

        assert_eq!((set.leader, set.epoch), (Some(B), LeaderEpoch(2)));
        assert_eq!(
            (&set.in_sync[..], &set.eligible[..]),
            (&[B, C][..], &[][..])
        );
    }

    #[test]
    fn a_replica_removed_below_min_isr_stays_in_the_elr_until_min_isr_is_reached() {
        let mut set = set(2);

        set.remove_from_isr(A);
        set.remove_from_isr(B);
        assert_eq!((&set.in_sync[..], &set.eligible[..]), (&[C][..], &[B][..]));
        assert!(!set.may_lead(A), "others went on without it");

        set.remove_from_isr(C);
        assert!(set.elect(LeaderEpoch(2), |node| node == B));
        assert_eq!((&set.in_sync[..], &set.eligible[..]), (&[B][..], &[C][..]));

        set.add_to_isr(A);
        assert!(set.eligible.is_empty(), "C lacks what A and B commit now");
    }

    /// If they were removed one by one, the first would not join the ELR.
    #[test]
    fn replicas_that_fail_together_all_join_the_elr() {
        let mut set = set(2);

        set.remove_all_from_isr(&[A, B]);
        set.remove_from_isr(C);

        assert!([A, B, C].iter().all(|node| set.may_lead(*node)), "{set:?}");
    }

    #[test]
    fn a_replica_that_lost_its_data_never_leads_and_neither_does_one_that_lagged() {
        let mut set = set(1);

        set.remove_from_isr(A);
        set.remove_from_isr_and_elr(B);
        set.remove_from_isr(C);

        assert!(!set.elect(LeaderEpoch(2), |node| node != C));
        assert_eq!(set.leader, None);
        assert!(set.elect(LeaderEpoch(2), |_| true));
        assert_eq!(set.leader, Some(C));
    }

    /// The leader is always in the ISR, and the ISR and the ELR are disjoint.
    #[test]
    fn random_operations_preserve_the_invariants_of_a_set() {
        for seed in 0..200 {
            let mut random = Random::with_seed(seed);
            let mut set = set(1 + random.below(3) as u16);
            let mut live = vec![A, B, C];
            for epoch in 2..60 {
                let node = [A, B, C][random.below(3) as usize];
                match random.below(4) {
                    0 => {
                        live.retain(|other| *other != node);
                        set.remove_from_isr(node);
                    }
                    1 => {
                        live.retain(|other| *other != node);
                        set.remove_from_isr_and_elr(node);
                    }
                    2 if set.leader.is_some() && live.contains(&node) => set.add_to_isr(node),
                    _ if !live.contains(&node) => live.push(node),
                    _ => {}
                }
                if set.leader.is_none() {
                    set.elect(LeaderEpoch(epoch), |node| live.contains(&node));
                }

                let leader = set.leader;
                assert!(
                    leader.is_none_or(|node| set.is_in_sync(node)),
                    "{seed}: {set:?}"
                );
                assert!(
                    leader.is_none_or(|node| live.contains(&node)),
                    "{seed}: {set:?}"
                );
                let both = set.eligible.iter().any(|node| set.is_in_sync(*node));
                assert!(!both, "{seed}: {set:?}");
                assert!(
                    !set.has_min_isr() || set.eligible.is_empty(),
                    "{seed}: {set:?}"
                );
            }
        }
    }
}
