//! Demoted nodes, which keep their replicas, but lead nothing and delay no commit.
//!
//! A demoted node is kept out of every ISR that has two other members, and reaches min ISR without
//! it. Its leaders go on sending it records, so it can join where it is needed. It gives up its
//! leaderships by planned changes (`leader_transfer`).
//!
//! With two replicas it therefore stays in the ISR, whatever min ISR is. Only a member of the ISR
//! can take over from a failed leader, and a demotion must not cost a partition its failover.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::Membership;
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use thalweg_base::condition::{Condition, DemotedBy, SlowCause};
use thalweg_base::{NodeId, WallMs, is_planted};

/// The config key that lets the controller demote a slow node.
pub const AUTO_DEMOTE_KEY: &str = "auto.demote.enable";

/// A node that is slow again within this time of its recovery has relapsed.
const RELAPSE_MS: i64 = 600_000;

/// A change of a node's `Condition`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConditionCommand {
    /// From an operator.
    Demote,
    /// From an operator: ends any demotion, and forgets that the node is or was slow.
    Promote,
    /// From the controller: names a slow node, and demotes it if `may_demote` and no other node is
    /// demoted or down.
    Slow {
        cause: SlowCause,
        may_demote: bool,
        at: WallMs,
    },
    /// From the controller: the node has been well for long enough.
    Recovered { at: WallMs },
}

/// Returns how many replicas a demotion leaves in an ISR: a leader, and one that can take over.
fn others_in_isr_min() -> usize {
    if is_planted("a demotion leaves one copy") {
        1
    } else {
        2
    }
}

impl Metadata {
    pub fn condition(&self, node: NodeId) -> Condition {
        (self.members.conditions.get(&node).copied()).unwrap_or_default()
    }

    pub fn is_demoted(&self, node: NodeId) -> bool {
        self.condition(node).demoted_by.is_some()
    }

    pub fn is_slow(&self, node: NodeId) -> bool {
        self.condition(node).slow.is_some()
    }

    /// Returns true if `node` is demoted, and the set does not need it in its ISR.
    pub fn is_kept_out_of_isr(&self, set: &ReplicaSet, node: NodeId) -> bool {
        if !self.may_leave_isr(set, node) {
            return false;
        }
        let others = (set.in_sync.iter()).filter(|it| **it != node && self.is_live(**it));
        // A move ends only when all of its target is in the ISR.
        let completes_move = set.is_reassigning()
            && set.target().contains(&node)
            && (set.target().iter()).all(|it| self.is_demoted(*it) || set.is_in_sync(*it));
        others.count() >= others_in_isr_min().max(set.min_isr().into()) && !completes_move
    }

    /// Returns true if `node` is demoted, and the set has enough other replicas to do without it.
    /// Those that a move is still adding do not count.
    fn may_leave_isr(&self, set: &ReplicaSet, node: NodeId) -> bool {
        let others = || (set.nodes.iter()).filter(|it| **it != node && !set.is_joining(**it));
        self.is_demoted(node) && others().count() >= others_in_isr_min()
    }

    /// Returns the replicas that a demotion may have taken out of the ISR, if only the leader is
    /// left in it. The leader waits for them, or else it would commit to one disk.
    pub fn demoted_second_copies(&self, set: &ReplicaSet) -> impl Iterator<Item = NodeId> {
        let is_alone = set.in_sync.len() < others_in_isr_min() && set.has_min_isr();
        set.nodes.iter().copied().filter(move |node| {
            is_alone
                && self.may_leave_isr(set, *node)
                && !set.is_in_sync(*node)
                && !set.is_joining(*node)
                && self.is_live(*node)
                && !self.is_storage_offline(*node, set.shard_on(*node))
        })
    }

    /// Removes the demoted followers that the set does not need from its ISR.
    pub(super) fn remove_demoted_followers(&self, set: &mut ReplicaSet) {
        for node in self.members.conditions.keys().copied() {
            if set.leader.is_some_and(|it| it != node) && self.is_kept_out_of_isr(set, node) {
                set.remove_from_isr(node);
            }
        }
    }

