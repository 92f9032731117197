//! The budget of background I/O that all shards of one device share.
//!
//! The shards form one queue without a lock. An operation adds its cost to `requested`, which gives
//! it a position, and starts when `completed` is within the limit of that position. So operations
//! are admitted in the order of their requests, and no shard starves. A shard that waits polls,
//! which saves every completion a message to another core.

use thalweg_base::limits::{BACKGROUND_BYTES_MAX, BACKGROUND_LIMIT_SPAN};
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::{SharedCounter, SharedCounters};

/// A smaller operation takes about as long as one of this size. So 16 of them may be in flight,
/// which a device with a high latency needs for its throughput.
pub const COST_MIN: u64 = BACKGROUND_BYTES_MAX.0 / 16;

/// The limit beside write groups. With four steps, the device has work while a shard polls.
const BUSY_BYTES_MAX: u64 = 4 * BACKGROUND_BYTES_MAX.0;
/// The limit without recent write groups, which is what 8 GB/s transfer in 2 ms.
const IDLE_BYTES_MAX: u64 = 16 << 20;

/// After a small write that took this long, a shard has only one step in flight for `SLOW_SPAN`.
const SLOW_WRITE_MIN: Span = Span::millis(5);
const SLOW_SPAN: Span = Span::seconds(10);

/// A shard polls after 100 us and 1/32 of its wait so far, so that a slow device costs few turns.
const POLL_INTERVAL_MIN: Span = Span::micros(100);
const POLL_SHARE: u64 = 32;
/// An operation starts regardless after this time, so that a stalled shard cannot stop the others.
pub const WAIT_MAX: Span = Span::millis(250);

/// `busy_until` moves by at least this much, so that few groups write to its cache line.
const BUSY_PRECISION: Span = Span::millis(10);

/// One shard's access to the budget of its device.
pub struct DeviceBudget {
    /// The cost of all operations that have entered the queue.
    requested: SharedCounter,
    /// The cost of those that have completed, less that of operations in flight that skipped it.
    completed: SharedCounter,
    /// The bytes of the write groups in flight, except for small ones.
    group_bytes: SharedCounter,
    /// The time until which the next write group is likely to come.
    busy_until: SharedCounter,
    /// The time until which the device counts as slow for producers.
    slow_until: SharedCounter,
}

/// The position of an operation in the device's queue.
#[derive(Clone, Copy)]
pub struct QueuePosition {
    start: i64,
    cost: i64,
    since: Ticks,
}

impl QueuePosition {
    pub fn next_poll(self, now: Ticks) -> Ticks {
        now + POLL_INTERVAL_MIN + Span(now.since(self.since).0 / POLL_SHARE)
    }
}

impl DeviceBudget {
    pub fn new(counters: &SharedCounters, device: usize) -> Self {
        Self {
            requested: counters.get("device.requested", device),
            completed: counters.get("device.completed", device),
            group_bytes: counters.get("device.group_bytes", device),
            busy_until: counters.get("device.busy_until", device),
            slow_until: counters.get("device.slow_until", device),
        }
    }

    /// Records that a write group was submitted.
    #[inline]
    pub fn on_group(&self, now: Ticks, length: ByteCount) {
        let until = (now + BACKGROUND_LIMIT_SPAN).0 as i64;
        if until - self.busy_until.get() >= BUSY_PRECISION.0 as i64 {
            self.busy_until.raise_to(until);
        }
        if length.0 >= COST_MIN {
            self.group_bytes.add(length.0 as i64);
        }
    }

    /// Records that the write of a group has completed or failed.
    #[inline]
    pub fn on_group_done(&self, length: ByteCount) {
        if length.0 >= COST_MIN {
            self.group_bytes.add(-(length.0 as i64));
        }
    }

    /// Returns whether any shard has recently written a group.
    #[inline]
    pub fn has_producers(&self, now: Ticks) -> bool {
        (now.0 as i64) < self.busy_until.get()
    }

    /// Records how long the write of a small group has taken.
    #[inline]
    pub fn on_small_write(&self, began: Ticks, now: Ticks) {
        if now.since(began) >= SLOW_WRITE_MIN {
            self.slow_until.raise_to((now + SLOW_SPAN).0 as i64);
        }
    }

    /// Returns the cost that one shard may have in flight. It may use the whole device's limit,
    /// unless that has delayed producers lately.
    pub fn shard_limit(&self, now: Ticks) -> u64 {
        if !self.has_producers(now) {
            return IDLE_BYTES_MAX;
        }
        (self.group_bytes.get() as u64).max(match (now.0 as i64) < self.slow_until.get() {
            true => BACKGROUND_BYTES_MAX.0,
            false => BUSY_BYTES_MAX,
        })
    }

    fn limit(&self, now: Ticks) -> i64 {
        self.shard_limit(now).max(BUSY_BYTES_MAX) as i64
    }

    /// Returns the cost of all operations that have entered the queue so far.
    pub fn requested_bytes(&self) -> u64 {
        self.requested.get() as u64
    }

    /// Returns whether one more step would start at once.
    #[inline]
    pub fn has_capacity(&self, now: Ticks) -> bool {
        let ahead = self.requested.get() - self.completed.get();
        ahead == 0 || ahead + BACKGROUND_BYTES_MAX.0 as i64 <= self.limit(now)
    }

    /// Adds an operation to the queue. It must be started and `release`d eventually.
    pub fn enqueue(&self, now: Ticks, cost: u64) -> QueuePosition {
        QueuePosition {
            start: self.requested.add(cost as i64),
            cost: cost as i64,
            since: now,
        }
    }

    /// Counts an operation that starts at once. All in the queue wait for its `release`.
    pub fn skip_queue(&self, cost: u64) {
        self.completed.add(-(cost as i64));
    }

    /// Returns whether the operation may start. The first may, even if the limit has fallen since.
    pub fn admits(&self, now: Ticks, position: QueuePosition) -> bool {
        let ahead = position.start - self.completed.get();
        ahead <= 0 || ahead + position.cost <= self.limit(now) || now >= position.since + WAIT_MAX
    }

    pub fn release(&self, cost: u64) {
        self.completed.add(cost as i64);
    }
}
