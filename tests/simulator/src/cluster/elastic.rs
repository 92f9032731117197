//! The lists and addresses with which simulated nodes start, and helpers to join and move nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::logins::SUPER_USER;
use super::{ClientSocket, Cluster, PEER_PORT};
use thalweg_base::{ByteCount, NodeId, ShardId, Span, Ticks};
use thalweg_cluster::MetadataVersion;
use thalweg_cluster::roles::Role;
use thalweg_cluster::{ListenerAddress, QuorumLog};
use thalweg_shard::testing::Overrides;
use thalweg_shard::{ClusterConfig, JoinClient, JoinProgress, Peer};

/// The largest unfragmented frame. It is small, so that the snapshots of all tests exceed it.
pub const LINK_FRAME_BYTES_MAX: ByteCount = ByteCount::kib(2);

/// What operators have done to the nodes. By default all have the same, unchanging list.
#[derive(Default)]
pub struct Deployment {
    /// The metadata version that new processes claim, if they are of an earlier release. Running
    /// processes keep theirs when this is cleared, as in a rolling upgrade. A version below
    /// `OLDEST_PEER` leaves the registrations of such a release, but not its behaviour.
    pub older_version: Option<u16>,
    /// The number of separate controllers: see `Cluster::separate_first`.
    pub controllers: usize,
    /// Whether `CLUSTER_ID` is set on nodes with both roles.
    pub has_fixed_id: bool,
    /// The machines that have got more shards.
    pub enlarged: BTreeSet<usize>,
    /// Whether topics may set their widths, and new connections are spread over the shards.
    pub has_widths: bool,
    /// How often each node has changed its address.
    moves: BTreeMap<usize, u32>,
    /// The nodes that have joined, and so have no list.
    joined: BTreeSet<usize>,
    /// The members that a joined node gets from `--join` at its next start.
    pub introduced: BTreeMap<usize, Vec<Peer>>,
}

/// A `--join` that has not ended.
pub struct Joiner {
    machine: usize,
    client: JoinClient,
    /// The connection of the request in flight, and its deadline.
    in_flight: Option<(ClientSocket, Ticks)>,
}

fn peer_at(node: usize, host: String) -> Peer {
    let (node, port) = (NodeId(node as u16), PEER_PORT);
    Peer { node, host, port }
}

impl Cluster {
    /// Creates machines with these shard counts, of which the first `listed` are in `--peers`.
    pub fn elastic(seed: u64, shards: &[u16], listed: usize) -> Self {
        let mut cluster = Self::down_of(seed, shards);
        (cluster.nodes, cluster.listed) = (listed, listed);
        cluster
    }

    /// Returns the present peer address of a machine's node.
    pub fn peer_on(&self, machine: usize) -> Peer {
        let host = match self.deployment.moves.get(&machine) {
            Some(count) => format!("moved-{machine}-{count}"),
            None => format!("node-{machine}"),
        };
        peer_at(machine, host)
    }

    /// Returns the configuration of a process. Its list has the other nodes' first addresses.
    pub(super) fn cluster_config(
        &mut self,
        machine: usize,
        node: usize,
        shards: usize,
    ) -> ClusterConfig {
        let joins = self.deployment.joined.contains(&node);
        let mut peers = match joins {
            true => self.deployment.introduced.remove(&node).unwrap_or_default(),
            false => Vec::from_iter((0..self.listed).map(|it| peer_at(it, format!("node-{it}")))),
        };
        let local = peer_at(node, self.peer_on(machine).host);
        peers.retain(|peer| peer.node != local.node);
        peers.push(local);
        peers.sort_by_key(|peer| peer.node);
        let listener = ListenerAddress {
            name: "PLAINTEXT".to_owned(),
            host: format!("node-{machine}"),
            port: 9092,
        };
        let recovery = self.recovery.clone().filter(|(of, _)| *of == node);
        let link_frame_bytes_max = Some(LINK_FRAME_BYTES_MAX);
        Overrides {
            link_frame_bytes_max,
        }
        .set();
        ClusterConfig {
            peers,
            joins,
            role: self.role_of(node),
            port: PEER_PORT,
            process: self.processes,
            level: (self.deployment.older_version).unwrap_or(MetadataVersion::LATEST.level()),
            listeners: vec![listener],
            journals: vec![self.journal_of(node).incarnation; shards],
            secret: self.secrets.0.into(),
            other_secret: self.secrets.1.map(Into::into),
            recovery: recovery.map(|it| it.1),
        }
    }

    /// Gives a machine that is down a new peer address. The old one then refuses connections.
    pub fn readdress(&mut self, machine: usize) {
        let (old, unused) = (self.peer_on(machine).host, self.wiped.len());
        self.net.name(&old, unused);
        *self.deployment.moves.entry(machine).or_default() += 1;
        self.net.name(&self.peer_on(machine).host, machine);
    }

    /// Returns the number of machines that run a node, or may come to.
    pub fn machines(&self) -> usize {
        self.wiped.len()
    }

    pub fn has_moved(&self, machine: usize) -> bool {
        self.deployment.moves.contains_key(&machine)
    }

    pub fn quorum_of(&mut self, node: usize) -> Option<&QuorumLog> {
        let machine = self.net.world(node).machine(ShardId::ZERO)?;
        machine.parts().controller?.quorum_ref()
    }

    /// Returns a running node whose quorum has a voter that its metadata lists as removed.
    pub fn knows_removed_voter(&mut self) -> Option<usize> {
        (0..self.nodes).find(|node| {
            self.quorum_of(*node).is_some_and(|quorum| {
                let removed = &quorum.metadata().roster().removed;
                quorum.voters().all().any(|voter| removed.contains(&voter))
            })
        })
    }
}

impl Joiner {
    pub fn new(cluster: &Cluster, machine: usize, id: Option<usize>) -> Self {
        let (address, secret) = (cluster.peer_on(machine).address(), cluster.secrets.0);
        let role = cluster.role_of(machine);
        let id = id.or((role != Role::Combined).then_some(machine));
        let id = id.map(|id| NodeId(id as u16));
        Self {
            machine,
            client: JoinClient::new(address, id, secret.as_bytes(), None).with_role(role),
            in_flight: None,
        }
    }

    /// Sends a request to `seed`, or polls for its response. Once the node is admitted, its next
    /// start is that of a joined node.
    pub fn poll(&mut self, cluster: &mut Cluster, seed: usize) -> Option<JoinProgress> {
        let now = cluster.net.now();
        let Some((end, deadline)) = self.in_flight else {
            let socket = cluster.net.world(seed).connect_at(PEER_PORT)?;
            // With logins, only the responses of a session are kept. No login is sent.
            cluster.set_user((seed, socket), SUPER_USER);
            let request = self.client.request(now.0);
            cluster.net.world(seed).send(socket, request.into());
            self.in_flight = Some(((seed, socket), now + Span::millis(500)));
            return None;
        };
        let frame = cluster.take_frame(end);
        if frame.is_some() || now >= deadline || cluster.closed.contains(&end) {
            cluster.disconnect(end);
            self.in_flight = None;
        }
        let progress = self.client.on_response(&frame?);
        if let JoinProgress::Admitted(node) = progress {
            let peers = self.client.peers_with(&cluster.peer_on(self.machine));
            cluster.deployment.joined.insert(node.0.into());
            cluster.deployment.introduced.insert(node.0.into(), peers);
        }
        Some(progress)
    }
}
