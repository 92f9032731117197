//! The state of one connection: input, in-flight requests, output and timeouts.
//!
//! Knows: frames, reply order, the client library, the migration target, request memory, and the
//! stages of requests.
//! Must not know: what a frame means, messages between shards.
//! May use: `config`, `timers`.
//!
//! Start reading at `Connection`, then `slots`.

pub mod access;
pub mod client_library;
pub mod client_row;
pub mod context;
pub mod core_loads;
pub mod fetch_history;
pub mod producer_samples;
pub mod request_memory;
pub mod share_sessions;
pub mod slots;
pub mod stage_stats;
pub mod steering;
pub mod timings;

use std::net::{IpAddr, SocketAddr};

use crate::config::address::Endpoint;
use crate::timers::Token;
use thalweg_base::limits::{HANDSHAKE_WAIT, LINGER_WAIT, STALLED_SEND_WAIT, UNSENT_BYTES_MAX};
use thalweg_base::{ByteCount, ShardId, Span, Ticks};
use thalweg_framing::{Inbound, Outbound};
use thalweg_runtime::ListenerId;

use access::ConnectionAccess;
use client_library::Library;
use fetch_history::FetchHistory;
use request_memory::PartialFrameId;
use share_sessions::ShareSessions;
use slots::Slots;
use steering::Steering;
use timings::Timings;

/// The state of one client connection. `Connections` acts on it, and the driver owns the socket.
#[derive(Debug)]
pub struct Connection {
    pub peer: SocketAddr,
    /// The listener that accepted the connection.
    pub listener: ListenerId,
    /// The advertised address: what Metadata and FindCoordinator tell this client to connect to.
    pub endpoint: Endpoint,
    pub access: ConnectionAccess,
    pub inbound: Inbound,
    pub slots: Slots,
    pub outbound: Outbound,
    /// The stages of its requests, from the first receive after metrics got a reader.
    pub timings: Option<Box<Timings>>,
    /// The bytes of unsent replies from which no request is decoded.
    pub unsent_bytes_max: usize,
    /// The quota key, set once shard 0 admits the connection. Nothing is read until then.
    pub quota: Option<QuotaKey>,
    /// Whether a receive is in flight.
    pub receiving: bool,
    /// The peer has shut down its sending side. Outstanding replies are still sent.
    pub eof: bool,
    /// Whether the connection has stopped reading, and closes once its replies are sent.
    pub draining: bool,
    /// Whether input is discarded, which requires a lingering close.
    pub rejected: bool,
    /// Our sending side is shut down, and what the peer still sends is discarded.
    pub lingering: Option<Lingering>,
    /// Whether a close was submitted to the driver and only `Closed` is outstanding.
    pub closing: bool,
    /// Whether the connection is in `Connections::touched`.
    pub touched: bool,
    /// Whether the connection is in `Connections::runnable`.
    pub runnable: bool,
    /// The partially received frame and its start time.
    pub partial_frame: Option<(PartialFrameId, Ticks)>,
    /// When the newest receive was handed to the driver.
    pub receiving_since: Ticks,
    /// The client library, or `None` until a request has shown it.
    pub library: Option<Library>,
    pub steering: Steering,
    /// The shard to migrate to once the connection is idle. No requests are read until then.
    pub migrate_to: Option<ShardId>,
    pub counted: Option<CountedConnection>,
    /// Whether the driver is detaching the socket.
    pub detaching: bool,
    /// Produce requests in flight that get no reply (acks=0).
    pub unacknowledged: usize,
    /// The version of the client's last Produce request.
    pub produce_version: Option<i16>,
    pub fetches: FetchHistory,
    /// The connection's fetches that may be waiting for data.
    pub waiting_fetches: Vec<Token>,
    /// The share sessions on this connection.
    pub shares: ShareSessions,
    /// Whether decoding is paused for an in-progress request that later ones must not overtake.
    pub slicing: bool,
    /// The turn to which `turn_requests` and `turn_bytes`, the decoded amounts, refer.
    pub turn: u64,
    pub turn_requests: usize,
    pub turn_bytes: usize,
    /// The size of the last request, which stands for that of the others in flight.
    pub request_bytes: usize,
    /// Whether that was a Produce request.
    pub is_producing: bool,
    /// The deadline for closing the connection after its listener was closed.
    close_at: Option<Ticks>,
    /// The time at which the connection was accepted or admitted.
    opened: Ticks,
    /// The time of the last send or receive, or `None` before the first complete request.
    last_active: Option<Ticks>,
}

/// A connection's part in its shard's count, which other shards read.
#[derive(Debug)]
pub struct CountedConnection(thalweg_runtime::SharedCounter);

