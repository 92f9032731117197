//! The division of the process's cache memory among its shards.
//!
//! Every shard has a right to an equal *share*. What shards do not want of their shares is divided
//! equally among those that want more. A shard gets memory only after its last holder has released
//! it, so the quotas never add up to more than the shares.

use thalweg_runtime::{SharedCounter, SharedCounters};

/// The cache memory of one shard, in bytes.
#[derive(Debug)]
pub struct Quota {
    share: i64,
    wanted: i64,
    held: i64,
    /// What this shard could hold at the last `update`. It must release the rest.
    allowed: i64,
    /// The memory that no shard holds.
    free: SharedCounter,
    /// The sum of what shards do not want of their shares.
    unwanted: SharedCounter,
    /// The number of shards that want more than their share.
    borrowers: SharedCounter,
}

/// Larger shares are cut, so that those of all shards fit into a counter.
const SHARE_MAX: u64 = 1 << 46;

impl Quota {
    /// Adds `share` to the memory of the shards with these `counters`, and holds `held` of it.
    pub fn new(counters: &SharedCounters, share: u64, held: u64) -> Self {
        let quota = Self {
            share: share.min(SHARE_MAX) as i64,
            wanted: held as i64,
            held: held as i64,
            allowed: held as i64,
            free: counters.get("cache.free", 0),
            unwanted: counters.get("cache.unwanted", 0),
            borrowers: counters.get("cache.borrowers", 0),
        };
        quota.free.add(quota.share - quota.held);
        quota.unwanted.add(quota.share - quota.wanted);
        quota
    }

    /// Returns the memory that the shard's caches may use.
    pub fn bytes(&self) -> u64 {
        self.held.min(self.allowed) as u64
    }

    pub fn is_borrowing(&self) -> bool {
        self.held > self.share
    }

    /// Returns whether other shards wait for memory that this one uses.
    pub fn is_exceeded(&self) -> bool {
        self.held > self.allowed
    }

    /// Acquires or releases memory to get near `wanted`, but keeps the `used` bytes.
    #[inline]
    pub fn update(&mut self, wanted: u64, used: u64) {
        let wanted = wanted as i64;
        if wanted != self.wanted {
            self.publish(wanted);
        }
        self.allowed = wanted;
        if wanted > self.share {
            // The borrowers include this shard.
            self.allowed = wanted.min(self.share + self.unwanted.get() / self.borrowers.get());
        }
        let kept = self.allowed.max(used as i64);
        if self.held < self.allowed {
            self.held += self.free.take(self.allowed - self.held);
        } else if self.held > kept {
            self.free.add(self.held - kept);
            self.held = kept;
        }
    }

    #[cold]
    fn publish(&mut self, wanted: i64) {
        let before = std::mem::replace(&mut self.wanted, wanted);
        let share = self.share;
        self.unwanted.add(before.min(share) - wanted.min(share));
        self.borrowers
            .add(i64::from(wanted > share) - i64::from(before > share));
    }
}
