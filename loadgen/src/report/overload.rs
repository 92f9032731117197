//! Detects runs that missed their rate. Their latency is that of a queue which grows for as long as
//! the run lasts, so tables and charts show the overload in its place.

use std::fmt;

use super::Report;

/// A broker that takes less than this share of the offered rate is overloaded.
pub const RATE_KEPT_MIN: f64 = 0.95;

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
        let shares: Vec<_> = rounds.into_iter().map(Report::share_of_rate).collect();
        let missed = shares.iter().flatten().filter(|it| **it < RATE_KEPT_MIN);
        Some(Self {
            kept: missed.clone().copied().reduce(f64::min)?,
            rounds_missed: missed.count(),
            rounds: shares.len(),
        })
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Rounding must not reach the share that counts as kept.
        let percent = (100.0 * self.kept).min(100.0 * RATE_KEPT_MIN - 1.0);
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

    /// Returns the share of the offered rate that a valid open loop kept.
    pub(super) fn share_of_rate(&self) -> Option<f64> {
        // Reports of earlier versions have no `rate_kept`.
        let estimate = || Some(self.produced.as_ref()?.records_per_second? / self.rate_wanted?);
        self.rate_kept.or_else(estimate)
    }
}
