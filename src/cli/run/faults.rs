//! Injects the faults of `run --fault`, and those that `thalweg fault` requests.
//!
//! The next fault waits until the cluster is healthy again, so only one node is affected at a time,
//! and a correct client must not lose a record. A request ends a long fault early, so its wait does
//! not depend on the length of that fault.

use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use serde_json::json;
use thalweg_base::random::Random;
use thalweg_runtime::process::Signal;

use super::control::Call;
use super::flags::{FaultKind, Run};
use super::leaders::{self, Leader, Partition};
use super::nodes::Nodes;
use super::print;
use super::session::{End, POLL_INTERVAL, Session};
use crate::Failure;

/// How long `--fault kill` keeps a node down. That lets the others elect leaders, and clients find
/// them.
const KILLED_FOR: Duration = Duration::from_millis(500);
/// A slow node alternates between these two. The stop is too short for an election.
const SLOW_STOPPED_FOR: Duration = Duration::from_millis(100);
const SLOW_RUNNING_FOR: Duration = Duration::from_millis(20);

/// The default length of a requested fault, which no later request cuts short. Tests that run in
/// parallel would otherwise end each other's faults, and pass without meeting any.
pub(super) const ASSURED_LENGTH: Duration = Duration::from_secs(5);

/// The settings of `--fault`.
#[derive(Clone, Copy)]
struct Schedule {
    kind: FaultKind,
    every: Duration,
}

pub(super) struct Injector<'a> {
    session: &'a mut Session,
    nodes: &'a mut Nodes,
    schedule: Option<Schedule>,
    random: Random,
    calls: Receiver<Call>,
    /// The request that has ended a wait, and is served next.
    next_call: Option<Call>,
    /// Until when further requests wait.
    assured_until: Instant,
    /// Whether the cluster has not been seen healthy since the last fault.
    is_recovering: bool,
    /// When the command started.
    started: Instant,
    injected: usize,
}

impl<'a> Injector<'a> {
    /// Injects faults until the run is over. Returns why it is, and the line that counts them.
    pub(super) fn run(
        options: &Run,
        calls: Receiver<Call>,
        session: &'a mut Session,
        nodes: &'a mut Nodes,
    ) -> (End, Option<String>) {
        let fresh = || u64::from(uuid::Uuid::new_v4().as_fields().0);
        let (seed, every) = (options.seed.unwrap_or_else(fresh), options.every);
        if options.fault.is_some() {
            print(&format!("the faults have --seed {seed}"));
        }
        let mut injector = Self {
            session,
            nodes,
            schedule: options.fault.map(|kind| Schedule { kind, every }),
            random: Random::with_seed(seed),
            calls,
            next_call: None,
            assured_until: Instant::now(),
            is_recovering: false,
            started: Instant::now(),
            injected: 0,
        };
        loop {
            if let Err(end) = injector.inject_next() {
                return (end, injector.summary());
            }
        }
    }

    /// Counts the faults, because a test that has passed without any has shown nothing.
    fn summary(&self) -> Option<String> {
        let none = "no fault was injected: the command ended too early, or used no topic";
        match self.injected {
            0 => self.schedule.map(|_| none.to_owned()),
            1 => Some("1 fault was injected".to_owned()),
            count => Some(format!("{count} faults were injected")),
        }
    }

    fn inject_next(&mut self) -> Result<(), End> {
        if self.schedule.is_some() {
            self.await_recovery()??;
        }
        self.sleep_until_call(self.schedule.map_or(Duration::MAX, |it| it.every))?;
        match (self.next_call.take(), self.schedule) {
            (Some(call), _) => self.serve(call),
            (None, Some(schedule)) => self.inject_at_random(schedule),
            (None, None) => Ok(()),
        }
    }

    fn inject_at_random(&mut self, Schedule { kind, every }: Schedule) -> Result<(), End> {
        let leaders = self.session.await_call(self.nodes, leaders::list)??;
        if leaders.is_empty() {
            return Ok(());
        }
        let leader = &leaders[self.random.below(leaders.len() as u64) as usize];
        let length = match kind {
            FaultKind::Kill => KILLED_FOR,
            FaultKind::Restart => Duration::ZERO,
            FaultKind::Pause | FaultKind::Slow => every,
        };
        self.begin(kind, leader)?;
        self.end_after(length, kind, leader.node)
    }

