//! The report of a run, as a table and as JSON.

mod broker;
mod check;
mod conditions;
mod ledger;
mod overload;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Serialize};
use thalweg_load::{Guarantees, Outcome, Side, error_name};

pub use broker::BrokerReport;
pub use conditions::{Conditions, warnings_of};
pub use ledger::{GroupReport, LedgerReport};
pub use overload::Overload;

use crate::java::JavaReport;
use crate::latency_step::Step;
use crate::limits::{LimitRatios, MachineLimits};
use crate::observer::Samples;
use crate::replay::ReplayReport;
use crate::timeline::Timeline;

/// Percentiles in microseconds.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Percentiles {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p99_9: f64,
    pub p99_99: f64,
    pub max: f64,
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
            (it.requests > 0 || it.records > 0).then(|| SideReport::new(it, seconds, holds))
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
            round: 0,
            guarantees: outcome.guarantees.clone(),
            shared_cores: None,
            conditions: Conditions::between(&samples.0, &samples.1),
            seconds,
            batch_records: outcome.batch_records,
            batch_bytes: outcome.batch_bytes.0,
            topics_made_in_seconds: outcome.made_in.as_secs_f64(),
            topics_described_in_ms: Some(outcome.described_in.as_secs_f64() * 1e3),
            produced: side(&outcome.produced),
            consumed: side(&outcome.consumed),
            own_cpu_seconds_per_gb: client_cpu.map(|it| it / gigabytes).filter(|_| holds),
            broker: if holds {
                BrokerReport::new(outcome, samples, seconds, gigabytes)
            } else {
                BrokerReport::default()
            },
            replays: Vec::new(),
            shares: None,
            ledger: LedgerReport::new(outcome),
            groups: outcome.groups.iter().map(GroupReport::new).collect(),
            rate_wanted: outcome.rate_wanted.map(|it| it as f64),
            rate_kept: outcome.rate_kept.filter(|_| holds),
            is_chase: outcome.is_chase,
            step: Step::largest(&p99_series(outcome)).filter(|_| holds),
            timeline: Timeline::default(),
            java: None,
            disk_was_busy: false,
            errors: outcome.errors(),
            failure: outcome.failure.as_ref().map(ToString::to_string),
            samples: seen
                .iter()
                .filter(|_| holds)
                .map(|it| (it.0.as_secs_f64(), it.1, it.2))
                .collect(),
        }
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
        if self.produced.is_none() {
            "from a Fetch request to its response"
        } else if self.consumed.is_some() && !self.is_chase {
            "from producer to consumer"
        } else {
            "until the acknowledgement"
        }
    }

    pub fn table(&self) -> String {
        let mut out = String::new();
        self.write_title(&mut out);
        self.write_guarantees(&mut out);
        self.conditions.write(&mut out);
        let has_latency = self.overload().is_none();
        for (name, side) in [("produced", &self.produced), ("consumed", &self.consumed)] {
            if let Some(side) = side {
                side.write(name, has_latency, &mut out);
            }
        }
        self.write_rate(&mut out);
        if let Some(step) = self.step.filter(|_| has_latency) {
            let _ = writeln!(
                out,
                "  p99 over time  largest change after {:.0} s: from {} to {} ({:.2} times)",
                step.at_seconds,
                time(step.before_us),
                time(step.after_us),
                step.factor()
            );
        }
        self.write_intervals(&mut out);
        self.broker.write(&mut out);
        if let Some(shares) = self.shares.filter(|_| has_latency) {
            shares.write(&mut out);
        }
        if let Some(cpu) = self.own_cpu_seconds_per_gb {
            let _ = writeln!(out, "  load generator {cpu:.2} CPU s/GB");
        }
        self.replays.iter().for_each(|it| it.write(&mut out));
        self.ledger.write(&mut out);
        self.groups.iter().for_each(|it| it.write(&mut out));
        for (code, count) in &self.errors {
            let name = error_name(*code);
            let batches = counted(*count, "batch");
            let _ = writeln!(out, "  refused        {batches} with {name}");
        }
        if let Some(failure) = &self.failure {
            let _ = writeln!(out, "  BROKE OFF      {failure}");
        }
        for warning in self.warnings() {
            let _ = writeln!(out, "  WARNING        {warning}");
        }
        if !self.is_valid() {
            out.push_str("  No speed is reported: the run does not hold.\n");
        }
        out
    }
}

impl Report {
    fn write_title(&self, out: &mut String) {
        let (name, broker) = (&self.name, &self.broker_name);
        let _ = write!(out, "{name} on {broker}: {:.2} s", self.seconds);
        // The Java client chooses its own batches.
        if self.batch_records > 0 {
            let _ = write!(
                out,
                ", batches of {}, {} bytes; topics made in {:.2} s",
                counted(self.batch_records.into(), "record"),
                self.batch_bytes,
                self.topics_made_in_seconds
            );
            if let Some(ms) = self.topics_described_in_ms {
                let _ = write!(out, ", all described in {ms:.1} ms");
            }
        }
        out.push('\n');
    }

