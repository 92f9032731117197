//! Detects runs that missed their rate. Their latency is that of a queue which grows for as long as
//! the run lasts, so tables and charts show the overload in its place.

use std::fmt;

use super::Report;

/// A broker that takes less than this share of the offered rate is overloaded.
const RATE_KEPT_MIN: f64 = 0.95;
/// The same for a long run, in which a few percent add up to a queue of seconds.
const LONG_RUN_KEPT_MIN: f64 = 0.99;
const LONG_RUN_SECONDS: f64 = 10.0;

/// The overload of one broker in one or more rounds of a load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Overload {
    /// The lowest share of the offered rate that a round kept.
    kept: f64,
    rounds_missed: usize,
    rounds: usize,
}

impl Overload {
    /// Returns the overload if any round missed its rate. The latency of only the other rounds
    /// would favour the broker.
    pub fn among<'a>(rounds: impl IntoIterator<Item = &'a Report>) -> Option<Self> {
        let shares: Vec<_> = rounds.into_iter().map(Report::missed_share).collect();
        let missed = shares.iter().flatten();
        Some(Self {
            kept: missed.clone().copied().reduce(f64::min)?,
            rounds_missed: missed.count(),
            rounds: shares.len(),
        })
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * self.kept;
        write!(f, "overloaded, kept {percent:.0} %")?;
        if self.rounds_missed < self.rounds {
            write!(f, " in {} of {} rounds", self.rounds_missed, self.rounds)?;
        }
        Ok(())
    }
}

impl Report {
    /// Returns the overload if the run missed its rate.
    pub fn overload(&self) -> Option<Overload> {
        Overload::among([self])
    }

    /// Returns the share of the rate that was kept, if it is too low.
    fn missed_share(&self) -> Option<f64> {
        let least = if self.seconds < LONG_RUN_SECONDS {
            RATE_KEPT_MIN
        } else {
            LONG_RUN_KEPT_MIN
        };
        let share = self.share_of_rate().filter(|it| *it < least)?;
        // Rounding to a percent must not reach the share that counts as kept.
        Some(share.min(least - 0.01))
    }

    /// Returns the share of the offered rate that a valid open loop kept.
    pub(super) fn share_of_rate(&self) -> Option<f64> {
        // Reports of earlier versions have no `rate_kept`.
        let estimate = || Some(self.produced.as_ref()?.records_per_second? / self.rate_wanted?);
        self.rate_kept.or_else(estimate)
    }
}
