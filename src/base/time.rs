//! Time types, passed to code that must not read a clock itself.
//!
//! Timeouts and sessions use only monotonic time. Wall time is for records and retention.

/// Nanoseconds of a monotonic clock since an arbitrary start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticks(pub u64);

/// Milliseconds since 1970 by the wall clock, as Kafka's record timestamps count.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct WallMs(pub i64);

/// A length of monotonic time in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(pub u64);

impl Span {
    /// Creates a span from microseconds, saturating at 584 years.
    pub const fn micros(count: u64) -> Self {
        Self(count.saturating_mul(1_000))
    }

    /// Creates a span from milliseconds, saturating at 584 years.
    pub const fn millis(count: u64) -> Self {
        Self(count.saturating_mul(1_000_000))
    }

    /// Creates a span from seconds.
    pub const fn seconds(count: u64) -> Self {
        Self(count * 1_000_000_000)
    }
}

impl std::ops::Add<Span> for Ticks {
    type Output = Self;

    fn add(self, span: Span) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

impl Ticks {
    /// A deadline that never expires.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time elapsed since `earlier`, saturating at zero.
    pub const fn since(self, earlier: Self) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }

    /// Returns the earliest of the given times, ignoring `None`. It runs several times per turn,
    /// and an iterator chain takes three times the instructions.
    pub fn earliest<const N: usize>(times: [Option<Self>; N]) -> Option<Self> {
        let mut earliest = None;
        for time in times {
            earliest = match (earliest, time) {
                (Some(one), Some(other)) => Some(if one < other { one } else { other }),
                (one, other) => one.or(other),
            };
        }
        earliest
    }
}

/// Monotonic time and wall time, read once per turn by the driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    pub ticks: Ticks,
    pub wall: WallMs,
}

/// A rate limiter for a repeated log message. It holds the time at which it was last logged.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogThrottle(Option<Ticks>);

impl LogThrottle {
    /// Returns true, and restarts the interval, unless the message was logged within `wait`.
    pub fn allow(&mut self, now: Ticks, wait: Span) -> bool {
        let is_due = self.0.is_none_or(|last| now.since(last) >= wait);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_message_is_logged_immediately_and_then_once_per_interval() {
        let mut warning = LogThrottle::default();
        let logged = [5, 6, 14, 15, 16].map(|now| warning.allow(Ticks(now), Span(10)));
        assert_eq!(logged, [true, false, false, true, false]);
    }

    #[test]
    fn earliest_ignores_missing_times() {
        let at = |time| Some(Ticks(time));

        assert_eq!(Ticks::earliest([None, at(3), None, at(2), at(5)]), at(2));
        assert_eq!(Ticks::earliest([None, None]), None);
    }
}
