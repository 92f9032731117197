//! Slows the guessing of passwords.
//!
//! Failures count by address and user together. By address alone, one person could lock out all
//! who share loopback or a proxy; by user alone, anybody could lock out an administrator.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The failures after which the next attempt has to wait.
pub(super) const FREE_FAILURES: u32 = 5;
/// The first wait, which each further failure doubles.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(60);
const FORGET_AFTER: Duration = Duration::from_secs(900);
pub(super) const ENTRIES_MAX: usize = 4_096;

pub(super) type Attempt = (IpAddr, String);

/// The number of consecutive failures, and the time of the last.
#[derive(Default)]
pub(super) struct Throttle(HashMap<Attempt, (u32, Instant)>);

impl Throttle {
    /// Returns how long `attempt` must still wait, if at all.
    pub fn wait(&self, attempt: &Attempt, now: Instant) -> Option<Duration> {
        let (failures, last) = self.0.get(attempt)?;
        let doublings = failures.checked_sub(FREE_FAILURES)?.min(16);
        let backoff = BACKOFF_MAX.min(BACKOFF_MIN * (1 << doublings));
        Some((*last + backoff).saturating_duration_since(now)).filter(|it| !it.is_zero())
    }

    pub fn failed(&mut self, attempt: Attempt, now: Instant) {
        let known = self.0.remove(&attempt);
        let recent = known.filter(|(_, last)| now < *last + FORGET_AFTER);
        if self.0.len() >= ENTRIES_MAX {
            // A flood of names must not evict the entry of the user under attack.
            let rank = |it: &(u32, Instant)| (now < it.1 + FORGET_AFTER, *it);
            let least = self.0.iter().min_by_key(|(_, it)| rank(it));
            let least = least.map(|(attempt, _)| attempt.clone());
            least.and_then(|attempt| self.0.remove(&attempt));
        }
        let failures = recent.map_or(1, |(failures, _)| failures.saturating_add(1));
        self.0.insert(attempt, (failures, now));
    }

    pub fn succeeded(&mut self, attempt: &Attempt) {
        self.0.remove(attempt);
    }
}
