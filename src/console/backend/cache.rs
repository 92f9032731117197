//! Keeps results that cost the broker much, so that its load does not grow with open consoles.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::lock;

/// How long a result is kept for each partition or group in it: 14 s for 140,000. The broker then
/// describes at most 10,000 a second for each key.
const LIFETIME_PER_ITEM: Duration = Duration::from_micros(100);
const ENTRIES_MAX: usize = 256;

/// A value and its expiry. The lock is held while it is computed, so that this happens once.
type Entry<T> = Arc<Mutex<Option<(T, Instant)>>>;

pub(super) struct Cache<T> {
    lifetime_min: Duration,
    /// By user and name. Users never share an entry, since their rights differ.
    entries: Mutex<HashMap<(String, String), Entry<T>>>,
}

impl<T: Clone> Cache<T> {
    pub fn new(lifetime_min: Duration) -> Self {
        Self {
            lifetime_min,
            entries: Mutex::default(),
        }
    }

    /// Returns the cached value, or else that of `compute`, which also returns its count of items.
    pub fn get<E>(
        &self,
        user: &str,
        name: &str,
        compute: impl FnOnce() -> Result<(T, usize), E>,
    ) -> Result<T, E> {
        let entry = self.entry((user.to_owned(), name.to_owned()));
        let mut entry = lock(&entry);
        if let Some((value, _)) = entry.as_ref().filter(|it| Instant::now() < it.1) {
            return Ok(value.clone());
        }
        let (value, items) = compute()?;
        let lifetime = self.lifetime_min + LIFETIME_PER_ITEM * items.min(300_000) as u32;
        *entry = Some((value.clone(), Instant::now() + lifetime));
        Ok(value)
    }

    pub fn clear(&self) {
        lock(&self.entries).clear();
    }

    /// Drops the expired entries. Does not wait for one that is being computed.
    pub fn remove_expired(&self) {
        let is_fresh =
            |it: &Option<(T, Instant)>| it.as_ref().is_some_and(|it| Instant::now() < it.1);
        let is_kept = |entry: &Entry<T>| Arc::strong_count(entry) > 1 || is_fresh(&lock(entry));
        lock(&self.entries).retain(|_, entry| is_kept(entry));
    }

    fn entry(&self, key: (String, String)) -> Entry<T> {
        if lock(&self.entries).len() >= ENTRIES_MAX {
            self.remove_expired();
        }
        let mut entries = lock(&self.entries);
        match entries.len() < ENTRIES_MAX || entries.contains_key(&key) {
            true => entries.entry(key).or_default().clone(),
            false => Entry::default(),
        }
    }
}

/// Returns the count of items with which a result is kept for `lifetime` beyond the minimum.
pub(super) fn items_kept_for(lifetime: Duration) -> usize {
    lifetime.div_duration_f64(LIFETIME_PER_ITEM) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_results_are_kept_and_only_for_their_user() {
        let cache = Cache::new(Duration::ZERO);
        let get = |user, value, items| cache.get(user, "t", || Ok::<_, ()>((value, items)));

        assert_eq!(get("a", 1, 0), Ok(1));
        assert_eq!(get("a", 2, 300_000), Ok(2));
        cache.remove_expired();
        assert_eq!(get("a", 3, 0), Ok(2));
        assert_eq!(get("b", 4, 0), Ok(4));
        cache.clear();
        assert_eq!(get("a", 5, 0), Ok(5));
    }
}
