//! What `loadgen merge` needs of each part of a load, and what it says about the whole.

use std::fmt::Write;
use std::ops::Range;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use thalweg_load::{Outcome, Part};

/// With less overlap, the sum of the parts' rates is not a rate that the broker had.
pub const OVERLAP_MIN: f64 = 0.9;

/// A histogram as (nanoseconds, count).
type Buckets = Vec<(u64, u64)>;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct PartReport {
    pub index: u32,
    pub count: u32,
    pub topic: String,
    /// The start of the measurement in seconds since 1970, by this machine's clock.
    pub measured_from: Option<f64>,
    /// The sum of all parts' log end offsets at the start and the end of the measurement.
    pub offsets_measured: Option<Range<u64>>,
    pub partition_records: Vec<u64>,
    pub produced_ns: Buckets,
    pub consumed_ns: Buckets,
    pub slip_ns: Buckets,
    pub commit_ns: Buckets,
}

/// The parts of a merged report.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Merged {
    /// The machine of each part.
    pub machines: Vec<String>,
    /// How much of the time in which any part measured was that of all, from 0 to 1.
    pub overlap: f64,
    /// Whether the overlap relies on the machines' clocks, and not on the broker's offsets.
    pub is_by_clocks: bool,
    /// The warnings of each part, with its number.
    pub warnings: Vec<String>,
}

impl PartReport {
    pub fn new(part: Part, topic: &str, outcome: &Outcome) -> Self {
        let from = outcome.measured_from;
        let from = from.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let commits = outcome.transactions.as_ref();
        Self {
            index: part.index,
            count: part.count,
            topic: topic.to_owned(),
            measured_from: from.map(|it| it.as_secs_f64()),
            offsets_measured: outcome.offsets_measured.clone(),
            partition_records: outcome.partition_records.clone(),
            produced_ns: outcome.produced.latencies.buckets(),
            consumed_ns: outcome.consumed.latencies.buckets(),
            slip_ns: outcome.produced.slips.buckets(),
            commit_ns: commits.map_or(Vec::new(), |it| it.commit_latencies.buckets()),
        }
    }

    pub(super) fn write(&self, out: &mut String) {
        let (index, count, topic) = (self.index, self.count, &self.topic);
        let _ = writeln!(
            out,
            "  part           {index} of {count}; delete the topic {topic} when all have ended"
        );
    }
}

impl Merged {
    pub fn describe(&self) -> String {
        let (parts, percent) = (self.machines.len(), 100.0 * self.overlap);
        let by = match self.is_by_clocks {
            true => "their machines' clocks",
            false => "the broker's offsets",
        };
        format!("{parts}, whose measurements overlap by {percent:.1} % according to {by}")
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let overlap = (self.overlap < OVERLAP_MIN).then(|| {
            "the parts overlap too little for a common rate: give all the same --start-at, with \
             time for their setup, and measure for longer than their clocks differ"
                .to_owned()
        });
        overlap.into_iter().chain(self.warnings.clone()).collect()
    }
}
