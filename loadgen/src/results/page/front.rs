//! Generates the benchmark table in the project's README from the latest runs.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use super::{PICTURE, PICTURED, SWEEP, Session, session};
use crate::broker_spec::{RELAXED, THALWEG};
use crate::comparison::{Comparison, Figure, P99, PRODUCED, RECORDS};
use crate::report::with_shared_cores;

/// The start of the table's first line. The table ends before the first line that is no row.
const HEAD: &str = "| | Thalweg |";
const HEAD_REST: &str = "Thalweg, relaxed | Kafka |";
const BROKERS: [&str; 3] = [THALWEG, RELAXED, "kafka"];
/// The start of the paragraph after the table, which is one line.
const CAPTION: &str = "Measured: ";

struct Row {
    about: &'static str,
    preset: &'static str,
    figure: Figure,
    unit: Unit,
}

#[derive(Clone, Copy, PartialEq)]
enum Unit {
    PerSecond,
    Microseconds,
}

const ROWS: [Row; 8] = [
    Row {
        about: "produce, 64 KiB batches: records/s",
        preset: "two-million",
        figure: RECORDS,
        unit: Unit::PerSecond,
    },
    Row {
        about: "produce, 1 KiB batches: records/s",
        preset: "batch-1k",
        figure: RECORDS,
        unit: Unit::PerSecond,
    },
    Row {
        about: "1,000 producers of single records: records/s",
        preset: "unbatched",
        figure: RECORDS,
        unit: Unit::PerSecond,
    },
    Row {
        about: "produce to 140,000 partitions with readers, 170 bytes: records/s",
        preset: "linkedin-peak",
        figure: PRODUCED,
        unit: Unit::PerSecond,
    },
    Row {
        about: "consume a backlog, three consumers: records/s",
        preset: "fetch-3",
        figure: RECORDS,
        unit: Unit::PerSecond,
    },
    Row {
        about: "acknowledgement at 1 M records/s, 1 ms of linger: p99",
        preset: "steady-1m",
        figure: P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "acknowledgement at 2 M records/s, 1 ms of linger: p99",
        preset: PICTURED,
        figure: P99,
        unit: Unit::Microseconds,
    },
    Row {
        about: "producer to consumer, one in flight: p99",
        preset: "end-to-end",
        figure: P99,
        unit: Unit::Microseconds,
    },
];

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
    let _ = writeln!(out, "{HEAD} {HEAD_REST}\n|---|---|---|---|");
    let mut sessions = Vec::new();
    for row in &ROWS {
        let Some(session) = session(directory, row.preset)? else {
            continue;
        };
        let _ = writeln!(out, "| {} | {} |", row.about, row.cells(&session));
        sessions.push(session);
    }
    if sessions.is_empty() {
        return Err(format!("{} has no run for the README", directory.display()));
    }
    let _ = writeln!(out, "\n{CAPTION}{}.", conditions(&sessions));
    Ok(())
}

impl Row {
    fn cells(&self, session: &Session) -> String {
        let comparison = Comparison::new(session.brokers(), session.baseline());
        BROKERS.map(|it| self.cell(&comparison, it)).join(" | ")
    }

    /// Formats a broker's median, or a dash if the broker did not take part.
    fn cell(&self, comparison: &Comparison, broker: &str) -> String {
        if let Some(overload) = comparison.overload(broker, self.figure) {
            return overload.to_string();
        }
        let values = comparison.values(broker, self.figure);
        values.map_or("-".to_owned(), |it| self.unit.format(it.median))
    }
}

impl Unit {
    /// Formats a value with about three significant digits.
    fn format(self, value: f64) -> String {
        let (value, suffix) = match self {
            Self::PerSecond if value >= 1e6 => (value / 1e6, "M"),
            Self::PerSecond => (value / 1e3, "k"),
            Self::Microseconds => (value / 1e3, "ms"),
        };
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
        let texts =
            [10_167_113.0, 2_778_420.0, 184_116.0, 15_729.0].map(|it| Unit::PerSecond.format(it));
        assert_eq!(texts, ["10.2 M", "2.78 M", "184 k", "15.7 k"]);
    }
}
