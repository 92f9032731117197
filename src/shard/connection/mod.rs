//! One connection as plain state: bytes in, requests in flight, bytes out, timeouts.
//!
//! Knows: frames, the order of replies, which client library this is and which brokers it is told
//! about, where the connection should move to, and the memory that requests may take.
//! Must not know: what a frame means, messages between shards.
//! May use: `config`, `timers`.
//!
//! Begin at `Connection`, then `inbound`.

pub mod client_library;
pub mod inbound;
pub mod peer_frames;
pub mod request_memory;
pub mod share_sessions;
pub mod slots;
pub mod view;

pub mod outbound;
mod steering;

use std::net::{IpAddr, SocketAddr};

use crate::base::limits::{HANDSHAKE_WAIT, LINGER_WAIT, STALLED_SEND_WAIT};
use crate::base::{ByteCount, ShardId, Span, Ticks};
use crate::runtime::ListenerId;
use crate::shard::config::address::Endpoint;
use crate::shard::config::layout::Layout;
use crate::shard::timers::Token;

use inbound::Inbound;
use outbound::Outbound;
use request_memory::PartialFrameId;
use share_sessions::ShareSessions;
use slots::Slots;
use steering::Steering;
use view::View;

/// One connection. Plain state: `Connections` decides by it, and the driver owns the socket.
#[derive(Debug)]
pub struct Connection {
    pub peer: SocketAddr,
    /// The listener that accepted it.
    pub listener: ListenerId,
    /// The advertised address: what Metadata and FindCoordinator tell this client to connect to.
    pub endpoint: Endpoint,
    pub inbound: Inbound,
    pub slots: Slots,
    pub outbound: Outbound,
    /// Bytes of replies that the kernel has not taken yet: its part of `ReplyMemory`.
    pub unsent_bytes: usize,
    /// What it is counted by, once shard 0 has admitted it. It is not read before.
    pub quota: Option<QuotaKey>,
    /// The driver has a receive for it.
    pub receiving: bool,
    /// The peer has shut down its sending side. Outstanding replies are still sent.
    pub eof: bool,
    /// No more requests are read; it closes once the outstanding replies are sent.
    pub draining: bool,
    /// Its input is discarded, so it needs a lingering close.
    pub rejected: bool,
    /// Our sending side is shut down, and what the peer still sends is discarded.
    pub lingering: Option<Lingering>,
    /// The driver was told to close it; only `Closed` is awaited.
    pub closing: bool,
    /// It is in `Connections::touched`.
    pub touched: bool,
    /// It is in `Connections::runnable`.
    pub runnable: bool,
    /// Bytes held by its partial frame: its part of `RequestMemory`.
    pub reserved_bytes: usize,
    /// Its partial frame, and when that began.
    pub partial_frame: Option<(PartialFrameId, Ticks)>,
    /// When the newest receive was handed to the driver.
    pub receiving_since: Ticks,
    /// Which brokers its client is told about.
    pub view: View,
    pub steering: Steering,
    /// The shard to migrate to as soon as it is idle; no more requests are read until then.
    pub migrate_to: Option<ShardId>,
    /// The driver was asked to detach its socket.
    pub detaching: bool,
    /// Produce requests in flight that get no reply (acks=0).
    pub unacknowledged: usize,
    /// Its fetches that may wait for data.
    pub waiting_fetches: Vec<Token>,
    /// The members of share groups that read by it.
    pub shares: ShareSessions,
    /// A request is under way that later ones must not overtake or add to: none is decoded before
    /// it lets go.
    pub slicing: bool,
    /// Requests, and bytes of them, that were decoded in the turn `turn`.
    pub turn: u64,
    pub turn_requests: usize,
    pub turn_bytes: usize,
    /// Its listener was closed: it is closed then, whether its replies are sent or not.
    close_at: Option<Ticks>,
    /// When it was accepted, or admitted.
    opened: Ticks,
    /// When it last sent or received anything, counted from its first whole request on.
    last_active: Option<Ticks>,
}

/// What a connection is counted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaKey {
    /// The peer's address; IPv4-mapped addresses as IPv4.
    pub ip: IpAddr,
    pub listener: ListenerId,
}

/// Which limit refused a connection.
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
    /// The listener was closed before the connection was admitted.
    ListenerClosed,
}

/// After 100 ms without requests or replies on a connection its client is taken to have read all
/// replies.
const QUIET_WAIT: Span = Span::millis(100);

/// A lingering close: closing a socket that has unread bytes makes the kernel send RST, and the
/// peer may lose replies that it has not read yet. So input is discarded for a while first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lingering {
    pub since: Ticks,
    /// Bytes discarded so far.
    pub bytes: u64,
}

/// Which timeout closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// No whole request since it connected (`HANDSHAKE_WAIT`).
    Handshake,
    /// No request, and no reply outstanding (`connections.max.idle.ms`).
    Idle,
    /// The peer does not read its replies (`STALLED_SEND_WAIT`).
    StalledSend,
    /// The peer has shut down its sending side, and its reply is not ready (`STALLED_SEND_WAIT`).
    HalfClosed,
    /// The peer did not close its end of a lingering close (`LINGER_WAIT`).
    Linger,
    /// Its listener was closed, and its replies were not sent in time (`LISTENER_END_WAIT`).
    ListenerClosed,
}

