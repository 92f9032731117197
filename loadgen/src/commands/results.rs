//! Regenerates everything under `loadgen/results`, which takes hours unless rows are selected.
//!
//! The brokers alternate, so that compared figures are from the same minutes. Kafka stays up
//! throughout, to keep its compiled code. Thalweg starts on a new directory for each run.

mod page;
mod retention;
mod scaling;
mod sweep;
mod tools;

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use thalweg_client::values::byte_count::parse_bytes;

use super::scale::BASE_PRESET;
use super::sweep::RATES;
use crate::analysis::comparison::Comparison;
use crate::base::failure::Failure;
use crate::base::files::{check_writable, create_directory, print, write_text};
use crate::base::interrupt::{catch_signals, check_interrupt, is_interrupted};
use crate::base::numbers::{parse_rate, parse_seconds};
use crate::base::provenance::origin;
use crate::brokers::spec::{BrokerSpec, RELAXED, THALWEG};
use crate::experiment::perf_tools::APACHE_TOOLS;
use crate::experiment::rounds::Experiment;
use crate::experiment::target::Target;
use crate::experiment::targets::BrokerArguments;
use crate::render::files::write;
use crate::render::output::Output;
use crate::render::session::Session;
use crate::report::Report;
use crate::workload::presets::{JAVA_PRESET, Preset, REPLAY, is_java_preset};
use crate::workload::settings::{Kind, Settings};
use crate::workload::variation::Variant;
use retention::with_retention;

/// Seconds per configuration when the device is measured before and after each preset.
const SECONDS_EACH: f64 = 0.12;

/// Default duration of a run's measured phase.
pub const SECONDS: f64 = 60.0;
pub const WARM_UP_SECONDS: f64 = 1.0;
/// Default duration of each bare writer, unless the runs are shorter.
const FLOOR_SECONDS: f64 = 10.0;

/// The brokers that run a preset.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Participants {
    All,
    /// Only brokers with their default durability, where it is irrelevant or time is short.
    Defaults,
    /// Only Thalweg, for loads that no other broker sustains.
    ThalwegOnly,
    /// Thalweg with both durabilities.
    Thalwegs,
}

/// The presets and their participants. Partition and core scaling are run separately.
const SCHEDULE: [(&str, Participants); 38] = [
    ("pipeline", Participants::All),
    ("pipeline-5k", Participants::All),
    ("pipeline-200k", Participants::All),
    ("pipeline-java", Participants::All),
    ("pipeline-java-defaults", Participants::Defaults),
    ("pipeline-3-nodes", Participants::Defaults),
    ("pipeline-slow-node", Participants::Defaults),
    ("pipeline-cloud", Participants::All),
    (REPLAY, Participants::Defaults),
    (PICTURED, Participants::All),
    ("steady-1m", Participants::All),
    (JAVA_PRESET, Participants::All),
    ("openmessaging", Participants::Defaults),
    ("two-million", Participants::All),
    ("two-million-3", Participants::All),
    ("batch-16k", Participants::All),
    ("batch-1k", Participants::All),
    ("fetch-1", Participants::Defaults),
    ("fetch-3", Participants::Defaults),
    ("one-in-flight", Participants::All),
    ("end-to-end", Participants::All),
    ("open-50k", Participants::All),
    ("open-50k-batched", Participants::All),
    ("bulk", Participants::Defaults),
    ("both", Participants::Defaults),
    ("groups", Participants::Defaults),
    (BACKLOG, Participants::Defaults),
    ("small-batches", Participants::All),
    ("unbatched-1", Participants::All),
    ("unbatched", Participants::All),
    ("unbatched-4k", Participants::All),
    ("connections-1k", Participants::Defaults),
    ("connections-10k", Participants::Defaults),
    ("soak", Participants::Defaults),
    (DRIFT, Participants::Thalwegs),
    ("topics-8k", Participants::ThalwegOnly),
    ("partitions-140k", Participants::ThalwegOnly),
    ("linkedin-peak", Participants::ThalwegOnly),
];

