//! `--html`: a report in one file, with no script and no external resource.
//!
//! Knows: reports, the results of each command, charts.
//! Must not know: how a report was produced.
//! Start reading at `page`.

mod context;
mod markup;
mod summary;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::plot::inline_charts;
use crate::report::{Report, warnings_of};
use crate::runs::{Session, Subject, machine_and_date};
use markup::Html;

/// Returns the report of a command.
pub fn page(session: &Session<'_>, subject: Subject<'_>) -> Result<String, String> {
    let mut html = Html::default();
    let title = title(session.reports, subject);
    html.markup(include_str!("head.html"));
    html.element("title", &title);
    html.markup("</head>\n<body><main>\n");
    html.element("h1", &title);
    html.element("p class=\"note\"", &machine_and_date());
    summary::write(&mut html, session.reports, subject);
    write_warnings(&mut html, &warnings(session, subject));
    html.element("h2", "Results");
    tables::write(&mut html, session.reports, subject);
    // A chart would silently omit a broker whose run failed.
    if !session.reports.is_empty() && session.reports.iter().all(Report::is_valid) {
        for chart in inline_charts(session, subject)? {
            html.chart(&chart);
        }
    }
    context::write(&mut html, session, subject)?;
    html.markup("</main></body>\n</html>\n");
    Ok(html.finish())
}

fn title(reports: &[Report], subject: Subject<'_>) -> String {
    let name = reports.first().map_or("run", |it| &it.name);
    let brokers = brokers(reports).join(" versus ");
    match subject {
        Subject::Rounds(_) => format!("Benchmark “{name}”: {brokers}"),
        Subject::Search(_) => format!("Highest rate within a p99: {brokers}"),
        Subject::Sweep { .. } => format!("Latency by rate: {brokers}"),
        Subject::Scale(_) => format!("Throughput by partitions: {brokers}"),
    }
}

/// Returns the brokers' names, in the order of their first runs.
fn brokers(reports: &[Report]) -> Vec<&str> {
    distinct(reports.iter().map(|it| it.broker_name.as_str()))
}

fn runs_of<'a>(broker: &str, reports: &'a [Report]) -> impl Iterator<Item = &'a Report> {
    reports.iter().filter(move |it| it.broker_name == broker)
}

/// Removes repetitions and keeps the order.
fn distinct<T: Clone + Ord>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    all.filter(|it| seen.insert(it.clone())).collect()
}

fn warnings(session: &Session<'_>, subject: Subject<'_>) -> Vec<String> {
    let reports = session.reports;
    let mut all = session.failures.to_vec();
    for report in reports.iter().filter(|it| !it.is_valid()) {
        let run = format!("{} on {}", report.name, report.broker_name);
        all.push(format!("{run} failed{}", report.cause()));
    }
    match subject {
        Subject::Rounds(comparison) => all.extend(comparison.warnings()),
        _ => all.extend(warnings_of(reports)),
    }
    all.extend(reports.iter().filter_map(Report::cluster_note));
    let guarantees = reports.iter().filter_map(|it| it.guarantees.as_ref());
    let mut terms = Vec::from_iter(guarantees.map(|it| (it.replicas, it.acks, it.durability)));
    terms.dedup();
    if terms.len() > 1 {
        all.push("The brokers differ in replicas, acks or durability: see Brokers below.".into());
    }
    distinct(all.into_iter())
}

fn write_warnings(html: &mut Html, warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }
    html.markup("<section class=\"warnings\"><h2>Warnings</h2><ul>");
    for warning in warnings {
        html.element("li", warning);
    }
    html.markup("</ul></section>\n");
}
