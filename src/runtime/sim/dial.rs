//! Connections that a machine makes: the caller is told, and says what is at the other end.

use super::faults::Plant;
use super::network::Link;
use super::world::{Due, Notice, SocketId, World};
use crate::base::{Span, Ticks};
use crate::runtime::event::{ConnectionId, Dial, DialRefusal, DialTicket, Event};
use crate::runtime::machine::Machine;

/// Who waits for an answer: a machine, by its seat, and what it called the dial.
pub(super) type Caller = (usize, DialTicket);

/// A name may take long to resolve.
const DIAL_WAIT_MAX: Span = Span::millis(2);

impl<M: Machine> World<M> {
    pub(super) fn dial(&mut self, seat: usize, wishes: Vec<Dial>) {
        for dial in wishes {
            let time = self.now + Span(self.calls.below(DIAL_WAIT_MAX.0));
            self.schedule(time, Due::Dial(seat, dial));
        }
    }

    /// The dial reaches the network.
    pub(super) fn ask_caller(&mut self, seat: usize, dial: Dial) -> Option<Notice> {
        if self.seats[seat].stopped.is_some() {
            return None;
        }
        let socket = self.new_socket();
        self.callers.insert(socket, (seat, dial.ticket));
        Some(Notice::Dialled {
            socket,
            shard: self.seats[seat].shard,
            host: dial.host,
            port: dial.port,
        })
    }

    /// Somebody listens where a machine has dialled: the caller, who has the other end from now on.
    /// False: who dialled is gone, and so is the connection.
    pub fn accept_dial(&mut self, socket: SocketId) -> bool {
        let Some((seat, ticket)) = self.callers.remove(&socket) else {
            return false;
        };
        if self.seats[seat].stopped.is_some() {
            return false;
        }
        self.tally.hit("connection: dialled");
        let outcome = Ok(self.link(seat, socket));
        self.tell_caller(seat, ticket, outcome);
        true
    }

    /// The machine that dialled gets no connection.
    pub fn refuse_dial(&mut self, socket: SocketId, refusal: DialRefusal) {
        if let Some((seat, ticket)) = self.callers.remove(&socket) {
            self.tally.hit("connection: dial refused");
            self.tell_caller(seat, ticket, Err(refusal));
        }
    }

    fn tell_caller(
        &mut self,
        seat: usize,
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
    ) {
        if self.plant != Some(Plant::DialsLost) {
            self.tell(seat, Event::Dialled { ticket, outcome });
        }
    }
}

/// What `Net` needs of the worlds that it joins.
impl<M: Machine> World<M> {
    /// When the next thing happens here.
    pub(super) fn due_at(&self) -> Option<Ticks> {
        self.queue.due_at()
    }

    /// Other worlds have gone on meanwhile. Nothing was due here.
    pub(super) fn catch_up(&mut self, now: Ticks) {
        self.now = self.now.max(now);
    }

    /// The other end of the connection is a machine: it may send on when this one has finished.
    pub(super) fn pipe(&mut self, socket: SocketId) {
        if let Some(link) = self.links.get_mut(&socket) {
            link.is_piped = true;
        }
    }

    /// True if what the machine sent may still arrive: its side was not reset.
    pub(super) fn is_linked(&self, socket: SocketId) -> bool {
        self.links.get(&socket).is_some_and(|link| link.client_open)
    }

    /// True if the machine's side exists.
    pub(super) fn is_heard(&self, socket: SocketId) -> bool {
        self.links
            .get(&socket)
            .is_some_and(|link| link.machine_open)
    }

    /// How many bytes have arrived that the machine has not received.
    pub(super) fn unread(&self, socket: SocketId) -> usize {
        self.links.get(&socket).map_or(0, Link::unread)
    }

    /// The other end is gone.
    pub(super) fn hang_up(&mut self, socket: SocketId) {
        match self.is_heard(socket) {
            true => self.reset(socket),
            false => drop(self.links.remove(&socket)),
        }
    }
}
