//! Invariants of replica sets, asserted on every change that this release decides.
//!
//! Stored metadata is never checked, and a set that an older release left invalid is exempt: it
//! must still open, and a later change may repair it.

use super::change::ChangeKind;
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use thalweg_base::NodeId;

impl Metadata {
    /// Panics if the change would break an invariant. Nothing is logged or applied yet.
    pub(super) fn assert_invariants(&self, change: &ChangeKind) {
        let sets = match change {
            ChangeKind::Membership(membership) => &membership.sets[..],
            ChangeKind::Roster(change) => &change.sets[..],
            ChangeKind::Moved { sets, .. } => &sets[..],
            _ => return,
        };
        for set in sets {
            let before = self.set(set.id);
            if set.is_tombstone() {
                assert_eq!(
                    self.set_load(set.id),
                    0,
                    "a set in use is deleted: {before:?}"
                );
                continue;
            }
            match before {
                Some(before) => self.assert_follows(before, set),
                None => assert!(set.id.0 >= self.next_set, "a set id is reused: {set:?}"),
            }
            if let Some(violation) = set.violation() {
                // Partitions that move take the state of their former set with them.
                let is_inherited = self.sets().any(|old| old.violation() == Some(violation));
                assert!(is_inherited, "{violation}: {before:?} -> {set:?}");
            }
        }
    }

    fn assert_follows(&self, before: &ReplicaSet, after: &ReplicaSet) {
        let sets = (before, after);
        assert_eq!(after.version, before.version + 1, "{sets:?}");
        assert_eq!(after.shard, before.shard, "{sets:?}");
        assert_eq!(after.other_shards, before.other_shards, "{sets:?}");
        assert_eq!(after.nodes, before.nodes, "{sets:?}");
        assert_eq!(after.kind, before.kind, "{sets:?}");
        let is_elected = after.leader.is_some() && after.leader != before.leader;
        if is_elected || after.epoch != before.epoch {
            assert_eq!(after.epoch, self.next_epoch(), "not a new epoch: {sets:?}");
        }
    }
}

impl ReplicaSet {
    /// Returns the first invariant that the set breaks.
    pub(super) fn violation(&self) -> Option<&'static str> {
        let candidates = &self.candidates;
        let ranked = [&self.in_sync[..], &self.eligible, &candidates.suspect].concat();
        let reporters: Vec<NodeId> = candidates.logs.iter().map(|(node, _)| *node).collect();
        let invariants = [
            (
                !self.nodes.is_empty() && is_subset(&self.nodes, &self.nodes),
                "the replicas are missing or not distinct",
            ),
            (
                (self.other_shards.iter())
                    .all(|it| it.shard != self.shard && self.nodes[1..].contains(&it.node)),
                "a shard of another number is not that of a follower",
            ),
            (
                is_subset(&ranked, &self.nodes),
                "ISR, eligible and suspect replicas are not disjoint subsets of the replicas",
            ),
            (
                self.leader.is_none_or(|leader| self.is_in_sync(leader)),
                "the leader is not in the ISR",
            ),
            (
                !self.has_min_isr() || ranked.len() == self.in_sync.len(),
                "a replica outside the ISR may lead, though records are committed without it",
            ),
            (
                is_subset(&candidates.restarted, &self.eligible),
                "a restarted candidate is not eligible",
            ),
            (
                is_subset(&reporters, &self.nodes),
                "a log report is repeated, or is not from a replica",
            ),
            (
                self.leader.is_none() || reporters.is_empty(),
                "log reports outlive an election",
            ),
            (
                self.leader.is_none() || self.comparison.replaced_journals.is_empty(),
                "a replaced journal counts as complete after an election",
            ),
            (
                self.nodes.starts_with(self.target()) && is_subset(&self.former(), &self.nodes),
                "the replicas of a move are not its target and its former ones",
            ),
        ];
        let broken = invariants.into_iter().find(|(holds, _)| !holds);
        broken.map(|(_, violation)| violation)
    }
}

/// Returns true if `nodes` are distinct, and all contained in `of`.
fn is_subset(nodes: &[NodeId], of: &[NodeId]) -> bool {
    let mut nodes_at = nodes.iter().enumerate();
    nodes_at.all(|(index, node)| of.contains(node) && !nodes[..index].contains(node))
}
