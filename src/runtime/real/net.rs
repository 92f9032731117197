//! The connections of one core, each a small state machine over a non-blocking socket.
//!
//! The ring reports readiness; `recv` and `sendmsg` are separate system calls. Only zero-copy sends
//! go through the ring. Multishot receives and batched sends would save little, because most system
//! time is spent inside TCP either way (`cargo bench --bench socket_calls`). A multishot receive
//! would also accept bytes before the shard has admitted their memory, and large requests would
//! need another copy.

use std::net::Shutdown;
use std::rc::Rc;
use std::time::Duration;

use socket2::Socket;

use super::endpoint::Endpoint;
use super::external::Executor;
use super::handshake::{Handshake, StepRunner, Steps};
use super::inbox::Inboxes;
use super::ready::{Ready, Round};
use super::ring::Ring;
use super::sender::{Sender, Target};
use super::session::{Scratch, Session};
use super::socket::{Outgoing, Progress, receive_into};
use super::zero_copy::Route;
use crate::block::{Block, BlockPool};
use crate::event::{CloseReason, ConnectionId, DetachedSocket, Event, Receive, Send, SocketHandle};
use thalweg_base::limits::{FRESH_RECEIVE_BYTES_MAX, RECEIVE_BYTES_MAX};
use thalweg_base::{ByteCount, Ticks};

const SLOT_BITS: u32 = 20;

pub(super) struct Connection {
    pub(super) number: u64,
    pub(super) local: usize,
    pub(super) socket: Endpoint,
    /// The TLS handshake, while it runs and after it has failed.
    pub(super) handshake: Option<Handshake>,
    /// The TLS session, once its handshake is complete.
    pub(super) session: Option<Box<Session>>,
    pub(super) pending: Option<PendingReceive>,
    /// Whether more data is likely, as after a full read, so that `recv` is tried before polling.
    pub(super) more_expected: bool,
    waits_to_read: bool,
    pub(super) waits_to_write: bool,
    pub(super) outgoing: Outgoing,
    /// Whether zero-copy sends avoid the copy. Learnt again after a migration.
    route: Route,
    /// Whether the connection is queued in `Net::unsent`.
    listed: bool,
    /// Whether to half-close once `outgoing` is drained.
    finishing: bool,
    /// Whether to close once `outgoing` is drained.
    closing: bool,
    /// Whether to detach once the ring's poll has ended.
    pub(super) detaching: bool,
    /// Whether `Event::Closed` was emitted. The slot stays until the ring's polls have ended.
    pub(super) closed: bool,
}

pub(super) struct PendingReceive {
    into: Option<Block>,
    want: ByteCount,
}

impl PendingReceive {
    /// Returns the number of bytes that can be received.
    fn bytes(&mut self) -> usize {
        match &mut self.into {
            Some(block) => block.spare().len(),
            None => self.want.as_usize(),
        }
    }
}

/// A core's connections. A connection number encodes its slot and is never reused.
pub(super) struct Net {
    core: u64,
    pool: BlockPool,
    pub(super) slots: Vec<Option<Connection>>,
    free: Vec<usize>,
    numbers: u64,
    /// Connections that are ready to receive.
    readable: Ready,
    /// Connections that are ready to send.
    unsent: Ready,
    sender: Sender,
    pub(super) steps: Steps,
    pub(super) scratch: Scratch,
    /// The time until which `limit_socket_memory` does nothing.
    pub(super) scan_paused_until: Ticks,
    /// When the memory for socket buffers was last short.
    pub(super) short_at: Option<Ticks>,
    /// The external executor that takes over each socket, if the driver has one.
    pub(super) executor: Option<Rc<dyn Executor>>,
}

impl Net {
    pub(super) fn new(core: usize, pool: BlockPool, sender: Sender, runner: StepRunner) -> Self {
        Self {
            core: core as u64,
            pool,
            slots: Vec::new(),
            free: Vec::new(),
            numbers: 0,
            readable: Ready::default(),
            unsent: Ready::default(),
            sender,
            steps: Steps::new(runner),
            scratch: Scratch::default(),
            scan_paused_until: Ticks(0),
            short_at: None,
            executor: None,
        }
    }

    pub(super) fn id_of(&self, number: u64) -> ConnectionId {
        ConnectionId(self.core << 56 | number)
    }

