//! Dynamic sizing of the journal's caches.
//!
//! Touching memory for the first time can be very expensive. On the 2-core reference VM, whose host
//! backs a page on its first write, it cost 0.15 to 3.9 s of CPU time per GB; reused memory costs
//! nothing. So the caches start small and grow by memory that another thread has pre-faulted,
//! within a bounded share of CPU time (`Urgency`).
//!
//! Like the page cache, a broker's tail cache grows until it holds all retained records or reaches
//! its limit, since they may be read later (`keeps_unread`). Otherwise, the caches grow above their
//! floors only while reads miss.
//!
//! Two caches share the limit: the tail cache, and the cold cache of windows read for lagging
//! readers. Once all memory is assigned, the tail cache may take from the cold cache down to its
//! floor, but never the reverse.
//!
//! Under memory pressure, both shrink to their floors.

use thalweg_base::limits::{
    CACHE_FLOOR_BYTES, CACHE_START_BYTES, COLD_FLOOR_BYTES, READY_BYTES_MAX,
};
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::{BlockPool, Urgency};

/// Caches grow and shrink in steps of this size.
const STEP: u64 = CACHE_START_BYTES.0;
/// A cache grows by 4 times the bytes it evicted, so that it retains most incoming data.
const GROWTH_FACTOR: u64 = 4;
/// The interval between shrink steps under memory pressure, which gives 800 MB/s.
const SHRINK_INTERVAL: Span = Span::millis(20);
/// How often an idle shard looks for memory pressure while it has memory to give back.
const PRESSURE_POLL_INTERVAL: Span = Span::millis(100);
/// How long the tail cache counts as too small after a miss.
const MISS_WINDOW: Span = Span::seconds(1);

/// Cache evictions and misses since the last sizing update.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    /// Bytes evicted from the tail cache.
    pub tail_evicted: u64,
    /// A read missed the cache but would have hit at its maximum size.
    pub tail_missed: bool,
    /// Bytes of the tail cache's limit used by the indexes of sealed segments.
    pub tail_indexes: u64,
    /// Whether the cold cache evicted a window.
    pub cold_full: bool,
    /// Bytes read from disk again after the cold cache had evicted them.
    pub cold_reread: u64,
}

/// The memory budget of one cache.
#[derive(Clone, Copy, Debug)]
struct Budget {
    limit: u64,
    floor: u64,
    /// Bytes of growth requested but not yet granted.
    pending: u64,
}

impl Budget {
    fn request(&mut self, evicted: u64) {
        let more = evicted.saturating_mul(GROWTH_FACTOR);
        self.pending = self.pending.saturating_add(more).min(READY_BYTES_MAX.0);
    }

    /// Requests enough growth to raise the limit to `bytes`.
    fn request_up_to(&mut self, bytes: u64) {
        self.pending = self.pending.max(bytes.saturating_sub(self.limit));
    }

    fn is_below_floor(&self) -> bool {
        self.limit < self.floor
    }

    fn excess(&self) -> u64 {
        self.limit.saturating_sub(self.floor)
    }

    /// Returns the largest grant that this cache may take. While `other` waits to reach its floor,
    /// that is one step, or what this cache needs to reach its own floor.
    fn grant_max(&self, other: &Self) -> u64 {
        if other.is_below_floor() && other.pending >= STEP {
            self.floor.saturating_sub(self.limit).max(STEP)
        } else {
            u64::MAX
        }
    }

    /// Raises the limit by pre-faulted memory from the pool. Returns whether any was granted.
    fn take(&mut self, pool: &BlockPool, available: u64, haste: Urgency) -> bool {
        let wanted = self.pending.min(available);
        if wanted < STEP {
            return false;
        }
        let granted = pool.claim(ByteCount(wanted), haste).0;
        self.limit += granted;
        self.pending -= granted;
        granted > 0
    }
}

/// The current size limits of the tail cache and the cold cache.
#[derive(Debug)]
pub(super) struct Growth {
    tail: Budget,
    cold: Budget,
    max: u64,
    /// The time until which the tail cache counts as too small.
    missed_until: Ticks,
    /// Whether the tail cache grows even without misses.
    pub keeps_unread: bool,
    /// The earliest time for the next shrink step.
    shrink_at: Ticks,
    updated_at: Ticks,
    /// Whether the last grant went to the cold cache.
    was_cold: bool,
    pool: BlockPool,
}

impl Growth {
    /// Creates budgets for caches that may use `max` bytes in total.
    pub fn new(now: Ticks, max: ByteCount, pool: BlockPool) -> Self {
        let cold = max.0 / 8;
        let tail = max.0 - cold;
        let part = |start: u64, floor: u64, max: u64| Budget {
            limit: start.min(max),
            floor: floor.min(max),
            pending: 0,
        };
        Self {
            tail: part(CACHE_START_BYTES.0, CACHE_FLOOR_BYTES.0, tail),
            cold: part(CACHE_START_BYTES.0, COLD_FLOOR_BYTES.0, cold),
            max: max.0,
            missed_until: now,
            keeps_unread: false,
            shrink_at: now,
            updated_at: now,
            was_cold: false,
            pool,
        }
    }

