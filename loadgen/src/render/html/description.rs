//! The sentence with which a report begins: what was measured.

use serde_json::Value;

use crate::base::text::{counted, grouped};
use crate::report::Report;
use crate::workload::settings::Entries;

/// Describes the load by the settings that all runs had.
pub fn describe(settings: &Entries, reports: &[Report]) -> String {
    if reports.is_empty() {
        return "Nothing was measured.".to_owned();
    }
    let number = |key: &str| {
        settings
            .get(key)
            .and_then(Value::as_f64)
            .filter(|it| *it != 0.0)
    };
    let text = |key: &str| settings.get(key).map(text_of).filter(|it| it != "none");
    let count = |key, noun| number(key).map(|it| counted(it as u64, noun));
    let is_open = reports.iter().any(|it| it.rate_wanted.is_some());
    let pace = match number("rate") {
        Some(rate) => format!("{} records/s", grouped(rate)),
        None if is_open => "Fixed rates".to_owned(),
        None => "Full speed".to_owned(),
    };
    let topics = count("topics", "topic").filter(|_| number("topics") > Some(1.0));
    let readers = count("groups", "group").zip(count("consumers", "consumer"));
    let clauses = [
        Some(pace),
        number("burst-every").map(|it| format!("in a burst every {it} s")),
        text("record-bytes").map(|it| format!("values of {it} bytes")),
        text("payload-file").map(|it| format!("values from {it}")),
        text("keys").map(|it| format!("keys {it}")),
        text("compression"),
        count("partitions", "partition"),
        topics.map(|it| format!("in each of {it}")),
        count("replicas", "replica"),
        number("acks").map(|it| format!("acks={}", if it < 0.0 { "all" } else { "1" })),
        count("producers", "producer"),
        number("transaction-every").map(|it| format!("a transaction every {it} s")),
        readers.map(|(groups, consumers)| format!("read by {groups} of {consumers}")),
        number("rejoin-every").map(|it| format!("one of which rejoins every {it} s")),
    ];
    let load = Vec::from_iter(clauses.into_iter().flatten()).join(", ");
    let seconds = reports.iter().map(|it| it.seconds).fold(0.0, f64::max);
    let runs = counted(reports.len() as u64, "run");
    let parts = reports.iter().find_map(|it| it.merged.as_ref());
    let parts = parts.map_or(String::new(), |it| {
        format!(" Parts, each with such clients: {}.", it.describe())
    });
    format!("{load}. Measured in {runs} of {seconds:.1} s.{parts}")
}

pub fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) if items.is_empty() => "none".to_owned(),
        Value::Array(items) => Vec::from_iter(items.iter().map(text_of)).join("\n"),
        other => other.to_string().trim_end_matches(".0").to_owned(),
    }
}
