//! One TCP connection to another node: its handshake stage, its role in a link, and its buffers.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::Peers;
use crate::discovery::SentQuery;
use crate::fragments::{self, Reassembly, frame_bytes_max};
use crate::hello::{Exporter, Greetings, Hello, Purpose};
use crate::round_trips::RoundTrips;
use thalweg_base::limits::GREETING_BYTES_MAX;
use thalweg_base::{NodeId, ShardId, Ticks};
use thalweg_framing::{Inbound, Outbound};
use thalweg_runtime::event::Receive;
use thalweg_runtime::{ConnectionId, Send};

/// The handshake state of a peer connection.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The connection was accepted, and waits for the dialler's hello.
    Accepted,
    /// The hello names another shard of this node, which gets the socket once it is detached.
    Migrating { to: ShardId, greeting: Bytes },
    /// This side dialled and has sent its hello.
    HelloSent(Hello, Purpose),
    /// This side has sent a hello only to learn the peer's incarnation id. No link results.
    Probing(Hello),
    /// This side has sent a query for addresses. No link results.
    Querying(Box<SentQuery>),
    /// This side has responded to a hello with its proof, and waits for the dialler's proof.
    ProofSent(Greetings),
    /// Both hellos offer TLS, and the driver runs its handshake.
    Securing(Greetings),
    /// TLS is established, and this side waits for the other's proof for that session.
    Encrypted(Greetings, Exporter),
    /// Both sides have proven the secret.
    Up(NodeId),
    /// The peer was rejected as a duplicate or has got its response, and is expected to close.
    Rejected,
}

impl Stage {
    /// Returns the node that this side has dialled, while the handshake lasts.
    pub fn dialled(&self) -> Option<NodeId> {
        match self {
            Self::HelloSent(hello, _) | Self::Probing(hello) => Some(hello.to),
            Self::Securing(greetings) | Self::Encrypted(greetings, _) => greetings.dialled(),
            _ => None,
        }
    }
}

/// Which frames of its link a connection carries.
#[derive(Debug)]
pub(crate) enum Role {
    /// All frames: this is the link's only connection.
    Only,
    /// Heartbeats and Raft messages.
    Control {
        /// `Hello::number` of the dialler, by which the records connection names this one.
        number: u128,
        records: Option<ConnectionId>,
        /// Frames for the records connection, in order, until its handshake is complete.
        queued: Vec<Vec<Bytes>>,
    },
    /// All frames that its control connection does not carry.
    Records { control: ConnectionId },
}

#[derive(Debug)]
pub(crate) struct PeerConnection {
    pub stage: Stage,
    pub role: Role,
    /// The dialler's address, or `None` if this side dialled.
    pub from: Option<SocketAddr>,
    /// When the connection was made.
    pub since: Ticks,
    /// The time at which bytes last arrived.
    pub last_received: Ticks,
    pub inbound: Inbound,
    pub outbound: Outbound,
    pub reassembly: Reassembly,
    /// Whether the connection has carried other frames since the last heartbeat was sent.
    pub is_busy: bool,
    pub round_trips: RoundTrips,
    pub is_receiving: bool,
    pub is_closing: bool,
}

impl PeerConnection {
    pub fn new(stage: Stage, from: Option<SocketAddr>, now: Ticks) -> Self {
        Self {
            stage,
            role: Role::Only,
            from,
            since: now,
            last_received: now,
            inbound: Inbound::of_peer(GREETING_BYTES_MAX),
            outbound: Outbound::default(),
            reassembly: Reassembly::default(),
            is_busy: false,
            round_trips: RoundTrips::default(),
            is_receiving: false,
            is_closing: false,
        }
    }

    /// Allows large frames, now that the peer has proven the secret.
    pub fn authenticate(&mut self) {
        self.inbound.set_peer_max(frame_bytes_max());
    }

    /// Returns the peer's node id while the connection is part of a link.
    pub fn node(&self) -> Option<NodeId> {
        match self.stage {
            Stage::Up(node) if !self.is_closing => Some(node),
            _ => None,
        }
    }

    /// Returns the other connection of the same link.
    pub fn sibling(&self) -> Option<ConnectionId> {
        match self.role {
            Role::Only => None,
            Role::Control { records, .. } => records,
            Role::Records { control } => Some(control),
        }
    }

    /// Queues one frame, in fragments if it is too large. Its pieces are not copied.
    pub fn send(&mut self, id: ConnectionId, frame: Vec<Bytes>, now: Ticks, out: &mut Vec<Send>) {
        let max = frame_bytes_max().as_usize();
        if length_of(&frame) <= max {
            return self.outbound.send(id, with_length(frame), now, out);
        }
        let fragments = fragments::split(frame, max).into_iter();
        let pieces = fragments.flat_map(with_length).collect();
        self.outbound.send(id, pieces, now, out);
    }
}

fn length_of(frame: &[Bytes]) -> usize {
    frame.iter().map(Bytes::len).sum()
}

fn with_length(mut frame: Vec<Bytes>) -> Vec<Bytes> {
    let length = length_of(&frame) as u32;
    frame.insert(0, Bytes::copy_from_slice(&length.to_be_bytes()));
    frame
}

/// Returns a copy of `body` after its length prefix.
pub(crate) fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes(), body].concat()
}

/// The connections that may lack a pending receive. It saves a scan of all of them in most turns.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unread {
    None,
    One(ConnectionId),
    Any,
}

impl Unread {
    pub fn add(&mut self, id: ConnectionId) {
        *self = match self {
            Self::None => Self::One(id),
            Self::One(_) | Self::Any => Self::Any,
        };
    }
}

impl Peers {
    pub(crate) fn add_connection(&mut self, id: ConnectionId, connection: PeerConnection) {
        self.connections.insert(id, connection);
        self.unread.add(id);
    }

    /// Starts a receive on each connection that is read and has none pending.
    #[inline]
    pub(crate) fn start_receives(&mut self, receives: &mut Vec<Receive>) {
        let unread = std::mem::replace(&mut self.unread, Unread::None);
        let mut start = |id: ConnectionId, connection: &mut PeerConnection| {
            if is_read(connection) {
                connection.is_receiving = true;
                let buffer = connection.inbound.take_buffer(&self.pool);
                receives.push(Receive {
                    connection: id,
                    into: buffer.into,
                    want: buffer.want,
                });
            } else if !connection.is_closing {
                // The connection is paused, and may be read again in any later turn.
                self.unread = Unread::Any;
            }
        };
        match unread {
            Unread::None => {}
            Unread::One(id) => {
                (self.connections.get_mut(&id).into_iter()).for_each(|it| start(id, it))
            }
            Unread::Any => {
                let unread = self
                    .connections
                    .iter_mut()
                    .filter(|(_, it)| !it.is_receiving);
                unread.for_each(|(id, it)| start(*id, it));
            }
        }
    }
}

/// Returns whether this shard takes bytes and frames from the connection.
#[inline]
pub(crate) fn is_read(connection: &PeerConnection) -> bool {
    let is_paused = matches!(
        connection.stage,
        Stage::Migrating { .. } | Stage::Securing(_)
    );
    !connection.is_closing && !is_paused
}
