//! Generates the results page from the files that the runs wrote.
//!
//! Each preset has the JSON of its last session and optional hand-written notes in NAME.md, so
//! rerunning a preset changes only its own rows.

mod front;
mod table;

use std::fmt::Write;
use std::io::ErrorKind;
use std::path::Path;

use serde::Deserialize;
use thalweg_base::ByteCount;

use super::{BACKLOG, CORES, DRIFT, PICTURED, SCALING, SCHEDULE, SWEEP, is_about_latency};
use crate::analysis::comparison::Comparison;
use crate::analysis::figures::{self, Figure};
use crate::base::statistics::Spread;
use crate::base::text::short;
use crate::brokers::spec::{RELAXED, THALWEG};
use crate::experiment::perf_tools::APACHE_TOOLS;
use crate::limits::{Baseline, FloorKind};
use crate::render::plot::{Formats, OverTime};
use crate::report::{FILE_BYTES_MAX, Report, with_cluster_note};
use crate::workload::presets::{JAVA_PRESET, is_java_preset};
use crate::workload::presets::{Preset, REPLAY};
use crate::workload::settings::{Kind, Settings};
use thalweg_load::process::Machine;

pub use front::{headline_presets, update_readme};

/// The brokers that have a column.
pub const COLUMNS: [&str; 4] = [THALWEG, RELAXED, "kafka", "kafka-flushed"];

/// The chart that `draw_picture` writes.
const PICTURE: &str = "latency-over-time.svg";

const HEAD: &str = "\
# Results

Written by `loadgen results` from each preset's `.json`, which has every run. The brokers of a
preset run in the same minutes on the same machine, so compare their ratios: each is taken within a
round. Figures and ratios are given as median [minimum .. maximum] of the rounds. Kafka is warmed up
with each load. A broker has no figures if one of its runs failed, for example by losing records,
and no latencies or ratios if one missed its rate. Each preset's section has its warnings.

Machine, date, commit and command:

";

/// The part of a preset's JSON that is needed here.
#[derive(Deserialize)]
struct Session {
    machine: Machine,
    date: String,
    commit: Option<String>,
    command: Vec<String>,
    #[serde(default = "first_version")]
    kafka_version: String,
    settings: Shape,
    #[serde(default)]
    limits: Option<Baseline>,
    reports: Vec<Report>,
    #[serde(default)]
    troubles: Vec<String>,
}

/// Returns the Kafka version for old files that do not record one.
fn first_version() -> String {
    "4.1.1".into()
}

/// The settings that determine which figures are shown.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Shape {
    workload: Option<Kind>,
    rate: Option<u64>,
    in_flight: Option<u32>,
    fill: Option<u64>,
    backlog: Option<u64>,
}

struct PresetResults {
    preset: &'static Preset,
    session: Session,
    comparison: Comparison,
    /// Hand-written notes from NAME.md.
    note: Option<String>,
}

/// Generates the page for all presets with a JSON file in `directory`.
///
/// # Errors
/// A file cannot be read or parsed.
pub fn compose(directory: &Path) -> Result<String, String> {
    let mut results = Vec::new();
    for (name, _) in SCHEDULE {
        results.extend(PresetResults::read(directory, name)?);
    }
    let cores = PresetResults::read(directory, CORES)?;
    let scaling = read(&directory.join(format!("{SCALING}.txt")))?;
    let mut out = HEAD.to_string();
    write_sessions(results.iter().chain(&cores), &mut out);
    let head = [
        "preset",
        "",
        "Thalweg",
        "Kafka",
        "Thalweg / Kafka",
        "Kafka, flushed",
        "Thalweg / it",
        "Thalweg, relaxed",
        "it / Kafka",
    ];
    let rows: Vec<_> = results.iter().flat_map(PresetResults::rows).collect();
    table::write(&head, &rows, 2, &mut out);
    out.push('\n');
    for result in &results {
        result.write(directory, &mut out);
    }
    if let Some(text) = read(&directory.join(format!("{SWEEP}.txt")))? {
        let _ = writeln!(
            out,
            "## Latency by offered rate\n\n{}```\n{text}```\n",
            chart(directory, "latency", SWEEP)
        );
    }
    if let Some(text) = read(&directory.join(format!("{APACHE_TOOLS}.txt")))? {
        let _ = writeln!(out, "## Apache's tools as the client\n\n```\n{text}```\n");
    }
    if let Some(text) = scaling {
        let _ = writeln!(
            out,
            "## Partitions\n\n{}```\n{text}```\n",
            chart(directory, "scaling", SCALING)
        );
    }
    if let Some(cores) = cores {
        let _ = writeln!(out, "## Cores\n\n```{}```", cores.comparison.summary());
        cores.write_failures(&mut out);
    }
    Ok(out)
}

