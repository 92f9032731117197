//! `loadgen sweep`: each broker's latency by the offered rate, up to its saturation.
//!
//! The load is an open loop, so no broker gains from having more requests in flight than another.
//! A batch fills for the same time at every rate and for every broker, and that time is part of
//! the latency.

use std::collections::BTreeSet;
use std::fmt::Write;

use clap::Args;
use thalweg_load::Durability;

use crate::comparison::Spread;
use crate::numbers::parse_rate;
use crate::output::Output;
use crate::plot::draw_sweep;
use crate::presets::Preset;
use crate::report::{Percentiles, Report, grouped, with_shared_cores};
use crate::settings::Settings;
use crate::setup::Setup;
use crate::targets::Target;
use crate::versus::{SECONDS_EACH, finish, run_rounds};

/// The preset that gives all other settings.
const PRESET: &str = "open-50k";
pub const RATES: &str = "10k,30k,100k,300k,1m,2m,3m,5m,10m,20m";
/// A broker that takes less than this share of the offered rate is saturated.
pub const RATE_KEPT_MIN: f64 = 0.95;
/// The names of `Step::latencies_us`.
pub const PERCENTILES: [&str; 3] = ["p50", "p99", "p99.9"];

#[derive(Args)]
#[command(mut_arg("against", |it| it.default_value("thalweg-relaxed,kafka,kafka-flushed")))]
pub struct SweepArguments {
    /// The offered rates in records per second. A broker is not run above the first that it misses
    #[arg(
        long,
        value_parser = parse_rate,
        value_delimiter = ',',
        default_value = RATES
    )]
    rates: Vec<u64>,
    /// How often each broker runs at each rate; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    repeats: u16,
    #[command(flatten)]
    setup: Setup,
}

/// One broker's results, by rising rate.
#[derive(Debug, Default, PartialEq)]
pub struct LatencyCurve {
    pub broker: String,
    /// Kafka's version, if it was started here.
    pub version: Option<String>,
    /// The durability according to the broker's topic configs.
    pub durability: Durability,
    pub steps: Vec<Step>,
    /// Why the broker was not run at higher rates.
    end: Option<String>,
}

#[derive(Debug, PartialEq)]
pub struct Step {
    pub rate: u64,
    pub latencies_us: [Spread; 3],
}

/// The runs of a sweep.
pub struct Sweep<'a> {
    pub rates: &'a [u64],
    pub repeats: usize,
    /// All settings but the rate.
    pub base: &'a Settings,
}

impl SweepArguments {
    pub fn run(mut self) -> Result<(), String> {
        if self.setup.settings.rate.is_some() || self.setup.settings.load.is_some() {
            return Err("a sweep takes --rates, not --rate or --load".to_owned());
        }
        let base = self.setup.prepare(Sweep::defaults()?)?;
        let Setup {
            field, mut output, ..
        } = self.setup;
        let before = field.measure(SECONDS_EACH)?;
        let mut targets = field.start()?;
        let sweep = Sweep {
            rates: &self.rates,
            repeats: self.repeats.into(),
            base: &base,
        };
        let curves = sweep.run(&mut targets, &output)?;
        let machine = field.measure_after(before, SECONDS_EACH, &mut targets)?;
        let caption = sweep.caption(&targets);
        let mut summary = format!("\n{caption}{}", describe(&curves));
        machine.write(&mut summary);
        output.show(&summary);
        let plot = output.plot.take();
        finish(&targets, &base, &machine, &[], &output)?;
        plot.map_or(Ok(()), |name| {
            draw_sweep(&name, output.formats(), &curves, caption)
        })
    }
}

