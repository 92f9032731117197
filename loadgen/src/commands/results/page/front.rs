//! Generates the benchmark table in the project's README from the latest runs.
//!
//! A cell has one median. Its range and the warnings of its runs are on the results page.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use super::{PICTURE, SWEEP, Session, session, table};
use crate::analysis::comparison::Comparison;
use crate::analysis::figures::{
    BROKER_CORES, END_TO_END_P99, Figure, PARTITION_REPLAY, RECORDS, TOPIC_REPLAY,
};
use crate::brokers::spec::{RELAXED, THALWEG};
use crate::commands::results::has_own_brokers;
use crate::report::{Overload, with_cluster_note};
use crate::workload::presets::REPLAY;

/// The start of the table's first line. The table ends before the first line that is no row.
const HEAD: &str = "| | Thalweg |";
const TITLES: [&str; 4] = ["", "Thalweg", "Thalweg, relaxed", "Kafka"];
const BROKERS: [&str; 3] = [THALWEG, RELAXED, "kafka"];
/// The start of the paragraph after the table, which is one line.
const CAPTION: &str = "Measured: ";
const PAGE_LINK: &str = "[results page](loadgen/results/README.md)";

struct Row {
    about: &'static str,
    preset: &'static str,
    figure: Figure,
    unit: Unit,
}

#[derive(Clone, Copy)]
enum Unit {
    PerSecond,
    Microseconds,
    /// A number that is not scaled, and the text after it.
    Plain(&'static str),
}

const ROWS: &[Row] = &[
    Row {
        about: "p99 from producer to consumer, 5,000 records/s",
        preset: "pipeline-5k",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "p99 from producer to consumer, 50,000 records/s",
        preset: "pipeline",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "p99 from producer to consumer, 200,000 records/s",
        preset: "pipeline-200k",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "p99 from producer to consumer, 50,000 records/s, Java client",
        preset: "pipeline-java",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "p99 from producer to consumer, 50,000 records/s, cloud volume",
        preset: "pipeline-cloud",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "p99 from producer to consumer, 100 records/s, three nodes",
        preset: "pipeline-3-nodes",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "the same with one slow node",
        preset: "pipeline-slow-node",
        figure: END_TO_END_P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "broker's CPU at 50,000 records/s",
        preset: "pipeline",
        figure: BROKER_CORES,
        unit: Unit::Plain("cores"),
    },
    Row {
        about: "cold replay of one partition",
        preset: REPLAY,
        figure: PARTITION_REPLAY,
        unit: Unit::Plain("ms"),
    },
    Row {
        about: "cold replay of 64 partitions",
        preset: REPLAY,
        figure: TOPIC_REPLAY,
        unit: Unit::Plain("ms"),
    },
    Row {
        about: "highest rate with 64 KiB batches, in records/s",
        preset: "two-million",
        figure: RECORDS,
        unit: Unit::PerSecond,
    },
];

/// Returns the presets of the table's rows, each once.
pub fn headline_presets() -> impl Iterator<Item = &'static str> {
    BTreeSet::from_iter(ROWS.iter().map(|it| it.preset)).into_iter()
}

/// Returns `readme` with its first table regenerated from the runs in `directory`, and adds the
/// chart of latency over time, or else the sweep's, if it is missing. Presets that were never run
/// are omitted.
///
/// # Errors
/// The table or all runs are missing, or a run's file cannot be read.
pub fn update_readme(readme: &str, directory: &Path) -> Result<String, String> {
    let lines: Vec<&str> = readme.lines().collect();
    let found = lines.iter().position(|it| it.starts_with(HEAD));
    let at = found.ok_or_else(|| format!("the README has no table that begins with {HEAD}"))?;
    let rows = lines[at..].iter().take_while(|it| it.starts_with('|'));
    let mut end = at + rows.count();
    if lines.get(end + 1).is_some_and(|it| it.starts_with(CAPTION)) {
        end += 2;
    }
    let mut out = String::new();
    let sweep = format!("{SWEEP}.svg");
    let charts = [("over time", PICTURE), ("by offered rate", &sweep)];
    let chart = charts.iter().find(|it| directory.join(it.1).exists());
    let link = |(by, file): &(&str, &str)| format!("![latency {by}](loadgen/results/{file})");
    let mut missing = chart.filter(|it| !readme.contains(it.1)).map(link);
    for line in &lines[..at] {
        let replacement = missing.take_if(|_| *line == link(&charts[1]));
        let _ = writeln!(out, "{}", replacement.as_deref().unwrap_or(line));
    }
    if let Some(link) = missing {
        let _ = writeln!(out, "{link}\n");
    }
    write_table(directory, &mut out)?;
    for line in &lines[end..] {
        let _ = writeln!(out, "{line}");
    }
    Ok(out)
}

