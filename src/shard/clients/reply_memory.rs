//! The memory budget for responses of one shard, and the fetches that wait for it.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::reservation::{Reservation, ReservedTotal};
use crate::timers::Token;
use thalweg_base::limits::{REPLY_BYTES_MIN, REPLY_MEMORY_SHARE, SEND_BYTES_MAX};
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::ConnectionId;

/// A budget below this is small: the process has no memory for what is accounted inexactly.
const SMALL_LIMIT: ByteCount = ByteCount::mib(64);

/// The longest wait of a fetch for memory, which is the default `fetch.max.wait.ms` of consumers.
/// It is then answered without records, and a consumer that has stalled does not fetch again.
const MEMORY_WAIT_MAX: Span = Span::millis(500);

/// One fetch may wait for each 16 KiB of the limit, because a waiting fetch takes memory too.
const BYTES_PER_WAITING_FETCH: u64 = 16 << 10;

/// While fetches wait, a connection that completes no send for this long counts as stalled. A small
/// budget is soon used up, so it has short sends, and a short timeout until a peer has shown that
/// it reads slowly. TCP then reports progress in steps that grow with the peer's receive buffer.
const STALL_MAX: Span = Span::seconds(10);
const SMALL_STALL_MAX: Span = Span::seconds(2);
const SMALL_SEND_BYTES_MAX: ByteCount = ByteCount::kib(64);
const STALL_CHECK_WAIT: Span = Span::millis(100);

/// Bytes of batches that are being read for a client, or that its socket has not taken yet.
///
/// The limit is that of requests, `request.memory.bytes`. A fetch is granted at most a share of
/// what is free, so responses shrink first. Beyond the limit a fetch still gets one batch. At one
/// and a half times the limit, fetches wait in FIFO order, and stalled connections are closed.
#[derive(Debug, Default)]
pub struct ReplyMemory {
    limit: u64,
    /// The reservations of fetches in flight and of queued responses.
    reserved: ReservedTotal,
    /// The reserved bytes from which `is_tight` holds.
    tight_from: u64,
    /// The fetches that wait for memory, each with the end of its wait.
    waiting: VecDeque<(Token, Ticks)>,
    /// Whether requests other than fetches may wait for memory. `api` keeps those.
    pub is_holding: bool,
    next_stall_check: Ticks,
    /// The search for stalled connections, if it continues in the next turn.
    pub stall_search: Option<StallSearch>,
    /// The number of fetches that were answered without records for lack of memory.
    pub expired_waits: u64,
    /// The number of stalled connections that were closed.
    pub closed_connections: u64,
}

/// How the wait of a fetch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitEnd {
    Admitted,
    Expired,
}

/// A connection with responses in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sending {
    /// The time of its last progress.
    pub since: Ticks,
    pub id: ConnectionId,
    pub bytes: usize,
    /// Whether it has made progress after a pause.
    pub has_resumed: bool,
}

/// A search for stalled connections, which takes several turns if there are many connections.
#[derive(Debug)]
pub struct StallSearch {
    pub started: Ticks,
    /// The lowest id that is still to be examined.
    pub next: ConnectionId,
    pub sending: Vec<Sending>,
}

impl ReplyMemory {
    pub fn new(limit: ByteCount) -> Self {
        Self {
            limit: limit.0,
            tight_from: if limit < SMALL_LIMIT { 0 } else { limit.0 },
            ..Self::default()
        }
    }

    /// Returns the largest send, and the time in which a new consumer must complete one.
    pub fn progress_min(&self) -> (ByteCount, Span) {
        if self.limit < SMALL_LIMIT.0 {
            (SMALL_SEND_BYTES_MAX, SMALL_STALL_MAX)
        } else {
            (SEND_BYTES_MAX, STALL_MAX)
        }
    }

    /// Returns how many of `wanted` bytes a fetch may reserve. `REPLY_BYTES_MIN` is available even
    /// beyond the limit, so that every admitted fetch makes progress.
    pub fn grant(&self, wanted: usize) -> usize {
        let share = self.limit.saturating_sub(self.reserved()) / REPLY_MEMORY_SHARE;
        let share = ByteCount(share).max(REPLY_BYTES_MIN);
        wanted.min(share.as_usize())
    }

    pub fn reserve(&self, bytes: usize) -> Reservation {
        self.reserved.reserve(bytes)
    }

    pub fn reserved(&self) -> u64 {
        self.reserved.bytes()
    }

