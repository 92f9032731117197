//! Restores the replicas of a disk that returns after its node has run without it.
//!
//! A node that starts before its disk is mounted registers new journals, so its replicas leave the
//! ISR and the ELR. If that leaves a partition without a leader, nothing is committed until an
//! election. Until then the former journal has every committed record, so its replica is eligible
//! again when the node registers it.
//!
//! A replica set remembers such journals itself. For the founding node's partitions without a set
//! (`lost`), `Members::lost_journals` does, and the controller moves them to sets.

use std::collections::BTreeMap;

use super::election::FlushMark;
use super::members::{Membership, Registration};
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use super::topic::{PartitionLocation, Topic};
use thalweg_base::{NodeId, ShardId};

impl Registration {
    /// Returns the incarnation of a shard's journal, or `None` if the node lacks the shard.
    pub(super) fn journal(&self, shard: ShardId) -> Option<u64> {
        self.journals.get(usize::from(shard.0)).copied()
    }
}

impl FlushMark {
    fn is_registered_by(&self, node: NodeId, facts: &Registration) -> bool {
        self.node == node && facts.journal(self.shard) == Some(self.journal)
    }
}

impl ReplicaSet {
    /// Returns the replica of `node` to the ELR if `facts` has the journal that it was last
    /// eligible with, unless that is one of the `damaged` shards.
    pub(super) fn restore_returned_replica(
        &mut self,
        node: NodeId,
        facts: &Registration,
        damaged: &[ShardId],
    ) {
        let replaced = &mut self.comparison.replaced_journals;
        let Some(index) = (replaced.iter()).position(|it| it.is_registered_by(node, facts)) else {
            return;
        };
        let shard = replaced.remove(index).shard;
        if self.is_on(node, shard) && !damaged.contains(&shard) && !self.has_min_isr() {
            self.add_restarted_to_elr(node);
        }
    }

    /// Adds a replica to the ELR that must compare its logs with the other members before it leads.
    pub(super) fn add_restarted_to_elr(&mut self, node: NodeId) {
        if !self.may_lead(node) && !self.candidates.suspect.contains(&node) {
            self.eligible.push(node);
            self.candidates.restarted.push(node);
        }
    }
}

impl Metadata {
    /// Removes a replica whose journal is new or damaged from the ISR and the ELR. `facts` is the
    /// node's next registration.
    pub(super) fn drop_replica(&self, set: &mut ReplicaSet, node: NodeId, facts: &Registration) {
        let (shard, was_complete) = (set.shard_on(node), set.may_lead(node));
        set.remove_from_isr_and_elr(node);
        let former = self.last_mark(node, shard);
        let replaced = former.filter(|it| !it.is_registered_by(node, facts));
        if was_complete && set.leader.is_none() {
            set.comparison.replaced_journals.extend(replaced);
        }
    }

    /// Returns how far the registered journal of a shard is known to be flushed.
    fn last_mark(&self, node: NodeId, shard: ShardId) -> Option<FlushMark> {
        let member = self.member(node)?;
        let journal = member.journal(shard)?;
        let reported = self.members.flushed.get(&(node, shard));
        let reported = reported.filter(|it| it.journal == journal);
        Some(reported.copied().unwrap_or(FlushMark {
            node,
            shard,
            process: member.process,
            journal,
            group: 0,
        }))
    }

    /// Returns the flushed positions of the journals that return with this registration. Their
    /// replacements have overwritten them, and without them a backup would pass for the disk.
    pub(super) fn returned_marks(&self, node: NodeId, facts: &Registration) -> Vec<FlushMark> {
        let replaced = self.sets().flat_map(|it| &it.comparison.replaced_journals);
        let returned = replaced.filter(|it| it.is_registered_by(node, facts));
        let is_overwritten = |mark: &&FlushMark| {
            let stored = self.members.flushed.get(&(node, mark.shard));
            stored.is_some_and(|stored| stored.journal != mark.journal)
        };
        let by_shard = returned.filter(is_overwritten).map(|it| (it.shard, *it));
        BTreeMap::from_iter(by_shard).into_values().collect()
    }

    /// Remembers the journals that a change reports as lost. Must precede its registration.
    pub(super) fn note_lost_journals(&mut self, membership: &Membership) {
        let node = membership.node.as_ref().map(|(node, _)| *node);
        let Some(former) = node.and_then(|node| self.member(node)).cloned() else {
            return;
        };
        for shard in &membership.lost {
            // The journal of a second loss was itself an empty replacement.
            if !self.members.lost.contains(shard) {
                let journal = former.journal(*shard).map(|journal| (*shard, journal));
                self.members.lost_journals.extend(journal);
            }
        }
    }

    /// Returns true if the founding node is registered with the journal that it had lost.
    pub(super) fn has_journal_returned(&self, shard: ShardId) -> bool {
        let founder = self.founder.and_then(|node| self.member(node));
        let lost = self.members.lost_journals.get(&shard);
        lost.is_some_and(|lost| founder.and_then(|it| it.journal(shard)) == Some(*lost))
    }

