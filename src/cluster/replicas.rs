//! Replica sets: which nodes hold the same partitions, which of them leads, and which are in sync.
//!
//! Leadership, epoch and the in-sync replicas belong to sets and not to partitions: a node that
//! dies costs one change for the tens of sets that it was in, not one for each of 140,000
//! partitions. The rules are Kafka's (KIP-966): a replica that leaves while the others are fewer
//! than the minimum stays eligible to lead, since nothing was committed without it.

use serde::{Deserialize, Serialize};

use super::election::Candidates;
use crate::base::{NodeId, ShardId, is_planted};
use crate::log::LeaderEpoch;

/// The topic configuration that gives `SetKind::min_in_sync`.
pub const MINIMUM: &str = "min.insync.replicas";

/// The shard of a tombstone. No node has it.
const NO_SHARD: ShardId = ShardId(u16::MAX);

/// Names a replica set. Never used again.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct SetId(pub u32);

/// What distinguishes the sets that topics ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SetKind {
    /// `min.insync.replicas`, at most the number of replicas.
    pub min_in_sync: u16,
    /// Internal topics have sets of their own: a returning node gets them first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
}

/// Replicas that are added to partitions which have records already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    pub nodes: Vec<NodeId>,
    /// What holds in place of `SetKind::min_in_sync`: producers go on as before meanwhile.
    pub min_in_sync: u16,
}

/// Nodes that hold the same partitions, each on its shard of this number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    pub id: SetId,
    pub shard: ShardId,
    /// The preferred leader first. Fixed for the life of the set.
    pub nodes: Vec<NodeId>,
    pub kind: SetKind,
    /// Records may be committed before they are flushed: see `durability`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_relaxed: bool,
    /// One of `in_sync`; None while none of those that may lead is there.
    pub leader: Option<NodeId>,
    /// Drawn anew at each election.
    pub epoch: LeaderEpoch,
    /// Replicas that have all that is committed, and without which nothing is.
    pub in_sync: Vec<NodeId>,
    /// Replicas that left while the others were fewer than the minimum: they have all that is
    /// committed, too. Empty while `in_sync` reaches the minimum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub eligible: Vec<NodeId>,
    /// What an election needs to know while the ISR is empty.
    #[serde(default, skip_serializing_if = "Candidates::is_empty")]
    pub candidates: Candidates,
    /// Its partitions had fewer replicas before, and the others are being filled. None once all are
    /// in sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joining: Option<Joining>,
    /// Rises by one with every change. Who proposes a change names the version that it saw.
    pub version: u32,
}

