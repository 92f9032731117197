//! Executes a world's scheduled events: shard turns, their actions, and packet delivery.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;

use super::faults::Plant;
use super::network::{Link, Packet};
use super::turn_limit::LimitedTurn;
use super::world::{Due, ERRAND_DELAY_MAX, Notice, SocketId, World};
use crate::event::{Actions, CloseReason, ConnectionId, Errand, Event};
use crate::machine::Machine;
use crate::system::thread_time;
use thalweg_base::{ShardId, Span, Ticks};

/// How long a planted bug keeps a reply back, if no other overtakes it.
const HELD_WAIT: Span = Span::millis(2);

impl<M: Machine> World<M> {
    pub(super) fn dispatch(&mut self, incarnation: u64, due: Due<M::Message>) -> Option<Notice> {
        let is_current = incarnation == self.incarnation;
        match due {
            Due::Timer(token) => return Some(Notice::Timer(token)),
            Due::Down(socket, packet) => return self.arrive_down(socket, packet),
            Due::Up(socket, packet) => self.arrive_up(socket, packet),
            Due::Store(step) => self.perform_in_store(*step, is_current),
            _ if !is_current => {}
            Due::Turn(slot) => return self.turn(slot),
            Due::Disk(slot, ticket) => {
                let done = self.slots[slot].disk.finish(ticket);
                let is_lost = self.plant == Some(Plant::LostWakeUp) && self.bug_rng.one_in(200);
                if !is_lost {
                    self.post(slot, Event::Disk(done));
                }
            }
            Due::Mesh(slot, from, message) => self.post(slot, Event::Mesh { from, message }),
            Due::Wake(slot, version) => {
                if self.slots[slot].wake_version == version {
                    self.post(slot, Event::Wake);
                }
            }
            Due::Bound(slot, outcome) => self.post(slot, Event::Bound(outcome)),
            Due::Dial(slot, dial) => return self.start_dial(slot, dial),
            Due::Secured(connection) => self.finish_handshake(connection),
            Due::Release(socket) => {
                let link = self.links.get_mut(&socket);
                if let Some(held) = link.and_then(|link| link.held.take()) {
                    self.queue_send(socket, held);
                }
            }
        }
        None
    }

    /// Puts an event into a machine's inbox and makes sure that a turn follows.
    pub(super) fn post(&mut self, slot: usize, event: Event<M::Message>) {
        if self.slots[slot].machine.is_none() || self.slots[slot].stopped.is_some() {
            return;
        }
        self.slots[slot].inbox.push_back(event);
        if !self.slots[slot].turn_is_due {
            self.slots[slot].turn_is_due = true;
            let core = slot % self.core_free_at.len();
            let delay = Span(self.latency_rng.below(self.turn_delay_max.0));
            let start = self.core_free_at[core].max(self.now) + delay;
            self.schedule(start, Due::Turn(slot));
        }
    }

    fn turn(&mut self, slot: usize) -> Option<Notice> {
        let core = slot % self.core_free_at.len();
        if let Some(stalls) = self.throttle {
            self.core_free_at[core] = self.core_free_at[core].max(stalls.end(self.now));
        }
        if self.core_free_at[core] > self.now {
            // Another shard of this core had its turn first.
            self.schedule(self.core_free_at[core], Due::Turn(slot));
            return None;
        }
        self.count_busy_time();
        let now = self.clocks();
        let state = &mut self.slots[slot];
        state.turn_is_due = false;
        let machine = state.machine.as_mut()?;
        let started = self.turn_times.map(|_| thread_time());
        let _turn = LimitedTurn::begin();
        let mut events = 0;
        while let Some(event) = state.inbox.pop_front() {
            machine.handle(now, event, &mut self.actions);
            events += 1;
        }
        machine.end_turn(now, &mut self.actions);
        if let Some((times, started)) = self.turn_times.as_mut().zip(started) {
            let time = thread_time() - started;
            times.events += events;
            times.total += time;
            times.longest = times.longest.max(time);
        }
        self.turns += 1;
        self.core_free_at[core] = self.now + Span(self.latency_rng.below(5_000) * (1 + events));
        self.perform(slot)
    }

    fn count_busy_time(&mut self) {
        let since = std::mem::replace(&mut self.busy_counted_at, self.now);
        let Some(percent_of) = self.core_load else {
            return;
        };
        for (slot, busy_time) in self.slots.iter().zip(&self.busy_times) {
            let percent = percent_of(slot.shard, self.now);
            busy_time.raise_to(Span(
                busy_time.get().0 + self.now.since(since).0 * percent / 100,
            ));
        }
    }

