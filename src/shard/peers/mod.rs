//! Links to the shards with the same number on other nodes.
//!
//! Knows: dialling, the handshake, encryption, frames, the last contact with each node.
//! Must not know: what a frame means, clients, `Shard`.
//! May use: `config`, `connection`, `peer_protocol`, `message`, `turn`, `timers`.
//!
//! The node with the lower id dials. The other dials only after a link is lost, to probe whether
//! the process is still running.
//!
//! A link is one TCP connection, which delivers frames in order. A link of shard 0 also carries
//! quorum traffic and has two: the *control connection* for heartbeats and Raft messages, and the
//! *records connection* for everything else. Heartbeats therefore never queue behind records, in
//! this process or in a kernel. Frames are ordered within each connection, and the link closes when
//! either does. A link to a legacy node (`Purpose::Legacy`) has one connection.
//!
//! Start reading at `Peers`, then `greeting`.

pub mod awaited;
pub mod claim;
mod connection;
pub mod contact;
mod dial_failures;
pub mod discovery;
pub mod downgrades;
mod encryption;
pub mod events;
pub(crate) mod fragments;
mod greeting;
pub mod handshake;
mod heartbeat;
pub mod majority;
mod migration;
pub mod probe;
mod round_trips;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use crate::config::cluster::ClusterConfig;
use crate::config::security::PeerTls;
use crate::connection::inbound::NextFrame;
use crate::message::Message;
use crate::peer_protocol::codec::PeerMessage;
use crate::peer_protocol::kind::{DUPLICATE_NODE, FRAGMENT, HEARTBEAT, is_control};
use crate::timers::Timer;
use crate::turn::Turn;
use thalweg_base::limits::{SUMMARY_BACKLOG_MAX, SUMMARY_STALL_MAX};
use thalweg_base::liveness::{HANDSHAKE_TIMEOUT, REDIAL_WAIT_MAX, REDIAL_WAIT_MIN};
use thalweg_base::{IdMap, LogThrottle, NodeId, ShardId, Span, Ticks};
use thalweg_runtime::{Actions, Block, BlockPool, ConnectionId, Dial, DialRefusal, DialTicket};

use claim::DuplicateRejection;
use connection::{PeerConnection, Role, Stage, Unread, is_read};
use contact::Contact;
use dial_failures::DialFailures;
use discovery::Discovery;
use encryption::Encryption;
use handshake::{Purpose, invalid_hello_reason};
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
    Join(Box<discovery::PendingJoin>),
    /// An empty node with the id of a removed one has announced itself at this address.
    RemovedIdRequested(NodeId, String),
}

/// The links of one shard.
pub struct Peers {
    local_node: NodeId,
    shard: ShardId,
    config: Arc<ClusterConfig>,
    pool: BlockPool,
    /// `Metadata::cluster_name`, once this node belongs to a cluster.
    pub cluster: String,
    pub has_quorum: bool,
    /// Whether this node has started as a former member without metadata. Only shard 0 knows.
    pub has_lost_metadata: bool,
    /// The version of this shard's copy of the metadata.
    version: u64,
    /// The highest version reported by a peer as of the last tick, or `None` if this node was
    /// stale.
    due_version: Option<u64>,
    connections: IdMap<ConnectionId, PeerConnection>,
    unread: Unread,
    migrations: Migrations,
    encryption: Encryption,
    contacts: BTreeMap<NodeId, Contact>,
    discovery: Discovery,
    /// Dials in flight. One for a records connection names its control connection.
    dials: BTreeMap<DialTicket, (NodeId, Option<ConnectionId>)>,
    dial_failures: DialFailures,
    next_ticket: u64,
    ticked: Ticks,
    /// The time at which this shard last resumed after a long pause.
    resumed_at: Ticks,
    heartbeat_sent: Ticks,
    /// The ongoing rejection of this process as a duplicate of its node, if any.
    pub refused: Option<DuplicateRejection>,
    /// A log throttle for each reason to reject a connection.
    refusals: BTreeMap<&'static str, LogThrottle>,
    out: Vec<thalweg_runtime::Send>,
    close: Vec<ConnectionId>,
    dials_out: Vec<Dial>,
    pub events: Vec<LinkEvent>,
}

impl Peers {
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
            config,
            pool,
            cluster: String::new(),
            has_quorum: false,
            has_lost_metadata: false,
            version: 0,
            due_version: None,
            connections: IdMap::default(),
            unread: Unread::None,
            migrations: Migrations::default(),
            encryption: Encryption::new(tls),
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
    pub fn local_node(&self) -> NodeId {
        self.local_node
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    pub fn config(&self) -> &Arc<ClusterConfig> {
        &self.config
    }

    /// Returns the state of each peer, ordered by node id.
    pub fn contacts(&self) -> impl ExactSizeIterator<Item = (NodeId, &Contact)> + '_ {
        self.contacts.iter().map(|(node, contact)| (*node, contact))
    }

    /// Returns a peer's state, or `None` for an unknown node or this one.
    pub fn contact(&self, node: NodeId) -> Option<&Contact> {
        self.contacts.get(&node)
    }

    pub fn is_linked(&self, node: NodeId) -> bool {
        self.contact(node).is_some_and(|it| it.link.is_some())
    }

    /// Returns whether `port` is the port for peer connections.
    pub fn is_peer_port(&self, port: u16) -> bool {
        self.config.port == port
    }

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

