//! Runs Kafka and Thalweg, as single brokers or clusters, in child processes that exit with this
//! one.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataRequest;
use thalweg_runtime::probe::free_ports;

use crate::connection::{Connection, Received};

const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The spacing of broker ids. Thalweg uses 1000, 2000 and so on; Kafka gets the same ids so that
/// responses match.
const ID_STEP: usize = 1000;

/// One of the two implementations being compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Kafka,
    Thalweg,
}

/// The nodes and listeners of one side.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Single,
    Cluster,
    /// A single broker that also has a SASL_PLAINTEXT listener.
    WithSasl,
}

/// One broker, or a cluster.
pub struct Brokers {
    pub side: Side,
    addresses: Vec<SocketAddr>,
    /// The processes that we started.
    nodes: Vec<Node>,
}

struct Node {
    spec: NodeSpec,
    child: Child,
    /// A node ends when its standard input does, even if we are killed.
    _input: ChildStdin,
}

/// Kafka settings that match Thalweg's behaviour or flags.
const KAFKA_SETTINGS: &[&str] = &[
    "listener.security.protocol.map=\
     PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "message.max.bytes=1048588",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=4",
    "transaction.state.log.num.partitions=4",
    "share.coordinator.state.topic.replication.factor=1",
    "share.coordinator.state.topic.min.isr=1",
    // Reassign immediately, as Thalweg does. A one-second interval makes responses
    // timing-dependent.
    "group.consumer.assignment.interval.ms=0",
    "group.share.assignment.interval.ms=0",
    // Abort timed-out transactions promptly, as Thalweg does.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=200",
];

/// Settings that the random sequences need on both brokers.
const SHARED_SETTINGS: &[&str] = &[
    // This check would delete empty groups at an unpredictable time.
    "offsets.retention.check.interval.ms=86400000",
    // Allow individual groups to configure short timeouts.
    "group.consumer.min.session.timeout.ms=1000",
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.share.min.session.timeout.ms=1000",
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.min.record.lock.duration.ms=1000",
    "group.streams.min.session.timeout.ms=1000",
    "group.streams.min.heartbeat.interval.ms=500",
];

/// Kafka settings that match Thalweg's defaults in a cluster.
const KAFKA_CLUSTER_SETTINGS: &[&str] = &[
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.replication.factor=3",
    "transaction.state.log.replication.factor=3",
    "transaction.state.log.min.isr=2",
    NO_MIGRATION,
];

/// A setting of both clusters. The single brokers are compared with migration enabled.
const NO_MIGRATION: &str = "group.consumer.migration.policy=disabled";

/// A node's id and listen addresses.
#[derive(Clone, Copy)]
struct NodeSpec {
    id: usize,
    clients: SocketAddr,
    /// The address for connections from other nodes.
    peers: SocketAddr,
    sasl: Option<SocketAddr>,
}

impl NodeSpec {
    /// Returns the listeners for clients, as the value of `listeners`.
    fn listeners(&self) -> String {
        let sasl = self.sasl.map(|it| format!(",SASL_PLAINTEXT://{it}"));
        format!("PLAINTEXT://{}{}", self.clients, sasl.unwrap_or_default())
    }
}

impl Brokers {
    /// Starts Kafka through the load generator, which downloads and configures it.
    pub fn kafka(
        loadgen: &Path,
        dir: &Path,
        shape: Shape,
        extra: &[String],
    ) -> Result<Self, String> {
        let specs = allocate_nodes(shape)?;
        let voters = specs.iter().map(|it| format!("{}@{}", it.id, it.peers));
        let voters = voters.collect::<Vec<_>>().join(",");
        let more = if shape == Shape::Cluster {
            KAFKA_CLUSTER_SETTINGS
        } else {
            &[]
        };
        let launch = |spec: &NodeSpec| {
            let NodeSpec {
                id, clients, peers, ..
            } = spec;
            let mut command = Command::new(loadgen);
            // Limit JIT compilation: the nodes start faster, and the load is light.
            command.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1");
            command.args(["kafka", "start", "--heap", "512m"]);
            command.args(["--node-id", &id.to_string()]);
            command.args(["--port", &clients.port().to_string()]);
            command.args(["--set", &format!("controller.quorum.voters={voters}")]);
            let listeners = spec.listeners();
            command.args([
                "--set",
                &format!("listeners={listeners},CONTROLLER://{peers}"),
            ]);
            command.args(["--set", &format!("advertised.listeners={listeners}")]);
            for setting in KAFKA_SETTINGS.iter().chain(SHARED_SETTINGS).chain(more) {
                command.args(["--set", setting]);
            }
            for setting in extra {
                command.args(["--set", setting]);
            }
            start(command, dir, "kafka", spec)
        };
        Self::await_ready(Side::Kafka, specs.iter().map(launch))
    }

    /// Attaches to a running Kafka, which is not stopped on drop.
    pub fn running_kafka(address: SocketAddr) -> Self {
        Self {
            side: Side::Kafka,
            addresses: vec![address],
            nodes: Vec::new(),
        }
    }