    /// Executes and clears `self.actions`.
    fn perform(&mut self, slot: usize) -> Option<Notice> {
        let mut actions = std::mem::take(&mut self.actions);
        self.open_and_shut(slot, &actions.open, &actions.shut);
        if !actions.bind.is_empty() {
            self.bind(slot, &actions.bind);
        }
        for op in actions.disk.drain(..) {
            let ticket = op.ticket();
            let end = self.slots[slot].disk.submit(self.now, op);
            self.schedule(end, Due::Disk(slot, ticket));
        }
        for (to, message) in actions.mesh.drain(..) {
            self.send_mesh(slot, to, message);
        }
        self.run_background(slot, &mut actions);
        self.dial(slot, std::mem::take(&mut actions.dial));
        for receive in actions.receive.drain(..) {
            let socket = self.socket_of(receive.connection);
            let link = socket.and_then(|socket| self.links.get_mut(&socket));
            if let (Some(socket), Some(link)) = (socket, link) {
                link.start_receive(receive);
                self.deliver(socket);
            }
        }
        for send in actions.send.drain(..) {
            if let Some(socket) = self.socket_of(send.connection) {
                self.take_send(socket, send.pieces);
            }
        }
        for secure in actions.secure.drain(..) {
            self.secure(secure.connection);
        }
        self.end_connections(&mut actions);
        for connection in actions.detach.drain(..) {
            self.detach(connection);
        }
        for socket in actions.attach.drain(..) {
            self.attach(slot, socket);
        }
        self.close_dropped_sockets();
        if let Some(time) = actions.wake_at {
            self.slots[slot].wake_version += 1;
            let version = self.slots[slot].wake_version;
            let time = Ticks(time.0.saturating_sub(self.clock_base)).max(self.now);
            let late = Span(self.latency_rng.below(100_000));
            self.schedule(time + late, Due::Wake(slot, version));
        }
        self.query_clock(slot, actions.ask_clock);
        let state = &mut self.slots[slot];
        state.listening = (state.listening || actions.listen) && !actions.stop_listening;
        let stopped = actions.stopped;
        self.actions = actions.emptied();
        self.note_end(slot, stopped)
    }

    fn end_connections(&mut self, actions: &mut Actions<M::Message>) {
        for connection in actions.finish.drain(..) {
            if let Some(socket) = self.socket_of(connection) {
                self.finish(socket);
            }
        }
        let resets = actions.reset.drain(..).map(|connection| (connection, true));
        for (connection, at_once) in actions.close.drain(..).chain(resets) {
            if let Some(socket) = self.socket_of(connection) {
                self.close(socket, at_once);
            }
        }
    }

    fn query_clock(&mut self, slot: usize, is_requested: bool) {
        if is_requested {
            let is_synchronised = self.is_clock_synchronised;
            self.post(slot, Event::Clock { is_synchronised });
        }
    }

    fn run_background(&mut self, slot: usize, actions: &mut Actions<M::Message>) {
        let chore_delay_max = self.chore_delay_max;
        let errands = actions.errands.drain(..).map(|it| (it, ERRAND_DELAY_MAX));
        let chores = actions.chores.drain(..).map(|it| (it, chore_delay_max));
        let logins = actions.logins.drain(..).map(|it| (it, ERRAND_DELAY_MAX));
        for (Errand(work), delay_max) in errands.chain(chores).chain(logins) {
            let time = self.now + Span(self.latency_rng.below(delay_max.0));
            let message = work();
            self.schedule(time, Due::Mesh(slot, self.slots[slot].shard, message));
        }
        for request in actions.store.drain(..) {
            self.submit_to_store(slot, request);
        }
    }

    /// Records a shard's exit code. As in the real driver, a failure stops all shards, and the
    /// process exits with the last one.
    fn note_end(&mut self, slot: usize, stopped: Option<u8>) -> Option<Notice> {
        let state = &mut self.slots[slot];
        state.stopped = state.stopped.max(stopped);
        if stopped.is_some_and(|code| code != 0) {
            (0..self.slots.len()).for_each(|slot| self.post(slot, Event::Stop));
        }
        let codes: Option<Vec<u8>> = self.slots.iter().map(|slot| slot.stopped).collect();
        let code = codes.and_then(|codes| codes.into_iter().max())?;
        self.end_process();
        self.slots.iter_mut().for_each(|slot| slot.disk.kill());
        Some(Notice::Stopped(code))
    }

    fn send_mesh(&mut self, slot: usize, to: ShardId, message: M::Message) {
        let time = self.now + Span(self.latency_rng.below(self.mesh_delay_max.0));
        let last = self.slots[slot].last_mesh.entry(to).or_default();
        // Events with equal times keep their scheduling order.
        *last = time.max(*last);
        let (time, from) = (*last, self.slots[slot].shard);
        self.schedule(time, Due::Mesh(usize::from(to.0), from, message));
    }

