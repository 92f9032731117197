//! Assigns the tasks of a streams group, like Kafka's `sticky` assignor.
//!
//! A task stays with its current member, or goes to one that has its state, unless that member has
//! reached its quota. The remaining tasks go to the process with the fewest tasks per thread.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::TaskSet;
use super::topology::{Task, Tasks};

/// The assignor's name, as Kafka has it.
pub const NAME: &str = "sticky";

/// A member as input to the assignor.
#[derive(Clone, Debug)]
pub struct Worker<'a> {
    pub process: &'a Arc<str>,
    /// The member's previous target assignment.
    pub previous: &'a TaskSet,
    /// The changelog offsets that the member reports for its local task state.
    pub offsets: &'a BTreeMap<Task, i64>,
}

/// The tasks to assign.
#[derive(Clone, Debug, Default)]
pub struct TaskSpec {
    pub tasks: Tasks,
    /// The tasks that have state stores.
    pub stateful: Tasks,
    /// The number of standby replicas per stateful task.
    pub standbys: usize,
}

/// Returns each member's assignment, in the order of `workers`.
pub fn assign(workers: &[Worker<'_>], spec: &TaskSpec) -> Vec<TaskSet> {
    if workers.is_empty() {
        return Vec::new();
    }
    let mut assigner = Assigner::new(workers, spec);
    assigner.assign_active(spec);
    if spec.standbys > 0 {
        assigner.assign_standby(spec);
    }
    assigner.assignments
}

/// Orders tasks by partition first, because tasks of one partition often run together.
fn by_partition(one: &&Task, other: &&Task) -> Ordering {
    (one.1, &one.0).cmp(&(other.1, &other.0))
}

/// The task quota: the remaining tasks divided by the members that still have capacity.
#[derive(Debug)]
struct Quota {
    tasks: usize,
    members: usize,
    each: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        let each = tasks.div_ceil(members.max(1));
        Self {
            tasks,
            members,
            each,
        }
    }

    /// Recomputes the quota for the other members once a member's task `count` reaches it.
    fn on_assigned(&mut self, count: usize) {
        if count == self.each && self.members > 0 {
            *self = Self::new(self.tasks.saturating_sub(count), self.members - 1);
        }
    }
}

/// An assignment in progress. Members are indexes into `assignments`, and processes into
/// `processes`.
#[derive(Debug)]
struct Assigner {
    assignments: Vec<TaskSet>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    /// The processes ordered by ascending load.
    by_load: BTreeSet<(usize, usize)>,
    had_active: BTreeMap<Task, usize>,
    /// For each task the members that already hold its state: those that had a standby copy, then
    /// the others; in both, the most complete copy first.
    had_state: BTreeMap<Task, Vec<usize>>,
    active_quota: Quota,
    total_quota: Quota,
}

#[derive(Debug, Default)]
struct Process {
    members: Vec<usize>,
    tasks: BTreeSet<Task>,
    count: usize,
}

impl Process {
    /// Returns the number of tasks per member, in millionths.
    fn load(&self) -> usize {
        self.count * 1_000_000 / self.members.len().max(1)
    }
}

