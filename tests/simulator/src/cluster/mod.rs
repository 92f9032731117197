//! Deterministic cluster simulation: brokers, their disks, the network, and clients.
//!
//! Most modules add the methods of one topic to `Cluster`. `chance` and `random` generate scenarios
//! from seeds, and `replicas` inspects and compares the nodes' logs. Start reading at `Cluster`.

pub mod access;
pub mod acks_one;
pub mod balance;
pub mod chance;
pub mod clients;
pub mod command_deadlines;
pub mod compaction;
mod consumer_group;
pub mod diagnostics;
pub mod disks;
pub mod elastic;
pub mod elections;
pub mod encryption;
mod frames;
pub mod group_lag;
pub mod growth;
pub mod handshake;
pub mod identity;
pub mod logins;
pub mod losses;
pub mod members;
pub mod moves;
pub mod placement;
pub mod planted;
pub mod racks;
pub mod random;
pub mod reassignment;
pub mod repair;
pub mod replacement;
pub mod replicas;
pub mod roster;
pub mod scripted;
pub mod separate;
pub mod sequences;
pub mod set_aside;
pub mod shard_moves;
pub mod sickness;
pub mod stale_leaders;
mod state;
pub mod summaries;
pub mod transactional_offsets;
pub mod transactions;
pub mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::Request as Message;

use crate::broker::{config, create_topic_request};
use thalweg_admin::replicas::replicate;
use thalweg_admin::{BrokerConfig, BrokerKey};
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_cluster::history::HistoryPosition;
use thalweg_cluster::{Metadata, PartitionLocation, Recovery};
use thalweg_journal::Settings;
use thalweg_runtime::sim::{BootFailure, DiskFaults, Net, Notice, SimDisk, SocketId, World};
use thalweg_shard::testing::ListenState;
use thalweg_shard::{Addresses, Shard, ShardError};
use thalweg_wire::client;

/// The default cluster size; `Cluster::down_of` allows others.
pub const NODES: usize = 3;
/// The index of a spare machine that belongs to none of the three nodes.
pub const SPARE_MACHINE: usize = NODES;
/// The port for links between nodes.
const PEER_PORT: u16 = 9192;
/// A timeout long enough for anything that is not stuck.
pub const TIMEOUT: Span = Span::seconds(40);

/// Broker keys that keep the state of clients for longer than their defaults.
pub const LONG_RETENTIONS: [(&str, &str); 3] = [
    ("offsets.retention.minutes", "525600"),
    ("producer.id.expiration.ms", "172800000"),
    ("transactional.id.expiration.ms", "1209600000"),
];

/// A client's end of a connection to a node.
pub type ClientSocket = (usize, SocketId);

/// A handle to a sent request, for polling its response.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest {
    pub end: ClientSocket,
    pub id: i32,
    pub version: i16,
}

/// The state of a sent request's response.
pub enum Reply<R> {
    Pending,
    /// The connection closed before the response arrived.
    Lost,
    Received(R),
}

