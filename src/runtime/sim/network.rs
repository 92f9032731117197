//! A simulated TCP connection between a client and a shard: ordered, with random timing.

use std::collections::VecDeque;
use std::sync::Weak;

use bytes::Bytes;

use super::tls::LinkTls;
use crate::block::{Block, BlockPool};
use crate::event::{ConnectionId, Event, Receive};
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, ShardId, Span, Ticks};

/// A network's latency, window and fault rates.
#[derive(Clone, Copy, Debug)]
pub struct NetworkFaults {
    /// Maximum latency of a normal packet.
    pub delay_max: Span,
    /// One in this many packets takes a hundred times as long.
    pub slow: u64,
    /// One in this many packets resets its connection.
    pub reset: u64,
    /// One in this many connections delivers its bytes in tiny reads.
    pub tiny_pieces: u64,
    /// Maximum bytes that a shard can send before the peer reads them.
    pub window: ByteCount,
}

impl NetworkFaults {
    pub const NONE: Self = Self {
        delay_max: Span(100_000),
        slow: 0,
        reset: 0,
        tiny_pieces: 0,
        window: ByteCount::mib(1),
    };
}

/// A simulated TCP segment: data, FIN or RST.
#[derive(Debug)]
pub(super) enum Packet {
    Bytes(Bytes),
    /// A FIN: the sender has half-closed.
    End,
    Reset,
}

#[derive(Debug)]
pub(super) struct Link {
    pub shard: ShardId,
    pub connection: ConnectionId,
    /// The shard's socket receive buffer.
    arrived: VecDeque<u8>,
    /// Whether the client's FIN has arrived.
    ended: bool,
    /// Whether EOF was reported to the shard.
    end_reported: bool,
    receive: Option<Receive>,
    /// The pending sends outside the window, each with its remaining bytes.
    unsent: VecDeque<(VecDeque<Bytes>, usize)>,
    /// Bytes sent but not yet read by the client.
    pub in_window: usize,
    /// A `Send` kept back by a planted bug.
    pub held: Option<Vec<Bytes>>,
    /// Whether a planted bug drops all further responses.
    pub mute: bool,
    pub close_when_sent: bool,
    /// Whether to half-close after the pending sends.
    pub finish_when_sent: bool,
    /// Whether the shard's end is open.
    pub machine_open: bool,
    /// During a migration, the token that shows whether the detached socket still exists.
    pub detached: Option<Weak<()>>,
    /// Number of migrations. Each gives the connection a new id.
    pub moves: u64,
    /// Whether a reset arrived during migration, to be reported after the attach.
    pub broken: bool,
    /// Whether the client's end is open.
    pub client_open: bool,
    /// Whether the client is another world, which may keep sending after this side half-closes.
    pub is_piped: bool,
    /// Whether the client has paused reading.
    pub stalled: bool,
    /// The client's socket receive buffer.
    pub inbox: Vec<u8>,
    /// Maximum bytes per receive.
    piece_max: usize,
    /// The arrival time of the client's last packet, which later ones must not precede.
    pub last_up: Ticks,
    pub last_down: Ticks,
    pub tls: LinkTls,
}

impl Link {
    pub fn new(shard: ShardId, connection: ConnectionId, piece_max: usize) -> Self {
        Self {
            shard,
            connection,
            arrived: VecDeque::new(),
            ended: false,
            end_reported: false,
            receive: None,
            unsent: VecDeque::new(),
            in_window: 0,
            held: None,
            mute: false,
            close_when_sent: false,
            finish_when_sent: false,
            machine_open: true,
            detached: None,
            moves: 0,
            broken: false,
            client_open: true,
            is_piped: false,
            stalled: false,
            inbox: Vec::new(),
            piece_max,
            last_up: Ticks(0),
            last_down: Ticks(0),
            tls: LinkTls::default(),
        }
    }

    /// Handles a packet arriving at the shard's end.
    pub fn arrive(&mut self, packet: &Packet) {
        match packet {
            Packet::Bytes(bytes) => self.arrived.extend(&bytes[..]),
            Packet::End => self.ended = true,
            Packet::Reset => {}
        }
    }

    /// Returns the number of bytes in the shard's receive buffer.
    pub fn unread(&self) -> usize {
        self.arrived.len()
    }

    pub fn is_receiving(&self) -> bool {
        self.receive.is_some()
    }

    /// Asserts that no TLS handshake is running or has failed.
    pub fn assert_usable(&self) {
        let id = self.connection;
        assert!(!self.tls.is_unusable, "{id:?} may only be closed: TLS");
    }

    pub fn start_receive(&mut self, receive: Receive) {
        self.assert_usable();
        assert!(
            self.receive.is_none(),
            "{:?} has two pending receives",
            self.connection
        );
        self.receive = Some(receive);
    }

    /// Completes the pending receive, if there is one and data or EOF is available.
    pub fn receive<M>(&mut self, pool: &BlockPool, random: &mut Random) -> Option<Event<M>> {
        if !self.machine_open || (self.arrived.is_empty() && (!self.ended || self.end_reported)) {
            return None;
        }
        let pending = self.receive.take()?;
        let mut block = pending.into.unwrap_or_else(|| pool.take(pending.want));
        let spare = block.capacity() - block.filled();
        assert!(
            spare > 0,
            "{:?} receives into a full block",
            self.connection
        );
        let max = self.arrived.len().min(spare).min(self.piece_max);
        let count = match max {
            0 => 0,
            _ if random.one_in(3) => 1 + random.below(max as u64) as usize,
            _ => max,
        };
        self.end_reported = count == 0;
        let (front, back) = self.arrived.as_slices();
        let front = &front[..count.min(front.len())];
        block.append(front);
        block.append(&back[..count - front.len()]);
        self.arrived.drain(..count);
        Some(Event::Received {
            connection: self.connection,
            block,
            count,
        })
    }

    /// Cancels the pending receive and returns its block.
    pub fn cancel_receive(&mut self) -> Option<Block> {
        self.receive.take().and_then(|receive| receive.into)
    }

    pub fn send(&mut self, pieces: Vec<Bytes>) {
        let bytes = pieces.iter().map(Bytes::len).sum();
        self.unsent.push_back((pieces.into(), bytes));
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || self.held.is_some()
    }

    /// Moves pending bytes into the window. Returns them and the number of completed sends.
    pub fn transmit(&mut self, window: usize) -> (Vec<Bytes>, usize) {
        let mut sent = Vec::new();
        let mut completed = 0;
        while let Some((pieces, left)) = self.unsent.front_mut() {
            while *left > 0 && self.in_window < window {
                let mut piece = pieces.pop_front().expect("bytes are left, so are pieces");
                let count = piece.len().min(window - self.in_window);
                let part = piece.split_to(count);
                if !piece.is_empty() {
                    pieces.push_front(piece);
                }
                *left -= count;
                self.in_window += count;
                sent.push(part);
            }
            if *left > 0 {
                break;
            }
            self.unsent.pop_front();
            completed += 1;
        }
        (sent, completed)
    }

    /// Closes the shard's end and discards its buffers.
    pub fn drop_machine_side(&mut self) {
        self.machine_open = false;
        self.receive = None;
        self.unsent.clear();
        self.held = None;
        self.arrived.clear();
    }
}