/// Draws the chart of latency over time into `out`, if the runs in `directory` include its preset.
///
/// # Errors
/// A file cannot be read, parsed or written.
pub fn draw_picture(directory: &Path, out: &Path) -> Result<(), String> {
    let Some(session) = session(directory, PICTURED)? else {
        return Ok(());
    };
    let comparison = Comparison::of(&session.reports, session.baseline());
    let floor = comparison
        .machine()
        .floor(FloorKind::Overwritten, |it| it.p99);
    let (about, machine) = (Preset::named(PICTURED)?.about, &session.machine);
    let chart = OverTime {
        reports: &session.reports,
        floor_us: floor.map(|it| it.median),
        kafka_version: Some(&session.kafka_version),
        about: with_cluster_note(about, &session.reports),
        origin: format!(
            "{} x {}, Linux {}, {}",
            machine.cores, machine.cpu, machine.kernel, session.date
        ),
    };
    // The chart's name gets `-over-time` added.
    chart.draw(&out.join("latency"), Formats::Svg)
}

/// Returns a paragraph that shows NAME.svg, or nothing if that chart does not exist.
fn chart(directory: &Path, label: &str, name: &str) -> String {
    if directory.join(format!("{name}.svg")).exists() {
        format!("![{label}]({name}.svg)\n\n")
    } else {
        String::new()
    }
}

/// Reads a file. Returns `None` if it does not exist.
fn read(file: &Path) -> Result<Option<String>, String> {
    match thalweg_files::read_text(file, FILE_BYTES_MAX) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.cause.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Lists the presets, grouped by machine, commit and command.
fn write_sessions<'a>(results: impl Iterator<Item = &'a PresetResults>, out: &mut String) {
    let mut sessions: Vec<Vec<&PresetResults>> = Vec::new();
    for result in results {
        let is_same =
            |it: &&mut Vec<&PresetResults>| it[0].session.has_same_origin(&result.session);
        match sessions.iter_mut().find(is_same) {
            Some(session) => session.push(result),
            None => sessions.push(vec![result]),
        }
    }
    for results in sessions {
        let Session {
            machine,
            commit,
            command,
            ..
        } = &results[0].session;
        let dates = || results.iter().map(|it| it.session.date.as_str());
        let (first, last) = (dates().min(), dates().max());
        let names: Vec<&str> = results.iter().map(|it| it.preset.name).collect();
        let _ = writeln!(
            out,
            "```\n{} x {}, {}, Linux {}\n{}, commit {}\nloadgen {}\n```\n\n{}\n",
            machine.cores,
            machine.cpu,
            ByteCount(machine.memory_bytes),
            machine.kernel,
            match (first, last) {
                (Some(first), Some(last)) if first != last => format!("{first} to {last}"),
                (only, _) => only.unwrap_or_default().to_string(),
            },
            commit.as_deref().unwrap_or("unknown"),
            command.join(" "),
            names.join(", ")
        );
    }
}

impl Session {
    fn has_same_origin(&self, other: &Self) -> bool {
        (&self.machine, &self.commit, &self.command)
            == (&other.machine, &other.commit, &other.command)
    }

