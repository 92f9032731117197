//! Migration of connections to the shard that owns their partitions, or away from a busy one.
//!
//! `connection::steering` decides the target. A connection migrates when it is idle: no more
//! requests are read, outstanding replies are sent, the driver detaches the socket, and one message
//! carries socket and state to the target. Bytes that the client sends meanwhile stay in the
//! socket's buffer, or travel along if they were received already.

use crate::connection::steering::RoutedRequest;
use crate::message::{Message, MigratingConnection};
use crate::turn::Turn;
use thalweg_base::ShardId;
use thalweg_base::client_activity::Count;
use thalweg_runtime::{Actions, Block, ConnectionId, DetachedSocket};

use super::Clients;
use super::admission::release_quota;

/// How often requests reached the shard that owns their partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoutingCounts {
    /// Requests whose partitions were all owned by the shard that received them.
    pub local: u64,
    /// Requests with at least one partition of another shard.
    pub forwarded: u64,
    /// Connections that steering has moved here from other shards.
    pub migrated: u64,
}

impl Clients {
    /// Counts a request that clients route by leader or coordinator, and decides whether its
    /// connection should migrate to another shard. Returns true if so; the connection is then
    /// not read, and migrates once its replies are sent.
    pub fn note_routed(
        &mut self,
        id: ConnectionId,
        owners: impl Iterator<Item = ShardId>,
        turn: &Turn,
    ) -> bool {
        let owner = match owners_of(owners) {
            Owners::None => return false,
            Owners::One(owner) => Some(owner),
            Owners::Many => None,
        };
        if owner == Some(turn.shard_id) {
            self.routing.local += 1;
        } else {
            self.routing.forwarded += 1;
        }
        let (local, now, migrates) = (turn.shard_id, turn.now.ticks, self.layout.migrates());
        let connections = self.connections.count();
        let Some(connection) = self.connections.get_mut(id) else {
            return false;
        };
        if let Some(timings) = &mut connection.timings {
            let counts = &mut timings.client.activity.counts;
            counts[Count::RoutedOwn] += u64::from(owner == Some(local));
            counts[Count::RoutedMesh] += u64::from(owner != Some(local));
        }
        if !migrates || connection.migrate_to.is_some() {
            return false;
        }
        let request = RoutedRequest {
            owner: owner.unwrap_or(local),
            local,
            connections,
            at: now,
        };
        self.core_loads.update(now);
        connection.migrate_to = connection.steering.note(request, &mut self.core_loads);
        connection.migrate_to.is_some()
    }

    /// Detaches a connection that is to migrate, once it is idle. Runs at the end of a turn.
    pub(super) fn detach_if_idle(&mut self, id: ConnectionId, actions: &mut Actions<Message>) {
        let Some(connection) = self.connections.get_mut(id) else {
            return;
        };
        let over = connection.draining || connection.closing || connection.eof;
        if connection.migrate_to.is_none() || over || self.is_stopping || connection.detaching {
            return;
        }
        if connection.is_idle() {
            connection.detaching = true;
            actions.detach.push(id);
        }
    }

    /// Sends a connection to its target shard after the driver has detached its socket.
    pub fn detached(
        &mut self,
        id: ConnectionId,
        socket: DetachedSocket,
        block: Option<Block>,
        turn: &mut Turn,
    ) {
        let Some(mut connection) = self.connections.remove(id) else {
            return;
        };
        if let Some(block) = block {
            connection.inbound.restore(block);
        }
        // A connection that is to be closed is dropped here, which closes its socket.
        let target = connection.migrate_to.take();
        let Some(target) = target.filter(|_| !connection.draining && !self.is_stopping) else {
            return release_quota(connection.quota, turn);
        };
        let what = match connection.quota {
            Some(_) => "the connection moves",
            None => "the new connection goes to a shard with fewer",
        };
        thalweg_base::debug!(peer = %connection.peer, to = %target, "{what}");
        connection.counted = self.counts.count(target);
        let migrating = Box::new(MigratingConnection { connection, socket });
        turn.send(target, Message::Migrate(migrating));
    }

    /// Accepts a connection that migrates from another shard.
    pub fn connection_migrated(&mut self, migrating: MigratingConnection) {
        if !self.is_stopping {
            self.connections.attach(migrating);
        }
    }

    /// Completes a migration after the driver has attached the socket.
    pub fn attached(&mut self, id: ConnectionId, turn: &mut Turn) {
        let now = turn.now.ticks;
        self.connections.attached(id, now, &mut turn.timers);
        let is_new = self
            .connections
            .get(id)
            .is_some_and(|it| it.quota.is_none());
        self.routing.migrated += u64::from(!is_new);
        let listener = self.connections.get(id).map(|it| it.listener);
        if self.is_stopping {
            self.connections.close(id, now);
        } else if listener.is_some_and(|it| self.listeners.addresses.listener(it).is_none()) {
            // The listener was closed during the migration.
            self.connections.listener_closed(id, now, &mut turn.timers);
        } else if is_new {
            self.request_admission(id, turn);
        }
    }
}

/// The shards that own the partitions of a request.
enum Owners {
    /// The request names no partition.
    None,
    One(ShardId),
    Many,
}

fn owners_of(mut owners: impl Iterator<Item = ShardId>) -> Owners {
    match owners.next() {
        None => Owners::None,
        Some(first) if owners.all(|owner| owner == first) => Owners::One(first),
        Some(_) => Owners::Many,
    }
}
