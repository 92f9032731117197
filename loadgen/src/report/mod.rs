//! The report of one run, as a table and as JSON.
//!
//! Must not know: the other runs of a command, or how a run is executed.
//! Start reading at `Report::new`.

mod broker;
mod check;
mod conditions;
mod document;
mod ledger;
mod overload;
mod part;
mod table;
#[cfg(test)]
mod tests;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thalweg_load::{Guarantees, Outcome, Side};

pub use broker::BrokerReport;
pub use conditions::{Conditions, warnings_of};
pub use document::{Document, FILE_BYTES_MAX, differences};
pub use ledger::{GroupReport, LedgerReport};
pub use overload::Overload;
pub use part::{Merged, OVERLAP_MIN, PartReport};
use traffic::TrafficReport;

use crate::base::statistics::Percentiles;
use crate::base::text::counted;
use crate::limits::{LimitRatios, MachineLimits};
use crate::run::java::JavaReport;
use crate::run::latency_step::Step;
use crate::run::observer::{Observation, Samples};
use crate::run::replay::ReplayReport;
use crate::run::timeline::Timeline;
use crate::workload::settings::{Entries, Settings};

/// From when until when a latency is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyKind {
    Acknowledgement,
    EndToEnd,
    Fetch,
}

impl LatencyKind {
    pub fn label(self) -> &'static str {
        match self {
            Self::Acknowledgement => "Acknowledgement",
            Self::EndToEnd => "End-to-end",
            Self::Fetch => "Fetch",
        }
    }

    pub fn meaning(self) -> &'static str {
        match self {
            Self::Acknowledgement => "until the acknowledgement",
            Self::EndToEnd => "from producer to consumer",
            Self::Fetch => "from a Fetch request to its response",
        }
    }
}

/// Results of the producers or the consumers. A run that failed verification has only counts.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct SideReport {
    pub records: u64,
    pub requests: u64,
    pub records_per_second: Option<f64>,
    /// Throughput including batch headers, in 10^6 bytes per second.
    pub megabytes_per_second: Option<f64>,
    pub latency_us: Option<Percentiles>,
    /// Delay of sends behind their schedule, in an open loop.
    pub slip_us: Option<Percentiles>,
    /// The longest time without a reply on any connection.
    pub silence_ms_max: Option<f64>,
    /// Batches retried after a timeout or a leader change.
    #[serde(default)]
    pub repeated: u64,
    /// Records that had been due for over 0.1 s, and were not acknowledged, when the run ended.
    #[serde(default)]
    pub overdue: u64,
    /// Produce latency before the groups started to read a backlog.
    pub before_us: Option<Percentiles>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Report {
    pub name: String,
    pub broker_name: String,
    /// The product and its release, as far as they are known.
    #[serde(default)]
    pub broker_version: Option<String>,
    #[serde(default)]
    pub nodes: Option<u32>,
    /// The values of `--vary` in this run, such as `linger-ms=5 acks=1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    /// The workload with all its defaults. What a comparison has chosen is in `conditions`.
    #[serde(default)]
    pub settings: Entries,
    /// Whether Ctrl-C ended the measurement early.
    #[serde(default)]
    pub is_interrupted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<PartReport>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<Merged>,
    /// The round of a comparison, starting at 1, or 0 for a standalone run.
    #[serde(default)]
    pub round: usize,
    /// Replicas, acks and durability. Reports of earlier versions lack them.
    #[serde(default)]
    pub guarantees: Option<Guarantees>,
    /// A note that the cluster's brokers shared this machine's cores, if they did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_cores: Option<String>,
    pub seconds: f64,
    pub batch_records: u32,
    pub batch_bytes: u64,
    /// Time from topic creation until all partitions had leaders.
    pub topics_made_in_seconds: f64,
    /// Duration of a Metadata request for all topics, right after their creation.
    #[serde(default)]
    pub topics_described_in_ms: Option<f64>,
    pub produced: Option<SideReport>,
    pub consumed: Option<SideReport>,
    #[serde(default)]
    pub traffic: TrafficReport,
    /// The cold reads of `--replay`: one partition, then all. Empty if verification failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replays: Vec<ReplayReport>,
    pub own_cpu_seconds_per_gb: Option<f64>,
    pub broker: BrokerReport,
    /// The results relative to the machine's limits, if those were measured.
    pub shares: Option<LimitRatios>,
    pub ledger: LedgerReport,
    pub groups: Vec<GroupReport>,
    /// The target rate of an open loop, in records per second.
    pub rate_wanted: Option<f64>,
    /// The fraction of the target rate that the producers achieved.
    #[serde(default)]
    pub rate_kept: Option<f64>,
    /// Whether consumers tailed closed-loop producers, so that produce latency is reported.
    #[serde(default)]
    pub is_chase: bool,
    /// The largest step change of the per-second p99, if the run was long enough.
    pub step: Option<Step>,
    /// Latency and memory over time. Empty if verification failed.
    #[serde(default, skip_serializing_if = "Timeline::is_empty")]
    pub timeline: Timeline,
    /// The client's own measurements, if it was Apache's Java client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub java: Option<JavaReport>,
    /// Whether the run began although the wait for an idle disk had timed out.
    #[serde(default)]
    pub disk_was_busy: bool,
    /// Steal time, and how a comparison prepared the broker.
    #[serde(default)]
    pub conditions: Conditions,
    /// Number of rejected batches by Kafka error code.
    pub errors: BTreeMap<i16, u64>,
    pub failure: Option<String>,
    /// Progress as (seconds, records produced, records consumed). Empty if verification failed.
    pub samples: Vec<(f64, u64, u64)>,
}

