//! Events and actions: the whole interface between a state machine and its driver.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::block::Block;
use super::disk::{DiskDone, DiskOp};
use super::real::Session;
use super::store::StoreRequest;
use super::tls::{Secure, Secured, TlsFailure};
use thalweg_base::{ByteCount, ShardId, Ticks};

/// The id of a shard's connection, never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The id of a listener, never reused within a process. Startup listeners are numbered from 0; the
/// state machine chooses the ids of later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId(pub u32);

/// A request to bind another listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind {
    pub listener: ListenerId,
    /// A host name or IP address; IPv6 without brackets.
    pub host: String,
    /// The port, or 0 for any that is free on all of the host's addresses.
    pub port: u16,
}

/// The reason why a listener could not be bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindRefusal {
    pub listener: ListenerId,
    /// The message for the operator: address, system error and remedy.
    pub words: String,
}

/// The result of `Actions::bind`: each listener's addresses with their actual ports, in request
/// order. With a port per shard, only the first is given.
pub type Bound = Result<Vec<Vec<SocketAddr>>, BindRefusal>;

/// The caller-chosen id of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DialTicket(pub u64);

/// A request for an outbound connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    pub ticket: DialTicket,
    /// A host name or IP address; IPv6 without brackets.
    pub host: String,
    pub port: u16,
}

/// The reason why a connection attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialRefusal {
    /// Whether the host refused the connection, which proves that no process listens there. False
    /// if the peer's state is unknown, as after a timeout or DNS failure.
    pub nobody_listens: bool,
    /// The message for the operator: address and system error.
    pub words: String,
}

/// An input from the driver to a state machine.
#[derive(Debug)]
pub enum Event<M> {
    /// The first event of every state machine, delivered once.
    Started,
    /// A peer connected. Nothing is received until a `Receive` is submitted.
    Accepted {
        connection: ConnectionId,
        peer: SocketAddr,
        local: SocketAddr,
    },
    /// The result of one `Actions::dial`, in any order and within about a second. Nothing is
    /// received until a `Receive` is submitted.
    Dialled {
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
    },
    /// The result of `Actions::secure`. `Closed` is delivered instead if the connection ended
    /// first. Nothing is received until a `Receive` is submitted.
    Secured {
        connection: ConnectionId,
        outcome: Result<Secured, TlsFailure>,
    },
    /// `count` received bytes were appended to `block`. Zero means EOF, after which no further
    /// `Receive` may be submitted.
    Received {
        connection: ConnectionId,
        block: Block,
        count: usize,
    },
    /// The connection's oldest pending `Send` was fully passed to the kernel.
    Sent { connection: ConnectionId },
    /// The result of `Actions::detach`, and the last event for this connection id. `Closed` is
    /// delivered instead if the connection ended first.
    Detached {
        connection: ConnectionId,
        socket: DetachedSocket,
        /// The unchanged block of the pending `Receive`, if any.
        block: Option<Block>,
    },
    /// The result of `Actions::attach`, in request order. Nothing is received until a `Receive` is
    /// submitted.
    Attached { connection: ConnectionId },
    /// The connection was closed, by either side. This is its last event.
    Closed {
        connection: ConnectionId,
        reason: CloseReason,
    },
    /// A disk operation completed.
    Disk(DiskDone),
    /// The result of `Actions::bind`, in request order. After an error, nothing was bound.
    Bound(Bound),
    /// A message from another shard. Each sender's messages arrive once and in order. The queue is
    /// unbounded, so shards must limit their messages in flight.
    Mesh { from: ShardId, message: M },
    /// The deadline in `Actions::wake_at` was reached.
    Wake,
    /// The result of a clock query: whether the kernel considers the wall clock synchronised.
    Clock { is_synchronised: bool },
    /// Shutdown was requested. The state machine finishes its work and sets `Actions::stopped`.
    Stop,
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The state machine requested the close.
    Requested,
    /// The peer or the network reset the connection. This may go unnoticed until a receive or send
    /// is pending.
    Reset,
}

/// The socket of a connection that migrates between machines. It belongs to neither, and nothing is
/// received or sent meanwhile. Dropping it closes the connection.
#[derive(Debug)]
pub struct DetachedSocket(pub(super) SocketHandle);

/// A driver-specific socket handle.
#[derive(Debug)]
pub(super) enum SocketHandle {
    /// A real socket, with its TLS session if it has one.
    Socket(socket2::Socket, Option<Box<Session>>),
    /// A simulated socket. The simulator closes it when the token is dropped.
    Simulated { socket: u64, _token: Arc<()> },
}

/// A request to send bytes. The pieces and sends of a connection are transmitted in order.
#[derive(Debug)]
pub struct Send {
    pub connection: ConnectionId,
    pub pieces: Vec<Bytes>,
}

/// A request to receive bytes, completed by `Event::Received`. At most one per connection.
#[derive(Debug)]
pub struct Receive {
    pub connection: ConnectionId,
    /// The block to append to. With `None`, an idle connection holds no memory: the driver takes a
    /// block of at least `want` bytes when data arrives.
    pub into: Option<Block>,
    /// The block size to allocate if `into` is `None`.
    pub want: ByteCount,
}

/// A slow, self-contained background task. It runs on another thread, so that it does not block the
/// event loop, and must not panic.
pub struct Errand<M>(pub Box<dyn FnOnce() -> M + std::marker::Send>);