fn write_table(directory: &Path, out: &mut String) -> Result<(), String> {
    let mut rows = Vec::new();
    let mut sessions = Vec::new();
    for row in ROWS {
        if let Some(session) = session(directory, row.preset)? {
            rows.push(row.cells(&session));
            sessions.push(session);
        }
    }
    if sessions.is_empty() {
        return Err(format!("{} has no run for the README", directory.display()));
    }
    // Thalweg's column always stays, because the next update finds the table by it.
    table::write(&TITLES, &rows, 2, out);
    let mut reports = sessions.iter().flat_map(|it| &it.reports);
    let details = if reports.all(|it| it.warnings().is_empty()) {
        "the ranges"
    } else {
        "the ranges, and warnings about some runs"
    };
    let conditions = conditions(&sessions);
    let _ = writeln!(
        out,
        "\n{CAPTION}{conditions}. The {PAGE_LINK} has {details}."
    );
    Ok(())
}

impl Row {
    fn cells(&self, session: &Session) -> Vec<String> {
        let mut cells = vec![self.about.to_owned()];
        cells.extend(BROKERS.map(|it| self.cell(session, it)));
        cells
    }

    /// Formats a broker's median, or a dash if the broker did not take part.
    fn cell(&self, session: &Session, broker: &str) -> String {
        let reports = || session.reports.iter().filter(|it| it.broker_name == broker);
        let prefix = format!("{broker}: ");
        let has_error = session.troubles.iter().any(|it| it.starts_with(&prefix));
        if has_error || reports().any(|it| !it.is_valid()) {
            return "a run failed".to_owned();
        }
        if let Some(overload) = Overload::among(reports()) {
            return overload.to_string();
        }
        let comparison = Comparison::of(&session.reports, session.baseline());
        let spread = comparison.values(broker, self.figure);
        spread.map_or_else(|| "-".to_owned(), |it| self.unit.format(it.median))
    }
}

impl Unit {
    /// Formats a value with about three significant digits.
    fn format(self, value: f64) -> String {
        let (divisor, suffix) = match self {
            Self::PerSecond if value >= 1e6 => (1e6, "M"),
            Self::PerSecond => (1e3, "k"),
            Self::Microseconds => (1e3, "ms"),
            Self::Plain(suffix) => (1.0, suffix),
        };
        let value = value / divisor;
        let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
        format!("{value:.decimals$} {suffix}")
    }
}

/// Lists the days, CPUs, Kafka versions and rounds of the sessions, each value once.
fn conditions(sessions: &[Session]) -> String {
    let properties: [fn(&Session) -> String; 4] = [
        |it| it.date.split(' ').next().unwrap_or_default().to_owned(),
        |it| it.machine.cpu.replace("(R)", "").replace(" Processor", ""),
        kafka_of,
        |it| format!("{} per row", it.rounds()),
    ];
    let texts = properties.map(|property| {
        let mut values: BTreeSet<String> = sessions.iter().map(property).collect();
        values.remove("");
        Vec::from_iter(values).join(" or ")
    });
    let texts: Vec<String> = texts.into_iter().filter(|it| !it.is_empty()).collect();
    // A row with its own brokers says how they ran.
    let reports = sessions.iter().flat_map(|it| &it.reports);
    let reports = reports.filter(|it| !has_own_brokers(&it.name));
    with_cluster_note(&texts.join(", "), reports)
}

/// Names the Kafka of a session. The text is empty if none took part.
fn kafka_of(session: &Session) -> String {
    if session.reports.iter().any(|it| it.broker_name == "kafka") {
        format!("Kafka {}", session.kafka_version)
    } else {
        String::new()
    }
}

#[cfg(test)]
mod tests {
    use super::super::PresetResults;
    use super::*;

    #[test]
    fn the_first_table_of_the_readme_is_what_the_committed_runs_say() {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let readme = std::fs::read_to_string(package.join("../README.md")).unwrap();

        let renewed = update_readme(&readme, &package.join("results")).unwrap();

        for (found, expected) in readme.lines().zip(renewed.lines()) {
            let command = "`loadgen results --page-only --readme README.md`";
            assert_eq!(found, expected, "{command}");
        }
        assert_eq!(readme.lines().count(), renewed.lines().count());
    }

    #[test]
    fn the_results_page_has_the_figure_of_every_row() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("results");

        for row in ROWS {
            let results = PresetResults::read(&directory, row.preset).unwrap();
            let page_rows = results.expect(row.preset).rows();

            let is_shown = page_rows.iter().any(|it| it[1] == row.figure.name);
            assert!(is_shown, "{}", row.about);
        }
    }

    #[test]
    fn a_file_without_the_table_is_refused() {
        assert!(update_readme("# Thalweg\n", Path::new(".")).is_err());
    }

    #[test]
    fn rates_have_up_to_three_significant_digits() {
        let texts =
            [10_167_113.0, 2_778_420.0, 184_116.0, 15_729.0].map(|it| Unit::PerSecond.format(it));
        assert_eq!(texts, ["10.2 M", "2.78 M", "184 k", "15.7 k"]);
    }
}
