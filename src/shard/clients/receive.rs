//! Splits received bytes into frames, with per-connection and per-turn budgets and back-pressure.

use bytes::Bytes;

use super::open_connection::OpenConnection;
use crate::connection::Connection;
use crate::message::Message;
use crate::timers::Timer;
use crate::turn::Turn;
use thalweg_base::client_activity::Count;
use thalweg_base::limits::{
    REQUEST_BYTES_PER_TURN_MAX, REQUESTS_PER_CONNECTION_MAX, REQUESTS_PER_TURN_MAX,
    SHORT_MEMORY_SILENCE,
};
use thalweg_base::{ByteCount, Ticks};
use thalweg_framing::{NextFrame, ReceiveBuffer};
use thalweg_runtime::event::Receive;
use thalweg_runtime::{Actions, Block, ConnectionId};
use thalweg_wire::ApiKey;

use super::Clients;

/// An undecoded request frame.
pub struct Frame {
    pub bytes: Bytes,
    /// Whether more received bytes follow this frame.
    pub has_more: bool,
}

/// Whether a connection's next frame may be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decode {
    Now,
    /// The connection's budget for this turn is used up.
    NextTurn,
    /// Too much is in flight, or the frame must wait for the earlier ones. A reply or a completed
    /// send resumes it.
    Blocked,
}

impl Clients {
    /// Buffers received bytes, and returns whether they may contain a frame. A `count` of 0 means
    /// that the client has shut down its sending side.
    pub fn received(&mut self, id: ConnectionId, block: Block, count: usize, now: Ticks) -> bool {
        let is_timed = self.connections.stages.is_some();
        let Some(connection) = self.connections.get_mut(id) else {
            return false;
        };
        // A connection can migrate to a shard that does not time requests yet.
        if is_timed || connection.timings.is_some() {
            let is_paused = connection.access.throttled_until.is_some();
            let timings = connection.timings.get_or_insert_default();
            timings.on_received(now, is_paused);
            timings.client.activity.counts[Count::InBytes] += count as u64;
        }
        connection.receiving = false;
        connection.eof |= count == 0;
        if count > 0 {
            connection.note_bytes(now);
        }
        self.received_bytes += count as u64;
        if connection.lingering.is_some() {
            self.account(id);
            self.connections.discard(id, count);
            return false;
        }
        connection.inbound.received(block);
        true
    }

    /// Updates memory accounting after the last available frame. Returns true if the connection is
    /// no longer read, so that a disconnect would go unnoticed.
    pub fn frames_end(&mut self, id: ConnectionId) -> bool {
        self.account(id)
    }

    /// Updates the memory reserved for a connection between receives. Decoded bytes are released
    /// now: the next receive may be far off, and connections that kept them could deadlock.
    /// Returns whether the connection is draining.
    fn account(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.open_mut(id) else {
            return false;
        };
        if connection.receiving {
            return connection.draining;
        }
        // A throttle can last minutes, during which other clients may need the memory.
        if connection.access.throttled_until.is_some() {
            connection.inbound.shrink(&self.pool);
        }
        let held = connection.inbound.release_consumed();
        if !connection.access.is_authenticated {
            self.account_login(id, held);
            return self.connections.get(id).is_some_and(|it| it.draining);
        }
        connection.buffer.resize(held);
        connection.draining
    }

    /// Moves the requests after the one just decoded to a smaller buffer, for a long pause. Returns
    /// the memory that they hold.
    pub fn shrink_inbound(&mut self, id: ConnectionId) -> usize {
        let connection = self.connections.get_mut(id);
        connection.filter(|it| !it.receiving).map_or(0, |it| {
            it.inbound.shrink(&self.pool);
            it.inbound.release_consumed()
        })
    }

