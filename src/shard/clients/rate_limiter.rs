//! A token bucket for accepted connections: `max.connection.creation.rate`.
//!
//! Kafka measures the rate over a window of ten seconds and delays a connection beyond it by at
//! most one. Here the bucket refills at the configured rate and holds the tokens of ten seconds. It
//! is kept as GCRA (the generic cell rate algorithm), whose whole state is one time.

use thalweg_base::{Span, Ticks};

/// The bucket's capacity, as time at the configured rate: Kafka's defaults of `quota.window.num`
/// and `quota.window.size.seconds`.
const BURST: Span = Span::seconds(10);

/// Limits events to a number per second.
#[derive(Debug)]
pub struct RateLimiter {
    per_second: u64,
    /// When the bucket is full again: GCRA's theoretical arrival time.
    full_at: Ticks,
}

impl RateLimiter {
    /// Creates a full bucket. Config validation rejects a rate of 0, as Kafka does.
    pub fn new(per_second: u64) -> Self {
        assert!(per_second > 0, "a rate of 0 would never admit anything");
        Self {
            per_second,
            full_at: Ticks::default(),
        }
    }

    /// Sets the rate for future tokens. Tokens already taken are not refunded.
    pub fn set_rate(&mut self, per_second: u64) {
        assert!(per_second > 0, "a rate of 0 would never admit anything");
        self.per_second = per_second;
    }

    /// Checks for a token without taking it. Returns when the bucket would be full again after
    /// taking it.
    ///
    /// # Errors
    /// The time at which the next token is available.
    pub fn check(&self, now: Ticks) -> Result<Ticks, Ticks> {
        let one = Span(Span::seconds(1).0 / self.per_second);
        let full_at = self.full_at.max(now) + one;
        if full_at.since(now) > BURST {
            Err(Ticks(full_at.0 - BURST.0))
        } else {
            Ok(full_at)
        }
    }

    /// Takes a token.
    ///
    /// # Errors
    /// The time at which the next token is available.
    pub fn acquire(&mut self, now: Ticks) -> Result<(), Ticks> {
        self.full_at = self.check(now)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = Span::seconds(1).0;

    /// Counts the tokens that a caller gets between `from` and `until` by retrying as soon as
    /// allowed.
    fn acquired(limiter: &mut RateLimiter, from: u64, until: u64) -> usize {
        let mut now = Ticks(from);
        let mut count = 0;
        while now.0 < until {
            match limiter.acquire(now) {
                Ok(()) => count += 1,
                Err(at) => {
                    assert!(at > now, "it would retry for ever: {at:?} at {now:?}");
                    assert!(at.since(now) <= Span::seconds(1), "{at:?} at {now:?}");
                    now = at;
                }
            }
        }
        count
    }

    #[test]
    fn a_burst_of_ten_seconds_passes_at_once_and_the_rest_at_the_rate() {
        let mut limiter = RateLimiter::new(20);

        assert_eq!(acquired(&mut limiter, 0, 1), 200);
        assert_eq!(acquired(&mut limiter, 1, 5 * SECOND + 1), 100);
        // After ten idle seconds the bucket is full, and holds no more than that.
        assert_eq!(acquired(&mut limiter, 60 * SECOND, 60 * SECOND + 1), 200);
    }

    #[test]
    fn the_lowest_rate_is_one_a_second_and_kafkas_default_is_no_limit() {
        assert_eq!(acquired(&mut RateLimiter::new(1), 0, 5 * SECOND + 1), 15);
        let mut limiter = RateLimiter::new(i32::MAX as u64);
        let all = (0..1_000_000).all(|_| limiter.acquire(Ticks(7)).is_ok());
        assert!(all);
    }
}
