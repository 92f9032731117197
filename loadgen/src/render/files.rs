//! Writes the results of a command to the files that its flags name.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::Value;
use thalweg_load::Latencies;
use thalweg_load::process::Machine;

use super::html;
use super::output::Output;
use super::plot::{draw, draw_scaling, draw_search, draw_sweep, draw_variants};
use super::session::{Session, Subject};
use crate::analysis::requirement::Checked;
use crate::analysis::scale::Point;
use crate::analysis::search::Finding;
use crate::base::files::{print, write_text};
use crate::base::provenance::{VERSION, commit, date};
use crate::limits::Baseline;
use crate::report::Report;
use crate::workload::settings::{Entries, Settings};

/// The JSON output: reports, with the context needed to reproduce them.
#[derive(Serialize)]
struct Document<'a> {
    machine: Machine,
    /// Date and time in UTC.
    date: String,
    /// `git describe` of the working directory, from which the binary is assumed to be built.
    commit: Option<String>,
    /// The version of loadgen.
    version: &'static str,
    command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kafka_version: Option<&'a str>,
    /// Every key of a workload, with its effective value if all runs had the same.
    settings: Entries,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    requirements: &'a [Checked],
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

/// Writes the requested files that need only the runs, which are all but the HTML report.
pub fn write(output: &Output, session: &Session<'_>) -> Result<(), String> {
    write_figures(output, session, None)?;
    let draw = |name: &PathBuf| draw(name, output.formats(), session.reports, session.outcomes);
    output.plot.as_ref().map_or(Ok(()), draw)
}

/// Writes all requested files.
pub fn write_with(output: &Output, session: &Session, subject: Subject) -> Result<(), String> {
    let search = match subject {
        Subject::Search(finding) => Some(finding),
        _ => None,
    };
    write_figures(output, session, search)?;
    if let Some(file) = &output.html {
        write_text(file, &html::page(session, subject)?)?;
    }
    let (Some(name), formats) = (&output.plot, output.formats()) else {
        return Ok(());
    };
    match subject {
        Subject::Rounds(_) => draw(name, formats, session.reports, session.outcomes),
        Subject::Variants(variants) => draw_variants(name, formats, variants),
        Subject::Search(finding) => draw_search(name, formats, finding),
        Subject::Sweep { curves, caption } => draw_sweep(name, formats, curves, caption.to_owned()),
        Subject::Scale(curves) => draw_scaling(name, formats, curves, session.reports),
    }
}

/// Writes JSON and percentiles. Runs that failed verification get no percentile file.
fn write_figures(
    output: &Output,
    session: &Session,
    search: Option<&Finding>,
) -> Result<(), String> {
    let (reports, outcomes) = (session.reports, session.outcomes);
    if output.json.is_some() || output.prints_json() {
        let mut settings =
            Entries::from_iter(Settings::keys().into_iter().map(|it| (it, Value::Null)));
        settings.extend(session.common_settings());
        let document = Document {
            machine: Machine::here(),
            date: date(),
            commit: commit(),
            version: VERSION,
            command: std::env::args().skip(1).collect(),
            kafka_version: session.kafka_version,
            settings,
            requirements: session.requirements,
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
        let text = text.map_err(|e| e.to_string())? + "\n";
        if output.prints_json() {
            print(&text);
        }
        if let Some(file) = &output.json {
            write_text(file, &text)?;
        }
    }
    if let Some(file) = &output.hgrm {
        let files = percentile_files(file, reports);
        for (file, outcome) in files.iter().zip(outcomes).filter(|it| it.1.holds()) {
            let written = write_percentiles(file, outcome.latencies());
            written.map_err(|e| format!("{}: {e}", file.display()))?;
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
    let has_names = reports.iter().any(|it| it.load() != reports[0].load());
    let path_of = |(at, report): (usize, &Report)| {
        let is_alike =
            |it: &&Report| (it.load(), &it.broker_name) == (report.load(), &report.broker_name);
        let round = reports[..=at].iter().filter(is_alike).count();
        let name = if has_names {
            format!("-{}", report.load().replace(['/', ' ', '='], "-"))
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
