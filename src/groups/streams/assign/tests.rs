use super::*;

const NONE: &BTreeMap<Task, i64> = &BTreeMap::new();

fn tasks(count: i32) -> Tasks {
    (0..count).map(|number| ("0".into(), number)).collect()
}

fn work(count: i32, standbys: usize) -> TaskSpec {
    TaskSpec {
        tasks: tasks(count),
        stateful: tasks(count),
        standbys,
    }
}

/// Runs the assignor on members given as process id and previous assignment.
fn run_assignor(previous: &[(&str, TaskSet)], work: &TaskSpec) -> Vec<TaskSet> {
    let processes: Vec<Arc<str>> = previous
        .iter()
        .map(|(process, _)| (*process).into())
        .collect();
    let workers = previous.iter().zip(&processes);
    let workers = workers.map(|((_, previous), process)| Worker {
        process,
        previous,
        offsets: NONE,
    });
    assign(&workers.collect::<Vec<_>>(), work)
}

fn new(process: &str) -> (&str, TaskSet) {
    (process, TaskSet::default())
}

/// Asserts that each task has one active and the configured standbys, all in different processes.
#[track_caller]
fn check(previous: &[(&str, TaskSet)], work: &TaskSpec) -> Vec<TaskSet> {
    let assignments = run_assignor(previous, work);
    let mut copies = BTreeMap::<&Task, BTreeSet<&str>>::new();
    for ((process, _), assignment) in previous.iter().zip(&assignments) {
        for task in assignment.active.iter().chain(&assignment.standby) {
            assert!(copies.entry(task).or_default().insert(process), "{task:?}");
        }
    }
    for task in &work.tasks {
        let active = assignments
            .iter()
            .filter(|assignment| assignment.active.contains(task));
        assert_eq!((active.count(), copies[task].len()), (1, 1 + work.standbys));
    }
    assignments
}

fn counts(assignments: &[TaskSet]) -> Vec<(usize, usize)> {
    let counts = assignments.iter();
    counts
        .map(|assignment| (assignment.active.len(), assignment.standby.len()))
        .collect()
}

#[test]
fn tasks_are_balanced_across_threads_and_processes() {
    let assignments = check(&[new("p"), new("p"), new("q")], &work(6, 0));
    assert_eq!(counts(&assignments), [(2, 0), (2, 0), (2, 0)]);
    assert_eq!(run_assignor(&[], &work(6, 0)), []);
    assert_eq!(
        counts(&check(&[new("p"), new("q")], &work(1, 1))),
        [(1, 0), (0, 1)]
    );
}

#[test]
fn a_new_member_gets_its_quota_and_nothing_else_moves() {
    let before = check(&[new("p"), new("q")], &work(6, 0));
    let previous = [("p", before[0].clone()), ("q", before[1].clone()), new("r")];

    let after = check(&previous, &work(6, 0));

    assert_eq!(counts(&after), [(2, 0); 3]);
    assert!(after[0].active.is_subset(&before[0].active));
    assert!(after[1].active.is_subset(&before[1].active));
}

#[test]
fn a_standby_is_promoted_when_the_active_member_leaves() {
    let assignment = |active: &[i32], standby: i32| TaskSet {
        active: active.iter().map(|number| ("0".into(), *number)).collect(),
        standby: [("0".into(), standby)].into(),
    };
    // Tasks 4 and 5 were with another process.
    let previous = [("p", assignment(&[0, 1], 5)), ("q", assignment(&[2, 3], 4))];

    let after = check(&previous, &work(6, 1));

    assert_eq!(after[0].active, assignment(&[0, 1, 5], 0).active);
    assert_eq!(after[1].active, assignment(&[2, 3, 4], 0).active);
}

#[test]
fn a_task_goes_to_the_member_that_reports_its_state() {
    let (p, q): (Arc<str>, Arc<str>) = ("p".into(), "q".into());
    let has_state: BTreeMap<Task, i64> = [(("0".into(), 1), 100)].into();
    let none = TaskSet::default();
    let worker = |process, offsets| Worker {
        process,
        previous: &none,
        offsets,
    };

    let assignments = assign(&[worker(&p, NONE), worker(&q, &has_state)], &work(2, 0));

    assert!(assignments[1].active.contains(&("0".into(), 1)));
}

#[test]
fn too_few_processes_result_in_fewer_standbys() {
    let assignments = run_assignor(&[new("p"), new("p")], &work(4, 2));
    assert_eq!(counts(&assignments), [(2, 0), (2, 0)]);
}
