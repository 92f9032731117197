//! Links to the shards with the same number on other nodes.
//!
//! Knows: the peers' addresses, dialling, the handshake, encryption, heartbeats, the last contact
//! with each node.
//! Must not know: what a frame means, clients, `Shard`.
//! May use: `base`, `wire`, `access` (nonces), `runtime` (data types), `framing`, `cluster`.
//! Used by: `shard`.
//!
//! Each shard owns one [`Peers`], which does no I/O. The shard:
//!
//! 1. passes it the driver's events for peer connections, and calls [`Peers::tick`] periodically;
//! 2. handles the links and frames that [`Peers::take_events`] returns;
//! 3. sends frames with [`Peers::send_to`];
//! 4. collects the driver's actions with [`Peers::end_turn`].
//!
//! A [`Contact`] says whether a peer is alive. [`Relay`] joins shards with different numbers.
//! [`JoinClient`] and [`HandshakeProbe`] use the peer port from outside a shard.
//!
//! The node with the lower id dials. The other dials only after a link is lost, to probe whether
//! the process is still running.
//!
//! A link is one TCP connection, which delivers frames in order. A link of shard 0 also carries
//! quorum traffic and has two: the *control connection* for heartbeats and Raft messages, and the
//! *records connection* for everything else. Heartbeats therefore never queue behind records, in
//! this process or in a kernel. Frames are ordered within each connection, and the link closes when
//! either does.
//!
//! Start reading at `Peers`, then `dial`, then `handshake`.

mod config;
mod connection;
mod dial;

mod duplicates;
mod encryption;
mod handshake;
mod handshake_probe;
mod hello;
mod migration;
mod older_nodes;

mod fragments;
pub mod kind;
mod relay;

mod confirmation;
mod failure_detector;
mod heartbeat;
mod isolation;
mod round_trips;

mod discovery;
mod membership_log;
mod missing_nodes;

#[cfg(feature = "testing")]
pub mod testing;

pub use config::{ClusterConfig, Peer, PeerTls, PeerUpdate};
pub use discovery::PendingJoin;
pub use discovery::join::{JoinClient, JoinProgress};
pub use failure_detector::{Contact, Liveness};
pub use handshake_probe::{HandshakeProbe, ProbeResult};
pub use hello::is_peer_greeting;
pub use isolation::FencedLeaders;
pub use membership_log::{LeaderChanges, MembershipEvent, MembershipLog, fence_reason};
pub use migration::MigratingPeer;
pub use missing_nodes::StartupWaitLog;
pub use older_nodes::older_node_refusal;
pub use relay::{LinkMessage, Relay, Session};

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use thalweg_access::SecureRandom;
use thalweg_base::limits::{SUMMARY_BACKLOG_MAX, SUMMARY_STALL_MAX};
use thalweg_base::liveness::{HANDSHAKE_TIMEOUT, REDIAL_WAIT_MAX, REDIAL_WAIT_MIN};
use thalweg_base::random::Random;
use thalweg_base::{IdMap, LogThrottle, NodeId, ShardId, Span, Ticks};
use thalweg_framing::NextFrame;
use thalweg_runtime::{Actions, Block, BlockPool, ConnectionId, Dial, DialTicket, Secure};

use confirmation::RaftPosition;
use connection::{PeerConnection, Role, Stage, Unread, is_read};
use dial::DialFailures;
use discovery::Discovery;
use duplicates::DuplicateRejection;
use hello::invalid_hello_reason;
use isolation::LeftOut;
use kind::{DUPLICATE_NODE, FRAGMENT, HEARTBEAT, JOINED, is_control};
use migration::Migrations;

const WARNING_INTERVAL: Span = Span::seconds(60);

/// An event on a peer link.
#[derive(Debug)]
pub enum LinkEvent {
    /// A link to the node was established.
    Connected(NodeId),
    Disconnected(NodeId),
    /// A probe has shown that a peer's process has exited.
    ProcessExited,
    Frame(NodeId, Bytes),
    /// An empty node requests an id. `Peers::answer_join` responds.
    Join(Box<PendingJoin>),
    /// An empty node with the id of a removed one has announced itself at this address.
    RemovedIdRequested(NodeId, String),
}

/// What a handshake needs from its shard.
pub struct Context<'a> {
    pub now: Ticks,
    /// The other shards of this node, to which an accepted connection can migrate.
    pub other_shards: &'a [ShardId],
    pub random: &'a mut Random,
    /// The source of nonces.
    pub secrets: &'a mut SecureRandom,
}

