//! Histograms of the last seconds, and the percentiles that are estimated from them.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use thalweg_base::SpanHistogram;
use thalweg_base::reading::BUCKET_BOUNDS;
use thalweg_base::stages::{Stage, TimedApi};

/// The time over which latencies are summed. A single second has too few requests for a p99.
pub(super) const WINDOW_SECONDS: usize = 5;

/// The name of the histogram of the journals' flushes.
pub(super) const FLUSH: &str = "flush";

/// Returns the name of the histogram of a stage, or of the whole requests of an API.
pub(super) fn name_of(api: TimedApi, stage: Option<Stage>) -> String {
    format!("{}/{}", api.name(), stage.map_or("", Stage::name))
}

/// A `SpanHistogram` that can be shared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Histogram {
    counts: [u64; BUCKET_BOUNDS.len() + 1],
    sum_ns: u64,
}

impl From<SpanHistogram> for Histogram {
    fn from(SpanHistogram { counts, sum_ns }: SpanHistogram) -> Self {
        Self { counts, sum_ns }
    }
}

impl Histogram {
    pub fn add(&mut self, more: &Self) {
        self.combine(more, u64::saturating_add);
    }

    fn combine(&mut self, other: &Self, combined: fn(u64, u64) -> u64) {
        for (count, other) in self.counts.iter_mut().zip(other.counts) {
            *count = combined(*count, other);
        }
        self.sum_ns = combined(self.sum_ns, other.sum_ns);
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub fn mean_seconds(&self) -> Option<f64> {
        (self.count() > 0).then(|| self.sum_ns as f64 / 1e9 / self.count() as f64)
    }

    /// Interpolates within the bucket, as Prometheus' `histogram_quantile` does.
    pub fn quantile_seconds(&self, quantile: f64) -> Option<f64> {
        let mut rank = quantile * (self.count() > 0).then(|| self.count())? as f64;
        let mut lower = 0.0;
        for (count, bound) in self.counts.iter().zip(BUCKET_BOUNDS) {
            let (count, upper) = (*count as f64, bound.0 as f64);
            if rank <= count {
                // No duration exceeds the sum, which is 0 for a stage that requests skip.
                let estimate = lower + (upper - lower) * rank / count;
                return Some(estimate.min(self.sum_ns as f64) / 1e9);
            }
            (rank, lower) = (rank - count, upper);
        }
        Some(lower / 1e9)
    }
}

pub(super) type Histograms = BTreeMap<String, Histogram>;

/// The histograms since the start, as they were in each of the last seconds.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<Histograms>);

impl Window {
    /// Takes this second's `totals`, and returns what the window has added to them.
    pub fn advance(&mut self, mut totals: Histograms) -> Histograms {
        self.0.push_back(totals.clone());
        let is_full = self.0.len() > WINDOW_SECONDS;
        let oldest = is_full.then(|| self.0.pop_front()).flatten();
        for (name, earlier) in oldest.unwrap_or_default() {
            let total = totals.entry(name).or_default();
            total.combine(&earlier, u64::saturating_sub);
        }
        totals.retain(|_, histogram| histogram.count() > 0);
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;

    fn of_millis(all: impl IntoIterator<Item = u64>) -> Histogram {
        let mut histogram = SpanHistogram::default();
        for millis in all {
            histogram.note(Span::millis(millis));
        }
        histogram.into()
    }

    #[test]
    fn percentiles_of_evenly_spread_durations_are_exact_and_those_of_none_are_unknown() {
        let histogram = of_millis(1..=1000);

        assert_eq!(histogram.quantile_seconds(0.5), Some(0.5));
        assert_eq!(histogram.quantile_seconds(0.99), Some(0.99));
        assert_eq!(of_millis([0; 9]).quantile_seconds(0.99), Some(0.0));
        assert_eq!(of_millis([9_000]).quantile_seconds(0.99), Some(5.0));
        assert_eq!(of_millis([]).quantile_seconds(0.5), None);
    }

    #[test]
    fn a_duration_leaves_the_window_after_its_seconds() {
        let mut window = Window::default();
        let totals = Histograms::from([(FLUSH.to_owned(), of_millis([7]))]);

        let counts = [(); WINDOW_SECONDS + 1].map(|()| window.advance(totals.clone()).len());

        assert_eq!(counts, [1, 1, 1, 1, 1, 0]);
    }
}
