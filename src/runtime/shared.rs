//! Counters that the shards of one process share, for budgets that belong to no single shard.
//!
//! A counter orders no other memory, and a change wakes no shard. The simulator runs all shards on
//! one thread, so the values are deterministic there.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

/// The counters of one process, by name and index. Clones refer to the same counters.
#[derive(Clone, Debug, Default)]
pub struct SharedCounters(Arc<Mutex<BTreeMap<(&'static str, usize), SharedCounter>>>);

/// A number that any shard reads and changes without a lock. Clones refer to the same number.
#[derive(Clone, Debug, Default)]
pub struct SharedCounter(Arc<CacheLine>);

/// The alignment keeps a change of one counter from slowing the readers of another.
#[derive(Debug, Default)]
#[repr(align(64))]
struct CacheLine(AtomicI64);

impl SharedCounters {
    /// Returns a counter, which starts at 0. This takes a lock, so call it only during startup.
    pub fn get(&self, name: &'static str, index: usize) -> SharedCounter {
        let mut counters = self.0.lock().expect("no holder panics");
        counters.entry((name, index)).or_default().clone()
    }
}

impl SharedCounter {
    /// Returns the current value.
    #[inline]
    pub fn get(&self) -> i64 {
        self.0.0.load(Ordering::Relaxed)
    }

    /// Adds `amount`, which may be negative, and returns the previous value.
    #[inline]
    pub fn add(&self, amount: i64) -> i64 {
        self.0.0.fetch_add(amount, Ordering::Relaxed)
    }

    /// Raises the counter to `value`, unless it is higher.
    pub fn raise_to(&self, value: i64) {
        self.0.0.fetch_max(value, Ordering::Relaxed);
    }

    /// Subtracts as much of `amount` as is possible without going below 0, and returns that part.
    pub fn take(&self, amount: i64) -> i64 {
        let rest = |value: i64| (value > 0).then(|| value - value.min(amount));
        let before = (self.0.0).try_update(Ordering::Relaxed, Ordering::Relaxed, rest);
        before.map_or(0, |value| value.min(amount))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_threads_take_exactly_what_a_counter_holds() {
        let counters = SharedCounters::default();
        counters.get("free", 0).add(100_000);
        counters.get("free", 1).add(5);

        let threads = [3, 7, 11].map(|amount| {
            let counter = counters.get("free", 0);
            std::thread::spawn(move || (0..10_000).map(|_| counter.take(amount)).sum::<i64>())
        });
        let taken = threads.map(|thread| thread.join().expect("no panic"));

        assert_eq!(taken.iter().sum::<i64>(), 100_000);
        assert_eq!(counters.get("free", 1).get(), 5);
    }
}
