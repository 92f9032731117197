//! Both sides as processes, none of which outlives us: a broker each, or as many nodes.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataRequest;
use thalweg::runtime::probe::free_ports;

use crate::connection::{Connection, Received};

const READY: Duration = Duration::from_secs(120);

/// Thalweg's nodes call themselves 1000, 2000 and so on. Kafka's get the same ids, so that ids need
/// no excuse.
const ID_STEP: usize = 1000;

/// Which of the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Kafka,
    Thalweg,
}

/// One broker, or a cluster.
pub struct Brokers {
    pub side: Side,
    addresses: Vec<SocketAddr>,
    /// The processes that we started.
    nodes: Vec<Node>,
}

struct Node {
    address: SocketAddr,
    child: Child,
    /// A node ends when its standard input does, even if we are killed.
    _input: ChildStdin,
}

/// What both are started with, under Kafka's names; Thalweg's are flags where they exist.
const KAFKA_SETTINGS: &[&str] = &[
    "message.max.bytes=1048588",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=4",
    "transaction.state.log.num.partitions=4",
    "share.coordinator.state.topic.replication.factor=1",
    "share.coordinator.state.topic.min.isr=1",
    // As soon as members change, as here: one of a second makes answers depend on the time.
    "group.consumer.assignment.interval.ms=0",
    "group.share.assignment.interval.ms=0",
    // A transaction that has timed out is aborted soon, as here.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=200",
];

/// What the random sequences need of both.
const SHARED_SETTINGS: &[&str] = &[
    // This check deletes empty groups, at a moment that no sequence knows.
    "offsets.retention.check.interval.ms=86400000",
    // Single groups may have short timeouts.
    "group.consumer.min.session.timeout.ms=1000",
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.share.min.session.timeout.ms=1000",
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.min.record.lock.duration.ms=1000",
    "group.streams.min.session.timeout.ms=1000",
    "group.streams.min.heartbeat.interval.ms=500",
];

/// Of several nodes, as Thalweg has it by itself.
const KAFKA_SETTINGS_OF_SEVERAL: &[&str] = &[
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.replication.factor=3",
    "transaction.state.log.replication.factor=3",
    "transaction.state.log.min.isr=2",
];

/// Where a node listens.
#[derive(Clone, Copy)]
struct Seat {
    id: usize,
    clients: SocketAddr,
    /// Where the other nodes find it.
    peers: SocketAddr,
}

impl Brokers {
    /// Kafka by way of the load generator, which fetches its jars and knows its settings.
    pub fn kafka(
        loadgen: &Path,
        folder: &Path,
        count: usize,
        extra: &[String],
    ) -> Result<Self, String> {
        let seats = seats(count)?;
        let voters = seats.iter().map(|it| format!("{}@{}", it.id, it.peers));
        let voters = voters.collect::<Vec<_>>().join(",");
        let more = if count > 1 {
            KAFKA_SETTINGS_OF_SEVERAL
        } else {
            &[]
        };
        let launch = |seat: &Seat| {
            let Seat { id, clients, peers } = seat;
            let mut command = Command::new(loadgen);
            // Compiled in haste, three of them start sooner, and there is little to do.
            command.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1");
            command.args(["kafka", "start", "--heap", "512m"]);
            command.args(["--node-id", &id.to_string()]);
            command.args(["--port", &clients.port().to_string()]);
            command.args(["--set", &format!("controller.quorum.voters={voters}")]);
            let listeners = format!("listeners=PLAINTEXT://{clients},CONTROLLER://{peers}");
            command.args(["--set", &listeners]);
            for setting in KAFKA_SETTINGS.iter().chain(SHARED_SETTINGS).chain(more) {
                command.args(["--set", setting]);
            }
            for setting in extra {
                command.args(["--set", setting]);
            }
            start(command, folder, "kafka", seat)
        };
        Self::of(Side::Kafka, seats.iter().map(launch))
    }

    /// A Kafka that is running already, and is left running.
    pub fn running_kafka(address: SocketAddr) -> Self {
        Self {
            side: Side::Kafka,
            addresses: vec![address],
            nodes: Vec::new(),
        }
    }

