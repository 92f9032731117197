//! Planned leader changes: back to the preferred replica, and away from a node that shuts down or
//! is demoted.
//!
//! A leader acknowledges `acks=1` records before its followers have them, so an election that it
//! does not expect can lose them. A planned change is therefore requested by the leader itself,
//! once its ISR has every record that it has acknowledged. Every node derives from the metadata
//! which changes are due, so there is no state that could be left over.
//!
//! The controller still moves the leadership by itself in a set without partitions.

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::next_version;
use super::metadata::Metadata;
use super::replicas::{ReplicaSet, SetId};
use thalweg_base::NodeId;

impl Metadata {
    /// Returns true if the leader of the set must request a `Command::TransferLeadership`.
    pub fn is_transfer_due(&self, set: &ReplicaSet) -> bool {
        self.successor(set).is_some() && self.waits_for_leader(set)
    }

    /// Returns true if the set's leader has no reason to hand over but a preferred replica.
    pub fn may_keep_leader(&self, set: &ReplicaSet) -> bool {
        let must_go = |leader| self.is_leaving(leader) || self.is_demoted(leader);
        set.moving.is_none() && !set.leader.is_some_and(must_go)
    }

    /// Returns true if a planned leader change of the set needs its leader's request.
    pub(super) fn waits_for_leader(&self, set: &ReplicaSet) -> bool {
        self.set_load(set.id) > 0
    }

    /// Returns the in-sync replica that should take over from the set's leader, if there is one.
    fn successor(&self, set: &ReplicaSet) -> Option<NodeId> {
        let leader = set.leader?;
        let (is_leaving, target) = (self.is_leaving(leader), set.target());
        // A move ends only under a leader of its target, even if all of those are demoted.
        let must_move = !target.contains(&leader) && self.is_demoted(set.nodes[0]);
        let has_choice = set.moving.is_none() || !target.iter().all(|it| self.is_demoted(*it));
        let candidates = match is_leaving || self.is_demoted(leader) && has_choice {
            true => &set.nodes[..],
            false if must_move => target,
            false => &set.nodes[..1],
        };
        let mut fit = candidates.iter().copied().filter(|node| {
            *node != leader
                && set.is_in_sync(*node)
                && self.is_live(*node)
                && !self.is_storage_offline(*node, set.shard_on(*node))
        });
        let undemoted = fit.clone().find(|node| !self.is_demoted(*node));
        undemoted.or_else(|| {
            fit.next()
                .filter(|_| is_leaving || must_move && !has_choice)
        })
    }

    /// Moves leadership to the preferred replica wherever it is in the ISR, unless the leader must
    /// request that. `of` restricts the election to the given sets. Also applies demotions.
    pub(super) fn elect_preferred(&self, of: Option<&[SetId]>) -> Result<ChangeKind, Refusal> {
        self.change_sets(|set| {
            let is_meant = of.is_none_or(|of| of.contains(&set.id));
            let is_demoted = set.leader.is_some_and(|it| self.is_demoted(it));
            let successor = self.successor(set).filter(|_| !self.waits_for_leader(set));
            match successor {
                Some(node) if is_demoted => set.install_leader(node, self.next_epoch()),
                Some(node) if is_meant && node == set.nodes[0] => set.leader = None,
                _ => {}
            }
            self.remove_demoted_followers(set);
        })
    }

    /// Makes the successor the leader. The present leader has seen the ISR of this `version` flush
    /// all records that it has acknowledged.
    pub(super) fn transfer_leadership(
        &self,
        id: SetId,
        version: u32,
    ) -> Result<ChangeKind, Refusal> {
        let mut set = self.set_at(id, version)?;
        // The leader delays its acknowledgements until the version changes.
        let Some(successor) = self.successor(&set) else {
            return Ok(next_version(set));
        };
        if let Some(leader) = set.leader.filter(|leader| self.is_leaving(*leader)) {
            set.drain(leader, |node| self.is_live(node));
        }
        set.install_leader(successor, self.next_epoch());
        self.remove_demoted_followers(&mut set);
        Ok(next_version(set))
    }
}

impl ReplicaSet {
    /// Takes the leadership from a node that shuts down, if another replica can have it. The node
    /// also leaves an ISR that reaches min ISR without it, or writes would stall until its exit is
    /// detected. `is_live` must be false for `node`.
    pub(super) fn drain(&mut self, node: NodeId, is_live: impl Fn(NodeId) -> bool) {
        let others = self.in_sync.iter().filter(|other| is_live(**other)).count();
        if others > 0 && others >= usize::from(self.min_isr()) {
            self.remove_from_isr(node);
        } else if others > 0 && self.leader == Some(node) {
            self.leader = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_world::World;
    use crate::{Command, Replicas};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn world() -> World {
        let mut world = World::new(3, 1);
        world.create("t", 1, Replicas::Listed(vec![vec![A, B, NodeId(3)]]), 2);
        world
    }

    /// Restarts `A`, and lets it rejoin the ISR.
    fn restart_preferred(world: &mut World) {
        world.fence(&[A]);
        world.start(A);
        let set = world.set("t", 0);
        world.apply(&Command::EnterInSync {
            set: set.id,
            version: set.version,
            node: A,
            process: world.process(A),
        });
        let _ = world.metadata.apply(&Command::PreferLeaders { of: None });
    }

    fn transfer(set: &ReplicaSet) -> Command {
        let (set, version) = (set.id, set.version);
        Command::TransferLeadership { set, version }
    }

    #[test]
    fn the_preferred_replica_leads_again_only_at_the_leaders_request() {
        let mut world = world();
        restart_preferred(&mut world);
        let waiting = world.set("t", 0);
        assert_eq!(waiting.leader, Some(B));
        assert!(world.metadata.is_transfer_due(&waiting));

        world.apply(&transfer(&waiting));

        let after = world.set("t", 0);
        assert_eq!(after.leader, Some(A));
        assert!(after.epoch > waiting.epoch && after.has_full_isr());
        assert!(!world.metadata.is_transfer_due(&after));
    }

    #[test]
    fn a_node_that_shuts_down_leads_until_its_request_and_then_leaves_the_isr() {
        let mut world = world();
        let process = world.process(A);
        world.apply(&Command::DrainNode { node: A, process });
        let waiting = world.set("t", 0);
        assert_eq!(waiting.leader, Some(A));

        world.apply(&transfer(&waiting));

        let after = world.set("t", 0);
        assert_eq!((after.leader, after.is_in_sync(A)), (Some(B), false));
    }

    #[test]
    fn a_request_for_another_isr_is_refused() {
        let mut world = world();
        restart_preferred(&mut world);
        let request = transfer(&world.set("t", 0));
        world.fence(&[NodeId(3)]);

        assert_eq!(world.metadata.apply(&request), Err(Refusal::Outdated));
    }
}