impl Report {
    pub fn new(
        name: &str,
        broker_name: &str,
        outcome: &Outcome,
        samples: (Samples, Samples),
    ) -> Self {
        let seconds = outcome.elapsed.as_secs_f64().max(1e-9);
        let holds = outcome.holds();
        let side = |it: &Side| {
            (it.requests > 0 || it.records > 0).then(|| SideReport::new(it, outcome, seconds))
        };
        // Count data only once: the bytes produced, or else the bytes consumed.
        let moved = match outcome.produced.bytes {
            0 => outcome.consumed.bytes,
            bytes => bytes,
        };
        let gigabytes = (moved as f64 / 1e9).max(1e-9);
        let client_cpu = used(samples.0.client, samples.1.client, |it| it.cpu_seconds);
        let seen = &outcome.samples;
        Self {
            name: name.to_string(),
            broker_name: broker_name.to_string(),
            nodes: (outcome.nodes > 0).then_some(outcome.nodes),
            is_interrupted: outcome.is_interrupted,
            guarantees: outcome.guarantees.clone(),
            conditions: Conditions::between(&samples.0, &samples.1, seconds),
            seconds,
            batch_records: outcome.batch_records,
            batch_bytes: outcome.batch_bytes.0,
            topics_made_in_seconds: outcome.made_in.as_secs_f64(),
            topics_described_in_ms: Some(outcome.described_in.as_secs_f64() * 1e3),
            produced: side(&outcome.produced),
            consumed: side(&outcome.consumed),
            traffic: if holds {
                TrafficReport::new(outcome)
            } else {
                TrafficReport::default()
            },
            own_cpu_seconds_per_gb: client_cpu.map(|it| it / gigabytes).filter(|_| holds),
            broker: if holds {
                BrokerReport::new(outcome, samples, seconds, gigabytes)
            } else {
                BrokerReport::default()
            },
            ledger: LedgerReport::new(outcome),
            groups: outcome.groups.iter().map(GroupReport::new).collect(),
            rate_wanted: outcome.rate_wanted.map(|it| it as f64),
            rate_kept: outcome.rate_kept.filter(|_| holds),
            is_chase: outcome.is_chase,
            step: Step::largest(&p99_series(outcome)).filter(|_| holds),
            errors: outcome.errors(),
            failure: outcome.failure.as_ref().map(ToString::to_string),
            samples: seen
                .iter()
                .filter(|_| holds)
                .map(|it| (it.0.as_secs_f64(), it.1, it.2))
                .collect(),
            ..Self::default()
        }
    }

