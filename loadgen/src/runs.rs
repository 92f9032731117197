//! One run from the command line: settings to plan, plan to outcome, outcome to report.

mod files;
pub mod provenance;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use thalweg_client::Connector;
use thalweg_load::{Outcome, Plan, Workload};

pub use files::{Session, Subject, write, write_with};
pub use provenance::{machine_and_date, origin};

use crate::address::Address;
use crate::affinity::pin;
use crate::comparison::{BrokerRuns, Comparison};
use crate::external::first_responsive;
use crate::failure::Failure;
use crate::limits::{Baseline, MachineLimits, Measured};
use crate::metrics::MetricsUrl;
use crate::numbers::parse_percent;
use crate::observer::{LocalBroker, RunObserver};
use crate::output::{Output, print};
use crate::presets::{PRESETS, Preset};
use crate::record_times::RecordTimesFile;
use crate::replay::Primer;
use crate::report::{Report, warnings_of};
use crate::search::{Search, SearchArguments};
use crate::security::CommandConfig;
use crate::settings::{Kind, Settings};

/// Seconds per configuration when the device is measured before and after a run.
const SECONDS_EACH: f64 = 0.12;
/// The length of a run's name within its topic's name, which Kafka limits to 249 characters.
const NAME_CHARS_MAX: usize = 100;

/// Flags shared by the commands that run a load against one broker.
#[derive(Args, Clone, Debug)]
pub struct RunArguments {
    /// Bootstrap brokers, separated by commas; the first that responds is used
    #[arg(
        long,
        visible_alias = "bootstrap-server",
        default_value = "127.0.0.1:9092",
        value_parser = Address::parse,
        value_delimiter = ','
    )]
    pub broker: Vec<Address>,
    #[command(flatten)]
    pub security: CommandConfig,
    /// What the broker is called in reports and charts [default: its address]
    #[arg(long, value_name = "NAME")]
    pub broker_name: Option<String>,
    /// A scenario by name; `loadgen presets` lists them
    #[arg(long)]
    pub preset: Option<String>,
    /// The preset's small size
    #[arg(long)]
    pub smoke: bool,
    /// A workload file in TOML
    #[arg(long)]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub settings: Settings,
    /// Topic to create; a unique name by default
    #[arg(long)]
    pub topic: Option<String>,
    /// Do not delete the topic after the run
    #[arg(long)]
    pub keep_topic: bool,
    /// A local broker's process id, to report its CPU, memory and disk flushes; for a cluster, a
    /// comma-separated list, whose sum is reported
    #[arg(long, value_delimiter = ',')]
    pub broker_pid: Vec<u32>,
    /// A local broker's data directory, whose disk is measured; by default the disk is found from
    /// the open files of the process
    #[arg(long)]
    pub broker_data: Option<PathBuf>,
    /// Where a local Thalweg serves metrics, such as http://127.0.0.1:9644/metrics: the longest
    /// stall of each shard, the share of steered requests and their time per stage are reported
    #[arg(long, value_name = "URL", value_parser = MetricsUrl::parse)]
    pub broker_metrics: Option<MetricsUrl>,
    /// Write when every 16th consumed record was due and received, as CSV in seconds of
    /// CLOCK_MONOTONIC; needs a fixed rate and tailing consumers
    #[arg(long, value_name = "FILE", conflicts_with = "max_p99")]
    pub record_times: Option<PathBuf>,
    /// Output of `loadgen limits --json`, to print results relative to those limits. Otherwise,
    /// with --broker-data, the device is measured for two seconds before and after the run, and the
    /// better result is used
    #[arg(long)]
    pub limits: Option<PathBuf>,
    /// Do not measure the device
    #[arg(long)]
    pub no_limits: bool,
    /// With --rate or --load: exit with 3 if the producers fall short of the rate by more than this
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0, value_parser = parse_percent)]
    pub rate_tolerance: f64,
    #[command(flatten)]
    pub search: SearchArguments,
    #[command(flatten)]
    pub output: Output,
}

impl RunArguments {
    /// Runs the end-to-end workload, by default with the `end-to-end` preset.
    pub fn run_end_to_end(mut self) -> Result<(), Failure> {
        self.preset.get_or_insert_with(|| "end-to-end".to_string());
        self.run(Some(Kind::EndToEnd))
    }