    /// Dials the nodes that have no link and whose backoff has passed.
    pub fn dial(&mut self, now: Ticks) {
        let mut due = Vec::new();
        for (node, contact) in &mut self.contacts {
            let is_due = contact.dial_at <= now && contact.link.is_none() && !contact.is_dialled;
            let is_probed = contact.process != 0 && !contact.has_ended;
            if is_due && (self.local_node < *node || is_probed) {
                contact.is_dialled = true;
                due.push(*node);
            }
        }
        due.into_iter().for_each(|node| self.start_dial(node, None));
    }

    /// Dials a node. If `control` is set, the dial is for that link's records connection.
    fn start_dial(&mut self, node: NodeId, control: Option<ConnectionId>) {
        if let Some(peer) = self.peer(node).cloned() {
            self.next_ticket += 1;
            let ticket = DialTicket(self.next_ticket);
            self.dials.insert(ticket, (node, control));
            let (host, port) = (peer.host, peer.port);
            self.dials_out.push(Dial { ticket, host, port });
        }
    }

    pub fn dialled(
        &mut self,
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
        turn: &mut Turn,
    ) {
        let now = turn.now.ticks;
        let Some((node, control)) = self.dials.remove(&ticket) else {
            return self.query_dialled(ticket, outcome.ok(), turn);
        };
        if let Some(control) = control {
            return match outcome {
                Ok(id) => self.send_records_hello(id, node, control, turn),
                Err(_) => self.end(control),
            };
        }
        let Some(contact) = self.contacts.get_mut(&node) else {
            return;
        };
        contact.dial_at = now + contact.dial_wait;
        contact.dial_wait = Span(contact.dial_wait.0 * 2).min(REDIAL_WAIT_MAX);
        turn.timers.set(contact.dial_at, Timer::Peers);
        if outcome.is_ok() {
            self.dial_failures.connected(node);
        }
        match outcome {
            // The peer is responsible for dialling the link. This node only probes its incarnation
            // id.
            Ok(id) if self.local_node > node => self.send_hello(id, node, Purpose::Legacy, turn),
            Ok(id) => self.send_hello(id, node, Purpose::Link, turn),
            Err(refusal) => {
                contact.is_dialled = false;
                // All shards dial the same address, and a planned stop closes it.
                let is_expected = refusal.nobody_listens && contact.has_left;
                let is_logged = self.shard == ShardId::ZERO && !is_expected;
                if is_logged && self.dial_failures.failed(node, &refusal.words, now) {
                    thalweg_base::warn!("cannot reach node {}: {}", node.0, refusal.words);
                }
                if refusal.nobody_listens && !contact.has_ended && contact.link.is_none() {
                    contact.has_ended = true;
                    contact.claim.ended();
                    self.events.push(LinkEvent::ProcessExited);
                }
            }
        }
    }

    fn send_hello(&mut self, id: ConnectionId, node: NodeId, purpose: Purpose, turn: &mut Turn) {
        let hello = self.hello(node, turn);
        let mut greeting = hello.encode();
        purpose.append_to(&mut greeting);
        let stage = if self.local_node > node {
            Stage::Probing(hello)
        } else {
            Stage::HelloSent(hello, purpose)
        };
        let connection = PeerConnection::new(stage, None, turn.now.ticks);
        self.add_connection(id, connection);
        self.send(id, vec![greeting.into()], turn.now.ticks);
    }

    fn send_records_hello(
        &mut self,
        id: ConnectionId,
        node: NodeId,
        control: ConnectionId,
        turn: &mut Turn,
    ) {
        let Some(link) = self.awaits_records(control) else {
            // The link has ended during the dial.
            let connection = PeerConnection::new(Stage::Accepted, None, turn.now.ticks);
            self.add_connection(id, connection);
            return self.end(id);
        };
        self.send_hello(id, node, Purpose::Records { link }, turn);
        self.adopt_records(control, id);
    }

    pub fn received(&mut self, id: ConnectionId, block: Block, count: usize, turn: &mut Turn) {
        let now = turn.now.ticks;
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
                NextFrame::Complete(frame) => self.on_frame(id, frame, turn),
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

    fn on_frame(&mut self, id: ConnectionId, frame: Bytes, turn: &mut Turn) {
        let now = turn.now.ticks;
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
        if let Err(why) = self.on_handshake_frame(id, stage, &frame, turn) {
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
            self.send_to_all(&PeerMessage::Joined.encode(), now);
        }
    }

    /// Sends a message to a node, if there is a link.
    #[inline]
    pub fn send_to(&mut self, node: NodeId, message: PeerMessage, now: Ticks) {
        self.send_frame(node, message.encode(), now);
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
            self.send_frame(node, frame.to_vec(), now);
        }
    }

    /// Sends a frame of any size to a node, if there is a link. Control frames (`is_control`) keep
    /// their order among themselves, and so do all other frames.
    fn send_frame(&mut self, node: NodeId, pieces: Vec<Bytes>, now: Ticks) {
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

    /// Records a lost link and redials immediately, to find out whether the peer's process has
    /// exited.
    pub fn lost(&mut self, node: NodeId, has_left: bool, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            (contact.lost, contact.has_left) = (now, has_left);
        }
        self.dial_failures.connected(node);
        self.dial(now);
    }

    /// Dials a node immediately when the metadata shows that it has rejoined, since it will soon
    /// lead again.
    pub fn on_rejoined(&mut self, node: NodeId, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.dial_at = now;
        }
        self.dial(now);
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

    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        actions.dial.append(&mut self.dials_out);
        actions.send.append(&mut self.out);
        actions
            .close
            .extend(self.close.drain(..).map(|id| (id, true)));
        self.migrations.end_turn(actions);
        self.encryption.end_turn(actions);
        self.start_receives(actions);
    }
}