/// A simulated cluster, with the client side of all connections to it.
pub struct Cluster {
    pub net: Net<Shard>,
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// Broker keys and their values for every process that starts.
    pub broker_configs: Vec<(&'static str, String)>,
    /// The keys that only one node has, or has with another value.
    pub node_configs: Vec<(usize, &'static str, &'static str)>,
    /// Whether new processes lack the keys of security, and `LONG_RETENTIONS`.
    pub omits_keys: bool,
    /// The nodes whose running process lacks them, and so may be refused.
    pub without_keys: BTreeSet<usize>,
    /// The sizes of every journal. They are set before the first node starts.
    pub journal: Settings,
    /// The nodes whose process is allowed to exit on its own.
    pub may_exit: Vec<usize>,
    pub exit_codes: BTreeMap<usize, u8>,
    /// The cluster secret that new processes authenticate with, and a second one that they accept.
    pub secrets: (&'static str, Option<&'static str>),
    /// The nodes whose new processes can encrypt their links.
    pub encrypting: BTreeSet<usize>,
    /// Whether new processes require a login and enforce ACLs.
    pub authenticates: bool,
    /// The sessions, if connections log in by themselves.
    pub logins: Option<logins::Logins>,
    /// The number of nodes, counted from 0, in the peer list of new processes.
    pub listed: usize,
    pub deployment: elastic::Deployment,
    /// The number of each node's data directory, which changes when the node gets empty disks.
    pub wiped: Vec<u64>,
    /// The number of processes started so far, which is also the latest incarnation id.
    pub processes: u64,
    correlation: i32,
    pub received: BTreeMap<ClientSocket, Vec<u8>>,
    pub closed: BTreeSet<ClientSocket>,
    /// The nodes that are shutting down gracefully.
    pub stopping: BTreeSet<usize>,
    /// A node and the recovery mode that the operator has set for its next starts.
    pub recovery: Option<(usize, Recovery)>,
    /// Whether the operator runs `--accept-metadata` before each start. By default, in a recovery.
    pub accepts_metadata: Option<bool>,
}

impl Cluster {
    /// Boots three nodes with empty disks and one shard each.
    pub fn start(seed: u64) -> Self {
        Self::start_with(seed, 1)
    }

    /// Boots three nodes with empty disks and `shards` shards each.
    pub fn start_with(seed: u64, shards: u16) -> Self {
        let mut cluster = Self::down(seed, shards);
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster
    }

    /// Boots three nodes and waits until they form a healthy cluster.
    pub fn formed(seed: u64) -> Self {
        let mut cluster = Self::start(seed);
        cluster.until("the cluster is healthy", Self::is_healthy);
        cluster
    }

    /// Creates three nodes with `shards` shards each, without booting them.
    pub fn down(seed: u64, shards: u16) -> Self {
        Self::down_with(seed, [shards; NODES])
    }

    /// Creates three nodes with the given shard counts, without booting them.
    pub fn down_with(seed: u64, shards: [u16; NODES]) -> Self {
        Self::down_of(seed, &shards)
    }

    /// Creates one node per entry of `shards`, with that many shards, without booting them.
    pub fn down_of(seed: u64, shards: &[u16]) -> Self {
        thalweg_base::scale::mark_test_thread();
        thalweg_shard::testing::Overrides::default().set();
        let nodes = shards.len();
        if let Some(level) = std::env::var_os("THALWEG_SIM_LOG") {
            // DEBUG is the level of the spans that name the node and the simulated time.
            let level = if level == "trace" {
                tracing::Level::TRACE
            } else {
                tracing::Level::DEBUG
            };
            let logs = tracing_subscriber::fmt().with_max_level(level);
            let _ = logs
                .without_time()
                .with_ansi(false)
                .with_test_writer()
                .try_init();
        }
        let world = |node| {
            let seed = seed.wrapping_mul(nodes as u64).wrapping_add(node);
            let shards = shards[node as usize % nodes];
            let mut world = World::new(seed, shards, DiskFaults::NONE);
            world.nodes_port = Some(PEER_PORT);
            world
        };
        Self {
            net: Net::new(seed, (0..=nodes as u64).map(world).collect()),
            seed,
            nodes,
            broker_configs: Vec::new(),
            node_configs: Vec::new(),
            omits_keys: false,
            without_keys: BTreeSet::new(),
            journal: config(1).journal,
            may_exit: Vec::new(),
            exit_codes: BTreeMap::new(),
            secrets: ("a secret", None),
            encrypting: BTreeSet::new(),
            authenticates: false,
            logins: None,
            listed: nodes,
            deployment: elastic::Deployment::default(),
            wiped: vec![0; nodes],
            processes: 0,
            correlation: 0,
            received: BTreeMap::new(),
            closed: BTreeSet::new(),
            stopping: BTreeSet::new(),
            recovery: None,
            accepts_metadata: None,
        }
    }

    pub fn boot(&mut self, node: usize) {
        self.boot_as(node, true);
    }

    /// Boots a node as a cluster member if `is_clustered`, and standalone otherwise.
    pub fn boot_as(&mut self, node: usize, is_clustered: bool) {
        let booted = self.boot_at(node, node, is_clustered);
        booted.unwrap_or_else(|error| panic!("node {node} does not boot: {error}"));
    }

