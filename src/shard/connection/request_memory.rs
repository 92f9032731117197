//! The memory budget for requests of one shard: frames being received, and Produce requests whose
//! batches are not appended yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::reservation::{Reservation, ReservedTotal};
use thalweg_base::{ByteCount, is_planted};
use thalweg_framing::FrameSize;
use thalweg_runtime::ConnectionId;

/// Beyond a shard's backlog limit, a connection gets one of this many shares of it.
const BACKLOG_SHARES: usize = 16;

/// The accounting for `request.memory.bytes`. When memory is exhausted, only the oldest partial
/// frame keeps receiving, so there is no deadlock. Even that one waits while Produce requests hold
/// all memory: they complete on their own, and a producer that is faster than the disk would add
/// one request after another. Connections without a partial frame may still start a small receive.
#[derive(Debug, Default)]
pub struct RequestMemory {
    limit: u64,
    /// The Produce requests in flight.
    produced: ReservedTotal,
    /// The receive buffers, and all other requests.
    other: ReservedTotal,
    next_frame: u64,
    /// Connections with a partial frame, oldest frame first.
    partial: BTreeMap<u64, ConnectionId>,
    /// Connections that wait for memory, each once, in FIFO order; one queue per `FrameSize`.
    waiting: [VecDeque<ConnectionId>; 2],
    /// The connections of both queues.
    is_waiting: BTreeSet<ConnectionId>,
}

/// The id of a partial frame. Older frames have smaller ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialFrameId(u64);

impl RequestMemory {
    pub fn new(limit: ByteCount) -> Self {
        Self {
            limit: limit.0,
            ..Self::default()
        }
    }

    pub fn reserved(&self) -> u64 {
        self.produced.bytes() + self.other.bytes()
    }

    pub fn reserve(&self, bytes: usize) -> Reservation {
        self.other.reserve(bytes)
    }

    pub fn reserve_produce(&self, bytes: usize) -> Reservation {
        self.produced.reserve(bytes)
    }

    /// Returns the bytes that one connection may have in flight, if the disk should have at most
    /// `backlog_limit` waiting. Others wait behind what all connections have, so together they must
    /// not multiply it.
    #[inline]
    pub fn in_flight_limit(&self, backlog_limit: usize) -> usize {
        let is_exceeded = self.produced.bytes() > backlog_limit as u64;
        if is_exceeded && !is_planted("connections multiply the backlog") {
            backlog_limit / BACKLOG_SHARES
        } else {
            backlog_limit
        }
    }

    /// Starts tracking a partially received frame.
    pub fn begin_frame(&mut self, connection: ConnectionId) -> PartialFrameId {
        self.next_frame += 1;
        self.partial.insert(self.next_frame, connection);
        PartialFrameId(self.next_frame)
    }

    pub fn end_frame(&mut self, frame: PartialFrameId) {
        self.partial.remove(&frame.0);
    }

    /// Returns whether `connection` may receive more of its partial frame now. If not, it is queued
    /// and `take_resumed` returns it later. The last quarter of the memory is reserved for small
    /// frames, so that a few clients with huge ones do not starve the others.
    pub fn may_receive(&mut self, connection: ConnectionId, size: FrameSize) -> bool {
        if self.has_capacity(size) || self.oldest() == Some(connection) {
            return true;
        }
        if self.is_waiting.insert(connection) {
            self.waiting[size as usize].push_back(connection);
        }
        false
    }

    fn has_capacity(&self, size: FrameSize) -> bool {
        match size {
            FrameSize::Small => self.reserved() < self.limit,
            FrameSize::Large => self.reserved() < self.limit - self.limit / 4,
        }
    }

    /// Returns whether memory is exhausted, so that new frames must start with the smallest buffer.
    pub fn is_full(&self) -> bool {
        !self.has_capacity(FrameSize::Small)
    }

    /// Returns whether a connection waits for memory.
    pub fn is_short(&self) -> bool {
        !self.is_waiting.is_empty()
    }

    /// Returns the connections with a partial frame, oldest frame first.
    pub fn partial_frames(&self) -> Vec<ConnectionId> {
        self.partial.values().copied().collect()
    }

    /// Returns the connection of the oldest partial frame, if that may exceed the limit.
    fn oldest(&self) -> Option<ConnectionId> {
        let (_, id) = self.partial.first_key_value()?;
        (self.produced.bytes() < self.limit).then_some(*id)
    }

    /// Dequeues the next waiting connection for which memory is available.
    #[inline]
    pub fn take_resumed(&mut self) -> Option<ConnectionId> {
        if !self.is_short() {
            return None;
        }
        for size in [FrameSize::Small, FrameSize::Large] {
            if self.has_capacity(size)
                && let Some(next) = self.waiting[size as usize].pop_front()
            {
                self.is_waiting.remove(&next);
                return Some(next);
            }
        }
        // The oldest partial frame may have become another connection's.
        let oldest = self.oldest()?;
        if !self.is_waiting.remove(&oldest) {
            return None;
        }
        for waiting in &mut self.waiting {
            waiting.retain(|id| *id != oldest);
        }
        Some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_memory_is_short_only_the_oldest_partial_frame_reads() {
        let mut memory = RequestMemory::new(ByteCount(100));
        let (old, new) = (ConnectionId(1), ConnectionId(2));
        let frame = memory.begin_frame(old);
        memory.begin_frame(new);
        let mut held = memory.reserve(100);

        assert!(memory.may_receive(old, FrameSize::Small));
        assert!(!memory.may_receive(new, FrameSize::Small));
        assert_eq!(memory.take_resumed(), None);

        memory.end_frame(frame);
        assert_eq!(memory.take_resumed(), Some(new));
        assert!(!memory.may_receive(old, FrameSize::Small));
        held.shrink(1);
        assert_eq!(memory.take_resumed(), Some(old));
    }

    #[test]
    fn not_even_the_oldest_frame_reads_while_produce_requests_hold_all_memory() {
        let mut memory = RequestMemory::new(ByteCount(100));
        let id = ConnectionId(1);
        memory.begin_frame(id);
        let _other = memory.reserve(50);
        let mut held = memory.reserve_produce(100);

        assert!(!memory.may_receive(id, FrameSize::Small));
        assert_eq!(memory.take_resumed(), None);

        held.shrink(1);
        assert_eq!(memory.take_resumed(), Some(id));
    }

    #[test]
    fn a_quarter_is_kept_for_small_frames() {
        let mut memory = RequestMemory::new(ByteCount(100));
        memory.begin_frame(ConnectionId(1));
        let mut held = memory.reserve(75);

        assert!(!memory.may_receive(ConnectionId(2), FrameSize::Large));
        assert!(memory.may_receive(ConnectionId(3), FrameSize::Small));
        assert_eq!(memory.take_resumed(), None);
        held.shrink(1);
        assert_eq!(memory.take_resumed(), Some(ConnectionId(2)));
        assert!(!memory.is_short());
    }
}