    /// Writes the tables with one line per interval, unless the run was overloaded.
    pub fn write_intervals(&self, out: &mut String) {
        if self.overload().is_some() {
            return;
        }
        self.timeline.write(out);
        if let Some(java) = &self.java {
            java.write(out);
        }
    }

    fn write_guarantees(&self, out: &mut String) {
        if let Some(note) = self.cluster_note() {
            let _ = writeln!(out, "  cluster        {note}");
        }
        let Some(guarantees) = &self.guarantees else {
            return;
        };
        let _ = writeln!(out, "  guarantees     {guarantees}");
        if let Some(why) = &guarantees.leaders_not_followed {
            let _ = writeln!(out, "    a change of leader ends this run: {why}");
        }
    }

    /// Writes the produced rate as a share of the offered one. The share that decides about an
    /// overload allows for records in flight and includes the consumers, so it has its own line.
    fn write_rate(&self, out: &mut String) {
        let produced = self.produced.as_ref().and_then(|it| it.records_per_second);
        let (Some(wanted), Some(kept)) = (self.rate_wanted, self.share_of_rate()) else {
            return;
        };
        let (share, kept) = (100.0 * produced.unwrap_or(0.0) / wanted, 100.0 * kept);
        let wanted = grouped(wanted);
        let _ = writeln!(out, "  of the rate    {share:.1} % of {wanted} records/s");
        let why = match kept - share.min(100.0) {
            ..=-0.1 => "the backlog of the producers or consumers grew",
            0.1.. => "a short wait at the end counts only as latency",
            _ => return,
        };
        let _ = writeln!(out, "    schedule     {kept:.1} % kept: {why}");
    }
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
    fn new(side: &Side, seconds: f64, holds: bool) -> Self {
        let counts = Self {
            records: side.records,
            requests: side.requests,
            ..Self::default()
        };
        if !holds {
            return counts;
        }
        Self {
            records_per_second: Some(side.records as f64 / seconds),
            megabytes_per_second: Some(side.bytes as f64 / 1e6 / seconds),
            latency_us: Some(Percentiles::of(&side.latencies)),
            slip_us: (!side.slips.is_empty()).then(|| Percentiles::of(&side.slips)),
            silence_ms_max: (side.requests > 0).then(|| side.silence_ns_max as f64 / 1e6),
            repeated: side.repeated,
            overdue: side.overdue,
            before_us: (!side.before.is_empty()).then(|| Percentiles::of(&side.before)),
            ..counts
        }
    }

    fn write_latency(&self, out: &mut String) {
        if let (Some(latency), Some(before)) = (&self.latency_us, &self.before_us) {
            let factor = latency.p99 / before.p99.max(1.0);
            let _ = writeln!(out, "    alone before {}", before.line());
            let _ = writeln!(out, "    p99 is {factor:.2} times that of before");
        }
        if let Some(latency) = &self.latency_us {
            let _ = writeln!(out, "    latency      {}", latency.line());
        }
        if let Some(slip) = &self.slip_us {
            let _ = writeln!(out, "    sent late by {}", slip.line());
        }
    }

    fn write(&self, name: &str, has_latency: bool, out: &mut String) {
        if let (Some(rate), Some(speed)) = (self.records_per_second, self.megabytes_per_second) {
            let _ = writeln!(
                out,
                "  {name:<14} {} records/s, {speed:.1} MB/s",
                grouped(rate)
            );
        }
        if has_latency {
            self.write_latency(out);
        }
        if let Some(silence) = self.silence_ms_max {
            let _ = writeln!(
                out,
                "    longest stall {silence:.1} ms without a reply on a connection"
            );
        }
        if self.repeated > 0 {
            let _ = writeln!(
                out,
                "    sent again   {}, as a leader had not answered or led no more",
                counted(self.repeated, "batch")
            );
        }
        if self.overdue > 0 {
            let _ = writeln!(
                out,
                "    overdue      {} still waiting when the run ended; that wait counts as latency",
                counted(self.overdue, "record")
            );
        }
    }
}

impl Percentiles {
    pub fn of(latencies: &thalweg_load::Latencies) -> Self {
        let at = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e3;
        Self {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p99_9: at(0.999),
            p99_99: at(0.9999),
            max: latencies.max() as f64 / 1e3,
        }
    }

    pub fn line(&self) -> String {
        format!(
            "p50 {} p90 {} p99 {} p99.9 {} p99.99 {} max {}",
            time(self.p50),
            time(self.p90),
            time(self.p99),
            time(self.p99_9),
            time(self.p99_99),
            time(self.max)
        )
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

pub fn time(microseconds: f64) -> String {
    match microseconds {
        us if us < 1_000.0 => format!("{us:.0} us"),
        us if us < 1e6 => format!("{:.2} ms", us / 1e3),
        us => format!("{:.2} s", us / 1e6),
    }
}

/// Formats an integer with thousands separators.
pub fn grouped(number: f64) -> String {
    let digits = format!("{:.0}", number);
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) && digit != '-' {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a count with its noun, which is in the plural unless the count is 1.
pub fn counted(count: u64, noun: &str) -> String {
    let ending = match count {
        1 => "",
        _ if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{} {noun}{ending}", grouped(count as f64))
}