    /// Formats the number of rounds and the measured time of the longest.
    fn rounds(&self) -> String {
        let rounds = Comparison::of(&self.reports, Baseline::default()).rounds();
        let seconds = self.reports.iter().map(|it| it.seconds).fold(0.0, f64::max);
        format!("{rounds} x {seconds:.0} s")
    }

    /// Returns the session's machine limits, or else those stored in its reports.
    fn baseline(&self) -> Baseline {
        let known = || self.reports.iter().find_map(|it| it.shares);
        let limits = self.limits.clone();
        limits.unwrap_or_else(|| Baseline::from(known().unwrap_or_default().marks))
    }
}

/// Reads NAME.json. Returns `None` if the preset was never run.
fn session(directory: &Path, name: &str) -> Result<Option<Session>, String> {
    let file = directory.join(format!("{name}.json"));
    let parse =
        |text: String| serde_json::from_str(&text).map_err(|e| format!("{}: {e}", file.display()));
    read(&file)?.map(parse).transpose()
}

impl PresetResults {
    /// Reads a preset's results. Returns `None` if it was never run.
    fn read(directory: &Path, name: &str) -> Result<Option<Self>, String> {
        let Some(session) = session(directory, name)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            preset: Preset::named(name)?,
            comparison: Comparison::of(&session.reports, session.baseline()),
            session,
            note: read(&directory.join(format!("{name}.md")))?,
        }))
    }

    fn is_about_latency(&self) -> bool {
        let Shape {
            workload,
            rate,
            in_flight,
            ..
        } = self.session.settings;
        is_about_latency(&Settings {
            workload,
            rate,
            in_flight,
            ..Settings::default()
        })
    }

    fn write(&self, directory: &Path, out: &mut String) {
        let Preset { name, about, .. } = self.preset;
        let about = with_cluster_note(about, &self.session.reports);
        let rounds = self.session.rounds();
        let _ = write!(out, "## {name}\n\n{about}; measured for {rounds}");
        let Shape { fill, backlog, .. } = self.session.settings;
        if let Some(bytes) = fill.or(backlog) {
            let _ = write!(out, ", here with {}", ByteCount(bytes));
        }
        out.push_str("\n\n");
        for server in &self.comparison.machine().bare_servers {
            let _ = writeln!(out, "In the same minutes, {server}.\n");
        }
        for floor in &self.comparison.machine().floors {
            let _ = writeln!(out, "In the same minutes, {floor}.\n");
        }
        for kind in ["latency", "throughput", "over-time"] {
            out.push_str(&chart(directory, kind, &format!("{name}-{kind}")));
        }
        self.write_intervals(out);
        if let Some(note) = &self.note {
            let _ = writeln!(out, "{}\n", note.trim_end());
        }
        for warning in self.comparison.warnings() {
            let _ = writeln!(out, "Warning: {warning}.\n");
        }
        self.write_failures(out);
    }

    /// Writes each run's intervals, for the presets whose result is their course over time.
    fn write_intervals(&self, out: &mut String) {
        if !is_java_preset(self.preset.name) && self.preset.name != DRIFT {
            return;
        }
        for report in self
            .session
            .reports
            .iter()
            .filter(|it| it.latency().is_some())
        {
            let _ = writeln!(out, "```\n{}, round {}", report.broker_name, report.round);
            report.write_intervals(out);
            out.push_str("```\n\n");
        }
    }

    fn write_failures(&self, out: &mut String) {
        for failure in &self.session.troubles {
            let _ = writeln!(out, "A run failed: {failure}\n");
        }
        for report in self.session.reports.iter().filter(|it| !it.is_valid()) {
            let _ = writeln!(out, "A run does not hold:\n\n```\n{}```\n", report.table());
        }
    }

    /// Returns the figures of the preset's rows.
    fn figures(&self) -> Vec<Figure> {
        use figures::*;
        let publish = [PUBLISH_P50, PUBLISH_P99, PUBLISH_P99_9, END_TO_END_P99];
        let over_time = [BEST_P99, WORST_P99];
        let main = match self.preset.name {
            JAVA_PRESET => [&publish[..], &over_time, &[JAVA_REQUEST, JAVA_GC]].concat(),
            name if name.starts_with("pipeline") || is_java_preset(name) => vec![
                END_TO_END_P99,
                END_TO_END_P50,
                PUBLISH_P99,
                PUBLISH_P50,
                BROKER_CORES,
                IDLE,
            ],
            REPLAY => vec![
                PARTITION_REPLAY,
                PARTITION_REPLAY_BYTES,
                TOPIC_REPLAY,
                TOPIC_REPLAY_BYTES,
            ],
            DRIFT => [&publish[..], &over_time, &[P99_STEP, RESIDENT, GROWTH]].concat(),
            BACKLOG => vec![MEGABYTES, ALONE_P99, PUBLISH_P99, P99_RISE],
            _ if self.is_about_latency() => [&[P50, P99, P99_9, MAX][..], &over_time].concat(),
            _ => vec![RECORDS, PRODUCERS, MEGABYTES, OF_FLUSHED],
        };
        let rate = match self.session.settings.rate {
            Some(_) => vec![PRODUCED, DISK_BYTES, DAILY_WRITES, SPACE],
            None if self.is_about_latency() => vec![RECORDS],
            None => Vec::new(),
        };
        [
            main,
            rate,
            vec![BROKER_CPU, READ_BYTES, EXPIRED, WARM_UP, COMPILER],
        ]
        .concat()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for (at, figure) in self.figures().iter().enumerate() {
            let name = if at == 0 { self.preset.name } else { "" };
            let value = |broker| match self.comparison.overload(broker, *figure) {
                Some(overload) => overload.to_string(),
                None => cell(self.comparison.values(broker, *figure)),
            };
            if at > 0 && COLUMNS.iter().all(|it| value(it) == "-") {
                continue;
            }
            let ratio = |pair: [_; 2]| match self.comparison.ratio(pair, *figure) {
                // A ratio to a figure that rounds to zero shows only noise.
                Some(it) if value(pair[1]) != "0.00" => {
                    format!("{:.2} [{:.2} .. {:.2}]", it.median, it.min, it.max)
                }
                _ => "-".to_string(),
            };
            let [thalweg, relaxed, kafka, flushed] = COLUMNS;
            rows.push(vec![
                name.to_owned(),
                figure.name.to_owned(),
                value(thalweg),
                value(kafka),
                ratio([thalweg, kafka]),
                value(flushed),
                ratio([thalweg, flushed]),
                value(relaxed),
                ratio([relaxed, kafka]),
            ]);
        }
        let baseline = self.comparison.machine();
        if !baseline.floors.is_empty() {
            let floor = |broker: &str, kind| {
                let has_run = self
                    .session
                    .reports
                    .iter()
                    .any(|it| it.broker_name == broker);
                cell(baseline.floor(kind, |it| it.p99).filter(|_| has_run))
            };
            let flushed = floor(THALWEG, FloorKind::Overwritten);
            let relaxed = floor(RELAXED, FloorKind::PageCache);
            let name = "p99 us of a bare writer of that durability";
            let row = ["", name, &flushed, "-", "-", "-", "-", &relaxed, "-"];
            if flushed != "-" || relaxed != "-" {
                rows.push(row.map(str::to_owned).to_vec());
            }
        }
        rows
    }
}

/// Formats a median, with its range if the rounds differ.
fn cell(spread: Option<Spread>) -> String {
    match spread.map(|it| [it.median, it.min, it.max].map(short)) {
        Some([median, min, max]) if min == max => median,
        Some([median, min, max]) => format!("{median} [{min} .. {max}]"),
        None => "-".to_owned(),
    }
}

#[cfg(test)]
#[path = "page/tests.rs"]
mod tests;