/// The preset of the chart of latency over time.
const PICTURED: &str = "steady-2m";
/// The name in `--presets` for the rows of the README's table. Its other defaults keep the command
/// near an hour.
const HEADLINE: &str = "headline";
const BACKLOG: &str = "backlog";
const DRIFT: &str = "drift";
const CORES: &str = "cores";
/// Base name of the partition scaling results.
const SCALING: &str = "partitions-scaling";
/// Base name of the latency sweep's results.
const SWEEP: &str = "latency-sweep";

/// A row of `SCHEDULE`, with the flags that start its own brokers.
type DeployedRow = (&'static str, Participants, BrokerArguments);

fn has_own_brokers(name: &str) -> bool {
    Preset::named(name).is_ok_and(|it| it.deployment().is_some())
}

/// Returns true if the table shows latency instead of throughput: for a fixed rate or a single
/// request in flight. With consumers running too, their throughput is what matters.
fn is_about_latency(settings: &Settings) -> bool {
    match settings.workload {
        Some(Kind::EndToEnd) => true,
        Some(Kind::Both) => false,
        Some(Kind::Produce | Kind::Consume) | None => {
            settings.rate.is_some() || settings.in_flight == Some(1)
        }
    }
}

#[derive(Args)]
#[command(mut_arg("against", |it| it.default_value("thalweg-relaxed,kafka,kafka-flushed")))]
#[command(mut_arg("against", |it| it.default_value_if("presets", HEADLINE, "kafka")))]
#[command(mut_arg("seconds", |it| it.default_value_if("presets", HEADLINE, "30")))]
#[command(mut_arg("floor_seconds", |it| it.default_value_if("presets", HEADLINE, "0")))]
#[command(mut_arg("kafka_warm_up", |it| it.default_value_if("presets", HEADLINE, "240")))]
pub struct ResultsArguments {
    /// Where the tables and charts go
    #[arg(long, default_value = "loadgen/results")]
    pub out: PathBuf,
    /// Only these presets; all others stay as they are. The chart of partitions is
    /// `partitions-scaling`, that of `loadgen sweep` is `latency-sweep`, and `apache-tools` has
    /// Apache's performance tools as the client. `headline` is the rows of the README's table, and
    /// defaults to --against kafka --seconds 30 --floor-seconds 0 --kafka-warm-up 240
    #[arg(long, value_delimiter = ',')]
    pub presets: Vec<String>,
    /// Only regenerate the page from the existing JSON files
    #[arg(long)]
    pub page_only: bool,
    /// Also regenerate the first table of this file
    #[arg(long, value_name = "FILE")]
    pub readme: Option<PathBuf>,
    /// How often each broker runs each preset; `drift` runs once
    #[arg(long, default_value_t = 3)]
    pub repeats: usize,
    /// Seconds of measuring in each run
    #[arg(long, default_value_t = SECONDS, value_parser = parse_seconds)]
    pub seconds: f64,
    /// Seconds before measuring in each run, except for the Java client, which has its preset's
    #[arg(long, default_value_t = WARM_UP_SECONDS)]
    pub warm_up: f64,
    /// The length of `drift`, such as 600 or 10m [default: 30m]
    #[arg(long, value_parser = parse_seconds)]
    pub drift_seconds: Option<f64>,
    /// The bytes that `fetch-1` and `fetch-3` read [default: 4GiB]
    #[arg(long, value_parser = parse_bytes)]
    pub fill: Option<u64>,
    /// The bytes that the group of `backlog` drains [default: 20GiB]
    #[arg(long, value_parser = parse_bytes)]
    pub backlog: Option<u64>,
    /// Partitions of the scaling chart, one run each
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1,10,100,1000,4000,10000,70000,140000"
    )]
    pub steps: Vec<u32>,
    /// The offered rates of `latency-sweep`, in records per second
    #[arg(long, value_parser = parse_rate, value_delimiter = ',', default_value = RATES)]
    pub rates: Vec<u64>,
    /// How often each broker runs at each of those rates; as --repeats if not given
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub sweep_repeats: Option<u16>,
    /// The presets' small sizes, to try the command itself
    #[arg(long)]
    pub smoke: bool,
    #[command(flatten)]
    pub field: BrokerArguments,
    /// Overrides for the presets, set from the flags of `versus`.
    #[arg(skip)]
    pub settings: Settings,
}