impl Assigner {
    fn new(workers: &[Worker<'_>], spec: &TaskSpec) -> Self {
        let (mut indexes, mut processes) = (BTreeMap::new(), Vec::<Process>::new());
        let mut process_of = Vec::with_capacity(workers.len());
        let (mut had_active, mut had_state) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for (member, worker) in workers.iter().enumerate() {
            let process = *indexes.entry(worker.process).or_insert(processes.len());
            if process == processes.len() {
                processes.push(Process::default());
            }
            processes[process].members.push(member);
            process_of.push(process);
            had_active.extend(
                worker
                    .previous
                    .active
                    .iter()
                    .map(|task| (task.clone(), member)),
            );
            let offset = |task: &Task| worker.offsets.get(task).copied().unwrap_or(0);
            for task in &worker.previous.standby {
                let found = (0, Reverse(offset(task)), member);
                had_state.entry(task.clone()).or_default().push(found);
            }
            let others = worker.offsets.iter();
            for (task, offset) in
                others.filter(|(task, _)| !worker.previous.standby.contains(*task))
            {
                let found = (1, Reverse(*offset), member);
                had_state.entry(task.clone()).or_default().push(found);
            }
        }
        let ranked = had_state.into_iter().map(|(task, mut found)| {
            found.sort_unstable();
            (
                task,
                found.into_iter().map(|(_, _, member)| member).collect(),
            )
        });
        let copies = spec.stateful.len() * spec.standbys;
        Self {
            assignments: vec![TaskSet::default(); workers.len()],
            process_of,
            by_load: (0..processes.len()).map(|index| (0, index)).collect(),
            processes,
            had_active,
            had_state: ranked.collect(),
            active_quota: Quota::new(spec.tasks.len(), workers.len()),
            total_quota: Quota::new(spec.tasks.len() + copies, workers.len()),
        }
    }

    fn count(&self, member: usize) -> usize {
        self.assignments[member].len()
    }

    fn process(&self, member: usize) -> &Process {
        &self.processes[self.process_of[member]]
    }

    fn assign_task(&mut self, member: usize, task: &Task, is_active: bool) {
        let assignment = &mut self.assignments[member];
        if is_active {
            assignment.active.insert(task.clone())
        } else {
            assignment.standby.insert(task.clone())
        };
        let index = self.process_of[member];
        let process = &mut self.processes[index];
        self.by_load.remove(&(process.load(), index));
        process.tasks.insert(task.clone());
        process.count += 1;
        self.by_load.insert((process.load(), index));
        let count = self.count(member);
        if is_active {
            self.active_quota.on_assigned(count);
        }
        self.total_quota.on_assigned(count);
    }

    fn assign_active(&mut self, spec: &TaskSpec) {
        let mut left: Vec<&Task> = spec.tasks.iter().collect();
        left.sort_by(by_partition);
        left.retain(|task| {
            let before = self.had_active.get(*task).copied();
            !self.try_assign_active(before, task)
        });
        left.retain(|task| {
            let best = self.with_state(task, false);
            !self.try_assign_active(best, task)
        });
        left.sort_unstable();
        for task in left {
            let process = self.least_loaded_process(|_| true);
            if let Some(member) = process.and_then(|process| self.least_loaded_member(process)) {
                self.assign_task(member, task, true);
            }
        }
    }

    /// Assigns an active task to `member` if it is below its quota. Returns true if assigned.
    fn try_assign_active(&mut self, member: Option<usize>, task: &Task) -> bool {
        let member = member.filter(|member| self.count(*member) < self.active_quota.each);
        if let Some(member) = member {
            self.assign_task(member, task, true);
        }
        member.is_some()
    }

    /// Picks a lightly loaded member that has the task's state. If `is_new` is set, skips processes
    /// that were already assigned the task.
    fn with_state(&self, task: &Task, is_new: bool) -> Option<usize> {
        let mut best: Option<usize> = None;
        for member in self.had_state.get(task)? {
            if is_new && self.process(*member).tasks.contains(task) {
                continue;
            }
            let is_better = best.is_none_or(|best| {
                self.process(*member).load() < self.process(best).load()
                    && self.count(*member) < self.count(best)
            });
            if is_better {
                best = Some(*member);
            }
        }
        best
    }

    /// Returns the least loaded process that satisfies `is_eligible`.
    fn least_loaded_process(&self, is_eligible: impl Fn(&Process) -> bool) -> Option<usize> {
        let mut indexes = self.by_load.iter().map(|(_, index)| *index);
        indexes.find(|index| is_eligible(&self.processes[*index]))
    }

    fn least_loaded_member(&self, process: usize) -> Option<usize> {
        let members = self.processes[process].members.iter();
        members.copied().min_by_key(|member| self.count(*member))
    }

    fn assign_standby(&mut self, spec: &TaskSpec) {
        let mut tasks: Vec<&Task> = spec.stateful.iter().collect();
        tasks.sort_by(by_partition);
        let mut left = Vec::new();
        for task in tasks.into_iter().rev() {
            let given = (0..spec.standbys).take_while(|_| self.try_sticky_standby(task));
            let missing = spec.standbys - given.count();
            left.extend((missing > 0).then_some((task, missing)));
        }
        left.sort_unstable();
        for (task, missing) in left.into_iter().rev() {
            for _ in 0..missing {
                let process = self.least_loaded_process(|process| !process.tasks.contains(task));
                // There are fewer processes than configured replicas.
                let Some(process) = process else {
                    break;
                };
                if let Some(member) = self.least_loaded_member(process) {
                    self.assign_task(member, task, false);
                }
            }
        }
    }

    /// Assigns a standby to a previous owner of the task below its quota. Returns true if assigned.
    fn try_sticky_standby(&mut self, task: &Task) -> bool {
        let has_capacity =
            |assigner: &Self, member: &usize| assigner.count(*member) < assigner.total_quota.each;
        let active = self.had_active.get(task).copied();
        let active = active.filter(|member| !self.process(*member).tasks.contains(task));
        let found = active
            .filter(|member| has_capacity(self, member))
            .or_else(|| {
                let best = self.with_state(task, true);
                best.filter(|member| has_capacity(self, member))
            });
        if let Some(member) = found {
            self.assign_task(member, task, false);
        }
        found.is_some()
    }
}

#[cfg(test)]
mod tests;