    /// Returns the report of a run that had an observer.
    pub fn observed(name: &str, broker: &str, outcome: &Outcome, seen: Observation) -> Self {
        let mut report = Self {
            replays: seen.replays,
            timeline: seen.timeline,
            shared_cores: seen.shared_cores,
            java: seen.java,
            ..Self::new(name, broker, outcome, seen.samples)
        };
        report.conditions.steady_state = seen.steady_state;
        report.broker.space_per_byte = seen.space_per_byte;
        if seen.is_other_client {
            let sides = report.produced.iter_mut().chain(&mut report.consumed);
            sides.for_each(|it| it.silence_ms_max = None);
        }
        report
    }

    /// Notes the effective settings of a run for which `requested` were asked.
    pub fn set_settings(&mut self, requested: &Settings) {
        let mut settings = match &self.guarantees {
            Some(guarantees) => requested.clone().with_replicas(guarantees.replicas),
            None => requested.clone(),
        }
        .effective();
        settings
            .producers
            .take_if(|_| self.conditions.saturation.is_some());
        self.settings = settings.entries();
    }

    /// Names the load, with its variant unless the name is made of that.
    pub fn load(&self) -> String {
        match &self.variant {
            Some(variant) if variant.replace('=', "-") != self.name => {
                format!("{} with {variant}", self.name)
            }
            Some(_) | None => self.name.clone(),
        }
    }

    /// Names the broker's product, release and size.
    pub fn describe_broker(&self) -> String {
        let version = self.broker_version.as_deref().unwrap_or("unknown version");
        let nodes = self.nodes.map(|it| counted(it.into(), "node"));
        format!("{version}, {}", nodes.as_deref().unwrap_or("unknown size"))
    }

    /// Returns true if the run passed verification and had no errors.
    pub fn is_valid(&self) -> bool {
        self.ledger.holds && self.failure.is_none() && self.errors.is_empty()
    }

    /// Adds the results relative to the machine's limits.
    pub fn with_limits(mut self, limits: MachineLimits) -> Self {
        let speed = |side: &Option<SideReport>| side.as_ref()?.megabytes_per_second;
        let produced = speed(&self.produced);
        let latencies = self
            .produced
            .as_ref()
            .filter(|_| produced.is_some())
            .and(self.recorded_latency())
            .map(|it| (it.p50, it.p99));
        self.shares = Some(LimitRatios::of(
            limits,
            produced,
            speed(&self.consumed),
            latencies,
        ));
        self
    }

    /// Returns the records produced per second, or an error if the run is not valid.
    pub fn produced_rate(&self) -> Result<f64, String> {
        let rate = self.produced.as_ref().and_then(|it| it.records_per_second);
        rate.ok_or_else(|| format!("a run that does not hold:\n{}", self.table()))
    }

    /// Returns the byte rate of a valid open loop's schedule, whether or not the broker kept it.
    pub fn offered_bytes_per_second(&self) -> Option<f64> {
        let side = self.produced.as_ref().filter(|it| it.records > 0)?;
        Some(self.rate_wanted? * 1e6 * side.megabytes_per_second? / side.records_per_second?)
    }

    /// Returns the cores that the load generator, or the client in its place, has used.
    pub fn client_cores(&self) -> Option<f64> {
        let side = self.produced.as_ref().or(self.consumed.as_ref())?;
        Some(self.own_cpu_seconds_per_gb? * side.megabytes_per_second? / 1e3)
    }

    /// Returns how many of a side's requests were answered each second, if its client counts them.
    pub fn requests_per_second(&self, side: Option<&SideReport>) -> Option<f64> {
        let side = side.filter(|it| it.records_per_second.is_some() && it.requests > 0)?;
        Some(side.requests as f64 / self.seconds)
    }

