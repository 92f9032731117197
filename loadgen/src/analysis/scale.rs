//! The curves of `loadgen scale`: throughput by partitions.

use std::fmt::Write;

use serde::Serialize;

use crate::base::text::grouped;
use crate::report::{Report, brokers_of};

/// A broker's name and its (partitions, records per second) points.
pub type Curve = (String, Vec<(u32, f64)>);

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

/// Returns each broker's curve. Failed and overloaded runs have no point.
pub fn curves(reports: &[Report]) -> Vec<Curve> {
    let point = |report: &Report| {
        let partitions = report.settings.get("partitions")?.as_u64()?;
        let side = report.main_side().filter(|_| report.overload().is_none())?;
        Some((partitions as u32, side.records_per_second?))
    };
    let curve = |name: &str| {
        let runs = reports.iter().filter(|it| it.broker_name == name);
        (name.to_owned(), runs.filter_map(point).collect())
    };
    brokers_of(reports).into_iter().map(curve).collect()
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