/// The links of one shard.
pub struct Peers {
    local_node: NodeId,
    shard: ShardId,
    config: Arc<ClusterConfig>,
    pool: BlockPool,
    /// `Metadata::cluster_name`, once this node belongs to a cluster.
    cluster: String,
    /// Whether this node has the cluster's metadata.
    has_quorum: bool,
    /// Whether this node has started as a former member without metadata. Only shard 0 knows.
    pub has_lost_metadata: bool,
    /// The version of this shard's copy of the metadata.
    version: u64,
    /// The highest version reported by a peer as of the last tick, or `None` if this node was
    /// stale.
    due_version: Option<u64>,
    left_out: Option<LeftOut>,
    /// This node's position in the metadata log. Only shard 0 knows it.
    position: RaftPosition,
    connections: IdMap<ConnectionId, PeerConnection>,
    unread: Unread,
    migrations: Migrations,
    /// `None` if this node does not encrypt.
    tls: Option<PeerTls>,
    to_secure: Vec<Secure>,
    /// A throttle for the warning about each node that does not encrypt.
    plaintext_warnings: BTreeMap<NodeId, LogThrottle>,
    contacts: BTreeMap<NodeId, Contact>,
    discovery: Discovery,
    /// The first node that was refused for its release.
    older_node: Option<NodeId>,
    /// Dials in flight. One for a records connection names its control connection.
    dials: BTreeMap<DialTicket, (NodeId, Option<ConnectionId>)>,
    dial_failures: DialFailures,
    next_ticket: u64,
    ticked: Ticks,
    /// The time at which this shard last resumed after a long pause.
    resumed_at: Ticks,
    heartbeat_sent: Ticks,
    /// The ongoing rejection of this process as a duplicate of its node, if any.
    refused: Option<DuplicateRejection>,
    /// A log throttle for each reason to reject a connection.
    refusals: BTreeMap<&'static str, LogThrottle>,
    out: Vec<thalweg_runtime::Send>,
    close: Vec<ConnectionId>,
    dials_out: Vec<Dial>,
    events: Vec<LinkEvent>,
}

impl Peers {
    /// Creates the state without links. They are encrypted if both nodes have `tls`.
    pub fn new(
        local_node: NodeId,
        shard: ShardId,
        config: Arc<ClusterConfig>,
        tls: Option<PeerTls>,
        pool: BlockPool,
    ) -> Self {
        let others = config.peers.iter().filter(|peer| peer.node != local_node);
        Self {
            local_node,
            shard,
            contacts: others.map(|peer| (peer.node, Contact::new())).collect(),
            discovery: Discovery::new(local_node, &config.peers),
            older_node: None,
            config,
            pool,
            cluster: String::new(),
            has_quorum: false,
            has_lost_metadata: false,
            version: 0,
            due_version: None,
            left_out: None,
            position: RaftPosition::default(),
            connections: IdMap::default(),
            unread: Unread::None,
            migrations: Migrations::default(),
            tls,
            to_secure: Vec::new(),
            plaintext_warnings: BTreeMap::new(),
            dials: BTreeMap::new(),
            dial_failures: DialFailures::default(),
            next_ticket: 0,
            ticked: Ticks(0),
            resumed_at: Ticks(0),
            heartbeat_sent: Ticks(0),
            refused: None,
            refusals: BTreeMap::new(),
            out: Vec::new(),
            close: Vec::new(),
            dials_out: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Returns this node's id.
    #[inline]
    pub fn local_node(&self) -> NodeId {
        self.local_node
    }

    #[inline]
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    #[inline]
    pub fn config(&self) -> &Arc<ClusterConfig> {
        &self.config
    }

    /// Returns the state of each peer, ordered by node id.
    #[inline]
    pub fn contacts(&self) -> impl ExactSizeIterator<Item = (NodeId, &Contact)> + '_ {
        self.contacts.iter().map(|(node, contact)| (*node, contact))
    }

    /// Returns a peer's state, or `None` for an unknown node or this one.
    #[inline]
    pub fn contact(&self, node: NodeId) -> Option<&Contact> {
        self.contacts.get(&node)
    }

    #[inline]
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.contact(node).is_some_and(|it| it.link.is_some())
    }

    /// Returns whether `port` is the port for peer connections.
    pub fn is_peer_port(&self, port: u16) -> bool {
        self.config.port == port
    }

    /// Returns whether the events of a connection belong to this type.
    #[inline]
    pub fn has(&self, connection: ConnectionId) -> bool {
        self.connections.contains_key(&connection)
    }

    /// Registers an incoming peer connection.
    pub fn accepted(&mut self, id: ConnectionId, from: SocketAddr, now: Ticks) {
        let connection = PeerConnection::new(Stage::Accepted, Some(from), now);
        self.add_connection(id, connection);
    }

