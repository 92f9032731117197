//! The conditions of a run that decide whether it is comparable, and the warnings about them.

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use thalweg_base::ByteCount;

use super::{Merged, Report, used};
use crate::base::text::{counted, grouped};
use crate::brokers::VOLUME_NOTE;
use crate::brokers::throttle::DutyCycle;
use crate::run::observer::Samples;
use crate::run::saturation::Saturation;
use crate::run::steady_state::SteadyState;
use crate::run::warm_up::WarmUp;

/// The share of steal time from which a run is marked. It is enough to determine a p99.
const STEAL_SHARE_MARKED: f64 = 0.02;
/// The share of the JIT compiler from which a run is marked: twice that which ends a warm-up.
const COMPILER_SHARE_MARKED: f64 = 0.1;
/// With less idle time than this on its CPUs, a broker's latency is mostly the wait for one.
const IDLE_SHARE_MIN: f64 = 0.1;
/// At full speed, a broker with this much idle time on its CPUs is not limited by them.
const IDLE_SHARE_UNSATURATED: f64 = 1.0 / 3.0;
/// Nor is it limited by a disk that has a request for less than this share of the time.
const BUSY_SHARE_UNSATURATED: f64 = 0.5;
/// A run below this share of the broker's best probe does not show what the broker can do.
const OF_BEST_PROBE_MIN: f64 = 0.6;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Conditions {
    /// The share of this machine's CPU time that the hypervisor withheld in the measured phase.
    pub steal_share: Option<f64>,
    /// The JIT compiler's share of a local JVM broker's CPU time in the measured phase.
    pub compiler_share: Option<f64>,
    /// The broker's warm-up before the first round of this load.
    pub warm_up: Option<WarmUp>,
    /// Thalweg's warm-up in this round.
    pub steady_state: Option<SteadyState>,
    /// The CPUs on which a local broker may run, and their idle share in the measured phase.
    pub broker_cpus: Option<Vec<usize>>,
    pub idle_share: Option<f64>,
    /// The share of the measured phase in which the broker's disk had a request.
    #[serde(default)]
    pub disk_busy_share: Option<f64>,
    /// Whether the result is meant as the broker's highest rate.
    #[serde(default)]
    pub seeks_highest_rate: bool,
    /// The search for the number of producers, if a comparison chose it.
    pub saturation: Option<Saturation>,
    /// The `segment.bytes` that was set because the disk is too small for Kafka's default.
    pub reduced_segment_bytes: Option<u64>,
    /// How one node was throttled on purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttled_node: Option<DutyCycle>,
    /// Whether the broker's disk had the quota of a cloud volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cloud_volume: bool,
}

impl Conditions {
    pub(super) fn between(before: &Samples, after: &Samples, seconds: f64) -> Self {
        let busy_ms = used(before.disk, after.disk, |it| it.busy_ms as f64);
        let steal = before.steal.zip(after.steal);
        let jvm = before.jvm.as_ref().zip(after.jvm.as_ref());
        let idle = before.idle.as_ref().zip(after.idle.as_ref());
        Self {
            broker_cpus: after.idle.as_ref().map(|it| it.cpus.clone()),
            idle_share: idle.and_then(|(before, after)| after.share_since(before)),
            steal_share: steal.and_then(|(before, after)| after.share_since(before)),
            compiler_share: jvm.and_then(|(before, after)| after.compiler_share_since(before)),
            disk_busy_share: busy_ms.map(|it| (it / 1e3 / seconds).min(1.0)),
            throttled_node: after.throttled,
            ..Self::default()
        }
    }

    pub(super) fn write(&self, out: &mut String) {
        if let Some(warm_up) = &self.warm_up {
            let _ = writeln!(out, "  warm-up        {warm_up}");
        }
        if let Some(steady_state) = &self.steady_state {
            let _ = writeln!(out, "  warm-up        {steady_state}");
        }
        if let (Some(cpus), Some(share)) = (&self.broker_cpus, self.idle_share) {
            let (count, percent) = (cpus.len(), 100.0 * share);
            let _ = writeln!(out, "  broker's CPUs  {count}, idle for {percent:.0} %");
        }
        if let Some(percent) = self.compiler_share.map(|it| 100.0 * it) {
            let _ = writeln!(out, "  JIT compiler   {percent:.1} % of the broker's CPU");
        }
        if let Some(saturation) = &self.saturation {
            let _ = writeln!(out, "  producers      {saturation}");
        }
    }

