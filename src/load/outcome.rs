//! The result of a run.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use super::groups::GroupOutcome;
use super::guarantees::Guarantees;
use super::latencies::Latencies;
use super::ledger::Verdict;
use super::measure::Side;
use super::{LoadError, Plan};
use thalweg_base::ByteCount;
use thalweg_wire::ErrorCode;

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    pub produced: Side,
    pub consumed: Side,
    /// The duration of the measurement phase.
    pub elapsed: Duration,
    pub verdict: Verdict,
    /// The average number of records in a batch, rounded.
    pub batch_records: u32,
    /// The average size of a batch on the wire.
    pub batch_bytes: ByteCount,
    /// How long it took to create the topics, until all partitions had leaders.
    pub made_in: Duration,
    /// The duration of a Metadata request for all topics, after their creation.
    pub described_in: Duration,
    /// The error that aborted the run, if any.
    pub failure: Option<LoadError>,
    /// The reason why verification could not run, if any. `verdict` is then empty.
    pub not_read_back: Option<String>,
    /// Samples of (time since start, records produced, records consumed), ten per second.
    pub samples: Vec<(Duration, u64, u64)>,
    /// Samples of (time since start, p99 latency of the preceding second) during measurement.
    pub pace: Vec<(Duration, Duration)>,
    /// The plan's target rate in records per second.
    pub rate_wanted: Option<u64>,
    /// The fraction of the target rate that producers and tailing consumers kept, from 0 to 1.
    /// Records that are merely in flight at the end do not lower it.
    pub rate_kept: Option<f64>,
    /// Replicas, `acks` and durability, as the broker described them before the run.
    pub guarantees: Option<Guarantees>,
    /// The result of each consumer group, if the group protocol was used.
    pub groups: Vec<GroupOutcome>,
    /// Whether consumers tailed closed-loop producers. Their fetch times then only reflect the
    /// arrival rate, so the run reports the producers' latency.
    pub is_chase: bool,
    /// Whether the observer ended the run early.
    pub is_interrupted: bool,
    /// The wall-clock time at which the measurement began.
    pub measured_from: Option<SystemTime>,
    /// The sum of the end offsets of all parts' partitions when the measurement began and ended.
    /// Only a part that produces while it is measured has it, and only if the broker told in time.
    pub offsets_measured: Option<Range<u64>>,
    /// The brokers in the cluster's metadata.
    pub nodes: u32,
    /// The average size of a batch before compression.
    pub uncompressed_batch_bytes: ByteCount,
    /// The records in the ledger for each partition over all topics, including the warm-up's.
    pub partition_records: Vec<u64>,
    /// The records of other writers that the verification skipped.
    pub foreign_records: u64,
    /// For each measured burst, the time from its start until its last record was acknowledged, or
    /// received by tailing consumers. A burst that never drained counts until the end of the run.
    pub drains: Vec<Duration>,
    /// The measured transactions, if the producers were transactional.
    pub transactions: Option<Transactions>,
}

/// The transactions that producers have ended.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    pub committed: u64,
    pub aborted: u64,
    /// The time from sending each commit's EndTxn until its response.
    pub commit_latencies: Latencies,
}

impl Outcome {
    /// Returns true if the results are valid: the run completed, no batch was rejected, and every
    /// acknowledged record was read back intact.
    pub fn holds(&self) -> bool {
        let is_verified = self.failure.is_none() && self.not_read_back.is_none();
        is_verified && self.verdict.holds() && self.errors().is_empty()
    }

    /// Returns the run's primary latencies: the consumers' if meaningful, otherwise the producers'.
    pub fn latencies(&self) -> &Latencies {
        if self.is_chase || self.consumed.latencies.is_empty() {
            &self.produced.latencies
        } else {
            &self.consumed.latencies
        }
    }

    /// Returns true if the run aborted after exhausting its retries, so more requests would time
    /// out too.
    pub(super) fn has_lost_cluster(&self, plan: &Plan) -> bool {
        let is_outage = |error: &LoadError| match error {
            LoadError::Refused { code, .. } => {
                ErrorCode::from_i16(*code).is_some_and(|it| it.is_retriable())
            }
            other => other.is_retriable(),
        };
        plan.follows() && self.failure.as_ref().is_some_and(is_outage)
    }

    pub(super) fn add_groups(&mut self, groups: Vec<GroupOutcome>) {
        for group in &groups {
            self.verdict.add_wrongs(group.verdict.clone());
        }
        self.groups = groups;
    }

    /// Returns the number of batches rejected with each Kafka error code.
    pub fn errors(&self) -> BTreeMap<i16, u64> {
        let mut errors = self.produced.errors.clone();
        for (code, count) in &self.consumed.errors {
            *errors.entry(*code).or_default() += count;
        }
        errors
    }
}
