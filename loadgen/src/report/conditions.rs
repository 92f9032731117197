//! The conditions of a run that decide whether it is comparable, and the warnings about them.

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use thalweg_base::ByteCount;

use super::Report;
use crate::brokers::VOLUME_NOTE;
use crate::observer::Samples;
use crate::steady_state::SteadyState;
use crate::targets::{Saturation, WarmUp};
use crate::throttle::DutyCycle;

/// The share of steal time from which a run is marked. It is enough to determine a p99.
const STEAL_SHARE_MARKED: f64 = 0.02;
/// The share of the JIT compiler from which a run is marked: twice that which ends a warm-up.
const COMPILER_SHARE_MARKED: f64 = 0.1;
/// With less idle time than this on its CPUs, a broker's latency is mostly the wait for one.
const IDLE_SHARE_MIN: f64 = 0.1;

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
    pub(super) fn between(before: &Samples, after: &Samples) -> Self {
        let steal = before.steal.zip(after.steal);
        let jvm = before.jvm.as_ref().zip(after.jvm.as_ref());
        let idle = before.idle.as_ref().zip(after.idle.as_ref());
        Self {
            broker_cpus: after.idle.as_ref().map(|it| it.cpus.clone()),
            idle_share: idle.and_then(|(before, after)| after.share_since(before)),
            steal_share: steal.and_then(|(before, after)| after.share_since(before)),
            compiler_share: jvm.and_then(|(before, after)| after.compiler_share_since(before)),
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

    /// Returns every reason to distrust the figures of this run.
    pub fn warnings(&self) -> Vec<String> {
        [self.conditions.load_warnings(), self.round_warnings()].concat()
    }

    fn round_warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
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
        let load = format!("{} on {}", report.name, report.broker_name);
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
