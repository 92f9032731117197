//! Prepares a broker for a load before its first round: chooses the segments, warms the broker up,
//! and finds the number of producers. The modules of `run` make the decisions.

use std::time::Instant;

use super::perf_tools::PerfTools;
use super::target::Target;
use crate::base::interrupt::is_interrupted;
use crate::base::text::counted;
use crate::brokers::kills::KillPlan;
use crate::report::{Conditions, Report};
use crate::run::observer::JvmSample;
use crate::run::saturation::Saturation;
use crate::run::segments::{free_bytes, reduced_segment_bytes};
use crate::run::warm_up::{WARM_UP_SECONDS_MAX, WarmUp, WarmUpRule, WarmUpStep};
use crate::workload::settings::Settings;

/// A shorter run only tries the command, as with `--smoke`. It gets no probes, and by default a
/// warm-up of its own length.
const MEASUREMENT_SECONDS_MIN: f64 = 1.0;
const PROBE_SECONDS: f64 = 3.0;
/// The most that an unmeasured run writes for its consumers before it begins.
const FILL_BYTES_MAX: u64 = 256 << 20;

/// What the command line says about the preparation.
#[derive(Clone, Copy, Default)]
pub struct PreparationFlags {
    pub warm_up_seconds_max: Option<f64>,
    pub steady_state_seconds_max: Option<f64>,
    pub keeps_producers: bool,
}

/// The result of preparing a broker for one load.
#[derive(Clone)]
pub struct Preparation {
    /// The load's name and settings as they were requested, which identify its later rounds.
    load: String,
    /// The settings with this broker's producers and segments.
    pub settings: Settings,
    warm_up: Option<WarmUp>,
    seeks_highest_rate: bool,
    saturation: Option<Saturation>,
    reduced_segment_bytes: Option<u64>,
}

impl Preparation {
    /// Adds the preparation to the conditions of a run.
    pub fn record(self, conditions: &mut Conditions) {
        conditions.warm_up = self.warm_up;
        conditions.seeks_highest_rate = self.seeks_highest_rate;
        conditions.saturation = self.saturation;
        conditions.reduced_segment_bytes = self.reduced_segment_bytes;
    }
}

impl Target {
    /// Prepares the broker for a load, unless an earlier run had the same one.
    pub(super) fn prepare_for(&mut self, name: &str, settings: &Settings) -> Preparation {
        let load = format!("{name} {settings:?}");
        if let Some(known) = self.preparations.iter().find(|it| it.load == load) {
            return known.clone();
        }
        let mut settings = settings.clone();
        let reduced_segment_bytes = self.fit_segments(&mut settings);
        let mut warm_up = self.warm_up(name, &settings, 0.0);
        let seeks_highest_rate =
            trial_seconds(&settings).is_none() && Saturation::applies_to(name, &settings);
        let is_probed = seeks_highest_rate && !self.flags.keeps_producers;
        let saturation = is_probed.then(|| self.saturate(name, &settings));
        let producers = saturation.as_ref().map(|it| it.producers);
        if producers.is_some() && producers != settings.producers {
            settings.producers = producers;
            // More connections may use code that is not compiled yet.
            if let Some(first) = warm_up.filter(|it| it.warning().is_none()) {
                warm_up = self.warm_up(name, &settings, first.seconds).or(warm_up);
            }
        }
        let preparation = Preparation {
            load,
            settings,
            warm_up,
            seeks_highest_rate,
            saturation,
            reduced_segment_bytes,
        };
        self.preparations.push(preparation.clone());
        preparation
    }

    /// Sets and returns a smaller `segment.bytes` if the broker's disk requires one.
    fn fit_segments(&self, settings: &mut Settings) -> Option<u64> {
        let data = self.local.data.as_deref().filter(|_| !self.is_thalweg)?;
        let bytes = reduced_segment_bytes(&settings.plan(self.address, ""), free_bytes(data)?)?;
        let configs = settings.configs.get_or_insert_default();
        configs.push(format!("segment.bytes={bytes}"));
        Some(bytes)
    }

