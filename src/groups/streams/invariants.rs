//! Invariants of streams groups, asserted on each new assignment before it is applied. They hold
//! whatever state was loaded, and a check visits only the tasks of that assignment.

use super::member::{Current, TaskSet};
use super::reconcile::Goal;
use super::topology::Tasks;
use crate::invariants::first_violation;

/// Asserts that a member may move from assignment `current` to `next`.
pub fn assert_step(current: &Current, next: &Current, goal: &Goal<'_>) {
    current.assert_step(next, goal.epoch);
    let (before, after, owners) = (&current.assigned, &next.assigned, goal.owners);
    let active = || after.active.keys();
    let is_exclusive =
        active().all(|it| before.active.contains_key(it) || owners.active_owner(it).is_none());
    let is_in_process_twice = active()
        .chain(&after.standby)
        .filter(|it| !before.active.contains_key(it) && !before.standby.contains(it))
        .any(|it| {
            owners.has_standby(it, goal.process) || owners.active_owner(it) == Some(goal.process)
        });
    let is_revoked = (before.active.keys())
        .filter(|it| !after.active.contains_key(it) && !next.revoking.active.contains_key(it))
        .all(|it| goal.owned.is_some_and(|owned| !owned.active.contains(it)));
    let is_in_target = active().all(|it| goal.target.active.contains(it));
    let violation = first_violation(&[
        (is_exclusive, "a task becomes active twice"),
        (!is_in_process_twice, "a process gets a task twice"),
        (is_revoked, "a task is released before it is revoked"),
        (is_in_target, "the member exceeds its target"),
    ]);
    assert_eq!(violation, None, "{current:?} -> {next:?}");
}

/// Asserts that each task is active in exactly one of the target assignments.
pub fn assert_targets(targets: &[TaskSet], tasks: &Tasks) {
    let mut active = Vec::from_iter(targets.iter().flat_map(|target| &target.active));
    active.sort_unstable();
    assert!(tasks.iter().eq(active), "not assigned once: {targets:?}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streams::member::OwnedTasks;
    use crate::streams::reconcile::Owners;

    fn stable(active: &[i32], standby: &[i32]) -> Current {
        let assigned = OwnedTasks {
            active: active.iter().map(|it| (("0".into(), *it), 0)).collect(),
            standby: standby.iter().map(|it| ("0".into(), *it)).collect(),
        };
        Current {
            assigned,
            ..Current::default()
        }
    }

    /// Moves a member that runs task 0 to `next`. Another member of its process runs task 1.
    fn step(next: Current) {
        let (mut owners, process) = (Owners::default(), "p".into());
        let all = stable(&[0, 1], &[]).assigned;
        owners.add(&all, &process);
        let goal = Goal {
            epoch: 0,
            target: &all.to_task_set(),
            owned: None,
            process: &process,
            owners: &owners,
        };
        assert_step(&stable(&[0], &[]), &next, &goal);
    }

    #[test]
    #[should_panic(expected = "active twice")]
    fn a_task_cannot_be_active_twice() {
        step(stable(&[0, 1], &[]));
    }

    #[test]
    #[should_panic(expected = "a process gets a task twice")]
    fn a_standby_cannot_share_a_process_with_its_active_task() {
        step(stable(&[0], &[1]));
    }

    #[test]
    #[should_panic(expected = "before it is revoked")]
    fn a_running_task_cannot_be_released() {
        step(stable(&[], &[]));
    }

    #[test]
    #[should_panic(expected = "exceeds its target")]
    fn a_member_runs_nothing_outside_its_target() {
        step(stable(&[0, 2], &[]));
    }

    #[test]
    #[should_panic(expected = "not assigned once")]
    fn every_task_must_be_in_a_target() {
        assert_targets(&[TaskSet::default()], &[("0".into(), 0)].into());
    }
}
