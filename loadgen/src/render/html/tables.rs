//! The table of results of each command.

use super::markup::Html;
use super::runs_of;
use crate::analysis::comparison::Comparison;
use crate::analysis::figures::{
    BROKER_CPU, COMMIT_P99, COMPRESSION, DRAIN, Figure, HOTTEST, MAX, MEGABYTES, P50, P99, P99_9,
    PARTITION_REPLAY, PARTITION_REPLAY_BYTES, PRODUCED, PUBLISH_P50, PUBLISH_P99, READ_BYTES,
    RECORDS, RESIDENT, TOPIC_REPLAY, TOPIC_REPLAY_BYTES, WIRE_BYTES,
};
use crate::analysis::search::{Finding, Verdict};
use crate::analysis::sweep::LatencyCurve;
use crate::base::table::{Cell, Table};
use crate::base::text::short;
use crate::base::text::{grouped, time};
use crate::render::session::Subject;
use crate::report::{Report, brokers_of, distinct};

type Format = fn(f64) -> String;

/// A row of a comparison. One for which no broker has a value is left out.
type Row = (&'static str, Figure, Format);

/// The first rows if no run has consumers.
const PRODUCED_ROWS: &[Row] = &[
    ("Records per second", RECORDS, grouped),
    ("MB per second", MEGABYTES, short),
];
/// The first rows otherwise. Each group reads every record, so the two sides may differ widely.
const CONSUMED_ROWS: &[Row] = &[
    ("Records consumed per second", RECORDS, grouped),
    ("MB consumed per second", MEGABYTES, short),
    ("Records produced per second", PRODUCED, grouped),
];
/// These follow the kind of the run's main latency, such as "End-to-end".
const LATENCY_ROWS: &[Row] = &[
    ("p50", P50, time),
    ("p99", P99, time),
    ("p99.9", P99_9, time),
    ("maximum", MAX, time),
];
const OTHER_ROWS: &[Row] = &[
    ("Acknowledgement p50", PUBLISH_P50, time),
    ("Acknowledgement p99", PUBLISH_P99, time),
    ("Time to drain a burst", DRAIN, time),
    ("Transaction commit p99", COMMIT_P99, time),
    ("Bytes on the wire per record", WIRE_BYTES, short),
    ("Compression ratio", COMPRESSION, short),
    ("% in the hottest partition", HOTTEST, short),
    ("Broker CPU seconds per GB", BROKER_CPU, short),
    ("Broker memory in MiB", RESIDENT, grouped),
    ("Disk bytes read per byte", READ_BYTES, short),
    ("Replay of one partition in ms", PARTITION_REPLAY, short),
    ("Its disk bytes per byte", PARTITION_REPLAY_BYTES, short),
    ("Replay of all partitions in ms", TOPIC_REPLAY, short),
    ("Their disk bytes per byte", TOPIC_REPLAY_BYTES, short),
];
const FAILED: &str = "a run failed";
const NO_VALUE: &str = "-";

pub fn write(html: &mut Html, reports: &[Report], subject: Subject<'_>) {
    match subject {
        Subject::Rounds(comparison) => rounds(html, reports, comparison),
        Subject::Variants(variants) => write_table(html, &variants.table()),
        Subject::Search(finding) => search(html, finding),
        Subject::Sweep { curves, .. } => sweep(html, curves),
        Subject::Scale(_) => scale(html, reports),
    }
}

fn rounds(html: &mut Html, reports: &[Report], comparison: &Comparison) {
    let brokers = brokers_of(reports);
    let pairs: Vec<_> = brokers.iter().skip(1).map(|it| [brokers[0], *it]).collect();
    let mut headings = vec!["Figure".to_owned()];
    headings.extend(brokers.iter().map(ToString::to_string));
    headings.extend(pairs.iter().map(|it| it.join(" / ")));
    let mut rows = Vec::new();
    let has_consumers = reports.iter().any(|it| it.consumed.is_some());
    let first_rows = match has_consumers {
        true => CONSUMED_ROWS,
        false => PRODUCED_ROWS,
    };
    let kind = reports.iter().find(|it| it.is_valid());
    let kind = kind.map_or(String::new(), |it| {
        format!("{} ", it.latency_kind().label())
    });
    let sections = [("", first_rows), (&kind, LATENCY_ROWS), ("", OTHER_ROWS)];
    let all = sections
        .into_iter()
        .flat_map(|(prefix, rows)| rows.iter().map(move |it| (prefix, it)));
    for (prefix, &(label, figure, format)) in all {
        let is_known = |broker: &&str| {
            comparison.values(broker, figure).is_some()
                || comparison.overload(broker, figure).is_some()
        };
        // The first row always stays, so that the table names a failure.
        if !rows.is_empty() && !brokers.iter().any(is_known) {
            continue;
        }
        let mut row = vec![Cell::new(format!("{prefix}{label}"))];
        for broker in &brokers {
            row.push(match comparison.overload(broker, figure) {
                _ if !runs_of(broker, reports).all(Report::is_valid) => Cell::problem(FAILED),
                Some(overload) => Cell::problem(overload),
                None => Cell::median(comparison.values(broker, figure), format),
            });
        }
        for pair in &pairs {
            row.push(Cell::median(comparison.ratio(*pair, figure), |it| {
                format!("{it:.2}×")
            }));
        }
        rows.push(row);
    }
    html.table(&headings, &rows);
    write_notes(html, has_consumers, comparison.rounds());
}

fn write_notes(html: &mut Html, has_consumers: bool, rounds: usize) {
    if has_consumers {
        let note = "The consumed rates, which the charts show too, are sums over all groups, and \
                    include what is read again after a rebalance.";
        html.element("p class=\"note\"", note);
    }
    if rounds > 1 {
        let note = format!(
            "Each figure is the median of {rounds} rounds, with their range below it. Ratios are \
             taken within each round."
        );
        html.element("p class=\"note\"", &note);
    }
}

pub fn write_table(html: &mut Html, table: &Table) {
    html.table(&table.headings, &table.rows);
    for note in &table.notes {
        html.element("p class=\"note\"", note);
    }
}

fn search(html: &mut Html, finding: &Finding) {
    let mut rows = Vec::new();
    for (index, step) in finding.steps.iter().enumerate() {
        rows.push(vec![
            Cell::new(index + 1),
            Cell::new(grouped(step.rate as f64)),
            match step.verdict {
                Verdict::Passed => Cell::new(&step.description),
                _ => Cell::problem(&step.description),
            },
            Cell::new(step.generator_cores.map_or(NO_VALUE.to_owned(), short)),
        ]);
    }
    html.table(
        &[
            "Step",
            "Offered records/s",
            "Result",
            "Cores used by loadgen",
        ],
        &rows,
    );
}

fn sweep(html: &mut Html, curves: &[LatencyCurve]) {
    let mut rows = Vec::new();
    for curve in curves {
        let begin = |rate: u64| vec![Cell::new(&curve.broker), Cell::new(grouped(rate as f64))];
        for step in &curve.steps {
            let mut row = begin(step.rate);
            row.extend(step.latencies_us.map(|it| Cell::median(Some(it), time)));
            rows.push(row);
        }
        if let Some(end) = &curve.end {
            let mut row = begin(end.rate);
            row.push(Cell::problem(&end.reason));
            rows.push(row);
        }
    }
    html.table(
        &["Broker", "Offered records/s", "p50", "p99", "p99.9"],
        &rows,
    );
}

fn scale(html: &mut Html, reports: &[Report]) {
    let brokers = brokers_of(reports);
    let mut rows = Vec::new();
    for name in distinct(reports.iter().map(|it| &it.name)) {
        let mut row = vec![Cell::new(name.trim_start_matches("partitions-"))];
        for broker in &brokers {
            let run = runs_of(broker, reports).find(|it| it.name == *name);
            row.push(run.map_or(Cell::new("not run"), throughput));
        }
        rows.push(row);
    }
    html.table(&[&["Partitions"], &brokers[..]].concat(), &rows);
}

fn throughput(report: &Report) -> Cell {
    if let Some(overload) = report.overload() {
        return Cell::problem(overload);
    }
    let rate = report.main_side().and_then(|it| it.records_per_second);
    match rate.filter(|_| report.is_valid()) {
        Some(rate) => Cell::new(format!("{} records/s", grouped(rate))),
        None => Cell::problem(FAILED),
    }
}
