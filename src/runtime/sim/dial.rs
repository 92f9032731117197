//! Simulated outbound connections, which the test accepts or refuses.

use super::faults::Plant;
use super::network::Link;
use super::world::{Due, Notice, SocketId, World};
use crate::event::{ConnectionId, Dial, DialRefusal, DialTicket, Event};
use crate::machine::Machine;
use thalweg_base::{Span, Ticks};

/// A pending dial: the shard's slot and its ticket.
pub(super) type PendingDial = (usize, DialTicket);

/// Maximum simulated delay of name resolution.
const DIAL_WAIT_MAX: Span = Span::millis(2);

impl<M: Machine> World<M> {
    pub(super) fn dial(&mut self, slot: usize, dials: Vec<Dial>) {
        for dial in dials {
            let time = self.now + Span(self.dial_rng.below(DIAL_WAIT_MAX.0));
            self.schedule(time, Due::Dial(slot, dial));
        }
    }

    /// Registers a dial and reports it to the test, unless the shard has stopped.
    pub(super) fn start_dial(&mut self, slot: usize, dial: Dial) -> Option<Notice> {
        if self.slots[slot].stopped.is_some() {
            return None;
        }
        let socket = self.new_socket();
        self.pending_dials.insert(socket, (slot, dial.ticket));
        Some(Notice::Dialled {
            socket,
            shard: self.slots[slot].shard,
            host: dial.host,
            port: dial.port,
        })
    }

    /// Accepts a dial, giving the caller the other end. Returns false if the dialling shard is
    /// gone.
    pub fn accept_dial(&mut self, socket: SocketId) -> bool {
        let Some((slot, ticket)) = self.pending_dials.remove(&socket) else {
            return false;
        };
        if self.slots[slot].stopped.is_some() {
            return false;
        }
        self.tally.hit("connection: dialled");
        let outcome = Ok(self.link(slot, socket));
        self.finish_dial(slot, ticket, outcome);
        true
    }

    /// Fails a dial with `refusal`.
    pub fn refuse_dial(&mut self, socket: SocketId, refusal: DialRefusal) {
        if let Some((slot, ticket)) = self.pending_dials.remove(&socket) {
            self.tally.hit("connection: dial refused");
            self.finish_dial(slot, ticket, Err(refusal));
        }
    }

    fn finish_dial(
        &mut self,
        slot: usize,
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
    ) {
        if self.plant != Some(Plant::DialsLost) {
            self.post(slot, Event::Dialled { ticket, outcome });
        }
    }
}

/// The interface by which `Net` connects worlds.
impl<M: Machine> World<M> {
    /// Returns the time of the next scheduled event.
    pub(super) fn due_at(&self) -> Option<Ticks> {
        self.queue.due_at()
    }

    /// Advances the clock to that of the other worlds. No event may be due before `now`.
    pub(super) fn catch_up(&mut self, now: Ticks) {
        self.now = self.now.max(now);
    }

    /// Marks the other end as another world, which may keep sending after this side half-closes.
    pub(super) fn pipe(&mut self, socket: SocketId, exporter_seed: u64) {
        if let Some(link) = self.links.get_mut(&socket) {
            link.is_piped = true;
            link.tls.exporter_seed = exporter_seed;
        }
    }

    /// Returns true if the client's end is open, so that sent bytes can still arrive.
    pub(super) fn is_client_open(&self, socket: SocketId) -> bool {
        self.links.get(&socket).is_some_and(|link| link.client_open)
    }

    /// Returns true if the state machine's end is open.
    pub(super) fn is_machine_open(&self, socket: SocketId) -> bool {
        self.links
            .get(&socket)
            .is_some_and(|link| link.machine_open)
    }

    /// Returns the number of bytes that have arrived but were not yet received.
    pub(super) fn unread(&self, socket: SocketId) -> usize {
        self.links.get(&socket).map_or(0, Link::unread)
    }

    /// Drops the client's end, resetting the state machine's if it is open.
    pub(super) fn hang_up(&mut self, socket: SocketId) {
        if self.is_machine_open(socket) {
            self.reset(socket)
        } else {
            self.links.remove(&socket);
        }
    }
}
