//! `thalweg run --fault`: disturbs one partition leader after the other.
//!
//! The next fault waits until the cluster is healthy again, so only one node is affected at a time,
//! and a correct client must not lose a record.

use std::fmt;
use std::time::{Duration, Instant};

use thalweg_base::random::Random;
use thalweg_client::{Connector, RoutingTable};
use thalweg_runtime::process::Signal;

use super::flags::{Fault, Run};
use super::nodes::Nodes;
use super::print;
use super::session::{End, Session};
use crate::Failure;

/// How long a killed node stays down. That lets the others elect leaders, and clients find them.
const KILLED_FOR: Duration = Duration::from_millis(500);

pub(super) struct Injector {
    fault: Fault,
    every: Duration,
    seed: u64,
    random: Random,
    /// When the command started.
    started: Instant,
    injected: usize,
}

/// A partition, as `TOPIC-INDEX`, and the node that leads it.
#[derive(Debug)]
struct Leader {
    partition: String,
    node: u16,
}

impl fmt::Display for Leader {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "node {}, the leader of {}", self.node, self.partition)
    }
}

impl Injector {
    /// Returns `None` without `--fault`.
    pub(super) fn new(options: &Run) -> Option<Self> {
        let fresh = || u64::from(uuid::Uuid::new_v4().as_fields().0);
        let seed = options.seed.unwrap_or_else(fresh);
        Some(Self {
            fault: options.fault?,
            every: options.every,
            seed,
            random: Random::with_seed(seed),
            started: Instant::now(),
            injected: 0,
        })
    }

    /// Injects faults until the run is over.
    pub(super) fn run(&mut self, session: &mut Session, nodes: &mut Nodes) -> End {
        self.started = Instant::now();
        print(&format!("the faults have --seed {}", self.seed));
        loop {
            if let Err(end) = self.inject_next(session, nodes) {
                return end;
            }
        }
    }

    /// Prints the number of faults, because a test that has passed without any has shown nothing.
    pub(super) fn print_summary(&self) {
        match self.injected {
            0 => print("no fault was injected: the command ended too early, or used no topic"),
            1 => print("1 fault was injected"),
            count => print(&format!("{count} faults were injected")),
        }
    }

    fn inject_next(&mut self, session: &mut Session, nodes: &mut Nodes) -> Result<(), End> {
        session.sleep(nodes, self.every)?;
        let servers = nodes.servers().to_vec();
        let leaders = session.await_call(nodes, move || list_leaders(&servers))??;
        if leaders.is_empty() {
            return Ok(());
        }
        let leader = &leaders[self.random.below(leaders.len() as u64) as usize];
        let node = leader.node;
        self.injected += 1;
        match self.fault {
            Fault::Kill => {
                nodes.stop(node, Signal::KILL);
                self.report(&format!("killed {leader}"));
                self.start_again(session, nodes, node, KILLED_FOR)?;
            }
            Fault::Restart => {
                nodes.stop(node, Signal::TERMINATE);
                self.report(&format!("terminated {leader}"));
                self.start_again(session, nodes, node, Duration::ZERO)?;
            }
            Fault::Pause => {
                nodes.signal(node, Signal::STOP);
                self.report(&format!("paused {leader}"));
                session.sleep(nodes, self.every)?;
                nodes.signal(node, Signal::CONTINUE);
                self.report(&format!("resumed node {node}"));
            }
        }
        session.await_healthy(nodes, &[])
    }

    /// Starts `node`, which was told to stop, `delay` after it has exited.
    fn start_again(
        &self,
        session: &mut Session,
        nodes: &mut Nodes,
        node: u16,
        delay: Duration,
    ) -> Result<(), End> {
        session.await_exit(nodes, node)?;
        session.sleep(nodes, delay)?;
        nodes.start(node)?;
        self.report(&format!("started node {node}"));
        Ok(())
    }

    fn report(&self, action: &str) {
        let seconds = self.started.elapsed().as_secs_f64();
        print(&format!("{seconds:.1} s: {action}"));
    }
}

/// Lists the partitions that have a leader, ordered by name so that a seed repeats its choices.
/// Internal topics are left out: their many partitions would hide those that the command uses.
fn list_leaders(servers: &[String]) -> Result<Vec<Leader>, Failure> {
    let mut client = Connector::plaintext().connect(&servers.join(","))?;
    let mut metadata = client.metadata(None)?;
    metadata.topics.retain(|topic| !topic.is_internal);
    let mut led = RoutingTable::of(&metadata).by_address();
    let mut leaders = Vec::new();
    for (node, server) in (1..).zip(servers) {
        for (topic, index) in led.remove(server).unwrap_or_default() {
            let partition = format!("{topic}-{index}");
            leaders.push(Leader { partition, node });
        }
    }
    leaders.sort_by(|a, b| a.partition.cmp(&b.partition));
    Ok(leaders)
}
