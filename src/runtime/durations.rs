//! Histograms of request stages that are fine enough for percentiles.
//!
//! A `SpanHistogram` has the few buckets that Prometheus gets, and those are up to five times as
//! long at their end as at their start.

use thalweg_base::Span;
use thalweg_base::stages::{ByStage, TimedApi};

/// Each power of two is split into this many buckets, so that a bucket's lower bound is within an
/// eleventh of all its durations.
const STEPS: u64 = 10;
/// Bucket 0 has the durations below 2^7 ns. The last has all from about 2^40 ns, or 18 minutes.
const EXPONENT_MIN: u32 = 7;
const EXPONENT_END: u32 = 40;
const BUCKETS: usize = 1 + (EXPONENT_END - EXPONENT_MIN) as usize * STEPS as usize;

/// Counts durations. It takes no memory until the first one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FineHistogram(Vec<u64>);

/// A shard's request stages since its start. Both arrays are indexed by `TimedApi`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StageDurations {
    /// The time of each request without the wait that it has requested.
    pub totals: [FineHistogram; TimedApi::ALL.len()],
    /// A stage that took no time is left out.
    pub stages: [ByStage<FineHistogram>; TimedApi::ALL.len()],
}

impl FineHistogram {
    #[inline]
    pub fn note(&mut self, span: Span) {
        if self.0.is_empty() {
            self.0 = vec![0; BUCKETS];
        }
        self.0[Self::bucket_of(span)] += 1;
    }

    /// Returns the count of each bucket, or nothing if all are zero.
    pub fn counts(&self) -> &[u64] {
        &self.0
    }

    #[inline]
    pub fn bucket_of(span: Span) -> usize {
        let nanos = span.0.min((1 << EXPONENT_END) - 1);
        let Some(exponent) = nanos.checked_ilog2().filter(|it| *it >= EXPONENT_MIN) else {
            return 0;
        };
        let step = ((nanos * STEPS) >> exponent) - STEPS;
        1 + (u64::from(exponent - EXPONENT_MIN) * STEPS + step) as usize
    }

    /// Returns the shortest duration of a bucket.
    pub fn lower_bound(bucket: usize) -> Span {
        let Some(index) = bucket.min(BUCKETS - 1).checked_sub(1) else {
            return Span(0);
        };
        let (octave, step) = (index as u64 / STEPS, index as u64 % STEPS);
        Span(((STEPS + step) << (octave + u64::from(EXPONENT_MIN))).div_ceil(STEPS))
    }
}