impl Connection {
    pub fn new(
        peer: SocketAddr,
        (listener, endpoint): (ListenerId, Endpoint),
        now: Ticks,
        frame_bytes_max: ByteCount,
    ) -> Self {
        Self {
            peer,
            listener,
            endpoint,
            inbound: Inbound::new(frame_bytes_max),
            slots: Slots::default(),
            outbound: Outbound::default(),
            unsent_bytes: 0,
            quota: None,
            receiving: false,
            eof: false,
            draining: false,
            rejected: false,
            lingering: None,
            closing: false,
            touched: false,
            runnable: false,
            reserved_bytes: 0,
            partial_frame: None,
            receiving_since: now,
            view: View::new(Layout::Auto),
            steering: Steering::default(),
            migrate_to: None,
            detaching: false,
            unacknowledged: 0,
            waiting_fetches: Vec::new(),
            shares: ShareSessions::default(),
            slicing: false,
            turn: 0,
            turn_requests: 0,
            turn_bytes: 0,
            close_at: None,
            opened: now,
            last_active: None,
        }
    }

    /// Its listener was closed: no more requests are read, and it is closed at `at` at the latest.
    pub fn drain_until(&mut self, at: Ticks) {
        self.end_gently();
        self.close_at = Some(at);
    }

    /// Its state on the shard that it has migrated to, which has reserved `held` bytes for it.
    pub fn migrated(mut self, now: Ticks, held: usize) -> Self {
        assert!(self.is_idle(), "it migrated with replies outstanding");
        self.steering.migrated(now);
        self.migrate_to = None;
        self.detaching = false;
        self.receiving = false;
        self.receiving_since = now;
        self.touched = false;
        self.runnable = false;
        self.reserved_bytes = held;
        // Turns are counted by each shard for itself.
        (self.turn, self.turn_requests, self.turn_bytes) = (0, 0, 0);
        self
    }

    /// Shard 0 has admitted it. The time for its first request begins now.
    pub fn admit(&mut self, quota: QuotaKey, now: Ticks) {
        self.quota = Some(quota);
        self.opened = now;
    }

    /// A whole request was received.
    pub fn note_request(&mut self, now: Ticks) {
        self.last_active = Some(now);
    }

    /// Part of a request was received. As in Kafka, a slow upload is not idle. Before the first
    /// whole request bytes do not count: they need not be from a Kafka client.
    pub fn note_bytes(&mut self, now: Ticks) {
        self.last_active = self.last_active.map(|_| now);
    }

    /// The oldest send has completed: its idle time begins now, not with the request. Returns the
    /// bytes of the send.
    pub fn note_sent(&mut self, now: Ticks) -> usize {
        let bytes = self.outbound.sent(now);
        self.unsent_bytes -= bytes;
        self.last_active = Some(now);
        bytes
    }

    /// When it last sent or received anything. None before its first whole request.
    pub fn last_active(&self) -> Option<Ticks> {
        self.last_active
    }

    /// Requests in flight: received, and their replies not handed to the driver.
    pub fn in_flight(&self) -> usize {
        self.slots.len() + self.unacknowledged
    }

    /// Only fetches are outstanding, if anything, and those wait for data.
    pub fn awaits_only_data(&self) -> bool {
        self.in_flight() == self.waiting_fetches.len() && self.is_read()
    }

    /// No byte of a request is left to be read. The driver may have the beginning of one, to
    /// receive the rest behind it.
    fn is_read(&self) -> bool {
        self.inbound.is_read() && self.partial_frame.is_none()
    }

    /// It closes once it has its replies. Its client may be sending the next request, and must get
    /// them all the same.
    pub fn end_gently(&mut self) {
        self.draining = true;
        self.rejected = true;
    }

    /// No request is in flight and no reply is being sent.
    pub fn is_idle(&self) -> bool {
        self.in_flight() == 0 && self.outbound.is_empty()
    }

    /// Its client has read all replies by now, which a reset may discard.
    pub fn may_be_reset(&self, now: Ticks) -> bool {
        let is_quiet = |last: Ticks| now.since(last) >= QUIET_WAIT;
        self.is_idle() && self.last_active.is_some_and(is_quiet)
    }

    /// When to check again. `idle` is `connections.max.idle.ms`; None: no limit.
    ///
    /// # Errors
    /// The timeout that has passed.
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
            Some(since) => ((since, STALLED_SEND_WAIT), Timeout::StalledSend),
            // It waits for admission or for memory: the delay is ours. But nobody sees it leave
            // while a fetch of it waits, which may be for days.
            None if !self.receiving && !self.eof => match (self.last_active, idle) {
                (Some(last), Some(idle)) if self.in_flight() > 0 => ((last, idle), Timeout::Idle),
                _ => return Ok(now + HANDSHAKE_WAIT),
            },
            None => match self.last_active {
                None => ((self.opened, HANDSHAKE_WAIT), Timeout::Handshake),
                // A group may keep it waiting for long, and it may have left.
                Some(last) if self.in_flight() > 0 && self.eof => {
                    ((last, STALLED_SEND_WAIT), Timeout::HalfClosed)
                }
                // It waits for a reply: the delay is ours.
                Some(_) if self.in_flight() > 0 => return Ok(now + HANDSHAKE_WAIT),
                Some(last) => match idle {
                    Some(idle) => ((last, idle), Timeout::Idle),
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
            Self::Handshake => "no complete request since it connected",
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
        let at = (ListenerId(0), Endpoint::new("localhost", 9092));
        let peer = SocketAddr::from(([127, 0, 0, 1], 50_000));
        Connection::new(peer, at, Ticks(0), ByteCount::mib(1))
    }

    #[test]
    fn a_request_that_has_come_in_part_is_under_way() {
        let mut memory = request_memory::RequestMemory::new(ByteCount::mib(1));
        let frame = memory.begin_frame(crate::runtime::ConnectionId(1));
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