    pub(super) fn decide_condition(
        &self,
        node: NodeId,
        command: ConditionCommand,
    ) -> Result<ChangeKind, Refusal> {
        let refused = |why: String| Err(Refusal::NotPossible { why: why.into() });
        if self.member(node).is_none() {
            return refused(format!("there is no node {}", node.0));
        }
        let (before, mut after) = (self.condition(node), self.condition(node));
        let by_operator = before.demoted_by.filter(|it| *it == DemotedBy::Operator);
        let is_last = || self.brokers().all(|it| it == node || self.is_demoted(it));
        match command {
            ConditionCommand::Demote if !self.is_demoted(node) && is_last() => {
                return refused(format!(
                    "node {} is the only broker that is not demoted, so no other could lead its \
                     partitions",
                    node.0
                ));
            }
            ConditionCommand::Demote => after.demoted_by = Some(DemotedBy::Operator),
            ConditionCommand::Promote => {
                after = Condition {
                    is_stopped: before.is_stopped,
                    ..Condition::default()
                }
            }
            ConditionCommand::Slow {
                cause,
                may_demote,
                at,
            } => {
                let is_soon = |last: WallMs| at.0.saturating_sub(last.0) < RELAPSE_MS;
                if after.slow.replace(cause).is_none() {
                    let relapsed = before.recovered_at.filter(|it| is_soon(*it));
                    after.relapses = relapsed.map_or(0, |_| before.relapses.saturating_add(1));
                }
                let is_due = may_demote && (self.is_demoted(node) || self.are_others_fit(node));
                after.demoted_by = by_operator.or(is_due.then_some(DemotedBy::Controller));
            }
            ConditionCommand::Recovered { at } if before.slow.is_some() => {
                (after.slow, after.demoted_by, after.recovered_at) = (None, by_operator, Some(at));
            }
            ConditionCommand::Recovered { .. } => {}
        }
        if after == before {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::Membership(Arc::new(Membership {
            condition: Some((node, after)),
            ..Membership::default()
        })))
    }

    /// Returns true if all nodes but this one are live and not demoted.
    fn are_others_fit(&self, node: NodeId) -> bool {
        let mut others = self.members.facts.keys().filter(|it| **it != node);
        others.all(|it| self.is_live(*it) && !self.is_demoted(*it))
    }

    /// Returns the condition of a node that is being fenced, if it has stopped cleanly.
    pub(super) fn condition_after_fencing(&self, node: NodeId) -> Option<(NodeId, Condition)> {
        let is_stopped = self.is_leaving(node);
        let before = self.condition(node);
        is_stopped.then_some((
            node,
            Condition {
                is_stopped,
                ..before
            },
        ))
    }

    pub(super) fn apply_condition(&mut self, membership: &Membership) {
        let conditions = &mut self.members.conditions;
        if let Some((node, _)) = &membership.node {
            conditions
                .entry(*node)
                .and_modify(|it| it.is_stopped = false);
        }
        conditions.extend(membership.condition);
        conditions.retain(|_, it| *it != Condition::default());
    }
}