    /// Boots a process with the id `node` on `machine`. It advertises that machine, while its peers
    /// keep the node's usual address.
    pub fn boot_at(
        &mut self,
        machine: usize,
        node: usize,
        is_clustered: bool,
    ) -> Result<(), ShardError> {
        self.processes += 1;
        self.without_keys.extend(self.omits_keys.then_some(machine));
        // Kafka's configurations for separate controllers name the cluster's id.
        let has_fixed_id = self.deployment.has_fixed_id || self.deployment.controllers > 0;
        let cluster_id = match has_fixed_id {
            false => format!("cluster-{}", self.processes),
            true => separate::CLUSTER_ID.to_owned(),
        };
        let (journal, cores) = (self.journal_of(node), self.shards(machine).len());
        let cluster = Arc::new(self.cluster_config(machine, node, cores));
        let (broker, security) = (self.broker_config(node), Arc::new(self.security_of(node)));
        let has_added_shards = self.deployment.enlarged.contains(&machine);
        let spreads_connections = self.deployment.has_widths;
        let accepts_metadata = self.accepts_metadata.unwrap_or(self.recovery.is_some());
        let world = self.net.world(machine);
        let booted = world.boot(cores, None, |boot| -> Result<Shard, ShardError> {
            let mut config = config(cores as u16);
            config.node = NodeId(node as u16);
            config.cluster_id = cluster_id.clone();
            config.addresses = Addresses::of_one(&format!("node-{machine}"), 9092);
            config.journal = journal;
            config.has_added_shards = has_added_shards;
            config.spreads_connections = spreads_connections;
            if let Some(broker) = &broker {
                config.apply(broker.clone());
            }
            Arc::make_mut(&mut config.broker).is_cluster_id_fixed = has_fixed_id;
            config.security = security.clone();
            if is_clustered {
                config.cluster = Some(cluster.clone());
                balance::turn_off_by_default(&mut config);
                replicate(Arc::make_mut(&mut config.broker), cluster.peers.len());
            }
            let mut shard = Shard::open(boot, config)?;
            let stored = HistoryPosition::stored_in(&shard.parts().replicas.journal);
            let defaults = &mut shard.parts_mut().config.defaults;
            defaults.accepted_history = stored.filter(|_| accepts_metadata);
            Ok(shard)
        });
        booted.map_err(|failure| match failure {
            BootFailure::Refused(_, error) => error,
            BootFailure::Died => unreachable!("no crash was injected"),
        })
    }

    fn broker_config(&self, node: usize) -> Option<Arc<BrokerConfig>> {
        let mut broker = BrokerConfig::default();
        let of_all = self.broker_configs.iter().map(|it| (it.0, it.1.as_str()));
        let of_all = of_all.filter(|it| !(self.omits_keys && LONG_RETENTIONS.contains(it)));
        let of_node = self.node_configs.iter().filter(|it| it.0 == node);
        for (name, value) in of_all.chain(of_node.map(|it| (it.1, it.2))) {
            let key = BrokerKey::find(name).unwrap_or_else(|| panic!("no key {name}"));
            broker.set(key, value).expect("the value is valid");
        }
        (broker != BrokerConfig::default()).then(|| Arc::new(broker))
    }

    fn journal_of(&self, node: usize) -> Settings {
        Settings {
            incarnation: 1 + self.wiped[node],
            ..self.journal
        }
    }

    pub fn shards(&mut self, node: usize) -> Vec<ShardId> {
        let count = self.net.world(node).disks().count();
        (0..count as u16).map(ShardId).collect()
    }

    /// Kills a node's process. Its machine stays up, so peers see their connections close.
    pub fn kill(&mut self, node: usize) {
        self.stopping.remove(&node);
        self.without_keys.remove(&node);
        self.net.world(node).crash(false);
    }

    /// Starts a graceful shutdown of a node.
    pub fn stop(&mut self, node: usize) {
        self.stopping.insert(node);
        self.net.world(node).stop();
    }

