//! Dynamic sizing of the journal's caches.
//!
//! Touching memory for the first time can be very expensive. On the 2-core reference VM, whose host
//! backs a page on its first write, it cost 0.15 to 3.9 s of CPU time per GB; reused memory costs
//! nothing. So the caches start small and grow by memory that another thread has pre-faulted,
//! within a bounded share of CPU time (`Urgency`).
//!
//! Memory follows need. The tail cache keeps a short tail, its *floor*, and beyond that only what
//! its slowest reader has yet to read. For example, a consumer that stays 400 MB behind makes it
//! grow to 500 MB. When that consumer has caught up or left, the cache shrinks to its floor again.
//! Without consumers it does not grow.
//!
//! Two caches share the limit: the tail cache, and the cold cache of windows read for lagging
//! readers. Once all memory is assigned, the tail cache may take from the cold cache down to its
//! floor, but never the reverse.
//!
//! Under memory pressure, both shrink to their floors.
//!
//! The limit of both together is the shard's `Quota`, which follows what they want. It includes the
//! floors at all times.

use thalweg_base::limits::{
    CACHE_FLOOR_BYTES, CACHE_START_BYTES, COLD_FLOOR_BYTES, READY_BYTES_MAX, UNUSED_MEMORY_WAIT,
};
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::{BlockPool, SharedCounters, Urgency};

use super::cache::Quota;

/// Caches grow and shrink in steps of this size.
const STEP: u64 = CACHE_START_BYTES.0;
/// A share that is smaller than `STEP` is divided into 8 steps, which are not prefaulted.
const SMALL_SHARE_STEPS: u64 = 8;
/// A cache grows by 4 times the bytes it evicted, so that it retains most incoming data.
const GROWTH_FACTOR: u64 = 4;
/// The interval between shrink steps, which gives 800 MB/s.
const SHRINK_INTERVAL: Span = Span::millis(20);
/// How often an idle shard with memory to give back checks whether that is needed.
const PRESSURE_POLL_INTERVAL: Span = Span::millis(100);
/// The tail cache keeps 1/4 more than its slowest reader needs, so that it grows before a miss.
const LAG_MARGIN_SHARE: u64 = 4;

/// Cache evictions and misses since the last sizing update.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// Bytes evicted from the tail cache.
    pub tail_evicted: u64,
    /// The most bytes by which a read was behind the tail, if a cache of the maximum size would
    /// have had it.
    pub lag: u64,
    /// The bytes that have arrived since all consumers paused.
    pub unread: u64,
    /// Bytes of the tail cache's limit used by the indexes of sealed segments.
    pub tail_indexes: u64,
    /// Whether a read looked for a window in the cold cache.
    pub cold_used: bool,
    /// Whether the cold cache evicted a window.
    pub cold_full: bool,
    /// Bytes read from disk again after the cold cache had evicted them.
    pub cold_reread: u64,
    /// Bytes of the budget that hold no records (`Memory::borrowed`).
    pub borrowed: u64,
}

/// What the readers have needed in one `UNUSED_MEMORY_WAIT`.
#[derive(Clone, Copy, Debug, Default)]
struct Need {
    lag: u64,
    cold_used: bool,
}

/// The memory budget of one cache.
#[derive(Clone, Copy, Debug)]
struct Budget {
    limit: u64,
    floor: u64,
    step: u64,
    /// Bytes of growth requested but not yet granted.
    pending: u64,
    /// The most that its readers have lately needed.
    needed: u64,
}

impl Budget {
    fn request(&mut self, evicted: u64) {
        let more = evicted.saturating_mul(GROWTH_FACTOR);
        let pending_max = READY_BYTES_MAX.0 / STEP * self.step;
        self.pending = self.pending.saturating_add(more).min(pending_max);
    }

    /// Requests enough growth to raise the limit to `bytes`.
    fn request_up_to(&mut self, bytes: u64) {
        self.pending = self.pending.max(bytes.saturating_sub(self.limit));
    }