    /// Sends heartbeats and dials, and closes silent links and handshakes that take too long.
    pub fn tick(&mut self, now: Ticks) {
        self.tick_heartbeats(now);
        self.dial(now);
        let is_late = |connection: &PeerConnection| {
            let is_incomplete = match connection.stage {
                Stage::Up(_) => matches!(connection.role, Role::Control { records: None, .. }),
                // The driver may have detached it already.
                Stage::Migrating { .. } => false,
                _ => true,
            };
            is_incomplete && now.since(connection.since) >= HANDSHAKE_TIMEOUT
        };
        self.end_where(is_late);
    }

    fn end_where(&mut self, is_ended: impl Fn(&PeerConnection) -> bool) {
        let ended = self.connections.iter().filter(|(_, it)| is_ended(it));
        let ended: Vec<ConnectionId> = ended.map(|(id, _)| *id).collect();
        ended.into_iter().for_each(|id| self.end(id));
    }

    /// Handles `count` received bytes. Zero means that the peer has closed the connection.
    pub fn received(
        &mut self,
        id: ConnectionId,
        block: Block,
        count: usize,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        connection.is_receiving = false;
        self.unread.add(id);
        connection.inbound.received(block);
        if count == 0 {
            return self.end(id);
        }
        connection.last_received = now;
        if let Some(contact) = connection.node().and_then(|it| self.contacts.get_mut(&it)) {
            contact.on_receive(now);
        }
        while let Some(connection) = self.connections.get_mut(&id).filter(|it| is_read(it)) {
            match connection.inbound.next_frame() {
                NextFrame::Complete(frame) => self.on_frame(id, frame, context),
                NextFrame::Partial => {
                    connection.is_busy |= connection.inbound.has_partial_frame();
                    break;
                }
                NextFrame::InvalidLength { .. } if matches!(connection.stage, Stage::Accepted) => {
                    return self.refuse(id, None, invalid_hello_reason(&[]), now);
                }
                NextFrame::InvalidLength { .. } => return self.end(id),
            }
        }
    }

    fn on_frame(&mut self, id: ConnectionId, frame: Bytes, context: &mut Context<'_>) {
        let now = context.now;
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if let Stage::Up(node) = connection.stage {
            connection.is_busy |= frame.first() != Some(&HEARTBEAT);
            return match frame.first() {
                Some(&HEARTBEAT) => self.on_heartbeat(id, node, &frame[1..], now),
                Some(&DUPLICATE_NODE) => self.on_rejected(node, now),
                Some(&FRAGMENT) => match connection.reassembly.add(&frame) {
                    Ok(whole) => self
                        .events
                        .extend(whole.map(|it| LinkEvent::Frame(node, it))),
                    Err(_) => self.end(id),
                },
                _ => self.events.push(LinkEvent::Frame(node, frame)),
            };
        }
        let stage = std::mem::replace(&mut connection.stage, Stage::Accepted);
        let dialled = stage.dialled();
        if let Err(why) = self.on_handshake_frame(id, stage, &frame, context) {
            self.refuse(id, dialled, why, now);
        }
    }

