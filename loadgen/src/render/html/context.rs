//! What a reader needs to judge and repeat a result: brokers, settings, machine and command.

use super::description::text_of;
use super::markup::Html;
use super::runs_of;
use crate::base::provenance::{VERSION, date, machine};
use crate::base::text::counted;
use crate::render::session::{Session, Subject};
use crate::report::{Report, brokers_of, distinct};

pub fn write(html: &mut Html, session: &Session<'_>, subject: Subject<'_>) {
    let reports = session.reports;
    html.element("h2", "Brokers");
    let brokers = brokers_of(reports).into_iter();
    html.definitions(&Vec::from_iter(
        brokers.map(|it| (it, describe_broker(it, reports))),
    ));
    html.markup("<h2>Settings</h2><div class=\"columns\">");
    let settings = session.common_settings();
    html.definitions(&Vec::from_iter(
        settings.iter().map(|(key, value)| (key, text_of(value))),
    ));
    html.markup("</div><h2>Machine and command</h2>");
    html.definitions(&origin(session));
    html.markup("<details><summary>All figures of every run</summary>");
    if let Subject::Rounds(comparison) = subject
        && reports.len() > 1
    {
        html.element("pre", comparison.summary().trim_start());
    }
    for report in reports {
        html.element("pre", &report.table());
    }
    html.markup("</details>\n");
}

fn describe_broker(broker: &str, reports: &[Report]) -> String {
    let runs = || runs_of(broker, reports);
    let guarantees = runs().filter_map(|it| it.guarantees.as_ref());
    let mut lines = distinct(runs().map(Report::describe_broker));
    lines.extend(distinct(guarantees.map(ToString::to_string)));
    let producers = |run: &Report| {
        let count = run.conditions.saturation.as_ref()?.producers;
        Some(format!("producers in {}: {count}", run.load()))
    };
    lines.extend(distinct(runs().filter_map(producers)));
    let valid = runs().filter(|it| it.is_valid()).count();
    lines.push(format!(
        "{valid} of {} passed verification",
        counted(runs().count() as u64, "run")
    ));
    lines.join("\n")
}

fn origin(session: &Session<'_>) -> Vec<(&'static str, String)> {
    let merged = session.reports.iter().find_map(|it| it.merged.as_ref());
    let machines = merged.map_or_else(machine, |it| it.machines.join("\n"));
    let mut entries = vec![("Machine of loadgen", machines)];
    if let Some(marks) = session.machine.map(|it| it.marks)
        && marks.flushed_mb_s > 0.0
    {
        entries.push(("Disk", format!("{:.0} MB/s, flushed", marks.flushed_mb_s)));
    }
    entries.push(("Date", date()));
    entries.push(("loadgen", VERSION.to_owned()));
    let words: Vec<_> = std::env::args().skip(1).map(quoted).collect();
    entries.push(("Command", format!("loadgen {}", words.join(" "))));
    entries
}

/// Quotes a word, so that the command can be pasted into a shell.
fn quoted(word: String) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.,:/=".contains(it);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word;
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
