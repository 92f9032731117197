//! The curves of `loadgen sweep`: latency by the offered rate.

use std::collections::BTreeMap;
use std::fmt::Write;

use thalweg_load::Durability;

use crate::base::statistics::{Percentiles, Spread};
use crate::base::text::grouped;
use crate::report::{Overload, Report, brokers_of};

/// The names of `Step::latencies_us`.
pub const PERCENTILES: [&str; 3] = ["p50", "p99", "p99.9"];

/// One broker's results, by rising rate.
#[derive(Debug, Default, PartialEq)]
pub struct LatencyCurve {
    pub broker: String,
    /// The product and its release, if the broker is a Kafka that was started here.
    pub kafka: Option<String>,
    /// The durability according to the broker's topic configs.
    pub durability: Durability,
    pub steps: Vec<Step>,
    pub end: Option<CurveEnd>,
}

/// The rate that has no latencies, and above which the broker was not run.
#[derive(Debug, PartialEq)]
pub struct CurveEnd {
    pub rate: u64,
    pub reason: String,
}

#[derive(Debug, PartialEq)]
pub struct Step {
    pub rate: u64,
    pub latencies_us: [Spread; 3],
}

impl LatencyCurve {
    pub fn all(reports: &[Report]) -> Vec<Self> {
        let brokers = brokers_of(reports).into_iter();
        brokers.map(|it| Self::of(it, reports)).collect()
    }

    /// Returns the curve of `broker` up to the first rate that one of its runs has missed.
    pub fn of(broker: &str, reports: &[Report]) -> Self {
        let mut curve = Self::new(broker);
        let mut by_rate: BTreeMap<u64, Vec<Report>> = BTreeMap::new();
        for report in reports.iter().filter(|it| it.broker_name == broker) {
            let rate = report.rate_wanted.unwrap_or_default() as u64;
            by_rate.entry(rate).or_default().push(report.clone());
            curve.kafka = report
                .broker_version
                .clone()
                .filter(|it| it.starts_with("Kafka "));
        }
        for (rate, runs) in by_rate {
            if curve.end.is_none() {
                curve.add(rate, &runs);
            }
        }
        curve
    }

    pub fn new(broker: &str) -> Self {
        Self {
            broker: broker.to_owned(),
            ..Self::default()
        }
    }

    /// Adds the runs at one rate. Beyond saturation, latency only measures the length of the run.
    pub fn add(&mut self, rate: u64, reports: &[Report]) {
        if let Some(guarantees) = reports.iter().find_map(|it| it.guarantees.as_ref()) {
            self.durability = guarantees.durability;
        }
        let latency = |of: fn(&Percentiles) -> f64| {
            let values = reports.iter().map(|it| it.latency().map(of));
            Spread::of(values.collect::<Option<_>>()?)
        };
        let latencies = [
            latency(|it| it.p50),
            latency(|it| it.p99),
            latency(|it| it.p99_9),
        ];
        if let [Some(p50), Some(p99), Some(p99_9)] = latencies {
            let latencies_us = [p50, p99, p99_9];
            self.steps.push(Step { rate, latencies_us });
        } else {
            let overload = Overload::among(reports).map(|it| it.to_string());
            let reason = overload.unwrap_or("a run has no result".to_owned());
            self.end = Some(CurveEnd { rate, reason });
        }
    }
}

pub fn describe(curves: &[LatencyCurve]) -> String {
    let mut out = "\nlatency in ms: median of all runs; in brackets least and most\n".to_owned();
    for curve in curves {
        let _ = writeln!(out, "{}", curve.broker);
        for step in &curve.steps {
            let _ = write!(out, "  {:>10} records/s", grouped(step.rate as f64));
            for (name, it) in PERCENTILES.iter().zip(step.latencies_us) {
                let [median, min, max] = [it.median, it.min, it.max].map(|us| us / 1e3);
                let _ = write!(out, "  {name} {median:.2} ({min:.2}-{max:.2})");
            }
            out.push('\n');
        }
        let _ = match &curve.end {
            Some(CurveEnd { rate, reason }) => {
                writeln!(out, "  {:>10} records/s  {reason}", grouped(*rate as f64))
            }
            None => writeln!(out, "  not saturated"),
        };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::SideReport;

    fn report(rate_kept: f64, p50: f64) -> Report {
        let (p99, max) = (2.0 * p50, 3.0 * p50);
        let latency_us = Some(Percentiles {
            p50,
            p90: p50,
            p99,
            p99_9: max,
            p99_99: max,
            max,
        });
        Report {
            rate_kept: Some(rate_kept),
            produced: Some(SideReport {
                latency_us,
                ..SideReport::default()
            }),
            ..Report::default()
        }
    }

    #[test]
    fn a_curve_has_medians_and_ends_at_the_first_rate_that_a_run_misses() {
        let mut curve = LatencyCurve::new("a");

        curve.add(
            1_000,
            &[report(1.0, 1e3), report(1.0, 9e3), report(1.0, 2e3)],
        );
        curve.add(
            2_000,
            &[report(1.0, 1e3), report(1.0, 9e3), report(0.6, 2e3)],
        );

        let expected = "1,000 records/s  p50 2.00 (1.00-9.00)  p99 4.00 (2.00-18.00)  \
                        p99.9 6.00 (3.00-27.00)\n       \
                        2,000 records/s  overloaded, kept 60 % in 1 of 3 rounds\n";
        let text = describe(&[curve]);
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn one_failed_run_leaves_its_rate_without_figures() {
        let mut curve = LatencyCurve::new("a");

        curve.add(
            1_000,
            &[report(1.0, 1e3), Report::default(), report(1.0, 2e3)],
        );

        assert_eq!(curve.steps, []);
        assert_eq!(curve.end.unwrap().reason, "a run has no result");
    }
}