    pub fn run(self, workload: Option<Kind>) -> Result<(), Failure> {
        let (name, settings) = self.settings(workload)?;
        self.output.check()?;
        // Scrape once before the run, so that a wrong URL fails early.
        (self.broker_metrics.as_ref().map(MetricsUrl::read)).transpose()?;
        let connector = &self.security.read()?.connector;
        let address = first_responsive(&self.broker, connector)?.socket;
        if let Some(search) = self.search.search(&settings, address)? {
            return self.run_search(search, settings, address, connector);
        }
        let before = self.machine()?;
        // Pin before the probe, so that it measures the maximum rate on the same cores.
        let pinned = pin(settings.pin.as_deref())?;
        let broker = self.name_of(address);
        let topic = self.topic.clone().unwrap_or_else(|| fresh_topic(&name));
        let settings = settings
            .on_cluster(address, connector, &topic)?
            .resolve_load(|probe| {
                let plan = probe.plan(address, &fresh_topic("probe"));
                let local = LocalBroker::default();
                let (report, _) = measure("probe", &broker, &plan, connector, local)?;
                report.produced_rate()
            })?;
        let mut plan = settings.plan(address, &topic);
        plan.keep_topic = self.keep_topic;
        plan.samples_records = self.record_times.is_some();
        self.announce_defaults(&settings);
        let (mut report, outcome) = self.measure(&name, &broker, &plan, connector)?;
        drop(pinned);
        let machine = self.machine_after(before)?;
        if let Some(machine) = &machine {
            report = report.with_limits(machine.marks);
        }
        self.output.show(&report.table());
        let session = Session {
            kafka_version: None,
            settings: &settings,
            reports: std::slice::from_ref(&report),
            outcomes: &[&outcome],
            machine: machine.as_ref(),
            points: &[],
            failures: &[],
        };
        let runs = BrokerRuns {
            name: broker,
            rounds: vec![Some(report.clone())],
        };
        let comparison = Comparison::new(vec![runs], Baseline::default());
        write_with(&self.output, &session, Subject::Rounds(&comparison))?;
        // The figures of a preset's small size mean nothing, and neither does its rate.
        let tolerance = (!self.smoke).then_some(self.rate_tolerance);
        report.check(plan.batching, tolerance)
    }

    /// Runs the plan, and writes the file of `--record-times`.
    fn measure(
        &self,
        name: &str,
        broker: &str,
        plan: &Plan,
        connector: &Connector,
    ) -> Result<(Report, Outcome), String> {
        let local = self.local_broker();
        let Some(path) = &self.record_times else {
            return measure(name, broker, plan, connector, local);
        };
        if plan.workload != Workload::Both || plan.rate.is_none() || plan.backlog.0 > 0 {
            return Err("--record-times needs --workload both, --rate and no --backlog".to_owned());
        }
        let failed = |error| format!("--record-times: {}: {error}", path.display());
        let mut file = RecordTimesFile::create(path).map_err(failed)?;
        let mut watch = RunObserver::new(local, None);
        watch.record_times = Some(&mut file);
        let measured = measure_with(name, broker, plan, connector, watch)?;
        file.finish().map_err(failed)?;
        Ok(measured)
    }

    /// Runs each step of a search on a new topic.
    fn run_search(
        &self,
        search: Search,
        settings: Settings,
        address: SocketAddr,
        connector: &Connector,
    ) -> Result<(), Failure> {
        let before = self.machine()?;
        let pinned = pin(settings.pin.as_deref())?;
        let settings = settings.on_cluster(address, connector, &fresh_topic("search"))?;
        let broker = self.name_of(address);
        let mut reports = Vec::new();
        let mut outcomes = Vec::new();
        let mut failures = Vec::new();
        let finding = search.run(&self.output, |rate| {
            let name = format!("rate-{rate}");
            let step = Settings {
                rate: Some(rate),
                ..settings.clone()
            };
            let plan = step.plan(address, &fresh_topic(&name));
            let measured = measure(&name, &broker, &plan, connector, self.local_broker());
            let (report, outcome) = measured.inspect_err(|why| failures.push(why.clone()))?;
            reports.push(report.clone());
            outcomes.push(outcome);
            Ok(report)
        });
        drop(pinned);
        // The steps have already shown each overload.
        for warning in warnings_of(reports.iter().filter(|it| it.overload().is_none())) {
            self.output.show(&format!("warning: {warning}\n"));
        }
        let machine = self.machine_after(before)?;
        let session = Session {
            kafka_version: None,
            settings: &settings,
            reports: &reports,
            outcomes: &Vec::from_iter(&outcomes),
            machine: machine.as_ref(),
            points: &[],
            failures: &failures,
        };
        write_with(&self.output, &session, Subject::Search(&finding))?;
        finding.check()
    }

    fn name_of(&self, address: SocketAddr) -> String {
        self.broker_name.clone().unwrap_or(address.to_string())
    }

    fn local_broker(&self) -> LocalBroker {
        LocalBroker {
            pids: self.broker_pid.clone(),
            data: self.broker_data.clone(),
            metrics: self.broker_metrics.clone(),
        }
    }