    fn set_stage(&mut self, id: ConnectionId, stage: Stage) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.stage = stage;
        }
    }

    /// Resets cluster membership after local metadata loss, so that the controller admits this node
    /// again. Closes all links, because peers learn this from the handshake and any may become
    /// controller.
    pub fn forget_cluster(&mut self) {
        self.cluster = String::new();
        self.has_quorum = false;
        self.end_where(|it| !matches!(it.stage, Stage::Accepted | Stage::Migrating { .. }));
    }

    /// Records that a peer now has the cluster's metadata.
    pub fn has_joined(&mut self, node: NodeId) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.has_quorum = true;
        }
    }

    /// Records that this node has the metadata of `cluster`, and announces it if that is new.
    pub fn join_cluster(&mut self, cluster: &str, now: Ticks) {
        if self.cluster != cluster {
            self.cluster = cluster.to_owned();
            self.has_quorum = true;
            self.send_to_all(&[Bytes::from_static(&[JOINED])], now);
        }
    }

    /// Tells a newly linked node if this one has the cluster's metadata, which it may have received
    /// after it sent its hello.
    pub fn announce_joined(&mut self, node: NodeId, now: Ticks) {
        if self.has_quorum {
            self.send_to(node, vec![Bytes::from_static(&[JOINED])], now);
        }
    }

    /// Removes and returns the events since the last call, in order.
    #[inline]
    pub fn take_events(&mut self) -> Vec<LinkEvent> {
        std::mem::take(&mut self.events)
    }

    /// Returns whether a frame that may be dropped would have to wait long for the link to a node.
    pub fn is_congested(&self, node: NodeId, now: Ticks) -> bool {
        let records = self.records_connection(node);
        let Some(connection) = records.and_then(|id| self.connections.get(&id)) else {
            return true;
        };
        let is_long = |since| now.since(since) >= SUMMARY_STALL_MAX;
        connection.outbound.waiting_since().is_some_and(is_long)
            || connection.outbound.bytes() >= SUMMARY_BACKLOG_MAX.as_usize()
    }

    fn send_to_all(&mut self, frame: &[Bytes], now: Ticks) {
        let nodes: Vec<NodeId> = self.contacts.keys().copied().collect();
        for node in nodes {
            self.send_to(node, frame.to_vec(), now);
        }
    }

    /// Sends a frame of any size to a node, if there is a link. Control frames (`is_control`) keep
    /// their order among themselves, and so do all other frames.
    pub fn send_to(&mut self, node: NodeId, pieces: Vec<Bytes>, now: Ticks) {
        let Some(link) = self.contacts.get(&node).and_then(|contact| contact.link) else {
            return;
        };
        let first = pieces.iter().find_map(|piece| piece.first());
        if first.is_some_and(|first| is_control(*first)) {
            return self.send(link, pieces, now);
        }
        let records = self.records_connection(node);
        let Some(connection) = self.connections.get_mut(&records.unwrap_or(link)) else {
            return;
        };
        if let Role::Control { queued, .. } = &mut connection.role {
            return queued.push(pieces);
        }
        connection.is_busy = true;
        connection.send(records.unwrap_or(link), pieces, now, &mut self.out);
    }

    /// Returns the connection that carries records to a node, once its handshake is complete.
    fn records_connection(&self, node: NodeId) -> Option<ConnectionId> {
        let link = self.contacts.get(&node)?.link?;
        match self.connections.get(&link)?.role {
            Role::Control { records, .. } => {
                records.filter(|id| self.connections.get(id).and_then(|it| it.node()).is_some())
            }
            Role::Only | Role::Records { .. } => Some(link),
        }
    }

    fn send(&mut self, id: ConnectionId, pieces: Vec<Bytes>, now: Ticks) {
        if let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closing) {
            connection.send(id, pieces, now, &mut self.out);
        }
    }

    /// Handles the completion of a send.
    #[inline]
    pub fn sent(&mut self, id: ConnectionId, now: Ticks) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.outbound.sent(now);
        }
    }

    /// Returns whether a problem with this peer may be logged, at most once a minute.
    pub fn may_warn(&mut self, node: NodeId, now: Ticks) -> bool {
        let contact = self.contacts.get_mut(&node);
        contact.is_some_and(|contact| contact.warned.allow(now, WARNING_INTERVAL))
    }

    /// Closes the link to a node, if there is one.
    pub fn disconnect(&mut self, node: NodeId) {
        if let Some(id) = self.contacts.get(&node).and_then(|contact| contact.link) {
            self.end(id);
        }
    }

    fn end(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closing) {
            connection.is_closing = true;
            self.close.push(id);
            self.forget(id);
        }
    }

    /// Returns the nodes that are suspected to have failed.
    pub fn suspected(&self, now: Ticks) -> Vec<NodeId> {
        let suspects = self.contacts().filter(|(_, it)| it.is_suspected(now));
        suspects.map(|(node, _)| node).collect()
    }

    /// Handles the driver's report that a connection is closed.
    pub fn closed(&mut self, id: ConnectionId) {
        // If this side ended it, it is forgotten already, and the node may have been dialled again.
        if let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closing) {
            connection.is_closing = true;
            self.forget(id);
        }
        self.connections.remove(&id);
    }

    /// Ends the link or the dial that a closing connection belongs to.
    fn forget(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        let sibling = connection.sibling();
        match &connection.stage {
            Stage::Up(node) => {
                let contact = self.contacts.get_mut(node);
                if let Some(contact) = contact.filter(|contact| contact.link == Some(id)) {
                    contact.link = None;
                    // A link that ends at once, again and again, keeps its backoff.
                    if self.ticked.since(connection.since) >= REDIAL_WAIT_MAX {
                        contact.dial_wait = REDIAL_WAIT_MIN;
                    }
                    self.events.push(LinkEvent::Disconnected(*node));
                }
            }
            stage => {
                let dialled = stage.dialled().filter(|_| sibling.is_none());
                if let Some(contact) = dialled.and_then(|node| self.contacts.get_mut(&node)) {
                    contact.is_dialled = false;
                }
            }
        }
        if let Some(sibling) = sibling {
            self.end(sibling);
        }
    }

    /// Hands the pending work to the driver. Must run after the clients have added theirs.
    #[inline]
    pub fn end_turn<M>(&mut self, actions: &mut Actions<M>) {
        actions.dial.append(&mut self.dials_out);
        actions.send.append(&mut self.out);
        actions
            .close
            .extend(self.close.drain(..).map(|id| (id, true)));
        self.migrations.end_turn(actions);
        actions.secure.append(&mut self.to_secure);
        self.start_receives(&mut actions.receive);
    }
}
