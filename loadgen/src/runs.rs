//! One run from the command line: settings to plan, plan to outcome, outcome to report.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use serde::Serialize;
use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::{Latencies, Outcome, Plan, WindowScope, run_as};

use crate::address::Address;
use crate::external::first_responsive;
use crate::failure::Failure;
use crate::limits::{Baseline, MachineLimits, Measured};
use crate::metrics::MetricsUrl;
use crate::numbers::parse_percent;
use crate::observer::{LocalBroker, RunObserver};
use crate::output::Output;
use crate::plot::draw;
use crate::presets::{PRESETS, Preset};
use crate::process::Machine;
use crate::report::Report;
use crate::scale::Point;
use crate::security::CommandConfig;
use crate::settings::{Kind, Settings};

/// Seconds per configuration when the device is measured before and after a run.
const SECONDS_EACH: f64 = 0.12;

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
    pub output: Output,
}

/// The JSON output: reports, with the context needed to reproduce them.
#[derive(Serialize)]
struct Document<'a> {
    machine: Machine,
    /// Date and time in UTC.
    date: String,
    /// `git describe` of the working directory, from which the binary is assumed to be built.
    commit: Option<String>,
    command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kafka_version: Option<&'a str>,
    settings: &'a Settings,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<&'a Baseline>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    points: &'a [Point],
    reports: &'a [Report],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    troubles: &'a [String],
}

/// The results of a series of runs, ready to be written.
pub struct Session<'a> {
    /// The Kafka version, if loadgen started one.
    pub kafka_version: Option<&'a str>,
    pub settings: &'a Settings,
    pub reports: &'a [Report],
    /// The raw outcomes, in the same order as `reports`.
    pub outcomes: &'a [&'a Outcome],
    /// The machine's limits, if they were measured.
    pub machine: Option<&'a Baseline>,
    /// The points of the partition scaling curves, if any.
    pub points: &'a [Point],
    /// Error messages of the runs that could not be executed.
    pub failures: &'a [String],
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
        let local = LocalBroker {
            pids: self.broker_pid.clone(),
            data: self.broker_data.clone(),
            metrics: self.broker_metrics.clone(),
        };
        // Scrape once before the run, so that a wrong URL fails early.
        local.metrics.as_ref().map(MetricsUrl::read).transpose()?;
        let connector = &self.security.read()?.connector;
        let address = first_responsive(&self.broker, connector)?.socket;
        let before = self.machine()?;
        // Pin before the probe, so that it measures the maximum rate on the same cores.
        let pinned = pin(settings.pin.as_deref())?;
        let topic = self.topic.clone().unwrap_or_else(|| fresh_topic(&name));
        let settings = settings
            .on_cluster(address, connector, &topic)?
            .resolve_load(|probe| {
                let plan = probe.plan(address, &fresh_topic("probe"));
                let local = LocalBroker::default();
                let (report, _) = measure("probe", &address.to_string(), &plan, connector, local)?;
                report.produced_rate()
            })?;
        let mut plan = settings.plan(address, &topic);
        plan.keep_topic = self.keep_topic;
        self.announce_defaults(&settings);
        let broker = self.broker_name.clone();
        let broker = broker.unwrap_or_else(|| address.to_string());
        let (mut report, outcome) = measure(&name, &broker, &plan, connector, local)?;
        drop(pinned);
        let machine = match before {
            // A limits file gives the same values again.
            Some(before) => Some(Baseline::of(before, self.machine()?.unwrap_or_default())),
            None => None,
        };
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
        write(&self.output, &session)?;
        // The figures of a preset's small size mean nothing, and neither does its rate.
        let tolerance = (!self.smoke).then_some(self.rate_tolerance);
        report.check(&plan, tolerance)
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
    measure_with(name, broker, plan, connector, WindowScope::Leader, watch)
}

/// Runs a plan with the given in-flight scope and observer, which may kill brokers.
pub fn measure_with(
    name: &str,
    broker: &str,
    plan: &Plan,
    connector: &Connector,
    scope: WindowScope,
    mut watch: RunObserver<'_>,
) -> Result<(Report, Outcome), String> {
    watch.plan(plan.length);
    let outcome = run_as(plan, scope, connector, &mut watch).map_err(|error| error.to_string())?;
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

/// A guard that restores the thread's previous CPU affinity when dropped.
pub struct Pinned(CpuSet);

impl Drop for Pinned {
    fn drop(&mut self) {
        // Restoring the previous affinity cannot fail.
        let _ = sched_setaffinity(Pid::from_raw(0), &self.0);
    }
}

/// Pins this thread, and the threads that it starts, to `cores` until the guard is dropped.
pub fn pin(cores: Option<&[usize]>) -> Result<Option<Pinned>, String> {
    let Some(cores) = cores else {
        return Ok(None);
    };
    let previous = sched_getaffinity(Pid::from_raw(0)).map_err(|e| format!("CPU affinity: {e}"))?;
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core).map_err(|e| format!("core {core}: {e}"))?;
    }
    sched_setaffinity(Pid::from_raw(0), &set).map_err(|e| format!("cores {cores:?}: {e}"))?;
    Ok(Some(Pinned(previous)))
}

