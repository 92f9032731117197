//! All connections of a shard: which are read, which replies are sent, which are closed.
//!
//! Events only change state. The actions for the driver are collected and handed over at the end of
//! the turn, so that all replies of a turn to one connection leave in one send.

mod end_turn;
mod stalled;

use std::collections::{BTreeSet, VecDeque};

use super::open_connection::OpenConnection;
use crate::config::address::Addresses;
use crate::config::{ConnectionLimits, ShardConfig};
use crate::connection::request_memory::RequestMemory;
use crate::connection::share_sessions::ShareSession;
use crate::connection::slots::Slot;
use crate::connection::stage_stats::StageStats;
use crate::connection::timings::Timings;
use crate::connection::{Connection, QuotaKey, Timeout};
use crate::message::MigratingConnection;
use crate::reservation::ReservedTotal;
use crate::timers::{Timer, Timers};
use crate::workarounds::Workaround;
use thalweg_base::client_activity::Count;
use thalweg_base::limits::{
    CONNECTIONS_PER_SHARD_MAX, HANDSHAKE_WAIT, IDLE_LOOK_WAIT_MIN, LINGER_BYTES_MAX,
    LISTENER_END_WAIT, SHORT_MEMORY_SILENCE, SHORT_MEMORY_WAIT, STALLED_SEND_WAIT,
};
use thalweg_base::{IdMap, LogThrottle, Span, Ticks, limits};
use thalweg_runtime::{ConnectionId, DetachedSocket, Secure};

use super::reply_memory::ReplyMemory;

use bytes::Bytes;
use std::net::SocketAddr;

/// The minimum interval between warnings about rejected requests.
const WARNING_WAIT: Span = Span::seconds(10);
/// The same for nodes that dial a client port, which they repeat until they are stopped.
const NODE_WARNING_WAIT: Span = Span::seconds(600);

/// The client connections of a shard, and their work queues.
#[derive(Debug, Default)]
pub struct Connections {
    map: IdMap<ConnectionId, OpenConnection>,
    /// The keys of `map` in order, so that a search can continue in a later turn.
    ids: BTreeSet<ConnectionId>,
    /// The connections to check at the end of the turn for replies to send and receives to start.
    touched: Vec<ConnectionId>,
    /// The FIFO queue of connections with complete frames left to decode.
    runnable: VecDeque<ConnectionId>,
    /// Connections for the driver to close, each with whether to discard queued output.
    closes: Vec<(ConnectionId, bool)>,
    /// Connections on which the driver is to start TLS.
    secures: Vec<Secure>,
    /// Connections for the driver to reset.
    resets: Vec<ConnectionId>,
    /// Sockets of migrated connections that the driver is to attach when the turn ends.
    to_attach: Vec<DetachedSocket>,
    /// The state of migrated connections whose `Attached` is awaited, in that order.
    attaching: VecDeque<Connection>,
    pub request_memory: RequestMemory,
    pub reply_memory: ReplyMemory,
    /// The size of all share sessions, in partitions.
    share_partitions: ReservedTotal,
    /// The connections whose `unsent_bytes_max` is lowered.
    limited: BTreeSet<ConnectionId>,
    /// The stages of completed requests, if metrics have a reader.
    pub stages: Option<Box<StageStats>>,
    limits: ConnectionLimits,
    /// Limits the rate of `warn_throttled`.
    warned: LogThrottle,
    /// Limits the warnings of `refuse_node`.
    warned_of_node: LogThrottle,
    /// `client.workarounds.enable`
    has_workarounds: bool,
}

impl Connections {
    pub fn new(config: &ShardConfig) -> Self {
        Self {
            request_memory: RequestMemory::new(config.request_memory),
            reply_memory: ReplyMemory::new(config.request_memory),
            limits: config.connections,
            has_workarounds: config.broker.is_on("client.workarounds.enable"),
            ..Self::default()
        }
    }

    pub fn count(&self) -> usize {
        self.map.len()
    }