    /// Creates a connection between a shard and the test.
    pub(super) fn link(&mut self, slot: usize, socket: SocketId) -> ConnectionId {
        let tiny = self.network_rng.one_in(self.network.tiny_pieces);
        if tiny {
            self.tally.hit("network: tiny pieces");
        }
        let piece_max = if tiny { 7 } else { 1 << 20 };
        let connection = ConnectionId(socket.0);
        let mut link = Link::new(self.slots[slot].shard, connection, piece_max);
        link.tls.exporter_seed = self.tls_rng.next_u64();
        if self.plant == Some(Plant::BytesOfAnother) {
            link.arrive(&Packet::Bytes(self.last_received.clone()));
        }
        self.links.insert(socket, link);
        connection
    }

    pub(super) fn accept(&mut self, slot: usize, socket: SocketId, local: SocketAddr) {
        let connection = self.link(slot, socket);
        let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let accepted = Event::Accepted {
            connection,
            peer: SocketAddr::new(host, 40_000 + (socket.0 % 20_000) as u16),
            local,
        };
        self.post(slot, accepted);
    }

    /// Sends bytes from a client.
    pub fn send(&mut self, socket: SocketId, bytes: Bytes) {
        self.send_up(socket, Packet::Bytes(bytes));
    }

    /// Half-closes a client's connection. The client can still read.
    pub fn finish_sending(&mut self, socket: SocketId) {
        self.tally.hit("network: half close");
        self.send_up(socket, Packet::End);
    }

    /// Resets a connection from the client's side.
    pub fn reset(&mut self, socket: SocketId) {
        if let Some(link) = self.links.get_mut(&socket) {
            link.client_open = false;
            self.send_up(socket, Packet::Reset);
        }
    }

    /// Pauses or resumes a client's reading.
    pub fn stall(&mut self, socket: SocketId, stalled: bool) {
        let Some(link) = self.links.get_mut(&socket) else {
            return;
        };
        if stalled && !link.stalled {
            self.tally.hit("network: stall");
        }
        link.stalled = stalled;
    }

    /// Returns the bytes that have arrived for a client, or none while it is stalled.
    pub fn take(&mut self, socket: SocketId) -> Vec<u8> {
        let Some(link) = self.links.get_mut(&socket).filter(|link| !link.stalled) else {
            return Vec::new();
        };
        let bytes = std::mem::take(&mut link.inbox);
        link.in_window = link.in_window.saturating_sub(bytes.len());
        self.transmit(socket);
        bytes
    }

    pub(super) fn send_up(&mut self, socket: SocketId, packet: Packet) {
        let time = self.now + self.delay();
        let is_cut = self.network_rng.one_in(self.network.reset);
        let Some(link) = self.links.get_mut(&socket) else {
            return;
        };
        link.last_up = link.last_up.max(time);
        let time = link.last_up;
        self.schedule(time, Due::Up(socket, packet));
        if is_cut {
            self.tally.hit("network: reset");
            self.schedule(time, Due::Up(socket, Packet::Reset));
            self.send_down(socket, Packet::Reset);
        }
    }

    pub(super) fn send_down(&mut self, socket: SocketId, packet: Packet) {
        let time = self.now + self.delay();
        let Some(link) = self.links.get_mut(&socket) else {
            return;
        };
        link.last_down = link.last_down.max(time);
        let time = link.last_down;
        self.schedule(time, Due::Down(socket, packet));
    }

    fn delay(&mut self) -> Span {
        let span = self.network_rng.below(self.network.delay_max.0.max(1));
        if self.network_rng.one_in(self.network.slow) {
            self.tally.hit("network: slow packet");
            return Span(span * 100);
        }
        Span(span)
    }

    fn arrive_up(&mut self, socket: SocketId, packet: Packet) {
        let Some(link) = self.links.get_mut(&socket).filter(|link| link.machine_open) else {
            return;
        };
        link.arrive(&packet);
        if let Packet::Reset = packet {
            if link.detached.is_some() {
                link.broken = true;
                return;
            }
            self.machine_side_ends(socket, CloseReason::Reset);
        } else {
            self.deliver(socket);
        }
    }