impl ReplicaSet {
    /// A new set, led by the first of its nodes; all of them are in sync, as they hold nothing.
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
            leader: nodes.first().copied(),
            in_sync: nodes.clone(),
            eligible: Vec::new(),
            candidates: Candidates::default(),
            joining: None,
            is_relaxed: false,
            nodes,
            kind,
            epoch,
            version: 0,
        }
    }

    /// How many replicas must have a record now before it is committed.
    pub fn minimum(&self) -> u16 {
        let joining = self.joining.as_ref();
        joining.map_or(self.kind.min_in_sync, |joining| joining.min_in_sync)
    }

    /// True if records can be committed: enough replicas are in sync.
    pub fn has_minimum(&self) -> bool {
        self.in_sync.len() >= usize::from(self.minimum())
    }

    /// All replicas are in sync.
    pub fn is_whole(&self) -> bool {
        self.in_sync.len() == self.nodes.len()
    }

    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node)
    }

    /// True if the node has all that is committed, and may lead.
    pub fn may_lead(&self, node: NodeId) -> bool {
        self.is_in_sync(node) || self.eligible.contains(&node)
    }

    /// True if no replica is known to have had the committed records.
    pub fn is_lost(&self) -> bool {
        self.in_sync.is_empty() && self.eligible.is_empty() && self.candidates.suspect.is_empty()
    }

    /// `minimum`, but at least one and at most the number of replicas, as in Kafka.
    pub(super) fn clamped(&self, minimum: u16) -> u16 {
        minimum.clamp(1, self.nodes.len().max(1) as u16)
    }

    /// The state that deletes this set. A version that cannot delete sets reads it as a set on a
    /// shard and a node that do not exist, and never uses it. So a downgrade stays possible.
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
    pub(super) fn leave(&mut self, node: NodeId) {
        self.leave_together(&[node]);
    }

    /// Removes several replicas from the ISR. If it falls below the minimum, all of them stay
    /// eligible leaders (KIP-966).
    pub(super) fn leave_together(&mut self, nodes: &[NodeId]) {
        let is_gone = |node: &mut NodeId| nodes.contains(node);
        let gone: Vec<NodeId> = self.in_sync.extract_if(.., is_gone).collect();
        if !self.has_minimum() {
            self.eligible.extend(gone);
        }
        if self.leader.is_some_and(|leader| nodes.contains(&leader)) {
            self.leader = None;
        }
    }

    /// Removes a replica with an empty disk from the ISR and from all candidates.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.leave(node);
        self.drop_candidate(node);
    }

    /// Takes the eligibility from a replica that may lack committed records. It remains a last
    /// resort, until records can be committed without it.
    pub(super) fn suspect(&mut self, node: NodeId) {
        if self.may_lead(node) {
            self.forget(node);
            if !self.has_minimum() {
                self.candidates.suspect.push(node);
            }
        }
    }

    fn drop_candidate(&mut self, node: NodeId) {
        self.eligible.retain(|other| *other != node);
        self.candidates.restarted.retain(|other| *other != node);
        self.candidates.suspect.retain(|other| *other != node);
    }

    /// Resets a set without partitions: whatever its replicas have lost, it can take new ones.
    pub(super) fn reset_unused(&mut self, is_there: impl Fn(NodeId) -> bool) {
        self.candidates = Candidates::default();
        if self.is_lost() {
            let nodes = self.nodes.iter().copied();
            self.in_sync = nodes.filter(|node| is_there(*node)).collect();
            self.joining = None;
        }
    }

    /// Adds a replica that has all committed records to the ISR.
    pub(super) fn enter(&mut self, node: NodeId) {
        self.drop_candidate(node);
        if !self.is_in_sync(node) {
            self.in_sync.push(node);
        }
        if self.is_whole() {
            self.joining = None;
        }
        self.expire_eligibility();
    }

    /// Once the ISR reaches the minimum, records are committed without the other replicas.
    pub(super) fn expire_eligibility(&mut self) {
        if self.has_minimum() {
            self.eligible.clear();
            self.candidates = Candidates::default();
        }
    }

    /// Elects the first running replica of the ISR, or else the first eligible one that has not
    /// restarted. Other candidates must compare their logs first (`election`). Returns false if the
    /// set stays without a leader.
    pub(super) fn elect(&mut self, epoch: LeaderEpoch, is_there: impl Fn(NodeId) -> bool) -> bool {
        let first = |is_fit: &dyn Fn(&NodeId) -> bool| {
            let mut nodes = self.nodes.iter().copied();
            nodes.find(|node| is_fit(node) && is_there(*node))
        };
        let restarted = &self.candidates.restarted;
        let leader = first(&|node| self.in_sync.contains(node))
            .or_else(|| first(&|node| self.eligible.contains(node) && !restarted.contains(node)))
            .or_else(|| self.compared_leader(&is_there))
            .or_else(|| first(&|_| is_planted("stale ISR elected")));
        match leader {
            Some(leader) => self.install(leader, epoch),
            None => self.leader = None,
        }
        leader.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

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
    fn the_first_node_in_sync_leads_after_the_leader_has_left() {
        let mut set = set(2);

        set.leave(A);
        assert!(set.elect(LeaderEpoch(2), |node| node != A));

        assert_eq!((set.leader, set.epoch), (Some(B), LeaderEpoch(2)));
        assert_eq!(
            (&set.in_sync[..], &set.eligible[..]),
            (&[B, C][..], &[][..])
        );
    }

    #[test]
    fn who_leaves_below_the_minimum_stays_eligible_until_it_is_reached_again() {
        let mut set = set(2);

        set.leave(A);
        set.leave(B);
        assert_eq!((&set.in_sync[..], &set.eligible[..]), (&[C][..], &[B][..]));
        assert!(!set.may_lead(A), "others went on without it");

        set.leave(C);
        assert!(set.elect(LeaderEpoch(2), |node| node == B));
        assert_eq!((&set.in_sync[..], &set.eligible[..]), (&[B][..], &[C][..]));

        set.enter(A);
        assert!(set.eligible.is_empty(), "C lacks what A and B commit now");
    }

    /// One after the other, the first would seem to lack what the others committed without it.
    #[test]
    fn all_that_lose_their_power_together_may_lead_again() {
        let mut set = set(2);

        set.leave_together(&[A, B]);
        set.leave(C);

        assert!([A, B, C].iter().all(|node| set.may_lead(*node)), "{set:?}");
    }

    #[test]
    fn a_replica_that_lost_its_data_never_leads_and_neither_does_one_that_lagged() {
        let mut set = set(1);

        set.leave(A);
        set.forget(B);
        set.leave(C);

        assert!(!set.elect(LeaderEpoch(2), |node| node != C));
        assert_eq!(set.leader, None);
        assert!(set.elect(LeaderEpoch(2), |_| true));
        assert_eq!(set.leader, Some(C));
    }

    /// Whatever happens, the leader is in sync, and no replica is both in sync and merely eligible.
    #[test]
    fn a_set_stays_sound_through_any_history() {
        for seed in 0..200 {
            let mut random = Random::with_seed(seed);
            let mut set = set(1 + random.below(3) as u16);
            let mut there = vec![A, B, C];
            for epoch in 2..60 {
                let node = [A, B, C][random.below(3) as usize];
                match random.below(4) {
                    0 => {
                        there.retain(|own| *own != node);
                        set.leave(node);
                    }
                    1 => {
                        there.retain(|own| *own != node);
                        set.forget(node);
                    }
                    2 if set.leader.is_some() && there.contains(&node) => set.enter(node),
                    _ if !there.contains(&node) => there.push(node),
                    _ => {}
                }
                if set.leader.is_none() {
                    set.elect(LeaderEpoch(epoch), |node| there.contains(&node));
                }

                let leader = set.leader;
                assert!(
                    leader.is_none_or(|node| set.is_in_sync(node)),
                    "{seed}: {set:?}"
                );
                assert!(
                    leader.is_none_or(|node| there.contains(&node)),
                    "{seed}: {set:?}"
                );
                let both = set.eligible.iter().any(|node| set.is_in_sync(*node));
                assert!(!both, "{seed}: {set:?}");
                assert!(
                    !set.has_minimum() || set.eligible.is_empty(),
                    "{seed}: {set:?}"
                );
            }
        }
    }
}