    pub fn thalweg(
        binary: &Path,
        dir: &Path,
        shape: Shape,
        extra: &[String],
    ) -> Result<Self, String> {
        let specs = allocate_nodes(shape)?;
        let peers = specs.iter().map(|it| it.peers.to_string());
        let peers = peers.collect::<Vec<_>>().join(",");
        let launch = |spec: &NodeSpec| {
            let mut command = Command::new(binary);
            command.args(["serve", "--cache-bytes", "64MiB", "--until-input-ends"]);
            match shape {
                Shape::WithSasl => {
                    command.arg(format!("--override=listeners={}", spec.listeners()))
                }
                _ => command.args(["--listen", &spec.clients.to_string()]),
            };
            // Set these as in Kafka's server.properties, so that both report the same config
            // source.
            command.args(["--override", "message.max.bytes=1048588"]);
            command.args(["--override", "socket.request.max.bytes=104857600"]);
            for setting in SHARED_SETTINGS {
                command.args(["--override", setting]);
            }
            if shape == Shape::Cluster {
                // Requesting more cores than exist disables pinning, so nodes are not pinned to the
                // same core.
                command.args(["--shards", "1", "--cores", "64"]);
                command.args(["--node-id", &(spec.id / ID_STEP).to_string()]);
                command.args(["--peers", &peers, "--override", NO_MIGRATION]);
            } else {
                command.args(["--cores", "2"]);
            }
            command.args(extra);
            start(command, dir, "thalweg", spec)
        };
        Self::await_ready(Side::Thalweg, specs.iter().map(launch))
    }

    /// Starts all nodes first, since they wait for each other, then waits until they are ready.
    fn await_ready(
        side: Side,
        nodes: impl Iterator<Item = Result<Node, String>>,
    ) -> Result<Self, String> {
        let nodes: Vec<Node> = nodes.collect::<Result<_, _>>()?;
        let addresses = nodes.iter().map(|node| node.spec.clients).collect();
        let mut brokers = Self {
            side,
            addresses,
            nodes,
        };
        let count = brokers.nodes.len();
        let until = Instant::now() + STARTUP_TIMEOUT;
        for node in &mut brokers.nodes {
            while !node.sees_brokers(count) {
                if let Ok(Some(status)) = node.child.try_wait() {
                    return Err(format!("{side:?} ended: {status}"));
                }
                if Instant::now() > until {
                    return Err(format!(
                        "{side:?} does not answer after {STARTUP_TIMEOUT:?}"
                    ));
                }
                thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(brokers)
    }

    /// Returns the client address of each node, in id order.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    /// Returns the address of the SASL listener, or that of a Kafka that was already running.
    pub fn sasl_address(&self) -> SocketAddr {
        let started = self.nodes.first().and_then(|node| node.spec.sasl);
        started.unwrap_or(self.addresses[0])
    }

    /// Returns whether all nodes are still running, and prints it if not.
    pub fn survived(&mut self) -> bool {
        let survived = self.nodes.iter_mut().all(Node::is_running);
        if !survived {
            println!("{:?} did not survive", self.side);
        }
        survived
    }
}

impl Node {
    /// Returns whether the node's Metadata response lists at least `count` brokers.
    fn sees_brokers(&self, count: usize) -> bool {
        let Ok(mut connection) = Connection::open(self.spec.clients) else {
            return false;
        };
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        connection.send(&request, 9).is_ok()
            && matches!(
                connection.receive::<MetadataRequest>(9),
                Ok(Received::Message(reply, _)) if reply.brokers.len() >= count
            )
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Brokers {
    fn drop(&mut self) {
        // Signal all nodes first: a Kafka node cannot shut down cleanly once the others are gone.
        for node in &self.nodes {
            // Stop gracefully: a killed load generator could not shut down the Kafka it started.
            let pid = node.child.id().to_string();
            let _ = Command::new("kill").args(["-TERM", &pid]).status();
        }
        let until = Instant::now() + Duration::from_secs(10);
        while self.nodes.iter_mut().any(Node::is_running) && Instant::now() < until {
            thread::sleep(Duration::from_millis(20));
        }
        for node in &mut self.nodes {
            let _ = (node.child.kill(), node.child.wait());
        }
    }
}

/// Starts a node in its own data directory, with its log files next to it.
fn start(mut command: Command, dir: &Path, name: &str, spec: &NodeSpec) -> Result<Node, String> {
    let data = dir.join(format!("{name}-{}", spec.id));
    let log = |end: &str| -> Result<File, String> {
        let path = data.with_extension(end);
        File::create(&path).map_err(|error| format!("{}: {error}", path.display()))
    };
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    command.arg("--data-dir").arg(&data).stdin(Stdio::piped());
    command.stdout(log("out")?).stderr(log("log")?);
    let mut child = command
        .spawn()
        .map_err(|error| format!("{:?}: {error}", command.get_program()))?;
    Ok(Node {
        spec: *spec,
        _input: child.stdin.take().ok_or("no standard input")?,
        child,
    })
}

/// Allocates ids and distinct free ports for the nodes.
fn allocate_nodes(shape: Shape) -> Result<Vec<NodeSpec>, String> {
    let count = if shape == Shape::Cluster { 3 } else { 1 };
    let addresses = free_ports(3 * count).map_err(|error| format!("free ports: {error}"))?;
    let nodes = addresses.as_chunks::<3>().0.iter().zip(1..);
    let spec = |(ports, number): (&[SocketAddr; 3], usize)| NodeSpec {
        id: number * ID_STEP,
        clients: ports[0],
        peers: ports[1],
        sasl: (shape == Shape::WithSasl).then_some(ports[2]),
    };
    Ok(nodes.map(spec).collect())
}
