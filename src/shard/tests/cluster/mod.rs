//! Whole clusters in one simulated time: three brokers, their disks, the network between them, and
//! clients.
//!
//! `scripted` has one story per test, `disks` those of nodes whose disks are in trouble, `losses`
//! those of disks that have lost something, `identity` is about which process is a node, `placing`
//! about where replicas go, `minimum` about how many must have a record, `isolated` about nodes
//! that are cut off from the others, `unsure` about leaders that may have been replaced, `growth`
//! about a single node that becomes one of several; `planted` has those that must end badly with a
//! bug in the product; `chance` draws many stories from seeds; `replicas` looks at what nodes have,
//! and compares it. Begin at `Cluster`.

mod chance;
mod clients;
mod compaction;
mod controller;
mod deleted_topics;
mod disks;
mod elections;
mod growth;
mod handover;
mod identity;
mod isolated;
mod link_traffic;
mod links;
mod losses;
mod members;
mod minimum;
mod owners;
mod placing;
mod planted;
mod raising;
mod random;
mod relaxed;
mod repair;
mod replicas;
mod replication;
mod scripted;
mod sequences;
mod shares;
mod snapshots;
mod stalls;
mod steady;
mod steering;
mod strangers;
mod streams;
mod told;
mod transactional_offsets;
mod transactions;
mod trusting;
mod unequal;
mod unsure;
mod verification;
mod workarounds;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::Request as Message;

use super::{config, creation};
use crate::admin::replicas::replicate;
use crate::admin::{BrokerConfig, BrokerKey};
use crate::base::{NodeId, ShardId, Span, Ticks};
use crate::cluster::{ListenerAddress, Metadata, PartitionPlace, Recovery, ReplicaSet};
use crate::journal::Settings;
use crate::runtime::sim::{BootFailure, DiskFaults, Net, Notice, SimDisk, SocketId, World};
use crate::shard::clients::listeners::ListenState;
use crate::shard::metadata::controller::Controller;
use crate::shard::{Addresses, ClusterConfig, Peer, Shard, ShardError};
use crate::wire::client;

/// The size of a cluster, unless it is made by `Cluster::down_of`.
const NODES: usize = 3;
/// A machine that is none of the three nodes'.
const ELSEWHERE: usize = NODES;
/// Where nodes connect to each other.
const PEER_PORT: u16 = 9192;
/// Long enough for anything that is not stuck.
const PATIENCE: Span = Span::seconds(40);

/// A client's end of a connection to a node.
type End = (usize, SocketId);

/// A request that was sent.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    end: End,
    id: i32,
    version: i16,
}

/// What became of it.
pub enum Reply<R> {
    Pending,
    /// The connection has ended before.
    Lost,
    Came(R),
}

pub struct Cluster {
    pub net: Net<Shard>,
    seed: u64,
    /// How many nodes there are.
    pub nodes: usize,
    /// Broker keys and their values for every process that starts.
    pub broker_configs: Vec<(&'static str, String)>,
    /// The sizes of every journal. They are set before the first node starts.
    journal: Settings,
    /// Nodes whose process may end by itself, and the exit codes of those that did.
    pub may_end: Vec<usize>,
    pub ended: BTreeMap<usize, u8>,
    /// Of processes that start: the one that they prove, and another one that is valid.
    secrets: (&'static str, Option<&'static str>),
    /// They are told of so many nodes, the first ones.
    listed: usize,
    /// How often each node got an empty disk.
    wiped: Vec<u64>,
    /// Processes so far.
    processes: u64,
    correlation: i32,
    received: BTreeMap<End, Vec<u8>>,
    closed: BTreeSet<End>,
    /// Nodes that were told to stop.
    stopping: BTreeSet<usize>,
    /// What an administrator has ordered a node to do at its next starts.
    recovery: Option<(usize, Recovery)>,
}

impl Cluster {
    /// Three nodes with empty disks, which have just started.
    pub fn start(seed: u64) -> Self {
        Self::start_with(seed, 1)
    }

    /// The same, with so many shards each.
    pub fn start_with(seed: u64, shards: u16) -> Self {
        let mut cluster = Self::down(seed, shards);
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster
    }

    /// Three nodes that belong together, and are ready for clients.
    pub fn formed(seed: u64) -> Self {
        let mut cluster = Self::start(seed);
        cluster.until("the cluster is whole", Self::is_whole);
        cluster
    }

    /// None of the nodes runs yet.
    pub fn down(seed: u64, shards: u16) -> Self {
        Self::down_with(seed, [shards; NODES])
    }

