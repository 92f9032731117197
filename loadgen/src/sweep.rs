//! `loadgen sweep`: each broker's latency by the offered rate, up to its saturation.
//!
//! The load is an open loop, so no broker gains from having more requests in flight than another.
//! A batch fills for the same time at every rate and for every broker, and that time is part of
//! the latency.

use std::fmt::Write;

use clap::Args;

use crate::comparison::Spread;
use crate::contenders::{Contender, Field};
use crate::limits::Bounds;
use crate::numbers::parse_rate;
use crate::output::Output;
use crate::plot::draw_sweep;
use crate::presets::Preset;
use crate::report::{Percentiles, Report, grouped};
use crate::settings::Settings;
use crate::versus::{SECONDS_EACH, finish, in_turn};

/// The preset that gives all other settings.
const PRESET: &str = "open-50k";
/// A broker that takes less than this share of the offered rate is saturated.
const RATE_KEPT_MIN: f64 = 0.95;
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
        default_value = "10k,30k,100k,300k,1m,2m,3m,5m,10m,20m"
    )]
    rates: Vec<u64>,
    /// How often each broker runs at each rate; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    repeats: u16,
    #[command(flatten)]
    field: Field,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    output: Output,
}

/// One broker's results, by rising rate.
#[derive(Debug, Default, PartialEq)]
pub struct LatencyCurve {
    pub broker: String,
    pub steps: Vec<Step>,
    /// Why the broker was not run at higher rates.
    end: Option<String>,
}

#[derive(Debug, PartialEq)]
pub struct Step {
    pub rate: u64,
    pub latencies_us: [Spread; 3],
}

impl SweepArguments {
    pub fn run(mut self) -> Result<(), String> {
        if self.settings.rate.is_some() || self.settings.load.is_some() {
            return Err("a sweep takes --rates, not --rate or --load".to_owned());
        }
        self.rates.sort_unstable();
        self.rates.dedup();
        self.field.replicate(&mut self.settings);
        let preset = Preset::named(PRESET)?.settings(false);
        let base = self.settings.clone().or(Settings {
            linger_ms: Some(1.0),
            batch_bytes: Some(512 << 10),
            warm_up: Some(1.0),
            seconds: Some(4.0),
            ..preset.clone()
        });
        self.settings.check_flags(&base)?;
        self.field.check()?;
        self.field.create_data_dir()?;
        self.output.check()?;
        let before = self.field.measure(SECONDS_EACH)?;
        // The preset's small batches make enough requests for a JVM to compile their path.
        let mut contenders = self.field.start(&self.settings.clone().or(preset))?;
        let curves = self.sweep(&mut contenders, &base)?;
        let machine = Bounds::of(before, self.field.measure(SECONDS_EACH)?);
        for contender in &mut contenders {
            contender.hold_against(machine.marks);
        }
        let mut summary = describe(&curves);
        machine.write(&mut summary);
        self.output.show(&summary);
        let plot = self.output.plot.take();
        finish(&contenders, &base, &machine, &[], &self.output)?;
        let about = format!(
            "open loop, including up to {} ms in which a batch fills; median of {} runs; a line \
             ends at the highest rate that was kept",
            base.linger_ms.unwrap_or_default(),
            self.repeats
        );
        plot.map_or(Ok(()), |name| {
            draw_sweep(&name, self.output.formats(), &curves, about)
        })
    }

    fn sweep(
        &self,
        contenders: &mut [Contender],
        base: &Settings,
    ) -> Result<Vec<LatencyCurve>, String> {
        let mut curves: Vec<_> = contenders
            .iter()
            .map(|it| LatencyCurve::new(&it.name))
            .collect();
        for rate in self.rates.iter().copied() {
            let settings = Settings {
                rate: Some(rate),
                ..base.clone()
            };
            let all = contenders.iter_mut().zip(&mut curves);
            let running = all.filter(|(_, curve)| curve.end.is_none());
            let mut running: Vec<_> = running.map(|(it, curve)| (it, curve, Vec::new())).collect();
            in_turn(
                self.repeats.into(),
                &mut running,
                |_, (contender, _, reports)| {
                    let report = contender.run(&format!("rate-{rate}"), &settings)?;
                    self.output.show(&report.table());
                    reports.push(report.clone());
                    Ok(())
                },
            )?;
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

fn describe(curves: &[LatencyCurve]) -> String {
    let mut out = "\nlatency in ms: median of all runs; in brackets least and most\n".to_owned();
    for curve in curves {
        let _ = writeln!(out, "{}", curve.broker);
        for step in &curve.steps {
            let _ = write!(out, "  {:>10} records/s", grouped(step.rate as f64));
            for (name, it) in PERCENTILES.iter().zip(step.latencies_us) {
                let [median, least, most] = [it.median, it.least, it.most].map(|us| us / 1e3);
                let _ = write!(out, "  {name} {median:.2} ({least:.2}-{most:.2})");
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