    /// Pauses request decoding on a connection until `resume_decoding`.
    pub fn hold_decoding(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.slicing = true;
        }
    }

    pub fn resume_decoding(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.slicing = false;
            self.connections.touch(id);
        }
    }

    /// Returns a connection's next complete frame, within its budget for this turn. `is_busy` means
    /// that the shard has too many calls in flight. `backlog_limit` bounds the bytes in flight, so
    /// that one producer's backlog does not hold up the others for long.
    #[inline]
    pub fn next_frame(
        &mut self,
        id: ConnectionId,
        is_busy: bool,
        backlog_limit: usize,
        now: Ticks,
    ) -> Option<Frame> {
        let bytes_max = (self.connections.request_memory).in_flight_limit(backlog_limit);
        let (turn, is_full) = (self.budget.turn, self.budget.is_spent());
        let connection = self.connections.open_mut(id)?;
        if is_busy {
            self.paused.insert(id);
        }
        let is_ahead = connection.in_flight() * connection.request_bytes > bytes_max;
        match may_decode(connection, turn, is_busy || is_ahead) {
            Decode::Now if !is_full => {}
            Decode::Now | Decode::NextTurn => {
                self.connections.make_runnable(id);
                return None;
            }
            Decode::Blocked => return None,
        }
        match connection.inbound.next_frame() {
            NextFrame::Complete(bytes) => {
                connection.turn_requests += 1;
                connection.turn_bytes += bytes.len();
                connection.request_bytes = bytes.len();
                connection.is_producing =
                    bytes.starts_with(&(ApiKey::Produce as i16).to_be_bytes());
                self.budget.bytes += bytes.len();
                self.budget.requests += 1;
                connection.note_request(now);
                let has_more = connection.inbound.has_partial_frame();
                if connection.partial_frame.is_some() {
                    self.connections.end_frame(id);
                }
                Some(Frame { bytes, has_more })
            }
            NextFrame::Partial => None,
            NextFrame::InvalidLength { length, max } => {
                let why = invalid_length(length, max);
                self.connections.refuse(id, &why, false);
                None
            }
        }
    }

    /// Closes the connections of producers, after their outstanding replies.
    pub fn close_producers(&mut self) {
        for id in self.connections.ids() {
            if self.connections.get(id).is_some_and(|it| it.is_producing) {
                self.connections.close_rejected(id);
            }
        }
    }

    /// Resumes the connections that were paused because too many calls were in flight.
    pub fn end_backpressure(&mut self) {
        if self.paused.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.paused) {
            self.connections.touch(id);
        }
    }

    /// Hands the turn's sends, closes and receives to the driver, and lets connections move.
    pub fn end_turn(&mut self, is_busy: bool, turn: &mut Turn, actions: &mut Actions<Message>) {
        let (now, timers) = (turn.now.ticks, &mut turn.timers);
        let touched = self.connections.end_turn(now, timers, actions);
        for id in &touched {
            self.detach_if_idle(*id, actions);
            self.start_receive(*id, is_busy, turn, actions);
        }
        self.connections.reuse(touched);
    }

    /// Closes connections that hold request memory for too long while it is exhausted.
    pub fn check_memory(&mut self, turn: &mut Turn) {
        self.memory_watched = self.connections.check_memory(turn.now.ticks);
        if self.memory_watched {
            let at = turn.now.ticks + SHORT_MEMORY_SILENCE;
            turn.timers.set(at, Timer::Memory);
        }
    }

    /// Starts a receive, unless back-pressure or request memory forbids it. Runs at the end of a
    /// turn.
    fn start_receive(
        &mut self,
        id: ConnectionId,
        is_busy: bool,
        turn: &mut Turn,
        actions: &mut Actions<Message>,
    ) {
        let Some(connection) = self.connections.open_mut(id) else {
            return;
        };
        if is_busy {
            self.paused.insert(id);
        }
        if connection.receiving || connection.access.is_securing() {
            return;
        }
        if connection.lingering.is_some() && !connection.eof && !connection.closing {
            return self.receive(id, turn.now.ticks, actions);
        }
        let is_paused = connection.eof || connection.closing || connection.quota.is_none();
        let decodes = may_decode(connection, self.budget.turn + 1, is_busy) == Decode::Now;
        let whole = connection.inbound.has_whole_frame();
        if is_paused || whole || !decodes {
            // Back-pressure may have ended for a complete frame. If not, other connections should
            // not wait behind a partial frame that is not being received.
            let ended = self.connections.end_frame(id);
            let others_wait = ended && self.connections.request_memory.is_short();
            if !is_paused && whole && decodes || others_wait {
                self.connections.make_runnable(id);
            }
            return;
        }
        if !connection.inbound.has_partial_frame() {
            // A connection that holds no memory may always start a small receive. Otherwise a few
            // that hold all memory would block the rest.
            if self.connections.request_memory.is_full() {
                self.with(id, |connection| connection.inbound.use_small_buffer());
            }
            return self.receive(id, turn.now.ticks, actions);
        }
        if !connection.access.is_authenticated {
            return self.receive(id, turn.now.ticks, actions);
        }
        let size = connection.inbound.next_frame_size();
        // A small request that TCP has divided needs no more memory than a whole one.
        let has_space = connection.inbound.fits_small_block();
        if connection.partial_frame.is_none() {
            let frame = self.connections.request_memory.begin_frame(id);
            let frame = Some((frame, turn.now.ticks));
            self.with(id, |connection| connection.partial_frame = frame);
        }
        if has_space || self.connections.request_memory.may_receive(id, size) {
            self.receive(id, turn.now.ticks, actions);
        } else {
            self.wait_for_memory(id, turn);
        }
    }

    /// Lets a partial frame wait for request memory. Its first bytes often follow the previous
    /// frame in a large block, which each waiting producer would otherwise keep.
    #[cold]
    fn wait_for_memory(&mut self, id: ConnectionId, turn: &mut Turn) {
        self.shrink_inbound(id);
        self.account(id);
        if !self.memory_watched {
            self.memory_watched = true;
            let at = turn.now.ticks + SHORT_MEMORY_SILENCE;
            turn.timers.set(at, Timer::Memory);
        }
    }

    fn receive(&mut self, id: ConnectionId, now: Ticks, actions: &mut Actions<Message>) {
        let others_wait = self.connections.request_memory.is_short();
        let Some(connection) = self.connections.open_mut(id) else {
            return;
        };
        if others_wait {
            // The buffer then ends with this frame, and takes little of the next.
            connection.inbound.use_small_buffer();
        }
        let buffer = match connection.lingering {
            Some(_) => ReceiveBuffer::DISCARD,
            None => connection.inbound.take_buffer(&self.pool),
        };
        let held = buffer.into.as_ref().map_or(0, Block::charge);
        connection.receiving = true;
        connection.receiving_since = now;
        actions.receive.push(Receive {
            connection: id,
            into: buffer.into,
            want: buffer.want,
        });
        if !connection.access.is_authenticated {
            // This turn's closes were handed over already, so the next `account` closes any excess.
            return self.login_memory.set(id, held);
        }
        connection.buffer.resize(held);
    }

    fn with(&mut self, id: ConnectionId, change: impl FnOnce(&mut Connection)) {
        if let Some(connection) = self.connections.get_mut(id) {
            change(connection);
        }
    }
}

