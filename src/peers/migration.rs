//! Moves an accepted connection to the shard that its greeting names.
//!
//! The kernel gives a connection to any shard that listens on the port. That shard reads the
//! greeting, and hands the socket and the greeting to the right one, which answers.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;

use crate::connection::{PeerConnection, Stage};
use crate::{Context, Peers};
use thalweg_base::ShardId;
use thalweg_runtime::{Actions, ConnectionId, DetachedSocket};

/// A peer connection in transit to the shard named in its hello.
#[derive(Debug)]
pub struct MigratingPeer {
    pub socket: DetachedSocket,
    pub from: Option<SocketAddr>,
    pub greeting: Bytes,
}

/// The connections that are leaving this shard, or arriving on it.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    to_detach: Vec<ConnectionId>,
    to_attach: Vec<MigratingPeer>,
    /// One entry for each socket that the driver is attaching to this shard, in order: the
    /// dialler's address and greeting, or None for a client's socket.
    attaching: VecDeque<Option<(Option<SocketAddr>, Bytes)>>,
}

impl Migrations {
    /// Hands the pending detaches and attaches to the driver. Must run after the clients have added
    /// their sockets to `actions.attach`.
    pub fn end_turn<M>(&mut self, actions: &mut Actions<M>) {
        actions.detach.append(&mut self.to_detach);
        self.attaching.extend(actions.attach.iter().map(|_| None));
        for peer in self.to_attach.drain(..) {
            actions.attach.push(peer.socket);
            self.attaching.push_back(Some((peer.from, peer.greeting)));
        }
    }
}

impl Peers {
    pub(crate) fn migrate(&mut self, id: ConnectionId, to: ShardId, greeting: Bytes) {
        self.set_stage(id, Stage::Migrating { to, greeting });
        self.migrations.to_detach.push(id);
    }

    /// Handles a socket that the driver has detached. The caller must pass the result to `migrated`
    /// on the returned shard.
    pub fn detached(
        &mut self,
        id: ConnectionId,
        socket: DetachedSocket,
    ) -> Option<(ShardId, MigratingPeer)> {
        let PeerConnection { stage, from, .. } = self.connections.remove(&id)?;
        let Stage::Migrating { to, greeting } = stage else {
            return None;
        };
        let peer = MigratingPeer {
            socket,
            from,
            greeting,
        };
        Some((to, peer))
    }

    /// Takes a connection that another shard has accepted for this one.
    pub fn migrated(&mut self, peer: MigratingPeer) {
        self.migrations.to_attach.push(peer);
    }

    /// Answers the greeting of a socket that the driver has attached. Must be called for every
    /// attached socket; returns false if it is a client's.
    pub fn attached(&mut self, id: ConnectionId, context: &mut Context<'_>) -> bool {
        let Some((from, greeting)) = self.migrations.attaching.pop_front().flatten() else {
            return false;
        };
        let connection = PeerConnection::new(Stage::Accepted, from, context.now);
        self.add_connection(id, connection);
        self.on_frame(id, greeting, context);
        true
    }
}