    /// Injects a requested fault. If that is not possible, the request fails and the run goes on.
    fn serve(&mut self, call: Call) -> Result<(), End> {
        let request = call.request.clone();
        let leader = match self.await_recovery()? {
            Ok(()) => self.await_leader(&request.partition)?,
            Err(failure) => Err(failure),
        };
        let leader = match leader {
            Ok(leader) if call.is_awaited() => leader,
            Ok(_) => return Ok(()),
            Err(failure) => {
                call.respond(Err(failure));
                return Ok(());
            }
        };
        let mut response = request.to_json();
        response["node"] = json!(leader.node);
        response["broker_id"] = json!(leader.broker_id);
        response["address"] = json!(self.nodes.server(leader.node));
        self.begin(request.kind, &leader)?;
        if request.kind != FaultKind::Restart {
            call.respond(Ok(response));
            self.assured_until = Instant::now() + request.length.min(ASSURED_LENGTH);
            return self.end_after(request.length, request.kind, leader.node);
        }
        self.end_after(Duration::ZERO, request.kind, leader.node)?;
        // All nodes must answer for this, so also the restarted one.
        call.respond(self.await_leader(&request.partition)?.map(|_| response));
        Ok(())
    }

    fn await_recovery(&mut self) -> Result<Result<(), Failure>, End> {
        if !self.is_recovering {
            return Ok(Ok(()));
        }
        let result = self.session.await_healthy(self.nodes, &[])?;
        self.is_recovering = result.is_err();
        Ok(result)
    }

    fn await_leader(&mut self, partition: &Partition) -> Result<Result<Leader, Failure>, End> {
        let found = self.session.retry(self.nodes, |session, nodes| {
            let partition = partition.clone();
            session.await_call(nodes, move |access| leaders::find(access, &partition))
        });
        Ok(found?.flatten())
    }

    /// Signals the leader, and waits until its process has exited or stopped.
    fn begin(&mut self, kind: FaultKind, leader: &Leader) -> Result<(), End> {
        let (node, brokers) = (leader.node, &mut self.nodes.brokers);
        let (signal, verb) = match kind {
            FaultKind::Kill => (Signal::KILL, "killed"),
            FaultKind::Restart => (Signal::TERMINATE, "terminated"),
            FaultKind::Pause => (Signal::STOP, "paused"),
            FaultKind::Slow => (Signal::STOP, "slowed"),
        };
        match signal {
            Signal::STOP => brokers.signal(node, signal),
            _ => brokers.stop(node, signal),
        }
        self.injected += 1;
        self.is_recovering = true;
        self.report(&format!("{verb} {leader}"));
        Ok(self.session.retry(self.nodes, |_, nodes| {
            let is_stopped = !nodes.brokers.is_running(node) || nodes.brokers.is_paused(node);
            let failure = || Failure::try_again(format!("node {node} has not stopped"));
            Ok(is_stopped.then_some(()).ok_or_else(failure))
        })??)
    }

    /// Keeps a fault up for `length` or until the next request, and then ends it.
    fn end_after(&mut self, length: Duration, kind: FaultKind, node: u16) -> Result<(), End> {
        match kind {
            FaultKind::Slow => self.throttle(node, length)?,
            _ => self.sleep_until_call(length)?,
        }
        if self.nodes.brokers.is_running(node) {
            self.nodes.brokers.signal(node, Signal::CONTINUE);
            self.report(&format!("resumed node {node}"));
        } else {
            self.nodes.start(node)?;
            self.report(&format!("started node {node}"));
        }
        Ok(())
    }

    fn throttle(&mut self, node: u16, length: Duration) -> Result<(), End> {
        let started = Instant::now();
        while started.elapsed() < length && self.next_call.is_none() {
            self.nodes.brokers.signal(node, Signal::STOP);
            self.sleep_until_call(SLOW_STOPPED_FOR)?;
            self.nodes.brokers.signal(node, Signal::CONTINUE);
            self.sleep_until_call(SLOW_RUNNING_FOR)?;
        }
        Ok(())
    }

    /// Sleeps for `length`, or until there is a `next_call`.
    fn sleep_until_call(&mut self, length: Duration) -> Result<(), End> {
        let started = Instant::now();
        while let Some(left) = length.checked_sub(started.elapsed()) {
            if self.next_call.is_none() && Instant::now() >= self.assured_until {
                self.next_call = self.calls.try_recv().ok();
            }
            if self.next_call.is_some() {
                break;
            }
            self.session.poll(self.nodes, left.min(POLL_INTERVAL))?;
        }
        Ok(())
    }

    fn report(&self, action: &str) {
        let seconds = self.started.elapsed().as_secs_f64();
        print(&format!("{seconds:.1} s: {action}"));
    }
}
