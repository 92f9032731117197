//! The demo cluster's broker processes, and queries of their metadata.

use std::sync::Mutex;

use crate::Failure;
use crate::demo::Printer;
use crate::demo::broker::{self, BrokerOutput, driver_flag};
use crate::scratch::brokers::Brokers;
use crate::scratch::{self, Ports};
use thalweg_client::{Connector, RetryPolicy, RoutingTable, lock};

use super::TOPIC;

/// The demo's cluster.
pub struct Nodes {
    running: Mutex<Brokers>,
    /// The addresses of `--peers`.
    peers: Ports,
    /// The value of `--driver`, if any.
    driver: Option<String>,
    /// Further flags of every broker.
    flags: Vec<String>,
}

/// A started broker: its node id, output and client address.
pub struct StartedNode {
    pub node: u16,
    pub output: BrokerOutput,
    /// The client address, or an empty string before the node listens.
    pub server: String,
}

impl Nodes {
    pub fn start(
        count: u16,
        driver: Option<String>,
        flags: Vec<String>,
        printer: Printer,
    ) -> Result<(Self, Vec<StartedNode>), Failure> {
        let nodes = Self {
            running: Mutex::default(),
            peers: Ports::reserve(count)?,
            driver,
            flags,
        };
        let started = (1..=count).map(|node| nodes.spawn(&mut lock(&nodes.running), node, printer));
        let started = started.collect::<Result<_, _>>()?;
        Ok((nodes, started))
    }

    /// Starts a killed node again, with an empty data directory.
    pub fn restart(&self, node: u16, printer: Printer) -> Result<StartedNode, Failure> {
        let mut running = lock(&self.running);
        if running.is_empty() {
            return Err(Failure::failed("the demo is stopping"));
        }
        self.spawn(&mut running, node, printer)
    }

    fn spawn(
        &self,
        running: &mut Brokers,
        node: u16,
        printer: Printer,
    ) -> Result<StartedNode, Failure> {
        let (directory, peers) = (
            format!("thalweg-demo-{}-{node}", std::process::id()),
            &self.peers.addresses.join(","),
        );
        let driver = self.driver.as_deref();
        printer.print(&format!(
            "$ thalweg serve --node-id {node} --peers {peers} --data-dir {directory}{}\n",
            driver_flag(driver)
        ))?;
        let mut flags = Vec::from(scratch::member_flags(node, peers));
        flags.extend(scratch::SMALL_BROKER.map(str::to_owned));
        flags.extend_from_slice(&self.flags);
        let output = broker::start(running, node, &directory, driver, flags)?;
        Ok(StartedNode {
            node,
            output,
            server: String::new(),
        })
    }

    /// Kills a node with SIGKILL and removes its data directory.
    pub fn kill(&self, node: u16) -> Result<(), Failure> {
        // Hold the lock throughout: after Ctrl-C, the process exits as soon as `stop` returns.
        lock(&self.running).kill(node)
    }

    /// Kills the remaining nodes and removes their data. A controlled shutdown would only wait for
    /// a leader handover that cannot happen. Fails if a node had already exited.
    pub fn stop(&self) -> Result<(), Failure> {
        let mut running = lock(&self.running);
        let reaped = running.reap();
        running.kill_all().and(reaped)
    }
}

impl StartedNode {
    /// Waits until the node listens, and prints its address.
    pub fn await_start(&mut self, printer: Printer) -> Result<(), Failure> {
        self.server = self.output.await_start(|_| Ok(()))?.to_string();
        let console = self.output.console.as_ref();
        let console = console.map_or_else(String::new, |url| format!(", console at {url}"));
        printer.print(&format!(
            "node {}: process {}, serves clients at {}{console}\n",
            self.node, self.output.pid, self.server
        ))
    }
}

/// Waits until all brokers know each other and `topics`, and have all replicas in sync.
pub fn await_healthy(servers: &[String], topics: &[String]) -> Result<(), Failure> {
    RetryPolicy::default().run(|| scratch::check_healthy(&Connector::plaintext(), servers, topics))
}

/// The broker that leads most partitions.
pub struct BusiestLeader {
    pub server: String,
    pub partitions: usize,
    /// Whether the broker is also the controller, so that failover first needs a quorum election.
    pub is_controller: bool,
}

/// Returns the broker that leads the most partitions. Ties go to the controller, the worst case.
pub fn busiest_leader(servers: &[String]) -> Result<BusiestLeader, Failure> {
    let mut client = Connector::plaintext().connect(&servers.join(","))?;
    let metadata = client.metadata(Some(TOPIC))?;
    let table = RoutingTable::of(&metadata);
    let controller = table.brokers.get(&metadata.controller_id.0);
    let found = table
        .by_address()
        .into_iter()
        .map(|(server, partitions)| BusiestLeader {
            is_controller: Some(&server) == controller,
            server,
            partitions: partitions.len(),
        });
    let busiest = found.max_by_key(|one| (one.partitions, one.is_controller));
    busiest.ok_or_else(|| Failure::failed("no partition has a leader"))
}