fn may_decode(connection: &mut OpenConnection, turn: u64, busy: bool) -> Decode {
    if connection.draining || connection.closing || connection.migrate_to.is_some() {
        return Decode::Blocked;
    }
    if connection.turn != turn {
        connection.turn = turn;
        connection.turn_requests = 0;
        connection.turn_bytes = 0;
    }
    if connection.slicing || connection.access.throttled_until.is_some() {
        return Decode::Blocked;
    }
    let over = connection.in_flight() >= REQUESTS_PER_CONNECTION_MAX;
    // This includes the replies of this turn, which have not been sent yet.
    let full = connection.unsent.bytes() >= connection.unsent_bytes_max;
    if over || full || busy {
        return Decode::Blocked;
    }
    if connection.slots.len() > 0 && connection.inbound.next_api_key().is_some_and(reads_offsets) {
        return Decode::Blocked;
    }
    let spent = connection.turn_requests >= REQUESTS_PER_TURN_MAX
        || connection.turn_bytes >= REQUEST_BYTES_PER_TURN_MAX.as_usize();
    if spent { Decode::NextTurn } else { Decode::Now }
}

/// Returns true for a request that must not start before the earlier ones of its connection are
/// answered, because its response would have older offsets than theirs.
///
/// Kafka handles one request of a connection at a time, and clients rely on it. The Java consumer
/// takes its high watermark from the last response. After an older one from a ListOffsets behind a
/// waiting fetch, its lag is negative, and Kafka Streams stops processing the task.
#[inline]
fn reads_offsets(key: i16) -> bool {
    const KEYS: [i16; 5] = [
        ApiKey::ListOffsets as i16,
        ApiKey::OffsetFetch as i16,
        ApiKey::OffsetForLeaderEpoch as i16,
        ApiKey::DescribeProducers as i16,
        ApiKey::DescribeShareGroupOffsets as i16,
    ];
    KEYS.contains(&key)
}

/// Describes an invalid length prefix, recognizing HTTP and TLS clients.
fn invalid_length(length: i32, max: ByteCount) -> String {
    let bytes = length.to_be_bytes();
    let why = match &bytes {
        b"GET " | b"POST" | b"HEAD" | b"PUT " => {
            " (an HTTP request; this port speaks the Kafka protocol)"
        }
        [0x16, 0x03, ..] => {
            " (a TLS handshake; this port speaks the Kafka protocol without TLS: set \
             security.protocol=PLAINTEXT or SASL_PLAINTEXT in the client)"
        }
        _ if length > 0 => return format!("a request of {length} bytes; the limit is {max}"),
        _ => "",
    };
    format!("a request of {length} bytes{why}")
}
