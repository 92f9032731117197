//! What a reader needs to judge and repeat a result: brokers, settings, machine and command.

use std::net::Ipv4Addr;

use serde_json::Value;
use thalweg_load::Length;

use super::markup::Html;
use super::{brokers, distinct, runs_of};
use crate::report::{Report, counted};
use crate::runs::provenance::{date, machine};
use crate::runs::{Session, Subject};
use crate::settings::{Batching, Kind, Settings};
use crate::values::{KeyChoice, Lengths};

pub fn write(html: &mut Html, session: &Session<'_>, subject: Subject<'_>) -> Result<(), String> {
    let reports = session.reports;
    html.element("h2", "Brokers");
    let brokers = brokers(reports).into_iter();
    html.definitions(&Vec::from_iter(
        brokers.map(|it| (it, describe_broker(it, reports))),
    ));
    html.markup("<h2>Settings</h2><div class=\"columns\">");
    html.definitions(&entries(&common_settings(session, subject))?);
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
    Ok(())
}

fn describe_broker(broker: &str, reports: &[Report]) -> String {
    let runs = || runs_of(broker, reports);
    let guarantees = runs().filter_map(|it| it.guarantees.as_ref());
    let mut lines = distinct(guarantees.map(ToString::to_string));
    let producers = |run: &Report| {
        let count = run.conditions.saturation.as_ref()?.producers;
        Some(format!("producers in {}: {count}", run.name))
    };
    lines.extend(distinct(runs().filter_map(producers)));
    let valid = runs().filter(|it| it.is_valid()).count();
    lines.push(format!(
        "{valid} of {} passed verification",
        counted(runs().count() as u64, "run")
    ));
    lines.join("\n")
}

/// Returns the settings that all runs had, with the main defaults filled in.
fn common_settings(session: &Session<'_>, subject: Subject<'_>) -> Settings {
    let plan = session.settings.plan((Ipv4Addr::LOCALHOST, 0).into(), "");
    let mut settings = session.settings.clone().or(Settings {
        workload: Some(Kind::Produce),
        batching: Some(Batching::Java),
        topics: Some(plan.topics),
        partitions: Some(plan.partitions),
        record_bytes: Some(Lengths(plan.record_bytes)),
        keys: Some(KeyChoice(plan.keys)),
        batch_bytes: Some(plan.batch_bytes.0),
        linger_ms: plan.rate.map(|_| plan.linger.as_secs_f64() * 1e3),
        producers: Some(plan.producers),
        warm_up: Some(plan.warm_up.as_secs_f64()),
        ..Settings::default()
    });
    if let Length::Time(time) = plan.length {
        settings.seconds = Some(time.as_secs_f64());
    }
    // The plan replaces a preset's values where batches grow.
    settings.in_flight = settings.in_flight.and(Some(plan.in_flight));
    settings.request_batches = settings
        .request_batches
        .filter(|it| *it == plan.request_batches);
    // The acks depend on each broker's replicas, and are shown with its guarantees.
    settings.acks = None;
    if session
        .reports
        .iter()
        .any(|it| it.conditions.saturation.is_some())
    {
        settings.producers = None;
    }
    match subject {
        Subject::Rounds(_) => {}
        Subject::Search(_) | Subject::Sweep { .. } => settings.rate = None,
        Subject::Scale(_) => settings.partitions = None,
    }
    settings
}

/// Lists the settings by their keys in a workload file.
fn entries(settings: &Settings) -> Result<Vec<(String, String)>, String> {
    let json = serde_json::to_value(settings).map_err(|error| error.to_string())?;
    let all = json.as_object().into_iter().flatten();
    let given = all.filter(|it| !it.1.is_null());
    Ok(given.map(|it| (it.0.clone(), text_of(it.1))).collect())
}

fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(text_of)).join("\n"),
        other => other.to_string().trim_end_matches(".0").to_owned(),
    }
}

fn origin(session: &Session<'_>) -> Vec<(&'static str, String)> {
    let mut entries = vec![("Machine of loadgen", machine())];
    if let Some(marks) = session.machine.map(|it| it.marks)
        && marks.flushed_mb_s > 0.0
    {
        entries.push(("Disk", format!("{:.0} MB/s, flushed", marks.flushed_mb_s)));
    }
    entries.push(("Date", date()));
    entries.push(("loadgen", crate::command::VERSION.to_owned()));
    entries.extend(session.kafka_version.map(|it| ("Kafka", it.to_owned())));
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