    /// Warms the broker up within what `seconds_used` have left of the limit.
    fn warm_up(&mut self, name: &str, settings: &Settings, seconds_used: f64) -> Option<WarmUp> {
        let rule = self.warm_up_rule(trial_seconds(settings), seconds_used)?;
        let mut stored_bytes = 0;
        let mut warm_up = rule.apply(|seconds| {
            let begun = Instant::now();
            // The steps do not wait for an idle disk, because their speed is not reported.
            let ran = self.apply_load(name, &shortened(settings, seconds), &KillPlan::default());
            stored_bytes = ran
                .as_ref()
                .map_or(0, |it| it.1.produced.bytes.max(it.1.consumed.bytes));
            let report = valid(ran.map(|it| it.0));
            let compiler_share = report.as_ref().and_then(|it| it.conditions.compiler_share);
            let note = compiler_share.map(|it| format!(": JIT compiler at {:.1} %", 100.0 * it));
            let note = note.unwrap_or_default();
            eprintln!("warming {} for {seconds:.1} s{note}", self.name);
            WarmUpStep {
                seconds: begun.elapsed().as_secs_f64(),
                compiler_share,
                is_valid: report.is_some(),
            }
        })?;
        self.settle(stored_bytes);
        warm_up.seconds += seconds_used;
        Some(warm_up)
    }

    /// Warms the broker up with Apache's tools, whose runs have a number of records.
    pub fn warm_up_with_tools(&mut self, tools: &PerfTools, is_smoke: bool) -> Option<WarmUp> {
        let rule = self.warm_up_rule(is_smoke.then_some(0.0), 0.0)?;
        rule.apply(|_| {
            eprintln!("warming {}", self.name);
            let begun = Instant::now();
            let before = JvmSample::of(&self.local.pids);
            let report = valid(self.run_tools(tools).map(|it| it.0));
            let after = JvmSample::of(&self.local.pids);
            WarmUpStep {
                seconds: begun.elapsed().as_secs_f64(),
                compiler_share: before.and_then(|before| after?.compiler_share_since(&before)),
                is_valid: report.is_some(),
            }
        })
    }

    fn warm_up_rule(&self, trial_seconds: Option<f64>, seconds_used: f64) -> Option<WarmUpRule> {
        let limit = self.flags.warm_up_seconds_max.or(trial_seconds);
        (!self.is_thalweg).then(|| WarmUpRule {
            seconds_max: limit.unwrap_or(WARM_UP_SECONDS_MAX) - seconds_used,
            is_observed: JvmSample::of(&self.local.pids).is_some(),
            is_first_load: self.preparations.is_empty(),
        })
    }

    fn saturate(&mut self, name: &str, settings: &Settings) -> Saturation {
        let seconds = settings.seconds.unwrap_or(PROBE_SECONDS).min(PROBE_SECONDS);
        let first = settings.plan(self.address, "").producers;
        Saturation::search(first, |producers| {
            let clients = counted(producers.into(), "producer");
            eprintln!("probing {} with {clients}", self.name);
            let probe = Settings {
                producers: Some(producers),
                ..shortened(settings, seconds)
            };
            let ran = self.measure(name, &probe, &KillPlan::default());
            valid(ran.map(|it| it.0))?.main_side()?.records_per_second
        })
    }
}

/// Returns the length of a run that is too short to be a measurement.
pub(super) fn trial_seconds(settings: &Settings) -> Option<f64> {
    settings.seconds.filter(|it| *it < MEASUREMENT_SECONDS_MIN)
}

/// Returns the same load with no phase longer than `seconds`.
fn shortened(settings: &Settings, seconds: f64) -> Settings {
    Settings {
        seconds: Some(seconds),
        records: None,
        warm_up: settings.warm_up.map(|it| it.min(seconds)),
        lead: settings.lead.map(|it| it.min(seconds)),
        fill: settings.fill.map(|it| it.min(FILL_BYTES_MAX)),
        backlog: settings.backlog.map(|it| it.min(FILL_BYTES_MAX)),
        ..settings.clone()
    }
}

/// Returns the report of a valid run, and prints why another one failed.
fn valid(ran: Result<Report, String>) -> Option<Report> {
    match ran {
        _ if is_interrupted() => {}
        Ok(report) if report.is_valid() => return Some(report),
        Ok(report) => eprint!("{}", report.table()),
        Err(error) => eprintln!("loadgen: {error}"),
    }
    None
}
