//! Reconciliation of a member's current assignment with its target assignment.
//!
//! The member first revokes the partitions it lost. It then moves to the target epoch and receives
//! its new partitions as their previous owners release them.
//!
//! A report may lack a partition because the member is still adding it, which clients complete
//! before they look at a newer assignment. So a report that also lacks a kept partition releases
//! nothing. Any other must be trusted, because that member need not report again.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::member::Current;
use crate::modern::assignment::MemberState;
use crate::topics::{Partitions, contains, includes, overlap, select};
use thalweg_base::is_planted;

/// The input of reconciliation: a member's target assignment and reported partitions.
pub struct Goal<'a> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    pub target: &'a Partitions,
    /// The partitions that the member reports owning, or `None` if the heartbeat omits them.
    pub owned: Option<&'a Partitions>,
    /// Whether the member is joining, and so has abandoned any assignment that it was applying.
    pub is_joining: bool,
}

/// Computes a member's next assignment, which may be unchanged. `is_free` returns true for a
/// partition that no other member owns.
pub fn next_assignment(
    current: &Current,
    goal: &Goal<'_>,
    is_free: impl Fn(Uuid, i32) -> bool,
) -> Current {
    let may_own = |given: &Partitions| goal.owned.is_none_or(|owned| overlap(given, owned));
    let Some(epoch) = current.next_epoch(goal.epoch, may_own) else {
        return current.clone();
    };
    let is_kept = |topic, number| contains(goal.target, topic, number);
    let kept = select(&current.assigned, is_kept);
    let revoking = select(&current.assigned, |topic, number| !is_kept(topic, number));
    let is_adding = || !goal.is_joining && goal.owned.is_some_and(|owned| !includes(owned, &kept));
    if !revoking.is_empty() && (may_own(&revoking) || is_adding()) {
        return current.advanced(epoch, MemberState::Unrevoked, kept, revoking);
    }
    let (mut assigned, mut progress) = (kept, MemberState::Stable);
    for (topic, numbers) in goal.target {
        let may_have = |number: &i32| {
            contains(&assigned, *topic, *number)
                || is_free(*topic, *number)
                || is_planted("partition given away before it is free")
        };
        let (free, held): (BTreeSet<i32>, BTreeSet<i32>) =
            numbers.iter().copied().partition(may_have);
        if !held.is_empty() {
            progress = MemberState::Unreleased;
        }
        if !free.is_empty() {
            assigned.insert(*topic, free);
        }
    }
    current.advanced(goal.epoch, progress, assigned, Partitions::new())
}