    /// The same, with a number of shards for each node.
    pub fn down_with(seed: u64, shards: [u16; NODES]) -> Self {
        Self::down_of(seed, &shards)
    }

    /// A cluster of any size that is not running yet, with this number of shards on each node.
    pub fn down_of(seed: u64, shards: &[u16]) -> Self {
        let nodes = shards.len();
        if let Some(level) = std::env::var_os("THALWEG_SIM_LOG") {
            // DEBUG is the level of the spans that name the node and the simulated time.
            let level = match level == "trace" {
                true => tracing::Level::TRACE,
                false => tracing::Level::DEBUG,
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
            journal: config(1).journal,
            may_end: Vec::new(),
            ended: BTreeMap::new(),
            secrets: ("a secret", None),
            listed: nodes,
            wiped: vec![0; nodes],
            processes: 0,
            correlation: 0,
            received: BTreeMap::new(),
            closed: BTreeSet::new(),
            stopping: BTreeSet::new(),
            recovery: None,
        }
    }

    pub fn boot(&mut self, node: usize) {
        self.boot_as(node, true);
    }

    /// `is_one`: of several, and not alone.
    pub fn boot_as(&mut self, node: usize, is_one: bool) {
        let made = self.boot_at(node, node, is_one);
        made.unwrap_or_else(|error| panic!("node {node} does not boot: {error}"));
    }

    /// Starts a process that takes itself for `node` on the machine `place`, and knows that it is
    /// there; the others know the node's own machine.
    pub fn boot_at(&mut self, place: usize, node: usize, is_one: bool) -> Result<(), ShardError> {
        self.processes += 1;
        let process = self.processes;
        let (journal, cores) = (self.journal_of(node), self.shards(place).len());
        let cluster = Arc::new(self.cluster_config(place, node, cores));
        let broker = self.broker_config();
        let (nodes, world) = (self.nodes, self.net.world(place));
        let made = world.boot(cores, None, |boot| -> Result<Shard, ShardError> {
            let mut config = config(cores as u16);
            config.node = NodeId(node as u16);
            config.cluster_id = format!("cluster-{process}");
            config.addresses = Addresses::of_one(&format!("node-{place}"), 9092);
            config.journal = journal;
            if let Some(broker) = &broker {
                config.apply(broker.clone());
            }
            if is_one {
                config.cluster = Some(cluster.clone());
                replicate(Arc::make_mut(&mut config.broker), nodes);
            }
            Shard::open(boot, config)
        });
        made.map_err(|failure| match failure {
            BootFailure::Refused(_, error) => error,
            BootFailure::Died => unreachable!("no death was asked for"),
        })
    }

    fn cluster_config(&self, place: usize, node: usize, shards: usize) -> ClusterConfig {
        let host = |other: usize| format!("node-{}", if other == node { place } else { other });
        let peer = |node: usize| Peer {
            node: NodeId(node as u16),
            host: host(node),
            port: PEER_PORT,
        };
        let listener = ListenerAddress {
            name: "PLAINTEXT".to_owned(),
            host: host(node),
            port: 9092,
        };
        let recovery = self.recovery.clone().filter(|(of, _)| *of == node);
        ClusterConfig {
            peers: (0..self.listed).map(peer).collect(),
            port: PEER_PORT,
            process: self.processes,
            listeners: vec![listener],
            journals: vec![self.journal_of(node).incarnation; shards],
            secret: self.secrets.0.into(),
            other_secret: self.secrets.1.map(Into::into),
            recovery: recovery.map(|it| it.1),
        }
    }

    fn broker_config(&self) -> Option<Arc<BrokerConfig>> {
        let mut broker = BrokerConfig::default();
        for (name, value) in &self.broker_configs {
            let key = BrokerKey::find(name).unwrap_or_else(|| panic!("no key {name}"));
            broker.set(key, value).expect("the value is valid");
        }
        (!self.broker_configs.is_empty()).then(|| Arc::new(broker))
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

    /// The process dies; its machine lives, and tells the others.
    pub fn kill(&mut self, node: usize) {
        self.stopping.remove(&node);
        self.net.world(node).crash(false);
    }

    /// The process is told to end, and does so by itself.
    pub fn stop(&mut self, node: usize) {
        self.stopping.insert(node);
        self.net.world(node).stop();
    }

    /// The machine loses power: nobody is told. `Net::mend` its links before it boots again.
    pub fn cut_power(&mut self, node: usize) {
        self.cut_off(node);
        self.stopping.remove(&node);
        self.net.world(node).crash(true);
    }

    pub fn cut_off(&mut self, node: usize) {
        let others = (0..self.nodes).filter(|other| *other != node);
        others.for_each(|other| self.net.cut(node, other));
    }

    /// A node that is down gets empty disks.
    pub fn wipe(&mut self, node: usize) {
        self.wiped[node] += 1;
        let seed = self.seed + self.wiped[node];
        for (shard, disk) in (0..).zip(self.net.world(node).disks()) {
            *disk = SimDisk::new(seed ^ (shard << 32), DiskFaults::NONE);
        }
    }

    pub fn is_up(&mut self, node: usize) -> bool {
        self.net.world(node).is_up()
    }

    pub fn pass(&mut self, span: Span) {
        let until = self.net.now() + span;
        while let Some((node, notice)) = self.net.next(until) {
            self.note(node, notice);
        }
    }

    /// Lets time pass until something is so.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) {
        let end = self.net.now() + PATIENCE;
        while !is_so(self) {
            let state =
                |cluster: &mut Self| (0..cluster.nodes).map(|node| cluster.state(node)).collect();
            if self.net.now() > end {
                let states: Vec<String> = state(self);
                panic!("seed {}: never: {what}\n{}", self.seed, states.join("\n"));
            }
            self.pass(Span::millis(5));
        }
    }

    fn note(&mut self, node: usize, notice: Notice) {
        match notice {
            Notice::Readable(socket) => {
                let bytes = self.net.world(node).take(socket);
                let received = self.received.entry((node, socket)).or_default();
                received.extend(bytes);
            }
            Notice::Closed(socket) => {
                self.closed.insert((node, socket));
            }
            Notice::Stopped(0) if self.stopping.remove(&node) => {}
            Notice::Stopped(code) => {
                let may = self.may_end.contains(&node);
                assert!(may, "seed {}: node {node} ended: {code}", self.seed);
                self.ended.insert(node, code);
                self.kill(node);
            }
            Notice::Timer(_) | Notice::Dialled { .. } => {}
        }
    }

    /// What a node knows, for a test that has failed.
    fn state(&mut self, node: usize) -> String {
        let Some(machine) = self.net.world(node).machine(ShardId::ZERO) else {
            return format!("node {node} is down");
        };
        let listeners = machine.clients.listeners.state;
        let quorum = machine
            .controller
            .as_ref()
            .and_then(Controller::seen_quorum);
        let quorum = quorum.map(|own| (own.term(), own.leader(), own.last(), own.voters().clone()));
        let links = machine.nodes.as_ref().map(|nodes| {
            let contacts = nodes.peers.contacts();
            let facts = contacts.map(|(node, it)| (node.0, it.link, it.process, it.has_quorum));
            facts.collect::<Vec<_>>()
        });
        let mut lines = format!("node {node}: {listeners:?}\n  {quorum:?}\n  {links:?}");
        for shard in self.shards(node) {
            let machine = self.net.world(node).machine(shard);
            let nodes = machine.and_then(|machine| machine.nodes.as_ref());
            lines += &nodes.map_or_else(String::new, |nodes| nodes.replicator.state());
        }
        let Some(known) = self.metadata(node) else {
            return lines;
        };
        lines += &format!("\n  version {}", known.version());
        for (node, _) in known.nodes() {
            let member = known
                .member(node)
                .map(|it| (it.process, it.state, &it.troubled));
            lines += &format!("\n  {node:?} {member:?}");
        }
        for set in known.sets().filter(|set| known.set_load(set.id) > 0) {
            let ReplicaSet {
                id,
                nodes,
                leader,
                epoch,
                in_sync,
                eligible,
                version,
                ..
            } = &**set;
            lines += &format!(
                "\n  {id:?} {nodes:?} led by {leader:?} in {epoch:?}, \
                 {in_sync:?} {eligible:?}, {version}"
            );
        }
        lines
    }

    pub fn metadata(&mut self, node: usize) -> Option<&Metadata> {
        self.net
            .world(node)
            .machine(ShardId::ZERO)?
            .known_metadata()
    }

    /// True if all nodes are there, in sync, and know the same.
    pub fn is_whole(&mut self) -> bool {
        let mut all = Vec::new();
        for node in 0..self.nodes {
            let machine = self.net.world(node).machine(ShardId::ZERO);
            let is_ready =
                machine.is_some_and(|it| it.clients.listeners.state == ListenState::Listening);
            let Some(known) = self.metadata(node).filter(|_| is_ready) else {
                return false;
            };
            all.push(known.clone());
        }
        let nodes = self.nodes;
        let mut votes = |node: &usize| {
            let machine = self.net.world(*node).machine(ShardId::ZERO);
            let controller = machine.and_then(|machine| machine.controller.as_ref());
            let quorum = controller.and_then(Controller::seen_quorum);
            // The number of voters is odd.
            let voters = [0, 1, 1, 3, 3][..].get(nodes).copied().unwrap_or(5);
            quorum.is_some_and(|quorum| quorum.voters().voters.len() >= voters)
        };
        if !(0..nodes).all(|node| votes(&node)) {
            return false;
        }
        let is_same = all.iter().all(|known| *known == all[0]);
        let are_there = (0..self.nodes).all(|node| all[0].is_there(NodeId(node as u16)));
        let in_sync = all[0].sets().all(|set| set.is_whole());
        let has_sets = all[0].sets().any(|set| set.nodes.len() == nodes.min(NODES));
        is_same && are_there && in_sync && has_sets
    }

    /// Where a partition is.
    pub fn place(&mut self, topic: &str, partition: u32) -> PartitionPlace {
        let mut known = (0..self.nodes).filter_map(|node| {
            let machine = self.net.world(node).machine(ShardId::ZERO)?;
            machine.known_metadata()?.partition(topic, partition)
        });
        known.next().expect("the partition is known")
    }

    /// Who leads a partition, as a node knows.
    pub fn leader(&mut self, node: usize, topic: &str, partition: u32) -> Option<usize> {
        let known = self.metadata(node)?;
        let place = known.partition(topic, partition)?;
        Some(usize::from(known.leader_of(place)?.0.0))
    }

    pub fn ask_later<R: Message>(
        &mut self,
        node: usize,
        request: &R,
        version: i16,
    ) -> Option<Asked> {
        let socket = self.net.world(node).connect()?;
        let end = (node, socket);
        Some(self.ask_on(end, request, version))
    }

    /// The same on a connection that is there.
    pub fn ask_on<R: Message>(&mut self, end: End, request: &R, version: i16) -> Asked {
        self.correlation += 1;
        let id = self.correlation;
        let frame = client::encode(request, version, id, "test").expect("it encodes");
        self.net.world(end.0).send(end.1, frame);
        Asked { end, id, version }
    }

    pub fn reply<R: Message>(&mut self, asked: Asked) -> Reply<R::Response> {
        if let Some(frame) = self.take_frame(asked.end) {
            let decoded = client::decode::<R>(asked.version, frame.clone());
            let (id, response) = decoded.unwrap_or_else(|error| {
                panic!("{error:?}: the reply to a request {}: {frame:?}", R::KEY);
            });
            assert_eq!(id, asked.id, "replies out of order");
            return Reply::Came(response);
        }
        match self.closed.contains(&asked.end) {
            true => Reply::Lost,
            false => Reply::Pending,
        }
    }

    fn take_frame(&mut self, end: End) -> Option<Bytes> {
        let received = self.received.get_mut(&end)?;
        let length = i32::from_be_bytes(*received.first_chunk()?) as usize;
        if received.len() < 4 + length {
            return None;
        }
        let rest = received.split_off(4 + length);
        let frame = std::mem::replace(received, rest);
        Some(Bytes::from(frame).slice(4..))
    }

    /// The client goes.
    pub fn hang_up(&mut self, end: End) {
        self.net.world(end.0).reset(end.1);
        self.received.remove(&end);
        self.closed.remove(&end);
    }

    /// Asks, and waits for the reply, if it comes within `span`.
    pub fn ask_within<R: Message>(
        &mut self,
        span: Span,
        node: usize,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let end = self.net.now() + span;
        let asked = self.ask_later(node, request, version)?;
        while self.net.now() < end {
            match self.reply::<R>(asked) {
                Reply::Pending => self.pass(Span::millis(1)),
                Reply::Lost => return None,
                Reply::Came(response) => return Some(response),
            }
        }
        None
    }

    #[track_caller]
    pub fn ask<R: Message>(&mut self, node: usize, request: &R, version: i16) -> R::Response {
        let response = self.ask_within(PATIENCE, node, request, version);
        response.expect("a reply")
    }

    #[track_caller]
    pub fn create_topic(&mut self, node: usize, name: &str, partitions: i32) {
        let response = self.ask(node, &creation(name, partitions, &[]), 7);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }
}

/// Time from now on.
pub fn after(cluster: &Cluster, span: Span) -> Ticks {
    cluster.net.now() + span
}