    /// Registers a connected socket for shard `local`.
    pub(super) fn adopt(&mut self, socket: Socket, local: usize) -> ConnectionId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.numbers += 1;
        let number = (self.numbers << SLOT_BITS | slot as u64) & ((1 << 56) - 1);
        let socket = match &self.executor {
            None => Endpoint::Socket(socket),
            Some(executor) => Endpoint::External(executor.adopt(socket.into())),
        };
        self.slots[slot] = Some(Connection {
            number,
            local,
            socket,
            handshake: None,
            session: None,
            pending: None,
            more_expected: false,
            waits_to_read: false,
            waits_to_write: false,
            outgoing: Outgoing::default(),
            route: Route::Unknown,
            listed: false,
            finishing: false,
            closing: false,
            detaching: false,
            closed: false,
        });
        self.id_of(number)
    }

    pub(super) fn find(&mut self, number: u64) -> Option<&mut Connection> {
        find_in(&mut self.slots, number)
    }

    /// Returns a shard's connection, or `None` if it is closed, which the shard may not know yet.
    pub(super) fn find_open(&mut self, local: usize, id: ConnectionId) -> Option<&mut Connection> {
        let found = self.find(id.0 & ((1 << 56) - 1))?;
        (found.local == local && !found.closed).then_some(found)
    }

    /// Like `find_open`, for a send or a receive. During or after a failed TLS handshake these
    /// would bypass the encryption, so they are dropped. The simulator asserts that there are none.
    fn find_usable(&mut self, local: usize, id: ConnectionId) -> Option<&mut Connection> {
        self.find_open(local, id)
            .filter(|it| it.handshake.is_none())
    }

    pub(super) fn receive(&mut self, ring: &mut Ring, local: usize, receive: Receive) {
        let Some(connection) = self.find_usable(local, receive.connection) else {
            return;
        };
        assert!(connection.pending.is_none(), "one receive at a time");
        let pending = connection.pending.insert(PendingReceive {
            into: receive.into,
            want: receive.want,
        });
        let (number, bytes) = (connection.number, pending.bytes());
        if connection.more_expected {
            self.readable.put(number, bytes);
        } else {
            wait_to_read(ring, connection);
        }
    }

    pub(super) fn send(&mut self, local: usize, send: Send) {
        let Some(connection) = self.find_usable(local, send.connection) else {
            return;
        };
        connection.outgoing.push(send.pieces);
        let (number, bytes) = (connection.number, connection.outgoing.bytes());
        if !connection.listed && !connection.waits_to_write {
            connection.listed = true;
            self.unsent.put(number, bytes);
        }
    }

    pub(super) fn close<M>(
        &mut self,
        inboxes: &mut Inboxes<M>,
        local: usize,
        (id, at_once): (ConnectionId, bool),
    ) {
        let Some(connection) = self.find_open(local, id) else {
            return;
        };
        if at_once || connection.outgoing.is_empty() {
            let number = connection.number;
            self.end(inboxes, number, CloseReason::Requested);
        } else {
            connection.closing = true;
        }
    }

    /// Resets a connection; see `Actions::reset`.
    pub(super) fn reset<M>(&mut self, inboxes: &mut Inboxes<M>, local: usize, id: ConnectionId) {
        if let Some(connection) = self.find_open(local, id) {
            // This fails if the peer has already reset the connection.
            let _ = connection.socket.control().set_linger(Some(Duration::ZERO));
            self.close(inboxes, local, (id, true));
        }
    }

    /// Half-closes a connection after its queued sends; see `Actions::finish`.
    pub(super) fn finish(&mut self, local: usize, id: ConnectionId) {
        let Some(connection) = self.find_open(local, id) else {
            return;
        };
        connection.finishing = true;
        if connection.outgoing.is_empty() {
            half_close(connection);
        } else {
            // Cork, so that the last bytes share a packet with the FIN. Fails only on a dead
            // socket.
            let _ = connection.socket.control().set_tcp_cork(true);
        }
    }

    /// Detaches a connection for migration. It must have no pending sends.
    pub(super) fn detach<M>(
        &mut self,
        ring: &mut Ring,
        inboxes: &mut Inboxes<M>,
        local: usize,
        id: ConnectionId,
    ) {
        let Some(connection) = self.find_open(local, id) else {
            return;
        };
        assert!(connection.outgoing.is_empty(), "{id:?} has unsent bytes");
        assert!(!connection.waits_to_write, "{id:?} waits to send nothing");
        assert!(connection.handshake.is_none(), "{id:?} is in a handshake");
        connection.detaching = true;
        let number = connection.number;
        if connection.waits_to_read {
            // The ring's poll references the socket, so wait for its cancellation.
            connection.socket.cancel_poll_readable(ring, number);
        } else {
            self.finish_detach(ring, inboxes, number);
        }
    }

    fn finish_detach<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>, number: u64) {
        let id = self.id_of(number);
        let slot = (number & ((1 << SLOT_BITS) - 1)) as usize;
        let Some(connection) = self.slots[slot].take() else {
            return;
        };
        self.free.push(slot);
        let event = match connection.socket.into_socket(ring) {
            Ok(socket) => Event::Detached {
                connection: id,
                socket: DetachedSocket(SocketHandle::Socket(socket, connection.session)),
                block: connection.pending.and_then(|pending| pending.into),
            },
            Err(_) => Event::Closed {
                connection: id,
                reason: CloseReason::Reset,
            },
        };
        inboxes.put(connection.local, event);
    }

    /// Attaches a connection that another shard has detached.
    pub(super) fn attach<M>(
        &mut self,
        inboxes: &mut Inboxes<M>,
        local: usize,
        DetachedSocket(handle): DetachedSocket,
    ) {
        let SocketHandle::Socket(socket, session) = handle else {
            unreachable!("a simulated connection in a real process");
        };
        let connection = self.adopt(socket, local);
        if let Some(adopted) = self.find_open(local, connection) {
            // Bytes that remain in a session raise no poll event.
            adopted.more_expected = session.is_some();
            adopted.session = session;
        }
        inboxes.put(local, Event::Attached { connection });
    }

    /// Handles the completion of a read poll.
    pub(super) fn on_readable<M>(
        &mut self,
        ring: &mut Ring,
        inboxes: &mut Inboxes<M>,
        number: u64,
    ) {
        let Some(connection) = self.find(number) else {
            return;
        };
        connection.waits_to_read = false;
        if connection.closed {
            self.release(number);
        } else if connection.detaching {
            self.finish_detach(ring, inboxes, number);
        } else if connection.handshake.is_some() {
            self.continue_handshake(ring, inboxes, number);
        } else {
            connection.more_expected = true;
            if let Some(pending) = &mut connection.pending {
                let bytes = pending.bytes();
                self.readable.put(number, bytes);
            }
        }
    }

    /// Handles the completion of a write poll.
    pub(super) fn on_writable(&mut self, number: u64) {
        let Some(connection) = self.find(number) else {
            return;
        };
        connection.waits_to_write = false;
        if connection.closed {
            self.release(number);
        } else if !connection.listed {
            connection.listed = true;
            let bytes = connection.outgoing.bytes();
            self.unsent.put(number, bytes);
        }
    }

    /// Handles the kernel's release of a zero-copy send's memory. The connection may be closed.
    pub(super) fn on_released(&mut self, id: u64, was_copied: bool) {
        let number = self.sender.zero_copy.release(id, was_copied);
        if let Some(connection) = number.and_then(|number| self.find(number)) {
            connection.route.on_report(was_copied);
        }
    }

    /// Receives at most once from each ready connection.
    pub(super) fn receive_ready<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>) {
        if !self.readable.is_empty() {
            self.receive_in(self.readable.round(), ring, inboxes);
        }
    }

    /// Receives only from connections that expect few bytes. Returns true if there were any.
    pub(super) fn receive_small<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>) -> bool {
        !self.readable.is_empty() && self.receive_in(self.readable.small_round(), ring, inboxes)
    }

    fn receive_in<M>(
        &mut self,
        mut round: Round,
        ring: &mut Ring,
        inboxes: &mut Inboxes<M>,
    ) -> bool {
        let mut any = false;
        while inboxes.has_capacity()
            && let Some(number) = self.readable.next(&mut round)
        {
            self.receive_from(ring, inboxes, number);
            any = true;
        }
        any
    }

    /// Returns true if a connection is ready for a large receive or send.
    pub(super) fn has_bulk(&self) -> bool {
        self.readable.has_bulk() || self.unsent.has_bulk()
    }

    fn receive_from<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>, number: u64) {
        let id = self.id_of(number);
        let Some(connection) = find_in(&mut self.slots, number).filter(|it| !it.closed) else {
            return;
        };
        let Some(pending) = connection.pending.take() else {
            return;
        };
        let borrowed = pending.into.is_none();
        let mut block = pending.into.unwrap_or_else(|| self.pool.take(pending.want));
        let max = if block.is_ready() {
            RECEIVE_BYTES_MAX
        } else {
            FRESH_RECEIVE_BYTES_MAX
        };
        let capacity = block.spare().len().min(max.as_usize());
        let (progress, has_more) = match &mut connection.session {
            None => (
                receive_into(&connection.socket, &mut block, capacity),
                false,
            ),
            Some(session) => {
                session.receive(&connection.socket, &mut self.scratch, &mut block, capacity)
            }
        };
        match progress {
            Progress::Moved(count) => {
                connection.more_expected = has_more || count == capacity;
                let event = Event::Received {
                    connection: id,
                    block,
                    count,
                };
                inboxes.put(connection.local, event);
            }
            Progress::Blocked => {
                connection.more_expected = has_more;
                connection.pending = Some(PendingReceive {
                    into: (!borrowed).then_some(block),
                    want: pending.want,
                });
                if has_more {
                    self.readable.put(number, capacity);
                } else {
                    wait_to_read(ring, connection);
                }
            }
            Progress::Broken => self.end(inboxes, number, CloseReason::Reset),
        }
    }

    /// Sends at most once to each ready connection, up to the round's limit.
    pub(super) fn send_ready<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>) {
        if !self.unsent.is_empty() {
            self.send_in(self.unsent.round(), ring, inboxes);
        }
    }

    /// Sends only to connections with few queued bytes.
    pub(super) fn send_small<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>) {
        if !self.unsent.is_empty() {
            self.send_in(self.unsent.small_round(), ring, inboxes);
        }
    }

    fn send_in<M>(&mut self, mut round: Round, ring: &mut Ring, inboxes: &mut Inboxes<M>) {
        while let Some(number) = self.unsent.next(&mut round) {
            self.send_to(ring, inboxes, number);
        }
    }

    fn send_to<M>(&mut self, ring: &mut Ring, inboxes: &mut Inboxes<M>, number: u64) {
        let id = self.id_of(number);
        let Some(connection) = find_in(&mut self.slots, number).filter(|it| !it.closed) else {
            return;
        };
        connection.listed = false;
        let target = Target {
            number,
            local: connection.local,
            socket: &connection.socket,
            outgoing: &mut connection.outgoing,
            route: &mut connection.route,
        };
        let progress = match &mut connection.session {
            None => self.sender.send(ring, target),
            Some(session) => self.sender.send_encrypted(target, session),
        };
        for _ in 0..connection.outgoing.take_finished() {
            inboxes.put(connection.local, Event::Sent { connection: id });
        }
        match progress {
            Progress::Broken => self.end(inboxes, number, CloseReason::Reset),
            Progress::Blocked => {
                connection.waits_to_write = true;
                connection.socket.poll_writable(ring, number);
            }
            Progress::Moved(_) if !connection.outgoing.is_empty() => {
                connection.listed = true;
                let bytes = connection.outgoing.bytes();
                self.unsent.put(number, bytes);
            }
            Progress::Moved(_) => {
                if connection.closing {
                    self.end(inboxes, number, CloseReason::Requested);
                } else if connection.finishing {
                    half_close(connection);
                } else if connection.handshake.is_some() {
                    self.continue_handshake(ring, inboxes, number);
                }
            }
        }
    }

    /// Returns true if something can be received or sent without waiting.
    pub(super) fn is_ready(&self) -> bool {
        !self.readable.is_empty() || !self.unsent.is_empty()
    }

    pub(super) fn end<M>(&mut self, inboxes: &mut Inboxes<M>, number: u64, reason: CloseReason) {
        self.free_buffers_if_short(number);
        let id = self.id_of(number);
        let Some(connection) = self.find(number) else {
            return;
        };
        // After unsent bytes, close_notify would present a truncated stream as a complete one.
        if let Some(mut session) = connection.session.take()
            && connection.outgoing.is_empty()
        {
            session.notify_close(&connection.socket);
        }
        connection.closed = true;
        connection.handshake = None;
        connection.pending = None;
        connection.outgoing = Outgoing::default();
        let event = Event::Closed {
            connection: id,
            reason,
        };
        inboxes.put(connection.local, event);
        // End the ring's pending polls, which keep the socket open. After a peer reset this fails,
        // but the polls have ended anyway.
        let _ = connection.socket.control().shutdown(Shutdown::Both);
        self.release(number);
    }

    /// Drops the socket if the ring no longer holds it.
    fn release(&mut self, number: u64) {
        let Some(connection) = self.find(number) else {
            return;
        };
        if connection.waits_to_read || connection.waits_to_write {
            return;
        }
        let slot = (number & ((1 << SLOT_BITS) - 1)) as usize;
        self.slots[slot] = None;
        self.free.push(slot);
    }
}

pub(super) fn find_in(slots: &mut [Option<Connection>], number: u64) -> Option<&mut Connection> {
    let slot = (number & ((1 << SLOT_BITS) - 1)) as usize;
    let found = slots.get_mut(slot)?.as_mut()?;
    (found.number == number).then_some(found)
}

/// Sends a FIN. If the peer has reset the connection, the next receive reports it.
fn half_close(connection: &mut Connection) {
    if let Some(session) = &mut connection.session {
        session.notify_close(&connection.socket);
    }
    let _ = connection.socket.control().shutdown(Shutdown::Write);
}

pub(super) fn wait_to_read(ring: &mut Ring, connection: &mut Connection) {
    if !connection.waits_to_read {
        connection.waits_to_read = true;
        connection.socket.poll_readable(ring, connection.number);
    }
}