    /// Returns the consumers' results if there are any, or else the producers'.
    pub fn main_side(&self) -> Option<&SideReport> {
        self.consumed.as_ref().or(self.produced.as_ref())
    }

    /// Returns the latency that characterizes the workload. An overloaded run has none.
    pub fn latency(&self) -> Option<&Percentiles> {
        self.recorded_latency()
            .filter(|_| self.overload().is_none())
    }

    /// Returns that latency even for an overloaded run, for which it must not be shown.
    pub fn recorded_latency(&self) -> Option<&Percentiles> {
        let side = if self.is_chase {
            self.produced.as_ref()
        } else {
            self.main_side()
        };
        side?.latency_us.as_ref()
    }

    /// Says from when until when `latency` is measured.
    pub fn latency_meaning(&self) -> &'static str {
        self.latency_kind().meaning()
    }

    pub fn latency_kind(&self) -> LatencyKind {
        if self.consumed.is_some() && !self.is_chase {
            self.consumers_latency_kind()
        } else {
            LatencyKind::Acknowledgement
        }
    }

    pub fn consumers_latency_kind(&self) -> LatencyKind {
        if self.produced.is_none() || self.is_chase {
            LatencyKind::Fetch
        } else {
            LatencyKind::EndToEnd
        }
    }

    /// Returns the kind of the latencies in `timeline`, other than `consumed_p99_us`.
    pub fn timeline_kind(&self) -> LatencyKind {
        match (&self.produced, &self.consumed) {
            (None, Some(_)) => LatencyKind::Fetch,
            _ => LatencyKind::Acknowledgement,
        }
    }
}

/// Returns the brokers' names, in the order of their first runs.
pub fn brokers_of(reports: &[Report]) -> Vec<&str> {
    distinct(reports.iter().map(|it| it.broker_name.as_str()))
}

/// Removes repetitions and keeps the order.
pub fn distinct<T: Clone + Ord>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    all.filter(|it| seen.insert(it.clone())).collect()
}

/// Returns `caption`, with the note on a local cluster if one of the runs has it.
pub fn with_cluster_note<'a>(
    caption: &str,
    reports: impl IntoIterator<Item = &'a Report>,
) -> String {
    match reports.into_iter().find_map(Report::cluster_note) {
        Some(note) if caption.is_empty() => note,
        Some(note) => format!("{caption}; {note}"),
        None => caption.to_owned(),
    }
}

impl SideReport {
    fn new(side: &Side, outcome: &Outcome, seconds: f64) -> Self {
        let counts = Self {
            records: side.records,
            requests: side.requests,
            ..Self::default()
        };
        if !outcome.holds() {
            return counts;
        }
        // Between bursts nothing is awaited, and only whole periods have the load's rate.
        let has_bursts = !outcome.drains.is_empty();
        let has_rate = !(has_bursts && outcome.is_interrupted);
        Self {
            records_per_second: has_rate.then_some(side.records as f64 / seconds),
            megabytes_per_second: has_rate.then_some(side.bytes as f64 / 1e6 / seconds),
            latency_us: Some(Percentiles::of(&side.latencies)),
            slip_us: (!side.slips.is_empty()).then(|| Percentiles::of(&side.slips)),
            silence_ms_max: (side.requests > 0 && !has_bursts)
                .then(|| side.silence_ns_max as f64 / 1e6),
            repeated: side.repeated,
            overdue: side.overdue,
            before_us: (!side.before.is_empty()).then(|| Percentiles::of(&side.before)),
            ..counts
        }
    }
}

/// Returns (seconds since the start, p99 of the preceding second in microseconds).
fn p99_series(outcome: &Outcome) -> Vec<(f64, f64)> {
    let pace = outcome.pace.iter();
    pace.map(|it| (it.0.as_secs_f64(), it.1.as_secs_f64() * 1e6))
        .collect()
}

fn used<T: Copy>(before: Option<T>, after: Option<T>, of: impl Fn(&T) -> f64) -> Option<f64> {
    Some(of(&after?) - of(&before?))
}