/// Returns a unique topic name made of `name`, the time and the process id.
pub fn fresh_topic(name: &str) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_micros());
    format!("loadgen-{name}-{now:x}-{}", std::process::id())
}

pub fn list_presets() {
    for preset in PRESETS {
        println!(
            "{:<18} scenario {:<3} {}",
            preset.name, preset.scenario, preset.about
        );
    }
    println!("\nPresets with the same scenario number are variants of one benchmark.");
}

/// Writes the requested output files. Runs that failed verification get no percentile file.
pub fn write(output: &Output, session: &Session<'_>) -> Result<(), String> {
    let (reports, outcomes) = (session.reports, session.outcomes);
    if output.json.is_some() || output.prints_json() {
        let command = std::env::args().skip(1).collect();
        let document = Document {
            machine: Machine::here(),
            date: date(),
            commit: commit(),
            command,
            kafka_version: session.kafka_version,
            settings: session.settings,
            limits: session.machine,
            points: session.points,
            reports,
            troubles: session.failures,
        };
        let text = if output.is_compact {
            serde_json::to_string(&document)
        } else {
            serde_json::to_string_pretty(&document)
        };
        let text = text.map_err(|e| e.to_string())?;
        if output.prints_json() {
            println!("{text}");
        }
        if let Some(file) = &output.json {
            fs::write(file, text + "\n").map_err(|e| format!("{}: {e}", file.display()))?;
        }
    }
    if let Some(file) = &output.hgrm {
        let files = percentile_files(file, reports);
        for (file, outcome) in files.iter().zip(outcomes).filter(|it| it.1.holds()) {
            let written = write_percentiles(file, outcome.latencies());
            written.map_err(|e| format!("{}: {e}", file.display()))?;
        }
    }
    if let Some(file) = &output.plot {
        draw(file, output.formats(), reports, outcomes)?;
    }
    Ok(())
}

/// Returns each run's percentile file: `file` for a single run, or else FILE-BROKER-ROUND.hgrm, or
/// FILE-RUN-BROKER-ROUND.hgrm if the runs have different names.
fn percentile_files(file: &Path, reports: &[Report]) -> Vec<PathBuf> {
    if reports.len() <= 1 {
        return vec![file.to_path_buf()];
    }
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    let extension = file
        .extension()
        .map_or("hgrm".into(), |it| it.to_string_lossy());
    let has_names = reports.iter().any(|it| it.name != reports[0].name);
    let path_of = |(at, report): (usize, &Report)| {
        let is_alike =
            |it: &&Report| (&it.name, &it.broker_name) == (&report.name, &report.broker_name);
        let round = reports[..=at].iter().filter(is_alike).count();
        let name = if has_names {
            format!("-{}", report.name)
        } else {
            String::new()
        };
        let broker = &report.broker_name;
        file.with_file_name(format!("{stem}{name}-{broker}-{round}.{extension}"))
    };
    reports.iter().enumerate().map(path_of).collect()
}

/// Describes the machine and the date, for a chart's footer.
pub fn machine_and_date() -> String {
    format!("{}, {}", machine(), date())
}

fn machine() -> String {
    let machine = Machine::here();
    format!(
        "{} x {}, {}, Linux {}",
        machine.cores,
        machine.cpu,
        ByteCount(machine.memory_bytes),
        machine.kernel
    )
}

/// Formats a result's provenance: machine, date, commit and command.
pub fn origin() -> String {
    let command: Vec<String> = std::env::args().skip(1).collect();
    format!(
        "{}\n{}, commit {}\nloadgen {}\n",
        machine(),
        date(),
        commit().as_deref().unwrap_or("unknown"),
        command.join(" ")
    )
}

/// Returns `git describe`, cached so that later output does not mark the tree as dirty.
fn commit() -> Option<String> {
    static COMMIT: OnceLock<Option<String>> = OnceLock::new();
    let describe = || {
        let output = Command::new("git")
            .args(["describe", "--always", "--dirty"])
            .output()
            .ok()?;
        let stdout = String::from_utf8(output.stdout).ok()?;
        (output.status.success()).then(|| stdout.trim().to_string())
    };
    COMMIT.get_or_init(describe).clone()
}

/// Formats the current UTC time as year-month-day hour:minute.
fn date() -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_secs());
    let (year, month, day) = civil(now / 86_400);
    let (hour, minute) = (now / 3_600 % 24, now / 60 % 60);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02} UTC")
}