impl ResultsArguments {
    pub fn run(self) -> Result<(), Failure> {
        self.run_rows().map_err(|why| match is_interrupted() {
            true => Failure::interrupted(),
            false => why.into(),
        })
    }

    fn run_rows(mut self) -> Result<(), String> {
        self.field.default_replicas(&mut self.settings);
        if self.page_only {
            return self.write_page().map(|page| print(&page));
        }
        let begun = Instant::now();
        // Determine the commit before any output makes the tree dirty.
        eprint!("{}", origin());
        let named = self.presets.clone();
        self.expand_headline();
        self.check()?;
        self.settings.check_durability()?;
        create_directory(&self.out)?;
        check_writable("--out", Some(&self.out.join("README.md")))?;
        if let Some(readme) = &self.readme {
            fs::metadata(readme).map_err(|e| format!("--readme: {}: {e}", readme.display()))?;
            check_writable("--readme", Some(readme))?;
        }
        self.field.new_directories = true;
        let seconds = self.settings(PICTURED)?.seconds.unwrap_or(SECONDS);
        (self.field.floor_seconds).get_or_insert(seconds.min(FLOOR_SECONDS));
        let deployed = self.deployed_rows(&named)?;
        let mut targets = self.field.start_some(|it| self.takes_part(it))?;
        catch_signals()?;
        targets.sort_by_key(|it| !Participants::Defaults.has(&it.name));
        let mut failures = 0;
        for (name, participants) in SCHEDULE {
            if self.is_selected(name) && !has_own_brokers(name) {
                failures += self.run_preset(name, participants, &mut targets)?;
            }
        }
        if self.is_selected(SCALING) {
            failures += self.scaling(&mut targets)?;
        }
        // Write the page even if the extra benchmarks fail.
        let extras = self.extras(targets, deployed);
        print(&self.write_page()?);
        eprintln!("{:.0} s in all", begun.elapsed().as_secs_f64());
        match failures + extras? {
            0 => Ok(()),
            1 => Err("1 run failed; the page says which".to_owned()),
            count => Err(format!("{count} runs failed; the page says which")),
        }
    }

    fn expand_headline(&mut self) {
        if self.presets.iter().any(|it| it == HEADLINE) {
            self.presets.retain(|it| it != HEADLINE);
            self.presets
                .extend(page::headline_presets().map(str::to_owned));
        }
    }

    fn is_selected(&self, name: &str) -> bool {
        self.presets.is_empty() || self.presets.iter().any(|it| it == name)
    }

    /// Returns the selected rows that start their own brokers. One that cannot run here, for
    /// example without root, is an error only if it was `named`.
    fn deployed_rows(&self, named: &[String]) -> Result<Vec<DeployedRow>, String> {
        let mut rows = Vec::new();
        for (name, participants) in SCHEDULE.into_iter().filter(|it| self.is_selected(it.0)) {
            let Some(deployment) = Preset::named(name)?.deployment() else {
                continue;
            };
            let mut field = self.field.clone();
            match field.deploy(deployment).and_then(|()| field.check()) {
                Ok(()) => rows.push((name, participants, field)),
                Err(why) if named.iter().any(|it| it == name) => return Err(why),
                Err(why) => eprintln!("loadgen: {name} is not measured again: {why}"),
            }
        }
        Ok(rows)
    }