    /// Returns the warnings that hold for all rounds of a load.
    fn load_warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        all.extend(self.warm_up.as_ref().and_then(WarmUp::warning));
        all.extend(self.saturation.as_ref().and_then(Saturation::warning));
        if let Some(bytes) = self.reduced_segment_bytes.map(ByteCount) {
            all.push(format!(
                "segments had {bytes}, because the disk is too small for Kafka's default"
            ));
        }
        all
    }
}

impl Report {
    /// Returns what every figure of local brokers must be read with.
    pub fn cluster_note(&self) -> Option<String> {
        let throttled = self.conditions.throttled_node.map(DutyCycle::note);
        let volume = self.conditions.cloud_volume.then(|| VOLUME_NOTE.to_owned());
        let notes = [self.shared_cores.clone(), throttled, volume];
        let notes = Vec::from_iter(notes.into_iter().flatten());
        (!notes.is_empty()).then(|| notes.join("; "))
    }

    /// Returns why a run at full speed does not show the broker's highest rate, if it does not.
    pub fn doubt_about_rate(&self) -> Option<String> {
        let conditions = &self.conditions;
        let rate = self.main_side()?.records_per_second?;
        let best = conditions
            .saturation
            .as_ref()
            .and_then(Saturation::best_rate);
        if let Some(best) = best.filter(|it| rate < OF_BEST_PROBE_MIN * it) {
            let (rate, best) = (grouped(rate), grouped(best));
            return Some(format!(
                "it ran at {rate} records/s, far below its best probe of {best}"
            ));
        }
        // A cgroup holds requests back before the disk counts them.
        let is_judged = conditions.seeks_highest_rate && !conditions.cloud_volume;
        let (idle, busy) = (conditions.idle_share?, conditions.disk_busy_share?);
        (is_judged && idle >= IDLE_SHARE_UNSATURATED && busy < BUSY_SHARE_UNSATURATED).then(|| {
            format!(
                "it was not saturated: its CPUs were idle for {:.0} % and its disk for {:.0} %; \
                 try more --producers or --partitions",
                100.0 * idle,
                100.0 * (1.0 - busy)
            )
        })
    }

    /// Returns every reason to distrust the figures of this run.
    pub fn warnings(&self) -> Vec<String> {
        [self.conditions.load_warnings(), self.round_warnings()].concat()
    }

    fn round_warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        if self.is_interrupted {
            all.push(format!(
                "interrupted after {:.1} s of measuring",
                self.seconds
            ));
        }
        if self.traffic.foreign_records > 0 {
            let records = counted(self.traffic.foreign_records, "record");
            all.push(format!(
                "the load was not alone: {records} of other writers skipped"
            ));
        }
        all.extend(self.merged.iter().flat_map(Merged::warnings));
        all.extend(self.overload().map(|it| it.to_string()));
        let steal = self.conditions.steal_share;
        if let Some(share) = steal.filter(|it| *it >= STEAL_SHARE_MARKED) {
            all.push(format!("{:.0} % of CPU time was steal time", 100.0 * share));
        }
        let steady_state = self.conditions.steady_state;
        all.extend(steady_state.and_then(|it| it.warning()));
        // A closed loop is meant to use up whatever limits it.
        let idle = self.rate_wanted.and(self.conditions.idle_share);
        if let Some(percent) = idle.filter(|it| *it < IDLE_SHARE_MIN).map(|it| 100.0 * it) {
            all.push(format!(
                "the broker had no CPU to spare: its CPUs were idle for {percent:.0} %"
            ));
        }
        let compiler = self.conditions.compiler_share;
        if let Some(share) = compiler.filter(|it| *it >= COMPILER_SHARE_MARKED) {
            all.push(format!(
                "the JIT compiler took {:.0} % of the broker's CPU",
                100.0 * share
            ));
        }
        all.extend(self.replays.iter().filter_map(|it| it.warning()));
        if self.disk_was_busy {
            all.push("the disk was not idle when this run began".to_owned());
        }
        all
    }
}

/// Returns the warnings of all runs, each once, with its load and broker.
pub fn warnings_of<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Vec<String> {
    let mut all = Vec::new();
    for report in reports {
        let load = format!("{} on {}", report.load(), report.broker_name);
        for warning in report.conditions.load_warnings() {
            let warning = format!("{load}: {warning}");
            if !all.contains(&warning) {
                all.push(warning);
            }
        }
        let run = match report.round {
            0 => load,
            round => format!("{load}, round {round}"),
        };
        for warning in report.round_warnings() {
            all.push(format!("{run}: {warning}"));
        }
    }
    all
}