/// Converts days since 1970 to a Gregorian (year, month, day).
fn civil(days: u64) -> (u64, u64, u64) {
    let is_leap =
        |year: u64| year.is_multiple_of(4) && !year.is_multiple_of(100) || year.is_multiple_of(400);
    let mut left = days;
    let mut year = 1970;
    loop {
        let length = if is_leap(year) { 366 } else { 365 };
        if left < length {
            break;
        }
        left -= length;
        year += 1;
    }
    let february = if is_leap(year) { 29 } else { 28 };
    let lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let mut month = 1;
    for length in lengths {
        if left < length {
            break;
        }
        left -= length;
        month += 1;
    }
    (year, month, left + 1)
}

/// Writes HdrHistogram's percentile text format, in milliseconds.
fn write_percentiles(file: &Path, latencies: &Latencies) -> std::io::Result<()> {
    let mut out = std::io::BufWriter::new(fs::File::create(file)?);
    writeln!(
        out,
        "{:>12} {:>14} {:>10} {:>14}\n",
        "Value", "Percentile", "TotalCount", "1/(1-Percentile)"
    )?;
    let mut total = 0;
    for step in latencies.iter_quantiles(5) {
        total += step.count_since_last_iteration();
        let value = step.value_iterated_to() as f64 / 1e6;
        let quantile = step.quantile_iterated_to();
        let inverse = 1.0 / (1.0 - quantile);
        writeln!(
            out,
            "{value:>12.3} {quantile:>14.12} {total:>10} {inverse:>14.2}"
        )?;
    }
    let (mean, deviation) = (latencies.mean() / 1e6, latencies.stdev() / 1e6);
    writeln!(
        out,
        "#[Mean    = {mean:>12.3}, StdDeviation   = {deviation:>12.3}]"
    )?;
    let (max, count) = (latencies.max() as f64 / 1e6, latencies.len());
    writeln!(
        out,
        "#[Max     = {max:>12.3}, Total count    = {count:>12}]"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_takes_the_connection_and_is_silent_is_not_chosen() {
        use std::io::Read;

        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let brokers = listeners.each_ref().map(|it| it.local_addr().unwrap());
        let brokers = brokers.map(|it| Address::parse(&it.to_string()).unwrap());
        let [_frozen, good] = listeners;
        std::thread::spawn(move || {
            let (mut stream, _) = good.accept().unwrap();
            // An empty ApiVersions v3 response, with the correlation id of the request.
            let mut request = [0; 12];
            stream.read_exact(&mut request).unwrap();
            let mut response = [0, 0, 0, 12, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0];
            response[4..8].copy_from_slice(&request[8..]);
            stream.write_all(&response).unwrap();
            stream.read_to_end(&mut Vec::new())
        });

        let found = first_responsive(&brokers, &Connector::plaintext());
        assert_eq!(found.as_ref(), Ok(&brokers[1]));
    }

    #[test]
    fn days_become_dates_across_leap_years() {
        assert_eq!(civil(0), (1970, 1, 1));
        assert_eq!(civil(11_016), (2000, 2, 29));
        assert_eq!(civil(19_723), (2024, 1, 1));
        assert_eq!(civil(20_088), (2024, 12, 31));
    }

    #[test]
    fn threads_that_are_started_later_are_kept_to_the_given_cores() {
        let allowed = || {
            let set = nix::sched::sched_getaffinity(Pid::from_raw(0)).unwrap();
            let cores = (0..CpuSet::count()).filter(|it| set.is_set(*it) == Ok(true));
            cores.collect::<Vec<_>>()
        };
        let all = allowed();
        let last = *all.last().unwrap();
        // In a thread of its own, so that the other tests keep all cores.
        let worker = std::thread::spawn(move || {
            let pinned = pin(Some(&[last])).unwrap();
            let started = std::thread::spawn(allowed).join().unwrap();
            drop(pinned);
            (started, allowed())
        });

        assert_eq!(worker.join().unwrap(), (vec![last], all));
        let error = pin(Some(&[CpuSet::count()])).err().unwrap_or_default();
        assert!(error.starts_with("core "), "{error}");
    }

    #[test]
    fn each_run_of_each_broker_has_percentiles_of_its_own() {
        let report = |name: &str, broker: &str| Report {
            name: name.to_string(),
            broker_name: broker.to_string(),
            ..Report::default()
        };
        let file = Path::new("out/run.hgrm");
        let files = |reports: &[Report]| -> Vec<String> {
            let files = percentile_files(file, reports);
            files.iter().map(|it| it.display().to_string()).collect()
        };

        let one = files(&[report("p", "a")]);
        let rounds = ["a", "b", "a", "b"].map(|broker| report("p", broker));
        let steps = files(&[report("p-1", "a"), report("p-10", "a")]);

        assert_eq!(one, ["out/run.hgrm"]);
        let expected = ["a-1", "b-1", "a-2", "b-2"].map(|it| format!("out/run-{it}.hgrm"));
        assert_eq!(files(&rounds), expected);
        assert_eq!(steps, ["out/run-p-1-a-1.hgrm", "out/run-p-10-a-1.hgrm"]);
    }
}