    pub fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.open_mut(id).map(|it| &mut it.connection)
    }

    pub(super) fn open_mut(&mut self, id: ConnectionId) -> Option<&mut OpenConnection> {
        self.map.get_mut(&id)
    }

    pub fn get(&self, id: ConnectionId) -> Option<&Connection> {
        self.map.get(&id).map(|it| &it.connection)
    }

    fn insert(&mut self, id: ConnectionId, connection: Connection) {
        let open = OpenConnection {
            buffer: self.request_memory.reserve(connection.inbound.held()),
            unsent: self.reply_memory.reserve(0),
            share_partitions: self.share_partitions.reserve(connection.shares.size()),
            connection,
        };
        self.map.insert(id, open);
        self.ids.insert(id);
    }

    /// Returns the shard's statistics and a connection's timings, if requests are timed.
    #[inline]
    pub fn timed(&mut self, id: ConnectionId) -> Option<(&mut StageStats, &mut Timings)> {
        let stats = self.stages.as_deref_mut()?;
        Some((stats, self.map.get_mut(&id)?.timings.as_deref_mut()?))
    }

    pub fn accepted(
        &mut self,
        id: ConnectionId,
        peer: SocketAddr,
        local: SocketAddr,
        addresses: &Addresses,
        now: Ticks,
        timers: &mut Timers,
    ) {
        let Some(listener) = addresses.accepted_by(local) else {
            // The listener was closed in the meantime.
            return self.closes.push((id, true));
        };
        let endpoint = addresses.endpoint(listener, peer, local);
        let mut connection = Connection::new(
            peer,
            listener.id,
            endpoint,
            now,
            self.limits.frame_bytes_max,
        );
        let (send_bytes_max, _) = self.reply_memory.progress_min();
        connection.outbound.send_bytes_max = send_bytes_max.as_usize();
        self.insert(id, connection);
        timers.set(
            now + self.check_interval().min(HANDSHAKE_WAIT),
            Timer::Connection(id),
        );
        if self.map.len() > CONNECTIONS_PER_SHARD_MAX {
            let max = CONNECTIONS_PER_SHARD_MAX;
            let why = format!("this core has {max} connections, the most that it takes");
            return self.refuse(id, &why, true);
        }
        self.touch(id);
    }

    /// Starts the TLS handshake of an admitted connection, if its listener needs one.
    pub fn start_tls(&mut self, id: ConnectionId) {
        let open = self.map.get(&id).filter(|it| !it.draining && !it.closing);
        if let Some(profile) = open.and_then(|it| it.access.security.as_ref()?.tls.clone()) {
            let connection = id;
            self.secures.push(Secure {
                connection,
                profile,
            });
        }
    }

    /// Queues a reply. Replies are sent in the order of their requests.
    pub fn reply(&mut self, id: ConnectionId, slot: Slot, pieces: Vec<Bytes>) {
        // The reply to a closed connection is dropped.
        if let Some(connection) = self.map.get_mut(&id) {
            let pieces = (self.reply_memory).reserve_response(pieces, &mut connection.unsent);
            connection.slots.fill(slot, pieces);
            touch(&mut self.touched, id, connection);
        }
    }

    /// Like `reply`, for a small reply, which is copied to the buffer of the turn's other replies.
    #[inline]
    pub fn reply_with_copy(&mut self, id: ConnectionId, slot: Slot, frame: &[u8]) {
        if let Some(connection) = self.map.get_mut(&id) {
            connection.unsent.grow(frame.len());
            connection.slots.fill_with_copy(slot, frame);
            touch(&mut self.touched, id, connection);
        }
    }

    /// Handles the completion of a connection's oldest send.
    pub fn sent(&mut self, id: ConnectionId, now: Ticks) {
        if let Some(connection) = self.map.get_mut(&id) {
            let bytes = connection.note_sent(now);
            if let (Some(stats), Some(timings)) = (&mut self.stages, &mut connection.timings) {
                timings.client.activity.counts[Count::OutBytes] += bytes as u64;
                stats.clients.note(id, &mut timings.client);
                stats.on_sent(timings, now);
            }
            connection.unsent.shrink(bytes);
            touch(&mut self.touched, id, connection);
        }
    }

    /// Removes a closed connection. Returns the quota to release, if the connection was admitted.
    pub fn closed(&mut self, id: ConnectionId) -> Option<QuotaKey> {
        let connection = self.remove(id)?;
        thalweg_base::debug!(peer = %connection.peer, "connection closed");
        connection.quota
    }

    /// Removes a connection that is closed or migrates, and releases its memory.
    pub fn remove(&mut self, id: ConnectionId) -> Option<Connection> {
        let mut connection = self.map.remove(&id)?.connection;
        self.ids.remove(&id);
        self.limited.remove(&id);
        if let Some(stats) = &mut self.stages {
            stats.clients.on_removed(id, &mut connection);
        }
        if let Some((frame, _)) = connection.partial_frame.take() {
            self.request_memory.end_frame(frame);
        }
        Some(connection)
    }

    /// Stops tracking a connection's partial frame once it is complete or paused. Returns whether
    /// there was one.
    pub fn end_frame(&mut self, id: ConnectionId) -> bool {
        let connection = self.map.get_mut(&id);
        let Some((frame, _)) = connection.and_then(|it| it.partial_frame.take()) else {
            return false;
        };
        self.request_memory.end_frame(frame);
        true
    }

    /// Queues a migrated connection, whose socket the driver attaches at the end of the turn.
    pub fn attach(&mut self, migrating: MigratingConnection) {
        self.to_attach.push(migrating.socket);
        self.attaching.push_back(migrating.connection);
    }

    /// Registers the oldest connection in `attaching`, after the driver has attached its socket.
    pub fn attached(&mut self, id: ConnectionId, now: Ticks, timers: &mut Timers) {
        let Some(connection) = self.attaching.pop_front() else {
            return;
        };
        let whole = connection.inbound.has_whole_frame();
        let wait_max = connection
            .quota
            .map_or(HANDSHAKE_WAIT, |_| self.check_interval());
        self.insert(id, connection.migrated(now));
        timers.set(
            now + self.check_interval().min(wait_max),
            Timer::Connection(id),
        );
        if whole {
            self.make_runnable(id);
        }
        self.touch(id);
    }

    /// Discards input during a lingering close. Beyond `LINGER_BYTES_MAX` the connection is closed.
    pub fn discard(&mut self, id: ConnectionId, count: usize) {
        let Some(connection) = self.map.get_mut(&id) else {
            return;
        };
        if let Some(lingering) = &mut connection.lingering {
            lingering.bytes += count as u64;
            if (count == 0 || lingering.bytes > LINGER_BYTES_MAX.0) && !connection.closing {
                connection.closing = true;
                self.closes.push((id, true));
            }
        }
        self.touch(id);
    }

    /// Closes a connection for the reason `why`, which is logged. Outstanding replies are still
    /// sent, unless `at_once`.
    pub fn refuse(&mut self, id: ConnectionId, why: &dyn std::fmt::Display, at_once: bool) {
        let Some(connection) = self.map.get_mut(&id) else {
            return;
        };
        if connection.draining && !at_once || connection.closing {
            return;
        }
        thalweg_base::warn!(peer = %connection.peer, "closing the connection: {why}");
        connection.close_gracefully();
        if at_once {
            connection.closing = true;
            self.closes.push((id, true));
        }
        self.touch(id);
    }

    /// Closes a connection after its outstanding replies. The caller has logged the reason.
    pub fn close_rejected(&mut self, id: ConnectionId) {
        if let Some(connection) = self.map.get_mut(&id) {
            connection.close_gracefully();
            touch(&mut self.touched, id, connection);
        }
    }

    /// Closes a connection on which another node speaks the peer protocol.
    pub fn refuse_node(&mut self, id: ConnectionId, now: Ticks) {
        if self.warned_of_node.allow(now, NODE_WARNING_WAIT) {
            let why = "a node tried to join on the client port; --join and --peers take the \
                       peer port";
            self.refuse(id, &why, false);
        } else {
            self.close_rejected(id);
        }
    }

    /// Logs a client error with rate limiting, since the connection stays open and may repeat it.
    pub fn warn_throttled(&mut self, id: ConnectionId, why: &dyn std::fmt::Display, now: Ticks) {
        if let Some(connection) = self.map.get(&id)
            && self.warned.allow(now, WARNING_WAIT)
        {
            thalweg_base::warn!(peer = %connection.peer, "refusing a request: {why}");
        }
    }

    /// Drains a connection whose listener was closed, and closes it within `LISTENER_END_WAIT`.
    pub fn listener_closed(&mut self, id: ConnectionId, now: Ticks, timers: &mut Timers) {
        let Some(connection) = self.map.get_mut(&id).filter(|it| !it.closing) else {
            return;
        };
        thalweg_base::debug!(
            peer = %connection.peer,
            "closing the connection: its listener was closed"
        );
        let at = now + LISTENER_END_WAIT;
        connection.drain_until(at);
        timers.set(at, Timer::Connection(id));
        self.touch(id);
    }

    /// Closes the connection if it has timed out, and otherwise re-arms its timer.
    pub fn check_timeouts(&mut self, id: ConnectionId, now: Ticks, timers: &mut Timers) {
        let Some(connection) = self.map.get(&id) else {
            return;
        };
        match connection.check_timeouts(now, self.limits.idle) {
            Ok(due) => timers.set(due.min(now + self.check_interval()), Timer::Connection(id)),
            Err(why) => self.close_timed_out(id, why),
        }
    }

    /// Returns the maximum time between timeout checks, since a connection can stall or go idle at
    /// any moment. The lower limit caps the cost of a very short idle timeout.
    fn check_interval(&self) -> Span {
        let idle = self.limits.idle.unwrap_or(STALLED_SEND_WAIT);
        idle.clamp(IDLE_LOOK_WAIT_MIN, STALLED_SEND_WAIT)
    }

    fn close_timed_out(&mut self, id: ConnectionId, why: Timeout) {
        let Some(connection) = self.map.get_mut(&id) else {
            return;
        };
        let peer = connection.peer;
        match why {
            Timeout::Idle | Timeout::HalfClosed | Timeout::Linger | Timeout::ListenerClosed => {
                thalweg_base::debug!(%peer, "closing the connection: {why}")
            }
            Timeout::Login | Timeout::StalledSend => {
                thalweg_base::info!(%peer, "closing the connection: {why}");
            }
        }
        // Also applies to a closing connection, whose client may never read its last replies.
        connection.draining = true;
        connection.closing = true;
        self.closes.push((id, true));
    }

    /// Closes connections with stalled or slow partial frames while request memory is exhausted.
    /// Returns whether any connection still waits for memory.
    pub fn check_memory(&mut self, now: Ticks) -> bool {
        if !self.request_memory.is_short() {
            return false;
        }
        for id in self.request_memory.partial_frames() {
            let Some(connection) = self.map.get(&id) else {
                continue;
            };
            let silent = connection.receiving
                && now.since(connection.receiving_since) >= SHORT_MEMORY_SILENCE;
            let began = connection.partial_frame.map_or(now, |(_, began)| began);
            if silent || now.since(began) >= SHORT_MEMORY_WAIT {
                let why = "its request arrives too slowly, and request memory is used up \
                           (request.memory.bytes)";
                self.refuse(id, &why, true);
            }
        }
        self.request_memory.is_short()
    }

    /// Closes a stalled connection with a reset, which also frees what the kernel has queued.
    fn reset_stalled(&mut self, id: ConnectionId) {
        let Some(connection) = self.map.get_mut(&id) else {
            return;
        };
        thalweg_base::warn!(
            peer = %connection.peer,
            "closing the connection: it does not read its responses, and other clients wait for \
             their memory (request.memory.bytes)"
        );
        connection.draining = true;
        connection.closing = true;
        self.resets.push(id);
    }

    /// Decodes a connection's requests only while it has no unsent response, until
    /// `restore_unsent_limits`.
    pub fn limit_unsent(&mut self, id: ConnectionId) {
        if let Some(connection) = self.map.get_mut(&id) {
            connection.unsent_bytes_max = 1;
            self.limited.insert(id);
        }
    }

    pub fn restore_unsent_limits(&mut self) {
        for id in std::mem::take(&mut self.limited) {
            if let Some(connection) = self.map.get_mut(&id) {
                connection.unsent_bytes_max = limits::UNSENT_BYTES_MAX.as_usize();
                touch(&mut self.touched, id, connection);
            }
        }
    }

    /// Returns the size of all share sessions, in partitions.
    pub fn share_sessions_size(&self) -> usize {
        let total = self.share_partitions.bytes() as usize;
        debug_assert_eq!(
            total,
            self.map.values().map(|it| it.shares.size()).sum::<usize>()
        );
        total
    }

    /// Updates that size after a connection's sessions have changed. Returns true if it has grown.
    pub fn charge_share_sessions(&mut self, id: ConnectionId) -> bool {
        let Some(open) = self.map.get_mut(&id) else {
            return false;
        };
        let (before, size) = (open.share_partitions.bytes(), open.shares.size());
        open.share_partitions.resize(size);
        size > before
    }

    /// Removes a member's share session from its connection.
    pub fn end_share_session(
        &mut self,
        id: ConnectionId,
        group: &str,
        member: &str,
    ) -> Option<ShareSession> {
        let session = self.get_mut(id)?.shares.end(group, member);
        self.charge_share_sessions(id);
        session
    }

    /// Schedules a connection for decoding in the next turn.
    pub fn make_runnable(&mut self, id: ConnectionId) {
        if let Some(connection) = self.map.get_mut(&id)
            && !connection.runnable
        {
            connection.runnable = true;
            self.runnable.push_back(id);
        }
    }

    /// Dequeues the connection that has been runnable the longest.
    pub fn next_runnable(&mut self) -> Option<ConnectionId> {
        let id = self.runnable.pop_front()?;
        if let Some(connection) = self.map.get_mut(&id) {
            connection.runnable = false;
        }
        Some(id)
    }

    pub fn runnable_count(&self) -> usize {
        self.runnable.len()
    }

    /// Schedules a connection for a check at the end of the turn.
    pub fn touch(&mut self, id: ConnectionId) {
        if let Some(connection) = self.map.get_mut(&id) {
            touch(&mut self.touched, id, connection);
        }
    }

    /// Touches all connections, at shutdown.
    pub fn touch_all(&mut self) {
        self.ids().into_iter().for_each(|id| self.touch(id));
    }

    /// Returns whether no connection has outstanding replies.
    pub fn all_idle(&self) -> bool {
        self.map.values().all(|it| it.is_idle())
    }

    /// Returns whether this workaround applies to the connection's client.
    pub fn needs(&self, id: ConnectionId, workaround: Workaround) -> bool {
        let is_needed = |it: &Connection| workaround.is_needed_by(it.library.unwrap_or_default());
        self.has_workarounds && self.get(id).is_some_and(is_needed)
    }

    /// Closes a connection once all queued bytes are sent.
    pub fn close(&mut self, id: ConnectionId, now: Ticks) {
        let wants_reset = self.needs(id, Workaround::ResetOnClose);
        let Some(connection) = self.map.get_mut(&id).filter(|it| !it.closing) else {
            return;
        };
        connection.closing = true;
        if wants_reset && connection.may_be_reset(now) {
            self.resets.push(id)
        } else {
            self.closes.push((id, false))
        }
    }

    /// Returns all ids, sorted: a simulation must not depend on the order of a hash map.
    pub fn ids(&self) -> Vec<ConnectionId> {
        self.ids.iter().copied().collect()
    }
}

/// Like `Connections::touch`, for a connection that is already borrowed.
fn touch(touched: &mut Vec<ConnectionId>, id: ConnectionId, connection: &mut Connection) {
    if !connection.touched {
        connection.touched = true;
        touched.push(id);
    }
}

const _: () = assert!(limits::HANDSHAKE_WAIT.0 < limits::IDLE_WAIT.0);
