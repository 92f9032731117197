//! Disks, processes and links that work, but slowly.

use crate::disk::DiskOp;
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span, Ticks};

/// The bytes in one TCP segment.
const SEGMENT_BYTES: usize = 1_400;
/// Linux's shortest retransmission timeout. It doubles with each further loss.
const RETRANSMIT_WAIT: Span = Span::millis(200);
/// The delay of a packet that never passes, which outlasts every timeout of a peer.
const NEVER: Span = Span::seconds(10);

/// A stall of `length` at the start of each `period`.
#[derive(Clone, Copy, Debug)]
pub struct Stalls {
    pub since: Ticks,
    pub period: Span,
    pub length: Span,
}

/// The limits of a device that does one operation at a time.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSpeed {
    pub per_operation: Span,
    pub bytes_per_second: Option<u64>,
    pub stalls: Option<Stalls>,
}

/// The packets that a link loses.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkLoss {
    pub percent: u64,
    /// Whether every full segment is lost, as with a wrong MTU.
    pub drops_full_segments: bool,
}

/// A machine's network interface, which all its connections share, also those of clients.
#[derive(Clone, Copy, Debug)]
pub struct Interface {
    bytes_per_second: u64,
    /// The longest wait in the interface's queue. TCP keeps any further backlog in the sockets that
    /// have caused it, so it does not delay a small packet of another connection.
    queue: Span,
    /// When all bytes so far have been sent, and when all have been received.
    sent_at: Ticks,
    received_at: Ticks,
}

impl Interface {
    pub fn new(bytes_per_second: u64, queue: Span) -> Self {
        Self {
            bytes_per_second,
            queue,
            sent_at: Ticks(0),
            received_at: Ticks(0),
        }
    }

    /// Queues outgoing bytes, and returns when they have left.
    pub fn send(&mut self, bytes: usize, now: Ticks) -> Ticks {
        self.sent_at = self.sent_at.max(now) + self.transfer_time(bytes);
        self.passed_at(self.sent_at, bytes, now)
    }

    /// Queues incoming bytes, and returns when they have arrived.
    pub fn receive(&mut self, bytes: usize, now: Ticks) -> Ticks {
        self.received_at = self.received_at.max(now) + self.transfer_time(bytes);
        self.passed_at(self.received_at, bytes, now)
    }

    fn transfer_time(&self, bytes: usize) -> Span {
        Span(bytes as u64 * Span::seconds(1).0 / self.bytes_per_second)
    }

    fn passed_at(&self, backlog_end: Ticks, bytes: usize, now: Ticks) -> Ticks {
        match bytes <= SEGMENT_BYTES {
            true => backlog_end.min(now + self.queue),
            false => backlog_end,
        }
    }
}

impl Stalls {
    /// Returns the first time from `now` on that is not in a stall.
    pub(super) fn end(self, now: Ticks) -> Ticks {
        now + Span((self.length.0).saturating_sub(now.since(self.since).0 % self.period.0))
    }
}

impl DiskSpeed {
    /// Returns when the device has done `op`, which it can begin at `free_at`.
    pub(super) fn done_at(self, op: &DiskOp, free_at: Ticks) -> Ticks {
        let bytes = match op {
            DiskOp::Write { data, .. } => data.len() as u64,
            DiskOp::Read { length, .. } => length.0,
            _ => 0,
        };
        let transfer = (self.bytes_per_second).map_or(0, |rate| bytes * Span::seconds(1).0 / rate);
        let done = free_at + self.per_operation + Span(transfer);
        self.stalls.map_or(done, |it| it.end(done))
    }
}

impl LinkLoss {
    /// Returns how long retransmissions delay a write of `bytes`. Later segments reveal the loss of
    /// an earlier one, so on a busy connection only the loss of a retransmission needs a timeout.
    pub(super) fn delay(self, bytes: usize, is_busy: bool, random: &mut Random) -> Span {
        if self.drops_full_segments && bytes > SEGMENT_BYTES {
            return NEVER;
        }
        let losses = (0..5)
            .take_while(|_| random.below(100) < self.percent)
            .count();
        Span(RETRANSMIT_WAIT.0 * ((1 << losses.saturating_sub(is_busy.into())) - 1))
    }
}

/// Gives the percentage of its time that the core of a shard is busy.
pub type CoreLoad = fn(ShardId, Ticks) -> u64;

/// A `CoreLoad` that makes each core idle, half busy or saturated, for 700 ms at a time.
pub fn changing_load(shard: ShardId, now: Ticks) -> u64 {
    let phase = now.0 / Span::millis(700).0;
    50 * Random::with_seed(phase << 16 | u64::from(shard.0)).below(3)
}