    fn arrive_down(&mut self, socket: SocketId, packet: Packet) -> Option<Notice> {
        let link = self.links.get_mut(&socket)?;
        if !link.client_open {
            return None;
        }
        match packet {
            Packet::Bytes(bytes) => {
                link.inbox.extend_from_slice(&bytes);
                Some(Notice::Readable(socket))
            }
            Packet::End if link.is_piped => Some(Notice::Closed(socket)),
            Packet::End | Packet::Reset => {
                link.client_open = false;
                if !link.machine_open {
                    self.links.remove(&socket);
                } else if matches!(packet, Packet::End) {
                    // The shard half-closed; the client responds by closing its end.
                    self.send_up(socket, Packet::End);
                }
                Some(Notice::Closed(socket))
            }
        }
    }

    fn deliver(&mut self, socket: SocketId) {
        let Some(link) = self.links.get_mut(&socket) else {
            return;
        };
        let slot = usize::from(link.shard.0);
        if let Some(event) = link.receive(&self.pool, &mut self.network_rng) {
            if self.plant == Some(Plant::BytesOfAnother)
                && let Event::Received { block, count, .. } = &event
            {
                let bytes = &block.filled_bytes()[block.filled() - count..];
                self.last_received = Bytes::copy_from_slice(bytes);
            }
            self.post(slot, event);
        }
    }

    /// Queues a shard's send, which a planted bug may corrupt, reorder or drop.
    fn take_send(&mut self, socket: SocketId, mut pieces: Vec<Bytes>) {
        let corrupts = self.plant == Some(Plant::CorruptionServed) && self.bug_rng.one_in(20);
        if let Some(piece) = pieces
            .last_mut()
            .filter(|piece| corrupts && piece.len() > 200)
        {
            let mut bytes = piece.to_vec();
            let last = bytes.len() - 10;
            bytes[last] ^= 1;
            *piece = bytes.into();
        }
        let swaps = self.plant == Some(Plant::RepliesSwapped) && self.bug_rng.one_in(20);
        let loses = self.plant == Some(Plant::RepliesLost) && self.bug_rng.one_in(50);
        let Some(link) = self.links.get_mut(&socket).filter(|link| link.machine_open) else {
            return;
        };
        link.assert_usable();
        link.mute |= loses;
        if swaps && link.held.is_none() {
            link.held = Some(pieces);
            self.schedule(self.now + HELD_WAIT, Due::Release(socket));
            return;
        }
        let held = link.held.take();
        self.queue_send(socket, pieces);
        if let Some(held) = held {
            self.queue_send(socket, held);
        }
    }

    fn queue_send(&mut self, socket: SocketId, pieces: Vec<Bytes>) {
        if let Some(link) = self.links.get_mut(&socket) {
            link.send(pieces);
            self.transmit(socket);
        }
    }

    /// Moves bytes from a machine to the network as far as the window allows.
    fn transmit(&mut self, socket: SocketId) {
        let window = self.network.window.as_usize();
        let Some(link) = self.links.get_mut(&socket).filter(|link| link.machine_open) else {
            return;
        };
        let (mut sent, completed) = link.transmit(window);
        if self.merges_pieces && sent.len() > 1 {
            sent = vec![sent.concat().into()];
        }
        let slot = usize::from(link.shard.0);
        let connection = link.connection;
        let is_done = link.close_when_sent && !link.has_unsent();
        let is_finished = link.finish_when_sent && !link.has_unsent();
        link.finish_when_sent &= !is_finished;
        let is_delivered = !link.mute;
        for piece in sent.into_iter().filter(|_| is_delivered) {
            self.send_down(socket, Packet::Bytes(piece));
        }
        for _ in 0..completed {
            self.post(slot, Event::Sent { connection });
        }
        if is_finished && !is_done {
            self.send_down(socket, Packet::End);
        }
        if is_done {
            self.send_down(socket, Packet::End);
            self.machine_side_ends(socket, CloseReason::Requested);
        }
    }

    fn finish(&mut self, socket: SocketId) {
        if let Some(link) = self.links.get_mut(&socket) {
            link.finish_when_sent = true;
            self.transmit(socket);
        }
    }

    fn close(&mut self, socket: SocketId, at_once: bool) {
        let Some(link) = self.links.get_mut(&socket).filter(|link| link.machine_open) else {
            return;
        };
        if at_once {
            self.send_down(socket, Packet::Reset);
            self.machine_side_ends(socket, CloseReason::Requested);
        } else {
            link.close_when_sent = true;
            self.transmit(socket);
        }
    }

    pub(super) fn machine_side_ends(&mut self, socket: SocketId, reason: CloseReason) {
        let Some(link) = self.links.get_mut(&socket) else {
            return;
        };
        let (slot, connection) = (usize::from(link.shard.0), link.connection);
        link.drop_machine_side();
        if !link.client_open {
            self.links.remove(&socket);
        }
        self.post(slot, Event::Closed { connection, reason });
    }
}
