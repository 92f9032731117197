//! Keeps release 0.2.0 (commit 6786e400) from running on metadata that it would misread.
//!
//! That release ignores unknown fields, but refuses an unknown format. So changes and snapshots get
//! `FORMAT_ELASTIC` once they rely on such a field, and not before: a cluster that has used no new
//! feature can still be downgraded. `FORMAT_LAST_COPY` does the same for commit 32f8b9c7.

use super::change::ChangeKind;
use super::encode::{FORMAT, FORMAT_ELASTIC, FORMAT_LAST_COPY};
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use super::topic::PartitionLocation;

impl Metadata {
    /// Returns the format in which a change that follows this state is stored and sent.
    pub(super) fn change_format(&self, change: &ChangeKind) -> u8 {
        let sets = match change {
            ChangeKind::Membership(membership) => &membership.sets[..],
            ChangeKind::Moved { sets, .. } => &sets[..],
            ChangeKind::Roster(it) if !it.roster.generations.is_empty() => return FORMAT_LAST_COPY,
            _ => &[],
        };
        format(self.removes_replica(change) || sets.iter().any(ReplicaSet::has_mixed_shards))
    }

    /// Returns the format of a snapshot of this state.
    pub(super) fn snapshot_format(&self) -> u8 {
        if !self.roster().generations.is_empty() {
            return FORMAT_LAST_COPY;
        }
        let is_mixed = self.sets().any(|set| set.has_mixed_shards());
        format(is_mixed || self.has_removed_replicas || !self.roster().is_empty())
    }

    /// Returns true if the change takes a replica from a shard, or starts a move that will. Release
    /// 0.2.0 (commit 6786e400) completes no move, and drops a stream that a returning replica needs
    /// again.
    pub(super) fn removes_replica(&self, change: &ChangeKind) -> bool {
        let ChangeKind::Moved { topic, sets } = change else {
            return false;
        };
        let loses_replica = |(before, after): (PartitionLocation, PartitionLocation)| {
            let Some(set) = sets.iter().find(|set| Some(set.id) == after.set) else {
                return after.set.is_none() && after.shard != before.shard;
            };
            let former = before.set.and_then(|set| self.set(set));
            let former = former.map_or(self.founder.as_slice(), |set| &set.nodes);
            former.iter().any(|node| {
                !set.target().contains(node) || set.shard_on(*node) != self.shard_on(*node, before)
            })
        };
        let before = self.topic_by_id(topic.id);
        before.is_some_and(|it| topic.moved_since(it).any(loses_replica))
    }
}

fn format(is_elastic: bool) -> u8 {
    if is_elastic { FORMAT_ELASTIC } else { FORMAT }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::encode_change_after;
    use crate::roles::Role;
    use crate::test_world::{World, kind};
    use crate::{Command, Replicas, snapshot};
    use thalweg_base::NodeId;

    /// Reassigns a partition that is on the nodes 1 and 2, step by step. Returns the formats of the
    /// last change, and of a snapshot of the state that was restored from a snapshot.
    fn formats(targets: &[Option<&[u16]>]) -> (u8, u8) {
        let mut world = World::new(4, 1);
        let nodes = |ids: &[u16]| Vec::from_iter(ids.iter().copied().map(NodeId));
        world.create("t", 1, Replicas::Listed(vec![nodes(&[1, 2])]), 1);
        let mut last = 0;
        for target in targets {
            let command = Command::Reassign {
                id: world.id("t"),
                first: 0,
                replicas: vec![target.map(nodes)],
                kind: kind(1),
            };
            let change = world.metadata.decide(&command).expect("it is possible");
            last = encode_change_after(&change, &world.metadata)[1];
            world.metadata.apply_change(&change);
        }
        world.apply(&Command::DeleteTopic { id: world.id("t") });
        let restored = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
        assert_eq!(restored.as_ref(), Ok(&world.metadata));
        (last, snapshot::to_bytes(&world.metadata)[5])
    }

    #[test]
    fn added_and_reordered_replicas_stay_readable_for_the_first_release() {
        assert_eq!(formats(&[Some(&[1, 2, 3])]), (FORMAT, FORMAT));
        assert_eq!(formats(&[Some(&[2, 1])]), (FORMAT, FORMAT));
    }

    #[test]
    fn the_first_release_cannot_read_a_removal_of_a_replica_or_any_later_snapshot() {
        let newer = (FORMAT_ELASTIC, FORMAT_ELASTIC);

        assert_eq!(formats(&[Some(&[1, 3])]), newer);
        assert_eq!(formats(&[Some(&[1])]), newer);
        assert_eq!(formats(&[Some(&[1, 2, 3]), None]), newer, "cancelled");
    }

    #[test]
    fn the_first_release_cannot_read_sets_with_mixed_shards() {
        let mut world = World::new(2, 1);
        world.add(NodeId(3), 2);
        let (replicas, kind) = (Replicas::Factor(3), kind(1));

        let change = (world.metadata).decide(&Command::PrepareSets { replicas, kind });

        let change = change.expect("the sets are new");
        assert_eq!(
            encode_change_after(&change, &world.metadata)[1],
            FORMAT_ELASTIC
        );
        world.metadata.apply_change(&change);
        assert_eq!(snapshot::to_bytes(&world.metadata)[5], FORMAT_ELASTIC);
    }

    #[test]
    fn the_first_release_cannot_read_a_snapshot_with_a_roster() {
        let mut world = World::new(3, 1);

        world.set_role(1, Role::Controller).expect("it is empty");

        assert_eq!(snapshot::to_bytes(&world.metadata)[5], FORMAT_ELASTIC);
    }
}
