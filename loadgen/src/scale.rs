//! `loadgen scale`: throughput by partition count (scenario 7), with all brokers on one chart.

use std::fmt::Write;

use clap::Args;
use serde::Serialize;

use crate::broker_spec::THALWEG;
use crate::output::Output;
use crate::plot::{Curve, draw_scaling};
use crate::presets::Preset;
use crate::report::{Report, grouped};
use crate::runs::Subject;
use crate::settings::Settings;
use crate::setup::Setup;
use crate::targets::Target;
use crate::versus::{SECONDS_EACH, finish};

/// The preset that supplies all settings but the partition count.
pub const BASE_PRESET: &str = "partitions-1";

#[derive(Args)]
pub struct ScaleArguments {
    /// How many partitions in each step
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1,10,100,1000,10000,70000,140000"
    )]
    steps: Vec<u32>,
    /// Maximum partitions for the other brokers; Kafka is designed for about 4,000 per broker
    #[arg(long, default_value_t = 4_000)]
    rivals_up_to: u32,
    /// Half a second for each run
    #[arg(long)]
    smoke: bool,
    #[command(flatten)]
    setup: Setup,
}

impl ScaleArguments {
    pub fn run(mut self) -> Result<(), String> {
        let base = self
            .setup
            .prepare(Preset::named(BASE_PRESET)?.settings(self.smoke))?;
        let Setup { field, output, .. } = &self.setup;
        let before = field.measure(SECONDS_EACH)?;
        let mut targets = field.start()?;
        let scaling = ScalingRun {
            steps: &self.steps,
            rivals_up_to: self.rivals_up_to,
            base: &base,
        };
        let curves = scaling.run(&mut targets, output)?;
        let machine = field.measure_after(before, SECONDS_EACH, &mut targets)?;
        output.show(&describe(&curves));
        output.show(&describe_conditions(
            targets.iter().flat_map(Target::reports),
        ));
        let reports = || targets.iter().flat_map(Target::reports);
        let holds = reports().all(Report::is_valid);
        if let Some(file) = output.plot.as_ref().filter(|_| holds) {
            draw_scaling(file, output.formats(), curves.clone(), reports())?;
        }
        let output = Output {
            plot: None,
            ..output.clone()
        };
        finish(&targets, &base, &machine, Subject::Scale(&curves), &output)
    }
}

/// A series of runs of each broker at increasing partition counts.
pub struct ScalingRun<'a> {
    pub steps: &'a [u32],
    pub rivals_up_to: u32,
    pub base: &'a Settings,
}

impl ScalingRun<'_> {
    pub fn run(&self, targets: &mut [Target], output: &Output) -> Result<Vec<Curve>, String> {
        let mut curves = vec![Vec::new(); targets.len()];
        for partitions in self.steps {
            for (target, curve) in targets.iter_mut().zip(&mut curves) {
                if target.name != THALWEG && *partitions > self.rivals_up_to {
                    continue;
                }
                let settings = Settings {
                    partitions: Some(*partitions),
                    ..self.base.clone()
                };
                let name = format!("partitions-{partitions}");
                let report = target.run(&name, &settings)?;
                output.show(&report.table());
                let side = report.main_side().filter(|_| report.overload().is_none());
                if let Some(rate) = side.and_then(|it| it.records_per_second) {
                    curve.push((*partitions, rate));
                }
            }
        }
        let names = targets.iter().map(|it| it.name.clone());
        Ok(names.zip(curves).collect())
    }
}

/// One point of a broker's scaling curve in the JSON output.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Point {
    pub broker_name: String,
    pub partitions: u32,
    pub records_per_second: f64,
    /// The rate as a fraction of this broker's best rate.
    pub of_best: f64,
}

impl Point {
    /// Flattens the curves into points, by broker and step. Failed and overloaded runs have none.
    pub fn of(curves: &[Curve]) -> Vec<Self> {
        let of_one = |(name, curve): &Curve| {
            let best = best(curve);
            let points = curve.iter().map(move |(partitions, rate)| Self {
                broker_name: name.clone(),
                partitions: *partitions,
                records_per_second: *rate,
                of_best: rate / best,
            });
            points.collect::<Vec<_>>()
        };
        curves.iter().flat_map(of_one).collect()
    }
}

fn best(curve: &[(u32, f64)]) -> f64 {
    curve.iter().map(|it| it.1).fold(0.0, f64::max)
}

/// Formats each rate, also as a percentage of the broker's best.
pub fn describe(curves: &[Curve]) -> String {
    let mut out = String::new();
    for (name, curve) in curves {
        let _ = writeln!(out, "{name}");
        for (partitions, rate) in curve {
            let share = 100.0 * rate / best(curve);
            let count = grouped(f64::from(*partitions));
            let rate = grouped(*rate);
            let _ = writeln!(
                out,
                "  {count:>9} partitions {rate:>12} records/s {share:>6.1} %"
            );
        }
    }
    out
}

/// Formats the producers that were chosen for each run, and its warnings.
pub fn describe_conditions<'a>(reports: impl IntoIterator<Item = &'a Report>) -> String {
    let mut out = String::new();
    for report in reports {
        let run = format!("{} on {}", report.name, report.broker_name);
        if let Some(saturation) = &report.conditions.saturation {
            let _ = writeln!(out, "{run}: {} producers", saturation.producers);
        }
        for warning in report.warnings() {
            let _ = writeln!(out, "warning: {run}: {warning}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_is_reported_relative_to_its_best_point() {
        let curves = [
            ("a".to_string(), vec![(1, 50.0), (1_000, 200.0)]),
            ("none of whose runs held".to_string(), Vec::new()),
        ];

        let text = describe(&curves);
        let points = Point::of(&curves);

        assert!(
            text.contains("1 partitions           50 records/s   25.0 %"),
            "{text}"
        );
        assert!(
            text.contains("1,000 partitions          200 records/s  100.0 %"),
            "{text}"
        );
        let shares = points
            .iter()
            .map(|it| (it.broker_name.as_str(), it.partitions, it.of_best));
        let expected = [("a", 1, 0.25), ("a", 1_000, 1.0)];
        assert_eq!(shares.collect::<Vec<_>>(), expected);
    }
}
