//! The table of results of each command.

use super::markup::{Cell, Html};
use super::{brokers, distinct, runs_of};
use crate::comparison::{
    BROKER_CPU, Comparison, Figure, MAX, MEGABYTES, P50, P99, P99_9, PARTITION_REPLAY,
    PARTITION_REPLAY_BYTES, PRODUCED, PUBLISH_P99, READ_BYTES, RECORDS, RESIDENT, Spread,
    TOPIC_REPLAY, TOPIC_REPLAY_BYTES, short,
};
use crate::report::{Report, grouped, time};
use crate::runs::Subject;
use crate::search::{Finding, Verdict};
use crate::sweep::LatencyCurve;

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
const OTHER_ROWS: &[Row] = &[
    ("Latency p50", P50, time),
    ("Latency p99", P99, time),
    ("Latency p99.9", P99_9, time),
    ("Highest latency", MAX, time),
    ("Acknowledgement p99", PUBLISH_P99, time),
    ("Broker CPU seconds per GB", BROKER_CPU, short),
    ("Broker memory in MiB", RESIDENT, grouped),
    ("Disk bytes read per byte", READ_BYTES, short),
    ("Replay of one partition in ms", PARTITION_REPLAY, short),
    ("Its disk bytes per byte", PARTITION_REPLAY_BYTES, short),
    ("Replay of all partitions in ms", TOPIC_REPLAY, short),
    ("Their disk bytes per byte", TOPIC_REPLAY_BYTES, short),
];
const FAILED: &str = "a run failed";
const NO_VALUE: &str = "–";

pub fn write(html: &mut Html, reports: &[Report], subject: Subject<'_>) {
    match subject {
        Subject::Rounds(comparison) => rounds(html, reports, comparison),
        Subject::Search(finding) => search(html, finding),
        Subject::Sweep { curves, .. } => sweep(html, curves),
        Subject::Scale(_) => scale(html, reports),
    }
}

fn rounds(html: &mut Html, reports: &[Report], comparison: &Comparison) {
    let brokers = brokers(reports);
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
    for &(label, figure, format) in first_rows.iter().chain(OTHER_ROWS) {
        let is_known = |broker: &&str| {
            comparison.values(broker, figure).is_some()
                || comparison.overload(broker, figure).is_some()
        };
        // The first row always stays, so that the table names a failure.
        if !rows.is_empty() && !brokers.iter().any(is_known) {
            continue;
        }
        let mut row = vec![Cell::new(label)];
        for broker in &brokers {
            row.push(match comparison.overload(broker, figure) {
                _ if !runs_of(broker, reports).all(Report::is_valid) => Cell::problem(FAILED),
                Some(overload) => Cell::problem(overload),
                None => median(comparison.values(broker, figure), format),
            });
        }
        for pair in &pairs {
            row.push(median(comparison.ratio(*pair, figure), |it| {
                format!("{it:.2}×")
            }));
        }
        rows.push(row);
    }
    html.table(&headings, &rows);
    if has_consumers {
        let note = "The consumed rates, which the charts show too, are sums over all groups.";
        html.element("p class=\"note\"", note);
    }
    let rounds = reports.iter().map(|it| it.round).max().unwrap_or(0);
    if rounds > 1 {
        let note = format!(
            "Each figure is the median of {rounds} rounds, with their range below it. Ratios are \
             taken within each round."
        );
        html.element("p class=\"note\"", &note);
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
            row.extend(step.latencies_us.map(|it| median(Some(it), time)));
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
    let brokers = brokers(reports);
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

/// Formats a median, with its range if the rounds differ.
fn median(spread: Option<Spread>, format: Format) -> Cell {
    let Some(spread) = spread else {
        return Cell::new(NO_VALUE);
    };
    let min = format(spread.min);
    let max = format(spread.max);
    Cell::new(format(spread.median)).with_note((min != max).then(|| format!("{min} to {max}")))
}