    /// Returns false if no selected preset runs `broker`, which then need not be started.
    fn takes_part(&self, broker: &str) -> bool {
        let runs_it = |name: &String| {
            let row = SCHEDULE.iter().find(|it| it.0 == name);
            row.is_none_or(|it| it.1.has(broker) && !has_own_brokers(name))
        };
        self.presets.is_empty() || self.presets.iter().any(runs_it)
    }

    fn check(&self) -> Result<(), String> {
        let known =
            SCHEDULE
                .iter()
                .map(|it| it.0)
                .chain([HEADLINE, CORES, SCALING, SWEEP, APACHE_TOOLS]);
        let known: Vec<&str> = known.collect();
        let mut wanted = self.presets.iter();
        if let Some(other) = wanted.find(|it| !known.contains(&it.as_str())) {
            let known = known.join(", ");
            return Err(format!("the page has no {other}; it has {known}"));
        }
        let mut specs = self.field.specs()?.into_iter();
        match specs.find(|it| !page::COLUMNS.contains(&it.name())) {
            Some(other) => Err(format!(
                "the page has no column for {}, only for {}",
                other.name(),
                page::COLUMNS.join(", ")
            )),
            None => Ok(()),
        }
    }

    /// Runs the benchmarks outside `SCHEDULE`, and then the rows with their own brokers. Returns
    /// the number of failed runs.
    fn extras(&self, mut targets: Vec<Target>, rows: Vec<DeployedRow>) -> Result<usize, String> {
        let mut failures = 0;
        if self.wants_extra(SWEEP)? {
            failures += self.sweep(&mut targets)?;
        }
        if self.wants_extra(APACHE_TOOLS)? {
            self.apache_tools(&mut targets)?;
        }
        drop(targets);
        for (name, participants, field) in rows {
            let mut targets = field.start_some(|it| participants.has(it))?;
            failures += self.run_preset(name, participants, &mut targets)?;
        }
        if self.wants_extra(CORES)? {
            failures += self.cores()?;
        }
        Ok(failures)
    }

    /// Returns whether to run an extra benchmark. With an external broker, it must be named.
    fn wants_extra(&self, name: &str) -> Result<bool, String> {
        let is_started = |it: &BrokerSpec| matches!(it, BrokerSpec::Started(_));
        let starts_all = self.field.specs()?.iter().all(is_started);
        let is_named = self.presets.iter().any(|it| it == name);
        Ok(is_named || (self.presets.is_empty() && starts_all))
    }

    /// Regenerates the page and the README's table, and returns the page.
    fn write_page(&self) -> Result<String, String> {
        page::draw_picture(&self.out, &self.out)?;
        let page = page::compose(&self.out)?;
        write_text(&self.out.join("README.md"), &page)?;
        if let Some(readme) = &self.readme {
            let before = thalweg_files::read_text(readme, thalweg_files::SETTINGS_BYTES_MAX);
            let before = before.map_err(|it| it.to_string())?;
            write_text(readme, &page::update_readme(&before, &self.out)?)?;
        }
        Ok(page)
    }

    fn durations(&self) -> Settings {
        Settings {
            seconds: Some(self.seconds),
            warm_up: Some(self.warm_up),
            ..Settings::default()
        }
    }

    fn settings(&self, name: &str) -> Result<Settings, String> {
        let preset = Preset::named(name)?.settings(self.smoke);
        let mut sizes = match name {
            _ if self.smoke => Settings::default(),
            DRIFT => Settings::default(),
            _ if is_java_preset(name) => Settings {
                warm_up: None,
                ..self.durations()
            },
            // This run ends when the group has caught up, so only its baseline has a duration.
            BACKLOG => Settings {
                lead: Some(self.seconds / 3.0),
                seconds: None,
                ..self.durations()
            },
            _ => self.durations(),
        };
        sizes.seconds = sizes
            .seconds
            .or(self.drift_seconds.filter(|_| name == DRIFT));
        sizes.fill = preset.fill.and(self.fill);
        sizes.backlog = preset.backlog.and(self.backlog);
        let settings = self.settings.clone().or(sizes).or(preset);
        // Scaling varies the partitions of this preset, and retention would depend on them.
        Ok(match name {
            BASE_PRESET => settings,
            _ => with_retention(settings),
        })
    }