    /// Returns a topic's partitions without a replica set that the founding node can lead again.
    pub(super) fn returned_partitions(&self, topic: &Topic) -> Vec<(PartitionLocation, NodeId)> {
        let founder = self.founder.filter(|node| self.is_live(*node));
        let mut shards = self.members.lost_journals.keys();
        let is_affected =
            shards.any(|it| self.has_journal_returned(*it) && topic.has_unreplicated_on(*it));
        let Some(founder) = founder.filter(|_| is_affected) else {
            return Vec::new();
        };
        let unreplicated = topic.partitions().filter(|it| it.set.is_none());
        let returned = unreplicated.filter(|it| self.has_journal_returned(it.shard));
        returned.map(|location| (location, founder)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_world::World;
    use crate::{Command, Findings, Placement, Replicas, Uuid, snapshot};
    use std::sync::Arc;
    use thalweg_log::Overrides;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    /// The journal that `World` starts every shard with.
    const ORIGINAL: u64 = 1;

    fn restart_with(world: &mut World, node: NodeId, journal: u64) {
        world.fence(&[node]);
        world.start_with(node, |facts| facts.journals = vec![journal]);
    }

    fn world_with(replicas: &[NodeId]) -> World {
        let mut world = World::new(2, 1);
        world.create("t", 1, Replicas::Listed(vec![replicas.to_vec()]), 1);
        world
    }

    #[test]
    fn a_sole_replica_leads_again_with_its_original_journal_and_with_no_other() {
        let mut world = world_with(&[A]);

        restart_with(&mut world, A, 7);
        restart_with(&mut world, A, 8);
        restart_with(&mut world, A, 7);
        assert!(world.set("t", 0).is_lost());
        world.metadata = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata)).expect("valid");
        restart_with(&mut world, A, ORIGINAL);

        let set = world.set("t", 0);
        assert_eq!((set.leader, set.unclean_epoch), (Some(A), None));
        assert!(set.comparison.is_empty(), "{set:?}");
    }

    #[test]
    fn a_journal_that_returns_after_an_election_is_not_eligible() {
        let mut world = world_with(&[A]);
        restart_with(&mut world, A, 7);
        let (id, partitions) = (world.id("t"), vec![0]);
        world.apply(&Command::ElectUnclean { id, partitions });

        restart_with(&mut world, A, ORIGINAL);
        assert!(world.set("t", 0).is_lost());

        // The journal of the unclean election has the committed records now.
        restart_with(&mut world, A, 7);
        assert_eq!(world.set("t", 0).leader, Some(A));
    }

    #[test]
    fn a_journal_that_another_leader_went_on_without_is_not_eligible() {
        let mut world = world_with(&[A, B]);
        restart_with(&mut world, A, 7);
        world.fence(&[B]);

        restart_with(&mut world, A, ORIGINAL);

        let set = world.set("t", 0);
        assert_eq!((set.leader, &set.eligible[..]), (None, &[B][..]));
    }

    #[test]
    fn a_journal_that_returns_damaged_stays_out_of_the_elr_at_later_starts_too() {
        let mut world = world_with(&[A]);
        restart_with(&mut world, A, 7);
        world.fence(&[A]);
        let mut facts = Registration::clone(world.metadata.member(A).expect("it is known"));
        (facts.process, facts.state) = (1_000, crate::NodeState::Live);
        facts.journals = vec![ORIGINAL];

        world.apply(&Command::EnrollNode {
            node: A,
            facts: Arc::new(facts),
            found: Findings {
                damaged: vec![ShardId(0)],
                ended: None,
            },
        });
        restart_with(&mut world, A, ORIGINAL);

        assert!(world.set("t", 0).is_lost());
    }

    #[test]
    fn a_backup_of_a_replaced_journal_counts_as_rolled_back() {
        let mut world = world_with(&[A]);
        for (journal, group) in [(7, 50), (ORIGINAL, 3)] {
            world.flushed.insert((A, ShardId(0)), group);
            world.report(A, &world.set("t", 0), (0, 0));
            restart_with(&mut world, A, journal);
        }

        let mark = FlushMark {
            node: A,
            shard: ShardId(0),
            process: world.process(A),
            journal: ORIGINAL,
            group: 60,
        };
        let is_rolled_back = |started| world.metadata.is_rolled_back(&mark, started);
        assert_eq!([49, 50].map(is_rolled_back), [true, false]);
    }

    #[test]
    fn partitions_from_before_the_cluster_return_with_the_journal_of_the_founding_node() {
        let mut world = World::new(1, 1);
        world.apply(&Command::CreateTopic {
            name: "t".to_owned(),
            id: Uuid::from_u128(7),
            partitions: 1,
            placement: Placement::Listed(vec![ShardId(0)]),
            configs: Overrides::new(),
        });
        world.add(B, 1);
        for journal in [7, 8, 7] {
            restart_with(&mut world, A, journal);
            assert_eq!(world.metadata.shard_replacements(), []);
        }
        world.metadata = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata)).expect("valid");

        restart_with(&mut world, A, ORIGINAL);
        (world.metadata.shard_replacements().iter()).for_each(|it| world.apply(it));

        let set = world.set("t", 0);
        assert_eq!((set.leader, set.unclean_epoch), (Some(A), None));
        assert!(!set.had_unclean_election);
        assert_eq!(world.metadata.shard_replacements(), []);
    }
}
