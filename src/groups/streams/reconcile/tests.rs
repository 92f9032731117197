use super::*;

fn task(number: i32) -> Task {
    ("0".into(), number)
}

fn task_set(active: &[i32], standby: &[i32]) -> TaskSet {
    TaskSet {
        active: active.iter().copied().map(task).collect(),
        standby: standby.iter().copied().map(task).collect(),
    }
}

/// The current assignments of members that each run in a separate process.
#[derive(Default)]
struct World {
    members: BTreeMap<Arc<str>, Current>,
}

impl World {
    /// Reconciles a member as one heartbeat would, and returns its assigned tasks.
    fn step(&mut self, member: &str, epoch: i32, target: &TaskSet, owned: &TaskSet) -> TaskSet {
        let process: Arc<str> = member.into();
        let mut owners = Owners::default();
        for (process, current) in &self.members {
            owners.add(&current.assigned, process);
            owners.add(&current.revoking, process);
        }
        let goal = Goal {
            epoch,
            target,
            owned: Some(owned),
            process: &process,
            owners: &owners,
        };
        let current = self.members.entry(process.clone()).or_default();
        *current = next_assignment(current, &goal).unwrap_or(current.clone());
        current.assigned.to_task_set()
    }

    fn progress(&self, member: &str) -> (i32, MemberState) {
        let current = &self.members[member];
        (current.epoch, current.progress)
    }
}

#[test]
fn a_task_is_reassigned_only_after_its_previous_owner_revoked_it() {
    let mut world = World::default();
    let (all, none) = (task_set(&[0, 1], &[]), task_set(&[], &[]));
    assert_eq!(world.step("a", 2, &all, &none), all);

    let (first, second) = (task_set(&[0], &[]), task_set(&[1], &[]));
    assert_eq!(world.step("b", 3, &second, &none), none);
    assert_eq!(world.progress("b"), (3, MemberState::Unreleased));
    assert_eq!(world.step("a", 3, &first, &all), first);
    assert_eq!(world.progress("a"), (2, MemberState::Unrevoked));
    assert_eq!(world.step("b", 3, &second, &none), none);
    assert_eq!(world.step("a", 3, &first, &first), first);
    assert_eq!(world.progress("a"), (3, MemberState::Stable));

    assert_eq!(world.step("b", 3, &second, &none), second);
    assert_eq!(world.progress("b"), (3, MemberState::Stable));
    let since = &world.members["b"].assigned.active;
    assert_eq!(since[&task(1)], 3);
}

#[test]
fn active_and_standby_swap_roles_without_losing_state() {
    let mut world = World::default();
    let (active, standby, none) = (task_set(&[0], &[]), task_set(&[], &[0]), task_set(&[], &[]));
    assert_eq!(world.step("a", 2, &active, &none), active);
    assert_eq!(world.step("b", 2, &standby, &none), standby);

    // The standby is kept until it can be promoted.
    assert_eq!(world.step("b", 3, &active, &standby), standby);
    assert_eq!(world.progress("b"), (3, MemberState::Unreleased));
    // The active task is demoted, and its member must confirm the revocation.
    assert_eq!(world.step("a", 3, &standby, &active), standby);
    assert_eq!(world.progress("a"), (2, MemberState::Unrevoked));
    assert_eq!(world.step("b", 3, &active, &standby), standby);
    assert_eq!(world.step("a", 3, &standby, &standby), standby);

    assert_eq!(world.step("b", 3, &active, &standby), active);
    assert_eq!(world.progress("a"), (3, MemberState::Stable));
    assert_eq!(world.progress("b"), (3, MemberState::Stable));
}

#[test]
fn two_threads_of_a_process_never_have_one_task() {
    let process: Arc<str> = "p".into();
    let mut owners = Owners::default();
    let other = OwnedTasks {
        active: [(task(0), 2)].into(),
        standby: [task(1)].into(),
    };
    owners.add(&other, &process);
    let step = |owners: &Owners, target: &TaskSet| {
        let goal = Goal {
            epoch: 3,
            target,
            owned: None,
            process: &process,
            owners,
        };
        next_assignment(&Current::default(), &goal).expect("a step")
    };

    for target in [
        task_set(&[1], &[]),
        task_set(&[], &[0]),
        task_set(&[], &[1]),
    ] {
        let next = step(&owners, &target);
        assert_eq!(next.progress, MemberState::Unreleased, "{target:?}");
        assert!(next.assigned.is_empty(), "{target:?}");
    }
    owners.remove(&other, &process);
    let next = step(&owners, &task_set(&[1], &[0]));
    assert_eq!(
        (next.progress, next.assigned.len()),
        (MemberState::Stable, 2)
    );
}
