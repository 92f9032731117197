//! Events and actions: all that a machine and its driver say to each other.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::block::Block;
use super::disk::{DiskDone, DiskOp};
use crate::base::{ByteCount, ShardId, Ticks};

/// A connection of one shard. Never used twice in the life of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A listener of the process. Those of the start have the numbers from 0 on, in their order; the
/// machine names the others, none of them twice in the life of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId(pub u32);

/// A wish for one more listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind {
    pub listener: ListenerId,
    /// A name or an address; IPv6 without brackets.
    pub host: String,
    /// 0: any that is free at every address of the host.
    pub port: u16,
}

/// Why a listener could not be had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindRefusal {
    pub listener: ListenerId,
    /// For the operator: the address, what the system said, what to do about it.
    pub words: String,
}

/// The addresses that each listener of an `Actions::bind` got, in the order of asking, with real
/// ports; of a row of ports the first.
pub type Bound = Result<Vec<Vec<SocketAddr>>, BindRefusal>;

/// A machine's name of a dial; the machine chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DialTicket(pub u64);

/// A wish for a connection to another process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    pub ticket: DialTicket,
    /// A name or an address; IPv6 without brackets.
    pub host: String,
    pub port: u16,
}

/// Why a dial brought no connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialRefusal {
    /// The peer's machine answered, and nobody listens there: a process that did has ended, or has
    /// shut that listener. False: nothing is known of the peer (time-out, no such name).
    pub nobody_listens: bool,
    /// For the operator: the address, and what the system said.
    pub words: String,
}

/// Something happened.
#[derive(Debug)]
pub enum Event<M> {
    /// The first event of every machine, and once only.
    Started,
    /// A peer connected. Nothing is received until the machine asks for it.
    Accepted {
        connection: ConnectionId,
        peer: SocketAddr,
        local: SocketAddr,
    },
    /// What `Actions::dial` asked for, once for each, in any order, about a second later at most.
    /// The connection is as one that was accepted: nothing is received until the machine asks.
    Dialled {
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
    },
    /// Bytes arrived: `count` of them were appended to the filled part of `block`. Zero: the peer
    /// has finished sending; nothing more will be received, and the machine asks for no more.
    Received {
        connection: ConnectionId,
        block: Block,
        count: usize,
    },
    /// The oldest unfinished `Send` of the connection has left, whole, for the kernel.
    Sent { connection: ConnectionId },
    /// What `Actions::detach` asked for: the connection is no longer this machine's, and no
    /// further event names it. `Closed` comes instead if it ended first.
    Detached {
        connection: ConnectionId,
        socket: DetachedSocket,
        /// The block of the receive that was under way, as it was lent.
        block: Option<Block>,
    },
    /// What `Actions::attach` asked for, in the order of asking. Nothing is received until the
    /// machine asks for it.
    Attached { connection: ConnectionId },
    /// The connection is gone; no further event names it. Follows every `close` too.
    Closed {
        connection: ConnectionId,
        reason: CloseReason,
    },
    /// A disk operation ended.
    Disk(DiskDone),
    /// What `Actions::bind` asked for, in the order of asking. Refused: nothing of it is bound.
    Bound(Bound),
    /// A message of another shard. Messages of one sender arrive in order, each once. Drivers do
    /// not bound them: shards bound how many they have under way to each other.
    Mesh { from: ShardId, message: M },
    /// The time given to `Actions::wake_at` has come.
    Wake,
    /// What `Actions::ask_clock` asked for: whether the kernel calls the wall clock synchronised.
    Clock { is_synchronised: bool },
    /// The process was asked to end. The machine winds up and says `Actions::stopped`.
    Stop,
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The machine asked for it.
    Asked,
    /// The peer or the network reset it. Told while something is to be received or sent; a
    /// connection that does neither may not hear of it before.
    Reset,
}

/// The socket of a connection that migrates between machines. It belongs to neither, and nothing is
/// received or sent meanwhile. Dropping it closes the connection.
#[derive(Debug)]
pub struct DetachedSocket(pub(super) SocketHandle);

/// The socket, as its driver names it.
#[derive(Debug)]
pub(super) enum SocketHandle {
    Socket(socket2::Socket),
    /// The simulator's name of it; it notices when the token is gone.
    Simulated {
        socket: u64,
        _token: Arc<()>,
    },
}

