//! Reconciliation of a member's current tasks with its target assignment.
//!
//! The member first revokes the tasks it lost. It then moves to the target epoch and receives its
//! new tasks as their previous owners release them. A process never has a task twice, even as
//! active and standby, because both would use the same state directory. Only the member that has a
//! task can switch its role directly.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::{Current, OwnedTasks, TaskSet};
use super::topology::{Task, Tasks};
use crate::modern::assignment::MemberState;

/// The processes that own each task, including tasks pending revocation.
#[derive(Debug, Default)]
pub struct Owners {
    active: BTreeMap<Task, Arc<str>>,
    standby: BTreeMap<Task, Vec<Arc<str>>>,
}

impl Owners {
    pub fn add(&mut self, held: &OwnedTasks, process: &Arc<str>) {
        let active = held.active.keys().cloned();
        self.active
            .extend(active.map(|task| (task, process.clone())));
        for task in &held.standby {
            let owners = self.standby.entry(task.clone()).or_default();
            owners.push(process.clone());
        }
    }

    pub fn remove(&mut self, held: &OwnedTasks, process: &Arc<str>) {
        for task in held.active.keys() {
            if self.active.get(task) == Some(process) {
                self.active.remove(task);
            }
        }
        for task in &held.standby {
            let Some(owners) = self.standby.get_mut(task) else {
                continue;
            };
            if let Some(index) = owners.iter().position(|owner| owner == process) {
                owners.swap_remove(index);
            }
            if owners.is_empty() {
                self.standby.remove(task);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    pub fn active_owner(&self, task: &Task) -> Option<&Arc<str>> {
        self.active.get(task)
    }

    pub fn has_standby(&self, task: &Task, process: &Arc<str>) -> bool {
        let owners = self.standby.get(task);
        owners.is_some_and(|owners| owners.contains(process))
    }
}

/// The input of reconciliation: a member's target assignment and reported tasks.
pub struct Goal<'a> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    pub target: &'a TaskSet,
    /// The tasks that the member reports owning, or `None` if the heartbeat omits them.
    pub owned: Option<&'a TaskSet>,
    pub process: &'a Arc<str>,
    pub owners: &'a Owners,
}

/// Computes a member's next assignment, or returns `None` if it is unchanged.
pub fn next_assignment(current: &Current, goal: &Goal<'_>) -> Option<Current> {
    let may_own = |held: &OwnedTasks| goal.owned.is_none_or(|owned| held.overlaps(owned));
    let epoch = current.next_epoch(goal.epoch, may_own)?;
    let previous = &current.assigned;
    let (active, lost_active): (BTreeMap<Task, i32>, BTreeMap<Task, i32>) = previous
        .active
        .iter()
        .map(|(task, epoch)| (task.clone(), *epoch))
        .partition(|(task, _)| goal.target.active.contains(task));
    // A standby that will be promoted is kept until the active task is released.
    let (mut standby, lost_standby): (Tasks, Tasks) = previous
        .standby
        .iter()
        .cloned()
        .partition(|it| goal.target.standby.contains(it) || goal.target.active.contains(it));
    // An active task that is demoted becomes a standby immediately.
    let demoted = lost_active.keys();
    standby.extend(
        demoted
            .filter(|it| goal.target.standby.contains(*it))
            .cloned(),
    );
    let kept = OwnedTasks { active, standby };
    let revoking = OwnedTasks {
        active: lost_active,
        standby: lost_standby,
    };
    if !revoking.is_empty() && may_own(&revoking) {
        let next = current.advanced(epoch, MemberState::Unrevoked, kept, revoking);
        return Some(next).filter(|next| next != current);
    }
    let (assigned, progress) = goal.grant(kept, previous);
    let next = current.advanced(goal.epoch, progress, assigned, OwnedTasks::default());
    Some(next).filter(|next| next != current)
}

impl Goal<'_> {
    /// Adds the target tasks that no longer have a conflicting owner.
    fn grant(&self, mut kept: OwnedTasks, previous: &OwnedTasks) -> (OwnedTasks, MemberState) {
        let mut progress = MemberState::Stable;
        for task in &self.target.active {
            if kept.active.contains_key(task) {
                continue;
            }
            let has_standby = self.owners.has_standby(task, self.process);
            if self.owners.active_owner(task).is_some()
                || has_standby && !previous.standby.contains(task)
            {
                progress = MemberState::Unreleased;
            } else {
                kept.active.insert(task.clone(), self.epoch);
                kept.standby.remove(task);
            }
        }
        for task in &self.target.standby {
            if kept.standby.contains(task) {
                continue;
            }
            let runs_here = self.owners.active_owner(task) == Some(self.process);
            if runs_here || self.owners.has_standby(task, self.process) {
                progress = MemberState::Unreleased;
            } else {
                kept.standby.insert(task.clone());
            }
        }
        (kept, progress)
    }
}

#[cfg(test)]
mod tests;
