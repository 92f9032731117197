//! The table of sessions, bounded in size and in time.

use std::collections::HashMap;
use std::time::{Duration, Instant};

pub(super) const SESSIONS_MAX: usize = 1_024;
/// Keeps one user's logins from ending the sessions of others.
pub(super) const USER_SESSIONS_MAX: usize = 32;
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
pub(super) const LIFETIME: Duration = Duration::from_secs(12 * 3_600);

/// A keyed hash of the value of `Authorization`.
pub(super) type SessionKey = Vec<u8>;

struct Entry<S> {
    user: String,
    session: S,
    started_at: Instant,
    used_at: Instant,
}

impl<S> Entry<S> {
    fn is_live(&self, now: Instant) -> bool {
        now < self.used_at + IDLE_TIMEOUT && now < self.started_at + LIFETIME
    }
}

pub(super) struct Sessions<S>(HashMap<SessionKey, Entry<S>>);

impl<S: Clone> Sessions<S> {
    pub fn new() -> Self {
        Self(HashMap::new())
    }

    /// Adds a session. At a limit, the least recently used one ends.
    pub fn insert(&mut self, key: SessionKey, user: &str, session: S, now: Instant) {
        let of_user = self.0.values().filter(|it| it.user == user).count();
        let is_user_full = of_user >= USER_SESSIONS_MAX;
        if is_user_full || self.0.len() >= SESSIONS_MAX {
            let candidates = self
                .0
                .iter()
                .filter(|it| !is_user_full || it.1.user == user);
            let oldest = candidates.min_by_key(|it| it.1.used_at);
            let oldest = oldest.map(|it| it.0.clone());
            oldest.and_then(|key| self.0.remove(&key));
        }
        let entry = Entry {
            user: user.to_owned(),
            session,
            started_at: now,
            used_at: now,
        };
        self.0.insert(key, entry);
    }

    /// Returns a session that has not expired, and notes its use.
    pub fn get(&mut self, key: &SessionKey, now: Instant) -> Option<S> {
        let entry = self.0.get_mut(key).filter(|it| it.is_live(now))?;
        entry.used_at = now;
        Some(entry.session.clone())
    }

    pub fn remove(&mut self, key: &SessionKey) {
        self.0.remove(key);
    }

    /// Drops the expired sessions, and with them their keys.
    pub fn remove_expired(&mut self, now: Instant) {
        self.0.retain(|_, it| it.is_live(now));
    }
}