impl CountedConnection {
    pub fn new(count: thalweg_runtime::SharedCounter) -> Self {
        count.add(1);
        Self(count)
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

/// The IP address and listener against whose quotas a connection counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaKey {
    /// The peer's address; IPv4-mapped addresses as IPv4.
    pub ip: IpAddr,
    pub listener: ListenerId,
    pub is_tls: bool,
}

impl QuotaKey {
    /// Returns the memory of the connection beside its requests and responses. One without TLS took
    /// 3.4 kB, and 1.5 kB in the kernel. TLS added 32 kB, and encrypts 32 KiB ahead of the socket.
    pub fn bytes(self) -> u64 {
        if self.is_tls { 68 << 10 } else { 5 << 10 }
    }
}

/// The quota that rejected a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaError {
    Broker {
        max: usize,
    },
    Listener {
        max: usize,
    },
    Ip {
        max: usize,
    },
    /// The listener's queue is full: `QUEUE_SECONDS_MAX` of the creation rate.
    Queue {
        max: u64,
    },
    /// The memory for connections is used up.
    Memory {
        max: ByteCount,
    },
    /// The listener was closed before the connection was admitted.
    ListenerClosed,
}

/// The idle time after which a client is assumed to have read all replies.
const QUIET_WAIT: Span = Span::millis(100);

/// A lingering close: closing a socket that has unread bytes makes the kernel send RST, and the
/// peer may lose replies that it has not read yet. So input is discarded for a while first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lingering {
    pub since: Ticks,
    /// Bytes discarded so far.
    pub bytes: u64,
}

/// The timeout that closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The client has not completed TLS and SASL since it connected (`HANDSHAKE_WAIT`).
    Login,
    /// No request, and no reply outstanding (`connections.max.idle.ms`).
    Idle,
    /// The peer does not read its replies (`STALLED_SEND_WAIT`).
    StalledSend,
    /// The peer has shut down its sending side, and its reply is not ready (`STALLED_SEND_WAIT`).
    HalfClosed,
    /// The peer did not close its end of a lingering close (`LINGER_WAIT`).
    Linger,
    /// The listener was closed, and the replies were not sent in time (`LISTENER_END_WAIT`).
    ListenerClosed,
}

impl Connection {
    pub fn new(
        peer: SocketAddr,
        listener: ListenerId,
        endpoint: Endpoint,
        now: Ticks,
        frame_bytes_max: ByteCount,
    ) -> Self {
        Self {
            peer,
            listener,
            endpoint,
            access: ConnectionAccess::new(None),
            inbound: Inbound::new(frame_bytes_max),
            slots: Slots::default(),
            outbound: Outbound::default(),
            timings: None,
            unsent_bytes_max: UNSENT_BYTES_MAX.as_usize(),
            quota: None,
            receiving: false,
            eof: false,
            draining: false,
            rejected: false,
            lingering: None,
            closing: false,
            touched: false,
            runnable: false,
            partial_frame: None,
            receiving_since: now,
            library: None,
            steering: Steering::default(),
            migrate_to: None,
            counted: None,
            detaching: false,
            unacknowledged: 0,
            produce_version: None,
            fetches: FetchHistory::default(),
            waiting_fetches: Vec::new(),
            shares: ShareSessions::default(),
            slicing: false,
            turn: 0,
            turn_requests: 0,
            turn_bytes: 0,
            request_bytes: 0,
            is_producing: false,
            close_at: None,
            opened: now,
            last_active: None,
        }
    }

    /// Returns the client's address, an IPv4-mapped one as IPv4.
    pub fn host(&self) -> IpAddr {
        self.peer.ip().to_canonical()
    }

    /// Returns the time at which the connection was admitted.
    pub fn opened(&self) -> Ticks {
        self.opened
    }

    /// Stops reading requests, and closes the connection no later than `at`.
    pub fn drain_until(&mut self, at: Ticks) {
        self.close_gracefully();
        self.close_at = Some(at);
    }

    /// Resets the per-shard state after a migration. The new shard has reserved `held` bytes.
    pub fn migrated(mut self, now: Ticks) -> Self {
        assert!(self.is_idle(), "it migrated with replies outstanding");
        // A new connection has not been steered yet.
        if self.quota.is_some() {
            self.steering.migrated(now);
        }
        // The versions of the cache are per shard.
        self.access.cache = None;
        self.migrate_to = None;
        self.detaching = false;
        self.receiving = false;
        self.receiving_since = now;
        self.touched = false;
        self.runnable = false;
        self.unsent_bytes_max = UNSENT_BYTES_MAX.as_usize();
        // Turn numbers are per shard.
        (self.turn, self.turn_requests, self.turn_bytes) = (0, 0, 0);
        self
    }

    /// Marks the connection as admitted, and starts the timeouts for its login and for idleness.
    pub fn admit(&mut self, quota: QuotaKey, now: Ticks) {
        self.quota = Some(quota);
        self.opened = now;
    }

    /// Records the arrival of a complete request.
    pub fn note_request(&mut self, now: Ticks) {
        self.last_active = Some(now);
    }

    /// Records the arrival of a partial request. As in Kafka, a slow upload is not idle. Bytes
    /// before the first complete request do not count, since they may not be from a Kafka client.
    pub fn note_bytes(&mut self, now: Ticks) {
        self.last_active = self.last_active.map(|_| now);
    }

    /// Records the completion of the oldest send, which restarts the idle timer. Returns its size.
    pub fn note_sent(&mut self, now: Ticks) -> usize {
        self.last_active = Some(now);
        self.outbound.sent(now)
    }