    /// Cuts a node's power, without notice to its peers. Restore its links before it boots again.
    pub fn cut_power(&mut self, node: usize) {
        self.isolate(node);
        self.stopping.remove(&node);
        self.without_keys.remove(&node);
        self.net.world(node).crash(true);
    }

    pub fn isolate(&mut self, node: usize) {
        let others = (0..self.nodes).filter(|other| *other != node);
        others.for_each(|other| self.net.cut(node, other));
    }

    /// Replaces the disks of a stopped node with empty ones.
    pub fn wipe(&mut self, node: usize) {
        // No process has seen this number, even if a test has put an earlier disk back.
        self.wiped[node] = self.processes + 1;
        let seed = self.seed + self.wiped[node];
        for (shard, disk) in (0..).zip(self.net.world(node).disks()) {
            *disk = SimDisk::new(seed ^ (shard << 32), DiskFaults::NONE);
        }
    }

    pub fn is_up(&mut self, node: usize) -> bool {
        self.net.world(node).is_up()
    }

    /// Returns true if a node has completed its start, and listens for clients.
    pub fn serves(&mut self, node: usize) -> bool {
        let machine = self.net.world(node).machine(ShardId::ZERO);
        machine.is_some_and(|it| it.parts().clients.listeners.state == ListenState::Listening)
    }

    pub fn advance(&mut self, span: Span) {
        let until = self.net.now() + span;
        while let Some((node, notice)) = self.net.next(until) {
            self.on_notice(node, notice);
        }
    }

    /// Advances time until `condition` holds. Panics after `TIMEOUT`.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let end = self.net.now() + TIMEOUT;
        while !condition(self) {
            let state =
                |cluster: &mut Self| (0..cluster.nodes).map(|node| cluster.state(node)).collect();
            if self.net.now() > end {
                let states: Vec<String> = state(self);
                panic!("seed {}: never: {what}\n{}", self.seed, states.join("\n"));
            }
            self.advance(Span::millis(5));
        }
    }

    fn on_notice(&mut self, node: usize, notice: Notice) {
        match notice {
            Notice::Readable(socket) => {
                let bytes = self.read_after_login((node, socket));
                let received = self.received.entry((node, socket)).or_default();
                received.extend(bytes);
            }
            Notice::Closed(socket) => {
                self.closed.insert((node, socket));
            }
            Notice::Stopped(0) if self.stopping.remove(&node) => {
                self.without_keys.remove(&node);
            }
            Notice::Stopped(code) => {
                let is_refused = code == 78 && self.without_keys.contains(&node);
                let may = is_refused || self.may_exit.contains(&node);
                assert!(may, "seed {}: node {node} ended: {code}", self.seed);
                self.exit_codes.insert(node, code);
                self.kill(node);
            }
            Notice::Timer(_) | Notice::Dialled { .. } => {}
        }
    }

    pub fn metadata(&mut self, node: usize) -> Option<&Metadata> {
        self.net
            .world(node)
            .machine(ShardId::ZERO)?
            .known_metadata()
    }

    /// Returns true if all nodes are live, all ISRs are full, and all nodes have the same metadata.
    pub fn is_healthy(&mut self) -> bool {
        let version = self.metadata(0).map(Metadata::version);
        let is_ready = (0..self.nodes).all(|node| {
            self.serves(node)
                && self.metadata(node).map(Metadata::version) == version
                && self.has_all_voters(node)
        });
        let (nodes, brokers) = (self.nodes, self.nodes - self.deployment.controllers);
        let Some(first) = self.metadata(0).filter(|_| is_ready) else {
            return false;
        };
        let are_live = (0..nodes).all(|node| first.is_live(NodeId(node as u16)));
        // A planned leader change would make the next request fail.
        let in_sync = (first.sets()).all(|set| set.has_full_isr() && !first.is_transfer_due(set));
        // A node that is cordoned as soon as it has joined is in no set.
        let uncordoned = brokers.saturating_sub(first.roster().cordoned.len());
        let factors = uncordoned.min(NODES)..=brokers.min(NODES);
        let has_sets = first.sets().any(|set| factors.contains(&set.nodes.len()));
        // This comparison is slow, and tests poll for health.
        are_live && in_sync && has_sets && self.has_same_metadata()
    }

