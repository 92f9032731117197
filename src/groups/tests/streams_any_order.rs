//! Randomized test with joins, crashes, lost responses, write failures and failovers: no task is
//! ever active twice or in one process twice, and each becomes active in the members' own view.

use std::collections::{BTreeMap, BTreeSet};

use super::super::streams::member::TaskSet;
use super::super::streams::request::StreamsHeartbeat;
use super::super::streams::topology::Task;
use super::streams::{heartbeat, joining, ready};
use super::*;

const WALKS: u64 = 200;
const STEPS_PER_WALK: u64 = 200;
const MEMBERS_MAX: usize = 6;
const PROCESSES: u32 = 3;
const TASKS: u32 = 4;

/// A simulated stream thread that follows the protocol.
#[derive(Debug, Default)]
struct Thread {
    epoch: i32,
    owned: TaskSet,
    /// Whether it repeats a failed heartbeat unchanged. Other threads then report their tasks.
    repeats_unchanged: bool,
    /// The tasks of its last successful heartbeat. It omits them while they are unchanged.
    reported: Option<TaskSet>,
    /// The token of the request in flight.
    in_flight: Option<u64>,
}

struct Walk {
    world: World,
    threads: BTreeMap<u32, Thread>,
    names: u32,
}

fn process(name: u32) -> String {
    format!("process-{}", name % PROCESSES)
}

impl Walk {
    fn new(standbys: i32) -> Self {
        let mut world = ready(standbys);
        for name in ["t", "counts"] {
            let id = world.groups.topics.find(name).expect("a topic").id;
            world.groups.topics.put(&name.into(), id, TASKS);
        }
        Self {
            world,
            threads: BTreeMap::new(),
            names: 0,
        }
    }

    fn step(&mut self, random: &mut Random) {
        match random.below(40) {
            0..3 if self.threads.len() < MEMBERS_MAX => {
                self.names += 1;
                let thread = Thread {
                    repeats_unchanged: random.below(2) == 0,
                    ..Thread::default()
                };
                self.threads.insert(self.names, thread);
            }
            3 => self.remove_thread(random, true),
            4 => self.remove_thread(random, false),
            5 => self.world.complete_writes(Err(GroupError::NotAvailable)),
            6 | 20..24 => {
                if let Some(name) = self.any(random) {
                    self.act(name);
                    (self.threads.entry(name)).and_modify(|it| it.in_flight = None);
                }
            }
            7 if random.below(4) == 0 => self.move_coordinator(),
            8 => self.advance(),
            9..20 => self.world.flush(),
            _ => {
                if let Some(name) = self.any(random) {
                    self.act(name);
                }
            }
        }
        self.deliver();
    }

    fn any(&self, random: &mut Random) -> Option<u32> {
        let index = random.below(self.threads.len().max(1) as u64) as usize;
        self.threads.keys().nth(index).copied()
    }

    /// Removes a random thread, which either leaves the group or crashes.
    fn remove_thread(&mut self, random: &mut Random, leaves: bool) {
        let name = self.any(random);
        if let Some(name) = name.filter(|name| self.threads.remove(name).is_some() && leaves) {
            let leaving = heartbeat(&name.to_string(), -1, &TaskSet::default());
            self.world
                .send(GroupRequest::StreamsBeat(Box::new(leaving)));
        }
    }

    fn act(&mut self, name: u32) {
        let thread = self.threads.get_mut(&name);
        let Some(thread) = thread.filter(|thread| thread.in_flight.is_none()) else {
            return;
        };
        let id = name.to_string();
        let mut request = match thread.epoch {
            0 => StreamsHeartbeat {
                rebalance_timeout_ms: LONG_REBALANCE_MS,
                ..joining(&id)
            },
            epoch => heartbeat(&id, epoch, &thread.owned),
        };
        if thread.reported.as_ref() == Some(&thread.owned) {
            request.owned = None;
        }
        if request.owned.is_some() || !thread.repeats_unchanged {
            thread.reported = None;
        }
        request.process = request.process.map(|_| process(name).into());
        thread.in_flight = Some(
            self.world
                .send(GroupRequest::StreamsBeat(Box::new(request))),
        );
    }

    /// Fails over, losing the pending writes and the responses that wait for them.
    fn move_coordinator(&mut self) {
        self.world.fail_over();
        for thread in self.threads.values_mut() {
            thread.in_flight = None;
        }
    }

    /// Has every thread send a heartbeat, then advances the clock.
    fn advance(&mut self) {
        let names: Vec<u32> = self.threads.keys().copied().collect();
        for name in names {
            self.act(name);
            self.world.flush();
            self.deliver();
        }
        self.world.advance_ms(2_500);
        self.deliver();
    }

    /// Delivers the responses and asserts that no task has conflicting owners.
    fn deliver(&mut self) {
        let responses = std::mem::take(&mut self.world.responses).into_iter();
        let mut responses: BTreeMap<u64, GroupResponse> = responses
            .map(|(caller, response)| (caller.token, response))
            .collect();
        for thread in self.threads.values_mut() {
            match thread
                .in_flight
                .and_then(|in_flight| responses.remove(&in_flight))
            {
                Some(GroupResponse::StreamsBeaten(Ok(result))) => {
                    thread.epoch = result.epoch;
                    thread.reported = Some(thread.owned.clone());
                    thread.owned = result.assigned.unwrap_or(std::mem::take(&mut thread.owned));
                }
                Some(GroupResponse::StreamsBeaten(Err(GroupError::NotAvailable))) => {}
                Some(_) => {
                    *thread = Thread {
                        repeats_unchanged: thread.repeats_unchanged,
                        ..Thread::default()
                    }
                }
                None => continue,
            }
            thread.in_flight = None;
        }
        let (mut working, mut having) = (BTreeSet::new(), BTreeSet::new());
        for (name, thread) in &self.threads {
            for task in &thread.owned.active {
                assert!(
                    working.insert(task),
                    "{task:?} is active twice: {:#?}",
                    self.threads
                );
            }
            for task in thread.owned.active.iter().chain(&thread.owned.standby) {
                let is_new = having.insert((process(*name), task));
                assert!(
                    is_new,
                    "{task:?} is in a process twice: {:#?}",
                    self.threads
                );
            }
        }
    }

    /// Runs without faults for a while, then asserts that the rebalance has ended, and that all
    /// tasks are active.
    fn settle(&mut self) {
        for _ in 0..60 {
            self.advance();
        }
        let active = self.threads.values().flat_map(|it| &it.owned.active);
        let active: BTreeSet<&Task> = active.collect();
        let expected = if self.threads.is_empty() { 0 } else { TASKS };
        assert_eq!(active.len(), expected as usize, "{:#?}", self.threads);
        let mut groups = self.world.groups.groups.values();
        if let Some(group) = groups.find_map(|it| it.streams.as_ref()) {
            let is_settled = self.threads.is_empty() || group.is_stable();
            assert!(is_settled, "{group:#?} {:#?}", self.threads);
        }
    }
}

#[test]
fn no_task_is_active_twice_and_all_are_eventually_assigned() {
    let mut random = Random::for_fuzz("streams groups in any order");
    for walk in 0..WALKS {
        let mut random = random.fork(walk);
        let mut walk = Walk::new(random.below(2) as i32);
        for _ in 0..STEPS_PER_WALK {
            walk.step(&mut random);
        }
        walk.settle();
    }
}
