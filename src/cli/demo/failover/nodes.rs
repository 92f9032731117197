//! The demo cluster's broker processes, and queries of their metadata.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Mutex;

use crate::Failure;
use crate::demo::Printer;
use crate::demo::broker::{BrokerOutput, BrokerProcess, driver_flag};
use thalweg_client::{Connector, RetryPolicy, RoutingTable, lock};
use thalweg_runtime::probe;
use thalweg_wire::messages::MetadataResponse;

use super::TOPIC;

/// The cache size of each broker. Most records are read back from disk, seconds after the write.
const CACHE: &str = "64MiB";

/// The demo's cluster.
pub struct Nodes {
    /// The running broker processes by node id. Killed and stopped nodes are removed.
    running: Mutex<BTreeMap<u16, BrokerProcess>>,
    /// The value of `--peers`.
    peers: String,
    /// The value of `--driver`, if any.
    driver: Option<String>,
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
        printer: Printer,
    ) -> Result<(Self, Vec<StartedNode>), Failure> {
        let peers = probe::free_ports(count.into())
            .map_err(|error| Failure::unavailable(format!("no port is free: {error}")))?;
        let peers: Vec<String> = peers.iter().map(SocketAddr::to_string).collect();
        let nodes = Self {
            running: Mutex::default(),
            peers: peers.join(","),
            driver,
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
        running: &mut BTreeMap<u16, BrokerProcess>,
        node: u16,
        printer: Printer,
    ) -> Result<StartedNode, Failure> {
        // Request more cores than exist to disable pinning, or every broker would pin to the first
        // CPU.
        let cores = (probe::processors().allowed.len() + 1).min(256);
        let (directory, peers) = (
            format!("thalweg-demo-{}-{node}", std::process::id()),
            &self.peers,
        );
        let driver = self.driver.as_deref();
        printer.print(&format!(
            "$ thalweg serve --node-id {node} --peers {peers} --data-dir {directory}{}\n",
            driver_flag(driver)
        ))?;
        let flags = [
            ("--node-id", node.to_string()),
            ("--peers", peers.clone()),
            ("--cores", cores.to_string()),
            ("--shards", "1".to_owned()),
            ("--cache-bytes", CACHE.to_owned()),
        ];
        let flags = flags.map(|(name, value)| format!("{name}={value}"));
        let (process, output) = BrokerProcess::start_in(PathBuf::from(directory), driver, &flags)?;
        running.insert(node, process);
        Ok(StartedNode {
            node,
            output,
            server: String::new(),
        })
    }

    /// Kills a node with SIGKILL and removes its data directory.
    pub fn kill(&self, node: u16) -> Result<(), Failure> {
        // Hold the lock throughout: after Ctrl-C, the process exits as soon as `stop` returns.
        let mut running = lock(&self.running);
        running.remove(&node).map_or(Ok(()), BrokerProcess::kill)
    }

    /// Kills the remaining nodes and removes their data. A controlled shutdown would only wait for
    /// a leader handover that cannot happen. Fails if a node had already exited.
    pub fn stop(&self) -> Result<(), Failure> {
        let running = std::mem::take(&mut *lock(&self.running));
        let mut stopped = Ok(());
        for (node, mut process) in running {
            let ended = process.exit_status().map_or(Ok(()), |status| {
                Err(Failure::failed(format!(
                    "node {node} ended by itself ({status}); see its output above"
                )))
            });
            stopped = stopped.and(process.kill()).and(ended);
        }
        stopped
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

/// Fetches the metadata of the brokers and the demo topic.
fn fetch_metadata(servers: &str) -> Result<MetadataResponse, Failure> {
    let mut client = Connector::plaintext().connect(servers)?;
    client.metadata(Some(TOPIC))
}

/// Waits until every broker's metadata lists all brokers.
pub fn await_all(servers: &[String]) -> Result<(), Failure> {
    let all = servers.len();
    for server in servers {
        RetryPolicy::default().run(|| match fetch_metadata(server)?.brokers.len() {
            listed if listed == all => Ok(()),
            listed => Err(Failure::try_again(format!(
                "{server} knows {listed} of {all} brokers"
            ))),
        })?;
    }
    Ok(())
}

/// Waits until every broker is in the ISR of every partition.
pub fn await_replicas(servers: &[String]) -> Result<(), Failure> {
    RetryPolicy::default().run(|| {
        let metadata = fetch_metadata(&servers.join(","))?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let mut whole = partitions.filter(|one| one.isr_nodes.len() == servers.len());
        if whole.by_ref().count() == super::PARTITIONS as usize {
            Ok(())
        } else {
            Err(Failure::try_again("some partitions lack replicas"))
        }
    })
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
    let metadata = fetch_metadata(&servers.join(","))?;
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
