//! The histogram of latencies.

use std::ops::{Deref, DerefMut};

use hdrhistogram::Histogram;

const LATENCY_NS_MIN: u64 = 1_000;
const LATENCY_NS_MAX: u64 = 120_000_000_000;
/// The most latencies in a histogram. Quantiles sum the counts, which must not overflow.
const COUNT_MAX: u64 = 1 << 53;

/// A histogram of latencies in nanoseconds, from 1 us to 2 minutes. By default it has three
/// significant digits.
#[derive(Clone, Debug, PartialEq)]
pub struct Latencies(Histogram<u64>);

impl Latencies {
    /// Creates an empty histogram with 0 to 5 significant digits.
    pub(crate) fn with_digits(digits: u8) -> Self {
        let histogram = Histogram::new_with_bounds(LATENCY_NS_MIN, LATENCY_NS_MAX, digits);
        Self(histogram.expect("the bounds are valid for 0 to 5 digits"))
    }

    /// Creates an empty histogram with the precision of `other`.
    pub fn new_from(other: &Self) -> Self {
        Self(Histogram::new_from(&other.0))
    }

    /// Creates a histogram from pairs of nanoseconds and count, in any order. Latencies and counts
    /// beyond its range are clamped.
    pub fn from_buckets(buckets: &[(u64, u64)]) -> Self {
        let mut latencies = Self::default();
        for (ns, count) in buckets {
            let count = (*count).min(COUNT_MAX.saturating_sub(latencies.len()));
            if count > 0 {
                latencies.saturating_record_n(*ns, count);
            }
        }
        latencies
    }

    /// Returns the highest latency and the count of each bucket that is not empty, ascending.
    pub fn buckets(&self) -> Vec<(u64, u64)> {
        let buckets = self.iter_recorded();
        Vec::from_iter(buckets.map(|it| (it.value_iterated_to(), it.count_at_value())))
    }

    /// Adds all latencies of `other`.
    pub fn add(&mut self, other: &Self) {
        let fits = self.len().saturating_add(other.len()) <= COUNT_MAX;
        // A histogram of another precision may have a last bucket that this one lacks.
        if !fits || self.0.add(&other.0).is_err() {
            *self = Self::from_buckets(&[self.buckets(), other.buckets()].concat());
        }
    }
}

impl Default for Latencies {
    fn default() -> Self {
        Self::with_digits(3)
    }
}

impl Deref for Latencies {
    type Target = Histogram<u64>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Latencies {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_is_rebuilt_from_its_buckets_without_loss() {
        let mut latencies = Latencies::default();
        (0..40).for_each(|it| latencies.saturating_record_n(3 << it, it + 1));

        assert_eq!(Latencies::from_buckets(&latencies.buckets()), latencies);
    }

    #[test]
    fn extreme_buckets_are_clamped_also_when_they_are_added() {
        let extreme = Latencies::from_buckets(&[(7, 0), (0, 1), (u64::MAX, u64::MAX), (9, 9)]);
        let mut sum = extreme.clone();

        sum.add(&extreme);

        assert_eq!(sum.len(), COUNT_MAX);
        assert!(sum.value_at_quantile(0.5) >= LATENCY_NS_MAX);
    }
}
