//! `loadgen sweep`: each broker's latency by the offered rate, up to its saturation.
//!
//! The load is an open loop, so no broker gains from having more requests in flight than another.
//! A batch fills for the same time at every rate and for every broker, and that time is part of
//! the latency.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::Ipv4Addr;

use clap::Args;
use thalweg_load::Durability;

use crate::address::Address;
use crate::broker_spec::{BrokerSpec, Entry};
use crate::comparison::Spread;
use crate::external::ExternalBroker;
use crate::numbers::parse_rate;
use crate::observer::LocalBroker;
use crate::output::Output;
use crate::plot::draw_sweep;
use crate::presets::Preset;
use crate::report::{Overload, Percentiles, Report, grouped, warnings_of, with_cluster_note};
use crate::runs::Subject;
use crate::settings::Settings;
use crate::setup::Setup;
use crate::targets::Target;
use crate::versus::{SECONDS_EACH, finish, run_rounds};

/// The preset that gives all other settings, unless there is a workload file.
const PRESET: &str = "open-50k";
pub const RATES: &str = "10k,30k,100k,300k,1m,2m,3m,5m,10m,20m";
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
    /// Sweep only this running broker or cluster, and start none; --against compares several
    #[arg(long, visible_alias = "bootstrap-server", value_name = "HOST:PORT")]
    #[arg(value_parser = Address::parse, value_delimiter = ',')]
    #[arg(conflicts_with_all = ["against", "running_thalweg", "nodes", "tls"])]
    broker: Vec<Address>,
    /// What that broker is called in reports and charts [default: its address]
    #[arg(long, value_name = "NAME", requires = "broker")]
    broker_name: Option<String>,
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
        self.select_broker();
        let base = self.setup.prepare(self.defaults()?)?;
        let rate = self.rates.iter().copied().min();
        Settings {
            rate,
            ..base.clone()
        }
        .check_plan()?;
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
        for warning in warnings_of(targets.iter().flat_map(Target::reports)) {
            let _ = writeln!(summary, "warning: {warning}");
        }
        output.show(&summary);
        let plot = output.plot.take();
        let subject = Subject::Sweep {
            curves: &curves,
            caption: &caption,
        };
        finish(&targets, &base, &machine, subject, &output)?;
        plot.map_or(Ok(()), |name| {
            draw_sweep(&name, output.formats(), &curves, caption)
        })
    }

    /// Makes the broker of `--broker`, if there is one, the only one.
    fn select_broker(&mut self) {
        let Some((address, alternatives)) = self.broker.split_first() else {
            return;
        };
        let broker = ExternalBroker {
            name: self
                .broker_name
                .take()
                .unwrap_or(address.socket.to_string()),
            address: address.clone(),
            alternatives: alternatives.to_vec(),
            local: LocalBroker::default(),
        };
        self.setup.field.against = vec![Entry::Broker(BrokerSpec::Running(broker))];
        self.setup.field.without_thalweg = true;
    }

    /// Returns the defaults. A workload file gets none that shape the load, so that it means the
    /// same as in `run`.
    fn defaults(&self) -> Result<Settings, String> {
        let all = Sweep::defaults()?;
        if self.setup.file.is_none() {
            return Ok(all);
        }
        Ok(Settings {
            rate: all.rate,
            warm_up: all.warm_up,
            seconds: all.seconds,
            ..Settings::default()
        })
    }
}

impl Sweep<'_> {
    pub fn defaults() -> Result<Settings, String> {
        Ok(Settings {
            // Kafka serves one request of a connection at a time, so one would be its limit.
            producers: Some(4),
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
        let mut reports = targets.iter().flat_map(Target::reports);
        let meaning = reports
            .find(|it| it.is_valid())
            .map_or("unknown", Report::latency_meaning);
        let linger = self.base.plan((Ipv4Addr::LOCALHOST, 0).into(), "").linger;
        let caption = format!(
            "Open loop; latency {meaning}, including a linger of {} ms\n\
             Each point is {runs}; a line ends at the highest rate that was kept",
            linger.as_micros() as f64 / 1e3,
        );
        with_cluster_note(&caption, targets.iter().flat_map(Target::reports))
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
