//! Writes the results of a command to the files that its flags name.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;
use thalweg_load::{Latencies, Outcome};

use super::provenance::{commit, date};
use crate::comparison::Comparison;
use crate::html;
use crate::limits::Baseline;
use crate::output::{Output, print};
use crate::plot::{Curve, draw, draw_search};
use crate::process::Machine;
use crate::report::Report;
use crate::scale::Point;
use crate::search::Finding;
use crate::settings::Settings;
use crate::sweep::LatencyCurve;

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
    #[serde(skip_serializing_if = "Option::is_none")]
    search: Option<&'a Finding>,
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

/// What a command has derived from its runs.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    /// One or more rounds of one load, on one or more brokers.
    Rounds(&'a Comparison),
    Search(&'a Finding),
    Sweep {
        curves: &'a [LatencyCurve],
        caption: &'a str,
    },
    Scale(&'a [Curve]),
}

/// Writes the requested files that need only the runs, which are all but the HTML report.
pub fn write(output: &Output, session: &Session<'_>) -> Result<(), String> {
    write_figures(output, session, None)
}

/// Writes all requested files.
pub fn write_with(
    output: &Output,
    session: &Session<'_>,
    subject: Subject<'_>,
) -> Result<(), String> {
    let search = match subject {
        Subject::Search(finding) => Some(finding),
        _ => None,
    };
    write_figures(output, session, search)?;
    if let Some(file) = &output.html {
        let page = html::page(session, subject)?;
        fs::write(file, page).map_err(|e| format!("{}: {e}", file.display()))?;
    }
    Ok(())
}

/// Writes JSON, percentiles and charts. Runs that failed verification get no percentile file.
fn write_figures(
    output: &Output,
    session: &Session<'_>,
    search: Option<&Finding>,
) -> Result<(), String> {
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
            search,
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
            print(&format!("{text}\n"));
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
        match search {
            Some(finding) => draw_search(file, output.formats(), finding)?,
            None => draw(file, output.formats(), reports, outcomes)?,
        }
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
        let broker = report.broker_name.replace('/', "-");
        file.with_file_name(format!("{stem}{name}-{broker}-{round}.{extension}"))
    };
    reports.iter().enumerate().map(path_of).collect()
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
