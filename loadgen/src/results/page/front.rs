//! Generates the benchmark table in the project's README from the latest runs.

use std::fmt::Write;
use std::path::Path;

use super::{COLUMNS, PICTURE, PICTURED, SCALING, SWEEP, Session, session};
use crate::comparison::{
    BROKER_CPU, Comparison, END_TO_END_P99, Figure, P50, P99, P99_9, PRODUCED, PUBLISH_P99,
    RATE_KEPT, RECORDS,
};
use crate::java::JAVA_PRESET;
use crate::limits::FloorKind;
use crate::perf_tools::APACHE_TOOLS;
use crate::process::Machine;
use crate::report::{Percentiles, with_shared_cores};
use crate::sweep::RATE_KEPT_MIN;
use Unit::{Millions, Milliseconds, Plain};

/// The start of the table's first line. The table ends before the first line that is no row.
const HEAD: &str = "| | Thalweg |";
const HEAD_REST: &str = "Thalweg, relaxed | Kafka, defaults | Kafka, flushed | measured |";

struct Row {
    about: &'static str,
    /// The base name of the JSON file, in which `run` selects the reports.
    session: &'static str,
    run: &'static str,
    figures: &'static [(Figure, Unit)],
}

#[derive(Clone, Copy, PartialEq)]
enum Unit {
    Millions,
    /// Microseconds shown as milliseconds. Such values come last in a cell.
    Milliseconds,
    Plain,
}

const PERCENTILES: &[(Figure, Unit)] = &[
    (P50, Milliseconds),
    (P99, Milliseconds),
    (P99_9, Milliseconds),
];

