//! `loadgen sweep`: each broker's latency by the offered rate, up to its saturation.
//!
//! The load is an open loop, so no broker gains from having more requests in flight than another.
//! A batch fills for the same time at every rate and for every broker, and that time is part of
//! the latency.

use std::collections::BTreeSet;
use std::fmt::Write;

use clap::Args;

use super::setup::{SECONDS_EACH, Setup};
use crate::analysis::sweep::{LatencyCurve, describe};
use crate::base::address::Address;
use crate::base::failure::Failure;
use crate::base::interrupt::catch_signals;
use crate::base::numbers::parse_rate;
use crate::brokers::external::ExternalBroker;
use crate::brokers::local::LocalBroker;
use crate::brokers::spec::{BrokerSpec, Entry};
use crate::experiment::rounds::{Experiment, Runs};
use crate::experiment::target::Target;
use crate::render::output::Output;
use crate::render::session::{Session, Subject};
use crate::report::{Report, warnings_of, with_cluster_note};
use crate::workload::presets::Preset;
use crate::workload::settings::Settings;
use crate::workload::variation::Variant;

/// The preset that gives all other settings, unless there is a workload file.
const PRESET: &str = "open-50k";
pub const RATES: &str = "10k,30k,100k,300k,1m,2m,3m,5m,10m,20m";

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

/// Rounds in which the rate is varied.
pub struct Sweep {
    steps: Vec<Variant>,
    repeats: usize,
}

impl SweepArguments {
    pub fn run(mut self) -> Result<(), Failure> {
        if self.setup.settings.rate.is_some() || self.setup.settings.load.is_some() {
            return Err("a sweep takes --rates, not --rate or --load"
                .to_owned()
                .into());
        }
        self.select_broker();
        let base = self.setup.merged(self.defaults()?)?;
        let sweep = Sweep::new(
            &base,
            &self.setup.settings,
            &self.rates,
            self.repeats.into(),
        )?;
        self.setup.check()?;
        let (field, conclusion) = (&self.setup.field, &self.setup.conclusion);
        let before = field.measure(SECONDS_EACH)?;
        let mut targets = field.start()?;
        catch_signals()?;
        let mut targets = Vec::from_iter(&mut targets);
        let mut runs = sweep.run(&mut targets, &conclusion.output);
        let machine = field.measure_after(before, SECONDS_EACH, &targets, &mut runs)?;
        let (curves, caption) = (
            LatencyCurve::all(&runs.reports),
            sweep.caption(&runs.reports),
        );
        let mut summary = format!("\n{caption}{}", describe(&curves));
        machine.write(&mut summary);
        for warning in warnings_of(&runs.reports) {
            let _ = writeln!(summary, "warning: {warning}");
        }
        conclusion.output.show(&summary);
        let session = Session {
            kafka_version: field.started_kafka(),
            ..runs.session(Some(&machine))
        };
        let subject = Subject::Sweep {
            curves: &curves,
            caption: &caption,
        };
        conclusion.finish(&runs, &session, subject)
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

impl Sweep {
    pub fn new(
        base: &Settings,
        flags: &Settings,
        rates: &[u64],
        repeats: usize,
    ) -> Result<Self, String> {
        let steps = Variant::steps(base, flags, "rate", BTreeSet::from_iter(rates))?;
        Ok(Self { steps, repeats })
    }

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
    pub fn caption(&self, reports: &[Report]) -> String {
        let runs = match self.repeats {
            1 => "one run".to_owned(),
            count => format!("the median of {count} runs"),
        };
        let meaning = reports
            .iter()
            .find(|it| it.is_valid())
            .map_or("unknown", Report::latency_meaning);
        let linger = self.steps[0].settings.offline_plan().linger;
        let caption = format!(
            "Open loop; latency {meaning}, including a linger of {} ms\n\
             Each point is {runs}; a line ends at the highest rate that was kept",
            linger.as_micros() as f64 / 1e3,
        );
        with_cluster_note(&caption, reports)
    }

    /// Runs no broker above a rate that it has missed.
    pub fn run(&self, targets: &mut [&mut Target], output: &Output) -> Runs {
        let show = |table: &str| output.show(table);
        let experiment = Experiment {
            is_skipped: &|step, broker, reports| {
                let end = LatencyCurve::of(broker, reports).end;
                end.is_some_and(|it| step.settings.rate > Some(it.rate))
            },
            ..Experiment::new(&self.steps, self.repeats, &show)
        };
        experiment.run(targets)
    }
}
