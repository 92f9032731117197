//! Remembers schemas and failed lookups, within a budget.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::lookup::Key;
use crate::error::DecodeError;
use crate::limits::CACHE_BYTES_MAX;
use crate::schema::Schema;

/// A schema never changes, but a registry that has been emptied uses its ids again.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(300);
/// A subject gets new versions.
const LATEST_LIFETIME: Duration = Duration::from_secs(30);
const INVALID_LIFETIME: Duration = Duration::from_secs(30);
const UNAVAILABLE_LIFETIME: Duration = Duration::from_secs(5);
/// The charge for an entry without its schema. It covers a subject and the message of an error.
const ENTRY_BYTES: usize = 3 << 10;

type Found = Result<Arc<Schema>, DecodeError>;

#[derive(Default)]
pub struct Cache {
    entries: HashMap<Key, Entry>,
    bytes: usize,
}

struct Entry {
    found: Found,
    bytes: usize,
    expires_at: Instant,
    used_at: Instant,
}

impl Cache {
    pub fn get(&mut self, key: &Key, now: Instant) -> Option<Found> {
        let entry = self.entries.get_mut(key).filter(|it| now < it.expires_at)?;
        entry.used_at = now;
        Some(entry.found.clone())
    }

    /// Stores the result of a lookup, and returns the one to use: an expired schema stays in use
    /// while the registry is unavailable.
    pub fn insert(&mut self, key: Key, found: Found, bytes: usize, now: Instant) -> Found {
        let expired = self.remove(&key).filter(|it| it.found.is_ok());
        let (found, bytes, lifetime) = match (&found, expired) {
            (Ok(_), _) if key.id.is_none() => (found, ENTRY_BYTES + bytes, LATEST_LIFETIME),
            (Ok(_), _) => (found, ENTRY_BYTES + bytes, SCHEMA_LIFETIME),
            (Err(DecodeError::Invalid(_)), _) => (found, ENTRY_BYTES, INVALID_LIFETIME),
            (Err(_), Some(expired)) => (expired.found, expired.bytes, SCHEMA_LIFETIME),
            (Err(_), None) => (found, ENTRY_BYTES, UNAVAILABLE_LIFETIME),
        };
        self.bytes += bytes;
        if self.bytes > CACHE_BYTES_MAX {
            self.evict();
        }
        let entry = Entry {
            found: found.clone(),
            bytes,
            expires_at: now + lifetime,
            used_at: now,
        };
        self.entries.insert(key, entry);
        found
    }

    /// Removes the least recently used entries. It frees an eighth, so that it runs rarely.
    fn evict(&mut self) {
        let mut by_use: Vec<_> = self
            .entries
            .iter()
            .map(|(key, it)| (it.used_at, key.clone()))
            .collect();
        by_use.sort_unstable_by_key(|(used_at, _)| *used_at);
        for (_, key) in by_use {
            if self.bytes <= CACHE_BYTES_MAX / 8 * 7 {
                break;
            }
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &Key) -> Option<Entry> {
        self.entries
            .remove(key)
            .inspect(|it| self.bytes -= it.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::SchemaId;

    fn key(id: i32) -> Key {
        Key {
            id: Some(SchemaId::Id(id)),
            subject: "t-value".into(),
        }
    }

    #[test]
    fn a_full_cache_drops_the_schemas_that_are_not_in_use() {
        let (mut cache, mut now) = (Cache::default(), Instant::now());

        for id in 1..100 {
            now += Duration::from_millis(1);
            assert!(
                cache
                    .insert(key(id), Ok(Arc::new(Schema::Json)), 1 << 20, now)
                    .is_ok()
            );
            assert!(cache.get(&key(1), now).is_some());
            assert!(cache.entries.len() < 32);
        }
    }

    #[test]
    fn an_expired_schema_outlasts_an_outage_but_not_its_deletion() {
        let (mut cache, start) = (Cache::default(), Instant::now());
        let later = start + SCHEMA_LIFETIME;
        let down = Err(DecodeError::Unavailable(String::new()));
        let unknown = Err(DecodeError::Invalid(String::new()));
        assert!(
            cache
                .insert(key(1), Ok(Arc::new(Schema::Json)), 0, start)
                .is_ok()
        );

        assert!(cache.get(&key(1), later).is_none());
        assert!(cache.insert(key(1), down, 0, later).is_ok());
        assert!(cache.insert(key(1), unknown, 0, later).is_err());
        assert!(cache.get(&key(1), later + INVALID_LIFETIME / 2).is_some());
        assert!(cache.get(&key(1), later + INVALID_LIFETIME).is_none());
    }
}
