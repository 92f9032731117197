//! `--html`: a report in one file, with no script and no external resource.
//!
//! Knows: reports, the results of each command, charts.
//! Must not know: how a report was produced.
//! Start reading at `page`.

mod context;
mod description;
mod markup;
mod summary;
mod tables;
#[cfg(test)]
mod tests;

use crate::analysis::regression::Regressions;
use crate::render::plot::inline_charts;
use crate::render::session::{Session, Subject};
use crate::report::{Report, brokers_of, distinct, warnings_of};
use markup::Html;

/// Further warnings are folded, so that the results stay near the top.
const WARNINGS_SHOWN: usize = 4;

/// Returns the report of a command.
pub fn page(session: &Session<'_>, subject: Subject<'_>) -> Result<String, String> {
    let mut html = begin(&title(session.reports, subject));
    let load = description::describe(&session.common_settings(), session.reports);
    html.element("p", &load);
    summary::write(&mut html, session.reports, subject);
    for checked in session.requirements {
        html.markup("<p>Required: ");
        html.element(
            if checked.holds { "span" } else { "mark" },
            &checked.describe(),
        );
        html.markup("</p>");
    }
    write_warnings(&mut html, &warnings(session, subject));
    html.element("h2", "Results");
    tables::write(&mut html, session.reports, subject);
    // A chart would silently omit a broker whose run failed.
    if !session.reports.is_empty() && session.reports.iter().all(Report::is_valid) {
        for chart in inline_charts(session, subject)? {
            html.chart(&chart);
        }
    }
    context::write(&mut html, session, subject);
    Ok(end(html))
}

/// Returns the page of `loadgen compare`.
pub fn regressions_page(regressions: &Regressions) -> String {
    let mut html = begin(match regressions.found.len() {
        0 => "No regression beyond a limit",
        _ => "A regression",
    });
    for regression in &regressions.found {
        html.element("p", regression);
    }
    tables::write_table(&mut html, &regressions.table);
    end(html)
}

fn begin(title: &str) -> Html {
    let mut html = Html::default();
    html.markup(include_str!("head.html"));
    html.element("title", title);
    html.markup("</head>\n<body><main>\n");
    html.element("h1", title);
    html
}

fn end(mut html: Html) -> String {
    html.markup("</main></body>\n</html>\n");
    html.finish()
}

fn title(reports: &[Report], subject: Subject<'_>) -> String {
    let name = reports.first().map_or("run", |it| &it.name);
    let brokers = brokers_of(reports).join(" versus ");
    match subject {
        Subject::Rounds(_) => format!("Benchmark “{name}”: {brokers}"),
        Subject::Variants(_) => format!("Variants of “{name}”: {brokers}"),
        Subject::Search(_) => format!("Highest rate within a p99: {brokers}"),
        Subject::Sweep { .. } => format!("Latency by rate: {brokers}"),
        Subject::Scale(_) => format!("Throughput by partitions: {brokers}"),
    }
}

fn runs_of<'a>(broker: &str, reports: &'a [Report]) -> impl Iterator<Item = &'a Report> {
    reports.iter().filter(move |it| it.broker_name == broker)
}

fn warnings(session: &Session<'_>, subject: Subject<'_>) -> Vec<String> {
    let reports = session.reports;
    let mut all = session.failures.to_vec();
    for report in reports.iter().filter(|it| !it.is_valid()) {
        let run = format!("{} on {}", report.load(), report.broker_name);
        all.push(format!("{run} failed{}", report.cause()));
    }
    match subject {
        Subject::Rounds(comparison) => all.extend(comparison.warnings()),
        _ => all.extend(warnings_of(reports)),
    }
    all.extend(reports.iter().filter_map(Report::cluster_note));
    let terms = |report: &Report| {
        let guarantees = report.guarantees.as_ref();
        guarantees.map(|it| (it.replicas, it.acks, it.durability))
    };
    let differ = |a: &Report, b: &Report| {
        a.variant == b.variant && terms(a).zip(terms(b)).is_some_and(|it| it.0 != it.1)
    };
    if reports.iter().any(|a| reports.iter().any(|b| differ(a, b))) {
        all.push("The brokers differ in replicas, acks or durability: see Brokers below.".into());
    }
    distinct(all.into_iter())
}

fn write_warnings(html: &mut Html, warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }
    html.markup("<section class=\"warnings\"><h2>Warnings</h2><ul>");
    for (at, warning) in warnings.iter().enumerate() {
        if at == WARNINGS_SHOWN {
            html.markup("</ul><details>");
            html.element("summary", &format!("{} more", warnings.len() - at));
            html.markup("<ul>");
        }
        html.element("li", warning);
    }
    html.markup("</ul>");
    if warnings.len() > WARNINGS_SHOWN {
        html.markup("</details>");
    }
    html.markup("</section>\n");
}