    /// Sets what the readers need, and drops the requests beyond that.
    fn set_needed(&mut self, bytes: u64) {
        self.needed = bytes;
        self.pending = self.pending.min(bytes.saturating_sub(self.limit));
    }

    fn has_unneeded_step(&self) -> bool {
        self.limit.saturating_sub(self.needed) >= self.step
    }

    fn wants_step(&self) -> bool {
        self.pending >= self.step
    }

    /// Returns the part of the quota that the cache occupies.
    fn reserved(&self) -> u64 {
        self.limit.max(self.floor)
    }

    /// Returns the part of the quota that the cache needs for its pending growth.
    fn wanted(&self) -> u64 {
        (self.limit + self.pending).max(self.floor)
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
        if other.is_below_floor() && other.wants_step() {
            self.floor.saturating_sub(self.limit).max(self.step)
        } else {
            u64::MAX
        }
    }

    /// Raises the limit by pre-faulted memory from the pool. Returns whether any was granted.
    fn take(&mut self, pool: &BlockPool, available: u64, haste: Urgency) -> bool {
        let wanted = self.pending.min(available);
        if wanted < self.step {
            return false;
        }
        let granted = if self.step < STEP {
            wanted
        } else {
            pool.claim(ByteCount(wanted), haste).0
        };
        self.limit += granted;
        self.pending -= granted;
        granted > 0
    }
}

