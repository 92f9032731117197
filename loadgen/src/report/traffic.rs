//! What a run shows about its records: bursts, compression, skew and transactions.

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use thalweg_load::Outcome;

use crate::base::statistics::{Percentiles, Spread};
use crate::base::text::{counted, grouped, time};

/// A partition is named as the hottest from this multiple of the mean.
const HOT_FACTOR: f64 = 1.5;
/// With fewer records for each partition, chance or one sticky batch makes the hottest.
const RECORDS_EACH_MIN: u64 = 1_000;
/// Below this factor, the batches were not compressed.
const COMPRESSED_MIN: f64 = 1.01;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct TrafficReport {
    /// For each burst, the time from its start until its last record was acknowledged or received.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drains_us: Vec<f64>,
    /// The size of a batch before compression over that on the wire.
    pub compression_ratio: Option<f64>,
    /// The share of the records that the hottest partition got, if it stands out.
    pub hottest_partition_share: Option<f64>,
    pub transactions: Option<TransactionsReport>,
    /// Records of other writers in the same partitions, which were read and not checked.
    pub foreign_records: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TransactionsReport {
    pub committed: u64,
    pub aborted: u64,
    pub commit_latency_us: Percentiles,
}

impl TrafficReport {
    pub(super) fn new(outcome: &Outcome) -> Self {
        let ratio = outcome.uncompressed_batch_bytes.0 as f64 / outcome.batch_bytes.0.max(1) as f64;
        let transactions = outcome.transactions.as_ref().map(|it| TransactionsReport {
            committed: it.committed,
            aborted: it.aborted,
            commit_latency_us: Percentiles::of(&it.commit_latencies),
        });
        let drains = outcome.drains.iter();
        Self {
            drains_us: drains.map(|it| it.as_micros() as f64).collect(),
            compression_ratio: (ratio >= COMPRESSED_MIN).then_some(ratio),
            hottest_partition_share: hottest_share(&outcome.partition_records),
            transactions,
            foreign_records: outcome.foreign_records,
        }
    }

    pub fn drain_us(&self) -> Option<Spread> {
        Spread::of(self.drains_us.clone())
    }

    pub(super) fn write(&self, has_latency: bool, out: &mut String) {
        if let Some(drain) = self.drain_us().filter(|_| has_latency) {
            let bursts = counted(self.drains_us.len() as u64, "burst");
            let [median, min, max] = [drain.median, drain.min, drain.max].map(time);
            let _ = writeln!(
                out,
                "  drained        {bursts} in {median} ({min} to {max})"
            );
        }
        if let Some(ratio) = self.compression_ratio {
            let _ = writeln!(out, "  compressed     {ratio:.2} to 1");
        }
        if let Some(percent) = self.hottest_partition_share.map(|it| 100.0 * it) {
            let _ = writeln!(out, "  hottest        one partition got {percent:.1} %");
        }
        if let Some(it) = &self.transactions {
            let [committed, aborted] = [it.committed, it.aborted].map(|it| grouped(it as f64));
            let _ = writeln!(
                out,
                "  transactions   {committed} committed, {aborted} aborted"
            );
            if it.committed > 0 {
                let _ = writeln!(out, "    commit takes {}", it.commit_latency_us.line());
            }
        }
    }
}

/// Returns the share of the partition with the most records, if it stands out.
fn hottest_share(records: &[u64]) -> Option<f64> {
    let (total, partitions) = (records.iter().sum::<u64>(), records.len() as u64);
    let share = *records.iter().max()? as f64 / total as f64;
    let is_hot = share * partitions as f64 >= HOT_FACTOR;
    (is_hot && total >= RECORDS_EACH_MIN * partitions).then_some(share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_the_hottest_only_if_it_stands_out_among_many_records() {
        assert_eq!(hottest_share(&[6_000, 1_000, 1_000]), Some(0.75));
        assert_eq!(hottest_share(&[3_100, 3_000, 2_900]), None);
        assert_eq!(hottest_share(&[6, 1, 1]), None);
        assert_eq!(hottest_share(&[]), None);
    }
}