impl ReplicaSet {
    fn is_joining(&self, node: NodeId) -> bool {
        (self.joining.as_ref()).is_some_and(|it| it.nodes.contains(&node))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::test_world::World;
    use crate::{Command, Replicas, snapshot};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn world() -> World {
        let mut world = World::new(3, 1);
        world.create("t", 1, Replicas::Listed(vec![vec![A, B, C]]), 2);
        world
    }

    /// Applies a command, and what the controller does after each change.
    fn apply(world: &mut World, node: NodeId, command: ConditionCommand) -> Condition {
        _ = world.metadata.apply(&Command::Condition(node, command));
        _ = world.metadata.apply(&Command::PreferLeaders { of: None });
        let restored = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
        assert_eq!(restored.as_ref(), Ok(&world.metadata));
        world.metadata.condition(node)
    }

    fn slow(may_demote: bool, at_ms: i64) -> ConditionCommand {
        ConditionCommand::Slow {
            cause: SlowCause::Disk,
            may_demote,
            at: WallMs(at_ms),
        }
    }

    fn join_isr(world: &mut World, node: NodeId) -> bool {
        let set = world.set("t", 0);
        let command = Command::EnterInSync {
            set: set.id,
            version: set.version,
            node,
            process: world.process(node),
        };
        world.metadata.apply(&command).is_ok()
    }

    #[test]
    fn a_demoted_follower_is_in_the_isr_only_while_min_isr_needs_it() {
        let mut world = world();
        apply(&mut world, C, ConditionCommand::Demote);
        assert_eq!(world.set("t", 0).in_sync, [A, B]);
        assert!(!join_isr(&mut world, C));

        world.fence(&[B]);
        assert!(join_isr(&mut world, C));
        world.start(B);
        assert!(join_isr(&mut world, B));

        apply(&mut world, C, ConditionCommand::Demote);
        assert_eq!(world.set("t", 0).in_sync, [A, B]);
    }

    #[test]
    fn with_two_replicas_a_demoted_node_stays_in_the_isr_and_takes_over() {
        for nodes in [2, 3] {
            let mut world = World::new(nodes, 1);
            world.create("t", 1, Replicas::Listed(vec![vec![A, B]]), 1);
            apply(&mut world, A, slow(true, 0));
            world.transfer_leaderships();
            let demoted = world.set("t", 0);
            assert!(demoted.leader == Some(B) && demoted.has_full_isr());

            world.fence(&[B]);

            assert_eq!(world.set("t", 0).leader, Some(A));
        }
    }

    #[test]
    fn with_a_min_isr_of_1_a_demoted_node_is_needed_as_soon_as_the_leader_is_alone() {
        let mut world = World::new(3, 1);
        world.create("t", 1, Replicas::Listed(vec![vec![A, B, C]]), 1);
        let needed =
            |it: &World| Vec::from_iter(it.metadata.demoted_second_copies(&it.set("t", 0)));
        apply(&mut world, C, ConditionCommand::Demote);
        assert!(!join_isr(&mut world, C) && needed(&world).is_empty());

        world.fence(&[B]);
        assert_eq!(needed(&world), [C]);
        world.fence(&[C]);
        assert_eq!(needed(&world), []);
        world.start(C);

        assert!(join_isr(&mut world, C) && needed(&world).is_empty());
    }

    #[test]
    fn a_demoted_leader_leads_until_its_request_and_is_not_preferred() {
        let mut world = world();
        apply(&mut world, A, ConditionCommand::Demote);
        let waiting = world.set("t", 0);
        assert!(waiting.leader == Some(A) && world.metadata.is_transfer_due(&waiting));

        let (set, version) = (waiting.id, waiting.version);
        world.apply(&Command::TransferLeadership { set, version });

        assert_eq!(world.set("t", 0).in_sync, [B, C]);
        world.fence(&[C]);
        assert!(join_isr(&mut world, A));
        assert!(!world.metadata.is_transfer_due(&world.set("t", 0)));
    }

    #[test]
    fn the_controller_demotes_one_node_and_none_while_another_is_down() {
        let mut world = world();
        world.fence(&[B]);
        assert_eq!(apply(&mut world, A, slow(true, 0)).demoted_by, None);
        world.start(B);
        assert_eq!(apply(&mut world, A, slow(false, 0)).demoted_by, None);
        assert!(apply(&mut world, A, slow(true, 0)).demoted_by.is_some());

        let second = apply(&mut world, C, slow(true, 0));

        assert!(second.slow.is_some() && second.demoted_by.is_none());
        assert_eq!(apply(&mut world, A, slow(false, 0)).demoted_by, None);
    }

    #[test]
    fn an_operators_demotion_outlasts_a_recovery_and_a_restart() {
        let mut world = world();
        apply(&mut world, A, ConditionCommand::Demote);
        apply(&mut world, A, slow(false, 0));
        apply(&mut world, A, ConditionCommand::Recovered { at: WallMs(1) });
        world.fence(&[A]);
        world.start(A);
        assert!(world.metadata.is_demoted(A));
    }

    #[test]
    fn an_operator_cannot_demote_all_brokers() {
        let mut world = world();

        let after = [A, B, C].map(|node| apply(&mut world, node, ConditionCommand::Demote));

        assert_eq!(after.map(|it| it.demoted_by.is_some()), [true, true, false]);
    }

    #[test]
    fn a_demoted_node_leads_no_partition_of_a_new_topic() {
        for has_sets in [false, true] {
            let mut world = world();
            if has_sets {
                world.create("old", 3, Replicas::Factor(1), 1);
            }
            apply(&mut world, A, ConditionCommand::Demote);

            world.create("one", 6, Replicas::Factor(1), 1);

            let leaders = BTreeSet::from_iter((0..6).map(|it| world.set("one", it).leader));
            assert_eq!(leaders, [Some(B), Some(C)].into());
        }
    }

    #[test]
    fn relapses_are_counted_until_the_node_stays_well() {
        let mut world = world();

        let relapses = [0, 20_000, 40_000, 40_000 + RELAPSE_MS].map(|at| {
            apply(&mut world, A, slow(true, at));
            apply(
                &mut world,
                A,
                ConditionCommand::Recovered { at: WallMs(at) },
            )
            .relapses
        });

        assert_eq!(relapses, [0, 1, 2, 0]);
    }

    #[test]
    fn only_a_controlled_shutdown_counts_as_stopped_and_only_until_the_next_start() {
        let mut world = world();
        let process = world.process(A);
        world.apply(&Command::DrainNode { node: A, process });
        world.fence(&[A, B]);
        let is_stopped = |world: &mut World, node| apply(world, node, slow(false, 0)).is_stopped;
        assert!(is_stopped(&mut world, A) && !is_stopped(&mut world, B));

        world.start(A);

        assert!(!is_stopped(&mut world, A));
    }
}