    /// Returns whether a read must check `must_wait`, and reserve the largest batch that it could
    /// return: a fetch gets its first batch whatever its grant is (KIP-74).
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.reserved() >= self.tight_from || !self.waiting.is_empty()
    }

    /// Returns whether a fetch that holds no memory must `wait` before it reads.
    pub fn must_wait(&self) -> bool {
        self.is_full() || !self.waiting.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.reserved() >= self.limit.saturating_add(self.limit / 2)
    }

    /// Queues a fetch, which `take_resumed` returns later.
    pub fn wait(&mut self, fetch: Token, now: Ticks) {
        self.waiting.push_back((fetch, now + MEMORY_WAIT_MAX));
    }

    fn has_too_many_waiting(&self) -> bool {
        self.waiting.len() as u64 > self.limit / BYTES_PER_WAITING_FETCH
    }

    /// Dequeues the oldest fetch if its wait has ended.
    pub fn take_resumed(&mut self, now: Ticks) -> Option<(Token, WaitEnd)> {
        let (fetch, until) = *self.waiting.front()?;
        let end = if !self.is_full() {
            WaitEnd::Admitted
        } else if until <= now || self.has_too_many_waiting() {
            self.expired_waits += 1;
            WaitEnd::Expired
        } else {
            return None;
        };
        self.waiting.pop_front();
        Some((fetch, end))
    }

    /// Returns when `take_resumed` or `take_stall_search` has work.
    #[inline]
    pub fn wake_at(&self, now: Ticks) -> Option<Ticks> {
        if self.stall_search.is_some() {
            return Some(now);
        }
        let (_, until) = *self.waiting.front()?;
        if !self.is_full() || self.has_too_many_waiting() {
            return Some(now);
        }
        Some(until.min(self.next_stall_check).max(now))
    }

    /// Returns the search for stalled connections that is in progress, or a new one if it is due.
    #[inline]
    pub fn take_stall_search(&mut self, now: Ticks) -> Option<StallSearch> {
        self.stall_search.take().or_else(|| {
            self.begin_stall_check(now).then(|| StallSearch {
                started: now,
                next: ConnectionId(0),
                sending: Vec::new(),
            })
        })
    }

    /// Returns whether to look for stalled connections now, and if so schedules the next check.
    fn begin_stall_check(&mut self, now: Ticks) -> bool {
        let has_waiting = !self.waiting.is_empty() || self.is_holding;
        let is_due = has_waiting && self.is_full() && self.next_stall_check <= now;
        if is_due {
            self.next_stall_check = now + STALL_CHECK_WAIT;
        }
        is_due
    }

    /// Chooses the connections to close: those that have stalled longest, until half of the limit
    /// would be free. Reservations for reads do not count, because they may never be used.
    pub fn choose_stalled(&mut self, mut sending: Vec<Sending>, now: Ticks) -> Vec<ConnectionId> {
        let mut left: u64 = sending.iter().map(|it| it.bytes as u64).sum();
        let (_, stall_max) = self.progress_min();
        let timeout = |it: &Sending| if it.has_resumed { STALL_MAX } else { stall_max };
        sending.retain(|it| now.since(it.since) >= timeout(it));
        sending.sort_unstable();
        let mut chosen = Vec::new();
        for connection in sending {
            if left <= self.limit / 2 {
                break;
            }
            left = left.saturating_sub(connection.bytes as u64);
            chosen.push(connection.id);
        }
        self.closed_connections += chosen.len() as u64;
        chosen
    }

    /// Reserves the `bytes` of a response, and returns the pieces to send. A batch is a slice of a
    /// cache block, and keeps all 2 MiB of that in memory. So a small budget copies a response that
    /// the socket cannot take at once, unless it is the only one.
    #[inline]
    pub fn reserve_response(&self, pieces: Vec<Bytes>, unsent: &mut Reservation) -> Vec<Bytes> {
        let bytes = pieces.iter().map(Bytes::len).sum();
        let must_copy =
            self.tight_from == 0 && bytes > REPLY_BYTES_MIN.as_usize() && self.reserved() > 0;
        unsent.grow(bytes);
        if must_copy {
            copy(&pieces, bytes)
        } else {
            pieces
        }
    }
}

/// Copies the `bytes` of `pieces` into one buffer for each send, so that a completed send frees the
/// memory that it releases.
#[cold]
fn copy(pieces: &[Bytes], bytes: usize) -> Vec<Bytes> {
    let send_bytes = SMALL_SEND_BYTES_MAX.as_usize();
    let mut rest = pieces.iter().map(|piece| &piece[..]);
    let mut piece: &[u8] = &[];
    let copies = (0..bytes).step_by(send_bytes).map(|start| {
        let length = send_bytes.min(bytes - start);
        let mut buffer = Vec::with_capacity(length);
        while buffer.len() < length {
            if piece.is_empty() {
                piece = rest.next().expect("the pieces have that many bytes");
            }
            let (front, back) = piece.split_at(piece.len().min(length - buffer.len()));
            buffer.extend_from_slice(front);
            piece = back;
        }
        Bytes::from(buffer)
    });
    copies.collect()
}

#[cfg(test)]
mod tests;
