//! Tracks a follower whose catch-up keeps failing, because it refuses the records or closes the
//! link.
//!
//! Each attempt looks like progress: the follower answers the log reconciliation, and is sent all
//! that it lacks. So its lag counts from the first failure, and the attempts back off.

use thalweg_base::liveness::PEER_TICK;
use thalweg_base::{Span, Ticks};

/// The bounds of the backoff, which grows by a quarter with each failure. An attempt may send the
/// largest batch again.
const BACKOFF_MIN: Span = Span::millis(10);
const BACKOFF_MAX: Span = Span::seconds(10);

/// The failures of one follower in one replica set, since it last acknowledged a catch-up.
#[derive(Clone, Copy, Debug)]
pub struct FailedCatchUp {
    first_at: Ticks,
    /// One failure is ordinary: a partition has left the set, or the link was reset.
    is_repeated: bool,
    backoff: Span,
    retry_at: Ticks,
}

impl FailedCatchUp {
    pub fn new(now: Ticks) -> Self {
        Self {
            first_at: now,
            is_repeated: false,
            backoff: BACKOFF_MIN,
            retry_at: now,
        }
    }

    /// Records a further failure. A long copy that is only interrupted now and then is not delayed.
    pub fn on_failure(&mut self, now: Ticks) {
        self.is_repeated = true;
        self.backoff = if now.since(self.retry_at) >= BACKOFF_MAX {
            BACKOFF_MIN
        } else {
            Span(self.backoff.0 + self.backoff.0 / 4).min(BACKOFF_MAX)
        };
        // A shorter backoff would still delay the attempt until the next tick.
        let is_delayed = self.backoff >= PEER_TICK;
        self.retry_at = if is_delayed { now + self.backoff } else { now };
    }

    /// Returns the time from which the follower counts as lagging, whatever it was sent since.
    pub fn lags_since(&self) -> Option<Ticks> {
        self.is_repeated.then_some(self.first_at)
    }

    pub fn is_backing_off(&self, now: Ticks) -> bool {
        now < self.retry_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_failures_count_as_lag() {
        let mut failed = FailedCatchUp::new(Ticks(5));
        assert_eq!(failed.lags_since(), None);

        failed.on_failure(Ticks(9));

        assert_eq!(failed.lags_since(), Some(Ticks(5)));
        assert!(!failed.is_backing_off(Ticks(9)));
    }

    #[test]
    fn the_backoff_grows_to_its_limit_and_ends_after_a_long_attempt() {
        let mut failed = FailedCatchUp::new(Ticks(0));
        for _ in 0..40 {
            failed.on_failure(failed.retry_at);
        }
        assert_eq!(failed.backoff, BACKOFF_MAX);

        let later = failed.retry_at + BACKOFF_MAX;
        failed.on_failure(later);

        assert!(!failed.is_backing_off(later));
    }
}