/// Bytes to a peer. Pieces leave in order; sends of one connection leave in order.
#[derive(Debug)]
pub struct Send {
    pub connection: ConnectionId,
    pub pieces: Vec<Bytes>,
}

/// A wish for bytes from a peer; one at a time per connection, answered by `Event::Received`.
#[derive(Debug)]
pub struct Receive {
    pub connection: ConnectionId,
    /// Where to append. None: the connection is at rest and owns no memory; the driver takes a
    /// block of at least `want` bytes from the pool once there is something to receive.
    pub into: Option<Block>,
    /// The size of block that a connection at rest should get.
    pub want: ByteCount,
}

/// Work that takes long and needs nothing but what it was given. It is done on another thread, so
/// that the machine and its neighbours have their turns meanwhile. It must not panic.
pub struct Errand<M>(pub Box<dyn FnOnce() -> M + std::marker::Send>);

impl<M> fmt::Debug for Errand<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Errand")
    }
}

/// What the machine wants done, gathered over a turn and then performed. Disk operations are
/// handed over in order and may end in any order; the machine waits for what must come first.
#[derive(Debug)]
pub struct Actions<M> {
    pub receive: Vec<Receive>,
    pub send: Vec<Send>,
    /// Closed once what is queued on it has left (or at once, if true).
    pub close: Vec<(ConnectionId, bool)>,
    /// Closed at once, and the peer is told though it reads nothing. It may lose what it has not
    /// read yet.
    pub reset: Vec<ConnectionId>,
    /// Connections on which nothing more will be sent: the peer is told together with the last of
    /// what is queued. They are received from as before.
    pub finish: Vec<ConnectionId>,
    /// Connections to be taken out, to be attached to another machine. Each owes nothing: every
    /// `Send` has left, and no close was asked for.
    pub detach: Vec<ConnectionId>,
    /// Connections that came from other machines.
    pub attach: Vec<DetachedSocket>,
    pub disk: Vec<DiskOp>,
    pub mesh: Vec<(ShardId, M)>,
    /// The result of each arrives as an `Event::Mesh` from the machine itself, in any order.
    pub errands: Vec<Errand<M>>,
    /// Errands that no client waits for, such as compaction. They have a thread of low priority of
    /// their own: it runs while the processor is free, and gets about a tenth of a core otherwise.
    pub chores: Vec<Errand<M>>,
    /// One timer per machine: the newest value replaces the older. None leaves it as it was.
    pub wake_at: Option<Ticks>,
    /// Tell by `Event::Clock` whether the wall clock can be trusted.
    pub ask_clock: bool,
    /// Connections to be made to other processes. One that hangs holds up nothing else.
    /// `Event::Dialled` follows.
    pub dial: Vec<Dial>,
    /// Listeners to be bound for every core of the process, or for every shard: all of them, or
    /// none. `Event::Bound` follows. No client can connect there before a machine opens them.
    pub bind: Vec<Bind>,
    /// Accept connections of these too, which were bound. Said by every machine for itself, once
    /// it has said `listen`, or with it; done before anything else of the turn.
    pub open: Vec<ListenerId>,
    /// Accept no more of these, which were bound or are of the start; said by every machine for
    /// itself. Connections that came by them stay.
    pub shut: Vec<ListenerId>,
    /// Start to accept connections of the start's listeners that were not shut; said once.
    pub listen: bool,
    /// Clients are served from now on: who asks after the process hears it. Said once, with
    /// `listen` or later.
    pub serves: bool,
    /// Accept no more; said once.
    pub stop_listening: bool,
    /// The machine has wound up and is told nothing after this turn; the exit code of the process
    /// is the largest that any shard says.
    pub stopped: Option<u8>,
}

impl<M> Actions<M> {
    /// Empty actions for the next turn. The lists that most turns use keep their memory.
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
            close: Vec::new(),
            reset: Vec::new(),
            finish: Vec::new(),
            detach: Vec::new(),
            attach: Vec::new(),
            disk: Vec::new(),
            mesh: Vec::new(),
            errands: Vec::new(),
            chores: Vec::new(),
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