impl<M> fmt::Debug for Errand<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Errand")
    }
}

/// The I/O requests that a state machine collects during a turn. Disk operations are submitted in
/// order but may complete in any order, so the caller must sequence dependent ones.
#[derive(Debug)]
pub struct Actions<M> {
    pub receive: Vec<Receive>,
    pub send: Vec<Send>,
    /// Connections on which to start TLS, after this turn's sends.
    pub secure: Vec<Secure>,
    /// Connections to close after their queued sends, or immediately if the flag is true.
    pub close: Vec<(ConnectionId, bool)>,
    /// Connections to reset. The peer notices even if it is not reading, and may lose unread data.
    pub reset: Vec<ConnectionId>,
    /// Connections to half-close: the FIN goes out with the last queued send. Receiving continues.
    pub finish: Vec<ConnectionId>,
    /// Connections to detach for migration. They must have no pending `Send` or close.
    pub detach: Vec<ConnectionId>,
    /// Sockets migrated from other shards.
    pub attach: Vec<DetachedSocket>,
    pub disk: Vec<DiskOp>,
    pub mesh: Vec<(ShardId, M)>,
    /// Background tasks. Each result arrives as an `Event::Mesh` from this shard, in any order.
    pub errands: Vec<Errand<M>>,
    /// Background tasks that no client waits for, such as compaction. Their low-priority thread
    /// uses idle CPU time, or about a tenth of a busy core.
    pub chores: Vec<Errand<M>>,
    /// Background tasks of logins, such as password hashing. They share a low-priority thread with
    /// the clients' TLS handshakes. The queue is unbounded, so a shard must limit its tasks.
    pub logins: Vec<Errand<M>>,
    /// Requests to the object store. Each result arrives like that of an errand, within about
    /// `STORE_TIMEOUT`, or that time for each page of a listing.
    pub store: Vec<StoreRequest<M>>,
    /// The new deadline of the state machine's single timer. `None` leaves it unchanged.
    pub wake_at: Option<Ticks>,
    /// Requests an `Event::Clock`, which reports whether the wall clock is synchronised.
    pub ask_clock: bool,
    /// Outbound connections to open, independently of each other. `Event::Dialled` follows.
    pub dial: Vec<Dial>,
    /// Listeners to bind atomically, for every core or every shard. `Event::Bound` follows. Clients
    /// cannot connect until a state machine opens them.
    pub bind: Vec<Bind>,
    /// Bound listeners on which this shard starts accepting, with or after `listen`. Applied before
    /// the turn's other actions.
    pub open: Vec<ListenerId>,
    /// Listeners on which this shard stops accepting. Existing connections stay open.
    pub shut: Vec<ListenerId>,
    /// Starts accepting on the startup listeners that were not shut. Set once.
    pub listen: bool,
    /// Marks this shard as ready for readiness checks. Set once, with or after `listen`.
    pub serves: bool,
    /// Stops accepting connections. Set once.
    pub stop_listening: bool,
    /// The exit code, set when the state machine has shut down and wants no further events. The
    /// process exits with the largest code of any shard.
    pub stopped: Option<u8>,
}

impl<M> Actions<M> {
    /// Returns whether there is an action that most turns do not have. The pattern names every
    /// field, so that a new one cannot be forgotten.
    pub(super) fn has_rare(&self) -> bool {
        let Self {
            receive: _,
            send: _,
            disk: _,
            mesh: _,
            wake_at: _,
            secure,
            close,
            reset,
            finish,
            detach,
            attach,
            errands,
            chores,
            logins,
            store,
            dial,
            bind,
            open,
            shut,
            ask_clock,
            listen,
            serves,
            stop_listening,
            stopped,
        } = self;
        let started = dial.len() + secure.len() + attach.len();
        let ended = close.len() + reset.len() + finish.len() + detach.len();
        let tasks = errands.len() + chores.len() + logins.len() + store.len();
        let listeners = bind.len() + open.len() + shut.len();
        let changes_phase = *listen || *serves || *stop_listening || stopped.is_some();
        started + ended + tasks + listeners > 0 || changes_phase || *ask_clock
    }

    /// Clears the actions for the next turn, keeping the capacity of the frequently used lists.
    pub(super) fn emptied(mut self) -> Self {
        self.receive.clear();
        self.send.clear();
        self.disk.clear();
        self.mesh.clear();
        Self {
            receive: self.receive,
            send: self.send,
            disk: self.disk,
            mesh: self.mesh,
            ..Self::default()
        }
    }
}

impl<M> Default for Actions<M> {
    fn default() -> Self {
        Self {
            receive: Vec::new(),
            send: Vec::new(),
            secure: Vec::new(),
            close: Vec::new(),
            reset: Vec::new(),
            finish: Vec::new(),
            detach: Vec::new(),
            attach: Vec::new(),
            disk: Vec::new(),
            mesh: Vec::new(),
            errands: Vec::new(),
            chores: Vec::new(),
            logins: Vec::new(),
            store: Vec::new(),
            dial: Vec::new(),
            bind: Vec::new(),
            open: Vec::new(),
            shut: Vec::new(),
            wake_at: None,
            ask_clock: false,
            listen: false,
            serves: false,
            stop_listening: false,
            stopped: None,
        }
    }
}