const ROWS: [Row; 15] = [
    Row {
        about: "acknowledgement at 2 M records/s, 1 ms of linger: p50, p99, p99.9",
        session: PICTURED,
        run: PICTURED,
        figures: PERCENTILES,
    },
    Row {
        about: "acknowledgement at 1 M records/s, 1 ms of linger: p50, p99, p99.9",
        session: "steady-1m",
        run: "steady-1m",
        figures: PERCENTILES,
    },
    Row {
        about: "Java client at 50,000 records/s of 1 KB: p99 of acknowledgement, end to end",
        session: JAVA_PRESET,
        run: JAVA_PRESET,
        figures: &[(PUBLISH_P99, Milliseconds), (END_TO_END_P99, Milliseconds)],
    },
    Row {
        about: "100 producers, 1 KiB batches with keys: records/s",
        session: "small-batches",
        run: "small-batches",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "produce, 64 KiB batches: records/s",
        session: "two-million",
        run: "two-million",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "produce, 1 KiB batches: records/s",
        session: "batch-1k",
        run: "batch-1k",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "produce, 1 MiB batches of 1 KB records: records/s",
        session: "bulk",
        run: "bulk",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "produce over 4,000 partitions: records/s",
        session: SCALING,
        run: "partitions-4000",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "consume a backlog, three consumers: records/s",
        session: "fetch-3",
        run: "fetch-3",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "Apache's perf tools: records/s produced, consumed",
        session: APACHE_TOOLS,
        run: APACHE_TOOLS,
        figures: &[(PRODUCED, Millions), (RECORDS, Millions)],
    },
    Row {
        about: "140,000 partitions with readers: records/s produced, CPU s/GB",
        session: "linkedin-peak",
        run: "linkedin-peak",
        figures: &[(PRODUCED, Millions), (BROKER_CPU, Plain)],
    },
    Row {
        about: "1,000 producers of single records: records/s, p99",
        session: "unbatched",
        run: "unbatched",
        figures: &[(RECORDS, Millions), (P99, Milliseconds)],
    },
    Row {
        about: "acknowledgement at 50,000 records/s: p50, p99",
        session: "open-50k",
        run: "open-50k",
        figures: &[(P50, Milliseconds), (P99, Milliseconds)],
    },
    Row {
        about: "producer to consumer, one in flight: p50, p99",
        session: "end-to-end",
        run: "end-to-end",
        figures: &[(P50, Milliseconds), (P99, Milliseconds)],
    },
    Row {
        about: "acknowledgement, one in flight: p50, p99, p99.9",
        session: "one-in-flight",
        run: "one-in-flight",
        figures: PERCENTILES,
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
    let end = at + rows.count();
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
    let mut rows = String::new();
    for row in &ROWS {
        row.write(directory, &mut rows)?;
    }
    if rows.is_empty() {
        return Err(format!("{} has no run for the README", directory.display()));
    }
    let _ = write!(out, "{HEAD} {HEAD_REST}\n|---|---|---|---|---|---|\n{rows}");
    for line in &lines[end..] {
        let _ = writeln!(out, "{line}");
    }
    Ok(out)
}

impl Row {
    fn write(&self, directory: &Path, out: &mut String) -> Result<(), String> {
        let Some(mut session) = session(directory, self.session)? else {
            return Ok(());
        };
        session.reports.retain(|it| it.name == self.run);
        let comparison = Comparison::new(session.brokers(), session.baseline());
        let cells = COLUMNS.map(|broker| self.cell(&comparison, broker));
        let _ = writeln!(
            out,
            "| {} | {} | {} |",
            self.about,
            cells.join(" | "),
            origin(&session)
        );
        write_bare_servers(&session, out);
        if self.session == PICTURED {
            write_floors(&session, out);
        }
        Ok(())
    }

    /// Formats a broker's medians. The cell is empty if the broker did not take part.
    fn cell(&self, comparison: &Comparison, broker: &str) -> String {
        // Beyond saturation, latency only measures the length of the run.
        let kept = comparison.values(broker, RATE_KEPT);
        if self.figures[0].1 == Milliseconds && kept.is_some_and(|it| it.median < RATE_KEPT_MIN) {
            return "saturated".to_owned();
        }
        let median = |it: &(Figure, Unit)| Some((comparison.values(broker, it.0)?.median, it.1));
        let medians: Option<Vec<_>> = self.figures.iter().map(median).collect();
        format_cell(&medians.unwrap_or_default())
    }
}

/// Writes each bare server in the column of the Thalweg with the same durability.
fn write_bare_servers(session: &Session, out: &mut String) {
    let servers = session.baseline().bare_servers;
    let [flushed, relaxed] = [true, false].map(|flushes| {
        let server = servers.iter().find(|it| it.flushes == flushes);
        let latencies = server.map(|it| [it.p50_us, it.p99_us, it.p99_9_us]);
        latencies.map_or(String::new(), |it| {
            format_cell(&it.map(|us| (us, Milliseconds)))
        })
    });
    if !servers.is_empty() {
        let about = "the same with a bare server of that durability in place of Thalweg";
        let _ = writeln!(out, "| {about} | {flushed} | {relaxed} |  |  | the same |");
    }
}

/// Writes each bare writer in the column of the Thalweg with the same durability.
fn write_floors(session: &Session, out: &mut String) {
    let baseline = session.baseline();
    let percentiles: [fn(&Percentiles) -> f64; 3] = [|it| it.p50, |it| it.p99, |it| it.p99_9];
    let [flushed, relaxed] = [FloorKind::Overwritten, FloorKind::PageCache].map(|kind| {
        let spreads = percentiles
            .iter()
            .filter_map(|it| baseline.floor(kind, *it));
        let medians: Vec<_> = spreads.map(|it| (it.median, Milliseconds)).collect();
        format_cell(&medians)
    });
    if !baseline.floors.is_empty() {
        let about = "the floor: a bare writer of that durability and byte rate, without linger";
        let _ = writeln!(out, "| {about} | {flushed} | {relaxed} |  |  | the same |");
    }
}

fn format_cell(values: &[(f64, Unit)]) -> String {
    let texts = values.iter().map(|(value, unit)| match unit {
        Millions => millions(*value),
        Milliseconds => format!("{:.2}", value / 1e3),
        Plain => format!("{value:.1}"),
    });
    let ends_with_time = values.last().is_some_and(|it| it.1 == Milliseconds);
    texts.collect::<Vec<_>>().join(", ") + if ends_with_time { " ms" } else { "" }
}

/// Formats a rate in millions, with up to three significant digits.
fn millions(rate: f64) -> String {
    let digits = match rate {
        rate if rate >= 1e7 => 1,
        rate if rate >= 1e6 => 2,
        _ => 3,
    };
    format!("{:.digits$} M", rate / 1e6)
}

/// Formats the date, the Kafka version, the shortened CPU name, and the rounds if they lasted
/// long enough to have a timeline.
fn origin(session: &Session) -> String {
    let Machine { cpu, .. } = &session.machine;
    let cpu = cpu.replace("(R)", "").replace(" Processor", "");
    let day = session.date.split(' ').next().unwrap_or_default();
    let has_kafka = session
        .reports
        .iter()
        .any(|it| it.broker_name.starts_with("kafka"));
    let mut origin = if has_kafka {
        format!("{day}, Kafka {}, {cpu}", session.kafka_version)
    } else {
        format!("{day}, {cpu}")
    };
    if session.reports.iter().any(|it| !it.timeline.is_empty()) {
        let _ = write!(origin, ", {}", session.rounds());
    }
    with_shared_cores(&origin, &session.reports)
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
        let texts = [10_167_113.0, 2_778_420.0, 184_116.0, 15_729.0].map(millions);
        assert_eq!(texts, ["10.2 M", "2.78 M", "0.184 M", "0.016 M"]);
    }
}
