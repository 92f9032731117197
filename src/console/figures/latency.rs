//! Histograms of the last seconds, and the percentiles that are estimated from them.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use thalweg_base::reading::BUCKET_BOUNDS;
use thalweg_base::stages::{Stage, TimedApi};
use thalweg_base::{Span, SpanHistogram};
use thalweg_runtime::durations::FineHistogram;

/// The time over which latencies are summed. A single second has too few requests for a p99.
pub(super) const WINDOW_SECONDS: usize = 5;

/// The name of the histogram of the journals' flushes.
pub(super) const FLUSH: &str = "flush";

/// Returns the name of the histogram of a stage, or of the whole requests of an API.
pub(super) fn name_of(api: TimedApi, stage: Option<Stage>) -> String {
    format!("{}/{}", api.name(), stage.map_or("", Stage::name))
}

/// A `SpanHistogram` that can be shared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Histogram {
    counts: [u64; BUCKET_BOUNDS.len() + 1],
    sum_ns: u64,
    /// The counts of a `FineHistogram`, without zeros at the end. Older nodes send none.
    #[serde(default)]
    fine: Vec<u64>,
}

impl From<SpanHistogram> for Histogram {
    fn from(SpanHistogram { counts, sum_ns }: SpanHistogram) -> Self {
        Self {
            counts,
            sum_ns,
            fine: Vec::new(),
        }
    }
}

impl Histogram {
    pub fn with_fine(self, fine: Vec<u64>) -> Self {
        Self { fine, ..self }
    }

    pub fn add(&mut self, more: &Self) {
        self.combine(
            &more.clone().with_fine(more.fine_counts()),
            u64::saturating_add,
        );
    }

    fn combine(&mut self, other: &Self, combined: fn(u64, u64) -> u64) {
        for (count, other) in self.counts.iter_mut().zip(other.counts) {
            *count = combined(*count, other);
        }
        self.sum_ns = combined(self.sum_ns, other.sum_ns);
        self.fine.resize(self.fine.len().max(other.fine.len()), 0);
        for (count, other) in self.fine.iter_mut().zip(&other.fine) {
            *count = combined(*count, *other);
        }
        while self.fine.pop_if(|it| *it == 0).is_some() {}
    }

    /// Returns the fine counts, or else the coarse ones at the lower bounds of their buckets.
    fn fine_counts(&self) -> Vec<u64> {
        if !self.fine.is_empty() {
            return self.fine.clone();
        }
        let mut fine = Vec::new();
        for (count, lower) in self
            .counts
            .iter()
            .zip([Span(0)].iter().chain(&BUCKET_BOUNDS))
        {
            fine.resize(FineHistogram::bucket_of(*lower), 0);
            fine.push(*count);
        }
        fine
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub fn mean_seconds(&self) -> Option<f64> {
        (self.count() > 0).then(|| self.sum_ns as f64 / 1e9 / self.count() as f64)
    }

    /// Returns the lower bound of the bucket that has the quantile. That is at most an eleventh too
    /// low, and never above the longest duration.
    pub fn quantile_seconds(&self, quantile: f64) -> Option<f64> {
        let counts = self.fine_counts();
        let total = counts.iter().map(|it| *it as f64).sum::<f64>();
        let (rank, mut seen) = ((quantile * total).ceil().max(1.0), 0.0);
        let bucket = counts.iter().position(|count| {
            seen += *count as f64;
            seen >= rank
        });
        Some(FineHistogram::lower_bound(bucket?).0 as f64 / 1e9)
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
    use thalweg_base::random::{Random, fuzz_runs};

    fn of_nanos(all: &[u64]) -> Histogram {
        let (mut coarse, mut fine) = (SpanHistogram::default(), FineHistogram::default());
        for nanos in all {
            coarse.note(Span(*nanos));
            fine.note(Span(*nanos));
        }
        Histogram::from(coarse).with_fine(fine.counts().to_vec())
    }

    #[test]
    fn a_percentile_is_within_a_tenth_and_never_above_the_maximum() {
        let mut random = Random::for_fuzz("percentiles");
        for _ in 0..fuzz_runs(500) {
            let (least, spread) = (128 << random.below(28), 1 << random.below(36));
            let count = 1 + random.below(300);
            let mut all = Vec::from_iter((0..count).map(|_| least + random.below(spread)));
            let (of_one_node, of_another) = all.split_at(random.below(count) as usize);
            let mut sum = of_nanos(of_one_node);
            sum.add(&of_nanos(of_another));
            all.sort_unstable();

            for quantile in [0.5, 0.99, 1.0] {
                let shown = sum.quantile_seconds(quantile).unwrap();

                let truth = all[(quantile * count as f64).ceil() as usize - 1] as f64 / 1e9;
                assert!(
                    0.9 * truth <= shown && shown <= truth,
                    "{shown} for {truth}"
                );
            }
        }
        assert_eq!(of_nanos(&[0; 9]).quantile_seconds(0.99), Some(0.0));
        assert_eq!(of_nanos(&[]).quantile_seconds(0.5), None);
    }

    #[test]
    fn the_figures_of_an_older_node_count_with_the_lower_bounds_of_their_buckets() {
        let mut sent = serde_json::to_value(of_nanos(&[260_000_000; 9])).unwrap();
        sent.as_object_mut().unwrap().remove("fine");
        let mut sum = of_nanos(&[1_000]);

        sum.add(&serde_json::from_value(sent).unwrap());

        assert!((0.23..=0.25).contains(&sum.quantile_seconds(0.99).unwrap()));
    }

    #[test]
    fn a_duration_leaves_the_window_after_its_seconds() {
        let mut window = Window::default();
        let totals = Histograms::from([(FLUSH.to_owned(), of_nanos(&[7_000]))]);

        let counts = [(); WINDOW_SECONDS + 1].map(|()| window.advance(totals.clone()).len());

        assert_eq!(counts, [1, 1, 1, 1, 1, 0]);
    }
}