    pub fn thalweg(
        binary: &Path,
        folder: &Path,
        count: usize,
        extra: &[String],
    ) -> Result<Self, String> {
        let seats = seats(count)?;
        let peers = seats.iter().map(|it| it.peers.to_string());
        let peers = peers.collect::<Vec<_>>().join(",");
        let launch = |seat: &Seat| {
            let mut command = Command::new(binary);
            command.args(["serve", "--cache-bytes", "64MiB", "--until-input-ends"]);
            command.args(["--listen", &seat.clients.to_string()]);
            // What Kafka's server.properties says of these, so that both tell the same source.
            command.args(["--override", "message.max.bytes=1048588"]);
            command.args(["--override", "socket.request.max.bytes=104857600"]);
            for setting in SHARED_SETTINGS {
                command.args(["--override", setting]);
            }
            if count > 1 {
                // With more cores than there are, no node ties its thread to one that others use.
                command.args(["--shards", "1", "--cores", "64"]);
                command.args(["--node-id", &(seat.id / ID_STEP).to_string()]);
                command.args(["--peers", &peers]);
            } else {
                command.args(["--cores", "2"]);
            }
            command.args(extra);
            start(command, folder, "thalweg", seat)
        };
        Self::of(Side::Thalweg, seats.iter().map(launch))
    }

    /// Nodes that are started all at once, as each waits for the others.
    fn of(side: Side, nodes: impl Iterator<Item = Result<Node, String>>) -> Result<Self, String> {
        let nodes: Vec<Node> = nodes.collect::<Result<_, _>>()?;
        let addresses = nodes.iter().map(|node| node.address).collect();
        let mut brokers = Self {
            side,
            addresses,
            nodes,
        };
        let count = brokers.nodes.len();
        let until = Instant::now() + READY;
        for node in &mut brokers.nodes {
            while !node.knows(count) {
                if let Ok(Some(status)) = node.child.try_wait() {
                    return Err(format!("{side:?} ended: {status}"));
                }
                if Instant::now() > until {
                    return Err(format!("{side:?} does not answer after {READY:?}"));
                }
                thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(brokers)
    }

    /// By which each node is reached, in the order of their ids.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    /// All still running, as they should after every script.
    pub fn live(&mut self) -> bool {
        self.nodes.iter_mut().all(Node::lives)
    }
}

impl Node {
    /// It answers, and tells of so many nodes.
    fn knows(&self, count: usize) -> bool {
        let Ok(mut connection) = Connection::open(self.address) else {
            return false;
        };
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        connection.send(&request, 9).is_ok()
            && matches!(
                connection.receive::<MetadataRequest>(9),
                Ok(Received::Message(reply, _)) if reply.brokers.len() >= count
            )
    }

    fn lives(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Brokers {
    fn drop(&mut self) {
        // All are told first: a node of Kafka's does not end well without the others.
        for node in &self.nodes {
            // The end of standard input stops it and what it started; killed, the load generator
            // would leave its Kafka to the kernel's mercy.
            let pid = node.child.id().to_string();
            let _ = Command::new("kill").args(["-TERM", &pid]).status();
        }
        let until = Instant::now() + Duration::from_secs(10);
        while self.nodes.iter_mut().any(Node::lives) && Instant::now() < until {
            thread::sleep(Duration::from_millis(20));
        }
        for node in &mut self.nodes {
            let _ = (node.child.kill(), node.child.wait());
        }
    }
}

/// Starts a node in a folder of its own; its logs stand beside it.
fn start(mut command: Command, folder: &Path, name: &str, seat: &Seat) -> Result<Node, String> {
    let data = folder.join(format!("{name}-{}", seat.id));
    let log = |end: &str| -> Result<File, String> {
        let path = data.with_extension(end);
        File::create(&path).map_err(|error| format!("{}: {error}", path.display()))
    };
    fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    command.arg("--data-dir").arg(&data).stdin(Stdio::piped());
    command.stdout(log("out")?).stderr(log("log")?);
    let mut child = command
        .spawn()
        .map_err(|error| format!("{:?}: {error}", command.get_program()))?;
    Ok(Node {
        address: seat.clients,
        _input: child.stdin.take().ok_or("no standard input")?,
        child,
    })
}

/// On ports that are free, and all different.
fn seats(count: usize) -> Result<Vec<Seat>, String> {
    let addresses = free_ports(2 * count).map_err(|error| format!("free ports: {error}"))?;
    let pairs = addresses.chunks_exact(2).zip(1..);
    let seat = |(pair, number): (&[SocketAddr], usize)| Seat {
        id: number * ID_STEP,
        clients: pair[0],
        peers: pair[1],
    };
    Ok(pairs.map(seat).collect())
}
