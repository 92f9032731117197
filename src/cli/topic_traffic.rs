//! `thalweg topic traffic`: a topic's delays and its rates by partition, from the console.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::arguments::Output;
use crate::client::{Source, figure, finding_line, items};
use crate::table::Table;
use crate::top::columns::Kind;
use crate::{Failure, print_line};
use thalweg_client::Connector;

pub fn run(name: &str, source: &Source, connector: &Connector) -> Result<(), Failure> {
    let segment: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
    let mut api = source.console.connect(connector)?;
    let traffic = api.require(&format!("topics/{segment}/traffic"), &[])?;
    match source.output {
        Output::Json => print_line(traffic),
        Output::Text => {
            // A user who may describe the topic may still be denied its clients.
            let clients = api.require("clients", &[("topic", name), ("limit", "1000")]);
            print_line(text(&traffic, &clients.unwrap_or_default()))
        }
    }
}

fn text(traffic: &Value, clients: &Value) -> String {
    let mut delays = Table::new(&["time", "mean", "p99"]);
    for (name, field) in [
        ("before the broker", "before_broker"),
        ("until the commit", "until_commit"),
        ("until the fetch", "until_fetch"),
    ] {
        let cell = |statistic| figure(Kind::Seconds, &traffic["delays"][field][statistic]);
        delays.row(vec![
            name.to_owned(),
            cell("mean_seconds"),
            cell("p99_seconds"),
        ]);
    }
    let mut partitions = Table::new(&["partition", "records in/s", "in/s", "share"]);
    for row in items(&traffic["partitions"]) {
        let cells = [
            ("partition", Kind::Exact),
            ("in_records_per_second", Kind::Rate),
            ("in_bytes_per_second", Kind::Bytes),
            ("share", Kind::Share),
        ];
        partitions.row(cells.map(|(field, kind)| figure(kind, &row[field])).into());
    }
    let mut parts = vec![delays.to_string(), partitions.to_string()];
    let of_clients = items(&clients["rows"]).flat_map(|row| items(&row["findings"]));
    let is_here = |it: &&Value| it["topic"].is_null() || it["topic"] == traffic["name"];
    let findings = items(&traffic["findings"]).chain(of_clients.filter(is_here));
    let lines = Vec::from_iter(BTreeSet::from_iter(findings.map(finding_line)));
    parts.extend((!lines.is_empty()).then(|| format!("Findings:\n{}", lines.join("\n"))));
    if traffic["is_partial"] == true {
        parts.push("The figures of a node are missing.".to_owned());
    }
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_findings_of_a_topics_clients_are_shown_once_unless_they_concern_another_topic() {
        let finding = |message, topic: Option<&str>| json!({"message": message, "topic": topic});
        let hot = finding("hot", Some("t"));
        let traffic = json!({"name": "t", "findings": [hot]});
        let findings = [hot, finding("linger", None), finding("slow", Some("u"))];

        let text = text(&traffic, &json!({"rows": [{"findings": findings}]}));

        assert!(text.ends_with("Findings:\n  hot\n  linger"), "{text}");
    }
}
