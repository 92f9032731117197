//! The memory budget for responses of one shard, and the fetches that wait for it.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::timers::Token;
use thalweg_base::limits::{REPLY_BYTES_MIN, REPLY_MEMORY_SHARE};
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::ConnectionId;

/// A budget below this is small: the process has no memory for what is accounted inexactly.
const SMALL_LIMIT: ByteCount = ByteCount::mib(64);

/// The longest wait of a fetch for memory, which is the default `fetch.max.wait.ms` of consumers.
/// It is then answered without records, and a consumer that has stalled does not fetch again.
const MEMORY_WAIT_MAX: Span = Span::millis(500);

/// One fetch may wait for each 16 KiB of the limit, because a waiting fetch takes memory too.
const BYTES_PER_WAITING_FETCH: u64 = 16 << 10;

/// While fetches wait, a connection that completes no send for this long counts as stalled.
const STALL_MAX: Span = Span::seconds(2);
const STALL_CHECK_WAIT: Span = Span::millis(100);

/// Bytes of batches that are being read for a client, or that its socket has not taken yet.
///
/// The limit is that of requests, `request.memory.bytes`. A fetch is granted at most a share of
/// what is free, so responses shrink first. Beyond the limit a fetch still gets one batch. At one
/// and a half times the limit, fetches wait in FIFO order, and stalled connections are closed.
#[derive(Debug)]
pub struct ReplyMemory {
    limit: u64,
    reserved: u64,
    /// The reserved bytes from which `is_tight` holds.
    tight_from: u64,
    /// The fetches that wait for memory, each with the end of its wait.
    waiting: VecDeque<(Token, Ticks)>,
    next_stall_check: Ticks,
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
}

impl ReplyMemory {
    pub fn new(limit: ByteCount) -> Self {
        Self {
            limit: limit.0,
            reserved: 0,
            tight_from: if limit < SMALL_LIMIT { 0 } else { limit.0 },
            waiting: VecDeque::new(),
            next_stall_check: Ticks::default(),
            expired_waits: 0,
            closed_connections: 0,
        }
    }

    /// Returns how many of `wanted` bytes a fetch may reserve. `REPLY_BYTES_MIN` is available even
    /// beyond the limit, so that every admitted fetch makes progress.
    pub fn grant(&self, wanted: usize) -> usize {
        let share = self.limit.saturating_sub(self.reserved) / REPLY_MEMORY_SHARE;
        let share = ByteCount(share).max(REPLY_BYTES_MIN);
        wanted.min(share.as_usize())
    }

    pub fn reserve(&mut self, bytes: usize) {
        self.reserved += bytes as u64;
    }

    pub fn release(&mut self, bytes: usize) {
        assert!(self.reserved >= bytes as u64, "more released than reserved");
        self.reserved -= bytes as u64;
    }

    pub fn reserved(&self) -> u64 {
        self.reserved
    }

    /// Returns whether a read must check `must_wait`, and reserve the largest batch that it could
    /// return: a fetch gets its first batch whatever its grant is (KIP-74).
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.reserved >= self.tight_from || !self.waiting.is_empty()
    }

    /// Returns whether a fetch that holds no memory must `wait` before it reads.
    pub fn must_wait(&self) -> bool {
        self.is_full() || !self.waiting.is_empty()
    }

    fn is_full(&self) -> bool {
        self.reserved >= self.limit.saturating_add(self.limit / 2)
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

    /// Returns when `take_resumed` or `begin_stall_check` has work, if a fetch waits.
    #[inline]
    pub fn wake_at(&self, now: Ticks) -> Option<Ticks> {
        let (_, until) = *self.waiting.front()?;
        if !self.is_full() || self.has_too_many_waiting() {
            return Some(now);
        }
        Some(until.min(self.next_stall_check).max(now))
    }

    /// Returns whether to look for stalled connections now, and if so schedules the next check.
    pub fn begin_stall_check(&mut self, now: Ticks) -> bool {
        let is_due = !self.waiting.is_empty() && self.is_full() && self.next_stall_check <= now;
        if is_due {
            self.next_stall_check = now + STALL_CHECK_WAIT;
        }
        is_due
    }

    /// Chooses the connections to close: those that have stalled longest, until half of the limit
    /// would be free. Reservations for reads do not count, because they may never be used.
    pub fn choose_stalled(&mut self, mut sending: Vec<Sending>, now: Ticks) -> Vec<ConnectionId> {
        let mut left: u64 = sending.iter().map(|it| it.bytes as u64).sum();
        sending.retain(|it| now.since(it.since) >= STALL_MAX);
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
    pub fn reserve_response(&mut self, pieces: Vec<Bytes>, bytes: usize) -> Vec<Bytes> {
        let must_copy =
            self.tight_from == 0 && bytes > REPLY_BYTES_MIN.as_usize() && self.reserved > 0;
        self.reserve(bytes);
        if must_copy {
            copy(&pieces, bytes)
        } else {
            pieces
        }
    }
}

#[cold]
fn copy(pieces: &[Bytes], bytes: usize) -> Vec<Bytes> {
    let mut whole = BytesMut::with_capacity(bytes);
    for piece in pieces {
        whole.extend_from_slice(piece);
    }
    vec![whole.freeze()]
}

#[cfg(test)]
#[path = "reply_memory_tests.rs"]
mod tests;