    /// Compares Thalweg on two cores and on one. Returns the number of failed runs.
    fn cores(&self) -> Result<usize, String> {
        let cores = Preset::named(CORES)?.cores();
        let mut targets = self.field.start_with_cores(cores)?;
        self.run_preset(CORES, Participants::All, &mut targets)
    }

    /// Runs a preset and writes its files. Returns the number of failed runs.
    fn run_preset(
        &self,
        name: &str,
        participants: Participants,
        targets: &mut [Target],
    ) -> Result<usize, String> {
        let preset = Preset::named(name)?;
        let settings = self.settings(name)?;
        let before = self.field.measure(SECONDS_EACH)?;
        let mut selected = participants.among(targets);
        let load = [Variant::only(name, settings.clone())];
        let experiment = Experiment {
            // A load with fan-out is about throughput, although it has a rate.
            floors: &|reports| match settings.fan_out {
                None => self.field.floors(reports),
                Some(_) => Ok(Vec::new()),
            },
            stops_at_error: false,
            ..Experiment::new(&load, if name == DRIFT { 1 } else { self.repeats }, &print)
        };
        eprintln!("{name}");
        let mut runs = experiment.run(&mut selected);
        // A partial row must not replace a published one.
        check_interrupt()?;
        let bare_servers = self.field.bare_servers(name, &settings)?;
        let mut machine = (self.field).measure_after(before, SECONDS_EACH, &selected, &mut runs)?;
        machine.bare_servers = bare_servers;
        let comparison = Comparison::of(&runs.reports, machine.clone());
        self.write_preset(preset, &runs.session(Some(&machine)), &comparison)?;
        // An interrupted command then loses only the row that it was measuring.
        if let Err(error) = self.write_page() {
            eprintln!("loadgen: {error}");
        }
        Ok(runs.failures.len() + runs.invalid())
    }

    fn write_preset(
        &self,
        preset: &Preset,
        session: &Session<'_>,
        comparison: &Comparison,
    ) -> Result<(), String> {
        let charts = Output {
            plot: Some(self.out.join(preset.name)),
            svg_only: true,
            ..Output::default()
        };
        write(&charts, session)?;
        self.write_figures(preset.name, session)?;
        // Hand-written notes on the previous runs are now stale.
        let _ = fs::remove_file(self.out.join(format!("{}.md", preset.name)));
        let head = format!("{} ({})\n{}", preset.name, preset.about, origin());
        write_text(
            &self.out.join(format!("{}.txt", preset.name)),
            &(head + &comparison.summary()),
        )
    }

    /// Writes NAME.json without the progress samples, which are in the chart.
    fn write_figures(&self, name: &str, session: &Session<'_>) -> Result<(), String> {
        let reports: Vec<Report> = session
            .reports
            .iter()
            .map(|it| Report {
                samples: Vec::new(),
                ..it.clone()
            })
            .collect();
        let figures = Output {
            json: Some(self.out.join(format!("{name}.json"))),
            is_compact: true,
            ..Output::default()
        };
        write(
            &figures,
            &Session {
                reports: &reports,
                kafka_version: self.field.started_kafka(),
                ..*session
            },
        )
    }
}

impl Participants {
    fn among(self, targets: &mut [Target]) -> Vec<&mut Target> {
        targets.iter_mut().filter(|it| self.has(&it.name)).collect()
    }

    fn has(self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Defaults => name != "kafka-flushed" && name != RELAXED,
            Self::ThalwegOnly => name == THALWEG,
            Self::Thalwegs => name == THALWEG || name == RELAXED,
        }
    }
}

#[cfg(test)]
mod tests;