    fn has_same_metadata(&mut self) -> bool {
        let mut all = (0..self.nodes).map(|node| {
            let mut metadata = self.metadata(node)?.clone();
            metadata.localize(NodeId(0));
            Some(metadata)
        });
        let first = all.next();
        all.all(|metadata| Some(metadata) == first)
    }

    /// Returns a partition's shard, stream and replica set.
    pub fn place(&mut self, topic: &str, partition: u32) -> PartitionLocation {
        let mut metadata = (0..self.nodes).filter_map(|node| {
            let machine = self.net.world(node).machine(ShardId::ZERO)?;
            machine.known_metadata()?.partition(topic, partition)
        });
        metadata.next().expect("the partition is known")
    }

    /// Returns a partition's leader according to the metadata of `node`.
    pub fn leader(&mut self, node: usize, topic: &str, partition: u32) -> Option<usize> {
        let metadata = self.metadata(node)?;
        let place = metadata.partition(topic, partition)?;
        Some(usize::from(metadata.leader_of(place)?.0.0))
    }

    pub fn send_request<R: Message>(
        &mut self,
        node: usize,
        request: &R,
        version: i16,
    ) -> Option<SentRequest> {
        let socket = self.net.world(node).connect()?;
        let end = (node, socket);
        self.set_user(end, logins::SUPER_USER);
        Some(self.send_on(end, request, version))
    }

    /// Sends a request on an existing connection, without waiting for the response.
    pub fn send_on<R: Message>(
        &mut self,
        end: ClientSocket,
        request: &R,
        version: i16,
    ) -> SentRequest {
        self.correlation += 1;
        let id = self.correlation;
        let frame = client::encode(request, version, id, "test").expect("it encodes");
        self.send_after_login(end, frame);
        SentRequest { end, id, version }
    }

    pub fn reply<R: Message>(&mut self, sent: SentRequest) -> Reply<R::Response> {
        if let Some(frame) = self.take_frame(sent.end) {
            let decoded = client::decode::<R>(sent.version, frame.clone());
            let (id, response) = decoded.unwrap_or_else(|error| {
                panic!("{error:?}: the reply to a request {}: {frame:?}", R::KEY);
            });
            assert_eq!(id, sent.id, "replies out of order");
            return Reply::Received(response);
        }
        if self.closed.contains(&sent.end) {
            Reply::Lost
        } else {
            Reply::Pending
        }
    }

    pub fn take_frame(&mut self, end: ClientSocket) -> Option<Bytes> {
        crate::clients::take_frame(self.received.get_mut(&end)?)
    }

    /// Resets a client connection.
    pub fn disconnect(&mut self, end: ClientSocket) {
        self.net.world(end.0).reset(end.1);
        self.received.remove(&end);
        self.closed.remove(&end);
        self.logins.iter_mut().for_each(|it| it.forget(end));
    }

    /// Sends a request on a new connection, and returns the response if it arrives within `span`.
    pub fn call_within<R: Message>(
        &mut self,
        span: Span,
        node: usize,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let end = self.net.now() + span;
        let sent = self.send_request(node, request, version)?;
        while self.net.now() < end {
            match self.reply::<R>(sent) {
                Reply::Pending => self.advance(Span::millis(1)),
                Reply::Lost => return None,
                Reply::Received(response) => return Some(response),
            }
        }
        None
    }

    #[track_caller]
    pub fn call<R: Message>(&mut self, node: usize, request: &R, version: i16) -> R::Response {
        let response = self.call_within(TIMEOUT, node, request, version);
        response.expect("a reply")
    }

    #[track_caller]
    pub fn create_topic(&mut self, node: usize, name: &str, partitions: i32) {
        let response = self.call(node, &create_topic_request(name, partitions, &[]), 7);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }
}

/// Returns the simulated time `span` from now.
pub fn after(cluster: &Cluster, span: Span) -> Ticks {
    cluster.net.now() + span
}