    /// Warns that without load flags the run saturates the broker.
    fn announce_defaults(&self, settings: &Settings) {
        let has_load = self.preset.is_some() || self.file.is_some() || settings.rate.is_some();
        if !has_load && settings.seconds.is_none() && settings.records.is_none() {
            eprintln!(
                "loadgen: running at full speed for 10 s; choose another load with --rate, \
                 --duration or --preset"
            );
        }
    }

    fn machine(&self) -> Result<Option<Measured>, String> {
        match (&self.limits, &self.broker_data) {
            (Some(file), _) => Ok(Some(MachineLimits::from_file(file)?.into())),
            (None, Some(folder)) if !self.no_limits => {
                Measured::now(folder, SECONDS_EACH).map(Some)
            }
            (None, _) => Ok(None),
        }
    }

    /// Measures the machine again, if it was measured before. A limits file gives the same values.
    fn machine_after(&self, before: Option<Measured>) -> Result<Option<Baseline>, String> {
        let both = before.zip(self.machine()?);
        Ok(both.map(|(before, after)| Baseline::of(before, after)))
    }

    /// Returns the run's name and settings. Flags override the file, which overrides the preset.
    fn settings(&self, workload: Option<Kind>) -> Result<(String, Settings), String> {
        let mut settings = Settings {
            workload,
            ..self.settings.clone()
        };
        settings.workload = settings.workload.or(self.settings.workload);
        let mut name = "run".to_string();
        if let Some(file) = &self.file {
            settings = settings.or(Settings::from_file(file)?);
            name = file
                .file_stem()
                .map_or(name, |it| it.to_string_lossy().into_owned());
        }
        if let Some(preset) = &self.preset {
            let preset = Preset::named(preset)?;
            settings = settings.or(preset.settings_for_one(self.smoke)?);
            name = preset.name.to_string();
        }
        self.search.set_first_rate(&mut settings);
        self.settings.check_flags(&settings)?;
        Ok((name, settings))
    }
}

/// Runs a plan and returns its report and raw outcome.
pub fn measure(
    name: &str,
    broker: &str,
    plan: &Plan,
    connector: &Connector,
    local: LocalBroker,
) -> Result<(Report, Outcome), String> {
    let watch = RunObserver::new(local, None);
    measure_with(name, broker, plan, connector, watch)
}

/// Runs a plan with the given observer, which may kill brokers.
pub fn measure_with(
    name: &str,
    broker: &str,
    plan: &Plan,
    connector: &Connector,
    mut watch: RunObserver<'_>,
) -> Result<(Report, Outcome), String> {
    watch.plan(plan.length);
    if plan.backlog.0 > 0 {
        watch.omit_space();
    }
    watch.primer = plan.replays.then(|| Primer::of(plan, connector));
    let outcome =
        thalweg_load::run(plan, connector, &mut watch).map_err(|error| error.to_string())?;
    if outcome.holds() && outcome.latencies().is_empty() {
        let why = "no record came through in the measured time: measure for longer (--seconds), or \
                   send more";
        return Err(why.to_string());
    }
    Ok((watch.report(name, broker, &outcome), outcome))
}

/// Runs a preset against a running broker, ignoring the preset's core counts.
pub fn run_preset(
    preset: &Preset,
    broker: SocketAddr,
    connector: &Connector,
    smoke: bool,
) -> Result<Report, String> {
    let name = broker.to_string();
    let run = |settings: &Settings| {
        let plan = settings.plan(broker, &fresh_topic(preset.name));
        let (report, _) = measure(preset.name, &name, &plan, connector, LocalBroker::default())?;
        Ok::<_, String>(report)
    };
    let settings = preset.settings(smoke);
    let settings = settings.on_cluster(broker, connector, &fresh_topic(preset.name))?;
    run(&settings.resolve_load(|probe| run(probe)?.produced_rate())?)
}

/// Returns a unique topic name made of `name`, the time and the process id. `name` may be that of
/// a workload file, so characters that Kafka does not allow are replaced.
pub fn fresh_topic(name: &str) -> String {
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    let mut name = name.replace(|it| !is_legal(it), "-");
    name.truncate(NAME_CHARS_MAX);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_micros());
    format!("loadgen-{name}-{now:x}-{}", std::process::id())
}

pub fn list_presets() {
    for preset in PRESETS {
        print(&format!(
            "{:<18} scenario {:<3} {}\n",
            preset.name, preset.scenario, preset.about
        ));
    }
    print("\nPresets with the same scenario number are variants of one benchmark.\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_gives_a_valid_topic() {
        assert!(fresh_topic("größe (v1.2)").starts_with("loadgen-gr--e--v1.2--"));
        assert!(fresh_topic(&"ä".repeat(255)).len() < 200);
    }
}
