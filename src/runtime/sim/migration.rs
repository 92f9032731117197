//! Simulated connection migration between shards.

use std::sync::{Arc, Weak};

use super::faults::Plant;
use super::network::Packet;
use super::world::{SocketId, World};
use crate::event::{CloseReason, ConnectionId, DetachedSocket, Event, SocketHandle};
use crate::machine::Machine;

/// The bits of a connection id that name its socket. The bits above count its migrations.
const SOCKET_BITS: u32 = 40;

impl<M: Machine> World<M> {
    /// Returns the socket of `connection`, unless it has migrated or is closed.
    pub(super) fn socket_of(&self, connection: ConnectionId) -> Option<SocketId> {
        let socket = SocketId(connection.0 & ((1 << SOCKET_BITS) - 1));
        let link = self.links.get(&socket)?;
        let is_current = link.connection == connection && link.detached.is_none();
        (is_current && link.machine_open).then_some(socket)
    }

    pub(super) fn detach(&mut self, connection: ConnectionId) {
        let Some(socket) = self.socket_of(connection) else {
            return;
        };
        let Some(link) = self.links.get_mut(&socket) else {
            return;
        };
        assert!(!link.has_unsent(), "{connection:?} has unsent bytes");
        link.assert_usable();
        let token = Arc::new(());
        link.detached = Some(Arc::downgrade(&token));
        let (slot, block) = (usize::from(link.shard.0), link.cancel_receive());
        self.detached.push(socket);
        let handle = SocketHandle::Simulated {
            socket: socket.0,
            _token: token,
        };
        let event = Event::Detached {
            connection,
            socket: DetachedSocket(handle),
            block,
        };
        self.post(slot, event);
    }

    pub(super) fn attach(&mut self, slot: usize, DetachedSocket(handle): DetachedSocket) {
        let SocketHandle::Simulated { socket, .. } = handle else {
            unreachable!("a real socket in a simulated world");
        };
        let socket = SocketId(socket);
        self.detached.retain(|other| *other != socket);
        let Some(link) = self.links.get_mut(&socket) else {
            unreachable!("{socket:?} ended on its way");
        };
        link.detached = None;
        if self.plant == Some(Plant::MovesLost) && self.bug_rng.one_in(3) {
            link.drop_machine_side();
            return self.send_down(socket, Packet::Reset);
        }
        link.shard = self.slots[slot].shard;
        link.moves += 1;
        let connection = ConnectionId(socket.0 | link.moves << SOCKET_BITS);
        link.connection = connection;
        let broken = link.broken;
        self.tally.hit("connection: moved");
        self.post(slot, Event::Attached { connection });
        if broken {
            self.machine_side_ends(socket, CloseReason::Reset);
        }
    }

    /// Dropping a detached socket closes its connection, as with a real descriptor.
    pub(super) fn close_dropped_sockets(&mut self) {
        for socket in std::mem::take(&mut self.detached) {
            let Some(link) = self.links.get_mut(&socket) else {
                continue;
            };
            let is_alive = |token: &Weak<()>| token.strong_count() > 0;
            if link.detached.as_ref().is_some_and(is_alive) {
                self.detached.push(socket);
            } else if link.machine_open {
                link.drop_machine_side();
                self.send_down(socket, Packet::Reset);
            }
        }
    }
}
