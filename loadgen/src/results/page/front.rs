//! Generates the benchmark table in the project's README from the latest runs.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use super::{PICTURE, SWEEP, Session, session, table};
use crate::broker_spec::{RELAXED, THALWEG};
use crate::comparison::{
    BROKER_CORES, Comparison, Figure, P99, PARTITION_REPLAY, PARTITION_REPLAY_BYTES, RECORDS,
    Spread, TOPIC_REPLAY,
};
use crate::report::{Overload, with_shared_cores};

/// The start of the table's first line. The table ends before the first line that is no row.
const HEAD: &str = "| | Thalweg |";
const TITLES: [&str; 4] = ["", "Thalweg", "Thalweg, relaxed", "Kafka"];
const BROKERS: [&str; 3] = [THALWEG, RELAXED, "kafka"];
/// The start of the paragraph after the table, which is one line.
const CAPTION: &str = "Measured: ";
/// The mark of a cell whose runs have warnings.
const MARK: &str = "†";

struct Row {
    about: &'static str,
    preset: &'static str,
    /// The figures of each cell.
    figures: &'static [(Figure, Unit)],
}

#[derive(Clone, Copy)]
enum Unit {
    PerSecond,
    Microseconds,
    /// A number that is not scaled, and the text after it.
    Plain(&'static str),
}

const LATENCY_AND_CORES: &[(Figure, Unit)] = &[
    (P99, Unit::Microseconds),
    (BROKER_CORES, Unit::Plain("cores")),
];

const ROWS: &[Row] = &[
    Row {
        about: "5,000 records/s: end-to-end p99, CPU",
        preset: "pipeline-5k",
        figures: LATENCY_AND_CORES,
    },
    Row {
        about: "50,000 records/s: end-to-end p99, CPU",
        preset: "pipeline",
        figures: LATENCY_AND_CORES,
    },
    Row {
        about: "200,000 records/s: end-to-end p99, CPU",
        preset: "pipeline-200k",
        figures: LATENCY_AND_CORES,
    },
    Row {
        about: "50,000 records/s by Apache's Java client: end-to-end p99, CPU",
        preset: "pipeline-java",
        figures: LATENCY_AND_CORES,
    },
    Row {
        about: "cold replay of one partition: time, disk reads; of all 64: time",
        preset: crate::presets::REPLAY,
        figures: &[
            (PARTITION_REPLAY, Unit::Plain("ms")),
            (PARTITION_REPLAY_BYTES, Unit::Plain("bytes per byte")),
            (TOPIC_REPLAY, Unit::Plain("ms")),
        ],
    },
    Row {
        about: "highest rate with 64 KiB batches: records/s",
        preset: "two-million",
        figures: &[(RECORDS, Unit::PerSecond)],
    },
];

/// Returns the presets of the table's rows.
pub fn headline_presets() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|it| it.preset)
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
    let _ = write!(out, "\n{CAPTION}{}.", conditions(&sessions));
    if rows.iter().flatten().any(|it| it.ends_with(MARK)) {
        let _ = write!(
            out,
            " {MARK} These runs have [warnings](loadgen/results/README.md)."
        );
    }
    out.push('\n');
    Ok(())
}

impl Row {
    fn cells(&self, session: &Session) -> Vec<String> {
        let mut cells = vec![self.about.to_owned()];
        cells.extend(BROKERS.map(|it| self.cell(session, it)));
        cells
    }

    /// Formats a broker's figures, or a dash if the broker did not take part.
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
        let comparison = Comparison::new(session.brokers(), session.baseline());
        let text = |&(figure, unit): &(Figure, Unit)| {
            Some(unit.format(comparison.values(broker, figure)?))
        };
        let texts: Vec<String> = self.figures.iter().filter_map(text).collect();
        if texts.is_empty() {
            "-".to_owned()
        } else if reports().all(|it| it.warnings().is_empty()) {
            texts.join(", ")
        } else {
            format!("{} {MARK}", texts.join(", "))
        }
    }
}

impl Unit {
    /// Formats the median with about three significant digits, and the range if the rounds differ.
    fn format(self, spread: Spread) -> String {
        let (divisor, suffix) = match self {
            Self::PerSecond if spread.median >= 1e6 => (1e6, "M"),
            Self::PerSecond => (1e3, "k"),
            Self::Microseconds => (1e3, "ms"),
            Self::Plain(suffix) => (1.0, suffix),
        };
        let [min, median, max] = [spread.min, spread.median, spread.max].map(|it| {
            let value = it / divisor;
            let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
            format!("{value:.decimals$}")
        });
        if min == max {
            format!("{median} {suffix}")
        } else {
            format!("{median} {suffix} ({min} to {max})")
        }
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
    let reports = sessions.iter().flat_map(|it| &it.reports);
    with_shared_cores(&texts.join(", "), reports)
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
    fn a_file_without_the_table_is_refused() {
        assert!(update_readme("# Thalweg\n", Path::new(".")).is_err());
    }

    #[test]
    fn rates_have_up_to_three_significant_digits() {
        let texts = [10_167_113.0, 2_778_420.0, 184_116.0, 15_729.0]
            .map(|it| Unit::PerSecond.format(Spread::of(vec![it]).unwrap()));
        assert_eq!(texts, ["10.2 M", "2.78 M", "184 k", "15.7 k"]);
    }
}
