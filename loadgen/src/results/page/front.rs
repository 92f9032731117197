//! The first table of the project's README: what most people ask first, as the last runs have it.

use std::fmt::Write;
use std::path::Path;

use super::{COLUMNS, SCALING, SWEEP, Session, session};
use crate::comparison::{
    BROKER_CPU, Comparison, Figure, P50, P99, P99_9, PRODUCED, RATE_KEPT, RECORDS,
};
use crate::perf_tools::APACHE_TOOLS;
use crate::process::Machine;
use crate::report::with_shared_cores;
use crate::sweep::RATE_KEPT_MIN;
use Unit::{Millions, Milliseconds, Plain};

/// The start of the table's first line. The table ends before the first line that is no row.
const HEAD: &str = "| | Thalweg |";
const HEAD_REST: &str = "Thalweg, relaxed | Kafka, defaults | Kafka, flushed | measured |";

struct Row {
    about: &'static str,
    /// Whose JSON has it, and the name that its runs have there.
    session: &'static str,
    run: &'static str,
    figures: &'static [(Figure, Unit)],
}

#[derive(Clone, Copy, PartialEq)]
enum Unit {
    Millions,
    /// Of a figure in microseconds. These come last in a cell.
    Milliseconds,
    Plain,
}

const ROWS: [Row; 10] = [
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
        about: "produce over 4,000 partitions: records/s",
        session: SCALING,
        run: "partitions-4000",
        figures: &[(RECORDS, Millions)],
    },
    Row {
        about: "consume, three consumers: records/s",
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
        figures: &[
            (P50, Milliseconds),
            (P99, Milliseconds),
            (P99_9, Milliseconds),
        ],
    },
];

/// `readme` with its first table written anew from the runs in `folder`, and with the sweep's chart
/// above it unless it shows that already. What was never run is left out.
///
/// # Errors
/// Words: there is no such table, no run for it, or a run's file cannot be read.
pub fn renew(readme: &str, folder: &Path) -> Result<String, String> {
    let lines: Vec<&str> = readme.lines().collect();
    let found = lines.iter().position(|it| it.starts_with(HEAD));
    let at = found.ok_or_else(|| format!("the README has no table that begins with {HEAD}"))?;
    let rows = lines[at..].iter().take_while(|it| it.starts_with('|'));
    let end = at + rows.count();
    let mut out = String::new();
    for line in &lines[..at] {
        let _ = writeln!(out, "{line}");
    }
    let chart = format!("{SWEEP}.svg");
    if folder.join(&chart).exists() && !readme.contains(&chart) {
        let _ = writeln!(out, "![latency by offered rate](loadgen/results/{chart})\n");
    }
    let mut rows = String::new();
    for row in &ROWS {
        row.write(folder, &mut rows)?;
    }
    if rows.is_empty() {
        return Err(format!("{} has no run for the README", folder.display()));
    }
    let _ = write!(out, "{HEAD} {HEAD_REST}\n|---|---|---|---|---|---|\n{rows}");
    for line in &lines[end..] {
        let _ = writeln!(out, "{line}");
    }
    Ok(out)
}

impl Row {
    fn write(&self, folder: &Path, out: &mut String) -> Result<(), String> {
        let Some(mut session) = session(folder, self.session)? else {
            return Ok(());
        };
        session.reports.retain(|it| it.name == self.run);
        let comparison = Comparison::new(session.lanes(), session.bounds());
        let cells = COLUMNS.map(|lane| self.cell(&comparison, lane));
        let _ = writeln!(
            out,
            "| {} | {} | {} |",
            self.about,
            cells.join(" | "),
            origin(&session)
        );
        write_bare_servers(&session, out);
        Ok(())
    }

    /// Medians; nothing if the broker took no part.
    fn cell(&self, comparison: &Comparison, lane: &str) -> String {
        // Beyond saturation, latency only measures the length of the run.
        let kept = comparison.values(lane, RATE_KEPT);
        if self.figures[0].1 == Milliseconds && kept.is_some_and(|it| it.median < RATE_KEPT_MIN) {
            return "saturated".to_owned();
        }
        let median = |it: &(Figure, Unit)| Some((comparison.values(lane, it.0)?.median, it.1));
        let medians: Option<Vec<_>> = self.figures.iter().map(median).collect();
        format_cell(&medians.unwrap_or_default())
    }
}

/// Writes each bare server in the column of the Thalweg with the same durability.
fn write_bare_servers(session: &Session, out: &mut String) {
    let servers = session.bounds().bare_servers;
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

fn format_cell(values: &[(f64, Unit)]) -> String {
    let texts = values.iter().map(|(value, unit)| match unit {
        Millions => millions(*value),
        Milliseconds => format!("{:.2}", value / 1e3),
        Plain => format!("{value:.1}"),
    });
    let ends_with_time = values.last().is_some_and(|it| it.1 == Milliseconds);
    texts.collect::<Vec<_>>().join(", ") + if ends_with_time { " ms" } else { "" }
}

/// With three digits that count.
fn millions(rate: f64) -> String {
    let digits = match rate {
        rate if rate >= 1e7 => 1,
        rate if rate >= 1e6 => 2,
        _ => 3,
    };
    format!("{:.digits$} M", rate / 1e6)
}

/// The day, Kafka's version, and the processor without what its maker adds to the name.
fn origin(session: &Session) -> String {
    let Machine { cpu, .. } = &session.machine;
    let cpu = cpu.replace("(R)", "").replace(" Processor", "");
    let day = session.date.split(' ').next().unwrap_or_default();
    let has_kafka = session
        .reports
        .iter()
        .any(|it| it.broker_name.starts_with("kafka"));
    let origin = match has_kafka {
        true => format!("{day}, Kafka {}, {cpu}", session.kafka_version),
        false => format!("{day}, {cpu}"),
    };
    with_shared_cores(&origin, &session.reports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_table_of_the_readme_is_what_the_committed_runs_say() {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let readme = std::fs::read_to_string(package.join("../README.md")).unwrap();

        let renewed = renew(&readme, &package.join("results")).unwrap();

        for (found, expected) in readme.lines().zip(renewed.lines()) {
            let command = "`loadgen results --page-only --readme README.md`";
            assert_eq!(found, expected, "{command}");
        }
        assert_eq!(readme.lines().count(), renewed.lines().count());
    }

    #[test]
    fn a_file_without_the_table_is_refused() {
        assert!(renew("# Thalweg\n", Path::new(".")).is_err());
    }

    #[test]
    fn rates_have_three_digits_that_count() {
        let said = [10_167_113.0, 2_778_420.0, 184_116.0, 15_729.0].map(millions);
        assert_eq!(said, ["10.2 M", "2.78 M", "0.184 M", "0.016 M"]);
    }
}