/// The current size limits of the tail cache and the cold cache.
#[derive(Debug)]
pub struct Growth {
    tail: Budget,
    cold: Budget,
    quota: Quota,
    /// The needs of the current and of the previous period, and the end of the current one.
    needs: [Need; 2],
    period_end: Ticks,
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
        Self::with(now, max, STEP, &SharedCounters::default(), pool)
    }

    /// Creates budgets for caches that add `share` to the memory of all shards of the process.
    pub fn shared(now: Ticks, share: ByteCount, pool: BlockPool) -> Self {
        let step = if share.0 < STEP {
            (share.0 / SMALL_SHARE_STEPS).max(1)
        } else {
            STEP
        };
        Self::with(now, share, step, pool.counters(), pool.clone())
    }

    fn with(
        now: Ticks,
        share: ByteCount,
        step: u64,
        counters: &SharedCounters,
        pool: BlockPool,
    ) -> Self {
        let part = |floor: ByteCount, max: u64| {
            let floor = (floor.0 / STEP * step).min(max);
            Budget {
                limit: CACHE_START_BYTES.0.min(floor),
                floor,
                step,
                pending: 0,
                needed: floor,
            }
        };
        let tail = part(CACHE_FLOOR_BYTES, share.0 - share.0 / 8);
        let cold = part(COLD_FLOOR_BYTES, share.0 / 8);
        Self {
            tail,
            cold,
            quota: Quota::new(counters, share.0, tail.floor + cold.floor),
            needs: Default::default(),
            period_end: now + UNUSED_MEMORY_WAIT,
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

    /// Returns whether the caches hold memory of other shards' shares.
    pub fn is_borrowing(&self) -> bool {
        self.quota.is_borrowing()
    }

    pub fn pool(&self) -> &BlockPool {
        &self.pool
    }

    /// Returns when `update` is due, if a cache is above its floor. Nothing else wakes an idle
    /// shard when memory gets low, or when another shard wants its share back.
    #[inline]
    pub fn wake_at(&self) -> Option<Ticks> {
        if self.quota.is_exceeded() || self.has_unneeded_step() {
            return Some(self.shrink_at);
        }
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
        part.limit -= part.excess().min(part.step);
        (self.tail.pending, self.cold.pending) = (0, 0);
        self.shrink_at = now + SHRINK_INTERVAL;
    }

    fn has_unneeded_step(&self) -> bool {
        self.tail.has_unneeded_step() || self.cold.has_unneeded_step()
    }

    /// Shrinks each cache by one step, if its readers no longer need that.
    #[cold]
    fn shrink_to_need(&mut self, now: Ticks) {
        for part in [&mut self.tail, &mut self.cold] {
            part.limit -= part.step * u64::from(part.has_unneeded_step());
        }
        self.shrink_at = now + SHRINK_INTERVAL;
    }

    /// Adjusts the cache limits to `demand`, as far as memory is available.
    #[inline]
    pub fn update(&mut self, now: Ticks, demand: Demand) {
        self.updated_at = now;
        let is_short = self.pool.is_short();
        if !is_short {
            self.request(demand);
        }
        let lag = self.follow_need(now, demand);
        if self.has_unneeded_step() && now >= self.shrink_at {
            self.shrink_to_need(now);
        }
        // Whole steps keep most turns from changing the counters that the shards share.
        let wanted = self.tail.wanted() + self.cold.wanted() + demand.borrowed;
        let wanted = wanted.next_multiple_of(self.tail.step);
        // The caller has evicted down to the limits since the last call.
        self.quota
            .update(wanted, self.tail.limit + self.cold.reserved());
        if is_short || self.quota.is_exceeded() {
            if now >= self.shrink_at {
                self.shrink(now);
            }
        } else if self.tail.wants_step() || self.cold.wants_step() {
            self.take_from_cold();
            self.grant(lag > self.tail.limit);
        }
    }

    /// Updates what the caches need, and returns the recent lag of the slowest reader.
    #[inline]
    fn follow_need(&mut self, now: Ticks, demand: Demand) -> u64 {
        if now >= self.period_end {
            self.needs = [Need::default(), self.needs[0]];
            self.period_end = now + UNUSED_MEMORY_WAIT;
            self.pool.release_unused(now);
        }
        let [current, previous] = &mut self.needs;
        current.lag = current.lag.max(demand.lag);
        current.cold_used |= demand.cold_used;
        let lag = current.lag.max(previous.lag);
        let longest = lag.max(demand.unread);
        let records = self.tail.floor.max(longest + longest / LAG_MARGIN_SHARE);
        self.tail.set_needed(records + demand.tail_indexes);
        self.cold
            .set_needed(match current.cold_used || previous.cold_used {
                true => u64::MAX,
                false => self.cold.floor.min(CACHE_START_BYTES.0),
            });
        lag
    }

    #[inline]
    fn request(&mut self, demand: Demand) {
        if demand.tail_evicted > 0 {
            // With small batches the indexes alone can fill the floor.
            self.tail
                .request_up_to(self.tail.floor + demand.tail_indexes);
            self.tail.request(demand.tail_evicted);
        }
        if demand.cold_full {
            self.cold.request_up_to(self.cold.floor);
        }
        if demand.cold_reread > 0 {
            self.cold.request(demand.cold_reread);
        }
    }

    /// Moves the cold cache's budget above its floor to the tail cache if no other is left.
    fn take_from_cold(&mut self) {
        let spare = self.cold.excess();
        if self.tail_available() < self.tail.step && self.tail.wants_step() && spare > 0 {
            let moved = self.tail.pending.min(spare);
            self.cold.limit -= moved;
            self.tail.limit += moved;
            self.tail.pending -= moved;
        }
    }

    /// Returns how much the tail cache may still grow. The cold cache's floor is always reserved.
    fn tail_available(&self) -> u64 {
        self.quota
            .bytes()
            .saturating_sub(self.tail.limit + self.cold.reserved())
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
        let available = self
            .quota
            .bytes()
            .saturating_sub(self.tail.limit + self.cold.limit);
        let available = available.min(self.cold.grant_max(&self.tail));
        if self.cold.take(&self.pool, available, Urgency::Quick) {
            self.was_cold = true;
        }
    }
}

#[cfg(test)]
mod tests;