impl Sweep<'_> {
    pub fn defaults() -> Result<Settings, String> {
        Ok(Settings {
            linger_ms: Some(1.0),
            batch_bytes: Some(512 << 10),
            warm_up: Some(1.0),
            seconds: Some(4.0),
            ..Preset::named(PRESET)?.settings(false)
        })
    }

    /// Returns the chart's two-line caption.
    pub fn caption(&self, targets: &[Target]) -> String {
        let runs = match self.repeats {
            1 => "one run".to_owned(),
            count => format!("the median of {count} runs"),
        };
        let caption = format!(
            "Open loop; latency until the acknowledgement, including up to {} ms in which a batch \
             fills\nEach point is {runs}; a line ends at the highest rate that was kept",
            self.base.linger_ms.unwrap_or_default(),
        );
        with_shared_cores(&caption, targets.iter().flat_map(Target::reports))
    }

    pub fn run(
        &self,
        targets: &mut [Target],
        output: &Output,
    ) -> Result<Vec<LatencyCurve>, String> {
        let mut curves: Vec<_> = targets
            .iter()
            .map(|it| LatencyCurve {
                version: it.version.clone(),
                ..LatencyCurve::new(&it.name)
            })
            .collect();
        for rate in BTreeSet::from_iter(self.rates.iter().copied()) {
            let settings = Settings {
                rate: Some(rate),
                ..self.base.clone()
            };
            let all = targets.iter_mut().zip(&mut curves);
            let running = all.filter(|(_, curve)| curve.end.is_none());
            let mut running: Vec<_> = running.map(|(it, curve)| (it, curve, Vec::new())).collect();
            run_rounds(self.repeats, &mut running, |_, (target, _, reports)| {
                let report = target.run(&format!("rate-{rate}"), &settings)?;
                output.show(&report.table());
                reports.push(report.clone());
                Ok(())
            })?;
            for (_, curve, reports) in running {
                curve.add(rate, &reports);
            }
        }
        Ok(curves)
    }
}

impl LatencyCurve {
    pub fn new(broker: &str) -> Self {
        Self {
            broker: broker.to_owned(),
            ..Self::default()
        }
    }

    /// Adds the runs at one rate. Beyond saturation, latency only measures the length of the run.
    fn add(&mut self, rate: u64, reports: &[Report]) {
        if let Some(guarantees) = reports.iter().find_map(|it| it.guarantees.as_ref()) {
            self.durability = guarantees.durability;
        }
        let spread = |of: &dyn Fn(&Report) -> Option<f64>| {
            Spread::of(reports.iter().map(of).collect::<Option<_>>()?)
        };
        let latency = |of: fn(&Percentiles) -> f64| spread(&|it| it.latency().map(of));
        let latencies = [
            latency(|it| it.p50),
            latency(|it| it.p99),
            latency(|it| it.p99_9),
        ];
        let offered = grouped(rate as f64);
        match (spread(&|it| it.rate_kept), latencies) {
            (Some(kept), _) if kept.median < RATE_KEPT_MIN => {
                let percent = 100.0 * kept.median;
                self.end = Some(format!("saturated: {percent:.0} % of {offered} records/s"));
            }
            (Some(_), [Some(p50), Some(p99), Some(p99_9)]) => {
                let latencies_us = [p50, p99, p99_9];
                self.steps.push(Step { rate, latencies_us });
            }
            _ => self.end = Some(format!("a run at {offered} records/s has no result")),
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
        let _ = writeln!(out, "  {}", curve.end.as_deref().unwrap_or("not saturated"));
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
    fn a_curve_has_medians_and_ends_at_the_first_rate_that_most_runs_miss() {
        let mut curve = LatencyCurve::new("a");

        curve.add(
            1_000,
            &[report(1.0, 1e3), report(0.5, 9e3), report(1.0, 2e3)],
        );
        curve.add(
            2_000,
            &[report(1.0, 1e3), report(0.5, 9e3), report(0.6, 2e3)],
        );

        let expected = "1,000 records/s  p50 2.00 (1.00-9.00)  p99 4.00 (2.00-18.00)  \
                        p99.9 6.00 (3.00-27.00)\n  saturated: 60 % of 2,000 records/s\n";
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
        assert_eq!(curve.end.unwrap(), "a run at 1,000 records/s has no result");
    }
}