    pub fn tail(&self) -> u64 {
        self.tail.limit
    }

    /// Returns the tail cache's limit while `borrowed` bytes of the budget are used elsewhere. They
    /// come first from what the caches have not grown into, unless memory is short.
    #[inline]
    pub fn tail_without(&self, borrowed: u64) -> u64 {
        let unassigned = if self.pool.is_short() {
            0
        } else {
            self.tail_available()
        };
        self.tail()
            .saturating_sub(borrowed.saturating_sub(unassigned))
    }

    pub fn cold(&self) -> u64 {
        self.cold.limit
    }

    pub fn pool(&self) -> &BlockPool {
        &self.pool
    }

    /// Returns when `update` is due, if a cache is above its floor. Nothing else wakes an idle
    /// shard when memory gets low.
    pub fn wake_at(&self) -> Option<Ticks> {
        let has_excess = self.tail.excess() + self.cold.excess() > 0;
        (has_excess && self.pool.watches_memory()).then(|| match self.pool.is_short() {
            true => self.shrink_at,
            false => self.updated_at + PRESSURE_POLL_INTERVAL,
        })
    }

    /// Shrinks the cache that is further above its floor by one step.
    fn shrink(&mut self, now: Ticks) {
        let part = if self.tail.excess() >= self.cold.excess() {
            &mut self.tail
        } else {
            &mut self.cold
        };
        part.limit -= part.excess().min(STEP);
        (self.tail.pending, self.cold.pending) = (0, 0);
        self.shrink_at = now + SHRINK_INTERVAL;
    }

    /// Adjusts the cache limits to `demand`, as far as memory is available.
    #[inline]
    pub fn update(&mut self, now: Ticks, demand: Demand) {
        self.updated_at = now;
        if self.pool.is_short() {
            if now >= self.shrink_at {
                self.shrink(now);
            }
            return;
        }
        if demand.tail_missed {
            self.missed_until = now + MISS_WINDOW;
        }
        if demand.tail_evicted > 0 {
            // With small batches the indexes alone can fill the floor.
            self.tail
                .request_up_to(self.tail.floor + demand.tail_indexes);
            if self.keeps_unread || now < self.missed_until {
                self.tail.request(demand.tail_evicted);
            }
        }
        if demand.cold_full {
            self.cold.request_up_to(self.cold.floor);
        }
        self.cold.request(demand.cold_reread);
        // In most turns neither cache needs a whole step.
        if self.tail.pending < STEP && self.cold.pending < STEP {
            return;
        }
        self.take_from_cold();
        self.grant(now < self.missed_until);
    }

    /// Moves the cold cache's budget above its floor to the tail cache if no other is left.
    fn take_from_cold(&mut self) {
        let spare = self.cold.excess();
        if self.tail_available() < STEP && self.tail.pending >= STEP && spare > 0 {
            let moved = self.tail.pending.min(spare);
            self.cold.limit -= moved;
            self.tail.limit += moved;
            self.tail.pending -= moved;
        }
    }

    /// Returns how much the tail cache may still grow. The cold cache's floor is always reserved.
    fn tail_available(&self) -> u64 {
        let cold = self.cold.limit.max(self.cold.floor);
        self.max.saturating_sub(self.tail.limit + cold)
    }

    /// Grants memory to the caches alternately, so that neither starves. A cache below its floor
    /// has priority, then one with misses. Rereads of evicted windows always count as misses.
    fn grant(&mut self, is_tail_missed: bool) {
        let tail = (self.tail.is_below_floor(), is_tail_missed);
        let cold = (self.cold.is_below_floor(), true);
        let is_cold_first = if tail == cold {
            !self.was_cold
        } else {
            cold > tail
        };
        if is_cold_first {
            self.grant_cold();
        }
        let haste = match tail {
            (false, false) => Urgency::Slow,
            _ => Urgency::Quick,
        };
        let available = self.tail_available().min(self.tail.grant_max(&self.cold));
        if self.tail.take(&self.pool, available, haste) {
            self.was_cold = false;
        }
        if !is_cold_first {
            self.grant_cold();
        }
    }

    fn grant_cold(&mut self) {
        let available = self.max - self.tail.limit - self.cold.limit;
        let available = available.min(self.cold.grant_max(&self.tail));
        if self.cold.take(&self.pool, available, Urgency::Quick) {
            self.was_cold = true;
        }
    }
}

#[cfg(test)]
mod tests;