    /// Returns the time of the last send or receive, or `None` before the first complete request.
    pub fn last_active(&self) -> Option<Ticks> {
        self.last_active
    }

    /// Returns the number of requests whose replies have not been handed to the driver.
    pub fn in_flight(&self) -> usize {
        self.slots.len() + self.unacknowledged
    }

    /// Returns whether all outstanding requests, if any, are fetches waiting for data.
    pub fn awaits_only_data(&self) -> bool {
        self.in_flight() == self.waiting_fetches.len() && self.is_read()
    }

    /// Returns whether no request bytes are pending, including a partial frame held by the driver.
    fn is_read(&self) -> bool {
        self.inbound.is_read() && self.partial_frame.is_none()
    }

    /// Closes the connection after its replies are sent. Uses a lingering close, so that a client
    /// that is still sending receives them.
    pub fn close_gracefully(&mut self) {
        self.draining = true;
        self.rejected = true;
    }

    /// Returns whether no request is in flight and no reply is being sent.
    pub fn is_idle(&self) -> bool {
        self.in_flight() == 0 && self.outbound.is_empty()
    }

    /// Returns whether the client has had time to read all replies, which a TCP reset could
    /// discard.
    pub fn may_be_reset(&self, now: Ticks) -> bool {
        let is_quiet = |last: Ticks| now.since(last) >= QUIET_WAIT;
        self.is_idle() && self.last_active.is_some_and(is_quiet)
    }

    /// Checks the timeouts and returns when to check again. `idle` is `connections.max.idle.ms`, if
    /// limited.
    ///
    /// # Errors
    /// The timeout that has expired.
    pub fn check_timeouts(&self, now: Ticks, idle: Option<Span>) -> Result<Ticks, Timeout> {
        if let Some(lingering) = self.lingering {
            let due = lingering.since + LINGER_WAIT;
            return if due <= now {
                Err(Timeout::Linger)
            } else {
                Ok(due)
            };
        }
        if let Some(at) = self.close_at {
            return if at <= now {
                Err(Timeout::ListenerClosed)
            } else {
                Ok(at)
            };
        }
        let (limit, why): ((Ticks, Span), Timeout) = match self.outbound.waiting_since() {
            _ if !self.access.is_authenticated && self.quota.is_some() => {
                ((self.opened, HANDSHAKE_WAIT), Timeout::Login)
            }
            Some(since) => ((since, STALLED_SEND_WAIT), Timeout::StalledSend),
            // The client waits as it was instructed to, which is not idleness.
            None if self.access.throttled_until.is_some() => return Ok(now + HANDSHAKE_WAIT),
            // The broker is not reading, for admission or memory, so the client is not at fault.
            // But a disconnect would go unnoticed while a fetch waits, possibly for days.
            None if !self.receiving && !self.eof => match (self.last_active, idle) {
                (Some(last), Some(idle)) if self.in_flight() > 0 => ((last, idle), Timeout::Idle),
                _ => return Ok(now + HANDSHAKE_WAIT),
            },
            None => match self.last_active {
                // A group request can wait for a long time, and the client may be gone.
                Some(last) if self.in_flight() > 0 && self.eof => {
                    ((last, STALLED_SEND_WAIT), Timeout::HalfClosed)
                }
                // The client is waiting for the broker's reply.
                Some(_) if self.in_flight() > 0 => return Ok(now + HANDSHAKE_WAIT),
                // As in Kafka, a client may connect long before its first request.
                last => match idle {
                    Some(idle) => ((last.unwrap_or(self.opened), idle), Timeout::Idle),
                    None => return Ok(now + STALLED_SEND_WAIT),
                },
            },
        };
        let due = limit.0 + limit.1;
        if due <= now {
            return Err(why);
        }
        Ok(due)
    }
}

impl std::fmt::Display for Timeout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Login => "it has not completed its login in time",
            Self::Idle => "idle",
            Self::StalledSend => "it does not read its replies",
            Self::HalfClosed => "its peer sends nothing more, and its reply takes too long",
            Self::Linger => "it was rejected and did not close its end",
            Self::ListenerClosed => "its listener was closed",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened() -> Connection {
        let endpoint = Endpoint::new("localhost", 9092);
        let peer = SocketAddr::from(([127, 0, 0, 1], 50_000));
        Connection::new(peer, ListenerId(0), endpoint, Ticks(0), ByteCount::mib(1))
    }

    #[test]
    fn a_partially_received_request_counts_as_outstanding() {
        let mut memory = request_memory::RequestMemory::new(ByteCount::mib(1));
        let frame = memory.begin_frame(thalweg_runtime::ConnectionId(1));
        let mut connection = opened();
        assert!(connection.awaits_only_data());

        connection.partial_frame = Some((frame, Ticks(0)));

        assert!(!connection.awaits_only_data());
    }

    #[test]
    fn a_connection_may_be_reset_only_once_its_client_has_had_time_to_read() {
        let mut connection = opened();
        connection.note_request(Ticks(0));

        assert!(connection.may_be_reset(Ticks(0) + Span::millis(200)));
        assert!(!connection.may_be_reset(Ticks(0) + Span::millis(20)));
    }
}
