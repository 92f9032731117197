//! The client connections of a shard: accept, admission, reads, sends, timeouts and migration.
//!
//! Knows: listeners, connection quotas, back-pressure.
//! Must not know: what a frame means, partitions.
//! May use: `config`, `connection`, `message`, `turn`, `timers`.
//!
//! Start reading at `Clients`, then `connections` and `receive`.

pub mod connections;
pub mod early_clients;
pub mod listeners;
pub mod login;
pub mod migration;
pub mod quotas;
pub mod reply_memory;

mod activity;
mod admission;
mod budget;
mod login_memory;
mod open_connection;
mod rate_limiter;
mod receive;
mod spreading;
mod stages;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::config::ShardConfig;
use crate::config::layout::Layout;
use crate::config::security::SecurityConfig;
use crate::connection::QuotaKey;
use crate::connection::core_loads::CoreLoads;
use crate::reservation::Reservation;
use crate::turn::Turn;
use thalweg_admin::InForce;
use thalweg_base::{ByteCount, ShardId};
use thalweg_runtime::{BlockPool, ConnectionId};

use admission::{acquire_quota, release_quota};
use budget::Budget;
use connections::Connections;
use listeners::Listeners;
use login_memory::LoginMemory;
use migration::RoutingCounts;
use quotas::{ConnectionQuotas, QuotaConfig};
use spreading::ConnectionCounts;

/// The client connections of a shard, with their quotas and back-pressure state.
pub struct Clients {
    pub connections: Connections,
    /// The connection counts of all shards. Used only on shard 0.
    pub quotas: ConnectionQuotas,
    pub routing: RoutingCounts,
    pub counts: ConnectionCounts,
    core_loads: CoreLoads,
    pub listeners: Listeners,
    security: Arc<SecurityConfig>,
    /// The connections that have not completed their login, oldest first.
    unauthenticated: BTreeSet<ConnectionId>,
    /// The receive buffers of those connections, which are not charged to the request memory.
    pub login_memory: LoginMemory,
    /// `socket.request.max.bytes`, which applies after the login.
    frame_bytes_max: ByteCount,
    layout: Layout,
    /// The shards of this node.
    shards: Vec<ShardId>,
    pool: BlockPool,
    pub budget: Budget,
    received_bytes: u64,
    /// The connections that this shard has accepted.
    pub opened: u64,
    /// The connections that are not read because too many calls are in flight.
    paused: BTreeSet<ConnectionId>,
    /// `Timer::Memory` is set.
    memory_watched: bool,
    /// Whether the shard is shutting down, so that connections are no longer accepted or migrated.
    is_stopping: bool,
}

impl Clients {
    pub fn new(config: &ShardConfig, pool: BlockPool) -> Self {
        let quotas = QuotaConfig::new(InForce::fixed(&config.broker), &config.addresses);
        let mut quotas = ConnectionQuotas::new(quotas);
        quotas.bytes_max = config.defaults.memory.connections;
        Self {
            connections: Connections::new(config),
            quotas,
            routing: RoutingCounts::default(),
            counts: ConnectionCounts::new(config, pool.counters()),
            core_loads: CoreLoads::new(&config.shards, pool.counters()),
            listeners: Listeners::new(config.addresses.clone()),
            security: config.security.clone(),
            unauthenticated: BTreeSet::new(),
            login_memory: LoginMemory::beside(config.request_memory),
            frame_bytes_max: config.connections.frame_bytes_max,
            layout: config.layout,
            shards: config.shards.clone(),
            pool,
            budget: Budget::default(),
            received_bytes: 0,
            opened: 0,
            paused: BTreeSet::new(),
            memory_watched: false,
            is_stopping: false,
        }
    }

    pub fn accepted(
        &mut self,
        id: ConnectionId,
        peer: SocketAddr,
        local: SocketAddr,
        turn: &mut Turn,
    ) {
        let (now, timers) = (turn.now.ticks, &mut turn.timers);
        self.opened += 1;
        let addresses = &self.listeners.addresses;
        self.connections
            .accepted(id, peer, local, addresses, now, timers);
        let Some(connection) = self.connections.get_mut(id).filter(|it| !it.draining) else {
            return;
        };
        let target = self.counts.emptiest(turn.shard_id);
        connection.counted = self.counts.count(target);
        if target == turn.shard_id {
            self.request_admission(id, turn);
        } else {
            connection.migrate_to = Some(target);
        }
    }

    /// Asks for the quota of a new connection, and begins its login.
    fn request_admission(&mut self, id: ConnectionId, turn: &mut Turn) {
        if let Some(connection) = self.connections.get(id)
            && !connection.draining
        {
            let listener = connection.listener;
            let security = self.security_of(listener);
            let key = QuotaKey {
                ip: connection.host(),
                listener,
                is_tls: security.as_ref().is_some_and(|it| it.tls.is_some()),
            };
            acquire_quota(id, key, turn);
            self.begin_login(id, security);
        }
    }

    pub fn closed(&mut self, id: ConnectionId, turn: &mut Turn) {
        self.unauthenticated.remove(&id);
        self.paused.remove(&id);
        self.login_memory.set(id, 0);
        if let Some((stats, timings)) = self.connections.timed(id) {
            stats.on_closed(timings, turn.now.ticks);
        }
        let quota = self.connections.closed(id);
        release_quota(quota, turn);
    }

    /// Stops reading requests from all connections, for shutdown.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        for id in self.connections.ids() {
            if let Some(connection) = self.connections.get_mut(id) {
                connection.draining = true;
            }
        }
    }

    /// Returns whether a connection has closed or migrated, so that responses to it are dropped.
    pub fn is_gone(&self, id: ConnectionId) -> bool {
        self.connections.get(id).is_none()
    }

    /// Charges `bytes` to the memory for requests.
    pub fn reserve_request(&self, bytes: usize) -> Reservation {
        self.connections.request_memory.reserve(bytes)
    }

    /// Returns the total number of bytes received from clients.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Returns the client's address in the format of Java's InetAddress without a host name.
    pub fn client_host(&self, id: ConnectionId) -> Arc<str> {
        let connection = self.connections.get(id);
        let peer = connection.map(|connection| connection.peer.ip().to_canonical());
        peer.map_or_else(String::new, |ip| format!("/{ip}")).into()
    }
}
